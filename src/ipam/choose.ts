/** Chooses new VIPs for one Service: the requested or reserved address, else a former VIP, a shared VIP or the lowest free address. */

import { MOST_ADDRESSES } from '../lib/annotation-parsers.ts';
import { FAMILY_NAMES, type Family, type Ip } from '../lib/ip.ts';
import type { Claimant } from './claimant.ts';
import type { FormerLookup, KeptAddresses } from './former-addresses.ts';
import { BLOCKED_TRIES, describeNeed, type FreeAddresses } from './free-addresses.ts';
import type { Ledger } from './ledger.ts';
import {
  describePool,
  describeSection,
  isDhcp,
  isIn,
  isInPool,
  isOfHost,
  locate,
  locateNow,
  type Pool,
  type PoolPlace,
  type PoolPosition,
  type Section,
  withheldReason,
} from './pools.ts';
import type { Quotas } from './quotas.ts';
import { type ExactAddress, isMulti, type Plan } from './service-request.ts';
import { sharingRule } from './sharing.ts';
import type { AddressAvailability, HostAddressLookup, NeededLease, NeedLookup, Refusal } from './types.ts';

export type PossiblePlan = Extract<Plan, { kind: 'possible' }>;

/** A VIP chosen for a Service, with the reason for `lbctl explain`. */
export type Pick = {
  readonly place: PoolPlace;
  readonly isUnprobed: boolean;
  readonly why: string;
};

export type Choice =
  /** `unmet` says why a Service with `multi` gets fewer VIPs than its pool has entries. */
  | { readonly kind: 'chosen'; readonly picks: readonly Pick[]; readonly unmet: Refusal | undefined }
  /** The Service must wait for a DHCP server to choose its address. */
  | { readonly kind: 'leasing'; readonly pool: Pool; readonly lease: NeededLease }
  | { readonly kind: 'refused'; readonly refusal: Refusal };

type Leasing = Extract<Choice, { kind: 'leasing' }>;

/** The sources of new VIPs and the limits on them, shared by all Services in one allocation run. */
export type Supply = {
  readonly ledger: Ledger;
  readonly freeAddresses: FreeAddresses;
  readonly former: FormerLookup;
  readonly quotas: Quotas;
  readonly kept: KeptAddresses;
  /** VIPs that an operator is replacing. No Service may get or share them. */
  readonly leaving: ReadonlySet<Ip>;
  readonly needOf: NeedLookup;
  /** The Services that wait for a DHCP lease, by pool. At most `max_leases` each. */
  readonly leasing: Map<Pool, readonly Claimant[]>;
  readonly ofHost: HostAddressLookup | undefined;
};

/** The state of choosing VIPs for one Service. */
type Need = Supply & {
  readonly claimant: Claimant;
  readonly plan: PossiblePlan;
  /** Current VIPs that the Service releases in exchange for the new ones. */
  readonly givenUp: readonly PoolPosition[];
  /** The VIPs chosen for the Service so far. */
  readonly picks: readonly Pick[];
};

/** The VIPs chosen so far, and for `multi` the pool entries that had no free address. */
type Filled = { readonly picks: readonly Pick[]; readonly missing: readonly Section[] };

/** Chooses the VIPs that `demand` lacks and records them in the ledger: all required ones or none. */
export function choose(
  claimant: Claimant,
  current: readonly PoolPosition[],
  plan: PossiblePlan,
  supply: Supply,
): Choice {
  const givenUp = current.filter((each) => !plan.keep.includes(each));
  const need: Need = { ...supply, claimant, plan, givenUp, picks: [] };
  const exact: Pick[] = [];
  for (const wanted of plan.exact) {
    const pick = pickExact(wanted, { ...need, picks: exact });
    if ('code' in pick) return { kind: 'refused', refusal: pick };
    if ('lease' in pick) return pick;
    exact.push(pick);
  }
  const filled = fill({ ...need, picks: exact });
  if (filled === undefined) return { kind: 'refused', refusal: exhausted(need) };
  if ('lease' in filled) return filled;
  const { picks, missing } = pickEach(plan.more, [], { ...need, picks: filled.picks });
  for (const pick of picks) supply.ledger.take(pick.place, claimant, pick.isUnprobed);
  const places = picks.map(({ place }) => place);
  supply.quotas.exchange(givenUp, places, claimant);
  const [first] = [...filled.missing, ...missing];
  return { kind: 'chosen', picks, unmet: first && refusalOf(first, { ...need, picks }) };
}

/** Returns why the Service cannot have the address: it is in use, or a pool rule forbids it. Reserved addresses bypass the rules. */
function objectionTo(place: PoolPlace, need: Need): Refusal | undefined {
  const { claimant, ledger, kept, quotas, leaving, givenUp, picks } = need;
  const { pool } = place.range;
  const { key } = claimant.service;
  if (leaving.has(place.ip))
    return { code: 'address-taken', reason: `${place.ip} is being replaced (lbctl reassign)` };
  const taken =
    ledger.objection(place, claimant) ??
    (isOfHost(pool)
      ? hostObjection(place, need)
      : (recordedElsewhere(place, need) ?? neededElsewhere(place, need) ?? beyondLeases(place, need)));
  if (taken !== undefined || pool.reservedFor.get(place.ip)?.includes(key)) return taken;
  const reason =
    withheldReason(place, key) ??
    (ledger.has(place) ? undefined : kept.reason(place, key)) ??
    sharingRule(pool, claimant, ledger.holders(place));
  if (reason !== undefined) return { code: 'address-withheld', reason };
  const others = picks.map((pick) => pick.place);
  return quotas.objection(place, claimant, givenUp, others);
}

function hostVerdict({ ip }: PoolPlace, { claimant, ofHost }: Need): AddressAvailability {
  return ofHost?.judge(claimant.service, ip) ?? { kind: 'unknown' };
}

/** Refuses a host's IP if the host itself needs that IP or one of the Service's ports. */
function hostObjection(place: PoolPlace, need: Need): Refusal | undefined {
  const verdict = hostVerdict(place, need);
  return verdict.kind === 'blocked' ? { code: 'address-taken', reason: verdict.reason } : undefined;
}

/** Refuses an address that the pool's external IPAM has recorded for another user. */
function recordedElsewhere(place: PoolPlace, { claimant, ledger, kept }: Need): Refusal | undefined {
  const reason = ledger.has(place) ? undefined : kept.recorded(place, claimant.service.key);
  return reason === undefined ? undefined : { code: 'address-taken', reason };
}

/** Refuses a free address that the cluster or a host depends on, unless this Service is that dependency. */
function neededElsewhere(place: PoolPlace, { claimant, ledger, former, needOf }: Need): Refusal | undefined {
  if (ledger.has(place)) return undefined;
  const { ip, range } = place;
  const { key } = claimant.service;
  const isItsOwn = () =>
    former.of(key)?.addresses.includes(ip) === true || range.pool.reservedFor.get(ip)?.includes(key) === true;
  const needed = needOf(
    ip,
    ({ mayBeService, askedBy }) => askedBy?.includes(key) === true || (mayBeService === true && isItsOwn()),
  );
  return needed && { code: 'address-taken', reason: describeNeed(ip, needed) };
}

/** Refuses a leased address that exceeds `max_leases`. The server may have granted it before another Service used the last lease. */
function beyondLeases(place: PoolPlace, need: Need): Refusal | undefined {
  const { pool } = place.range;
  if (!isDhcp(pool) || need.ledger.has(place)) return undefined;
  const isReplacing = need.claimant.current.some(({ range }) => range?.pool === pool);
  return isReplacing ? undefined : leaseLimit(pool, need);
}

function pickExact({ place, source }: ExactAddress, need: Need): Pick | Refusal | Leasing {
  const { ip } = place;
  const pool = `pool "${place.range.pool.name}"`;
  const requested =
    source === undefined ? `${pool} reserves ${ip} for this Service` : `${source} requests ${ip}`;
  const objection = objectionTo(place, need);
  if (objection !== undefined) return { code: objection.code, reason: `${requested}: ${objection.reason}` };
  if (!isLeased(place, need)) {
    const refusal = leaseRefusal(place.range.pool, need);
    if (refusal !== undefined) return { ...refusal, reason: `${requested}: ${refusal.reason}` };
    return leaseOf(place.range.pool, { ip, isExact: true }, need);
  }
  const pick = pickUnlessBlocked(
    place,
    source === undefined ? `reserved for this Service by ${pool}` : `requested by ${source}`,
    need,
  );
  return 'place' in pick ? pick : { code: 'address-taken', reason: `${requested}: ${pick.reason}` };
}

/** Picks the address, unless a probe found that another machine or this host uses it. */
function pickUnlessBlocked(place: PoolPlace, why: string, need: Need): Pick | Blocked {
  const { ledger, freeAddresses } = need;
  if (isOfHost(place.range.pool)) return pickOfHost(place, why, need);
  if (ledger.has(place) && !ledger.isPromised(place.ip))
    return { place, isUnprobed: ledger.isUnprobed(place.ip), why: `${why}, shared` };
  const verdict = freeAddresses.judge({ ...place, unusable: undefined });
  return verdict.kind === 'blocked' ? verdict : { place, isUnprobed: verdict.kind === 'unknown', why };
}

function pickOfHost(place: PoolPlace, why: string, need: Need): Pick {
  return { place, isUnprobed: hostVerdict(place, need).kind === 'unknown', why };
}

type Blocked = Extract<AddressAvailability, { kind: 'blocked' }>;

/**
 * Picks all missing families from a single pool: the first that has a free address in each missing family that it offers. Failing
 * that, PreferDualStack accepts the first pool with any free address.
 */
function fill(need: Need): Filled | Leasing | undefined {
  const { plan, claimant, picks } = need;
  const nothing: Filled = { picks, missing: [] };
  if (plan.fill.length === 0) return nothing;
  const former = formerPicks(need);
  let best: Filled | undefined;
  for (const pool of sourcesFor(former, need)) {
    const offered = plan.fill.filter((family) => pool.ranges[family].length > 0);
    const isEach = isMulti(pool, claimant);
    const sections = offered.flatMap((family) => (isEach ? pool.entries[family] : [pool.ranges[family]]));
    const { missing, ...filled } = pickEach(sections, former, need);
    const given = new Set(filled.picks.slice(picks.length).map(({ place }) => place.range.family));
    const result = { ...filled, missing: isEach ? missing : [] };
    if (given.size === offered.length) return result;
    if (given.size > 0) best ??= result;
    if (!isDhcp(pool)) continue;
    const sharedWith = need.leasing.get(pool)?.find((other) => willShare(claimant, other))?.service.key;
    if (sharedWith !== undefined)
      return { kind: 'leasing', pool, lease: { ip: undefined, isExact: false, sharedWith } };
    if (leaseRefusal(pool, need) !== undefined) continue;
    return leaseOf(pool, { ip: formerIn(pool, need), isExact: false }, need);
  }
  if (plan.need === 'all') return undefined;
  return best ?? (plan.keep.length + picks.length > 0 ? nothing : undefined);
}

/** Whether to wait for the DHCP lease of `other` and share it. Never across namespaces: a tenant could stall it (safety rule 14). */
function willShare({ service, sharingKey, ports }: Claimant, other: Claimant): boolean {
  return (
    sharingKey !== undefined &&
    sharingKey === other.sharingKey &&
    service.namespace === other.service.namespace &&
    !ports.some((port) => other.ports.includes(port))
  );
}

/** Picks one VIP from each section: a former VIP, else a shared VIP, else the lowest free address. */
function pickEach(sections: readonly Section[], former: readonly Pick[], need: Need): Filled {
  const picks = [...need.picks];
  const missing: Section[] = [];
  for (const section of sections) {
    if (need.plan.keep.length + picks.length >= MOST_ADDRESSES) break;
    const now = { ...need, picks };
    const pick =
      former.find(({ place }) => isIn(place, section) && objectionTo(place, now) === undefined) ??
      joinable(section, now) ??
      lowest(section, now);
    if (pick === undefined) missing.push(section);
    else picks.push(pick);
  }
  return { picks, missing };
}

/** Orders the candidate pools: first those of the Service's former VIPs, then those with a VIP that it can share, then the rest. */
function sourcesFor(former: readonly Pick[], need: Need): readonly Pool[] {
  const { plan, claimant } = need;
  if (plan.sources.length < 2) return plan.sources;
  const had = plan.sources.filter(
    (pool) =>
      former.some(({ place }) => place.range.pool === pool) ||
      (isDhcp(pool) && formerIn(pool, need) !== undefined),
  );
  if (claimant.sharingKey === undefined && had.length === 0) return plan.sources;
  const canJoin = (pool: Pool) =>
    plan.fill.some((family) => joinable(pool.ranges[family], need) !== undefined);
  return [...new Set([...had, ...plan.sources.filter(canJoin), ...plan.sources])];
}

/** Returns the Service's addresses from external IPAM or DHCP, then its former VIPs, if they are free and in a candidate pool. */
function formerPicks(need: Need): readonly Pick[] {
  const { claimant, plan, former, kept } = need;
  const { key } = claimant.service;
  const recorded = kept.recordedFor(key);
  const had = former.of(key)?.addresses ?? [];
  return [...recorded, ...had].flatMap((ip): readonly Pick[] => {
    const place = locateNow(claimant.pools, ip);
    if (!isInPool(place) || !plan.sources.includes(place.range.pool)) return [];
    if (objectionTo(place, need) !== undefined || !isLeased(place, need)) return [];
    const given = isDhcp(place.range.pool) ? 'leased from the DHCP server' : 'recorded for this Service';
    const why = had.includes(ip) ? 'it had this VIP before' : given;
    const pick = pickUnlessBlocked(place, why, need);
    return 'place' in pick ? [pick] : [];
  });
}

/** Returns the Service's former VIP in this pool. */
function formerIn(pool: Pool, { claimant, former }: Need): Ip | undefined {
  const had = former.of(claimant.service.key)?.addresses;
  return had?.find((ip) => locate(claimant.pools, ip).range?.pool === pool);
}

/** Whether the address needs no new DHCP lease: its pool has no DHCP, a Service has it, or it is leased to this Service. */
function isLeased(place: PoolPlace, { claimant, ledger, kept }: Need): boolean {
  return (
    !isDhcp(place.range.pool) ||
    ledger.has(place) ||
    kept.recordedFor(claimant.service.key).includes(place.ip)
  );
}

/** Returns why the Service cannot get a DHCP lease from the pool, or undefined if it can. */
function leaseRefusal(pool: Pool, need: Need): Refusal | undefined {
  const { claimant, kept, quotas, givenUp } = need;
  const [given] = kept.recordedFor(claimant.service.key);
  if (given === undefined) return leaseLimit(pool, need) ?? quotas.leaseObjection(pool, claimant, givenUp);
  const place = locate(claimant.pools, given);
  const isNew = isInPool(place) && !claimant.current.some(({ ip }) => ip === given);
  const reason = `the DHCP server leased ${given} to this Service, and leases only one address per Service`;
  return (isNew ? objectionTo(place, need) : undefined) ?? { code: 'address-taken', reason };
}

function leaseLimit(pool: Pool, { ledger, leasing }: Need): Refusal | undefined {
  const { maxLeases = 0 } = pool.rules ?? {};
  if (ledger.allocated(pool) + (leasing.get(pool)?.length ?? 0) < maxLeases) return undefined;
  const reason = `${describePool(pool)} has reached its limit of DHCP leases: max_leases is ${maxLeases}`;
  return { code: 'pool-exhausted', reason };
}

function leaseOf(pool: Pool, lease: NeededLease, { leasing, quotas, claimant }: Need): Leasing {
  leasing.set(pool, [...(leasing.get(pool) ?? []), claimant]);
  quotas.awaitLease(pool, claimant);
  return { kind: 'leasing', pool, lease };
}

function joinable(section: Section, need: Need): Pick | undefined {
  const { claimant, ledger } = need;
  const key = claimant.sharingKey;
  if (key === undefined) return undefined;
  for (const place of ledger.shareable(claimant)) {
    if (!isIn(place, section) || isOfHost(place.range.pool)) continue;
    if (objectionTo(place, need) !== undefined) continue;
    return { place, isUnprobed: ledger.isUnprobed(place.ip), why: `shared under key ${JSON.stringify(key)}` };
  }
  return undefined;
}

function lowest(section: Section, need: Need): Pick | undefined {
  const candidate = need.freeAddresses.lowest(section);
  if (candidate === undefined || objectionTo(candidate.place, need) !== undefined) return undefined;
  if (isOfHost(candidate.place.range.pool))
    return pickOfHost(candidate.place, "the host's own address", need);
  return { ...candidate, why: `lowest free address of ${describeSection(section)}` };
}

/** Explains why a Service with `multi` gets no VIP from this section. */
function refusalOf(section: Section, need: Need): Refusal {
  const free = need.freeAddresses.lowest(section);
  const objection = free && objectionTo(free.place, need);
  const reason = `the Service should also have a VIP from ${describeSection(section)} (multi), but no address is free there`;
  return objection ?? { code: 'pool-exhausted', reason };
}

const POOLS_DESCRIBED = 4;

function exhausted(need: Need): Refusal {
  const { sources } = need.plan;
  const refusals = sources.slice(0, POOLS_DESCRIBED).map((pool) => describeExhausted(pool, need));
  const reasons = refusals.map(({ reason }) => reason);
  const more = sources.length - POOLS_DESCRIBED;
  if (more > 0) reasons.push(`${more} more ${more === 1 ? 'pool has' : 'pools have'} no free address either`);
  const isQuota = refusals.every(({ code }) => code === 'quota-reached');
  return { code: isQuota ? 'quota-reached' : 'pool-exhausted', reason: reasons.join('; ') };
}

function describeExhausted(pool: Pool, need: Need): Refusal {
  const { ledger, freeAddresses, plan } = need;
  const missing: Family[] = [];
  for (const family of plan.fill) {
    const free = freeAddresses.lowest(pool.ranges[family]);
    const objection = free && objectionTo(free.place, need);
    if (objection !== undefined) return objection;
    if (free === undefined) missing.push(family);
  }
  const kind =
    pool.ranges.v4.length > 0 && pool.ranges.v6.length > 0
      ? `${missing.map((family) => FAMILY_NAMES[family]).join(' and ')} `
      : '';
  const refusal = isDhcp(pool) ? leaseRefusal(pool, need) : undefined;
  if (refusal !== undefined) return refusal;
  const parts = [`${ledger.allocated(pool)} in use`];
  const withheld = ledger.withheld(pool);
  if (withheld > 0n) parts.push(`${withheld} withheld by the pool's rules`);
  const kept = freeAddresses.keptCount(pool);
  if (kept > 0) parts.push(`${kept} held for Services that had them before`);
  const recorded = freeAddresses.recordedCount(pool);
  if (recorded > 0) parts.push(`${recorded} in use in ${pool.rules?.register}`);
  const example = freeAddresses.firstBlocked(pool);
  if (example !== undefined) {
    const which = freeAddresses.gaveUp(pool) ? `the ${BLOCKED_TRIES} lowest others` : 'the others';
    parts.push(`${which} are blocked, such as ${example.ip}: ${example.reason}`);
  }
  const reason = `${describePool(pool)} has no free ${kind}address: ${parts.join(', ')}`;
  return { code: 'pool-exhausted', reason };
}
