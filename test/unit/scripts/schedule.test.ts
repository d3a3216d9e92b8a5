import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { runAll } from '../../../scripts/tests/schedule.ts';
import { SUITES } from '../../../scripts/tests/suites.ts';

/** Runs three jobs of each suite on two CPUs, all equally long. Returns the suites that run together in each round. */
async function rounds(names: readonly string[]): Promise<readonly string[]> {
  const jobs = SUITES.filter(({ directory }) => names.includes(directory.replace('test/', '')))
    .map((suite) => ({
      ...suite,
      concurrency: ['test/unit', 'test/netns'].includes(suite.directory) ? 3 : 2,
    }))
    // As in `make test`, even if `make test-all` runs this file.
    .map((suite) => (suite.directory === 'test/sim' ? { ...suite, needs: 'idle time' as const } : suite))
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

test('the unit tests run before the labs, and the simulation takes no slot from either', async () => {
  assert.deepEqual(await rounds(['netns', 'sim', 'unit']), [
    'unit unit unit sim sim',
    'netns netns netns sim',
  ]);
});

test('no lab and only one other process runs beside a real cluster, which starts after the unit tests', async () => {
  assert.deepEqual(await rounds(['cluster', 'netns', 'unit', 'contract']), [
    'unit unit unit',
    'cluster contract',
    'cluster contract',
    'cluster contract',
    'netns netns netns',
  ]);
});

test('heavy labs have a CPU each', async () => {
  assert.deepEqual(await rounds(['slow', 'vm']), ['slow slow', 'slow vm', 'vm vm']);
});
