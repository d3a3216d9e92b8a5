import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises';
import type { Config } from '../../../config/types.ts';
import type { Controller } from '../../../daemon/controllers/controller.ts';
import { problem } from '../../../daemon/messages/problems/problem.ts';
import type { UnservedService } from '../../../daemon/plan/eligible-nodes.ts';
import { staticAddresses } from '../../../daemon/plan/static-addresses.ts';
import type { VipPlan } from '../../../daemon/plan/vip-plan.ts';
import type { KnownEndpoints } from '../../../daemon/state/endpoint-record.ts';
import type { Problem } from '../../../daemon/types.ts';
import type { ElectionView } from '../../../election/election-view.ts';
import { segmentKey } from '../../../election/segment-key.ts';
import type { EbpfProxy, MemberName } from '../../../election/types.ts';
import { type HostView, selectNic } from '../../../iface/host/nic-selection.ts';
import type { KernelChanges, KernelState } from '../../../iface/host/observed.ts';
import { sourceAddressFor } from '../../../iface/host/own-address.ts';
import type { Service, ServiceKey } from '../../../kube/types.ts';
import { type Ip, type Prefix, prefixContains } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { after, earliest, type Instant, NEVER } from '../../../lib/time.ts';
import { TableLifecycle } from '../../../nft/io/table-lifecycle.ts';
import type { AddressCheckState } from '../../../placement/types.ts';
import { DeadlineTimer } from '../../../sys/deadline-timer.ts';
import { pollEvery } from '../../../sys/poll-every.ts';
import { type TestedOwner, targetsIn, testableReferences } from '../../common/connectivity-test-owners.ts';
import { assignTestPorts } from '../../common/connectivity-test-ports.ts';
import { ConnectivityTests, type ConnectivityTestsOptions } from '../../common/io/connectivity-tests.ts';
import { isOnVipNetwork } from '../../common/vip-network-vips.ts';
import type { PeerProbes } from '../../keep-connections/feature.ts';
import { delaysResets, elementTimeoutMs } from '../../keep-connections/reset-delay.ts';
import { withBridgePorts } from '../bridge-ports.ts';
import { chooseTestVips, type TestVip } from '../connectivity-test-vips.ts';
import { isEbpfProxy, type SearchRole, type SpreadRequirements, type SpreadState } from '../facts.ts';
import { FormerSpreadHosts } from '../former-spread-hosts.ts';
import type { MeasuredConnections } from '../measured-shares.ts';
import { SPREAD_REFUSALS, type SpreadRefusal } from '../messages.ts';
import type { DelayedAddress, SearchRules } from '../nft/search-table.ts';
import type { SpreadAddressEntry } from '../nft/spread-table.ts';
import { nodePortsOf } from '../node-ports.ts';
import {
  firstExpiryOf,
  formerVipSets,
  formerVipSubjects,
  gossipedVips,
  type RecentVip,
  type RecentVips,
  withFormerVips,
  withGossipedVips,
} from '../recent-vips.ts';
import { ResetDelays } from '../reset-delays.ts';
import { SearchRoles } from '../search-roles.ts';
import { rankOf, servingHostsOf, type VipView } from '../serving-hosts.ts';
import {
  planServices,
  unlessForwarded,
  withHostsByPort,
  withObstacle,
  withSpreadHint,
} from '../shared-vips.ts';
import {
  hasRestrictedHosts,
  limitHostSets,
  limitRules,
  type SpreadAddress,
  SpreadPlanner,
} from '../spread-plan.ts';
import {
  type Addresses,
  addressesOfLocalPolicy,
  isSpreadConfigured,
  SpreadCandidates,
  type SpreadPort,
  serviceRefusalOf,
  spreadPorts,
  spreadRefusals,
  spreadRequirements,
  spreadStatics,
  testVipsOf,
  vipNetworkRefusals,
} from '../spread-ports.ts';
import { serversOf } from '../static-servers.ts';
import { SubnetHosts, type SubnetMember } from '../subnet-hosts.ts';
import type { TestRecord } from './connectivity-test-record.ts';
import type { PlainNodes } from './plain-nodes.ts';
import type { SpreadDriver } from './spread-driver.ts';
import { COUNT_EVERY_S, TrafficByHost } from './traffic-by-host.ts';

/** A previous owner keeps distributing a VIP's traffic for this long, because some clients learn of the new owner late. */
const OLD_OWNER_LINGER_MS = 5_000;
/**
 * The wait after each of two gossip messages at shutdown: "about to stop forwarding" and "stopped". Other hosts update their rules
 * and clients follow during this time.
 */
const SHUTDOWN_STEP_MS = 1_000;
/** The timeout of a VIP's nftables entry if VIPs are permanent. Otherwise the timeout follows the VIPs' kernel lifetime. */
const DEFAULT_TIMEOUT_MS = 60_000;
const RENEWALS_PER_TIMEOUT = 3;
/** At startup, how often to check whether this host knows enough to program its rules. */
const STARTUP_POLL_MS = 200;
const VIPS_PER_BATCH = 250;

/** The VIPs of one owner in one subnet that other hosts use as the source IP of their connectivity tests. */
type TestGroup = Pick<SpreadAddress, 'nic' | 'hosts'> & {
  readonly owner: MemberName;
  readonly vips: readonly TestVip[];
};

export type SpreadingOptions = {
  readonly config: Config;
  /** Returns the VIP election and its gossip members. Undefined until gossip has started. */
  readonly election: () => ElectionView | undefined;
  readonly host: () => HostView;
  readonly observed: () => Pick<KernelState, 'links'>;
  readonly isHeld: (ip: Ip) => boolean;
  /** The current kernel lifetime of layer 2 VIPs, or 0 if they are permanent. */
  readonly lifetimeMs: () => number;
  readonly services: () => ReadonlyMap<ServiceKey, Service>;
  /** Whether this host is a Kubernetes node, so that kube-proxy serves Services here. Known even without the API server. */
  readonly isNode: () => boolean;
  /** The state file with each VIP's endpoint nodes and the unhealthy Nodes, for a restart without the API server. */
  readonly knownEndpoints: () => KnownEndpoints | undefined;
  readonly testRecord: Pick<TestRecord, 'owners' | 'save' | 'vips' | 'saveVips' | 'close'>;
  readonly ebpfProxy: () => EbpfProxy | undefined;
  /** The seed for hashing clients to hosts. It is derived from the gossip key, and so is the same on all hosts. */
  readonly clusterSeed: () => number;
  /** Gossips this host's metadata again. Called when the active-active state in it (`advertised`) changes. */
  readonly gossipMeta: () => void;
  /** The result of each `[[address]]`'s health check on this host. */
  readonly checkStates: () => ReadonlyMap<string, AddressCheckState>;
  readonly runTestConnection: ConnectivityTestsOptions['run'];
  readonly probes: Pick<PeerProbes, 'watchHosts' | 'isReachable' | 'mayForward'>;
  readonly nodes: Pick<
    PlainNodes,
    'update' | 'all' | 'isProbingComplete' | 'unreachableIps' | 'inSubnet' | 'close'
  >;
  readonly driver: Pick<
    SpreadDriver,
    | 'hasEarlierRules'
    | 'update'
    | 'renew'
    | 'updateServers'
    | 'updateNodePorts'
    | 'remove'
    | 'close'
    | 'takeTraffic'
  >;
  readonly logger: Logger;
  readonly now: () => Instant;
};

/** The active-active controller: programs the kernel so that several hosts serve the connections to one layer 2 VIP. */
export class Spreading implements Controller {
  readonly #options: SpreadingOptions;
  #planner = new SpreadPlanner();
  readonly #servingHistory = new FormerSpreadHosts();
  readonly #searchRoles = new SearchRoles();
  readonly #resetDelays = new ResetDelays();
  readonly #tables = new TableLifecycle({
    sync: () => this.#sync(),
    onRejected: () => this.#options.logger.problemsChanged(),
    problems: (reason) => [problem('not-spread', { reason })],
  });
  readonly #syncTimer = new DeadlineTimer(() => this.schedule());
  readonly #traffic: TrafficByHost;
  #stopCounting: () => void = () => {};
  #config: Config;
  #requirements: ReturnType<typeof spreadRequirements>;
  /** Whether the kernel is set up to serve the `[[address]]` connections that other hosts forward here. */
  #servesStaticVips = false;
  #plan: VipPlan | undefined;
  readonly #possibleVips = new SpreadCandidates();
  /** The plan's VIPs that may request active-active, and are not on a VIP network. */
  #candidates: Addresses = [];
  #proxy: EbpfProxy | undefined;
  #portsByVip: ReadonlyMap<Ip, readonly SpreadPort[]> = new Map();
  /** The active-active VIPs that this host has no rules for yet. Filled only at startup, on a host that is not a Kubernetes node. */
  #pendingVips: ReadonlyMap<Ip, unknown> = new Map();
  #spreadAddresses: ReadonlyMap<Ip, SpreadAddress> = new Map();
  #refusals: ReadonlyMap<Ip, SpreadRefusal> = new Map();
  #loggedRefusals: ReadonlySet<SpreadRefusal> = new Set();
  /** The VIPs that are active-active, or were within the last day. */
  #recentVips: RecentVips = new Map();
  #formerVipSubjects: readonly string[];
  /** For each VIP that this host owns or has just released, when this host stops distributing its traffic among the hosts. */
  readonly #distributeUntil = new Map<Ip, Instant>();
  readonly #tests: ConnectivityTests;
  #lastGossipedJson: string | undefined;
  #forwardingRole: SearchRole;
  /** Whether this host is not a node but can own active-active VIPs, by forwarding their traffic to nodes. Undefined until known. */
  #canOwnAsNonNode: boolean | undefined;
  #hasEarlierRules: boolean;
  /** The last sync has ended, and has left no rules, no recent VIPs and nothing to gossip. */
  #isCleanedUp = false;

  constructor(options: SpreadingOptions) {
    this.#options = options;
    this.#config = options.config;
    this.#hasEarlierRules = options.driver.hasEarlierRules;
    this.#forwardingRole = this.#hasEarlierRules ? 'passes-on' : 'never';
    // The kernel still searches for these VIPs, so the other hosts must go on too.
    this.#formerVipSubjects = this.#hasEarlierRules
      ? formerVipSubjects(options.testRecord.vips, () => true)
      : [];
    this.#requirements = spreadRequirements(options.config);
    this.#tests = new ConnectivityTests({
      run: options.runTestConnection,
      onChange: () => this.#gossipIfChanged(),
      logger: options.logger,
      now: options.now,
      // Trust the saved connectivity test results only if just lbd restarted. After a boot, the host may be on another switch port.
      verifiedBefore: this.#hasEarlierRules ? options.testRecord.owners : [],
    });
    this.#traffic = new TrafficByHost(options.driver);
  }

  /** What this host gossips about active-active. Undefined if this host does not use the feature. */
  get advertised(): SpreadState | undefined {
    const { services, statics } = this.#requirements;
    const isRequested =
      isSpreadConfigured(this.#config) || this.#portsByVip.size > 0 || this.#hasEarlierRules;
    const settings = [
      ...(isRequested ? [services.settings] : []),
      ...(this.#servesStaticVips ? [statics.settings] : []),
    ];
    const search = this.#forwardingRole;
    if (settings.length === 0 && search === 'never') return undefined;
    const { verifiedOwners, blockedOwners } = this.#tests;
    return {
      settings,
      isNode: this.#options.isNode(),
      proxy: this.#proxy,
      search,
      formerVips: this.#formerVipSubjects,
      ...(this.#tables.error !== undefined && { hasFailed: true }),
      verifiedOwners,
      blockedOwners,
      // Just after a restart, assume that this host can still forward to nodes, so that the restart alone does not move its VIPs.
      ownsForNodes: this.#canOwnAsNonNode ?? (this.#hasEarlierRules && !this.#options.isNode()),
      silentNodes: this.#options.nodes.unreachableIps,
    };
  }

  /** Whether this host has no active-active rules for the VIP yet, and would reset or drop connections if it owned the VIP. */
  lacksRules(ip: Ip): boolean {
    if (this.#forwardingRole !== 'never' || this.#tables.error !== undefined) return false;
    if (this.#options.isNode()) return this.#isByPort(ip) && !this.#refusals.has(ip);
    return this.#requirementsOf(ip).needsNode && (this.#plan === undefined || this.#pendingVips.has(ip));
  }

  /** Whether the ports of any VIP have different hosts. */
  get forwardsPorts(): boolean {
    return this.#spreadAddresses.values().some(({ services }) => services !== undefined);
  }

  #isByPort(ip: Ip): boolean {
    return this.#plan?.wanted.addresses.get(ip)?.nodesByService !== undefined;
  }

  get #self(): MemberName {
    return this.#config.host.name as MemberName;
  }

  start(): void {
    this.#tables.open();
    this.schedule();
    this.#stopCounting = pollEvery(COUNT_EVERY_S, () => this.#tables.enqueue(() => this.#readCounters()));
  }

  reconfigure(config: Config): void {
    this.#config = config;
    this.#requirements = spreadRequirements(config);
    this.schedule();
  }

  apply(plan: VipPlan): void {
    this.#plan = plan;
    const { services, isNode } = this.#options;
    const candidates = this.#possibleVips.among(plan.addresses, services(), this.#config);
    const { ordinary = [], onNetwork = [] } = Object.groupBy(candidates, ({ ip }) =>
      isOnVipNetwork(ip, this.#options.host()) ? 'onNetwork' : 'ordinary',
    );
    this.#candidates = ordinary;
    this.#refusals = new Map([
      ...spreadRefusals(ordinary, services(), this.#config),
      ...vipNetworkRefusals(onNetwork, services(), this.#config),
    ]);
    const awaitsFirstRules = this.#forwardingRole === 'never' && !isNode();
    this.#pendingVips = awaitsFirstRules ? spreadPorts(ordinary, services(), this.#config) : new Map();
    this.#logRefusals();
    this.schedule();
  }

  kernelChanged({ links }: KernelChanges): void {
    // Update the rules when a link appears or disappears, because the kernel deletes a NIC's rules together with the NIC.
    if (links.present.length > 0 || links.gone.length > 0) this.schedule();
  }

  /** Requests a rule update, because a member's gossip may have changed whether it can serve connections or forward packets. */
  membersChanged(): void {
    if (this.#servesStaticVips || this.#recentVips.size > 0 || this.#hasGossipedVips) this.schedule();
  }

  /** Requests an update of the active-active rules. Call it when members, VIP owners or this host's NICs may have changed. */
  schedule(): void {
    if (!this.#isCleanedUp || this.#isInUse) this.#tables.schedule();
  }

  /** Whether the configuration, a VIP or another host asks for active-active. */
  get #isInUse(): boolean {
    const isConfigured = isSpreadConfigured(this.#config) || spreadStatics(this.#config).length > 0;
    return isConfigured || this.#candidates.length > 0 || this.#hasGossipedVips;
  }

  get #hasGossipedVips(): boolean {
    const peers = this.#options.election()?.peers;
    return peers !== undefined && formerVipSets(peers).length > 0;
  }

  problems(): readonly Problem[] {
    return this.#tables.problems();
  }

  get spreadAddresses(): ReadonlyMap<Ip, SpreadAddress> {
    return this.#spreadAddresses;
  }

  /**
   * Leaves out the Services whose ports the owner forwards, and says what would help the others. It uses gossip and not this host's
   * rules, which lag behind the plan and cover only this host's subnets.
   */
  unserved(services: readonly UnservedService[], plan: VipPlan): readonly UnservedService[] {
    const { probes, host, ebpfProxy, now } = this.#options;
    const election = this.#options.election();
    if (election === undefined) return services;
    const subnetHosts = new SubnetHosts(
      election.peers,
      (ip) => probes.isReachable(ip),
      now(),
      new SearchRoles(),
    );
    const subnets = election.peers.all.flatMap(({ addresses }) => addresses.map(({ subnet }) => subnet));
    return services.flatMap((service) => {
      const { ip, key, isApart } = service;
      const refusal = this.#refusals.get(ip);
      if (refusal !== undefined) return isApart ? withObstacle(service, SPREAD_REFUSALS[refusal]) : service;
      const placement = election.ownership.placementOf(ip);
      const subnet = subnets.find((each) => prefixContains(each, ip));
      if (placement === undefined || subnet === undefined || isOnVipNetwork(ip, host())) return service;
      const nodes = plan.wanted.addresses.get(ip)?.nodesByService?.get(key);
      if (nodes === undefined)
        return isApart && ebpfProxy() === undefined ? withSpreadHint(service) : service;
      const ownRefusal = this.#refusalOf(key, ip);
      if (ownRefusal !== undefined) return withObstacle(service, SPREAD_REFUSALS[ownRefusal]);
      const view = this.#viewOf({ election, placement, unhealthyNodes: new Map() }, subnet, subnetHosts);
      return unlessForwarded(service, view, nodes);
    });
  }

  #refusalOf(key: string, ip: Ip): SpreadRefusal | undefined {
    const service = this.#options.services().get(key as ServiceKey);
    return service && serviceRefusalOf(service, ip);
  }

  /** Contains this host's name if no machine responds to its connectivity tests, and is empty otherwise. */
  get hostsWithoutTestTarget(): ReadonlySet<MemberName> {
    return new Set(this.#tests.isInconclusive ? [this.#self] : []);
  }

  /** The VIPs whose Services request active-active but cannot have it, each with the reason. */
  get refused(): ReadonlyMap<Ip, SpreadRefusal> {
    return this.#refusals;
  }

  /** The VIPs of other owners for which this host may be serving connections. */
  get remoteVips(): ReadonlySet<Ip> {
    return new Set(this.#recentVips.keys().filter((ip) => !this.#options.isHeld(ip)));
  }

  get nodesWithoutLbd(): PlainNodes['all'] {
    return this.#options.nodes.all;
  }

  /** The traffic that this host, as the owner of active-active VIPs, has sent to each serving host. */
  get traffic(): TrafficByHost['totals'] {
    return this.#traffic.totals;
  }

  /** The VIP's recent connections per serving host. Undefined unless this host owns it, because only the owner sees them all. */
  measuredConnectionsOf(ip: Ip): MeasuredConnections | undefined {
    return this.#options.isHeld(ip) ? this.#traffic.recent.of(ip) : undefined;
  }

  /** Announces that this host will stop forwarding packets. Call it before gossip stops, if the rules will vanish with this process. */
  async leave(): Promise<void> {
    const election = this.#options.election();
    if (
      this.#forwardingRole !== 'passes-on' ||
      election === undefined ||
      this.#neighbourIps(election).size === 0
    )
      return;
    for (const role of ['leaving', 'ended'] as const) {
      this.#forwardingRole = role;
      this.#gossipIfChanged();
      await sleep(SHUTDOWN_STEP_MS);
    }
  }

  async close(): Promise<void> {
    this.#tests.close();
    this.#syncTimer.close();
    this.#stopCounting();
    await this.#tables.close();
    this.#options.nodes.close();
    await this.#options.testRecord.close();
    await this.#options.driver.close();
  }

  /** Logs each reason that prevents active-active, once, when it first appears. */
  #logRefusals(): void {
    const reasons = new Set(this.#refusals.values());
    if (this.#proxy !== undefined && this.#portsByVip.size > 0) reasons.add(this.#proxy);
    for (const reason of reasons.difference(this.#loggedRefusals))
      this.#options.logger.warn({ reason: SPREAD_REFUSALS[reason] }, 'spread.unavailable');
    this.#loggedRefusals = reasons;
  }

  async #readCounters(): Promise<void> {
    const members = this.#options.election()?.peers.all;
    if (members !== undefined) await this.#traffic.readCounters(members, this.#options.nodes.all, this.#self);
  }

  async #sync(): Promise<void> {
    const { election: electionOf, services, clusterSeed, probes, nodes, isNode, driver, now } = this.#options;
    this.#isCleanedUp = false;
    // Program the DNAT for `[[address]]` VIPs first: before this host acquires one, and before other hosts forward connections here.
    await this.#syncStaticVipDnat();
    const election = electionOf();
    // Keep the previous process's rules until gossip has started and the desired VIPs are known.
    if (election === undefined || this.#plan === undefined) return;
    // Gossip early whether this host is a Kubernetes node, because other hosts need that for their first rules.
    this.#gossipIfChanged();
    if (!election.peers.areKnown) return this.#syncTimer.set(after(now(), STARTUP_POLL_MS));
    this.#portsByVip = spreadPorts(this.#candidates, services(), this.#config);
    const vips = testVipsOf(this.#candidates, services(), this.#config);
    this.#proxy = this.#options.ebpfProxy();
    this.#logRefusals();
    this.#gossipIfChanged();
    const gossiped = gossipedVips(this.#plan.addresses, formerVipSets(election.peers));
    // Without any Services yet, the saved VIPs would only replace the previous process's rules with empty ones.
    if (this.#plan.areServicesListed || this.#portsByVip.size + this.#recentVips.size + gossiped.size > 0)
      this.#updateRecentVips(vips, gossiped, now());
    if (this.#recentVips.size === 0) {
      this.#tests.update(new Map());
      probes.watchHosts('spread', new Set());
      nodes.close();
      // Keep the rules until the Services have been listed, because some of their VIPs may turn out to be active-active.
      if (!this.#plan.areServicesListed) return;
      this.#tables.record(undefined);
      this.#spreadAddresses = new Map();
      this.#forwardingRole = 'never';
      this.#hasEarlierRules = false;
      this.#canOwnAsNonNode = undefined;
      this.#gossipIfChanged();
      await driver.remove();
      this.#isCleanedUp = this.advertised === undefined;
      return;
    }
    const entries = this.#renewEntries(now());
    // Start probing before choosing the serving hosts, so that no host is left out merely because its gossip has stopped.
    probes.watchHosts('spread', this.#neighbourIps(election));
    const subnetHosts = new SubnetHosts(
      election.peers,
      (ip) => probes.isReachable(ip),
      now(),
      this.#searchRoles,
    );
    nodes.update(!isNode());
    const known = this.#options.knownEndpoints();
    const { endpointsSynced } = this.#plan;
    const knowsNodes = endpointsSynced || known !== undefined;
    // This host is not a node and has just restarted. Keep the old rules until it knows which nodes it can forward connections to.
    if (this.#hasEarlierRules && !isNode() && !(knowsNodes && nodes.isProbingComplete)) {
      await driver.renew(entries);
      return this.#syncTimer.set(after(now(), STARTUP_POLL_MS));
    }
    this.#hasEarlierRules = false;
    this.#canOwnAsNonNode = knowsNodes && !isNode() && this.#proxy === undefined;
    const unlisted = endpointsSynced
      ? new Set<Ip>()
      : addressesOfLocalPolicy(this.#plan.addresses, services());
    // Until the API server has listed the Nodes, take their health from the state file.
    const unhealthyNodes = (endpointsSynced ? undefined : known?.yielding) ?? new Map<string, string>();
    const planned: SpreadAddress[] = [];
    for (const [index, [ip, recent]] of [...this.#recentVips].entries()) {
      const lacksEndpoints = unlisted.has(ip) && known?.endpoints.has(ip) !== true;
      const address = this.#planVip(ip, recent, election, subnetHosts, { lacksEndpoints, unhealthyNodes });
      if (address !== undefined) planned.push(address);
      if (index % VIPS_PER_BATCH === 0) await nextTurn();
    }
    const spreadAddresses = new Map<Ip, SpreadAddress>();
    const planner = new SpreadPlanner(this.#planner);
    const limited = withHostsByPort(limitHostSets(planned));
    for (const address of limited)
      if (this.#portsByVip.has(address.ip)) spreadAddresses.set(address.ip, address);
    for (const [index, address] of limitRules(limited, this.#self).entries()) {
      planner.add(address);
      if (index % VIPS_PER_BATCH === 0) await nextTurn();
    }
    this.#planner = planner;
    this.#spreadAddresses = spreadAddresses;
    const refusal = await this.#syncStaticVipDnat();
    const testGroups = this.#groupTestVips(vips, election, subnetHosts);
    const references = testableReferences(this.#config.gossip, election.ownership.claims());
    this.#tests.update(
      this.#proxy === undefined ? this.#ownersToTest(testGroups, subnetHosts, references) : new Map(),
    );
    const ownGroups = [...testGroups.values()].filter(({ owner }) => owner === this.#self);
    const targets = ownGroups.flatMap(({ nic, hosts, vips: chosen }) =>
      chosen.map((vip) => ({ ...vip, nic, hosts })),
    );
    const { spread, search: wanted } = planner.finish(clusterSeed(), targets);
    // Do not forward packets of unknown connections if the firewall would drop them: a reset is better than a hanging connection.
    const search = { ...wanted, addresses: wanted.addresses.filter(({ ip }) => probes.mayForward(ip)) };
    const ports = isNode() ? [] : nodePortsOf(this.#self, this.#options.host(), spreadAddresses.values());
    const rules = withBridgePorts(spread, this.#options.observed().links);
    this.#resetDelays.update(election.peers.all, now());
    const failure =
      (await driver.update(rules, search, entries, this.#delayedVips(search, now()))) ??
      (await driver.updateNodePorts(ports)) ??
      refusal;
    this.#tables.record(failure);
    if (failure !== undefined) return this.#gossipIfChanged();
    if (this.#forwardingRole === 'never') this.#forwardingRole = 'passes-on';
    this.#gossipIfChanged();
    this.#syncTimer.set(
      earliest(
        subnetHosts.deadline,
        firstExpiryOf(this.#recentVips),
        entries.length > 0 ? after(now(), this.#entryTimeoutMs / RENEWALS_PER_TIMEOUT) : NEVER,
      ),
    );
  }

  /** Programs the DNAT from active-active `[[address]]` VIPs to their servers. Resolves with the reason if the kernel rejects it. */
  async #syncStaticVipDnat(): Promise<string | undefined> {
    const { host, checkStates, driver } = this.#options;
    const servers = serversOf(this.#config, this.#self, host(), checkStates(), this.#spreadAddresses);
    const refusal = await driver.updateServers(servers);
    this.#servesStaticVips = servers.length > 0 && refusal === undefined;
    return refusal;
  }

  /** The IPs of the other hosts in this host's subnets, whether or not their lbd is running. */
  #neighbourIps({ peers }: ElectionView): ReadonlySet<Ip> {
    const subnets = this.#options.host().nics.flatMap((nic) => nic.subnets);
    const ips = peers.others.flatMap(({ addresses }) => addresses.map(({ ip }) => ip));
    return new Set(ips.filter((ip) => subnets.some((subnet) => prefixContains(subnet, ip))));
  }

  /** Remembers VIPs after they stop being active-active, because other hosts still have connections to them. */
  #updateRecentVips(vips: ReadonlyMap<Ip, TestVip>, gossiped: RecentVips, now: Instant): void {
    const { testRecord } = this.#options;
    const active = new Map(
      this.#portsByVip.entries().map(([ip, ports]) => [ip, { ports, tenant: vips.get(ip)?.tenant ?? '' }]),
    );
    const isWanted = (ip: Ip) => this.#plan?.wanted.addresses.has(ip) !== false;
    const own = withFormerVips(active, testRecord.vips, isWanted, now);
    const recent = withGossipedVips(own, gossiped);
    for (const ip of this.#recentVips.keys()) if (!recent.has(ip)) this.#servingHistory.forget(ip);
    this.#recentVips = recent;
    this.#formerVipSubjects = formerVipSubjects(own, isWanted);
    testRecord.saveVips(own);
  }

  #delayedVips({ addresses }: SearchRules, now: Instant): readonly DelayedAddress[] {
    if (!delaysResets(this.#config)) return [];
    const statics = staticAddresses(this.#config.addresses);
    return addresses.flatMap(({ ip, ifIndex }) => {
      const remainingMs = statics.has(ip) ? 0 : this.#resetDelays.remainingMs(ip, now);
      return remainingMs > 0 ? { ip, ifIndex, timeoutMs: elementTimeoutMs(remainingMs) } : [];
    });
  }

  #gossipIfChanged(): void {
    const advertised = JSON.stringify([this.advertised]);
    if (advertised === this.#lastGossipedJson) return;
    this.#lastGossipedJson = advertised;
    this.#options.testRecord.save(this.#tests.verifiedOwners);
    this.#options.gossipMeta();
  }

  /** Chooses the VIPs that serve as source IPs of connectivity tests, for each subnet and owner, including this host. */
  #groupTestVips(
    vips: ReadonlyMap<Ip, TestVip>,
    election: ElectionView,
    subnetHosts: SubnetHosts,
  ): ReadonlyMap<string, TestGroup> {
    const host = this.#options.host();
    const claims = election.ownership.claims();
    const subnetOf = (ip: Ip) => {
      const selection = selectNic(ip, host);
      return selection.kind === 'nic' ? segmentKey(selection.subnet) : undefined;
    };
    const groups = Map.groupBy(
      vips.values(),
      ({ ip }) => `${this.#spreadAddresses.get(ip)?.subnet ?? subnetOf(ip)} ${claims.get(ip)?.owner}`,
    );
    const testGroups = new Map<string, TestGroup>();
    for (const [key, group] of groups) {
      const ip = group[0]?.ip;
      const [owner, selection] = ip === undefined ? [] : [claims.get(ip)?.owner, selectNic(ip, host)];
      if (owner === undefined || selection?.kind !== 'nic') continue;
      const hosts = subnetHosts.inSubnet(selection.subnet);
      testGroups.set(key, { owner, nic: selection.nic, hosts, vips: chooseTestVips(group, hosts.length) });
    }
    return testGroups;
  }

  /** The connectivity tests to run: one for each other owner of active-active VIPs in each subnet. */
  #ownersToTest(
    testGroups: ReadonlyMap<string, TestGroup>,
    subnetHosts: SubnetHosts,
    references: readonly Ip[],
  ): ReadonlyMap<string, TestedOwner> {
    const host = this.#options.host();
    const self = this.#self;
    const owners = new Map<string, TestedOwner>();
    for (const [key, { owner: name, vips }] of testGroups) {
      const [vip, spareVip] = vips.map(({ ip }) => ip);
      if (vip === undefined || name === self) continue;
      const selection = selectNic(vip, host);
      const localIp = selection.kind === 'nic' ? sourceAddressFor(host, selection.nic, vip) : undefined;
      if (selection.kind !== 'nic' || localIp === undefined) continue;
      const hosts = subnetHosts.inSubnet(selection.subnet);
      const ability = hosts
        .find((each) => each.name === name && each.isRunning)
        ?.abilityFor(self, this.#requirementsOf(vip));
      // Skip an owner that would not forward the test's replies to this host: it has no rule for them, or eBPF bypasses the rule.
      if (ability === undefined || ability === 'other-settings' || isEbpfProxy(ability)) continue;
      const ports = assignTestPorts(hosts.map((each) => each.name)).get(self) ?? [];
      const members = hosts.flatMap(({ ip, name: other, port, isRunning }) =>
        ip === undefined || other === name || !isRunning ? [] : [{ ip, port }],
      );
      owners.set(key, {
        name,
        vip,
        spareVip,
        localIp,
        ports,
        targets: targetsIn(selection.subnet, members, host, references),
      });
    }
    return owners;
  }

  #planVip(
    ip: Ip,
    { ports, tenant }: RecentVip,
    election: ElectionView,
    subnetHosts: SubnetHosts,
    { lacksEndpoints, unhealthyNodes }: Required<Pick<SpreadAddress, 'lacksEndpoints' | 'unhealthyNodes'>>,
  ): SpreadAddress | undefined {
    const selection = selectNic(ip, this.#options.host());
    const elected = election.ownership.placementOf(ip);
    if (selection.kind !== 'nic' || elected === undefined) return undefined;
    const placement = lacksEndpoints ? { ...elected, nodes: undefined } : elected;
    const view = this.#viewOf(
      { election, placement, lacksEndpoints, unhealthyNodes },
      selection.subnet,
      subnetHosts,
    );
    const { owner, hosts, blockers } = view;
    const { eligible, spreadHosts, outranked, nodes, candidates } = servingHostsOf(view);
    const nodesByService = this.#plan?.wanted.addresses.get(ip)?.nodesByService;
    const forwarded = nodesByService?.entries().filter(([key]) => this.#refusalOf(key, ip) === undefined);
    const services = forwarded && planServices(view, new Map(forwarded), this.#options.services());
    const subnet = segmentKey(selection.subnet);
    const scope = hasRestrictedHosts(placement) ? this.#servingHistory.separateHistoryOf(ip, subnet) : subnet;
    const servers = services?.reduce((all, each) => all.union(each.spreadHosts), candidates) ?? candidates;
    const searchedHosts = this.#servingHistory.hostsToSearch(scope, hosts, servers, this.#options.now());
    const { ifIndex, name } = selection.nic;
    return {
      ip,
      tenant,
      ports,
      owner,
      placement,
      unhealthyNodes,
      lacksEndpoints,
      nic: { ifIndex, name },
      subnet,
      isDistributedHere: this.#distributeUntil.has(ip),
      eligible,
      spreadHosts,
      ...(outranked && { outranked }),
      ...(services && { services }),
      blockers,
      hosts,
      searchedHosts,
      lastSoleHost: this.#servingHistory.lastSoleHost(ip, owner, spreadHosts),
      nodes: services ? [...new Set([...nodes, ...services.flatMap((each) => each.nodes)])] : nodes,
    };
  }

  /** The owner to plan the VIP's rules for. A host that is not a node plans as if it had replaced a dead owner, to be ready for failover. */
  #ownerOf(ip: Ip, { ownership }: ElectionView, hosts: readonly SubnetMember[]): MemberName {
    const owner = ownership.claims().get(ip)?.owner ?? this.#self;
    const isRunning = hosts.some((host) => host.name === owner && host.isRunning);
    return isRunning || this.#options.isNode() ? owner : this.#self;
  }

  #viewOf(
    {
      election,
      placement,
      unhealthyNodes,
      lacksEndpoints = false,
    }: Pick<VipView, 'election' | 'placement' | 'lacksEndpoints' | 'unhealthyNodes'>,
    subnet: Prefix,
    subnetHosts: SubnetHosts,
  ): VipView {
    const { ip, choice } = placement;
    const hosts = subnetHosts.inSubnet(subnet);
    const owner = this.#ownerOf(ip, election, hosts);
    const requirements = this.#requirementsOf(ip);
    const blockers = subnetHosts.blockers(subnet, owner, requirements);
    const isNode = blockers.get(owner) !== 'no-node';
    // A node without lbd counts as up if the VIP's owner, which forwards to it, can reach it.
    const ownerHost = isNode || owner === this.#self ? undefined : hosts.find(({ name }) => name === owner);
    const plainNodes = isNode ? [] : this.#options.nodes.inSubnet(subnet, ownerHost?.cannotReachNode);
    const ownerRank =
      choice && isNode ? this.#servingHistory.bestRank(ip, owner, rankOf(election, placement, owner)) : 0;
    return {
      election,
      placement,
      unhealthyNodes,
      lacksEndpoints,
      requirements,
      hosts,
      owner,
      blockers,
      plainNodes,
      ownerRank,
    };
  }

  #requirementsOf(ip: Ip): SpreadRequirements {
    return this.#requirements[staticAddresses(this.#config.addresses).has(ip) ? 'statics' : 'services'];
  }

  get #entryTimeoutMs(): number {
    return (this.#options.lifetimeMs() || DEFAULT_TIMEOUT_MS) + OLD_OWNER_LINGER_MS;
  }

  #renewEntries(now: Instant): readonly SpreadAddressEntry[] {
    const { isHeld, isNode } = this.#options;
    // A host without kube-proxy programs all VIPs in advance. Otherwise it would refuse connections to one that it has just acquired.
    const needsAll = !isNode();
    // A node does so for a VIP whose ports have different hosts. It would drop the packets of Services that have no endpoint here.
    const isSpread = (ip: Ip): boolean => needsAll || isHeld(ip) || this.#isByPort(ip);
    for (const ip of this.#portsByVip.keys())
      if (isSpread(ip)) this.#distributeUntil.set(ip, after(now, this.#entryTimeoutMs));
    for (const [ip, until] of this.#distributeUntil) {
      const last = after(now, OLD_OWNER_LINGER_MS);
      if (until <= now || !this.#portsByVip.has(ip)) this.#distributeUntil.delete(ip);
      else if (until > last && !isSpread(ip)) this.#distributeUntil.set(ip, last);
    }
    return [...this.#distributeUntil].map(([ip, until]) => ({ ip, timeoutMs: Math.round(until - now) }));
  }
}
