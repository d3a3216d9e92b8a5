import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Election } from '../../../src/election/election.ts';
import type { MemberName } from '../../../src/election/types.ts';
import { after, type Instant, instant } from '../../../src/lib/time.ts';
import { oneElection } from '../../support/one-election.ts';
import { metaOf, SEGMENT } from './ownership-cluster.ts';

/** After a stall, replies may be waiting in the sockets. */

const NOW = instant(1_000);
const PEER = 'h1' as MemberName;
const STALL_MS = 500;

function hearPeer(election: Election, now: Instant): void {
  const meta = metaOf(1);
  const update = {
    kind: 'member',
    name: PEER,
    state: 'alive',
    by: undefined,
    failure: undefined,
    incarnation: 1,
    meta,
  } as const;
  const message = { kind: 'gossip', from: PEER, updates: [update] } as const;
  election.step(
    { kind: 'message', message, from: meta.endpoint, segment: SEGMENT, connectionId: undefined },
    now,
  );
}

/** A host that stalled just before it would have been isolated. Its timers run twice before it reads its sockets. */
function stalled(): { readonly election: Election; readonly wokeAt: Instant } {
  const election = oneElection({ meta: metaOf(0), now: NOW });
  hearPeer(election, NOW);
  for (let ms = 5; ms < 150; ms += 5) election.step({ kind: 'time-passed' }, after(NOW, ms));
  const wokeAt = after(NOW, 150 + STALL_MS);
  for (const ms of [0, 10])
    election.step({ kind: 'time-passed', readSince: after(NOW, 145) }, after(wokeAt, ms));
  return { election, wokeAt };
}

test('no timeout expires after a stall before the sockets are read', () => {
  const { election, wokeAt } = stalled();
  assert.equal(election.detector.isIsolated(SEGMENT), false);
  hearPeer(election, after(wokeAt, 11));
  for (const ms of [20, 30]) election.step({ kind: 'time-passed' }, after(wokeAt, ms));
  assert.equal(election.detector.isIsolated(SEGMENT), false);
});

test('the silence before a stall counts once the sockets turn out to be empty', () => {
  const { election, wokeAt } = stalled();
  for (const ms of [20, 30]) election.step({ kind: 'time-passed' }, after(wokeAt, ms));
  assert.equal(election.detector.isIsolated(SEGMENT), true);
});
