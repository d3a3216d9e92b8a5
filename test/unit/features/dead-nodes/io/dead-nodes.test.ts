import assert from 'node:assert/strict';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import type { Flow } from '../../../../../src/features/dead-nodes/flows.ts';
import { DeadNodes, type DeadNodesOptions } from '../../../../../src/features/dead-nodes/io/dead-nodes.ts';
import { ViewFile } from '../../../../../src/features/dead-nodes/io/view-file.ts';
import type { Redirect } from '../../../../../src/features/dead-nodes/types.ts';
import {
  isCacheStale,
  MAX_UNVERIFIED_MS,
  PROXY_SYNC_MS,
} from '../../../../../src/features/dead-nodes/view-age.ts';
import { EMPTY_HOST } from '../../../../../src/iface/host/nic-selection.ts';
import { type Ip, prefixOf } from '../../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { KernelQueue } from '../../../../../src/nft/io/kernel-queue.ts';
import { bootTimeMs } from '../../../../../src/sys/clock.ts';
import { waitFor } from '../../../../support/wait.ts';
import { buildConfig } from '../../../builders/config.ts';
import { buildElection, learn, segmentAt } from '../../../builders/election.ts';
import { buildGate } from '../../../builders/gate.ts';
import { buildVipPlan } from '../../../builders/vip-plan.ts';
import { temporaryDirectory } from '../../../cli/support/fake-daemon.ts';
import { PODS, service, slice, VIP } from '../cluster-view.ts';

const OWN = '10.0.0.1' as Ip;
const NIC = { ifIndex: 2, name: 'eth0', mac: '02:00:00:00:00:01', up: true, subnets: [prefixOf(OWN, 24)] };
const HOST = {
  ...EMPTY_HOST,
  nics: [NIC],
  selected: { v4: new Set([NIC.ifIndex]), v6: new Set() },
  ownAddresses: new Map([[OWN, NIC.name]]),
};
const WEB = service('web', { ports: [{ port: 80 }, { name: 'udp', port: 80, protocol: 'UDP' }] });
const POD_PORTS = [{ port: 8080 }, { name: 'udp', port: 8080, protocol: 'UDP' }];
const silentFor = (ms: number) => ({ answer: 'no', silentMs: ms, unansweredMs: ms });
const FLOWS = {
  connecting: { protocol: 6, port: 80, pod: '10.1.0.2', hasReply: false },
  established: { protocol: 6, port: 80, pod: '10.1.0.2', hasReply: true },
  udp: { protocol: 17, port: 80, pod: '10.1.0.2', hasReply: true },
  'to a living pod': { protocol: 6, port: 80, pod: '10.1.0.1', hasReply: false },
  'to another port': { protocol: 6, port: 81, pod: '10.1.0.2', hasReply: false },
};

/** A host on which gossip misses the node `dead`, which answers no probe. A test changes `world`. */
function running(context: TestContext, gate = buildGate(), file?: string) {
  const world = {
    isListed: true,
    links: [] as { readonly name: string }[],
    path: silentFor(60),
    node: { ready: true, isOutOfService: false, internalIps: [], externalIps: [] },
    pods: PODS as Record<string, string>,
    failedSweeps: 0,
    canSweep: true,
    watchError: undefined as string | undefined,
    proxyChangedAtMs: 1 as number | undefined,
    proxyQuestions: 0,
    onProxyQuestion: () => {},
    refusal: undefined as string | undefined,
    rules: [] as readonly Redirect[],
    deleted: [] as string[],
  };
  const config = buildConfig({ host: { node: 'alive' } });
  const election = buildElection({
    members: [{ name: 'dead', state: 'dead', meta: { segments: [segmentAt('10.0.0.2')] } }],
  });
  const nodes = new DeadNodes({
    currentConfig: () => config,
    election: () => election,
    endpointSlices: () => new Map(world.isListed ? [['web', slice('web', world.pods, POD_PORTS)]] : []),
    endpointsSynced: () => world.isListed,
    isNode: () => true,
    viewFile: new ViewFile(file),
    services: () => new Map([[WEB.key, WEB]]),
    nodes: () =>
      world.isListed
        ? new Map<string, object>([
            ['alive', { ...world.node, ready: true }],
            ['dead', world.node],
          ])
        : undefined,
    watches: () => [{ resource: 'services', synced: world.isListed, error: world.watchError }],
    host: () => HOST,
    observed: () => ({ links: world.links }),
    ebpfProxy: () => (gate.isInUse ? 'cilium' : undefined),
    gate,
    observer: { watchPods: () => {} },
    logger: SILENT_LOGGER,
    now: bootTimeMs,
    reachability: { watch: () => {}, of: () => world.path },
    readProxyChangeTime: async () => {
      world.proxyQuestions += 1;
      world.onProxyQuestion();
      return world.proxyChangedAtMs;
    },
    driver: {
      apply: async (redirects: readonly Redirect[]) => {
        const refusal = redirects.length === 0 ? undefined : world.refusal;
        world.rules = refusal === undefined ? redirects : [];
        return refusal;
      },
      deleteFlows: async (isSwept: (flow: Flow) => boolean) => {
        if (!world.canSweep) {
          world.failedSweeps += 1;
          throw new Error('ENOBUFS');
        }
        const swept = Object.entries(FLOWS).filter(([, flow]) => isSwept({ vip: VIP, ...flow } as Flow));
        world.deleted = swept.map(([name]) => name);
        return swept.length;
      },
    },
  } as unknown as DeadNodesOptions);
  context.after(() => nodes.close());
  nodes.start();
  nodes.apply(buildVipPlan({ addresses: [{ ip: VIP, services: [WEB.key] }] }));
  const gossip = (state: 'alive' | 'dead') => {
    const silence = { why: 'silent', lastSeenAt: instant(0), lifetimeEndsAt: instant(0) } as const;
    const meta = { segments: [segmentAt('10.0.0.2')] };
    learn(election, { members: [{ name: 'dead', meta, failure: state === 'dead' ? silence : undefined }] });
    nodes.schedule();
  };
  return { world, nodes, election, gossip, reason: () => nodes.explain(WEB).deadNodes?.reason ?? '' };
}

const variantsOf = (nodes: DeadNodes) =>
  nodes.problems().map(({ code, args }) => code === 'dead-nodes-off' && args?.['variant']);
const until = (describe: string, isTrue: () => boolean) => waitFor(isTrue, { describe, everyMs: 5 });

test('UDP flows move once a stall is ruled out, and TCP connections are reset when the Node becomes NotReady', async (context) => {
  const { world, nodes } = running(context);
  await until('the first sweep', () => world.deleted.length > 0);
  assert.deepEqual([world.rules.length, world.deleted], [2, ['connecting']]);
  world.path = silentFor(30_000);
  nodes.onReachabilityChange();
  await until('the second sweep', () => world.deleted.length > 1);
  assert.deepEqual(world.deleted, ['connecting', 'udp']);
  // The two watches may deliver the endpoints before the Node.
  Object.assign(world, { node: { ...world.node, ready: false }, pods: { '10.1.0.1': 'alive' } });
  nodes.schedule();
  await until('the third sweep', () => world.deleted.length > 2);
  assert.deepEqual(world.deleted, ['connecting', 'established', 'udp']);
  assert.deepEqual(nodes.counts, { nodeCount: 1, serviceCount: 1, deletedFlowCount: 6 });
});

for (const [name, lagMs, lastMs] of [
  ['has had time to sync', 0, PROXY_SYNC_MS],
  ['has had five minutes, if its watch lags', 10_000, MAX_UNVERIFIED_MS],
] as const)
  test(`after the pods have left the endpoints, the rules follow them until kube-proxy ${name}`, async (context) => {
    const { world, nodes } = running(context);
    await until('rules', () => world.rules.length > 0);
    let nowMs = Date.now();
    context.mock.method(Date, 'now', () => nowMs);
    const follow = async (ip: string) => {
      world.pods = { [ip]: 'alive' };
      nodes.schedule();
      await until(`rules for ${ip}`, () => world.rules[0]?.targets[0]?.ips[0] === ip);
    };
    world.proxyChangedAtMs = nowMs - lagMs;
    await follow('10.1.0.8');
    nowMs += lastMs - 1;
    await follow('10.1.0.9');
    nowMs += 1;
    nodes.schedule();
    await until('no rules', () => world.rules.length === 0);
  });

test('a pod that leaves the endpoints while lbd waits for kube-proxy stays in the rules', async (context) => {
  const { world, nodes } = running(context);
  const syncWith = async (live: string, dead: readonly string[]) => {
    world.pods = { [live]: 'alive', ...Object.fromEntries(dead.map((ip) => [ip, 'dead'])) };
    nodes.schedule();
    await until(`rules for ${live}`, () => world.rules[0]?.targets[0]?.ips[0] === live);
    return world.rules[0]?.deadPods.flat().map(({ ip }) => ip);
  };
  await syncWith('10.1.0.7', ['10.1.0.2', '10.1.0.3']);
  await syncWith('10.1.0.8', ['10.1.0.3']);
  world.onProxyQuestion = () => {
    world.pods = { '10.1.0.9': 'alive' };
  };
  assert.ok((await syncWith('10.1.0.9', ['10.1.0.3']))?.includes('10.1.0.3' as Ip));
});

test('a failed conntrack sweep is retried', async (context) => {
  const { world, nodes } = running(context);
  Object.assign(world, { path: silentFor(700), canSweep: false });
  await until('a failure', () => world.failedSweeps > 0);
  world.canSweep = true;
  nodes.schedule();
  await until('a sweep', () => world.deleted.length > 0);
  assert.deepEqual(world.deleted, ['connecting', 'udp']);
});

test('without the API server, the rules stay until kube-proxy has newer data than lbd', async (context) => {
  const { world, nodes, reason } = running(context);
  await until('rules', () => world.rules.length > 0);
  world.watchError = 'unauthorized';
  for (const count of [1, 2]) {
    nodes.schedule();
    await until('a question to kube-proxy', () => world.proxyQuestions >= count);
  }
  assert.equal(world.rules.length, 2);
  world.proxyChangedAtMs = Date.now() + 60_000;
  nodes.schedule();
  await until('no rules', () => world.rules.length === 0);
  assert.match(reason(), /may be outdated/);
  assert.deepEqual(variantsOf(nodes), ['outdated']);
});

/** A process that starts without the API server, with what an earlier one has left in `file`. */
function restarted(context: TestContext, file: string) {
  const started = running(context, buildGate(), file);
  Object.assign(started.world, { isListed: false, watchError: 'EHOSTUNREACH' });
  return started;
}

/** Returns the file of a process that has avoided the node, and has exited before its watches failed. */
async function leftByExit(context: TestContext): Promise<string> {
  const file = join(temporaryDirectory(context), 'dead-nodes.json');
  const { world, nodes } = running(context, buildGate(), file);
  await until('rules', () => world.rules.length > 0);
  assert.equal(existsSync(file), false);
  await nodes.close();
  return file;
}

test('after a crash without the API server, the next process has the same rules', async (context) => {
  const file = join(temporaryDirectory(context), 'dead-nodes.json');
  const first = running(context, buildGate(), file);
  await until('rules', () => first.world.rules.length > 0);
  first.world.watchError = 'EHOSTUNREACH';
  first.nodes.schedule();
  await until('the file', () => existsSync(file));
  const { world, nodes } = restarted(context, file);
  await until('rules', () => world.rules.length > 0);
  assert.deepEqual(world.rules, first.world.rules);
  assert.deepEqual([nodes.explain(WEB).deadNodes, variantsOf(nodes)], [{ nodes: ['dead'] }, ['partly']]);
});

test('inherited rules survive further restarts, and end when the node answers', async (context) => {
  const file = await leftByExit(context);
  await restarted(context, file).nodes.close();
  const { world, nodes } = restarted(context, file);
  world.path = silentFor(0);
  await until('a reason', () => variantsOf(nodes).length > 0);
  assert.deepEqual(world.rules, []);
  world.path = silentFor(60);
  nodes.schedule();
  await until('rules', () => world.rules.length > 0);
  world.path = { answer: 'yes', silentMs: 0, unansweredMs: 0 };
  nodes.onReachabilityChange();
  await until('no rules', () => world.rules.length === 0);
});

test('a restart does not make the saved endpoints any younger', async (context) => {
  const file = await leftByExit(context);
  const laterMs = Date.now() + 60_000;
  context.mock.method(Date, 'now', () => laterMs);
  const { world, nodes } = restarted(context, file);
  await until('rules', () => world.rules.length > 0);
  world.proxyChangedAtMs = laterMs - 30_000;
  nodes.schedule();
  await until('no rules', () => world.rules.length === 0);
  assert.deepEqual(variantsOf(nodes), ['outdated']);
});

test("saved endpoints are used only while kube-proxy's metrics confirm them", async (context) => {
  const { world, nodes } = restarted(context, await leftByExit(context));
  await until('rules', () => world.rules.length > 0);
  world.proxyChangedAtMs = undefined;
  nodes.schedule();
  await until('no rules', () => world.rules.length === 0);
  assert.deepEqual(variantsOf(nodes), ['outdated']);
});

test('listed endpoints replace the saved ones, and the file is removed', async (context) => {
  const file = await leftByExit(context);
  const { world, nodes } = restarted(context, file);
  await until('rules', () => world.rules.length > 0);
  Object.assign(world, { isListed: true, watchError: undefined, pods: { '10.1.0.9': 'alive' } });
  nodes.schedule();
  await until('rules for the new pod', () => world.rules[0]?.targets[0]?.ips[0] === '10.1.0.9');
  await until('no file', () => !existsSync(file));
  assert.deepEqual(nodes.problems(), []);
});

test('without a usable file, status and explain say that the feature is off, once a list has failed', (context) => {
  const file = join(temporaryDirectory(context), 'dead-nodes.json');
  writeFileSync(file, '{"currentAtMs":1,"nodes":[],"slices":[{}]}');
  const { world, nodes, reason } = restarted(context, file);
  assert.deepEqual(variantsOf(nodes), ['unlisted']);
  assert.match(reason(), /not been able to list/);
  world.watchError = undefined;
  assert.deepEqual([nodes.problems(), reason()], [[], '']);
  world.watchError = 'EHOSTUNREACH';
  nodes.apply(buildVipPlan({ addresses: [] }));
  assert.deepEqual(nodes.problems(), [], 'no Service needs the feature');
});

test("without the metrics of kube-proxy, lbd's cache is stale after five minutes", () => {
  assert.deepEqual(
    [MAX_UNVERIFIED_MS, MAX_UNVERIFIED_MS + 1].map((now) => isCacheStale(0, undefined, now)),
    [false, true],
  );
});

test('in IPVS mode there are no rules, and explain says so', async (context) => {
  const { world, nodes, reason } = running(context);
  await until('rules', () => world.rules.length > 0);
  world.links.push({ name: 'kube-ipvs0' });
  nodes.schedule();
  await until('no rules', () => world.rules.length === 0);
  assert.match(reason(), /IPVS/);
});

test('rules that the kernel rejects are a problem until a retry succeeds, and reset no connection', async (context) => {
  const { world, nodes, reason } = running(context);
  world.refusal = 'ENOENT';
  await until('a problem', () => nodes.problems().length > 0);
  assert.deepEqual([reason(), world.deleted], ['the kernel rejected the rules', []]);
  world.refusal = undefined;
  await until('no problem', () => nodes.problems().length === 0);
  assert.equal(world.rules.length, 2);
});

test('beside Cilium, the gate has a TCP port only while the table has its rule', async (context) => {
  const calls: string[] = [];
  const gate = buildGate({ isInUse: true, isActive: true });
  const { world, nodes, reason } = running(context, gate);
  gate.setRedirects = async (ports) => void calls.push(`${ports.length} of ${world.rules.length}`);
  await until('rules', () => calls.length === 2);
  assert.deepEqual(
    world.rules.map(({ protocol, localPods }) => [protocol, localPods]),
    [[6, ['10.1.0.1']]],
  );
  gate.isUnanswered = () => true;
  assert.match(reason(), /got no answer/);
  assert.doesNotMatch(reason(), /firewall/);
  Object.assign(gate, { isActive: false, whyUnavailable: 'XDP' });
  nodes.schedule();
  await until('no rules', () => calls.length === 4);
  assert.deepEqual(calls, ['0 of 0', '1 of 1', '0 of 1', '0 of 0']);
  assert.match(reason(), /unavailable: XDP$/);
});

test("beside Cilium, lbd chooses no local pod that it would have to masquerade, and leaves Cilium's special Services alone", async (context) => {
  const gate = buildGate({ isInUse: true, isActive: true, mayRedirectToLocalPods: false });
  const { world, nodes, reason } = running(context, gate);
  await until('a reason', () => reason().includes("this node's own pods"));
  world.pods = { ...PODS, '10.1.0.9': 'third' };
  nodes.schedule();
  await until('rules', () => world.rules.length > 0);
  assert.deepEqual(world.rules[0]?.targets, [{ ips: ['10.1.0.9'], port: 8080 }]);
  gate.whyNotRedirected = () => 'Envoy';
  nodes.schedule();
  await until('no rules', () => world.rules.length === 0);
  assert.equal(reason(), 'Envoy');
});

/** A host that has removed its rules, because the node is back. */
async function afterRecovery(context: TestContext) {
  const host = running(context);
  await until('rules', () => host.world.rules.length > 0);
  host.gossip('alive');
  await until('no rules', () => host.nodes.counts.nodeCount === 0);
  await turn();
  return host;
}

test('while all hosts run, changes cause no sync, and the next failure does', async (context) => {
  const { world, nodes, gossip } = await afterRecovery(context);
  const syncs = context.mock.method(KernelQueue.prototype, 'schedule');
  nodes.schedule();
  nodes.apply(buildVipPlan({ addresses: [{ ip: VIP, services: [WEB.key] }] }));
  assert.equal(syncs.mock.callCount(), 0);
  gossip('dead');
  await until('rules', () => world.rules.length > 0);
});

test('a change that causes no sync still shows that the cache is as new as that of kube-proxy', async (context) => {
  const { world, nodes, gossip } = await afterRecovery(context);
  const laterMs = Date.now() + 4_000;
  context.mock.method(Date, 'now', () => laterMs);
  world.proxyChangedAtMs = laterMs;
  nodes.schedule();
  world.watchError = 'EHOSTUNREACH';
  gossip('dead');
  await until('rules', () => world.rules.length > 0);
});

test('a node that shuts down is avoided at once, while it still answers, and only its UDP flows move', async (context) => {
  const { world, nodes, election, gossip } = running(context);
  world.path = { answer: 'yes', silentMs: 0, unansweredMs: 0 };
  gossip('alive');
  const say = (isShuttingDown: boolean) => {
    learn(election, {
      members: [{ name: 'dead', meta: { segments: [segmentAt('10.0.0.2')], facts: { isShuttingDown } } }],
    });
    nodes.schedule();
  };
  say(true);
  await until('the sweep', () => world.deleted.length > 0);
  assert.deepEqual([world.rules.length, world.deleted], [2, ['connecting', 'udp']]);
  say(false);
  await until('no rules', () => world.rules.length === 0);
});
