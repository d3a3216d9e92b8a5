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
  type Prefix,
  prefixContains,
  prefixesOverlap,
  prefixOf,
  specialRoleIn,
} from '../../lib/ip.ts';
import { findRange } from '../../lib/number-ranges.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { AggregateParts } from './aggregate-parts.ts';

/**
 * Classifies each VIP as layer 2 or routed, and chooses the route of a routed VIP. Results are cached, because there are thousands of
 * VIPs and few changes.
 */

export type VirtualPlace = {
  /** The prefix to advertise: the pool's aggregate, the part of it that is safe to advertise, or a host route. */
  readonly route: Prefix;
  /** The aggregate or its part; absent for a host route. Differs from `route` if this host has no routing rules for the aggregate. */
  readonly aggregate?: Prefix;
  /** Why the pool's aggregate must not be advertised whole; undefined if it may be, or if there is no aggregate. */
  readonly fault?: string | undefined;
  /** Why this VIP or its route is treated differently from the rest of the pool. */
  readonly reason: string | undefined;
  /** Why the address must not be allocated, for example because it is the aggregate's network address. */
  readonly reserved: string | undefined;
  /** Whether a pool in this host's configuration contains the VIP. */
  readonly isPooled: boolean;
};

/** A pool's range in numeric form, for the binary search that finds the pool of an address. */
type PoolRange = {
  readonly first: bigint;
  readonly last: bigint;
  readonly pool: string;
  readonly aggregate: number | undefined;
};

/** Limit on cached results for addresses that no Service uses. */
const OTHERS_MAX = 10_000;

export class AddressClassifier {
  readonly #knownSubnets = new KnownSubnets();
  #ranges: Readonly<Record<'v4' | 'v6', readonly PoolRange[]>> = { v4: [], v6: [] };
  #host: HostView | undefined;
  #known = new Map<Ip, VirtualPlace | 'local'>();
  readonly #poolNames = new Map<Ip, string | undefined>();
  #generation = -1;
  #pools: readonly PoolConfig[] = [];
  /** Addresses that the cluster depends on, which no aggregate may cover. */
  #needed: readonly NeededAddress[] = [];
  #parts = new AggregateParts();
  /** Layer 2 VIPs that had an owner when lbd last exited. */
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

  /** Restores the previous run's subnets, so that their VIPs stay layer 2 until the subnet is known to be gone. Call before `update()`. */
  restore(subnets: readonly RememberedSubnet[], now: Instant): void {
    this.#knownSubnets.restore(subnets, now);
  }

  /** Restores the VIPs that had an owner when lbd last exited. They stay layer 2 for `LINGER_MS`, like those of a vanished subnet. */
  restoreClaimed(ips: Iterable<Ip>, now: Instant): void {
    this.#claimed = new Set(ips);
    this.#claimedUntil = this.#claimed.size === 0 ? NEVER : after(now, LINGER_MS);
    this.#known.clear();
  }

  /** The subnets to save for the next run. */
  remembered(): readonly RememberedSubnet[] {
    return this.#knownSubnets.remembered();
  }

  /** Updates the inputs of the classification, and clears the cache if they changed. */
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

  /** Whether `update()` has been called. Until then, every VIP counts as layer 2. */
  get knowsHost(): boolean {
    return this.#host !== undefined;
  }

  /** When to call `update()` again even if nothing has changed. */
  deadline(): Instant {
    return earliest(this.#knownSubnets.deadline(), this.#claimedUntil);
  }

  /** The route of a routed VIP; undefined for a layer 2 VIP and for this host's own addresses. */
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

  /** Trims oversized caches to `ips`. Some slack remains, because each reconciliation looks up the same few free addresses. */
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
    // Until the host's subnets are known, treat every VIP as layer 2.
    if (host === undefined || host.ownAddresses.has(ip) || host.gateways.has(ip)) return undefined;
    if (this.#knownSubnets.isLocal(ip) || this.#claimed.has(ip)) return undefined;
    const alone: Prefix = { network: ip, length: FAMILY_BITS[familyOf(ip)] };
    const range = this.#rangeOf(ip);
    // Saves `poolOf()` a second lookup for thousands of VIPs after a reload.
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
    const meaning = specialRoleIn(part, ip);
    const reserved =
      meaning && `${ip} is the ${meaning} of ${formatPrefix(part)}, an aggregate of pool "${range.pool}"`;
    const reason = reserved ?? (fault && `advertised with a longer prefix: ${fault}`);
    return { ...common, route: part, aggregate: part, fault, reason, reserved };
  }

  #rangeOf(ip: Ip): PoolRange | undefined {
    return findRange(this.#ranges[familyOf(ip)], ipToNumber(ip));
  }
}

function textOf(needed: readonly NeededAddress[]): string {
  return needed.map(({ prefix, why }) => `${formatPrefix(prefix)} ${why}`).join('\n');
}

/**
 * Why this host must not route all of `aggregate` to kube-lb0; undefined if it may. The route would also catch, and drop, this host's
 * traffic to other machines in the aggregate.
 */
function harmOf(aggregate: Prefix, host: HostView): string | undefined {
  for (const { name, subnets } of [...host.nics, ...(host.unusable ?? [])]) {
    const subnet = subnets.find((other) => prefixesOverlap(aggregate, other));
    if (subnet !== undefined) return `overlaps ${formatPrefix(subnet)} of ${name}`;
  }
  for (const gateway of host.gateways)
    if (prefixContains(aggregate, gateway))
      return `contains ${gateway}, the gateway of one of this host's routes`;
  for (const [own, name] of host.ownAddresses)
    if (prefixContains(aggregate, own)) return `contains ${own}, which is on ${name}`;
  return undefined;
}
