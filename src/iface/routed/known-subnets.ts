import { FAMILY_BITS, familyOf, formatPrefix, type Ip, ipToNumber, type Prefix } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';

/**
 * Knows which addresses are local to some host, so that no host serves them as virtual ones: those in a subnet of this
 * host's NICs or, with gossip, of a member's. A subnet counts long after it is gone (LINGER_MS). When a NIC fails or is set
 * up anew, or a member dies, its addresses must not become virtual: they would only look served.
 */

export const LINGER_MS = 3_600_000;
/** Limit of remembered subnets. On overflow, the one that went first is forgotten. */
export const SUBNETS_MAX = 1_000;

type Subnet = {
  readonly subnet: Prefix;
  readonly contains: (ip: Ip) => boolean;
  /** When it went; undefined while a host has it. */
  goneAt: Instant | undefined;
};

/** A subnet that some host has, or had. */
export type RememberedSubnet = {
  readonly subnet: Prefix;
  /** When it went; undefined while a host has it. */
  readonly goneAt: Instant | undefined;
};

export class KnownSubnets {
  /** By prefix as text. Subnets that went earlier come first. At most SUBNETS_MAX besides those that hosts have. */
  readonly #subnets = new Map<string, Subnet>();
  #generation = 0;

  /** Takes all the subnets that hosts have now. */
  update(subnets: Iterable<Prefix>, now: Instant): void {
    const missing = new Set(this.#subnets.keys());
    for (const subnet of subnets) {
      const key = formatPrefix(subnet);
      missing.delete(key);
      const known = this.#subnets.get(key);
      if (known !== undefined) known.goneAt = undefined;
      else {
        this.#subnets.set(key, { subnet, contains: containment(subnet), goneAt: undefined });
        this.#generation += 1;
      }
    }
    this.#forget(missing, now);
  }

  /** Takes the subnets of an earlier run, before the first `update()`. Those that a host had then count as gone since `now`. */
  restore(remembered: readonly RememberedSubnet[], now: Instant): void {
    const gone = remembered.map(({ subnet, goneAt }) => ({ subnet, goneAt: earliest(goneAt ?? now, now) }));
    gone.sort((left, right) => left.goneAt - right.goneAt);
    for (const { subnet, goneAt } of gone)
      this.#subnets.set(formatPrefix(subnet), { subnet, contains: containment(subnet), goneAt });
    this.#generation += 1;
  }

  /** The subnets to save for the next run. */
  remembered(): readonly RememberedSubnet[] {
    return Array.from(this.#subnets.values(), ({ subnet, goneAt }) => ({ subnet, goneAt }));
  }

  #forget(missing: ReadonlySet<string>, now: Instant): void {
    for (const key of missing) {
      const subnet = this.#subnets.get(key);
      if (subnet === undefined || subnet.goneAt !== undefined) continue;
      this.#subnets.delete(key);
      this.#subnets.set(key, { ...subnet, goneAt: now });
    }
    let excess = missing.size - SUBNETS_MAX;
    for (const [key, { goneAt }] of this.#subnets) {
      if (goneAt === undefined) continue;
      excess -= 1;
      if (now < after(goneAt, LINGER_MS) && excess < 0) continue;
      this.#subnets.delete(key);
      this.#generation += 1;
    }
  }

  /** Changes whenever `isLocal()` may answer otherwise than before. */
  get generation(): number {
    return this.#generation;
  }

  isLocal(ip: Ip): boolean {
    return this.#subnets.values().some(({ contains }) => contains(ip));
  }

  /** When to call `update()` again because a subnet that is gone stops counting. */
  deadline(): Instant {
    let at = NEVER;
    for (const { goneAt } of this.#subnets.values())
      if (goneAt !== undefined) at = earliest(at, after(goneAt, LINGER_MS));
    return at;
  }
}

function containment({ network, length }: Prefix): (ip: Ip) => boolean {
  const family = familyOf(network);
  const shift = BigInt(FAMILY_BITS[family] - length);
  const value = ipToNumber(network) >> shift;
  return (ip) => familyOf(ip) === family && ipToNumber(ip) >> shift === value;
}
