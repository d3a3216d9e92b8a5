import type { PoolConfig } from '../config/types.ts';
import { isReleased, type Service, type ServiceKey } from '../kube/types.ts';
import { namespaceOf } from '../lib/fair-share.ts';
import { type Ip, parseIp } from '../lib/ip.ts';
import { runAllSteps, type Steps } from '../lib/steps.ts';
import { type Instant, instant } from '../lib/time.ts';
import {
  compilePools,
  isDhcp,
  isInPool,
  locate,
  type PoolPlace,
  type Pools,
  withheldReason,
} from './pools.ts';
import { requestedPools } from './requests.ts';
import type { Allocation, Grant, RegisterLookup } from './types.ts';

/**
 * Remembers the last VIPs of each Service. `allocate()` needs them for `keep_released`, and when a status has no VIP:
 *
 * - Another controller emptied or overwrote the status. The Service has the same UID, so it still owns the VIPs.
 * - The Service was recreated or restored from a backup. It gets its VIPs back if they are free.
 *
 * Each VIP is recorded only for the last Service that had it, or for all Services that share it.
 */

/** Beyond this limit, the namespace with the most entries loses the entry whose VIPs changed longest ago. */
export const FORMER_LIMIT = 10_000;
const TAKEN_AT_ONCE = 1_000;

export type Former = {
  readonly service: ServiceKey;
  /** The UID of the Service while it owns the VIPs. Undefined after it was deleted or released them. */
  readonly uid: string | undefined;
  readonly addresses: readonly Ip[];
  /** The pools that the Service requested when it got the VIPs, separated by commas. Undefined if unknown. */
  readonly pools?: string | undefined;
  /** When the Service released the VIPs. Undefined while it owns them, or if unknown. */
  readonly releasedAt?: Instant | undefined;
  /** The Service's granted ports and sharing key when this process last saw it with the VIPs. Not saved to disk. */
  readonly grant?: Grant | undefined;
};

/** The last Services that had an address, and the time since the last of them released it. */
export type Release = { readonly services: readonly ServiceKey[]; readonly agoMs: number };

export type FormerLookup = Pick<FormerAddresses, 'of'> & Partial<Pick<FormerAddresses, 'addressesIn'>>;

type Entry = Former & {
  /** The allocation from which this entry was learned. It stays the same object while the Service is unchanged. */
  readonly allocation: Allocation | undefined;
};

export class FormerAddresses {
  /** Oldest first. */
  readonly #entries = new Map<ServiceKey, Entry>();
  /** The keys of `#entries` by namespace, oldest first. */
  readonly #byNamespace = new Map<string, Set<ServiceKey>>();
  readonly #holders = new Map<Ip, readonly ServiceKey[]>();
  /** The allocations that were passed to the last `learn()`. */
  #seen: readonly Allocation[] = [];
  #generation = 0;
  #now = instant(0);
  /** True until `learn()` is called. */
  #isFirst = true;

  /** `saved` is the result of `all()` before the last restart. */
  constructor(remembered: readonly Former[] = []) {
    for (const former of remembered.slice(-FORMER_LIMIT)) this.#put({ ...former, allocation: undefined });
    this.#generation = 0;
  }

  /** Changes whenever the result of `all()` changes. */
  get generation(): number {
    return this.#generation;
  }

  of(service: ServiceKey): Former | undefined {
    return this.#entries.get(service);
  }

  /** Returns the current or last VIPs of all Services in the namespace. */
  addressesIn(namespace: string): readonly Ip[] {
    const keys = [...(this.#byNamespace.get(namespace) ?? [])];
    return keys.flatMap((key) => this.#entries.get(key)?.addresses ?? []);
  }

  /** Whether the Service owns the VIP, even if its status lacks it now. */
  isOwn({ key, uid }: Service, ip: Ip): boolean {
    const entry = this.#entries.get(key);
    return entry?.uid === uid && entry.addresses.includes(ip);
  }

  /** Forgets an IP that was recorded for the Service, but that another controller assigned. */
  disown(service: ServiceKey, ip: Ip): void {
    this.#lose(service, [ip]);
  }

  /** Whether the Service requests other pools than when it got its VIPs. False if unknown. */
  wantsOtherPool(service: Service): boolean {
    const entry = this.#entries.get(service.key);
    return entry?.uid === service.uid && entry.pools !== undefined && entry.pools !== poolsOf(service);
  }

  /** Undefined if the VIP was not released at a known time. A Service deleted since the last `learn()` counts as releasing it now. */
  releaseOf(ip: Ip, now: Instant, exists: (uid: string) => boolean): Release | undefined {
    const entries = (this.#holders.get(ip) ?? []).flatMap((key) => this.#entries.get(key) ?? []);
    const times = entries.flatMap(({ uid, releasedAt }) => {
      return uid !== undefined && !exists(uid) ? now : (releasedAt ?? []);
    });
    if (times.length === 0) return undefined;
    return { services: entries.map(({ service }) => service), agoMs: now - Math.max(...times) };
  }

  /** Returns all entries, oldest first. */
  all(): Iterable<Former> {
    return this.#entries.values();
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

  /** `learn()` as a generator. If it is abandoned, the next call learns the rest. */
  *learnInSteps(
    allocations: readonly Allocation[],
    services: ReadonlyMap<ServiceKey, Service>,
    now: Instant = instant(0),
  ): Steps<void> {
    this.#now = now;
    if (this.#isFirst) this.#endMissing(services);
    this.#isFirst = false;
    const seen = this.#seen;
    const passed: Allocation[] = [];
    const taken = new Set<Allocation>();
    let next = 0;
    for (const allocation of allocations) {
      const old = seen[next];
      if (allocation === old) {
        next += 1;
      } else if (old !== undefined && allocation === seen[next + 1]) {
        passed.push(old);
        next += 2;
      } else {
        this.#take(allocation, services);
        taken.add(allocation);
        if (taken.size % TAKEN_AT_ONCE === 0) yield;
      }
    }
    this.#seen = allocations;
    for (const old of [...passed, ...seen.slice(next)]) if (!taken.has(old)) this.#end(old);
  }

  /** Releases the VIPs of Services that were deleted while lbd was stopped. */
  #endMissing(services: ReadonlyMap<ServiceKey, Service>): void {
    for (const { service, uid } of this.#entries.values()) {
      const known = services.get(service);
      const hasGone = known?.uid !== uid || (known !== undefined && isReleased(known));
      if (uid !== undefined && hasGone) this.#release(service);
    }
  }

  #take(allocation: Allocation, services: ReadonlyMap<ServiceKey, Service>): void {
    const last = this.#entries.get(allocation.service);
    // Return early for refused Services that never had a VIP, of which there may be thousands.
    if (last?.allocation === allocation || (last === undefined && allocation.kind === 'refused')) return;
    if (allocation.kind === 'release') return this.#end(last?.allocation);
    const service = services.get(allocation.service);
    if (service === undefined) return;
    if (last?.uid !== undefined && last.uid !== service.uid) this.#release(last.service);
    if (allocation.kind === 'refused') this.#lose(service.key, allocation.stale);
    const known = this.#entries.get(allocation.service);
    const addresses = rightfulOf(allocation).filter((ip) => hasInStatus(service, ip));
    const { uid, key } = service;
    const isSettled = allocation.kind === 'settled' && allocation.isElsewhere !== true;
    const pools = isSettled ? poolsOf(service) : (known?.pools ?? poolsOf(service));
    const grant = allocation.kind === 'settled' ? allocation.grant : known?.grant;
    if (addresses.length === 0 || (known?.uid === uid && isSame(known.addresses, addresses))) {
      if (known === undefined) return;
      if (known.uid === uid && known.pools !== pools) this.#generation += 1;
      this.#entries.set(key, { ...known, allocation, ...(known.uid === uid ? { pools, grant } : {}) });
      return;
    }
    for (const ip of addresses) {
      for (const other of this.#holders.get(ip) ?? []) {
        const sharer = services.get(other);
        if (other !== key && (sharer === undefined || !hasInStatus(sharer, ip))) this.#remove(other, ip);
      }
    }
    this.#put({ service: key, uid, addresses, allocation, pools, grant });
  }

  /** Handles an allocation that has disappeared. Unless a newer one replaced it, the Service releases its VIPs. */
  #end(old: Allocation | undefined): void {
    const known = old === undefined ? undefined : this.#entries.get(old.service);
    if (known === undefined || known.allocation !== old) return;
    if (known.uid === undefined) this.#entries.set(known.service, { ...known, allocation: undefined });
    else this.#release(known.service);
  }

  #release(service: ServiceKey): void {
    const known = this.#entries.get(service);
    if (known === undefined) return;
    this.#entries.set(service, { ...known, uid: undefined, allocation: undefined, releasedAt: this.#now });
    this.#generation += 1;
  }

  /** Forgets VIPs that the Service lost to other Services or controllers. */
  #lose(service: ServiceKey, addresses: readonly string[]): void {
    const lost = this.#entries.get(service)?.addresses.filter((ip) => addresses.includes(ip)) ?? [];
    for (const ip of lost) this.#remove(service, ip);
    this.#generation += lost.length;
  }

  #put(entry: Entry): void {
    this.#forget(entry.service);
    this.#entries.set(entry.service, entry);
    const namespace = namespaceOf(entry.service);
    this.#byNamespace.set(namespace, (this.#byNamespace.get(namespace) ?? new Set()).add(entry.service));
    for (const ip of entry.addresses)
      this.#holders.set(ip, [...(this.#holders.get(ip) ?? []), entry.service]);
    this.#generation += 1;
    if (this.#entries.size <= FORMER_LIMIT) return;
    const [oldest] = this.#byNamespace.values().reduce((most, keys) => (keys.size > most.size ? keys : most));
    if (oldest !== undefined) this.#forget(oldest);
  }

  #remove(service: ServiceKey, ip: Ip): void {
    const entry = this.#entries.get(service);
    if (entry === undefined) return;
    this.#leave(service, ip);
    const addresses = entry.addresses.filter((each) => each !== ip);
    if (addresses.length === 0) this.#forget(service);
    else this.#entries.set(service, { ...entry, addresses });
  }

  #forget(service: ServiceKey): void {
    for (const ip of this.#entries.get(service)?.addresses ?? []) this.#leave(service, ip);
    this.#entries.delete(service);
    const namespace = namespaceOf(service);
    const keys = this.#byNamespace.get(namespace);
    keys?.delete(service);
    if (keys?.size === 0) this.#byNamespace.delete(namespace);
  }

  #leave(service: ServiceKey, ip: Ip): void {
    const others = this.#holders.get(ip)?.filter((each) => each !== service) ?? [];
    if (others.length === 0) this.#holders.delete(ip);
    else this.#holders.set(ip, others);
  }
}

/** Returns why the pool would not assign this free address to a new Service, or undefined if it would. */
export function obstacleInPool(
  config: readonly PoolConfig[],
  ip: Ip,
  releaseOf: (ip: Ip) => Release | undefined,
  register?: RegisterLookup,
  former?: FormerLookup,
): string | undefined {
  const pools = compilePools(config);
  const place = locate(pools, ip);
  if (!isInPool(place)) return undefined;
  if (isDhcp(place.range.pool)) return 'only a DHCP server assigns the addresses of its pool';
  const kept = new KeptAddresses(releaseOf, register, { pools, former });
  return withheldReason(place, undefined) ?? kept.recorded(place, undefined) ?? kept.reason(place, undefined);
}

type Remembered = { readonly pools: Pools; readonly former: FormerLookup | undefined };

/** Free addresses that only certain Services may get: those within `keep_released`, and those recorded in external IPAM. */
export class KeptAddresses {
  readonly #releaseOf: (ip: Ip) => Release | undefined;
  readonly #register: RegisterLookup | undefined;
  readonly #remembered: Remembered;
  /** Caches `#keptFor()` by pool, family and namespace. */
  readonly #withinQuota = new Map<string, ReadonlySet<Ip>>();
  #endsInMs = Number.POSITIVE_INFINITY;

  constructor(
    releaseOf: (ip: Ip) => Release | undefined,
    register: RegisterLookup | undefined,
    remembered: Remembered,
  ) {
    this.#remembered = remembered;
    this.#releaseOf = releaseOf;
    this.#register = register;
  }

  /** Returns why the pool's external IPAM forbids the address for `service`, if it does. Without `service`: for any new Service. */
  recorded({ ip, range: { pool } }: PoolPlace, service: ServiceKey | undefined): string | undefined {
    return pool.rules?.register === undefined ? undefined : this.#register?.objection(ip, service);
  }

  /** Whether the pool's external IPAM forbids the address for any new Service. */
  isRecorded({ ip, range: { pool } }: PoolPlace): boolean {
    return pool.rules?.register !== undefined && this.#register?.isTaken(ip) === true;
  }

  /** Returns the addresses that are recorded for the Service in external IPAM, or leased to it by DHCP. */
  recordedFor(service: ServiceKey): readonly Ip[] {
    return this.#register?.recordedFor(service) ?? [];
  }

  /** Time until `keep_released` expires for the first address that a search skipped. Infinity if none was skipped. */
  get endsInMs(): number {
    return this.#endsInMs;
  }

  /** Returns why `keep_released` withholds the address from `service`, if it does. Without `service`: from any new Service. */
  reason(place: PoolPlace, service: ServiceKey | undefined): string | undefined {
    const { ip } = place;
    const { pool } = place.range;
    const keepMs = pool.rules?.keepReleasedMs;
    const release = keepMs === undefined ? undefined : this.#releaseOf(ip);
    if (keepMs === undefined || release === undefined || release.agoMs >= keepMs) return undefined;
    if (service !== undefined && release.services.includes(service)) return undefined;
    if (release.services.every((key) => this.#keptFor(namespaceOf(key), place)?.has(ip) === false))
      return undefined;
    this.#endsInMs = Math.min(this.#endsInMs, keepMs - release.agoMs);
    return `pool "${pool.name}" keeps it for ${release.services.join(' and ')}, which had it before (keep_released)`;
  }

  /**
   * Returns the namespace's most recently released addresses in the pool and family of `vip`, at most `max_per_namespace`, so that it
   * cannot exhaust the pool by creating and deleting Services. Undefined if there is no limit.
   */
  #keptFor(namespace: string, { range: { pool, family } }: PoolPlace): ReadonlySet<Ip> | undefined {
    const { pools, former } = this.#remembered;
    const most = pool.rules?.maxPerNamespace;
    if (most === undefined || former?.addressesIn === undefined) return undefined;
    const key = `${pool.index} ${family} ${namespace}`;
    const known = this.#withinQuota.get(key);
    if (known !== undefined) return known;
    const released = [...new Set(former.addressesIn(namespace))].reverse().flatMap((ip) => {
      const { range } = locate(pools, ip);
      const release = range?.pool === pool && range.family === family ? this.#releaseOf(ip) : undefined;
      return release === undefined ? [] : [{ ip, agoMs: release.agoMs }];
    });
    released.sort((left, right) => left.agoMs - right.agoMs);
    const kept = new Set(released.slice(0, most).map(({ ip }) => ip));
    this.#withinQuota.set(key, kept);
    return kept;
  }
}

/** Returns the VIPs that the Service owns now, without those that it is about to get. */
function rightfulOf(allocation: Exclude<Allocation, { kind: 'release' }>): readonly Ip[] {
  if (allocation.kind === 'refused') return [];
  return allocation.kind === 'settled' ? allocation.addresses : allocation.current;
}

/** Reads only `lbd.io/pool`, because other projects' annotations never replace a VIP. */
function poolsOf(service: Service): string {
  return requestedPools(service)?.names.join() ?? '';
}

function hasInStatus({ ingress }: Service, ip: Ip): boolean {
  return ingress.some((entry) => entry.ip === ip || (entry.ip !== undefined && parseIp(entry.ip) === ip));
}

function isSame(left: readonly Ip[], right: readonly Ip[]): boolean {
  return left.length === right.length && left.every((ip, index) => ip === right[index]);
}
