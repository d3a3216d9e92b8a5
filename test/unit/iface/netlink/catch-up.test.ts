import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CatchUp, LONG_TURN_MS, MAX_CATCH_UP_MS } from '../../../../src/iface/netlink/catch-up.ts';
import { after, instant } from '../../../../src/lib/time.ts';

const NOW = instant(100_000);

const CASES: readonly (readonly [what: string, waitsMs: readonly number[], catchUpMs: number])[] = [
  ['short turns', [5, LONG_TURN_MS - 1, LONG_TURN_MS - 1, LONG_TURN_MS - 1], 0],
  ['a single long turn', [5, 5, 2_000], 0],
  ['two long turns', [200, 200], 0],
  ['long turns that have ended', [200, 200, 200, 5], 0],
  ['three long turns', [5, 300, 120, 200], 120],
  ['very long turns', [2_000, 2_000, 2_000], MAX_CATCH_UP_MS],
];

for (const [what, waitsMs, catchUpMs] of CASES)
  test(`after ${what}, lbd catches up for ${catchUpMs} ms`, () => {
    const catchUp = new CatchUp();
    let now = NOW;
    for (const waitMs of waitsMs) {
      now = after(now, waitMs + MAX_CATCH_UP_MS);
      catchUp.onWaited(waitMs, now);
    }
    assert.equal(catchUp.isActive(after(now, catchUpMs)), false);
    if (catchUpMs > 0) assert.equal(catchUp.isActive(after(now, catchUpMs - 1)), true);
  });
