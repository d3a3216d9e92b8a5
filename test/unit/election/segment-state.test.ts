import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Election } from '../../../src/election/election.ts';
import type { ElectionEvent } from '../../../src/election/election-types.ts';
import { PROFILES } from '../../../src/election/settings.ts';
import { after, instant } from '../../../src/lib/time.ts';
import { oneElection } from '../../support/one-election.ts';
import { metaOf, SEGMENT } from './ownership-cluster.ts';

/** A host in a cluster of three that receives nothing when it starts. */

const NOW = instant(1_000);
const { settleMs } = PROFILES.lan;
const REPLY: ElectionEvent = { kind: 'reference-heard', segment: SEGMENT, isReply: true };

function loneHost(): Election {
  const restored = { incarnation: 1, memberCount: 3, peers: [], claims: [] };
  return oneElection({ meta: metaOf(0), restored, now: NOW });
}

/** Lets `forMs` pass in steps that are no pause of the host. */
function pass(election: Election, fromMs: number, forMs: number, event?: ElectionEvent): void {
  for (let ms = fromMs; ms <= fromMs + forMs; ms += 10) {
    if (event !== undefined) election.step(event, after(NOW, ms));
    election.step({ kind: 'time-passed' }, after(NOW, ms));
  }
}

test('a host probes its gateways until it sees a peer, and renews only when no peer is left to confirm its claims', () => {
  const election = loneHost();
  const effects = election.step({ kind: 'time-passed' }, NOW);
  assert.ok(effects.some(({ kind }) => kind === 'ask-reference'));
  assert.deepEqual([...election.detector.staleSegments()], [[SEGMENT, 'unheard']]);

  election.step(REPLY, after(NOW, 10));
  assert.deepEqual([...election.detector.staleSegments()], [[SEGMENT, 'paused']]);
  assert.equal(election.mayRenew(SEGMENT), false);
  pass(election, 20, 400, REPLY);
  assert.deepEqual([...election.detector.staleSegments()], []);
  assert.equal(election.mayRenew(SEGMENT), true);
});

test('a host that sees no peer in time is isolated, and still awaits its first peer after its NIC was down', () => {
  const election = loneHost();
  pass(election, 0, settleMs - 10);
  assert.equal(election.detector.isIsolated(SEGMENT), false);
  pass(election, settleMs, 200);
  const at = after(NOW, settleMs + 210);
  for (const segments of [metaOf(0).segments, [], metaOf(0).segments]) {
    election.step({ kind: 'meta-changed', meta: { ...metaOf(0), segments } }, at);
    assert.equal(election.detector.isIsolated(SEGMENT), true);
  }
  assert.equal(election.detector.isAwaitingFirstPeer(SEGMENT), true);
  assert.equal(election.mayRenew(SEGMENT), false);
  election.step(REPLY, at);
  assert.equal(election.detector.isAwaitingFirstPeer(SEGMENT), false);
  assert.deepEqual([...election.detector.staleSegments()], [[SEGMENT, 'paused']]);
});
