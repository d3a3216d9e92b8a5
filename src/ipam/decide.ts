import { isRefused } from '../kube/types.ts';
import { type Family, familyOf, type Ip } from '../lib/ip.ts';
import { quote } from '../lib/text/quote.ts';
import { type Choice, choose, type Pick as PoolPick, type Supply } from './choose.ts';
import { byAge, type Claimant, grantFor, settle } from './claimant.ts';
import { decidingServices } from './deciding-services.ts';
import type { FormerLookup } from './former-addresses.ts';
import { hasJoined } from './grant.ts';
import { type Dispute, describeStranger, type Ledger } from './ledger.ts';
import type { OutlivedSharing } from './outlived-sharing.ts';
import { isInPool, isOfHost, locate, type PoolPosition, type Pools } from './pools.ts';
import { type Plan, planFor } from './service-request.ts';
import type { Allocation, OfHosts, Refusal } from './types.ts';

/** A Service that needs a decision, because its status must change or conflicts with another Service's. */
export type Pending = {
  readonly claimant: Claimant;
  /** The VIPs in the Service's status that it did not lose in a conflict. */
  readonly current: readonly PoolPosition[];
  readonly lost: ReadonlyMap<Ip, Refusal>;
  readonly plan: Plan;
  /** Unmanaged Services whose status has one of this Service's VIPs. */
  readonly strangers: ReadonlyMap<Ip, Claimant>;
  /** Another controller overwrote the status, and `current` has the VIPs from before that. */
  readonly isRestored?: true;
};

/** Removes the VIPs that the Service lost in `dispute`, and recomputes its demand. */
export function pendingOf(claimant: Claimant, dispute: Dispute | undefined, pools: Pools): Pending {
  const { lost, strangers } = dispute ?? UNDISPUTED;
  if (lost.size === 0) {
    return { claimant, current: claimant.current, lost, plan: claimant.plan, strangers };
  }
  const current = claimant.current.filter((each) => !lost.has(each.ip));
  return { claimant, current, lost, plan: planFor(claimant, current, pools), strangers };
}

const UNDISPUTED: Dispute = { lost: new Map(), strangers: new Map() };

/**
 * Gives Services back the VIPs that another controller removed from their status. Call this after all statuses are claimed, so that a
 * VIP in any status takes precedence, and before new VIPs are chosen, so that no other Service gets them.
 */
export function restore(
  pending: readonly Pending[],
  former: FormerLookup,
  ledger: Ledger,
  pools: Pools,
): Pending[] {
  return pending.map((each) => {
    const { claimant } = each;
    const { key, uid, deleting } = claimant.service;
    // If lbd refused the Service, lbd itself emptied the status, so do not restore the VIPs.
    const isOver = deleting || isRefused(claimant.service);
    const had = each.current.length > 0 || isOver ? undefined : former.of(key);
    if (had === undefined || had.uid !== uid) return each;
    // Check the VIPs as if the status still had them: since then, the Service may have added a port that the host uses.
    const ingress = had.addresses.map((ip) => ({ ip, hostname: undefined, ipMode: undefined }));
    const asBefore = { ...claimant, service: { ...claimant.service, ingress } };
    const current = had.addresses
      .map((ip) => locate(pools, ip))
      .filter((place) => ledger.objection(place, asBefore) === undefined);
    if (current.length === 0) return each;
    for (const place of current) ledger.take(place, claimant, false);
    return { ...each, current, plan: planFor(claimant, current, pools), isRestored: true };
  });
}

/**
 * The order in which Services choose VIPs. First are those that follow the host to a new IP, so that they keep their ports. Next are
 * requests for specific addresses, so that no other Service takes these, then renumbered Services, then the rest by age.
 */
export function byPrecedence(left: Pending, right: Pending): number {
  return (
    Number(followsHost(right)) - Number(followsHost(left)) ||
    Number(namesAddress(right)) - Number(namesAddress(left)) ||
    Number(isRenumbered(right)) - Number(isRenumbered(left)) ||
    byAge(left.claimant, right.claimant)
  );
}

function followsHost(pending: Pending): boolean {
  return isRenumbered(pending) && pending.plan.kind === 'possible' && pending.plan.sources.some(isOfHost);
}

function isRenumbered({ claimant, lost }: Pending): boolean {
  return claimant.renumbering !== undefined && lost.size === 0;
}

function namesAddress(pending: Pending): boolean {
  return pending.plan.kind === 'possible' && pending.plan.exact.length > 0;
}

/** Decides one Service's allocation and records new VIPs in the ledger. Undefined if the Service is being deleted and has no VIP. */
export function decide(pending: Pending, supply: Supply, outlived: OutlivedSharing): Allocation | undefined {
  const { claimant, current, plan } = pending;
  if (claimant.service.deleting) {
    // Resolve conflicts even now: a finalizer can keep the Service forever, and kube-proxy serves the IPs in its status.
    const taken = pending.lost.values().find(({ code }) => code === 'address-taken');
    if (taken !== undefined) return refuse(pending, taken);
    const unmet = conflictAmong(pending, current);
    return current.length === 0 ? undefined : settle(claimant, current, unmet);
  }
  const shared = hasNothing(pending) ? outlived.placesFor(claimant, supply) : undefined;
  if (shared !== undefined) return share(pending, shared, supply);
  if (plan.kind === 'impossible') return refuse(pending, plan.refusal);
  const choice = choose(claimant, current, plan, supply);
  if (choice.kind === 'refused') return refuse(pending, choice.refusal);
  // Restore the status first. A new VIP may take long, for example while external IPAM is unreachable.
  const isWaiting = choice.kind === 'leasing' || choice.picks.some(({ isUnprobed }) => isUnprobed);
  if (isWaiting && pending.isRestored) return keep(pending, current, undefined);
  if (choice.kind === 'leasing') return awaitLease(pending, plan.keep, choice);
  if (choice.picks.length === 0) return keep(pending, plan.keep, choice.unmet);
  return awaitGrant(pending, choice.picks, supply.ledger) ?? give(pending, plan.keep, choice, supply.ledger);
}

function share(pending: Pending, places: readonly PoolPosition[], { ledger, quotas }: Supply): Allocation {
  for (const place of places) ledger.take(place, pending.claimant, false);
  quotas.exchange([], places, pending.claimant);
  const picks = places.map((place) => ({ place, isUnprobed: false, why: 'shared' }));
  return awaitGrant(pending, picks, ledger) ?? give(pending, [], { picks, unmet: undefined }, ledger);
}

/** Delays joining a shared VIP until its holder's grant is current. Only Services without a VIP wait, which prevents deadlock. */
function awaitGrant(pending: Pending, picks: readonly Pick[], ledger: Ledger): Allocation | undefined {
  if (!hasNothing(pending)) return undefined;
  const [other] = picks.flatMap(({ place }) => ledger.awaited(place.ip, pending.claimant) ?? []);
  return other && postponed(pending, `waiting for the status of ${other.service.key} to record its change`);
}

/** Whether the Service has no VIP to keep and no status entry to remove. */
export function hasNothing({ claimant, current }: Pending): boolean {
  return (
    current.length + claimant.current.length + claimant.invalidEntries.length === 0 &&
    !claimant.service.deleting
  );
}

/** Builds the allocation for a Service that must wait before it can choose a VIP. `explain` says what it waits for. */
export function postponed({ claimant }: Pending, explain: string): Allocation {
  const nothing = { addresses: [], current: [], unprobed: [], pool: undefined };
  return { kind: 'probing', service: claimant.service.key, ...nothing, explain };
}

/** Returns a warning if an unmanaged Service also has one of the kept VIPs, or else the annotation warning. */
function conflictAmong(pending: Pending, kept: readonly PoolPosition[]): Refusal | undefined {
  for (const { ip } of kept) {
    const stranger = pending.strangers.get(ip);
    if (stranger !== undefined) return { code: 'address-conflict', reason: describeStranger(ip, stranger) };
  }
  return pending.claimant.remark;
}

/** Builds the allocation for a request that cannot be met. The Service keeps any VIPs that it has. */
function refuse(pending: Pending, refusal: Refusal): Allocation {
  const { claimant, current } = pending;
  if (current.length > 0) return keep(pending, current, refusal);
  // Leave a host's IP in the status until lbd has a VIP to replace it: another controller may serve the Service through it.
  const lost = claimant.current.filter(({ ip }) => pending.lost.get(ip)?.code !== 'address-of-host');
  const stale = [...lost.map((each) => each.ip), ...claimant.invalidEntries];
  return {
    kind: 'refused',
    service: claimant.service.key,
    ...refusal,
    stale,
    ...ofHosts(pending),
  };
}

function ofHosts({ lost }: Pending): { readonly ofHosts?: OfHosts } {
  const reasons = [...lost.values()].flatMap(({ code, reason }) =>
    code === 'address-of-host' ? [reason] : [],
  );
  return reasons.length === 0 ? {} : { ofHosts: reasons };
}

/** Builds the allocation for a Service that gets no new VIP. The status is written only if it differs from `kept`. */
function keep(pending: Pending, kept: readonly PoolPosition[], refusal: Refusal | undefined): Allocation {
  const { claimant } = pending;
  const unmet = refusal ?? conflictAmong(pending, kept);
  const leaving = explainLeaving(pending, kept);
  if (leaving.length === 0 && !pending.isRestored && !movesToFront(claimant, kept))
    return settle(claimant, kept, unmet);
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
    // If another controller overwrote the status with host IPs, a separate Event reports that.
    ...(pending.isRestored ? { isRestored: true } : ofHosts(pending)),
    explain: [explainKept(pending, kept), ...leaving].join('; '),
  };
}

/** Whether the new VIP of a renumbering is already in the status, but after an old VIP of the same family. */
function movesToFront({ renumbering, current }: Claimant, kept: readonly PoolPosition[]): boolean {
  const first = renumbering?.first;
  if (first === undefined) return false;
  return ofFamily(kept, familyOf(first))[0] === first && ofFamily(current, familyOf(first))[0] !== first;
}

/** Builds the allocation for newly chosen VIPs: `probing` while any is unprobed, then `assign`. */
function give(
  pending: Pending,
  kept: readonly PoolPosition[],
  { picks, unmet }: Given,
  ledger: Ledger,
): Allocation {
  const { claimant } = pending;
  const places = picks.map((pick) => pick.place);
  // Clients use the first VIP in the status, so list the new ones before the old.
  const chosen = claimant.renumbering?.keepsOld ? [...places, ...kept] : [...kept, ...places];
  // Include both families: the Service may keep a requested VIP whose family is not in `spec.ipFamilies`.
  const families = new Set<Family>([...claimant.families.families, 'v4', 'v6']);
  const addresses = [...families].flatMap((family) => ofFamily(chosen, family));
  const unprobed = picks.filter((pick) => pick.isUnprobed).map((pick) => pick.place.ip);
  const shared = {
    service: claimant.service.key,
    addresses,
    current: pending.current.map((each) => each.ip),
    pool: chosen.find(isInPool)?.range.pool.name,
    ...ofHosts(pending),
    explain: explainGift(pending, kept, picks),
  };
  if (unprobed.length > 0) return { kind: 'probing', ...shared, unprobed };
  return {
    kind: 'assign',
    ...shared,
    ...grantFor(
      claimant,
      chosen,
      chosen.some((place) => joins(claimant, place, kept, ledger)),
    ),
    unmet: unmet ?? conflictAmong(pending, kept),
  };
}

/** Whether a Service in another namespace had the shared VIP first. */
function joins(
  claimant: Claimant,
  place: PoolPosition,
  kept: readonly PoolPosition[],
  ledger: Ledger,
): boolean {
  if (kept.includes(place)) return hasJoined(claimant.service);
  const others = ledger.holders(place).filter((holder) => holder !== claimant);
  // Prefer holders whose status has the VIP. Those that get it in this run have no recorded grant yet.
  const earlier = others.filter(({ current }) => current.some(({ ip }) => ip === place.ip));
  const [first] = decidingServices((earlier.length > 0 ? earlier : others).map(({ service }) => service));
  return first !== undefined && first.namespace !== claimant.service.namespace;
}

/** A chosen VIP. A shared VIP may be outside all pools, if its range was removed. */
type Pick = Omit<PoolPick, 'place'> & { readonly place: PoolPosition };
type Given = { readonly picks: readonly Pick[]; readonly unmet: Refusal | undefined };

function awaitLease(
  { claimant, current }: Pending,
  kept: readonly PoolPosition[],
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

function ofFamily(places: readonly PoolPosition[], family: Family): Ip[] {
  return places.filter((each) => familyOf(each.ip) === family).map((each) => each.ip);
}

function explainGift(pending: Pending, kept: readonly PoolPosition[], picks: readonly Pick[]): string {
  const parts = picks.map(
    (pick) => `${pick.place.ip}: ${pick.why}${pick.isUnprobed ? waitingFor(pick) : ''}`,
  );
  if (kept.length > 0) parts.unshift(explainKept(pending, kept));
  return [...parts, ...explainLeaving(pending, kept)].join('; ');
}

function waitingFor({ place }: Pick): string {
  const register = place.range?.pool.rules?.register;
  return register === undefined ? ', being probed' : `, being probed and recorded in ${register}`;
}

function explainKept({ isRestored }: Pending, kept: readonly PoolPosition[]): string {
  const text = `keeps ${kept.map((each) => each.ip).join(', ')}`;
  return isRestored ? `${text}, which its status listed until another controller changed it` : text;
}

/** Explains why each status entry that is not in `kept` is removed. */
function explainLeaving({ claimant, lost }: Pending, kept: readonly PoolPosition[]): string[] {
  const leaving: string[] = [];
  for (const each of claimant.current) {
    if (kept.includes(each)) continue;
    const reason =
      lost.get(each.ip)?.reason ??
      (claimant.renumbering?.old.has(each.ip)
        ? (claimant.renumbering.why ?? 'an operator is replacing it (lbctl reassign)')
        : 'the Service no longer requests it');
    leaving.push(`${each.ip} is removed from the status: ${reason}`);
  }
  for (const text of claimant.invalidEntries)
    leaving.push(`${quote(text)} is removed from the status: it is not a usable address`);
  return leaving;
}
