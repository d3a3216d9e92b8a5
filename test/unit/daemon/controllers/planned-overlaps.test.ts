import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type ElectionView,
  EXPECTED_OVERLAP_MS,
  PlannedOverlaps,
} from '../../../../src/daemon/controllers/planned-overlaps.ts';
import type { Acquisition, MemberName } from '../../../../src/election/types.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { instant } from '../../../../src/lib/time.ts';

const ip = '192.0.2.7' as Ip;
const h1 = 'h1' as MemberName;
const HAND_OVER: Acquisition = { kind: 'hand-over', from: h1, until: instant(5) };

function election({ isOffered = false, isGranted = true } = {}): ElectionView {
  return { ownership: { isOffered: () => isOffered }, grants: () => new Map(isGranted ? [[ip, {}]] : []) };
}

function afterAcquiring(entry: Acquisition): PlannedOverlaps {
  const overlaps = new PlannedOverlaps();
  overlaps.observe({ report: { kind: 'held', ip, ifIndex: 2 as IfIndex, how: 'taken' }, entry }, instant(0));
  return overlaps;
}

test('the new owner expects frames of the previous owner only shortly after a hand-over', () => {
  const overlaps = afterAcquiring(HAND_OVER);
  assert.equal(overlaps.isExpected(ip, h1, election(), instant(EXPECTED_OVERLAP_MS)), true);
  assert.equal(overlaps.isExpected(ip, h1, election(), instant(EXPECTED_OVERLAP_MS + 1)), false);
});

test('a host that had no part in the hand-over is not expected', () => {
  assert.equal(afterAcquiring(HAND_OVER).isExpected(ip, 'h2' as MemberName, election(), instant(1)), false);
});

test('another owner of a VIP that came without a hand-over is not expected', () => {
  assert.equal(afterAcquiring({ kind: 'first' }).isExpected(ip, h1, election(), instant(1)), false);
});

test('a hand-over no longer counts once the VIP has left this host', () => {
  const overlaps = afterAcquiring(HAND_OVER);
  overlaps.observe({ report: { kind: 'dropped', ip, wasHeld: true }, entry: undefined }, instant(1));
  assert.equal(overlaps.isExpected(ip, h1, election(), instant(2)), false);
});

test('the previous owner expects frames of the new owner during its offer, and once it has given up the VIP', () => {
  const overlaps = new PlannedOverlaps();
  assert.equal(overlaps.isExpected(ip, h1, election({ isOffered: true }), instant(0)), true);
  assert.equal(overlaps.isExpected(ip, h1, election({ isGranted: false }), instant(0)), true);
});
