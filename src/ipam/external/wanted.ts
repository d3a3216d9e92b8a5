import type { PoolConfig } from '../../config/types.ts';
import type { Service, ServiceKey } from '../../kube/types.ts';
import { HOST_NAME_ANNOTATIONS } from '../../lib/compat.ts';
import type { Ip } from '../../lib/ip.ts';
import { firstHolders } from '../first-holders.ts';
import { compilePools, isInPool, locate } from '../pools.ts';
import type { Allocation } from '../types.ts';
import type { WantedRecord } from './types.ts';

export type WantedInput = {
  readonly ipamName: string;
  readonly pools: readonly PoolConfig[];
  readonly allocations: readonly Allocation[];
  readonly services: ReadonlyMap<ServiceKey, Service>;
  /** Whether probes found the address unused on the network, and no host has it. */
  readonly isFree: (ip: Ip) => boolean;
};

/** The DNS names that NetBox accepts. */
const HOST_NAME_PATTERN = /^(?=.{1,253}$)(?:[0-9a-z_-]+|\*)(?:\.[0-9a-z_-]+)*$/;

/** Returns the records that an external IPAM should have: VIPs in use, chosen or reserved. A shared VIP names its first Service. */
export function wantedRecords(input: WantedInput): ReadonlyMap<Ip, WantedRecord> {
  const { allocations, services, pools, ipamName } = input;
  const wanted = new Map<Ip, WantedRecord>();
  const compiled = compilePools(pools);
  const addRecord = (
    ip: Ip,
    service: ServiceKey,
    { isInUse, mayBeWritten }: Pick<WantedRecord, 'isInUse' | 'mayBeWritten'>,
  ): void => {
    const vip = locate(compiled, ip);
    const pool =
      isInPool(vip) && vip.range.pool.rules?.externalIpam === ipamName ? vip.range.pool.name : undefined;
    wanted.set(ip, { ip, service, hostName: hostNameOf(services.get(service)), pool, isInUse, mayBeWritten });
  };
  for (const [ip, service] of firstHolders(allocations, services, vipsInUse))
    addRecord(ip, service, { isInUse: true, mayBeWritten: true });
  for (const allocation of allocations) {
    if (allocation.kind !== 'probing') continue;
    for (const ip of allocation.unprobed)
      if (!wanted.has(ip))
        addRecord(ip, allocation.service, { isInUse: false, mayBeWritten: input.isFree(ip) });
  }
  // An address can be reserved for several Services, but its record names only one. Prefer a Service that was refused a VIP.
  const refusedServices = new Set(
    allocations.filter(({ kind }) => kind === 'refused').map(({ service }) => service),
  );
  const reserved = pools
    .flatMap(({ rules }) => (rules?.externalIpam === ipamName ? Object.entries(rules.reserve ?? {}) : []))
    .map(([service, addresses]) => [service as ServiceKey, addresses] as const);
  reserved.sort(([left], [right]) => Number(refusedServices.has(right)) - Number(refusedServices.has(left)));
  for (const [service, addresses] of reserved)
    for (const ip of addresses)
      if (!wanted.has(ip)) addRecord(ip, service, { isInUse: false, mayBeWritten: true });
  return wanted;
}

/** Returns the VIPs in the Service's status, including those of a write that may be in progress. */
function vipsInUse(allocation: Allocation): readonly Ip[] {
  switch (allocation.kind) {
    case 'settled':
      return allocation.addresses;
    case 'assign':
      return [...allocation.addresses, ...allocation.current];
    case 'probing':
      return allocation.current;
    default:
      return [];
  }
}

function hostNameOf(service: Service | undefined): string | undefined {
  return HOST_NAME_ANNOTATIONS.map((annotation) => {
    const [first = ''] = (service?.annotations[annotation] ?? '').split(',');
    return first.trim().toLowerCase().replace(/\.$/, '');
  }).find((name) => HOST_NAME_PATTERN.test(name));
}
