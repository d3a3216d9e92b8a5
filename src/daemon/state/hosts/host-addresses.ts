import { familyOf, type Ip } from '../../../lib/ip.ts';
import { after, type Instant, instant } from '../../../lib/time.ts';

/**
 * Tracks which addresses belong to hosts, so that none is used as a VIP, even while its host is off. Pure; saved by `host-address-record.ts`.
 *
 * The sources are Nodes (InternalIP and ExternalIP) and gossip members (addresses on their NICs that lbd did not add). An address
 * belongs to a host as long as one source has it or remembers it:
 *
 *   present ──gone──► remembered ──FORGET_MS, forget() or a new address on the same NIC──► forgotten
 *
 * Two kinds of address are forgotten as soon as they leave the NIC: one that was a VIP first, and a secondary address that is a VIP
 * now, which another load balancer had added. Nodes also list VIPs, when kubelet mistakes one for the host's address. So a VIP that
 * is older than the Node's listing stays with its Service, unless a member has it on a NIC.
 */

/** How long an address still belongs to a host after its last source lost it. */
export const FORGET_MS = 7 * 24 * 3_600_000;
/** How often to look for expired addresses while nothing changes. */
const CHECK_EVERY_MS = 60_000;
/** Limit for all hosts together. On overflow, the addresses that have been gone longest are dropped first, then the newest. */
export const ADDRESSES_MAX = 32_768;

export type ReportedAddress = {
  readonly ip: Ip;
  /** The NIC's MAC address, which VLANs share with their parent; empty for Nodes. A new address on the NIC replaces vanished ones. */
  readonly nic: string;
  /** Whether this is the host's main address in its subnet. Any other address may be a Service's VIP, as kube-vip adds them. */
  readonly isMain: boolean;
};

export type Source = {
  readonly kind: 'node' | 'member';
  readonly name: string;
  /** The name of the host's Node. */
  readonly node: string;
  /** False if the host is unreachable; `addresses` are then its last known addresses. */
  readonly isHere: boolean;
  /** Must be the same array while nothing changes. */
  readonly addresses: readonly ReportedAddress[];
};

export type KnownAddress = ReportedAddress & {
  readonly kind: Source['kind'];
  readonly name: string;
  readonly node: string;
  readonly since: Instant;
  /** When the source lost the address; undefined while it has it. */
  readonly goneAt: Instant | undefined;
  /** Whether the address was a Service's VIP before this source reported it. */
  readonly isLate: boolean;
  /** Set by `lbctl forget`. Cleared when the source reports the address again. */
  readonly isForgotten: boolean;
};

/** `isCertain` is false if the address may be on the NIC as the VIP of a Service. */
export type HostAddress = KnownAddress & { readonly isCertain: boolean };

export type HostFacts = {
  /** Undefined until the API server has listed all Nodes. */
  readonly nodes: Iterable<Source> | undefined;
  readonly members: Iterable<Source>;
  /** Whether the address has been a Service's VIP until now. */
  readonly hadService: (ip: Ip) => boolean;
};

type KnownSource = {
  /** The last `#round` in which this source was present. */
  round: number;
  reported: readonly ReportedAddress[] | undefined;
  isHere: boolean;
  node: string;
  readonly addresses: Map<Ip, KnownAddress>;
};

type Sources = Map<string, KnownSource>;

export class HostAddresses {
  readonly #sources: Readonly<Record<Source['kind'], Sources>> = { node: new Map(), member: new Map() };
  #generation = 0;
  /** Counts the calls of `#updateSources()`. */
  #round = 0;
  /** The time and generation of the last search for expired addresses. */
  #checked = { at: instant(0), generation: -1 };
  #isFull = false;
  #owners: ReadonlyMap<Ip, HostAddress> = new Map();
  #mistaken: readonly KnownAddress[] = [];
  /** The generation for which `#owners` and `#mistaken` are valid. */
  #judged = 0;

  constructor(remembered: readonly KnownAddress[] = []) {
    for (const address of remembered.slice(0, ADDRESSES_MAX))
      this.#put(this.#source(address.kind, address.name, address.node), address);
  }

  /** Changes whenever the result of a lookup may have changed. */
  get generation(): number {
    return this.#generation;
  }

  /** Whether addresses were dropped because of `MAX_HOST_ADDRESSES`. */
  get isFull(): boolean {
    return this.#isFull;
  }

  /** The host that has the address, or may come back with it; undefined when it belongs to no host. */
  ownerOf(ip: Ip): HostAddress | undefined {
    this.#judge();
    return this.#owners.get(ip);
  }

  all(): Iterable<HostAddress> {
    this.#judge();
    return this.#owners.values();
  }

  /** The VIPs that Nodes list as their own addresses. */
  mistaken(): readonly KnownAddress[] {
    this.#judge();
    return this.#mistaken;
  }

  /** The addresses to save for the next run. */
  remembered(): readonly KnownAddress[] {
    return [...this.#known()];
  }

  update({ nodes, members, hadService }: HostFacts, now: Instant): void {
    if (nodes !== undefined) this.#hear('node', nodes, hadService, now);
    this.#hear('member', members, hadService, now);
    this.#findMistakes(hadService);
    if (this.#checked.generation === this.#generation && now < after(this.#checked.at, CHECK_EVERY_MS))
      return;
    this.#forgetOld(now);
    this.#checked = { at: now, generation: this.#generation };
  }

  /** Forgets the matching addresses that their source no longer has. Returns whether there were any. */
  forget(matches: (address: KnownAddress) => boolean): boolean {
    const before = this.#generation;
    for (const source of this.#all())
      for (const known of source.addresses.values())
        if (known.goneAt !== undefined && !known.isForgotten && matches(known))
          this.#put(source, { ...known, isForgotten: true });
    return this.#generation > before;
  }

  #hear(
    kind: Source['kind'],
    sources: Iterable<Source>,
    hadService: HostFacts['hadService'],
    now: Instant,
  ): void {
    this.#round += 1;
    let heard = 0;
    for (const { name, node, isHere, addresses } of sources) {
      const known = this.#sources[kind].get(name);
      const isNew = known === undefined;
      const source = known ?? this.#source(kind, name, node);
      source.round = this.#round;
      heard += 1;
      if (source.reported === addresses && source.isHere === isHere) continue;
      Object.assign(source, { reported: addresses, isHere, node });
      // For an unreachable host, gossip only repeats the addresses that are already known.
      if (isHere || isNew) this.#take(source, kind, name, addresses, hadService, now);
      if (!isHere) this.#leave(source, now);
    }
    if (heard === this.#sources[kind].size) return;
    for (const [name, source] of this.#sources[kind]) {
      if (source.round === this.#round) continue;
      Object.assign(source, { reported: undefined, isHere: false });
      this.#leave(source, now);
      if (source.addresses.size === 0) this.#sources[kind].delete(name);
    }
  }

  #take(
    source: KnownSource,
    kind: Source['kind'],
    name: string,
    reported: readonly ReportedAddress[],
    hadService: HostFacts['hadService'],
    now: Instant,
  ): void {
    const { addresses, node } = source;
    // Only a new address replaces others, because a NIC may have several, for VLANs and further subnets.
    const replaced = new Set<string>();
    for (const address of reported) {
      const known = addresses.get(address.ip);
      if (known !== undefined && isSame(known, address, node)) continue;
      // Keep `isMain` of a known address: another address may briefly come first on the NIC while the main one is missing.
      const { since = now, isLate = hadService(address.ip), isMain = address.isMain } = known ?? {};
      const state = { since, goneAt: undefined, isLate, isMain, isForgotten: false };
      this.#put(source, { ...address, kind, name, node, ...state });
      if (known === undefined && !isLate) replaced.add(placeOf(address));
    }
    const present = new Set(reported.map(({ ip }) => ip));
    for (const [ip, known] of addresses)
      if (!present.has(ip) && replaced.has(placeOf(known))) this.#drop(source, ip);
    for (const [ip, known] of addresses) {
      if (present.has(ip)) continue;
      const wasThere = known.goneAt === undefined;
      const wasForService = known.isLate || (wasThere && isBeside(known) && hadService(ip));
      if ((wasForService && hasOther(known, reported)) || this.#wasTyped(known, reported))
        this.#drop(source, ip);
      else if (wasThere) this.#put(source, { ...known, goneAt: now });
    }
  }

  /**
   * Whether a VIP was added by hand to a NIC with no other address of its family. Not so for addresses that may come back: one that
   * the Node lists, or the main address of a NIC that has lost all addresses.
   */
  #wasTyped({ ip, nic, node, isLate, isMain }: KnownAddress, reported: readonly ReportedAddress[]): boolean {
    const isOfNode = this.#sources.node.get(node)?.addresses.has(ip) === true;
    return isLate && !isOfNode && reported.some((other) => other.isMain && (!isMain || other.nic === nic));
  }

  #leave(source: KnownSource, now: Instant): void {
    for (const known of source.addresses.values())
      if (known.goneAt === undefined) this.#put(source, { ...known, goneAt: now });
  }

  /**
   * Finds VIPs that a Node listed before this host joined. If the member on that Node does not report the address on a NIC and a
   * Service has it, the address belongs to the Service.
   */
  #findMistakes(hadService: HostFacts['hadService']): void {
    const members = new Map<string, KnownSource>();
    for (const member of this.#sources.member.values()) if (member.isHere) members.set(member.node, member);
    for (const source of this.#sources.node.values()) {
      const own = members.get(source.node)?.addresses;
      if (own === undefined) continue;
      for (const known of source.addresses.values())
        if (!known.isLate && !own.has(known.ip) && hadService(known.ip))
          this.#put(source, { ...known, isLate: true });
    }
  }

  #forgetOld(now: Instant): void {
    let count = 0;
    for (const source of this.#all()) {
      for (const [ip, { goneAt }] of source.addresses)
        if (goneAt !== undefined && now >= after(goneAt, FORGET_MS)) this.#drop(source, ip);
      count += source.addresses.size;
    }
    if (count > ADDRESSES_MAX) this.#makeRoom(count - ADDRESSES_MAX);
    if (!this.#isFull || count >= ADDRESSES_MAX) return;
    this.#isFull = false;
    // There is room again, so reread all sources in the next update.
    for (const source of this.#all()) source.reported = undefined;
  }

  #makeRoom(excess: number): void {
    const all = this.remembered();
    const gone = all.filter(({ goneAt }) => goneAt !== undefined);
    gone.sort((left, right) => (left.goneAt ?? 0) - (right.goneAt ?? 0));
    const present = all.filter(({ goneAt }) => goneAt === undefined);
    present.sort((left, right) => right.since - left.since);
    for (const { kind, name, node, ip } of [...gone, ...present].slice(0, excess))
      this.#drop(this.#source(kind, name, node), ip);
    this.#isFull ||= excess > gone.length;
  }

  #put(source: KnownSource, address: KnownAddress): void {
    source.addresses.set(address.ip, address);
    this.#generation += 1;
  }

  #drop(source: KnownSource, ip: Ip): void {
    source.addresses.delete(ip);
    this.#generation += 1;
  }

  #source(kind: Source['kind'], name: string, node: string): KnownSource {
    const known = this.#sources[kind].get(name);
    if (known !== undefined) return known;
    const created: KnownSource = { round: 0, reported: undefined, isHere: false, node, addresses: new Map() };
    this.#sources[kind].set(name, created);
    return created;
  }

  *#all(): Iterable<KnownSource> {
    yield* this.#sources.node.values();
    yield* this.#sources.member.values();
  }

  *#known(): Iterable<KnownAddress> {
    for (const { addresses } of this.#all()) yield* addresses.values();
  }

  #judge(): void {
    if (this.#judged === this.#generation) return;
    this.#judged = this.#generation;
    const byIp = Map.groupBy(this.#known(), ({ ip }) => ip);
    const owners = new Map<Ip, HostAddress>();
    const mistaken: KnownAddress[] = [];
    for (const [ip, reported] of byIp) {
      const owner = ownerAmong(reported.filter(({ isForgotten }) => !isForgotten));
      if (owner !== undefined) owners.set(ip, owner);
      else mistaken.push(...reported.filter(({ goneAt }) => goneAt === undefined));
    }
    this.#owners = owners;
    this.#mistaken = mistaken;
  }
}

/** Picks the host that owns an address, given all reports of that address. */
function ownerAmong(reported: readonly KnownAddress[]): HostAddress | undefined {
  const onNics = reported.filter(({ kind }) => kind === 'member');
  const isBoth = onNics.length > 0 && onNics.length < reported.length;
  const certain = reported.filter(({ isLate, isMain }) => isBoth || (isMain && !isLate));
  const owners = certain.length > 0 ? certain : onNics;
  const owner = owners.find(({ goneAt }) => goneAt === undefined) ?? owners[0];
  return owner && { ...owner, isCertain: certain.length > 0 };
}

function isSame(known: KnownAddress, { nic }: ReportedAddress, node: string): boolean {
  const isPresent = known.goneAt === undefined && !known.isForgotten;
  return isPresent && known.nic === nic && known.node === node;
}

/** Whether the NIC still has a main address. A NIC that has lost all its addresses will get them back. */
function hasOther(gone: KnownAddress, reported: readonly ReportedAddress[]): boolean {
  return reported.some((address) => address.isMain && placeOf(address) === placeOf(gone));
}

/** Whether the address is a secondary one, which a program such as kube-vip may have added as a VIP. */
function isBeside({ kind, isMain }: KnownAddress): boolean {
  return kind === 'member' && !isMain;
}

/** A key made of the address's IP family and NIC. */
export function placeOf({ ip, nic }: Pick<ReportedAddress, 'ip' | 'nic'>): string {
  return `${familyOf(ip)} ${nic}`;
}
