import { listMistake } from '../lib/annotation-parsers.ts';
import { ANNOTATIONS } from '../lib/annotations.ts';
import { FAMILY_NAMES, type Family, familyOf, type Ip, unusableReason } from '../lib/ip.ts';
import { nonAsciiIn } from '../lib/text/non-ascii.ts';
import { quote } from '../lib/text/quote.ts';
import { closestMatch } from '../lib/text/suggest.ts';
import { type LabelledService, poolAccessRefusal } from './pool-access.ts';
import {
  describePool,
  isHostPool,
  isInPool,
  isInRangeGroup,
  type LocatedVip,
  locate,
  type Pool,
  type Pools,
  type PoolVip,
  type RangeGroup,
  withheldReason,
} from './pools.ts';
import {
  type FamilyRequest,
  type PoolRequest,
  type ServiceRequests,
  withoutInitialRequests,
} from './requests.ts';
import type { Refusal, RefusalCode } from './types.ts';

/** Which VIPs a Service keeps and which it lacks. It depends only on the Service and the pools. */
export type VipDemand =
  | { readonly kind: 'impossible'; readonly refusal: Refusal }
  | {
      readonly kind: 'possible';
      /** Current VIPs that stay. The others are removed from the status. */
      readonly keep: readonly LocatedVip[];
      /** Specific addresses to assign: requested by the Service, or reserved for it. */
      readonly exact: readonly ExactAddress[];
      /** The IP families in which the Service needs a VIP, and accepts any address from `candidatePools`. */
      readonly missingFamilies: readonly Family[];
      /** The entries of the pool's `addresses` from which the Service still needs a VIP. Used only with `multi` (one VIP per entry). */
      readonly extraGroups: readonly RangeGroup[];
      /** The pools to try, in order. */
      readonly candidatePools: readonly Pool[];
      readonly familyMode: 'all' | 'any';
    };

export type ExactAddress = {
  readonly vip: PoolVip;
  /** The annotation or field that requests the address. Undefined if a pool reserves it for the Service. */
  readonly source: string | undefined;
};

export type RequestingService = LabelledService &
  ServiceRequests & {
    readonly families: FamilyRequest;
    readonly multi: boolean | undefined;
    /** The Service keeps its VIPs even if they are now in pools that it does not request. */
    readonly keepsAnyPool?: true;
  };

/** Returns the requests in effect: those marked `isInitial` apply only while the Service has no VIP. */
export function effectiveRequests(
  current: readonly LocatedVip[],
  requests: ServiceRequests,
): ServiceRequests {
  return current.length === 0 ? requests : withoutInitialRequests(requests);
}

/**
 * Computes which VIPs a Service keeps and which it lacks. A Service loses a VIP only by requesting another address, pool or family
 * (safety rule 6). A configuration change never takes a VIP away. So a VIP outside all pools stays until it is renumbered, and
 * `keepsAnyPool` keeps a VIP whose range moved to another pool.
 */
export function demandOf(
  requester: RequestingService,
  current: readonly LocatedVip[],
  pools: Pools,
): VipDemand {
  const { addressRequest, poolRequest } = effectiveRequests(current, requester);
  if (addressRequest.kind === 'invalid') return { kind: 'impossible', refusal: addressRequest.refusal };
  const namedPools = poolsNamedBy(poolRequest, pools);
  if (poolRequest !== undefined && namedPools?.length === 0)
    return impossible('unknown-pool', unknownPoolsReason(poolRequest, pools));

  const keep: LocatedVip[] = [];
  const exact: ExactAddress[] = [];
  const requested = addressRequest.kind === 'exact' ? addressRequest.addresses : [];
  for (const ip of requested) {
    const hasFamily = requester.families.families.includes(familyOf(ip));
    const existing = current.find((each) => hasFamily && each.ip === ip);
    const checked = existing === undefined ? checkRequestedVip(ip, requester, namedPools, pools) : undefined;
    if (existing !== undefined) keep.push(existing);
    else if (checked?.kind === 'exact') exact.push(checked.exact);
    else if (checked !== undefined) return checked;
  }
  const missingFamilies: Family[] = [];
  const extraGroups: RangeGroup[] = [];
  for (const family of requester.families.families) {
    if (requested.some((ip) => familyOf(ip) === family)) continue;
    const kept = current.filter(
      (each) => familyOf(each.ip) === family && (requester.keepsAnyPool || mayStay(each, namedPools)),
    );
    keep.push(...kept);
    if (kept.length > 0) {
      extraGroups.push(...missingEntries(kept, family, namedPools, requester, pools));
      continue;
    }
    const reserved = reservedAddresses(requester.service.key, family, namedPools, pools);
    exact.push(...reserved.map((vip) => ({ vip, source: undefined })));
    if (reserved.length === 0) missingFamilies.push(family);
  }
  return withCandidatePools(
    { keep, exact, missingFamilies, extraGroups, familyMode: requester.families.familyMode },
    namedPools,
    requester,
    pools,
  );
}

function poolsNamedBy(request: PoolRequest | undefined, pools: Pools): readonly Pool[] | undefined {
  return request?.names.flatMap((name) => pools.byName.get(name) ?? []);
}

/** Returns the addresses that are reserved for the Service, from the first of its pools that has any in this family. */
function reservedAddresses(
  service: string,
  family: Family,
  namedPools: readonly Pool[] | undefined,
  pools: Pools,
): readonly PoolVip[] {
  const vips = pools.reserved.get(service)?.filter(({ range }) => range.family === family) ?? [];
  if (vips.length === 0) return vips;
  const pool = (namedPools ?? pools.list).find((each) => vips.some(({ range }) => range.pool === each));
  return vips.filter(({ range }) => range.pool === pool);
}

/** Returns the entries of the pool's `addresses` from which a `multi` Service still needs a VIP. Empty if it has reserved VIPs. */
function missingEntries(
  kept: readonly LocatedVip[],
  family: Family,
  namedPools: readonly Pool[] | undefined,
  requester: RequestingService,
  pools: Pools,
): readonly RangeGroup[] {
  const vips = kept.filter(isInPool);
  const pool = vips.find((each) => mayStay(each, namedPools))?.range.pool;
  if (pool === undefined || !isMulti(pool, requester)) return [];
  if (reservedAddresses(requester.service.key, family, [pool], pools).length > 0) return [];
  if (poolAccessRefusal(pool, requester, pools) !== undefined) return [];
  return pool.entries[family].filter((entry) => !vips.some((vip) => isInRangeGroup(vip, entry)));
}

/** Whether the Service gets one VIP from each entry of the pool's `addresses`. */
export function isMulti({ rules }: Pool, { multi }: Pick<RequestingService, 'multi'>): boolean {
  return multi ?? rules?.multi === true;
}

function mayStay(vip: LocatedVip, namedPools: readonly Pool[] | undefined): boolean {
  return namedPools === undefined || vip.range === undefined || namedPools.includes(vip.range.pool);
}

function checkRequestedVip(
  ip: Ip,
  requester: RequestingService,
  namedPools: readonly Pool[] | undefined,
  pools: Pools,
): { readonly kind: 'exact'; readonly exact: ExactAddress } | Extract<VipDemand, { kind: 'impossible' }> {
  const source =
    requester.addressRequest.kind === 'exact' ? requester.addressRequest.source : ANNOTATIONS.addresses.name;
  const families = requester.families.families;
  if (!families.includes(familyOf(ip))) {
    return impossible(
      'family-unavailable',
      `${source} requests ${ip}, but the Service is ${familyNames(families, ' and ')} only (spec.ipFamilies, spec.ipFamilyPolicy)`,
    );
  }
  const unusable = unusableReason(ip);
  if (unusable !== undefined) {
    return impossible('address-unusable', `${source} requests ${ip}, which cannot be a VIP: ${unusable}`);
  }
  const vip = locate(pools, ip);
  if (!isInPool(vip)) {
    return impossible(
      'address-not-in-pool',
      `${source} requests ${ip}, which is not in any pool; ${describeKnownPools(pools)}`,
    );
  }
  if (namedPools?.includes(vip.range.pool) === false) {
    return impossible(
      'address-not-in-pool',
      `${source} requests ${ip} of pool "${vip.range.pool.name}", but ${requester.poolRequest?.source} names ${poolNames(namedPools)}`,
    );
  }
  const { pool } = vip.range;
  const { key } = requester.service;
  const withheld = withheldReason(vip, key);
  if (withheld !== undefined) {
    return impossible('address-withheld', `${source} requests ${ip}, but ${withheld}`);
  }
  const isReserved = pool.reservedFor.get(ip)?.includes(key) === true;
  const refusal = isReserved ? undefined : poolAccessRefusal(pool, requester, pools);
  if (refusal !== undefined)
    return impossible(refusal.code, `${source} requests ${ip}, but ${refusal.reason}`);
  return { kind: 'exact', exact: { vip, source } };
}

type VipDemandWithoutPools = Omit<Extract<VipDemand, { kind: 'possible' }>, 'kind' | 'candidatePools'>;

/** Adds the pools that may supply the Service's missing VIPs. A Service that already has a VIP must use that VIP's pool. */
function withCandidatePools(
  draft: VipDemandWithoutPools,
  namedPools: readonly Pool[] | undefined,
  requester: RequestingService,
  pools: Pools,
): VipDemand {
  const { keep, exact, missingFamilies, familyMode } = draft;
  if (missingFamilies.length === 0) return { kind: 'possible', ...draft, candidatePools: [] };
  const currentPool = currentPoolOf(keep, exact, namedPools);
  const allowedPools = currentPool === undefined ? namedPools : [currentPool];
  const hasVip = keep.length + exact.length > 0;
  if (hasVip && familyMode === 'any') {
    // The Service already has a VIP. Add the other family only if the same pool has it.
    const candidatePools = (allowedPools ?? []).filter(
      (pool) =>
        missingFamilies.some((family) => pool.ranges[family].length > 0) &&
        !poolAccessRefusal(pool, requester, pools),
    );
    const poolFamilies = missingFamilies.filter((family) =>
      candidatePools.some((pool) => pool.ranges[family].length > 0),
    );
    return { kind: 'possible', ...draft, missingFamilies: poolFamilies, candidatePools };
  }
  // A request for the first allocation also binds a Service whose other VIPs are in no pool any more.
  const { poolRequest } = requester;
  const candidates = allowedPools ?? poolsNamedBy(poolRequest, pools) ?? pools.autoAssigned;
  if (candidates.length === 0 && poolRequest !== undefined)
    return impossible('unknown-pool', unknownPoolsReason(poolRequest, pools));
  if (candidates.length === 0) return impossible('no-pool', noPoolReason(pools));
  const familyPools = candidates.filter((pool) =>
    familyMode === 'all'
      ? missingFamilies.every((family) => pool.ranges[family].length > 0)
      : missingFamilies.some((family) => pool.ranges[family].length > 0),
  );
  if (familyPools.length === 0)
    return impossible('family-unavailable', noFamilyReason(missingFamilies, familyMode, candidates));
  const refusals = familyPools.map((pool) => poolAccessRefusal(pool, requester, pools));
  const unknown = refusals.find((each) => each?.code === 'namespace-unknown');
  if (unknown !== undefined) return { kind: 'impossible', refusal: unknown };
  const candidatePools = familyPools.filter((_, index) => refusals[index] === undefined);
  if (candidatePools.length === 0) return impossible('pool-not-permitted', joinReasons(refusals));
  // The Service's own list of pools keeps its order. So does a list with the host pool, which must not replace a VIP with a node's IP.
  const keepsOrder = (allowedPools ?? poolRequest) !== undefined || candidatePools.some(isHostPool);
  const ordered = keepsOrder ? candidatePools : withAllFamiliesFirst(candidatePools, missingFamilies);
  return { kind: 'possible', ...draft, candidatePools: ordered };
}

/** Prefers the pools that have all of these families. Restricted pools stay ahead, because they are meant for this Service. */
function withAllFamiliesFirst(pools: readonly Pool[], families: readonly Family[]): readonly Pool[] {
  const isUnrestricted = ({ restriction }: Pool) => Number(restriction === undefined);
  const lacksFamily = ({ ranges }: Pool) => Number(families.some((family) => ranges[family].length === 0));
  return pools.toSorted(
    (left, right) => isUnrestricted(left) - isUnrestricted(right) || lacksFamily(left) - lacksFamily(right),
  );
}

function joinReasons(refusals: readonly (Refusal | undefined)[]): string {
  const reasons = refusals.slice(0, MAX_LISTED_REFUSALS).flatMap((each) => each?.reason ?? []);
  const more = refusals.length - MAX_LISTED_REFUSALS;
  if (more > 0) reasons.push(`and ${more} more ${more === 1 ? 'pool' : 'pools'}`);
  return reasons.join('; ');
}

const MAX_LISTED_REFUSALS = 4;

/** Returns the pool of the first VIP that the Service requests or keeps. If its annotation names pools, only those count. */
function currentPoolOf(
  keep: readonly LocatedVip[],
  exact: readonly ExactAddress[],
  namedPools: readonly Pool[] | undefined,
): Pool | undefined {
  const vips = [...exact.map(({ vip }) => vip), ...keep].filter(isInPool);
  return vips.find(({ range }) => namedPools?.includes(range.pool) !== false)?.range.pool;
}

function impossible(code: RefusalCode, reason: string): Extract<VipDemand, { kind: 'impossible' }> {
  return { kind: 'impossible', refusal: { code, reason } };
}

function unknownPoolsReason({ source, names, lengthError }: PoolRequest, pools: Pools): string {
  if (lengthError !== undefined) return `${source}: ${lengthError}`;
  if (names.length === 0)
    return `${source} requests an address from DHCP, but no pool has ipam = "dhcp": specify an address, or remove the request`;
  const unknown = names.filter((name) => !pools.byName.has(name)).slice(0, MAX_LISTED_POOLS);
  const what = unknown.length === 1 ? 'which is not a pool' : 'which are not pools';
  const mistake = listMistake(unknown.join());
  const cause =
    nonAsciiIn(unknown.join(' ')) ?? (mistake && `expected names separated by commas, ${mistake}`);
  const hint = cause === undefined ? '' : `; ${cause}`;
  return `${source} names ${unknown.map(quote).join(' and ')}, ${what}${hint}; ${describeKnownPools(pools)}`;
}

/** Returns a warning if some of the requested pools do not exist. */
export function unknownPoolWarning(wanted: PoolRequest | undefined, pools: Pools): string | undefined {
  // An annotation that is too long has its own warning, and its last name is truncated.
  if (wanted === undefined || wanted.lengthError !== undefined) return undefined;
  if (wanted.names.every((name) => pools.byName.has(name))) return undefined;
  return unknownPoolsReason(wanted, pools);
}

/**
 * Refuses a list of pools with a name that is a typo of another pool's, because the Service would get its VIP from the wrong one. A name
 * that resembles no pool may be meant for another cluster. A Service that already has a VIP from the list needs no decision.
 */
export function misspeltPoolRefusal(
  wanted: PoolRequest | undefined,
  current: readonly LocatedVip[],
  pools: Pools,
): Refusal | undefined {
  if (wanted === undefined || wanted.lengthError !== undefined) return undefined;
  const namedPools = wanted.names.flatMap((name) => pools.byName.get(name) ?? []);
  if (namedPools.length === 0 || current.some((vip) => mayStay(vip, namedPools))) return undefined;
  const unknown = wanted.names.filter((name) => !pools.byName.has(name)).slice(0, MAX_LISTED_POOLS);
  if (unknown.length === 0) return undefined;
  const unnamed = pools.list.filter((pool) => !namedPools.includes(pool)).map(({ name }) => name);
  const isMistake = (name: string) => (listMistake(name) ?? closestMatch(name, unnamed)) !== undefined;
  return unknown.some(isMistake)
    ? { code: 'unknown-pool', reason: unknownPoolsReason(wanted, pools) }
    : undefined;
}

const MAX_LISTED_POOLS = 8;

function describeKnownPools(pools: Pools): string {
  if (pools.list.length === 0) return 'no pool is configured';
  return pools.list.length === 1
    ? `the only pool is ${poolNames(pools.list)}`
    : `the pools are ${poolNames(pools.list)}`;
}

function noPoolReason(pools: Pools): string {
  if (pools.list.length === 0) return 'no pool is configured: add a [[pool]] with addresses';
  return `every pool has auto_assign = false: select one with ${ANNOTATIONS.pool.name}; ${describeKnownPools(pools)}`;
}

function noFamilyReason(
  missingFamilies: readonly Family[],
  familyMode: 'all' | 'any',
  candidates: readonly Pool[],
): string {
  const [only, another] = candidates;
  if (only !== undefined && another === undefined) {
    const missing = missingFamilies.filter((family) => only.ranges[family].length === 0);
    const excluded = missing.filter((family) => only.sizes[family] > 0n);
    if (excluded.length > 0) return allExcludedReason(only, excluded);
    return `${describePool(only)} has no ${familyNames(missing, ' or ')} addresses, which the Service needs`;
  }
  const families = familyNames(missingFamilies, familyMode === 'all' ? ' and ' : ' or ');
  return `no pool has ${families} addresses, which the Service needs; lbd checked ${poolNames(candidates)}`;
}

function allExcludedReason(pool: Pool, families: readonly Family[]): string {
  const ipamName = pool.rules?.externalIpam;
  const other = ipamName === undefined ? '' : `, or ${ipamName} has them in populated ranges`;
  return `${describePool(pool)} excludes all its ${familyNames(families, ' and ')} addresses${other}`;
}

function familyNames(families: readonly Family[], separator: string): string {
  return families.map((family) => FAMILY_NAMES[family]).join(separator);
}

function poolNames(pools: readonly Pool[]): string {
  const names = pools.slice(0, MAX_LISTED_POOLS).map((pool) => `"${pool.name}"`);
  if (pools.length > MAX_LISTED_POOLS) names.push(`${pools.length - MAX_LISTED_POOLS} more`);
  return names.join(', ');
}
