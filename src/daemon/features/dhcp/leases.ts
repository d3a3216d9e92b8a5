import type { PoolConfig } from '../../../config/types.ts';
import type { Renumbering } from '../../../ipam/claimant.ts';
import { compilePools, isDhcp, isInPool, locate } from '../../../ipam/pools.ts';
import type { Allocation } from '../../../ipam/types.ts';
import type { Service, ServiceKey } from '../../../kube/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { LeaseRequest } from './lease.ts';

/**
 * Which Services need a lease of which address, by the pools with `ipam = "dhcp"`. Each Service has one lease: that of its first
 * address in such a pool. Of Services that share an address, the oldest one has the lease. Pure.
 */

export type PlannedLease = {
  readonly service: ServiceKey;
  /** The name of the pool. */
  readonly pool: string;
  readonly request: LeaseRequest;
  /** The addresses from DHCP in its status, in that order. */
  readonly current: readonly Ip[];
};

export type LeasePlan = {
  /** The oldest Service first. */
  readonly leases: readonly PlannedLease[];
  /** Services that have an address although their pool has as many leases as it may. */
  readonly beyond: readonly PlannedLease[];
  /** What Services have beside the address of their lease: a server gave them another one since. */
  readonly former: ReadonlySet<Ip>;
  /** The addresses from DHCP in the status of any Service. */
  readonly inUse: ReadonlySet<Ip>;
};

export type LeasePlanInput = {
  readonly pools: readonly PoolConfig[];
  readonly allocations: readonly Allocation[];
  readonly services: ReadonlyMap<ServiceKey, Service>;
  /** Only the allocator gets new addresses, for all hosts. */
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

/**
 * How the status of a Service changes when a server gives it `granted`: that address comes first, and the others stay behind it. Undefined
 * when it is the first already.
 */
export function renumberingFor({ current }: PlannedLease, granted: Ip | undefined): Renumbering | undefined {
  if (granted === undefined || current.length === 0 || current[0] === granted) return undefined;
  return { old: new Set(current.filter((ip) => ip !== granted)), keepsOld: true, first: granted };
}

/**
 * Whether a Service cannot have an address that a server offers. A server that has lost its leases may offer that of another Service,
 * and no probe finds a VIP that is not announced. A probe does find one that the Service has itself.
 */
export function isTaken(
  ip: Ip,
  { current }: PlannedLease,
  { inUse }: Pick<LeasePlan, 'inUse'>,
  isBlocked: (ip: Ip) => boolean,
): boolean {
  return !current.includes(ip) && (inUse.has(ip) || isBlocked(ip));
}

/** The owner of an address cannot write the status, so it takes no other one. */
function othersFor(hasIt: boolean, isAllocator: boolean): LeaseRequest['others'] {
  if (!isAllocator) return 'never';
  return hasIt ? 'late' : 'now';
}
