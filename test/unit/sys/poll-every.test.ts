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
  pass(200);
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

test('pollWhilePending() calls while something is pending, and once after any number of wake-ups', (t) => {
  const pass = clockOf(t);
  let pendingCalls = 3;
  const callback = t.mock.fn(() => --pendingCalls > 0);
  const poll = pollWhilePending(1, callback);
  const callsAfter = (change: () => void): number => {
    change();
    pass(10_100);
    return callback.mock.callCount();
  };
  const wakeTwice = () => [poll.wake(), poll.wake()];
  assert.deepEqual([callsAfter(() => {}), callsAfter(wakeTwice)], [3, 4]);
  callback.mock.mockImplementationOnce(() => {
    poll.wake();
    return false;
  });
  assert.equal(callsAfter(poll.wake), 6, 'a change that the callback causes is not lost');
  poll.stop();
  assert.equal(callsAfter(poll.wake), 6);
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
