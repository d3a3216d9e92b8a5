import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { parseConfig } from '../../../../src/config/parse.ts';
import type { Gate } from '../../../../src/features/common/gate.ts';
import {
  GOSSIP_MS,
  MAX_JOIN_MS,
  RingController,
  type RingOptions,
} from '../../../../src/features/routed-connections/io/ring-controller.ts';
import { RingDriver } from '../../../../src/features/routed-connections/io/ring-driver.ts';
import { RING_DELAY_MS } from '../../../../src/features/routed-connections/ring-delays.ts';
import { MAX_ABSENCE_MS } from '../../../../src/features/routed-connections/ring-members.ts';
import { MAX_RING_HOSTS } from '../../../../src/features/routed-connections/ring-table.ts';
import { MAX_RING_PORTS, servicePorts } from '../../../../src/features/routed-connections/service-ports.ts';
import type { HostView } from '../../../../src/iface/host/nic-selection.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import type { Service, ServiceKey } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { instant } from '../../../../src/lib/time.ts';
import { factsOf } from '../../../../src/placement/facts/facts.ts';
import { buildConfig } from '../../builders/config.ts';
import { buildElection, learn, type MemberFields, segmentAt } from '../../builders/election.ts';
import { buildGate } from '../../builders/gate.ts';
import { DMZ, labelled, settled } from '../../daemon/plan/routed-cluster.ts';
import { prefix } from '../../iface/routed-kernel.ts';

function parsedConfig(toml: string) {
  const parsed = parseConfig(`${toml}[[pool]]\naddresses = ["203.0.113.0/28"]\n`, 'lbd.toml', {
    hostName: 'h1',
  });
  return parsed.ok ? parsed.value.config : assert.fail();
}

const OWN_MAC = '02:00:00:00:00:01';
const CONFIG = { host: { name: 'h1' }, gossip: {} };

function member(number: number, hasJoined = true): MemberFields {
  const ip = `10.0.0.${number}`;
  return {
    name: `h${number}`,
    meta: { segments: [segmentAt(ip)], facts: factsOf({ ringAddresses: hasJoined ? [ip] : [] }) },
  };
}

function serviceOf(key: string, count: number, protocol = 'TCP'): [ServiceKey, Service] {
  const ports = Array.from({ length: count }, (_, index) => ({ protocol, port: index + 1 }));
  return [key as ServiceKey, { ports } as unknown as Service];
}

/** The controller of h1, after its first plan. */
async function start(t: TestContext, overrides: Partial<RingOptions> = {}) {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const calls: string[] = [];
  const set = t.mock.method(RingDriver.prototype, 'set');
  const world = {
    nowMs: 0,
    answersProbes: true,
    missesProbes: false,
    error: undefined as string | undefined,
  };
  const config = buildConfig({ ...CONFIG, reloadableVirtual: { requiresRing: true } });
  const election = buildElection({ members: [member(1), member(2)] });
  const plan = settled(DMZ, labelled('dmz', 'a', 'b'), 'ab').a.plan ?? assert.fail();
  const nics = [{ name: 'eth0', ifIndex: 2, mac: OWN_MAC, subnets: [prefix('10.0.0.0/24')] }];
  const ring: RingController = new RingController({
    family: 'v4',
    currentConfig: () => config,
    peers: () => election.peers,
    host: () => ({ nics, ownAddresses: new Set(['10.0.0.1']) }) as unknown as HostView,
    services: () =>
      new Map(plan.addresses.flatMap(({ services }) => services.map((key) => serviceOf(key, 1)))),
    ebpfProxy: () => undefined,
    gate: buildGate(),
    lacksKubeProxy: () => false,
    proxyRules: { exist: async () => false, close: async () => {} },
    logger: SILENT_LOGGER,
    now: () => instant(world.nowMs),
    hosts: {
      watch: () => {},
      isReachable: () => world.answersProbes,
      missesProbes: () => world.missesProbes || !world.answersProbes,
    },
    testFirewall: async () => 'passed',
    sourceFilter: {
      testSoon: (peers, cause) => calls.push(`test ${peers.map(({ name }) => name)}: ${cause}`),
      requestTests: (peers, cause) => calls.push(`ask ${peers.map(({ name }) => name)}: ${cause}`),
    },
    gossipMeta: () => calls.push(`gossip [${ring.joined}]`),
    sleep: async () => void calls.push('wait'),
    onRoutesReleased: () => calls.push('advertise'),
    socket: {
      hasEarlierTables: false,
      query: async () => undefined,
      change: async () => {
        calls.push('change');
        return world.error;
      },
      remove: async () => void calls.push('remove'),
      close: async () => {},
    },
    ...overrides,
  });
  t.after(() => ring.close());
  const sync = async (...members: readonly MemberFields[]) => {
    learn(election, { members });
    ring.reconfigure();
    await ring.poll();
    return ring.hosts.join();
  };
  await ring.start();
  await sync();
  calls.length = 0;
  ring.apply(plan);
  await sync();
  /** The remaining delays of the rules that were last sent. */
  const delays = () => set.mock.calls.at(-1)?.arguments[0].delays.map(({ remainingMs }) => remainingMs);
  return { ring, calls, world, sync, delays, problem: () => ring.problems()[0]?.text ?? '' };
}

/** Leaves the table of a previous process, whose ring had one peer. */
function inherit(t: TestContext, peer: number, delayEndsMs: readonly number[]): void {
  const ifIndex = 2 as IfIndex;
  t.mock.method(RingDriver.prototype, 'readJoined', async () => ['10.0.0.1']);
  t.mock.method(RingDriver.prototype, 'readEarlierRings', async () => ({
    peers: [{ ifIndex, ip: `10.0.0.${peer}` as Ip }],
    delays: delayEndsMs.map((ms) => ({ ifIndex, until: instant(ms) })),
  }));
}

function peersOf(...members: readonly MemberFields[]): RingOptions['peers'] {
  const election = buildElection({ members });
  return () => election.peers;
}

test('a host has the rules before it gossips or advertises, and keeps them until the others know that it leaves', async (t) => {
  const { ring, calls, problem } = await start(t);
  assert.equal(problem(), '');
  await ring.leave();
  assert.deepEqual(calls, ['change', 'gossip [10.0.0.1]', 'advertise', 'gossip []', 'wait', 'remove']);
});

test('routes wait for the ring only for a limited time', async (t) => {
  const election = buildElection({ isStartupOver: false });
  const { ring } = await start(t, { peers: () => election.peers });
  assert.equal(ring.holdsRoutes, true);
  t.mock.timers.tick(MAX_JOIN_MS);
  assert.equal(ring.holdsRoutes, false);
});

test('a drain counts connections while the rules of the previous process keep them', async (t) => {
  t.mock.method(RingDriver.prototype, 'readJoined', async () => ['10.0.0.1']);
  const election = buildElection({ isStartupOver: false });
  const { ring } = await start(t, { peers: () => election.peers });
  const cluster = settled(DMZ, labelled('dmz', 'a', 'b'), 'ab');
  cluster.a.isDrained = true;
  cluster.settle();
  ring.apply(cluster.a.plan ?? assert.fail());
  assert.equal(ring.detouredVips(false).length, 1);
});

const EXCLUDED: readonly (readonly [string, Partial<RingOptions>, RegExp])[] = [
  [
    'with keep_connections = false',
    { currentConfig: () => buildConfig({ ...CONFIG, reloadableVirtual: { keepConnections: false } }) },
    /^$/,
  ],
  [
    'without gossip',
    { currentConfig: () => buildConfig({ reloadableVirtual: { requiresRing: true } }) },
    /\[gossip\]/,
  ],
  ['under Cilium', { ebpfProxy: () => 'cilium' }, /Cilium/],
  ['without kube-proxy', { lacksKubeProxy: () => true }, /kube-proxy/],
  ['whose firewall drops', { testFirewall: async () => 'dropped' }, /firewall .* eth0/],
  ['whose test cannot run', { testFirewall: () => Promise.reject(new Error()) }, /test packet/],
];
for (const [name, overrides, reason] of EXCLUDED)
  test(`a host ${name} gets no table, and holds no routes`, async (t) => {
    const { ring, calls, problem } = await start(t, overrides);
    assert.deepEqual([ring.joined, ring.holdsRoutes, calls.includes('change')], [[], false, false]);
    assert.match(problem(), reason);
  });

const BESIDE_CILIUM = { ebpfProxy: () => 'cilium' as const, lacksKubeProxy: () => true };

/** A gate that notes each new setting, and whether the table had rules then. */
function notingGate(t: TestContext, changes: Partial<Gate> = {}) {
  const installed = t.mock.getter(RingDriver.prototype, 'installed');
  const steps: string[] = [];
  const gate = buildGate({
    async setRing(_family, { ports, nics: [nic], isJoining }) {
      const openState = isJoining ? 'joining' : nic?.isDelayed ? 'delayed' : 'open';
      const state = ports.length === 0 || nic === undefined ? 'closed' : openState;
      const rules = installed.mock.calls.at(-1)?.result;
      const step = `${state} ${rules === undefined ? 'without rules' : `with ${rules.delays.length} delays`}`;
      if (step !== steps.at(-1)) steps.push(step);
    },
    ...changes,
  });
  return { gate, steps };
}

test('beside Cilium, the gate opens after the table, delays before it, and closes before it', async (t) => {
  const { gate, steps } = notingGate(t, { carriesRing: true });
  const { ring, world, sync } = await start(t, { ...BESIDE_CILIUM, gate });
  world.nowMs += GOSSIP_MS;
  await sync();
  world.missesProbes = true;
  await sync();
  await ring.leave();
  assert.deepEqual(steps, [
    'closed without rules',
    'joining with 0 delays',
    'open with 0 delays',
    'delayed with 0 delays',
    'delayed with 1 delays',
    'closed with 1 delays',
    'closed without rules',
  ]);
});

test("a restart leaves the previous process's gate open", async (t) => {
  inherit(t, 2, []);
  const { gate, steps } = notingGate(t, { carriesRing: true });
  await start(t, { ...BESIDE_CILIUM, gate });
  assert.deepEqual(steps, ['open without rules', 'open with 0 delays']);
});

test('routes wait for a gate that is about to be attached, and then for the other hosts', async (t) => {
  const gate = buildGate({ isPending: true });
  const { ring, world, sync } = await start(t, { ...BESIDE_CILIUM, gate });
  assert.equal(ring.holdsRoutes, true);
  Object.assign(gate, { isPending: false, carriesRing: true });
  assert.deepEqual([await sync(), ring.holdsRoutes], ['h1,h2', true]);
  world.nowMs += GOSSIP_MS;
  assert.deepEqual([await sync(), ring.holdsRoutes], ['h1,h2', false]);
});

test('a host without the gate says why that is off', async (t) => {
  const { ring } = await start(t, {
    ...BESIDE_CILIUM,
    gate: buildGate({ whyUnavailable: 'it needs Linux 6.6' }),
  });
  assert.equal(ring.resetReason, "lbd's eBPF program is unavailable: it needs Linux 6.6");
});

test('where the ring cannot work by default, only a drain says so', async (t) => {
  const { ring, problem } = await start(t, {
    currentConfig: () => buildConfig(CONFIG),
    ebpfProxy: () => 'cilium',
  });
  assert.equal(problem(), '');
  assert.match(ring.resetReason ?? '', /Cilium/);
});

test('the ring is on by default, unless [local] has keep_connections = false', () => {
  const isOn = (toml: string) => parsedConfig(toml).reloadableVirtual.keepConnections;
  const off = '[local]\nkeep_connections = false\n';
  assert.deepEqual(
    [isOn(''), isOn(off), isOn(`${off}[virtual]\nkeep_connections = true\n`)],
    [true, false, true],
  );
});

test('a host whose packets a neighbour does not get leaves the ring until they pass again', async (t) => {
  const { ring, sync } = await start(t);
  const facts = factsOf({ ringAddresses: ['10.0.0.2'], filteredSenders: [`${OWN_MAC} v4`] });
  assert.equal(await sync({ name: 'h2', meta: { ...member(2).meta, facts } }), '');
  assert.deepEqual(ring.joined, []);
  assert.match(ring.resetReason ?? '', /source address filter/);
  assert.equal(await sync(member(2)), 'h1,h2');
  assert.equal(ring.resetReason, undefined);
});

test('the paths are tested when this host withdraws a route, and not when it joins', async (t) => {
  const { ring, calls } = await start(t);
  const tests = () => calls.filter((call) => call.includes(':'));
  const cluster = settled(DMZ, labelled('dmz', 'a', 'b'), 'ab');
  ring.apply(cluster.a.plan ?? assert.fail());
  assert.deepEqual(tests(), []);
  cluster.a.isDrained = true;
  cluster.settle();
  ring.apply(cluster.a.plan ?? assert.fail());
  assert.deepEqual(tests(), ['test h2: planned', 'ask h2: planned']);
});

test('a host whose kernel rejects a change leaves', async (t) => {
  const { ring, world, sync, problem } = await start(t);
  world.error = 'ENOMEM';
  await sync(member(3));
  assert.deepEqual(ring.joined, []);
  assert.match(problem(), /ENOMEM/);
});

test('a host that has not joined is skipped and named', async (t) => {
  const { sync, problem } = await start(t);
  assert.equal(await sync(member(3, false)), 'h1,h2');
  assert.match(problem(), /lacks h3/);
});

test('a ring with too many hosts turns off', async (t) => {
  const { ring, sync, problem } = await start(t);
  await sync(...Array.from({ length: MAX_RING_HOSTS }, (_, index) => member(index + 1)));
  assert.equal(ring.hosts.length, MAX_RING_HOSTS);
  assert.equal(await sync(member(MAX_RING_HOSTS + 1)), '');
  assert.match(problem(), /more than 16/);
});

test('a host that only answers probes stays for a limited time', async (t) => {
  const { world, sync } = await start(t);
  assert.equal(await sync({ ...member(2), state: 'left' }), 'h1,h2');
  world.nowMs = MAX_ABSENCE_MS;
  assert.equal(await sync(), '');
});

test('a rebooted host returns with its lbd, not with its kernel', async (t) => {
  const { world, sync } = await start(t);
  world.answersProbes = false;
  assert.equal(await sync({ ...member(2), state: 'left' }), '');
  world.answersProbes = true;
  assert.equal(await sync(), '');
  assert.equal(await sync(member(2)), 'h1,h2');
});

test('the ring skips a silent host and delays its resets, and the delay outlasts the outage', async (t) => {
  const { world, sync, delays } = await start(t);
  assert.deepEqual(delays(), []);
  world.answersProbes = false;
  assert.equal(await sync(), '');
  assert.deepEqual(delays(), [RING_DELAY_MS]);
  Object.assign(world, { answersProbes: true, nowMs: 2_000 });
  assert.equal(await sync(), 'h1,h2');
  assert.deepEqual(delays(), [RING_DELAY_MS - 2_000]);
});

test('the delay begins before the skip, because another host may skip sooner, and ends although the host stays silent', async (t) => {
  const { world, sync, delays } = await start(t);
  world.missesProbes = true;
  assert.equal(await sync(), 'h1,h2');
  assert.deepEqual(delays(), [RING_DELAY_MS]);
  Object.assign(world, { answersProbes: false, nowMs: 700 });
  await sync();
  world.nowMs += RING_DELAY_MS - 1;
  await sync();
  assert.deepEqual(delays(), [1]);
  world.nowMs += 1;
  await sync();
  assert.deepEqual(delays(), []);
});

test('a host that leaves the ring, or whose lbd stays away, delays no resets', async (t) => {
  const { world, sync, delays } = await start(t);
  await sync(member(3));
  assert.equal(await sync(member(3, false), { ...member(2), state: 'left' }), 'h1,h2');
  world.nowMs = MAX_ABSENCE_MS;
  assert.equal(await sync(), '');
  assert.deepEqual(delays(), []);
});

for (const [key, settings] of [
  ['reset_early', { deadNodes: { resetEarly: true } }],
  ['delay_resets', { local: { delayResets: false } }],
] as const)
  test(`${key} turns the delay off, also one that has begun`, async (t) => {
    let config = buildConfig(CONFIG);
    const { world, sync, delays } = await start(t, { currentConfig: () => config });
    world.answersProbes = false;
    await sync();
    assert.deepEqual(delays(), [RING_DELAY_MS]);
    config = buildConfig({ ...CONFIG, ...settings });
    await sync();
    assert.deepEqual(delays(), []);
  });

for (const [what, peer, endsAtMs, expected] of [
  ['begins no delay', 2, [], []],
  ['keeps the rest of a delay', 2, [4_000], [4_000]],
  ['delays resets for a host that has vanished meanwhile', 3, [], [RING_DELAY_MS]],
] as const)
  test(`a restart ${what}`, async (t) => {
    inherit(t, peer, endsAtMs);
    const { delays } = await start(t, { peers: peersOf(member(1), member(2)) });
    assert.deepEqual(delays(), expected);
  });

test('a host that restarts while its only peer is silent keeps its table until the delay ends', async (t) => {
  inherit(t, 2, []);
  const { ring, calls, world, delays } = await start(t, { peers: peersOf(member(1)) });
  assert.deepEqual([delays(), calls.includes('remove')], [[RING_DELAY_MS], false]);
  world.nowMs = RING_DELAY_MS;
  await ring.poll();
  assert.equal(calls.at(-1), 'remove');
});

test('the ring has only TCP ports, and one namespace cannot use them all up', () => {
  const services = new Map([
    serviceOf('a/big', MAX_RING_PORTS),
    serviceOf('b/web', 1),
    serviceOf('b/dns', 1, 'UDP'),
  ]);
  const vips = [...services.keys()].map((key, index) => ({ ip: `192.0.2.${index}` as Ip, services: [key] }));
  const ports = runAllSteps(servicePorts(vips, services));
  assert.deepEqual(
    [ports.size, ports.has('192.0.2.1 1'), ports.has('192.0.2.2 1')],
    [MAX_RING_PORTS, true, false],
  );
});
