import assert from 'node:assert/strict';
import { test } from 'node:test';
import { instant } from '../../../../src/lib/time.ts';
import { StoredTimes } from '../../../../src/sys/files/stored-times.ts';

const HOUR_MS = 3_600_000;
const TODAY_MS = 1_800_000_000_000;

type Moment = { readonly boot: string; readonly upMs: number; readonly wallMs: number };

/** How long ago something was that was an hour ago when the file was written, as another lbd reads it. */
function ageMs(written: Moment, read: Moment, hasClock = true): number {
  const timesOf = ({ boot, wallMs }: Moment) => new StoredTimes({ boot, wallClock: () => wallMs });
  const { clock, toWallClockMs } = timesOf(written).writer(instant(written.upMs));
  const wall = toWallClockMs(instant(written.upMs - HOUR_MS));
  const instantOf = timesOf(read).reader(hasClock ? clock : undefined, instant(read.upMs));
  return read.upMs - instantOf(wall);
}

const FIRST = { boot: 'a', upMs: 2 * HOUR_MS, wallMs: TODAY_MS };
const UNSET = { ...FIRST, wallMs: 2 * HOUR_MS };
const SOON = { ...FIRST, upMs: 3 * HOUR_MS };

for (const [what, written, read, age] of [
  ['in the same boot', FIRST, { ...SOON, wallMs: TODAY_MS + HOUR_MS }, 2 * HOUR_MS],
  ['in the same boot, after the clock was set', UNSET, { ...SOON, wallMs: TODAY_MS }, 2 * HOUR_MS],
  ['in the same boot, after the clock was set back', FIRST, { ...SOON, wallMs: 0 }, 2 * HOUR_MS],
  ['after a boot', FIRST, { boot: 'b', upMs: 0, wallMs: TODAY_MS + 5 * HOUR_MS }, 6 * HOUR_MS],
  ['after a boot, from before the clock was set', UNSET, { boot: 'b', upMs: 0, wallMs: TODAY_MS }, 0],
  ['after a boot, before the clock is set', FIRST, { boot: 'b', upMs: 0, wallMs: 0 }, 0],
] as const) {
  test(`a stored time is ${age / HOUR_MS} h ago ${what}`, () => assert.equal(ageMs(written, read), age));
}

test('timestamps in a file without a clock field are read by the wall clock', () => {
  assert.equal(ageMs(FIRST, { ...SOON, wallMs: TODAY_MS + HOUR_MS }, false), 2 * HOUR_MS);
  assert.equal(ageMs(UNSET, { ...SOON, wallMs: TODAY_MS }, false), 0);
});

test('hasClockJumped() is true after the wall clock was stepped', () => {
  let wallMs = 0;
  const times = new StoredTimes({ boot: 'a', wallClock: () => wallMs });
  assert.equal(times.hasClockJumped(instant(0)), false, 'nothing was written yet');
  times.writer(instant(0));
  wallMs = 5_000;
  assert.equal(times.hasClockJumped(instant(5_000)), false);
  wallMs = TODAY_MS;
  assert.equal(times.hasClockJumped(instant(6_000)), true);
  times.writer(instant(6_000));
  assert.equal(times.hasClockJumped(instant(6_000)), false);
});
