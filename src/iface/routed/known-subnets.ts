import { FAMILY_BITS, familyOf, formatPrefix, type Ip, ipToNumber, type Prefix } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';

/**
 * How long a subnet still counts as layer 2 after the last host has lost it, as when a NIC fails or a member dies. Otherwise its VIPs
 * would become routed VIPs, which would look healthy but get no traffic.
 */
export const SUBNET_RETENTION_MS = 3_600_000;
/** The maximum number of vanished subnets to remember. The one that vanished first is evicted. */
export const MAX_SUBNETS = 1_000;

type Subnet = {
  readonly subnet: Prefix;
  readonly contains: (ip: Ip) => boolean;
  /** When the last host lost the subnet; undefined while any host has it. */
  goneAt: Instant | undefined;
};

/** A subnet that a host has, or used to have. */
export type RememberedSubnet = {
  readonly subnet: Prefix;
  /** When the last host lost the subnet; undefined while any host has it. */
  readonly goneAt: Instant | undefined;
};

export class KnownSubnets {
  /** The subnets that this host or another member has or recently had, by prefix text. Lost subnets are ordered by the time of loss. */
  readonly #subnets = new Map<string, Subnet>();
  #generation = 0;

  /** Sets the subnets that this host and other members currently have. Any other known subnet starts to expire. */
  update(subnets: Iterable<Prefix>, now: Instant): void {
    const missingKeys = new Set(this.#subnets.keys());
    for (const subnet of subnets) {
      const key = formatPrefix(subnet);
      missingKeys.delete(key);
      const existing = this.#subnets.get(key);
      if (existing !== undefined) existing.goneAt = undefined;
      else {
        this.#subnets.set(key, { subnet, contains: containsPredicate(subnet), goneAt: undefined });
        this.#generation += 1;
      }
    }
    this.#expireSubnets(missingKeys, now);
  }

  /** Restores the subnets that an earlier run saved. Call before `update()`. Each subnet expires unless a host still has it. */
  restore(remembered: readonly RememberedSubnet[], now: Instant): void {
    const gone = remembered.map(({ subnet, goneAt }) => ({ subnet, goneAt: earliest(goneAt ?? now, now) }));
    gone.sort((left, right) => left.goneAt - right.goneAt);
    for (const { subnet, goneAt } of gone)
      this.#subnets.set(formatPrefix(subnet), { subnet, contains: containsPredicate(subnet), goneAt });
    this.#generation += 1;
  }

  remembered(): readonly RememberedSubnet[] {
    return Array.from(this.#subnets.values(), ({ subnet, goneAt }) => ({ subnet, goneAt }));
  }

  #expireSubnets(missingKeys: ReadonlySet<string>, now: Instant): void {
    for (const key of missingKeys) {
      const subnet = this.#subnets.get(key);
      if (subnet === undefined || subnet.goneAt !== undefined) continue;
      this.#subnets.delete(key);
      this.#subnets.set(key, { ...subnet, goneAt: now });
    }
    let excess = missingKeys.size - MAX_SUBNETS;
    for (const [key, { goneAt }] of this.#subnets) {
      if (goneAt === undefined) continue;
      excess -= 1;
      if (now < after(goneAt, SUBNET_RETENTION_MS) && excess < 0) continue;
      this.#subnets.delete(key);
      this.#generation += 1;
    }
  }

  /** A counter that changes whenever the results of `isLayer2()` may have changed. */
  get generation(): number {
    return this.#generation;
  }

  isLayer2(ip: Ip): boolean {
    return this.#subnets.values().some(({ contains }) => contains(ip));
  }

  /** When the next vanished subnet expires, so `update()` must be called again. */
  deadline(): Instant {
    let at = NEVER;
    for (const { goneAt } of this.#subnets.values())
      if (goneAt !== undefined) at = earliest(at, after(goneAt, SUBNET_RETENTION_MS));
    return at;
  }
}

function containsPredicate({ network, length }: Prefix): (ip: Ip) => boolean {
  const family = familyOf(network);
  const shift = BigInt(FAMILY_BITS[family] - length);
  const value = ipToNumber(network) >> shift;
  return (ip) => familyOf(ip) === family && ipToNumber(ip) >> shift === value;
}
