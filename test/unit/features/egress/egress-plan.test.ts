import assert from 'node:assert/strict';
import { test } from 'node:test';
import { livenessOf } from '../../../../src/election/member-segments.ts';
import { toPeer } from '../../../../src/election/peers.ts';
import type { Member, MemberName } from '../../../../src/election/types.ts';
import {
  blocksOfServices,
  type ClusterInputs,
  clusterNetworks,
  type EgressNeighbour,
  egressNeighbours,
  egressPathOf,
  hostsOfBlocks,
  withInheritedHosts,
} from '../../../../src/features/egress/egress-plan.ts';
import { egressFacts } from '../../../../src/features/egress/facts.ts';
import type { HostView } from '../../../../src/iface/host/nic-selection.ts';
import type { IfIndex, KernelRoute } from '../../../../src/iface/types.ts';
import { familyOf, formatPrefix, type Ip, type Prefix, parsePrefix } from '../../../../src/lib/ip.ts';
import { gossiped } from '../../../support/gossip-meta.ts';
import { service } from '../../ipam/fixtures.ts';

const NIC = 2 as IfIndex;
const OTHER_NIC = 3 as IfIndex;
const LOCAL = { ip: '10.0.0.200' as Ip, kind: 'local' } as const;
const VIRTUAL = { ip: '203.0.113.9' as Ip, kind: 'virtual' } as const;

function prefix(text: string): Prefix {
  const parsed = parsePrefix(text);
  return parsed.ok ? parsed.value : assert.fail(parsed.error);
}

const HOST = {
  nics: [{ ifIndex: NIC, name: 'eth0', up: true, subnets: [prefix('10.0.0.0/24')] }],
  selected: { v4: new Set([NIC]), v6: new Set([NIC]) },
  ownAddresses: new Map([['10.0.0.1', 'eth0']]),
  gateways: new Set(),
} as unknown as HostView;

function defaultRoute(ifIndex: IfIndex, metric: number, to = '0.0.0.0/0'): KernelRoute {
  const destination = prefix(to);
  const family = familyOf(destination.network);
  return { family, destination, gateway: undefined, ifIndex, metric, table: 254, protocol: 3, type: 1 };
}

function member(name: string, ip: string, egress = true): Member {
  const told = egressFacts(egress ? { ackedTexts: [], refused: [], hasEgressPods: false } : undefined);
  const meta = { facts: gossiped(told), endpoint: { ip, port: 7946 }, segments: [{ ip }] };
  return { name, state: 'alive', meta } as unknown as Member;
}

function neighbours(...members: readonly Member[]): readonly EgressNeighbour[] {
  return egressNeighbours(
    members
      .filter(({ name }) => name !== 'h1')
      .map((each) => toPeer(each, livenessOf(each, undefined), false)),
    HOST,
  );
}

test('egressPathOf() names the hosts that prevent pods from using an egress IP', () => {
  const near = member('h2', '10.0.0.2');
  const far = member('h3', '10.9.0.3', false);
  const old = member('h4', '10.0.0.4', false);
  const refusal = (address: typeof LOCAL | typeof VIRTUAL, ...members: readonly Member[]) =>
    egressPathOf(address, neighbours(...members), HOST, []).refusal;
  assert.equal(refusal(LOCAL, near, far), undefined, 'a host in another subnet cannot have it');
  assert.deepEqual(refusal(LOCAL, near, old), { why: 'not-enabled', hosts: ['h4'] });
  assert.deepEqual(refusal(VIRTUAL, near, far), { why: 'no-common-subnet', hosts: ['h3'] });
  assert.equal(refusal(VIRTUAL, near), undefined);
  const elsewhere = { ip: '10.9.0.200' as Ip, kind: 'local' } as const;
  assert.deepEqual(egressPathOf(elsewhere, neighbours(near), HOST, []).refusal, { why: 'other-subnet' });
});

test('pods use a layer 2 VIP only on its own NIC, and egressPathOf() reports a default route over another NIC', () => {
  const limit = (...routes: readonly KernelRoute[]) => {
    const place = egressPathOf(LOCAL, neighbours(member('h2', '10.0.0.2')), HOST, routes);
    assert.deepEqual([place.exitNics, place.refusal], [[NIC], undefined]);
    return place.limitation;
  };
  assert.equal(limit(defaultRoute(NIC, 100), defaultRoute(OTHER_NIC, 200)), undefined);
  assert.equal(limit(defaultRoute(NIC, 0), defaultRoute(OTHER_NIC, 0, '::/0')), undefined);
  assert.deepEqual(limit(defaultRoute(NIC, 200), defaultRoute(OTHER_NIC, 100)), { why: 'other-nic' });
  const shared = [defaultRoute(NIC, 100), defaultRoute(OTHER_NIC, 100)];
  assert.deepEqual(limit(...shared), { why: 'other-nic' }, 'some connections leave by the other one');
});

test('pods use a routed VIP on the NICs that have a default route', () => {
  const nics = [...HOST.nics, { ifIndex: 9 as IfIndex, name: 'cali1', up: true, subnets: [] }];
  const host = { ...HOST, nics } as unknown as HostView;
  const exits = (...routes: readonly KernelRoute[]) => egressPathOf(VIRTUAL, [], host, routes).exitNics;
  assert.deepEqual(exits(defaultRoute(OTHER_NIC, 0), defaultRoute(NIC, 0, '::/0')), [OTHER_NIC]);
  assert.deepEqual(exits(), [NIC], 'the link of a pod has no subnet');
});

test('egressPathOf() refuses a routed VIP if replies may arrive at a host that cannot forward them here', () => {
  const near = member('h2', '10.0.0.2');
  const refusal = (members: readonly Member[], ...routes: readonly KernelRoute[]) =>
    egressPathOf(VIRTUAL, neighbours(...members), HOST, routes).refusal;
  assert.equal(refusal([near], defaultRoute(NIC, 100), defaultRoute(OTHER_NIC, 0, '::/0')), undefined);
  const expected = { why: 'other-uplink', hosts: ['h2'] };
  assert.deepEqual(refusal([near], defaultRoute(NIC, 100), defaultRoute(OTHER_NIC, 200)), expected);
  assert.equal(refusal([], defaultRoute(OTHER_NIC, 0)), undefined, 'a single host has all answers itself');
});

test('hostsOfBlocks() has the next hop of each other host, and none for this host', () => {
  const known = neighbours(member('h1', '10.0.0.1'), member('h2', '10.0.0.2'));
  const owners = new Map([
    [1_024, 'h1' as MemberName],
    [2_048, 'h2' as MemberName],
    [3_072, 'gone' as MemberName],
  ]);
  assert.deepEqual(hostsOfBlocks(owners, known), [{ block: 2_048, ifIndex: NIC, host: '10.0.0.2' }]);
});

test("blocksOfServices() lists each block with a Service port, for that Service's VIP only", () => {
  const web = {
    ...service('web', {}),
    ports: [80, 1_024, 2_047, 40_000].map((port) => ({ protocol: 'TCP', port })),
  };
  const addresses = [
    { ip: LOCAL.ip, services: [web.key] },
    { ip: VIRTUAL.ip, services: [] },
  ];
  assert.deepEqual(blocksOfServices(addresses, new Map([[web.key, web]])), [
    { ip: LOCAL.ip, block: 1_024 },
    { ip: LOCAL.ip, block: 39_936 },
  ]);
});

/** Without the networks that are never outside. */
function inside(facts: Partial<ClusterInputs>): readonly string[] {
  const none = {
    planned: [],
    services: [],
    nodes: undefined,
    neighbours: [],
    ownIps: [],
    inside: [],
    inherited: [],
  };
  const never = clusterNetworks(none).map(formatPrefix);
  return clusterNetworks({ ...none, ...facts })
    .map(formatPrefix)
    .filter((network) => !never.includes(network));
}

test('clusterNetworks() merges overlapping networks, which the kernel would reject', () => {
  const podNetworks = [prefix('10.244.1.0/24'), prefix('10.244.0.0/24')];
  const nodes = [{ internalIps: ['10.244.1.7' as Ip], externalIps: [], podNetworks }];
  assert.deepEqual(inside({ planned: [LOCAL], nodes }), ['10.0.0.200/32', '10.244.0.0/23']);
});

test('clusterNetworks() has pods, nodes and hosts, and what the configuration adds', () => {
  const facts = {
    neighbours: neighbours(member('h2', '10.0.0.2')),
    ownIps: ['10.0.0.1' as Ip],
    inside: [prefix('10.42.0.0/16')],
    inherited: [prefix('10.244.0.0/16')],
  };
  const others = ['10.0.0.1/32', '10.0.0.2/32', '10.42.0.0/16'];
  assert.deepEqual(inside(facts), [...others, '10.244.0.0/16']);
  const nodes = [{ internalIps: ['10.0.0.3' as Ip], externalIps: ['198.51.100.3' as Ip] }];
  const known = ['10.0.0.1/32', '10.0.0.2/31', '10.42.0.0/16', '198.51.100.3/32'];
  assert.deepEqual(inside({ ...facts, nodes }), known, 'the Nodes are known');
});

test("hosts that gossip does not know still get the replies for their block, as in the previous process's rules", () => {
  const known = neighbours(member('h2', '10.0.0.2'));
  const owners = new Map([
    [1_024, 'h2' as MemberName],
    [2_048, 'h3' as MemberName],
    [3_072, 'h4' as MemberName],
  ]);
  const earlier = [
    { block: 1_024, ifIndex: NIC, host: '10.0.0.9' as Ip },
    { block: 2_048, ifIndex: NIC, host: '10.0.0.3' as Ip },
  ];
  assert.deepEqual(hostsOfBlocks(owners, withInheritedHosts(known, owners, earlier)), [
    { block: 1_024, ifIndex: NIC, host: '10.0.0.2' },
    { block: 2_048, ifIndex: NIC, host: '10.0.0.3' },
  ]);
});
