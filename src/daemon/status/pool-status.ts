import type { Former, Release } from '../../ipam/former-addresses.ts';
import type { ReadonlyLedger } from '../../ipam/ledger.ts';
import { describeAudience } from '../../ipam/pool-access.ts';
import {
  comparePlaces,
  isInPool,
  isOfHost,
  locate,
  type Pool,
  type PoolPlace,
  type PoolPosition,
} from '../../ipam/pools.ts';
import type { Allocation, PoolUsage } from '../../ipam/types.ts';
import type { Service, ServiceKey } from '../../kube/types.ts';
import { type Family, formatPrefix, type Ip } from '../../lib/ip.ts';
import { ControlRefusal } from '../messages/control-refusal.ts';
import { problem, problemList } from '../messages/problem.ts';
import type { OtherNetwork } from '../state/cluster-hosts.ts';
import type { FamilyFigures, PoolAddressStatus, PoolStatus, PoolsDocument, Problem } from '../types.ts';
import { STATUS_VERSION } from '../types.ts';

/** Computes each pool's usage by IP family, and lists its addresses that are not free. Pure. */

export type PoolSources = {
  readonly ledger: ReadonlyLedger;
  /** Each pool's blocked addresses: those of hosts and of other machines. */
  readonly usage: readonly Pick<PoolUsage, 'blocked'>[];
  /** The addresses that an external IPAM has assigned to other users. */
  readonly registered: PoolUsage['blocked'];
  /** Time since this host last read an external IPAM; undefined if it never has. */
  readonly readAgoMs: (register: string) => number | undefined;
  readonly services: ReadonlyMap<ServiceKey, Service>;
  readonly allocations: readonly Allocation[];
  readonly former: Iterable<Former>;
  readonly releaseOf: (ip: Ip) => Release | undefined;
};

type Listed = {
  readonly place: PoolPlace;
  readonly state: PoolAddressStatus['state'];
  /** The address's status, or for a blocked address, the entry that says who uses it. */
  readonly known: Described | PoolUsage['blocked'][number];
  readonly count?: number | undefined;
};
type Described = Omit<PoolAddressStatus, 'ip'>;

/** The usage of each of a pool's IP families, by pool name. */
export type PoolFigures = ReadonlyMap<string, readonly FamilyFigures[]>;

export function poolFigures(sources: PoolSources): PoolFigures {
  return figuresWith(listUnused(sources), sources);
}

/** Reports the hosts in another IPv6 network, whose VIPs are not renumbered to this host's prefix. */
export function prefixProblems(foreign: readonly OtherNetwork[]): readonly Problem[] {
  return problemList(foreign, ({ host, network }) => {
    const text = `${host} is in the IPv6 network ${formatPrefix(network)}, and this host is not: it leaves the VIPs in that network as they are`;
    return problem('networks-differ', text, { host });
  });
}

/** Adds the usage of each IP family to each pool. */
export function withFigures(usage: readonly PoolUsage[], figures: PoolFigures): readonly PoolStatus[] {
  return usage.map((pool) => ({ ...pool, families: figures.get(pool.name) ?? [] }));
}

/** Builds the response to `lbctl pools`. With `name`, only that pool and its addresses; throws `ControlRefusal` if it does not exist. */
export function poolsDocument(
  sources: PoolSources,
  { host, allocator }: Pick<PoolsDocument, 'host' | 'allocator'>,
  name?: string,
): PoolsDocument {
  const { list, byName } = sources.ledger.pools;
  const named = name === undefined ? undefined : byName.get(name);
  if (name !== undefined && named === undefined) throw new ControlRefusal(404, noSuchPool(name, list));
  const unused = listUnused(sources);
  const figures = figuresWith(unused, sources);
  return {
    version: STATUS_VERSION,
    host,
    allocator: { holder: allocator.holder, self: allocator.self },
    pools: (named === undefined ? list : [named]).map((pool) => {
      const audience = describeAudience(pool.rules);
      const register = pool.rules?.register;
      const readAgoMs = register === undefined ? undefined : sources.readAgoMs(register);
      return {
        name: pool.name,
        addresses: pool.addresses,
        autoAssign: pool.autoAssign,
        ...(audience === undefined ? {} : { audience }),
        ...(register === undefined
          ? {}
          : { register: { name: register, ...(readAgoMs !== undefined && { readAgoMs }) } }),
        families: figures.get(pool.name) ?? [],
      };
    }),
    ...(named === undefined ? {} : listAddresses(named, unused, sources)),
  };
}

/** The addresses that no Service uses but that are not free: blocked, reserved, or kept after a release. */
function listUnused(sources: PoolSources): readonly Listed[] {
  const { ledger, allocations, releaseOf } = sources;
  const { pools } = ledger;
  const found = new Map<Ip, Listed>();
  const isUnlisted = (place: PoolPosition): place is PoolPlace =>
    isInPool(place) && !found.has(place.ip) && !ledger.has(place);
  const add = (place: PoolPosition, describe: (place: PoolPlace) => Described | undefined): void => {
    if (!isUnlisted(place)) return;
    const known = describe(place);
    if (known !== undefined) found.set(place.ip, { place, state: known.state, known });
  };
  for (const taken of [...sources.usage.map(({ blocked }) => blocked), sources.registered]) {
    for (const known of taken) {
      const place = locate(pools, known.ip);
      if (isUnlisted(place)) found.set(known.ip, { place, state: 'taken', known, count: known.count });
    }
  }
  let byService: ReadonlyMap<string, Allocation> | undefined;
  const allocationOf = (key: string): Allocation | undefined => {
    byService ??= new Map(allocations.map((each) => [each.service, each]));
    return byService.get(key);
  };
  for (const { reserved, reservedFor } of pools.list) {
    for (const place of reserved) {
      const services = reservedFor.get(place.ip) ?? [];
      add(place, () => {
        const reason = whyUnused(services, sources.services, allocationOf);
        return { state: 'reserved', services, reason };
      });
    }
  }
  const longestMs = Math.max(0, ...pools.list.map(({ rules }) => rules?.keepReleasedMs ?? 0));
  if (longestMs === 0) return [...found.values()];
  for (const { uid, addresses } of sources.former) {
    for (const ip of uid === undefined ? addresses : []) {
      const release = releaseOf(ip);
      if (release !== undefined && release.agoMs < longestMs)
        add(locate(pools, ip), (place) => describeKept(place, release));
    }
  }
  return [...found.values()];
}

function statusOf({ place: { ip, range }, known }: Listed): PoolAddressStatus {
  if ('state' in known) return { ip, ...known };
  return { ip, state: 'taken', services: range.pool.reservedFor.get(ip) ?? [], reason: known.reason };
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

function describeKept({ range, isWithheld }: PoolPlace, { services, agoMs }: Release): Described | undefined {
  const keptForMs = (range.pool.rules?.keepReleasedMs ?? 0) - agoMs;
  return keptForMs <= 0 || isWithheld
    ? undefined
    : { state: 'kept', services, released: { agoMs, keptForMs } };
}

function figuresWith(unused: readonly Listed[], { ledger }: PoolSources): PoolFigures {
  const byPool = Map.groupBy(unused, ({ place }) => place.range.pool);
  return new Map(
    ledger.pools.list.map((pool) => {
      const families = (['v4', 'v6'] as const).filter((family) => pool.sizes[family] > 0n);
      return [pool.name, families.map((family) => figuresOf(pool, family, byPool.get(pool) ?? [], ledger))];
    }),
  );
}

function figuresOf(
  pool: Pool,
  family: Family,
  unused: readonly Listed[],
  ledger: ReadonlyLedger,
): FamilyFigures {
  const { used, withheld } = ledger.count(pool, family);
  const states = { reserved: 0, kept: 0, taken: 0 };
  let free = pool.sizes[family] - BigInt(used) - withheld;
  for (const { place, state, count = 1 } of unused) {
    if (place.range.family !== family || state === 'used') continue;
    states[state] += count;
    if (!place.isWithheld) free -= BigInt(count);
  }
  // A host pool never fills up, because all its Services share the host's address.
  if (isOfHost(pool)) free = pool.sizes[family];
  const { maxLeases } = pool.rules ?? {};
  // `max_leases` caps the free addresses, because the DHCP server has other clients too.
  const most = maxLeases === undefined ? free : BigInt(Math.max(0, maxLeases - used));
  return {
    family,
    size: String(pool.sizes[family]),
    used,
    ...states,
    free: String(free < most ? free : most),
  };
}

/** Limit on the addresses listed for one pool. The rest are only counted. */
export const ADDRESSES_LISTED = 1_000;

/** Lists a pool's unavailable addresses, then those in use, each in ascending order. */
function listAddresses(
  pool: Pool,
  unused: readonly Listed[],
  sources: PoolSources,
): Required<Pick<PoolsDocument, 'addresses' | 'addressCount'>> {
  const { ledger } = sources;
  const others = unused.filter(({ place }) => place.range.pool === pool);
  others.sort((left, right) => comparePlaces(left.place, right.place));
  const chosen = new Set(chosenIn(pool, sources));
  const used = [
    ...new Map([...chosen, ...ledger.currentIn(pool)].map((place) => [place.ip, place])).values(),
  ];
  const listed = used.sort(comparePlaces).slice(0, Math.max(0, ADDRESSES_LISTED - others.length));
  const addresses = [
    ...others.slice(0, ADDRESSES_LISTED).map(statusOf),
    ...listed.map((place) => describeUsed(place, chosen.has(place), ledger)),
  ];
  return { addresses, addressCount: others.length + used.length };
}

/** The addresses that are chosen for Services but not in their status yet. */
function chosenIn(pool: Pool, { ledger, allocations }: PoolSources): readonly PoolPlace[] {
  return allocations.flatMap((allocation) => {
    if (allocation.kind !== 'assign' && allocation.kind !== 'probing') return [];
    const { addresses, current } = allocation;
    const places = addresses.filter((ip) => !current.includes(ip)).map((ip) => locate(ledger.pools, ip));
    return places.filter(isInPool).filter(({ range }) => range.pool === pool);
  });
}

function describeUsed(place: PoolPlace, isChosen: boolean, ledger: ReadonlyLedger): PoolAddressStatus {
  const services = ledger.holders(place).map(({ service }) => service.key);
  const reason = isChosen ? 'not in the status of the Service yet' : reservationOf(place, services);
  return { ip: place.ip, state: 'used', services, ...(reason && { reason }) };
}

/** A note for an address that is reserved for other Services than those that use it. */
function reservationOf({ ip, range }: PoolPlace, services: readonly ServiceKey[]): string | undefined {
  const reservedFor = range.pool.reservedFor.get(ip);
  const isPromised = reservedFor !== undefined && !services.some((key) => reservedFor.includes(key));
  return isPromised ? `reserved for ${reservedFor.join(' and ')}` : undefined;
}

const POOLS_NAMED = 8;

function noSuchPool(name: string, pools: readonly Pool[]): string {
  if (pools.length === 0) return `pool "${name}" not found: no pools are configured`;
  const names = pools.slice(0, POOLS_NAMED).map((pool) => `"${pool.name}"`);
  const more = pools.length > names.length ? `, and ${pools.length - names.length} more` : '';
  return `pool "${name}" not found; configured pools: ${names.join(', ')}${more}`;
}
