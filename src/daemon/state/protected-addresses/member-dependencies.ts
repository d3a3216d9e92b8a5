import type { Election } from '../../../election/election.ts';
import type { ProtectedAddress } from '../../../ipam/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../../lib/time.ts';
import { hostPrefixOf } from './protected-addresses.ts';

/** An address stays protected this long after the last host stops gossiping it: a restarting lbd has not read its files yet. */
export const RETENTION_MS = 30_000;

/** `until` is the expiry; NEVER while a host still gossips the address. */
type GossipedAddress = { readonly host: string; readonly until: Instant };

/** Collects the protected addresses that other hosts gossip, such as their routers and DNS servers. */
export class MemberDependencies {
  readonly #self: string;
  #version: number | undefined;
  #advertised: ReadonlyMap<Ip, GossipedAddress> = new Map();
  /** When the first withdrawn address expires. */
  #validUntil: Instant = NEVER;
  #addresses: readonly ProtectedAddress[] = [];

  /** `self` is this host's name. Its own addresses are skipped. */
  constructor(self: string) {
    this.#self = self;
  }

  /**
   * Returns the same array while nothing changes, and undefined just after startup, before any other host has been seen. Dead and
   * departed members still count, because they need their routers when they return. Empty without gossip.
   */
  of(
    election: Pick<Election, 'swim' | 'ownership'> | undefined,
    now: Instant,
  ): readonly ProtectedAddress[] | undefined {
    if (election === undefined) return this.#addresses;
    const { swim, ownership } = election;
    const members = swim.members();
    if (members.size < 2 && !ownership.inspect().holdDown.isStartupOver) return undefined;
    if (swim.version === this.#version && now < this.#validUntil) return this.#addresses;
    this.#version = swim.version;
    const advertised = new Map<Ip, GossipedAddress>();
    for (const { name, meta } of members.values()) {
      if (name === this.#self) continue;
      // Most hosts depend on the same addresses. Attribute each to the host with the lowest name, so that the text is stable.
      for (const ip of meta.needed ?? [])
        if (name < (advertised.get(ip)?.host ?? '\u{10ffff}'))
          advertised.set(ip, { host: name, until: NEVER });
    }
    this.#keepWithdrawn(advertised, now);
    const isSame =
      advertised.size === this.#advertised.size &&
      advertised.entries().every(([ip, { host }]) => this.#advertised.get(ip)?.host === host);
    if (!isSame) this.#addresses = Array.from(advertised, ([ip, { host }]) => toProtectedAddress(ip, host));
    this.#advertised = advertised;
    return this.#addresses;
  }

  #keepWithdrawn(advertised: Map<Ip, GossipedAddress>, now: Instant): void {
    this.#validUntil = NEVER;
    for (const [ip, previous] of this.#advertised) {
      const until = earliest(previous.until, after(now, RETENTION_MS));
      if (advertised.has(ip) || until <= now) continue;
      advertised.set(ip, { host: previous.host, until });
      this.#validUntil = earliest(this.#validUntil, until);
    }
  }
}

/** The address may be a Service's VIP: only the other host knows what is behind it. */
function toProtectedAddress(ip: Ip, host: string): ProtectedAddress {
  return { prefix: hostPrefixOf(ip), why: `an address that the host ${host} needs`, mayBeService: true };
}
