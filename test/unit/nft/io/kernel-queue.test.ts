import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { KernelQueue } from '../../../../src/nft/io/kernel-queue.ts';
import { stopClocks } from '../../stop-clocks.ts';

const WORK_MS = 40;

test('under constant change, syncs use at most a quarter of the time', async (t) => {
  const clock = stopClocks(t, 'performance');
  t.mock.timers.enable({ apis: ['setTimeout'] });
  let rounds = 0;
  const work = new KernelQueue(async () => {
    rounds += 1;
    clock.advance(WORK_MS);
  }, assert.fail);
  const roundsAfter = async (ms: number) => {
    work.schedule();
    clock.advance(ms);
    t.mock.timers.tick(ms);
    await turn();
    await turn();
    return rounds;
  };
  work.open();
  assert.equal(await roundsAfter(0), 1);
  for (const done of [1, 2, 3])
    assert.deepEqual([await roundsAfter(3 * WORK_MS - 1), await roundsAfter(1)], [done, done + 1]);
  await work.close();
});

test('a change during a sync causes another sync', async () => {
  const followed: string[] = [];
  let state = 'first';
  const second = Promise.withResolvers<void>();
  const work = new KernelQueue(async () => {
    followed.push(state);
    if (state === 'second') return second.resolve();
    state = 'second';
    work.schedule();
  }, assert.fail);
  work.open();
  work.schedule();
  // Its timers keep no process alive.
  const alive = setInterval(() => {}, 1_000);
  await second.promise;
  clearInterval(alive);
  await work.close();
  assert.deepEqual(followed, ['first', 'second']);
});

test('simultaneous urgent changes cause one sync, and a later one causes another', async () => {
  let rounds = 0;
  const work = new KernelQueue(async () => void rounds++, assert.fail);
  work.open();
  for (const expected of [1, 2]) {
    for (let host = 0; host < 100; host++) work.scheduleNow();
    await work.enqueue(async () => {});
    assert.equal(rounds, expected);
  }
  await work.close();
});

test('a sync leaves no timer behind, and the next one still waits for the rest of the delay', async (t) => {
  const clock = stopClocks(t, 'performance');
  const timers = t.mock.method(globalThis, 'setTimeout');
  const work = new KernelQueue(async () => {}, assert.fail);
  const delays = () => timers.mock.calls.map((call) => call.arguments[1]);
  work.open();
  work.schedule();
  await turn();
  await work.enqueue(async () => {});
  assert.deepEqual(delays(), []);
  clock.advance(20);
  work.schedule();
  work.schedule();
  assert.deepEqual(delays(), [30]);
  await work.close();
});
