import { join, relative } from 'node:path';
import { run } from 'node:test';
import { emptyOutcome, type Outcome } from './outcome.ts';
import { printFile } from './report.ts';
import { type Job, ROOT } from './suites.ts';

/** A test file that runs. */
type Run = {
  readonly file: string;
  readonly outcome: Outcome;
  readonly output: string[];
  readonly startedAt: number;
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

const MAX_OUTPUT_CHARS = 200_000;
/** node:test's message for an error that came after the end of its test. */
const LATE = /generated asynchronous activity after the test ended/;

/** Runs the files that its arguments name. */
const SHARED_PROCESS = join(import.meta.dirname, 'shared-process.ts');
const SKIP_EACH_TEST = join(import.meta.dirname, 'skip-each-test.mjs');
const LOW_PRIORITY = `--import=${join(import.meta.dirname, 'low-priority.mjs')}`;

/**
 * Runs the files and prints a result line for each. If a test failed, also prints the failures and the file's output. When the
 * process ends during a file, the next ones run in another process. `onFailure` is called as soon as a file has failed.
 */
export async function runFiles(
  { suite, files }: Job,
  names: RegExp | undefined,
  onFailure: (outcome: Outcome) => void,
): Promise<readonly Outcome[]> {
  const { fileLimitMs: limitMs, printsFigures, flags = [] } = suite;
  const isShared = files.length > 1;
  const waiting = [...files];
  const finished: Outcome[] = [];
  const titles = new Map<number, string>();
  const running = new Map<number, string>();
  const limit = new AbortController();
  const timer = setTimeout(() => limit.abort(), limitMs);
  const begin = (): Run | undefined => {
    const file = waiting.shift();
    timer.refresh();
    if (file === undefined) return undefined;
    return { file, outcome: emptyOutcome(file), output: [], startedAt: performance.now() };
  };
  let current = begin();
  const end = (tookMs?: number): void => {
    if (current === undefined) return;
    finish(current, names, printsFigures === true, tookMs);
    finished.push(current.outcome);
    if (current.outcome.failures.length > 0) onFailure(current.outcome);
    current = begin();
  };
  const stream = run({
    files: isShared ? [SHARED_PROCESS] : files.map((file) => join(ROOT, file)),
    cwd: ROOT,
    signal: limit.signal,
    execArgv: [
      ...flags,
      `--import=${SKIP_EACH_TEST}`,
      ...(suite.needs === 'idle time' ? [LOW_PRIORITY] : []),
    ],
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
    const all = files.join(', ');
    current ??= { file: all, outcome: emptyOutcome(all), output: [], startedAt: performance.now() };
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
  return left.length === 0
    ? finished
    : [...finished, ...(await runFiles({ suite, files: left }, names, onFailure))];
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
  outcome.tookMs = tookMs;
  if (!isSilent) printFile(outcome, output.join('').slice(-MAX_OUTPUT_CHARS));
}

/** @param overMs the time limit, if the file was killed because of it. */
function endedHow(
  file: string,
  overMs: number | undefined,
  running: readonly string[],
  error: Error | undefined,
): string {
  const what = running.length === 0 ? 'no test was running' : `still running: ${running.join(', ')}`;
  if (overMs !== undefined) return `${file} itself (still running after ${overMs / 1_000} s; ${what})`;
  if (!isProcessError(error)) return `${file} itself (outside of its tests)`;
  const how = error.signal === null ? `with status ${error.exitCode}` : `by ${error.signal}`;
  return `${file} itself (it did not load, or its process exited ${how}; ${what})`;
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
  // For a suite, node:test gives the place in the runner's own code that declared it.
  const isInTests = data.file !== undefined && ![SHARED_PROCESS, SKIP_EACH_TEST].includes(data.file);
  const place = isInTests ? `${relative(ROOT, data.file)}:${data.line ?? 1}` : `${file}:1`;
  const reason = isProcessError(error) ? undefined : (error?.cause ?? error);
  outcome.failures.push({ title, place, error: reason });
}
