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

/** How often lbd looks whether the list changed. */
const POLL_EVERY_S = 1;
/** How often lbd reads the files of the host and asks for names again. */
const REFRESH_EVERY_S = 60;
/**
 * For this long after the start, lbd asks each second while a name has no address: the network and the name servers of a host
 * that booted may come late. Until then an aggregate may cover the API server. Later such a name is probably a mistake.
 */
const HURRY_MS = 10 * 60_000;
/** New Services wait at most this long for the first answers. A name server may be away. */
const FIRST_WAIT_MS = 3_000;
/** Limit of needs in no pool that this host gossips. It gossips a further one as soon as one of its pools has it. */
const MOST_OUTSIDE_POOLS = 6;

export type NeedsServiceOptions = {
  readonly config: () => TalkingConfig;
  readonly contact: () => ApiContact;
  readonly cluster: () => ClusterFacts;
  /** Whether the API server told the ranges of clusterIPs, or refused to. */
  readonly clusterIpsAnswered: () => boolean;
  readonly routers: () => Routers;
  /** Those of lbd's leases. */
  readonly dhcpServers: () => Iterable<Ip>;
  /** What the other hosts need. The same array while nothing changes; undefined while this host does not know. */
  readonly others: () => readonly NeededAddress[] | undefined;
  /** The list changed, or new Services need not wait for it any more. */
  readonly onChange: () => void;
  /** For tests. */
  readonly resolve?: Resolve;
  readonly readFiles?: () => Promise<readonly NeededHost[]>;
};

/**
 * Collects the addresses that the cluster and its hosts live on. It has them without asking anybody, except for the addresses of
 * names: these and the files of the host are read in the background.
 */
export class NeedsService {
  readonly #options: NeedsServiceOptions;
  readonly #names: NameLookups;
  #files: readonly NeededHost[] = [];
  #refreshing: Promise<void> | undefined;
  /** New Services need not wait for the list. */
  #isReady = false;
  #list = new NeededAddresses();
  /** The needs of this host, and what they were made of. Each plan asks for them, and they rarely change. */
  #own: { readonly madeOf: readonly unknown[]; readonly needs: readonly NeededAddress[] } = {
    madeOf: [],
    needs: [],
  };
  readonly #cluster = new ClusterNeeds();
  /** What `#list` was made of: the needs of this host, of other hosts, and of the cluster. */
  #ofThis: readonly NeededAddress[] = [];
  #ofOthers: readonly NeededAddress[] | undefined;
  #ofCluster: readonly NeededAddress[] = [];
  /** The first two when `onChange()` was last called. */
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

  /** The list as it is now. The same object while nothing changes. */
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
   * The addresses on which this host lives, for the other hosts. Those in these pools come first. Some of its routers and servers follow:
   * another host may get a pool that has them before this one does. Addresses of names are left out there, because they change often.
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

  /** The files of the host and the names were not read yet, which takes 3 s at most. */
  get isStarting(): boolean {
    return !this.#isReady;
  }

  /** The verdict on a free address. Until lbd has read the files and asked for the names, it may be needed all the same. */
  judge(verdict: AddressAvailability): AddressAvailability {
    const { others, clusterIpsAnswered } = this.#options;
    const isReady = this.#isReady && others() !== undefined && clusterIpsAnswered();
    return verdict.kind === 'usable' && !isReady ? { kind: 'unknown' } : verdict;
  }

  /** Reads the files of the host and asks for names. Never rejects. */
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

  /** Skips the needs of the cluster. Finding them means reading all Services, and each change of a Service causes a plan anyway. */
  #poll(): void {
    const [ofThis, ofOthers] = [this.#needsOfThis(), this.#options.others()];
    if (ofThis === this.#reported[0] && ofOthers === this.#reported[1]) return;
    this.#reported = [ofThis, ofOthers];
    this.#options.onChange();
  }

  /** The same array while nothing changes. */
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
