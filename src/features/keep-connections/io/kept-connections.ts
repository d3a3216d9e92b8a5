import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Config } from '../../../config/types.ts';
import type { Controller } from '../../../daemon/controllers/controller.ts';
import { problem } from '../../../daemon/messages/problems/problem.ts';
import { type StaticAddresses, staticAddresses } from '../../../daemon/plan/static-addresses.ts';
import type { AddressDetails } from '../../../daemon/status/explain.ts';
import type { FlowCounts, MoveOutcome, Problem } from '../../../daemon/types.ts';
import type { Move } from '../../../election/effects.ts';
import type { ElectionView } from '../../../election/election-view.ts';
import type { Peer } from '../../../election/peers.ts';
import type { EbpfProxy, MemberName } from '../../../election/types.ts';
import type { HostView } from '../../../iface/host/nic-selection.ts';
import type { KernelChanges } from '../../../iface/host/observed.ts';
import type { IfIndex } from '../../../iface/types.ts';
import { isSameList } from '../../../lib/comparison.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { Instant } from '../../../lib/time.ts';
import { TableLifecycle } from '../../../nft/io/table-lifecycle.ts';
import type { OwnFacts } from '../../../placement/facts/facts.ts';
import { pollEvery } from '../../../sys/poll-every.ts';
import type { Gate } from '../../common/gate.ts';
import type { MapElement } from '../former-host-table.ts';
import { FormerHosts, withServingHosts } from '../former-hosts.ts';
import { whyProxyResets } from '../proxy-resets.ts';
import { delaysResets } from '../reset-delay.ts';
import { FILTER_TEXT } from '../source-filter/types.ts';
import type { countConnections } from './count-connections.ts';
import type { FormerHostDriver } from './former-host-driver.ts';
import { HostPaths, type HostPathsOptions } from './host-paths.ts';
import { NextHops, type NextHopsOptions } from './next-hops.ts';

/** Interval for reading the packet counters. */
const COUNTER_POLL_S = 60;
/** Interval for restoring static neighbours that another program, such as a network manager, has removed, and for noticing expired delays. */
const NEIGHBOUR_POLL_S = 5;
/** The wait after each of the two steps of a stop, in which other hosts update their rules. */
const LEAVE_STEP_MS = 1_000;
const RESET_TEXT = 'connections are reset when a layer 2 VIP moves';

export type KeptConnectionsOptions = NextHopsOptions & {
  readonly config: Config;
  readonly election: () => ElectionView | undefined;
  readonly isHeld: (ip: Ip) => boolean;
  readonly driver: Pick<FormerHostDriver, 'elements' | 'change' | 'remove' | 'close'>;
  readonly countConnections: typeof countConnections;
  readonly testFirewall: HostPathsOptions['testFirewall'];
  /** The eBPF replacement for kube-proxy on this host, if any. With one, lbd's rules see only what `gate` gives them. */
  readonly ebpfProxy: () => EbpfProxy | undefined;
  readonly gate: Gate;
  /** Active-active VIPs of other hosts whose connections this host also serves. */
  readonly servedVips: () => ReadonlySet<Ip>;
  /** Whether an earlier lbd process could forward traffic on this host since it booted. */
  readonly forwardedSinceBoot: () => boolean;
  /** Called when this host's firewall starts or stops dropping forwarded packets, which changes the result of `mayForward()`. */
  readonly onPathChange: () => void;
  /** Called with the previous owners to which this host has forwarded packets since the last call. */
  readonly onForwarded: (receivers: readonly Peer[]) => void;
  /** Called when `facts` change. */
  readonly gossipMeta: () => void;
  readonly sleep: (ms: number) => Promise<void>;
  readonly logger: Logger;
  readonly now: () => Instant;
};

/** Keeps connections alive when a layer 2 VIP moves: programs nftables to forward their packets to the VIP's previous owner. */
export class KeptConnections implements Controller {
  readonly #options: KeptConnectionsOptions;
  readonly #driver: KeptConnectionsOptions['driver'];
  readonly #nextHops: NextHops;
  readonly #formerHosts: FormerHosts;
  readonly #firewallPaths: HostPaths;
  #lastHostView: HostView | undefined;
  #syncedInputs: readonly unknown[] = [];
  #isEnabled: boolean;
  #staticVips: StaticAddresses;
  readonly #tables = new TableLifecycle({
    sync: () => this.#sync(),
    forget: () => this.#formerHosts.forgetProgrammed(),
    onRejected: () => this.#options.logger.problemsChanged(),
    problems: (reason) => [problem('connections-not-kept', { reason })],
  });
  #countInProgress: Promise<FlowCounts | undefined> | undefined;
  #forwardedPackets = 0;
  #facts: OwnFacts = {};
  /** Whether active-active is in use. It forwards packets too, so the firewall is tested even with `keep_connections = false`. */
  isSpreading = false;
  #stopPolls: readonly (() => void)[] = [];

  constructor(options: KeptConnectionsOptions) {
    const { config, driver } = options;
    this.#options = options;
    this.#isEnabled = isEnabled(config);
    this.#staticVips = staticAddresses(config.addresses);
    this.#driver = driver;
    const self = config.host.name as MemberName;
    this.#nextHops = new NextHops(options);
    this.#nextHops.delaysResets = delaysResets(config);
    this.#formerHosts = new FormerHosts(self, (ip) => this.#nicOf(ip), this.#nextHops);
    this.#firewallPaths = new HostPaths({
      ...options,
      hops: this.#nextHops,
      onChange: () => {
        this.#formerHosts.invalidateAll();
        this.#tables.scheduleNow();
        options.onPathChange();
      },
    });
  }

  /** Adopts the rules of the previous lbd process. Call it once lbd knows which VIPs the kernel has. */
  async start(): Promise<void> {
    const { isHeld, now } = this.#options;
    const elements = await this.#driver.elements().catch((): readonly MapElement[] => []);
    this.#formerHosts.restore(elements, isHeld, now());
    if (elements.length === 0 && this.#options.forwardedSinceBoot()) this.#formerHosts.assumeUnknownHistory();
    if (this.#isEnabled && !this.#formerHosts.knowsOwnHistory) this.#gossip({ previousOwnerRules: 'new' });
    this.#tables.open();
    this.#stopPolls = [
      pollEvery(COUNTER_POLL_S, () => this.#tables.enqueue(() => this.#readCounters())),
      pollEvery(NEIGHBOUR_POLL_S, () => {
        if (this.#nextHops.recheckNeighbours() || this.#formerHosts.isDelayingResets) this.schedule();
      }),
    ];
  }

  reconfigure(config: Config): void {
    this.#isEnabled = isEnabled(config);
    this.#staticVips = staticAddresses(config.addresses);
    this.#nextHops.delaysResets = delaysResets(config);
    this.#lastHostView = undefined;
    this.#tables.retryNow();
  }

  /** The rules do not depend on the plan, but on much that causes one. Rules for previous owners also depend on probes and the time. */
  apply(): void {
    const hasPreviousOwners = this.#formerHosts.hostsToProbe.size > 0;
    if (hasPreviousOwners || !isSameList(this.#inputs(), this.#syncedInputs)) this.schedule();
  }

  /** What a sync reads from outside this feature, as values that are compared by identity. */
  #inputs(): readonly unknown[] {
    const { election, host, observed, gate } = this.#options;
    const { peers, ownership } = election() ?? {};
    const gossip = [
      peers?.all,
      peers?.areKnown,
      ownership?.claims().list(),
      ownership?.adoption?.servingHosts,
    ];
    return [...gossip, host(), observed().routes, gate.isInUse, this.#seesPackets, this.isSpreading];
  }

  kernelChanged(changes: KernelChanges): void {
    if (this.#nextHops.recheckNeighbours(changes)) this.#tables.scheduleNow();
    else if (changes.routesChanged && this.#options.host().vipNetworks !== undefined) this.schedule();
  }

  recordMoves(moves: readonly Move[]): void {
    this.#formerHosts.recordMoves(moves);
    const self = this.#options.config.host.name;
    // A VIP moved to or from this host. Repeat the packet forwarding test, because the firewall may have changed.
    if (moves.some(({ from, to }) => from === self || to === self)) this.#firewallPaths.retry();
    this.schedule();
  }

  /** Requests an update of the forwarding rules. Call it when members, VIP owners or this host's NICs may have changed. */
  schedule(): void {
    this.#tables.schedule();
  }

  /** Updates the forwarding rules at once, because a previous owner may have failed or returned. Outdated rules cause connection resets. */
  onReachabilityChange(): void {
    if (this.#formerHosts.hostsToProbe.size > 0) this.#tables.scheduleNow();
  }

  /** False if this host's firewall drops the VIP's packets when lbd forwards them to another host, which makes connections hang. */
  mayForward(vip: Ip): boolean {
    // Schedule a sync, which starts the firewall test if the VIP's subnet has not had one yet.
    this.schedule();
    return this.#firewallPaths.nicOf(vip) !== undefined;
  }

  problems(): readonly Problem[] {
    const hopProblem = this.#isEnabled ? this.#nextHops.problem : undefined;
    return [...this.#tables.problems(), this.#firewallPaths.problem, hopProblem].filter(
      (each) => each !== undefined,
    );
  }

  /** Why connections are reset when a layer 2 VIP moves. Undefined if they survive, or if no VIP can move to another host. */
  get resetReason(): string | undefined {
    return this.#resetReasonFor(this.#options.config.host.name);
  }

  /** This feature's part of `lbctl explain` for a VIP. */
  explain(ip: Ip, owner: string | undefined): AddressDetails {
    const { gate } = this.#options;
    const formerHost =
      this.#seesPackets && gate.exemptionOf(ip) === undefined ? this.formerHostOf(ip) : undefined;
    const election = this.#options.election();
    const canMove = election?.ownership.claims().get(ip) !== undefined && election.peers.others.length > 0;
    return {
      ...(formerHost && { formerHost }),
      ...(canMove && (this.#proxy || this.#isFiltered(owner)) && { onMove: this.#outcomeOfMove(ip, owner) }),
    };
  }

  #outcomeOfMove(ip: Ip, owner: string | undefined): MoveOutcome {
    const exemption = this.#options.gate.exemptionOf(ip);
    if (exemption === 'maglev') return { keepsConnections: true, reason: 'Cilium uses DSR with Maglev' };
    const reason =
      exemption === 'too-large'
        ? "its ports exceed the limit of lbd's eBPF program"
        : this.#resetReasonFor(owner)?.replace(`${RESET_TEXT}: `, '');
    return {
      keepsConnections: reason === undefined,
      reason: reason ?? "lbd's eBPF program forwards them to the previous owner while it is up",
    };
  }

  get #proxy(): EbpfProxy | undefined {
    return this.#options.ebpfProxy();
  }

  /** Whether the host has found that packets that are forwarded to it do not arrive. */
  #isFiltered(name: string | undefined): boolean {
    return this.#options.election()?.peers.get(name ?? '')?.facts.filteredSenders !== undefined;
  }

  get #seesPackets(): boolean {
    return this.#proxy === undefined || this.#options.gate.isInUse;
  }

  #resetReasonFor(owner: string | undefined): string | undefined {
    const election = this.#options.election();
    if (election === undefined || election.peers.others.length === 0) return undefined;
    if (election.ownership.claims().size === 0) return undefined;
    const [rejection] = this.#tables.problems();
    if (rejection !== undefined) return rejection.text;
    const { whyUnavailable } = this.#options.gate;
    const byProxy = this.#proxy && whyProxyResets(this.#proxy, election.peers.all, owner, whyUnavailable);
    if (byProxy !== undefined) return `${RESET_TEXT}: ${byProxy}`;
    if (!this.#isEnabled) return `${RESET_TEXT}: [local] keep_connections is false`;
    if (this.#isFiltered(owner)) return `${RESET_TEXT}: ${FILTER_TEXT}`;
    return (this.#firewallPaths.problem ?? this.#nextHops.problem)?.text;
  }

  /** The host that serves the connections to `ip` that began before the VIP moved here: its name, or its IP if it is no longer a member. */
  formerHostOf(ip: Ip): string | undefined {
    return this.#formerHosts.formerHostOf(ip);
  }

  /** Counts the connections that this host serves for other hosts' VIPs, or undefined if unknown. Concurrent calls share one count. */
  connections(): Promise<FlowCounts | undefined> {
    this.#countInProgress ??= this.#countConnections().finally(() => {
      this.#countInProgress = undefined;
    });
    return this.#countInProgress;
  }

  async #countConnections(): Promise<FlowCounts | undefined> {
    const servedVips = this.#options.servedVips();
    if (this.#tables.error !== undefined || !this.#seesPackets) return undefined;
    // The gate would count connections that a new owner without the gate has reset.
    if (this.#proxy !== undefined && this.resetReason !== undefined) return undefined;
    // Without working forwarding, conntrack still lists connections that were reset. Assume that other hosts have the same firewall.
    if (this.#isFiltered(this.#options.config.host.name)) return undefined;
    if ((!this.#isEnabled || this.#firewallPaths.problem !== undefined) && servedVips.size === 0)
      return undefined;
    // Sync before counting, so that a VIP that has just moved away, as at the end of a drain, is included.
    await this.#tables.enqueue(() => this.#sync());
    const addresses = this.#formerHosts.movedAwayVips(this.#options.now()).union(servedVips);
    if (addresses.size === 0) return { connections: 0, udpFlows: 0 };
    if (this.#proxy === undefined) return this.#options.countConnections(addresses).catch(() => undefined);
    const connections = await this.#options.gate.countConnections(addresses);
    return connections === undefined ? undefined : { connections };
  }

  get forwardedPackets(): number {
    return this.#forwardedPackets;
  }

  get facts(): OwnFacts {
    return this.#facts;
  }

  /** Lets other hosts move this one to the end of each search, before its rules vanish with this process. */
  async leave(): Promise<void> {
    // A VIP may have left just now.
    await this.#tables.enqueue(() => this.#sync());
    const { passesOnTo } = this.#formerHosts;
    if (passesOnTo.length === 0) return;
    for (const previousOwnerRules of ['leaving', 'ended'] as const) {
      this.#gossip({ previousOwnerRules, passesOnTo });
      await this.#options.sleep(LEAVE_STEP_MS);
    }
  }

  #gossip(facts: OwnFacts): void {
    this.#facts = facts;
    this.#options.gossipMeta();
  }

  /** Stops the controller. The kernel then removes the forwarding rules, unless systemd keeps the netlink socket that owns them. */
  async close(): Promise<void> {
    for (const stop of this.#stopPolls) stop();
    await this.#tables.close();
    this.#firewallPaths.close();
    await this.#driver.close();
  }

  async #sync(): Promise<void> {
    // After a rejection, each change would resend the whole table.
    if (this.#isEnabled && this.#tables.isBackingOff) return;
    const { election: electionOf, host, gate } = this.#options;
    const election = electionOf();
    this.#syncedInputs = this.#inputs();
    if (!this.#isEnabled) {
      this.#formerHosts.forgetProgrammed();
      this.#tables.record(undefined);
      await this.#driver.remove();
    }
    // Keep the rules of the previous lbd process until gossip has started.
    if (election === undefined) return;
    if (host() !== this.#lastHostView) {
      this.#lastHostView = host();
      this.#firewallPaths.refreshNics();
      this.#formerHosts.invalidateAll();
    }
    if (this.#nextHops.update(election)) this.#formerHosts.invalidateAll();
    if (await this.#nextHops.syncNeighbours(this.#isEnabled)) this.#formerHosts.invalidateAll();
    const { peers, ownership } = election;
    const claims = withServingHosts(ownership.claims().list(), ownership.adoption?.servingHosts);
    this.#formerHosts.update({ peers, claims });
    this.#firewallPaths.trimCache(claims.length);
    if (this.#isEnabled) await this.#applyChanges();
    if (this.#facts.previousOwnerRules === 'new' && this.#formerHosts.knowsOwnHistory) this.#gossip({});
    if (gate.isInUse) gate.setMovedVips(this.#formerHosts.programmedVips);
    this.#nextHops.watch(this.#isEnabled ? this.#formerHosts.hostsToProbe : new Set());
    const isForwarding = (this.#isEnabled || this.isSpreading) && claims.length > 0 && this.#seesPackets;
    this.#firewallPaths.update(isForwarding ? peers.others : []);
  }

  async #applyChanges(): Promise<void> {
    const removed: MapElement[] = [];
    const added = new Map<string, MapElement>();
    const keyOf = ({ map, ip, ifIndex, host }: MapElement) => `${map} ${ip} ${ifIndex} ${host}`;
    const isReachable = (ip: Ip) => this.#nextHops.isReachable(ip);
    for (;;) {
      const changes = this.#formerHosts.takeChanges(this.#options.now());
      // No changes are left. Before stopping, apply the probe results: an unreachable previous owner causes further changes.
      if (changes === undefined && !this.#formerHosts.applyProbes(isReachable)) break;
      if (changes === undefined) continue;
      // If an earlier batch added this element, cancel the addition instead: the kernel rejects removing an element that it lacks.
      for (const element of changes.removed) if (!added.delete(keyOf(element))) removed.push(element);
      for (const element of changes.added) added.set(keyOf(element), element);
      await nextTurn();
    }
    this.#tables.record(await this.#driver.change(removed, [...added.values()]));
  }

  async #readCounters(): Promise<void> {
    if (!this.#isEnabled || this.#tables.error !== undefined || !this.#formerHosts.isForwarding) return;
    const elements = await this.#driver.elements();
    const packets = this.#formerHosts.recordCounters(elements, this.#options.now());
    this.#forwardedPackets += packets;
    if (packets > 0) this.#options.onForwarded(this.#formerHosts.receivers);
    this.#formerHosts.invalidateAll();
    await this.#sync();
  }

  /**
   * The NIC on which to forward the VIP's packets to its previous owner. Undefined if this host's firewall drops forwarded packets.
   * Also undefined for a static VIP (`[[address]]`), because its server on the previous owner may have stopped.
   */
  #nicOf(ip: Ip): IfIndex | undefined {
    if (this.#staticVips.has(ip)) return undefined;
    return this.#firewallPaths.nicOf(ip);
  }
}

/** Whether connection forwarding is on. It needs gossip, without which there are no other hosts to forward to. */
function isEnabled({ local, gossip }: Config): boolean {
  return local.keepConnections && gossip !== undefined;
}
