import { ANNOTATIONS } from '../lib/annotations.ts';
import { FAMILY_NAMES, type Family, familyOf, type Ip, unusableReason } from '../lib/ip.ts';
import { lookalikeIn } from '../lib/text/lookalikes.ts';
import { quote } from '../lib/text/quote.ts';
import { type Applicant, audienceRefusal } from './pool-access.ts';
import {
  describePool,
  isIn,
  isInPool,
  locate,
  type Pool,
  type PoolPlace,
  type PoolPosition,
  type Pools,
  type Section,
  withheldReason,
} from './pools.ts';
import { type FamilyRequest, lastingRequests, type PoolRequest, type ServiceRequests } from './requests.ts';
import type { Refusal, RefusalCode } from './types.ts';

/** Which VIPs a Service keeps and which it lacks. It depends only on the Service and the pools. */
export type Plan =
  | { readonly kind: 'impossible'; readonly refusal: Refusal }
  | {
      readonly kind: 'possible';
      /** Current VIPs that stay. The others are removed from the status. */
      readonly keep: readonly PoolPosition[];
      /** Specific addresses to assign: requested by the Service, or reserved for it. */
      readonly exact: readonly ExactAddress[];
      /** Families for which any address from `candidatePools` will do. */
      readonly fill: readonly Family[];
      /** For `multi`: the entries of the Service's pool from which it has no VIP yet. */
      readonly more: readonly Section[];
      /** The pools to try, in order. */
      readonly sources: readonly Pool[];
      readonly need: 'all' | 'any';
    };

export type ExactAddress = {
  readonly place: PoolPlace;
  /** The annotation or field that requests the address. Undefined if a pool reserves it for the Service. */
  readonly source: string | undefined;
};

export type Asked = Applicant &
  ServiceRequests & {
    readonly families: FamilyRequest;
    readonly multi: boolean | undefined;
    /** The Service keeps its VIPs even if they are now in pools that it does not request. */
    readonly keepsAnyPool?: true;
  };

/** Returns the requests in effect: those marked `isInitial` apply only while the Service has no VIP. */
export function requestsWith(current: readonly PoolPosition[], requests: ServiceRequests): ServiceRequests {
  return current.length === 0 ? requests : lastingRequests(requests);
}

/**
 * Compares a Service's requests with its `current` VIPs. Enforces safety rule 6: a Service loses a VIP only by requesting another
 * address, pool or family. A VIP outside all pools stays even if the Service requests a pool, because the configuration changed, not
 * the Service. With `keepsAnyPool`, so does a VIP that is now in another pool.
 */
export function planFor(asked: Asked, current: readonly PoolPosition[], pools: Pools): Plan {
  const { request, wantedPools } = requestsWith(current, asked);
  if (request.kind === 'invalid') return { kind: 'impossible', refusal: request.refusal };
  const named = wantedPools?.names.flatMap((name) => pools.byName.get(name) ?? []);
  if (wantedPools !== undefined && named?.length === 0)
    return impossible('unknown-pool', unknownPools(wantedPools, pools));

  const keep: PoolPosition[] = [];
  const exact: ExactAddress[] = [];
  const requested = request.kind === 'exact' ? request.addresses : [];
  for (const ip of requested) {
    const stands = current.find((each) => each.ip === ip);
    const verdict = stands === undefined ? judgeRequest(ip, asked, named, pools) : undefined;
    if (stands !== undefined) keep.push(stands);
    else if (verdict?.kind === 'exact') exact.push(verdict.exact);
    else if (verdict !== undefined) return verdict;
  }
  const fill: Family[] = [];
  const more: Section[] = [];
  for (const family of asked.families.families) {
    if (requested.some((ip) => familyOf(ip) === family)) continue;
    const kept = current.filter(
      (each) => familyOf(each.ip) === family && (asked.keepsAnyPool || mayStay(each, named)),
    );
    keep.push(...kept);
    if (kept.length > 0) {
      more.push(...missingEntries(kept, family, named, asked, pools));
      continue;
    }
    const reserved = reservedAddresses(asked.service.key, family, named, pools);
    exact.push(...reserved.map((place) => ({ place, source: undefined })));
    if (reserved.length === 0) fill.push(family);
  }
  return withSources({ keep, exact, fill, more, need: asked.families.need }, named, asked, pools);
}

/** Returns the addresses that are reserved for the Service, from the first of its pools that has any in this family. */
function reservedAddresses(
  service: string,
  family: Family,
  named: readonly Pool[] | undefined,
  pools: Pools,
): readonly PoolPlace[] {
  const places = pools.reserved.get(service)?.filter(({ range }) => range.family === family) ?? [];
  if (places.length === 0) return places;
  const pool = (named ?? pools.list).find((each) => places.some(({ range }) => range.pool === each));
  return places.filter(({ range }) => range.pool === pool);
}

/** For `multi`: returns the entries of the Service's pool from which it has no VIP. None if the pool reserves VIPs for it. */
function missingEntries(
  kept: readonly PoolPosition[],
  family: Family,
  named: readonly Pool[] | undefined,
  asked: Asked,
  pools: Pools,
): readonly Section[] {
  const places = kept.filter(isInPool);
  const pool = places.find((each) => mayStay(each, named))?.range.pool;
  if (pool === undefined || !isMulti(pool, asked)) return [];
  if (reservedAddresses(asked.service.key, family, [pool], pools).length > 0) return [];
  if (audienceRefusal(pool, asked, pools) !== undefined) return [];
  return pool.entries[family].filter((entry) => !places.some((place) => isIn(place, entry)));
}

/** Whether the Service gets one VIP from each entry of the pool's `addresses`. */
export function isMulti({ rules }: Pool, { multi }: Pick<Asked, 'multi'>): boolean {
  return multi ?? rules?.multi === true;
}

function mayStay(place: PoolPosition, named: readonly Pool[] | undefined): boolean {
  return named === undefined || place.range === undefined || named.includes(place.range.pool);
}

function judgeRequest(
  ip: Ip,
  asked: Asked,
  named: readonly Pool[] | undefined,
  pools: Pools,
): { readonly kind: 'exact'; readonly exact: ExactAddress } | Extract<Plan, { kind: 'impossible' }> {
  const source = asked.request.kind === 'exact' ? asked.request.source : ANNOTATIONS.addresses.name;
  const families = asked.families.families;
  if (!families.includes(familyOf(ip))) {
    return impossible(
      'family-unavailable',
      `${source} requests ${ip}, but the Service is ${namesOf(families, ' and ')} only (spec.ipFamilies, spec.ipFamilyPolicy)`,
    );
  }
  const unusable = unusableReason(ip);
  if (unusable !== undefined) {
    return impossible('address-unusable', `${source} requests ${ip}, which cannot be a VIP: ${unusable}`);
  }
  const place = locate(pools, ip);
  if (!isInPool(place)) {
    return impossible(
      'address-not-in-pool',
      `${source} requests ${ip}, which is not in any pool; ${knownPools(pools)}`,
    );
  }
  if (named?.includes(place.range.pool) === false) {
    return impossible(
      'address-not-in-pool',
      `${source} requests ${ip} of pool "${place.range.pool.name}", but ${asked.wantedPools?.source} names ${poolNames(named)}`,
    );
  }
  const { pool } = place.range;
  const { key } = asked.service;
  const withheld = withheldReason(place, key);
  if (withheld !== undefined) {
    return impossible('address-withheld', `${source} requests ${ip}, but ${withheld}`);
  }
  const isReserved = pool.reservedFor.get(ip)?.includes(key) === true;
  const refusal = isReserved ? undefined : audienceRefusal(pool, asked, pools);
  if (refusal !== undefined)
    return impossible(refusal.code, `${source} requests ${ip}, but ${refusal.reason}`);
  return { kind: 'exact', exact: { place, source } };
}

type Draft = Omit<Extract<Plan, { kind: 'possible' }>, 'kind' | 'sources'>;

/** Adds the pools that may supply the missing families. A Service with a VIP is limited to that VIP's pool. */
function withSources(draft: Draft, named: readonly Pool[] | undefined, asked: Asked, pools: Pools): Plan {
  const { keep, exact, fill, need } = draft;
  if (fill.length === 0) return { kind: 'possible', ...draft, sources: [] };
  const home = homeOf(keep, exact, named);
  const own = home === undefined ? named : [home];
  const fixed = keep.length + exact.length > 0;
  if (fixed && need === 'any') {
    // The Service already has a VIP. Add the other family only if the same pool has it.
    const sources = (own ?? []).filter(
      (pool) => fill.some((family) => pool.ranges[family].length > 0) && !audienceRefusal(pool, asked, pools),
    );
    const offered = fill.filter((family) => sources.some((pool) => pool.ranges[family].length > 0));
    return { kind: 'possible', ...draft, fill: offered, sources };
  }
  const candidates = own ?? pools.unasked;
  if (candidates.length === 0) return impossible('no-pool', noPoolReason(pools));
  const fitting = candidates.filter((pool) =>
    need === 'all'
      ? fill.every((family) => pool.ranges[family].length > 0)
      : fill.some((family) => pool.ranges[family].length > 0),
  );
  if (fitting.length === 0) return impossible('family-unavailable', noFamilyReason(fill, need, candidates));
  const refusals = fitting.map((pool) => audienceRefusal(pool, asked, pools));
  const unknown = refusals.find((each) => each?.code === 'namespace-unknown');
  if (unknown !== undefined) return { kind: 'impossible', refusal: unknown };
  const sources = fitting.filter((_, index) => refusals[index] === undefined);
  if (sources.length === 0) return impossible('pool-not-permitted', joined(refusals));
  return { kind: 'possible', ...draft, sources };
}

function joined(refusals: readonly (Refusal | undefined)[]): string {
  const reasons = refusals.slice(0, REFUSALS_SHOWN).flatMap((each) => each?.reason ?? []);
  const more = refusals.length - REFUSALS_SHOWN;
  if (more > 0) reasons.push(`and ${more} more ${more === 1 ? 'pool' : 'pools'}`);
  return reasons.join('; ');
}

const REFUSALS_SHOWN = 4;

/** Returns the pool of the VIPs that the Service keeps or requests, skipping pools that its annotation does not list. */
function homeOf(
  keep: readonly PoolPosition[],
  exact: readonly ExactAddress[],
  named: readonly Pool[] | undefined,
): Pool | undefined {
  const places = [...exact.map(({ place }) => place), ...keep].filter(isInPool);
  return places.find(({ range }) => named?.includes(range.pool) !== false)?.range.pool;
}

function impossible(code: RefusalCode, reason: string): Extract<Plan, { kind: 'impossible' }> {
  return { kind: 'impossible', refusal: { code, reason } };
}

function unknownPools({ source, names }: PoolRequest, pools: Pools): string {
  if (names.length === 0)
    return `${source} requests an address from DHCP, but no pool has ipam = "dhcp": specify an address, or remove the request`;
  const unknown = names.filter((name) => !pools.byName.has(name)).slice(0, POOLS_NAMED);
  const what = unknown.length === 1 ? 'which is not a pool' : 'which are not pools';
  const lookalike = lookalikeIn(unknown.join(' '));
  const hint = lookalike === undefined ? '' : `; ${lookalike}`;
  return `${source} names ${unknown.map(quote).join(' and ')}, ${what}${hint}; ${knownPools(pools)}`;
}

/** Returns a warning if some of the requested pools do not exist. */
export function ignoredPool(wanted: PoolRequest | undefined, pools: Pools): string | undefined {
  if (wanted === undefined || wanted.names.every((name) => pools.byName.has(name))) return undefined;
  return unknownPools(wanted, pools);
}

const POOLS_NAMED = 8;

function knownPools(pools: Pools): string {
  if (pools.list.length === 0) return 'no pool is configured';
  return pools.list.length === 1
    ? `the only pool is ${poolNames(pools.list)}`
    : `the pools are ${poolNames(pools.list)}`;
}

function noPoolReason(pools: Pools): string {
  if (pools.list.length === 0) return 'no pool is configured: add a [[pool]] with addresses';
  return `every pool has auto_assign = false: select one with ${ANNOTATIONS.pool.name}; ${knownPools(pools)}`;
}

function noFamilyReason(fill: readonly Family[], need: 'all' | 'any', candidates: readonly Pool[]): string {
  const [only, another] = candidates;
  if (only !== undefined && another === undefined) {
    const missing = fill.filter((family) => only.ranges[family].length === 0);
    const excluded = missing.filter((family) => only.sizes[family] > 0n);
    if (excluded.length > 0) return allExcluded(only, excluded);
    return `${describePool(only)} has no ${namesOf(missing, ' or ')} addresses, which the Service needs`;
  }
  const families = namesOf(fill, need === 'all' ? ' and ' : ' or ');
  return `no pool has ${families} addresses, which the Service needs; lbd checked ${poolNames(candidates)}`;
}

function allExcluded(pool: Pool, families: readonly Family[]): string {
  const register = pool.rules?.register;
  const other = register === undefined ? '' : `, or ${register} has them in populated ranges`;
  return `${describePool(pool)} excludes all its ${namesOf(families, ' and ')} addresses${other}`;
}

function namesOf(families: readonly Family[], separator: string): string {
  return families.map((family) => FAMILY_NAMES[family]).join(separator);
}

/** Lists the pools' names for a message, at most `MAX_LISTED_POOLS`. */
function poolNames(pools: readonly Pool[]): string {
  const names = pools.slice(0, POOLS_NAMED).map((pool) => `"${pool.name}"`);
  if (pools.length > POOLS_NAMED) names.push(`${pools.length - POOLS_NAMED} more`);
  return names.join(', ');
}
