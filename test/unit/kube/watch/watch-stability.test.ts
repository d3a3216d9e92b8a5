import assert from 'node:assert/strict';
import { test } from 'node:test';
import { WatchStability } from '../../../../src/kube/watch/watch-stability.ts';
import { instant } from '../../../../src/lib/time.ts';

test('WatchStability returns since when there was no interruption of 5 s', () => {
  const steadiness = new WatchStability();
  const notes: readonly (readonly [boolean, number, number | undefined])[] = [
    [false, 0, undefined],
    [true, 1_000, 1_000],
    [false, 50_000, 1_000],
    [true, 54_999, 1_000],
    [false, 60_000, 1_000],
    [false, 64_000, 1_000],
    [false, 65_000, undefined],
    [true, 90_000, 90_000],
  ];
  for (const [isWell, now, since] of notes) {
    steadiness.record(isWell, instant(now));
    assert.equal(steadiness.since(instant(now)), since, `at ${now}`);
  }
  steadiness.record(false, instant(100_000));
  assert.equal(steadiness.since(instant(104_999)), 90_000);
  assert.equal(steadiness.since(instant(105_000)), undefined, 'with no note since');
});
