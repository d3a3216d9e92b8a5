import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import type { Config } from '../../../../../src/config/types.ts';
import type { Election } from '../../../../../src/election/election.ts';
import { claimIpOf, PORT_BLOCKS } from '../../../../../src/election/ownership/port-blocks.ts';
import type { Claim, MemberName } from '../../../../../src/election/types.ts';
import { FAILOVER_GRACE_MS } from '../../../../../src/features/egress/egress-addresses.ts';
import type { EgressRules, SnatPod } from '../../../../../src/features/egress/egress-table.ts';
import { egressFacts } from '../../../../../src/features/egress/facts.ts';
import { Egress, type EgressOptions } from '../../../../../src/features/egress/io/egress.ts';
import type { BlockCommand } from '../../../../../src/features/egress/port-blocks.ts';
import { egressProblems } from '../../../../../src/features/egress/status.ts';
import type { IfIndex } from '../../../../../src/iface/types.ts';
import { GRANT_EGRESS_COMMAND } from '../../../../../src/kube/permissions.ts';
import type { Node, NodeName, NodePods, Service } from '../../../../../src/kube/types.ts';
import { formatPrefix, type Ip, type Prefix, parsePrefix } from '../../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { after, type Instant } from '../../../../../src/lib/time.ts';
import { bootTimeMs } from '../../../../../src/sys/clock.ts';
import { gossiped } from '../../../../support/gossip-meta.ts';
import { buildConfig } from '../../../builders/config.ts';
import { buildElection, type MemberFields, segmentAt } from '../../../builders/election.ts';
import { buildVipPlan } from '../../../builders/vip-plan.ts';
import { service } from '../../../ipam/fixtures.ts';

const ADDRESS = '10.0.0.200' as Ip;
const POD = '10.244.1.2' as Ip;
const NIC = 2 as IfIndex;
const SELF = 'h1' as MemberName;
const WEB: Service = {
  ...service('web', { status: [ADDRESS], annotations: { 'lbd.io/egress': 'true' } }),
  hasSelector: true,
};

function prefix(text: string): Prefix {
  const parsed = parsePrefix(text);
  return parsed.ok ? parsed.value : assert.fail(parsed.error);
}

function config(isEnabled = true, namespaces?: readonly string[]): Config {
  const egress = { inside: [], ...(namespaces && { namespaces }) };
  return buildConfig({ host: { name: SELF, node: 'n1' }, gossip: {}, ...(isEnabled && { egress }) });
}

/** One host of a cluster, with a kernel that has the rules of an earlier lbd. */
class Host {
  readonly calls: string[] = [];
  readonly claims = new Map<Ip, Claim>([[ADDRESS, { ip: ADDRESS, owner: SELF, epoch: 1 }]]);
  rules: EgressRules | undefined;
  pods: readonly SnatPod[] = [{ pod: POD, address: ADDRESS, ifIndex: NIC }];
  nodes: ReadonlyMap<NodeName, Node> | undefined;
  services: readonly Service[] = [WEB];
  members: readonly MemberFields[] = [];
  isSettled = true;
  /** Whether lbd knows the endpoints. There are none. */
  isSynced = false;
  nodePods: NodePods = 'unknown';
  arePodsWatched = false;
  noticeCount = 0;
  /** The subnet of each NIC. */
  subnets = new Map([[NIC, '10.0.0.0/24']]);
  /** Called for each connectivity test. Returns why it fails. */
  tryAs: (address: Ip) => string | undefined = () => undefined;
  /** Whether other hosts answer on the wire. */
  isAnswered = false;
  /** How many connections use the first block of this host; undefined: the kernel does not tell. */
  connections: number | undefined = 0;
  /** Why the kernel refuses the rules. */
  failure: string | undefined;
  /** Ends when the kernel has taken the rules. */
  taken: Promise<void> = Promise.resolve();
  /** Which connections went on when lbd last ended some. */
  isRight: ((connection: Record<'pod' | 'address' | 'server', Ip>) => boolean) | undefined;
  onCount = async (_ips: readonly Ip[]): Promise<void> => {};
  now: Instant = bootTimeMs();
  readonly egress: Egress;
  #called = Promise.withResolvers<void>();
  #looked = Promise.withResolvers<void>();

  constructor(t: TestContext, started = config(), hasBooted = false) {
    if (hasBooted) this.pods = [];
    this.egress = new Egress({
      config: started,
      election: () => this.#election,
      host: () => ({
        nics: [...this.subnets].map(([ifIndex, subnet]) => ({
          ifIndex,
          name: `eth${ifIndex}`,
          up: true,
          subnets: [prefix(subnet)],
        })),
        selected: { v4: new Set(this.subnets.keys()), v6: new Set(this.subnets.keys()) },
        ownAddresses: new Map([
          ['10.0.0.1', 'eth2'],
          ['10.1.0.1', 'eth3'],
        ]),
        gateways: new Set(),
      }),
      observed: () => ({ routes: [], links: new Map() }),
      services: () => new Map(this.services.map((each) => [each.key, each])),
      endpointSlices: () => new Map(),
      endpointsSynced: () => this.isSynced,
      pods: (isNeeded: boolean) => {
        this.arePodsWatched = isNeeded;
        return isNeeded ? this.nodePods : 'unknown';
      },
      nodes: () => this.nodes,
      ebpfProxy: () => undefined,
      probes: { watchHosts: () => {}, isReachable: () => this.isAnswered },
      submitBlockOrder: ({ command, block }: BlockCommand) =>
        command === 'claim' ? this.claim(block) : this.#note(`${command} ${block}`),
      gossipMeta: () => {},
      runTestConnection: async ({ vip }: { readonly vip: Ip }) => this.tryAs(vip),
      driver: {
        hasEarlierRules: this.pods.length > 0,
        readInherited: async () => ({
          pods: this.pods,
          inside: [prefix('10.244.0.0/16')],
          replyHops: [{ block: 1_024, ifIndex: NIC, host: '10.0.0.2' as Ip }],
        }),
        update: async (rules: EgressRules, pods: readonly SnatPod[]) => {
          this.rules = rules;
          this.pods = pods;
          this.#note('update');
          await this.taken;
          return this.failure;
        },
        remove: async () => this.#note('remove'),
        close: async () => {},
      },
      resetWrongSourceFlows: async (pods: ReadonlyMap<Ip, Ip>, isRight: Host['isRight']) => {
        this.isRight = isRight;
        this.#note(`end connections of ${[...pods.keys()].join()}`);
        return 0;
      },
      resetVipFlows: async (addresses: Iterable<Ip>, blocks: ReadonlySet<number>) => {
        this.#note(`end connections as ${[...addresses].join()} from ${[...blocks].join()}`);
        return 0;
      },
      countEgressFlows: async (ips: Iterable<Ip>) => {
        await this.onCount([...ips]);
        if (this.connections === undefined) return undefined;
        const counts = { total: this.connections, peak: this.connections };
        return {
          ...counts,
          addresses: new Map(),
          blocks: new Map(this.connections === 0 ? [] : [[1_024, counts]]),
        };
      },
      logger: { ...SILENT_LOGGER, problemsChanged: () => void this.noticeCount++ },
      now: () => this.now,
    } as unknown as EgressOptions);
    t.after(() => this.egress.close());
  }

  /** Resolves once the kernel or the election has received a call since the last plan or `forget()`. */
  async called(): Promise<void> {
    await this.#called.promise;
    await setImmediate();
  }

  forget(): void {
    this.calls.length = 0;
    this.#called = Promise.withResolvers();
  }

  claim(block: number, owner = SELF): void {
    const ip = claimIpOf(block);
    this.claims.set(ip, { ip, owner, epoch: 1 });
  }

  /** Resolves when lbd has looked at the claims and done what it can at once. */
  async looked(): Promise<void> {
    await this.#looked.promise;
    await setImmediate();
  }

  plan({ isComplete = false } = {}): void {
    const addresses = this.services.map(({ key, ingress }) => ({
      ip: ingress[0]?.ip as Ip,
      services: [key],
    }));
    this.#called = Promise.withResolvers();
    this.#looked = Promise.withResolvers();
    this.egress.apply(buildVipPlan({ addresses, areServicesListed: isComplete }));
  }

  #note(call: string): undefined {
    this.calls.push(call);
    this.#called.resolve();
  }

  get #election(): Election {
    this.#looked.resolve();
    const { members, claims, isSettled, now } = this;
    return buildElection({ members, claims: claims.values(), isStartupOver: isSettled, now: after(now, -1) });
  }
}

test("until the Nodes are listed, the networks in the previous process's rules are used", async (t) => {
  const host = new Host(t);
  await host.egress.start();
  host.plan();
  await host.called();
  const inside = () => host.rules?.inside.map(formatPrefix) ?? [];
  assert.ok(inside().includes('10.244.0.0/16'), inside().join());
  host.nodes = new Map([
    [
      'n1' as NodeName,
      { internalIps: [], externalIps: [], podNetworks: [prefix('10.245.0.0/16')] } as unknown as Node,
    ],
  ]);
  host.plan();
  await host.called();
  assert.ok(inside().includes('10.245.0.0/16') && !inside().includes('10.244.0.0/16'), inside().join());
});

test("the previous process's rules stay until the Services are listed", async (t) => {
  const host = new Host(t);
  await host.egress.start();
  host.services = [];
  host.plan();
  await host.looked();
  assert.deepEqual(host.calls, []);
  host.plan({ isComplete: true });
  await host.called();
  assert.deepEqual(host.calls, ['remove']);
});

test("the previous process's rules are removed when [egress] is off, after a restart or a reload", async (t) => {
  const restarted = new Host(t, config(false));
  await restarted.egress.start();
  await restarted.called();
  assert.deepEqual(restarted.calls, ['remove']);
  const reloaded = new Host(t);
  await reloaded.egress.start();
  reloaded.egress.reconfigure(config(false));
  await reloaded.called();
  assert.deepEqual(reloaded.calls, ['remove']);
});

test('after a failure, lbd renews the pod entries before they expire', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const host = new Host(t);
  host.claim(1_024);
  await host.egress.start();
  host.failure = 'no buffer space available';
  host.plan();
  t.mock.timers.tick(50);
  await host.called();
  assert.equal(host.egress.podCount, 0);
  assert.deepEqual(host.egress.advertised, {
    ackedTexts: [],
    conflicts: [],
    refused: [WEB.key],
    hasEgressPods: false,
  });
  host.failure = undefined;
  host.forget();
  t.mock.timers.tick(10_100);
  await host.called();
  assert.deepEqual(host.calls, ['update']);
  assert.deepEqual(host.pods, [{ pod: POD, address: ADDRESS, ifIndex: NIC }]);
  assert.equal(host.egress.podCount, 1);
  assert.equal(host.egress.advertised?.hasEgressPods, true);
});

test("the kernel's error is a problem until egress is disabled", async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  t.mock.method(performance, 'now', () => 0);
  const host = new Host(t);
  await host.egress.start();
  host.failure = 'ENOENT';
  host.plan();
  await host.called();
  assert.match(
    host.egress
      .problems()
      .map(({ code, text }) => `${code}: ${text}`)
      .join(),
    /^egress-rules-rejected: .*ENOENT/,
  );
  host.forget();
  host.egress.reconfigure(config(false));
  t.mock.timers.tick(50);
  await host.called();
  assert.deepEqual(host.egress.problems(), []);
});

test('a host does not gossip refusals for Services without a selector', async (t) => {
  const host = new Host(t);
  const { hasSelector, ...without } = WEB;
  assert.ok(hasSelector);
  host.services = [without];
  host.isSynced = true;
  await host.egress.start();
  host.plan({ isComplete: true });
  await host.called();
  assert.deepEqual([...host.egress.refused], [[WEB.key, { why: 'no-selector' }]]);
  assert.deepEqual(host.egress.advertised?.refused, []);
});

/** The kernel knows its pod. */
async function startedHost(t: TestContext): Promise<Host> {
  const host = new Host(t);
  host.claim(1_024);
  await host.egress.start();
  host.plan();
  await host.called();
  assert.deepEqual(host.calls, ['update']);
  return host;
}

test('without the permission for Pods, lbd warns once and names the command, until it has it or egress is off', async (t) => {
  const host = await startedHost(t);
  const remedies = async (pods: NodePods) => {
    host.nodePods = pods;
    host.plan();
    await host.called();
    return egressProblems(host.egress).map(({ remedy }) => remedy);
  };
  assert.deepEqual(
    [await remedies('forbidden'), await remedies('forbidden')],
    [[GRANT_EGRESS_COMMAND], [GRANT_EGRESS_COMMAND]],
  );
  assert.equal(host.noticeCount, 1);
  assert.deepEqual(await remedies(new Map()), []);
  assert.equal(host.arePodsWatched, true);
  host.egress.reconfigure(config(false));
  assert.deepEqual(await remedies('forbidden'), []);
  assert.equal(host.arePodsWatched, false);
});

test('a Service outside of [egress] namespaces gets no rules, also none from an earlier lbd', async (t) => {
  const host = new Host(t, config(true, ['mail']));
  const mail = { ...WEB, ...service('out', { status: ['10.0.0.201'] }), annotations: WEB.annotations };
  host.services = [WEB, { ...mail, namespace: 'mail', key: 'mail/out' as Service['key'] }];
  host.claim(1_024);
  await host.egress.start();
  host.plan();
  await host.called();
  assert.deepEqual(host.pods, []);
  assert.deepEqual(host.rules?.addresses, [{ ip: '10.0.0.201', ifIndex: NIC }]);
});

test("after a restart, connections from the node's IP are reset if the pod entries expired meanwhile", async (t) => {
  const host = new Host(t);
  // Its pods left with its address until a moment ago.
  const former = '10.0.0.201' as Ip;
  host.services = [WEB, service('former', { status: [former] })];
  host.claim(1_024);
  await host.egress.start();
  host.pods = [];
  host.plan();
  await host.called();
  assert.deepEqual(host.calls, ['update', `end connections of ${POD}`]);
  const goesOn = (address: Ip) => host.isRight?.({ pod: POD, address, server: '198.51.100.1' as Ip });
  assert.deepEqual(['10.0.0.1' as Ip, former].map(goesOn), [false, true]);
});

test("pods whose entries expired count as new, so their connections from the node's IP are reset", async (t) => {
  const host = await startedHost(t);
  for (const [pauseMs, calls] of [
    [29_000, ['update']],
    [31_000, ['update', `end connections of ${POD}`]],
  ] as const) {
    host.now = after(host.now, pauseMs);
    host.forget();
    host.egress.schedule();
    await host.called();
    assert.deepEqual(host.calls, calls);
  }
});

test("connections from the node's IP are also reset when pods get a different exit NIC", async (t) => {
  const host = await startedHost(t);
  host.subnets = new Map([[3 as IfIndex, '10.0.0.0/24']]);
  for (const calls of [['update', `end connections of ${POD}`], ['update']]) {
    host.forget();
    host.egress.schedule();
    await host.called();
    assert.deepEqual(host.calls, calls);
  }
});

test('connections from an egress IP are reset when no Service has it, not when its Service only stops requesting egress', async (t) => {
  const host = await startedHost(t);
  host.isSynced = true;
  for (const [services, calls] of [
    [[{ ...WEB, annotations: service('web').annotations }], ['update']],
    [[], ['update', `end connections as ${ADDRESS} from 1024`]],
    [[], ['update']],
  ] as const) {
    host.services = services;
    host.forget();
    host.plan({ isComplete: true });
    await host.called();
    assert.deepEqual(host.calls, calls);
  }
});

test('connections from an egress IP are also reset if its Service was deleted during a short restart of lbd', async (t) => {
  const host = new Host(t);
  host.services = [];
  host.isSynced = true;
  host.claim(1_024);
  await host.egress.start();
  host.plan({ isComplete: true });
  await host.called();
  assert.deepEqual(host.calls, ['remove', `end connections as ${ADDRESS} from 1024`]);
});

test('after a restart, connections from an egress IP continue until the Services are listed', async (t) => {
  const host = new Host(t);
  host.services = [{ ...WEB, ingress: service('web', { status: ['10.0.0.201'] }).ingress }];
  host.claim(1_024);
  await host.egress.start();
  host.plan({ isComplete: false });
  await host.called();
  assert.deepEqual(
    host.calls.filter((call) => call.startsWith('end connections as')),
    [],
  );
});

test('connections from an egress IP continue if its Service stopped requesting egress while lbd restarted', async (t) => {
  const host = new Host(t);
  host.services = [service('web', { status: [ADDRESS] })];
  host.isSynced = true;
  host.claim(1_024);
  await host.egress.start();
  host.plan({ isComplete: true });
  await host.called();
  assert.deepEqual(host.calls, ['remove']);
});

test("pods fall back to their node's IP when the egress IP has had no owner for the grace period", async (t) => {
  const host = await startedHost(t);
  host.claims.set(ADDRESS, { ip: ADDRESS, owner: undefined, epoch: 2 });
  for (const [pauseMs, why] of [
    [0, undefined],
    [FAILOVER_GRACE_MS, 'no-owner'],
  ] as const) {
    host.now = after(host.now, pauseMs);
    host.forget();
    host.egress.schedule();
    await host.called();
    assert.equal(host.egress.refused.get(WEB.key)?.why, why);
    assert.equal(host.pods.length, why === undefined ? 1 : 0);
  }
});

test('pods use an egress IP only if the test in its own subnet passed, even if the owner is the same', async (t) => {
  const host = new Host(t);
  const [second, otherPod, otherNic] = ['10.1.0.200' as Ip, '10.244.1.3' as Ip, 3 as IfIndex];
  host.subnets.set(otherNic, '10.1.0.0/24');
  host.services = [WEB, { ...WEB, ...service('api', { status: [second] }), annotations: WEB.annotations }];
  host.pods = [...host.pods, { pod: otherPod, address: second, ifIndex: otherNic }];
  const told = egressFacts({
    ackedTexts: [`1024 ${SELF}`, ADDRESS, second],
    refused: [],
    hasEgressPods: true,
  });
  const members = [2, 3].map((index) => {
    const segments = [`10.0.0.${index}`, `10.1.0.${index}`].map(segmentAt);
    const meta = {
      facts: gossiped(told),
      endpoint: { ip: `10.0.0.${index}` as Ip, port: 7_946 },
      segments,
    };
    return { name: `h${index}`, meta };
  });
  host.members = members;
  host.claim(1_024);
  for (const ip of [ADDRESS, second]) host.claims.set(ip, { ip, owner: 'h2' as MemberName, epoch: 1 });
  const { promise: isBlocked, resolve } = Promise.withResolvers<void>();
  host.tryAs = (address) => {
    if (address === ADDRESS) return undefined;
    resolve();
    return 'ETIMEDOUT';
  };
  await host.egress.start();
  host.plan();
  await isBlocked;
  // Pods no longer go on as before the restart. The first update may have begun before that.
  host.now = after(host.now, 31_000);
  for (let count = 0; count < 2; count++) {
    host.forget();
    host.egress.schedule();
    await host.called();
  }
  assert.deepEqual(host.pods, [{ pod: POD, address: ADDRESS, ifIndex: NIC }]);
});

test('a booting host forwards replies before the election lets it own a VIP', async (t) => {
  for (const hasBooted of [true, false]) {
    const host = new Host(t, config(), hasBooted);
    const other = 'h2' as MemberName;
    const [ip, port] = ['10.0.0.2' as Ip, 7_946];
    const meta = { endpoint: { ip, port }, segments: [segmentAt(ip)] };
    host.members = [{ name: other, state: 'alive', meta }];
    host.claim(1_024, other);
    host.isSettled = false;
    await host.egress.start();
    host.plan();
    await host.looked();
    const rules = { block: 1_024, ifIndex: NIC, host: ip };
    assert.deepEqual(host.rules?.replyHops, hasBooted ? [rules] : undefined);
    assert.deepEqual(host.rules?.addresses, hasBooted ? [{ ip: ADDRESS, ifIndex: NIC }] : undefined);
  }
});

test('a host that boots declines the hand-over of an egress IP until the kernel has its rules', async (t) => {
  const host = new Host(t, config(), true);
  const taken = Promise.withResolvers<void>();
  host.taken = taken.promise;
  await host.egress.start();
  host.plan();
  await host.called();
  assert.deepEqual(
    [ADDRESS, '10.0.0.201' as Ip].map((ip) => host.egress.lacksRules(ip)),
    [true, false],
  );
  taken.resolve();
  await setImmediate();
  assert.equal(host.egress.lacksRules(ADDRESS), false);
});

test('a host without lbd keeps its block and still gets its replies while it answers probes', async (t) => {
  const host = new Host(t);
  const other = 'h2' as MemberName;
  const [ip, port] = ['10.0.0.2' as Ip, 7_946];
  const meta = { endpoint: { ip, port }, segments: [segmentAt(ip)] };
  host.members = [{ name: other, state: 'dead', meta }];
  host.claim(1_024, other);
  await host.egress.start();
  for (const isAnswered of [true, false]) {
    host.isAnswered = isAnswered;
    host.plan();
    await host.called();
    assert.deepEqual(host.rules?.replyHops, [{ block: 1_024, ifIndex: NIC, host: ip }]);
    assert.equal(host.egress.mustKeepMember(other), isAnswered);
  }
  assert.equal(host.egress.mustKeepMember('h3' as MemberName), false);
  // The other lbd that knew h2 has restarted.
  host.members = [];
  host.plan();
  await host.called();
  assert.deepEqual(host.rules?.replyHops, [{ block: 1_024, ifIndex: NIC, host: ip }]);
});

test('a host without [egress] releases its block when no connection uses it', async (t) => {
  const host = new Host(t, config(false));
  host.claim(1_024);
  host.claim(2_048, 'h2' as MemberName);
  host.connections = 1;
  await host.egress.start();
  host.plan({ isComplete: true });
  await host.called();
  assert.deepEqual(host.calls, ['remove']);
  for (const [connections, calls] of [
    [undefined, ['remove']],
    [0, ['remove', 'release 1024']],
  ] as const) {
    host.connections = connections;
    host.forget();
    host.egress.schedule();
    await host.called();
    assert.deepEqual(host.calls, calls);
  }
});

test('stopping lbd while it programs the rules leaves no timer that would keep the process alive', async (t) => {
  const timers = () => process.getActiveResourcesInfo().filter((kind) => kind === 'Timeout').length;
  const before = timers();
  const host = new Host(t);
  const taken = Promise.withResolvers<void>();
  host.taken = taken.promise;
  await host.egress.start();
  host.plan();
  await host.called();
  const closed = host.egress.close();
  taken.resolve();
  await closed;
  assert.equal(timers(), before);
});

// Last, because all polls of the process share its timer.
test('when other hosts need blocks, some are closed to new connections, and the idle ones are released', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const host = new Host(t);
  const own = PORT_BLOCKS.slice(0, 8);
  for (const block of own) host.claim(block);
  for (const [index, block] of PORT_BLOCKS.slice(8, 19).entries())
    host.claim(block, `other-${index}` as MemberName);
  const until = async (isSo: () => boolean) => {
    for (let count = 0; count < 100 && !isSo(); count += 1) {
      host.now = after(host.now, 1_010);
      t.mock.timers.tick(1_010);
      await setImmediate();
    }
    assert.ok(isSo());
  };
  // All in the first block.
  host.connections = 1;
  await host.egress.start();
  host.plan();
  await host.called();
  assert.deepEqual(host.rules?.activeBlocks, own);
  await until(() => host.rules?.activeBlocks.length === 4);
  assert.equal(host.rules?.activeBlocks[0], own[0]);
  assert.deepEqual(host.rules?.ownBlocks, own, 'answers to connections that began before still arrive');
  assert.equal(host.egress.portCount, 4_096);
  const given = own.filter((block) => !host.rules?.activeBlocks.includes(block));
  await until(() => given.every((block) => host.calls.includes(`release ${block}`)));
  assert.deepEqual(
    host.calls.filter((call) => call.startsWith('release') && !given.includes(Number(call.split(' ')[1]))),
    [],
  );
});

test('slow counts of connections do not pile up, and skip the VIPs of deleted Services', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const host = new Host(t);
  const counts: (readonly Ip[])[] = [];
  const slowCount = Promise.withResolvers<void>();
  host.onCount = (ips) => {
    counts.push(ips);
    return slowCount.promise;
  };
  const pass = async (seconds: number) => {
    for (let second = 0; second < seconds; second++) {
      t.mock.timers.tick(1_010);
      await setImmediate();
    }
  };
  host.claim(1_024);
  await host.egress.start();
  host.plan();
  await host.called();
  await pass(60);
  slowCount.resolve();
  await setImmediate();
  assert.deepEqual(counts, [[ADDRESS]]);
  host.services = [];
  host.plan({ isComplete: true });
  await pass(60);
  assert.deepEqual(counts.at(-1), []);
});
