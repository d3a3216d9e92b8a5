/** Real `ForwardingWatch`es and the real ranking, on a model of nodes, pods and gossip. */

import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { ForwardingWatch } from '../../../../../src/daemon/evidence/forwarding-test/forwarding-watch.ts';
import { findTargets } from '../../../../../src/daemon/evidence/forwarding-test/probe-targets.ts';
import type { PodRoute } from '../../../../../src/daemon/evidence/forwarding-test/probes.ts';
import type { AgentHealth } from '../../../../../src/daemon/evidence/forwarding-test/proxy-state.ts';
import { SAVED_FORWARDING } from '../../../../../src/daemon/evidence/forwarding-test/saved-forwarding.ts';
import { Eligibility } from '../../../../../src/election/ownership/eligibility.ts';
import { endpointSliceItem, nodeItem, serviceItem } from '../../../../../src/kube/objects.ts';
import type { NodeName } from '../../../../../src/kube/types.ts';
import { type Ip, prefixOf } from '../../../../../src/lib/ip.ts';
import { type Logger, SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { runAllSteps } from '../../../../../src/lib/steps.ts';
import { instant, NEVER } from '../../../../../src/lib/time.ts';
import { type Facts, factsOf } from '../../../../../src/placement/facts/facts.ts';
import { objectionTo } from '../../../../../src/placement/move-gate.ts';
import { NO_NODE_RULES, nodeRulesOf } from '../../../../../src/placement/node-rules.ts';
import { rankedHostOf } from '../../../../../src/placement/ranked-host.ts';
import { EligibleHosts } from '../../../../../src/placement/routed/eligible-hosts.ts';
import type { ConnectResult } from '../../../../../src/sys/sockets/path-probe.ts';
import { macOf, metaOf, nameOf } from '../../../election/ownership-cluster.ts';

export const VIP = '192.0.2.200' as Ip;
const NODE_PORT = 30_000;
const CONDITIONS = {
  'not-ready': { ready: false, serving: false },
  terminating: { ready: false, serving: true, terminating: true },
};
const TUNNEL: PodRoute = { gateway: undefined, ifIndex: undefined };

/** The Service of the namespace `default` has `VIP`. That of `kube-system` is no LoadBalancer. */
export type Pod = {
  readonly on: number;
  readonly namespace: string;
  readonly ip: string;
  readonly protocol: 'TCP' | 'UDP';
  /** `isolated`: a NetworkPolicy admits only its own node. */
  health: 'healthy' | 'crashed' | 'isolated';
  /** The host that a NetworkPolicy shuts out. */
  refuses?: number;
  /** How its EndpointSlice lists it, if not as ready. It runs all the same. */
  listedAs?: keyof typeof CONDITIONS | undefined;
  /** Set for an overloaded pod. Called for each SYN that arrives from this host. */
  hasRoomFor?: (host: number) => boolean;
};

/** The code that a host runs. */
export type ForwardingVersion = {
  readonly ForwardingWatch: typeof ForwardingWatch;
  readonly findTargets: typeof findTargets;
  readonly SAVED_FORWARDING: typeof SAVED_FORWARDING;
};

const HEALTHY = {
  /** A change takes effect at lbd's next start, as do those of `logger` and `boot`. */
  version: { ForwardingWatch, findTargets, SAVED_FORWARDING } as ForwardingVersion,
  logger: SILENT_LOGGER as Logger,
  boot: 'first',
  isEnabled: true,
  isAlive: true,
  diesAs: 'silent' as 'silent' | 'stopped',
  hasIpForwarding: true,
  runsLbd: true,
  /** Its lbd saves nothing when it exits. */
  crashes: false,
  hasRoutes: true,
  /** Traffic to other nodes' pods and to its own is lost, even if the routes exist. */
  isTunnelBroken: false,
  runsKubeProxy: true,
  /** It runs, but fails to write changes. */
  isKubeProxyStuck: false,
  /** It has just started, and has written nothing. */
  isKubeProxyNew: false,
  /** When a stuck kube-proxy last wrote its rules, on the clock of `nowMs`. */
  lastProxySyncMs: 1,
  /** It has queued a change since then. */
  isKubeProxyBehind: true,
  hasCilium: false,
  /** What the eBPF helper reports of cilium-agent. */
  agent: undefined as AgentHealth | undefined,
  /** How much of its conntrack table is in use, from 0 to 1. */
  conntrackShare: 0.1,
  /** Called for each flow that it opens. */
  refusesFlow: (): boolean => false,
  /** Its firewall drops UDP on loopback. */
  dropsTestFlows: false,
  hasRules: true,
  /** iptables-legacy. */
  hidesRules: false,
  isReady: true,
  isCordoned: false,
  networkUnavailable: false,
  hasNode: true,
  holdsVips: false,
  /** What all its connections return. */
  forcedResult: undefined as ConnectResult | undefined,
  /** Set while it has no API server: the pods that it last saw. */
  stalePods: undefined as readonly Pod[] | 'unlisted' | undefined,
};
export type HostModel = typeof HEALTHY;

type Context = Pick<TestContext, 'mock'> & { readonly after: (end: () => void) => void };
type Member = Record<'name' | 'node', string> &
  Record<'isBooting' | 'isUsable' | 'isDrained', boolean> & { readonly facts: Facts };

export class ForwardingCluster {
  readonly hosts: HostModel[];
  readonly watches: ForwardingWatch[] = [];
  pods: Pod[] = [];
  #servicePort = 80;
  /** Each has a Service, even without pods. */
  readonly #namespaces = new Set(['default']);
  /** The namespace of each connection that a pod has accepted. */
  readonly accepted: string[] = [];
  readonly counts = { attempts: 0, gossipUpdates: 0, testFlows: 0 };
  /** If set, hosts hear of each other only once a second, so the order in which their promises settle has no effect. */
  delaysGossip = false;
  #heardMembers: readonly Member[] | undefined;
  readonly #facts: Facts[] = [];
  readonly #t: Context;
  #nowMs = 1_000_000;
  #podCount = 0;

  constructor(t: Context, hostCount: number, all: Partial<HostModel> = {}) {
    this.#t = t;
    t.mock.timers.enable({ apis: ['setTimeout'] });
    this.hosts = Array.from({ length: hostCount }, () => ({ ...HEALTHY, ...all }));
    for (const index of this.hosts.keys()) this.restart(index);
  }

  get nowMs(): number {
    return this.#nowMs;
  }

  watch(index: number): ForwardingWatch {
    return this.watches[index] ?? assert.fail();
  }

  set(index: number, change: Partial<HostModel>): void {
    Object.assign(this.hosts[index] ?? assert.fail(), change);
    if (change.isAlive === false || change.runsLbd === false) this.watch(index).close();
  }

  addPods(
    hosts: readonly number[],
    namespace = 'default',
    protocol: Pod['protocol'] = 'TCP',
  ): readonly Pod[] {
    const pods = hosts.map(
      (on): Pod => ({ on, namespace, ip: `10.244.${on}.${++this.#podCount}`, protocol, health: 'healthy' }),
    );
    this.pods = [...this.pods, ...pods];
    this.#namespaces.add(namespace);
    for (const watch of this.watches) watch.clusterChanged();
    return pods;
  }

  /** Lets time pass. Returns the hosts that left `VIP` to others at any moment. */
  async run(seconds: number): Promise<readonly number[]> {
    const seen = new Set<number>();
    for (let second = 0; second < seconds; second++) {
      await this.tick();
      for (const index of this.yielding()) seen.add(index);
    }
    return [...seen];
  }

  /** Lets one polling period pass. */
  async tick(): Promise<void> {
    if (this.delaysGossip) this.#heardMembers = this.#members();
    this.#nowMs += 1_010;
    this.#t.mock.timers.tick(1_010);
    await new Promise(setImmediate);
  }

  /** What the host gossips. */
  factsOf(index: number): Facts {
    return this.#facts[index] ?? assert.fail();
  }

  get states(): readonly string[] {
    return this.watches.map((watch) => watch.status().v4);
  }

  /** The codes of the problems on each host. */
  get problems() {
    return this.watches.map((watch) => watch.problems().map(({ code }) => code));
  }

  /** Replaces the pods of the namespace `default` with new ones on these hosts. */
  replacePods(hosts: readonly number[]): void {
    this.pods = this.pods.filter(({ namespace }) => namespace !== 'default');
    this.addPods(hosts);
  }

  /** Changes the port of all Services, but not that of their pods. */
  setServicePort(port: number): void {
    this.#servicePort = port;
    for (const watch of this.watches) watch.clusterChanged();
  }

  /** Changes how the EndpointSlices list these pods; undefined makes them ready. */
  list(pods: readonly Pod[], listedAs: Pod['listedAs']): void {
    for (const pod of pods) pod.listedAs = listedAs;
    for (const watch of this.watches) watch.clusterChanged();
  }

  /** Whether the election would hand a layer 2 VIP of this owner to another host. */
  handsOver(owner: number, ip: Ip): boolean {
    const eligibility = new Eligibility();
    for (const [index, facts] of this.#facts.entries()) {
      const segments = [{ subnet: prefixOf(VIP, 24), ip: `192.0.2.${index + 1}` as Ip, mac: macOf(index) }];
      eligibility.memberChanged(nameOf(index), metaOf(index, { facts, segments }), true);
    }
    return (
      eligibility.provenStandby(nameOf(owner), eligibility.addVip({ ip, nodes: undefined })) !== undefined
    );
  }

  /** Lets the target repeat its test, as an offer of `VIP` does. Returns why the VIP would then stay. */
  async objectionTo(owner: number, target: number): Promise<string | undefined> {
    this.watch(target).freshTestOf('v4');
    await new Promise(setImmediate);
    assert.notEqual(this.watch(target).freshTestOf('v4')?.endedAt, NEVER, 'the test has ended');
    return this.knownObjectionTo(owner, target);
  }

  /** Why the owner would not even offer `VIP` to the target. */
  knownObjectionTo(owner: number, target: number): string | undefined {
    const rankedHost = (index: number) =>
      rankedHostOf(this.#members().find(({ name }) => name === `h${index}`) ?? assert.fail(), NO_NODE_RULES);
    return objectionTo({ ip: VIP, nodes: undefined }, rankedHost(owner), rankedHost(target), false);
  }

  /** The live hosts that leave `VIP` to others now. */
  yielding(policy: 'Cluster' | 'Local' = 'Cluster'): readonly number[] {
    const [self = assert.fail(), ...others] = this.#members();
    const namesWhere = (has: (host: HostModel) => boolean) =>
      this.hosts.flatMap((host, index) => (has(host) ? `h${index}` : []));
    const rules = nodeRulesOf({
      lacksNetwork: namesWhere((host) => host.networkUnavailable),
      labels: new Map(namesWhere((host) => host.hasNode).map((name) => [name, {}])),
    });
    const nodes = policy === 'Local' ? new Set(namesWhere(() => true)) : undefined;
    const reasons = new EligibleHosts({ self, others, rules }).ineligibilities({ ip: VIP, nodes });
    return reasons.flatMap(([{ name }, reason]) => (reason === undefined ? [] : Number(name.slice(1))));
  }

  /** Starts lbd on the host, with the state that its previous process saved. */
  restart(index: number, isHeld = false): void {
    const [host, name, previous] = [this.hosts[index] ?? assert.fail(), `h${index}`, this.watches[index]];
    const { version } = host;
    const watch = new version.ForwardingWatch({
      name,
      boot: host.boot,
      isEnabled: host.isEnabled,
      now: () => instant(this.#nowMs),
      queryRules: async () =>
        host.runsKubeProxy && !host.refusesFlow()
          ? host.isKubeProxyNew
            ? 'unwritten'
            : 'written'
          : 'absent',
      queryHealth: async () => {
        if (host.refusesFlow()) return 'silent';
        return host.runsKubeProxy ? (host.isKubeProxyStuck ? 'unhealthy' : 'healthy') : 'absent';
      },
      readConntrackUsage: () => ({ count: host.conntrackShare * 1_000, max: 1_000 }),
      isNewFlowRefused: () => {
        this.counts.testFlows += 1;
        return host.dropsTestFlows || host.refusesFlow();
      },
      lastProxySync: () => ({
        atS: host.lastProxySyncMs / 1_000,
        ageMs: this.#nowMs - host.lastProxySyncMs,
        isBehind: host.isKubeProxyBehind,
      }),
      hasOtherProxy: () => host.hasCilium,
      hasOnlyCilium: () => host.hasCilium,
      proxyMode: () => 'iptables',
      seesProxyRules: async () => host.hasRules && !host.hidesRules,
      // Calico withdraws the routes to a dead node.
      routeTo: async (ip) =>
        host.hasRoutes && this.hosts[Number(ip.split('.')[2])]?.isAlive ? TUNNEL : undefined,
      node: () => this.#node(index),
      isNode: () => host.hasNode,
      lacksNode: () => (host.stalePods === 'unlisted' ? undefined : !host.hasNode),
      isApiServerLost: () => host.stalePods !== undefined,
      members: () => ({
        peers: (this.#heardMembers ?? this.#members()).filter((peer) => peer.name !== name),
        goneNodes: new Map(
          this.hosts.flatMap((each, at) => (each.runsLbd && !each.isAlive ? [[`h${at}`, each.diesAs]] : [])),
        ),
      }),
      findTargets: async (isRequested) =>
        runAllSteps(version.findTargets({ ...this.#view(host, name), isRequested })),
      connect: async (ip, port, ttl) => (ttl === undefined ? this.#connect(host, ip, port) : 'failed'),
      canKeep: () => isHeld || host.holdsVips,
      forwardingSysctls: () => new Map([['all', host.hasIpForwarding]]),
      logger: host.logger,
      onChange: () => {
        this.counts.gossipUpdates += 1;
        this.#facts[index] = factsOf(watch.facts);
      },
      onProxyChange: () => {},
    });
    if (!host.crashes) previous?.close();
    if (previous)
      watch.restore(version.SAVED_FORWARDING.parse(JSON.parse(JSON.stringify(previous.savedState()))));
    previous?.close();
    [this.watches[index], this.#facts[index]] = [watch, factsOf(watch.facts)];
    this.#t.after(() => watch.close());
    // The last release lacks this method.
    if ('watchAgent' in watch) watch.watchAgent(() => host.agent);
    watch.start();
  }

  reaches(host: HostModel, { on, health, refuses = -1 }: Pod): boolean {
    if (this.hosts[on] === host) return health !== 'crashed';
    return (
      health === 'healthy' &&
      this.hosts[refuses] !== host &&
      this.hosts[on]?.isAlive === true &&
      host.hasRoutes &&
      !host.isTunnelBroken &&
      !this.hosts[on].isTunnelBroken
    );
  }

  #members(): readonly Member[] {
    return this.hosts.flatMap(({ isAlive, runsLbd }, index) => {
      const [name, facts, { isBooting }] = [`h${index}`, this.#facts[index] ?? {}, this.watch(index)];
      return isAlive && runsLbd
        ? { name, node: name, facts, isBooting, isUsable: true, isDrained: false }
        : [];
    });
  }

  #connect(host: HostModel, ip: string, port: number): ConnectResult {
    this.counts.attempts += 1;
    if (host.forcedResult !== undefined) return host.forcedResult;
    if (host.refusesFlow()) return 'blocked';
    const pod = this.pods.find(
      (each) => (port === NODE_PORT ? host.hasRules : each.ip === ip) && this.reaches(host, each),
    );
    if (pod === undefined || pod.hasRoomFor?.(this.hosts.indexOf(host)) === false) return 'failed';
    if (pod.protocol === 'UDP') return 'refused';
    this.accepted.push(pod.namespace);
    return 'accepted';
  }

  #node(index: number) {
    const { hasNode, isReady, isCordoned, networkUnavailable } = this.hosts[index] ?? assert.fail();
    const addresses = [{ type: 'InternalIP', address: `192.0.2.${index + 1}` }];
    const node = nodeItem({ metadata: { name: `h${index}` }, status: { addresses } })?.value ?? assert.fail();
    return hasNode
      ? { ...node, ready: isReady, networkUnavailable, ...(isCordoned && { isCordoned }) }
      : undefined;
  }

  #view({ stalePods = this.pods }: HostModel, name: string) {
    const pods = stalePods === 'unlisted' ? [] : stalePods;
    const namespaces = [...this.#namespaces];
    const services = namespaces.flatMap((namespace, index) => {
      const spec = {
        type: namespace === 'kube-system' ? 'ClusterIP' : 'LoadBalancer',
        ports: [{ port: this.#servicePort, nodePort: NODE_PORT }],
      };
      const status = { loadBalancer: { ingress: [{ ip: `192.0.2.${200 + index}` }] } };
      return serviceItem({ metadata: { namespace, name: 'app' }, spec, status })?.value ?? [];
    });
    const slices = namespaces.flatMap((namespace) => {
      const metadata = { namespace, name: 'app', labels: { 'kubernetes.io/service-name': 'app' } };
      const own = pods.filter((pod) => pod.namespace === namespace);
      const endpoints = own.map(({ ip, on, listedAs }) => ({
        addresses: [ip],
        nodeName: `h${on}`,
        conditions: listedAs && CONDITIONS[listedAs],
      }));
      return (
        endpointSliceItem({
          metadata,
          addressType: 'IPv4',
          ports: [{ port: 8080, protocol: own[0]?.protocol }],
          endpoints,
        })?.value ?? []
      );
    });
    const nodes = new Map(
      this.hosts.flatMap((_, index) => this.#node(index) ?? []).map((node) => [node.name, node]),
    );
    return {
      ownNode: nodes.get(name as NodeName),
      nodes,
      services: new Map(services.map((service) => [service.key, service])),
      slices: stalePods === 'unlisted' ? undefined : slices,
      subnets: [],
      hasCilium: false,
    };
  }
}
