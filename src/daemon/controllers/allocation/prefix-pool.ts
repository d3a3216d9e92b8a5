import { isDeepStrictEqual } from 'node:util';
import type { Config, PoolConfig } from '../../../config/types.ts';
import { type HostView, hasLbdTag } from '../../../iface/host/nic-selection.ts';
import type { ObservedChanges } from '../../../iface/host/observed.ts';
import type { KernelAddress } from '../../../iface/types.ts';
import { hasHostParts, withNetwork } from '../../../ipam/host-parts.ts';
import { compilePools, locate } from '../../../ipam/pools.ts';
import { hasHostPart, type Service } from '../../../kube/types.ts';
import { hostPartOf, networkOf } from '../../../lib/host-part.ts';
import {
  familyOf,
  formatPrefix,
  type Ip,
  isSamePrefix,
  type Prefix,
  rangeContains,
} from '../../../lib/ip.ts';
import { RecentSet } from '../../../lib/recent-set.ts';
import { followPrefix, type Networks } from '../../plan/followed-prefix.ts';
import { preferredNetworks } from '../../plan/present-network.ts';
import type { OtherNetwork } from '../../state/cluster-hosts.ts';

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
/** Overflow: an address with an older prefix that is in no status yet will not follow the prefix. */
const USED_MAX = 64;

/**
 * Pools with host parts, such as `::1:0/112`, in a network whose prefix changes. With a new prefix, each of their Services has the new address
 * at once, because every host finds it out by itself: the API server may be away. The allocator then writes it into the status, before the old
 * one. `followed-prefix.ts` has the rules.
 *
 * The condition of a Service says that its address came from a host part (`HOST_PART`), so that an address from elsewhere never changes.
 */
export class PrefixPool {
  readonly #options: PrefixPoolOptions;
  /** The network of the pools. */
  #present: string | undefined;
  /** Undefined while this host has no network, or does not know the other hosts. */
  #networks: Networks | undefined;
  #foreign: readonly OtherNetwork[] = [];
  /** The networks that the pools have had lately. */
  readonly #used = new RecentSet<string>(USED_MAX);
  /** Networks in which other hosts are. While none lives: those of the last ones, which may come back. */
  #shared: ReadonlySet<string> = new Set();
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
      this.#present = undefined;
      this.#networks = undefined;
      this.#foreign = [];
      return pools;
    }
    const view = this.#options.view();
    const known = this.#options.others();
    if (known === undefined) this.#waitForOthers();
    const others = (known ?? []).map((other) => ({ ...other, text: formatPrefix(other.network) }));
    if (others.length > 0) this.#shared = new Set(others.map(({ text }) => text));
    const isShared = (network: Prefix) => this.#shared.has(formatPrefix(network));
    const preferred = preferredNetworks(view, this.#options.addresses(), isShared);
    const [network] = preferred;
    const present = network && formatPrefix(network);
    const ownIps = view.ownAddresses.keys().filter((ip) => familyOf(ip) === 'v6');
    const own = new Set(ownIps.map((ip) => formatPrefix(networkOf(ip))));
    const near = new Set(others.filter(({ text }) => text === present).map(({ host }) => host));
    const foreign = others.filter(({ host, text }) => !near.has(host) && !own.has(text));
    if (isNew || present !== this.#present) this.#made = { of: pools, pools: withNetwork(pools, network) };
    const networks =
      network === undefined || known === undefined
        ? undefined
        : {
            present: network,
            preferred: new Set(preferred.map(formatPrefix)),
            existing: own.union(new Set(others.map(({ text }) => text))),
            foreign: new Set(foreign.map(({ text }) => text)),
          };
    if (isNew || !isDeepStrictEqual(networks, this.#networks)) this.#followed = new WeakMap();
    if (present !== undefined) this.#used.add(present);
    this.#present = present;
    this.#networks = networks;
    this.#foreign = network === undefined ? [] : foreign;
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
    return this.#networks !== undefined;
  }

  /** Networks of other hosts whose addresses do not follow the prefix of this host. */
  get foreign(): readonly OtherNetwork[] {
    return this.#foreign;
  }

  /** The Service with the addresses that it has by now; the same object if these are the ones in its status. */
  followed = (service: Service): Service => {
    if (this.#networks === undefined || !hasHostPart(service)) return service;
    const known = this.#followed.get(service);
    if (known !== undefined) return known;
    const ingress = followPrefix(service.ingress, this.#networks, compilePools(this.#made.pools));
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
    if (range === undefined) return hasHostPart(service) || this.#wasInPool(ip);
    const { network } = range.pool;
    return network !== undefined && isSamePrefix(networkOf(ip), network);
  }

  /** The prefix may change between the choice of an address and the write of the status, as while the API server is unreachable. */
  #wasInPool(ip: Ip): boolean {
    if (!this.#used.has(formatPrefix(networkOf(ip)))) return false;
    const hostPart = hostPartOf(ip);
    return this.#made.of.some(({ ranges }) => ranges.some((range) => rangeContains(range, hostPart)));
  }

  #waitForOthers(): void {
    this.#recheckTimer ??= setTimeout(() => {
      this.#recheckTimer = undefined;
      this.#options.onChange();
    }, RECHECK_MS).unref();
  }
}
