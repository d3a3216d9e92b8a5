import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  formatDuration,
  formatFineDuration,
  parseDuration,
  parseFineDuration,
} from '../../../src/config/duration.ts';
import { fail, ok } from '../../../src/lib/result.ts';
import { fc } from '../fast-check.ts';

test('parseDuration() reads days, hours, minutes and seconds in this order', () => {
  const cases: readonly (readonly [string, number])[] = [
    ['0', 0],
    ['0s', 0],
    ['2s', 2_000],
    ['90s', 90_000],
    ['1m30s', 90_000],
    ['2h', 7_200_000],
    ['1h1m1s', 3_661_000],
    ['1d', 86_400_000],
    ['2d1h', 176_400_000],
  ];
  for (const [text, ms] of cases) assert.deepEqual(parseDuration(text), ok(ms), text);
});

test('parseDuration() refuses everything else, and says when a fraction is the mistake', () => {
  for (const text of ['', '30', 's', '-1s', '30 s', '1s1m', '30S', '1h1d', 'forever', '9999999s']) {
    assert.deepEqual(parseDuration(text), fail('expected a duration such as "30s" or "1m30s"'), text);
  }
  for (const text of ['500ms', '1.5s', '1.5h', '1,5h']) {
    assert.deepEqual(
      parseDuration(text),
      fail('expected a duration without fractions or milliseconds, such as "30s" or "1m30s"'),
      text,
    );
  }
});

test('formatDuration() is the inverse of parseDuration()', async () => {
  assert.equal(formatDuration(0), '0s');
  assert.equal(formatDuration(90_000), '1m30s');
  await fc.assert(
    fc.property(fc.nat(9_999 * 3600), (seconds) => {
      assert.deepEqual(parseDuration(formatDuration(seconds * 1000)), ok(seconds * 1000));
    }),
  );
});

test('parseFineDuration() reads durations as Go writes them, with fractions', async () => {
  const cases: readonly (readonly [string, number | undefined])[] = [
    ['50ms', 50],
    ['1.5s', 1_500],
    ['1.5ms', 2],
    ['0.001m', 60],
    ['1m30s', 90_000],
    ['1h0m0s', 3_600_000],
    ['1s500ms', 1_500],
    ...['', '30', 's', '-1s', '30 s', '1s1m', '1ms1s', '1s1s', '30S', '1d', '1.s', '12345678s'].map(
      (text) => [text, undefined] as const,
    ),
  ];
  for (const [text, ms] of cases) assert.equal(parseFineDuration(text), ms, text);
  await fc.assert(
    fc.property(fc.nat(9_999_999), (ms) => assert.equal(parseFineDuration(formatFineDuration(ms)), ms)),
  );
});
