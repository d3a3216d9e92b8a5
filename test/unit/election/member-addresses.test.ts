import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Election } from '../../../src/election/election.ts';
import { segmentKey } from '../../../src/election/segment-key.ts';
import { PROFILES } from '../../../src/election/settings.ts';
import type { MemberMeta, MemberName } from '../../../src/election/types.ts';
import type { Heartbeat, MemberUpdate, Message } from '../../../src/election/wire/message.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { after, type Instant, instant } from '../../../src/lib/time.ts';
import { oneElection } from '../../support/one-election.ts';
import { metaOf } from './ownership-cluster.ts';

/** Members that use another network for gossip than for the addresses, and cannot be reached on the gossip network. */

const NOW = instant(1_000);
const PEER = 'h1' as MemberName;
const ENDPOINT = { ip: '172.16.0.1' as Ip, port: 7946 };
const META: MemberMeta = { ...metaOf(1), endpoint: ENDPOINT };
const [NEARBY] = META.segments.map(({ ip }) => ({ ip, port: ENDPOINT.port }));

function knowing(peer: Pick<MemberUpdate, 'state' | 'meta'>): Election {
  const election = oneElection({ meta: metaOf(0), now: NOW });
  const rest = { kind: 'member', name: PEER, incarnation: 1, by: undefined, failure: undefined } as const;
  const message = { kind: 'gossip', from: 'h2' as MemberName, updates: [{ ...rest, ...peer }] } as const;
  election.step(
    { kind: 'message', message, from: ENDPOINT, segment: undefined, connectionId: undefined },
    NOW,
  );
  return election;
}

test('a host also pings a dead member on its former segments, as the network of its endpoint may be down', () => {
  for (const meta of [META, { ...META, segments: [], isolatedSegments: META.segments }]) {
    const election = knowing({ state: 'dead', meta });
    const asked = new Set<Ip>();
    for (let ms = 0; ms <= 2 * PROFILES.lan.deadRetryMs; ms++)
      for (const effect of election.step({ kind: 'time-passed' }, after(NOW, ms)))
        if (effect.kind === 'send' && effect.message.kind === 'ping') asked.add(effect.to.ip);
    assert.deepEqual(asked, new Set([ENDPOINT.ip, NEARBY?.ip]));
  }
});

test('a host does a push/pull with a member seen on a segment that the member was not on', () => {
  for (const incarnation of [1, 2]) {
    const election = knowing({ state: 'dead', meta: { ...META, segments: [] } });
    assert.deepEqual(
      exchangesAfter(election, incarnation, after(NOW, 1)),
      [NEARBY],
      `incarnation ${incarnation}`,
    );
  }
});

/** The endpoints for state exchanges when a heartbeat of `from` arrives on the segment. */
function exchangesAfter(
  election: Election,
  incarnation: number,
  now: Instant,
  from = PEER,
): readonly unknown[] {
  const [segment] = META.segments.map(({ subnet }) => segmentKey(subnet));
  assert.ok(segment !== undefined && NEARBY !== undefined);
  const message: Heartbeat = {
    kind: 'heartbeat',
    from,
    incarnation,
    segment,
    seq: 1,
    ackSeq: 0,
    gapMs: 0,
    urgent: false,
    isolated: false,
    claimsMatch: false,
    ownDigest: 0,
    tableDigest: 0,
    lifetimeLeftMs: 0,
  };
  const effects = election.step(
    { kind: 'message', message, from: NEARBY, segment, connectionId: undefined },
    now,
  );
  return effects.flatMap((effect) => (effect.kind === 'exchange' ? [effect.with] : []));
}

test('an lbd counts as exited while its kernel may still have its VIPs and another member could report its return', () => {
  const ended = { why: 'process-gone', silentMs: 0, lifetimeLeftMs: 9_000 } as const;
  const segment = META.segments.map(({ subnet }) => segmentKey(subnet))[0];
  assert.ok(segment !== undefined);
  for (const state of ['alive', 'dead'] as const) {
    const election = knowing({ state: 'alive', meta: META });
    const from = 'h2' as MemberName;
    const rest = { kind: 'member', name: from, incarnation: 1, by: undefined, failure: undefined } as const;
    const updates = [{ ...rest, state, meta: metaOf(2) }];
    const hear = (message: Message): unknown =>
      election.step(
        { kind: 'message', message, from: ENDPOINT, segment: undefined, connectionId: undefined },
        NOW,
      );
    hear({ kind: 'gossip', from, updates });
    assert.equal(election.hasExited(PEER, NOW), false);
    hear({ kind: 'verdict', from, target: PEER, incarnation: 1, segment, failure: ended });
    assert.equal(election.hasExited(PEER, NOW), false, 'the other member is not heard');
    if (state === 'alive') exchangesAfter(election, 1, NOW, from);
    assert.equal(election.hasExited(PEER, NOW), state === 'alive');
    assert.equal(
      election.hasExited(PEER, after(NOW, 11_500)),
      state === 'alive',
      'of 10 s the kernel is late by up to a second and an eighth',
    );
    assert.equal(election.hasExited(PEER, after(NOW, 12_000)), false);
  }
});
