import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import {
  RoutedController,
  type RoutedControllerOptions,
} from '../../../../src/daemon/controllers/routed-controller.ts';
import { planVips } from '../../../../src/daemon/plan/vip-plan.ts';
import { NETWORK_WAIT_MS } from '../../../../src/daemon/state/classifier-readiness.ts';
import { type ClusterKnowledge, VipModes } from '../../../../src/daemon/state/vip-modes.ts';
import type { Election } from '../../../../src/election/election.ts';
import { BEFORE_GOSSIP, WITHOUT_GOSSIP } from '../../../../src/election/peers.ts';
import { ChosenNics } from '../../../../src/iface/host/chosen-nics.ts';
import type { Nic } from '../../../../src/iface/host/nic.ts';
import { EMPTY_HOST, type HostView } from '../../../../src/iface/host/nic-selection.ts';
import { KernelStateCache } from '../../../../src/iface/host/observed.ts';
import type { ManagedAddresses } from '../../../../src/iface/io/managed-addresses.ts';
import type { Rtnetlink } from '../../../../src/iface/io/netlink/rtnetlink.ts';
import { SUBNET_RETENTION_MS } from '../../../../src/iface/routed/known-subnets.ts';
import { routedLinkMac } from '../../../../src/iface/routed/routed-link.ts';
import type { IfIndex, Link } from '../../../../src/iface/types.ts';
import { compilePools } from '../../../../src/ipam/pools.ts';
import { formatPrefix, type Ip, type Prefix } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { NO_NODE_RULES } from '../../../../src/placement/node-rules.ts';
import { waitFor } from '../../../support/wait.ts';
import { buildConfig } from '../../builders/config.ts';
import { buildElection, claimOf, learn } from '../../builders/election.ts';
import { foreignAddress, prefix } from '../../iface/routed-kernel.ts';
import { pool } from '../../ipam/fixtures.ts';
import { stopClocks } from '../../stop-clocks.ts';

const IP = '203.0.113.1' as Ip;

function nic(ifIndex: number, name: string, subnets: readonly string[]): Nic {
  const mac = `02:00:00:00:00:0${ifIndex}` as Mac;
  return { ifIndex: ifIndex as IfIndex, name, mac, up: true, subnets: subnets.map(prefix) };
}

function link(name: string, index: number, mac = '02:00:00:00:00:99' as Mac): Link {
  return { index: index as IfIndex, name, flags: 1, type: 1, mac, master: undefined, kind: 'dummy' };
}

function hostOf(...nics: readonly Nic[]): HostView {
  return {
    ...EMPTY_HOST,
    nics,
    selected: { v4: new Set([2 as IfIndex]), v6: new Set() },
    ownAddresses: new Map([['10.0.0.1' as Ip, 'eth0']]),
    signature: JSON.stringify(nics),
  };
}

/** The service on a host without gossip and with a kernel that does nothing, and the state file that it writes. */
function setUp(
  t: { after(done: () => void): void },
  record?: unknown,
  hasGossip = false,
  bypass?: RoutedControllerOptions['bypass'],
) {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-virtual-'));
  const file = join(directory, 'subnets.json');
  if (record !== undefined) writeFileSync(file, JSON.stringify(record));
  const counts = { changes: 0 };
  const shown = {
    host: hostOf(nic(2, 'eth0', ['10.0.0.0/24'])),
    election: undefined as Election | undefined,
    isBooting: false,
  };
  const config = buildConfig({
    pools: [{ ...pool('a', ['203.0.113.0/24']), aggregate: { v4: bypass && 24, v6: undefined } }],
    state: { directory },
    host: { name: 'h1', node: 'n1' },
    gossip: hasGossip ? {} : undefined,
  });
  const observed = new KernelStateCache();
  const common = {
    config,
    rtnetlink: { observed: () => observed, apply: () => Promise.resolve([]) } as unknown as Rtnetlink,
    host: () => shown.host,
    logger: SILENT_LOGGER,
    onChange: () => {
      counts.changes += 1;
    },
  };
  const vipModes = new VipModes({
    ...common,
    chosenNics: new ChosenNics(),
    forwarding: {
      restore() {},
      facts: {},
      savedState: () => ({ hasProxy: false }),
      get isBooting() {
        return shown.isBooting;
      },
    },
    election: () => shown.election,
    peers: () => shown.election?.peers ?? (common.config.gossip ? BEFORE_GOSSIP : WITHOUT_GOSSIP),
    isDrained: () => false,
    rulelessAggregates: () => bypass?.withoutRules ?? [],
  });
  const service = new RoutedController({
    ...common,
    vipModes,
    managedAddresses: {
      isOurs: () => true,
      hasProtocolTags: true,
      record: () => undefined,
      onRejected() {},
      onRemoved() {},
    } as unknown as ManagedAddresses,
    mayRemove: () => true,
    mayRemoveUnplanned: () => false,
    ...(bypass === undefined ? {} : { bypass }),
  });
  t.after(async () => {
    await vipModes.close();
    service.close();
    rmSync(directory, { recursive: true, force: true });
  });
  const plan = (ip: Ip, known: ClusterKnowledge) => {
    const planned = runAllSteps(
      planVips({
        desired: [{ ip, services: ['default/web'] }],
        withheld: [],
        wanted: { addresses: new Map(), nodeRules: NO_NODE_RULES, isFresh: true },
        host: 'h1',
        node: 'n1',
        others: undefined,
        services: new Map(),
        hasGossip,
        ipsToProbe: () => [],
        isAllocator: true,
        ...known,
        ...vipModes.classify(known),
      }),
    );
    vipModes.apply();
    service.apply(planned);
    return planned;
  };
  const isLocal = (ip: string = IP) =>
    plan(ip as Ip, { endpointsSynced: true, areServicesListed: true }).addresses[0]?.kind === 'local';
  return { places: vipModes, service, plan, isLocal, counts, shown, file, observed };
}

test('a VIP in a subnet from before a restart stays layer 2 for an hour, and then a change is reported', async (t) => {
  const clock = stopClocks(t, 'boot');
  t.mock.timers.enable({ apis: ['Date'], now: Date.now() });
  const goneAt = Date.now() - SUBNET_RETENTION_MS + 100;
  const { isLocal, counts } = setUp(t, { format: 1, subnets: [['203.0.113.0/24', goneAt]], nics: [] });
  assert.ok(isLocal());
  assert.equal(counts.changes, 0);
  clock.advance(101);
  await waitFor(() => counts.changes > 0, { describe: 'the news that the hour is over' });
  assert.ok(!isLocal());
});

test('the record is complete when close() resolves, because lbd may then exit', async (t) => {
  const { places, isLocal, file } = setUp(t);
  assert.ok(!isLocal());
  places.strictArpNicNames();
  await places.close();
  assert.deepEqual(JSON.parse(readFileSync(file, 'utf8')).nics, ['eth0']);
});

test("this run's subnets and NICs are recorded for the next run", async (t) => {
  const { places, isLocal, file } = setUp(t);
  assert.ok(!isLocal());
  places.strictArpNicNames();
  await waitFor(() => readFileSync(file, 'utf8').includes('eth0'), { describe: 'the NIC in the record' });
  const { clock, ...record } = JSON.parse(readFileSync(file, 'utf8'));
  assert.ok(clock.boot);
  assert.deepEqual(record, {
    format: 1,
    subnets: [['10.0.0.0/24', null]],
    nics: ['eth0'],
    chosen: {},
    forwarding: { hasProxy: false },
  });
});

test('a reconciliation saves a new subnet without waiting for the next poll', async (t) => {
  const { places, isLocal, file } = setUp(t, { format: 1, subnets: [], nics: [] });
  places.close();
  isLocal();
  await waitFor(() => readFileSync(file, 'utf8').includes('10.0.0.0/24'), { describe: 'the subnet' });
});

test('strictArpNicNames() returns NICs of an earlier run as long as they have no IPv4 subnet', (t) => {
  const { places, shown } = setUp(t, { format: 1, subnets: [], nics: ['eth1', 'eth2', 'eth9'] });
  const eth0 = nic(2, 'eth0', ['10.0.0.0/24']);
  const guarded = (...nics: readonly Nic[]) => {
    shown.host = hostOf(...nics);
    return places.strictArpNicNames();
  };
  const [eth1, eth2] = [nic(3, 'eth1', []), nic(4, 'eth2', ['fd00::/64'])];
  assert.deepEqual(guarded(eth0, eth1, eth2, nic(5, 'lxc1', [])), ['eth0', 'eth1', 'eth2']);
  assert.deepEqual(guarded(eth0, eth2), ['eth0', 'eth2'], 'eth1 is away');
  assert.deepEqual(guarded(eth0, eth1), ['eth0', 'eth1'], 'and back');
  const with1 = nic(3, 'eth1', ['192.0.2.0/24']);
  assert.deepEqual(guarded(eth0, with1), ['eth0'], 'with an address it is in use or not');
  assert.deepEqual(guarded(eth0, eth1), ['eth0']);
});

test('a host with gossip adds no routed VIP before it has an election and has discovered the other members', async (t) => {
  const { service, isLocal, counts, shown } = setUp(t, undefined, true);
  const state = () => {
    assert.ok(!isLocal());
    const [status] = service.addresses();
    return `${status?.state}: ${status?.reason}`;
  };
  const unknown = 'unserved: it is not known yet whether it is in a subnet of another host';
  assert.equal(state(), unknown, 'there is no election yet');
  const restored = { incarnation: 1, memberCount: 3, peers: [], claims: [claimOf('203.0.113.9', 'h2')] };
  shown.election = buildElection({ restored });
  assert.equal(state(), unknown, 'nobody is heard, and there were others');
  learn(shown.election, { members: [{ name: 'h2' }] });
  await waitFor(() => counts.changes > 0, { describe: 'the news of the other one' });
  assert.match(state(), /^adding/);
  assert.ok(isLocal('203.0.113.9'), 'somebody owned it');
});

test('once the modes are known, the members are compared after recheck(), and otherwise every 10 s', (t) => {
  const clock = stopClocks(t, 'boot');
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const { places, isLocal, counts, shown } = setUp(t);
  clock.advance(NETWORK_WAIT_MS);
  isLocal();
  t.mock.timers.tick(1_010);
  const before = counts.changes;
  shown.election = buildElection();
  learn(shown.election, { members: [{ name: 'h2' }] });
  places.recheck();
  t.mock.timers.tick(1_010);
  assert.equal(counts.changes, before + 1);
  const changesIn = (seconds: number) => {
    counts.changes = 0;
    for (let left = seconds; left > 0; left--) t.mock.timers.tick(1_010);
    return counts.changes;
  };
  isLocal();
  assert.equal(changesIn(20), 0);
  learn(shown.election, { members: [{ name: 'h3' }] });
  assert.notEqual(changesIn(10), 0);
});

test('a pool has no mode while it may be in the subnet of a host that is not known yet', (t) => {
  const { list } = compilePools([pool('lan', ['10.0.0.200/29']), pool('public', ['203.0.113.0/24'])]);
  const modes = (hasGossip: boolean) => {
    const { places, isLocal } = setUp(t, undefined, hasGossip);
    const before = list.map((each) => places.modeOf(each, 'v4'));
    assert.deepEqual(before, [undefined, undefined], 'before the first reconciliation');
    isLocal();
    return list.map((each) => places.modeOf(each, 'v4'));
  };
  assert.deepEqual(modes(true), ['layer2', undefined]);
  assert.deepEqual(modes(false), ['layer2', 'routed']);
});

test('without gossip, a booting host leaves VIPs to others only if the API server was reachable throughout', (t) => {
  const { places, shown } = setUp(t);
  const isBooting = (isServerUnreachable: boolean) =>
    places.classify({
      endpointsSynced: true,
      areServicesListed: true,
      isServerUnreachable,
      protectedAddresses: [],
    }).isBooting;
  assert.equal(isBooting(false), false);
  shown.isBooting = true;
  assert.equal(isBooting(false), true);
  assert.equal(isBooting(true), false, 'it does not know of any other host');
  assert.equal(isBooting(false), false, 'it serves them already');
});

test('the interface is named dummy-lb0 with Calico, even after a boot, with a warning before it has a VIP', async (t) => {
  const { service, isLocal, observed, file } = setUp(t);
  assert.equal(service.linkStatus().warning, undefined);
  (observed.links as Map<IfIndex, Link>).set(7 as IfIndex, link('cali12d4a061371', 7));
  assert.match(service.linkStatus().warning ?? '', /kubernetes-internal-ip/);
  isLocal();
  assert.equal(service.linkStatus().interface, 'dummy-lb0');
  (observed.links as Map<IfIndex, Link>).set(8 as IfIndex, link('dummy-lb0', 8, routedLinkMac(undefined)));
  isLocal();
  await waitFor(() => readFileSync(file, 'utf8').includes('dummy-lb0'), {
    describe: 'the name in the record',
  });

  const next = setUp(t, JSON.parse(readFileSync(file, 'utf8')));
  next.isLocal();
  assert.equal(next.service.linkStatus().interface, 'dummy-lb0');
});

test("status follows the link of Calico's first pod without a new plan", (t) => {
  const { service, observed } = setUp(t);
  assert.equal(service.linkStatus().interface, 'kube-lb0');
  (observed.links as Map<IfIndex, Link>).set(7 as IfIndex, link('cali12d4a061371', 7));
  assert.equal(service.linkStatus().interface, 'dummy-lb0');
  assert.match(service.linkStatus().warning ?? '', /lbd named its interface dummy-lb0/);
});

test('the controller reports whether the kernel has a single VIP, while its interface is up', (t) => {
  const { service, observed } = setUp(t);
  const has = (flags: number, text: string) => {
    const own = { ...link('kube-lb0', 7, routedLinkMac(undefined)), flags };
    observed.replaceAll({ links: [own], addresses: [foreignAddress(own.index, text)], routes: [] });
    assert.equal(service.hasHostPrefix(IP), service.presentVips().has(IP));
    return service.hasHostPrefix(IP);
  };
  assert.equal(has(1, `${IP}/32`), true);
  assert.equal(has(0, `${IP}/32`), false, 'the link is down');
  assert.equal(has(1, '203.0.113.2/32'), false);
});

test('no interface is created before the Nodes show whether the cluster runs Calico', (t) => {
  const { service, plan } = setUp(t);
  const planWith = (hasCalico: boolean | undefined) =>
    plan(IP, { endpointsSynced: hasCalico !== undefined, areServicesListed: true, hasCalico });
  planWith(undefined);
  assert.match(service.addresses()[0]?.reason ?? '', /not known yet whether Calico/);
  planWith(true);
  assert.equal(service.linkStatus().interface, 'dummy-lb0');
});

test('an aggregate without rules is not used, and its VIPs get host routes', (t) => {
  const refused = [prefix('203.0.112.0/23')];
  const bypass: { withoutRules: readonly Prefix[]; setAggregates(): undefined } = {
    withoutRules: [],
    setAggregates() {
      this.withoutRules = refused;
    },
  };
  const { plan, counts, observed } = setUp(t, undefined, false, bypass);
  const planned = () => {
    const [address] = plan(IP, {
      endpointsSynced: true,
      areServicesListed: true,
      protectedAddresses: [],
    }).addresses;
    assert.ok(address !== undefined);
    return [formatPrefix(address.route), address.reason];
  };
  assert.deepEqual(planned(), ['203.0.113.0/24', undefined]);
  assert.equal(counts.changes, 1, 'lbd plans anew, without the aggregate');
  assert.deepEqual([...observed.links], []);
  const reason = 'advertised as a host route: this host has no rules for the aggregate 203.0.113.0/24';
  assert.deepEqual(planned(), ['203.0.113.1/32', reason]);
  assert.equal(counts.changes, 1);
});

test('the first allocation gives no Service the first or last address of an aggregate', (t) => {
  const { places } = setUp(t, undefined, false, { withoutRules: [], setAggregates: () => undefined });
  assert.equal(places.availabilityOf('203.0.113.0' as Ip)?.kind, 'blocked');
  assert.equal(places.availabilityOf('203.0.113.255' as Ip)?.kind, 'blocked');
  assert.equal(places.availabilityOf(IP), undefined);
});
