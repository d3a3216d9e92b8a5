import type { Config } from '../../../config/types.ts';
import type { Controller } from '../../../daemon/controllers/controller.ts';
import { problem } from '../../../daemon/messages/problems/problem.ts';
import type { PlannedVip, VipPlan } from '../../../daemon/plan/vip-plan.ts';
import type { Problem } from '../../../daemon/types.ts';
import type { ElectionView } from '../../../election/election-view.ts';
import type { EbpfProxy, MemberName } from '../../../election/types.ts';
import { type HostView, selectNic } from '../../../iface/host/nic-selection.ts';
import type { KernelChanges, KernelState } from '../../../iface/host/observed.ts';
import type {
  EndpointSlice,
  EventNote,
  Node,
  NodeName,
  NodePods,
  Service,
  ServiceKey,
} from '../../../kube/types.ts';
import type { Ip, Prefix } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { PORTS_PER_BLOCK } from '../../../lib/port-ranges.ts';
import { after, earliest, type Instant, NEVER } from '../../../lib/time.ts';
import { TableLifecycle } from '../../../nft/io/table-lifecycle.ts';
import { DeadlineTimer } from '../../../sys/deadline-timer.ts';
import { pollEvery } from '../../../sys/poll-every.ts';
import {
  type ConnectivityState,
  pathKey,
  testableReferences,
} from '../../common/connectivity-test-owners.ts';
import { ConnectivityTests, type ConnectivityTestsOptions } from '../../common/io/connectivity-tests.ts';
import { isOnVipNetwork } from '../../common/vip-network-vips.ts';
import type { PeerProbes } from '../../keep-connections/feature.ts';
import { OWNER_EXPIRY_MS } from '../../keep-connections/owner-history.ts';
import { EgressAddresses, egressIpsByNamespace, lostVips } from '../egress-addresses.ts';
import {
  decideEgress,
  detoursOf,
  type EgressDecision,
  type EgressInputs,
  mayKeepSourceIp,
  ownersToTest,
  pathStateOf,
  portBlockInputs,
  snatPodsOf,
} from '../egress-decision.ts';
import {
  blocksOfServices,
  clusterNetworks,
  type EgressNeighbour,
  type EgressPath,
  egressNeighbours,
  egressPathOf,
  hostsOfBlocks,
  refusedPath,
  withInheritedHosts,
} from '../egress-plan.ts';
import {
  allowedNamespaces,
  type EgressPods,
  type EgressService,
  egressPods,
  egressServices,
  isForEgress,
  podNetworkOf,
  podsOfKernel,
} from '../egress-pods.ts';
import type { EgressRules, SnatPod } from '../egress-table.ts';
import type { EgressState } from '../facts.ts';
import type { EgressRefusal } from '../messages.ts';
import {
  ackTexts,
  type BlockCommand,
  blockOwners,
  type PortBlockInputs,
  PortBlocks,
} from '../port-blocks.ts';
import { egressOf, type PortShortage, shortageText } from '../status.ts';
import type {
  countEgressFlows,
  PortUsage,
  resetVipFlows,
  resetWrongSourceFlows,
} from './egress-conntrack.ts';
import type { EgressDriver, InheritedEgress } from './egress-driver.ts';

/** Kernel timeout of a pod's entry: how long pods keep their egress IP if lbd hangs. */
const POD_TIMEOUT_MS = 30_000;
/** lbd renews the pods' nftables entries this many times per `POD_TIMEOUT_MS`. */
const RENEWALS_PER_TIMEOUT = 3;
/** Interval for checking whether the startup wait has ended. During that wait, this host acquires no VIP. */
const STARTUP_POLL_MS = 200;
/** After a restart, pods keep their egress IP for this long while other hosts acknowledge which source ports this host owns. */
const RESTART_GRACE_MS = 30_000;
const COUNT_EVERY_S = 10;
/** Warn when the connections to one server use this fraction of the available ports. */
const PORT_WARNING_RATIO = 3 / 4;

const NO_PORT_USAGE: PortUsage = { total: 0, peak: 0, blocks: new Map(), addresses: new Map() };
const NO_BLOCKS = { activeBlocks: [], blocksByVip: new Map() };

export type EgressOptions = {
  readonly config: Config;
  /** Returns the VIP election and its gossip members. Undefined until gossip has started. */
  readonly election: () => ElectionView | undefined;
  readonly host: () => HostView;
  readonly observed: () => Pick<KernelState, 'routes' | 'links'>;
  readonly services: () => ReadonlyMap<ServiceKey, Service>;
  readonly endpointSlices: () => ReadonlyMap<string, EndpointSlice>;
  /** Returns the cluster's Nodes. Undefined until the API server has listed them. */
  readonly nodes: () => ReadonlyMap<NodeName, Node> | undefined;
  readonly endpointsSynced: () => boolean;
  /** Returns this node's Pods. `isNeeded` starts or stops the API watch on them. */
  readonly pods: (isNeeded: boolean) => NodePods;
  readonly ebpfProxy: () => EbpfProxy | undefined;
  readonly probes: Pick<PeerProbes, 'watchHosts' | 'isReachable'>;
  /** Claims or releases a SNAT port range. Hosts agree on the owners of these ranges with the same election as for VIPs. */
  readonly submitBlockOrder: (command: BlockCommand) => void;
  /** Gossips this host's metadata again. Called when the egress state in it (`advertised`) changes. */
  readonly gossipMeta: () => void;
  readonly runTestConnection: ConnectivityTestsOptions['run'];
  readonly driver: Pick<EgressDriver, 'hasEarlierRules' | 'readInherited' | 'update' | 'remove' | 'close'>;
  readonly resetWrongSourceFlows: typeof resetWrongSourceFlows;
  readonly resetVipFlows: typeof resetVipFlows;
  readonly countEgressFlows: typeof countEgressFlows;
  readonly event: (note: EventNote) => void;
  readonly logger: Logger;
  readonly now: () => Instant;
};

/** The egress controller: programs the kernel so that pods use their Service's VIP as source IP, and replies reach their host. */
export class Egress implements Controller {
  readonly #options: EgressOptions;
  readonly #portBlocks: PortBlocks;
  readonly #connectivityTests: ConnectivityTests;
  readonly #tables = new TableLifecycle({
    sync: () => this.#sync(),
    onRejected: () => this.#options.logger.problemsChanged(),
    problems: (reason) => [problem('egress-rules-rejected', { reason })],
  });
  readonly #syncTimer = new DeadlineTimer(() => this.schedule());
  #stopCounting: () => void = () => {};
  #config: Config;
  #plan: VipPlan | undefined;
  /** Each pod's egress IP as programmed in the kernel. At startup, as the previous process left it. */
  #podVips: ReadonlyMap<Ip, Ip> = new Map();
  /** Each egress IP with its Services, as of the last rule update. Used to detect that a namespace has lost a VIP. */
  #servicesByVip: EgressAddresses['servicesByVip'] = new Map();
  /** The pairs of egress IP and outgoing NIC for which the kernel has SNAT entries. */
  #egressIpNics: ReadonlySet<string> = new Set();
  /** When the pods' nftables entries were last renewed. The kernel expires them after `POD_TIMEOUT_MS`. */
  #podsRenewedAt: Instant = NEVER;
  #restartGraceEndsAt: Instant = NEVER;
  readonly #addresses = new EgressAddresses(OWNER_EXPIRY_MS);
  #refusals: ReadonlyMap<ServiceKey, EgressRefusal> = new Map();
  /** The pods, cluster networks and next hops that the previous lbd process left in the kernel's egress tables. */
  #inheritedRules: InheritedEgress = { pods: [], inside: [], replyHops: [] };
  #cachedNetworks: readonly Prefix[] | undefined;
  /** True while this host may still have egress rules or own SNAT port ranges. Both must be removed if `[egress]` is disabled. */
  #needsCleanup = true;
  /** The egress IPs of the whole cluster, as last programmed. */
  #egressIps: Pick<PortBlockInputs, 'addresses' | 'ipsByNamespace'> = { addresses: [] };
  #nodePods: NodePods = 'unknown';
  #hasProgrammedRules = false;
  /** The SNAT port range owners and egress IPs in this host's rules, as strings. Their hashes are gossiped to acknowledge them. */
  #ackTexts: readonly string[] = [];
  #conflicts: readonly PlannedVip[] = [];
  #lastGossipedJson = '';
  #portUsage: PortUsage & { readonly countedAt?: Instant } = NO_PORT_USAGE;
  /** The SNAT port ranges that this host's pods currently use, overall and per egress IP. */
  #blocksInUse: Pick<EgressDecision, 'activeBlocks' | 'blocksByVip'> = NO_BLOCKS;
  #portShortages: readonly PortShortage[] = [];

  constructor(options: EgressOptions) {
    this.#options = options;
    this.#config = options.config;
    this.#portBlocks = new PortBlocks(this.#self);
    this.#connectivityTests = new ConnectivityTests({
      run: options.runTestConnection,
      onChange: () => this.schedule(),
      logger: options.logger,
      now: options.now,
    });
  }

  /** What this host gossips about egress. Undefined if egress is disabled. */
  get advertised(): EgressState | undefined {
    if (this.#config.egress === undefined) return undefined;
    // Omit Services that are refused for lack of a selector, because every host can see that for itself.
    const refused = [...this.#refusals].flatMap(([service, { why }]) =>
      why === 'no-selector' ? [] : [service],
    );
    return {
      ackedTexts: this.#ackTexts,
      conflicts: this.#conflicts,
      refused: refused.sort(),
      hasEgressPods: this.podCount > 0,
    };
  }

  /** For each Service whose pods on this host do not use its egress IP, the reason. */
  get refused(): ReadonlyMap<ServiceKey, EgressRefusal> {
    return this.#refusals;
  }

  /** Whether to keep a dead member in the member list. Its pods' connections continue without lbd, so their replies still need forwarding. */
  mustKeepMember(host: MemberName): boolean {
    return (
      this.#config.egress !== undefined && this.#addresses.size > 0 && this.#portBlocks.isLiveOwner(host)
    );
  }

  /** The number of local pods that use an egress IP. */
  get podCount(): number {
    return this.#tables.error === undefined ? this.#podVips.size : 0;
  }

  get portUse(): PortUsage {
    return this.#portUsage;
  }

  /** The number of source ports for new connections, which is the connection limit per destination IP and port. */
  get portCount(): number {
    return this.#blocksInUse.activeBlocks.length * PORTS_PER_BLOCK;
  }

  get portShortages(): readonly PortShortage[] {
    return this.#portShortages;
  }

  /** Whether `ip` is an egress IP and this host has had no egress rules since boot. If it owned the VIP, it would reset pods' connections. */
  lacksRules(ip: Ip): boolean {
    const { driver, services } = this.#options;
    if (
      this.#config.egress === undefined ||
      this.#hasProgrammedRules ||
      driver.hasEarlierRules ||
      this.#tables.error !== undefined
    )
      return false;
    const users = this.#plan?.addresses.find((address) => address.ip === ip)?.services;
    return (
      users?.some((key) => isForEgress(services().get(key as ServiceKey), this.#config)) ??
      this.#plan === undefined
    );
  }

  /** Whether lbd trusts the pod IPs in EndpointSlices without checking them, because it lacks the permission to list Pods. */
  get cannotVerifyPods(): boolean {
    return this.#nodePods === 'forbidden';
  }

  get #self(): MemberName {
    return this.#config.host.name as MemberName;
  }

  /** Returns a function that reports, per node, whether a Service's pods use its egress IP. */
  explain(): ReturnType<typeof egressOf> {
    const { egress, host, kubernetes } = this.#config;
    const isEnabled = egress !== undefined;
    return egressOf({
      compat: kubernetes.compat,
      slices: this.#options.endpointSlices().values(),
      members: this.#options.election()?.peers.running ?? [],
      thisHost: { node: host.node, isEnabled, refused: this.#refusals, ackedTexts: this.#ackTexts },
      ownAddresses: this.#options.host().ownAddresses,
      isAllowed: allowedNamespaces(egress),
      isOnVipNetwork: (ip) => isOnVipNetwork(ip, this.#options.host()),
      ...this.#egressIps,
    });
  }

  /** Adopts the rules of the previous lbd process, or removes them if `[egress]` is now disabled. */
  async start(): Promise<void> {
    const { driver, now } = this.#options;
    this.#inheritedRules = await driver.readInherited().catch(() => this.#inheritedRules);
    this.#podVips = new Map(this.#inheritedRules.pods.map(({ pod, address }) => [pod, address]));
    this.#servicesByVip = new Map(this.#podVips.values().map((ip) => [ip, []]));
    this.#restartGraceEndsAt = after(now(), RESTART_GRACE_MS);
    this.#addresses.allowUntil(this.#podVips.values(), this.#restartGraceEndsAt);
    this.#tables.open();
    this.schedule();
    this.#stopCounting = pollEvery(COUNT_EVERY_S, () => this.#tables.enqueue(() => this.#countPortUsage()));
  }

  reconfigure(config: Config): void {
    this.#config = config;
    this.#cachedNetworks = undefined;
    this.schedule();
  }

  apply(plan: VipPlan): void {
    this.#plan = plan;
    this.#cachedNetworks = undefined;
    this.schedule();
  }

  kernelChanged({ links, routesChanged }: KernelChanges): void {
    if (routesChanged || links.present.length > 0 || links.gone.length > 0) this.schedule();
  }

  /** Requests an update of the egress rules. Call it when members, VIP owners, endpoints or this host's NICs may have changed. */
  schedule(): void {
    if (this.#config.egress !== undefined || this.#needsCleanup) this.#tables.schedule();
  }

  /** The owners of egress IPs through which this host's test connections get no reply. */
  get blockedOwners(): readonly MemberName[] {
    return this.#connectivityTests.blockedOwners;
  }

  problems(): readonly Problem[] {
    return this.#tables.problems();
  }

  async close(): Promise<void> {
    this.#connectivityTests.close();
    this.#syncTimer.close();
    this.#stopCounting();
    await this.#tables.close();
    await this.#options.driver.close();
  }

  async #sync(): Promise<void> {
    const { driver, election: electionOf, endpointsSynced, now } = this.#options;
    const { egress, gossip, kubernetes } = this.#config;
    const wasUnverified = this.cannotVerifyPods;
    this.#nodePods = this.#options.pods(egress !== undefined);
    if (this.cannotVerifyPods !== wasUnverified) this.#options.logger.problemsChanged();
    if (egress === undefined) return this.#disable();
    this.#needsCleanup = true;
    const plan = this.#plan;
    if (plan === undefined) return;
    const requesting = egressServices(
      plan.addresses,
      this.#options.services(),
      kubernetes.compat,
      this.#options.host().ownAddresses,
      allowedNamespaces(egress),
    );
    if (gossip === undefined) {
      this.#refusePods(this.#findPods(plan, requesting, [], []).pods, { why: 'no-gossip' });
      this.#podVips = new Map();
      return;
    }
    const election = electionOf();
    // Keep the previous process's rules until gossip has started.
    if (election === undefined) return;
    if (!election.peers.areKnown) {
      // Right after boot, program the forwarding of replies early, because this host may acquire a VIP as soon as the startup wait ends.
      if (!driver.hasEarlierRules && this.#ackTexts.length === 0)
        await this.#forwardRepliesOnly(election, plan, requesting);
      return this.#syncTimer.set(after(now(), STARTUP_POLL_MS));
    }
    if (!plan.areServicesListed || !endpointsSynced())
      this.#restartGraceEndsAt = after(now(), RESTART_GRACE_MS);
    await this.#updateRules(election, plan, requesting);
  }

  /** Programs only the forwarding of replies to other hosts' pods. Local pods still use the node's IP. */
  async #forwardRepliesOnly(
    election: ElectionView,
    plan: VipPlan,
    requesting: readonly EgressService[],
  ): Promise<void> {
    const { driver, now } = this.#options;
    this.#addresses.track(plan.addresses, requesting, now());
    if (this.#addresses.size === 0) return;
    const neighbours = this.#neighbours(election);
    const rules = this.#replyRules(election, neighbours, this.#pathsOf(neighbours));
    const failure = await driver.update(
      { ownBlocks: [], activeBlocks: [], inside: [], ...rules },
      [],
      POD_TIMEOUT_MS,
    );
    if (failure === undefined) this.#hasProgrammedRules = true;
    this.#tables.record(failure);
  }

  #neighbours({ peers, ownership }: ElectionView): readonly EgressNeighbour[] {
    const neighbours = egressNeighbours(peers.others, this.#options.host());
    return withInheritedHosts(neighbours, blockOwners(ownership.claims()), this.#inheritedRules.replyHops);
  }

  #pathsOf(neighbours: readonly EgressNeighbour[]): ReadonlyMap<Ip, EgressPath> {
    const { host, observed } = this.#options;
    const pathOf = (address: PlannedVip): EgressPath =>
      isOnVipNetwork(address.ip, this.#options.host())
        ? refusedPath('vip-network')
        : egressPathOf(address, neighbours, host(), observed().routes);
    return new Map(this.#addresses.all.map((address) => [address.ip, pathOf(address)]));
  }

  #replyRules(
    election: ElectionView,
    neighbours: readonly EgressNeighbour[],
    paths: ReadonlyMap<Ip, EgressPath>,
  ): Pick<EgressRules, 'addresses' | 'replyHops' | 'excludedBlocks'> {
    return {
      addresses: [...paths].flatMap(([ip, { replyNics }]) => replyNics.map((ifIndex) => ({ ip, ifIndex }))),
      replyHops: hostsOfBlocks(blockOwners(election.ownership.claims()), neighbours),
      excludedBlocks: blocksOfServices(this.#addresses.all, this.#options.services()),
    };
  }

  async #updateRules(
    election: ElectionView,
    plan: VipPlan,
    requesting: readonly EgressService[],
  ): Promise<void> {
    const { host, driver, now, ebpfProxy } = this.#options;
    const claims = election.ownership.claims();
    const neighbours = this.#neighbours(election);
    const addresses = this.#addresses.track(plan.addresses, requesting, now());
    const egressIps = { addresses, ipsByNamespace: egressIpsByNamespace(requesting) };
    // No egress IP is known, but the Services have not been listed yet. Keep the previous process's rules.
    if (this.#addresses.size === 0 && !plan.areServicesListed) return;
    if (this.#cachedNetworks === undefined && this.#addresses.size > 0)
      this.#cachedNetworks = this.#clusterNetworks(plan, neighbours);
    const networks = this.#cachedNetworks ?? [];
    const candidates = this.#findPods(plan, requesting, networks, neighbours);
    const paths = this.#pathsOf(neighbours);
    const replyRules = this.#replyRules(election, neighbours, paths);
    const { excludedBlocks } = replyRules;
    this.#updateBlocks(election, egressIps, neighbours, candidates, { paths, excludedBlocks });
    const ownerOf = (ip: Ip): MemberName | undefined => {
      const owner = claims.get(ip)?.owner;
      return owner === this.#self ? undefined : owner;
    };
    const testInputs = { paths, blocks: this.#portBlocks, excludedBlocks };
    const references = testableReferences(this.#config.gossip, claims);
    const toTest = ownersToTest(candidates, testInputs, ownerOf, neighbours, host(), references);
    this.#connectivityTests.update(toTest);
    const ownVips = addresses.filter((ip) => claims.get(ip)?.owner === this.#self);
    const conflicted = new Set(ownVips.filter((ip) => election.ownership.stateOnHost(ip) === 'conflict'));
    const ownerReportsConflict = (address: PlannedVip): boolean => {
      const ownerState = neighbours.find(({ name }) => name === ownerOf(address.ip))?.egressState;
      return ownerState?.hasConflict(address) === true;
    };
    const decision = decideEgress(candidates, {
      paths,
      proxy: ebpfProxy(),
      blocks: this.#portBlocks,
      wasUsedBeforeRestart: (ip) =>
        now() < this.#restartGraceEndsAt && this.#podVips.values().some((each) => each === ip),
      excludedBlocks,
      pathRefusal: (address) => {
        if (conflicted.has(address.ip) || ownerReportsConflict(address)) return { why: 'taken' };
        if (isUnowned(address, election)) return this.#addresses.unownedRefusal(address.ip, now());
        const owner = ownerOf(address.ip);
        const pathState = this.#pathState(address, owner, [...toTest.keys()]);
        return this.#addresses.pathRefusal(address, owner, pathState, now());
      },
    });
    const { pods, activeBlocks, refused } = decision;
    const conflictedVips = [...conflicted].flatMap((ip) => this.#addresses.get(ip) ?? []);
    const ackedTexts = ackTexts(claims, addresses, egressIps.ipsByNamespace);
    const detours = detoursOf(decision, this.#portUsage.addresses);
    const rules = { ownBlocks: this.#portBlocks.own, activeBlocks, detours, inside: networks, ...replyRules };
    const snatPods = snatPodsOf(pods, paths);
    // Before the first update, read the pod entries again: those of the previous lbd process may have expired since startup.
    if (this.#podsRenewedAt === NEVER && snatPods.length > 0)
      this.#egressIpNics = new Set(
        (await driver.readInherited().catch(() => undefined))?.pods.map(egressIpNicKey),
      );
    const renewedAt = now();
    // Remove the egress tables if the cluster has no egress IP, and update them otherwise.
    const failure =
      this.#addresses.size === 0
        ? await driver.remove()
        : await driver.update(rules, snatPods, POD_TIMEOUT_MS);
    this.#tables.record(failure);
    if (failure !== undefined) return this.#refusePods(candidates.pods, { why: 'kernel' });
    this.#hasProgrammedRules = true;
    this.#egressIps = egressIps;
    this.#ackTexts = ackedTexts;
    this.#conflicts = conflictedVips;
    this.#refusals = refused;
    this.#blocksInUse = decision;
    // If the kernel expired the pod entries, pods may have opened connections with the node's IP.
    const haveExpired = after(this.#podsRenewedAt, POD_TIMEOUT_MS) <= renewedAt;
    this.#podsRenewedAt = renewedAt;
    const isNew = (entry: SnatPod): boolean =>
      haveExpired ||
      this.#podVips.get(entry.pod) !== entry.address ||
      !this.#egressIpNics.has(egressIpNicKey(entry));
    const added = new Map(snatPods.filter(isNew).map(({ pod, address }) => [pod, address]));
    this.#podVips = pods;
    this.#egressIpNics = new Set(snatPods.map(egressIpNicKey));
    this.#gossipIfChanged();
    // Also set the timer if this host has no egress pods but owns SNAT port ranges, so that unused ranges get released.
    const isDue = pods.size > 0 || this.#portBlocks.own.length > 0 || conflicted.size > 0;
    const renewal = isDue ? after(now(), POD_TIMEOUT_MS / RENEWALS_PER_TIMEOUT) : NEVER;
    this.#syncTimer.set(earliest(renewal, this.#addresses.deadline(now())));
    if (plan.areServicesListed) await this.#resetLostVips(plan);
    if (added.size === 0) return;
    // Do not reset connections whose source is any Service's VIP, even if that Service stopped requesting egress before lbd started.
    const serviceVips = new Set(plan.addresses.map(({ ip }) => ip));
    // Reset the connections that a pod opened before its SNAT entry existed. They would otherwise keep the node's IP forever.
    const resetCount = await this.#options.resetWrongSourceFlows(added, (connection) =>
      mayKeepSourceIp(connection, added, paths, serviceVips, networks, host()),
    );
    if (resetCount > 0) this.#options.logger.info({ connections: resetCount }, 'egress.connections-ended');
  }

  /** Resets pods' connections whose egress IP their namespace no longer has. They would otherwise keep that IP and get no replies. */
  async #resetLostVips({ addresses }: VipPlan): Promise<void> {
    // A VIP whose Service merely stopped requesting egress is not lost, so its connections continue.
    const lost = lostVips(this.#servicesByVip, addresses);
    this.#servicesByVip = this.#addresses.servicesByVip;
    const { own } = this.#portBlocks;
    if (lost.size === 0 || own.length === 0) return;
    const resetCount = await this.#options.resetVipFlows(lost, new Set(own));
    if (resetCount > 0) this.#options.logger.info({ connections: resetCount }, 'egress.connections-ended');
  }

  #pathState(
    address: PlannedVip,
    owner: MemberName | undefined,
    testKeys: readonly string[],
  ): ConnectivityState {
    const selection = selectNic(address.ip, this.#options.host());
    if (owner === undefined || selection.kind !== 'nic') return 'untried';
    return pathStateOf(pathKey(selection.subnet, owner), address, testKeys, (key) =>
      this.#connectivityTests.stateOf(key),
    );
  }

  /** The pods on this host that should use an egress IP. Until the endpoints are listed, returns the pods in the kernel's rules. */
  #findPods(
    plan: VipPlan,
    requesting: readonly EgressService[],
    networks: readonly Prefix[],
    neighbours: readonly EgressNeighbour[],
  ): EgressPods {
    const { endpointSlices, endpointsSynced, host, observed, ebpfProxy } = this.#options;
    if (!plan.areServicesListed || !endpointsSynced())
      return { pods: podsOfKernel(this.#podVips, plan.addresses), refused: new Map() };
    const inputs = podNetworkOf(observed(), host(), neighbours, networks, ebpfProxy());
    const verification = { pods: this.#nodePods, podVips: this.#podVips };
    return egressPods(requesting, endpointSlices().values(), inputs, verification);
  }

  #clusterNetworks(plan: VipPlan, neighbours: readonly EgressNeighbour[]): readonly Prefix[] {
    const { host, nodes } = this.#options;
    return clusterNetworks({
      planned: plan.addresses,
      nodes: nodes()?.values(),
      neighbours,
      ownIps: host().ownAddresses.keys(),
      inside: this.#config.egress?.inside ?? [],
      inherited: this.#inheritedRules.inside,
    });
  }

  #updateBlocks(
    election: ElectionView,
    egressIps: Pick<PortBlockInputs, 'addresses' | 'ipsByNamespace'>,
    neighbours: readonly EgressNeighbour[],
    candidates: EgressPods,
    inputs: Pick<EgressInputs, 'paths' | 'excludedBlocks'>,
  ): void {
    const { probes, now, submitBlockOrder, ebpfProxy } = this.#options;
    const claims = election.ownership.claims();
    const owners = new Set(blockOwners(claims).values());
    const hosts = neighbours.filter(({ name }) => owners.has(name));
    probes.watchHosts('egress', new Set(hosts.flatMap(({ nextHops }) => nextHops.map(({ ip }) => ip))));
    const isReachable = (ip: Ip): boolean => probes.isReachable(ip);
    const view = portBlockInputs(this.#self, neighbours, isReachable, candidates, {
      ...inputs,
      proxy: ebpfProxy(),
    });
    const portUsage = { countedAt: undefined, ...this.#portUsage };
    for (const next of this.#portBlocks.update({ claims, ...egressIps, ...view, portUsage }, now()))
      submitBlockOrder(next);
  }

  #gossipIfChanged(): void {
    const advertised = JSON.stringify(this.advertised);
    if (advertised === this.#lastGossipedJson) return;
    this.#lastGossipedJson = advertised;
    this.#options.gossipMeta();
  }

  #refusePods(pods: EgressPods['pods'], refusal: EgressRefusal): void {
    this.#refusals = new Map(pods.values().map(({ service }) => [service, refusal]));
    this.#gossipIfChanged();
  }

  /** Counts the connections that use this host's egress source ports, and warns if the ports are running out. */
  async #countPortUsage(): Promise<void> {
    if (this.#config.egress === undefined) return this.schedule();
    const { own } = this.#portBlocks;
    const { services, countEgressFlows, now } = this.#options;
    // Do not count while the kernel rejects updates. A port range could look idle and be released while the old rules still use it.
    if (own.length === 0 || this.#tables.error !== undefined) return;
    const countedAt = now();
    // A VIP without a Service has no connections: they were reset.
    const usage = await countEgressFlows(this.#addresses.servicesByVip.keys(), new Set(own));
    if (usage === undefined) return;
    this.#portUsage = { ...usage, countedAt };
    const warned = new Set(this.#portShortages.map(({ service }) => service));
    this.#portShortages = [...usage.addresses].flatMap(([ip, { peak, server }]) => {
      const service = services().get(this.#addresses.get(ip)?.services[0] as ServiceKey);
      const portLimit =
        (this.#blocksInUse.blocksByVip.get(ip) ?? this.#blocksInUse.activeBlocks).length * PORTS_PER_BLOCK;
      if (service === undefined || portLimit === 0 || peak < PORT_WARNING_RATIO * portLimit) return [];
      if (!warned.has(service.key)) this.#warnOfShortage(service, { peak, server, portLimit });
      return [{ service: service.key, peak, server, portLimit }];
    });
  }

  #warnOfShortage({ namespace, name, uid }: Service, usage: Omit<PortShortage, 'service'>): void {
    const { event, logger } = this.#options;
    logger.problemsChanged();
    const note = `Pods on ${this.#config.host.name} ${shortageText(usage)}`;
    event({ service: { namespace, name, uid }, type: 'Warning', reason: 'FewPorts', action: 'Egress', note });
  }

  async #disable(): Promise<void> {
    this.#connectivityTests.update(new Map());
    this.#options.probes.watchHosts('egress', new Set());
    this.#podVips = new Map();
    this.#refusals = new Map();
    this.#ackTexts = [];
    this.#conflicts = [];
    this.#gossipIfChanged();
    this.#portUsage = NO_PORT_USAGE;
    this.#blocksInUse = NO_BLOCKS;
    this.#portShortages = [];
    this.#tables.record(await this.#options.driver.remove());
    this.#needsCleanup = await this.#releaseIdleBlocks();
  }

  /** Releases this host's SNAT port ranges that have no connections. Resolves with true if this host may still own a range. */
  async #releaseIdleBlocks(): Promise<boolean> {
    const { election: electionOf, submitBlockOrder, countEgressFlows } = this.#options;
    if (this.#config.gossip === undefined) return false;
    const election = electionOf();
    if (election === undefined || !election.peers.areKnown) return true;
    const owners = blockOwners(election.ownership.claims());
    const own = [...owners].flatMap(([block, owner]) => (owner === this.#self ? [block] : []));
    // Release nothing until the Services have been listed, because connections may use a VIP that lbd does not know yet.
    if (own.length === 0 || this.#plan?.areServicesListed !== true) return own.length > 0;
    const addresses = new Set([...this.#addresses.ips, ...this.#plan.addresses.map(({ ip }) => ip)]);
    const usage = await countEgressFlows(addresses, new Set(own));
    for (const block of own)
      if (usage?.blocks.has(block) === false) submitBlockOrder({ command: 'release', block });
    return true;
  }
}

/** Whether no host has the VIP. A dead owner's VIP is treated as owned as long as another host is ready to take it over. */
function isUnowned({ ip, kind, placement }: PlannedVip, { ownership }: ElectionView): boolean {
  if (kind === 'virtual') return placement === 'nowhere';
  return ownership.claims().get(ip)?.owner === undefined || ownership.isUnplaced(ip);
}

function egressIpNicKey({ address, ifIndex }: SnatPod): string {
  return `${address} ${ifIndex}`;
}
