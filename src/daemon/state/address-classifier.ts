/** Classifies each VIP as layer 2 or routed, and chooses its route. Caches the results, because there are thousands of VIPs. */

import type { PoolConfig } from '../../config/types.ts';
import { type HostView, layer2Subnets } from '../../iface/host/nic-selection.ts';
import { vipNetworkOf } from '../../iface/host/vip-networks.ts';
import {
  KnownSubnets,
  type RememberedSubnet,
  SUBNET_RETENTION_MS,
} from '../../iface/routed/known-subnets.ts';
import type { ProtectedAddress } from '../../ipam/types.ts';
import { isSameList } from '../../lib/comparison.ts';
import {
  type Family,
  familyOf,
  formatPrefix,
  hostPrefixOf,
  type Ip,
  ipToNumber,
  isSamePrefix,
  type Prefix,
  prefixContains,
  prefixesOverlap,
  prefixOf,
  prefixRange,
  rangesOverlap,
  specialRoleIn,
} from '../../lib/ip.ts';
import { findRange, mergeRanges, type NumberRange } from '../../lib/number-ranges.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { PoolMode } from '../types.ts';
import { AggregateParts } from './aggregate-parts.ts';

export type VipRoute = {
  /** The prefix to advertise: the pool's aggregate, a longer prefix within it that covers no other machine, or a host route. */
  readonly route: Prefix;
  /** The pool's aggregate route, or its safe sub-prefix. It is also set while missing ip rules force a host route. */
  readonly aggregate?: Prefix;
  /** Why the pool's aggregate must not be advertised whole; undefined if it may be, or if there is no aggregate. */
  readonly aggregateError?: string | undefined;
  /** True if the aggregate is split because it covers an address in use, and not only addresses outside all pools. */
  readonly hasConflict?: boolean;
  /** A note for the status: why the VIP has a longer prefix than its pool's aggregate route, or is a reserved address of that route. */
  readonly reason: string | undefined;
  /** Why the address must not be allocated, for example because it is the aggregate's network address. */
  readonly reservedReason: string | undefined;
  /** Whether a pool in this host's configuration contains the VIP. */
  readonly isInPool: boolean;
};

/** A pool's range in numeric form, for the binary search that finds the pool of an address. */
type PoolRange = {
  readonly first: bigint;
  readonly last: bigint;
  readonly pool: string;
  readonly aggregate: number | undefined;
  readonly isLayer2: boolean;
};

/** A cache keeps as many addresses that no Service uses as there are VIPs, and at least this many. */
const MIN_UNUSED_CACHE_ENTRIES = 1_000;

export class AddressClassifier {
  readonly #knownSubnets = new KnownSubnets();
  #poolRanges: Readonly<Record<'v4' | 'v6', readonly PoolRange[]>> = { v4: [], v6: [] };
  #host: HostView | undefined;
  readonly #routeCache = new Map<Ip, VipRoute | 'local'>();
  #generation = 0;
  readonly #poolNameCache = new Map<Ip, string | undefined>();
  /** Cache of the addresses that are layer 2: all known subnets and VIP networks. */
  #layer2Ranges: Partial<Record<Family, readonly NumberRange[]>> = {};
  #subnetsVersion = -1;
  #pools: readonly PoolConfig[] = [];
  /** Addresses that the cluster depends on, which no aggregate may cover. */
  #protectedAddresses: readonly ProtectedAddress[] = [];
  #aggregateParts = new AggregateParts();
  /** Layer 2 VIPs that had an owner when lbd last exited. */
  #restoredVips: ReadonlySet<Ip> = new Set();
  #restoredUntil: Instant = NEVER;

  setPools(pools: readonly PoolConfig[]): void {
    const poolRanges = pools.flatMap(({ name, ranges, aggregate, layer2 }) =>
      ranges.map(({ first, last }) => {
        const family = familyOf(first);
        const bounds = { first: ipToNumber(first), last: ipToNumber(last) };
        return {
          family,
          ...bounds,
          pool: name,
          aggregate: aggregate[family],
          isLayer2: layer2 !== undefined,
        };
      }),
    );
    poolRanges.sort((left, right) => (left.first < right.first ? -1 : 1));
    const { v4 = [], v6 = [] } = Object.groupBy(poolRanges, ({ family }) => family);
    this.#poolRanges = { v4, v6 };
    this.#pools = pools;
    this.#poolNameCache.clear();
    this.#resetSubPrefixes();
  }

  /** Restores the previous run's subnets, so that VIPs in them stay layer 2 while NICs have no address yet. Call before `update()`. */
  restore(subnets: readonly RememberedSubnet[], now: Instant): void {
    this.#knownSubnets.restore(subnets, now);
  }

  /** Restores the layer 2 VIPs that had an owner when lbd last exited. They stay layer 2 for `SUBNET_RETENTION_MS`. */
  restoreClaimed(ips: Iterable<Ip>, now: Instant): void {
    this.#restoredVips = new Set(ips);
    this.#restoredUntil = this.#restoredVips.size === 0 ? NEVER : after(now, SUBNET_RETENTION_MS);
    this.#forgetRoutes();
  }

  /** The known layer 2 subnets, to be saved for lbd's next run. */
  savedSubnets(): readonly RememberedSubnet[] {
    return this.#knownSubnets.remembered();
  }

  /** Updates the subnets and addresses from which VIPs are classified as layer 2 or routed. Clears the cache if they changed. */
  update(
    host: HostView,
    memberSubnets: readonly Prefix[],
    now: Instant,
    protectedAddresses: readonly ProtectedAddress[] = [],
    usedVips: ReadonlySet<Ip> = new Set(),
  ): void {
    if (!isSameList(protectedAddresses, this.#protectedAddresses, isSameProtection)) {
      this.#protectedAddresses = protectedAddresses;
      this.#resetSubPrefixes();
    }
    this.trimCaches(usedVips);
    if (this.#aggregateParts.update(usedVips)) this.#forgetRoutes();
    this.#knownSubnets.update([...layer2Subnets(host), ...memberSubnets], now);
    if (now >= this.#restoredUntil) this.restoreClaimed([], now);
    if (host.signature === this.#host?.signature && this.#subnetsVersion === this.#knownSubnets.generation)
      return;
    this.#host = host;
    this.#subnetsVersion = this.#knownSubnets.generation;
    this.#layer2Ranges = {};
    this.#forgetRoutes();
  }

  /** A counter that changes whenever the results of `routeOf()` may have changed. */
  get generation(): number {
    return this.#generation;
  }

  /** Whether `update()` has supplied this host's subnets. Until then, every VIP is classified as layer 2. */
  get knowsHost(): boolean {
    return this.#host !== undefined;
  }

  /** When to call `update()` again even if nothing has changed. */
  deadline(): Instant {
    return earliest(this.#knownSubnets.deadline(), this.#restoredUntil);
  }

  /** The route of a routed VIP; undefined for a layer 2 VIP and for this host's own addresses. */
  routeOf(ip: Ip): VipRoute | undefined {
    const cached = this.#routeCache.get(ip);
    if (cached !== undefined) return cached === 'local' ? undefined : cached;
    const vipRoute = this.#classify(ip);
    this.#routeCache.set(ip, vipRoute ?? 'local');
    return vipRoute;
  }

  /** Whether VIPs from these ranges of one family are layer 2, routed, or some of each. */
  modeOf(ranges: readonly NumberRange[], family: Family): PoolMode {
    this.#layer2Ranges[family] ??= mergeRanges(
      [
        ...this.#knownSubnets.remembered().map(({ subnet }) => prefixRange(subnet)),
        ...(this.#host?.vipNetworks ?? []).flatMap((network) => network.ranges),
      ],
      family,
    );
    let [hasLayer2, hasRouted] = [false, false];
    for (const { first, last } of ranges) {
      const layer2 = findRange(this.#layer2Ranges[family], first, last);
      hasLayer2 ||= layer2 !== undefined;
      hasRouted ||= layer2 === undefined || first < layer2.first || last > layer2.last;
    }
    if (!hasLayer2) return 'routed';
    return hasRouted ? 'mixed' : 'layer2';
  }

  poolOf(ip: Ip): string | undefined {
    if (!this.#poolNameCache.has(ip)) this.#poolNameCache.set(ip, this.#rangeOf(ip)?.pool);
    return this.#poolNameCache.get(ip);
  }

  /** Shrinks each oversized cache to the addresses in use. Small caches are kept, because the same free addresses recur. */
  trimCaches(usedVips: ReadonlySet<Ip>): void {
    for (const cached of [this.#routeCache, this.#poolNameCache]) {
      if (cached.size <= usedVips.size + Math.max(MIN_UNUSED_CACHE_ENTRIES, usedVips.size)) continue;
      for (const ip of cached.keys()) if (!usedVips.has(ip)) cached.delete(ip);
    }
  }

  #forgetRoutes(): void {
    this.#routeCache.clear();
    this.#generation += 1;
  }

  #resetSubPrefixes(): void {
    this.#aggregateParts = new AggregateParts(this.#pools, this.#protectedAddresses);
    this.#forgetRoutes();
  }

  #classify(ip: Ip): VipRoute | undefined {
    const host = this.#host;
    // Until the host's subnets are known, treat every VIP as layer 2.
    if (host === undefined || host.ownAddresses.has(ip) || host.gateways.has(ip)) return undefined;
    if (this.#knownSubnets.isLayer2(ip) || this.#restoredVips.has(ip)) return undefined;
    const hostRoute: Prefix = hostPrefixOf(ip);
    const range = this.#rangeOf(ip);
    if (range?.isLayer2 === true || vipNetworkOf(ip, host) !== undefined) return undefined;
    // Fill the cache of `poolOf()` too, which avoids a second search for each of thousands of VIPs after a reload.
    this.#poolNameCache.set(ip, range?.pool);
    const common = { isInPool: range !== undefined };
    if (range?.aggregate === undefined)
      return { ...common, route: hostRoute, reason: undefined, reservedReason: undefined };
    const aggregate = prefixOf(ip, range.aggregate);
    const name = `the aggregate ${formatPrefix(aggregate)} of pool "${range.pool}"`;
    const conflict = hostConflictOf(aggregate, host);
    const part = conflict === undefined ? this.#aggregateParts.safePrefixOf(ip, aggregate) : undefined;
    const isWhole = part?.length === aggregate.length;
    const inUse = isWhole ? undefined : (conflict ?? this.#aggregateParts.conflictOf(aggregate));
    const aggregateError = isWhole
      ? undefined
      : `${name} ${inUse ?? 'contains addresses that are not in any pool'}`;
    const split = { ...common, aggregateError, hasConflict: inUse !== undefined };
    if (part === undefined) {
      const reason = `advertised as a host route: ${aggregateError}`;
      return { ...split, route: hostRoute, reason, reservedReason: undefined };
    }
    const meaning = specialRoleIn(part, ip);
    const reservedReason =
      meaning && `${ip} is the ${meaning} of ${formatPrefix(part)}, an aggregate of pool "${range.pool}"`;
    const reason = reservedReason ?? (aggregateError && `advertised with a longer prefix: ${aggregateError}`);
    return { ...split, route: part, aggregate: part, reason, reservedReason };
  }

  #rangeOf(ip: Ip): PoolRange | undefined {
    return findRange(this.#poolRanges[familyOf(ip)], ipToNumber(ip));
  }
}

function isSameProtection(left: ProtectedAddress, right: ProtectedAddress): boolean {
  return left.why === right.why && isSamePrefix(left.prefix, right.prefix);
}

/** Why routing all of `aggregate` to kube-lb0 would drop this host's traffic to other machines; undefined if it would not. */
function hostConflictOf(aggregate: Prefix, host: HostView): string | undefined {
  for (const { name, subnets } of [...host.nics, ...(host.unusable ?? [])]) {
    const subnet = subnets.find((other) => prefixesOverlap(aggregate, other));
    if (subnet !== undefined) return `overlaps ${formatPrefix(subnet)} of ${name}`;
  }
  const aggregateRange = prefixRange(aggregate);
  const network = host.vipNetworks?.find(({ ranges }) =>
    ranges.some((range) => rangesOverlap(range, aggregateRange)),
  );
  if (network !== undefined) return `overlaps ${network.name}, which is layer 2`;
  for (const gateway of host.gateways)
    if (prefixContains(aggregate, gateway))
      return `contains ${gateway}, the gateway of one of this host's routes`;
  for (const [ownIp, name] of host.ownAddresses)
    if (prefixContains(aggregate, ownIp)) return `contains ${ownIp}, which is on ${name}`;
  return undefined;
}
