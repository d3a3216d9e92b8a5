import assert from 'node:assert/strict';
import { test } from 'node:test';
import { segmentKey } from '../../../src/election/segment-key.ts';
import { PROFILES } from '../../../src/election/settings.ts';
import type { MemberName } from '../../../src/election/types.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { after, instant } from '../../../src/lib/time.ts';
import { oneElection } from '../../support/one-election.ts';
import { address, metaOf, wantedOf } from './ownership-cluster.ts';

const NOW = instant(1_000);
const PEER = 'h1' as MemberName;

test('results for many VIPs are one step: one write of the state file and one reconciliation', () => {
  const election = oneElection({ meta: metaOf(0), now: NOW });
  const ips = Array.from({ length: 200 }, (_, index) => address(index));
  election.step({ kind: 'plan-changed', wanted: wantedOf(ips) }, NOW);
  const peer = { kind: 'member', name: PEER, incarnation: 1, state: 'alive', meta: metaOf(1) } as const;
  const members = [{ ...peer, by: undefined, failure: undefined }];
  const message = { kind: 'state', from: PEER, wantsReply: false, members, claims: [] } as const;
  const from = metaOf(1).endpoint;
  election.step({ kind: 'message', message, from, segment: undefined, connectionId: undefined }, NOW);
  const settledAt = after(NOW, PROFILES.lan.settleMs + 1);
  election.step({ kind: 'time-passed' }, settledAt);
  const granted = [...election.grants().keys()];
  assert.ok(granted.length > 50, `${granted.length}`);

  // The kernel refuses all of them: the host gives up each claim, so that the other host may try.
  const changes = granted.map((ip) => [ip, 'failed'] as const);
  const effects = election.step({ kind: 'layer2-changed', changes }, settledAt);
  assert.equal(election.grants().size, 0);
  const count = (kind: string): number => effects.filter((effect) => effect.kind === kind).length;
  assert.deepEqual([count('persist'), count('grants-changed')], [1, 1]);
});

test('a host is not isolated when its gateway answered while the kernel was busy', () => {
  const meta = metaOf(0);
  const [segment] = meta.segments.map(({ subnet }) => segmentKey(subnet));
  assert.ok(segment !== undefined);
  const election = oneElection({ meta, isolation: 'hold', now: NOW });
  const peer = { kind: 'member', name: PEER, incarnation: 1, state: 'alive', meta: metaOf(1) } as const;
  const members = [{ ...peer, by: undefined, failure: undefined }];
  const message = { kind: 'state', from: PEER, wantsReply: false, members, claims: [] } as const;
  const from = metaOf(1).endpoint;
  // The peer falls silent at once, so only the gateway can answer.
  election.step({ kind: 'message', message, from, segment, connectionId: undefined }, NOW);
  const { isolationMs } = PROFILES.lan;
  for (let ms = 1; ms < isolationMs; ms++) election.step({ kind: 'time-passed' }, after(NOW, ms));
  assert.equal(election.detector.isIsolated(segment), false);

  // Both events wait in their sockets in this turn, in any order.
  const late = after(NOW, isolationMs + 20);
  election.step({ kind: 'layer2-changed', changes: [] }, late);
  election.step({ kind: 'rival-heard', ip: address(1), mac: '02:00:00:00:00:99' as Mac }, late);
  assert.equal(election.detector.isIsolated(segment), false);
  election.step({ kind: 'reference-heard', segment, isReply: true }, late);
  election.step({ kind: 'time-passed' }, late);
  assert.equal(election.detector.isIsolated(segment), false);
  // A host without an answer is still isolated.
  for (let ms = 1; ms <= isolationMs; ms++) election.step({ kind: 'time-passed' }, after(late, ms));
  assert.equal(election.detector.isIsolated(segment), true);
});
