import assert from 'node:assert/strict';
import { test } from 'node:test';
import { reportFields, reportLevel } from '../../../../../src/daemon/controllers/gossip/report-fields.ts';
import type { KeyMismatch, MemberMeta, MemberName } from '../../../../../src/election/types.ts';
import { CAPABILITY } from '../../../../../src/election/wire/capability.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { sentenceOf } from '../../../../../src/lib/log/log-sentence.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { NO_FACTS } from '../../../../../src/placement/facts/facts.ts';
import { oneElection } from '../../../../support/one-election.ts';
import { buildElection } from '../../../builders/election.ts';

const NOW = instant(1_000);
const META: MemberMeta = {
  endpoint: { ip: '10.0.0.2' as Ip, port: 7946 },
  node: 'h2',
  version: '0.1.0',
  segments: [],
  drained: false,
  weight: 100,
  configDigest: '00000000',
  capability: CAPABILITY,
  facts: NO_FACTS,
  lifetimeMs: 30_000,
};

/** What the log says of h2 when it is silent, and when it counts as dead. */
function sentences(refusal: KeyMismatch | undefined): readonly string[] {
  const election = oneElection({ meta: META, now: NOW, keyMismatchOf: () => refusal });
  const h2 = { name: 'h2' as MemberName, incarnation: 1, state: 'alive', meta: META } as const;
  const members = [{ kind: 'member', ...h2, by: undefined, failure: undefined }] as const;
  const message = { kind: 'gossip', from: h2.name, updates: members } as const;
  election.step(
    { kind: 'message', message, from: META.endpoint, segment: undefined, connectionId: undefined },
    NOW,
  );
  const silence = { why: 'process-gone', lastSeenAt: instant(991), lifetimeEndsAt: NOW } as const;
  return [
    sentenceOf('gossip.verdict', reportFields({ kind: 'verdict', name: h2.name, silence }, election, NOW)),
    sentenceOf('gossip.died', reportFields({ kind: 'died', member: { ...h2, since: NOW } }, election, NOW)),
  ];
}

test('the log does not call a host dead that has another gossip key', () => {
  assert.deepEqual(sentences(undefined), [
    'h2 is not running lbd: last seen 9 ms ago',
    'h2 is considered dead: its lbd does not respond',
  ]);
  assert.deepEqual(sentences('refuses-key'), [
    "h2 is rejecting this host's gossip key: last seen 9 ms ago",
    "h2 is rejecting this host's gossip key",
  ]);
  assert.deepEqual(sentences('refused'), [
    'h2 is rejected by this host: last seen 9 ms ago',
    'h2 is no longer a member: this host rejects its gossip',
  ]);
});

test('the silence of a member that restarts is no warning until it counts as dead', () => {
  const levels = (why: 'restarting' | 'silent') => {
    const election = oneElection({ meta: META, now: NOW });
    const h2 = { name: 'h2' as MemberName, incarnation: 1, state: 'suspect', meta: META } as const;
    const failure = { why, silentMs: 200, lifetimeLeftMs: 9_000 };
    const updates = [{ kind: 'member', ...h2, by: 'h3' as MemberName, failure }] as const;
    const message = { kind: 'gossip', from: 'h3' as MemberName, updates } as const;
    election.step(
      { kind: 'message', message, from: META.endpoint, segment: undefined, connectionId: undefined },
      NOW,
    );
    const member = { ...h2, since: NOW };
    const reports = [
      { kind: 'verdict', name: h2.name, silence: { why, lastSeenAt: NOW, lifetimeEndsAt: NOW } },
      { kind: 'suspected', member },
      { kind: 'died', member },
    ] as const;
    return reports.map((report) => reportLevel(report, election));
  };
  assert.deepEqual(levels('restarting'), ['info', 'info', 'warn']);
  assert.deepEqual(levels('silent'), ['warn', 'warn', 'warn']);
});

test('the log does not call a host dead on which only lbd has exited', () => {
  const sentences = (['process-gone', 'restarting', 'silent'] as const).map((why) => {
    const failure = { why, lastSeenAt: NOW, lifetimeEndsAt: NOW };
    const election = buildElection({ members: [{ name: 'h2', state: 'dead', failure }], now: NOW });
    const member = election.peers.get('h2') ?? assert.fail();
    return sentenceOf('gossip.died', reportFields({ kind: 'died', member }, election, NOW));
  });
  assert.deepEqual(sentences, [
    'h2 is not running lbd: the process has exited',
    'h2 is not running lbd: it shut down and has not rejoined',
    'h2 is considered dead: its lbd does not respond',
  ]);
});
