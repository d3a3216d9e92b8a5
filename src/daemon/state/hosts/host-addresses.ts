/**
 * Tracks which addresses belong to hosts, so that none is used as a VIP, even while its host is off. Pure; saved by `host-address-record.ts`.
 *
 * The sources are Nodes (InternalIP and ExternalIP) and gossip members (addresses on their NICs that lbd did not add). An address
 * belongs to a host as long as one source has it or remembers it:
 *
 *   present ──gone──► remembered ──FORGET_ADDRESS_AFTER_MS, forget() or a new address on the same NIC──► forgotten
 *
 * Two kinds of address are forgotten as soon as they leave the NIC: one that was a VIP first, and a secondary address that is a VIP
 * now, which another load balancer had added. Nodes also list VIPs, when kubelet mistakes one for the host's address. So a VIP that
 * is older than the Node's listing stays with its Service, unless a member has it on a NIC.
 */

import { familyOf, type Ip } from '../../../lib/ip.ts';
import { after, type Instant, instant } from '../../../lib/time.ts';

/** How long an address stays blocked for VIPs after neither a Node nor a gossip member reports it. */
export const FORGET_ADDRESS_AFTER_MS = 7 * 24 * 3_600_000;
/** How often to look for expired addresses while nothing changes. */
const EXPIRY_CHECK_EVERY_MS = 60_000;
/** The most host addresses tracked in total. On overflow, lbd drops those that vanished first, then the newest ones. */
export const MAX_HOST_ADDRESSES = 32_768;

export type ReportedAddress = {
  readonly ip: Ip;
  /** The MAC address of the NIC that has the address; empty if a Node reports it. VLANs share the MAC of their parent. */
  readonly nic: string;
  /** Whether this is the host's main address in its subnet. A secondary address may be a VIP that a program like kube-vip added. */
  readonly isMain: boolean;
};

export type AddressSource = {
  readonly kind: 'node' | 'member';
  readonly name: string;
  readonly node: string;
  /** False if the host is unreachable; `addresses` are then its last known addresses. */
  readonly isReachable: boolean;
  /** The host's addresses. Must be the same array while nothing changes, because it is compared by identity. */
  readonly addresses: readonly ReportedAddress[];
};

export type KnownAddress = ReportedAddress & {
  readonly kind: AddressSource['kind'];
  readonly name: string;
  readonly node: string;
  readonly since: Instant;
  /** When the Node or gossip member stopped reporting the address; undefined while it still does. */
  readonly goneAt: Instant | undefined;
  /** Whether the address was already a Service's VIP when the Node or gossip member first reported it. */
  readonly isLate: boolean;
  /** Set by `lbctl forget`. Cleared when the Node or gossip member reports the address again. */
  readonly isForgotten: boolean;
};

/** An address with the host that has it. `isCertain` is false if it may be a Service's VIP instead of the host's own address. */
export type HostAddress = KnownAddress & { readonly isCertain: boolean };

export type HostAddressSources = {
  /** The addresses of each Node; undefined until the API server has listed all Nodes. */
  readonly nodes: Iterable<AddressSource> | undefined;
  readonly members: Iterable<AddressSource>;
  /** Whether the address has been a Service's VIP until now. */
  readonly wasVip: (ip: Ip) => boolean;
};

type TrackedSource = {
  /** The number of the last update that included this Node or member. A number below the current one means that it is gone. */
  lastSeenInUpdate: number;
  reported: readonly ReportedAddress[] | undefined;
  isReachable: boolean;
  node: string;
  readonly addresses: Map<Ip, KnownAddress>;
};

type Sources = Map<string, TrackedSource>;

export class HostAddresses {
  readonly #sources: Readonly<Record<AddressSource['kind'], Sources>> = {
    node: new Map(),
    member: new Map(),
  };
  #generation = 0;
  #updateCount = 0;
  /** When expired addresses were last removed, and the version of the address list at that time. */
  #lastExpiryCheck = { at: instant(0), generation: -1 };
  #hasOverflowed = false;
  #ownerByIp: ReadonlyMap<Ip, HostAddress> = new Map();
  #vipsListedByNodes: readonly KnownAddress[] = [];
  /** The version of the address list for which the lookup tables were last built. */
  #indexedGeneration = 0;

  constructor(savedAddresses: readonly KnownAddress[] = []) {
    for (const address of savedAddresses.slice(0, MAX_HOST_ADDRESSES))
      this.#setAddress(this.#ensureSource(address.kind, address.name, address.node), address);
  }

  /** A version number that increases whenever a host address is added, changed or removed. */
  get generation(): number {
    return this.#generation;
  }

  /** Whether addresses were dropped because of `MAX_HOST_ADDRESSES`. */
  get isFull(): boolean {
    return this.#hasOverflowed;
  }

  /** The host that has the address, or may come back with it; undefined when it belongs to no host. */
  ownerOf(ip: Ip): HostAddress | undefined {
    this.#updateIndex();
    return this.#ownerByIp.get(ip);
  }

  all(): Iterable<HostAddress> {
    this.#updateIndex();
    return this.#ownerByIp.values();
  }

  /** The VIPs that Nodes list as their own addresses. */
  vipsListedByNodes(): readonly KnownAddress[] {
    this.#updateIndex();
    return this.#vipsListedByNodes;
  }

  savedAddresses(): readonly KnownAddress[] {
    return [...this.#allAddresses()];
  }

  update({ nodes, members, wasVip }: HostAddressSources, now: Instant): void {
    if (nodes !== undefined) this.#updateSources('node', nodes, wasVip, now);
    this.#updateSources('member', members, wasVip, now);
    this.#markVipsListedByNodes(wasVip);
    const { at, generation } = this.#lastExpiryCheck;
    if (generation === this.#generation && now < after(at, EXPIRY_CHECK_EVERY_MS)) return;
    this.#removeExpired(now);
    this.#lastExpiryCheck = { at: now, generation: this.#generation };
  }

  /** Unblocks the matching addresses that no longer are on their Node or member. Returns whether there were any. */
  forget(matches: (address: KnownAddress) => boolean): boolean {
    const previousGeneration = this.#generation;
    for (const source of this.#allSources())
      for (const entry of source.addresses.values())
        if (entry.goneAt !== undefined && !entry.isForgotten && matches(entry))
          this.#setAddress(source, { ...entry, isForgotten: true });
    return this.#generation > previousGeneration;
  }

  #updateSources(
    kind: AddressSource['kind'],
    sources: Iterable<AddressSource>,
    wasVip: HostAddressSources['wasVip'],
    now: Instant,
  ): void {
    this.#updateCount += 1;
    let sourceCount = 0;
    for (const { name, node, isReachable, addresses } of sources) {
      const entry = this.#sources[kind].get(name);
      const isNew = entry === undefined;
      const source = entry ?? this.#ensureSource(kind, name, node);
      source.lastSeenInUpdate = this.#updateCount;
      sourceCount += 1;
      if (source.reported === addresses && source.isReachable === isReachable) continue;
      Object.assign(source, { reported: addresses, isReachable, node });
      // Skip an unreachable host that is already known, because gossip only repeats its old addresses.
      if (isReachable || isNew) this.#updateAddresses(source, kind, name, addresses, wasVip, now);
      if (!isReachable) this.#markGone(source, now);
    }
    if (sourceCount === this.#sources[kind].size) return;
    for (const [name, source] of this.#sources[kind]) {
      if (source.lastSeenInUpdate === this.#updateCount) continue;
      Object.assign(source, { reported: undefined, isReachable: false });
      this.#markGone(source, now);
      if (source.addresses.size === 0) this.#sources[kind].delete(name);
    }
  }

  #updateAddresses(
    source: TrackedSource,
    kind: AddressSource['kind'],
    name: string,
    reported: readonly ReportedAddress[],
    wasVip: HostAddressSources['wasVip'],
    now: Instant,
  ): void {
    const { addresses, node } = source;
    // The NICs that gained a new address, which replaces their vanished ones. A known address does not: it may be another VLAN's.
    const nicsWithNewIp = new Set<string>();
    for (const address of reported) {
      const entry = addresses.get(address.ip);
      if (entry !== undefined && isSame(entry, address, node)) continue;
      // A main address stays the main one. While it is briefly missing, another address comes first on the NIC.
      const { since = now, isLate = wasVip(address.ip), isMain = address.isMain } = entry ?? {};
      const state = { since, goneAt: undefined, isLate, isMain, isForgotten: false };
      this.#setAddress(source, { ...address, kind, name, node, ...state });
      if (entry === undefined && !isLate) nicsWithNewIp.add(nicKeyOf(address));
    }
    const present = new Set(reported.map(({ ip }) => ip));
    for (const [ip, entry] of addresses)
      if (!present.has(ip) && nicsWithNewIp.has(nicKeyOf(entry))) this.#drop(source, ip);
    for (const [ip, entry] of addresses) {
      if (present.has(ip)) continue;
      const wasPresent = entry.goneAt === undefined;
      const wasForService = entry.isLate || (wasPresent && isSecondary(entry) && wasVip(ip));
      if ((wasForService && nicHasMainAddress(entry, reported)) || this.#isManualVip(entry, reported))
        this.#drop(source, ip);
      else if (wasPresent) this.#setAddress(source, { ...entry, goneAt: now });
    }
  }

  /**
   * Whether a vanished address was a VIP that someone had added by hand. lbd can forget it at once. An address may still come back if
   * the Node lists it, or if it was the main address of a NIC that now has none.
   */
  #isManualVip(
    { ip, nic, node, isLate, isMain }: KnownAddress,
    reported: readonly ReportedAddress[],
  ): boolean {
    const isOfNode = this.#sources.node.get(node)?.addresses.has(ip) === true;
    return isLate && !isOfNode && reported.some((other) => other.isMain && (!isMain || other.nic === nic));
  }

  #markGone(source: TrackedSource, now: Instant): void {
    for (const entry of source.addresses.values())
      if (entry.goneAt === undefined) this.#setAddress(source, { ...entry, goneAt: now });
  }

  /** Finds the VIPs that kubelet mistook for a Node's address: a Service has the IP, and lbd on that Node sees it on no NIC. */
  #markVipsListedByNodes(wasVip: HostAddressSources['wasVip']): void {
    const members = new Map<string, TrackedSource>();
    for (const member of this.#sources.member.values())
      if (member.isReachable) members.set(member.node, member);
    for (const source of this.#sources.node.values()) {
      const nicAddresses = members.get(source.node)?.addresses;
      if (nicAddresses === undefined) continue;
      for (const entry of source.addresses.values())
        if (!entry.isLate && !nicAddresses.has(entry.ip) && wasVip(entry.ip))
          this.#setAddress(source, { ...entry, isLate: true });
    }
  }

  #removeExpired(now: Instant): void {
    let count = 0;
    for (const source of this.#allSources()) {
      for (const [ip, { goneAt }] of source.addresses)
        if (goneAt !== undefined && now >= after(goneAt, FORGET_ADDRESS_AFTER_MS)) this.#drop(source, ip);
      count += source.addresses.size;
    }
    if (count > MAX_HOST_ADDRESSES) this.#makeRoom(count - MAX_HOST_ADDRESSES);
    if (!this.#hasOverflowed || count >= MAX_HOST_ADDRESSES) return;
    this.#hasOverflowed = false;
    // The address count is below the limit again, so reread all Nodes and members to recover the dropped addresses.
    for (const source of this.#allSources()) source.reported = undefined;
  }

  #makeRoom(excess: number): void {
    const all = this.savedAddresses();
    const gone = all.filter(({ goneAt }) => goneAt !== undefined);
    gone.sort((left, right) => (left.goneAt ?? 0) - (right.goneAt ?? 0));
    const present = all.filter(({ goneAt }) => goneAt === undefined);
    present.sort((left, right) => right.since - left.since);
    for (const { kind, name, node, ip } of [...gone, ...present].slice(0, excess))
      this.#drop(this.#ensureSource(kind, name, node), ip);
    this.#hasOverflowed ||= excess > gone.length;
  }

  #setAddress(source: TrackedSource, address: KnownAddress): void {
    source.addresses.set(address.ip, address);
    this.#generation += 1;
  }

  #drop(source: TrackedSource, ip: Ip): void {
    source.addresses.delete(ip);
    this.#generation += 1;
  }

  #ensureSource(kind: AddressSource['kind'], name: string, node: string): TrackedSource {
    const entry = this.#sources[kind].get(name);
    if (entry !== undefined) return entry;
    const created = {
      lastSeenInUpdate: 0,
      reported: undefined,
      isReachable: false,
      node,
      addresses: new Map(),
    };
    this.#sources[kind].set(name, created);
    return created;
  }

  *#allSources(): Iterable<TrackedSource> {
    yield* this.#sources.node.values();
    yield* this.#sources.member.values();
  }

  *#allAddresses(): Iterable<KnownAddress> {
    for (const { addresses } of this.#allSources()) yield* addresses.values();
  }

  #updateIndex(): void {
    if (this.#indexedGeneration === this.#generation) return;
    this.#indexedGeneration = this.#generation;
    const byIp = Map.groupBy(this.#allAddresses(), ({ ip }) => ip);
    const owners = new Map<Ip, HostAddress>();
    const vipsListedByNodes: KnownAddress[] = [];
    for (const [ip, reported] of byIp) {
      const owner = ownerAmong(reported.filter(({ isForgotten }) => !isForgotten));
      if (owner !== undefined) owners.set(ip, owner);
      else vipsListedByNodes.push(...reported.filter(({ goneAt }) => goneAt === undefined));
    }
    this.#ownerByIp = owners;
    this.#vipsListedByNodes = vipsListedByNodes;
  }
}

/** Picks the host that owns an address, given all reports of that address. */
function ownerAmong(reported: readonly KnownAddress[]): HostAddress | undefined {
  const onNics = reported.filter(({ kind }) => kind === 'member');
  const isInBothSources = onNics.length > 0 && onNics.length < reported.length;
  const certain = reported.filter(({ isLate, isMain }) => isInBothSources || (isMain && !isLate));
  const owners = certain.length > 0 ? certain : onNics;
  const owner = owners.find(({ goneAt }) => goneAt === undefined) ?? owners[0];
  return owner && { ...owner, isCertain: certain.length > 0 };
}

function isSame(entry: KnownAddress, { nic }: ReportedAddress, node: string): boolean {
  const isPresent = entry.goneAt === undefined && !entry.isForgotten;
  return isPresent && entry.nic === nic && entry.node === node;
}

/** Whether the NIC that lost `gone` still has its main address. If not, the NIC is just down and `gone` may come back. */
function nicHasMainAddress(gone: KnownAddress, reported: readonly ReportedAddress[]): boolean {
  return reported.some((address) => address.isMain && nicKeyOf(address) === nicKeyOf(gone));
}

/** Whether the address is a secondary one, which a program such as kube-vip may have added as a VIP. */
function isSecondary({ kind, isMain }: KnownAddress): boolean {
  return kind === 'member' && !isMain;
}

export function nicKeyOf({ ip, nic }: Pick<ReportedAddress, 'ip' | 'nic'>): string {
  return `${familyOf(ip)} ${nic}`;
}
