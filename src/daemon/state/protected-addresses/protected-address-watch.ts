import { isDeepStrictEqual } from 'node:util';
import type { PoolConfig } from '../../../config/types.ts';
import type { ProtectedAddress } from '../../../ipam/types.ts';
import type { ApiContact } from '../../../kube/io/cluster.ts';
import { isSameList } from '../../../lib/comparison.ts';
import { compareIps, type Ip, isInRanges, parseIp } from '../../../lib/ip.ts';
import { type PendingPoll, pollEvery, pollWhilePending } from '../../../sys/poll-every.ts';
import { ClusterAddresses, type ClusterObjects } from './cluster-addresses.ts';
import {
  apiServerHosts,
  configuredHosts,
  dhcpServerHosts,
  gatewayHosts,
  type MachinesConfig,
  type ProtectedHost,
  protectedAddressesOf,
  type Routers,
} from './configured-hosts.ts';
import { NameLookups, type Resolve } from './io/name-lookups.ts';
import { readHostFiles } from './io/read-host-files.ts';
import { ProtectedAddresses } from './protected-addresses.ts';

const POLL_EVERY_S = 1;
/** How often lbd rereads the host's system files and repeats the DNS lookups. */
const REFRESH_EVERY_S = 60;
/**
 * How long after startup lbd retries failed DNS lookups every second. DNS may come up late in a boot, and until then an aggregate
 * route may cover the API server. Later, an unresolved name is probably a mistake.
 */
const FAST_RETRY_PERIOD_MS = 10 * 60_000;
/** New Services wait at most this long for the first DNS lookups, because a DNS server may be unreachable. */
const STARTUP_TIMEOUT_MS = 3_000;
/** The most routers and servers outside all pools that this host gossips as its dependencies. Those inside pools are unlimited. */
const MAX_GOSSIPED_OUTSIDE_POOLS = 6;

export type ProtectedAddressWatchOptions = {
  readonly config: () => MachinesConfig;
  readonly contact: () => ApiContact;
  readonly cluster: () => ClusterObjects;
  /** Whether the API server has listed the clusterIP ranges, or denied the request. */
  readonly clusterIpsAnswered: () => boolean;
  readonly routers: () => Routers;
  readonly dhcpServers: () => Iterable<Ip>;
  /** The addresses that other hosts depend on; undefined while unknown. Must be the same array while nothing changes. */
  readonly memberAddresses: () => readonly ProtectedAddress[] | undefined;
  /** Whether `memberAddresses()` will change even if no member does. */
  readonly areMemberAddressesExpiring?: () => boolean;
  /** Called when the addresses that the cluster depends on have changed, and once when they are first known. */
  readonly onChange: () => void;
  /** Replaces the system's resolver in tests. */
  readonly resolve?: Resolve;
  readonly readFiles?: () => Promise<readonly ProtectedHost[]>;
};

/** Collects the addresses that the cluster and its hosts depend on. DNS names and system files are read in the background. */
export class ProtectedAddressWatch {
  readonly #options: ProtectedAddressWatchOptions;
  readonly #dnsCache: NameLookups;
  #hostsFromFiles: readonly ProtectedHost[] = [];
  #runningRefresh: Promise<void> | undefined;
  /** True once the first read of system files and DNS names has finished or timed out. Allocation waits until then. */
  #isFirstReadDone = false;
  #list = new ProtectedAddresses();
  /** Cache of the addresses that this host depends on, with the inputs that it was computed from. */
  #ownCache: { readonly inputs: readonly unknown[]; readonly addresses: readonly ProtectedAddress[] } = {
    inputs: [],
    addresses: [],
  };
  readonly #clusterAddresses = new ClusterAddresses();
  /** The addresses that this host depended on when the merged list was last built. */
  #lastOwnList: readonly ProtectedAddress[] = [];
  #lastMemberList: readonly ProtectedAddress[] | undefined;
  #lastClusterList: readonly ProtectedAddress[] = [];
  /** The addresses that this host and the other hosts depended on when `onChange()` was last called. */
  #lastReportedLists: readonly unknown[] = [];
  #changePoll: PendingPoll | undefined;
  #stopTimers: () => void = () => {};

  constructor(options: ProtectedAddressWatchOptions) {
    this.#options = options;
    this.#dnsCache = new NameLookups(options.resolve);
  }

  start(): void {
    const startupTimer = setTimeout(() => this.#markReady(), STARTUP_TIMEOUT_MS);
    const stopPolling = pollEvery(REFRESH_EVERY_S, () => void this.refresh());
    const stopFastRetries = pollEvery(1, () => {
      if (this.#dnsCache.isIncomplete) void this.refresh();
    });
    this.#changePoll = pollWhilePending(POLL_EVERY_S, () => {
      this.#poll();
      const { memberAddresses, areMemberAddressesExpiring } = this.#options;
      return memberAddresses() === undefined || areMemberAddressesExpiring?.() === true;
    });
    const fastRetryTimer = setTimeout(stopFastRetries, FAST_RETRY_PERIOD_MS).unref();
    this.#stopTimers = () => {
      clearTimeout(startupTimer);
      clearTimeout(fastRetryTimer);
      stopPolling();
      stopFastRetries();
      this.#changePoll?.stop();
    };
    void this.refresh().then(() => this.#markReady());
  }

  /** Call when the addresses that this host or another depends on may have changed. */
  recheck(): void {
    this.#changePoll?.wake();
  }

  close(): void {
    this.#stopTimers();
  }

  /** All addresses that the cluster and its hosts depend on. Returns the same object while nothing changes. */
  list(): ProtectedAddresses {
    const ownAddresses = this.#ownAddresses();
    const memberAddresses = this.#options.memberAddresses();
    const clusterAddresses = this.#clusterAddresses.of(this.#options.cluster());
    if (
      ownAddresses !== this.#lastOwnList ||
      memberAddresses !== this.#lastMemberList ||
      clusterAddresses !== this.#lastClusterList
    )
      this.#list = new ProtectedAddresses([...ownAddresses, ...(memberAddresses ?? []), ...clusterAddresses]);
    this.#lastOwnList = ownAddresses;
    this.#lastMemberList = memberAddresses;
    this.#lastClusterList = clusterAddresses;
    return this.#list;
  }

  /**
   * The addresses that this host asks other hosts not to allocate, through gossip. These are all its dependencies inside `pools`. A
   * few routers and servers outside are added, in case another host gets a new pool first. DNS results change too often for that.
   */
  toGossip(pools: readonly Pick<PoolConfig, 'ranges'>[]): readonly Ip[] {
    const ranges = pools.flatMap((pool) => pool.ranges);
    const ownAddresses = new Set(this.#ownAddresses().map(({ prefix }) => prefix.network));
    const isInPool = (ip: Ip) => isInRanges(ip, ranges);
    const { gateways, others } = this.#options.routers();
    const servers = this.#hostsFromFiles.flatMap(({ host }) => parseIp(host) ?? []);
    const machines = new Set([...gateways, ...servers, ...others]);
    const outside = [...machines]
      .filter((ip) => ownAddresses.has(ip) && !isInPool(ip))
      .slice(0, MAX_GOSSIPED_OUTSIDE_POOLS);
    return [...[...ownAddresses].filter(isInPool).sort(compareIps), ...outside.sort(compareIps)];
  }

  /** Whether the first read of the system files and DNS names is still running. It times out after 3 s. */
  get isStarting(): boolean {
    return !this.#isFirstReadDone;
  }

  /** False while lbd is still finding the addresses that the cluster depends on. */
  isComplete(): boolean {
    const { memberAddresses, clusterIpsAnswered } = this.#options;
    return this.#isFirstReadDone && memberAddresses() !== undefined && clusterIpsAnswered();
  }

  /** Rereads the host's system files and resolves the DNS names. Never rejects. */
  refresh(): Promise<void> {
    this.#runningRefresh ??= this.#refresh().finally(() => {
      this.#runningRefresh = undefined;
    });
    return this.#runningRefresh;
  }

  async #refresh(): Promise<void> {
    this.#hostsFromFiles = await (this.#options.readFiles ?? readHostFiles)();
    const names = this.#requiredHosts().flatMap(({ host }) => (parseIp(host) === undefined ? [host] : []));
    await this.#dnsCache.lookUp(new Set(names));
    this.#poll();
  }

  /** Calls `onChange` if a host's dependencies changed. Changes to Services are not polled: they trigger a reconciliation anyway. */
  #poll(): void {
    const [ownAddresses, memberAddresses] = [this.#ownAddresses(), this.#options.memberAddresses()];
    if (ownAddresses === this.#lastReportedLists[0] && memberAddresses === this.#lastReportedLists[1]) return;
    this.#lastReportedLists = [ownAddresses, memberAddresses];
    this.#options.onChange();
  }

  /** The addresses that this host depends on, such as its routers and DNS servers. The same array while nothing changes. */
  #ownAddresses(): readonly ProtectedAddress[] {
    const { config, contact, routers, dhcpServers } = this.#options;
    const { server, proxyUrl, address } = contact();
    const { gateways, others } = routers();
    const machines = [...gateways, '', ...others, '', ...dhcpServers()];
    const background = [this.#hostsFromFiles, this.#dnsCache.revision];
    const inputs = [config(), server, proxyUrl, address, ...background, ...machines];
    const { inputs: previousInputs } = this.#ownCache;
    if (isSameList(inputs, previousInputs)) return this.#ownCache.addresses;
    const hosts = this.#requiredHosts();
    const hasNewName = hosts.some(({ host }) => this.#isNewName(host));
    if (hasNewName) void this.refresh();
    const resolved = protectedAddressesOf(hosts, (name) => this.#dnsCache.of(name));
    const addresses = isDeepStrictEqual(resolved, this.#ownCache.addresses)
      ? this.#ownCache.addresses
      : resolved;
    this.#ownCache = { inputs: hasNewName ? [] : inputs, addresses };
    return addresses;
  }

  #requiredHosts(): readonly ProtectedHost[] {
    const { config, contact, routers, dhcpServers } = this.#options;
    return [
      ...apiServerHosts(contact()),
      ...gatewayHosts(routers()),
      ...dhcpServerHosts(dhcpServers()),
      ...configuredHosts(config()),
      ...this.#hostsFromFiles,
    ];
  }

  #isNewName(host: string): boolean {
    return parseIp(host) === undefined && !this.#dnsCache.hasLookedUp(host);
  }

  #markReady(): void {
    if (this.#isFirstReadDone) return;
    this.#isFirstReadDone = true;
    this.#options.onChange();
  }
}
