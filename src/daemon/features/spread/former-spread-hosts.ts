import type { MemberName } from '../../../election/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import { after, type Instant } from '../../../lib/time.ts';
import { OWNER_EXPIRY_MS } from '../connection-forwarding/owner-history.ts';
import type { Neighbour } from './near-hosts.ts';
import { VISITED_MAX } from './spread-plan.ts';

/** Limit of addresses with sharers of their own. Overflow: lbd searches only the present ones. */
const SCOPES_MAX = 65_536;

/** Remembers which hosts had a share, where there are more hosts than a packet can visit. */
export class FormerSpreadHosts {
  readonly #until = new Map<string, Map<MemberName, Instant>>();
  /** Bounded by the shared addresses. */
  readonly #loneHosts = new Map<Ip, MemberName>();
  /** The same. */
  readonly #ownerRanks = new Map<Ip, { readonly owner: MemberName; readonly rank: number }>();

  /** The hosts to search for a connection. `scope`: what has the same sharers at all times. */
  searched(
    scope: string,
    hosts: readonly Neighbour[],
    spreadHosts: ReadonlySet<MemberName>,
    now: Instant,
  ): readonly Neighbour[] {
    const known = this.#until.get(scope) ?? new Map<MemberName, Instant>();
    for (const [name, until] of known) if (until <= now) known.delete(name);
    for (const name of spreadHosts) known.set(name, after(now, OWNER_EXPIRY_MS));
    if (this.#until.size < SCOPES_MAX || this.#until.has(scope)) this.#until.set(scope, known);
    if (hosts.length <= VISITED_MAX) return hosts;
    // A drained host keeps its connections until they end or somebody stops it, however long that takes.
    return hosts.filter(({ ip, name, isDrained }) => ip === undefined || isDrained || known.has(name));
  }

  /** The scope of a VIP whose hosts differ from those of its subnet. If it had those until now, they may still have connections. */
  ownScope(ip: Ip, subnet: string): string {
    const wasInSubnet = this.#loneHosts.has(ip) && !this.#until.has(ip);
    if (wasInSubnet && this.#until.size < SCOPES_MAX) this.#until.set(ip, new Map(this.#until.get(subnet)));
    return ip;
  }

  /**
   * The best preference rank that the owner has had since it got the VIP. So when its label moves to other hosts, they get the shares
   * at once. Otherwise all hosts without the label would get one until the hand-over.
   */
  bestRank(ip: Ip, owner: MemberName, current: number): number {
    const before = this.#ownerRanks.get(ip);
    const rank = before?.owner === owner ? Math.min(before.rank, current) : current;
    this.#ownerRanks.set(ip, { owner, rank });
    return rank;
  }

  /** The host that served the address alone last. If lbd has not seen that, it was most likely the first owner that lbd has seen. */
  loneHost(ip: Ip, owner: MemberName, spreadHosts: ReadonlySet<MemberName>): MemberName {
    const [only = owner] = spreadHosts;
    const host = spreadHosts.size <= 1 ? only : (this.#loneHosts.get(ip) ?? owner);
    this.#loneHosts.set(ip, host);
    return host;
  }

  forget(ip: Ip): void {
    this.#until.delete(ip);
    this.#loneHosts.delete(ip);
    this.#ownerRanks.delete(ip);
  }
}
