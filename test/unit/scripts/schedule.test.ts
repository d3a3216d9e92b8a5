import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { runAll } from '../../../scripts/tests/schedule.ts';
import { SUITES } from '../../../scripts/tests/suites.ts';

/** Runs three jobs of each suite on two CPUs, all equally long. Returns the suites that run together in each round. */
async function rounds(names: readonly string[]): Promise<readonly string[]> {
  const jobs = SUITES.filter(({ directory }) => names.includes(directory.replace('test/', '')))
    .map((suite) => ({ ...suite, concurrency: 2 }))
    .flatMap((suite) => [1, 2, 3].map(() => ({ suite, files: [] })));
  const running: { readonly name: string; readonly finish: () => void }[] = [];
  const done = runAll(
    jobs,
    2,
    ({ suite }) =>
      new Promise((finish) => running.push({ name: suite.directory.replace('test/', ''), finish })),
  );
  const found: string[] = [];
  while (running.length > 0) {
    const round = running.splice(0);
    found.push(round.map(({ name }) => name).join(' '));
    for (const { finish } of round) finish();
    await setImmediate();
  }
  await done;
  return found;
}

test('no lab and only one other process runs beside a real cluster', async () => {
  assert.deepEqual(await rounds(['cluster', 'netns', 'unit']), [
    'cluster unit',
    'cluster unit',
    'cluster unit',
    'netns netns',
    'netns',
  ]);
});

test('labs of all suites share the CPUs, with one other process beside them', async () => {
  assert.deepEqual(await rounds(['netns', 'unit', 'slow']), [
    'netns netns unit',
    'netns unit unit',
    'slow slow',
    'slow',
  ]);
});
