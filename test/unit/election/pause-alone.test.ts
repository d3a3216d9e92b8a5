import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Election } from '../../../src/election/election.ts';
import type { MemberName } from '../../../src/election/types.ts';
import type { MemberUpdate } from '../../../src/election/wire/message.ts';
import { after, instant } from '../../../src/lib/time.ts';
import { oneElection } from '../../support/one-election.ts';
import { metaOf, SEGMENT } from './ownership-cluster.ts';

/** A host that hangs while, as far as it knows, no other member is on its segment. */

const NOW = instant(1_000);
const PEER = 'h1' as MemberName;
const META = metaOf(1);

test("a host's claims on a segment are unconfirmed after a stall even when it knows no other member there, as some may have joined", () => {
  for (const memberCount of [1, 3]) {
    const election = oneElection({
      meta: metaOf(0),
      restored: { incarnation: 1, memberCount, peers: [], claims: [] },
      now: NOW,
    });
    const of = { kind: 'member', name: PEER, state: 'alive', by: undefined, failure: undefined } as const;
    hear(election, { ...of, incarnation: 1, meta: META });
    hear(election, { ...of, incarnation: 2, meta: { ...META, segments: [] } });
    for (let ms = 10; ms <= 100; ms += 10) election.step({ kind: 'time-passed' }, after(NOW, ms));
    assert.equal(election.mayRenew(SEGMENT), true);

    const effects = election.step({ kind: 'time-passed' }, after(NOW, 400));
    const doubted = effects.flatMap((effect) =>
      effect.kind === 'renewals-changed' ? effect.staleSegments : [],
    );
    assert.deepEqual(new Set(doubted), new Set([SEGMENT]));
    assert.equal(election.mayRenew(SEGMENT), true, `nobody can confirm anything to one of ${memberCount}`);
  }
});

function hear(election: Election, update: MemberUpdate): void {
  const message = { kind: 'gossip', from: PEER, updates: [update] } as const;
  const from = META.endpoint;
  election.step({ kind: 'message', message, from, segment: SEGMENT, connectionId: undefined }, NOW);
}
