import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodeChoice } from '../../../../src/daemon/plan/node-choices.ts';
import type { VipPlacement } from '../../../../src/election/ownership/subnet-index.ts';
import type { MemberName, SegmentKey } from '../../../../src/election/types.ts';
import type { SearchRole } from '../../../../src/features/spread/facts.ts';
import {
  bucketHostsOf,
  limitHostSets,
  limitRules,
  mostPreferred,
  type PlainNode,
  type SpreadAddress,
  type SpreadBlocker,
  SpreadPlanner,
  spreadHostsOf,
  withPlainNodes,
} from '../../../../src/features/spread/spread-plan.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { IPPROTO_TCP } from '../../../../src/sys/constants.ts';

/** An address of h1 in 10.0.SUBNET.0/24, which it serves together with h2. */
function address(subnet: number, last: number, more: Partial<SpreadAddress> = {}): SpreadAddress {
  const hosts = ['h1', 'h2'].map((name, index) => ({
    name: name as MemberName,
    weight: 100,
    ip: index === 0 ? undefined : (`10.0.${subnet}.2` as Ip),
    mac: `02:00:00:00:00:0${index}` as Mac,
    searchRole: 'passes-on' as const,
  }));
  return {
    ip: `10.0.${subnet}.${last}` as Ip,
    tenant: 'shop',
    owner: 'h1' as MemberName,
    placement: { nodes: undefined } as VipPlacement,
    unhealthyNodes: new Map(),
    ports: [{ protocol: IPPROTO_TCP, port: 80, by: 'connection' }],
    nic: { ifIndex: 2 as IfIndex, name: 'eth0' },
    subnet: `10.0.${subnet}.0/24` as SegmentKey,
    isDistributedHere: true,
    eligible: new Set(),
    spreadHosts: new Set(hosts.map(({ name }) => name)),
    blockers: new Map(),
    hosts,
    nodes: [],
    searchedHosts: hosts,
    lastSoleHost: 'h1' as MemberName,
    ...more,
  };
}

function planOf(...addresses: readonly SpreadAddress[]) {
  const planner = new SpreadPlanner();
  for (const each of addresses) planner.add(each);
  return planner.finish(7);
}

test('the owner forwards the test ports that no Service uses, even at a VIP that it serves alone', () => {
  const { ip, nic, hosts } = address(1, 20);
  const { spread } = new SpreadPlanner().finish(7, [{ ip, nic, hosts, servicePorts: [61_008, 61_015] }]);
  assert.deepEqual(spread.nics, [nic]);
  assert.deepEqual(
    spread.testPorts.map((trial) => `${trial.ip}:${trial.port} to ${trial.host}`),
    [9, 10, 11, 12, 13, 14].map((port) => `10.0.1.20:${61_000 + port} to 10.0.1.2`),
  );
});

test('each port gets its own hosts, and equal hosts give the rules of an unshared VIP', () => {
  const ports = [25, 80, 443].map((port) => ({ protocol: IPPROTO_TCP, port, by: 'connection' as const }));
  const rulesFor = (mail: readonly string[], web: readonly string[]) => {
    const hostsByPort = new Map([
      ['TCP 25', new Set(mail as MemberName[])],
      ['TCP 80', new Set(web as MemberName[])],
    ]);
    return planOf(address(1, 20, { ports, hostsByPort })).spread;
  };
  const rules = rulesFor(['h2'], []);
  assert.deepEqual(
    rules.ports.map(({ port, isByPort, mappingIndex }) => [
      port,
      isByPort,
      new Set(rules.bucketMappings[mappingIndex]?.buckets),
    ]),
    [
      [25, true, new Set(['10.0.1.2'])],
      [443, true, new Set([undefined, '10.0.1.2'])],
    ],
  );
  assert.deepEqual(rulesFor(['h1', 'h2'], ['h2', 'h1']), planOf(address(1, 20, { ports })).spread);
});

test('a VIP that one host serves alone is searched for connections, but not distributed', () => {
  const { spread, search } = planOf(address(1, 20, { isDistributedHere: false, spreadHosts: new Set() }));
  assert.deepEqual([spread.ports, spread.bucketMappings, spread.testPorts], [[], [], []]);
  assert.equal(search.addresses.length, 1);
});

test('a host that is not a node has the rules for a VIP that another owner serves alone, in case it takes the VIP over', () => {
  const [h1, h2] = ['h1', 'h2'] as [MemberName, MemberName];
  const alone = { owner: h2, eligible: new Set([h2]), spreadHosts: new Set<MemberName>() };
  const targets = (blockers: SpreadAddress['blockers']) =>
    planOf(address(1, 20, { ...alone, blockers })).spread.bucketMappings.map(({ buckets }) => [
      ...new Set(buckets),
    ]);
  assert.deepEqual(targets(new Map([[h1, 'no-node']])), [['10.0.1.2']]);
  assert.deepEqual(targets(new Map()), []);
});

test('a search begins at the host that served the VIP alone, if that host forwards packets or owns the VIP', () => {
  const lone = (searchRole: SearchRole, owner: string) => {
    const { hosts: two } = address(1, 20);
    const third = {
      ...(two[1] ?? assert.fail()),
      name: 'h3' as MemberName,
      ip: '10.0.1.3' as Ip,
      searchRole,
    };
    const hosts = [...two, third];
    const shared = address(1, 20, {
      hosts,
      searchedHosts: hosts,
      lastSoleHost: third.name,
      owner: owner as MemberName,
    });
    return planOf(shared).search.addresses[0]?.loneHost;
  };
  assert.deepEqual(
    [
      lone('passes-on', 'h1'),
      lone('never', 'h3'),
      lone('never', 'h1'),
      lone('leaving', 'h3'),
      lone('ended', 'h1'),
    ],
    ['10.0.1.3', '10.0.1.3', undefined, undefined, undefined],
  );
});

test('spreadHostsOf() is empty while the hosts disagree, unless the owner can only forward connections', () => {
  const names = (...all: readonly string[]) => all as readonly MemberName[];
  const able = new Set(names('h1', 'h2', 'h3'));
  const spreadHosts = (obstacles: Readonly<Record<string, SpreadBlocker>>, isClear = true) => [
    ...spreadHostsOf(able, new Map(Object.entries(obstacles)) as never, 'h1' as MemberName, isClear),
  ];
  assert.deepEqual(spreadHosts({ h2: 'untried' }), ['h1', 'h3']);
  assert.deepEqual(spreadHosts({ h2: 'other-settings' }), []);
  assert.deepEqual(spreadHosts({ h1: 'cilium' }), []);
  assert.deepEqual(spreadHosts({}, false), []);
  assert.deepEqual(spreadHosts({ h1: 'no-node', h2: 'untried' }), ['h3']);
  assert.deepEqual(spreadHosts({ h1: 'no-node', h2: 'untried', h3: 'untried' }), ['h2', 'h3']);
  assert.deepEqual(spreadHosts({ h1: 'no-node', h2: 'other-settings', h3: 'blocked' }), ['h2']);
});

test('a node whose lbd has stopped gets connections when no other host can serve the VIP', () => {
  const [h1, h2, n1] = ['h1', 'h2', 'n1'] as [MemberName, MemberName, MemberName];
  const node = {
    name: h2,
    weight: 100,
    ip: '10.0.1.2' as Ip,
    mac: undefined,
    isUp: true,
    isLastResort: true,
  };
  const other = { ...node, name: n1, ip: '10.0.1.3' as Ip, isLastResort: false };
  const spreadHosts = (lbd: readonly MemberName[], ...nodes: readonly PlainNode[]) => [
    ...withPlainNodes(new Set(lbd), nodes),
  ];
  assert.deepEqual(spreadHosts([], node), [h2]);
  assert.deepEqual(spreadHosts([h1], node), [h1]);
  assert.deepEqual(spreadHosts([], node, other), [n1]);
  assert.deepEqual(spreadHosts([], node, { ...other, isUp: false }), [h2]);
  assert.deepEqual(spreadHosts([h1], node, other), [h1, n1]);
  // Gossip still knows it as a host.
  const shared = address(1, 20, { spreadHosts: new Set([h2]), nodes: [node] });
  assert.deepEqual(bucketHostsOf(shared), [node]);
});

test("limitSets() keeps the hosts of each owner's lowest VIPs, and reduces the others to one host", () => {
  const hosts = Array.from({ length: 6 }, (_, index) => `h${index + 1}` as MemberName);
  const of = (last: number, owner: string, spreadHosts: readonly number[], obstacle?: SpreadBlocker) =>
    address(1, last, {
      owner: owner as MemberName,
      placement: { nodes: new Set() as ReadonlySet<string> } as VipPlacement,
      spreadHosts: new Set(spreadHosts.flatMap((index) => hosts[index] ?? [])),
      blockers: new Map(obstacle === undefined ? [] : [[owner as MemberName, obstacle]]),
    });
  const all = [
    of(13, 'h1', [0, 3]),
    of(11, 'h1', [0, 1]),
    of(12, 'h1', [0, 2]),
    of(14, 'h1', [1, 0]),
    of(15, 'h1', [5]),
    ...[21, 22, 23].map((last, index) => of(last, 'edge', [index, index + 1], 'no-node')),
  ];
  const sizes = limitHostSets(all, 2).map(({ ip, spreadHosts }) => `${ip.slice(-2)}: ${spreadHosts.size}`);
  assert.deepEqual(sizes, ['13: 0', '11: 2', '12: 2', '14: 2', '15: 1', '21: 2', '22: 2', '23: 1']);
  assert.equal(limitHostSets(all, 9), all);
});

/** 100 VIPs of `greedy` and then one of `shop`, each with its own set of hosts. */
function crowded(more: Partial<SpreadAddress> = {}): readonly SpreadAddress[] {
  const [self = assert.fail(), other = assert.fail()] = address(1, 1).hosts;
  const others = Array.from({ length: 101 }, (_, index) => ({ ...other, name: `n${index}` as MemberName }));
  return others.map((host, index) =>
    address(1, 10 + index, {
      tenant: index < 100 ? 'greedy' : 'shop',
      placement: { nodes: new Set() as ReadonlySet<string> } as VipPlacement,
      hosts: [self, ...others],
      searchedHosts: [self, host],
      spreadHosts: new Set([self.name, host.name]),
      ...more,
    }),
  );
}

test('one namespace cannot use up the host sets or the search orders', () => {
  const all = crowded();
  const limited = limitRules(limitHostSets(all), 'h1' as MemberName);
  assert.deepEqual(limited.at(-1), all.at(-1));
  assert.equal(limited.filter(({ isLimitedToOneHost }) => !isLimitedToOneHost).length, 64);
  assert.equal(limited.filter(({ searchedHosts }) => searchedHosts.length === 2).length, 32);
});

test('a host prepares a limited number of sets for the VIPs of all other owners together', () => {
  const all = crowded().map((each, index) => ({ ...each, owner: `n${index}` as MemberName }));
  const sizes = limitRules(limitHostSets(all), 'h1' as MemberName).map(({ spreadHosts }) => spreadHosts.size);
  assert.deepEqual(sizes, [...Array(63).fill(2), ...Array(37).fill(1), 2]);
});

test('VIPs with node selectors count against the limit of sets', () => {
  const choice = nodeChoice({ name: 'dmz', rules: { nodeSelector: ['dmz'] } });
  const all = [2, 3].map((other) =>
    address(1, other, {
      placement: { nodes: undefined, choice } as VipPlacement,
      spreadHosts: new Set(['h1', `h${other}`] as MemberName[]),
    }),
  );
  assert.deepEqual(
    limitHostSets(all, 1).map(({ spreadHosts }) => spreadHosts.size),
    [2, 0],
  );
});

test("mostPreferred() gives shares to hosts of the owner's rank, or else of the next one", () => {
  const hosts = new Set(['0a', '0b', '1a', '3a', '3b'] as MemberName[]);
  const sharing = (ownerRank: number) =>
    [...mostPreferred(hosts, (host) => Number(host[0]), ownerRank)].join();
  assert.deepEqual([0, 1, 2, 4].map(sharing), ['0a,0b', '1a', '3a,3b', '0a,0b']);
  assert.equal(mostPreferred(new Set(), () => 0, 0).size, 0);
});
