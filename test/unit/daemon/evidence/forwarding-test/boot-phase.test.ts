import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { MAX_BOOT_WAIT_MS } from '../../../../../src/daemon/evidence/forwarding-test/boot-phase.ts';
import { ForwardingWatch } from '../../../../../src/daemon/evidence/forwarding-test/forwarding-watch.ts';
import type { ProbeTarget } from '../../../../../src/daemon/evidence/forwarding-test/probe-targets.ts';
import { MAX_PROBES } from '../../../../../src/daemon/evidence/forwarding-test/probes.ts';
import { endpointsByFamily } from '../../../../../src/daemon/evidence/forwarding-test/proxied-endpoints.ts';
import { FORGET_PROXY_MS } from '../../../../../src/daemon/evidence/forwarding-test/proxy-watch.ts';
import type { SavedForwarding } from '../../../../../src/daemon/evidence/forwarding-test/saved-forwarding.ts';
import type { ProxyRules } from '../../../../../src/kube/io/kube-proxy-metrics.ts';
import type { Node, NodeName } from '../../../../../src/kube/types.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { sentenceOf } from '../../../../../src/lib/log/log-sentence.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { instant } from '../../../../../src/lib/time.ts';

function target(kind: ProbeTarget['kind'], ip: string, node = 'far', namespace = 'default'): ProbeTarget {
  return { kind, ip: ip as Ip, port: 80, node: node as NodeName, namespace, isTcp: true, isNeeded: true };
}

const POD = target('pod', '10.244.2.5');
const POD6 = target('pod', 'fd00:244:2::5');
const OTHER_POD = target('pod', '10.244.3.5', 'other');
const NODE_PORT = target('node-port', '192.0.2.1', 'own');
const CILIUM = target('cilium', '192.0.2.2', 'own');
const READY = { ready: true, bootId: 'this' };
const REBOOTED = { boot: 'last', hasProxy: false };

const DEFAULTS = {
  upMs: 10_000,
  rules: 'absent' as ProxyRules,
  node: READY as typeof READY | undefined,
  targets: [] as readonly ProbeTarget[] | undefined,
  accepting: [] as readonly ProbeTarget[],
  /** It accepts every connection, also with a TTL of 1. */
  hasProxyingGateway: false,
};
type Host = typeof DEFAULTS;

function listedAs(targets: readonly ProbeTarget[]) {
  const none = { remotePods: [], sparePods: [], ownPods: [], nodePorts: [], hasOneTenant: true };
  return {
    v4: { ...none, remotePods: targets },
    v6: none,
    cilium: [],
    requested: [],
    endpoints: endpointsByFamily([]),
    selfContainedVips: () => [],
  };
}

async function start(t: TestContext, known: SavedForwarding | undefined, given: Partial<Host> = {}) {
  t.mock.timers.reset();
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const host = { ...DEFAULTS, ...given };
  const seen = { changes: 0, connections: 0, lacksProxy: [] as boolean[], logs: [] as { event: string }[] };
  const log = (fields: object, event: string) => void seen.logs.push({ event, ...fields });
  const watch = new ForwardingWatch({
    boot: 'this',
    now: () => instant(host.upMs),
    queryRules: async () => host.rules,
    node: () => host.node as Node | undefined,
    isNode: () => host.node !== undefined,
    findTargets: async () => ({
      families: new Set(),
      ...(host.targets && { listed: listedAs(host.targets) }),
    }),
    connect: async (ip, _port, ttl) => {
      seen.connections += 1;
      const isAccepted = ttl === undefined && host.accepting.some((each) => each.ip === ip);
      return host.hasProxyingGateway || isAccepted ? 'accepted' : 'failed';
    },
    name: 'own',
    isEnabled: false,
    lacksNode: () => false,
    isApiServerLost: () => assert.fail(),
    members: () => undefined,
    readConntrackUsage: () => undefined,
    isNewFlowRefused: () => assert.fail(),
    seesProxyRules: () => assert.fail(),
    proxyMode: () => assert.fail(),
    routeTo: () => assert.fail(),
    forwardingSysctls: () => assert.fail(),
    queryHealth: () => assert.fail(),
    lastProxySync: () => assert.fail(),
    hasOtherProxy: () => assert.fail(),
    hasOnlyCilium: () => false,
    canKeep: () => assert.fail(),
    logger: { ...SILENT_LOGGER, info: log, warn: log },
    onChange: () => {
      seen.changes += 1;
    },
    onProxyChange: () => seen.lacksProxy.push(watch.lacksProxy),
  });
  t.after(() => watch.close());
  if (known !== undefined) watch.restore(known);
  watch.start();
  await new Promise(setImmediate);
  /** Runs the next round `ms` later. Resolves with what the host waits for then. */
  const after = async (ms: number, change: Partial<Host> = {}) => {
    Object.assign(host, change, { upMs: host.upMs + ms });
    t.mock.timers.tick(1_010);
    await new Promise(setImmediate);
    assert.equal(watch.isBooting, watch.waitsFor !== undefined);
    return watch.waitsFor ?? 'nothing';
  };
  return { watch, seen, after };
}

describe('with nothing to connect to, a host waits for', () => {
  const cases: readonly (readonly [RegExp, string, Partial<Host>, boolean?])[] = [
    [/nothing/, 'when kube-proxy has written its rules', { rules: 'written', node: undefined }],
    [/kube-proxy/, 'until it has written them', { rules: 'unwritten' }],
    [/kube-proxy/, 'that has not started yet', {}, true],
    [/nothing/, 'without a kube-proxy, when the Node is ready in this boot', {}],
    [/Node/, 'while it is as before the boot', { node: { ...READY, bootId: 'last' } }],
    [/Node/, 'while it is not ready', { node: { ...READY, ready: false } }],
  ];
  for (const [expected, when, host, hasProxy = false] of cases)
    test(`${expected.source} ${when}`, async (t) => {
      const { after } = await start(t, { boot: 'last', hasProxy }, host);
      assert.match(await after(60_000), expected);
    });
});

describe('connections', () => {
  test('that fail until the limit count as a failed test, while other hosts may still be booting', async (t) => {
    const { after, watch, seen } = await start(t, REBOOTED, { targets: [POD] });
    const stateAfter = async (ms: number) => [await after(ms), watch.facts.hasFailedBootTest, seen.changes];
    assert.equal(watch.facts.hasFailedBootTest, false);
    assert.deepEqual(await stateAfter(MAX_BOOT_WAIT_MS), ['nothing', true, 1]);
    assert.deepEqual(await stateAfter(MAX_BOOT_WAIT_MS - 1), ['nothing', true, 1]);
    assert.deepEqual(await stateAfter(1), ['nothing', false, 2]);
  });

  test('must reach a pod of each family and a NodePort, whatever the Node says', async (t) => {
    const { after, watch, seen } = await start(t, REBOOTED, { targets: [POD, POD6, NODE_PORT] });
    assert.match(await after(20_000), /IPv4 connection to a pod/);
    assert.equal(watch.problems()[0]?.code, 'host-booting');
    assert.match(await after(20_000, { accepting: [POD] }), /IPv6 connection to a pod/);
    assert.match(await after(20_000, { accepting: [POD6] }), /NodePort/);
    assert.match(await after(40_000), /NodePort/);
    assert.equal(await after(1_000, { accepting: [NODE_PORT], node: { ...READY, ready: false } }), 'nothing');
    assert.deepEqual(seen.logs, [{ event: 'host.forwards', uptimeMs: 111_000 }]);
    assert.deepEqual([seen.changes, watch.problems(), watch.facts.hasFailedBootTest], [1, [], false]);
  });

  test('end the wait in the first round on a host that works, and then stop', async (t) => {
    const targets = [POD, POD6, OTHER_POD, NODE_PORT, CILIUM];
    const { after, watch, seen } = await start(t, REBOOTED, { targets, accepting: targets });
    assert.equal(watch.isBooting, false);
    const { connections } = seen;
    await after(60_000);
    assert.equal(seen.connections, connections);
  });

  test('do not count when the gateway accepts them', async (t) => {
    const { after } = await start(t, REBOOTED, {
      rules: 'written',
      targets: [POD],
      hasProxyingGateway: true,
    });
    assert.match(await after(60_000), /connection to a pod/);
  });

  test('are limited, and the dead pods of one namespace do not displace those of another', async (t) => {
    const dead = Array.from({ length: 1_000 }, (_, index) =>
      target('pod', `10.9.${index >> 8}.${index & 255}`, 'far', 'broken'),
    );
    const { watch, seen } = await start(t, REBOOTED, { targets: [...dead, POD], accepting: [POD] });
    assert.equal(watch.isBooting, false);
    assert.equal(seen.connections, MAX_PROBES + 1);
  });

  const optional: readonly (readonly [RegExp, number, Partial<Host>])[] = [
    [/all other nodes/, 5_000, { targets: [POD, OTHER_POD], accepting: [POD] }],
    [/NodePort/, 10_000, { rules: 'written', targets: [POD, NODE_PORT], accepting: [POD] }],
    [/Cilium/, 30_000, { targets: [NODE_PORT, CILIUM], accepting: [NODE_PORT] }],
    [/API server/, 30_000, { rules: 'written', targets: undefined }],
  ];
  for (const [what, graceMs, host] of optional)
    test(`wait ${graceMs} ms for ${what.source}, without a warning`, async (t) => {
      const { after, watch, seen } = await start(t, REBOOTED, { targets: [POD, NODE_PORT] });
      assert.match(await after(50_000, host), what);
      assert.match(await after(graceMs - 1), what);
      assert.deepEqual(watch.problems(), []);
      assert.equal(await after(1), 'nothing');
      assert.equal(seen.logs.length, 1);
    });

  test("wait for Cilium's health port up to the limit when there is no NodePort", async (t) => {
    const { after } = await start(t, REBOOTED, { targets: [CILIUM] });
    assert.match(await after(60_000), /Cilium/);
    assert.equal(await after(1_000, { accepting: [CILIUM] }), 'nothing');
  });
});

describe('the limit', () => {
  const SLOW = { upMs: 600_000, targets: [POD] };

  test('counts from the first start of lbd in this boot, and logs that nothing is proven', async (t) => {
    const first = await start(t, REBOOTED, SLOW);
    assert.equal(first.watch.isBooting, true);
    first.watch.close();
    const { after, watch, seen } = await start(t, first.watch.savedState(), { ...SLOW, upMs: 700_000 });
    assert.match(await after(MAX_BOOT_WAIT_MS - 100_001), /pod/);
    assert.equal(await after(1), 'nothing');
    const waitedFor = 'an IPv4 connection to a pod on another node';
    assert.deepEqual(seen.logs, [
      { event: 'host.forwarding-unproven', waitedFor },
      { event: 'host.forwards', uptimeMs: 720_000, note: `it gave up waiting for ${waitedFor}` },
    ]);
    assert.deepEqual(watch.savedState(), { boot: 'this', hasProxy: false });
  });

  test('warns on a node that boots without the API server, and does not claim that it can forward', async (t) => {
    const { after, seen } = await start(t, REBOOTED, { rules: 'unwritten', targets: undefined });
    assert.equal(await after(MAX_BOOT_WAIT_MS), 'nothing');
    assert.deepEqual(
      seen.logs.map((line) => sentenceOf(line.event, line)),
      [
        'this host may be unable to forward traffic: it waited two minutes for kube-proxy to write its rules',
        'this host no longer counts as booting, 130000 ms after boot: it gave up waiting for kube-proxy to write its rules',
      ],
    );
  });

  const cases: readonly (readonly [string, SavedForwarding | undefined, number, boolean])[] = [
    ['after a restart or an upgrade of lbd', { boot: 'this', hasProxy: true }, 10_000, false],
    ['without a record on a host that has been up for long', undefined, MAX_BOOT_WAIT_MS, false],
    ['without a record on a host that has just booted', undefined, MAX_BOOT_WAIT_MS - 1, true],
    [
      'after a reboot during the wait',
      { hasProxy: false, waiting: { boot: 'last', sinceMs: 0 } },
      600_000,
      true,
    ],
  ];
  for (const [when, known, upMs, isBooting] of cases)
    test(`${isBooting ? 'applies' : 'does not apply'} ${when}`, async (t) => {
      const { watch } = await start(t, known, { upMs, targets: [POD] });
      assert.equal(watch.isBooting, isBooting);
    });

  test('counts from the boot on a host that is not a node', async (t) => {
    const { after, seen } = await start(t, REBOOTED, { upMs: MAX_BOOT_WAIT_MS - 1, node: undefined });
    assert.match(await after(0), /Node/);
    assert.equal(await after(1), 'nothing');
    assert.equal(seen.logs.length, 1, 'no warning');
  });
});

test('the watch keeps polling, and forgets kube-proxy only when it has been absent for ten minutes', async (t) => {
  const { watch, seen, after } = await start(t, undefined, { upMs: MAX_BOOT_WAIT_MS });
  const hasProxyAfter = async (ms: number, rules: ProxyRules) => {
    await after(ms, { rules });
    return watch.savedState().hasProxy;
  };
  assert.equal(await hasProxyAfter(60_000, 'absent'), false);
  assert.equal(await hasProxyAfter(60_000, 'written'), true, 'it started late');
  assert.equal(await hasProxyAfter(60_000, 'absent'), true, 'it may be restarting');
  assert.equal(await hasProxyAfter(FORGET_PROXY_MS - 120_000, 'absent'), true);
  assert.equal(await hasProxyAfter(60_000, 'absent'), false);
  assert.equal(seen.changes, 0);
  assert.deepEqual(seen.lacksProxy, [true, false, true], 'a restart of kube-proxy is no change');
});
