import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isAllocatorOutsideGossip } from '../../../../src/daemon/plan/allocator-outside-gossip.ts';
import { BEFORE_GOSSIP, type Peers, WITHOUT_GOSSIP } from '../../../../src/election/peers.ts';
import type { MemberState } from '../../../../src/election/types.ts';
import type { OtherHolder } from '../../../../src/kube/lease.ts';
import { instant } from '../../../../src/lib/time.ts';
import { buildElection } from '../../builders/election.ts';

const SINCE_MS = 60_000;
const h2 = (aliveAfterMs?: number): OtherHolder => ({
  name: 'h2',
  aliveAfter: aliveAfterMs === undefined ? undefined : instant(aliveAfterMs),
});
const withH2 = (state: MemberState): Peers =>
  buildElection({ members: [{ name: 'h2', state }], now: instant(SINCE_MS) }).peers;

const CASES: readonly (readonly [string, OtherHolder | undefined, Peers, boolean])[] = [
  ['this host holds the Lease, or has never read it', undefined, WITHOUT_GOSSIP, false],
  ['this host has no [gossip]', h2(), WITHOUT_GOSSIP, true],
  ['the holder is not a member', h2(), buildElection().peers, true],
  ['this host has not had time to find the holder', h2(), BEFORE_GOSSIP, false],
  ['the holder is a running member', h2(SINCE_MS + 1), withH2('alive'), false],
  ['the holder was dead before this host first read the Lease', h2(), withH2('dead'), false],
  ['the holder may have renewed the Lease just before it died', h2(SINCE_MS - 1), withH2('dead'), false],
  ['the holder renews the Lease although gossip has lost it', h2(SINCE_MS + 1), withH2('dead'), true],
];

for (const [what, holder, peers, expected] of CASES)
  test(`isAllocatorOutsideGossip() is ${expected} if ${what}`, () => {
    assert.equal(isAllocatorOutsideGossip(holder, peers), expected);
  });
