import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { KernelWork } from '../../../../../src/daemon/act/forwarding/kernel-work.ts';

const WORK_MS = 40;

test('while something changes all the time, lbd follows for at most a quarter of the time', async () => {
  let rounds = 0;
  const startedAt = performance.now();
  const ended = Promise.withResolvers<void>();
  const work = new KernelWork(async () => {
    rounds += 1;
    await sleep(WORK_MS);
    if (rounds === 4) ended.resolve();
  }, assert.fail);
  work.open();
  const changes = setInterval(() => work.look(), 1);
  await ended.promise;
  clearInterval(changes);
  await work.close();
  // Three pauses, each three times as long as the work.
  assert.ok(performance.now() - startedAt >= 4 * WORK_MS + 3 * 3 * WORK_MS - 5);
});

test('a change during the work is followed after it', async () => {
  const followed: string[] = [];
  let state = 'first';
  const second = Promise.withResolvers<void>();
  const work = new KernelWork(async () => {
    followed.push(state);
    if (state === 'second') return second.resolve();
    state = 'second';
    work.look();
  }, assert.fail);
  work.open();
  work.look();
  // Its timers keep no process alive.
  const alive = setInterval(() => {}, 1_000);
  await second.promise;
  clearInterval(alive);
  await work.close();
  assert.deepEqual(followed, ['first', 'second']);
});

test('urgent changes that come together are followed once, and a later one again', async () => {
  let rounds = 0;
  const work = new KernelWork(async () => void rounds++, assert.fail);
  work.open();
  for (const expected of [1, 2]) {
    for (let host = 0; host < 100; host++) work.lookNow();
    await work.do(async () => {});
    assert.equal(rounds, expected);
  }
  await work.close();
});
