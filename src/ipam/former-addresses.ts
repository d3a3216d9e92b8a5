/**
 * Remembers the last VIPs of each Service. `allocate()` needs them to give out released addresses last, for `keep_released`, and when a
 * status has no VIP:
 *
 * - Another controller emptied or overwrote the status. The Service has the same UID, so it still owns the VIPs.
 * - The Service was recreated or restored from a backup. It gets its VIPs back if they are free.
 *
 * Each VIP is recorded only for the last Service that had it, or for all Services that share it.
 */

import type { PoolConfig } from '../config/types.ts';
import { isReleased, type Service, type ServiceKey } from '../kube/types.ts';
import type { SharingRecord } from '../lib/allocated-message.ts';
import { itemsOverLimit, namespaceOf } from '../lib/fair-share.ts';
import { type Ip, parseIp } from '../lib/ip.ts';
import { runAllSteps, type Steps } from '../lib/steps.ts';
import { type Instant, instant, latest, NEVER } from '../lib/time.ts';
import { compilePools, isDhcp, isInPool, locate, type Pools, type PoolVip, withheldReason } from './pools.ts';
import type { LastUse } from './released-addresses.ts';
import { type ReplacedVip, ReplacedVips } from './replaced-vips.ts';
import { requestedPoolsText } from './requests.ts';
import type { Allocation, ExternalIpamLookup } from './types.ts';

/** The most Services whose last VIPs are remembered. At the limit, lbd forgets the oldest Service of the largest namespace. */
export const MAX_FORMER_ENTRIES = 12_000;
/** lbd remembers up to as many deleted Services as there are existing ones, and at least this many, besides those that `keep_released` needs. */
export const MIN_DELETED_ENTRIES = 1_000;
/** Deleted Services are forgotten early to stay below this total, so that they never push existing ones over `MAX_FORMER_ENTRIES`. */
const TARGET_ENTRIES = 10_000;
/** The search for surplus entries reads them all, so it runs only after this many new Services. */
export const NEW_ENTRIES_PER_SEARCH = 100;
const ALLOCATIONS_PER_STEP = 1_000;
/** Stands for a release time that the state file lacks. */
const LONG_AGO = instant(Number.NEGATIVE_INFINITY);

export type FormerVips = {
  readonly service: ServiceKey;
  /** The UID of the Service while it owns the VIPs. Undefined after it was deleted or released them. */
  readonly uid: string | undefined;
  readonly addresses: readonly Ip[];
  /** The pools that the Service requested when it got the VIPs, separated by commas. Undefined if unknown. */
  readonly pools?: string | undefined;
  /** When the Service released the VIPs. Undefined while it owns them, or if unknown. */
  readonly releasedAt?: Instant | undefined;
  /** The Service's ports and sharing key when this process last saw it with the VIPs, to detect later edits. Not saved to disk. */
  readonly sharingRecord?: SharingRecord | undefined;
};

/** The last Services that had an address, and the time since the last of them released it. */
export type VipRelease = {
  readonly services: readonly ServiceKey[];
  readonly agoMs: number;
  /** Set if the address was shared, and one of the Services still has it. */
  readonly isInUse?: true;
};

export type FormerLookup = Pick<FormerAddresses, 'of'> &
  Partial<Pick<FormerAddresses, 'addressesIn' | 'lastUseOf' | 'givenUpBy'>>;

type HistoryEntry = FormerVips & {
  /** The allocator's last decision for the Service. If the next run returns the same object, nothing has changed. */
  readonly allocation: Allocation | undefined;
};

export class FormerAddresses {
  /** The last VIPs of each Service, ordered by when they changed, oldest first. */
  readonly #lastVips = new Map<ServiceKey, HistoryEntry>();
  /** The Services whose VIPs are remembered, by namespace, oldest first. */
  readonly #byNamespace = new Map<string, Set<ServiceKey>>();
  readonly #servicesByVip = new Map<Ip, readonly ServiceKey[]>();
  readonly #replaced: ReplacedVips;
  #lastAllocations: readonly Allocation[] = [];
  #generation = 0;
  #now = instant(0);
  /** True until the first `learn()`, which looks for Services that were deleted while lbd was stopped. */
  #isFirstLearn = true;
  /** The entries that were added since the last search for surplus ones. */
  #newEntryCount = 0;

  /** Takes what `all()` and `replaced()` returned before a restart. */
  constructor(saved: readonly FormerVips[] = [], replaced: readonly ReplacedVip[] = []) {
    this.#replaced = new ReplacedVips(replaced);
    for (const former of saved.slice(-MAX_FORMER_ENTRIES)) this.#store({ ...former, allocation: undefined });
    this.#generation = 0;
  }

  /** A counter that changes whenever the remembered VIPs change. */
  get generation(): number {
    return this.#generation;
  }

  of(service: ServiceKey): FormerVips | undefined {
    return this.#lastVips.get(service);
  }

  /** Returns the current or last VIPs of all Services in the namespace. */
  addressesIn(namespace: string): readonly Ip[] {
    const keys = [...(this.#byNamespace.get(namespace) ?? [])];
    return keys.flatMap((key) => this.#lastVips.get(key)?.addresses ?? []);
  }

  /** Whether the Service owns the VIP, even if its status lacks it now. */
  isOwn({ key, uid }: Service, ip: Ip): boolean {
    const entry = this.#lastVips.get(key);
    return entry?.uid === uid && entry.addresses.includes(ip);
  }

  /** Forgets an IP that was recorded for the Service, but that another controller assigned. */
  disown(service: ServiceKey, ip: Ip): void {
    this.#forgetVips(service, [ip]);
  }

  /** Whether the Service requests other pools than when it got its VIPs. False if unknown. */
  wantsOtherPool(service: Service): boolean {
    const entry = this.#lastVips.get(service.key);
    return (
      entry?.uid === service.uid && entry.pools !== undefined && entry.pools !== requestedPoolsText(service)
    );
  }

  /** Returns which Services released the VIP, and how long ago. A Service whose deletion is not recorded yet counts as releasing it now. */
  releaseOf(ip: Ip, now: Instant, exists: (uid: string) => boolean): VipRelease | undefined {
    const entries = (this.#servicesByVip.get(ip) ?? []).flatMap((key) => this.#lastVips.get(key) ?? []);
    const releaseTimes = entries.flatMap(({ uid, releasedAt }) => {
      return uid !== undefined && !exists(uid) ? now : (releasedAt ?? []);
    });
    if (releaseTimes.length === 0) return undefined;
    const release = {
      services: entries.map(({ service }) => service),
      agoMs: now - Math.max(...releaseTimes),
    };
    return entries.some(({ uid }) => uid !== undefined && exists(uid))
      ? { ...release, isInUse: true }
      : release;
  }

  /** Returns who last had an address that is free now. A Service that is recorded with it has released it since the last `learn()`. */
  lastUseOf(ip: Ip): LastUse | undefined {
    const services = this.#servicesByVip.get(ip);
    const replaced = this.#replaced.of(ip);
    if (services === undefined)
      return replaced && { services: [replaced.service], releasedAt: replaced.releasedAt };
    let releasedAt = replaced?.releasedAt ?? LONG_AGO;
    for (const key of services) {
      const entry = this.#lastVips.get(key);
      releasedAt = latest(releasedAt, entry?.uid === undefined ? (entry?.releasedAt ?? LONG_AGO) : NEVER);
    }
    return { services, releasedAt };
  }

  /** Returns the VIPs that the Service had before its last ones, and that no Service has had since. Newest first. */
  givenUpBy(service: ServiceKey): readonly Ip[] {
    return this.#replaced.givenUpBy(service);
  }

  /** Returns the VIPs that Services gave up for other ones. */
  replaced(): Iterable<ReplacedVip> {
    return this.#replaced.all();
  }

  /** Returns the last VIPs of all Services, least recently changed first. */
  all(): Iterable<FormerVips> {
    return this.#lastVips.values();
  }

  /**
   * Records the Services' current VIPs, and marks the VIPs that they no longer have as released at `now`. A VIP is recorded only once
   * the API server has it in the status. Allocations that are the same objects as in the last call cost almost nothing.
   */
  learn(
    allocations: readonly Allocation[],
    services: ReadonlyMap<ServiceKey, Service>,
    now: Instant = instant(0),
  ): void {
    runAllSteps(this.learnInSteps(allocations, services, now));
  }

  /** `learn()` as a generator that yields between steps. If the caller stops early, the next call records the remaining Services. */
  *learnInSteps(
    allocations: readonly Allocation[],
    services: ReadonlyMap<ServiceKey, Service>,
    now: Instant = instant(0),
  ): Steps<void> {
    this.#now = now;
    if (this.#isFirstLearn) this.#releaseDeletedServices(services);
    this.#isFirstLearn = false;
    const previous = this.#lastAllocations;
    const skipped: Allocation[] = [];
    const changed = new Set<Allocation>();
    let next = 0;
    for (const allocation of allocations) {
      const old = previous[next];
      if (allocation === old) {
        next += 1;
      } else if (old !== undefined && allocation === previous[next + 1]) {
        skipped.push(old);
        next += 2;
      } else {
        this.#learnAllocation(allocation, services);
        changed.add(allocation);
        if (changed.size % ALLOCATIONS_PER_STEP === 0) yield;
      }
    }
    this.#lastAllocations = allocations;
    for (const old of [...skipped, ...previous.slice(next)]) if (!changed.has(old)) this.#releaseIfLast(old);
  }

  /**
   * Forgets the Services that were deleted longest ago, in the namespaces that have most. Each new Service pushes out at most two, so
   * that Services that are all deleted and then restored get their VIPs back. Call it after `learn()`.
   */
  forgetSurplus(pools: Pools): void {
    this.#replaced.forgetSurplus();
    if (this.#newEntryCount < NEW_ENTRIES_PER_SEARCH) return;
    const serviceCount = this.#lastAllocations.length;
    const deleted = [...this.#lastVips.values()]
      .filter((entry) => (entry.uid ?? entry.allocation) === undefined && !this.#isKept(entry, pools))
      .sort((left, right) => (right.releasedAt ?? 0) - (left.releasedAt ?? 0));
    const room = Math.min(serviceCount, TARGET_ENTRIES - serviceCount);
    const limit = Math.max(MIN_DELETED_ENTRIES, room, deleted.length - 2 * this.#newEntryCount);
    this.#newEntryCount = 0;
    for (const { service } of itemsOverLimit(deleted, limit, (entry) => namespaceOf(entry.service))) {
      this.#removeEntry(service);
      this.#generation += 1;
    }
  }

  /** Whether `keep_released` holds one of the entry's VIPs. */
  #isKept({ addresses, releasedAt }: FormerVips, pools: Pools): boolean {
    const keepMsOf = (ip: Ip) => locate(pools, ip).range?.pool.rules?.keepReleasedMs ?? 0;
    return releasedAt !== undefined && addresses.some((ip) => this.#now - releasedAt < keepMsOf(ip));
  }

  #releaseDeletedServices(services: ReadonlyMap<ServiceKey, Service>): void {
    for (const { service, uid } of this.#lastVips.values()) {
      const current = services.get(service);
      const isDeleted = current?.uid !== uid || (current !== undefined && isReleased(current));
      if (uid !== undefined && isDeleted) this.#markReleased(service);
    }
  }

  #learnAllocation(allocation: Allocation, services: ReadonlyMap<ServiceKey, Service>): void {
    const last = this.#lastVips.get(allocation.service);
    // Return early for refused Services that never had a VIP, of which there may be thousands.
    if (last?.allocation === allocation || (last === undefined && allocation.kind === 'refused')) return;
    if (allocation.kind === 'release') return this.#releaseIfLast(last?.allocation);
    const service = services.get(allocation.service);
    if (service === undefined) return;
    if (last?.uid !== undefined && last.uid !== service.uid) this.#markReleased(last.service);
    if (allocation.kind === 'refused' && last !== undefined) {
      this.#recordReplaced(last, (ip) => allocation.stale.includes(ip));
      this.#forgetVips(service.key, allocation.stale);
    }
    const entry = this.#lastVips.get(allocation.service);
    const addresses = ownedVipsOf(allocation).filter((ip) => hasInStatus(service, ip));
    const { uid, key } = service;
    const isSettled = allocation.kind === 'settled' && allocation.isInOtherPool !== true;
    // The Service may have been edited since the allocation, which has not granted that request.
    const requested =
      allocation.kind === 'settled' ? (allocation.requestedPools ?? '') : requestedPoolsText(service);
    const pools = isSettled ? requested : (entry?.pools ?? requested);
    const sharingRecord = allocation.kind === 'settled' ? allocation.sharingRecord : entry?.sharingRecord;
    if (addresses.length === 0 || (entry?.uid === uid && areSameIps(entry.addresses, addresses))) {
      if (entry === undefined) return;
      if (entry.uid === uid && entry.pools !== pools) this.#generation += 1;
      this.#lastVips.set(key, {
        ...entry,
        allocation,
        ...(entry.uid === uid ? { pools, sharingRecord } : {}),
      });
      return;
    }
    if (entry !== undefined) this.#recordReplaced(entry, (ip) => !addresses.includes(ip));
    for (const ip of addresses) {
      this.#replaced.forget(ip);
      for (const other of this.#servicesByVip.get(ip) ?? []) {
        const sharer = services.get(other);
        if (other !== key && (sharer === undefined || !hasInStatus(sharer, ip))) this.#removeVip(other, ip);
      }
    }
    if (last === undefined) this.#newEntryCount += 1;
    this.#store({ service: key, uid, addresses, allocation, pools, sharingRecord });
  }

  #recordReplaced(
    { service, addresses, releasedAt = this.#now }: FormerVips,
    isGone: (ip: Ip) => boolean,
  ): void {
    for (const ip of addresses.filter(isGone)) this.#replaced.add({ ip, service, releasedAt });
  }

  /** Marks a Service's VIPs as released, because the allocator no longer returns `old`. Does nothing if a newer decision replaced `old`. */
  #releaseIfLast(old: Allocation | undefined): void {
    const entry = old === undefined ? undefined : this.#lastVips.get(old.service);
    if (entry === undefined || entry.allocation !== old) return;
    if (entry.uid === undefined) this.#lastVips.set(entry.service, { ...entry, allocation: undefined });
    else this.#markReleased(entry.service);
  }

  #markReleased(service: ServiceKey): void {
    const entry = this.#lastVips.get(service);
    if (entry === undefined) return;
    this.#lastVips.set(service, { ...entry, uid: undefined, allocation: undefined, releasedAt: this.#now });
    this.#generation += 1;
  }

  /** Forgets VIPs that the Service lost to other Services or controllers. */
  #forgetVips(service: ServiceKey, addresses: readonly string[]): void {
    const lost = this.#lastVips.get(service)?.addresses.filter((ip) => addresses.includes(ip)) ?? [];
    for (const ip of lost) this.#removeVip(service, ip);
    this.#generation += lost.length;
  }

  #store(entry: HistoryEntry): void {
    this.#removeEntry(entry.service);
    this.#lastVips.set(entry.service, entry);
    const namespace = namespaceOf(entry.service);
    this.#byNamespace.set(namespace, (this.#byNamespace.get(namespace) ?? new Set()).add(entry.service));
    for (const ip of entry.addresses)
      this.#servicesByVip.set(ip, [...(this.#servicesByVip.get(ip) ?? []), entry.service]);
    this.#generation += 1;
    if (this.#lastVips.size <= MAX_FORMER_ENTRIES) return;
    const [oldest] = this.#byNamespace.values().reduce((most, keys) => (keys.size > most.size ? keys : most));
    if (oldest !== undefined) this.#removeEntry(oldest);
  }

  #removeVip(service: ServiceKey, ip: Ip): void {
    const entry = this.#lastVips.get(service);
    if (entry === undefined) return;
    this.#removeHolder(service, ip);
    const addresses = entry.addresses.filter((each) => each !== ip);
    if (addresses.length === 0) this.#removeEntry(service);
    else this.#lastVips.set(service, { ...entry, addresses });
  }

  #removeEntry(service: ServiceKey): void {
    for (const ip of this.#lastVips.get(service)?.addresses ?? []) this.#removeHolder(service, ip);
    this.#lastVips.delete(service);
    const namespace = namespaceOf(service);
    const keys = this.#byNamespace.get(namespace);
    keys?.delete(service);
    if (keys?.size === 0) this.#byNamespace.delete(namespace);
  }

  #removeHolder(service: ServiceKey, ip: Ip): void {
    const others = this.#servicesByVip.get(ip)?.filter((each) => each !== service) ?? [];
    if (others.length === 0) this.#servicesByVip.delete(ip);
    else this.#servicesByVip.set(ip, others);
  }
}

/** Returns why the pool would not assign this free address to a new Service, or undefined if it would. */
export function poolRefusalReason(
  config: readonly PoolConfig[],
  ip: Ip,
  releaseOf: (ip: Ip) => VipRelease | undefined,
  externalIpam?: ExternalIpamLookup,
  former?: FormerLookup,
): string | undefined {
  const pools = compilePools(config);
  const vip = locate(pools, ip);
  if (!isInPool(vip)) return undefined;
  if (isDhcp(vip.range.pool)) return 'only a DHCP server assigns the addresses of its pool';
  const restricted = new RestrictedAddresses(releaseOf, externalIpam, { pools, former });
  return (
    withheldReason(vip, undefined) ??
    restricted.ipamReason(vip, undefined) ??
    restricted.keepReleasedReason(vip, undefined)
  );
}

/** Returns a function that tells whether `keep_released` holds a free address, with the pool's quota applied. */
export function keptAddressTest(
  pools: Pools,
  releaseOf: (ip: Ip) => VipRelease | undefined,
  former: FormerLookup,
): (ip: Ip) => boolean {
  const restricted = new RestrictedAddresses(releaseOf, undefined, { pools, former });
  return (ip) => {
    const vip = locate(pools, ip);
    return isInPool(vip) && restricted.keepReleasedReason(vip, undefined) !== undefined;
  };
}

type ReleaseHistory = { readonly pools: Pools; readonly former: FormerLookup | undefined };

/** Free addresses that only certain Services may get: recently released ones (`keep_released`), and those recorded in external IPAM. */
export class RestrictedAddresses {
  readonly #releaseOf: (ip: Ip) => VipRelease | undefined;
  readonly #externalIpam: ExternalIpamLookup | undefined;
  readonly #history: ReleaseHistory;
  /** Caches the released addresses that `keep_released` holds back for a namespace. The key is pool, IP family and namespace. */
  readonly #heldAddressCache = new Map<string, ReadonlySet<Ip>>();
  #nextExpiryInMs = Number.POSITIVE_INFINITY;

  constructor(
    releaseOf: (ip: Ip) => VipRelease | undefined,
    externalIpam: ExternalIpamLookup | undefined,
    history: ReleaseHistory,
  ) {
    this.#history = history;
    this.#releaseOf = releaseOf;
    this.#externalIpam = externalIpam;
  }

  /** Returns why the pool's external IPAM forbids the address for `service`, if it does. Without `service`: for any new Service. */
  ipamReason({ ip, range: { pool } }: PoolVip, service: ServiceKey | undefined): string | undefined {
    return pool.rules?.externalIpam === undefined ? undefined : this.#externalIpam?.refusalFor(ip, service);
  }

  /** Whether the pool's external IPAM forbids the address for any new Service. */
  isRecorded({ ip, range: { pool } }: PoolVip): boolean {
    return pool.rules?.externalIpam !== undefined && this.#externalIpam?.isTaken(ip) === true;
  }

  /** Returns the addresses that are recorded for the Service in external IPAM, or leased to it by DHCP. */
  recordedFor(service: ServiceKey): readonly Ip[] {
    return this.#externalIpam?.recordedFor(service) ?? [];
  }

  /** The time until the first address that `keep_released` holds back becomes free. Infinity if this run saw no such address. */
  get nextExpiryInMs(): number {
    return this.#nextExpiryInMs;
  }

  /** Returns why `keep_released` withholds the address from `service`, if it does. Without `service`: from any new Service. */
  keepReleasedReason(vip: PoolVip, service: ServiceKey | undefined): string | undefined {
    const { ip } = vip;
    const { pool } = vip.range;
    const keepMs = pool.rules?.keepReleasedMs;
    const release = keepMs === undefined ? undefined : this.#releaseOf(ip);
    if (keepMs === undefined || release === undefined || release.agoMs >= keepMs) return undefined;
    if (service !== undefined && release.services.includes(service)) return undefined;
    if (release.services.every((key) => this.#heldForNamespace(namespaceOf(key), vip)?.has(ip) === false))
      return undefined;
    this.#nextExpiryInMs = Math.min(this.#nextExpiryInMs, keepMs - release.agoMs);
    return `pool "${pool.name}" keeps it for ${release.services.join(' and ')}, which had it before (keep_released)`;
  }

  /**
   * Returns the namespace's released addresses that `keep_released` holds back in this pool and family. Only the last
   * `max_per_namespace` are held, so that a tenant cannot exhaust the pool by creating and deleting Services. Undefined if the pool
   * has no quota.
   */
  #heldForNamespace(namespace: string, { range: { pool, family } }: PoolVip): ReadonlySet<Ip> | undefined {
    const { pools, former } = this.#history;
    const limit = pool.rules?.maxPerNamespace;
    if (limit === undefined || former?.addressesIn === undefined) return undefined;
    const key = `${pool.index} ${family} ${namespace}`;
    const cached = this.#heldAddressCache.get(key);
    if (cached !== undefined) return cached;
    const released = [...new Set(former.addressesIn(namespace))].reverse().flatMap((ip) => {
      const { range } = locate(pools, ip);
      const release = range?.pool === pool && range.family === family ? this.#releaseOf(ip) : undefined;
      return release === undefined ? [] : [{ ip, ...release }];
    });
    // A shared address that is still in use takes nothing from the pool, so it must not push out a free one.
    const inUse = released.filter(({ isInUse }) => isInUse);
    const free = released.filter(({ isInUse }) => !isInUse).sort((left, right) => left.agoMs - right.agoMs);
    const kept = new Set([...inUse, ...free.slice(0, limit)].map(({ ip }) => ip));
    this.#heldAddressCache.set(key, kept);
    return kept;
  }
}

/** Returns the VIPs that the Service owns now, without those that it is about to get. */
function ownedVipsOf(allocation: Exclude<Allocation, { kind: 'release' }>): readonly Ip[] {
  if (allocation.kind === 'refused') return [];
  return allocation.kind === 'settled' ? allocation.addresses : allocation.current;
}

function hasInStatus({ ingress }: Service, ip: Ip): boolean {
  return ingress.some((entry) => entry.ip === ip || (entry.ip !== undefined && parseIp(entry.ip) === ip));
}

function areSameIps(left: readonly Ip[], right: readonly Ip[]): boolean {
  return left.length === right.length && left.every((ip, index) => ip === right[index]);
}
