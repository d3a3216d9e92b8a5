import type { MemberName } from '../../../election/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import { after, type Instant } from '../../../lib/time.ts';
import { OWNER_EXPIRY_MS } from '../connection-forwarding/owner-history.ts';
import { MAX_VISITED_HOSTS } from './spread-plan.ts';
import type { Neighbour } from './subnet-hosts.ts';

/** Maximum number of scopes (subnets or VIPs) with a history. Beyond it, only the current hosts are searched. */
const MAX_SCOPES = 65_536;

/** Remembers which hosts have served a VIP, to narrow the search when a subnet has more hosts than a packet can visit. */
export class FormerSpreadHosts {
  readonly #expiryByScope = new Map<string, Map<MemberName, Instant>>();
  /** The last host that served each VIP alone. Bounded by the active-active VIPs. */
  readonly #loneHosts = new Map<Ip, MemberName>();
  /** The best preference rank of each VIP's owner. Bounded by the active-active VIPs. */
  readonly #ownerRanks = new Map<Ip, { readonly owner: MemberName; readonly rank: number }>();

  /** The hosts to search for an unknown connection. `scope` is a subnet or VIP whose VIPs always have the same hosts. */
  hostsToSearch(
    scope: string,
    hosts: readonly Neighbour[],
    spreadHosts: ReadonlySet<MemberName>,
    now: Instant,
  ): readonly Neighbour[] {
    const expiries = this.#expiryByScope.get(scope) ?? new Map<MemberName, Instant>();
    for (const [name, until] of expiries) if (until <= now) expiries.delete(name);
    for (const name of spreadHosts) expiries.set(name, after(now, OWNER_EXPIRY_MS));
    if (this.#expiryByScope.size < MAX_SCOPES || this.#expiryByScope.has(scope))
      this.#expiryByScope.set(scope, expiries);
    if (hosts.length <= MAX_VISITED_HOSTS) return hosts;
    // A drained host keeps its connections until they close or the host is stopped, however long that takes.
    return hosts.filter(({ ip, name, isDrained }) => ip === undefined || isDrained || expiries.has(name));
  }

  /** The scope of a VIP whose hosts differ from its subnet's. It inherits the subnet's history, whose hosts may still have connections. */
  ownScope(ip: Ip, subnet: string): string {
    const wasInSubnet = this.#loneHosts.has(ip) && !this.#expiryByScope.has(ip);
    if (wasInSubnet && this.#expiryByScope.size < MAX_SCOPES)
      this.#expiryByScope.set(ip, new Map(this.#expiryByScope.get(subnet)));
    return ip;
  }

  /**
   * The owner's best preference rank since it acquired the VIP. When its label moves to other hosts, they then get the traffic at
   * once. Otherwise all hosts without the label would get a share until the hand-over.
   */
  bestRank(ip: Ip, owner: MemberName, current: number): number {
    const previous = this.#ownerRanks.get(ip);
    const rank = previous?.owner === owner ? Math.min(previous.rank, current) : current;
    this.#ownerRanks.set(ip, { owner, rank });
    return rank;
  }

  /** The host that last served the VIP alone. If lbd has not observed that, the first owner that it saw is the best guess. */
  loneHost(ip: Ip, owner: MemberName, spreadHosts: ReadonlySet<MemberName>): MemberName {
    const [only = owner] = spreadHosts;
    const host = spreadHosts.size <= 1 ? only : (this.#loneHosts.get(ip) ?? owner);
    this.#loneHosts.set(ip, host);
    return host;
  }

  forget(ip: Ip): void {
    this.#expiryByScope.delete(ip);
    this.#loneHosts.delete(ip);
    this.#ownerRanks.delete(ip);
  }
}
