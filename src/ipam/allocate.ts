import type { PoolConfig } from '../config/types.ts';
import type { Candidate } from '../iface/types.ts';
import type { NamespaceLabels, Service } from '../kube/types.ts';
import type { ServedClasses } from '../lib/compat.ts';
import type { Ip } from '../lib/ip.ts';
import { resultOf, type Steps } from '../lib/steps.ts';
import type { Supply } from './choose.ts';
import { type Claimant, claimantsOf, keepingItsPools, readAhead } from './claimant.ts';
import { byPrecedence, decide, hasNothing, type Pending, pendingOf, postponed, restore } from './decide.ts';
import { type FormerLookup, KeptAddresses, type Release } from './former-addresses.ts';
import { FreeAddresses } from './free-addresses.ts';
import { reserveHostParts } from './host-parts.ts';
import { Ledger, type ReadonlyLedger } from './ledger.ts';
import { leftAlone, withoutOthers } from './left-alone.ts';
import { OutlivedSharing } from './outlived-sharing.ts';
import { compilePools, familyOfPool, type Pools } from './pools.ts';
import { type Holding, Quotas } from './quotas.ts';
import { type Renumberings, renumbered } from './renumber.ts';
import type {
  AddressAvailability,
  Allocation,
  HostAddressLookup,
  LeftAlone,
  NeedLookup,
  PoolUsage,
  RegisterLookup,
} from './types.ts';

/**
 * Decides which Service has which addresses. It starts from scratch on each change and reads only the Services and their
 * status, so a restart, another allocator or a second run gives the same result. `former` is used only for Services whose
 * status has no address that they can keep, and for conflicts that the statuses do not decide.
 *
 * 1. Addresses in a Service's status are kept (claimant.ts, service-request.ts), except those of hosts. If two Services that cannot
 *    share have the same address, the one that changed loses it (conflicts.ts).
 * 2. A Service whose status another controller emptied keeps its former addresses (decide.ts).
 * 3. Services that still need an address choose one (choose.ts), in the order of `byPrecedence` (decide.ts).
 *    They take former addresses, shared addresses (sharing.ts) or the lowest free ones (free-addresses.ts). Only here the rules of
 *    pools count (pool-access.ts, quotas.ts): no rule takes an address from a Service. Only an operator does (renumber.ts).
 *
 * Two rules for the caller:
 *
 * - While a status write is under way, pass the Service with the new addresses first in its ingress, followed by those that
 *   the API server still has. Otherwise another Service may get the new address, or the old one before the API server has
 *   confirmed its removal.
 * - Pass the same `pools`, `namespaces` and Service objects while their content is the same: results are cached per object.
 */
export function allocate(input: AllocationInput): AllocationResult {
  const { outlook, ...allocated } = resultOf(allocateInSteps(input));
  return { ...allocated, ...outlook() };
}

/**
 * The same in steps: thousands of Services without an address take long. Between two steps, functions of `input` may change their
 * answers: the result is then as if an address had been looked at a moment earlier or later.
 */
export function* allocateInSteps(input: AllocationInput): Steps<Allocated> {
  const pools = compilePools(input.pools);
  const { ofHost, former = NOTHING_FORMER } = input;
  const ledger = new Ledger(pools, input.hostOf ?? (() => undefined), input.foundTaken, ofHost?.isGiven);
  const { managed, unmanaged, left } = yield* claimStatusVips(input, ledger);
  const allocations = unmanaged.flatMap(({ decided }) => decided ?? []);
  const disputes = ledger.resolve(former);
  const undecided: Pending[] = [];
  for (const claimant of managed) {
    const dispute = disputes.size === 0 ? undefined : disputes.get(claimant);
    if (claimant.decided !== undefined && dispute === undefined) allocations.push(claimant.decided);
    else undecided.push(pendingOf(claimant, dispute, pools));
  }
  const pending = restore(undecided.sort(byPrecedence), former, ledger, pools);
  const supply = buildSupply(input, ledger, { managed, unmanaged }, pending);
  const unprobed: Ip[] = [];
  const { mostChoices = Number.POSITIVE_INFINITY } = input;
  let choices = 0;
  for (const [index, each] of pending.entries()) {
    if (index % DECIDED_AT_ONCE === DECIDED_AT_ONCE - 1) yield;
    const allocation =
      choices >= mostChoices && hasNothing(each)
        ? postponed(each, 'waiting for the allocator to assign its VIPs')
        : decide(each, supply, supply.outlived);
    if (allocation === undefined) left.push(leftAlone(each.claimant));
    else allocations.push(allocation);
    if (allocation?.kind === 'probing' || allocation?.kind === 'assign') choices += 1;
    if (allocation?.kind === 'probing') unprobed.push(...allocation.unprobed);
  }
  const { freeAddresses, kept } = supply;
  let known: Outlook | undefined;
  const outlook = (): Outlook =>
    (known ??= {
      // Keep this first: its search finds the blocked and kept addresses that `usage` and `validForMs` need.
      probeAhead: addressesToProbe(pools, freeAddresses, unprobed, input.probeAheadCount),
      usage: usageOf(pools, ledger, freeAddresses),
      validForMs: kept.endsInMs,
    });
  return { allocations, leftAlone: left, ledger, outlook };
}

type ClaimantsByRole = { readonly managed: readonly Claimant[]; readonly unmanaged: readonly Claimant[] };

/** Reads every Service, and records the VIPs from its status in the ledger. */
function* claimStatusVips(
  input: AllocationInput,
  ledger: Ledger,
): Steps<ClaimantsByRole & { left: LeftAlone[] }> {
  const managed: Claimant[] = [];
  const unmanaged: Claimant[] = [];
  const left: LeftAlone[] = [];
  const { loadBalancerClass, compat, namespaces } = input;
  const setting = { pools: ledger.pools, served: { loadBalancerClass, compat }, namespaces };
  // Copy the list: the next call of `claimantsOf()` overwrites it, possibly between two steps.
  for (const [index, original] of [...claimantsOf(input.services, setting)].entries()) {
    if (index % READ_AT_ONCE === READ_AT_ONCE - 1) yield;
    const filtered = withoutThoseOfOthers(original, input);
    if (filtered?.role !== 'managed' && original.service.type === 'LoadBalancer')
      left.push(leftAlone(original));
    if (filtered === undefined) continue;
    const claimant = withPoolChanges(filtered, input);
    if (claimant.role === 'managed') {
      ledger.claim(claimant);
      managed.push(claimant);
    } else if (claimant.role === 'unmanaged') {
      ledger.claimStranger(claimant);
      unmanaged.push(claimant);
    }
  }
  return { managed, unmanaged, left };
}

/** Adjusts the Service's demand: it keeps a VIP that was moved to another pool, and replaces those that `lbctl reassign` names. */
function withPoolChanges(claimant: Claimant, input: AllocationInput): Claimant {
  const { service, decided, wantedPools } = claimant;
  const keepsVips =
    decided === undefined && wantedPools !== undefined && input.wantsOtherPool?.(service) === false;
  const adjusted = keepsVips ? keepingItsPools(claimant) : claimant;
  const renumbering = input.renumberings?.get(service.key);
  return renumbering === undefined ? adjusted : renumbered(adjusted, renumbering);
}

/** Collects the sources of new VIPs and the limits on them. Call this once the ledger has all existing VIPs. */
function buildSupply(
  input: AllocationInput,
  ledger: Ledger,
  { managed, unmanaged }: ClaimantsByRole,
  pending: readonly Pending[],
): Supply & { readonly outlived: OutlivedSharing } {
  const { pools } = ledger;
  const { ofHost, former = NOTHING_FORMER, needOf = () => undefined } = input;
  const exists = uidFinder(managed);
  const kept = new KeptAddresses((ip) => input.releaseOf?.(ip, exists), input.register, { pools, former });
  const freeAddresses = new FreeAddresses(ledger, input.verdict, kept, needOf);
  const reserved = reserveHostParts(managed, ledger);
  const formerPoolOf = (ip: Ip) => pools.byName.get(input.formerPoolOf?.(ip) ?? '');
  const holdings = () => [...holdingsOf([...managed, ...unmanaged], pending), ...reserved];
  const quotas = new Quotas(holdings, formerPoolOf);
  const outlived = new OutlivedSharing(managed, formerPoolOf);
  const leaving = new Set(input.renumberings?.values().flatMap(({ old }) => old));
  return {
    ledger,
    freeAddresses,
    former,
    quotas,
    kept,
    leaving,
    needOf,
    leasing: new Map(),
    ofHost,
    outlived,
  };
}

/**
 * Reads the Services ahead of `allocate()`, which keeps the event loop for long after a start or a reload otherwise. Returns
 * whether it has read all. Once `isTimeUp()`, call it again in another turn.
 */
export function prepareAllocation(input: Services, isTimeUp: () => boolean): boolean {
  const { loadBalancerClass, compat, namespaces } = input;
  const setting = { pools: compilePools(input.pools), served: { loadBalancerClass, compat }, namespaces };
  return readAhead(input.services, setting, isTimeUp);
}

function withoutThoseOfOthers(
  claimant: Claimant,
  { isOthers, former, hostOf }: Pick<AllocationInput, 'isOthers' | 'former' | 'hostOf'>,
): Claimant | undefined {
  if (isOthers === undefined || !claimant.hasHomeless || claimant.role !== 'managed') return claimant;
  const { key, uid } = claimant.service;
  const had = former?.of(key);
  return withoutOthers(claimant, {
    isOthers,
    isOfHost: (ip) => hostOf?.(ip) !== undefined,
    former: had?.uid === uid ? had.addresses : [],
  });
}

/** Whether one of the Services has the uid. Reads the list at the first question, of which there are few. */
function uidFinder(owners: readonly Claimant[]): (uid: string) => boolean {
  let uids: ReadonlySet<string> | undefined;
  return (uid) => {
    uids ??= new Set(owners.map(({ service }) => service.uid));
    return uids.has(uid);
  };
}

/**
 * The addresses that each Service has, before any of `pending` chooses one. Those that lbd does not handle count, too: an annotation
 * can turn a Service into one of them.
 */
function* holdingsOf(claimants: readonly Claimant[], pending: readonly Pending[]): Iterable<Holding> {
  const undecided = new Set(pending.map(({ claimant }) => claimant));
  for (const claimant of claimants)
    if (!undecided.has(claimant)) yield { claimant, current: claimant.current };
  yield* pending;
}

const NOTHING_FORMER: FormerLookup = { of: () => undefined };

/** The Services, and what decides what they ask for. */
type Services = ServedClasses & {
  readonly pools: readonly PoolConfig[];
  /** In any order, each Service once. */
  readonly services: Iterable<Service>;
  /** The labels of all namespaces, if a pool needs them. Undefined: they are not known yet. */
  readonly namespaces?: NamespaceLabels | undefined;
};

export type AllocationInput = Services & {
  /** Called only for addresses that no Service has. Must not change its answer for an address during one step. */
  readonly verdict: (ip: Ip) => AddressAvailability;
  /** The former addresses of Services, for those whose status is empty or was overwritten. */
  readonly former?: FormerLookup;
  /**
   * Whether the Service names other pools than it did when it got its addresses. If not, the pools changed: it keeps the
   * addresses although they are in other pools now. Default: it does.
   */
  readonly wantsOtherPool?: (service: Service) => boolean;
  /** The pool that had an address which is in none now. Its quota and its rules for sharing still apply. */
  readonly formerPoolOf?: (ip: Ip) => string | undefined;
  /** Tells who released an address, for `keep_released`. `exists` tells whether lbd handles a Service with this uid. */
  readonly releaseOf?: (ip: Ip, exists: (uid: string) => boolean) => Release | undefined;
  /** Services that an operator gives other addresses. Undefined: none. */
  readonly renumberings?: Renumberings | undefined;
  /** What outside registers say. `verdict` has to be `unknown` until an address is recorded. */
  readonly register?: RegisterLookup | undefined;
  /** Who lives on an address. Called only for free ones; a Service that has one keeps it. */
  readonly needOf?: NeedLookup;
  /**
   * Tells which host an address belongs to; undefined when it is no host's. No Service keeps the address of a host,
   * whatever its status says. `verdict` has to block these addresses, too.
   */
  readonly hostOf?: (ip: Ip) => string | undefined;
  /** The addresses of a pool with `addresses = ["host"]`, the exception from `hostOf`. Undefined: there are none. */
  readonly ofHost?: HostAddressLookup | undefined;
  /**
   * Whether another controller gave the Service an address that is in its status and in no pool. lbd leaves those alone (left-alone.ts).
   * Without an address: whether another controller wrote the status. Undefined: lbd gave all.
   */
  readonly isOthers?: ((service: Service, ip?: Ip) => boolean) | undefined;
  /**
   * Why the Service does not keep an address that it got a moment ago: a machine answered for it before any host had it. Undefined
   * otherwise, and for all addresses that a Service has for longer.
   */
  readonly foundTaken?: (service: Service, ip: Ip) => string | undefined;
  /**
   * For a host that does not allocate: after so many choices, Services without an address only wait. The host chooses only to probe
   * what the allocator will choose. Default: it chooses for all.
   */
  readonly mostChoices?: number;
  /** Free addresses to be probed ahead, per pool and family. */
  readonly probeAheadCount: number;
};

export type AllocationResult = Omit<Allocated, 'outlook'> & Outlook;

export type Allocated = {
  /** First those that needed no choice, in input order; then the others, in the order in which they chose. */
  readonly allocations: readonly Allocation[];
  /** Each LoadBalancer Service is either here or in `allocations`. */
  readonly leftAlone: readonly LeftAlone[];
  /** Tells who has which address after this run. */
  readonly ledger: ReadonlyLedger;
  /** Computed at the first call, so that the statuses of new Services need not wait for it. */
  readonly outlook: () => Outlook;
};

/** What is left of the pools. */
export type Outlook = {
  /** In configuration order. */
  readonly usage: readonly PoolUsage[];
  /**
   * The addresses to probe on the network, most urgent first, each once, at most `PROBE_AHEAD_LIMIT`. They are: addresses
   * chosen but not probed yet, addresses that future Services would get, and blocked addresses, to notice when they become
   * free.
   */
  readonly probeAhead: readonly Candidate[];
  /** When this time is over, the result may differ although nothing changes: a kept address gets free. Else infinity. */
  readonly validForMs: number;
};

/** Services in one step, first of all, then of those that need a decision. */
const READ_AT_ONCE = 256;
const DECIDED_AT_ONCE = 64;

/** Overflow: the least urgent addresses are left out. They are probed when a Service needs them. */
export const PROBE_AHEAD_LIMIT = 4_096;

function addressesToProbe(
  pools: Pools,
  freeAddresses: FreeAddresses,
  unprobed: readonly Ip[],
  count: number,
): readonly Candidate[] {
  const wanted = new Map<Ip, Candidate>();
  const want = (need: Candidate['need'], ips: readonly Ip[]): void => {
    for (const ip of ips) if (!wanted.has(ip)) wanted.set(ip, { ip, need });
  };
  want('now', unprobed);
  const later: Ip[] = [];
  for (const pool of pools.list) {
    if (wanted.size + later.length >= PROBE_AHEAD_LIMIT) break;
    const sections = pool.rules?.multi
      ? [...pool.entries.v4, ...pool.entries.v6]
      : [pool.ranges.v4, pool.ranges.v6];
    for (const section of sections) {
      const [next, ...others] = freeAddresses.ahead(section, count);
      if (next !== undefined) want('next', [next]);
      for (const ip of others) later.push(ip);
    }
  }
  want('later', later);
  for (const pool of pools.list) {
    if (wanted.size >= PROBE_AHEAD_LIMIT) break;
    want('later', freeAddresses.reserved(pool));
  }
  for (const pool of pools.list)
    want(
      'later',
      freeAddresses.blocked(pool).map(({ ip }) => ip),
    );
  return [...wanted.values()].slice(0, PROBE_AHEAD_LIMIT);
}

function usageOf(pools: Pools, ledger: Ledger, freeAddresses: FreeAddresses): PoolUsage[] {
  return pools.list.map((pool) => {
    const withheld =
      ledger.withheld(pool) + BigInt(freeAddresses.keptCount(pool) + freeAddresses.recordedCount(pool));
    return {
      name: pool.name,
      addresses: pool.addresses,
      family: familyOfPool(pool),
      size: String(pool.sizes.v4 + pool.sizes.v6),
      allocated: ledger.allocated(pool),
      ...(withheld === 0n ? {} : { withheld: String(withheld) }),
      blocked: freeAddresses.blocked(pool),
    };
  });
}
