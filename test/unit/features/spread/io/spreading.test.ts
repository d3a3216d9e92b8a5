import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import type { KnownEndpoints, NodesByVip } from '../../../../../src/daemon/state/endpoint-record.ts';
import type { Member, MemberFailure, MemberName } from '../../../../../src/election/types.ts';
import { type SpreadState, spreadFacts } from '../../../../../src/features/spread/facts.ts';
import { TestRecord } from '../../../../../src/features/spread/io/connectivity-test-record.ts';
import { Spreading, type SpreadingOptions } from '../../../../../src/features/spread/io/spreading.ts';
import type { SearchRules } from '../../../../../src/features/spread/nft/search-table.ts';
import type { SpreadAddressEntry, SpreadRules } from '../../../../../src/features/spread/nft/spread-table.ts';
import { spreadRequirements } from '../../../../../src/features/spread/spread-ports.ts';
import { EMPTY_HOST, type HostView } from '../../../../../src/iface/host/nic-selection.ts';
import type { IfIndex } from '../../../../../src/iface/types.ts';
import type { ServiceKey } from '../../../../../src/kube/types.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { KernelQueue } from '../../../../../src/nft/io/kernel-queue.ts';
import { StoredTimes } from '../../../../../src/sys/files/stored-times.ts';
import { gossiped } from '../../../../support/gossip-meta.ts';
import { buildConfig } from '../../../builders/config.ts';
import { buildElection, claimOf, learn } from '../../../builders/election.ts';
import { buildVipPlan } from '../../../builders/vip-plan.ts';
import { temporaryDirectory } from '../../../cli/support/fake-daemon.ts';
import { macOf, metaOf, nameOf, SUBNET, wantedOf } from '../../../election/ownership-cluster.ts';
import { service } from '../../../ipam/fixtures.ts';

const IP = '10.0.0.200' as Ip;
const OTHER_IP = '10.0.0.201' as Ip;
const KEY = 'default/web' as ServiceKey;
const OTHER_KEY = 'default/other' as ServiceKey;

function driver(hasEarlierRules: boolean): SpreadingOptions['driver'] {
  return { hasEarlierRules } as SpreadingOptions['driver'];
}

function tried(...owners: readonly MemberName[]): SpreadingOptions['testRecord'] {
  return { owners, save: () => {}, vips: new Map(), saveVips: () => {}, close: async () => {} };
}

test('a reason that prevents active-active is logged once, not for each plan', () => {
  let annotations: Readonly<Record<string, string>> = {};
  const logged: unknown[] = [];
  const spreading = new Spreading({
    config: buildConfig(),
    host: () => EMPTY_HOST,
    services: () => new Map([[KEY, service('web', { status: [IP], annotations })]]),
    isNode: () => true,
    driver: driver(false),
    logger: { ...SILENT_LOGGER, warn: (fields, event) => logged.push([event, fields['reason']]) },
  } as Partial<SpreadingOptions> as SpreadingOptions);
  const addresses = [{ ip: IP, services: [KEY] }];
  const plan = () => spreading.apply(buildVipPlan({ addresses }));
  plan();
  assert.deepEqual(logged, []);
  annotations = { 'lbd.io/spread': 'true' };
  plan();
  plan();
  const entry = ['spread.unavailable', 'this host has no [gossip], so it knows no other hosts'];
  assert.deepEqual(logged, [entry]);
  assert.deepEqual([...spreading.refused], [[IP, 'no-gossip']]);
  annotations = {};
  plan();
  annotations = { 'lbd.io/spread': 'true' };
  plan();
  assert.deepEqual(logged, [entry, entry]);
});

test('a VIP on a VIP network is refused, even by a host that has no NIC for it', () => {
  const vipNetworks = [{ ranges: [{ first: IP, last: IP }], nic: undefined }];
  const spreading = new Spreading({
    config: buildConfig({ local: { spread: true }, gossip: {} }),
    host: () => ({ ...EMPTY_HOST, vipNetworks }) as unknown as HostView,
    election: () => undefined,
    services: () => new Map([[KEY, service('web', { status: [IP, OTHER_IP] })]]),
    isNode: () => true,
    driver: driver(false),
    logger: SILENT_LOGGER,
  } as Partial<SpreadingOptions> as SpreadingOptions);
  const addresses = [IP, OTHER_IP].map((ip) => ({ ip, services: [KEY] }));
  spreading.apply(buildVipPlan({ addresses }));
  assert.deepEqual([...spreading.refused], [[IP, 'vip-network']]);
});

test('a host gossips the same state after a restart, even if only annotations enable spread, but not after a boot', () => {
  const config = buildConfig();
  const [booted, restarted] = [false, true].map((hasEarlierRules) => {
    const spreading = new Spreading({
      config,
      testRecord: tried(nameOf(1)),
      isNode: () => true,
      nodes: { unreachableIps: [] } as unknown as SpreadingOptions['nodes'],
      driver: driver(hasEarlierRules),
    } as Partial<SpreadingOptions> as SpreadingOptions);
    return spreading.advertised;
  });
  assert.equal(booted, undefined);
  const { search, settings, verifiedOwners } = restarted ?? assert.fail();
  assert.deepEqual(
    [search, settings, verifiedOwners],
    ['passes-on', [spreadRequirements(config).services.settings], [nameOf(1)]],
  );
});

const NIC = { ifIndex: 2 as IfIndex, name: 'eth0', mac: macOf(0), up: true, subnets: [SUBNET] };
const HOST: HostView = {
  ...EMPTY_HOST,
  nics: [NIC],
  selected: { v4: new Set([NIC.ifIndex]), v6: new Set() },
  ownAddresses: new Map([[metaOf(0).endpoint.ip, NIC.name]]),
};
const NODE = {
  name: 'n1' as MemberName,
  weight: 100,
  ip: '10.0.0.99' as Ip,
  mac: macOf(99),
  isUp: true,
  isLastResort: false,
};

/** Only the first Service gets the annotations. */
function servicesWith(annotations: Readonly<Record<string, string>>) {
  return new Map([
    [KEY, service('web', { status: [IP], annotations })],
    [OTHER_KEY, service('other', { status: [OTHER_IP] })],
  ]);
}

type Work = {
  readonly rules: SpreadRules;
  readonly search: SearchRules;
  readonly held: readonly SpreadAddressEntry[];
  /** After its end. */
  readonly spreading: Spreading;
};

/** What host 0 does while host 1 has the address. Both are no nodes. Host 2 is one. */
async function workOfStandby(
  { isNode = false, ...owner }: Partial<Member> & { readonly isNode?: boolean },
  silence?: MemberFailure,
  more: Partial<SpreadingOptions> = {},
  endpointsSynced = true,
): Promise<Work> {
  const [self, other, node] = [nameOf(0), nameOf(1), nameOf(2)];
  const config = buildConfig({
    host: { name: self },
    local: { spread: true, lifetimeMs: 10_000 },
    gossip: {},
  });
  const spread: SpreadState = {
    settings: [spreadRequirements(config).services.settings],
    isNode: false,
    proxy: undefined,
    search: 'passes-on',
    verifiedOwners: [],
    blockedOwners: [],
    ownsForNodes: true,
    silentNodes: [],
  };
  const meta = { facts: gossiped(spreadFacts(spread)) };
  const ofNode = {
    facts: gossiped(spreadFacts({ ...spread, isNode: true })),
  };
  const member = { incarnation: 1, state: 'alive', since: instant(0) } as const;
  const members = new Map<MemberName, Member>([
    [self, { ...member, name: self, meta: metaOf(0, meta) }],
    [other, { ...member, name: other, meta: metaOf(1, isNode ? ofNode : meta), ...owner }],
    [node, { ...member, name: node, meta: metaOf(2, ofNode) }],
  ]);
  const savedNodes = endpointsSynced ? undefined : more.knownEndpoints?.()?.endpoints.get(IP);
  const election = buildElection({
    name: self,
    members: members
      .values()
      .map((each) => ({ ...each, failure: each.name === other ? silence : undefined })),
    claims: [claimOf(IP, other)],
    wanted: wantedOf([], {
      addresses: new Map([[IP, { ip: IP, nodes: savedNodes ?? new Set([NODE.name]) }]]),
    }),
  });
  const updated = Promise.withResolvers<Pick<Work, 'rules' | 'search' | 'held'>>();
  const done = async () => undefined;
  const spreading = new Spreading({
    config,
    election: () => election,
    host: () => HOST,
    observed: () => ({ links: new Map() }),
    isHeld: () => false,
    lifetimeMs: () => 10_000,
    services: () => servicesWith({}),
    isNode: () => false,
    knownEndpoints: () => undefined,
    testRecord: tried(),
    ebpfProxy: () => undefined,
    clusterSeed: () => 0,
    gossipMeta: () => {},
    checkStates: () => new Map(),
    runTestConnection: async () => undefined,
    probes: { watchHosts: () => {}, isReachable: () => false, mayForward: () => true },
    nodes: {
      update: () => {},
      all: [],
      isProbingComplete: true,
      unreachableIps: [],
      // The owner says of each node whether it answers.
      inSubnet: () => [NODE],
      close: () => {},
    },
    driver: {
      hasEarlierRules: false,
      update: async (rules: SpreadRules, search: SearchRules, held: readonly SpreadAddressEntry[]) =>
        updated.resolve({ rules, search, held }),
      updateServers: done,
      updateNodePorts: done,
      renew: done,
      remove: done,
      close: done,
      takeTraffic: async () => new Map(),
    },
    logger: SILENT_LOGGER,
    now: () => instant(1_000),
    ...more,
  } as Partial<SpreadingOptions> as SpreadingOptions);
  const addresses = [
    { ip: IP, services: [KEY] },
    { ip: OTHER_IP, services: [OTHER_KEY] },
  ];
  // As with a NIC that is down, the election has no place for the second address.
  const wanted = { addresses: new Map([IP, OTHER_IP].map((ip) => [ip, { ip, nodes: new Set(['n2']) }])) };
  spreading.apply(buildVipPlan({ addresses, wanted: wantedOf([], wanted), endpointsSynced }));
  spreading.start();
  try {
    return { ...(await updated.promise), spreading };
  } finally {
    await spreading.close();
  }
}

test('a host that is not a node has the rules for a VIP before it takes over from a dead owner', async () => {
  const silence = {
    why: 'silent',
    lastSeenAt: instant(0),
    lifetimeEndsAt: instant(0),
  } as unknown as MemberFailure;
  for (const work of [workOfStandby({}), workOfStandby({}, silence), workOfStandby({ state: 'dead' })]) {
    const { rules } = await work;
    assert.deepEqual(
      rules.ports.map(({ ip, port }) => `${ip} ${port}`),
      [`${IP} 80`],
    );
  }
});

test('a host gossips that it is not a node before it knows its peers, and lacks rules until it has programmed them', async () => {
  const told = Promise.withResolvers<void>();
  const unsettled = buildElection({ name: nameOf(0), isStartupOver: false });
  const done = async () => undefined;
  const starting = new Spreading({
    config: buildConfig({ host: { name: nameOf(0) }, local: { spread: true }, gossip: {} }),
    election: () => unsettled,
    host: () => HOST,
    services: () => new Map([[KEY, service('web', { status: [IP] })]]),
    isNode: () => false,
    checkStates: () => new Map(),
    gossipMeta: told.resolve,
    knownEndpoints: () => undefined,
    testRecord: tried(),
    nodes: { unreachableIps: [], close: () => {} } as unknown as SpreadingOptions['nodes'],
    driver: { ...driver(false), updateServers: done, close: done },
    now: () => instant(0),
  } as Partial<SpreadingOptions> as SpreadingOptions);
  starting.apply(buildVipPlan({ addresses: [{ ip: IP, services: [KEY] }] }));
  starting.start();
  await told.promise;
  await starting.close();
  assert.equal(starting.advertised?.isNode, false);
  assert.deepEqual([starting.lacksRules(IP), starting.lacksRules(OTHER_IP)], [true, false]);
  assert.equal((await workOfStandby({})).spreading.lacksRules(IP), false);
});

test('after a start without the API server, a host uses the last known endpoints', async () => {
  const localService = service('web', { status: [IP], externalTrafficPolicy: 'Local' });
  const spreadHosts = async (endpointsSynced: boolean, before?: NodesByVip) => {
    const services = () => new Map([[KEY, localService]]);
    const lastKnown = before && { endpoints: before, yielding: new Map() };
    const { spreading } = await workOfStandby(
      {},
      undefined,
      { services, knownEndpoints: () => lastKnown },
      endpointsSynced,
    );
    const { spreadHosts: all, lacksEndpoints } = spreading.spreadAddresses.get(IP) ?? assert.fail();
    return [...all, lacksEndpoints];
  };
  const known = new Map([[IP, new Set([metaOf(2).node])]]);
  assert.deepEqual(await spreadHosts(false, known), [nameOf(2), false]);
  assert.deepEqual(await spreadHosts(false), [nameOf(2), 'n1', true]);
  assert.deepEqual(await spreadHosts(true, known), ['n1', false], 'the election knows better');
});

test('after a start without the API server, a host with an unhealthy Node gets a share only if no other host can', async () => {
  const localService = service('web', { status: [IP], externalTrafficPolicy: 'Local' });
  const [other, node] = [nameOf(1), nameOf(2)];
  const spreadHosts = async (...yielding: readonly MemberName[]) => {
    const lastKnown: KnownEndpoints = {
      endpoints: new Map([[IP, new Set([metaOf(1).node, metaOf(2).node])]]),
      yielding: new Map(yielding.map((name) => [metaOf(name === other ? 1 : 2).node, 'is not ready'])),
    };
    const { spreading } = await workOfStandby(
      { isNode: true },
      undefined,
      {
        services: () => new Map([[KEY, localService]]),
        knownEndpoints: () => lastKnown,
      },
      false,
    );
    return [...(spreading.spreadAddresses.get(IP)?.eligible ?? [])];
  };
  assert.deepEqual(await spreadHosts(), [other, node]);
  assert.deepEqual(await spreadHosts(node), [other]);
  assert.deepEqual(await spreadHosts(other, node), [other, node]);
});

test("a VIP's entry times out with the VIP's lifetime, which grows with the number of VIPs", async () => {
  const { held } = await workOfStandby({}, undefined, { isHeld: () => true, lifetimeMs: () => 390_000 });
  assert.deepEqual(
    held,
    [IP, OTHER_IP].map((ip) => ({ ip, timeoutMs: 395_000 })),
  );
});

test('after a reboot, a host searches for the connections of a formerly active-active VIP for the rest of the day', async (t) => {
  const directory = temporaryDirectory(t);
  const now = () => instant(1_000);
  const searchedAfterBoot = async (hour: number, spread: string) => {
    const times = new StoredTimes({ wallClock: () => Date.UTC(2030, 0, 1, hour), boot: `boot ${hour}` });
    const { search } = await workOfStandby({}, undefined, {
      now,
      testRecord: new TestRecord(directory, SILENT_LOGGER, now, times),
      services: () => servicesWith({ 'lbd.io/spread': spread }),
    });
    return search.addresses.map(({ ip, hashBy }) => `${ip} ${hashBy}`);
  };
  const searched = [`${IP} connection`];
  assert.deepEqual(await searchedAfterBoot(0, 'false'), []);
  assert.deepEqual(await searchedAfterBoot(1, 'true'), searched);
  assert.deepEqual(await searchedAfterBoot(30, 'false'), searched);
  assert.deepEqual(await searchedAfterBoot(53, 'false'), searched);
  assert.deepEqual(await searchedAfterBoot(54, 'false'), []);
});

test('a host that missed the active-active period of a VIP searches for it while another host gossips it', async (t) => {
  const [witness, newcomer] = [temporaryDirectory(t), temporaryDirectory(t)];
  const run = async (directory: string, spread: string, otherFacts = {}) => {
    const now = () => instant(1_000);
    const { search, spreading } = await workOfStandby(
      { meta: metaOf(1, { facts: gossiped(otherFacts) }) },
      undefined,
      {
        now,
        testRecord: new TestRecord(directory, SILENT_LOGGER, now),
        services: () => servicesWith({ 'lbd.io/spread': spread }),
      },
    );
    const searched = search.addresses.map(({ ip, hashBy }) => `${ip} ${hashBy}`);
    return { searched, facts: spreadFacts(spreading.advertised) };
  };
  await run(witness, 'true');
  const { searched, facts } = await run(witness, 'false');
  assert.deepEqual(searched, [`${IP} connection`]);
  const learned = await run(newcomer, 'false', facts);
  assert.deepEqual(learned.searched, searched);
  assert.deepEqual(learned.facts.formerSpreadVips, [], 'it does not repeat the VIP');
  assert.deepEqual((await run(newcomer, 'false')).searched, [], 'it has not saved the VIP');
});

test('after a restart, a host gossips its formerly active-active VIPs before it has a plan', () => {
  const vips = new Map([[IP, { ports: [], tenant: 'default', endedAt: instant(0) }]]);
  const spreading = new Spreading({
    config: buildConfig(),
    testRecord: { ...tried(), vips },
    isNode: () => true,
    nodes: { unreachableIps: [] } as unknown as SpreadingOptions['nodes'],
    driver: driver(true),
  } as Partial<SpreadingOptions> as SpreadingOptions);
  assert.deepEqual(spreading.advertised?.formerVips, [`${IP} by client`]);
});

/** A node without active-active VIPs, after its first sync. `syncs` counts the later requests, which are not carried out. */
async function unusedOn(t: TestContext, config = buildConfig({ gossip: {} })) {
  const election = buildElection();
  const world = { services: servicesWith({ 'lbd.io/spread': 'false' }) };
  const removed = Promise.withResolvers<void>();
  const done = async () => undefined;
  const spreading = new Spreading({
    config,
    election: () => election,
    host: () => HOST,
    services: () => world.services,
    isNode: () => true,
    testRecord: tried(),
    ebpfProxy: () => undefined,
    gossipMeta: () => {},
    checkStates: () => new Map(),
    probes: { watchHosts: () => {} },
    nodes: { unreachableIps: [], close: () => {} },
    driver: { hasEarlierRules: false, updateServers: done, remove: removed.resolve, close: done },
    logger: SILENT_LOGGER,
    now: () => instant(1_000),
  } as unknown as SpreadingOptions);
  t.after(() => spreading.close());
  const plan = () => spreading.apply(buildVipPlan({ addresses: [{ ip: IP, services: [KEY] }] }));
  plan();
  spreading.start();
  await removed.promise;
  await turn();
  const { mock: syncs } = t.mock.method(KernelQueue.prototype, 'schedule', () => {});
  return { spreading, election, world, plan, syncs };
}

test('without active-active, plans and claims cause no sync until a Service requests it', async (t) => {
  const { spreading, world, plan, syncs } = await unusedOn(t);
  plan();
  spreading.schedule();
  assert.equal(syncs.callCount(), 0);
  world.services = servicesWith({ 'lbd.io/spread': 'true' });
  plan();
  assert.equal(syncs.callCount(), 1);
});

test('syncs resume when another host gossips a formerly active-active VIP', async (t) => {
  const { spreading, election, syncs } = await unusedOn(t);
  const facts = gossiped({ formerSpreadVips: [`${IP} by client`] });
  learn(election, { members: [{ name: 'h2', meta: { facts } }] });
  spreading.membersChanged();
  assert.equal(syncs.callCount(), 1);
});

for (const spread of [true, false])
  test(`a reload that sets spread to ${spread} causes a sync, even without active-active VIPs`, async (t) => {
    const configWith = (isOn: boolean) => buildConfig({ local: isOn ? { spread: true } : {}, gossip: {} });
    const { spreading, syncs } = await unusedOn(t, configWith(!spread));
    spreading.reconfigure(configWith(spread));
    assert.equal(syncs.callCount(), 1);
  });
