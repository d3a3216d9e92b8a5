import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { inOwnTurn, inTurns } from '../../../src/sys/in-turns.ts';

test('inTurns() does short work in the next turn, and long work in turns between which others have theirs', async () => {
  const done: number[] = [];
  function* work(stepMs: number): Generator<void> {
    for (let step = 0; step < 4; step++) {
      const until = performance.now() + stepMs;
      while (performance.now() < until);
      done.push(step);
      yield;
    }
  }
  inTurns(work(0));
  assert.deepEqual(done, []);
  await turn();
  assert.deepEqual(done.splice(0), [0, 1, 2, 3]);
  inTurns(work(11));
  const seen: number[] = [];
  while (done.length < 4) {
    await turn();
    seen.push(done.length);
  }
  assert.deepEqual(seen, [1, 2, 3, 4]);
});

test('inTurns() resolves with the result of the work, and rejects when it fails in a later turn', async () => {
  function* work(end: () => number): Generator<void, number> {
    const until = performance.now() + 11;
    while (performance.now() < until);
    yield;
    return end();
  }
  assert.equal(await inTurns(work(() => 3)), 3);
  const fail = () => {
    throw new Error('no');
  };
  await assert.rejects(inTurns(work(fail)), /^Error: no$/);
});

test('inOwnTurn() does one piece of work in each turn, in their order', async () => {
  const done: string[] = [];
  inOwnTurn(() => {
    done.push('first');
    inOwnTurn(() => done.push('third'));
  });
  inOwnTurn(() => done.push('second'));
  const seen: string[] = [];
  while (done.length < 3) {
    await turn();
    seen.push(done.join());
  }
  assert.deepEqual(seen, ['first', 'first,second', 'first,second,third']);
});

test('inOwnTurn() lets one full turn pass, but not a second one', async () => {
  const fillTurn = () => {
    const before = process.threadCpuUsage();
    for (let used = { user: 0, system: 0 }; used.user + used.system < 25_000; )
      used = process.threadCpuUsage(before);
  };
  let isDone = false;
  inOwnTurn(() => {
    isDone = true;
  });
  fillTurn();
  await turn();
  assert.equal(isDone, false);
  fillTurn();
  await turn();
  assert.equal(isDone, true);
});
