import { isDeepStrictEqual } from 'node:util';
import type { Config, PoolConfig } from '../../../config/types.ts';
import { type HostView, hasLbdTag } from '../../../iface/host/nic-selection.ts';
import type { KernelChanges } from '../../../iface/host/observed.ts';
import type { KernelAddress } from '../../../iface/types.ts';
import { hasHostParts, withNetwork } from '../../../ipam/host-parts.ts';
import { compilePools, locate } from '../../../ipam/pools.ts';
import { hasHostPart, type Service } from '../../../kube/types.ts';
import { hostPartOf, networkOf } from '../../../lib/host-part.ts';
import { familyOf, formatPrefix, type Ip, isInRanges, isSamePrefix, type Prefix } from '../../../lib/ip.ts';
import { RecentSet } from '../../../lib/recent-set.ts';
import { preferredPrefixes } from '../../plan/current-prefix.ts';
import { followPrefix, type KnownPrefixes } from '../../plan/followed-prefix.ts';
import type { OtherNetwork } from '../../state/cluster-hosts.ts';

export type PrefixPoolOptions = {
  /** The pools to use until the first reconciliation. */
  readonly config: Pick<Config, 'pools'>;
  readonly view: () => HostView;
  readonly addresses: () => Iterable<KernelAddress>;
  /** The IPv6 prefixes of the other live hosts; undefined until they are known. */
  readonly otherPrefixes: () => readonly OtherNetwork[] | undefined;
  readonly onChange: () => void;
};

/** How often a starting host checks whether it knows the other hosts yet. */
const HOSTS_RECHECK_MS = 500;
/** How many recent IPv6 prefixes to remember. They let lbd recognize a VIP that it allocated just before the prefix changed. */
const MAX_RECENT_PREFIXES = 64;

/**
 * Handles pools that specify only the host part of IPv6 addresses, such as `::1:0/112`, for a network whose prefix changes. After a
 * change, every host computes the new VIPs itself, even without the API server. The allocator then writes them to the status.
 *
 * The condition reason `HOST_PART` marks VIPs from such pools, so that `followed-prefix.ts` never rewrites any other VIP.
 */
export class PrefixPool {
  readonly #options: PrefixPoolOptions;
  #currentPrefix: string | undefined;
  /** The IPv6 prefixes of all hosts. Undefined while this host has no prefix, or does not know the other hosts. */
  #knownPrefixes: KnownPrefixes | undefined;
  #foreignPrefixes: readonly OtherNetwork[] = [];
  readonly #recentPrefixes = new RecentSet<string>(MAX_RECENT_PREFIXES);
  /** The IPv6 prefixes of the other live hosts. If all other hosts are down, their last prefixes stay, because they may return. */
  #otherHostPrefixes: ReadonlySet<string> = new Set();
  #recheckTimer: NodeJS.Timeout | undefined;
  #poolsCache: { readonly input: readonly PoolConfig[]; readonly pools: readonly PoolConfig[] };
  /** Caches `withCurrentPrefix()` while the prefixes are unchanged. */
  #rewrittenServices = new WeakMap<Service, Service>();

  constructor(options: PrefixPoolOptions) {
    this.#options = options;
    const { pools } = options.config;
    this.#poolsCache = { input: pools, pools: withNetwork(pools, undefined) };
  }

  /** Returns the pools with the current IPv6 prefix filled in, as the same array while unchanged. Call once per reconciliation. */
  pools(pools: readonly PoolConfig[]): readonly PoolConfig[] {
    const isNew = this.#poolsCache.input !== pools;
    if (!pools.some(hasHostParts)) {
      if (isNew) this.#poolsCache = { input: pools, pools };
      this.#currentPrefix = undefined;
      this.#knownPrefixes = undefined;
      this.#foreignPrefixes = [];
      return pools;
    }
    const view = this.#options.view();
    const otherPrefixes = this.#options.otherPrefixes();
    if (otherPrefixes === undefined) this.#scheduleRecheck();
    const others = (otherPrefixes ?? []).map((other) => ({ ...other, text: formatPrefix(other.network) }));
    if (others.length > 0) this.#otherHostPrefixes = new Set(others.map(({ text }) => text));
    const isShared = (network: Prefix) => this.#otherHostPrefixes.has(formatPrefix(network));
    const preferred = preferredPrefixes(view, this.#options.addresses(), isShared);
    const [network] = preferred;
    const prefixText = network && formatPrefix(network);
    const ownIps = view.ownAddresses.keys().filter((ip) => familyOf(ip) === 'v6');
    const ownPrefixes = new Set(ownIps.map((ip) => formatPrefix(networkOf(ip))));
    const nearHosts = new Set(others.filter(({ text }) => text === prefixText).map(({ host }) => host));
    const foreign = others.filter(({ host, text }) => !nearHosts.has(host) && !ownPrefixes.has(text));
    if (isNew || prefixText !== this.#currentPrefix)
      this.#poolsCache = { input: pools, pools: withNetwork(pools, network) };
    const networks =
      network === undefined || otherPrefixes === undefined
        ? undefined
        : {
            currentPrefix: network,
            preferred: new Set(preferred.map(formatPrefix)),
            existing: ownPrefixes.union(new Set(others.map(({ text }) => text))),
            foreign: new Set(foreign.map(({ text }) => text)),
          };
    if (isNew || !isDeepStrictEqual(networks, this.#knownPrefixes)) this.#rewrittenServices = new WeakMap();
    if (prefixText !== undefined) this.#recentPrefixes.add(prefixText);
    this.#currentPrefix = prefixText;
    this.#knownPrefixes = networks;
    this.#foreignPrefixes = network === undefined ? [] : foreign;
    return this.#poolsCache.pools;
  }

  /** The pools with the current IPv6 prefix filled in, as `pools()` last returned them. */
  get currentPools(): readonly PoolConfig[] {
    return this.#poolsCache.pools;
  }

  kernelChanged({ addresses: { present, gone } }: Pick<KernelChanges, 'addresses'>): void {
    if (!this.#poolsCache.input.some(hasHostParts)) return;
    const isOwn = (address: KernelAddress) => familyOf(address.ip) === 'v6' && !hasLbdTag(address);
    if ([...present, ...gone].some(isOwn)) this.#options.onChange();
  }

  /** Whether the IPv6 prefixes are known, so that `withCurrentPrefix()` may change a Service's VIPs. */
  get isRewriting(): boolean {
    return this.#knownPrefixes !== undefined;
  }

  /** The IPv6 prefixes of hosts that seem to be on another link. VIPs in them are not moved to this host's prefix. */
  get foreign(): readonly OtherNetwork[] {
    return this.#foreignPrefixes;
  }

  /** Returns the Service with its VIPs moved to the current IPv6 prefix, or the same object if its status is up to date. */
  withCurrentPrefix = (service: Service): Service => {
    if (this.#knownPrefixes === undefined || !hasHostPart(service)) return service;
    const cached = this.#rewrittenServices.get(service);
    if (cached !== undefined) return cached;
    const ingress = followPrefix(service.ingress, this.#knownPrefixes, compilePools(this.#poolsCache.pools));
    const isSame =
      ingress.length === service.ingress.length &&
      ingress.every(({ ip }, index) => ip === service.ingress[index]?.ip);
    const result = isSame ? service : { ...service, ingress };
    this.#rewrittenServices.set(service, result);
    return result;
  };

  /** Whether all of the Service's IPv6 VIPs come from pools that follow the network's prefix, such as `::1:0/112`. */
  areFromHostParts(service: Service, ips: readonly Ip[]): boolean {
    const v6 = ips.filter((ip) => familyOf(ip) === 'v6');
    return v6.length > 0 && v6.every((ip) => this.#isFromHostPart(ip, service));
  }

  #isFromHostPart(ip: Ip, service: Service): boolean {
    const { range } = locate(compilePools(this.#poolsCache.pools), ip);
    if (range === undefined) return hasHostPart(service) || this.#wasInPool(ip);
    const { network } = range.pool;
    return network !== undefined && isSamePrefix(networkOf(ip), network);
  }

  /** Whether the IP was in a pool under a recent IPv6 prefix. The prefix can change between allocating a VIP and writing the status. */
  #wasInPool(ip: Ip): boolean {
    if (!this.#recentPrefixes.has(formatPrefix(networkOf(ip)))) return false;
    const hostPart = hostPartOf(ip);
    return this.#poolsCache.input.some(({ ranges }) => isInRanges(hostPart, ranges));
  }

  #scheduleRecheck(): void {
    this.#recheckTimer ??= setTimeout(() => {
      this.#recheckTimer = undefined;
      this.#options.onChange();
    }, HOSTS_RECHECK_MS).unref();
  }
}
