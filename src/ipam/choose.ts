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

/** An address for a Service that does not have it yet, and why it is this one. */
export type Pick = {
  readonly place: PoolPlace;
  readonly isUnprobed: boolean;
  readonly why: string;
};

export type Choice =
  /** `unmet`: why it does not get every address that it should have. */
  | { readonly kind: 'chosen'; readonly picks: readonly Pick[]; readonly unmet: Refusal | undefined }
  /** A DHCP server chooses the address. */
  | { readonly kind: 'leasing'; readonly pool: Pool; readonly lease: NeededLease }
  | { readonly kind: 'refused'; readonly refusal: Refusal };

type Leasing = Extract<Choice, { kind: 'leasing' }>;

/** Where addresses come from, during one run. */
export type Supply = {
  readonly ledger: Ledger;
  readonly freeAddresses: FreeAddresses;
  readonly former: FormerLookup;
  readonly quotas: Quotas;
  readonly kept: KeptAddresses;
  /** Addresses that an operator replaces: no Service gets one of them, not even a shared one. */
  readonly leaving: ReadonlySet<Ip>;
  readonly needOf: NeedLookup;
  /** The Services that wait for a lease of each pool. At most `max_leases`. */
  readonly leasing: Map<Pool, readonly Claimant[]>;
  readonly ofHost: HostAddressLookup | undefined;
};

/** What one Service needs, and where it comes from. */
type Need = Supply & {
  readonly claimant: Claimant;
  readonly plan: PossiblePlan;
  /** Addresses that it gives up for the new ones. */
  readonly givenUp: readonly PoolPosition[];
  /** The addresses chosen for it so far. */
  readonly picks: readonly Pick[];
};

/** `missing`: the entries of the pool without an address for a Service that should have one of each. */
type Filled = { readonly picks: readonly Pick[]; readonly missing: readonly Section[] };

/**
 * Chooses the addresses that `plan` lacks and takes them in the ledger: either all that the plan needs, or none. `current`
 * are those in the status that the Service may keep.
 */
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

/**
 * Why the Service cannot have the address: somebody has it, or a rule of its pool forbids it. Rules do not apply to an address
 * that is reserved for the Service.
 */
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

/** The refusal if the host needs its own address for itself, or a port of it. */
function hostObjection(place: PoolPlace, need: Need): Refusal | undefined {
  const verdict = hostVerdict(place, need);
  return verdict.kind === 'blocked' ? { code: 'address-taken', reason: verdict.reason } : undefined;
}

/** The refusal if the pool's register has recorded the address for somebody else. */
function recordedElsewhere(place: PoolPlace, { claimant, ledger, kept }: Need): Refusal | undefined {
  const reason = ledger.has(place) ? undefined : kept.recorded(place, claimant.service.key);
  return reason === undefined ? undefined : { code: 'address-taken', reason };
}

/** The refusal if the cluster or a host lives on the free address, unless this Service is what they need there. */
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

/** The refusal if the address would be one lease too many. The server may have granted it before another Service took the last one. */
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

/** Returns why the address is blocked if another machine or this host has it. */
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
 * Takes all missing families from one pool: the first pool with a free address of each missing family that it has. If there
 * is none and the plan needs `any`, the first pool with at least one free address.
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

/** Whether the Service should wait for the lease of `other`. Never for one of another namespace, which could wait for ever (safety rule 14). */
function willShare({ service, sharingKey, ports }: Claimant, other: Claimant): boolean {
  return (
    sharingKey !== undefined &&
    sharingKey === other.sharingKey &&
    service.namespace === other.service.namespace &&
    !ports.some((port) => other.ports.includes(port))
  );
}

/** Adds an address of each section to the picks. */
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

/** Tries first the pools of the Service's former addresses, then pools with an address that it can share, then the others. */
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

/** The addresses recorded for the Service in a register, then its former ones, if they are free and in a pool that it may use. */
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

/** The address of the pool that the Service had before. */
function formerIn(pool: Pool, { claimant, former }: Need): Ip | undefined {
  const had = former.of(claimant.service.key)?.addresses;
  return had?.find((ip) => locate(claimant.pools, ip).range?.pool === pool);
}

/** Whether the Service can have the address as far as DHCP is concerned: it is of another pool, in use, or its own lease. */
function isLeased(place: PoolPlace, { claimant, ledger, kept }: Need): boolean {
  return (
    !isDhcp(place.range.pool) ||
    ledger.has(place) ||
    kept.recordedFor(claimant.service.key).includes(place.ip)
  );
}

/** Why the Service cannot get a lease of the pool; undefined when it can. */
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

/** Why there is no address of the section for the Service. */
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
