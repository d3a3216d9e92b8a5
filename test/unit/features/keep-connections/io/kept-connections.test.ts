import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { networkIdOf } from '../../../../../src/election/attachments.ts';
import type { Move } from '../../../../../src/election/effects.ts';
import type { EbpfProxy, MemberFailure, MemberName } from '../../../../../src/election/types.ts';
import type { MapElement } from '../../../../../src/features/keep-connections/former-host-table.ts';
import {
  KeptConnections,
  type KeptConnectionsOptions,
} from '../../../../../src/features/keep-connections/io/kept-connections.ts';
import { EMPTY_HOST, type HostView } from '../../../../../src/iface/host/nic-selection.ts';
import { type Ip, prefixRange } from '../../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import type { Mac } from '../../../../../src/lib/mac.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { KernelQueue } from '../../../../../src/nft/io/kernel-queue.ts';
import { FIRST_RETRY_MS } from '../../../../../src/nft/io/table-lifecycle.ts';
import { factsOf } from '../../../../../src/placement/facts/facts.ts';
import { waitFor } from '../../../../support/wait.ts';
import { buildConfig } from '../../../builders/config.ts';
import { buildElection, claimOf, learn, type MemberFields, segmentAt } from '../../../builders/election.ts';
import { buildGate } from '../../../builders/gate.ts';

const CONFIG = buildConfig({ gossip: {} });
const ELECTION = buildElection();
const DRIVER: KeptConnectionsOptions['driver'] = {
  elements: async () => [],
  change: async () => undefined,
  remove: async () => {},
  close: async () => {},
};

function keptWith(options: Partial<KeptConnectionsOptions>): KeptConnections {
  return new KeptConnections({
    config: CONFIG,
    election: () => ELECTION,
    host: () => EMPTY_HOST,
    observed: () => ({ routes: [] }),
    setStaticNeighbours: async () => ({ ok: true, value: 0 }),
    isHeld: () => false,
    hosts: { watch: () => {}, isReachable: () => true },
    unansweredMs: () => 0,
    driver: DRIVER,
    countConnections: async () => ({ connections: 0, udpFlows: 0 }),
    testFirewall: async () => 'passed',
    forwardedSinceBoot: () => false,
    ebpfProxy: () => undefined,
    gate: buildGate(),
    servedVips: () => new Set(),
    onPathChange: () => {},
    onForwarded: () => {},
    gossipMeta: () => {},
    sleep: async () => {},
    logger: SILENT_LOGGER,
    now: () => instant(0),
    ...options,
  });
}

test('a table that the kernel rejected is retried only after the backoff or a reload', async (t) => {
  t.mock.method(performance, 'now', () => 0);
  t.mock.timers.enable({ apis: ['setTimeout'] });
  let refusal: string | undefined = 'EOPNOTSUPP';
  let tries = 0;
  const kept = keptWith({
    driver: {
      ...DRIVER,
      change: async () => {
        tries += 1;
        return refusal;
      },
    },
  });
  /** Lets the event loop do what is due, after `ms`. */
  const pass = async (ms: number): Promise<void> => {
    t.mock.timers.tick(ms);
    for (let count = 0; count < 10; count++) await turn();
  };
  const changeMembers = async (): Promise<void> => {
    for (let count = 0; count < 5; count++) {
      kept.schedule();
      await pass(50);
    }
  };
  await kept.start();
  await changeMembers();
  assert.equal(tries, 1);
  assert.match(kept.problems()[0]?.text ?? '', /EOPNOTSUPP/);
  kept.reconfigure(CONFIG);
  await pass(0);
  assert.equal(tries, 2);
  await pass(FIRST_RETRY_MS);
  assert.equal(tries, 3);
  refusal = undefined;
  kept.reconfigure(CONFIG);
  await pass(0);
  assert.deepEqual(kept.problems(), []);
  await changeMembers();
  assert.ok(tries >= 8, 'after a success, each change is carried out again');
  await kept.close();
});

test('connections() counts those to a VIP that has just moved away, or did before lbd was stopped', async () => {
  const ip = '10.0.0.7' as Ip;
  const members = [{ name: 'h2', meta: { segments: [segmentAt('10.0.0.2')] } }];
  const election = buildElection({ members, claims: [claimOf(ip, 'h1')] });
  const countConnections = async (addresses: ReadonlySet<Ip>) => ({
    connections: addresses.has(ip) ? 150 : 0,
    udpFlows: 0,
  });
  const kept = keptWith({ election: () => election, countConnections });
  await kept.start();
  assert.equal((await kept.connections())?.connections, 0);
  learn(election, { claims: [claimOf(ip, 'h2', 2)] });
  assert.equal((await kept.connections())?.connections, 150);
  await kept.close();
  // After a stop, the next lbd has no rules that tell which addresses this host had. After a boot it had none.
  for (const ranBefore of [true, false]) {
    const next = keptWith({
      election: () => election,
      countConnections,
      forwardedSinceBoot: () => ranBefore,
    });
    await next.start();
    assert.equal((await next.connections())?.connections, ranBefore ? 150 : 0);
    await next.close();
  }
});

const IP = '10.0.0.7' as Ip;
const OWN_MAC = '02:00:00:00:00:01';

/** h2 has the address, and h3 is a member as well. `changes`: the hosts that the kernel's maps get and lose. */
function besideOwner(
  silence?: Pick<MemberFailure, 'why'>,
  options: Partial<KeptConnectionsOptions> = {},
): {
  readonly kept: KeptConnections;
  readonly changes: readonly string[];
} {
  const subnet = { network: '10.0.0.0', length: 24 };
  const failure = silence && { ...silence, lastSeenAt: instant(0), lifetimeEndsAt: instant(10_000) };
  const members = [2, 3].map((index) => ({
    name: `h${index}`,
    meta: { segments: [segmentAt(`10.0.0.${index}`)] },
    failure,
  }));
  const election = buildElection({ members, claims: [claimOf(IP, 'h2')] });
  const nic = { ifIndex: 2, name: 'eth0', mac: OWN_MAC, up: true, subnets: [subnet] };
  const host = {
    ...EMPTY_HOST,
    nics: [nic],
    selected: { v4: new Set([2]), v6: new Set() },
  } as unknown as HostView;
  const changes: string[] = [];
  const kept = keptWith({
    election: () => election,
    host: () => host,
    driver: {
      ...DRIVER,
      change: async (removed, added) => {
        changes.push(...removed.map((each) => `- ${each.host}`), ...added.map((each) => `+ ${each.host}`));
        return undefined;
      },
    },
    ...options,
  });
  return { kept, changes };
}

test('if a VIP moves while lbd prepares its rules, lbd removes only elements that the kernel has', async () => {
  const { kept, changes } = besideOwner();
  await kept.start();
  setImmediate(() =>
    kept.recordMoves([{ ip: IP, from: 'h2' as MemberName, to: 'h3' as MemberName } as Move]),
  );
  await kept.connections();
  await kept.close();
  assert.deepEqual(changes, ['+ 10.0.0.3', '+ 10.0.0.2', '+ 10.0.0.3'], 'last-host, and the history');
});

/** This host has got the VIP from h2, which had it from h3. Probes of h2 have gone unanswered for 0.7 s. */
async function afterFailover(t: TestContext, h2: Partial<MemberFields> = {}, config = CONFIG) {
  const members = [
    { name: 'h2', ...h2, meta: { segments: [segmentAt('10.0.0.2')], ...h2.meta } },
    { name: 'h3', meta: { segments: [segmentAt('10.0.0.3')] } },
  ];
  const election = buildElection({ members, claims: [claimOf(IP, 'h1')] });
  const world = { nowMs: 0, isBack: false };
  const table = new Map<string, MapElement>();
  const { kept } = besideOwner(undefined, {
    config,
    election: () => election,
    now: () => instant(world.nowMs),
    hosts: { watch: () => {}, isReachable: (host) => world.isBack || host !== '10.0.0.2' },
    unansweredMs: () => 700,
    driver: {
      ...DRIVER,
      change: async (removed, added) => {
        for (const { map } of removed) table.delete(map);
        for (const element of added) table.set(element.map, element);
        return undefined;
      },
    },
  });
  kept.recordMoves([{ ip: IP, from: 'h3', to: 'h2' } as Move]);
  await kept.start();
  t.after(() => kept.close());
  /** Resolves with the next hop, and the delay of resets. */
  return async (changes: Partial<typeof world> = {}) => {
    Object.assign(world, changes);
    await kept.connections();
    return [table.get('last-host')?.host, table.get('awaited-host')?.timeoutMs];
  };
}

test('resets wait until a previous owner has been unreachable for 5 s, in each outage', async (t) => {
  const sync = await afterFailover(t);
  assert.deepEqual(await sync(), ['10.0.0.3', 4_300]);
  assert.deepEqual(await sync({ nowMs: 2_000, isBack: true }), ['10.0.0.2', undefined]);
  assert.deepEqual(await sync({ nowMs: 10_000, isBack: false }), ['10.0.0.3', 4_300]);
  assert.deepEqual(await sync({ nowMs: 14_299 }), ['10.0.0.3', 4_300]);
  assert.deepEqual(await sync({ nowMs: 14_300 }), ['10.0.0.3', undefined]);
});

for (const [when, h2, config] of [
  ['after a shutdown', { state: 'left' }, CONFIG],
  ['after a reboot', { meta: { isBooting: true } }, CONFIG],
  ['with delay_resets = false', {}, { ...CONFIG, local: { ...CONFIG.local, delayResets: false } }],
  ['with reset_early', {}, { ...CONFIG, deadNodes: { enabled: true, resetEarly: true } }],
] as const)
  test(`resets do not wait ${when}`, async (t) => {
    const sync = await afterFailover(t, h2, config);
    assert.deepEqual(await sync(), ['10.0.0.3', undefined]);
  });

test("a previous owner that this NIC's packets do not reach is skipped without a delay", async (t) => {
  const filtering = (mac: string) => ({ meta: { facts: factsOf({ filteredSenders: [`${mac} v4`] }) } });
  const behindFilter = await afterFailover(t, filtering(OWN_MAC));
  assert.deepEqual(await behindFilter({ isBack: true }), ['10.0.0.3', undefined]);
  const ofAnotherHost = await afterFailover(t, filtering('02:00:00:00:00:03'));
  assert.deepEqual(await ofAnotherHost({ isBack: true }), ['10.0.0.2', undefined]);
});

test('resets do not wait for a host that died before this host began to probe it', async (t) => {
  const sync = await afterFailover(t, { state: 'dead' });
  assert.deepEqual(await sync({ nowMs: 60_000 }), ['10.0.0.3', undefined]);
});

/** A host with a VIP network on a NIC without an address. h2 owns a VIP there, and one in their subnet. */
function withVipNetwork(setStaticNeighbours: KeptConnectionsOptions['setStaticNeighbours']) {
  const [subnet, dmz] = [
    { network: '10.0.0.0' as Ip, length: 24 },
    { network: '203.0.113.0' as Ip, length: 27 },
  ];
  const eth0 = { ifIndex: 2, name: 'eth0', up: true, subnets: [subnet] };
  const eth1 = { ifIndex: 3, name: 'eth1', up: true, subnets: [] };
  const host = {
    ...EMPTY_HOST,
    nics: [eth0, eth1],
    selected: { v4: new Set([2, 3]), v6: new Set() },
    vipNetworks: [{ name: 'dmz', family: 'v4', subnet: dmz, ranges: [prefixRange(dmz)], nic: eth1 }],
  } as unknown as HostView;
  const election = buildElection({ claims: [IP, '203.0.113.2'].map((ip) => claimOf(ip, 'h2')) });
  const setMac = (mac: string) => {
    const networks = [{ id: networkIdOf('v4 dmz'), mac: mac as Mac, state: 'gateway' }] as const;
    learn(election, { members: [{ name: 'h2', meta: { segments: [segmentAt('10.0.0.2')], networks } }] });
  };
  setMac('02:00:0a:0b:0c:0d');
  const hops = new Set<string | undefined>();
  const kept = keptWith({
    election: () => election,
    host: () => host,
    setStaticNeighbours,
    driver: {
      ...DRIVER,
      change: async (removed, added) => {
        for (const each of removed) hops.delete(each.host);
        for (const each of added) hops.add(each.host);
        return undefined;
      },
    },
  });
  return { kept, hops, setMac };
}

test("the next hop on a VIP network follows the owner's MAC", async (t) => {
  const { kept, hops, setMac } = withVipNetwork(async () => ({ ok: true, value: 0 }));
  await kept.start();
  t.after(() => kept.close());
  await kept.connections();
  assert.deepEqual([...hops], ['10.0.0.2', '242.11.12.13']);
  setMac('02:00:0a:0b:0c:0e');
  await kept.connections();
  assert.deepEqual([...hops], ['10.0.0.2', '242.11.12.14']);
});

test('a rejected static neighbour stops forwarding only to static neighbours, until a retry succeeds', async () => {
  let isRejected = true;
  const { kept, hops } = withVipNetwork(async () =>
    isRejected ? { ok: false, error: 'ENOBUFS' } : { ok: true, value: 0 },
  );
  await kept.start();
  try {
    for (isRejected of [true, false, true]) {
      kept.kernelChanged({ links: { present: [{ index: 3 }] }, addresses: { gone: [] } } as never);
      await kept.connections();
      assert.deepEqual([...hops], isRejected ? ['10.0.0.2'] : ['10.0.0.2', '242.11.12.13']);
      assert.equal(/ENOBUFS/.test(JSON.stringify(kept.problems())), isRejected);
      assert.ok(kept.problems().every(({ code }) => code !== 'connections-not-kept'));
    }
  } finally {
    await kept.close();
  }
});

test('a host gossips that its rules are new until it owns a VIP, and warns before it removes rules that others need', async () => {
  const stopAfter = async (owners: readonly string[], elements: readonly MapElement[] = []) => {
    const steps: unknown[] = [];
    const members = [2, 3].map((at) => ({ name: `h${at}`, meta: { segments: [segmentAt(`10.0.0.${at}`)] } }));
    const election = buildElection({ members });
    const { kept } = besideOwner(undefined, {
      election: () => election,
      driver: { ...DRIVER, elements: async () => elements.map((each) => ({ ...each, packets: 0 })) },
      gossipMeta: () => void steps.push(kept.facts.previousOwnerRules),
      sleep: async () => void steps.push('wait'),
    });
    await kept.start();
    for (const [index, owner] of owners.entries()) {
      await kept.connections();
      learn(election, { claims: [claimOf(IP, owner, index + 1)] });
    }
    await kept.leave();
    await kept.close();
    return steps;
  };
  assert.deepEqual(await stopAfter(['h2', 'h3']), ['new']);
  assert.deepEqual(await stopAfter(['h1', 'h2']), ['new', undefined]);
  assert.deepEqual(await stopAfter(['h2', 'h1', 'h3']), [
    'new',
    undefined,
    'leaving',
    'wait',
    'ended',
    'wait',
  ]);
  const inherited = { map: 'last-host', ip: IP, ifIndex: 2, host: '10.0.0.2' } as MapElement;
  assert.deepEqual(await stopAfter(['h2'], [inherited]), []);
});

test('the rules for a silent owner exist before its VIP fails over', async () => {
  const { kept, changes } = besideOwner({ why: 'silent' });
  await kept.start();
  await kept.connections();
  assert.deepEqual(changes, ['+ 10.0.0.2']);
  await kept.close();
});

test('with Cilium or Calico instead of kube-proxy, the count is unknown, and a move resets connections', async () => {
  let proxy: EbpfProxy | undefined;
  const election = buildElection({ claims: [claimOf(IP, 'h1')] });
  const kept = keptWith({
    election: () => election,
    ebpfProxy: () => proxy,
  });
  proxy = 'cilium';
  assert.equal(kept.resetReason, undefined, 'no other host can take an address');
  learn(election, { members: [{ name: 'h2' }] });
  assert.match(kept.resetReason ?? '', /^connections are reset when a layer 2 VIP moves: Cilium /);
  assert.equal(await kept.connections(), undefined);
  proxy = undefined;
  assert.equal(kept.resetReason, undefined);
  assert.equal((await kept.connections())?.connections, 0);
  kept.reconfigure({ ...CONFIG, local: { ...CONFIG.local, keepConnections: false } });
  assert.match(kept.resetReason ?? '', /keep_connections is false$/);
  await kept.close();
});

test('beside Cilium, drain and explain follow the gates of the hosts that a VIP can move to', async () => {
  const beside = (gates: Record<string, boolean>, gate = buildGate()) => {
    const members = Object.entries(gates).map(([name, hasEbpfGate]) => ({
      name,
      meta: { facts: { hasCiliumProxy: true, hasEbpfGate } },
    }));
    const election = buildElection({ members, claims: [claimOf(IP, 'h1')] });
    return keptWith({ election: () => election, ebpfProxy: () => 'cilium', gate });
  };
  assert.equal(beside({ h2: true, h3: true }).resetReason, undefined, 'the previous owner needs no gate');
  assert.equal(beside({}).explain(IP, 'h1').onMove, undefined, 'no other host');
  assert.equal(
    beside({ h2: true }).explain('198.51.100.1' as Ip, undefined).onMove,
    undefined,
    'a routed VIP',
  );
  const mixed = beside({ h2: true, h3: false }, buildGate({ isInUse: true, isActive: true }));
  assert.match(mixed.resetReason ?? '', /not in effect on h3$/);
  assert.equal(await mixed.connections(), undefined);
  assert.deepEqual(
    ['h2', 'h3'].map((owner) => mixed.explain(IP, owner).onMove?.keepsConnections),
    [false, true],
  );
  assert.match(
    beside({ h2: false }, buildGate({ whyUnavailable: 'XDP' })).resetReason ?? '',
    /unavailable: XDP$/,
  );
  for (const exemption of ['maglev', 'too-large'] as const) {
    const { onMove } = beside({ h2: true }, buildGate({ exemptionOf: () => exemption })).explain(IP, 'h1');
    assert.equal(onMove?.keepsConnections, exemption === 'maglev');
  }
});

test('beside Cilium, explain names the previous owner only if the gate forwards to it', (t) => {
  const gate = buildGate();
  const kept = keptWith({ ebpfProxy: () => 'cilium', gate });
  t.mock.method(kept, 'formerHostOf', () => 'h2');
  assert.equal(kept.explain(IP, 'h1').formerHost, undefined);
  gate.isInUse = true;
  assert.equal(kept.explain(IP, 'h1').formerHost, 'h2');
});

test('keep_connections = false stays in effect while spread forwards to other hosts', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const config = { ...CONFIG, local: { ...CONFIG.local, keepConnections: false } };
  const testFirewall = t.mock.fn(async () => 'passed' as const);
  const { kept, changes } = besideOwner(undefined, { config, testFirewall });
  await kept.start();
  kept.isSpreading = true;
  kept.schedule();
  for (let second = 0; second < 130; second++) {
    t.mock.timers.tick(1_010);
    for (let count = 0; count < 10; count++) await turn();
  }
  await kept.close();
  assert.deepEqual(changes, []);
  assert.equal(testFirewall.mock.callCount(), 0);
});

/** Each clock reading advances a minute and lies far in the past, so the next test is due at once. */
function hurriedClock(): KeptConnectionsOptions['now'] {
  let now = -1e12;
  return () => {
    now += 60_000;
    return instant(now);
  };
}

test('a firewall that drops forwarded packets removes the rules and is reported, until a test passes', async () => {
  let outcome: 'passed' | 'dropped' | 'unknown' = 'dropped';
  const tried: unknown[] = [];
  const { kept, changes } = besideOwner(undefined, {
    now: hurriedClock(),
    testFirewall: async (trial) => {
      tried.push(trial);
      return outcome;
    },
  });
  const untilChanges = (count: number) => waitFor(() => changes.length === count, { describe: 'the rules' });
  try {
    await kept.start();
    kept.schedule();
    await untilChanges(2);
    assert.deepEqual(changes, ['+ 10.0.0.2', '- 10.0.0.2']);
    assert.deepEqual(tried[0], { vip: IP, host: '10.0.0.2', port: 9, nic: 'eth0' });
    const [problem] = kept.problems();
    assert.match(
      problem?.text ?? '',
      /^connections are reset .* firewall .* on eth0; accept "ct state untracked"/,
    );
    assert.equal(problem?.remedy, 'nft insert rule inet filter output ct state untracked accept');
    assert.equal(kept.resetReason, problem?.text);
    assert.equal(await kept.connections(), undefined);

    outcome = 'unknown';
    const before = tried.length;
    await waitFor(() => tried.length > before + 3, { describe: 'trials without a result' });
    assert.equal(changes.length, 2);

    outcome = 'passed';
    await untilChanges(3);
    assert.deepEqual([changes[2], kept.problems(), kept.resetReason], ['+ 10.0.0.2', [], undefined]);
  } finally {
    await kept.close();
  }
});

test('a plan causes a sync only if an input has changed, or if there are previous owners', async (t) => {
  const ip = '10.0.0.7' as Ip;
  const members = [{ name: 'h2', meta: { segments: [segmentAt('10.0.0.2')] } }];
  const election = buildElection({ members });
  const gate = buildGate();
  const world = { host: EMPTY_HOST, routes: [], proxy: undefined as EbpfProxy | undefined };
  const kept = keptWith({
    election: () => election,
    host: () => world.host,
    observed: () => world,
    ebpfProxy: () => world.proxy,
    gate,
  });
  t.after(() => kept.close());
  await kept.start();
  const syncs = t.mock.method(KernelQueue.prototype, 'schedule', () => {});
  /** The syncs that a plan requests before and after the next one. */
  const requests = async () => {
    const requestsOfPlan = () => {
      syncs.mock.resetCalls();
      kept.apply();
      return syncs.mock.callCount();
    };
    const before = requestsOfPlan();
    await kept.leave();
    return [before, requestsOfPlan()];
  };
  assert.deepEqual(await requests(), [1, 0]);
  const changes = {
    claims: () => learn(election, { claims: [claimOf(ip, 'h2')] }),
    members: () => learn(election, { members: [{ name: 'h3' }] }),
    host: () => Object.assign(world, { host: { ...EMPTY_HOST } }),
    routes: () => Object.assign(world, { routes: [] }),
    proxy: () => Object.assign(world, { proxy: 'cilium' }),
    gate: () => Object.assign(gate, { isInUse: true }),
    spreading: () => Object.assign(kept, { isSpreading: true }),
  };
  for (const [input, change] of Object.entries(changes)) {
    change();
    assert.deepEqual(await requests(), [1, 0], input);
  }
  const nic = { ifIndex: 2, name: 'eth0', up: true, subnets: [segmentAt('10.0.0.1').subnet] };
  Object.assign(world, {
    host: { ...EMPTY_HOST, nics: [nic], selected: { v4: new Set([2]), v6: new Set() } },
  });
  learn(election, { claims: [claimOf(ip, 'h1', 2)] });
  assert.deepEqual(await requests(), [1, 1]);
  assert.equal(kept.formerHostOf(ip), 'h2');
});
