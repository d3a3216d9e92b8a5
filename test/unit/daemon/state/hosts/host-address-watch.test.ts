import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { parseConfig } from '../../../../../src/config/parse.ts';
import { HostAddressWatch } from '../../../../../src/daemon/state/hosts/host-address-watch.ts';
import type { Election } from '../../../../../src/election/election.ts';
import { WITHOUT_GOSSIP } from '../../../../../src/election/peers.ts';
import { EMPTY_HOST, type HostView } from '../../../../../src/iface/host/nic-selection.ts';
import type { IfIndex } from '../../../../../src/iface/types.ts';
import type { Allocation } from '../../../../../src/ipam/types.ts';
import { nodeItem } from '../../../../../src/kube/objects.ts';
import type { Node, NodeName, ServiceKey } from '../../../../../src/kube/types.ts';
import { type Ip, parsePrefix } from '../../../../../src/lib/ip.ts';
import type { Mac } from '../../../../../src/lib/mac.ts';
import { waitFor } from '../../../../support/wait.ts';
import { buildElection, segmentAt } from '../../../builders/election.ts';
import { toldProblems } from '../../support/status-problems.ts';

const [OWN, OTHER, VIP] = ['10.0.0.11', '10.0.0.12', '10.0.0.200'] as Ip[] as [Ip, Ip, Ip];
const WEB = 'default/web' as ServiceKey;

function hostView(...ips: readonly string[]): HostView {
  const subnet = parsePrefix('10.0.0.0/24');
  assert.ok(subnet.ok);
  const mac = '02:00:00:00:00:01' as Mac;
  const nic = { ifIndex: 2 as IfIndex, name: 'eth0', mac, up: true, subnets: [subnet.value] };
  return { ...EMPTY_HOST, nics: [nic], ownAddresses: new Map(ips.map((ip) => [ip as Ip, 'eth0'])) };
}

function nodesOf(addresses: Readonly<Record<string, string>>): ReadonlyMap<NodeName, Node> {
  const nodes = Object.entries(addresses).flatMap(([name, address]) => {
    const status = { addresses: [{ type: 'InternalIP', address }] };
    return nodeItem({ metadata: { name }, status })?.value ?? [];
  });
  return new Map(nodes.map((node) => [node.name, node]));
}

/** The election state in which n2 reports `ips` as its secondary addresses, and `main` in the subnets that it announces. */
function electionWith(ips: readonly Ip[], main: readonly Ip[] = []): Election {
  const meta = { segments: main.map(segmentAt), others: ips.map(segmentAt) };
  return buildElection({ name: 'n1', members: [{ name: 'n2', meta }] });
}

const settled = (ip: Ip): Allocation => {
  return { kind: 'settled', service: WEB, addresses: [ip], foreign: [], unmet: undefined, explain: '' };
};

/** The service of host n1 with the pool 10.0.0.8-10.0.0.220. Its directory survives a restart of the service. */
function setUp(t: TestContext, rules = '') {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-hosts-'));
  const text = `[state]\ndirectory = "${directory}"\n[[pool]]\nname = "lan"\naddresses = ["10.0.0.8-10.0.0.220"]\n${rules}`;
  const parsed = parseConfig(text, 'f', { hostName: 'n1' });
  assert.ok(parsed.ok, JSON.stringify(parsed));
  const { config } = parsed.value;
  const facts = {
    nodes: undefined as ReadonlyMap<NodeName, Node> | undefined,
    host: hostView(OWN),
    held: new Set<Ip>(),
    election: undefined as Election | undefined,
    areNodesRefused: false,
  };
  const warnings: string[] = [];
  const changes: string[] = [];
  const note = (_fields: object, event: string) => void warnings.push(event);
  const services: HostAddressWatch[] = [];
  const start = () => {
    const service = new HostAddressWatch({
      config: () => config,
      nodes: () => facts.nodes,
      isNodeListSettled: () => facts.nodes !== undefined || facts.areNodesRefused,
      host: () => facts.host,
      election: () => facts.election,
      peers: () => facts.election?.peers ?? WITHOUT_GOSSIP,
      isHeld: (ip) => facts.held.has(ip),
      logger: { debug() {}, info() {}, warn: note, error: note, problemsChanged() {} },
      onChange: () => void changes.push('change'),
    });
    services.push(service);
    return service;
  };
  t.after(async () => {
    await Promise.all(services.map((service) => service.close()));
    rmSync(directory, { recursive: true, force: true });
  });
  return { facts, start, warnings, changes, file: join(directory, 'host-addresses.json') };
}

test('the watch knows the addresses of Nodes after a restart while the API server is unreachable', async (t) => {
  const { facts, start, file, warnings } = setUp(t);
  facts.nodes = nodesOf({ n1: OWN, n2: OTHER });
  const first = start();
  assert.equal(first.isNodeListSettled, false);
  first.update();
  await first.close();
  facts.nodes = undefined;
  const again = start();
  assert.equal(again.isNodeListSettled, true);
  again.update();
  assert.match(again.whyHostOwned(OTHER) ?? '', /^10\.0\.0\.12 is an address of the host n2/);
  assert.equal(again.availabilityOf(OTHER)?.kind, 'blocked');
  assert.equal(again.whyHostOwned(VIP), undefined);
  writeFileSync(file, readFileSync(file, 'utf8').slice(0, -9));
  start().update();
  assert.deepEqual(warnings, ['state.ignored']);
});

test('the watch remembers over a restart whether this host had the only Node', async (t) => {
  const { facts, start } = setUp(t);
  const afterRestartWith = async (nodes: typeof facts.nodes) => {
    facts.nodes = nodes;
    const before = start();
    before.update();
    await before.close();
    facts.nodes = undefined;
    const after = start();
    after.update();
    await after.close();
    return after.wasOnlyNode;
  };
  assert.equal(await afterRestartWith(undefined), false);
  assert.equal(await afterRestartWith(nodesOf({ n1: OWN, n2: OTHER })), false);
  assert.equal(await afterRestartWith(nodesOf({ n1: OWN })), true);
  assert.equal(await afterRestartWith(nodesOf({ n2: OTHER })), false);
});

test('the watch remembers over a restart that the API server refuses access to Nodes', async (t) => {
  const { facts, start } = setUp(t);
  const first = start();
  first.update();
  assert.equal(first.isNodeListSettled, false);
  await first.close();
  const second = start();
  assert.equal(second.isNodeListSettled, false, 'members alone say nothing of Nodes');
  facts.areNodesRefused = true;
  second.update();
  await second.close();
  facts.areNodesRefused = false;
  assert.equal(start().isNodeListSettled, true);
});

test('the watch reports a Node that lists a Service’s address once, with the remedy', (t) => {
  const { facts, start } = setUp(t);
  const service = start();
  facts.nodes = nodesOf({ n1: OWN });
  service.update();
  facts.nodes = nodesOf({ n1: VIP });
  service.setAllocations([settled(VIP)]);
  service.update();
  assert.equal(service.whyHostOwned(VIP), undefined);
  assert.deepEqual(toldProblems(service.problems([settled(VIP)])), [
    'error: Node n1 lists 10.0.0.200 as its own address, but it is the VIP of default/web: start kubelet there with --node-ip=10.0.0.11',
  ]);
  assert.deepEqual(
    service.events().map(({ node, reason }) => [node, reason]),
    [['n1', 'AddressConflict']],
  );
  assert.deepEqual(service.events(), []);
});

test('without a record from an earlier run, the watch recognizes VIPs by what this host holds', (t) => {
  const { facts, start } = setUp(t);
  facts.nodes = nodesOf({ n1: VIP, n2: OTHER });
  facts.held.add(VIP);
  const service = start();
  service.setAllocations([settled(VIP), settled(OTHER)]);
  service.update();
  assert.equal(service.whyHostOwned(VIP), undefined);
  assert.match(service.whyHostOwned(OTHER) ?? '', /n2/);
});

test('withhold() withholds a secondary address of another host, and the Service keeps it in its status', (t) => {
  const { facts, start } = setUp(t);
  const here = '10.0.0.201' as Ip;
  facts.host = hostView(OWN, here);
  facts.election = electionWith([VIP]);
  const service = start();
  service.update();
  assert.equal(service.whyHostOwned(VIP), undefined);
  const desired = [VIP, OTHER, here].map((ip) => ({ ip, services: [WEB] }));
  const { free, withheld } = service.withhold(desired, () => false);
  assert.deepEqual(
    free.map(({ ip }) => ip),
    [OTHER, here],
  );
  assert.deepEqual(
    withheld.map(({ ip, state }) => [ip, state]),
    [[VIP, 'unserved']],
  );
  // n2 now has another address on that NIC, so the first one is gone there.
  facts.election = electionWith([OTHER]);
  service.update();
  assert.deepEqual(
    service.withhold(desired, () => false).withheld.map(({ ip }) => ip),
    [OTHER],
  );
});

test('withhold() allows an [[address]] that another host has, unless it is the main address of that host', (t) => {
  const { facts, start } = setUp(t);
  facts.election = electionWith([VIP], [OTHER]);
  const service = start();
  service.update();
  const desired = [VIP, OTHER].map((ip) => ({ ip, services: ['control-plane'] }));
  const { free, withheld } = service.withhold(desired, () => true);
  assert.deepEqual(
    [free, withheld].map((list) => list.map(({ ip }) => ip)),
    [[VIP], [OTHER]],
  );
});

test('withHostAddresses() adds hosts’ addresses inside a pool to the pool’s blocked addresses', (t) => {
  const { facts, start } = setUp(t);
  facts.nodes = nodesOf({ n1: OWN, n2: OTHER, n3: '10.0.0.1' });
  const service = start();
  service.update();
  const blocked = [{ ip: OWN, reason: 'it is here' }];
  const usage = { name: 'lan', addresses: [], family: 'v4', size: '213', allocated: 0, blocked } as const;
  assert.deepEqual(
    service.withHostAddresses([usage])[0]?.blocked.map(({ ip, reason }) => `${ip}: ${reason}`),
    ['10.0.0.11: it is here', '10.0.0.12: 10.0.0.12 is an address of the host n2'],
  );
});

test('inAggregates() has the addresses of hosts, also of dead ones, in the whole aggregate of a pool', (t) => {
  const textsOf = (service: HostAddressWatch) =>
    service.inAggregates().map(({ prefix, why }) => `${prefix.network}/${prefix.length} ${why}`);
  const { facts, start } = setUp(t, 'exclude = ["10.0.0.12"]\naggregate = { v4 = 24 }\n');
  facts.nodes = nodesOf({ n2: OTHER, n3: '10.0.0.1', n4: '10.0.1.1', n5: 'fd00::5' });
  const service = start();
  service.update();
  const expected = [
    '10.0.0.12/32 an address of the host n2',
    '10.0.0.1/32 an address of the host n3',
    '10.0.0.11/32 an address of the host n1',
  ];
  assert.deepEqual(textsOf(service), expected);
  facts.nodes = nodesOf({ n3: '10.0.0.1' });
  service.update();
  assert.deepEqual(textsOf(service), expected);
  service.forget(({ ip }) => ip === OTHER);
  assert.deepEqual(textsOf(service), expected.slice(1));

  const { facts: alone, start: startAlone } = setUp(t);
  alone.nodes = nodesOf({ n2: OTHER });
  const other = startAlone();
  other.update();
  assert.deepEqual(textsOf(other), [], 'the pool has no aggregate');
});

test('forget() frees the address of an absent host, and names the host when it is present', (t) => {
  const { facts, start } = setUp(t);
  facts.nodes = nodesOf({ n2: OTHER });
  const service = start();
  service.update();
  assert.equal(
    service.forget(() => true),
    false,
  );
  assert.match(service.whyInUse(OTHER) ?? '', /the host n2, which still uses it; .*"kubectl delete node n2"/);
  facts.nodes = nodesOf({});
  service.update();
  assert.match(
    service.whyHostOwned(OTHER) ?? '',
    /which has removed it or is unreachable \(run "lbctl forget 10\.0\.0\.12" if it was removed permanently\)/,
  );
  assert.equal(service.whyInUse(OTHER), undefined);
  assert.equal(
    service.forget(({ name }) => name === 'n2'),
    true,
  );
  assert.equal(service.whyHostOwned(OTHER), undefined);
});

test('the watch notices a new secondary address of a member between reconciliations', async (t) => {
  const { facts, start, changes } = setUp(t);
  const service = start();
  facts.election = electionWith([VIP]);
  await waitFor(() => changes.length > 0, { describe: 'a change' });
  assert.equal(service.availabilityOf(VIP)?.kind, 'blocked');
  assert.equal(service.whyHostOwned(VIP), undefined, 'a Service may have it there');
});

test('the watch frees a VIP that kube-vip removes from a member right after the first allocation', async (t) => {
  const { facts, start, changes } = setUp(t);
  const service = start();
  facts.nodes = nodesOf({ n1: OWN, n2: OTHER });
  facts.election = electionWith([VIP], [OTHER]);
  service.update();
  service.setAllocations([settled(VIP)]);
  assert.equal(service.hostNameOf(VIP), 'n2');
  facts.election = electionWith([], [OTHER]);
  service.membersChanged();
  await waitFor(() => changes.length > 0, { describe: 'a change' });
  assert.equal(service.availabilityOf(VIP), undefined);
});

test('the first IPv6 address of a NIC belongs to its host, even if the host gossips only IPv4 subnets', (t) => {
  const { facts, start } = setUp(t);
  const service = start();
  const [first, second] = ['fd00::12' as Ip, 'fd00::99' as Ip];
  facts.election = electionWith([first, second], [OTHER]);
  service.update();
  assert.match(service.whyHostOwned(first) ?? '', /^fd00::12 is an address of the host n2/);
  assert.equal(service.whyHostOwned(second), undefined, 'a Service may have it there');
});

test('a Service keeps a VIP whose pool was removed when a Node reports that address later', (t) => {
  const { facts, start } = setUp(t);
  const poolless = '10.0.0.230' as Ip;
  facts.nodes = nodesOf({ n1: OWN });
  const service = start();
  service.update();
  facts.nodes = nodesOf({ n1: OWN, n2: poolless });
  service.setAllocations([{ ...settled(poolless), foreign: [poolless] } as Allocation]);
  service.update();
  assert.equal(service.whyHostOwned(poolless), undefined);
});

test("the watch reports a VIP that Calico took for a Node's address", (t) => {
  const { facts, start } = setUp(t);
  const watch = start();
  const problemsWith = (detected: Ip, vip: Ip) => {
    const annotations = { 'projectcalico.org/IPv4Address': `${detected}/32` };
    const node = nodeItem({ metadata: { name: 'n1', annotations } })?.value ?? assert.fail();
    facts.nodes = new Map([[node.name, node]]);
    watch.setAllocations([settled(vip)]);
    watch.update();
    return watch.problems([settled(vip)]).map(({ text }) => text);
  };
  assert.deepEqual(problemsWith(VIP, VIP), [
    `Calico uses ${VIP} as the address of Node n1, but it is a VIP: set IP_AUTODETECTION_METHOD=kubernetes-internal-ip in calico-node`,
  ]);
  assert.deepEqual(problemsWith(OTHER, VIP), []);
  // A Service of the "host" pool has the host's own address.
  assert.deepEqual(problemsWith(OWN, OWN), []);
});
