import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { VipPlan } from '../../../../src/daemon/plan/vip-plan.ts';
import type { Peer } from '../../../../src/election/peers.ts';
import type { WantedVip } from '../../../../src/election/types.ts';
import { peersByNic } from '../../../../src/features/common/nic-peers.ts';
import {
  MAX_RELAY_HOSTS,
  MAX_RELAY_RULES,
  receivedVips,
  relayGroups,
} from '../../../../src/features/mtu-relay/relay-groups.ts';
import type { Nic } from '../../../../src/iface/host/nic.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import type { Family, Ip } from '../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { NO_FACTS } from '../../../../src/placement/facts/facts.ts';
import { NO_NODE_RULES } from '../../../../src/placement/node-rules.ts';
import { EligibleHosts } from '../../../../src/placement/routed/eligible-hosts.ts';
import type { HostState } from '../../../../src/placement/types.ts';
import { DMZ, labelled, settled } from '../../daemon/plan/routed-cluster.ts';
import { prefix } from '../../iface/routed-kernel.ts';

const ETH0 = 2 as IfIndex;

/** The groups of a host that shares a subnet with these hosts, as `hosts: number of VIPs`. A host's name stands for its IP. */
function groupsOf(vips: readonly Ip[], plan: Pick<VipPlan, 'hosts' | 'wanted'>, inSubnet: readonly string[]) {
  const peers = [{ ifIndex: ETH0, ipByHost: new Map(inSubnet.map((name) => [name, name as Ip])) }];
  const groups = runAllSteps(relayGroups(vips, plan, peers));
  return Array.from(groups.values(), ({ hosts, vips }) => `${hosts}: ${vips.size}`);
}

function relayedBy({ plan }: { readonly plan: VipPlan | undefined }, inSubnet = ['a', 'b', 'c']) {
  assert.ok(plan);
  return groupsOf(receivedVips(plan, 'v4'), plan, inSubnet);
}

/** A plan of the host `self` with one `Local` VIP for each list of nodes. */
function localPlan(others: readonly string[], nodesOfVips: readonly (readonly string[])[]) {
  const state = { isUsable: true, isDrained: false, isBooting: false, facts: NO_FACTS };
  const host = (name: string): HostState => ({ name, node: name, ...state });
  const rules = NO_NODE_RULES;
  const addresses = new Map(
    nodesOfVips.map((nodes, index) => {
      const ip = `10.9.${index >> 8}.${index & 255}` as Ip;
      return [ip, { ip, nodes: new Set(['self', ...nodes]) } as WantedVip];
    }),
  );
  const hosts = new EligibleHosts({ self: host('self'), others: others.map(host), rules });
  return [[...addresses.keys()], { hosts, wanted: { nodeRules: rules, addresses, isFresh: true } }] as const;
}

test('errors go to the other hosts that serve the VIP and are in the subnet', () => {
  const all = settled(DMZ, labelled('dmz', 'a', 'b', 'c'), 'abc');
  assert.deepEqual(relayedBy(all.a), ['b,c: 1']);
  assert.deepEqual(relayedBy(all.a, ['c']), ['c: 1']);
  assert.deepEqual(relayedBy(all.a, []), []);

  const two = settled(DMZ, labelled('dmz', 'a', 'b'), 'ab');
  assert.deepEqual([relayedBy(two.a), relayedBy(two.c)], [['b: 1'], []]);
});

test('a drained host gets and relays errors, and a dead one gets none', () => {
  const cluster = settled(DMZ, labelled('dmz', 'a', 'b', 'c'), 'abc');
  cluster.b.isDrained = true;
  cluster.c.isUp = false;
  assert.equal(cluster.settle(), 'a');
  assert.deepEqual([relayedBy(cluster.a), relayedBy(cluster.b)], [['b: 1'], ['a: 1']]);
});

test('layer 2 VIPs and VIPs of the other family are not relayed', () => {
  const cluster = settled(DMZ, labelled('dmz', 'a', 'b', 'c'), 'abc');
  assert.deepEqual(receivedVips(cluster.a.plan ?? assert.fail(), 'v6'), []);
  cluster.isRouted = false;
  cluster.settle();
  assert.deepEqual(relayedBy(cluster.a), []);
});

test('errors for a Local VIP go to the nodes with endpoints, and VIPs with the same nodes share a group', () => {
  const others = ['a', 'b', 'c'];
  const plan = localPlan(others, [['a', 'b'], ['c'], ['b', 'a'], []]);
  assert.deepEqual(groupsOf(...plan, others), ['a,b: 2', 'c: 1']);
});

test('an error has at most MAX_RELAY_HOSTS copies', () => {
  const others = Array.from({ length: MAX_RELAY_HOSTS + 1 }, (_, index) => `h${100 + index}`);
  assert.deepEqual(groupsOf(...localPlan(others, [others]), others), [`${others.slice(0, -1)}: 1`]);
});

test('beyond MAX_RELAY_RULES, errors go to all hosts in the subnet', () => {
  const others = Array.from({ length: 40 }, (_, index) => `h${100 + index}`);
  const pairs = others.flatMap((left, index) => others.slice(index + 1).map((right) => [left, right]));
  const groups = groupsOf(...localPlan(others, pairs), others);
  const exactCount = MAX_RELAY_RULES / 2;
  assert.deepEqual(groups.slice(exactCount), [`${others}: ${pairs.length - exactCount}`]);
});

test('each NIC has the members with an address in its subnets, but not an address that this host has too', () => {
  const subnets = [['10.0.0.0/24', 'fd00::/64'], ['10.0.1.0/24'], ['172.17.0.0/16'], []];
  const nics = subnets.map((each, ifIndex) => ({ ifIndex, subnets: each.map(prefix) }) as unknown as Nic);
  const ownAddresses = new Map(['10.0.0.1', '172.17.0.1'].map((ip) => [ip as Ip, '']));
  const member = (name: string, main: string, ...others: readonly string[]) =>
    ({ name, addresses: [{ ip: main }], meta: { others: others.map((ip) => ({ ip })) } }) as unknown as Peer;
  const members = [
    member('self', '10.0.0.1'),
    member('b', '10.0.0.2', '10.0.0.200', '10.0.1.2', '172.17.0.1', 'fd00::2'),
    member('c', '10.0.0.3'),
    member('other-rack', '10.7.0.4'),
  ];
  const peersOf = (family: Family) =>
    runAllSteps(peersByNic({ nics, ownAddresses }, members, family)).map(
      ({ ifIndex, ipByHost }) => `${ifIndex}: ${[...ipByHost]}`,
    );
  assert.deepEqual(peersOf('v4'), ['0: b,10.0.0.2,c,10.0.0.3', '1: b,10.0.1.2']);
  assert.deepEqual(peersOf('v6'), ['0: b,fd00::2']);
});
