/** Plans one DHCP lease per Service, for its first VIP from a DHCP pool. If Services share a VIP, the one that had it first has the lease. */

import type { PoolConfig } from '../../config/types.ts';
import { firstHolders } from '../../ipam/first-holders.ts';
import { compilePools, isDhcp, isInPool, locate } from '../../ipam/pools.ts';
import type { Allocation } from '../../ipam/types.ts';
import type { Renumbering } from '../../ipam/vip-requester.ts';
import type { Service, ServiceKey } from '../../kube/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { LeaseRequest } from './lease.ts';

export type PlannedLease = {
  readonly service: ServiceKey;
  readonly pool: string;
  readonly request: LeaseRequest;
  /** The VIPs from DHCP pools in the Service's status, in status order. */
  readonly currentVips: readonly Ip[];
};

export type LeasePlan = {
  /** The DHCP leases to maintain, sorted by the age of their Service, oldest first. */
  readonly leases: readonly PlannedLease[];
  /** The DHCP leases that are not requested, because they exceed their pool's `max_leases`. */
  readonly overLimit: readonly PlannedLease[];
  /** VIPs that Services still have although a server has since leased them a different address. */
  readonly formerVips: ReadonlySet<Ip>;
  /** The VIPs from DHCP pools in the status of any Service. */
  readonly vipsInUse: ReadonlySet<Ip>;
};

export type LeasePlanInput = {
  readonly pools: readonly PoolConfig[];
  readonly allocations: readonly Allocation[];
  readonly services: ReadonlyMap<ServiceKey, Service>;
  /** Whether this host allocates VIPs (it holds the Kubernetes Lease). Only that host requests new addresses. */
  readonly isAllocator: boolean;
};

const NO_LEASES: LeasePlan = { leases: [], overLimit: [], formerVips: new Set(), vipsInUse: new Set() };

export function planLeases({ pools, allocations, services, isAllocator }: LeasePlanInput): LeasePlan {
  const compiled = compilePools(pools);
  if (!compiled.list.some(isDhcp)) return NO_LEASES;
  const poolOf = (ip: Ip) => {
    const position = locate(compiled, ip);
    return isInPool(position) && isDhcp(position.range.pool) ? position.range.pool.name : undefined;
  };
  const planned: PlannedLease[] = [];
  const extraVips: Ip[] = [];
  const vipsInUse = new Set<Ip>();
  const createdAtOf = (key: ServiceKey) => services.get(key)?.createdAt ?? Number.POSITIVE_INFINITY;
  const byAge = allocations.toSorted(
    (left, right) =>
      createdAtOf(left.service) - createdAtOf(right.service) || (left.service < right.service ? -1 : 1),
  );
  const vipsOf = (allocation: Allocation) => {
    if (allocation.kind === 'release' || allocation.kind === 'refused')
      return { currentVips: [], wanted: [] };
    const current = allocation.kind === 'settled' ? allocation.addresses : allocation.current;
    const wanted = isAllocator ? [...new Set([...allocation.addresses, ...current])] : current;
    return { currentVips: current.filter(poolOf), wanted: wanted.filter(poolOf) };
  };
  const leasedVips = firstHolders(allocations, services, (each) => vipsOf(each).wanted.slice(0, 1));
  for (const allocation of byAge) {
    const { service } = allocation;
    const { currentVips, wanted } = vipsOf(allocation);
    for (const ip of currentVips) vipsInUse.add(ip);
    const [first, ...more] = wanted;
    extraVips.push(...more);
    if (first !== undefined && leasedVips.get(first) === service) {
      const isInStatus = currentVips.includes(first);
      planned.push({
        service,
        pool: poolOf(first) ?? '',
        currentVips,
        request: { ip: first, isInStatus, acceptsOther: whenToAcceptOther(isInStatus, isAllocator) },
      });
    } else if (first === undefined && isAllocator && allocation.kind === 'probing' && allocation.lease) {
      const { ip, isExact, sharedWith } = allocation.lease;
      if (sharedWith !== undefined) continue;
      const request = { ip, isInStatus: false, acceptsOther: isExact ? 'never' : 'now' } as const;
      planned.push({ service, pool: allocation.pool ?? '', currentVips, request });
    }
  }
  const counts = new Map<string, number>();
  const isWithinLimit = ({ pool }: PlannedLease) => {
    const count = (counts.get(pool) ?? 0) + 1;
    counts.set(pool, count);
    return count <= (compiled.byName.get(pool)?.rules?.maxLeases ?? 0);
  };
  const { leases = [], beyond: overLimit = [] } = Object.groupBy(planned, (each) =>
    isWithinLimit(each) ? 'leases' : 'beyond',
  );
  return { leases, overLimit, vipsInUse, formerVips: new Set(extraVips.filter((ip) => !leasedVips.has(ip))) };
}

/** The change to a Service's VIPs when DHCP leases it `newIp`: the new IP comes first, then the old VIPs. Undefined if unchanged. */
export function renumberingOf({ currentVips }: PlannedLease, newIp: Ip | undefined): Renumbering | undefined {
  if (newIp === undefined || currentVips.length === 0 || currentVips[0] === newIp) return undefined;
  return { old: new Set(currentVips.filter((ip) => ip !== newIp)), keepsOld: true, first: newIp };
}

/**
 * Whether another Service or machine uses an offered address. ARP probes alone are not enough: a server that lost its leases may
 * offer another Service's VIP while no host announces it. The Service's own VIPs answer probes too, but do not count as used.
 */
export function isUsedElsewhere(
  ip: Ip,
  { currentVips }: PlannedLease,
  { vipsInUse }: Pick<LeasePlan, 'vipsInUse'>,
  isBlocked: (ip: Ip) => boolean,
): boolean {
  return !currentVips.includes(ip) && (vipsInUse.has(ip) || isBlocked(ip));
}

/** When this host may accept an offer of a different address. Only the allocating host may, because only it writes Service status. */
function whenToAcceptOther(isInStatus: boolean, isAllocator: boolean): LeaseRequest['acceptsOther'] {
  if (!isAllocator) return 'never';
  return isInStatus ? 'late' : 'now';
}
