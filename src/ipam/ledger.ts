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
 * Which Service has which address during one run of `allocate()`. First every Service claims the addresses in its status,
 * then `resolve()` settles conflicting claims, then new addresses are taken. No address is freed within a run: one that is
 * removed from a status is free in the next run, after the API server has confirmed the removal.
 */
export class Ledger {
  readonly pools: Pools;
  /** The only or first Service with the address; a stranger only where no Service of ours has it. */
  readonly #holders: Holders;
  /** For addresses with several claims, all claimants; after `resolve()`, the Services that share the address. */
  readonly #contested = new Map<Ip, Claimant[]>();
  readonly #strangers = new Map<Ip, Claimant>();
  /** By `portAt()`: the ports of strangers on the address of a host. The other ports there stay free. */
  readonly #strangePorts = new Map<string, Claimant>();
  /** The Services with `hasOutdatedGrant`, by their addresses. */
  readonly #outdated = new Map<Ip, Claimant[]>();
  readonly #shared = new Map<Ip, SharedAddress>();
  /** By `groupOf()`. Few runs need `shareable`, so it gets the addresses in `offered` when a Service asks for them. */
  readonly #byKey = new Map<string, { readonly offered: PoolPlace[]; shareable?: ShareableAddresses }>();
  /** Addresses chosen in this run that have not been probed yet. */
  readonly #unprobed = new Set<Ip>();
  /** See `promise()`. */
  readonly #promised = new Map<Ip, Set<Claimant>>();
  /** For each pool, how many of its addresses are in use, and how many of these it keeps back from other Services. */
  readonly #used: Readonly<Record<Family, { all: number; withheld: number }>>[];
  /** For each range, how many are in use. */
  readonly #inRange: number[];
  readonly #disputes: Disputes = new Map();
  readonly #hostOf: (ip: Ip) => string | undefined;
  readonly #foundTaken: FoundTaken;
  readonly #isOfHost: HostAddressLookup['isGiven'];

  /**
   * `hostOf` tells which host an address belongs to; undefined when it is no host's. `foundTaken`: see `AllocationInput`.
   * `isOfHost`: the Service may have the address all the same.
   */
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

  /** Claims the addresses in the status of a Service that lbd handles. */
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

  /** The Service whose change must be recorded before `joining` gets the address; undefined when there is none. */
  awaited(ip: Ip, joining: Claimant): Claimant | undefined {
    return this.#outdated
      .get(ip)
      ?.find((holder) => isInTheWay(holder, joining, this.#isOfHost(joining.service, ip)));
  }

  /** A host or another machine has the address, so that no Service can have it. */
  #hasOther(ip: Ip, { service }: Claimant): Refusal | undefined {
    const host = this.#hostOf(ip);
    if (host !== undefined && !this.#isOfHost(service, ip)) return { code: 'address-of-host', reason: host };
    const reason = this.#foundTaken(service, ip);
    return reason === undefined ? undefined : { code: 'address-taken', reason };
  }

  /** Claims the addresses in the status of a Service that lbd does not handle, so that no other Service gets them. */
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
   * Settles conflicting claims: of Services that cannot share an address, the one that changed loses it. A Service that lbd
   * does not handle never takes an address from one that lbd does (safety rule 6), but the conflict is reported.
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

  /**
   * Holds an address that is in no status yet for a Service that will get it, so that only Services that may share it get it as well.
   * Returns false when another Service has it already. Call this after `resolve()`.
   */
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

  /** Whether a Service has the address. */
  has(place: PoolPosition): boolean {
    return this.#holders.get(place) !== undefined;
  }

  /** All Services that have the address. */
  holders(place: PoolPosition): readonly Claimant[] {
    const holder = this.#holders.get(place);
    return this.#contested.get(place.ip) ?? (holder === undefined ? [] : [holder]);
  }

  /** The addresses of the pool that Services had in their status before this run and still have. */
  *currentIn(pool: Pool): Iterable<PoolPlace> {
    for (const { current } of this.#holders.claimants())
      for (const place of current)
        if (isInPool(place) && place.range.pool === pool && this.has(place)) yield place;
  }

  /** Why `claimant` cannot have the address: a host or another Service has it. Undefined when it can. */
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

  /** Gives the address to `claimant`. The caller has checked that `objection()` returns undefined. */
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

  /** Whether `ip` was chosen in this run and has not been probed yet. */
  isUnprobed(ip: Ip): boolean {
    return this.#unprobed.has(ip);
  }

  /** The lowest addresses of Services with the same sharing key that have none of its ports, lowest first. */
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

  /** The first offset from `from` up that may be free; `has()` tells whether it is. */
  nextFree(range: Range, from: number): number {
    return this.#holders.nextFree(range, from);
  }

  /** How many addresses of the pool and family are in use, and how many free ones its rules keep back. */
  count(pool: Pool, family: Family): AddressCount {
    const { all: used = 0, withheld = 0 } = this.#used[pool.index]?.[family] ?? {};
    return { used, withheld: pool.withheld[family] - BigInt(withheld) };
  }

  /** The part of the section that is in use, 0 to 1. */
  usedPart(section: Section): number {
    const used = section.reduce((sum, { index }) => sum + (this.#inRange[index] ?? 0), 0);
    return used / section.reduce((sum, { count }) => sum + count, 0);
  }

  /** How many addresses of the pool are in use. */
  allocated(pool: Pool): number {
    return this.count(pool, 'v4').used + this.count(pool, 'v6').used;
  }

  /** How many free addresses of the pool its rules keep back. */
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

  /** The first of the Services, and each one that can share the address with those before it. */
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

/** Of one pool and family: addresses that Services have, and free ones that the rules of the pool keep back. */
export type AddressCount = { readonly used: number; readonly withheld: bigint };

/** The results of conflicting claims, for each Service concerned. */
export type Disputes = Map<Claimant, Dispute>;

export type Dispute = {
  /** Addresses in the Service's status that belong to a host, to another machine or to another Service. */
  readonly lost: Map<Ip, Refusal>;
  /** Addresses of this Service that are also in the status of a Service that lbd does not handle. */
  readonly strangers: Map<Ip, Claimant>;
};

function portAt(ip: Ip, port: string): string {
  return `${ip} ${port}`;
}

/**
 * The Services that may join `holder` on its address by their sharing key. Only the lowest addresses of a group are tried, so those
 * that a Service may not join must not count for it.
 */
function groupOf({ range }: PoolPosition, holder: Claimant | undefined): string | undefined {
  const share = range?.pool.rules?.share;
  if (holder?.sharingKey === undefined) return undefined;
  return groupName(share === undefined ? '' : holder.service.namespace, holder.sharingKey);
}

function groupName(namespace: string, sharingKey: string): string {
  return `${namespace}/${sharingKey}`;
}

/** Whoever knows a key can join the VIP, so it is not shown in another namespace. */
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

/** `192.0.2.1 is in the status of …`, for a Service that lbd does not handle. */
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
