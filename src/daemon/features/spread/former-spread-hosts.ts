import type { MemberName } from '../../../election/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import { after, type Instant } from '../../../lib/time.ts';
import { OWNER_EXPIRY_MS } from '../connection-forwarding/owner-history.ts';
import { MAX_VISITED_HOSTS } from './spread-plan.ts';
import type { SubnetMember } from './subnet-hosts.ts';

/** Maximum number of subnets and VIPs whose former serving hosts are remembered. Beyond it, only current hosts are searched. */
const MAX_SCOPES = 65_536;

/** Remembers which hosts have served a VIP. In a large subnet, a packet without a conntrack entry is forwarded only to those. */
export class FormerSpreadHosts {
  readonly #expiryByScope = new Map<string, Map<MemberName, Instant>>();
  /** For each active-active VIP, the last host that served all its connections alone. */
  readonly #lastSoleHosts = new Map<Ip, MemberName>();
  /** For each active-active VIP, the best rank that its current owner has had among the preferred node selectors. */
  readonly #ownerRanks = new Map<Ip, { readonly owner: MemberName; readonly rank: number }>();

  /** The hosts that may have a connection that this host does not know. `scope` is the subnet, or a VIP that has its own hosts. */
  hostsToSearch(
    scope: string,
    hosts: readonly SubnetMember[],
    spreadHosts: ReadonlySet<MemberName>,
    now: Instant,
  ): readonly SubnetMember[] {
    const expiries = this.#expiryByScope.get(scope) ?? new Map<MemberName, Instant>();
    for (const [name, until] of expiries) if (until <= now) expiries.delete(name);
    for (const name of spreadHosts) expiries.set(name, after(now, OWNER_EXPIRY_MS));
    if (this.#expiryByScope.size < MAX_SCOPES || this.#expiryByScope.has(scope))
      this.#expiryByScope.set(scope, expiries);
    if (hosts.length <= MAX_VISITED_HOSTS) return hosts;
    // Include drained hosts, which keep their connections until these close or the host is stopped, however long that takes.
    return hosts.filter(({ ip, name, isDrained }) => ip === undefined || isDrained || expiries.has(name));
  }

  /** Gives a VIP its own history of serving hosts, and returns its key. It starts as the subnet's, whose hosts may have connections. */
  separateHistoryOf(ip: Ip, subnet: string): string {
    const wasInSubnet = this.#lastSoleHosts.has(ip) && !this.#expiryByScope.has(ip);
    if (wasInSubnet && this.#expiryByScope.size < MAX_SCOPES)
      this.#expiryByScope.set(ip, new Map(this.#expiryByScope.get(subnet)));
    return ip;
  }

  /**
   * The best rank among the preferred node selectors that the owner has had since it acquired the VIP. If its Node label moves to
   * other hosts, they then get the traffic at once. With its current rank, all unlabelled hosts would get some until the VIP moves.
   */
  bestRank(ip: Ip, owner: MemberName, current: number): number {
    const previous = this.#ownerRanks.get(ip);
    const rank = previous?.owner === owner ? Math.min(previous.rank, current) : current;
    this.#ownerRanks.set(ip, { owner, rank });
    return rank;
  }

  /** Records and returns the host that last served the VIP alone. If lbd never saw one, it assumes the first owner that it saw. */
  lastSoleHost(ip: Ip, owner: MemberName, spreadHosts: ReadonlySet<MemberName>): MemberName {
    const [only = owner] = spreadHosts;
    const host = spreadHosts.size <= 1 ? only : (this.#lastSoleHosts.get(ip) ?? owner);
    this.#lastSoleHosts.set(ip, host);
    return host;
  }

  forget(ip: Ip): void {
    this.#expiryByScope.delete(ip);
    this.#lastSoleHosts.delete(ip);
    this.#ownerRanks.delete(ip);
  }
}
