import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RepairBackoff } from '../../../../src/iface/layer2/repair-backoff.ts';
import { type Instant, NEVER } from '../../../../src/lib/time.ts';

test('repairs of the same item slow down to one a second, and are fast again after it has lasted', () => {
  const pace = new RepairBackoff();
  const at: number[] = [];
  for (let now = 0; now < 5_000; now++) {
    const { due } = pace.due(['rule'], (key) => key, now as Instant);
    if (due.length === 0) continue;
    pace.recordRepair('rule', now as Instant);
    at.push(now);
  }
  assert.deepEqual(at, [0, 50, 150, 350, 750, 1_550, 2_550, 3_550, 4_550]);
  const later = 10_000 as Instant;
  pace.recordRepair('rule', later);
  assert.equal(pace.dueAt('rule'), 10_050);
});

test('a repair that has to wait does not delay others', () => {
  const pace = new RepairBackoff();
  pace.recordRepair('rule', 0 as Instant);
  const both = pace.due(['rule', 'route'], (key) => key, 1 as Instant);
  assert.deepEqual(both, { due: ['route'], nextAt: 50 });
  assert.deepEqual(
    pace.due(['route'], (key) => key, 1 as Instant),
    { due: ['route'], nextAt: NEVER },
  );
});
