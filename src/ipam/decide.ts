import { isRefused } from '../kube/types.ts';
import { type Family, familyOf, type Ip } from '../lib/ip.ts';
import { quote } from '../lib/text/quote.ts';
import { decideArrival } from './arrival.ts';
import { chooseVips, type VipPick as PoolPick, type VipChoice, type VipSupply } from './choose.ts';
import { foreignAnnotationWarnings } from './foreign-annotations.ts';
import type { FormerLookup } from './former-addresses.ts';
import type { FormerRangeSharing } from './former-range-sharing.ts';
import { namingInitialRequest, warningWith } from './initial-requests.ts';
import { describeUnmanaged, type Ledger, type VipConflict } from './ledger.ts';
import { isHostPool, isInPool, type LocatedVip, locate, type Pools } from './pools.ts';
import { demandOf, type VipDemand } from './service-request.ts';
import type { Allocation, HostIpReasons, Refusal } from './types.ts';
import { byAge, settledAllocation, sharingRecordFor, type VipRequester } from './vip-requester.ts';

/** A Service that needs a decision, because its status must change or conflicts with another Service's. */
export type PendingService = {
  readonly requester: VipRequester;
  /** The VIPs in the Service's status that it did not lose in a conflict. */
  readonly current: readonly LocatedVip[];
  readonly lost: ReadonlyMap<Ip, Refusal>;
  readonly demand: VipDemand;
  /** For each VIP of this Service: another Service that has the same IP in its status, but that lbd does not manage. */
  readonly unmanaged: ReadonlyMap<Ip, VipRequester>;
  /** Another controller overwrote the Service's status, and `current` has the VIPs that the Service had before. */
  readonly isRestored?: true;
};

/** Removes the VIPs that the Service lost in a conflict, and recomputes which VIPs it needs. */
export function pendingServiceOf(
  requester: VipRequester,
  conflict: VipConflict | undefined,
  pools: Pools,
): PendingService {
  const { lostVips, unmanaged } = conflict ?? NO_CONFLICT;
  if (lostVips.size === 0) {
    return { requester, current: requester.current, lost: lostVips, demand: requester.demand, unmanaged };
  }
  const current = requester.current.filter((each) => !lostVips.has(each.ip));
  // A refusal names the first lost VIP, so their order must not depend on that of the other Services.
  const lost = new Map([...lostVips].sort(([left], [right]) => (left < right ? -1 : 1)));
  return { requester, current, lost, demand: demandOf(requester, current, pools), unmanaged };
}

const NO_CONFLICT: VipConflict = { lostVips: new Map(), unmanaged: new Map() };

/**
 * Gives Services back the VIPs that another controller removed from their status. Call this after the ledger has the VIPs of all
 * statuses, because those take precedence. Call it before choosing new VIPs, or another Service could get the removed ones.
 */
export function restoreFormerVips(
  pending: readonly PendingService[],
  former: FormerLookup,
  ledger: Ledger,
  pools: Pools,
): PendingService[] {
  return pending.map((each) => {
    const { requester } = each;
    const { key, uid, deleting } = requester.service;
    // Do not restore the VIPs of a Service that is being deleted, or whose status lbd itself emptied when it refused the Service.
    const isWithdrawn = deleting || isRefused(requester.service);
    const formerVips = each.current.length > 0 || isWithdrawn ? undefined : former.of(key);
    if (formerVips === undefined || formerVips.uid !== uid) return each;
    // Check the old VIPs for conflicts again. The Service may share a host's IP, and may have added a port that the host uses.
    const ingress = formerVips.addresses.map((ip) => ({ ip, hostname: undefined, ipMode: undefined }));
    const restored = { ...requester, service: { ...requester.service, ingress } };
    const current = formerVips.addresses
      .map((ip) => locate(pools, ip))
      .filter((vip) => ledger.refusalFor(vip, restored) === undefined);
    if (current.length === 0) return each;
    for (const vip of current) ledger.assign(vip, requester, false);
    return { ...each, current, demand: demandOf(requester, current, pools), isRestored: true };
  });
}

/**
 * Sorts Services into the order in which they choose VIPs. Services that follow a host to its new IP come first, so that they keep
 * their ports. Next come Services that request a specific address, then those whose VIPs are being replaced, then those that return
 * to a VIP that another Service could otherwise get first, then the rest by age.
 */
export function inChoiceOrder(pending: readonly PendingService[], former: FormerLookup): PendingService[] {
  const returning = new Set(
    pending.filter(({ current, requester }) => current.length === 0 && former.of(requester.service.key)),
  );
  return pending.toSorted(
    (left, right) =>
      Number(mustFollowHostIp(right)) - Number(mustFollowHostIp(left)) ||
      Number(requestsExactVip(right)) - Number(requestsExactVip(left)) ||
      Number(isRenumbered(right)) - Number(isRenumbered(left)) ||
      Number(returning.has(right)) - Number(returning.has(left)) ||
      byAge(left.requester, right.requester),
  );
}

function mustFollowHostIp(pending: PendingService): boolean {
  return (
    isRenumbered(pending) &&
    pending.demand.kind === 'possible' &&
    pending.demand.candidatePools.some(isHostPool)
  );
}

function isRenumbered({ requester, lost }: PendingService): boolean {
  return requester.renumbering !== undefined && lost.size === 0;
}

function requestsExactVip(pending: PendingService): boolean {
  return pending.demand.kind === 'possible' && pending.demand.exact.length > 0;
}

/** Decides one Service's allocation and records new VIPs in the ledger. Undefined if the Service is being deleted and has no VIP. */
export function decideAllocation(
  pending: PendingService,
  supply: VipSupply,
  formerRangeSharing: FormerRangeSharing,
): Allocation | undefined {
  const { requester, current, demand } = pending;
  if (requester.service.deleting) {
    // Resolve conflicts even for a Service that is being deleted: a finalizer can keep it forever, and kube-proxy still serves its IPs.
    const lostToOther = pending.lost.values().find(({ code }) => code === 'address-taken');
    if (lostToOther !== undefined) return refuse(pending, lostToOther);
    const unmet = warningFor(pending, current);
    return current.length === 0 ? undefined : settledAllocation(requester, current, unmet);
  }
  const shared = hasEmptyStatus(pending) ? formerRangeSharing.shareableVipsFor(requester, supply) : undefined;
  if (shared !== undefined) return shareVips(pending, shared, supply);
  if (demand.kind === 'impossible') return refuse(pending, demand.refusal);
  const choice = chooseVips(requester, current, demand, supply);
  if (choice.kind === 'refused') return refuse(pending, choice.refusal);
  // Do not delay restoring an overwritten status for an additional VIP. That VIP can take long, for example if external IPAM is down.
  const isWaiting = choice.kind === 'leasing' || choice.picks.some(({ isUnprobed }) => isUnprobed);
  if (isWaiting && pending.isRestored) return keepVips(pending, current, undefined);
  if (choice.kind === 'leasing') return awaitLease(pending, demand.keep, choice);
  if (choice.picks.length === 0) return keepVips(pending, demand.keep, choice.unmet);
  return (
    awaitSharingRecord(pending, choice.picks, supply.ledger) ??
    assignVips(pending, demand.keep, choice, supply)
  );
}

function shareVips(pending: PendingService, vips: readonly LocatedVip[], supply: VipSupply): Allocation {
  const { ledger, quotas } = supply;
  for (const vip of vips) ledger.assign(vip, pending.requester, false);
  quotas.exchange([], vips, pending.requester);
  const picks = vips.map((vip) => ({ vip, isUnprobed: false, why: 'shared' }));
  return (
    awaitSharingRecord(pending, picks, ledger) ?? assignVips(pending, [], { picks, unmet: undefined }, supply)
  );
}

/** Postpones sharing a VIP until its holder's status shows the holder's last edit. Services with a VIP never wait: they could deadlock. */
function awaitSharingRecord(
  pending: PendingService,
  picks: readonly ChosenVip[],
  ledger: Ledger,
): Allocation | undefined {
  if (!hasEmptyStatus(pending)) return undefined;
  const [other] = picks.flatMap(({ vip }) => ledger.blockingHolder(vip.ip, pending.requester) ?? []);
  return other && postpone(pending, `waiting for the status of ${other.service.key} to record its change`);
}

/** Whether the Service has no VIP to keep and no status entry to remove. */
export function hasEmptyStatus({ requester, current }: PendingService): boolean {
  return (
    current.length + requester.current.length + requester.invalidEntries.length === 0 &&
    !requester.service.deleting
  );
}

/** Builds the allocation for a Service that must wait before it can choose a VIP. `explain` says what it waits for. */
export function postpone({ requester }: PendingService, explain: string): Allocation {
  const noVips = { addresses: [], current: [], unprobed: [], pool: undefined };
  return { kind: 'probing', service: requester.service.key, ...noVips, explain };
}

/** Returns a warning if an unmanaged Service also has one of these VIPs. Otherwise returns the warning about ignored annotations. */
function warningFor(pending: PendingService, vips: readonly LocatedVip[]): Refusal | undefined {
  for (const { ip } of vips) {
    const unmanaged = pending.unmanaged.get(ip);
    if (unmanaged !== undefined)
      return { code: 'address-conflict', reason: describeUnmanaged(ip, unmanaged) };
  }
  return warningWith(pending.requester, vips);
}

/** Builds the allocation for a request that cannot be met. The Service keeps its VIPs, unless it has removed their IP family. */
function refuse(pending: PendingService, { code, reason }: Refusal): Allocation {
  const { requester, current } = pending;
  // An ignored annotation may be the cause, such as another load balancer's sharing key.
  const warnings = foreignAnnotationWarnings(requester, current);
  const cause = current.length === 0 ? namingInitialRequest(reason, requester) : reason;
  const refusal = { code, reason: [cause, ...warnings].join('; ') };
  // kube-proxy has no rules for such a VIP, and DNS records from the status would still send clients there.
  const kept = current.filter(({ ip }) => requester.families.families.includes(familyOf(ip)));
  if (kept.length > 0) return keepVips(pending, kept, refusal);
  // Leave a node IP in the status until lbd has a VIP to replace it. Another load balancer may be serving the Service on that IP.
  const removedVips = requester.current.filter(({ ip }) => pending.lost.get(ip)?.code !== 'address-of-host');
  const stale = [...removedVips.map((each) => each.ip), ...requester.invalidEntries];
  return { kind: 'refused', service: requester.service.key, ...refusal, stale, ...hostIpReasonsOf(pending) };
}

function hostIpReasonsOf({ lost }: PendingService): { readonly hostIpReasons?: HostIpReasons } {
  const reasons = [...lost.values()].flatMap(({ code, reason }) =>
    code === 'address-of-host' ? [reason] : [],
  );
  return reasons.length === 0 ? {} : { hostIpReasons: reasons };
}

/** Builds the allocation for a Service that gets no new VIP. The status is written only if it differs from `kept`. */
function keepVips(
  pending: PendingService,
  kept: readonly LocatedVip[],
  refusal: Refusal | undefined,
): Allocation {
  const { requester } = pending;
  const unmet = refusal ?? warningFor(pending, kept);
  const removals = explainRemovals(pending, kept);
  if (removals.length === 0 && !pending.isRestored && !mustReorderVips(requester, kept))
    return settledAllocation(requester, kept, unmet);
  const addresses = kept.map((each) => each.ip);
  return {
    kind: 'assign',
    service: requester.service.key,
    addresses,
    // VIPs that are being removed are served until the status write succeeds.
    current: pending.current.map((each) => each.ip),
    pool: kept.find(isInPool)?.range.pool.name,
    unmet,
    ...sharingRecordFor(requester, kept),
    // An overwritten status gets its own Kubernetes Event, so do not also report the node IPs that were written to it.
    ...(pending.isRestored ? { isRestored: true } : hostIpReasonsOf(pending)),
    explain: [explainKept(pending, kept), ...removals].join('; '),
  };
}

/** Whether the status must be reordered, because a replacement VIP is listed after an old VIP of the same family. */
function mustReorderVips({ renumbering, current }: VipRequester, kept: readonly LocatedVip[]): boolean {
  const first = renumbering?.first;
  if (first === undefined) return false;
  return ofFamily(kept, familyOf(first))[0] === first && ofFamily(current, familyOf(first))[0] !== first;
}

/** Builds the allocation for newly chosen VIPs: `probing` while any awaits its ARP or NDP probe, then `assign`. */
function assignVips(
  pending: PendingService,
  kept: readonly LocatedVip[],
  { picks, unmet }: ChosenVips,
  supply: VipSupply,
): Allocation {
  const { requester } = pending;
  const vips = picks.map((pick) => pick.vip);
  // Clients use the first VIP in the status, so list the new ones before the old.
  const chosen = requester.renumbering?.keepsOld ? [...vips, ...kept] : [...kept, ...vips];
  // Include both families: an old VIP may stay during a renumbering although its family is not in `spec.ipFamilies`.
  const families = new Set<Family>([...requester.families.families, 'v4', 'v6']);
  const addresses = [...families].flatMap((family) => ofFamily(chosen, family));
  const unprobed = picks.filter((pick) => pick.isUnprobed).map((pick) => pick.vip.ip);
  const commonFields = {
    service: requester.service.key,
    addresses,
    current: pending.current.map((each) => each.ip),
    pool: chosen.find(isInPool)?.range.pool.name,
    ...hostIpReasonsOf(pending),
    explain: explainAssignment(pending, kept, picks),
  };
  if (unprobed.length > 0) return { kind: 'probing', ...commonFields, unprobed };
  return {
    kind: 'assign',
    ...commonFields,
    ...sharingRecordFor(requester, chosen, (family) =>
      decideArrival(requester, { added: vips, kept }, family, supply),
    ),
    unmet: unmet ?? warningFor(pending, chosen),
  };
}

/** A chosen VIP. A shared VIP may be outside all pools, if its range was removed. */
type ChosenVip = Omit<PoolPick, 'vip'> & { readonly vip: LocatedVip };
type ChosenVips = { readonly picks: readonly ChosenVip[]; readonly unmet: Refusal | undefined };

function awaitLease(
  { requester, current }: PendingService,
  kept: readonly LocatedVip[],
  { pool, lease }: Extract<VipChoice, { kind: 'leasing' }>,
): Allocation {
  const requested = lease.ip === undefined ? 'an address' : lease.ip;
  return {
    kind: 'probing',
    service: requester.service.key,
    addresses: kept.map(({ ip }) => ip),
    current: current.map(({ ip }) => ip),
    unprobed: [],
    lease,
    pool: pool.name,
    explain:
      lease.sharedWith === undefined
        ? `requesting ${requested}${lease.isExact ? '' : ` of pool "${pool.name}"`} from the DHCP server`
        : `waiting for the DHCP lease of ${lease.sharedWith}, to share its VIP`,
  };
}

function ofFamily(vips: readonly LocatedVip[], family: Family): Ip[] {
  return vips.filter((each) => familyOf(each.ip) === family).map((each) => each.ip);
}

function explainAssignment(
  pending: PendingService,
  kept: readonly LocatedVip[],
  picks: readonly ChosenVip[],
): string {
  const parts = picks.map(
    (pick) => `${pick.vip.ip}: ${pick.why}${pick.isUnprobed ? describeWait(pick) : ''}`,
  );
  if (kept.length > 0) parts.unshift(explainKept(pending, kept));
  return [...parts, ...explainRemovals(pending, kept)].join('; ');
}

function describeWait({ vip }: ChosenVip): string {
  const ipamName = vip.range?.pool.rules?.externalIpam;
  return ipamName === undefined ? ', being probed' : `, being probed and recorded in ${ipamName}`;
}

function explainKept({ isRestored }: PendingService, kept: readonly LocatedVip[]): string {
  const text = `keeps ${kept.map((each) => each.ip).join(', ')}`;
  return isRestored ? `${text}, which its status listed until another controller changed it` : text;
}

/** Explains why each status entry that is not in `kept` is removed. */
function explainRemovals({ requester, lost }: PendingService, kept: readonly LocatedVip[]): string[] {
  const removals: string[] = [];
  for (const each of requester.current) {
    if (kept.includes(each)) continue;
    const reason =
      lost.get(each.ip)?.reason ??
      (requester.renumbering?.old.has(each.ip)
        ? (requester.renumbering.why ?? 'an operator is replacing it (lbctl reassign)')
        : 'the Service no longer requests it');
    removals.push(`${each.ip} is removed from the status: ${reason}`);
  }
  for (const text of requester.invalidEntries)
    removals.push(`${quote(text)} is removed from the status: it is not a usable address`);
  return removals;
}
