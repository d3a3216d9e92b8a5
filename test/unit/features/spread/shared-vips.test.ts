import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PoolRules } from '../../../../src/config/types.ts';
import { nodeChoice } from '../../../../src/daemon/plan/node-choices.ts';
import { departingNodes } from '../../../../src/daemon/plan/shared-endpoints.ts';
import { segmentKey } from '../../../../src/election/segment-key.ts';
import type { MemberMeta, MemberName, MemberState } from '../../../../src/election/types.ts';
import { type SpreadState, spreadFacts } from '../../../../src/features/spread/facts.ts';
import { SearchRoles } from '../../../../src/features/spread/search-roles.ts';
import {
  serviceHostsOf,
  servingHostsOf,
  type VipView,
} from '../../../../src/features/spread/serving-hosts.ts';
import {
  planServices,
  unlessForwarded,
  withHostsByPort,
} from '../../../../src/features/spread/shared-vips.ts';
import type { SpreadAddress } from '../../../../src/features/spread/spread-plan.ts';
import { clientStatuses } from '../../../../src/features/spread/status.ts';
import { SubnetHosts } from '../../../../src/features/spread/subnet-hosts.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import type { ServiceKey } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { instant } from '../../../../src/lib/time.ts';
import { nodeRulesOf } from '../../../../src/placement/node-rules.ts';
import { gossiped } from '../../../support/gossip-meta.ts';
import { buildElection, learn } from '../../builders/election.ts';
import { metaOf, SUBNET, wantedOf } from '../../election/ownership-cluster.ts';

const IP = '10.0.0.200' as Ip;
const OWNER = 'a' as MemberName;
const UNTESTED = { verifiedOwners: [] };
const BLOCKED = { ...UNTESTED, blockedOwners: [OWNER] };

type HostChanges = Partial<SpreadState> & {
  readonly meta?: Partial<MemberMeta>;
  readonly state?: MemberState;
};

/** The hosts a to d, each with its name as the label `name`. Host a owns the VIP, and has the oldest Service's pod. */
function viewOf(changes: Readonly<Record<string, HostChanges>> = {}, rules: PoolRules = {}): VipView {
  const members = [...'abcd'].map((name, index) => {
    const facts = spreadFacts({
      settings: ['same'],
      isNode: true,
      search: 'passes-on',
      verifiedOwners: [OWNER],
      blockedOwners: [],
      ownsForNodes: false,
      silentNodes: [],
      ...changes[name],
    });
    return { name, meta: metaOf(index, { node: name, facts: gossiped(facts), ...changes[name]?.meta }) };
  });
  const vip = { ip: IP, nodes: new Set('a'), isSpread: true, choice: nodeChoice({ name: 'pool', rules }) };
  const labels = new Map(members.map(({ name }) => [name, { name }]));
  const election = buildElection({
    name: OWNER,
    members,
    wanted: wantedOf([], { addresses: new Map([[IP, vip]]), nodeRules: nodeRulesOf({ labels }) }),
  });
  learn(election, {
    members: members.map((each) => ({ ...each, state: changes[each.name]?.state ?? 'alive' })),
  });
  const subnetHosts = new SubnetHosts(election.peers, () => true, instant(0), new SearchRoles());
  const requirements = { settings: 'same', needsNode: true };
  return {
    election,
    requirements,
    owner: OWNER,
    ownerRank: 0,
    plainNodes: [],
    unhealthyNodes: new Map(),
    placement: election.ownership.inspect().vipStates.get(IP)?.vip ?? assert.fail(),
    hosts: subnetHosts.inSubnet(SUBNET),
    blockers: subnetHosts.blockers(SUBNET, OWNER, requirements),
  };
}

const letters = (hosts: Iterable<string>) => [...hosts].sort().join('');
const hostsOf = (view: VipView, nodes: string) => letters(serviceHostsOf(view, new Set(nodes)).spreadHosts);

/** What status says about a younger Service with pods on `nodes`. */
function statusOf(view: VipView, nodes: string): string {
  const service = { ip: IP, key: 'default/dns' as ServiceKey, reason: 'apart' };
  return unlessForwarded(service, view, new Set(nodes))[0]?.reason ?? 'served';
}

type Sharer = readonly [key: string, port: number, nodes?: string];

function planOf(view: VipView, sharers: readonly Sharer[], limit?: number): SpreadAddress {
  const services = planServices(
    view,
    new Map(sharers.map(([key, , nodes]) => [key, nodes === undefined ? undefined : new Set(nodes)])),
    new Map(sharers.map(([key, port]) => [key as ServiceKey, { ports: [{ protocol: 'UDP', port }] }])),
  );
  const address: SpreadAddress = {
    ...view,
    ...servingHostsOf(view),
    ...(services && { services }),
    ip: IP,
    tenant: 'x',
    ports: sharers.map(([, port]) => ({ protocol: 17, port, by: 'client' })),
    nic: { ifIndex: 2 as IfIndex, name: 'eth0' },
    subnet: segmentKey(SUBNET),
    isDistributedHere: true,
    searchedHosts: view.hosts,
    lastSoleHost: OWNER,
  };
  return withHostsByPort([address], limit)[0] ?? assert.fail();
}

function portHosts({ ports, hostsByPort, spreadHosts }: SpreadAddress): readonly string[] {
  return ports.map(({ port }) => letters(hostsByPort?.get(`UDP ${port}`) ?? spreadHosts));
}

const WEB: Sharer = ['x/web', 80, 'a'];
const DNS: Sharer = ['x/dns', 53, 'b'];

test('each port goes to the hosts of its Service, with both policies', () => {
  assert.deepEqual(portHosts(planOf(viewOf(), [WEB, DNS, ['x/any', 25]])), ['a', 'b', 'abcd']);
  assert.equal(statusOf(viewOf(), 'b'), 'served');
});

test('a younger Service cannot take the port of an older one', () => {
  assert.deepEqual(portHosts(planOf(viewOf(), [WEB, ['y/web', 80, 'b']])), ['a', 'a']);
});

test('where forwarding cannot work, the oldest Service keeps its port, and the other says why it has none', () => {
  for (const [changes, reason] of [
    [{ b: BLOCKED }, /drops replies from b/],
    [{ a: { proxy: 'cilium' } }, /Cilium/],
    [{ b: { proxy: 'cilium' } }, /Cilium/],
  ] as const) {
    assert.match(portHosts(planOf(viewOf(changes), [WEB, DNS])).join(), /^a?,a?$/);
    assert.match(statusOf(viewOf(changes), 'b'), reason);
  }
  assert.match(statusOf(viewOf({ a: { hasFailed: true } }), 'b'), /kernel of a rejects/);
});

test('a port stays on its only node despite a drain, a stop of lbd, a hand-over or the settings of a third host', () => {
  for (const changes of [
    { b: { meta: { drained: true } } },
    { b: { state: 'left', search: 'ended' } },
    { a: { verifiedOwners: ['b' as MemberName] }, b: UNTESTED },
    { d: { settings: ['other'] } },
  ] as const)
    assert.deepEqual([hostsOf(viewOf(changes), 'b'), statusOf(viewOf(changes), 'b')], ['b', 'served']);
});

test('a stopping owner leaves the VIP to the next Service only where active-active works', () => {
  const a = { meta: { facts: gossiped({ isExiting: true }) } };
  const departing = (others: Record<string, HostChanges>) =>
    letters(departingNodes(viewOf({ a, ...others }).election.peers.all));
  assert.equal(departing({}), 'a');
  assert.equal(departing({ b: UNTESTED, c: UNTESTED, d: UNTESTED }), '');
  for (const b of [BLOCKED, { proxy: 'cilium' }, { hasFailed: true }] as const)
    assert.equal(departing({ b }), '');
});

test('an untested node gets a port only as a last resort, and does not count as serving', () => {
  const view = viewOf({ b: UNTESTED });
  assert.deepEqual(
    ['ab', 'bc', 'b'].map((nodes) => hostsOf(view, nodes)),
    ['a', 'c', 'b'],
  );
  assert.match(statusOf(view, 'b'), /not verified/);
});

test('node selectors bind every Service, and preferences choose among its own nodes', () => {
  const view = viewOf({}, { nodeSelector: ['name!=d'], preferNodes: ['name=a', 'name=c'] });
  assert.deepEqual(
    ['bcd', 'bd', 'd'].map((nodes) => hostsOf(view, nodes)),
    ['c', 'b', ''],
  );
  assert.equal(statusOf(view, 'd'), 'apart');
});

test('an owner that is not a node sends each port to its own nodes without lbd', () => {
  const node = { weight: 100, ip: '10.0.0.99' as Ip, mac: undefined, isLastResort: false };
  const plainNodes = [...'xyz'].map((name) => ({ ...node, name: name as MemberName, isUp: name !== 'z' }));
  const view = { ...viewOf({ a: { isNode: false, ownsForNodes: true } }), plainNodes };
  assert.deepEqual(
    ['x', 'byz', 'z'].map((nodes) => hostsOf(view, nodes)),
    ['x', 'by', ''],
  );
  assert.equal(statusOf(viewOf(), 'x'), 'apart');
});

test('over the limit on host sets, the newest Services of the largest namespace keep one host with a pod', () => {
  const sharers: Sharer[] = [
    ['x/1', 1, 'ab'],
    ['x/2', 2, 'ac'],
    ['x/3', 3, 'bc'],
    ['y/4', 4, 'cd'],
  ];
  assert.match(portHosts(planOf(viewOf(), sharers, 2)).join(), /^ab,a,[bc],cd$/);
});

test("explain names a client's host for each port", () => {
  const address = planOf(viewOf({ c: BLOCKED }), [WEB, DNS, ['x/mail', 25, 'c']]);
  const rows = clientStatuses({ address, owner: OWNER, refusal: undefined }, { ip: IP, port: undefined }, 0);
  assert.deepEqual(
    rows.map(({ ports, host }) => `${ports} ${host}`),
    ['UDP 80 a', 'UDP 53 b', 'UDP 25 undefined'],
  );
});
