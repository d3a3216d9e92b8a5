import { problem } from '../../../daemon/messages/problems/problem.ts';
import type { Problem } from '../../../daemon/types.ts';
import type { ElectionView } from '../../../election/election-view.ts';
import type { Peer } from '../../../election/peers.ts';
import type { MemberName } from '../../../election/types.ts';
import { type HostView, selectNic } from '../../../iface/host/nic-selection.ts';
import type { KernelChanges, KernelState } from '../../../iface/host/observed.ts';
import { type VipNetwork, vipNetworkOf } from '../../../iface/host/vip-networks.ts';
import type { setStaticNeighbours } from '../../../iface/io/static-neighbours.ts';
import { isSameList } from '../../../lib/comparison.ts';
import { familyOf, type Ip } from '../../../lib/ip.ts';
import type { Instant } from '../../../lib/time.ts';
import type { PeerHosts } from '../../common/peer-hosts.ts';
import { type HopFinder, SUBNET_HOPS } from '../former-hosts.ts';
import { NetworkHops } from '../network-hops.ts';
import { hasLostConnections, RESET_DELAY_MS } from '../reset-delay.ts';
import { isFilteredTo } from '../source-filter/types.ts';

export type NextHopsOptions = {
  readonly host: () => HostView;
  readonly observed: () => Pick<KernelState, 'routes'>;
  readonly hosts: Pick<PeerHosts, 'watch' | 'isReachable'>;
  /** How long probes of the host have gone unanswered. */
  readonly unansweredMs: (host: Ip) => number;
  readonly setStaticNeighbours: typeof setStaticNeighbours;
};

/** The next hops to the previous owners of all VIPs. Probes their hosts, and maintains the static neighbours of VIP networks. */
export class NextHops implements HopFinder {
  readonly #options: NextHopsOptions;
  #networkHops: NetworkHops;
  /** After a restart, gossip may not list a previous owner yet. The next hops that the previous process left stay in use meanwhile. */
  #isStarting = true;
  /** The static neighbours that are known to be in the kernel, as JSON. Undefined if they have to be read again. */
  #programmed: string | undefined;
  #routeProblem: Problem | undefined;
  /** Why the kernel rejected a static neighbour. Others may be missing too, so none is used until a retry succeeds. */
  #rejection: string | undefined;
  /** The hosts that gossip that some forwarded packets do not reach them. Usually none. */
  #behindFilter: readonly Peer[] = [];
  /** Whether connections wait for a previous owner that has just become unreachable. */
  delaysResets = false;

  constructor(options: NextHopsOptions) {
    this.#options = options;
    this.#networkHops = new NetworkHops({ nics: [] }, [], []);
  }

  hopTo(vip: Ip, member: Peer): Ip | undefined {
    const network = this.networkOf(vip);
    return network ? this.#networkHops.hopTo(network, member.name) : SUBNET_HOPS.hopTo(vip, member);
  }

  isUsable(vip: Ip, hop: Ip): boolean {
    if (this.#isFiltered(vip, hop)) return false;
    const network = this.networkOf(vip);
    if (network === undefined) return true;
    if (this.#rejection !== undefined && this.#networkHops.hostOf(hop) !== undefined) return false;
    return this.#isStarting || this.#networkHops.isUsable(network, hop);
  }

  maxWaitMs(vip: Ip, hop: Ip, member: Peer, now: Instant): number {
    const { unansweredMs } = this.#options;
    const [network, neighbour] = [this.networkOf(vip), this.#networkHops.hostOf(hop)];
    const cannotForward =
      network && neighbour && (this.#rejection !== undefined || this.#networkHops.errors.has(network));
    if (!this.delaysResets || cannotForward || this.#isFiltered(vip, hop) || hasLostConnections(member))
      return 0;
    // This host may have only just begun to probe a member that died long ago.
    const deadMs = member.state === 'dead' ? now - member.since : 0;
    return Math.max(0, RESET_DELAY_MS - Math.max(deadMs, unansweredMs(neighbour?.probeIp ?? hop)));
  }

  #isFiltered(vip: Ip, hop: Ip): boolean {
    const receiver = this.#behindFilter.find((peer) => this.hopTo(vip, peer) === hop);
    if (receiver === undefined) return false;
    const selection = selectNic(vip, this.#options.host());
    return selection.kind === 'nic' && isFilteredTo(receiver, selection.nic, familyOf(vip));
  }

  nameOf(hop: Ip): MemberName | undefined {
    return this.#networkHops.hostOf(hop)?.name;
  }

  networkOf(vip: Ip): VipNetwork | undefined {
    return vipNetworkOf(vip, this.#options.host());
  }

  /** Why this host cannot forward packets on a VIP network that has VIPs. Undefined if it can. */
  get problem(): Problem | undefined {
    if (this.#rejection === undefined) return this.#routeProblem;
    return problem('connections-no-next-hop', { variant: 'rejected', reason: this.#rejection });
  }

  /** Finds the next hops on the VIP networks, and those behind a source filter, again. Returns true if they have changed. */
  update({ peers, ownership }: ElectionView): boolean {
    const { host, observed } = this.#options;
    const [before, wasStarting] = [this.#networkHops, this.#isStarting];
    const wereBehindFilter = this.#behindFilter;
    this.#behindFilter = peers.others.filter(({ facts }) => facts.filteredSenders !== undefined);
    this.#networkHops = new NetworkHops(host(), observed().routes, peers.others);
    this.#isStarting = host().vipNetworks !== undefined && !peers.areKnown;
    const hasVips = (network: VipNetwork) =>
      ownership
        .claims()
        .list()
        .some(({ ip }) => this.networkOf(ip) === network);
    const [network, reason = ''] = this.#networkHops.errors.entries().find(([each]) => hasVips(each)) ?? [];
    this.#routeProblem =
      network && problem('connections-no-next-hop', { variant: 'route', network: network.name, reason });
    return (
      this.#networkHops.signature !== before.signature ||
      this.#isStarting !== wasStarting ||
      !isSameList(this.#behindFilter, wereBehindFilter)
    );
  }

  /** Probes the hosts behind these next hops. A static neighbour answers no probes, so its host is probed in a shared subnet. */
  watch(hops: ReadonlySet<Ip>): void {
    const ips = hops.values().map((hop) => this.#networkHops.hostOf(hop)?.probeIp ?? hop);
    this.#options.hosts.watch('kept connections', new Set(ips), 'all');
  }

  isReachable(hop: Ip): boolean {
    const host = this.#networkHops.hostOf(hop);
    if (host === undefined) return this.#options.hosts.isReachable(hop);
    return host.probeIp === undefined ? !host.isSilent : this.#options.hosts.isReachable(host.probeIp);
  }

  /**
   * Makes the next `syncNeighbours()` compare the static neighbours with the kernel's, if there are any. With `changes`, only if they
   * concern such a NIC: the kernel flushes one that goes down or loses its last IPv4 address. Returns whether a sync is due.
   */
  recheckNeighbours(changes?: KernelChanges): boolean {
    const changedNics =
      changes &&
      new Set([
        ...changes.links.present.map(({ index }) => index),
        ...changes.addresses.gone.map(({ ifIndex }) => ifIndex),
      ]);
    const isDue = this.#networkHops.neighbours.some(({ ifIndex }) => changedNics?.has(ifIndex) !== false);
    if (isDue) this.#programmed = undefined;
    return isDue;
  }

  /** Adds and removes static neighbours. Resolves with true if they have become usable or unusable. */
  async syncNeighbours(isEnabled: boolean): Promise<boolean> {
    const wanted = isEnabled ? this.#networkHops.neighbours : [];
    const keepsOthers = isEnabled && this.#isStarting;
    const json = JSON.stringify(keepsOthers ? { wanted } : wanted);
    if (json === this.#programmed) return false;
    // Set it first, so that a `recheckNeighbours()` during the requests is not lost.
    this.#programmed = json;
    const result = await this.#options.setStaticNeighbours(wanted, keepsOthers ? 'keep' : 'remove');
    const wasRejected = this.#rejection !== undefined;
    this.#rejection = result.ok || wanted.length === 0 ? undefined : result.error;
    const isRejected = this.#rejection !== undefined;
    if (isRejected) this.#programmed = undefined;
    return isRejected !== wasRejected;
  }
}
