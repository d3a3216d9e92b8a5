import type { Move } from '../../../election/effects.ts';
import { segmentsOf } from '../../../election/member-segments.ts';
import type { Claim, Member, MemberName } from '../../../election/types.ts';
import type { IfIndex } from '../../../iface/types.ts';
import { type Ip, prefixContains } from '../../../lib/ip.ts';
import type { Instant } from '../../../lib/time.ts';
import type { CountedElement, Element } from './former-host-table.ts';
import { type Host, OWNERS_MAX, OwnerHistory, type Passing, passingOf } from './owner-history.ts';

/**
 * Decides, for each layer 2 VIP, which previous owners receive the packets that have no conntrack entry on this host. It covers the
 * VIPs of other hosts too, so that the rules exist before a VIP moves here.
 *
 * Pass in every change of members and claims. `takeChanges()` then returns the map elements to add and remove.
 */

export type Changes = { readonly removed: readonly Element[]; readonly added: readonly Element[] };

export type Sources = {
  readonly members: ReadonlyMap<MemberName, Member>;
  readonly claims: readonly Claim[];
};

/** The map elements of one VIP. `isHere`: this host owns the VIP. */
type Placed = Passing & { readonly ifIndex: IfIndex; readonly isHere: boolean };

/** Maximum number of VIPs per `takeChanges()` call, so that the event loop can run in between. */
const ADDRESSES_AT_ONCE = 250;

export class FormerHosts {
  readonly #self: MemberName;
  readonly #nicOf: (ip: Ip) => IfIndex | undefined;
  readonly #history = new OwnerHistory();
  /** The hosts to which this host forwards packets, each with the number of VIPs that use it. */
  readonly #inUse = new Map<Ip, number>();
  /** Hosts that do not answer probes. Packets are not forwarded to them, so their connections are reset. */
  #silent: ReadonlySet<Ip> = new Set();
  #members: Sources['members'] = new Map();
  readonly #claims = new Map<Ip, Claim>();
  #claimList: readonly Claim[] = [];
  /** Owners from moves and claims that are not yet in `#history`. */
  readonly #news = new Map<Ip, MemberName[]>();
  /** VIPs whose owner was not a known member in the VIP's subnet. At startup, claims may arrive before members. */
  readonly #ofUnknown = new Set<Ip>();
  /** VIPs that this host may have owned before lbd restarted. Undefined until the first claims arrive. */
  #maybeHad: ReadonlySet<Ip> | undefined = new Set();
  /** The elements that are programmed in the kernel, by VIP. */
  readonly #placed = new Map<Ip, Placed>();
  /** VIPs whose elements must be recomputed. */
  readonly #changed = new Set<Ip>();
  /** The last packet count read for each element. */
  #counts: ReadonlyMap<string, number> = new Map();

  /** `nicOf` returns the NIC on which this host has or would have the VIP, or undefined if the VIP's connections are not forwarded. */
  constructor(self: MemberName, nicOf: (ip: Ip) => IfIndex | undefined) {
    this.#self = self;
    this.#nicOf = nicOf;
  }

  /** Rebuilds the owner history from the elements that the previous lbd process left in the kernel. `isHeld`: this host has the VIP. */
  restore(elements: readonly Element[], isHeld: (ip: Ip) => boolean, now: Instant): void {
    const before = new Map<Ip, Ip>();
    for (const { map, ip, host } of elements) if (map === 'host-before') before.set(ip, host);
    for (const { map, ip, host } of elements) {
      if (map !== 'last-host') continue;
      const hosts: readonly (Host | undefined)[] = isHeld(ip)
        ? [host, 'here']
        : [before.get(ip), 'here', host];
      for (const each of hosts) if (each !== undefined) this.#history.owned(ip, each, now);
      this.#changed.add(ip);
    }
  }

  /** The hosts to probe: those that get forwarded packets, and those that would if they answered. */
  get watched(): ReadonlySet<Ip> {
    return this.#silent.union(this.#inUse);
  }

  /** Applies probe results. Returns true if `takeChanges()` has more to do. */
  probed(answers: (host: Ip) => boolean): boolean {
    const isKnown = (host: Ip) => Iterator.from(this.#history.addressesOf(new Set([host]))).some(() => true);
    const silent = new Set(this.watched.values().filter((host) => !answers(host) && isKnown(host)));
    this.#invalidate(silent.symmetricDifference(this.#silent));
    this.#silent = silent;
    return this.#changed.size > 0;
  }

  /** Records VIP moves. Claims are not enough: they show only the latest owner, and a VIP may move twice between updates. */
  moved(moves: readonly Pick<Move, 'ip' | 'from' | 'to'>[]): void {
    for (const { ip, from, to } of moves) this.#note(ip, from, to);
  }

  update({ members, claims }: Sources): void {
    this.#members = members;
    // The list keeps its identity until a claim changes.
    if (claims !== this.#claimList) this.#learnClaims(claims);
    for (const ip of this.#ofUnknown) {
      const owner = this.#claims.get(ip)?.owner;
      if (owner !== undefined && this.#hostOf(ip, owner) === undefined) continue;
      this.#ofUnknown.delete(ip);
      if (owner !== undefined) this.#note(ip, owner);
    }
  }

  /** Recomputes all VIPs. Call it when NICs change or previous owners may have expired. */
  invalidateAll(): void {
    for (const ip of this.#history.addresses()) this.#changed.add(ip);
  }

  /**
   * Returns the kernel changes for the next batch of VIPs, or undefined if none is left. They count as applied until
   * `forgetProgrammed()` is called.
   */
  takeChanges(now: Instant): Changes | undefined {
    if (this.#changed.size === 0) return undefined;
    const removed: Element[] = [];
    const added: Element[] = [];
    for (const ip of Iterator.from(this.#changed).take(ADDRESSES_AT_ONCE).toArray()) {
      this.#changed.delete(ip);
      const before = elementsOf(ip, this.#placed.get(ip));
      const wanted = elementsOf(ip, this.#place(ip, now));
      removed.push(...before.filter((element) => !wanted.some((other) => isSame(element, other))));
      added.push(...wanted.filter((element) => !before.some((other) => isSame(element, other))));
    }
    return { removed, added };
  }

  /** Call it when the kernel has lost or rejected the elements. */
  lost(): void {
    this.#placed.clear();
    this.#inUse.clear();
    this.#counts = new Map();
    this.invalidateAll();
  }

  /** Extends the expiry of previous owners whose elements forwarded packets. Returns the number of packets since the last call. */
  counted(elements: readonly CountedElement[], now: Instant): number {
    const counts = new Map<string, number>();
    let sum = 0;
    for (const { map, ip, host, packets } of elements) {
      const key = `${map} ${ip} ${host}`;
      counts.set(key, packets);
      const news = packets - (this.#counts.get(key) ?? 0);
      if (news <= 0) continue;
      sum += news;
      this.#history.used(ip, host, now);
    }
    this.#counts = counts;
    return sum;
  }

  /** Whether this host may be forwarding packets to another host. */
  get isInUse(): boolean {
    return this.#inUse.size > 0;
  }

  /**
   * The host that serves the older connections to a VIP of this host: its name, or its IP if it is not a member. A host that has been
   * down since is not returned, because it probably rebooted and lost them. It still gets their packets, in case only its link was
   * down.
   */
  formerHostOf(ip: Ip): string | undefined {
    const placed = this.#placed.get(ip);
    const host = placed?.isHere === true ? placed.lastHost : undefined;
    if (host === undefined || this.#history.wasDown(ip, host)) return undefined;
    const hasIt = (member: Member) => segmentsOf(member).some((segment) => segment.ip === host);
    return this.#members.values().find(hasIt)?.name ?? host;
  }

  /** Call it if lbd ran earlier in this boot and left no rules. This host may then have owned any VIP in the first claims. */
  doubtHistory(): void {
    this.#maybeHad = undefined;
  }

  /** VIPs that this host owned, or may have owned, and that have moved to other hosts. */
  left(now: Instant): ReadonlySet<Ip> {
    const hasLeft = (ip: Ip): boolean => {
      const at = this.#history.ownersOf(ip, now).indexOf('here');
      return at > 0 || (at < 0 && this.#maybeHad?.has(ip) === true);
    };
    return new Set(Iterator.from(this.#history.addresses()).filter(hasLeft));
  }

  #learnClaims(claims: readonly Claim[]): void {
    this.#claimList = claims;
    if (claims.length > 0) this.#maybeHad ??= new Set(claims.map(({ ip }) => ip));
    for (const claim of claims) {
      const { ip, owner } = claim;
      // Fast path: few claims change at a time, and unchanged claims keep their identity.
      if (this.#claims.get(ip) === claim) continue;
      this.#claims.set(ip, claim);
      if (owner !== undefined) this.#note(ip, owner);
    }
    if (this.#claims.size === claims.length) return;
    const known = new Set(claims.map(({ ip }) => ip));
    for (const ip of this.#claims.keys()) {
      if (known.has(ip)) continue;
      this.#claims.delete(ip);
      this.#history.forget(ip);
      this.#news.delete(ip);
      this.#changed.add(ip);
    }
  }

  #note(ip: Ip, ...owners: readonly MemberName[]): void {
    const news = this.#news.get(ip) ?? [];
    news.push(...owners);
    // Keep only the latest owners of a VIP that moves many times between two syncs.
    this.#news.set(ip, news.slice(-OWNERS_MAX));
    this.#changed.add(ip);
  }

  #invalidate(hosts: ReadonlySet<Ip>): void {
    if (hosts.size > 0) for (const ip of this.#history.addressesOf(hosts)) this.#changed.add(ip);
  }

  #owned(ip: Ip, name: MemberName, now: Instant): void {
    const host = this.#hostOf(ip, name);
    if (host === undefined) this.#ofUnknown.add(ip);
    else this.#history.owned(ip, host, now);
  }

  #hostOf(ip: Ip, name: MemberName): Host | undefined {
    if (name === this.#self) return 'here';
    const member = this.#members.get(name);
    return member && segmentsOf(member).find(({ subnet }) => prefixContains(subnet, ip))?.ip;
  }

  #use(host: Ip, change: 1 | -1): void {
    const count = (this.#inUse.get(host) ?? 0) + change;
    if (count > 0) this.#inUse.set(host, count);
    else this.#inUse.delete(host);
  }

  #place(ip: Ip, now: Instant): Placed | undefined {
    for (const owner of this.#news.get(ip) ?? []) this.#owned(ip, owner, now);
    this.#news.delete(ip);
    this.#history.down(ip, this.#silent);
    const owners = this.#history.ownersOf(ip, now);
    const passing = passingOf(owners, (host) => !this.#silent.has(host));
    // Also called for a VIP that needs no rule yet, so that its path is tested before the first move.
    const ifIndex = owners.length === 0 ? undefined : this.#nicOf(ip);
    const needsRule = ifIndex !== undefined && passing.lastHost !== undefined;
    const placed = needsRule ? { ...passing, ifIndex, isHere: owners[0] === 'here' } : undefined;
    for (const host of usedBy(placed)) this.#use(host, 1);
    for (const host of usedBy(this.#placed.get(ip))) this.#use(host, -1);
    if (placed === undefined) this.#placed.delete(ip);
    else this.#placed.set(ip, placed);
    return placed;
  }
}

function elementsOf(ip: Ip, placed: Placed | undefined): readonly Element[] {
  if (placed === undefined) return [];
  const { ifIndex, lastHost, hostBefore } = placed;
  return [
    ...(lastHost === undefined ? [] : [{ map: 'last-host', ip, ifIndex, host: lastHost } as const]),
    ...(hostBefore === undefined ? [] : [{ map: 'host-before', ip, ifIndex, host: hostBefore } as const]),
  ];
}

function isSame(one: Element, other: Element): boolean {
  return one.map === other.map && one.host === other.host && one.ifIndex === other.ifIndex;
}

/** The hosts to which these elements forward packets. The `last-host` element of another host's VIP is idle until the VIP moves here. */
function usedBy(placed: Placed | undefined): readonly Ip[] {
  const { isHere = false, lastHost, hostBefore } = placed ?? {};
  return [...new Set([isHere ? lastHost : undefined, hostBefore])].filter((host) => host !== undefined);
}
