import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MIN_REPORTED_PAUSE_MS, PAUSE_WINDOW_MS, RecentPauses } from '../../../src/lib/recent-pauses.ts';
import { instant } from '../../../src/lib/time.ts';

test('pauses add up, one that is reported twice counts once, and old ones do not count', () => {
  const pauses = new RecentPauses();
  pauses.add(MIN_REPORTED_PAUSE_MS - 1, instant(1_000));
  pauses.add(MIN_REPORTED_PAUSE_MS - 1, instant(1_000));
  assert.equal(pauses.totalMs(instant(1_000)), undefined);
  pauses.add(600, instant(2_000));
  assert.equal(pauses.totalMs(instant(2_000)), MIN_REPORTED_PAUSE_MS + 599);
  assert.equal(pauses.totalMs(instant(1_000 + PAUSE_WINDOW_MS)), 600);
  assert.equal(pauses.totalMs(instant(2_000 + PAUSE_WINDOW_MS)), undefined);
});
