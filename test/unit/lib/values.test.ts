import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fail, ok } from '../../../src/lib/result.ts';
import { after, earliest, exponentialBackoffMs, instant, NEVER } from '../../../src/lib/time.ts';

test('ok() and fail() give distinguishable results', () => {
  assert.deepEqual(ok(1), { ok: true, value: 1 });
  assert.deepEqual(fail('no'), { ok: false, error: 'no' });
});

test('earliest() is the smallest instant, and NEVER of none', () => {
  assert.equal(earliest(), NEVER);
  assert.equal(earliest(NEVER, instant(5), instant(3), NEVER), 3);
  assert.equal(after(instant(5), 2.5), 7.5);
  assert.equal(after(NEVER, -1e9), NEVER);
});

test('exponentialBackoffMs() doubles from the first delay to the maximum, for any number of failures', () => {
  const pauses = [1, 2, 3, 4, 5, 6, 1_000, 1e9].map((failures) =>
    exponentialBackoffMs(failures, 500, 10_000),
  );
  assert.deepEqual(pauses, [500, 1_000, 2_000, 4_000, 8_000, 10_000, 10_000, 10_000]);
});
