import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import type { MemberName } from '../../../../../src/election/types.ts';
import {
  GateController,
  type GateControllerOptions,
  MAX_FAILURES,
  RETRY_AFTER_MS,
} from '../../../../../src/features/ebpf/io/gate-controller.ts';
import type { HelperReport, HelperRequest } from '../../../../../src/features/ebpf/protocol.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { DEFAULT_AGENT_SETTINGS } from '../../../../support/stand-ins/cilium-agent.ts';
import { buildConfig } from '../../../builders/config.ts';
import { buildElection, claimOf } from '../../../builders/election.ts';
import { buildVipPlan } from '../../../builders/vip-plan.ts';
import { service, VIP } from '../../dead-nodes/cluster-view.ts';

const WEB = service('web');
const LINKS = [
  { index: 2, name: 'eth0', type: 1 },
  { index: 3, name: 'eth1', type: 1 },
  { index: 4, name: 'bond-port', type: 1, master: 3 },
  { index: 5, name: 'wg0', type: 65_534 },
  { index: 6, name: 'cilium_host', type: 1 },
];
const START = {
  enabled: true as boolean | 'auto',
  isNode: true,
  links: LINKS,
  hasShelf: false,
  nics: [] as readonly number[],
  dependent: 0,
  report: { agent: DEFAULT_AGENT_SETTINGS } as Partial<HelperReport>,
  /** How many of the next requests fail. */
  failures: 0,
  hasGuard: false,
  guardError: undefined as string | undefined,
  nowMs: 0,
  requestMs: 0,
};

type Obstacle = [name: string, start: Partial<typeof START>, reason: RegExp];

function withFirewall(hasHostFirewall: boolean | 'unknown'): Partial<typeof START> {
  return { report: { agent: { ...DEFAULT_AGENT_SETTINGS, hasHostFirewall } } };
}

/** A controller whose helper answers from `world`. `change()` edits that, and lets a poll pass. */
async function running(t: TestContext, start: Partial<typeof START> = {}) {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const world = { ...START, ...start };
  t.mock.method(performance, 'now', () => world.nowMs);
  const requests: HelperRequest[] = [];
  const election = buildElection({ claims: [claimOf(VIP, 'h1')] });
  const config = buildConfig();
  const warn = t.mock.fn();
  const gate = new GateController({
    currentConfig: () => ({ ...config, ebpf: { enabled: world.enabled } }),
    election: () => election,
    isHeld: () => true,
    isNode: () => world.isNode,
    lacksKubeProxy: () => true,
    logger: { ...SILENT_LOGGER, warn },
    now: () => instant(world.nowMs),
    observed: (() => world) as unknown as GateControllerOptions['observed'],
    services: () => new Map([[WEB.key, WEB]]),
    guardTables: {
      get hasEarlierTables() {
        return world.hasGuard;
      },
      async change() {
        world.hasGuard = world.guardError === undefined;
        return world.guardError;
      },
      remove: async () => void Object.assign(world, { hasGuard: false }),
      close: async () => {},
    },
    helper: {
      get hasShelf() {
        return world.hasShelf;
      },
      async request(request) {
        requests.push(request);
        world.nowMs += world.requestMs;
        if (world.failures-- > 0) throw new Error('no helper');
        Object.assign(world, { hasShelf: true, nics: request.nics ?? world.nics });
        if (world.report.error !== undefined) world.nics = [];
        return {
          nics: world.nics,
          counts: request.count && { served: 7, dependent: world.dependent },
          ...world.report,
        };
      },
      disconnect: () => {},
      release: () => void Object.assign(world, { hasShelf: false, nics: [] }),
    },
  });
  t.after(() => gate.close());
  const change = async (changes: Partial<typeof START> = {}) => {
    Object.assign(world, changes);
    if ('enabled' in changes) gate.reconfigure();
    for (let count = 0; count < 50; count++) {
      t.mock.timers.tick(200);
      await turn();
    }
  };
  const isForwardingAtStart = gate.isForwarding;
  gate.start();
  gate.apply(buildVipPlan({ addresses: [{ ip: VIP, services: [WEB.key] }] }));
  await change();
  const codes = () => gate.problems().map(({ code }) => code);
  return { gate, world, requests, change, codes, warnings: warn.mock, isForwardingAtStart };
}

test('with enabled = false, the helper is never started', async (t) => {
  const { gate, requests, change } = await running(t, { enabled: false });
  await change({ enabled: false });
  await gate.setRedirects([]);
  assert.deepEqual([requests, gate.status, gate.isInUse], [[], undefined, false]);
});

test("the gate follows Cilium's Ethernet devices, and has the ports when it is first attached", async (t) => {
  const { gate, requests, change } = await running(t);
  assert.deepEqual(gate.status, { state: 'attached', nics: ['eth0'] });
  assert.deepEqual(requests.find(({ nics }) => nics !== undefined)?.tracked?.services, [
    { vip: VIP, ports: [80], sources: undefined, isHeld: true, owner: 'self', arrivedAtS: undefined },
  ]);
  await change({
    report: { agent: { ...DEFAULT_AGENT_SETTINGS, devices: ['eth1', 'bond-port', 'wg0', 'gone'] } },
  });
  assert.deepEqual(gate.status, { state: 'attached', nics: ['eth1'] });
  assert.equal(await gate.countConnections(new Set([VIP])), 7);
});

const OBSTACLES = [
  [
    'beside kube-proxy',
    { report: { agent: { ...DEFAULT_AGENT_SETTINGS, replacesKubeProxy: false } } },
    /not needed/,
  ],
  ['with XDP', { report: { agent: { ...DEFAULT_AGENT_SETTINGS, usesXdp: true } } }, /XDP/],
  [
    'without a usable device',
    { report: { agent: { ...DEFAULT_AGENT_SETTINGS, devices: ['wg0'] } } },
    /Ethernet/,
  ],
  ['before the agent answers', { report: { error: 'still starting' } }, /still starting/],
  ['on an old kernel', { report: { ...START.report, error: 'it needs Linux 6.6' } }, /Linux 6/],
  ['without a helper', { failures: 99 }, /no helper/],
] satisfies Obstacle[];

for (const [name, start, reason] of [
  ...OBSTACLES,
  ['with the host firewall', withFirewall(true), /would bypass Cilium's host firewall/],
  ['if the agent says nothing about the host firewall', withFirewall('unknown'), /does not say whether/],
] satisfies Obstacle[])
  test(`by default, ${name}, the gate is off with a reason, and without a warning or a table`, async (t) => {
    const { gate, world, codes, warnings } = await running(t, { ...start, enabled: 'auto' });
    assert.deepEqual(
      [gate.status?.state, world.nics, world.hasGuard, gate.isForwarding],
      ['off', [], false, false],
    );
    assert.deepEqual([codes(), warnings.callCount()], [[], 0]);
    assert.match(gate.whyUnavailable ?? '', reason);
  });

test('by default, nothing runs until Cilium is installed, and the gate waits for its agent', async (t) => {
  const { gate, world, requests, change } = await running(t, { enabled: 'auto', links: LINKS.slice(0, 1) });
  assert.deepEqual([requests, gate.status, world.hasGuard], [[], undefined, false]);
  await change({ links: LINKS, report: { error: 'still starting' } });
  assert.equal(gate.status?.state, 'off');
  await change({ report: START.report });
  assert.deepEqual([gate.status?.state, world.hasGuard, gate.isForwarding], ['attached', true, true]);
  await change({ links: LINKS.slice(0, 1) });
  assert.deepEqual([gate.status, world.hasShelf, world.hasGuard], [undefined, false, false]);
});

for (const [name, before, after] of [
  ['the host firewall is turned on', { enabled: 'auto' }, withFirewall(true)],
  ['enabled = true is removed beside the host firewall', withFirewall(true), { enabled: 'auto' }],
] satisfies [string, Partial<typeof START>, Partial<typeof START>][])
  test(`when ${name}, the gate takes no further connection, and leaves after the last one`, async (t) => {
    const { gate, world, requests, change, codes } = await running(t, before);
    const isClosed = () => requests.at(-1)?.tracked?.services[0]?.isClosed;
    await gate.setRedirects([{ vip: VIP, port: 80 }]);
    assert.deepEqual([gate.status?.state, isClosed()], ['attached', undefined]);
    await change({ ...after, dependent: 1 });
    assert.deepEqual([gate.status?.state, gate.isForwarding, codes()], ['detaching', false, []]);
    assert.deepEqual([isClosed(), requests.at(-1)?.redirects], [true, []]);
    assert.match(gate.whyUnavailable ?? '', /host firewall/);
    await change({ dependent: 0 });
    assert.deepEqual([gate.status?.state, world.nics, world.hasGuard], ['off', [], false]);
    await change(withFirewall(false));
    assert.deepEqual(
      [gate.status?.state, requests.at(-1)?.tracked?.services.length, isClosed()],
      ['attached', 1, undefined],
    );
  });

for (const hasGuard of [true, false])
  test(`until the helper answers, a restarted lbd gossips ${hasGuard ? 'the' : 'no'} gate if it had ${hasGuard ? 'one' : 'none'}`, async (t) => {
    const inherited = { hasShelf: true, hasGuard, nics: hasGuard ? [2] : [], report: {} };
    const { isForwardingAtStart } = await running(t, { ...inherited, enabled: 'auto' });
    assert.equal(isForwardingAtStart, hasGuard);
  });

test("the agent's word shows that Cilium handles Services, even while the gate is off", async (t) => {
  const { gate, change } = await running(t, { ...withFirewall(true), enabled: 'auto' });
  assert.equal(gate.isProxyReplaced, true);
  await change({ report: { agent: { ...DEFAULT_AGENT_SETTINGS, replacesKubeProxy: false } } });
  assert.equal(gate.isProxyReplaced, false);
});

for (const [name, start, reason] of [
  ...OBSTACLES,
  ['without Cilium', { links: LINKS.slice(0, 1) }, /Cilium does not run/],
] satisfies Obstacle[])
  test(`with enabled = true, ${name}, nothing is attached and status warns`, async (t) => {
    const { gate, world, codes, change } = await running(t, start);
    assert.deepEqual([world.nics, codes(), gate.isForwarding], [[], ['ebpf-unavailable'], false]);
    assert.match(gate.whyUnavailable ?? '', reason);
    await change({ enabled: false });
    assert.deepEqual([gate.status, world.hasShelf], [undefined, false]);
  });

test("a host that is not a node may share the nodes' key", async (t) => {
  const { codes, requests } = await running(t, { links: [], isNode: false });
  assert.deepEqual([codes(), requests], [[], []]);
});

for (const isRestart of [false, true])
  test(`turned off by a ${isRestart ? 'restart' : 'reload'}, the gate stays until no connection depends on it`, async (t) => {
    const inherited = { enabled: false, hasShelf: true, nics: [2], dependent: 1 };
    const { gate, world, requests, change } = await running(t, isRestart ? inherited : {});
    await gate.setRedirects([{ vip: VIP, port: 80 }]);
    await gate.countConnections(new Set());
    await change({ enabled: false, dependent: 1 });
    assert.deepEqual(gate.status, { state: 'detaching', nics: ['eth0'] });
    assert.deepEqual([gate.isInUse, gate.isForwarding, requests.at(-1)?.redirects], [true, false, []]);
    await change({ dependent: 0 });
    assert.deepEqual([gate.status, world.hasShelf], [undefined, false]);
  });

test('a crash of the helper changes nothing, and a lasting failure is retried slowly', async (t) => {
  const { gate, world, change } = await running(t);
  const listener = t.mock.fn();
  gate.onChange(listener);
  await change({ failures: MAX_FAILURES - 1 });
  assert.equal(listener.mock.callCount(), 0);
  await change({ failures: MAX_FAILURES });
  assert.deepEqual([gate.status?.state, world.nics], ['unavailable', [2]]);
  await change({ nowMs: RETRY_AFTER_MS });
  assert.equal(gate.status?.state, 'attached');
});

test('a gate that is turned off carries the ring while it is needed, and stays until that is closed', async (t) => {
  const { gate, world, change } = await running(t, { dependent: 1 });
  await gate.setRing('v4', { ports: [{ ip: VIP, port: 80 }], nics: [{ ifIndex: 2, isDelayed: false }] });
  await change({ enabled: false });
  assert.equal(gate.carriesRing, true);
  await change({ dependent: 0 });
  assert.deepEqual([gate.carriesRing, world.nics], [false, [2]]);
  await gate.setRing('v4', { ports: [], nics: [] });
  assert.deepEqual(world.nics, []);
});

test('without its helper, the gate still carries the ring, but nothing is known of the agent or the clients', async (t) => {
  const sightings = [{ ip: VIP, port: 80, ageMs: 0, attempts: 1 }];
  const lastQuery = { isAnswered: false, answeredAtS: 7 };
  const { gate, change } = await running(t, { report: { ...START.report, lastQuery, sightings } });
  const known = async () => [
    gate.carriesRing,
    gate.agentHealth,
    await gate.sightings({ kind: 'unanswered' }),
  ];
  assert.deepEqual(await known(), [true, { kind: 'silent', answeredAt: 7_000 }, sightings]);
  await change({ report: { ...START.report, lastQuery: { isAnswered: false, answeredAtS: 0 } } });
  assert.deepEqual(gate.agentHealth, { kind: 'silent', answeredAt: 7_000 }, 'with a new helper');
  await change({ failures: MAX_FAILURES });
  assert.deepEqual(await known(), [true, { kind: 'unknown' }, []]);
});

test('a full map is reported in status, in explain and to the other hosts', async (t) => {
  const { gate, codes } = await running(t, { report: { ...START.report, hasOverflowed: true } });
  assert.deepEqual([codes(), gate.isForwarding], [['ebpf-limited'], false]);
  assert.match(gate.whyNotRedirected(WEB) ?? '', /full/);
});

test('status names a VIP without credit until it recovers, and moves still keep connections', async (t) => {
  const { gate, codes, change } = await running(t, {
    report: { ...START.report, unansweredVips: [VIP, VIP] },
  });
  assert.deepEqual([codes(), gate.isForwarding], [['ebpf-limited'], true]);
  assert.match(JSON.stringify(gate.problems()), new RegExp(`paused for ${VIP}, because`));
  await change({ report: START.report });
  assert.deepEqual(codes(), []);
});

test('close() ends the redirects, and leaves the gate for the next process', async (t) => {
  const { gate, world, requests } = await running(t);
  await gate.setRedirects([{ vip: VIP, port: 80 }]);
  assert.equal(requests.at(-1)?.redirects?.length, 1);
  await gate.close();
  assert.deepEqual([requests.at(-1)?.redirects, world.nics], [[], [2]]);
});

test('a VIP that has left and returned between two updates is reported as arrived', async (t) => {
  const { gate, requests, change } = await running(t, { nowMs: 7_000 });
  const [h1, h2] = ['h1' as MemberName, 'h2' as MemberName];
  gate.recordMoves([
    { ip: VIP, from: h1, to: h2 },
    { ip: VIP, from: h2, to: h1 },
  ]);
  await change();
  assert.equal(requests.at(-1)?.tracked?.services[0]?.arrivedAtS, 7);
});

test('a slow start of the helper does not delay later changes of the ports', async (t) => {
  const { gate, requests, change } = await running(t, { requestMs: 9_000 });
  gate.apply(buildVipPlan());
  await change();
  assert.deepEqual(requests.at(-1)?.tracked?.services, []);
});

test('the gate is active only once the kernel accepts the guard tables', async (t) => {
  const { gate, codes, change } = await running(t, { guardError: 'ENOMEM' });
  assert.deepEqual([gate.isActive, codes()], [false, ['ebpf-unavailable']]);
  assert.match(gate.whyUnavailable ?? '', /nftables rules \(ENOMEM\)/);
  await change({ guardError: undefined });
  assert.deepEqual([gate.status?.state, codes()], ['attached', []]);
});

for (const isEnabled of [true, false])
  test(`exemptionOf() ${isEnabled ? 'reads each plan only once' : 'reads no plan with enabled = false'}`, async (t) => {
    const agent = { ...DEFAULT_AGENT_SETTINGS, usesDsr: true, usesMaglev: true };
    const { gate } = await running(t, { enabled: isEnabled, report: { agent } });
    assert.equal(gate.exemptionOf(VIP), isEnabled ? 'maglev' : undefined);
    const plan = buildVipPlan({ addresses: [{ ip: VIP, services: [] }] });
    gate.apply(plan);
    const reads = t.mock.property(plan, 'addresses').mock;
    for (let count = 0; count < 3; count++) assert.equal(gate.exemptionOf(VIP), undefined);
    assert.equal(reads.accessCount(), isEnabled ? 1 : 0);
  });

test('a new VIP has no connections that are older than its ports in the gate, even if the host holds it first', async (t) => {
  const { gate, requests, change } = await running(t);
  const heldAfter = async (...ips: readonly string[]) => {
    const addresses = ips.map((ip) => ({ ip: ip as Ip, services: [WEB.key] }));
    gate.apply(buildVipPlan({ addresses }));
    await change();
    return requests.at(-1)?.tracked?.services.map(({ isHeld }) => isHeld);
  };
  assert.deepEqual(await heldAfter(VIP, '192.0.2.77'), [true, false]);
  assert.deepEqual(await heldAfter(VIP, '192.0.2.77', '192.0.2.78'), [true, true, false]);
});
