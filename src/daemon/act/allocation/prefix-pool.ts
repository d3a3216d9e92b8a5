import type { Config, PoolConfig } from '../../../config/types.ts';
import { type HostView, hasLbdTag } from '../../../iface/host/nic-selection.ts';
import type { ObservedChanges } from '../../../iface/host/observed.ts';
import type { KernelAddress } from '../../../iface/types.ts';
import { hasHostParts, withNetwork } from '../../../ipam/host-parts.ts';
import { compilePools, isInPool, locate } from '../../../ipam/pools.ts';
import { hasHostPart, type Ingress, type Service } from '../../../kube/types.ts';
import { inNetwork, isUniqueLocal, networkOf } from '../../../lib/host-part.ts';
import { familyOf, formatPrefix, type Ip, isSamePrefix, type Prefix, parseIp } from '../../../lib/ip.ts';
import { presentNetwork } from '../../decide/present-network.ts';
import type { OtherNetwork } from '../../facts/host-facts.ts';

export type PrefixPoolOptions = {
  /** The pools until the first plan. */
  readonly config: Pick<Config, 'pools'>;
  readonly view: () => HostView;
  readonly addresses: () => Iterable<KernelAddress>;
  /** The IPv6 networks of the other living hosts; undefined while this host does not know them yet. */
  readonly others: () => readonly OtherNetwork[] | undefined;
  /** The host may be in another network now. */
  readonly onChange: () => void;
};

/** How often a host that starts looks whether it knows the others. */
const RECHECK_MS = 500;

/**
 * Pools with host parts, such as `::1:0/112`, in a network whose prefix changes. With a new prefix, each of their Services has the new address
 * at once, because every host finds it out by itself: the API server may be away. The allocator then writes it into the status, before the old
 * one. The old address goes when no address of this host has its prefix any more. A unique local address never takes the place of a global one:
 * the router may be about to get another prefix.
 *
 * The condition of a Service says that its address came from a host part (`HOST_PART`), so that an address from elsewhere never changes.
 */
export class PrefixPool {
  readonly #options: PrefixPoolOptions;
  #network: Prefix | undefined;
  /** The networks of this host, also those that are about to go. */
  #present: ReadonlySet<string> = new Set();
  /** Networks of other hosts in which this host is not. There, the same Service would have another address. */
  #foreign: readonly OtherNetwork[] = [];
  /** Networks in which other hosts are. While none lives: those of the last ones, which may come back. */
  #shared: ReadonlySet<string> = new Set();
  #knowsOthers = false;
  #recheckTimer: NodeJS.Timeout | undefined;
  /** The last result of `pools()`, and what it was made of. */
  #made: { readonly of: readonly PoolConfig[]; readonly pools: readonly PoolConfig[] };
  /** The results of `followed()` while the networks stay the same. */
  #followed = new WeakMap<Service, Service>();

  constructor(options: PrefixPoolOptions) {
    this.#options = options;
    const { pools } = options.config;
    this.#made = { of: pools, pools: withNetwork(pools, undefined) };
  }

  /** Call this before each plan. Returns the pools with present addresses, the same array while nothing changes. */
  pools(pools: readonly PoolConfig[]): readonly PoolConfig[] {
    const isNew = this.#made.of !== pools;
    if (!pools.some(hasHostParts)) {
      if (isNew) this.#made = { of: pools, pools };
      this.#network = undefined;
      this.#foreign = [];
      return pools;
    }
    const view = this.#options.view();
    const known = this.#options.others();
    this.#knowsOthers = known !== undefined;
    if (known === undefined) this.#waitForOthers();
    const others = (known ?? []).map((other) => ({ ...other, text: formatPrefix(other.network) }));
    if (others.length > 0) this.#shared = new Set(others.map(({ text }) => text));
    const isShared = (network: Prefix) => this.#shared.has(formatPrefix(network));
    const network = presentNetwork(view, this.#options.addresses(), isShared);
    const own = view.ownAddresses.keys().filter((ip) => familyOf(ip) === 'v6');
    const present = new Set(own.map((ip) => formatPrefix(networkOf(ip))));
    const foreign = others.filter(({ text }) => !present.has(text));
    const isSameNetwork =
      network === undefined || this.#network === undefined
        ? network === this.#network
        : isSamePrefix(network, this.#network);
    if (isNew || !isSameNetwork) this.#made = { of: pools, pools: withNetwork(pools, network) };
    if (
      isNew ||
      !isSameNetwork ||
      (foreign.length === 0) !== (this.#foreign.length === 0) ||
      present.symmetricDifference(this.#present).size > 0
    )
      this.#followed = new WeakMap();
    this.#network = network;
    this.#present = present;
    this.#foreign = foreign;
    return this.#made.pools;
  }

  /** The result of the last `pools()`. */
  get known(): readonly PoolConfig[] {
    return this.#made.pools;
  }

  kernelChanged({ addresses: { present, gone } }: Pick<ObservedChanges, 'addresses'>): void {
    if (!this.#made.of.some(hasHostParts)) return;
    const isOwn = (address: KernelAddress) => familyOf(address.ip) === 'v6' && !hasLbdTag(address);
    if ([...present, ...gone].some(isOwn)) this.#options.onChange();
  }

  /** Whether `followed()` may change a Service. */
  get isFollowing(): boolean {
    return this.#network !== undefined && this.#knowsOthers && this.#foreign.length === 0;
  }

  /** Networks of other hosts that keep Services from following a new prefix. */
  get foreign(): readonly OtherNetwork[] {
    return this.#network === undefined ? [] : this.#foreign;
  }

  /** The Service with the addresses that it has by now; the same object if these are the ones in its status. */
  followed = (service: Service): Service => {
    if (this.#network === undefined || !this.isFollowing || !hasHostPart(service)) return service;
    const known = this.#followed.get(service);
    if (known !== undefined) return known;
    const ingress = this.#follow(service.ingress, this.#network);
    const isSame =
      ingress.length === service.ingress.length &&
      ingress.every(({ ip }, index) => ip === service.ingress[index]?.ip);
    const result = isSame ? service : { ...service, ingress };
    this.#followed.set(service, result);
    return result;
  };

  /** Whether the IPv6 addresses of the Service come from host parts. */
  areOfHostParts(service: Service, ips: readonly Ip[]): boolean {
    const v6 = ips.filter((ip) => familyOf(ip) === 'v6');
    return v6.length > 0 && v6.every((ip) => this.#isOfHostPart(ip, service));
  }

  #isOfHostPart(ip: Ip, service: Service): boolean {
    const { range } = locate(compilePools(this.#made.pools), ip);
    if (range === undefined) return hasHostPart(service);
    const { network } = range.pool;
    return network !== undefined && isSamePrefix(networkOf(ip), network);
  }

  #waitForOthers(): void {
    this.#recheckTimer ??= setTimeout(() => {
      this.#recheckTimer = undefined;
      this.#options.onChange();
    }, RECHECK_MS).unref();
  }

  #follow(ingress: readonly Ingress[], network: Prefix): readonly Ingress[] {
    const pools = compilePools(this.#made.pools);
    const found = new Map<string, Ingress>();
    const add = (entry: Ingress, key = entry.ip ?? entry.hostname ?? '') => {
      if (!found.has(key)) found.set(key, entry);
    };
    for (const entry of ingress) {
      const ip = entry.ip === undefined ? undefined : parseIp(entry.ip);
      const now =
        ip && familyOf(ip) === 'v6' && !isInPool(locate(pools, ip)) ? inNetwork(ip, network) : undefined;
      const isFollowing =
        ip !== undefined &&
        now !== undefined &&
        locate(pools, now).range?.pool.network !== undefined &&
        (isUniqueLocal(ip) || !isUniqueLocal(now));
      if (isFollowing) add({ ...entry, ip: now });
      if (!isFollowing || this.#present.has(formatPrefix(networkOf(ip)))) add(entry);
    }
    return [...found.values()];
  }
}
