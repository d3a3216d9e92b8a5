import type { PoolConfig } from '../../config/types.ts';
import { type HostView, localSubnets } from '../../iface/host/nic-selection.ts';
import { KnownSubnets, LINGER_MS, type RememberedSubnet } from '../../iface/routed/known-subnets.ts';
import type { NeededAddress } from '../../ipam/types.ts';
import {
  FAMILY_BITS,
  familyOf,
  formatPrefix,
  type Ip,
  ipToNumber,
  meaningIn,
  overlap,
  type Prefix,
  prefixContains,
  prefixOf,
} from '../../lib/ip.ts';
import { rangeWith } from '../../lib/number-ranges.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { AggregateParts } from './aggregate-parts.ts';

/**
 * Decides for each address whether it is local or virtual, and which route a virtual one gets. Keeps the results until a
 * change that affects them, because there are thousands of addresses and few changes.
 */

export type VirtualPlace = {
  /** The pool's aggregate that holds the address, the part of it that routers may be told, or the address alone. */
  readonly route: Prefix;
  /** The same without the address alone. The route is another when the host has no rules for it. */
  readonly aggregate?: Prefix;
  /** Why routers must not be told all of the pool's aggregate; undefined when they may, and without an aggregate. */
  readonly fault?: string | undefined;
  /** Why the address or its route is not as others of the pool. */
  readonly reason: string | undefined;
  /** Why no Service should get this address: it has a special meaning in its aggregate. */
  readonly reserved: string | undefined;
  /** Whether a pool in this host's configuration contains it. */
  readonly isPooled: boolean;
};

/** A range of a pool, as numbers, so that a binary search finds the pool of an address. */
type PoolRange = {
  readonly first: bigint;
  readonly last: bigint;
  readonly pool: string;
  readonly aggregate: number | undefined;
};

/** Results for addresses that no Service has. */
const OTHERS_MAX = 10_000;

export class AddressClassifier {
  readonly #knownSubnets = new KnownSubnets();
  #ranges: Readonly<Record<'v4' | 'v6', readonly PoolRange[]>> = { v4: [], v6: [] };
  #host: HostView | undefined;
  #known = new Map<Ip, VirtualPlace | 'local'>();
  readonly #poolNames = new Map<Ip, string | undefined>();
  #generation = -1;
  #pools: readonly PoolConfig[] = [];
  /** Addresses that others need, and that no aggregate may cover. */
  #needed: readonly NeededAddress[] = [];
  #parts = new AggregateParts();
  /** Addresses that some host owned when lbd last ended. */
  #claimed: ReadonlySet<Ip> = new Set();
  #claimedUntil: Instant = NEVER;

  setPools(pools: readonly PoolConfig[]): void {
    const all = pools.flatMap(({ name, ranges, aggregate }) =>
      ranges.map(({ first, last }) => {
        const family = familyOf(first);
        return {
          family,
          first: ipToNumber(first),
          last: ipToNumber(last),
          pool: name,
          aggregate: aggregate[family],
        };
      }),
    );
    all.sort((left, right) => (left.first < right.first ? -1 : 1));
    this.#ranges = {
      v4: all.filter(({ family }) => family === 'v4'),
      v6: all.filter(({ family }) => family === 'v6'),
    };
    this.#pools = pools;
    this.#poolNames.clear();
    this.#findParts();
  }

  /**
   * Takes the subnets that an earlier run knew. Their addresses stay local until lbd knows that the subnet is gone. Call this
   * before the first `update()`.
   */
  restore(subnets: readonly RememberedSubnet[], now: Instant): void {
    this.#knownSubnets.restore(subnets, now);
  }

  /** Takes the addresses that hosts owned when lbd last ended. They stay local for as long as those of a subnet that is gone. */
  restoreClaimed(ips: Iterable<Ip>, now: Instant): void {
    this.#claimed = new Set(ips);
    this.#claimedUntil = this.#claimed.size === 0 ? NEVER : after(now, LINGER_MS);
    this.#known.clear();
  }

  /** The subnets to save for the next run. */
  remembered(): readonly RememberedSubnet[] {
    return this.#knownSubnets.remembered();
  }

  /**
   * Takes the current state of the host, the subnets of the other members, what others need and no Service has, and the addresses
   * that Services have.
   */
  update(
    host: HostView,
    others: readonly Prefix[],
    now: Instant,
    needed: readonly NeededAddress[] = [],
    taken: ReadonlySet<Ip> = new Set(),
  ): void {
    if (textOf(needed) !== textOf(this.#needed)) {
      this.#needed = needed;
      this.#findParts();
    }
    if (this.#parts.update(taken)) this.#known.clear();
    this.#knownSubnets.update([...localSubnets(host), ...others], now);
    if (now >= this.#claimedUntil) this.restoreClaimed([], now);
    if (host.signature === this.#host?.signature && this.#generation === this.#knownSubnets.generation)
      return;
    this.#host = host;
    this.#generation = this.#knownSubnets.generation;
    this.#known.clear();
  }

  /** Whether `update()` was called. Until then, every address counts as local. */
  get knowsHost(): boolean {
    return this.#host !== undefined;
  }

  /** When to call `update()` again although nothing changed. */
  deadline(): Instant {
    return earliest(this.#knownSubnets.deadline(), this.#claimedUntil);
  }

  /** The place of a virtual address; undefined for a local one, which includes this host's own addresses. */
  of(ip: Ip): VirtualPlace | undefined {
    const known = this.#known.get(ip);
    if (known !== undefined) return known === 'local' ? undefined : known;
    const place = this.#find(ip);
    this.#known.set(ip, place ?? 'local');
    return place;
  }

  /** The pool in this host's configuration that contains the address. */
  poolOf(ip: Ip): string | undefined {
    if (!this.#poolNames.has(ip)) this.#poolNames.set(ip, this.#rangeOf(ip)?.pool);
    return this.#poolNames.get(ip);
  }

  /** Forgets the results for other addresses when there are many. Each plan asks again for some free ones. */
  keepOnly(ips: ReadonlySet<Ip>): void {
    for (const known of [this.#known, this.#poolNames]) {
      if (known.size <= ips.size + OTHERS_MAX) continue;
      for (const ip of known.keys()) if (!ips.has(ip)) known.delete(ip);
    }
  }

  #findParts(): void {
    this.#parts = new AggregateParts(this.#pools, this.#needed);
    this.#known.clear();
  }

  #find(ip: Ip): VirtualPlace | undefined {
    const host = this.#host;
    // Before lbd knows the host's subnets, treat every address as local.
    if (host === undefined || host.ownAddresses.has(ip) || host.gateways.has(ip)) return undefined;
    if (this.#knownSubnets.isLocal(ip) || this.#claimed.has(ip)) return undefined;
    const alone: Prefix = { network: ip, length: FAMILY_BITS[familyOf(ip)] };
    const range = this.#rangeOf(ip);
    // `poolOf()` need not look again for thousands of addresses after a reload.
    this.#poolNames.set(ip, range?.pool);
    const common = { isPooled: range !== undefined };
    if (range?.aggregate === undefined)
      return { ...common, route: alone, reason: undefined, reserved: undefined };
    const aggregate = prefixOf(ip, range.aggregate);
    const name = `the aggregate ${formatPrefix(aggregate)} of pool "${range.pool}"`;
    const harm = harmOf(aggregate, host);
    const part = harm === undefined ? this.#parts.partOf(ip, aggregate) : undefined;
    const isWhole = part?.length === aggregate.length;
    const fault = isWhole ? undefined : `${name} ${harm ?? this.#parts.faultOf(aggregate)}`;
    if (part === undefined)
      return {
        ...common,
        route: alone,
        fault,
        reason: `advertised as a host route: ${fault}`,
        reserved: undefined,
      };
    const meaning = meaningIn(part, ip);
    const reserved =
      meaning && `${ip} is the ${meaning} of ${formatPrefix(part)}, an aggregate of pool "${range.pool}"`;
    const reason = reserved ?? (fault && `advertised with a longer prefix: ${fault}`);
    return { ...common, route: part, aggregate: part, fault, reason, reserved };
  }

  #rangeOf(ip: Ip): PoolRange | undefined {
    return rangeWith(this.#ranges[familyOf(ip)], ipToNumber(ip));
  }
}

function textOf(needed: readonly NeededAddress[]): string {
  return needed.map(({ prefix, why }) => `${formatPrefix(prefix)} ${why}`).join('\n');
}

/**
 * Why this host must not route all of `aggregate` to lbd's link; undefined when it may. The route would also catch this
 * host's traffic for other machines in the aggregate, and drop it.
 */
function harmOf(aggregate: Prefix, host: HostView): string | undefined {
  for (const { name, subnets } of [...host.nics, ...(host.unusable ?? [])]) {
    const subnet = subnets.find((other) => overlap(aggregate, other));
    if (subnet !== undefined) return `overlaps ${formatPrefix(subnet)} of ${name}`;
  }
  for (const gateway of host.gateways)
    if (prefixContains(aggregate, gateway))
      return `contains ${gateway}, the gateway of one of this host's routes`;
  for (const [own, name] of host.ownAddresses)
    if (prefixContains(aggregate, own)) return `contains ${own}, which is on ${name}`;
  return undefined;
}
