import type { Peer, Peers } from '../../../election/peers.ts';
import type { ProtectedAddress } from '../../../ipam/types.ts';
import { hostPrefixOf, type Ip } from '../../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../../lib/time.ts';

/** How long another host's router or server stays blocked for VIPs after gossip drops it. That host's lbd may just be restarting. */
export const RETENTION_MS = 30_000;

/** An address that `host` depends on. `until` is when it stops being blocked; NEVER while a host still gossips it. */
type GossipedAddress = { readonly host: string; readonly until: Instant };

/** Collects the addresses that other hosts depend on, such as their routers and DNS servers, from gossip. */
export class MemberDependencies {
  #lastOthers: readonly Peer[] | undefined;
  #gossiped: ReadonlyMap<Ip, GossipedAddress> = new Map();
  /** When the cached list expires: the earliest expiry of an address that no host gossips any more. */
  #cacheExpiry: Instant = NEVER;
  #addresses: readonly ProtectedAddress[] = [];

  /**
   * The addresses that other hosts depend on. Dead and stopped hosts count too, because they need their routers when they return.
   * Undefined until startup has found another host or timed out. Returns the same array while nothing changes.
   */
  of({ areKnown, others }: Peers, now: Instant): readonly ProtectedAddress[] | undefined {
    if (!areKnown && others.every(({ isConfirmedDown }) => isConfirmedDown)) return undefined;
    if (others === this.#lastOthers && now < this.#cacheExpiry) return this.#addresses;
    this.#lastOthers = others;
    const gossiped = new Map<Ip, GossipedAddress>();
    for (const { name, meta } of others) {
      // Most hosts depend on the same addresses. Attribute each to the host with the lowest name, so that the text is stable.
      for (const ip of meta.needed ?? [])
        if (name < (gossiped.get(ip)?.host ?? '\u{10ffff}')) gossiped.set(ip, { host: name, until: NEVER });
    }
    this.#keepWithdrawn(gossiped, now);
    const isSame =
      gossiped.size === this.#gossiped.size &&
      gossiped.entries().every(([ip, { host }]) => this.#gossiped.get(ip)?.host === host);
    if (!isSame) this.#addresses = Array.from(gossiped, ([ip, { host }]) => toProtectedAddress(ip, host));
    this.#gossiped = gossiped;
    return this.#addresses;
  }

  /** Whether the last result of `of()` has an address that no host gossips any more. */
  get isExpiring(): boolean {
    return this.#cacheExpiry !== NEVER;
  }

  #keepWithdrawn(gossiped: Map<Ip, GossipedAddress>, now: Instant): void {
    this.#cacheExpiry = NEVER;
    for (const [ip, previous] of this.#gossiped) {
      const until = earliest(previous.until, after(now, RETENTION_MS));
      if (gossiped.has(ip) || until <= now) continue;
      gossiped.set(ip, { host: previous.host, until });
      this.#cacheExpiry = earliest(this.#cacheExpiry, until);
    }
  }
}

/** Builds the entry for an address that another host depends on. That address may be a Service's VIP, hence `mayBeService`. */
function toProtectedAddress(ip: Ip, host: string): ProtectedAddress {
  return { prefix: hostPrefixOf(ip), why: `an address that the host ${host} needs`, mayBeService: true };
}
