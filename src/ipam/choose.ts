/**
 * Chooses new VIPs for one Service: the requested or reserved address, else a former VIP, a shared VIP or the next free address.
 *
 * For a new PreferDualStack Service, pools with both families go first, unless it has `lbd.io/pool` or may use the "host" pool.
 * To avoid a recently released address, lbd tries the other entries of a balanced pool, and then later pools. It never leaves a
 * restricted pool for an unrestricted one, reorders `lbd.io/pool`, or switches to a pool with `multi`, DHCP, "host", another external
 * IPAM or fewer families.
 */

import { MAX_SERVICE_VIPS } from '../lib/annotation-parsers.ts';
import { FAMILY_NAMES, type Family, type Ip } from '../lib/ip.ts';
import { conventionRefusal, sharesByConvention } from './conventions.ts';
import type { FormerLookup, RestrictedAddresses } from './former-addresses.ts';
import type { FreeAddresses } from './free-addresses.ts';
import { type FreeAddress, MAX_BLOCKED_SKIPS } from './free-search.ts';
import type { Ledger } from './ledger.ts';
import {
  describePool,
  describeRangeGroup,
  isDhcp,
  isHostPool,
  isInPool,
  isInRangeGroup,
  type LocatedVip,
  locate,
  locateWithCurrentPrefix,
  type Pool,
  type PoolVip,
  type RangeGroup,
  withheldReason,
} from './pools.ts';
import { protectionReason } from './protection.ts';
import type { Quotas } from './quotas.ts';
import { byReuseOrder, type LastUse } from './released-addresses.ts';
import { type ExactAddress, isMulti, type VipDemand } from './service-request.ts';
import { sharingRuleRefusal } from './sharing.ts';
import type {
  AddressAvailability,
  DhcpLeaseRequest,
  HostAddressLookup,
  ProtectedAddress,
  ProtectionLookup,
  Refusal,
} from './types.ts';
import type { VipRequester } from './vip-requester.ts';

export type PossibleDemand = Extract<VipDemand, { kind: 'possible' }>;

/** A VIP chosen for a Service, with the reason for `lbctl explain`. */
export type VipPick = FreeAddress & {
  readonly why: string;
  /** Set if the Service has no tie to this address, which is merely the next free one. */
  readonly isNextFree?: true;
};

export type VipChoice =
  /** The chosen VIPs. `unmet` is set if the Service wanted a VIP from every range of the pool (`multi`) and one range gave none. */
  | { readonly kind: 'chosen'; readonly picks: readonly VipPick[]; readonly unmet: Refusal | undefined }
  /** The Service must wait for a DHCP server to choose its address. */
  | { readonly kind: 'leasing'; readonly pool: Pool; readonly lease: DhcpLeaseRequest }
  | { readonly kind: 'refused'; readonly refusal: Refusal };

type DhcpLeaseChoice = Extract<VipChoice, { kind: 'leasing' }>;

/** What choosing a new VIP needs: free addresses, quotas and restrictions. Shared by all Services in one allocation run. */
export type VipSupply = {
  readonly ledger: Ledger;
  readonly freeAddresses: FreeAddresses;
  readonly former: FormerLookup;
  readonly quotas: Quotas;
  readonly restricted: RestrictedAddresses;
  /** VIPs that an operator is replacing. No Service may get or share them. */
  readonly replacedVips: ReadonlySet<Ip>;
  readonly protectionOf: ProtectionLookup;
  /** The Services that wait for a DHCP lease, by pool. Each list has at most the pool's `max_leases` entries. */
  readonly dhcpLeaseWaiters: Map<Pool, readonly VipRequester[]>;
  readonly hostVips: HostAddressLookup | undefined;
  readonly suspendedPools: ReadonlySet<string>;
};

type ChoiceContext = VipSupply & {
  readonly requester: VipRequester;
  readonly demand: PossibleDemand;
  /** Current VIPs that the Service releases in exchange for the new ones. */
  readonly releasedVips: readonly LocatedVip[];
  readonly picks: readonly VipPick[];
};

/** The VIPs chosen so far. `fullGroups` lists the pool ranges that should have supplied a VIP (`multi`) but had none free. */
type PickResult = { readonly picks: readonly VipPick[]; readonly fullGroups: readonly RangeGroup[] };

/** Chooses the VIPs that the Service lacks, and marks them as used. Chooses none at all if a required VIP is unavailable. */
export function chooseVips(
  requester: VipRequester,
  current: readonly LocatedVip[],
  demand: PossibleDemand,
  supply: VipSupply,
): VipChoice {
  const releasedVips = current.filter((each) => !demand.keep.includes(each));
  const context: ChoiceContext = { ...supply, requester, demand, releasedVips, picks: [] };
  const exactPicks: VipPick[] = [];
  for (const wanted of demand.exact) {
    const pick = pickExact(wanted, { ...context, picks: exactPicks });
    if ('code' in pick) return { kind: 'refused', refusal: pick };
    if ('lease' in pick) return pick;
    exactPicks.push(pick);
  }
  const picked = pickMissingFamilies({ ...context, picks: exactPicks });
  if (picked === undefined) return { kind: 'refused', refusal: exhaustedRefusal(context) };
  if ('lease' in picked) return picked;
  const { picks, fullGroups } = pickFromEachGroup(demand.extraGroups, [], {
    ...context,
    picks: picked.picks,
  });
  for (const pick of picks) supply.ledger.assign(pick.vip, requester, pick.isUnprobed);
  const vips = picks.map(({ vip }) => vip);
  supply.quotas.exchange(releasedVips, vips, requester);
  const [first] = [...picked.fullGroups, ...fullGroups];
  return { kind: 'chosen', picks, unmet: first && groupRefusal(first, { ...context, picks }) };
}

/** Returns why the Service cannot have the address: it is in use, or a pool rule forbids it. A reservation overrides pool rules. */
function refusalFor(vip: PoolVip, context: ChoiceContext): Refusal | undefined {
  const { requester, ledger, restricted, quotas, replacedVips, releasedVips, picks } = context;
  const { pool } = vip.range;
  const { key } = requester.service;
  if (replacedVips.has(vip.ip))
    return { code: 'address-taken', reason: `${vip.ip} is being replaced (lbctl reassign)` };
  const inUseRefusal =
    misreadRefusal(pool, context) ??
    context.freeAddresses.suspensionOf(vip) ??
    ledger.refusalFor(vip, requester) ??
    (isHostPool(pool)
      ? hostRefusal(vip, context)
      : (conventionRefusal(vip.ip, requester, ledger.holders(vip)) ??
        ipamRefusal(vip, context) ??
        protectionRefusal(vip, context) ??
        excessLeaseRefusal(vip, context)));
  if (inUseRefusal !== undefined || pool.reservedFor.get(vip.ip)?.includes(key)) return inUseRefusal;
  const reason =
    withheldReason(vip, key) ??
    (ledger.has(vip) ? undefined : restricted.keepReleasedReason(vip, key)) ??
    sharingRuleRefusal(pool, requester, ledger.holders(vip));
  if (reason !== undefined) return { code: 'address-withheld', reason };
  const pickedVips = picks.map((pick) => pick.vip);
  return quotas.refusalFor(vip, requester, releasedVips, pickedVips);
}

/**
 * Refuses a pool that a misreading suspends. A VIP may still follow its host, DHCP lease or prefix, or it would go down. Tenants see the
 * reason, so it does not quote the configuration.
 */
function misreadRefusal({ name }: Pool, { suspendedPools, requester }: ChoiceContext): Refusal | undefined {
  const { renumbering } = requester;
  if (!suspendedPools.has(name) || (renumbering !== undefined && !renumbering.isRequested)) return undefined;
  const reason = `pool "${name}" is suspended: the configuration has an error, which "lbctl status" shows`;
  return { code: 'pool-suspended', reason };
}

function hostAvailability({ ip }: PoolVip, { requester, hostVips }: ChoiceContext): AddressAvailability {
  return hostVips?.availabilityOf(requester.service, ip) ?? { kind: 'unknown' };
}

/** Refuses a host's own IP as a VIP if the host needs that IP for itself, or already uses one of the Service's ports. */
function hostRefusal(vip: PoolVip, context: ChoiceContext): Refusal | undefined {
  const availability = hostAvailability(vip, context);
  return availability.kind === 'blocked' ? { code: 'address-taken', reason: availability.reason } : undefined;
}

/** Refuses an address that the pool's external IPAM has recorded for another user. */
function ipamRefusal(vip: PoolVip, { requester, ledger, restricted }: ChoiceContext): Refusal | undefined {
  const reason = ledger.has(vip) ? undefined : restricted.ipamReason(vip, requester.service.key);
  return reason === undefined ? undefined : { code: 'address-taken', reason };
}

/** Refuses a free address that the cluster depends on, such as the API server's, unless this Service is the one meant to serve it. */
function protectionRefusal(
  vip: PoolVip,
  { requester, ledger, former, protectionOf }: ChoiceContext,
): Refusal | undefined {
  if (ledger.has(vip)) return undefined;
  const { ip, range } = vip;
  const { key } = requester.service;
  const isOwnVip = () =>
    former.of(key)?.addresses.includes(ip) === true || range.pool.reservedFor.get(ip)?.includes(key) === true;
  const isLifted = ({ mayBeService, askedBy }: ProtectedAddress) =>
    askedBy?.includes(key) === true || (mayBeService === true && isOwnVip());
  const reason = protectionReason(
    ip,
    (_, isExempt) => protectionOf(ip, (each) => isLifted(each) || isExempt?.(each) === true),
    key,
  );
  return reason === undefined ? undefined : { code: 'address-taken', reason };
}

/** Refuses a DHCP-leased address if the pool has reached `max_leases`, which can happen while the DHCP request is pending. */
function excessLeaseRefusal(vip: PoolVip, context: ChoiceContext): Refusal | undefined {
  const { pool } = vip.range;
  if (!isDhcp(pool) || context.ledger.has(vip)) return undefined;
  const isReplacing = context.requester.current.some(({ range }) => range?.pool === pool);
  return isReplacing ? undefined : leaseLimitRefusal(pool, context);
}

function pickExact(
  { vip, source }: ExactAddress,
  context: ChoiceContext,
): VipPick | Refusal | DhcpLeaseChoice {
  const { ip } = vip;
  const poolText = `pool "${vip.range.pool.name}"`;
  const requestText =
    source === undefined ? `${poolText} reserves ${ip} for this Service` : `${source} requests ${ip}`;
  const conflict = refusalFor(vip, context);
  if (conflict !== undefined) return { code: conflict.code, reason: `${requestText}: ${conflict.reason}` };
  if (!needsNoDhcpLease(vip, context)) {
    const refusal = leaseRefusal(vip.range.pool, context);
    if (refusal !== undefined) return { ...refusal, reason: `${requestText}: ${refusal.reason}` };
    return requestLease(vip.range.pool, { ip, isExact: true }, context);
  }
  const pick = pickUnlessBlocked(
    vip,
    source === undefined ? `reserved for this Service by ${poolText}` : `requested by ${source}`,
    context,
  );
  return 'vip' in pick ? pick : { code: 'address-taken', reason: `${requestText}: ${pick.reason}` };
}

/** Picks the address, unless a probe found that another machine or this host uses it. */
function pickUnlessBlocked(vip: PoolVip, why: string, context: ChoiceContext): VipPick | Blocked {
  const { ledger, freeAddresses } = context;
  if (isHostPool(vip.range.pool)) return pickHostIp(vip, why, context);
  if (ledger.has(vip) && !ledger.isSetAside(vip.ip))
    return { vip, isUnprobed: ledger.isUnprobed(vip.ip), why: `${why}, shared` };
  const availability = freeAddresses.check({ ...vip, unusable: undefined });
  return availability.kind === 'blocked'
    ? availability
    : { vip, isUnprobed: availability.kind === 'unknown', why };
}

function pickHostIp(vip: PoolVip, why: string, context: ChoiceContext): VipPick {
  return { vip, isUnprobed: hostAvailability(vip, context).kind === 'unknown', why };
}

type Blocked = Extract<AddressAvailability, { kind: 'blocked' }>;

/** Picks one VIP per missing IP family, from the first pool that can supply them all. PreferDualStack settles for one family. */
function pickMissingFamilies(context: ChoiceContext): PickResult | DhcpLeaseChoice | undefined {
  const { demand, requester, picks } = context;
  const noNewPicks: PickResult = { picks, fullGroups: [] };
  if (demand.missingFamilies.length === 0) return noNewPicks;
  const former = formerPicks(context);
  let partialResult: PickResult | undefined;
  for (const pool of orderPools(former, context)) {
    // Wait for the fix. A VIP from the next pool would stay for good, and may be public.
    if (misreadRefusal(pool, context) !== undefined) break;
    const poolFamilies = demand.missingFamilies.filter((family) => pool.ranges[family].length > 0);
    const wantsEachEntry = isMulti(pool, requester);
    const rangeGroups = poolFamilies.flatMap((family) =>
      wantsEachEntry ? pool.entries[family] : [pool.ranges[family]],
    );
    const { fullGroups, ...picked } = pickFromEachGroup(rangeGroups, former, context);
    const pickedFamilies = new Set(picked.picks.slice(picks.length).map(({ vip }) => vip.range.family));
    const result = { ...picked, fullGroups: wantsEachEntry ? fullGroups : [] };
    if (pickedFamilies.size === poolFamilies.length)
      return wantsEachEntry ? result : avoidingRecentReleases(result, pool, poolFamilies, context);
    if (pickedFamilies.size > 0) partialResult ??= result;
    if (!isDhcp(pool)) continue;
    const sharedWith = context.dhcpLeaseWaiters
      .get(pool)
      ?.find((other) => canShareDhcpLease(requester, other) && !sharesByConvention(requester, [other]))
      ?.service.key;
    if (sharedWith !== undefined)
      return { kind: 'leasing', pool, lease: { ip: undefined, isExact: false, sharedWith } };
    if (leaseRefusal(pool, context) !== undefined) continue;
    return requestLease(pool, { ip: formerVipIn(pool, context), isExact: false }, context);
  }
  if (demand.familyMode === 'all') return undefined;
  return partialResult ?? (demand.keep.length + picks.length > 0 ? noNewPicks : undefined);
}

/**
 * Replaces picks that include a recently released address with better ones from a later pool. Only a pool that serves the Service just
 * as well counts, because the Service stays in it: a list in `lbd.io/pool` is the user's preference, and so is a restricted pool.
 */
function avoidingRecentReleases(
  result: PickResult,
  pool: Pool,
  families: readonly Family[],
  context: ChoiceContext,
): PickResult {
  const { demand, requester, picks } = context;
  const { namespace } = requester.service;
  const worstUseOf = (each: PickResult): LastUse | undefined =>
    each.picks
      .flatMap(({ recentUse }) => recentUse ?? [])
      .sort((left, right) => byReuseOrder(right, left, namespace))[0];
  let best = { result, use: worstUseOf(result) };
  if (best.use === undefined || requester.poolRequest !== undefined) return result;
  if (!result.picks.slice(picks.length).every(({ isNextFree }) => isNextFree)) return result;
  for (const other of demand.candidatePools.slice(demand.candidatePools.indexOf(pool) + 1)) {
    if (best.use === undefined) break;
    if (!isEquivalent(other, pool) || isMulti(other, requester)) continue;
    const groups = families.map((family) => other.ranges[family]);
    const alternative = pickFromEachGroup(groups, [], context);
    if (alternative.fullGroups.length > 0) continue;
    const use = worstUseOf(alternative);
    if (use === undefined || byReuseOrder(use, best.use, namespace) < 0) best = { result: alternative, use };
  }
  return best.result;
}

/** Whether a Service loses nothing in `other`. Another external IPAM could keep it waiting, and a host's IP is no VIP of its own. */
function isEquivalent(other: Pool, pool: Pool): boolean {
  return (
    (other.restriction === undefined) === (pool.restriction === undefined) &&
    other.rules?.externalIpam === pool.rules?.externalIpam &&
    !isDhcp(other) &&
    !isHostPool(other)
  );
}

/** Whether two Services can share a pending DHCP lease. They must be in one namespace, so that tenants cannot delay each other. */
function canShareDhcpLease({ service, sharingKey, ports }: VipRequester, other: VipRequester): boolean {
  return (
    sharingKey !== undefined &&
    sharingKey === other.sharingKey &&
    service.namespace === other.service.namespace &&
    !ports.some((port) => other.ports.includes(port))
  );
}

/** Picks one VIP from each list of ranges: the Service's former VIP, else a VIP that it can share, else the next free address. */
function pickFromEachGroup(
  rangeGroups: readonly RangeGroup[],
  former: readonly VipPick[],
  context: ChoiceContext,
): PickResult {
  const picks = [...context.picks];
  const fullGroups: RangeGroup[] = [];
  for (const group of rangeGroups) {
    if (context.demand.keep.length + picks.length >= MAX_SERVICE_VIPS) break;
    const current = { ...context, picks };
    const pick =
      former.find(({ vip }) => isInRangeGroup(vip, group) && refusalFor(vip, current) === undefined) ??
      pickShared(group, current) ??
      pickNextFree(group, current);
    if (pick === undefined) fullGroups.push(group);
    else picks.push(pick);
  }
  return { picks, fullGroups };
}

/** Orders the pools that the Service may use: first those of its former VIPs, then those with a VIP it can share, then the rest. */
function orderPools(former: readonly VipPick[], context: ChoiceContext): readonly Pool[] {
  const { demand, requester } = context;
  if (demand.candidatePools.length < 2) return demand.candidatePools;
  const formerPools = demand.candidatePools.filter(
    (pool) =>
      former.some(({ vip }) => vip.range.pool === pool) ||
      ((isDhcp(pool) || context.suspendedPools.has(pool.name)) && formerVipIn(pool, context) !== undefined),
  );
  if (requester.sharingKey === undefined && formerPools.length === 0) return demand.candidatePools;
  const canJoin = (pool: Pool) =>
    demand.missingFamilies.some((family) => pickShared(pool.ranges[family], context) !== undefined);
  return [...new Set([...formerPools, ...demand.candidatePools.filter(canJoin), ...demand.candidatePools])];
}

/** Returns the free addresses that this Service had before. Its external IPAM records and DHCP leases come first, then its old VIPs. */
function formerPicks(context: ChoiceContext): readonly VipPick[] {
  const { requester, demand, former, restricted } = context;
  const { key } = requester.service;
  const recorded = restricted.recordedFor(key);
  // An operator who replaces a VIP does not want the one before it back.
  const givenUp = requester.renumbering === undefined ? former.givenUpBy?.(key) : undefined;
  const formerVips = [...(former.of(key)?.addresses ?? []), ...(givenUp ?? [])];
  return [...recorded, ...formerVips].flatMap((ip): readonly VipPick[] => {
    const vip = locateWithCurrentPrefix(requester.pools, ip);
    if (!isInPool(vip) || !demand.candidatePools.includes(vip.range.pool)) return [];
    if (refusalFor(vip, context) !== undefined || !needsNoDhcpLease(vip, context)) return [];
    const origin = isDhcp(vip.range.pool) ? 'leased from the DHCP server' : 'recorded for this Service';
    const why = formerVips.includes(ip) ? 'it had this VIP before' : origin;
    const pick = pickUnlessBlocked(vip, why, context);
    return 'vip' in pick ? [pick] : [];
  });
}

function formerVipIn(pool: Pool, { requester, former }: ChoiceContext): Ip | undefined {
  const formerVips = former.of(requester.service.key)?.addresses;
  return formerVips?.find((ip) => locate(requester.pools, ip).range?.pool === pool);
}

/** Whether the address needs no new DHCP lease: its pool has no DHCP, a Service has it, or it is leased to this Service. */
function needsNoDhcpLease(vip: PoolVip, { requester, ledger, restricted }: ChoiceContext): boolean {
  return (
    !isDhcp(vip.range.pool) ||
    ledger.has(vip) ||
    restricted.recordedFor(requester.service.key).includes(vip.ip)
  );
}

/** Returns why the Service cannot get a DHCP lease from the pool, or undefined if it can. */
function leaseRefusal(pool: Pool, context: ChoiceContext): Refusal | undefined {
  const { requester, restricted, quotas, releasedVips } = context;
  const suspension = context.freeAddresses.suspensionIn(pool.ranges.v4);
  if (suspension !== undefined) return suspension;
  const [leased] = restricted.recordedFor(requester.service.key);
  if (leased === undefined)
    return leaseLimitRefusal(pool, context) ?? quotas.leaseRefusalFor(pool, requester, releasedVips);
  const vip = locate(requester.pools, leased);
  const isNew = isInPool(vip) && !requester.current.some(({ ip }) => ip === leased);
  const reason = `the DHCP server leased ${leased} to this Service, and leases only one address per Service`;
  return (isNew ? refusalFor(vip, context) : undefined) ?? { code: 'address-taken', reason };
}

function leaseLimitRefusal(pool: Pool, { ledger, dhcpLeaseWaiters }: ChoiceContext): Refusal | undefined {
  const { maxLeases = 0 } = pool.rules ?? {};
  if (ledger.allocatedCount(pool) + (dhcpLeaseWaiters.get(pool)?.length ?? 0) < maxLeases) return undefined;
  const reason = `${describePool(pool)} has reached its limit of DHCP leases: max_leases is ${maxLeases}`;
  return { code: 'pool-exhausted', reason };
}

function requestLease(
  pool: Pool,
  lease: DhcpLeaseRequest,
  { dhcpLeaseWaiters, quotas, requester }: ChoiceContext,
): DhcpLeaseChoice {
  dhcpLeaseWaiters.set(pool, [...(dhcpLeaseWaiters.get(pool) ?? []), requester]);
  quotas.awaitLease(pool, requester);
  return { kind: 'leasing', pool, lease };
}

function pickShared(group: RangeGroup, context: ChoiceContext): VipPick | undefined {
  const { requester, ledger } = context;
  for (const vip of ledger.shareable(requester)) {
    if (!isInRangeGroup(vip, group) || isHostPool(vip.range.pool)) continue;
    if (refusalFor(vip, context) !== undefined) continue;
    return { vip, isUnprobed: ledger.isUnprobed(vip.ip), why: 'shared under its sharing key' };
  }
  return undefined;
}

function pickNextFree(group: RangeGroup, context: ChoiceContext): VipPick | undefined {
  const candidate = context.freeAddresses.next(group, context.requester.service.namespace);
  if (candidate === undefined || refusalFor(candidate.vip, context) !== undefined) return undefined;
  if (isHostPool(candidate.vip.range.pool))
    return pickHostIp(candidate.vip, "the host's own address", context);
  const rank = candidate.lastUse === undefined ? 'lowest unused' : 'next released';
  return { ...candidate, why: `${rank} address of ${describeRangeGroup(group)}`, isNextFree: true };
}

/** Explains why a Service that wants a VIP from each range of its pool (`multi`) gets none from this range. */
function groupRefusal(group: RangeGroup, context: ChoiceContext): Refusal {
  const free = context.freeAddresses.next(group, context.requester.service.namespace);
  const objection = free && refusalFor(free.vip, context);
  const reason = `the Service should also have a VIP from ${describeRangeGroup(group)} (multi), but no address is free there`;
  return objection ?? context.freeAddresses.suspensionIn(group) ?? { code: 'pool-exhausted', reason };
}

const MAX_DESCRIBED_POOLS = 4;

function exhaustedRefusal(context: ChoiceContext): Refusal {
  const { candidatePools } = context.demand;
  const [awaited] = candidatePools.flatMap((pool) => misreadRefusal(pool, context) ?? []);
  if (awaited !== undefined) return awaited;
  const refusals = candidatePools
    .slice(0, MAX_DESCRIBED_POOLS)
    .map((pool) => describeExhausted(pool, context));
  const reasons = refusals.map(({ reason }) => reason);
  const more = candidatePools.length - MAX_DESCRIBED_POOLS;
  if (more > 0) reasons.push(`${more} more ${more === 1 ? 'pool has' : 'pools have'} no free address either`);
  const commonCode = (['quota-reached', 'pool-suspended'] as const).find((each) =>
    refusals.every(({ code }) => code === each),
  );
  return { code: commonCode ?? 'pool-exhausted', reason: reasons.join('; ') };
}

function describeExhausted(pool: Pool, context: ChoiceContext): Refusal {
  const { ledger, freeAddresses, demand } = context;
  const fullFamilies: Family[] = [];
  for (const family of demand.missingFamilies) {
    const free = freeAddresses.next(pool.ranges[family], context.requester.service.namespace);
    const objection = free && refusalFor(free.vip, context);
    if (objection !== undefined) return objection;
    if (free !== undefined) continue;
    const suspension = freeAddresses.suspensionIn(pool.ranges[family]);
    if (suspension !== undefined) return suspension;
    fullFamilies.push(family);
  }
  const familyText =
    pool.ranges.v4.length > 0 && pool.ranges.v6.length > 0
      ? `${fullFamilies.map((family) => FAMILY_NAMES[family]).join(' and ')} `
      : '';
  const refusal = isDhcp(pool) ? leaseRefusal(pool, context) : undefined;
  if (refusal !== undefined) return refusal;
  const counts = fullFamilies.map((family) => ledger.count(pool, family));
  const usageTexts = [`${counts.reduce((sum, { used }) => sum + used, 0)} in use`];
  const withheld = counts.reduce((sum, each) => sum + each.withheld, 0n);
  if (withheld > 0n) usageTexts.push(`${withheld} withheld by the pool's rules`);
  const heldCount = freeAddresses.keepReleasedCount(pool);
  if (heldCount > 0) usageTexts.push(`${heldCount} held for Services that had them before`);
  const ipamCount = freeAddresses.externalIpamCount(pool);
  if (ipamCount > 0) usageTexts.push(`${ipamCount} in use in ${pool.rules?.externalIpam}`);
  const example = freeAddresses.firstBlocked(pool);
  if (example !== undefined) {
    const blockedText = freeAddresses.hasSearchGivenUp(pool)
      ? `the ${MAX_BLOCKED_SKIPS} lowest others`
      : 'the others';
    const why = protectionReason(example.ip, context.protectionOf, context.requester.service.key);
    usageTexts.push(`${blockedText} are blocked, such as ${example.ip}: ${why ?? example.reason}`);
  }
  const reason = `${describePool(pool)} has no free ${familyText}address: ${usageTexts.join(', ')}`;
  return { code: 'pool-exhausted', reason };
}
