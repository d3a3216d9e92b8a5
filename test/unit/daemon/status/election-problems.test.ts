import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type ElectionProblemSources,
  electionProblems,
  memberOfMac,
} from '../../../../src/daemon/status/election-problems.ts';
import type { ElectionStatus, MemberStatus, SegmentStatus } from '../../../../src/daemon/types.ts';
import type { AddressStatus } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { electionStatus, member, overview, owner } from '../../cli/support/election-status.ts';
import { toldProblems } from '../support/status-problems.ts';

const X = '192.0.2.10' as Ip;

const WELL: ElectionProblemSources = {
  election: electionStatus({ owners: [owner(X)] }),
  hostName: 'edge-1',
  allocator: { holder: 'edge-2', self: false },
  addresses: [],
};

function found(change: Partial<ElectionProblemSources>): readonly string[] {
  return toldProblems(electionProblems({ ...WELL, ...change }));
}

function electionWith(fields: Partial<ElectionStatus>): Partial<ElectionProblemSources> {
  return { election: electionStatus({ owners: [owner(X)], ...fields }) };
}

function membersWith(fields: Partial<MemberStatus>): Partial<ElectionProblemSources> {
  const own = member('edge-1', { isSelf: true });
  return electionWith({ members: [own, member('edge-2', fields)] });
}

function segmentWith(fields: Partial<SegmentStatus>): Partial<ElectionProblemSources> {
  const [segment] = overview().segments;
  assert.ok(segment);
  return electionWith({ segments: [{ ...segment, ...fields }] });
}

test('electionProblems() finds nothing in a healthy cluster', () => assert.deepEqual(found({}), []));

const CASES: readonly (readonly [Partial<ElectionProblemSources>, string])[] = [
  [membersWith({ state: 'suspect' }), 'warning: edge-2 is suspected'],
  [
    membersWith({ state: 'dead', silence: 'process-gone' }),
    'warning: edge-2 is not running lbd: its lbd exited',
  ],
  [
    membersWith({ silence: 'isolated' }),
    'warning: edge-2 is not serving its VIPs: it reports that it is isolated',
  ],
  [
    membersWith({ udpLost: true }),
    'warning: edge-2 is reachable over TCP only: UDP port 7946 is blocked between it and this host',
  ],
  [
    membersWith({ drift: 'pool "a" differs' }),
    'warning: edge-2 has a different configuration: pool "a" differs',
  ],
  [
    segmentWith({ isolated: true, mayRenew: false }),
    'error: isolated on 192.0.2.0/24: this host cannot reach another host or a reference address there; it releases its VIPs there',
  ],
  [
    segmentWith({ isolated: true }),
    'error: isolated on 192.0.2.0/24: this host cannot reach another host or a reference address there; it keeps its VIPs there',
  ],
  [
    segmentWith({ isolated: true, neverHeard: true, mayRenew: false }),
    'error: isolated on 192.0.2.0/24: this host has not reached another host or a reference address there since lbd started; it releases its VIPs there; check that the [gossip] port is open there for UDP and TCP, and that every host has the same VLAN',
  ],
  [
    segmentWith({ neverHeard: true, mayRenew: false }),
    'warning: this host has not reached another host on 192.0.2.0/24 yet: it announces no VIP there until another host or a reference address responds',
  ],
  [
    segmentWith({ confirmed: false }),
    'warning: this host just started, or was paused or isolated: waiting until a neighbour on 192.0.2.0/24 confirms which VIPs it owns',
  ],
  [
    electionWith({ nameConflict: ['192.0.2.1 port 7946', '192.0.2.9 port 7946'] }),
    'error: several hosts have the name edge-1: 192.0.2.1 port 7946, 192.0.2.9 port 7946; give each its own host.name',
  ],
  [
    electionWith({ stateProblem: 'cannot write /var/lib/lbd/gossip.json: ENOSPC' }),
    'warning: lbd cannot save which host owns each VIP: cannot write /var/lib/lbd/gossip.json: ENOSPC',
  ],
  [
    electionWith({ keyProblem: '/etc/lbd/gossip.keys: expected a file with keys, got none' }),
    'error: the last reload kept the old gossip keys: /etc/lbd/gossip.keys: expected a file with keys, got none',
  ],
  [
    electionWith({ drained: true, drainDone: true }),
    'warning: this host is drained: until "lbctl undrain" it serves only VIPs that no other host can take',
  ],
  [
    electionWith({ drainProblem: 'the drain would not survive a restart: cannot write /x/drained: ENOSPC' }),
    'warning: the drain would not survive a restart: cannot write /x/drained: ENOSPC',
  ],
  [
    electionWith({ absent: [{ subnet: '10.0.0.0/24', ip: '10.0.0.7' as Ip, why: 'bind' }] }),
    'warning: this host announces no VIPs in 10.0.0.0/24: [gossip] bind does not include 10.0.0.7, the address of this host there, so other hosts cannot monitor it',
  ],
  [
    electionWith({ absent: [{ subnet: '10.9.0.0/24', ip: '10.9.0.7' as Ip, why: 'limit' }] }),
    'warning: this host announces no VIPs in 10.9.0.0/24: a host can announce VIPs in at most 16 subnets, and this one exceeds the limit: list fewer NICs in [local] interfaces',
  ],
  [
    electionWith({ healthScore: 5 }),
    'warning: this host responds too slowly: it waits longer before it declares another host dead',
  ],
  [
    electionWith({ refusedLately: [{ why: 'malformed-version', from: '192.0.2.9' }] }),
    'warning: lbd ignores 192.0.2.9: it uses a different gossip protocol version',
  ],
  [
    electionWith({
      refusedLately: [
        { why: 'key', from: '192.0.2.9' },
        { why: 'replayed', from: '192.0.2.9' },
      ],
    }),
    'warning: lbd ignores 192.0.2.9: it uses a different gossip key: compare "lbctl keys list" on both hosts',
  ],
  [
    {
      election: electionStatus({
        owners: [owner(X)],
        members: [
          member('edge-1', { isSelf: true }),
          member('edge-2', { state: 'dead', silence: 'refuses-key' }),
        ],
        refusedBy: [{ why: 'key', from: '192.0.2.2', member: 'edge-2' }],
      }),
    },
    'warning: edge-2 refuses this host\'s key: compare "lbctl keys list" on both hosts',
  ],
  [
    {
      election: electionStatus({
        owners: [owner(X)],
        members: [
          member('edge-1', { isSelf: true }),
          member('edge-2', { state: 'dead', silence: 'refused' }),
        ],
        refusedLately: [{ why: 'key', from: '192.0.2.2', member: 'edge-2' }],
      }),
    },
    'warning: lbd ignores edge-2: it uses a different gossip key: compare "lbctl keys list" on both hosts',
  ],
  [
    { allocator: { holder: 'edge-9', self: false } },
    "warning: the allocator edge-9 is not a gossip member: until it joins, it competes with these hosts for VIPs; compare its [gossip] table with this host's",
  ],
  [
    { election: undefined },
    'error: edge-2 also runs lbd for this cluster, and this host has no [gossip]: VIPs fail over slowly and can get two owners; configure [gossip] on every host',
  ],
];

for (const [change, expected] of CASES) {
  test(`electionProblems() says "${expected.slice(0, 70)}…"`, () =>
    assert.deepEqual(found(change), [expected]));
}

test('electionProblems() reports nothing for normal states', () => {
  const allocator = { holder: 'edge-9', self: false };
  assert.deepEqual(found({ allocator, ...electionWith({ removed: ['edge-9'] }) }), []);
  assert.deepEqual(found(membersWith({ state: 'left', silence: 'isolated', drift: 'x' })), []);
  assert.deepEqual(found(membersWith({ state: 'alive', drained: true })), []);
  for (const allocator of [
    { holder: 'edge-1', self: true },
    { holder: undefined, self: false },
    // This host has lost the Lease, which still names it as the holder.
    { holder: 'edge-1', self: false },
  ]) {
    assert.deepEqual(found({ allocator }), []);
    assert.deepEqual(found({ allocator, election: undefined }), []);
  }
});

test('electionProblems() does not require gossip when all VIPs are routed', () => {
  const address = (kind: AddressStatus['kind']): AddressStatus => ({
    ip: X,
    kind,
    services: [],
    state: 'held',
    interface: 'kube-lb0',
    prefixLength: 32,
    lifetimeLeftMs: 'permanent',
    heldSinceMs: 0,
    announcements: 0,
    unsentFrames: 0,
    repairs: 0,
    reason: undefined,
  });
  assert.deepEqual(found({ election: undefined, addresses: [address('virtual')] }), []);
  assert.equal(found({ election: undefined, addresses: [address('virtual'), address('local')] }).length, 1);
});

test('memberOfMac() finds the member that has a MAC address', () => {
  const members = [
    member('edge-1', { isSelf: true, macs: ['02:00:00:00:00:01'] }),
    member('edge-2', { macs: ['02:00:00:00:00:02', '02:00:00:00:00:03'] }),
  ];
  const election = electionStatus({ members });
  assert.equal(memberOfMac('02:00:00:00:00:03', election), 'edge-2');
  assert.equal(memberOfMac('02:00:00:00:00:01', election), undefined);
  assert.equal(memberOfMac(undefined, election), undefined);
  assert.equal(memberOfMac('02:00:00:00:00:03', undefined), undefined);
});

test('a host whose key others refuse is not called slow', () => {
  const election = electionWith({ healthScore: 5, refusedBy: [{ why: 'key', from: '192.0.2.9' }] });
  assert.deepEqual(
    electionProblems({ ...WELL, ...election }).map(({ code }) => code),
    ['key-refused'],
  );
});

test('a name conflict names the name that two hosts have, and nothing else about it', () => {
  const members = [member('edge-1', { isSelf: true }), member('edge-2', { state: 'suspect' })];
  const nameConflict = ['192.0.2.2 port 7946', '192.0.2.9 port 7946'];
  assert.deepEqual(found(electionWith({ members, nameConflict, conflictingName: 'edge-2' })), [
    `error: several hosts have the name edge-2: ${nameConflict.join(', ')}; give each its own host.name`,
  ]);
});

test('a host that was paused blames missing replies on the pause, not on the network or the configuration', () => {
  const [segment = assert.fail()] = overview().segments;
  const missing: Partial<ElectionStatus> = {
    segments: [{ ...segment, isolated: true, mayRenew: false }],
    members: [member('edge-1', { isSelf: true }), member('edge-2', { udpLost: true })],
    refusedBy: [{ why: 'key', from: '192.0.2.2' }],
  };
  assert.equal(found(electionWith(missing)).length, 3);
  assert.deepEqual(found(electionWith({ ...missing, pausedMs: 4_000 })), [
    'warning: this host was paused for 4000 ms recently, and is missing replies from other hosts; it releases its VIPs on 192.0.2.0/24',
  ]);
  assert.deepEqual(found(electionWith({ pausedMs: 4_000 })), []);
});

test('a key mismatch comes before the problems that it causes', () => {
  const [first, ...others] = found(
    electionWith({
      ...segmentWith({ confirmed: false }).election,
      refusedLately: [{ why: 'key', from: '192.0.2.9' }],
    }),
  );
  assert.match(first ?? '', /uses a different gossip key/);
  assert.match(others.join(), /paused or isolated/);
});

test('refused keys carry the number of the reload, so that the log has each attempt', () => {
  const [refused] = electionProblems({ ...WELL, ...electionWith({ keyProblem: 'bad' }), reloadCount: 7 });
  assert.equal(refused?.args?.['attempt'], '7');
});
