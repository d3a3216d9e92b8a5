/**
 * Keeps this host in the rings of one IP family. Other hosts send it packets as soon as it gossips `ringAddresses`, so the order matters:
 *
 *   join    test the firewall, install the rules, (open the gate,) gossip, (wait for the other hosts,) advertise the routes
 *   leave   gossip, wait for the other hosts, (close the gate,) remove the rules
 *
 * The steps in brackets apply beside Cilium.
 */

import type { Controller } from '../../../daemon/controllers/controller.ts';
import type { FeatureHost } from '../../../daemon/controllers/feature.ts';
import { problem } from '../../../daemon/messages/problems/problem.ts';
import { type PlannedVip, routedVipsOf, type VipPlan } from '../../../daemon/plan/vip-plan.ts';
import type { Problem, RingStatus } from '../../../daemon/types.ts';
import type { Peer, Peers } from '../../../election/peers.ts';
import type { MemberName } from '../../../election/types.ts';
import { mayStay } from '../../../iface/routed/routed-diff.ts';
import type { ServiceKey } from '../../../kube/types.ts';
import { FAMILY_NAMES, type Family, familyOf, type Ip, prefixContains } from '../../../lib/ip.ts';
import { changesBetween } from '../../../lib/reuse/list-changes.ts';
import { after, instant } from '../../../lib/time.ts';
import type { KubeProxyRules } from '../../../nft/io/kube-proxy-rules.ts';
import { TableLifecycle } from '../../../nft/io/table-lifecycle.ts';
import { DeadlineTimer } from '../../../sys/deadline-timer.ts';
import { pollEvery } from '../../../sys/poll-every.ts';
import { runInSlices } from '../../../sys/time-slices.ts';
import { bypassText } from '../../common/ebpf-proxies.ts';
import type { Gate } from '../../common/gate.ts';
import { addressesOf, peersByNic } from '../../common/nic-peers.ts';
import type { PeerHosts } from '../../common/peer-hosts.ts';
import type { PeerProbes } from '../../keep-connections/feature.ts';
import type { testFirewall } from '../../keep-connections/io/test-firewall.ts';
import { delaysResets } from '../../keep-connections/reset-delay.ts';
import { FILTER_TEXT, isFilteredTo } from '../../keep-connections/source-filter/types.ts';
import { gateRingOf } from '../behind-gate.ts';
import { ringRejection } from '../rejection.ts';
import { RingDelays } from '../ring-delays.ts';
import { RingPresence, ringOf } from '../ring-members.ts';
import { MAX_RING_HOSTS, type Ring, type RingRules } from '../ring-table.ts';
import { type ServicePorts, servicePorts } from '../service-ports.ts';
import { FirewallTest } from './firewall-test.ts';
import { RingDriver, type RingSocket } from './ring-driver.ts';

/** How long the other hosts need to learn that this one joins or leaves. */
export const GOSSIP_MS = 1_000;
/** How long the first routes wait for the ring. */
export const MAX_JOIN_MS = 5_000;
const POLL_S = 2;
const NO_RULES: RingRules = { ports: new Map(), rings: [], joined: [], delays: [] };

export type RingOptions = Pick<
  FeatureHost,
  | 'currentConfig'
  | 'peers'
  | 'host'
  | 'services'
  | 'ebpfProxy'
  | 'lacksKubeProxy'
  | 'gossipMeta'
  | 'logger'
  | 'now'
> & {
  readonly family: Family;
  readonly gate: Pick<
    Gate,
    'isPending' | 'carriesRing' | 'setRing' | 'ringCounts' | 'exemptionOf' | 'whyUnavailable'
  >;
  readonly socket: RingSocket;
  readonly proxyRules: Pick<KubeProxyRules, 'exist' | 'close'>;
  readonly hosts: Pick<PeerHosts, 'watch' | 'isReachable' | 'missesProbes'>;
  readonly testFirewall: typeof testFirewall;
  readonly sourceFilter: Pick<PeerProbes['sourceFilter'], 'testSoon' | 'requestTests'>;
  readonly sleep: (ms: number) => Promise<void>;
  /** Called when `holdsRoutes` turns false. */
  readonly onRoutesReleased: () => void;
};

export class RingController implements Controller {
  readonly #options: RingOptions;
  readonly #driver: RingDriver;
  readonly #presence = new RingPresence();
  readonly #lifecycle = new TableLifecycle<Problem>({
    sync: () => this.#sync(),
    onRejected: () => this.#options.logger.problemsChanged(),
    problems: (error) => [ringRejection(this.#options.family, error)],
  });
  /** The family's routed VIPs, also those that only other hosts serve. Undefined until the first plan. */
  #vips: readonly PlannedVip[] | undefined;
  #ports: ServicePorts = new Map();
  #testByNic: ReadonlyMap<string, FirewallTest> = new Map();
  #joined: readonly Ip[] = [];
  #delays = new RingDelays();
  /** The hosts that share a subnet with this one, and would be in its ring. */
  #neighbours: readonly Peer[] = [];
  #isFiltered = false;
  #hasTooManyHosts = false;
  #lacksProxy = false;
  #isLeaving = false;
  /** A new gate does not know this host's older connections. Their packets survive a round only if that ends here. */
  #joinsUntil = instant(0);
  readonly #joinTimer = new DeadlineTimer(() => this.schedule());
  #holdsRoutes = false;
  #holdTimer: NodeJS.Timeout | undefined;
  #stopPoll: (() => void) | undefined;

  constructor(options: RingOptions) {
    this.#options = options;
    this.#driver = new RingDriver(options.family, options.socket);
  }

  async start(): Promise<void> {
    this.#joined = await this.#driver.readJoined().catch(() => []);
    this.#delays = new RingDelays(await this.#driver.readEarlierRings().catch(() => undefined));
    this.#holdsRoutes = this.#isEnabled && this.#joined.length === 0;
    this.#lifecycle.open();
    this.reconfigure();
  }

  reconfigure(): void {
    this.#lifecycle.retryNow();
  }

  apply(plan: VipPlan): void {
    const { family, sourceFilter } = this.#options;
    const before = this.#vips ?? [];
    this.#vips = routedVipsOf(plan).filter(({ ip }) => familyOf(ip) === family);
    if (!this.#isEnabled) return;
    if (this.#neighbours.length > 0 && changesRoutes(before, this.#vips)) {
      sourceFilter.testSoon(this.#neighbours, 'planned');
      sourceFilter.requestTests(this.#neighbours, 'planned');
    }
    if (this.#holdsRoutes && this.#vips.some(mayStay))
      this.#holdTimer ??= setTimeout(() => this.#releaseRoutes(), MAX_JOIN_MS).unref();
    this.schedule();
  }

  kernelChanged(): void {
    this.schedule();
  }

  schedule(): void {
    if (this.#isEnabled && !this.#isIdle) this.#lifecycle.schedule();
  }

  /** Reads the counters. The firewall and the switches can change at any time, so they are tested again while packets depend on them. */
  poll(): Promise<void> {
    return this.#lifecycle.enqueue(async () => {
      const { forwarded } = this.packets;
      await this.#driver.readCounters();
      const isInUse = this.packets.forwarded > forwarded;
      if (isInUse) this.#options.sourceFilter.requestTests(this.#neighbours, 'in-use');
      const tests = [...this.#testByNic.values()];
      for (const test of tests) test.isDue ||= test.state !== 'passed' || isInUse;
      const isDelaying = Boolean(this.#driver.installed?.delays.length);
      const isWaiting = this.#isInherited || this.#lacksProxy || this.#presence.hasAbsentPeer || isDelaying;
      if (isWaiting || tests.some(({ isDue }) => isDue)) await this.#sync();
    });
  }

  leave(): Promise<void> {
    this.#isLeaving = true;
    return this.#lifecycle.enqueue(() => this.#sync());
  }

  async close(): Promise<void> {
    clearTimeout(this.#holdTimer);
    this.#joinTimer.close();
    await this.#lifecycle.close();
    this.#stopPoll?.();
    await this.#options.socket.close();
    await this.#options.proxyRules.close();
  }

  get joined(): readonly Ip[] {
    return this.#joined;
  }

  get holdsRoutes(): boolean {
    return this.#holdsRoutes;
  }

  get packets(): Readonly<RingDriver['packets']> {
    const { gate, family } = this.#options;
    const [own, { delivered = 0, unknown = 0, limited = 0 } = {}] = [
      this.#driver.packets,
      gate.ringCounts(family),
    ];
    return {
      forwarded: own.forwarded,
      delivered: own.delivered + delivered,
      unknown: own.unknown + unknown,
      limited: own.limited + limited,
    };
  }

  /** The hosts that share a ring with this one, including itself. Empty without a ring. */
  get hosts(): readonly string[] {
    const names = this.#driver.installed?.rings.flatMap(({ peers }) => peers.map(({ name }) => name)) ?? [];
    return names.length === 0 ? [] : [...new Set([this.#self, ...names])].sort();
  }

  /** The VIPs whose connections reach this host only through the ring. */
  detouredVips(hasNoRoutes: boolean): readonly Ip[] {
    if (this.hosts.length === 0 && !this.#isInherited) return [];
    const isDetoured = ({ placement, others }: PlannedVip) =>
      placement === 'elsewhere' || (hasNoRoutes && others === 'serve');
    return this.#vips?.filter(isDetoured).map(({ ip }) => ip) ?? [];
  }

  /** Why a drain of this host may reset connections to routed VIPs; undefined if it does not, or if routers have no other host. */
  get resetReason(): string | undefined {
    const { currentConfig, services } = this.#options;
    const hasTcp = (key: string) =>
      services()
        .get(key as ServiceKey)
        ?.ports.some(({ protocol }) => protocol === 'TCP');
    if (!this.#vips?.some(({ others, services }) => others !== 'none' && services.some(hasTcp)))
      return undefined;
    if (!currentConfig().reloadableVirtual.keepConnections) return 'keep_connections is false';
    return this.#isStarting ? undefined : this.#whyNotKept();
  }

  /** For how long this host still drops the VIP's packets that no host knows. */
  resetDelayMs(vip: Ip): number {
    const now = this.#options.now();
    const delays = this.#vips?.some(({ ip }) => ip === vip) ? this.#driver.installed?.delays : undefined;
    return Math.max(0, ...(delays ?? []).map(({ until }) => until - now));
  }

  explain(vip: Ip): RingStatus | undefined {
    if (!this.#isEnabled || !this.#vips?.some(({ ip }) => ip === vip)) return undefined;
    if (!this.#ports.values().some(({ ip }) => ip === vip))
      return { hosts: [], reason: 'the ring has no TCP port of a Service at this VIP' };
    if (this.#options.gate.exemptionOf(vip) === 'too-large')
      return { hosts: [], reason: "its ports exceed the limit of lbd's eBPF program" };
    const reason = this.#whyNotKept() ?? (this.hosts.length === 0 ? 'there is no other host' : undefined);
    return { hosts: this.hosts, ...(reason && { reason }) };
  }

  /** The ring is on by default, also where it cannot work. So status warns only an operator who has asked for it. */
  problems(): readonly Problem[] {
    if (!this.#options.currentConfig().reloadableVirtual.requiresRing) return [];
    const reason = this.#ports.size > 0 && !this.#isStarting ? this.#whyNotKept() : undefined;
    const family = FAMILY_NAMES[this.#options.family];
    return reason === undefined ? [] : [problem('routed-connections-not-kept', { family, reason })];
  }

  bestEffortProblems(): readonly Problem[] {
    return this.#options.currentConfig().reloadableVirtual.requiresRing ? [] : this.#lifecycle.problems();
  }

  get #self(): MemberName {
    return this.#options.currentConfig().host.name as MemberName;
  }

  get #isEnabled(): boolean {
    return this.#options.currentConfig().reloadableVirtual.keepConnections && !this.#isLeaving;
  }

  /** Whether the kernel still has the rules of the previous lbd process. */
  get #isInherited(): boolean {
    return this.#joined.length > 0 && this.#driver.installed === undefined;
  }

  /** Whether this host has no routed VIPs, and nothing to clean up. */
  get #isIdle(): boolean {
    return !this.#vips?.length && this.#ports.size === 0 && this.#joined.length === 0;
  }

  get #isStarting(): boolean {
    return this.#vips === undefined || !this.#options.peers().areKnown;
  }

  #whyUnsupported(): string | undefined {
    const { currentConfig, ebpfProxy, gate } = this.#options;
    if (currentConfig().gossip === undefined) return 'this host has no [gossip]';
    if (gate.carriesRing) return undefined;
    const proxy = ebpfProxy();
    if (proxy !== undefined) return bypassText(proxy, gate.whyUnavailable);
    return this.#lacksProxy ? 'kube-proxy does not run on this host' : undefined;
  }

  #whyNotKept(): string | undefined {
    const unsupported = this.#whyUnsupported();
    if (unsupported !== undefined) return unsupported;
    if (this.#lifecycle.error !== undefined)
      return `the kernel rejected the rules (${this.#lifecycle.error})`;
    for (const [nic, { state }] of this.#testByNic) {
      if (state === 'dropped') return `this host's firewall drops forwarded packets on ${nic}`;
      if (state === 'unknown') return `the kernel could not forward a test packet on ${nic}`;
    }
    const { facts } = this.#options.peers().get(this.#self) ?? {};
    if (this.#isFiltered || facts?.filteredSenders !== undefined) return FILTER_TEXT;
    if (this.#hasTooManyHosts) return `the subnet has more than ${MAX_RING_HOSTS} hosts`;
    const inside = new Set([this.#self, ...this.hosts]);
    const [first, ...others] = this.#options
      .peers()
      .running.filter(({ name, facts }) => !inside.has(name) && !facts.isNonNode)
      .map(({ name }) => name)
      .sort();
    const more = others.length === 0 ? '' : ` and ${others.length} more`;
    return first && `the ring of this host's subnet lacks ${first}${more}`;
  }

  async #sync(): Promise<void> {
    const { services, hosts, family, sleep, now, lacksKubeProxy, proxyRules } = this.#options;
    const [isStarting, isGatePending] = [this.#isStarting, this.#options.gate.isPending];
    this.#updatePoll();
    // Until gossip has found the other hosts, the previous process knew better.
    if (this.#isEnabled && isStarting && this.#isInherited) return;
    const vips = (this.#isEnabled && this.#vips) || [];
    this.#ports = vips.length === 0 ? NO_RULES.ports : await runInSlices(servicePorts(vips, services()));
    this.#lacksProxy = this.#ports.size > 0 && lacksKubeProxy() && !(await proxyRules.exist(family));
    const isWanted = this.#ports.size > 0 && this.#whyUnsupported() === undefined;
    const wanted = isWanted ? await this.#wantedRules(this.#options.peers()) : NO_RULES;
    if (!isWanted && this.#neighbours.length > 0) {
      this.#testByNic = new Map();
      this.#neighbours = [];
      this.#isFiltered = false;
      hosts.watch(`${family} ring`, new Set(), 'all');
    }
    if (this.#setJoined(this.#joined.filter((ip) => wanted.joined.includes(ip)))) await sleep(GOSSIP_MS);
    const isNew = wanted.isBehindGate === true && this.#joined.length === 0 && wanted.joined.length > 0;
    const isJoining = isNew || now() < this.#joinsUntil;
    await this.#install(wanted, isJoining);
    if (this.#setJoined(this.#driver.installed?.joined ?? []) && isNew)
      this.#joinsUntil = after(now(), GOSSIP_MS);
    this.#updatePoll();
    if (isJoining && this.#joined.length > 0) return this.#joinTimer.set(this.#joinsUntil);
    if (!this.#isEnabled || this.hosts.length > 0 || (!isStarting && !isGatePending && vips.some(mayStay)))
      this.#releaseRoutes();
  }

  async #install(wanted: RingRules, isJoining: boolean): Promise<void> {
    const { gate, family } = this.#options;
    const before = this.#isInherited ? wanted : (this.#driver.installed ?? NO_RULES);
    await gate.setRing(family, { ...gateRingOf(wanted, before), isJoining });
    // A host that restarts while its only peer is silent knows no ring, but must still delay its resets.
    if (wanted.joined.length === 0 && wanted.delays.length === 0) {
      await this.#driver.remove();
      this.#lifecycle.record(undefined);
    } else if (!this.#lifecycle.isBackingOff) this.#lifecycle.record(await this.#driver.set(wanted));
    await gate.setRing(family, { ...gateRingOf(this.#driver.installed ?? NO_RULES), isJoining });
  }

  #updatePoll(): void {
    if (this.#isEnabled && !this.#isIdle) this.#stopPoll ??= pollEvery(POLL_S, () => this.poll());
    else {
      this.#stopPoll?.();
      this.#stopPoll = undefined;
    }
  }

  async #wantedRules(members: Peers): Promise<RingRules> {
    const { host, family, testFirewall, gate } = this.#options;
    const self = members.get(this.#self);
    const ownIps = (self ? addressesOf(self) : [])
      .map(({ ip }) => ip)
      .filter((ip) => familyOf(ip) === family);
    const testByNic = new Map<string, FirewallTest>();
    const joined = new Set<Ip>();
    const rings: Ring[] = [];
    const neighbours = new Set<Peer>();
    let isFiltered = false;
    for (const peers of await runInSlices(peersByNic(host(), members.all, family))) {
      const nic = host().nics.find(({ ifIndex }) => ifIndex === peers.ifIndex);
      const ips = ownIps.filter((ip) => nic?.subnets.some((subnet) => prefixContains(subnet, ip)));
      const [target] = peers.ipByHost.values();
      if (nic === undefined || target === undefined || ips.length === 0) continue;
      const onNic = [...peers.ipByHost.keys()].flatMap((name) => members.get(name) ?? []);
      for (const peer of onNic) neighbours.add(peer);
      // Each host of a ring must pass packets on, so one that cannot reach some neighbour stays out.
      if (onNic.some((peer) => peer.liveness === 'runs' && isFilteredTo(peer, nic, family))) {
        isFiltered = true;
        continue;
      }
      const hasJoined = ips.some((ip) => this.#joined.includes(ip));
      const test = this.#testByNic.get(nic.name) ?? new FirewallTest(testFirewall, hasJoined);
      testByNic.set(nic.name, test);
      if (test.isDue) await test.run(nic.name, target, this.#ports);
      if (test.state !== 'passed') continue;
      for (const ip of ips) joined.add(ip);
      rings.push(ringOf(peers, members, this.#self));
    }
    this.#testByNic = testByNic;
    this.#neighbours = [...neighbours];
    this.#isFiltered = isFiltered;
    const usable = this.#usableRings(rings);
    return {
      ports: this.#ports,
      rings: usable,
      joined: [...joined].sort(),
      delays: this.#delaysOf(usable),
      isBehindGate: gate.carriesRing,
    };
  }

  #delaysOf(rings: readonly Ring[]): RingRules['delays'] {
    const { hosts, currentConfig } = this.#options;
    const now = this.#options.now();
    const delays = this.#delays.update(rings, (ip) => hosts.missesProbes(ip), now);
    if (!delaysResets(currentConfig())) return [];
    return delays.map((delay) => ({ ...delay, remainingMs: delay.until - now }));
  }

  /** The hosts of a ring that is too large stay joined. Otherwise it would shrink, and they would all join again. */
  #usableRings(rings: readonly Ring[]): readonly Ring[] {
    const { hosts, family, now } = this.#options;
    const small = rings.filter(({ peers }) => peers.length < MAX_RING_HOSTS);
    this.#hasTooManyHosts = small.length < rings.length;
    hosts.watch(`${family} ring`, new Set(small.flatMap(({ peers }) => peers.map(({ ip }) => ip))), 'all');
    return this.#presence.filter(
      small,
      {
        isRunning: (name) => this.#options.peers().get(name)?.liveness === 'runs',
        isReachable: (ip) => hosts.isReachable(ip),
      },
      now(),
    );
  }

  /** Returns whether the addresses have changed. */
  #setJoined(joined: readonly Ip[]): boolean {
    if (joined.join() === this.#joined.join()) return false;
    this.#joined = joined;
    this.#options.gossipMeta();
    return true;
  }

  #releaseRoutes(): void {
    if (!this.#holdsRoutes) return;
    this.#holdsRoutes = false;
    this.#options.onRoutesReleased();
  }
}

/** Whether this host starts or stops serving a VIP that already existed. Routers then send some connections to other hosts. */
function changesRoutes(before: readonly PlannedVip[], now: readonly PlannedVip[]): boolean {
  const { removed, added } = changesBetween(before, now);
  const wasHere = new Map(removed.map(({ ip, placement }) => [ip, placement === 'here']));
  return added.some(({ ip, placement }) => wasHere.get(ip) === (placement !== 'here'));
}
