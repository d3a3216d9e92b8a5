import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import {
  MAX_WAIT_MS,
  MIN_DELAY_MS,
  ResponseQueue,
} from '../../../../../src/daemon/run/control/response-queue.ts';

/** A queue on a clock that only `pass()` and the making of answers move on. Each takes `tookMs`. */
function queueOf(t: TestContext, tookMs: number) {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  let nowMs = 0;
  const clock = () => nowMs;
  const queue = new ResponseQueue(clock, clock);
  const made: { readonly key: unknown; readonly atMs: number }[] = [];
  const ask = (key: unknown, isGone = () => false): Promise<number> => {
    const make = () => {
      made.push({ key, atMs: nowMs });
      nowMs += tookMs;
      return made.length;
    };
    return queue.add(key, make, isGone);
  };
  const pass = (ms: number): void => {
    const endMs = nowMs + ms;
    while (nowMs < endMs) {
      nowMs += 1;
      t.mock.timers.tick(1);
    }
  };
  return { queue, ask, pass, made, times: () => made.map(({ atMs }) => atMs) };
}

test('responses use at most a fifth of the time, whatever the requests', (t) => {
  const { ask, pass, made } = queueOf(t, 10);
  for (let index = 0; index < 20; index++) ask(index);
  pass(1_000);
  assert.equal(made.length * 10, 200);
  assert.deepEqual(
    made.map(({ key }) => key),
    Array.from(made.keys()),
  );
});

test('responses that take no time are still separated by a delay', (t) => {
  const { ask, pass, times } = queueOf(t, 0);
  for (let index = 0; index < 3; index++) ask(index);
  pass(3 * MIN_DELAY_MS);
  assert.deepEqual(times(), [1, 1 + MIN_DELAY_MS, 1 + 2 * MIN_DELAY_MS]);
});

test('requests that have waited too long skip the delay', (t) => {
  const { ask, pass, times } = queueOf(t, 30);
  // As many as there can be connections.
  for (let index = 0; index < 64; index++) ask(index);
  pass(MAX_WAIT_MS + 64 * 31);
  assert.deepEqual(times().slice(0, 10), [1, 151, 301, 451, 601, 751, 901, MAX_WAIT_MS, 1_031, 1_062]);
  assert.equal(times().length, 64);
});

test('identical waiting requests share a response, which is built after the last of them arrived', async (t) => {
  const { ask, pass, made } = queueOf(t, 10);
  const first = ask('status');
  pass(1);
  const others = [ask('status'), ask('pools'), ask('status')];
  pass(30);
  others.push(ask('status'));
  pass(100);
  assert.deepEqual(await Promise.all([first, ...others]), [1, 2, 3, 2, 2]);
  assert.deepEqual(
    made.map(({ key }) => key),
    ['status', 'status', 'pools'],
  );
});

test('no response is built for an aborted request', (t) => {
  const { ask, pass, made } = queueOf(t, 10);
  let isGone = false;
  ask('first');
  ask('second', () => isGone);
  pass(5);
  isGone = true;
  ask('third');
  pass(100);
  assert.deepEqual(
    made.map(({ key }) => key),
    ['first', 'third'],
  );
});

test('a failed response does not block the next', async (t) => {
  const { queue, ask, pass } = queueOf(t, 0);
  const failing = queue.add(
    'broken',
    () => assert.fail('no answer'),
    () => false,
  );
  const next = ask('next');
  pass(1 + MIN_DELAY_MS);
  await assert.rejects(failing, /no answer/);
  assert.equal(await next, 1);
});

test('a response that spans several event loop turns is charged for all of its time', (t) => {
  const { queue, ask, pass, times } = queueOf(t, 0);
  ask('first');
  ask('second');
  pass(2);
  queue.chargeCpu(10);
  pass(100);
  assert.deepEqual(times(), [1, 1 + MIN_DELAY_MS + 40]);
});
