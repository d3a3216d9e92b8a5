import type { Move } from '../../../election/effects.ts';
import { segmentsOf } from '../../../election/member-segments.ts';
import type { Claim, Member, MemberName } from '../../../election/types.ts';
import type { IfIndex } from '../../../iface/types.ts';
import { type Ip, prefixContains } from '../../../lib/ip.ts';
import type { Instant } from '../../../lib/time.ts';
import type { CountedElement, Element } from './former-host-table.ts';
import { type Host, OWNERS_MAX, OwnerHistory, type Passing, passingOf } from './owner-history.ts';

/**
 * Decides, for each local address, to which hosts the kernel passes packets of connections that this host does not know. This host
 * decides that for the addresses of others as well, so that the rules are there before an address comes.
 *
 * Give it each change of members and claims; `takeChanges()` then has what is to change in the kernel.
 */

export type Changes = { readonly removed: readonly Element[]; readonly added: readonly Element[] };

export type Sources = {
  readonly members: ReadonlyMap<MemberName, Member>;
  readonly claims: readonly Claim[];
};

/** The elements of the kernel's maps for one address. */
type Placed = Passing & { readonly ifIndex: IfIndex; readonly isHere: boolean };

/** Addresses that one `takeChanges()` looks at, so that the event loop has its turn in between. */
const ADDRESSES_AT_ONCE = 250;

export class FormerHosts {
  readonly #self: MemberName;
  readonly #nicOf: (ip: Ip) => IfIndex | undefined;
  readonly #history = new OwnerHistory();
  /** Hosts that have connections to addresses of this host, each with the number of those addresses. */
  readonly #inUse = new Map<Ip, number>();
  /** Hosts that do not answer. Packets for their connections are not forwarded, so the connections are reset. */
  #silent: ReadonlySet<Ip> = new Set();
  #members: Sources['members'] = new Map();
  readonly #claims = new Map<Ip, Claim>();
  #claimList: readonly Claim[] = [];
  /** Moves and claims that the history does not have yet. */
  readonly #news = new Map<Ip, MemberName[]>();
  /** Addresses whose owner was no known member in their subnet. After a start, claims may come before members. */
  readonly #ofUnknown = new Set<Ip>();
  /** Addresses that an earlier lbd may have had here; undefined until the first claims tell which there are. */
  #maybeHad: ReadonlySet<Ip> | undefined = new Set();
  /** What the kernel has. */
  readonly #placed = new Map<Ip, Placed>();
  /** Addresses whose elements may have to change. */
  readonly #changed = new Set<Ip>();
  /** The packets that each element had passed on. */
  #counts: ReadonlyMap<string, number> = new Map();

  /** `nicOf`: the NIC on which this host has the address, or would have it; undefined if its connections are not kept. */
  constructor(self: MemberName, nicOf: (ip: Ip) => IfIndex | undefined) {
    this.#self = self;
    this.#nicOf = nicOf;
  }

  /** Takes over what an earlier lbd told the kernel. `isHeld`: whether this host has the address. */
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

  /** Applies the results of the probes. Returns whether `takeChanges()` has more to do. */
  probed(answers: (host: Ip) => boolean): boolean {
    const isKnown = (host: Ip) => Iterator.from(this.#history.addressesOf(new Set([host]))).some(() => true);
    const silent = new Set(this.watched.values().filter((host) => !answers(host) && isKnown(host)));
    this.#invalidate(silent.symmetricDifference(this.#silent));
    this.#silent = silent;
    return this.#changed.size > 0;
  }

  /** Addresses went from one host to another. Claims tell only the last owner, and an address may move twice at once. */
  moved(moves: readonly Pick<Move, 'ip' | 'from' | 'to'>[]): void {
    for (const { ip, from, to } of moves) this.#note(ip, from, to);
  }

  update({ members, claims }: Sources): void {
    this.#members = members;
    // The list stays the same until a claim changes.
    if (claims !== this.#claimList) this.#learnClaims(claims);
    for (const ip of this.#ofUnknown) {
      const owner = this.#claims.get(ip)?.owner;
      if (owner !== undefined && this.#hostOf(ip, owner) === undefined) continue;
      this.#ofUnknown.delete(ip);
      if (owner !== undefined) this.#note(ip, owner);
    }
  }

  /** NICs changed, or the time of former owners may be over. */
  invalidateAll(): void {
    for (const ip of this.#history.addresses()) this.#changed.add(ip);
  }

  /**
   * What is to change in the kernel for some of the addresses; undefined when nothing is left to look at. It counts as done until
   * `lost()` says otherwise.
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

  /** The kernel has none of the elements. */
  lost(): void {
    this.#placed.clear();
    this.#inUse.clear();
    this.#counts = new Map();
    this.invalidateAll();
  }

  /** Notes which elements passed packets on: connections use them. Returns how many packets that were since the last call. */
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

  /** Whether other hosts can have connections to addresses of this one. */
  get isInUse(): boolean {
    return this.#inUse.size > 0;
  }

  /**
   * The host that has the old connections to an address of this host: its name, or its address if it is no member. One that was down
   * meanwhile has probably rebooted and lost them. It still gets their packets, in case only its link was down.
   */
  formerHostOf(ip: Ip): string | undefined {
    const placed = this.#placed.get(ip);
    const host = placed?.isHere === true ? placed.lastHost : undefined;
    if (host === undefined || this.#history.wasDown(ip, host)) return undefined;
    const hasIt = (member: Member) => segmentsOf(member).some((segment) => segment.ip === host);
    return this.#members.values().find(hasIt)?.name ?? host;
  }

  /** An earlier lbd ran since the boot and left no rules. So this host may have had any address of the first claims. */
  doubtHistory(): void {
    this.#maybeHad = undefined;
  }

  /** Addresses that this host had, or may have had, and others have now. */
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
      // Fast path: few claims change at a time, and the others are the same objects.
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
    // An address that moves again and again before anybody looks has its last owners.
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
    // Also for a VIP that needs no rule yet: its path is verified before the first move.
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

/** The hosts that get packets by these elements. Those for an address of another host only wait until it comes here. */
function usedBy(placed: Placed | undefined): readonly Ip[] {
  const { isHere = false, lastHost, hostBefore } = placed ?? {};
  return [...new Set([isHere ? lastHost : undefined, hostBefore])].filter((host) => host !== undefined);
}
