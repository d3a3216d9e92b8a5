import { isDeepStrictEqual } from 'node:util';
import type { PoolConfig } from '../../../config/types.ts';
import type { AddressAvailability, NeededAddress } from '../../../ipam/types.ts';
import type { ApiContact } from '../../../kube/io/cluster.ts';
import { compareIps, type Ip, parseIp, rangeContains } from '../../../lib/ip.ts';
import { pollEvery } from '../../../sys/poll-every.ts';
import { type ClusterFacts, ClusterNeeds } from './cluster-addresses.ts';
import {
  apiServerHosts,
  configuredHosts,
  dhcpServerHosts,
  gatewayHosts,
  type NeededHost,
  needsOf,
  type Routers,
  type TalkingConfig,
} from './configured-hosts.ts';
import { NameLookups, type Resolve } from './io/name-lookups.ts';
import { readHostFiles } from './io/read-host-files.ts';
import { NeededAddresses } from './protected-addresses.ts';

const POLL_EVERY_S = 1;
/** How often lbd rereads the host's system files and repeats the DNS lookups. */
const REFRESH_EVERY_S = 60;
/**
 * For this long after startup, unresolved names are retried every second: after a boot, the network and DNS may come late, and
 * meanwhile an aggregate may cover the API server. After that, an unresolved name is probably a mistake.
 */
const HURRY_MS = 10 * 60_000;
/** New Services wait at most this long for the first DNS lookups, because a DNS server may be unreachable. */
const FIRST_WAIT_MS = 3_000;
/** How many protected addresses outside its pools this host gossips. Addresses inside its pools do not count. */
const MOST_OUTSIDE_POOLS = 6;

export type NeedsServiceOptions = {
  readonly config: () => TalkingConfig;
  readonly contact: () => ApiContact;
  readonly cluster: () => ClusterFacts;
  /** Whether the API server has listed the clusterIP ranges, or denied the request. */
  readonly clusterIpsAnswered: () => boolean;
  readonly routers: () => Routers;
  /** The DHCP servers that have leased VIPs to lbd. */
  readonly dhcpServers: () => Iterable<Ip>;
  /** The other hosts' protected addresses; undefined while unknown. Must be the same array while nothing changes. */
  readonly others: () => readonly NeededAddress[] | undefined;
  /** Called when the list has changed, or when new Services no longer have to wait for it. */
  readonly onChange: () => void;
  /** Replaces the system's resolver in tests. */
  readonly resolve?: Resolve;
  readonly readFiles?: () => Promise<readonly NeededHost[]>;
};

/**
 * Collects the protected addresses: those that the cluster and its hosts depend on. Lookups never block, because DNS names and the
 * host's system files are read in the background.
 */
export class NeedsService {
  readonly #options: NeedsServiceOptions;
  readonly #names: NameLookups;
  #files: readonly NeededHost[] = [];
  #refreshing: Promise<void> | undefined;
  /** True once new Services no longer have to wait for the list. */
  #isReady = false;
  #list = new NeededAddresses();
  /** Cache of this host's protected addresses, with its inputs. Each reconciliation reads them, and they rarely change. */
  #own: { readonly madeOf: readonly unknown[]; readonly needs: readonly NeededAddress[] } = {
    madeOf: [],
    needs: [],
  };
  readonly #cluster = new ClusterNeeds();
  /** The inputs of `#list`: the protected addresses of this host, of other hosts, and of the cluster. */
  #ofThis: readonly NeededAddress[] = [];
  #ofOthers: readonly NeededAddress[] | undefined;
  #ofCluster: readonly NeededAddress[] = [];
  /** The lists of this host and of the other hosts when `onChange()` was last called. */
  #reported: readonly unknown[] = [];
  #stop: () => void = () => {};

  constructor(options: NeedsServiceOptions) {
    this.#options = options;
    this.#names = new NameLookups(options.resolve);
  }

  start(): void {
    const late = setTimeout(() => this.#ready(), FIRST_WAIT_MS);
    const stopPolling = pollEvery(REFRESH_EVERY_S, () => void this.refresh());
    const stopHurrying = pollEvery(1, () => {
      if (this.#names.isIncomplete) void this.refresh();
    });
    const stopChecking = pollEvery(POLL_EVERY_S, () => this.#poll());
    const calm = setTimeout(stopHurrying, HURRY_MS).unref();
    this.#stop = () => {
      clearTimeout(late);
      clearTimeout(calm);
      stopPolling();
      stopHurrying();
      stopChecking();
    };
    void this.refresh().then(() => this.#ready());
  }

  close(): void {
    this.#stop();
  }

  /** The current list. Returns the same object while nothing changes. */
  list(): NeededAddresses {
    const own = this.#needsOfThis();
    const ofOthers = this.#options.others();
    const ofCluster = this.#cluster.of(this.#options.cluster());
    if (own !== this.#ofThis || ofOthers !== this.#ofOthers || ofCluster !== this.#ofCluster)
      this.#list = new NeededAddresses([...own, ...(ofOthers ?? []), ...ofCluster]);
    this.#ofThis = own;
    this.#ofOthers = ofOthers;
    this.#ofCluster = ofCluster;
    return this.#list;
  }

  /**
   * The protected addresses that this host gossips: those inside `pools`, then a few other routers and servers, because another host
   * may get a new pool before this one does. The latter exclude the results of DNS lookups, which change often.
   */
  forOthers(pools: readonly Pick<PoolConfig, 'ranges'>[]): readonly Ip[] {
    const ranges = pools.flatMap((pool) => pool.ranges);
    const own = new Set(this.#needsOfThis().map(({ prefix }) => prefix.network));
    const isInPool = (ip: Ip) => ranges.some((range) => rangeContains(range, ip));
    const { gateways, others } = this.#options.routers();
    const machines = new Set([
      ...gateways,
      ...this.#files.flatMap(({ host }) => parseIp(host) ?? []),
      ...others,
    ]);
    const outside = [...machines].filter((ip) => own.has(ip) && !isInPool(ip)).slice(0, MOST_OUTSIDE_POOLS);
    return [...[...own].filter(isInPool).sort(compareIps), ...outside.sort(compareIps)];
  }

  /** Whether the first read of the system files and DNS names is still running. It times out after 3 s. */
  get isStarting(): boolean {
    return !this.#isReady;
  }

  /** Downgrades a usable address to `unknown` while the list is incomplete, because the address may turn out to be protected. */
  judge(verdict: AddressAvailability): AddressAvailability {
    const { others, clusterIpsAnswered } = this.#options;
    const isReady = this.#isReady && others() !== undefined && clusterIpsAnswered();
    return verdict.kind === 'usable' && !isReady ? { kind: 'unknown' } : verdict;
  }

  /** Rereads the host's system files and resolves the DNS names. Never rejects. */
  refresh(): Promise<void> {
    this.#refreshing ??= this.#refresh().finally(() => {
      this.#refreshing = undefined;
    });
    return this.#refreshing;
  }

  async #refresh(): Promise<void> {
    this.#files = await (this.#options.readFiles ?? readHostFiles)();
    const names = this.#hosts().flatMap(({ host }) => (parseIp(host) === undefined ? [host] : []));
    await this.#names.ask(new Set(names));
    this.#poll();
  }

  /** Reports changes, except the cluster's: finding those reads all Services, and a changed Service triggers a reconciliation anyway. */
  #poll(): void {
    const [ofThis, ofOthers] = [this.#needsOfThis(), this.#options.others()];
    if (ofThis === this.#reported[0] && ofOthers === this.#reported[1]) return;
    this.#reported = [ofThis, ofOthers];
    this.#options.onChange();
  }

  /** This host's protected addresses. Returns the same array while nothing changes. */
  #needsOfThis(): readonly NeededAddress[] {
    const { config, contact, routers, dhcpServers } = this.#options;
    const { server, proxyUrl, address } = contact();
    const { gateways, others } = routers();
    const machines = [...gateways, '', ...others, '', ...dhcpServers()];
    const madeOf = [config(), server, proxyUrl, address, this.#files, this.#names.revision, ...machines];
    const { madeOf: before } = this.#own;
    if (madeOf.length === before.length && madeOf.every((each, index) => each === before[index]))
      return this.#own.needs;
    const hosts = this.#hosts();
    const hasNewName = hosts.some(({ host }) => this.#isNewName(host));
    if (hasNewName) void this.refresh();
    const found = needsOf(hosts, (name) => this.#names.of(name));
    const needs = isDeepStrictEqual(found, this.#own.needs) ? this.#own.needs : found;
    this.#own = { madeOf: hasNewName ? [] : madeOf, needs };
    return needs;
  }

  #hosts(): readonly NeededHost[] {
    const { config, contact, routers, dhcpServers } = this.#options;
    return [
      ...apiServerHosts(contact()),
      ...gatewayHosts(routers()),
      ...dhcpServerHosts(dhcpServers()),
      ...configuredHosts(config()),
      ...this.#files,
    ];
  }

  #isNewName(host: string): boolean {
    return parseIp(host) === undefined && !this.#names.isAsked(host);
  }

  #ready(): void {
    if (this.#isReady) return;
    this.#isReady = true;
    this.#options.onChange();
  }
}
