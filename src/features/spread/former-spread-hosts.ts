/**
 * In a large subnet, a search visits only drained hosts and those that had a share in the last 24 hours. The shares are not saved, so lbd
 * knows only those since its own start.
 */

import type { MemberName } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, type Instant } from '../../lib/time.ts';
import { OWNER_EXPIRY_MS } from '../keep-connections/owner-history.ts';
import { MAX_VISITED_HOSTS } from './spread-plan.ts';
import type { SubnetMember } from './subnet-hosts.ts';

/** Maximum number of subnets and VIPs for which past serving hosts are remembered. For further ones, only current hosts are known. */
const MAX_HISTORIES = 65_536;

/** Remembers which hosts have served a VIP. In a large subnet, packets without a conntrack entry are forwarded only to these hosts. */
export class FormerSpreadHosts {
  readonly #hostExpiries = new Map<string, Map<MemberName, Instant>>();
  /** For each active-active VIP, the last host that served all its connections alone. */
  readonly #lastSoleHosts = new Map<Ip, MemberName>();
  /** For each VIP, the best match that its current owner has had with the preferred node selectors. A lower rank is better. */
  readonly #ownerRanks = new Map<Ip, { readonly owner: MemberName; readonly rank: number }>();

  /** The hosts to try for a packet without a conntrack entry. `historyKey` is the key of the history to use: a subnet, or a single VIP. */
  hostsToSearch(
    historyKey: string,
    hosts: readonly SubnetMember[],
    spreadHosts: ReadonlySet<MemberName>,
    now: Instant,
  ): readonly SubnetMember[] {
    const expiries = this.#hostExpiries.get(historyKey) ?? new Map<MemberName, Instant>();
    for (const [name, until] of expiries) if (until <= now) expiries.delete(name);
    for (const name of spreadHosts) expiries.set(name, after(now, OWNER_EXPIRY_MS));
    if (this.#hostExpiries.size < MAX_HISTORIES || this.#hostExpiries.has(historyKey))
      this.#hostExpiries.set(historyKey, expiries);
    if (hosts.length <= MAX_VISITED_HOSTS) return hosts;
    // Include drained hosts, which keep their connections until these close or the host is stopped, however long that takes.
    return hosts.filter(({ ip, name, isDrained }) => ip === undefined || isDrained || expiries.has(name));
  }

  /** Starts a separate history of serving hosts for a VIP, and returns its key. It begins as a copy of the subnet's history. */
  separateHistoryOf(ip: Ip, subnet: string): string {
    const wasInSubnet = this.#lastSoleHosts.has(ip) && !this.#hostExpiries.has(ip);
    if (wasInSubnet && this.#hostExpiries.size < MAX_HISTORIES)
      this.#hostExpiries.set(ip, new Map(this.#hostExpiries.get(subnet)));
    return ip;
  }

  /**
   * The owner's best rank among the preferred node selectors since it acquired the VIP. If its Node label moves to other hosts, this
   * rank sends the traffic to them at once. Its current rank would send traffic to all unlabelled hosts until the VIP moves.
   */
  bestRank(ip: Ip, owner: MemberName, current: number): number {
    const previous = this.#ownerRanks.get(ip);
    const rank = previous?.owner === owner ? Math.min(previous.rank, current) : current;
    this.#ownerRanks.set(ip, { owner, rank });
    return rank;
  }

  /** Records and returns the host that last served the VIP alone. If none is known, assumes the VIP's first known owner. */
  lastSoleHost(ip: Ip, owner: MemberName, spreadHosts: ReadonlySet<MemberName>): MemberName {
    const [only = owner] = spreadHosts;
    const host = spreadHosts.size <= 1 ? only : (this.#lastSoleHosts.get(ip) ?? owner);
    this.#lastSoleHosts.set(ip, host);
    return host;
  }

  forget(ip: Ip): void {
    this.#hostExpiries.delete(ip);
    this.#lastSoleHosts.delete(ip);
    this.#ownerRanks.delete(ip);
  }
}
