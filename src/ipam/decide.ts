import { isRefused } from '../kube/types.ts';
import { type Family, familyOf, type Ip } from '../lib/ip.ts';
import { quote } from '../lib/text/quote.ts';
import { type Choice, choose, type VipPick as PoolPick, type VipSupply } from './choose.ts';
import { byAge, type Claimant, grantFor, settledAllocation } from './claimant.ts';
import { decidingServices } from './deciding-services.ts';
import type { FormerLookup } from './former-addresses.ts';
import type { FormerRangeSharing } from './former-range-sharing.ts';
import { hasJoined } from './grant.ts';
import { type Dispute, describeUnmanaged, type Ledger } from './ledger.ts';
import { isHostPool, isInPool, type LocatedVip, locate, type Pools } from './pools.ts';
import { type Demand, demandOf } from './service-request.ts';
import type { Allocation, HostIpReasons, Refusal } from './types.ts';

/** A Service that needs a decision, because its status must change or conflicts with another Service's. */
export type PendingService = {
  readonly claimant: Claimant;
  /** The VIPs in the Service's status that it did not lose in a conflict. */
  readonly current: readonly LocatedVip[];
  readonly lost: ReadonlyMap<Ip, Refusal>;
  readonly demand: Demand;
  /** By VIP: a Service that lbd does not manage, and whose status also has this Service's VIP. */
  readonly unmanaged: ReadonlyMap<Ip, Claimant>;
  /** Another controller overwrote the Service's status, and `current` has the VIPs that the Service had before. */
  readonly isRestored?: true;
};

/** Removes the VIPs that the Service lost in a conflict, and recomputes which VIPs it needs. */
export function pendingOf(claimant: Claimant, dispute: Dispute | undefined, pools: Pools): PendingService {
  const { lost, unmanaged } = dispute ?? UNDISPUTED;
  if (lost.size === 0) {
    return { claimant, current: claimant.current, lost, demand: claimant.demand, unmanaged };
  }
  const current = claimant.current.filter((each) => !lost.has(each.ip));
  return { claimant, current, lost, demand: demandOf(claimant, current, pools), unmanaged };
}

const UNDISPUTED: Dispute = { lost: new Map(), unmanaged: new Map() };

/**
 * Gives Services back the VIPs that another controller removed from their status. Call this once the ledger has the VIPs of all
 * statuses, so that a VIP in any status takes precedence, and before new VIPs are chosen, so that no other Service gets them.
 */
export function restoreFormerVips(
  pending: readonly PendingService[],
  former: FormerLookup,
  ledger: Ledger,
  pools: Pools,
): PendingService[] {
  return pending.map((each) => {
    const { claimant } = each;
    const { key, uid, deleting } = claimant.service;
    // Do not restore the VIPs of a Service that is being deleted, or whose status lbd itself emptied when it refused the Service.
    const isWithdrawn = deleting || isRefused(claimant.service);
    const formerVips = each.current.length > 0 || isWithdrawn ? undefined : former.of(key);
    if (formerVips === undefined || formerVips.uid !== uid) return each;
    // Recheck the former VIPs as if they were still in the status: on a host's own IP, the Service may have added a port that the host uses.
    const ingress = formerVips.addresses.map((ip) => ({ ip, hostname: undefined, ipMode: undefined }));
    const restored = { ...claimant, service: { ...claimant.service, ingress } };
    const current = formerVips.addresses
      .map((ip) => locate(pools, ip))
      .filter((vip) => ledger.refusalFor(vip, restored) === undefined);
    if (current.length === 0) return each;
    for (const vip of current) ledger.assign(vip, claimant, false);
    return { ...each, current, demand: demandOf(claimant, current, pools), isRestored: true };
  });
}

/**
 * The order in which Services choose VIPs. First are those that share a host's IP and must move to its new one, so that they keep
 * their ports. Next are requests for specific addresses, then Services whose VIPs are being replaced, then the rest by age.
 */
export function byPrecedence(left: PendingService, right: PendingService): number {
  return (
    Number(followsHost(right)) - Number(followsHost(left)) ||
    Number(requestsExactVip(right)) - Number(requestsExactVip(left)) ||
    Number(isRenumbered(right)) - Number(isRenumbered(left)) ||
    byAge(left.claimant, right.claimant)
  );
}

function followsHost(pending: PendingService): boolean {
  return (
    isRenumbered(pending) &&
    pending.demand.kind === 'possible' &&
    pending.demand.candidatePools.some(isHostPool)
  );
}

function isRenumbered({ claimant, lost }: PendingService): boolean {
  return claimant.renumbering !== undefined && lost.size === 0;
}

function requestsExactVip(pending: PendingService): boolean {
  return pending.demand.kind === 'possible' && pending.demand.exact.length > 0;
}

/** Decides one Service's allocation and records new VIPs in the ledger. Undefined if the Service is being deleted and has no VIP. */
export function decide(
  pending: PendingService,
  supply: VipSupply,
  formerRangeSharing: FormerRangeSharing,
): Allocation | undefined {
  const { claimant, current, demand } = pending;
  if (claimant.service.deleting) {
    // Resolve conflicts even for a Service that is being deleted: a finalizer can keep it forever, and kube-proxy still serves its IPs.
    const taken = pending.lost.values().find(({ code }) => code === 'address-taken');
    if (taken !== undefined) return refuse(pending, taken);
    const unmet = warningFor(pending, current);
    return current.length === 0 ? undefined : settledAllocation(claimant, current, unmet);
  }
  const shared = hasEmptyStatus(pending) ? formerRangeSharing.shareableVipsFor(claimant, supply) : undefined;
  if (shared !== undefined) return shareVips(pending, shared, supply);
  if (demand.kind === 'impossible') return refuse(pending, demand.refusal);
  const choice = choose(claimant, current, demand, supply);
  if (choice.kind === 'refused') return refuse(pending, choice.refusal);
  // If an overwritten status must be restored, do that first: an additional VIP may take long, as when external IPAM is unreachable.
  const isWaiting = choice.kind === 'leasing' || choice.picks.some(({ isUnprobed }) => isUnprobed);
  if (isWaiting && pending.isRestored) return keepVips(pending, current, undefined);
  if (choice.kind === 'leasing') return awaitLease(pending, demand.keep, choice);
  if (choice.picks.length === 0) return keepVips(pending, demand.keep, choice.unmet);
  return (
    awaitGrant(pending, choice.picks, supply.ledger) ??
    assignVips(pending, demand.keep, choice, supply.ledger)
  );
}

function shareVips(
  pending: PendingService,
  vips: readonly LocatedVip[],
  { ledger, quotas }: VipSupply,
): Allocation {
  for (const vip of vips) ledger.assign(vip, pending.claimant, false);
  quotas.exchange([], vips, pending.claimant);
  const picks = vips.map((vip) => ({ vip, isUnprobed: false, why: 'shared' }));
  return awaitGrant(pending, picks, ledger) ?? assignVips(pending, [], { picks, unmet: undefined }, ledger);
}

/** Delays sharing a VIP until its holder's edited ports or key are in its status. Only Services without a VIP wait, to avoid deadlock. */
function awaitGrant(pending: PendingService, picks: readonly Pick[], ledger: Ledger): Allocation | undefined {
  if (!hasEmptyStatus(pending)) return undefined;
  const [other] = picks.flatMap(({ vip }) => ledger.blockingHolder(vip.ip, pending.claimant) ?? []);
  return other && postpone(pending, `waiting for the status of ${other.service.key} to record its change`);
}

/** Whether the Service has no VIP to keep and no status entry to remove. */
export function hasEmptyStatus({ claimant, current }: PendingService): boolean {
  return (
    current.length + claimant.current.length + claimant.invalidEntries.length === 0 &&
    !claimant.service.deleting
  );
}

/** Builds the allocation for a Service that must wait before it can choose a VIP. `explain` says what it waits for. */
export function postpone({ claimant }: PendingService, explain: string): Allocation {
  const noVips = { addresses: [], current: [], unprobed: [], pool: undefined };
  return { kind: 'probing', service: claimant.service.key, ...noVips, explain };
}

/** Returns the Service's warning: that a Service not managed by lbd also has one of its VIPs, or else that annotations are ignored. */
function warningFor(pending: PendingService, kept: readonly LocatedVip[]): Refusal | undefined {
  for (const { ip } of kept) {
    const unmanaged = pending.unmanaged.get(ip);
    if (unmanaged !== undefined)
      return { code: 'address-conflict', reason: describeUnmanaged(ip, unmanaged) };
  }
  return pending.claimant.warning;
}

/** Builds the allocation for a request that cannot be met. The Service keeps any VIPs that it has. */
function refuse(pending: PendingService, refusal: Refusal): Allocation {
  const { claimant, current } = pending;
  if (current.length > 0) return keepVips(pending, current, refusal);
  // Leave a host's IP in the status until lbd has a VIP to replace it, because another load balancer may serve the Service on that IP.
  const lost = claimant.current.filter(({ ip }) => pending.lost.get(ip)?.code !== 'address-of-host');
  const stale = [...lost.map((each) => each.ip), ...claimant.invalidEntries];
  return { kind: 'refused', service: claimant.service.key, ...refusal, stale, ...hostIpReasonsOf(pending) };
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
  const { claimant } = pending;
  const unmet = refusal ?? warningFor(pending, kept);
  const removals = explainRemovals(pending, kept);
  if (removals.length === 0 && !pending.isRestored && !movesToFront(claimant, kept))
    return settledAllocation(claimant, kept, unmet);
  const addresses = kept.map((each) => each.ip);
  return {
    kind: 'assign',
    service: claimant.service.key,
    addresses,
    // VIPs that are being removed are served until the status write succeeds.
    current: pending.current.map((each) => each.ip),
    pool: kept.find(isInPool)?.range.pool.name,
    unmet,
    ...grantFor(claimant, kept),
    // Omit the messages about host IPs when restoring an overwritten status, because a separate Event reports the overwrite.
    ...(pending.isRestored ? { isRestored: true } : hostIpReasonsOf(pending)),
    explain: [explainKept(pending, kept), ...removals].join('; '),
  };
}

/** Whether the status must be reordered, because a replacement VIP is listed after an old VIP of the same family. */
function movesToFront({ renumbering, current }: Claimant, kept: readonly LocatedVip[]): boolean {
  const first = renumbering?.first;
  if (first === undefined) return false;
  return ofFamily(kept, familyOf(first))[0] === first && ofFamily(current, familyOf(first))[0] !== first;
}

/** Builds the allocation for newly chosen VIPs: `probing` while any awaits its ARP or NDP probe, then `assign`. */
function assignVips(
  pending: PendingService,
  kept: readonly LocatedVip[],
  { picks, unmet }: ChosenVips,
  ledger: Ledger,
): Allocation {
  const { claimant } = pending;
  const vips = picks.map((pick) => pick.vip);
  // Clients use the first VIP in the status, so list the new ones before the old.
  const chosen = claimant.renumbering?.keepsOld ? [...vips, ...kept] : [...kept, ...vips];
  // Include both families: the Service may keep a requested VIP whose family is not in `spec.ipFamilies`.
  const families = new Set<Family>([...claimant.families.families, 'v4', 'v6']);
  const addresses = [...families].flatMap((family) => ofFamily(chosen, family));
  const unprobed = picks.filter((pick) => pick.isUnprobed).map((pick) => pick.vip.ip);
  const common = {
    service: claimant.service.key,
    addresses,
    current: pending.current.map((each) => each.ip),
    pool: chosen.find(isInPool)?.range.pool.name,
    ...hostIpReasonsOf(pending),
    explain: explainAssignment(pending, kept, picks),
  };
  if (unprobed.length > 0) return { kind: 'probing', ...common, unprobed };
  return {
    kind: 'assign',
    ...common,
    ...grantFor(
      claimant,
      chosen,
      chosen.some((vip) => joinsOtherNamespace(claimant, vip, kept, ledger)),
    ),
    unmet: unmet ?? warningFor(pending, kept),
  };
}

/** Whether a Service in another namespace had the shared VIP first. */
function joinsOtherNamespace(
  claimant: Claimant,
  vip: LocatedVip,
  kept: readonly LocatedVip[],
  ledger: Ledger,
): boolean {
  if (kept.includes(vip)) return hasJoined(claimant.service);
  const others = ledger.holders(vip).filter((holder) => holder !== claimant);
  // Prefer the Services whose status already has the VIP. For those that get it in this run, no status says yet which was first.
  const earlier = others.filter(({ current }) => current.some(({ ip }) => ip === vip.ip));
  const [first] = decidingServices((earlier.length > 0 ? earlier : others).map(({ service }) => service));
  return first !== undefined && first.namespace !== claimant.service.namespace;
}

/** A chosen VIP. A shared VIP may be outside all pools, if its range was removed. */
type Pick = Omit<PoolPick, 'vip'> & { readonly vip: LocatedVip };
type ChosenVips = { readonly picks: readonly Pick[]; readonly unmet: Refusal | undefined };

function awaitLease(
  { claimant, current }: PendingService,
  kept: readonly LocatedVip[],
  { pool, lease }: Extract<Choice, { kind: 'leasing' }>,
): Allocation {
  const requested = lease.ip === undefined ? 'an address' : lease.ip;
  return {
    kind: 'probing',
    service: claimant.service.key,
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
  picks: readonly Pick[],
): string {
  const parts = picks.map(
    (pick) => `${pick.vip.ip}: ${pick.why}${pick.isUnprobed ? describeWait(pick) : ''}`,
  );
  if (kept.length > 0) parts.unshift(explainKept(pending, kept));
  return [...parts, ...explainRemovals(pending, kept)].join('; ');
}

function describeWait({ vip }: Pick): string {
  const ipamName = vip.range?.pool.rules?.externalIpam;
  return ipamName === undefined ? ', being probed' : `, being probed and recorded in ${ipamName}`;
}

function explainKept({ isRestored }: PendingService, kept: readonly LocatedVip[]): string {
  const text = `keeps ${kept.map((each) => each.ip).join(', ')}`;
  return isRestored ? `${text}, which its status listed until another controller changed it` : text;
}

/** Explains why each status entry that is not in `kept` is removed. */
function explainRemovals({ claimant, lost }: PendingService, kept: readonly LocatedVip[]): string[] {
  const removals: string[] = [];
  for (const each of claimant.current) {
    if (kept.includes(each)) continue;
    const reason =
      lost.get(each.ip)?.reason ??
      (claimant.renumbering?.old.has(each.ip)
        ? (claimant.renumbering.why ?? 'an operator is replacing it (lbctl reassign)')
        : 'the Service no longer requests it');
    removals.push(`${each.ip} is removed from the status: ${reason}`);
  }
  for (const text of claimant.invalidEntries)
    removals.push(`${quote(text)} is removed from the status: it is not a usable address`);
  return removals;
}
