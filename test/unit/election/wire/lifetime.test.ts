import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isAsAdvertised, predictedExpiry } from '../../../../src/election/wire/lifetime.ts';
import { after, instant, NEVER } from '../../../../src/lib/time.ts';

const LIFETIME_MS = 4_000;
/** Renewed at T0. */
const T0 = instant(100_000);
const TOLD = { endsAt: after(T0, LIFETIME_MS), at: T0 };

test('predictedExpiry() counts the renewals that were due until the host was last seen', () => {
  const endBy = (heardMs: number): number => predictedExpiry(after(T0, heardMs), TOLD, LIFETIME_MS) - T0;
  assert.equal(endBy(0), 4_000);
  assert.equal(endBy(999), 4_000);
  assert.equal(endBy(1_000), 5_000);
  assert.equal(endBy(3_600_999), 3_604_000, 'an hour later');
  assert.equal(endBy(-5_000), 4_000, 'never before what it said');
});

test('predictedExpiry() ignores a renewal that was already overdue at the report, as the host may have none to make', () => {
  const late = { ...TOLD, at: after(T0, 1_300) };
  assert.equal(predictedExpiry(after(T0, 1_999), late, LIFETIME_MS) - T0, 4_000);
  assert.equal(predictedExpiry(after(T0, 2_000), late, LIFETIME_MS) - T0, 5_000);
});

test('predictedExpiry() does not change permanent lifetimes, nor those of a host without VIPs', () => {
  assert.equal(predictedExpiry(T0, { endsAt: NEVER, at: T0 }, LIFETIME_MS), NEVER);
  assert.equal(predictedExpiry(after(T0, 9_000), TOLD, 0), TOLD.endsAt);
});

test('isAsAdvertised() is true while peers know the expiry to 20 ms, also during a renewal', () => {
  const isKnown = (endMs: number, nowMs: number): boolean =>
    isAsAdvertised(after(T0, endMs), TOLD, LIFETIME_MS, after(T0, nowMs));
  assert.ok(isKnown(4_000, 500));
  assert.ok(isKnown(7_015, 3_020), 'renewed three times');
  assert.ok(isKnown(4_000, 1_040), 'the kernel has not answered yet');
  assert.ok(!isKnown(4_000, 1_060), 'it was not renewed');
  assert.ok(!isKnown(4_500, 600), 'renewed out of turn');
  assert.ok(!isAsAdvertised(NEVER, TOLD, LIFETIME_MS, T0));
  assert.ok(isAsAdvertised(NEVER, { endsAt: NEVER, at: T0 }, LIFETIME_MS, T0));
});
