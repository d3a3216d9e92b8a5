import type { Ip } from '../lib/ip.ts';
import type { Claimant } from './claimant.ts';
import { comparePlaces, type Pool, type PoolPlace } from './pools.ts';

/** Returns why the pool's `share` setting forbids `joining` to share a VIP with `holders`, if it does. */
export function sharingRule(pool: Pool, joining: Claimant, holders: readonly Claimant[]): string | undefined {
  const share = pool.rules?.share;
  if (share === undefined || holders.length === 0) return undefined;
  if (share === 'none') return `pool "${pool.name}" does not allow Services to share a VIP (share = "none")`;
  const other = holders.find(({ service }) => service.namespace !== joining.service.namespace);
  if (other === undefined) return undefined;
  return `${other.service.key} uses it, and pool "${pool.name}" allows sharing only within a namespace (share = "namespace")`;
}

/**
 * The Services that share one VIP, on distinct ports. All must opt in (safety rule 6), by the same sharing key or by requesting the
 * VIP as in kube-vip or OpenELB (`sharedWithoutKey()`). A host's own IP is open to all Services.
 */
export class SharedAddress {
  readonly #ip: Ip;
  readonly #holders = new Map<string, Claimant>();
  /** The holders' common sharing key. Undefined once a Service with another key, or none, has joined. */
  #key: string | undefined;
  #isNamedByAll: boolean;
  readonly #isForAll: boolean;

  constructor(ip: Ip, first: Claimant, isForAll: boolean) {
    this.#ip = ip;
    this.#isForAll = isForAll;
    this.#key = first.sharingKey;
    this.#isNamedByAll = first.sharedByName.includes(ip);
    this.add(first);
  }

  mayJoin({ sharingKey, sharedByName }: Claimant): boolean {
    const hasKey = sharingKey !== undefined && sharingKey === this.#key;
    return this.#isForAll || hasKey || (this.#isNamedByAll && sharedByName.includes(this.#ip));
  }

  add(claimant: Claimant): void {
    if (claimant.sharingKey !== this.#key) this.#key = undefined;
    this.#isNamedByAll &&= claimant.sharedByName.includes(this.#ip);
    for (const port of claimant.ports) this.#holders.set(port, claimant);
  }

  /** The ports in use on this VIP. */
  get ports(): Iterable<string> {
    return this.#holders.keys();
  }

  /** Returns the first port of `claimant` that another Service already uses on this VIP. */
  clash(claimant: Claimant): { readonly port: string; readonly holder: Claimant } | undefined {
    for (const port of claimant.ports) {
      const holder = this.#holders.get(port);
      if (holder !== undefined && holder !== claimant) return { port, holder };
    }
    return undefined;
  }
}

/** A Service tries to join only the lowest VIPs with its sharing key. If none fits, it gets a VIP of its own. */
export const SHAREABLE_TRIED = 64;

type Shareable = { readonly place: PoolPlace; readonly shared: SharedAddress; readonly bit: bigint };

/**
 * Indexes the lowest VIPs of one sharing key by port. Each port has a bit mask of the VIPs on which it is in use, so that a Service
 * with many ports finds a VIP where all are free without checking each VIP.
 */
export class ShareableAddresses {
  /** Sorted by address. */
  readonly #list: Shareable[] = [];
  readonly #used = new Map<string, bigint>();
  /** The bit mask of all listed VIPs. */
  #all = 0n;

  /** Adds a VIP to the index if it is among the lowest. Only then is `sharedAt` called. */
  offer(place: PoolPlace, sharedAt: (place: PoolPlace) => SharedAddress): void {
    const before = this.#list.findLastIndex((each) => comparePlaces(each.place, place) < 0);
    if (before === SHAREABLE_TRIED - 1) return;
    const highest = this.#list.length === SHAREABLE_TRIED ? this.#list.pop() : undefined;
    if (highest !== undefined)
      for (const port of highest.shared.ports)
        this.#used.set(port, (this.#used.get(port) ?? 0n) & ~highest.bit);
    const bit = highest?.bit ?? 1n << BigInt(this.#list.length);
    const shared = sharedAt(place);
    this.#all |= bit;
    this.#list.splice(before + 1, 0, { place, shared, bit });
    this.#use(shared.ports, bit);
  }

  /** Records the ports of a Service that joined the VIP. */
  joined(ip: Ip, claimant: Claimant): void {
    const found = this.#list.find(({ place }) => place.ip === ip);
    if (found !== undefined) this.#use(claimant.ports, found.bit);
  }

  /** Returns the VIPs on which all ports of the Service are free. */
  freeFor({ ports }: Claimant): readonly PoolPlace[] {
    let free = this.#all;
    for (const port of ports) free &= ~(this.#used.get(port) ?? 0n);
    if (free === 0n) return [];
    return this.#list.flatMap(({ place, bit }) => ((free & bit) === 0n ? [] : [place]));
  }

  #use(ports: Iterable<string>, bit: bigint): void {
    for (const port of ports) this.#used.set(port, (this.#used.get(port) ?? 0n) | bit);
  }
}
