/**
 * Runs the tests of this machine: `node scripts/run-tests.ts [PATTERN]`. The last line is always `N passed, N failed, N
 * skipped`; the status is 1 when a test failed or none ran.
 *
 * PATTERN is a regular expression: the test files whose path it matches, or, when it matches none, the tests whose name it
 * matches. A process that ends no file within the suite's time limit is killed. Most suites have a process for each file.
 */

import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, globSync, readFileSync, statSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { basename, join, relative } from 'node:path';
import { run } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { inspect } from 'node:util';
import { SIMULATION_FLAGS } from './simulation-flags.ts';

type Suite = {
  readonly directory: string;
  /** Names of the files. Default: all files of the directory that no suite before this one has. */
  readonly files?: readonly string[];
  /** In the place of `files`: those whose text matches. */
  readonly text?: RegExp;
  readonly concurrency: number;
  /**
   * The most files that one process runs, one after the other. Default: 1. Most of a short file's processor time is the start of
   * its process. Files that match `CHANGES_PROCESS` have one of their own.
   */
  readonly filesAtOnce?: number;
  /**
   * What runs at the same time. Default: no other suite.
   * - `patient`: tests that wait for events. They measure no times, or only such that other tests do not change much: many
   *   seconds, or without the time for which a process waited for a processor. All suites of this kind share one queue.
   * - `light`: patient tests that hardly use a processor. One runs at a time, beside the patient ones.
   * - `measuring`: tests that need a processor at once. One runs at a time, beside the timeless ones.
   * - `timeless`: tests of files, and those with a simulated clock. They run beside the measuring and the patient ones, at the
   *   lowest priority.
   */
  readonly kind?: 'light' | 'measuring' | 'patient' | 'timeless';
  readonly fileLimitMs: number;
  /** Whether more files than processors run only while the processors have time left. */
  readonly needsSpareTime?: boolean;
  /** Whether to print measured values (`t.diagnostic()`) even when no test failed. */
  readonly printsFigures?: boolean;
  /**
   * Time limits on an idle machine, for all files of the suite and for single ones. When no other suite runs, they are
   * printed beside the measured times. Exceeding them is a failure only with LBD_BOUNDS, because on a busy machine it says
   * nothing about lbd.
   */
  readonly bounds?: { readonly allMs: number; readonly fileMs: Readonly<Record<string, number>> };
  /** Node flags for the test processes, in addition to those of this process. */
  readonly flags?: readonly string[];
  /** A script that prepares the tests, in the place of a file. Its duration is printed. */
  readonly preparation?: string;
  /** Why the suite cannot run here, undefined when it can. */
  readonly obstacle: () => string | undefined;
};

/** Test files to run in one process. */
type Job = { readonly suite: Suite; readonly files: readonly string[] };

/** A test file that runs. */
type Run = {
  readonly file: string;
  readonly outcome: Outcome;
  readonly output: string[];
  readonly startedAt: number;
};

/** When a test file ran. */
type Span = { readonly fromMs: number; readonly toMs: number };

type Failure = { readonly title: string; readonly place: string; readonly error: unknown };
type Skip = { readonly title: string; readonly reason: string };
type Timing = { readonly title: string; readonly file: string; readonly durationMs: number };
/** What one process used, with all that it started: `files` is a file, or how many of a suite. */
type Usage = { readonly suite: string; readonly files: string; readonly cpuMs: number };

/** The result of one test file, or of all. */
type Outcome = {
  passed: number;
  /** Values that tests reported, each under the test's title. */
  figures: string[];
  /** Errors that came after the end of their test. node:test ignores them, or ends the file without a message. */
  lateErrors: string[];
  failures: Failure[];
  skips: Skip[];
  timings: Timing[];
};

/** The fields of test:pass and test:fail events that are used here. */
type Finished = {
  readonly name: string;
  readonly testId: number;
  readonly parentId: number | undefined;
  readonly nesting: number;
  readonly file?: string | undefined;
  readonly line?: number | undefined;
  readonly skip?: string | boolean | undefined;
  readonly todo?: string | boolean | undefined;
  readonly details: {
    readonly duration_ms: number;
    readonly type?: string | undefined;
    readonly error?: Error;
  };
};

const ROOT = join(import.meta.dirname, '..');
const BOUNDS_COUNT = process.env['LBD_BOUNDS'] === 'count';
/** Of times in /proc, on every architecture that lbd is built for. */
const CLOCK_TICK_MS = 10;
/** What one more lab needs. Without it, hosts of all labs wait so long for a processor that they take each other for dead. */
const SPARE_PROCESSORS = 0.8;
const SPARE_LOOK_MS = 2_000;
/** Of each failure in the list at the end, which is all that some CI services keep. */
const CAUSE_LINES = 8;
const CAUSE_LINE_CHARS = 240;
const SLOW_MS = 1_000;
const SLOW_SHOWN = 10;
const MAX_OUTPUT_CHARS = 200_000;
/** node:test's message for an error that came after the end of its test. */
const LATE = /generated asynchronous activity after the test ended/;

/** In the text of a test file: something that it changes or measures for its whole process. */
const CHANGES_PROCESS =
  /process\.(?:chdir|exit|on|memoryUsage|cpuUsage)\(|process\.env\b[^;\n=]* = |setFlagsFromString/;
/** Runs the files that its arguments name. */
const SHARED_PROCESS = join(ROOT, 'scripts/shared-test-process.ts');

/** With as many seeds as the published figures need, the simulation takes an hour or two. */
const IS_SIM_FULL = process.env['LBD_SIM'] === 'full';

/** Files that take longer than their size tells. They are the first of their suites, each in a process of its own. */
const LONG_FILES: readonly string[] = [
  // Runs every benchmark.
  'test/netns/benches.test.ts',
  // Moves 32 MiB and 500 writes within the time limits of requests.
  'test/unit/kube/io/cluster.test.ts',
  // Runs eight other files again.
  'test/unit/sys/sanitized.test.ts',
  // Builds lbd for arm64, and runs the tests of the addon on an emulated machine.
  'test/vm/arm64.test.ts',
  // Waits for reboots and lifetimes.
  'test/vm/running.test.ts',
  // Has a time limit of its own, so it is among the first three, in the order of the names. join.test.ts comes last by its size:
  // its three machines use all processors while the other files end.
  'test/vm/short.test.ts',
  // Reboots a machine, and starts a second one.
  'test/vm/sysext.test.ts',
  // Its tests are in test/vm/support/life.ts.
  'test/vm/trixie.test.ts',
];

/** For tests that run commands of lbd. Those of labs have hosts for that. */
const OWN_NETWORK = `--import=${join(ROOT, 'scripts/own-network.mjs')}`;

const LOWEST_PRIORITY = `--import=${join(ROOT, 'scripts/lowest-priority.mjs')}`;

const SUITES: readonly Suite[] = [
  // Files that wait for something, or read a clock.
  {
    directory: 'unit',
    text: /\b(?:async|await|child_process|hrtime)\b|(?:performance|Date)\.now|[cC]pu(?:Usage|Ms)/,
    concurrency: availableParallelism(),
    filesAtOnce: 24,
    flags: [OWN_NETWORK],
    fileLimitMs: 600_000,
    obstacle: none,
  },
  // Labs that measure milliseconds.
  {
    directory: 'netns',
    files: ['lifetimes-grown', 'turns'],
    concurrency: 1,
    fileLimitMs: 600_000,
    obstacle: namespacesObstacle,
  },
  // Labs that need a processor at once, for example for lifetimes of two seconds.
  {
    directory: 'netns',
    files: [
      'faults',
      'host-faults',
      'kept-connections',
      'ownership',
      'ownership-handover',
      'ownership-sizes',
      'ownership-wire',
      'prober',
      'spread',
    ],
    concurrency: 1,
    kind: 'measuring',
    fileLimitMs: 600_000,
    obstacle: namespacesObstacle,
  },
  {
    directory: 'unit',
    concurrency: availableParallelism(),
    filesAtOnce: 24,
    kind: 'timeless',
    flags: [OWN_NETWORK, LOWEST_PRIORITY],
    fileLimitMs: 600_000,
    obstacle: none,
  },
  {
    directory: 'package',
    concurrency: availableParallelism(),
    kind: 'timeless',
    flags: [LOWEST_PRIORITY],
    fileLimitMs: 1_200_000,
    obstacle: none,
  },
  // Labs that wait for leases, probes and timers, and use less than a third of a processor.
  {
    directory: 'netns',
    files: [
      'address-in-use',
      'announcements',
      'bgp-faults',
      'boots',
      'dhcp',
      'interfaces-kinds',
      'router-discovery',
      'setup',
      'two-clusters',
      'virtual-outage',
    ],
    concurrency: 1,
    kind: 'light',
    fileLimitMs: 1_200_000,
    obstacle: namespacesObstacle,
  },
  // The others wait for events most of the time, so there is one more than processors while these have time for it.
  {
    directory: 'netns',
    concurrency: availableParallelism() + 1,
    kind: 'patient',
    needsSpareTime: true,
    fileLimitMs: 1_200_000,
    obstacle: namespacesObstacle,
  },
  {
    directory: 'contract',
    concurrency: availableParallelism(),
    kind: 'patient',
    fileLimitMs: 600_000,
    obstacle: none,
  },
  {
    directory: 'binary',
    concurrency: availableParallelism(),
    kind: 'timeless',
    flags: [OWN_NETWORK, LOWEST_PRIORITY],
    fileLimitMs: 600_000,
    obstacle: none,
  },
  // Each file checks for what an emulated machine needs, and skips its tests if that is missing. A machine has one
  // processor, and its tests tolerate waiting for it. They also wait for lifetimes, so there is one more than processors.
  {
    directory: 'vm',
    concurrency: Math.min(2, availableParallelism()) + 1,
    kind: 'patient',
    fileLimitMs: 2_400_000,
    printsFigures: true,
    preparation: 'test/vm/support/prepare.ts',
    bounds: { allMs: 20 * 60_000, fileMs: { 'test/vm/short.test.ts': 2 * 60_000 } },
    obstacle: none,
  },
  {
    directory: 'sim',
    concurrency: availableParallelism(),
    kind: 'timeless',
    // Patient tests have a higher priority, so a file may take several times as long as it would alone.
    fileLimitMs: IS_SIM_FULL ? 12 * 3_600_000 : 2_400_000,
    ...(IS_SIM_FULL ? {} : { bounds: { allMs: 3 * 60_000, fileMs: {} } }),
    flags: [...SIMULATION_FLAGS, LOWEST_PRIORITY],
    obstacle: none,
  },
];

// Each test file is a process of its own, and most of its start is the compilation of the same modules.
process.env['NODE_COMPILE_CACHE'] ??= join(ROOT, '.cache/compile');
// See test/support/lab/lab-logs.ts.
process.env['LBD_LAB_LOGS'] = '1';

const pattern = process.argv[2];
const status = await main(pattern === undefined ? undefined : new RegExp(pattern));
// A process that a test left behind may hold a pipe to this one, which would wait for it.
process.exit(status);

async function main(only: RegExp | undefined): Promise<number> {
  const files = globSync('test/**/*.test.ts', { cwd: ROOT }).sort();
  refuseStrays(files);
  const byPath = only === undefined ? files : files.filter((file) => only.test(file));
  const names = byPath.length === 0 ? only : undefined;
  const candidates = names === undefined ? byPath : filesThatName(names, files);
  const total = emptyOutcome();
  const filesOf = Map.groupBy(candidates, suiteOf);
  const chosen = SUITES.filter((suite) => filesOf.has(suite));
  const spans = new Map<string, Span>();
  const usages: Usage[] = [];
  let countedMs = endedCpuMs();
  const runJob = async (job: Job): Promise<void> => {
    const runs = await runFiles(job, names);
    const cpuMs = endedCpuMs();
    usages.push(usageOf(job, cpuMs - countedMs));
    countedMs = cpuMs;
    for (const { file, outcome, startedAt } of runs) {
      if (outcome.passed + outcome.failures.length > 0)
        spans.set(file, { fromMs: startedAt, toMs: performance.now() });
      addOutcome(total, outcome);
    }
  };
  const runSuites = (suites: readonly Suite[]): Promise<void> => {
    const jobs = suites.flatMap((suite) => jobsOf(suite, filesOf.get(suite) ?? [], total));
    return runAll(jobs, Math.max(0, ...suites.map(({ concurrency }) => concurrency)), runJob);
  };

  const ofKind = (wanted: Suite['kind']) => chosen.filter(({ kind }) => kind === wanted);
  for (const suite of ofKind(undefined)) await runSuites([suite]);
  const timeless = runSuites(ofKind('timeless'));
  await runSuites(ofKind('measuring'));
  await Promise.all([runSuites(ofKind('patient')), runSuites(ofKind('light')), timeless]);

  const [first, second] = chosen;
  if (names === undefined && first !== undefined && second === undefined)
    total.failures.push(...reportBounds(first, spans));
  report(total, usages);
  return total.failures.length > 0 || total.passed === 0 ? 1 : 0;
}

/** The files with a test of such a name. If no file contains the name as text, it may be composed at run time: then all files. */
function filesThatName(names: RegExp, files: readonly string[]): readonly string[] {
  const found = files.filter((file) => names.test(readFileSync(join(ROOT, file), 'utf8')));
  return found.length > 0 ? found : files;
}

/** Fails for test files outside of all suites' directories. Otherwise they would never run, and nobody would notice. */
function refuseStrays(files: readonly string[]): void {
  const strays = files.filter((file) => suiteOf(file) === undefined);
  if (strays.length === 0) return;
  throw new Error(`run-tests: no suite in scripts/run-tests.ts has ${strays.join(', ')}`);
}

function suiteOf(file: string): Suite | undefined {
  return SUITES.find(
    ({ directory, files, text }) =>
      file.startsWith(`test/${directory}/`) &&
      (files?.includes(basename(file, '.test.ts')) ?? true) &&
      (text?.test(readFileSync(join(ROOT, file), 'utf8')) ?? true),
  );
}

/** The suite's files, largest first: they probably take longest, so parallel runs end at about the same time. */
function jobsOf(suite: Suite, files: readonly string[], total: Outcome): readonly Job[] {
  const obstacle = suite.obstacle();
  if (obstacle !== undefined) {
    for (const file of files) total.skips.push({ title: file, reason: obstacle });
    return [];
  }
  const bytesOf = (file: string): number =>
    LONG_FILES.includes(file) ? Number.MAX_SAFE_INTEGER : statSync(join(ROOT, file)).size;
  const sorted = files.toSorted((a, b) => bytesOf(b) - bytesOf(a));
  const { filesAtOnce = 1, concurrency } = suite;
  if (filesAtOnce === 1) return sorted.map((file) => ({ suite, files: [file] }));
  const isAlone = (file: string): boolean =>
    LONG_FILES.includes(file) ||
    // The addon has threads that measure milliseconds, and state that belongs to the process.
    file.startsWith('test/unit/sys/') ||
    CHANGES_PROCESS.test(readFileSync(join(ROOT, file), 'utf8'));
  const shared = sorted.filter((file) => !isAlone(file));
  const count = Math.max(concurrency, Math.ceil(shared.length / filesAtOnce));
  // Each process gets large and small files.
  const groups = Map.groupBy(shared.entries(), ([index]) => index % count);
  return [
    ...sorted.filter(isAlone).map((file) => ({ suite, files: [file] })),
    ...groups.values().map((group) => ({ suite, files: group.map(([, file]) => file) })),
  ];
}

function usageOf({ suite: { directory }, files }: Job, cpuMs: number): Usage {
  const [first = ''] = files;
  return {
    suite: directory,
    files: files.length === 1 ? first : `${files.length} files of test/${directory}`,
    cpuMs,
  };
}

/** The processor time of all ended children, with that of theirs (`cutime` and `cstime` in proc(5)); 0 without /proc. */
function endedCpuMs(): number {
  if (!existsSync('/proc/self/stat')) return 0;
  const fields = readFileSync('/proc/self/stat', 'utf8').split(') ').at(-1)?.split(' ') ?? [];
  return (Number(fields[13]) + Number(fields[14])) * CLOCK_TICK_MS;
}

/** Files that need a preparation come next when it is over. Until then, it has the place of one file. */
async function runAll(
  jobs: readonly Job[],
  atOnce: number,
  runJob: (job: Job) => Promise<void>,
): Promise<void> {
  const scripts = new Set(jobs.map(({ suite }) => suite.preparation));
  const waiting = jobs.filter(({ suite }) => suite.preparation === undefined);
  const prepared = Promise.all([...scripts].map(prepare)).then(() => {
    waiting.unshift(...jobs.filter(({ suite }) => suite.preparation !== undefined));
  });
  let running = 0;
  const isCrowded = (): boolean =>
    running >= availableParallelism() && waiting[0]?.suite.needsSpareTime === true;
  const worker = async (isFirst: boolean): Promise<void> => {
    if (isFirst) await prepared;
    for (;;) {
      if (waiting.length === 0) await prepared;
      while (isCrowded() && (await spareProcessors()) < SPARE_PROCESSORS);
      const job = waiting.shift();
      if (job === undefined) return;
      running++;
      await runJob(job);
      running--;
    }
  };
  await Promise.all(Array.from({ length: atOnce }, (_, index) => worker(index === 0)));
}

/** How many processors are idle, or work at a low priority, in the next moments (`nice`, `idle` and `iowait` in proc(5)). */
async function spareProcessors(): Promise<number> {
  const spareMs = (): number => {
    const [, , nice, , idle, iowait] = readFileSync('/proc/stat', 'utf8').split(/\s+/, 6).map(Number);
    return ((nice ?? 0) + (idle ?? 0) + (iowait ?? 0)) * CLOCK_TICK_MS;
  };
  const before = spareMs();
  await sleep(SPARE_LOOK_MS);
  return (spareMs() - before) / SPARE_LOOK_MS;
}

/** Runs a suite's preparation. If it fails, the tests run all the same and say what is missing. */
async function prepare(script: string | undefined): Promise<void> {
  if (script === undefined) return;
  const startedAt = performance.now();
  const child = spawn(process.execPath, [join(ROOT, script)], { cwd: ROOT, stdio: 'inherit' });
  const [status, signal] = (await once(child, 'exit')) as [number | null, NodeJS.Signals | null];
  const end = status === 0 ? '' : `, failed (${signal ?? `status ${status}`})`;
  console.log(`${script}: ${seconds(performance.now() - startedAt)}${end}`);
}

/**
 * Prints each time limit with the measured time. Returns the exceeded limits if they count as failures. @param spans of
 * the files in which tests ran. The suite's own bound is for a run of all its files, from the start of this process, so with
 * the preparation. It also holds when this machine cannot run some of them.
 */
function reportBounds({ directory, bounds }: Suite, spans: ReadonlyMap<string, Span>): readonly Failure[] {
  if (bounds === undefined || spans.size === 0) return [];
  const took: [string, number, number][] = [];
  for (const [file, boundMs] of Object.entries(bounds.fileMs)) {
    const span = spans.get(file);
    if (span !== undefined) took.push([file, span.toMs - span.fromMs, boundMs]);
  }
  const files = globSync(`test/${directory}/**/*.test.ts`, { cwd: ROOT });
  if (files.every((file) => new RegExp(pattern ?? '').test(file))) {
    const left = files.filter((file) => !spans.has(file)).map((file) => basename(file));
    const without = left.length === 0 ? '' : ` without ${left.join(', ')}`;
    took.push([`test/${directory}${without}`, performance.now(), bounds.allMs]);
  }
  if (took.length === 0) return [];
  console.log('\nmeasured times and their limits on an idle machine:');
  for (const [what, ms, boundMs] of took) {
    const over = ms > boundMs ? ' OVER' : '';
    console.log(`  ${what}: ${seconds(ms)} of ${seconds(boundMs)}${over}`);
  }
  const missed = took.filter(([, ms, boundMs]) => BOUNDS_COUNT && ms > boundMs);
  return missed.map(([place, ms, boundMs]) => ({
    title: `took ${seconds(ms)}, expected at most ${seconds(boundMs)}`,
    place,
    error: undefined,
  }));
}

/**
 * Runs the files and prints a result line for each. If a test failed, also prints the failures and the file's output. When the
 * process ends during a file, the next ones run in another process.
 */
async function runFiles({ suite, files }: Job, names: RegExp | undefined): Promise<readonly Run[]> {
  const { fileLimitMs: limitMs, printsFigures, flags = [] } = suite;
  const isShared = files.length > 1;
  const waiting = [...files];
  const finished: Run[] = [];
  const titles = new Map<number, string>();
  const running = new Map<number, string>();
  const limit = new AbortController();
  const timer = setTimeout(() => limit.abort(), limitMs);
  const begin = (): Run | undefined => {
    const file = waiting.shift();
    timer.refresh();
    if (file === undefined) return undefined;
    return { file, outcome: emptyOutcome(), output: [], startedAt: performance.now() };
  };
  let current = begin();
  const end = (tookMs?: number): void => {
    if (current === undefined) return;
    finish(current, names, printsFigures === true, tookMs);
    finished.push(current);
    current = begin();
  };
  const stream = run({
    files: isShared ? [SHARED_PROCESS] : files.map((file) => join(ROOT, file)),
    cwd: ROOT,
    signal: limit.signal,
    execArgv: [...flags],
    ...(isShared ? { argv: files } : {}),
    ...(names === undefined ? {} : { testNamePatterns: [names] }),
  });
  const isProcess = ({ name, file }: Pick<Finished, 'name' | 'file'>): boolean => name === file;
  /** In a shared process, each file is a suite with the name of the file. */
  const isFile = ({ name, nesting }: Pick<Finished, 'name' | 'nesting'>): boolean =>
    isShared && nesting === 0 && files.includes(name);

  stream.on('test:dequeue', (data) => {
    if (!isProcess(data) && !isFile(data)) running.set(data.testId, data.name);
  });
  stream.on('test:complete', (data) => {
    running.delete(data.testId);
  });
  stream.on('test:start', (data) => {
    if (isProcess(data) || isFile(data)) return;
    const parent = data.parentId === undefined ? undefined : titles.get(data.parentId);
    titles.set(data.testId, parent === undefined ? data.name : `${parent} > ${data.name}`);
  });
  stream.on('test:pass', (data: Finished) => {
    if (isFile(data)) return end(data.details.duration_ms);
    if (isProcess(data) || current === undefined) return;
    recordPass(current.outcome, data, titles.get(data.testId) ?? data.name, current.file);
  });
  stream.on('test:fail', (data: Finished) => {
    const { error } = data.details;
    const overMs = limit.signal.aborted ? limitMs : undefined;
    // The process failed after its last file: one of them left something open, or behind.
    current ??= { file: files.join(', '), outcome: emptyOutcome(), output: [], startedAt: performance.now() };
    const title =
      isProcess(data) || isFile(data)
        ? endedHow(current.file, overMs, [...running.values()], error)
        : (titles.get(data.testId) ?? data.name);
    recordFailure(current.outcome, data, title, current.file);
    if (isFile(data)) end(data.details.duration_ms);
  });
  stream.on('test:diagnostic', ({ message, nesting, file: at }) => {
    if (LATE.test(message)) current?.outcome.lateErrors.push(message);
    else if (nesting > 0 && at !== undefined) current?.outcome.figures.push(message);
  });
  stream.on('test:stdout', ({ message }) => current?.output.push(message));
  stream.on('test:stderr', ({ message }) => current?.output.push(message));
  for await (const _ of stream);
  clearTimeout(timer);

  const left = [...waiting];
  end();
  return left.length === 0 ? finished : [...finished, ...(await runFiles({ suite, files: left }, names))];
}

/** Prints the result of a file. */
function finish(
  { file, outcome, output, startedAt }: Run,
  names: RegExp | undefined,
  printsFigures: boolean,
  tookMs = performance.now() - startedAt,
): void {
  if (names === undefined && outcome.passed + outcome.failures.length + outcome.skips.length === 0) {
    outcome.failures.push({ title: 'the file has no test', place: file, error: undefined });
  }
  const isSilent = names !== undefined && outcome.passed + outcome.failures.length === 0;
  if (!printsFigures) outcome.figures = [];
  if (!isSilent) printFile(file, outcome, tookMs, output.join('').slice(-MAX_OUTPUT_CHARS));
}

/** @param overMs the time limit, if the file was killed because of it. */
function endedHow(
  file: string,
  overMs: number | undefined,
  running: readonly string[],
  error: Error | undefined,
): string {
  const what = running.length === 0 ? 'no test was running' : `still running: ${running.join(', ')}`;
  if (overMs !== undefined) return `${file} itself (not ended after ${overMs / 1_000} s; ${what})`;
  if (!isProcessError(error)) return `${file} itself (outside of its tests)`;
  const how = error.signal === null ? `with status ${error.exitCode}` : `by ${error.signal}`;
  return `${file} itself (it did not load, or its process ended ${how}; ${what})`;
}

/** Whether the error stands for the whole process of a test file. Its message is always "test failed", whatever the cause. */
function isProcessError(
  error: unknown,
): error is Error & { readonly exitCode: number | null; readonly signal: string | null } {
  return error instanceof Error && 'exitCode' in error && 'signal' in error;
}

function recordPass(outcome: Outcome, data: Finished, title: string, file: string): void {
  const notRun = data.skip ?? data.todo;
  if (notRun !== undefined && notRun !== false) {
    const fallback = data.skip === undefined ? 'still to be written' : 'no reason given';
    const reason = typeof notRun === 'string' && notRun !== '' ? notRun : fallback;
    outcome.skips.push({ title: `${file}: ${title}`, reason });
    return;
  }
  if (data.details.type === 'suite') return;
  outcome.passed += 1;
  outcome.timings.push({ title, file, durationMs: data.details.duration_ms });
}

function recordFailure(outcome: Outcome, data: Finished, title: string, file: string): void {
  const error = data.details.error;
  // A parent test fails when its subtest fails. The subtest has already been counted.
  if (error !== undefined && 'failureType' in error && error.failureType === 'subtestsFailed') return;
  const at = data.file === undefined || data.file === SHARED_PROCESS ? file : relative(ROOT, data.file);
  const reason = isProcessError(error) ? undefined : (error?.cause ?? error);
  outcome.failures.push({ title, place: `${at}:${data.line ?? 1}`, error: reason });
}

function printFile(file: string, outcome: Outcome, tookMs: number, output: string): void {
  const failed = outcome.failures.length;
  const skipped = outcome.skips.length > 0 ? `, ${outcome.skips.length} skipped` : '';
  const failures = failed > 0 ? `, ${failed} FAILED` : '';
  console.log(`${file}: ${outcome.passed} passed${failures}${skipped}, ${seconds(tookMs)}`);
  for (const figure of outcome.figures) console.log(`  ${figure}`);
  for (const message of outcome.lateErrors) console.log(`  WARNING ${message}`);
  if (failed === 0) return;
  for (const failure of outcome.failures)
    console.log(`\nFAILED ${failure.title}\n${indent(failureText(failure))}`);
  if (output.trim() !== '') console.log(`\nwhat ${file} printed:\n${indent(output.trimEnd())}\n`);
}

function failureText({ place, error }: Failure): string {
  if (error === undefined) return `at ${place}`;
  // An assertion's message contains the difference. Its fields would only repeat it.
  const isAssertion = error instanceof Error && 'code' in error && error.code === 'ERR_ASSERTION';
  const text = isAssertion ? (error.stack ?? error.message) : inspect(error, { depth: 8 });
  const ownFrames = text.replaceAll(/\n +at [^\n]*\bnode:[^\n]*?(?= \{\n|\n|$)/g, '');
  return `at ${place}\n${ownFrames}`;
}

function report(total: Outcome, usages: readonly Usage[]): void {
  const slow = total.timings.filter(({ durationMs }) => durationMs >= SLOW_MS);
  slow.sort((a, b) => b.durationMs - a.durationMs);
  if (slow.length > 0) {
    console.log(`\nslowest of ${slow.length} tests that took ${seconds(SLOW_MS)} or more:`);
    for (const { title, file, durationMs } of slow.slice(0, SLOW_SHOWN)) {
      console.log(`  ${seconds(durationMs).padStart(8)}  ${file}: ${title}`);
    }
  }
  reportUsage(usages);
  for (const [reason, titles] of Map.groupBy(total.skips, (skip) => skip.reason)) {
    console.log(`\nskipped, ${reason}:`);
    for (const { title } of titles) console.log(`  ${title}`);
  }
  if (total.failures.length > 0) {
    console.log('\nfailed (each in full above):');
    for (const failure of total.failures) {
      console.log(`  ${failure.place}: ${failure.title}`);
      const cause = failureText(failure)
        .split('\n')
        .filter((line) => line.trim() !== '');
      for (const line of cause.slice(1, CAUSE_LINES + 1))
        console.log(`      ${line.slice(0, CAUSE_LINE_CHARS)}`);
    }
  }
  console.log(`\n${total.passed} passed, ${total.failures.length} failed, ${total.skips.length} skipped`);
}

/** A test that waits is slow and cheap. On a machine where all processors are busy, only processor time counts. */
function reportUsage(usages: readonly Usage[]): void {
  if (usages.length < 2) return;
  const text = (cpuMs: number): string => seconds(cpuMs).padStart(8);
  const sums = [...Map.groupBy(usages, ({ suite }) => suite)].map(([suite, all]) => ({
    files: `test/${suite}`,
    cpuMs: all.reduce((sum, { cpuMs }) => sum + cpuMs, 0),
  }));
  const took = seconds(performance.now());
  console.log(`\nthe run took ${took}; processor time of each suite, and of the files that used most:`);
  for (const { files, cpuMs } of sums) console.log(`  ${text(cpuMs)}  ${files}`);
  for (const { files, cpuMs } of usages.toSorted((a, b) => b.cpuMs - a.cpuMs).slice(0, SLOW_SHOWN))
    console.log(`  ${text(cpuMs)}  ${files}`);
}

function emptyOutcome(): Outcome {
  return { passed: 0, figures: [], lateErrors: [], failures: [], skips: [], timings: [] };
}

function addOutcome(total: Outcome, outcome: Outcome): void {
  total.passed += outcome.passed;
  total.failures.push(...outcome.failures);
  total.skips.push(...outcome.skips);
  total.timings.push(...outcome.timings);
}

function none(): undefined {
  return undefined;
}

/** Even root may lack the capability, for example in a container. */
function namespacesObstacle(): string | undefined {
  if (process.getuid?.() !== 0) return 'needs root, to make network namespaces';
  if (!existsSync('/proc/self/ns/net')) return 'needs a kernel with network namespaces';
  const made = spawnSync('unshare', ['--net', '--mount', 'ip', 'link', 'add', 'probe', 'type', 'veth']);
  if (made.status === 0) return undefined;
  return `needs to make network namespaces: ${String(made.error ?? made.stderr).trim()}`;
}

function seconds(durationMs: number): string {
  return `${(durationMs / 1_000).toFixed(1)} s`;
}

function indent(text: string): string {
  return text.replaceAll(/^(?=.)/gm, '  ');
}
