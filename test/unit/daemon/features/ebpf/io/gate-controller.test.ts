import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import {
  GateController,
  type GateControllerOptions,
  MAX_FAILURES,
  RETRY_AFTER_MS,
} from '../../../../../../src/daemon/features/ebpf/io/gate-controller.ts';
import type { HelperReport, HelperRequest } from '../../../../../../src/daemon/features/ebpf/protocol.ts';
import type { MemberName } from '../../../../../../src/election/types.ts';
import { SILENT_LOGGER } from '../../../../../../src/lib/log/logger.ts';
import { instant } from '../../../../../../src/lib/time.ts';
import { DEFAULT_AGENT_SETTINGS } from '../../../../../support/stand-ins/cilium-agent.ts';
import { buildConfig } from '../../../../builders/config.ts';
import { buildElection, claimOf } from '../../../../builders/election.ts';
import { buildVipPlan } from '../../../../builders/vip-plan.ts';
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
  isEnabled: true,
  isNode: true,
  links: LINKS,
  hasShelf: false,
  nics: [] as readonly number[],
  dependent: 0,
  report: { agent: DEFAULT_AGENT_SETTINGS } as Partial<HelperReport>,
  /** How many of the next requests fail. */
  failures: 0,
  guardError: undefined as string | undefined,
  nowMs: 0,
  requestMs: 0,
};

/** A controller whose helper answers from `world`. `change()` edits that, and lets a poll pass. */
async function running(t: TestContext, start: Partial<typeof START> = {}) {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const world = { ...START, ...start };
  t.mock.method(performance, 'now', () => world.nowMs);
  const requests: HelperRequest[] = [];
  const election = buildElection({ claims: [claimOf(VIP, 'h1')] });
  const [on, off] = [buildConfig({ ebpf: { enabled: true } }), buildConfig()];
  const gate = new GateController({
    currentConfig: () => (world.isEnabled ? on : off),
    election: () => election,
    isHeld: () => true,
    isNode: () => world.isNode,
    lacksKubeProxy: () => true,
    logger: SILENT_LOGGER,
    now: () => instant(world.nowMs),
    observed: (() => world) as unknown as GateControllerOptions['observed'],
    services: () => new Map([[WEB.key, WEB]]),
    guardTables: {
      hasEarlierTables: false,
      change: async () => world.guardError,
      remove: async () => {},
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
    if ('isEnabled' in changes) gate.reconfigure();
    for (let count = 0; count < 50; count++) {
      t.mock.timers.tick(200);
      await turn();
    }
  };
  gate.start();
  gate.apply(buildVipPlan({ addresses: [{ ip: VIP, services: [WEB.key] }] }));
  await change();
  return { gate, world, requests, change, codes: () => gate.problems().map(({ code }) => code) };
}

test('without the key, the helper is never started', async (t) => {
  const { gate, requests, change } = await running(t, { isEnabled: false });
  await change({ isEnabled: false });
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

for (const [name, start, reason] of [
  ['without Cilium', { links: LINKS.slice(0, 1) }, /Cilium does not run/],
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
  ['without the guard tables', { guardError: 'ENOENT' }, /nftables rules \(ENOENT\)/],
  ['without a helper', { failures: 99 }, /no helper/],
] satisfies [string, Partial<typeof START>, RegExp][])
  test(`${name}, nothing is attached and status says why`, async (t) => {
    const { gate, world, codes, change } = await running(t, start);
    assert.deepEqual([world.nics, codes(), gate.isForwarding], [[], ['ebpf-unavailable'], false]);
    assert.match(gate.whyUnavailable ?? '', reason);
    await change({ isEnabled: false });
    assert.deepEqual([gate.status, world.hasShelf], [undefined, false]);
  });

test("a host that is not a node may share the nodes' key", async (t) => {
  const { codes, requests } = await running(t, { links: [], isNode: false });
  assert.deepEqual([codes(), requests], [[], []]);
});

for (const isRestart of [false, true])
  test(`turned off by a ${isRestart ? 'restart' : 'reload'}, the gate stays until no connection depends on it`, async (t) => {
    const inherited = { isEnabled: false, hasShelf: true, nics: [2], dependent: 1 };
    const { gate, world, requests, change } = await running(t, isRestart ? inherited : {});
    await gate.setRedirects([{ vip: VIP, port: 80 }]);
    await gate.countConnections(new Set());
    await change({ isEnabled: false, dependent: 1 });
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

test('the gate is attached once the kernel accepts the guard tables', async (t) => {
  const { gate, codes, change } = await running(t, { guardError: 'ENOMEM' });
  await change({ guardError: undefined });
  assert.deepEqual([gate.status?.state, codes()], ['attached', []]);
});

for (const isEnabled of [true, false])
  test(`exemptionOf() ${isEnabled ? 'reads each plan only once' : 'reads no plan without the key'}`, async (t) => {
    const agent = { ...DEFAULT_AGENT_SETTINGS, usesDsr: true, usesMaglev: true };
    const { gate } = await running(t, { isEnabled, report: { agent } });
    assert.equal(gate.exemptionOf(VIP), isEnabled ? 'maglev' : undefined);
    const plan = buildVipPlan({ addresses: [{ ip: VIP, services: [] }] });
    gate.apply(plan);
    const reads = t.mock.property(plan, 'addresses').mock;
    for (let count = 0; count < 3; count++) assert.equal(gate.exemptionOf(VIP), undefined);
    assert.equal(reads.accessCount(), isEnabled ? 1 : 0);
  });
