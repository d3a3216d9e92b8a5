import type { PoolConfig } from '../../../config/types.ts';
import type { Renumbering } from '../../../ipam/claimant.ts';
import { compilePools, isDhcp, isInPool, locate } from '../../../ipam/pools.ts';
import type { Allocation } from '../../../ipam/types.ts';
import type { Service, ServiceKey } from '../../../kube/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { LeaseRequest } from './lease.ts';

/**
 * Plans the leases of pools with `ipam = "dhcp"`. Each Service has one lease, for its first VIP in such a pool. If Services share a
 * VIP, the oldest has the lease.
 */

export type PlannedLease = {
  readonly service: ServiceKey;
  readonly pool: string;
  readonly request: LeaseRequest;
  /** The VIPs from DHCP pools in the Service's status, in status order. */
  readonly current: readonly Ip[];
};

export type LeasePlan = {
  /** Sorted by Service age, oldest first. */
  readonly leases: readonly PlannedLease[];
  /** The leases that exceed their pool's `max_leases`. */
  readonly beyond: readonly PlannedLease[];
  /** VIPs that Services still have although a server has since leased them a different address. */
  readonly former: ReadonlySet<Ip>;
  /** The VIPs from DHCP pools in the status of any Service. */
  readonly inUse: ReadonlySet<Ip>;
};

export type LeasePlanInput = {
  readonly pools: readonly PoolConfig[];
  readonly allocations: readonly Allocation[];
  readonly services: ReadonlyMap<ServiceKey, Service>;
  /** Only the allocator requests new addresses. */
  readonly isAllocator: boolean;
};

const NO_LEASES: LeasePlan = { leases: [], beyond: [], former: new Set(), inUse: new Set() };

export function planLeases({ pools, allocations, services, isAllocator }: LeasePlanInput): LeasePlan {
  const compiled = compilePools(pools);
  if (!compiled.list.some(isDhcp)) return NO_LEASES;
  const poolOf = (ip: Ip) => {
    const place = locate(compiled, ip);
    return isInPool(place) && isDhcp(place.range.pool) ? place.range.pool.name : undefined;
  };
  const found: PlannedLease[] = [];
  const holders = new Set<Ip>();
  const others: Ip[] = [];
  const inUse = new Set<Ip>();
  const age = (key: ServiceKey) => services.get(key)?.createdAt ?? Number.POSITIVE_INFINITY;
  const byAge = allocations.toSorted(
    (left, right) => age(left.service) - age(right.service) || (left.service < right.service ? -1 : 1),
  );
  for (const allocation of byAge) {
    const { service } = allocation;
    if (allocation.kind === 'release' || allocation.kind === 'refused') continue;
    const all = allocation.kind === 'settled' ? allocation.addresses : allocation.current;
    const current = all.filter((ip) => poolOf(ip) !== undefined);
    for (const ip of current) inUse.add(ip);
    const wanted = isAllocator ? [...new Set([...allocation.addresses, ...current])] : current;
    const [first, ...more] = wanted.flatMap((ip) => {
      const pool = poolOf(ip);
      return pool === undefined ? [] : [{ ip, pool }];
    });
    others.push(...more.map(({ ip }) => ip));
    if (first !== undefined && !holders.has(first.ip)) {
      const { ip, pool } = first;
      const hasIt = current.includes(ip);
      holders.add(ip);
      found.push({ service, pool, current, request: { ip, hasIt, others: othersFor(hasIt, isAllocator) } });
    } else if (first === undefined && isAllocator && allocation.kind === 'probing' && allocation.lease) {
      const { ip, isExact, sharedWith } = allocation.lease;
      if (sharedWith !== undefined) continue;
      const request = { ip, hasIt: false, others: isExact ? 'never' : 'now' } as const;
      found.push({ service, pool: allocation.pool ?? '', current, request });
    }
  }
  const counts = new Map<string, number>();
  const isWithin = ({ pool }: PlannedLease) => {
    const count = (counts.get(pool) ?? 0) + 1;
    counts.set(pool, count);
    return count <= (compiled.byName.get(pool)?.rules?.maxLeases ?? 0);
  };
  const { leases = [], beyond = [] } = Object.groupBy(found, (each) =>
    isWithin(each) ? 'leases' : 'beyond',
  );
  return { leases, beyond, inUse, former: new Set(others.filter((ip) => !holders.has(ip))) };
}

/** The status change when a server grants a new address: it goes first, and the old VIPs stay after it. Undefined if it is already first. */
export function renumberingFor({ current }: PlannedLease, granted: Ip | undefined): Renumbering | undefined {
  if (granted === undefined || current.length === 0 || current[0] === granted) return undefined;
  return { old: new Set(current.filter((ip) => ip !== granted)), keepsOld: true, first: granted };
}

/**
 * Whether an offered address is in use elsewhere. A server that lost its leases may offer another Service's VIP, which no probe finds
 * while it is not announced. The Service's own VIPs are exempt, because a probe does find those.
 */
export function isTaken(
  ip: Ip,
  { current }: PlannedLease,
  { inUse }: Pick<LeasePlan, 'inUse'>,
  isBlocked: (ip: Ip) => boolean,
): boolean {
  return !current.includes(ip) && (inUse.has(ip) || isBlocked(ip));
}

/** Only the allocator can write a Service's status, so no other host may accept a different address. */
function othersFor(hasIt: boolean, isAllocator: boolean): LeaseRequest['others'] {
  if (!isAllocator) return 'never';
  return hasIt ? 'late' : 'now';
}
