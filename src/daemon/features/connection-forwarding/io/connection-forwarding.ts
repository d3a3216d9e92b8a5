import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Config } from '../../../../config/types.ts';
import type { Move } from '../../../../election/effects.ts';
import type { Election } from '../../../../election/election.ts';
import type { EbpfProxy, MemberName } from '../../../../election/types.ts';
import type { HostView } from '../../../../iface/host/nic-selection.ts';
import type { IfIndex } from '../../../../iface/types.ts';
import type { Ip } from '../../../../lib/ip.ts';
import type { Logger } from '../../../../lib/log/logger.ts';
import type { Instant } from '../../../../lib/time.ts';
import { pollEvery } from '../../../../sys/poll-every.ts';
import type { Controller } from '../../../controllers/controller.ts';
import { problem } from '../../../messages/problem.ts';
import { type StaticAddresses, staticAddresses } from '../../../plan/static-addresses.ts';
import type { FlowCounts, Problem } from '../../../types.ts';
import { EBPF_RESET_TEXT } from '../../common/ebpf-proxies.ts';
import { KernelQueue } from '../../common/io/kernel-queue.ts';
import type { PeerHosts } from '../../common/peer-hosts.ts';
import type { MapElement } from '../former-host-table.ts';
import { FormerHosts } from '../former-hosts.ts';
import type { countConnections } from './count-connections.ts';
import type { FormerHostDriver } from './former-host-driver.ts';
import { ForwardingPaths, type ForwardingPathsOptions } from './forwarding-paths.ts';

/** Interval for reading the packet counters, and for retrying rules that the kernel rejected. */
const COUNTER_POLL_S = 60;
const RESET_TEXT = 'connections are reset when a layer 2 VIP moves';

export type ConnectionForwardingOptions = {
  readonly config: Config;
  /** Undefined until gossip has started. */
  readonly election: () => Election | undefined;
  readonly host: () => HostView;
  /** Whether this host has the layer 2 VIP. */
  readonly isHeld: (ip: Ip) => boolean;
  readonly hosts: Pick<PeerHosts, 'watch' | 'isReachable'>;
  readonly driver: Pick<FormerHostDriver, 'elements' | 'change' | 'remove' | 'close'>;
  readonly countConnections: typeof countConnections;
  readonly testForwarding: ForwardingPathsOptions['testForwarding'];
  /** The eBPF replacement for kube-proxy on this host, if any. With one, lbd's rules have no effect and conntrack has no entries. */
  readonly proxy: () => EbpfProxy | undefined;
  /** Active-active VIPs of other hosts whose connections this host also serves. */
  readonly servedVips: () => ReadonlySet<Ip>;
  /** Whether an earlier lbd process could forward traffic on this host since it booted. */
  readonly forwardedSinceBoot: () => boolean;
  /** Called when the result of `mayForward()` may have changed. */
  readonly onPathChange: () => void;
  readonly logger: Logger;
  readonly now: () => Instant;
};

/** Keeps connections alive when a layer 2 VIP moves, by programming the kernel with what `FormerHosts` decides. */
export class ConnectionForwarding implements Controller {
  readonly problemCode = 'connections-not-kept';
  readonly #options: ConnectionForwardingOptions;
  readonly #driver: ConnectionForwardingOptions['driver'];
  readonly #formerHosts: FormerHosts;
  readonly #paths: ForwardingPaths;
  #hostView: HostView | undefined;
  #isEnabled: boolean;
  #staticVips: StaticAddresses;
  readonly #queue = new KernelQueue(
    () => this.#syncUnlessFailed(),
    (reason) => this.#recordFailure(reason),
  );
  #problem: string | undefined;
  #pendingCount: Promise<FlowCounts | undefined> | undefined;
  /** Packets forwarded to other hosts since this process started. */
  #forwardedPackets = 0;
  /** `spread` forwards packets too, so the paths are tested even with `keep_connections = false`. */
  isSpreading = false;
  #stopPolling: () => void = () => {};

  constructor(options: ConnectionForwardingOptions) {
    const { config, driver } = options;
    this.#options = options;
    this.#isEnabled = isEnabled(config);
    this.#staticVips = staticAddresses(config.addresses);
    this.#driver = driver;
    this.#formerHosts = new FormerHosts(config.host.name as MemberName, (ip) => this.#nicOf(ip));
    this.#paths = new ForwardingPaths({
      ...options,
      onChange: () => {
        this.#formerHosts.invalidateAll();
        this.#queue.scheduleNow();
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
    this.#queue.open();
    this.#stopPolling = pollEvery(COUNTER_POLL_S, () => void this.#queue.enqueue(() => this.#readCounters()));
  }

  reconfigure(config: Config): void {
    this.#isEnabled = isEnabled(config);
    this.#staticVips = staticAddresses(config.addresses);
    this.#hostView = undefined;
    void this.#queue.enqueue(() => this.#sync());
  }

  apply(): void {
    this.schedule();
  }

  recordMoves(moves: readonly Move[]): void {
    this.#formerHosts.recordMoves(moves);
    const self = this.#options.config.host.name;
    // The firewall may have changed since the last test.
    if (moves.some(({ from, to }) => from === self || to === self)) this.#paths.retry();
    this.schedule();
  }

  /** Call it when members, claims or this host's NICs may have changed. */
  schedule(): void {
    this.#queue.schedule();
  }

  /** Call it when a host's reachability changes. Skips the rate limit: until a rule is restored, each packet causes a reset. */
  onReachabilityChange(): void {
    if (this.#formerHosts.hostsToProbe.size > 0) this.#queue.scheduleNow();
  }

  /** For `spread`: false if this host's firewall drops the VIP's packets that `dup` forwards, which would make connections hang. */
  mayForward(vip: Ip): boolean {
    // The VIP's subnet may not have been tested yet.
    this.schedule();
    return this.#paths.nicOf(vip) !== undefined;
  }

  problems(): readonly string[] {
    return this.#problem === undefined ? [] : [this.#problem];
  }

  codedProblems(): readonly Problem[] {
    const { blockedReason } = this.#paths;
    return blockedReason === undefined ? [] : [problem('connections-blocked', blockedReason)];
  }

  /** Why connections are reset when a layer 2 VIP moves. Undefined if they survive, or if no VIP can move to another host. */
  get resetReason(): string | undefined {
    const election = this.#options.election();
    if (election === undefined || election.swim.members().size < 2) return undefined;
    if (election.ownership.claims().size === 0) return undefined;
    if (this.#problem !== undefined) return this.#problem;
    const proxy = this.#options.proxy();
    if (proxy !== undefined) return `${RESET_TEXT}: ${EBPF_RESET_TEXT[proxy]}`;
    return this.#isEnabled ? this.#paths.blockedReason : `${RESET_TEXT}: [local] keep_connections is false`;
  }

  /** The host that serves the connections to `ip` that began before the VIP moved here: its name, or its IP if it is no longer a member. */
  formerHostOf(ip: Ip): string | undefined {
    return this.#formerHosts.formerHostOf(ip);
  }

  /** Counts the flows that this host serves for other hosts' VIPs; undefined if unknown. Concurrent calls share one dump. */
  connections(): Promise<FlowCounts | undefined> {
    this.#pendingCount ??= this.#countConnections().finally(() => {
      this.#pendingCount = undefined;
    });
    return this.#pendingCount;
  }

  async #countConnections(): Promise<FlowCounts | undefined> {
    const servedVips = this.#options.servedVips();
    if (this.#problem !== undefined || this.#options.proxy() !== undefined) return undefined;
    // Other hosts probably have the same firewall, and have already reset connections that the local conntrack still lists.
    if ((!this.#isEnabled || this.#paths.blockedReason !== undefined) && servedVips.size === 0)
      return undefined;
    // A VIP may have just moved away, as at the end of a drain.
    await this.#queue.enqueue(() => this.#syncUnlessFailed());
    const addresses = this.#formerHosts.movedAwayVips(this.#options.now()).union(servedVips);
    return addresses.size === 0
      ? { connections: 0, udpFlows: 0 }
      : this.#options.countConnections(addresses).catch(() => undefined);
  }

  get forwardedPackets(): number {
    return this.#forwardedPackets;
  }

  /** The kernel removes the rules now, unless systemd keeps the socket that owns them. */
  async close(): Promise<void> {
    this.#stopPolling();
    await this.#queue.close();
    this.#paths.close();
    await this.#driver.close();
  }

  /** After a failure, the whole table would have to be sent again. Only `#readCounters()` and a reload retry that. */
  async #syncUnlessFailed(): Promise<void> {
    if (this.#problem === undefined) await this.#sync();
  }

  async #sync(): Promise<void> {
    const { election: electionOf, host, hosts } = this.#options;
    const election = electionOf();
    if (!this.#isEnabled) {
      this.#formerHosts.forgetProgrammed();
      this.#problem = undefined;
      await this.#driver.remove();
    }
    // Keep the rules of the previous lbd process until gossip has started.
    if (election === undefined) return;
    if (host() !== this.#hostView) {
      this.#hostView = host();
      this.#paths.hostChanged();
      this.#formerHosts.invalidateAll();
    }
    const { swim, ownership } = election;
    const claims = ownership.claims().list();
    this.#formerHosts.update({ members: swim.members(), claims });
    if (this.#isEnabled) await this.#applyChanges();
    hosts.watch('kept connections', this.#isEnabled ? this.#formerHosts.hostsToProbe : new Set(), 'all');
    const isForwarding =
      (this.#isEnabled || this.isSpreading) && claims.length > 0 && this.#options.proxy() === undefined;
    const others = [...swim.members().values()].filter(({ name }) => name !== this.#options.config.host.name);
    this.#paths.update(isForwarding ? others : []);
  }

  async #applyChanges(): Promise<void> {
    const removed: MapElement[] = [];
    const added = new Map<string, MapElement>();
    const keyOf = ({ map, ip, ifIndex, host }: MapElement) => `${map} ${ip} ${ifIndex} ${host}`;
    const isReachable = (ip: Ip) => this.#options.hosts.isReachable(ip);
    for (;;) {
      const changes = this.#formerHosts.takeChanges(this.#options.now());
      // A host that has just come into use may already be known to be unreachable.
      if (changes === undefined && !this.#formerHosts.applyProbes(isReachable)) break;
      if (changes === undefined) continue;
      // A VIP may change again between batches. The kernel rejects the removal of an element that was never added.
      for (const element of changes.removed) if (!added.delete(keyOf(element))) removed.push(element);
      for (const element of changes.added) added.set(keyOf(element), element);
      await nextTurn();
    }
    const failure = await this.#driver.change(removed, [...added.values()]);
    if (failure === undefined) this.#problem = undefined;
    else this.#recordFailure(failure);
  }

  /** The next `#readCounters()` retries. */
  #recordFailure(reason: string): void {
    this.#formerHosts.forgetProgrammed();
    if (this.#problem === undefined) this.#options.logger.warn({ reason }, 'connections.not-kept');
    this.#problem = `${RESET_TEXT}: the kernel rejected the rules that keep them (${reason})`;
  }

  async #readCounters(): Promise<void> {
    if (this.#problem !== undefined) return this.#sync();
    if (!this.#isEnabled || !this.#formerHosts.isInUse) return;
    const elements = await this.#driver.elements();
    this.#forwardedPackets += this.#formerHosts.recordCounters(elements, this.#options.now());
    this.#formerHosts.invalidateAll();
    await this.#sync();
  }

  /** Undefined if the path is blocked, and for an `[[address]]`, whose server on the previous owner may have stopped. */
  #nicOf(ip: Ip): IfIndex | undefined {
    if (this.#staticVips.has(ip)) return undefined;
    return this.#paths.nicOf(ip);
  }
}

/** Without gossip, there are no other hosts to forward to. */
function isEnabled({ local, gossip }: Config): boolean {
  return local.keepConnections && gossip !== undefined;
}
