import { familyOf, type Ip } from '../../../lib/ip.ts';
import { after, type Instant, instant } from '../../../lib/time.ts';

/**
 * Finds the host to which an address belongs, so that no Service gets it and no host takes it while its owner is off. Pure;
 * `host-address-record.ts` keeps this memory over restarts.
 *
 * There are two kinds of source: Nodes (InternalIP and ExternalIP), and members (addresses on their NICs without lbd's mark).
 * An address belongs to a host as long as one source has it or remembers it:
 *
 *   present ──gone──► remembered ──FORGET_MS, forget() or replaced──► forgotten
 *
 * Replaced: the host got a new address on the same NIC. An address that a Service had first is forgotten as soon as it is gone
 * from the NIC, and so is one that was beside the host's own and that a Service has: another program had put it there for it.
 *
 * Nodes also list addresses of Services, when kubelet takes one for the host's own. So an address that a Service had before
 * the Node listed it stays with the Service, unless a member has it on a NIC.
 */

/** How long an address still belongs to the host after its last source lost it: a week. */
export const FORGET_MS = 7 * 24 * 3_600_000;
/** How often to look for addresses whose week is over, when nothing changes. */
const CHECK_EVERY_MS = 60_000;
/**
 * The most addresses of all hosts together. Overflow: first those that went longest ago are forgotten, then the newest ones
 * are left out.
 */
export const ADDRESSES_MAX = 32_768;

export type ReportedAddress = {
  readonly ip: Ip;
  /**
   * The MAC address of its NIC, which VLAN links share with their parent. A new address of the same family there replaces
   * those that are gone. Empty for Nodes, which do not list NICs.
   */
  readonly nic: string;
  /**
   * The host's own address in a subnet, by which others know it. Any other address may be there for a Service, as kube-vip
   * does it, and then belongs to that Service.
   */
  readonly isMain: boolean;
};

export type Source = {
  readonly kind: 'node' | 'member';
  readonly name: string;
  /** The name of the host's Node. */
  readonly node: string;
  /** False: the source is away, and these are its last known addresses. */
  readonly isHere: boolean;
  /** The same array as long as nothing changed. */
  readonly addresses: readonly ReportedAddress[];
};

export type KnownAddress = ReportedAddress & {
  readonly kind: Source['kind'];
  readonly name: string;
  readonly node: string;
  readonly since: Instant;
  /** When the source lost the address; undefined while it has it. */
  readonly goneAt: Instant | undefined;
  /** A Service had the address before the source did. */
  readonly isLate: boolean;
  /** An operator said that the host no longer has it. Ends when the source has it again. */
  readonly isForgotten: boolean;
};

/** Not certain: the address may be on that NIC for the Service whose status has it. */
export type HostAddress = KnownAddress & { readonly isCertain: boolean };

export type HostFacts = {
  /** Undefined until the API server has listed all Nodes. */
  readonly nodes: Iterable<Source> | undefined;
  readonly members: Iterable<Source>;
  /** Whether a Service has had the address until now. */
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
  /** Counts the calls of `#hear()`. */
  #round = 0;
  /** The time and generation of the last search for addresses to forget. */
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

  /** Changes whenever an answer may have changed. */
  get generation(): number {
    return this.#generation;
  }

  /** Some hosts have addresses for which there was no room here. */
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

  /** Addresses of Services that Nodes list as their own. */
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
      // For a host that is away, other members only repeat what lbd knows already.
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
    // Only a new address replaces others: a NIC may have several, for VLANs and second subnets.
    const replaced = new Set<string>();
    for (const address of reported) {
      const known = addresses.get(address.ip);
      if (known !== undefined && isSame(known, address, node)) continue;
      // Keep `isMain` of a known address: another one may come first on the NIC for a moment while the main one is away.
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
   * Whether somebody only typed the address of a Service on a NIC that has no other one of its family. An address that the Node lists
   * may come back, and so may the host's own address on a NIC that has lost all.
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
   * A host that joined after the mistake does not know that the Service had the address first. But the member on that Node
   * announces the addresses on its NICs. If the address is not there and a Service has it, it belongs to the Service.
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
    // There is room again: read all sources anew with the next update.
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

/** Decides from all sources of one address which host has it. */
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

/** Whether the NIC still has the host's own address. A NIC that lost all of them gets them back. */
function hasOther(gone: KnownAddress, reported: readonly ReportedAddress[]): boolean {
  return reported.some((address) => address.isMain && placeOf(address) === placeOf(gone));
}

/** Whether a program such as kube-vip may have put the address there for a Service. */
function isBeside({ kind, isMain }: KnownAddress): boolean {
  return kind === 'member' && !isMain;
}

/** The family of the address, and its NIC. */
export function placeOf({ ip, nic }: Pick<ReportedAddress, 'ip' | 'nic'>): string {
  return `${familyOf(ip)} ${nic}`;
}
