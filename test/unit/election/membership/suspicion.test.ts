import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  SUSPICION_CONFIRMATIONS,
  Suspicion,
  suspicionMs,
} from '../../../../src/election/membership/suspicion.ts';
import { SuspicionTimers } from '../../../../src/election/membership/suspicion-timers.ts';
import type { MemberName } from '../../../../src/election/types.ts';
import { instant, NEVER } from '../../../../src/lib/time.ts';

const T0 = instant(0);
const A = 'a' as MemberName;
const B = 'b' as MemberName;

function suspicion(possibleConfirmers = 10): Suspicion {
  return new Suspicion({
    incarnation: 1,
    accuser: A,
    possibleConfirmers,
    minMs: 1_000,
    maxMs: 6_000,
    now: T0,
  });
}

test('suspicionMs() falls from the longest to the shortest time, most with the first confirmation', () => {
  const times = [0, 1, 2, 3].map((count) => Math.round(suspicionMs(count, 3, 1_000, 6_000)));
  assert.deepEqual(times, [6_000, 3_500, 2_038, 1_000]);
  assert.equal(suspicionMs(9, 3, 1_000, 6_000), 1_000);
  assert.equal(suspicionMs(0, 0, 1_000, 6_000), 1_000);
});

test('confirm() counts each member once, and only as many as shorten the wait', () => {
  const suspect = suspicion();
  assert.equal(suspect.confirm(A), false);
  assert.equal(suspect.confirm(undefined), false);
  const counted = ['b', 'b', 'c', 'd', 'e'].filter((name) => suspect.confirm(name as MemberName));
  assert.deepEqual(counted, ['b', 'c', 'd']);
  assert.equal(counted.length, SUSPICION_CONFIRMATIONS);
  assert.equal(suspect.endsAt(), 1_000);
});

test('fewer confirmations are enough when fewer members can confirm', () => {
  assert.equal(suspicion(0).endsAt(), 1_000);
  const one = suspicion(1);
  assert.equal(one.endsAt(), 6_000);
  assert.equal(one.confirm(B), true);
  assert.equal(one.endsAt(), 1_000);
});

test('shorten() only shortens the wait', () => {
  const suspect = suspicion();
  assert.equal(suspect.shorten(1_200, instant(500)), true);
  assert.equal(suspect.endsAt(), 1_700);
  assert.equal(suspect.shorten(1_200, instant(600)), false);
  assert.equal(suspect.endsAt(), 1_700);
  assert.equal(suspect.isOnlyAccuser(A), true);
});

test('postpone() extends the wait of a suspect, and restart() starts it again', () => {
  const suspect = suspicion(0);
  suspect.pingCount = 2;
  suspect.postpone(300);
  assert.equal(suspect.endsAt(), 1_300);
  suspect.restart(instant(1_250));
  assert.equal(suspect.endsAt(), 2_250);
  assert.equal(suspect.pingCount, 0);
});

test('SuspicionTimers ends the earliest suspicion first, after two last-chance pings, and postpone() delays all', () => {
  const timers = new SuspicionTimers();
  timers.set(A, suspicion(), 500);
  timers.set(B, suspicion(0), 500);
  assert.equal(timers.deadline(), 500);
  timers.postpone(200);
  assert.equal(timers.deadline(), 700);
  assert.equal(timers.step(instant(699), 500), undefined);
  const steps = [];
  while (timers.deadline() !== NEVER) {
    const now = timers.deadline();
    const step = timers.step(now, 500);
    steps.push([now, step?.kind, step?.name]);
  }
  assert.deepEqual(steps, [
    [700, 'last-chance', B],
    [950, 'last-chance', B],
    [1_200, 'over', B],
    [5_700, 'last-chance', A],
    [5_950, 'last-chance', A],
    [6_200, 'over', A],
  ]);
});
