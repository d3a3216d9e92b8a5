import { type PoolsConfig, servingPools } from '../../config/serving-pools.ts';
import type { Config, PoolConfig } from '../../config/types.ts';
import type { Election } from '../../election/election.ts';
import type { ChosenNics } from '../../iface/host/chosen-nics.ts';
import { type HostView, strictArpNics, v4Subnets } from '../../iface/host/nic-selection.ts';
import type { Rtnetlink } from '../../iface/io/netlink/rtnetlink.ts';
import type { WireVerdict } from '../../iface/layer2/layer2-types.ts';
import { isVirtualLink } from '../../iface/routed/routed-link.ts';
import type { NeededAddress, PoolUsage } from '../../ipam/types.ts';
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
import type { Instant } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { pollEvery } from '../../sys/poll-every.ts';
import { AddressClassifier, type VirtualPlace } from './address-classifier.ts';
import type { ForwardingWatch } from './boot/forwarding-watch.ts';
import { ClassifierReadiness } from './classifier-readiness.ts';
import { otherMembers } from './cluster-hosts.ts';
import { SubnetRecord } from './subnet-record.ts';

/** How often lbd checks whether the members' subnets have changed. Until then, no host serves VIPs in a changed subnet. */
const POLL_EVERY_S = 1;

const NODES_UNKNOWN = 'it is not known yet whether Calico is in the cluster';
const NEEDS_UNKNOWN = 'it is not known yet whether an address in its aggregate is in use elsewhere';

export type AddressPlacesOptions = {
  readonly config: Config;
  readonly rtnetlink: Pick<Rtnetlink, 'observed'>;
  /** The host's NICs, subnets and own addresses. */
  readonly host: () => HostView;
  /** The NICs selected for VIPs. Restored from the previous run and saved for the next. */
  readonly chosenNics: ChosenNics;
  readonly forwarding: Pick<ForwardingWatch, 'restore' | 'remembered' | 'isBooting'>;
  /** Undefined on a host without gossip. */
  readonly election: () => Election | undefined;
  readonly isDrained: () => boolean;
  /** Whether the host drains only because lbd is stopping. */
  readonly isStopping?: () => boolean;
  /** The aggregates for which this host has no routing rules, so that other machines in them would be unreachable. */
  readonly lacking: () => readonly Prefix[];
  readonly logger: Logger;
  /** Called when the set of routed VIPs may have changed. */
  readonly onChange: () => void;
};

/** The inputs for planning routed VIPs. */
export type AddressKinds = {
  readonly isDrained: boolean;
  readonly isStopping?: boolean;
  readonly isBooting: boolean;
  /** For each IP family, why it is too early to distinguish a routed VIP from another host's layer 2 VIP; undefined when it is not. */
  readonly unsure: Readonly<Record<Family, string | undefined>>;
  /** The route of a routed VIP; undefined for a layer 2 VIP. */
  readonly placeOf: (ip: Ip) => VirtualPlace | undefined;
};

export type KnownOfCluster = {
  /** Whether EndpointSlices and Nodes are known. */
  readonly endpointsSynced: boolean;
  /** Whether the API server has listed all Services. */
  readonly isComplete: boolean;
  readonly isServerAway?: boolean;
  /** Whether a Node shows that Calico runs in the cluster; undefined while lbd does not know the Nodes. */
  readonly hasCalico?: boolean | undefined;
  /** The protected addresses that no Service uses; undefined while they are not known. */
  readonly needed?: readonly NeededAddress[] | undefined;
  /** The VIPs that Services use. */
  readonly served?: ReadonlySet<Ip>;
};

/** Classifies VIPs as routed or layer 2, and persists the state needed for that: subnets, NICs and the name of lbd's link. */
export class AddressPlaces {
  readonly #options: AddressPlacesOptions;
  readonly #classifier = new AddressClassifier();
  readonly #record: SubnetRecord;
  readonly #readiness: ClassifierReadiness;
  /** Names of NICs that needed strict ARP in this run or an earlier one and have no IPv4 subnet now. */
  #nicsWithout: ReadonlySet<string>;
  #nicsInUse: readonly string[] = [];
  /** Names of the NICs that carried layer 2 VIPs in an earlier run, or shared a subnet with such a NIC. */
  readonly nicsBefore: ReadonlySet<string>;
  /** The number of members before this run; undefined until the election exists. */
  #memberCount: number | undefined;
  readonly #stopPolling: () => void;
  /** A fingerprint of the members and of this host's readiness at the last reconciliation. */
  #lastFacts = '';
  #pools: readonly PoolConfig[];
  /** The aggregates that the current plan does not use, because they have no routing rules. */
  lacking: readonly Prefix[] = [];
  /** Whether a Node shows that Calico runs in the cluster. */
  isCalicoNode = false;
  #linkName: string | undefined;
  /** Whether the API server has been unreachable at any time in this run. */
  #hadNoServer = false;
  /** Cached fingerprint of the other members, with the version of the member list. */
  #members: { readonly version: number; readonly text: string } | undefined;

  constructor(options: AddressPlacesOptions) {
    this.#options = options;
    const { config, logger } = options;
    this.#pools = servingPools(config);
    this.#classifier.setPools(this.#pools);
    const now = bootTimeMs();
    this.#readiness = new ClassifierReadiness(now);
    this.#record = new SubnetRecord({ directory: config.state.directory, logger });
    const { subnets, nics, chosen = {}, forwarding, link } = this.#record.load(now);
    options.chosenNics.restore(chosen);
    if (forwarding !== undefined) options.forwarding.restore(forwarding);
    this.#linkName = link;
    this.#classifier.restore(subnets, now);
    this.nicsBefore = new Set(nics);
    this.#nicsWithout = this.nicsBefore;
    this.#stopPolling = pollEvery(POLL_EVERY_S, () => this.#poll());
  }

  reconfigure(config: PoolsConfig): void {
    this.#pools = servingPools(config);
    this.#classifier.setPools(this.#pools);
  }

  /** Call in each reconciliation, because the host, the members or the cluster may have changed. */
  kinds({
    endpointsSynced,
    isComplete,
    isServerAway,
    hasCalico,
    needed,
    served,
  }: KnownOfCluster): AddressKinds {
    this.isCalicoNode = hasCalico === true;
    this.#hadNoServer ||= isServerAway === true;
    // The API server is responding, so wait for the Nodes. A link created earlier could get a name that conflicts with Calico.
    const isNameUnsure =
      !endpointsSynced &&
      isComplete &&
      this.#options.config.virtual.isNamed !== true &&
      this.linkName === undefined;
    const election = this.#options.election();
    const now = bootTimeMs();
    const early = this.#unsure(election, now);
    const isAggregateUnsure =
      needed === undefined && this.#pools.some(({ aggregate: { v4, v6 } }) => (v4 ?? v6) !== undefined);
    const doubt = isNameUnsure ? NODES_UNKNOWN : isAggregateUnsure ? NEEDS_UNKNOWN : undefined;
    const unsure = { v4: early.v4 ?? doubt, v6: early.v6 ?? doubt };
    this.lacking = this.#options.lacking();
    this.#lastFacts = this.#textOf(election, unsure);
    this.#classifier.update(this.#options.host(), otherSubnets(election), now, needed, served);
    return {
      // Without gossip and API server, this host knows of no other host that could forward traffic in its place.
      isBooting: this.#options.forwarding.isBooting && (election !== undefined || !this.#hadNoServer),
      isDrained: this.#options.isDrained(),
      ...(this.#options.isStopping?.() === true && { isStopping: true }),
      unsure,
      placeOf: (ip) => this.#placeOf(ip),
    };
  }

  /** Saves the state immediately: lbd may exit before the next poll, and the next run relies on the file. */
  plan(): void {
    this.#save(bootTimeMs());
  }

  /** Trims the classifier's caches to `ips`. */
  keepOnly(ips: ReadonlySet<Ip>): void {
    this.#classifier.keepOnly(ips);
  }

  /** The aggregate of a routed VIP; undefined if it has none. */
  aggregateOf(ip: Ip): Prefix | undefined {
    return this.#classifier.of(ip)?.aggregate;
  }

  /** The name of lbd's link, now or before the last boot. */
  get linkName(): string | undefined {
    return this.#options.rtnetlink.observed().links.values().find(isVirtualLink)?.name ?? this.#linkName;
  }

  /** The pool in this host's configuration that contains `ip`. */
  poolOf(ip: Ip): string | undefined {
    return this.#classifier.poolOf(ip);
  }

  /** Whether `ip` is outside the known subnets of all hosts. */
  isVirtual(ip: Ip): boolean {
    return this.#classifier.of(ip) !== undefined;
  }

  /** Blocks the allocation of an address that is reserved in its aggregate; undefined for any other. */
  verdict(ip: Ip): WireVerdict | undefined {
    // The first reconciliation gets here before the classifier's first update.
    if (!this.#classifier.knowsHost)
      this.#classifier.update(this.#options.host(), otherSubnets(this.#options.election()), bootTimeMs());
    const reason = this.#classifier.of(ip)?.reserved;
    return reason === undefined ? undefined : { kind: 'blocked', reason };
  }

  /** Hides the blocked addresses that are merely reserved in the pool's aggregate. Every aggregate has some, so they are not problems. */
  withoutReserved(pools: readonly PoolUsage[]): readonly PoolUsage[] {
    return pools.map((pool) => ({
      ...pool,
      blocked: pool.blocked.filter(({ ip }) => this.verdict(ip) === undefined),
    }));
  }

  close(): void {
    this.#stopPolling();
  }

  /** Names of the NICs that need strict ARP now, or needed it before and have had no IPv4 address since the boot. */
  nicsToGuard(): readonly string[] {
    const host = this.#options.host();
    const without = new Set(host.nics.filter((nic) => v4Subnets(nic).length === 0).map(({ name }) => name));
    const present = new Set(host.nics.map(({ name }) => name));
    this.#nicsInUse = strictArpNics(host).map(({ name }) => name);
    const remembered = new Set([...this.#nicsWithout, ...this.#nicsInUse]);
    this.#nicsWithout = new Set([...remembered].filter((name) => !present.has(name) || without.has(name)));
    return [...this.#nicsInUse, ...[...this.#nicsWithout].filter((name) => present.has(name))];
  }

  #placeOf(ip: Ip): VirtualPlace | undefined {
    const place = this.#classifier.of(ip);
    const aggregate = place?.aggregate;
    if (place === undefined || aggregate === undefined || place.route !== aggregate) return place;
    if (!this.lacking.some((prefix) => prefixContains(prefix, aggregate.network))) return place;
    const reason = `advertised as a host route: this host has no rules for the aggregate ${formatPrefix(aggregate)}`;
    return { ...place, route: prefixOf(ip, FAMILY_BITS[familyOf(ip)]), reason };
  }

  #poll(): void {
    const now = bootTimeMs();
    const election = this.#options.election();
    const isNews = this.#textOf(election, this.#unsure(election, now)) !== this.#lastFacts;
    if (isNews || now >= this.#classifier.deadline()) this.#options.onChange();
    this.#save(now);
  }

  #learnPast(election: Election, now: Instant): void {
    const { memberCount, claims } = election.persistent();
    this.#memberCount = memberCount;
    const owned = claims.filter(({ owner }) => owner !== undefined);
    this.#classifier.restoreClaimed(
      owned.map(({ ip }) => ip),
      now,
    );
  }

  #unsure(election: Election | undefined, now: Instant): Readonly<Record<Family, string | undefined>> {
    if (election !== undefined && this.#memberCount === undefined) this.#learnPast(election, now);
    const gossips = this.#options.config.gossip !== undefined;
    const facts = {
      host: this.#options.host(),
      // With gossip, the hold-down is not over until the election exists.
      isSettled: election?.ownership.inspect().settling.isSettled ?? !gossips,
      memberCount: this.#memberCount ?? 1,
      hasCompany: election !== undefined && this.#hasCompany(election),
    };
    return this.#readiness.reasons(facts, now);
  }

  #hasCompany({ swim }: Election): boolean {
    const { name: self } = this.#options.config.host;
    return swim
      .members()
      .values()
      .some(({ name, state }) => name !== self && state === 'alive');
  }

  #textOf(election: Election | undefined, unsure: Readonly<Record<Family, string | undefined>>): string {
    const lacking = this.#options.lacking().map(formatPrefix).join();
    const own = JSON.stringify([lacking, unsure.v4, unsure.v6, this.#options.isDrained()]);
    return election === undefined ? own : own + this.#membersText(election);
  }

  #membersText(election: Election): string {
    const { version } = election.swim;
    if (this.#members?.version === version) return this.#members.text;
    const subnets = new Set(otherSubnets(election).map(formatPrefix));
    const others = otherMembers(election, this.#options.config.host.name);
    const hosts = others.map(({ unready, ...facts }) => JSON.stringify({ ...facts, unready: unready.list }));
    const text = JSON.stringify([[...subnets].sort(), hosts.sort()]);
    // Do not cache while a member is down: the reason can change without a new version.
    if (others.every(({ isUsable }) => isUsable)) this.#members = { version, text };
    return text;
  }

  #save(now: Instant): void {
    const nics = [...new Set([...this.#nicsInUse, ...this.#nicsWithout])].sort();
    this.#linkName = this.linkName;
    const chosen = this.#options.chosenNics.at(now);
    const forwarding = this.#options.forwarding.remembered();
    const subnets = this.#classifier.remembered();
    this.#record.save({ subnets, nics, chosen, forwarding, link: this.#linkName }, now);
  }
}

function otherSubnets(election: Election | undefined): readonly Prefix[] {
  if (election === undefined) return [];
  return [...election.swim.members().values()].flatMap(({ meta }) =>
    meta.segments.map(({ subnet }) => subnet),
  );
}
