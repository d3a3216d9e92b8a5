import { readFileSync, statSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { basename, join } from 'node:path';
import { IS_TEST_ALL } from '../../test/support/level.ts';
import { SIMULATION_FLAGS } from '../simulation-flags.ts';
import { labObstacle } from './lab-obstacle.ts';

/** The test files of one directory. docs/design/testing.md says which test belongs where. */
export type Suite = {
  readonly directory: string;
  /** Limits the suite to these files, without `.test.ts`. A later suite has the rest of the directory. */
  readonly names?: readonly string[];
  /** Only `make test-all` runs it. */
  readonly isHeavy?: boolean;
  /** What each of its processes takes of the machine (schedule.ts). One that needs only idle time runs at a low priority. */
  readonly needs?: 'one lab' | 'all labs' | 'idle time';
  /** How many of its processes run at the same time. */
  readonly concurrency: number;
  /** A process that finishes no file within this time is killed. */
  readonly fileLimitMs: number;
  /** How many files share a process. Default: 1. A short file spends most of its CPU time on starting Node and loading modules. */
  readonly filesPerProcess?: number;
  /** Node flags for the test processes. */
  readonly flags?: readonly string[];
  /** Whether to print measured values (`t.diagnostic()`). */
  readonly printsFigures?: boolean;
  /** A script that runs once before the tests, outside of their time limits. */
  readonly preparation?: string;
  /** Returns why the suite cannot run on this machine, or undefined if it can. */
  readonly obstacle?: () => string | undefined;
};

/** Test files to run in one process. */
export type Job = { readonly suite: Suite; readonly files: readonly string[] };

export const ROOT = join(import.meta.dirname, '../..');

const CPUS = availableParallelism();
const MINUTE_MS = 60_000;

/** For tests that run lbd's commands outside of a lab. */
const OWN_NETWORK = `--import=${join(import.meta.dirname, 'own-network.mjs')}`;

/** For labs, so that they need no root. */
const USER_NAMESPACE = `--import=${join(import.meta.dirname, 'user-namespace.mjs')}`;

/** Matches test files that change or measure something for their whole process, and so cannot share it. */
const CHANGES_PROCESS =
  /process\.(?:chdir|exit|on|memoryUsage|cpuUsage)\(|process\.env\b[^;\n=]* = |setFlagsFromString/;

/** In start order. The unit tests come first, so that a plain mistake shows at once. */
export const SUITES: readonly Suite[] = [
  {
    directory: 'test/unit',
    concurrency: CPUS + 1,
    fileLimitMs: 20 * MINUTE_MS,
    filesPerProcess: 100,
    flags: [OWN_NETWORK],
  },
  { directory: 'test/system', concurrency: CPUS, fileLimitMs: 20 * MINUTE_MS, flags: [OWN_NETWORK] },
  {
    directory: 'test/cluster',
    isHeavy: true,
    needs: 'all labs',
    concurrency: 1,
    fileLimitMs: 60 * MINUTE_MS,
    printsFigures: true,
    preparation: 'test/cluster/support/prepare.ts',
  },
  {
    directory: 'test/netns',
    needs: 'one lab',
    concurrency: CPUS + 1,
    fileLimitMs: 20 * MINUTE_MS,
    flags: [USER_NAMESPACE],
    obstacle: () => labObstacle()?.reason,
  },
  {
    directory: 'test/sim',
    // The heavy suites leave no idle time, so a long simulation could reach its time limit.
    ...(IS_TEST_ALL ? {} : { needs: 'idle time' }),
    concurrency: CPUS,
    // `make sim-full` takes an hour or two.
    fileLimitMs: (process.env['LBD_SIM'] === 'full' ? 720 : 60) * MINUTE_MS,
    // All files run the same code, and V8 spends more than a third of a single file's time on optimising it.
    filesPerProcess: 100,
    flags: SIMULATION_FLAGS,
  },
  { directory: 'test/contract', concurrency: CPUS, fileLimitMs: 20 * MINUTE_MS },
  {
    directory: 'test/artifacts',
    names: ['binary', 'start-up', 'contents', 'host-needs', 'unit'],
    printsFigures: true,
    concurrency: CPUS,
    fileLimitMs: 20 * MINUTE_MS,
    flags: [OWN_NETWORK],
  },
  { directory: 'test/artifacts', isHeavy: true, concurrency: CPUS, fileLimitMs: 40 * MINUTE_MS },
  {
    directory: 'test/slow',
    isHeavy: true,
    needs: 'one lab',
    concurrency: CPUS,
    fileLimitMs: 40 * MINUTE_MS,
    obstacle: () =>
      process.getuid?.() === 0 ? labObstacle()?.reason : 'needs real root, for the heavy labs',
  },
  {
    directory: 'test/vm',
    isHeavy: true,
    needs: 'one lab',
    concurrency: 2,
    fileLimitMs: 40 * MINUTE_MS,
    printsFigures: true,
    preparation: 'test/vm/support/prepare.ts',
  },
];

export function suiteOf(file: string): Suite | undefined {
  return SUITES.find(
    ({ directory, names }) =>
      file.startsWith(`${directory}/`) && (names?.includes(basename(file, '.test.ts')) ?? true),
  );
}

/** Divides files of the suite into processes. The largest come first, so that parallel processes finish at about the same time. */
export function jobsOf(suite: Suite, files: readonly string[]): readonly Job[] {
  const bytesOf = (file: string): number => statSync(join(ROOT, file)).size;
  const sorted = files.toSorted((a, b) => bytesOf(b) - bytesOf(a));
  const { filesPerProcess = 1, concurrency } = suite;
  const isAlone = (file: string): boolean =>
    filesPerProcess === 1 ||
    // The addon has threads, and state that belongs to the process.
    file.startsWith('test/unit/sys/') ||
    CHANGES_PROCESS.test(readFileSync(join(ROOT, file), 'utf8'));
  const shared = sorted.filter((file) => !isAlone(file));
  const count = Math.max(concurrency, Math.ceil(shared.length / filesPerProcess));
  // Each process gets large and small files.
  const groups = Map.groupBy(shared.entries(), ([index]) => index % count);
  return [
    ...groups.values().map((group) => ({ suite, files: group.map(([, file]) => file) })),
    ...sorted.filter(isAlone).map((file) => ({ suite, files: [file] })),
  ];
}
