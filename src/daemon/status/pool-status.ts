/** Computes each pool's usage by IP family, and lists its addresses that are not free. Pure. */

import type { FormerVips, VipRelease } from '../../ipam/former-addresses.ts';
import type { ReadonlyLedger } from '../../ipam/ledger.ts';
import { describeRestriction } from '../../ipam/pool-access.ts';
import {
  compareVips,
  isHostPool,
  isInPool,
  type LocatedVip,
  locate,
  type Pool,
  type PoolVip,
} from '../../ipam/pools.ts';
import type { Allocation, PoolUsage } from '../../ipam/types.ts';
import type { Service, ServiceKey } from '../../kube/types.ts';
import { BOTH_FAMILIES, type Family, formatPrefix, type Ip } from '../../lib/ip.ts';
import { listNames } from '../../lib/text/list-names.ts';
import { ControlRefusal } from '../messages/control-refusal.ts';
import { problem, problemList } from '../messages/problems/problem.ts';
import type { OtherNetwork } from '../state/cluster-hosts.ts';
import {
  type FamilyCounts,
  type PoolAddressStatus,
  type PoolMode,
  type PoolStatus,
  type PoolsDocument,
  type Problem,
  STATUS_VERSION,
} from '../types.ts';

export type PoolSources = {
  readonly ledger: ReadonlyLedger;
  /** Each pool's addresses that cannot be allocated because a host or another machine uses them. */
  readonly usage: readonly Pick<PoolUsage, 'blocked'>[];
  /** The addresses that an external IPAM has assigned to other users. */
  readonly ipamAddresses: PoolUsage['blocked'];
  /** Time since this host last read an external IPAM; undefined if it never has. */
  readonly readAgoMs: (ipamName: string) => number | undefined;
  readonly services: ReadonlyMap<ServiceKey, Service>;
  readonly allocations: readonly Allocation[];
  readonly former: Iterable<FormerVips>;
  readonly releaseOf: (ip: Ip) => VipRelease | undefined;
  /** Whether `keep_released` holds a free address. The pool's quota may end that early. */
  readonly isKept: (ip: Ip) => boolean;
  readonly modeOf: (pool: Pool, family: Family) => PoolMode | undefined;
};

type UnavailableAddress = {
  readonly position: PoolVip;
  readonly state: PoolAddressStatus['state'];
  /** What `lbctl pools` shows for the address. If another machine uses the address, this names that machine. */
  readonly details: AddressDetails | PoolUsage['blocked'][number];
  readonly count?: number | undefined;
};
type AddressDetails = Omit<PoolAddressStatus, 'ip'>;

/** The usage of each of a pool's IP families, by pool name. */
export type CountsByPool = ReadonlyMap<string, readonly FamilyCounts[]>;

export function countsByPool(sources: PoolSources): CountsByPool {
  return countAllPools(listUnavailable(sources), sources);
}

/** Reports hosts that are in an IPv6 network that this host is not in. This host leaves the VIPs in those networks unchanged. */
export function prefixProblems(otherNetworks: readonly OtherNetwork[]): readonly Problem[] {
  return problemList(otherNetworks, ({ host, network }) =>
    problem('networks-differ', { host, network: formatPrefix(network) }),
  );
}

export function withFamilyCounts(usage: readonly PoolUsage[], counts: CountsByPool): readonly PoolStatus[] {
  return usage.map((pool) => ({ ...pool, families: counts.get(pool.name) ?? [] }));
}

/** Builds the response to `lbctl pools`. With `name`, only that pool and its addresses; throws `ControlRefusal` if it does not exist. */
export function poolsDocument(
  sources: PoolSources,
  { host, allocator }: Pick<PoolsDocument, 'host' | 'allocator'>,
  name?: string,
): PoolsDocument {
  const { list, byName } = sources.ledger.pools;
  const selectedPool = name === undefined ? undefined : byName.get(name);
  if (name !== undefined && selectedPool === undefined)
    throw new ControlRefusal(404, noSuchPoolText(name, list));
  const unavailable = listUnavailable(sources);
  const counts = countAllPools(unavailable, sources);
  return {
    version: STATUS_VERSION,
    host,
    allocator: { holder: allocator.holder, self: allocator.self },
    pools: (selectedPool === undefined ? list : [selectedPool]).map((pool) => {
      const audience = describeRestriction(pool.rules);
      const register = pool.rules?.externalIpam;
      const readAgoMs = register === undefined ? undefined : sources.readAgoMs(register);
      return {
        name: pool.name,
        addresses: pool.addresses,
        autoAssign: pool.autoAssign,
        ...(audience === undefined ? {} : { audience }),
        ...(register === undefined
          ? {}
          : { register: { name: register, ...(readAgoMs !== undefined && { readAgoMs }) } }),
        families: counts.get(pool.name) ?? [],
      };
    }),
    ...(selectedPool === undefined ? {} : listAddresses(selectedPool, unavailable, sources)),
  };
}

/** Lists the pool addresses that are neither allocated nor free: used elsewhere, reserved for a Service, or recently released. */
function listUnavailable(sources: PoolSources): readonly UnavailableAddress[] {
  const { ledger, allocations, releaseOf } = sources;
  const { pools } = ledger;
  const byIp = new Map<Ip, UnavailableAddress>();
  const isUnlisted = (position: LocatedVip): position is PoolVip =>
    isInPool(position) && !byIp.has(position.ip) && !ledger.has(position);
  const add = (position: LocatedVip, describe: (position: PoolVip) => AddressDetails | undefined): void => {
    if (!isUnlisted(position)) return;
    const details = describe(position);
    if (details !== undefined) byIp.set(position.ip, { position, state: details.state, details });
  };
  for (const blocked of [...sources.usage.map(({ blocked }) => blocked), sources.ipamAddresses]) {
    for (const details of blocked) {
      const position = locate(pools, details.ip);
      if (isUnlisted(position))
        byIp.set(details.ip, { position, state: 'taken', details, count: details.count });
    }
  }
  let byService: ReadonlyMap<string, Allocation> | undefined;
  const allocationOf = (key: string): Allocation | undefined => {
    byService ??= new Map(allocations.map((each) => [each.service, each]));
    return byService.get(key);
  };
  for (const { reserved, reservedFor } of pools.list) {
    for (const position of reserved) {
      const services = reservedFor.get(position.ip) ?? [];
      add(position, () => {
        const reason = whyUnused(services, sources.services, allocationOf);
        return { state: 'reserved', services, reason };
      });
    }
  }
  const maxKeepMs = Math.max(0, ...pools.list.map(({ rules }) => rules?.keepReleasedMs ?? 0));
  if (maxKeepMs === 0) return [...byIp.values()];
  for (const { uid, addresses } of sources.former) {
    for (const ip of uid === undefined ? addresses : []) {
      const release = releaseOf(ip);
      if (release !== undefined && release.agoMs < maxKeepMs && sources.isKept(ip))
        add(locate(pools, ip), (position) => releasedStatus(position, release));
    }
  }
  return [...byIp.values()];
}

function statusOf({ position: { ip, range }, details }: UnavailableAddress): PoolAddressStatus {
  if ('state' in details) return { ip, ...details };
  return { ip, state: 'taken', services: range.pool.reservedFor.get(ip) ?? [], reason: details.reason };
}

/** Why none of the Services uses the address that is reserved for them. */
function whyUnused(
  keys: readonly string[],
  services: PoolSources['services'],
  allocationOf: (key: string) => Allocation | undefined,
): string {
  const key = keys.find((each) => services.has(each as ServiceKey));
  if (key === undefined) return 'does not exist yet as a LoadBalancer';
  const allocation = allocationOf(key);
  if (allocation?.kind === 'refused') return allocation.reason;
  const addresses = allocation?.addresses ?? [];
  return addresses.length === 0 ? `${key} has no VIP yet` : `${key} has ${addresses.join(', ')}`;
}

function releasedStatus(
  { range, isWithheld }: PoolVip,
  { services, agoMs }: VipRelease,
): AddressDetails | undefined {
  const keptForMs = (range.pool.rules?.keepReleasedMs ?? 0) - agoMs;
  return keptForMs <= 0 || isWithheld
    ? undefined
    : { state: 'kept', services, released: { agoMs, keptForMs } };
}

function countAllPools(unavailable: readonly UnavailableAddress[], sources: PoolSources): CountsByPool {
  const byPool = Map.groupBy(unavailable, ({ position }) => position.range.pool);
  return new Map(
    sources.ledger.pools.list.map((pool) => {
      const families = BOTH_FAMILIES.filter((family) => pool.sizes[family] > 0n);
      return [
        pool.name,
        families.map((family) => familyCountsOf(pool, family, byPool.get(pool) ?? [], sources)),
      ];
    }),
  );
}

function familyCountsOf(
  pool: Pool,
  family: Family,
  unavailable: readonly UnavailableAddress[],
  { ledger, modeOf }: PoolSources,
): FamilyCounts {
  const { used, withheld } = ledger.count(pool, family);
  const states = { reserved: 0, kept: 0, taken: 0 };
  let free = pool.sizes[family] - BigInt(used) - withheld;
  for (const { position, state, count = 1 } of unavailable) {
    if (position.range.family !== family || state === 'used') continue;
    states[state] += count;
    if (!position.isWithheld) free -= BigInt(count);
  }
  // A pool with `addresses = ["host"]` never fills up, because all its Services share the host's address.
  if (isHostPool(pool)) free = pool.sizes[family];
  const { maxLeases } = pool.rules ?? {};
  // `max_leases` caps the free addresses, because the DHCP server has other clients too.
  const maxFree = maxLeases === undefined ? free : BigInt(Math.max(0, maxLeases - used));
  const size = String(pool.sizes[family]);
  const mode = modeOf(pool, family);
  return {
    family,
    size,
    used,
    ...states,
    free: String(free < maxFree ? free : maxFree),
    ...(mode && { mode }),
  };
}

/** Limit on the addresses listed for one pool. The rest are only counted. */
export const MAX_LISTED_ADDRESSES = 1_000;

/** Lists a pool's unavailable addresses, then those in use, each in ascending order. */
function listAddresses(
  pool: Pool,
  unavailable: readonly UnavailableAddress[],
  sources: PoolSources,
): Required<Pick<PoolsDocument, 'addresses' | 'addressCount'>> {
  const { ledger } = sources;
  const unavailableInPool = unavailable.filter(({ position }) => position.range.pool === pool);
  unavailableInPool.sort((left, right) => compareVips(left.position, right.position));
  const chosen = new Set(unwrittenIn(pool, sources));
  const used = [
    ...new Map([...chosen, ...ledger.currentIn(pool)].map((position) => [position.ip, position])).values(),
  ];
  const listed = used
    .sort(compareVips)
    .slice(0, Math.max(0, MAX_LISTED_ADDRESSES - unavailableInPool.length));
  const addresses = [
    ...unavailableInPool.slice(0, MAX_LISTED_ADDRESSES).map(statusOf),
    ...listed.map((position) => describeUsed(position, chosen.has(position), ledger)),
  ];
  return { addresses, addressCount: unavailableInPool.length + used.length };
}

/** The addresses that are chosen for Services but not in their status yet. */
function unwrittenIn(pool: Pool, { ledger, allocations }: PoolSources): readonly PoolVip[] {
  return allocations.flatMap((allocation) => {
    if (allocation.kind !== 'assign' && allocation.kind !== 'probing') return [];
    const { addresses, current } = allocation;
    const positions = addresses.filter((ip) => !current.includes(ip)).map((ip) => locate(ledger.pools, ip));
    return positions.filter(isInPool).filter(({ range }) => range.pool === pool);
  });
}

function describeUsed(position: PoolVip, isChosen: boolean, ledger: ReadonlyLedger): PoolAddressStatus {
  const services = ledger.holders(position).map(({ service }) => service.key);
  const reason = isChosen ? 'not in the status of the Service yet' : reservationOf(position, services);
  return { ip: position.ip, state: 'used', services, ...(reason && { reason }) };
}

/** A note for an address that is reserved for other Services than those that use it. */
function reservationOf({ ip, range }: PoolVip, services: readonly ServiceKey[]): string | undefined {
  const reservedFor = range.pool.reservedFor.get(ip);
  const isReservedForOthers = reservedFor !== undefined && !services.some((key) => reservedFor.includes(key));
  return isReservedForOthers ? `reserved for ${reservedFor.join(' and ')}` : undefined;
}

const MAX_POOLS_NAMED = 8;

function noSuchPoolText(name: string, pools: readonly Pool[]): string {
  if (pools.length === 0) return `pool "${name}" not found: no pools are configured`;
  const names = pools.map((pool) => `"${pool.name}"`);
  return `pool "${name}" not found; configured pools: ${listNames(names, MAX_POOLS_NAMED, { separator: ', ' })}`;
}
