import { inspect } from 'node:util';
import type { Failure, Outcome } from './outcome.ts';
import type { Entry } from './record.ts';

/** The CPU time of one test process and its children. `files` is a path, or the number of files that shared the process. */
export type Usage = { readonly suite: string; readonly files: string; readonly cpuMs: number };

/** Of each failure in the list at the end, which is all that some CI services keep. */
const CAUSE_LINES = 8;
const CAUSE_LINE_CHARS = 240;
const SLOW_MS = 1_000;
const SLOW_SHOWN = 10;

/** Prints a result line. If a test failed, also prints the failures and the output of the file. */
export function printFile(outcome: Outcome, output: string): void {
  const { file, tookMs } = outcome;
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

/** Prints the summary of a run. Its last line is always `N passed, N failed, N skipped`. */
export function printSummary(
  outcomes: readonly Outcome[],
  usages: readonly Usage[],
  flaky: readonly Entry[],
): void {
  const passed = outcomes.reduce((sum, outcome) => sum + outcome.passed, 0);
  const failures = outcomes.flatMap((outcome) => outcome.failures);
  const skips = outcomes.flatMap((outcome) => outcome.skips);
  const slow = outcomes.flatMap(({ timings }) => timings).filter(({ durationMs }) => durationMs >= SLOW_MS);
  slow.sort((a, b) => b.durationMs - a.durationMs);
  if (slow.length > 0) {
    console.log(`\nslowest of ${slow.length} tests that took ${seconds(SLOW_MS)} or more:`);
    for (const { title, file, durationMs } of slow.slice(0, SLOW_SHOWN)) {
      console.log(`  ${seconds(durationMs).padStart(8)}  ${file}: ${title}`);
    }
  }
  printUsage(usages);
  for (const [reason, titles] of Map.groupBy(skips, (skip) => skip.reason)) {
    console.log(`\nskipped, ${reason}:`);
    for (const { title } of titles) console.log(`  ${title}`);
  }
  if (flaky.length > 0) {
    console.log('\nfailed before it passed on the same source tree, so each is a bug in lbd or in the test:');
    for (const { file, at, failures: titles } of flaky) console.log(`  ${file}, ${at}: ${titles.join('; ')}`);
  }
  if (failures.length > 0) {
    console.log('\nfailed (each in full above):');
    for (const failure of failures) {
      console.log(`  ${failure.place}: ${failure.title}`);
      const cause = failureText(failure)
        .split('\n')
        .filter((line) => line.trim() !== '');
      for (const line of cause.slice(1, CAUSE_LINES + 1))
        console.log(`      ${line.slice(0, CAUSE_LINE_CHARS)}`);
    }
  }
  console.log(`\n${passed} passed, ${failures.length} failed, ${skips.length} skipped`);
}

/** A test that waits is slow and cheap. On a machine where all CPUs are busy, only CPU time counts. */
function printUsage(usages: readonly Usage[]): void {
  if (usages.length === 0) return;
  const text = (cpuMs: number): string => seconds(cpuMs).padStart(8);
  const sums = [...Map.groupBy(usages, ({ suite }) => suite)].map(([suite, all]) => ({
    files: suite,
    cpuMs: all.reduce((sum, { cpuMs }) => sum + cpuMs, 0),
  }));
  const took = seconds(performance.now());
  console.log(`\nthe run took ${took}; CPU time of each suite, and of the files that used most:`);
  for (const { files, cpuMs } of sums) console.log(`  ${text(cpuMs)}  ${files}`);
  for (const { files, cpuMs } of usages.toSorted((a, b) => b.cpuMs - a.cpuMs).slice(0, SLOW_SHOWN))
    console.log(`  ${text(cpuMs)}  ${files}`);
}

function seconds(durationMs: number): string {
  return `${(durationMs / 1_000).toFixed(1)} s`;
}

function indent(text: string): string {
  return text.replaceAll(/^(?=.)/gm, '  ');
}
