import assert from 'node:assert/strict';
import { test } from 'node:test';
import { detectionMs } from '../../../../src/election/failure-detector/detector-timing.ts';
import { HoldDown } from '../../../../src/election/ownership/hold-down.ts';
import { PROFILES } from '../../../../src/election/settings.ts';
import type { MemberName, SegmentKey } from '../../../../src/election/types.ts';
import { type Instant, instant } from '../../../../src/lib/time.ts';

const SEGMENT = '192.0.2.0/24' as SegmentKey;
const OTHER = 'other' as MemberName;
const SETTINGS = PROFILES.lan;

/** A host that started long ago and was isolated for `afterMs`. Its peer is unreachable unless `isBack`. */
function returned(afterMs: number, isBack = true): { readonly settling: HoldDown; readonly at: Instant } {
  const holdDown = new HoldDown(SETTINGS, [SEGMENT], instant(0));
  holdDown.advance(instant(10_000));
  holdDown.isolated(SEGMENT, [OTHER], instant(20_000));
  const at = instant(20_000 + afterMs - SETTINGS.isolationMs);
  holdDown.reconnected(SEGMENT, () => !isBack, afterMs, at);
  return { settling: holdDown, at };
}

/** How long after `from` the host may take addresses of others. */
function openAfterMs(settling: HoldDown, from: Instant): number {
  for (let ms = 0; ms <= 20_000; ms++) {
    settling.advance(instant(from + ms));
    if (settling.mayAcquire([SEGMENT])) return ms;
  }
  return Number.POSITIVE_INFINITY;
}

test('HoldDown waits after an isolation, and longer for members that are still unreachable', () => {
  const { settling, at } = returned(30_000);
  assert.equal(openAfterMs(settling, at), SETTINGS.returnSettleMs);
  const waiting = returned(30_000, false);
  assert.equal(openAfterMs(waiting.settling, waiting.at), 10_000);
});

test('HoldDown waits no longer than an isolation lasted if that was shorter than the detection time, whichever members are missing', () => {
  const judgedMs = detectionMs(SETTINGS);
  for (const isBack of [true, false]) {
    const { settling, at } = returned(judgedMs - 1, isBack);
    assert.equal(openAfterMs(settling, at), judgedMs - 1);
  }
  const { settling, at } = returned(judgedMs);
  assert.equal(openAfterMs(settling, at), SETTINGS.returnSettleMs);
});

test('HoldDown continues a wait that a short isolation interrupts', () => {
  for (const living of [[OTHER], []]) {
    const { settling, at } = returned(30_000);
    const again = instant(at + 500);
    settling.isolated(SEGMENT, living, again);
    settling.reconnected(SEGMENT, () => true, 160, instant(again + 10));
    assert.ok(openAfterMs(settling, at) >= SETTINGS.returnSettleMs);
  }
});
