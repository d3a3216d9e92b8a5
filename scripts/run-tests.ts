/**
 * Runs the tests: `node scripts/run-tests.ts [OPTIONS] [PATTERN]`, with `LBD_TESTS=all` also the heavy ones. The last line is always
 * `N passed, N failed, N skipped`; the exit status is 1 when a test failed or none ran.
 *
 * PATTERN is a regular expression. It selects the test files whose path it matches or, if there are none, the tests whose name
 * it matches.
 *
 *   --suite test/unit   selects only from this suite
 *   --part main|labs    without a PATTERN, selects only this part (tests/parts.ts)
 *   --resume            records the results, and leaves out the files that have passed on this source tree
 */

import { spawnSync } from 'node:child_process';
import { existsSync, globSync, readFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { IS_TEST_ALL } from '../test/support/level.ts';
import { emptyOutcome, type Outcome } from './tests/outcome.ts';
import { partOf } from './tests/parts.ts';
import { precompile } from './tests/precompile.ts';
import { RECORD_FILE, TestRecord } from './tests/record.ts';
import { printSummary, type Usage } from './tests/report.ts';
import { runFiles } from './tests/run-files.ts';
import { runAll } from './tests/schedule.ts';
import { hashSourceTree } from './tests/source-tree.ts';
import { type Job, jobsOf, ROOT, SUITES, type Suite, suiteOf } from './tests/suites.ts';

/** The unit of times in /proc, on every architecture that lbd is built for. */
const CLOCK_TICK_MS = 10;
/** For fewer processes, filling the compile cache takes longer than it saves. */
const MIN_PRECOMPILED_JOBS = 10;

// Most of the start of a test process is the compilation of the same modules.
process.env['NODE_COMPILE_CACHE'] ??= join(ROOT, '.cache/compile');
// See test/support/lab/lab-logs.ts.
process.env['LBD_LAB_LOGS'] = '1';

const { values: options, positionals } = parseArgs({
  options: {
    suite: { type: 'string', default: 'test' },
    part: { type: 'string' },
    resume: { type: 'boolean', default: false },
  },
  allowPositionals: true,
});
const [pattern] = positionals;
const status = await main(pattern === undefined ? undefined : toRegExp(pattern));
// A process that a test left behind may hold a pipe to this one, which would wait for it.
process.exit(status);

function toRegExp(text: string): RegExp {
  try {
    // Shells and editors complete a path with `./` or the root in front, but files are matched by their path in the project.
    return new RegExp(text.replaceAll(join(ROOT, 'test/'), 'test/').replaceAll('./test/', 'test/'));
  } catch {
    process.stderr.write(`ONLY: expected a regular expression, such as test/unit/bgp, got "${text}"\n`);
    process.exit(2);
  }
}

async function main(only: RegExp | undefined): Promise<number> {
  const { files: selected, names } = select(only);
  const record = options.resume ? openRecord() : undefined;
  const files = selected.filter((file) => names !== undefined || !record?.hasPassed(file));
  const passedEarlier = selected.length - files.length;
  if (passedEarlier > 0)
    console.log(
      `${passedEarlier} of ${selected.length} files have passed on this source tree; to run them again, delete ${RECORD_FILE}`,
    );
  const filesOf = Map.groupBy(files, suiteOf);
  const outcomes: Outcome[] = [];
  const usages: Usage[] = [];
  let countedMs = childrenCpuMs();

  const runJob = async (job: Job): Promise<void> => {
    outcomes.push(...(await runAndRecord(job, names, record)));
    const cpuMs = childrenCpuMs();
    usages.push(usageOf(job, cpuMs - countedMs));
    countedMs = cpuMs;
  };
  const prepare = (suite: Suite): readonly Job[] => {
    const own = filesOf.get(suite) ?? [];
    const reason = suite.obstacle?.();
    if (reason !== undefined) {
      const skips = own.map((file) => ({ title: `${file}: all its tests, counted as one`, reason }));
      outcomes.push({ ...emptyOutcome(suite.directory), skips });
      return [];
    }
    // If the preparation fails, the tests run all the same and report what is missing.
    if (suite.preparation !== undefined)
      spawnSync(process.execPath, [suite.preparation], { cwd: ROOT, stdio: 'inherit' });
    return jobsOf(suite, own);
  };

  const chosen = SUITES.filter((suite) => filesOf.has(suite));
  const jobs = chosen.flatMap(prepare);
  if (jobs.length >= MIN_PRECOMPILED_JOBS) await precompile(modulesOf(jobs));
  await runAll(jobs, availableParallelism(), runJob);

  const flaky = selected.flatMap((file) => record?.earlierFailures(file) ?? []);
  printSummary(outcomes, usages, flaky);
  const hasFailed = outcomes.some(({ failures }) => failures.length > 0);
  const hasPassed = passedEarlier > 0 || outcomes.some(({ passed }) => passed > 0);
  return hasPassed && !hasFailed ? 0 : 1;
}

function openRecord(): TestRecord | undefined {
  const tree = hashSourceTree();
  if (tree === undefined) console.log('this is not a git clone, so all files run and no result is recorded');
  return tree && new TestRecord(tree);
}

/** Records failures at once, and passes when the process has exited. If it fails after its last file, any of them may be the cause. */
async function runAndRecord(
  job: Job,
  names: RegExp | undefined,
  record: TestRecord | undefined,
): Promise<readonly Outcome[]> {
  const isOfFile = ({ file }: Outcome): boolean => job.files.includes(file);
  const outcomes = await runFiles(job, names, (failed) =>
    record?.add(isOfFile(failed) ? [failed] : job.files.map((file) => ({ ...failed, file }))),
  );
  if (names === undefined && outcomes.every(isOfFile))
    record?.add(outcomes.filter(({ failures }) => failures.length === 0));
  return outcomes;
}

/** The test files that have a process of their own, and the programs that tests start. */
function modulesOf(jobs: readonly Job[]): readonly string[] {
  const hasLabs = jobs.some(({ suite }) => suite.needs === 'one lab');
  const programs = hasLabs ? globSync('test/support/**/*.ts', { cwd: ROOT }) : [];
  return [...jobs.flatMap(({ files }) => (files.length === 1 ? files : [])), ...programs];
}

/** The files to run, and the pattern for the names of their tests if `only` matches no path. */
function select(only: RegExp | undefined): { readonly files: readonly string[]; readonly names?: RegExp } {
  const all = globSync(`${options.suite}/**/*.test.ts`, { cwd: ROOT }).sort();
  // A file outside of all suites would never run, and nobody would notice.
  const strays = all.filter((file) => suiteOf(file) === undefined);
  if (strays.length > 0) throw new Error(`no suite in scripts/tests/suites.ts has ${strays.join(', ')}`);
  const files = all.filter((file) => IS_TEST_ALL || !suiteOf(file)?.isHeavy);
  const { part } = options;
  if (only === undefined)
    return { files: files.filter((file) => part === undefined || partOf(file) === part) };
  if (all.some((file) => only.test(file))) {
    const matching = files.filter((file) => only.test(file));
    if (matching.length === 0) console.log(`only make test-all runs the files that match ${only.source}`);
    return { files: matching };
  }
  // If no file contains the name as text, it may be composed at run time.
  const naming = files.filter((file) => only.test(readFileSync(join(ROOT, file), 'utf8')));
  return { files: naming.length > 0 ? naming : files, names: only };
}

function usageOf({ suite: { directory }, files }: Job, cpuMs: number): Usage {
  const [first = ''] = files;
  return {
    suite: directory,
    files: files.length === 1 ? first : `${files.length} files of ${directory}`,
    cpuMs,
  };
}

/** The CPU time of all children that have exited, including that of theirs (`cutime` and `cstime` in proc(5)); 0 without /proc. */
function childrenCpuMs(): number {
  if (!existsSync('/proc/self/stat')) return 0;
  const fields = readFileSync('/proc/self/stat', 'utf8').split(') ').at(-1)?.split(' ') ?? [];
  return (Number(fields[13]) + Number(fields[14])) * CLOCK_TICK_MS;
}
