import type { Service } from '../kube/types.ts';
import { assert } from '../lib/assert.ts';
import { ignoringAnnotation } from '../lib/compat.ts';
import type { Family, Ip } from '../lib/ip.ts';
import { byAge, type Claimant } from './claimant.ts';
import { byClaim, isInTheWay } from './conflicts.ts';
import type { FormerLookup } from './former-addresses.ts';
import { Holders } from './holders.ts';
import {
  comparePlaces,
  isInPool,
  type Pool,
  type PoolPlace,
  type PoolPosition,
  type Pools,
  type Range,
  type Section,
} from './pools.ts';
import { ShareableAddresses, SharedAddress } from './sharing.ts';
import type { HostAddressLookup, Refusal } from './types.ts';

/**
 * Records which Service has which VIP during one run of `allocate()`. First each Service claims the VIPs in its status, then
 * `resolve()` decides conflicts, then new VIPs are assigned. A run frees no address: a VIP that is removed from a status becomes free
 * in a later run, after the API server has confirmed the removal.
 */
export class Ledger {
  readonly pools: Pools;
  /** The first or only Service on each VIP. An unmanaged Service appears only if no managed Service has the VIP. */
  readonly #holders: Holders;
  /** All claimants of each VIP that has several. After `resolve()`, only the Services that share it. */
  readonly #contested = new Map<Ip, Claimant[]>();
  readonly #strangers = new Map<Ip, Claimant>();
  /** Ports that unmanaged Services use on a host's IP, keyed by `portKey()`. The IP's other ports stay free. */
  readonly #strangePorts = new Map<string, Claimant>();
  /** The Services with `hasOutdatedGrant`, by VIP. */
  readonly #outdated = new Map<Ip, Claimant[]>();
  readonly #shared = new Map<Ip, SharedAddress>();
  /** VIPs with a sharing key, by `groupOf()`. They wait in `unindexed` until a Service needs the `shareable` index, which is rare. */
  readonly #byKey = new Map<string, { readonly offered: PoolPlace[]; shareable?: ShareableAddresses }>();
  /** Addresses that were chosen in this run and have not been probed yet. */
  readonly #unprobed = new Set<Ip>();
  /** Addresses that `promise()` set aside, with the Services that will get them. */
  readonly #promised = new Map<Ip, Set<Claimant>>();
  /** For each pool and family, the number of VIPs in use, and how many of them the pool's rules would otherwise withhold. */
  readonly #used: Readonly<Record<Family, { all: number; withheld: number }>>[];
  /** The number of VIPs in use, by `Range.index`. */
  readonly #inRange: number[];
  readonly #disputes: Disputes = new Map();
  readonly #hostOf: (ip: Ip) => string | undefined;
  readonly #foundTaken: FoundTaken;
  readonly #isOfHost: HostAddressLookup['isGiven'];

  /** `hostOf` and `lateConflictOf` are those of `AllocationInput`. `isHostVip` says whether a Service may use a host's IP. */
  constructor(
    pools: Pools,
    hostOf: (ip: Ip) => string | undefined,
    foundTaken: FoundTaken = () => undefined,
    isOfHost: HostAddressLookup['isGiven'] = () => false,
  ) {
    this.pools = pools;
    this.#hostOf = hostOf;
    this.#foundTaken = foundTaken;
    this.#isOfHost = isOfHost;
    this.#holders = new Holders(pools);
    this.#used = pools.list.map(() => ({ v4: { all: 0, withheld: 0 }, v6: { all: 0, withheld: 0 } }));
    this.#inRange = pools.ranges.map(() => 0);
  }

  /** Claims the VIPs in the status of a managed Service. */
  claim(claimant: Claimant): void {
    if (claimant.hasOutdatedGrant) this.#noteOutdated(claimant);
    for (const place of claimant.current) {
      const other = this.#hasOther(place.ip, claimant);
      const first = this.#holders.get(place);
      if (other !== undefined) disputeOf(this.#disputes, claimant).lost.set(place.ip, other);
      else if (first === undefined) this.#hold(place, claimant);
      else this.#contend(place.ip, first, claimant);
    }
  }

  #noteOutdated(claimant: Claimant): void {
    for (const { ip } of claimant.current) {
      const known = this.#outdated.get(ip);
      if (known === undefined) this.#outdated.set(ip, [claimant]);
      else known.push(claimant);
    }
  }

  /** Returns the holder whose outdated grant must be rewritten before `joining` can share the VIP, if any. */
  awaited(ip: Ip, joining: Claimant): Claimant | undefined {
    return this.#outdated
      .get(ip)
      ?.find((holder) => isInTheWay(holder, joining, this.#isOfHost(joining.service, ip)));
  }

  /** Refuses an address that belongs to a host, or that another machine turned out to use. */
  #hasOther(ip: Ip, { service }: Claimant): Refusal | undefined {
    const host = this.#hostOf(ip);
    if (host !== undefined && !this.#isOfHost(service, ip)) return { code: 'address-of-host', reason: host };
    const reason = this.#foundTaken(service, ip);
    return reason === undefined ? undefined : { code: 'address-taken', reason };
  }

  /** Claims the IPs in the status of an unmanaged Service, so that no other Service gets them. */
  claimStranger(claimant: Claimant): void {
    if (claimant.hasOutdatedGrant) this.#noteOutdated(claimant);
    for (const { ip } of claimant.current) {
      if (this.#isOfHost(claimant.service, ip)) {
        for (const port of claimant.ports) this.#strangePorts.set(portAt(ip, port), claimant);
        continue;
      }
      const known = this.#strangers.get(ip);
      if (known === undefined || byAge(claimant, known) < 0) this.#strangers.set(ip, claimant);
    }
  }

  /**
   * Decides conflicting claims: if Services cannot share a VIP, the one that changed loses it. An unmanaged Service never takes a VIP
   * from a managed one (safety rule 6), but the conflict is reported.
   */
  resolve(former: FormerLookup): Disputes {
    const disputes = this.#disputes;
    for (const [ip, claimants] of this.#contested) {
      let winners = this.#compatible(ip, claimants.sort(byAge));
      if (winners.size < claimants.length) winners = this.#compatible(ip, byClaim(ip, claimants, former));
      const first = assertedFirst([...winners]);
      const place = placeOf(first, ip);
      if (groupOf(place, this.#holders.get(place)) !== groupOf(place, first)) this.#offer(place, first);
      this.#holders.set(place, first);
      this.#contested.set(ip, [...winners]);
      for (const claimant of claimants) {
        if (winners.has(claimant)) continue;
        const { reason } = this.#sharingObjection(ip, first, claimant) ?? {};
        assert(reason !== undefined, `${claimant.service.key} cannot share ${ip}`);
        disputeOf(disputes, claimant).lost.set(ip, { code: 'address-taken', reason });
      }
    }
    for (const claimant of this.#strangePorts.size === 0 ? [] : this.#owners())
      for (const { ip } of claimant.current) {
        const stranger = this.#strangerOnPort(ip, claimant);
        if (stranger !== undefined) disputeOf(disputes, claimant).strangers.set(ip, stranger);
      }
    for (const [ip, stranger] of this.#strangers) {
      const place = placeOf(stranger, ip);
      const holder = this.#holders.get(place);
      if (holder === undefined) {
        this.#holders.set(place, stranger);
        this.#count(place);
        continue;
      }
      for (const each of this.#contested.get(ip) ?? [holder]) {
        disputeOf(disputes, each).strangers.set(ip, stranger);
      }
    }
    return disputes;
  }

  /** Sets an address aside for a Service that will get it later. Returns false if another Service has it. Call after `resolve()`. */
  promise(place: PoolPlace, claimant: Claimant): boolean {
    const promised = this.#promised.get(place.ip);
    if (promised === undefined && this.has(place)) return false;
    if (this.objection(place, claimant) !== undefined) return false;
    this.take(place, claimant, false);
    this.#promised.set(place.ip, (promised ?? new Set<Claimant>()).add(claimant));
    return true;
  }

  isPromised(ip: Ip): boolean {
    return this.#promised.has(ip);
  }

  /** Whether any Service has the address. */
  has(place: PoolPosition): boolean {
    return this.#holders.get(place) !== undefined;
  }

  holders(place: PoolPosition): readonly Claimant[] {
    const holder = this.#holders.get(place);
    return this.#contested.get(place.ip) ?? (holder === undefined ? [] : [holder]);
  }

  /** Yields the pool's VIPs that were in a status before this run and are still in use. */
  *currentIn(pool: Pool): Iterable<PoolPlace> {
    for (const { current } of this.#holders.claimants())
      for (const place of current)
        if (isInPool(place) && place.range.pool === pool && this.has(place)) yield place;
  }

  /** Returns why `claimant` cannot have the address: a host has it, or a Service with which it cannot share. */
  objection(place: PoolPosition, claimant: Claimant): Refusal | undefined {
    const { ip } = place;
    const other = this.#hasOther(ip, claimant);
    if (other !== undefined) return other;
    const stranger = this.#strangers.get(ip) ?? this.#strangerOnPort(ip, claimant);
    if (stranger !== undefined) return { code: 'address-taken', reason: describeStranger(ip, stranger) };
    const holder = this.#holders.get(place);
    if (holder === undefined || this.#promised.get(ip)?.has(claimant)) return undefined;
    return this.#sharingObjection(ip, holder, claimant);
  }

  #strangerOnPort(ip: Ip, { ports }: Claimant): Claimant | undefined {
    if (this.#strangePorts.size === 0) return undefined;
    const port = ports.find((each) => this.#strangePorts.has(portAt(ip, each)));
    return port === undefined ? undefined : this.#strangePorts.get(portAt(ip, port));
  }

  #owners(): ReadonlySet<Claimant> {
    return new Set([...this.#holders.claimants(), ...[...this.#contested.values()].flat()]);
  }

  #sharingObjection(ip: Ip, holder: Claimant, claimant: Claimant): Refusal | undefined {
    const shared = this.#sharedOf(ip, holder);
    if (!shared.mayJoin(claimant)) {
      const reason = `${ip} is in use by ${holder.service.key}${keyHint(holder, claimant)}`;
      return { code: 'address-taken', reason };
    }
    const clash = shared.clash(claimant);
    if (clash === undefined) return undefined;
    const how = claimant.sharingKey === undefined ? '' : ` under key ${describeKey(claimant.sharingKey)}`;
    const reason = `${ip} is shared${how}, but its port ${clash.port} is used by ${clash.holder.service.key}`;
    return { code: 'address-conflict', reason };
  }

  /** Assigns the address to `claimant`. The caller must have checked `refusalFor()`. */
  take(place: PoolPosition, claimant: Claimant, isUnprobed: boolean): void {
    const { ip } = place;
    const first = this.#holders.get(place);
    if (first === undefined) {
      this.#hold(place, claimant);
    } else if (!this.#promised.get(ip)?.has(claimant)) {
      const shared = this.#sharedOf(ip, first);
      this.#contend(ip, first, claimant);
      shared.add(claimant);
      const group = groupOf(place, claimant);
      if (group !== undefined) this.#byKey.get(group)?.shareable?.joined(ip, claimant);
    }
    if (isUnprobed) this.#unprobed.add(ip);
  }

  isUnprobed(ip: Ip): boolean {
    return this.#unprobed.has(ip);
  }

  /** Returns the VIPs with the claimant's sharing key on which all its ports are free, lowest first. */
  shareable(claimant: Claimant): readonly PoolPlace[] {
    const { sharingKey, service } = claimant;
    if (sharingKey === undefined) return [];
    const groups = [groupName('', sharingKey), groupName(service.namespace, sharingKey)];
    return groups.flatMap((group) => this.#shareableIn(group, claimant)).sort(comparePlaces);
  }

  #shareableIn(group: string, claimant: Claimant): readonly PoolPlace[] {
    const known = this.#byKey.get(group);
    if (known === undefined) return [];
    known.shareable ??= new ShareableAddresses();
    for (const place of known.offered) known.shareable.offer(place, this.#sharedAt);
    known.offered.length = 0;
    return known.shareable.freeFor(claimant);
  }

  /** Returns the first offset at or after `from` that may be free. Confirm it with `has()`. */
  nextFree(range: Range, from: number): number {
    return this.#holders.nextFree(range, from);
  }

  count(pool: Pool, family: Family): AddressCount {
    const { all: used = 0, withheld = 0 } = this.#used[pool.index]?.[family] ?? {};
    return { used, withheld: pool.withheld[family] - BigInt(withheld) };
  }

  /** Returns the fraction of the section that is in use, from 0 to 1. */
  usedPart(section: Section): number {
    const used = section.reduce((sum, { index }) => sum + (this.#inRange[index] ?? 0), 0);
    return used / section.reduce((sum, { count }) => sum + count, 0);
  }

  /** How many addresses of the pool are in use. */
  allocated(pool: Pool): number {
    return this.count(pool, 'v4').used + this.count(pool, 'v6').used;
  }

  /** How many free addresses the pool's rules withhold. */
  withheld(pool: Pool): bigint {
    return this.count(pool, 'v4').withheld + this.count(pool, 'v6').withheld;
  }

  #hold(place: PoolPosition, claimant: Claimant): void {
    this.#holders.set(place, claimant);
    this.#count(place);
    if (claimant.sharingKey !== undefined) this.#offer(place, claimant);
  }

  #offer(place: PoolPosition, holder: Claimant): void {
    const key = groupOf(place, holder);
    if (key === undefined || !isInPool(place)) return;
    const known = this.#byKey.get(key);
    if (known === undefined) this.#byKey.set(key, { offered: [place] });
    else known.offered.push(place);
  }

  #count(place: PoolPosition): void {
    if (!isInPool(place)) return;
    const { index, pool, family } = place.range;
    this.#inRange[index] = (this.#inRange[index] ?? 0) + 1;
    const used = this.#used[pool.index]?.[family];
    if (used === undefined) return;
    used.all += 1;
    if (place.isWithheld) used.withheld += 1;
  }

  #contend(ip: Ip, first: Claimant, claimant: Claimant): void {
    const others = this.#contested.get(ip);
    if (others === undefined) this.#contested.set(ip, [first, claimant]);
    else others.push(claimant);
  }

  /** Returns the first claimant, and each later one that can share the VIP with those already accepted. */
  #compatible(ip: Ip, claimants: readonly Claimant[]): ReadonlySet<Claimant> {
    const first = assertedFirst(claimants);
    const winners = new Set([first]);
    const shared = new SharedAddress(ip, first, this.#isOfHost(first.service, ip));
    for (const claimant of claimants) {
      if (!shared.mayJoin(claimant) || shared.clash(claimant) !== undefined) continue;
      winners.add(claimant);
      shared.add(claimant);
    }
    this.#shared.set(ip, shared);
    return winners;
  }

  readonly #sharedAt = (place: PoolPlace): SharedAddress => {
    const holder = this.#holders.get(place);
    assert(holder !== undefined, `a Service has ${place.ip}`);
    return this.#sharedOf(place.ip, holder);
  };

  #sharedOf(ip: Ip, holder: Claimant): SharedAddress {
    const known = this.#shared.get(ip);
    if (known !== undefined) return known;
    const shared = new SharedAddress(ip, holder, this.#isOfHost(holder.service, ip));
    this.#shared.set(ip, shared);
    return shared;
  }
}

type FoundTaken = (service: Service, ip: Ip) => string | undefined;

export type ReadonlyLedger = Pick<Ledger, 'pools' | 'has' | 'holders' | 'count' | 'currentIn'>;

/** For one pool and family: the VIPs in use, and the free addresses that the pool's rules withhold. */
export type AddressCount = { readonly used: number; readonly withheld: bigint };

/** The outcome of VIP conflicts for each affected Service. */
export type Disputes = Map<Claimant, Dispute>;

export type Dispute = {
  /** IPs in the Service's status that belong to a host, another machine or another Service. */
  readonly lost: Map<Ip, Refusal>;
  /** VIPs of this Service that are also in the status of an unmanaged Service. */
  readonly strangers: Map<Ip, Claimant>;
};

function portAt(ip: Ip, port: string): string {
  return `${ip} ${port}`;
}

/**
 * Returns the key of the group of Services that may join `holder`'s VIP. It includes the namespace if the pool restricts sharing,
 * because a Service tries only the lowest VIPs of a group, and VIPs that it may not join must not fill that list.
 */
function groupOf({ range }: PoolPosition, holder: Claimant | undefined): string | undefined {
  const share = range?.pool.rules?.share;
  if (holder?.sharingKey === undefined) return undefined;
  return groupName(share === undefined ? '' : holder.service.namespace, holder.sharingKey);
}

function groupName(namespace: string, sharingKey: string): string {
  return `${namespace}/${sharingKey}`;
}

/** Reveals the holder's sharing key only within its namespace, because the key is enough to join the VIP. */
function keyHint(holder: Claimant, { sharingKey, service }: Claimant): string {
  if (sharingKey === undefined) return '';
  return holder.service.namespace === service.namespace
    ? `, whose sharing key is ${describeKey(holder.sharingKey)}`
    : ', which does not have this sharing key';
}

function disputeOf(disputes: Disputes, claimant: Claimant): Dispute {
  const known = disputes.get(claimant);
  if (known !== undefined) return known;
  const dispute: Dispute = { lost: new Map(), strangers: new Map() };
  disputes.set(claimant, dispute);
  return dispute;
}

function assertedFirst(claimants: readonly Claimant[]): Claimant {
  const first = claimants[0];
  assert(first !== undefined, 'a contested address has claimants');
  return first;
}

function placeOf(claimant: Claimant, ip: Ip): PoolPosition {
  const place = claimant.current.find((each) => each.ip === ip);
  assert(place !== undefined, `${claimant.service.key} claims ${ip}`);
  return place;
}

/** Explains that an IP is in the status of an unmanaged Service, and why lbd does not manage it. */
export function describeStranger(ip: Ip, stranger: Claimant): string {
  const { key, type, loadBalancerClass } = stranger.service;
  const ignoring = ignoringAnnotation(stranger.service, stranger.served);
  const who =
    type !== 'LoadBalancer'
      ? 'which is no longer of type LoadBalancer and has not released it yet'
      : ignoring !== undefined
        ? `which ${ignoring} leaves to another load balancer`
        : loadBalancerClass === undefined
          ? 'which has no load balancer class and belongs to another controller'
          : `which belongs to the load balancer class ${JSON.stringify(loadBalancerClass)}`;
  return `${ip} is in the status of ${key}, ${who}`;
}

function describeKey(key: string | undefined): string {
  return key === undefined ? 'not set' : JSON.stringify(key);
}
