import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { pollEvery, pollWhileAwake, pollWhilePending } from '../../../src/sys/poll-every.ts';

/** Lets time pass in steps of a timer's resolution, so that callbacks see the time at which they are due. */
function clockOf(t: TestContext): (ms: number) => void {
  let nowMs = 0;
  t.mock.method(performance, 'now', () => nowMs);
  t.mock.timers.enable({ apis: ['setTimeout'] });
  return (ms) => {
    for (const endMs = nowMs + ms; nowMs < endMs; t.mock.timers.tick(10)) nowMs += 10;
  };
}

test('pollEvery() runs all polls together, each at its own interval, until they are stopped', (t) => {
  const pass = clockOf(t);
  const seen: string[] = [];
  const poll = (times: number): string => {
    pass(1_010 * times);
    return seen.splice(0).join(' ');
  };
  const stopOne = pollEvery(1, () => seen.push('one'));
  const stopTwo = pollEvery(2, () => {
    seen.push('two');
    stopOne();
  });
  const stopLate = pollEvery(1, () => seen.push('late'));
  assert.equal(poll(4), 'one late one two late late two late');
  stopLate();
  stopTwo();
  stopTwo();
  assert.equal(poll(2), '');
  t.after(pollEvery(1, () => seen.push('again')));
  assert.equal(poll(1), 'again');
});

test('pollWhileAwake() does the polls that are due soon, and the next ones a whole period later', async (t) => {
  const pass = clockOf(t);
  let polls = 0;
  const stop = pollEvery(1, () => (polls += 1));
  pass(700);
  pollWhileAwake();
  await turn();
  assert.equal(polls, 0);
  pass(250);
  pollWhileAwake();
  pollWhileAwake();
  await turn();
  assert.equal(polls, 1);
  pass(1_060);
  assert.equal(polls, 1);
  pass(10);
  assert.equal(polls, 2);
  stop();
  pass(2_000);
  pollWhileAwake();
  await turn();
  assert.equal(polls, 2);
});

test("the polls find gossip's probe timer from any phase, and the verifier's timer does not draw them away", (t) => {
  const pass = clockOf(t);
  // Shared polls run in an immediate, so those that are counted had a wake-up of their own.
  t.mock.method(globalThis, 'setImmediate', () => {});
  for (const [probePhaseMs, verifierPhaseMs] of [
    [500, 0],
    [200, 990],
    [900, 1_470],
    [700, 650],
    [700, 630],
  ]) {
    let ownWakeUps = 0;
    const stop = pollEvery(1, () => (ownWakeUps += 1));
    for (let ms = 10; ms <= 150_000; ms += 10) {
      pass(10);
      if (ms % 1_000 === probePhaseMs || ms % 1_500 === verifierPhaseMs) pollWhileAwake();
      if (ms === 120_000) ownWakeUps = 0;
    }
    stop();
    assert.equal(ownWakeUps, 0, `with the phases ${probePhaseMs} and ${verifierPhaseMs}`);
  }
});

test('pollWhilePending() calls while something is pending, and once after any number of wake-ups', (t) => {
  const pass = clockOf(t);
  // Begin just after a recheck, so that none falls into the next nine seconds.
  const rechecks = t.mock.fn(() => false);
  t.after(pollWhilePending(1, rechecks).stop);
  for (let left = 11; left > 0 && rechecks.mock.callCount() < 2; left--) pass(1_010);
  let pendingCalls = 3;
  const callback = t.mock.fn(() => --pendingCalls > 0);
  const poll = pollWhilePending(1, callback);
  const callsAfter = (seconds: number, change: () => void): number => {
    change();
    pass(1_010 * seconds);
    return callback.mock.callCount();
  };
  const wakeTwice = () => [poll.wake(), poll.wake()];
  assert.deepEqual([callsAfter(4, () => {}), callsAfter(2, wakeTwice)], [3, 4]);
  callback.mock.mockImplementationOnce(() => {
    poll.wake();
    return false;
  });
  assert.equal(callsAfter(3, poll.wake), 6, 'a change that the callback causes is not lost');
  poll.stop();
  assert.equal(callsAfter(20, poll.wake), 6);
});

test('pollWhilePending() also calls every 10 s without a wake-up, and sets no timer for that', (t) => {
  const pass = clockOf(t);
  t.after(pollEvery(1, () => {}));
  const callbacks = [1, 2, 3].map((intervalS) => {
    const callback = t.mock.fn(() => false);
    t.after(pollWhilePending(intervalS, callback).stop);
    return callback.mock;
  });
  pass(10_100);
  for (const callback of callbacks) callback.resetCalls();
  const timers = t.mock.method(globalThis, 'setTimeout');
  pass(30 * 1_010);
  assert.deepEqual(
    callbacks.map((callback) => callback.callCount()),
    [3, 3, 3],
  );
  assert.equal(timers.mock.callCount(), 30);
  timers.mock.restore();
});

test('pollEvery() skips a poll while its previous call is still running', async (t) => {
  const pass = clockOf(t);
  const work = Promise.withResolvers<void>();
  const slow = t.mock.fn(() => work.promise);
  t.after(pollEvery(1, slow));
  pass(10_100);
  assert.equal(slow.mock.callCount(), 1);
  work.resolve();
  await turn();
  pass(1_010);
  assert.equal(slow.mock.callCount(), 2);
});

test('a poll counts its intervals from its own start if all earlier ones have stopped', (t) => {
  const pass = clockOf(t);
  const callback = t.mock.fn();
  for (let round = 0; round < 2; round++) {
    const stop = pollEvery(2, callback);
    pass(1_010);
    stop();
  }
  assert.equal(callback.mock.callCount(), 0);
});
