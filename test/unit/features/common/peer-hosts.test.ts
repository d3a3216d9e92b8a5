import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PeerHosts } from '../../../../src/features/common/peer-hosts.ts';
import { type PathState, UNKNOWN } from '../../../../src/iface/probing/path-check.ts';
import type { Target } from '../../../../src/iface/probing/reachability.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { buildElection, type MemberFields, segmentAt } from '../../builders/election.ts';

const PEER = '10.0.0.2' as Ip;
const SEGMENTS = [segmentAt(PEER)];
const HEARD = { name: 'h2', meta: { segments: SEGMENTS } };

function peerHosts(members: readonly MemberFields[], state: PathState = UNKNOWN) {
  const watched: Target[] = [];
  const election = buildElection({ members });
  const hosts = new PeerHosts({
    peers: () => election.peers,
    reachability: { watch: (_user, targets) => watched.push(...targets), of: () => state },
  });
  return { hosts, watched };
}

function probing(members: readonly MemberFields[], which: 'all' | 'missed'): 'none' | 'routine' | 'urgent' {
  const { hosts, watched } = peerHosts(members);
  hosts.watch('test', new Set([PEER]), which);
  if (watched[0] === undefined) return 'none';
  return watched[0].isUrgent ? 'urgent' : 'routine';
}

test('a host that gossips in the subnet is probed only for callers that watch all hosts', () => {
  assert.equal(probing([HEARD], 'missed'), 'none');
  assert.equal(probing([HEARD], 'all'), 'routine');
});

test('a host is probed at once if it is dead, unknown, or gossips only in another subnet', () => {
  const isolated = { name: 'h2', meta: { segments: [segmentAt('10.1.0.2')], isolatedSegments: SEGMENTS } };
  for (const members of [[{ ...HEARD, state: 'dead' }], [], [isolated]] as const)
    assert.equal(probing(members, 'missed'), 'urgent', JSON.stringify(members));
});

test('a renamed host counts as reachable, although its old name is dead', () => {
  assert.equal(probing([HEARD, { ...HEARD, name: 'old', state: 'dead' }], 'missed'), 'none');
});

test('forwarding to a host stops after 0.7 s of proven silence, or after 5 s if no other machine replies either', () => {
  const answers = (state: Partial<PathState>) =>
    peerHosts([], { ...UNKNOWN, ...state }).hosts.isReachable(PEER);
  assert.equal(answers({}), true);
  assert.equal(answers({ answer: 'no', silentMs: 300, unansweredMs: 300 }), true);
  assert.equal(answers({ answer: 'no', silentMs: 700, unansweredMs: 700 }), false);
  assert.equal(answers({ unansweredMs: 4_999 }), true);
  assert.equal(answers({ unansweredMs: 5_000 }), false);
});
