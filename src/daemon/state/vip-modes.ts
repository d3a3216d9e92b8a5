import { type PoolsConfig, servingPools } from '../../config/serving-pools.ts';
import type { Config, PoolConfig } from '../../config/types.ts';
import type { Election } from '../../election/election.ts';
import type { Peer, Peers } from '../../election/peers.ts';
import type { ChosenNics } from '../../iface/host/chosen-nics.ts';
import { type HostView, strictArpNics, v4Subnets } from '../../iface/host/nic-selection.ts';
import type { Rtnetlink } from '../../iface/io/netlink/rtnetlink.ts';
import type { AddressAvailability } from '../../iface/layer2/layer2-types.ts';
import { isRoutedLink } from '../../iface/routed/routed-link.ts';
import type { Pool } from '../../ipam/pools.ts';
import type { PoolUsage, ProtectedAddress } from '../../ipam/types.ts';
import {
  FAMILY_BITS,
  type Family,
  familyOf,
  formatPrefix,
  type Ip,
  type Prefix,
  prefixContains,
  prefixOf,
} from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { LastResult } from '../../lib/reuse/last-result.ts';
import { type Instant, NEVER } from '../../lib/time.ts';
import { factsDigest, type OwnFacts } from '../../placement/facts/facts.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { pollWhilePending } from '../../sys/poll-every.ts';
import type { ForwardingWatch } from '../evidence/forwarding-test/forwarding-watch.ts';
import type { PoolMode } from '../types.ts';
import { AddressClassifier, type VipRoute } from './address-classifier.ts';
import { ClassifierReadiness } from './classifier-readiness.ts';
import { otherMembers } from './cluster-hosts.ts';
import { SubnetRecord } from './subnet-record.ts';

/** How soon after a change lbd compares the members' subnets. VIPs in a changed subnet are unserved until then. */
const POLL_EVERY_S = 1;

const CALICO_UNKNOWN_TEXT = 'it is not known yet whether Calico is in the cluster';
const AGGREGATE_UNKNOWN_TEXT = 'it is not known yet whether an address in its aggregate is in use elsewhere';

export type VipModesOptions = {
  readonly config: Config;
  readonly rtnetlink: Pick<Rtnetlink, 'observed'>;
  readonly host: () => HostView;
  /** The NICs selected for VIPs. Restored from the previous run and saved for the next. */
  readonly chosenNics: ChosenNics;
  readonly forwarding: Pick<ForwardingWatch, 'restore' | 'savedState' | 'isBooting' | 'facts'>;
  /** The VIP election; undefined on a host without gossip. */
  readonly election: () => Election | undefined;
  readonly peers: () => Peers;
  readonly isDrained: () => boolean;
  /** Whether the host drains only because lbd is stopping. */
  readonly isStopping?: () => boolean;
  /** The aggregate routes that lack their ip rules on this host. Using them would make other machines in their range unreachable. */
  readonly rulelessAggregates: () => readonly Prefix[];
  readonly logger: Logger;
  /** Called when the set of routed VIPs may have changed. */
  readonly onChange: () => void;
};

/** The result of `classify()`: which VIPs are routed, and whether this host is drained, stopping or booting. */
export type VipClassification = {
  readonly isDrained: boolean;
  readonly isStopping?: boolean;
  readonly isBooting: boolean;
  readonly forwardingFacts?: OwnFacts;
  /** For each IP family, why lbd cannot yet classify VIPs as routed or layer 2; undefined once it can. */
  readonly whyModeUnknown: Readonly<Record<Family, string | undefined>>;
  /** The route of a routed VIP; undefined for a layer 2 VIP. The same function while its results are the same. */
  readonly routeOf: (ip: Ip) => VipRoute | undefined;
};

export type ClusterKnowledge = {
  /** Whether EndpointSlices and Nodes are known. */
  readonly endpointsSynced: boolean;
  /** Whether the API server has listed all Services. */
  readonly areServicesListed: boolean;
  readonly isServerUnreachable?: boolean;
  /** Whether a Node shows that Calico runs in the cluster; undefined while lbd does not know the Nodes. */
  readonly hasCalico?: boolean | undefined;
  /** The addresses that the cluster depends on, which no aggregate route may cover; undefined while they are not known. */
  readonly protectedAddresses?: readonly ProtectedAddress[] | undefined;
  readonly usedVips?: ReadonlySet<Ip>;
};

/** Classifies VIPs as routed or layer 2, and persists the state needed for that: subnets, NICs and the name of lbd's link. */
export class VipModes {
  readonly #options: VipModesOptions;
  readonly #classifier = new AddressClassifier();
  readonly #routeLookup = new LastResult<VipClassification['routeOf']>();
  readonly #subnetFile: SubnetRecord;
  readonly #readiness: ClassifierReadiness;
  /** Names of the NICs that have no IPv4 subnet now, but needed strict ARP (`arp_ignore`) earlier. */
  #nicsWithoutSubnet: ReadonlySet<string>;
  #strictArpNics: readonly string[] = [];
  /** Names of the NICs that carried layer 2 VIPs in an earlier run, or shared a subnet with such a NIC. */
  readonly previousNics: ReadonlySet<string>;
  /** The number of gossip members when lbd last exited; undefined until the election has started. */
  #memberCount: number | undefined;
  readonly #changePoll = pollWhilePending(POLL_EVERY_S, () => this.#poll());
  /** The members, subnets and drain state at the last reconciliation, serialized so that polling can detect a change. */
  #lastFingerprint = '';
  #pools: readonly PoolConfig[];
  /** As in the last `classify()`. */
  #whyModeUnknown: VipClassification['whyModeUnknown'] | undefined;
  /** The aggregates that are replaced by host routes, because their ip rules are missing on this host. */
  rulelessAggregates: readonly Prefix[] = [];
  /** Whether a Node shows that Calico runs in the cluster. */
  isCalicoNode = false;
  #savedLinkName: string | undefined;
  /** Whether the API server has been unreachable at any time in this run. */
  #wasApiUnreachable = false;
  /** Cache of the other members' serialized state, for change detection. Valid for one version of the member list. */
  #membersCache: { readonly all: readonly Peer[]; readonly text: string } | undefined;

  constructor(options: VipModesOptions) {
    this.#options = options;
    const { config, logger } = options;
    this.#pools = servingPools(config);
    this.#classifier.setPools(this.#pools);
    const now = bootTimeMs();
    this.#readiness = new ClassifierReadiness(now);
    this.#subnetFile = new SubnetRecord({ directory: config.state.directory, logger });
    const { subnets, nics, chosen = {}, forwarding, link } = this.#subnetFile.load(now);
    options.chosenNics.restore(chosen);
    if (forwarding !== undefined) options.forwarding.restore(forwarding);
    this.#savedLinkName = link;
    this.#classifier.restore(subnets, now);
    this.previousNics = new Set(nics);
    this.#nicsWithoutSubnet = this.previousNics;
  }

  /** Call when the members, this host's NICs or its drain state may have changed. */
  recheck(): void {
    this.#changePoll.wake();
  }

  reconfigure(config: PoolsConfig): void {
    this.#pools = servingPools(config);
    this.#classifier.setPools(this.#pools);
  }

  /** Updates which VIPs are layer 2 and which are routed. Call in each reconciliation, because subnets may have changed. */
  classify(cluster: ClusterKnowledge): VipClassification {
    const {
      endpointsSynced,
      areServicesListed,
      isServerUnreachable,
      hasCalico,
      protectedAddresses,
      usedVips,
    } = cluster;
    this.isCalicoNode = hasCalico === true;
    this.#wasApiUnreachable ||= isServerUnreachable === true;
    // The name of the dummy link for routed VIPs depends on whether Calico runs. Wait for the Node list, which shows that.
    const isLinkNameUndecided =
      !endpointsSynced &&
      areServicesListed &&
      this.#options.config.virtual.isNamed !== true &&
      this.linkName === undefined;
    const election = this.#options.election();
    const now = bootTimeMs();
    const readiness = this.#whyNotReady(election, now);
    const areAggregatesUndecided = protectedAddresses === undefined && this.#pools.some(hasAggregate);
    const blocker = isLinkNameUndecided
      ? CALICO_UNKNOWN_TEXT
      : areAggregatesUndecided
        ? AGGREGATE_UNKNOWN_TEXT
        : undefined;
    const whyModeUnknown = { v4: readiness.v4 ?? blocker, v6: readiness.v6 ?? blocker };
    this.#whyModeUnknown = whyModeUnknown;
    this.rulelessAggregates = this.#options.rulelessAggregates();
    this.#lastFingerprint = this.#fingerprint(whyModeUnknown);
    this.#classifier.update(
      this.#options.host(),
      subnetsOf(this.#options.peers()),
      now,
      protectedAddresses,
      usedVips,
    );
    return {
      // A booting host leaves its VIPs to other hosts. Without gossip and API server it knows no others, so it keeps them.
      isBooting: this.#options.forwarding.isBooting && (election !== undefined || !this.#wasApiUnreachable),
      forwardingFacts: this.#options.forwarding.facts,
      isDrained: this.#options.isDrained(),
      ...(this.#options.isStopping?.() === true && { isStopping: true }),
      whyModeUnknown,
      routeOf: this.#routeLookup.of(
        [this.generation, this.rulelessAggregates.map(formatPrefix).join()],
        () => (ip) => this.#routeOf(ip),
      ),
    };
  }

  /** Saves subnets and NICs immediately: lbd may exit before the next poll, and the next run relies on the file. */
  apply(): void {
    this.#save(bootTimeMs());
    this.recheck();
  }

  /** A counter that changes whenever the results of `isRouted()` may have changed. */
  get generation(): number {
    return this.#classifier.generation;
  }

  /** The aggregate of a routed VIP; undefined if it has none. */
  aggregateOf(ip: Ip): Prefix | undefined {
    return this.#classifier.routeOf(ip)?.aggregate;
  }

  /** The name of lbd's dummy link for routed VIPs (kube-lb0), now or before the last boot. */
  get linkName(): string | undefined {
    return this.#options.rtnetlink.observed().links.values().find(isRoutedLink)?.name ?? this.#savedLinkName;
  }

  poolOf(ip: Ip): string | undefined {
    return this.#classifier.poolOf(ip);
  }

  /** Whether `ip` is outside the known subnets of all hosts. */
  isRouted(ip: Ip): boolean {
    return this.#classifier.routeOf(ip) !== undefined;
  }

  /** The mode of a pool's VIPs of one family. Undefined if it can allocate none, or while lbd cannot tell whether they are routed. */
  modeOf(pool: Pick<Pool, 'ranges'>, family: Family): PoolMode | undefined {
    if (this.#whyModeUnknown === undefined || pool.ranges[family].length === 0) return undefined;
    const mode = this.#classifier.modeOf(pool.ranges[family], family);
    return mode === 'layer2' || this.#whyModeUnknown[family] === undefined ? mode : undefined;
  }

  /** Returns `blocked` if `ip` is reserved in its aggregate route, such as its network address; otherwise undefined. */
  availabilityOf(ip: Ip): AddressAvailability | undefined {
    // In the first reconciliation, allocation runs before `classify()`, so load the subnets now.
    if (!this.#classifier.knowsHost)
      this.#classifier.update(this.#options.host(), subnetsOf(this.#options.peers()), bootTimeMs());
    const reason = this.#classifier.routeOf(ip)?.reservedReason;
    return reason === undefined ? undefined : { kind: 'blocked', reason };
  }

  /** Hides the reserved addresses of aggregate routes, such as the network address, from the pools' blocked lists. They are normal. */
  withoutReserved(pools: readonly PoolUsage[]): readonly PoolUsage[] {
    return pools.map((pool) => ({
      ...pool,
      blocked: pool.blocked.filter(({ ip }) => this.availabilityOf(ip) === undefined),
    }));
  }

  async close(): Promise<void> {
    this.#changePoll.stop();
    // The forwarding test has some state that it saves only now. A process that failed to start has nothing new.
    if (this.#whyModeUnknown !== undefined) this.#save(bootTimeMs());
    await this.#subnetFile.close();
  }

  /** Names of the NICs that need strict ARP. Includes NICs that needed it earlier and have no IPv4 address yet. */
  strictArpNicNames(): readonly string[] {
    const host = this.#options.host();
    const withoutSubnet = new Set(
      host.nics.filter((nic) => v4Subnets(nic).length === 0).map(({ name }) => name),
    );
    const present = new Set(host.nics.map(({ name }) => name));
    this.#strictArpNics = strictArpNics(host).map(({ name }) => name);
    const remembered = new Set([...this.#nicsWithoutSubnet, ...this.#strictArpNics]);
    this.#nicsWithoutSubnet = new Set(
      [...remembered].filter((name) => !present.has(name) || withoutSubnet.has(name)),
    );
    return [...this.#strictArpNics, ...[...this.#nicsWithoutSubnet].filter((name) => present.has(name))];
  }

  #routeOf(ip: Ip): VipRoute | undefined {
    const vipRoute = this.#classifier.routeOf(ip);
    const aggregate = vipRoute?.aggregate;
    if (vipRoute === undefined || aggregate === undefined || vipRoute.route !== aggregate) return vipRoute;
    if (!this.rulelessAggregates.some((prefix) => prefixContains(prefix, aggregate.network))) return vipRoute;
    const reason = `advertised as a host route: this host has no rules for the aggregate ${formatPrefix(aggregate)}`;
    return { ...vipRoute, route: prefixOf(ip, FAMILY_BITS[familyOf(ip)]), reason };
  }

  /** Requests a reconciliation if its inputs have changed. Returns whether they may change without a call of `recheck()`. */
  #poll(): boolean {
    const now = bootTimeMs();
    const election = this.#options.election();
    const whyNotReady = this.#whyNotReady(election, now);
    const hasChanged = this.#fingerprint(whyNotReady) !== this.#lastFingerprint;
    if (hasChanged || now >= this.#classifier.deadline()) this.#options.onChange();
    // This also saves what changes without a notification, such as details of the forwarding test, or the wall clock.
    this.#save(now);
    return (
      hasChanged ||
      (whyNotReady.v4 ?? whyNotReady.v6) !== undefined ||
      this.#classifier.deadline() !== NEVER ||
      // The kernel may refuse an aggregate's rules at any time, and a member's reason for being down changes with time.
      this.#pools.some(hasAggregate) ||
      this.#membersCache?.all !== this.#options.peers().all
    );
  }

  #restoreFromElection(election: Election, now: Instant): void {
    const { memberCount, claims } = election.persistentState();
    this.#memberCount = memberCount;
    const ownedVips = claims.filter(({ owner }) => owner !== undefined).map(({ ip }) => ip);
    this.#classifier.restoreClaimed(ownedVips, now);
  }

  #whyNotReady(election: Election | undefined, now: Instant): Readonly<Record<Family, string | undefined>> {
    if (election !== undefined && this.#memberCount === undefined) this.#restoreFromElection(election, now);
    const { areKnown, others } = this.#options.peers();
    const state = {
      host: this.#options.host(),
      isHoldDownOver: areKnown,
      memberCount: this.#memberCount ?? 1,
      hasLiveMember: others.some((peer) => peer.state === 'alive'),
    };
    return this.#readiness.reasons(state, now);
  }

  #fingerprint(whyNotReady: Readonly<Record<Family, string | undefined>>): string {
    const rulelessAggregates = this.#options.rulelessAggregates().map(formatPrefix).join();
    const { v4, v6 } = whyNotReady;
    const ownFingerprint = JSON.stringify([rulelessAggregates, v4, v6, this.#options.isDrained()]);
    return ownFingerprint + this.#membersFingerprint(this.#options.peers());
  }

  #membersFingerprint(peers: Peers): string {
    const { all } = peers;
    if (this.#membersCache?.all === all) return this.#membersCache.text;
    const subnets = new Set(subnetsOf(peers).map(formatPrefix));
    const others = otherMembers(peers);
    const hosts = others.map(({ facts, ...state }) =>
      JSON.stringify({ ...state, facts: factsDigest(facts) }),
    );
    const text = JSON.stringify([[...subnets].sort(), hosts.sort()]);
    // Cache only while all members are up. A member's reason for being down can change without a new list of members.
    if (others.every(({ isUsable }) => isUsable)) this.#membersCache = { all, text };
    return text;
  }

  #save(now: Instant): void {
    const nics = [...new Set([...this.#strictArpNics, ...this.#nicsWithoutSubnet])].sort();
    this.#savedLinkName = this.linkName;
    const chosen = this.#options.chosenNics.choiceAt(now);
    const forwarding = this.#options.forwarding.savedState();
    const subnets = this.#classifier.savedSubnets();
    this.#subnetFile.save({ subnets, nics, chosen, forwarding, link: this.#savedLinkName }, now);
  }
}

function hasAggregate({ aggregate: { v4, v6 } }: PoolConfig): boolean {
  return (v4 ?? v6) !== undefined;
}

function subnetsOf(peers: Peers): readonly Prefix[] {
  return peers.all.flatMap(({ meta }) => meta.segments.map(({ subnet }) => subnet));
}
