import type { Config } from '../../../../config/types.ts';
import type { Election } from '../../../../election/election.ts';
import { viewAddress } from '../../../../election/explain.ts';
import { segmentsOf } from '../../../../election/member-segments.ts';
import type { EbpfProxy, MemberName } from '../../../../election/types.ts';
import { type HostView, selectNic } from '../../../../iface/host/nic-selection.ts';
import type { Observed, ObservedChanges } from '../../../../iface/host/observed.ts';
import type {
  EndpointSlice,
  EventNote,
  Node,
  NodeName,
  NodePods,
  Service,
  ServiceKey,
} from '../../../../kube/types.ts';
import type { Ip, Prefix } from '../../../../lib/ip.ts';
import type { Logger } from '../../../../lib/log/logger.ts';
import { BLOCK_PORTS } from '../../../../lib/port-ranges.ts';
import { after, earliest, type Instant, NEVER } from '../../../../lib/time.ts';
import { DeadlineTimer } from '../../../../sys/deadline-timer.ts';
import { pollEvery } from '../../../../sys/poll-every.ts';
import type { Part } from '../../../controllers/part.ts';
import type { AddressPlan, PlannedAddress } from '../../../plan/vip-plan.ts';
import { livingMembers } from '../../../status/election-status.ts';
import { type PathState, pathKey } from '../../common/connectivity-test-owners.ts';
import { ConnectivityTests, type ConnectivityTestsOptions } from '../../common/io/connectivity-tests.ts';
import { KernelQueue } from '../../common/io/kernel-work.ts';
import type { Peers } from '../../connection-forwarding/feature.ts';
import { OWNER_EXPIRY_MS } from '../../connection-forwarding/owner-history.ts';
import {
  addressGroups,
  EgressAddresses,
  isAdvertisedAsTaken,
  lostAddresses,
  takenTexts,
} from '../egress-addresses.ts';
import {
  blocksView,
  decideEgress,
  detoursOf,
  type EgressDecision,
  type EgressFacts,
  hasOtherAddress,
  leavingPods,
  ownersToTry,
  wayState,
} from '../egress-decision.ts';
import {
  blocksOfServices,
  clusterNetworks,
  type EgressNeighbour,
  type EgressPlace,
  egressNeighbours,
  egressPlace,
  hostsOfBlocks,
  withEarlierHosts,
} from '../egress-plan.ts';
import {
  allowedNamespaces,
  type EgressPods,
  type EgressService,
  egressPods,
  egressServices,
  isForEgress,
  podFacts,
  podsOfKernel,
} from '../egress-pods.ts';
import type { EgressRules, LeavingPod } from '../egress-table.ts';
import type { EgressRefusal } from '../messages.ts';
import { type BlockOrder, type BlocksView, blockOwners, knownTexts, PortBlocks } from '../port-blocks.ts';
import { egressOf, type FewPorts, useText } from '../status.ts';
import type { EgressState } from '../tags.ts';
import type { EarlierEgress, EgressDriver } from './egress-driver.ts';
import type { countLeaving, endLeaving, endMisaddressed, PortUse } from './leaving-connections.ts';

/** Kernel timeout of a pod's entry: how long pods keep their egress IP if lbd hangs. */
const TIMEOUT_MS = 30_000;
/** How many times per timeout lbd renews the pod entries, or retries after a failure. */
const RENEWALS = 3;
/** At startup, how often to check whether the election's hold-down has ended. */
const RECHECK_MS = 200;
/** After a restart, pods keep their egress IP for this long while other hosts acknowledge this host's port blocks. */
const CONTINUE_MS = 30_000;
const COUNT_EVERY_S = 10;
/** Warn when the connections to one server use this fraction of the available ports. */
const MANY = 3 / 4;

const NO_USE: PortUse = { total: 0, most: 0, blocks: new Map(), addresses: new Map() };
const NO_BLOCKS = { from: [], blocks: new Map() };

export type EgressOptions = {
  readonly config: Config;
  /** Undefined until gossip has started. */
  readonly election: () => Election | undefined;
  readonly host: () => HostView;
  readonly observed: () => Pick<Observed, 'routes' | 'links'>;
  readonly services: () => ReadonlyMap<ServiceKey, Service>;
  readonly endpointSlices: () => ReadonlyMap<string, EndpointSlice>;
  /** Undefined until the Nodes have been listed. */
  readonly nodes: () => ReadonlyMap<NodeName, Node> | undefined;
  readonly endpointsSynced: () => boolean;
  /** Returns this node's Pods. They are watched only while the last call passed `isNeeded`. */
  readonly pods: (isNeeded: boolean) => NodePods;
  /** The eBPF replacement for kube-proxy on this host, if any. */
  readonly proxy: () => EbpfProxy | undefined;
  readonly kept: Pick<Peers, 'watchHosts' | 'isReachable'>;
  /** Asks the election to claim or release a port block. */
  readonly order: (order: BlockOrder) => void;
  /** Called when `advertised` changes, to gossip the new state. */
  readonly announce: () => void;
  readonly tryConnection: ConnectivityTestsOptions['run'];
  readonly driver: Pick<EgressDriver, 'hasEarlierRules' | 'earlier' | 'update' | 'remove' | 'close'>;
  readonly endMisaddressed: typeof endMisaddressed;
  readonly endLeaving: typeof endLeaving;
  readonly countLeaving: typeof countLeaving;
  readonly event: (note: EventNote) => void;
  readonly logger: Logger;
  readonly now: () => Instant;
};

/** The egress controller: gives pods their Service's VIP as source IP, by applying what `PortBlocks` and `decideEgress()` decide. */
export class Egress implements Part {
  readonly #options: EgressOptions;
  readonly #blocks: PortBlocks;
  readonly #trials: ConnectivityTests;
  readonly #work = new KernelQueue(
    () => this.#follow(),
    (reason) => this.#failed(reason),
  );
  readonly #timer = new DeadlineTimer(() => this.schedule());
  #stopCounting: () => void = () => {};
  #config: Config;
  #plan: AddressPlan | undefined;
  /** Each pod's egress IP as programmed in the kernel. At startup, as the previous process left it. */
  #leaving: ReadonlyMap<Ip, Ip> = new Map();
  /** The egress IPs that Services had when the rules were last programmed. */
  #served: EgressAddresses['served'] = new Map();
  /** The programmed pairs of egress IP and outgoing NIC, as `exitText()`. */
  #exits: ReadonlySet<string> = new Set();
  /** When the pod entries were last renewed. The kernel expires them after `POD_TIMEOUT_MS`. */
  #renewedAt: Instant = NEVER;
  #continuesUntil: Instant = NEVER;
  readonly #addresses = new EgressAddresses(OWNER_EXPIRY_MS);
  #refused: ReadonlyMap<ServiceKey, EgressRefusal> = new Map();
  /** The elements that the previous lbd process left in the kernel. */
  #earlier: EarlierEgress = { pods: [], inside: [], hosts: [] };
  /** The cluster's networks, cached. Undefined if they must be recomputed. */
  #networks: readonly Prefix[] | undefined;
  /** True while this or an earlier process may have left rules or port blocks, to be removed if `[egress]` is disabled. */
  #needsEnd = true;
  /** The egress IPs of the whole cluster, as last programmed. */
  #present: Pick<BlocksView, 'addresses' | 'groups'> = { addresses: [] };
  #nodePods: NodePods = 'unknown';
  /** Whether this process has programmed rules. */
  #hasRules = false;
  /** Texts that describe the programmed blocks and VIPs. Hosts compare their hashes through gossip. */
  #known: readonly string[] = [];
  #lastAdvertised = '';
  #use: PortUse & { readonly countedAt?: Instant } = NO_USE;
  /** The port blocks that pods currently use. */
  #decided: Pick<EgressDecision, 'from' | 'blocks'> = NO_BLOCKS;
  #fewPorts: readonly FewPorts[] = [];
  #problem: string | undefined;

  constructor(options: EgressOptions) {
    this.#options = options;
    this.#config = options.config;
    this.#blocks = new PortBlocks(this.#self);
    this.#trials = new ConnectivityTests({
      run: options.tryConnection,
      onChange: () => this.schedule(),
      onFailure: (owner, reason) => options.logger.warn({ owner, reason }, 'egress.blocked'),
      now: options.now,
    });
  }

  /** What this host gossips about egress. Undefined if egress is disabled. */
  get advertised(): EgressState | undefined {
    if (this.#config.egress === undefined) return undefined;
    // Every host can see for itself that a Service has no selector.
    const refused = [...this.#refused].flatMap(([service, { why }]) =>
      why === 'no-selector' ? [] : [service],
    );
    return { known: this.#known, refused: refused.sort(), hasLeaving: this.podCount > 0 };
  }

  /** Why the local pods of a Service do not use its egress IP. */
  get refused(): ReadonlyMap<ServiceKey, EgressRefusal> {
    return this.#refused;
  }

  /** Whether gossip must remember a silent host: its pods' connections continue without lbd, and their replies may arrive here. */
  needs(host: MemberName): boolean {
    return this.#config.egress !== undefined && this.#addresses.size > 0 && this.#blocks.isKeptFor(host);
  }

  /** The number of local pods that use an egress IP. */
  get podCount(): number {
    return this.#problem === undefined ? this.#leaving.size : 0;
  }

  get portUse(): PortUse {
    return this.#use;
  }

  /** The number of source ports for new connections, which is the connection limit per destination IP and port. */
  get portCount(): number {
    return this.#decided.from.length * BLOCK_PORTS;
  }

  get fewPorts(): readonly FewPorts[] {
    return this.#fewPorts;
  }

  /** Whether this host lacks its first rules since boot for an egress IP. Owning the VIP would then reset all its pods' connections. */
  lacksRules(ip: Ip): boolean {
    const { driver, services } = this.#options;
    if (
      this.#config.egress === undefined ||
      this.#hasRules ||
      driver.hasEarlierRules ||
      this.#problem !== undefined
    )
      return false;
    const users = this.#plan?.addresses.find((address) => address.ip === ip)?.services;
    return (
      users?.some((key) => isForEgress(services().get(key as ServiceKey), this.#config)) ??
      this.#plan === undefined
    );
  }

  /** Whether lbd trusts EndpointSlices, because it lacks the permission to read Pods. */
  get isUnverified(): boolean {
    return this.#nodePods === 'forbidden';
  }

  get #self(): MemberName {
    return this.#config.host.name as MemberName;
  }

  /** Returns a function that reports, per node, whether a Service's pods use its egress IP. */
  explain(): ReturnType<typeof egressOf> {
    const { egress, host, kubernetes } = this.#config;
    const election = this.#options.election();
    return egressOf({
      compat: kubernetes.compat,
      slices: this.#options.endpointSlices().values(),
      members: election === undefined ? [] : livingMembers(election),
      here: { node: host.node, isEnabled: egress !== undefined, refused: this.#refused, known: this.#known },
      ownAddresses: this.#options.host().ownAddresses,
      isAllowed: allowedNamespaces(egress),
      ...this.#present,
    });
  }

  /** Adopts the rules of the previous lbd process, or removes them if `[egress]` is now disabled. */
  async start(): Promise<void> {
    const { driver, now } = this.#options;
    this.#earlier = await driver.earlier().catch(() => this.#earlier);
    this.#leaving = new Map(this.#earlier.pods.map(({ pod, address }) => [pod, address]));
    this.#served = new Map(this.#leaving.values().map((ip) => [ip, []]));
    this.#continuesUntil = after(now(), CONTINUE_MS);
    this.#addresses.goOn(this.#leaving.values(), this.#continuesUntil);
    this.#work.open();
    this.schedule();
    this.#stopCounting = pollEvery(COUNT_EVERY_S, () => void this.#work.enqueue(() => this.#count()));
  }

  reconfigure(config: Config): void {
    this.#config = config;
    this.#networks = undefined;
    this.schedule();
  }

  plan(plan: AddressPlan): void {
    this.#plan = plan;
    this.#networks = undefined;
    this.schedule();
  }

  kernelChanged({ links, routesChanged }: ObservedChanges): void {
    if (routesChanged || links.present.length > 0 || links.gone.length > 0) this.schedule();
  }

  /** Call it when members, claims, endpoints or this host's NICs may have changed. */
  schedule(): void {
    if (this.#config.egress !== undefined || this.#needsEnd) this.#work.schedule();
  }

  async close(): Promise<void> {
    this.#trials.close();
    this.#timer.close();
    this.#stopCounting();
    await this.#work.close();
    await this.#options.driver.close();
  }

  async #follow(): Promise<void> {
    const { driver, election: electionOf, endpointsSynced, now } = this.#options;
    const { egress, gossip, kubernetes } = this.#config;
    const wasUnverified = this.isUnverified;
    this.#nodePods = this.#options.pods(egress !== undefined);
    if (this.isUnverified && !wasUnverified) this.#options.logger.warn({}, 'egress.unverified');
    if (egress === undefined) return this.#end();
    this.#needsEnd = true;
    const plan = this.#plan;
    if (plan === undefined) return;
    const asking = egressServices(
      plan.addresses,
      this.#options.services(),
      kubernetes.compat,
      this.#options.host().ownAddresses,
      allowedNamespaces(egress),
    );
    if (gossip === undefined) {
      this.#refuse(this.#pods(plan, asking, [], []).pods, { why: 'no-gossip' });
      this.#leaving = new Map();
      return;
    }
    const election = electionOf();
    // Keep the previous process's rules until gossip has started.
    if (election === undefined) return;
    if (!election.ownership.inspect().settling.isSettled) {
      // After a boot there are no rules, and this host may acquire a VIP as soon as the hold-down ends.
      if (!driver.hasEarlierRules && this.#known.length === 0)
        await this.#passOnAnswers(election, plan, asking);
      return this.#timer.set(after(now(), RECHECK_MS));
    }
    if (!plan.isComplete || !endpointsSynced()) this.#continuesUntil = after(now(), CONTINUE_MS);
    await this.#carryOut(election, plan, asking);
  }

  /** Programs only the forwarding of replies to other hosts' pods. Local pods still use the node's IP. */
  async #passOnAnswers(
    election: Election,
    plan: AddressPlan,
    asking: readonly EgressService[],
  ): Promise<void> {
    const { driver, now } = this.#options;
    this.#addresses.remember(plan.addresses, asking, now());
    if (this.#addresses.size === 0) return;
    const neighbours = this.#neighbours(election);
    const rules = this.#answerRules(election, neighbours, this.#places(neighbours));
    const failure = await driver.update({ own: [], from: [], inside: [], ...rules }, [], TIMEOUT_MS);
    if (failure === undefined) this.#hasRules = true;
    else this.#failed(failure);
  }

  #neighbours({ swim, ownership }: Election): readonly EgressNeighbour[] {
    const host = this.#options.host();
    const neighbours = egressNeighbours(swim.members().values(), this.#self, host, segmentsOf);
    return withEarlierHosts(neighbours, blockOwners(ownership.claims()), this.#earlier.hosts);
  }

  #places(neighbours: readonly EgressNeighbour[]): ReadonlyMap<Ip, EgressPlace> {
    const { host, observed } = this.#options;
    const place = (address: PlannedAddress): EgressPlace =>
      egressPlace(address, neighbours, host(), observed().routes);
    return new Map(this.#addresses.all.map((address) => [address.ip, place(address)]));
  }

  #answerRules(
    election: Election,
    neighbours: readonly EgressNeighbour[],
    places: ReadonlyMap<Ip, EgressPlace>,
  ): Pick<EgressRules, 'addresses' | 'hosts' | 'leftOut'> {
    return {
      addresses: [...places].flatMap(([ip, { nics }]) => nics.map((ifIndex) => ({ ip, ifIndex }))),
      hosts: hostsOfBlocks(blockOwners(election.ownership.claims()), neighbours),
      leftOut: blocksOfServices(this.#addresses.all, this.#options.services()),
    };
  }

  async #carryOut(election: Election, plan: AddressPlan, asking: readonly EgressService[]): Promise<void> {
    const { host, driver, now, proxy } = this.#options;
    const claims = election.ownership.claims();
    const neighbours = this.#neighbours(election);
    const addresses = this.#addresses.remember(plan.addresses, asking, now());
    const present = { addresses, groups: addressGroups(asking) };
    // There may be egress Services that are not listed yet, so keep the previous process's rules.
    if (this.#addresses.size === 0 && !plan.isComplete) return;
    if (this.#networks === undefined && this.#addresses.size > 0)
      this.#networks = this.#clusterNetworks(plan, neighbours);
    const networks = this.#networks ?? [];
    const found = this.#pods(plan, asking, networks, neighbours);
    const places = this.#places(neighbours);
    const answerRules = this.#answerRules(election, neighbours, places);
    const { leftOut } = answerRules;
    this.#updateBlocks(election, present, neighbours, found, { places, leftOut });
    const ownerOf = (ip: Ip): MemberName | undefined => {
      const owner = claims.get(ip)?.owner;
      return owner === this.#self ? undefined : owner;
    };
    const toTry = ownersToTry(found, { places, blocks: this.#blocks, leftOut }, ownerOf, neighbours, host());
    this.#trials.update(toTry);
    const { holdings } = election.ownership.inspect();
    const own = addresses.filter((ip) => claims.get(ip)?.owner === this.#self);
    const taken = new Set(own.filter((ip) => holdings.local(ip) === 'conflict'));
    const isAdvertisedByOwner = (address: PlannedAddress): boolean => {
      const tag = neighbours.find(({ name }) => name === ownerOf(address.ip))?.tag;
      return tag !== undefined && isAdvertisedAsTaken(address, tag.knows);
    };
    const decision = decideEgress(found, {
      places,
      proxy: proxy(),
      blocks: this.#blocks,
      isContinuing: (ip) =>
        now() < this.#continuesUntil && this.#leaving.values().some((each) => each === ip),
      leftOut,
      wayRefusal: (address) => {
        if (taken.has(address.ip) || isAdvertisedByOwner(address)) return { why: 'taken' };
        if (isUnowned(address, election)) return this.#addresses.unownedRefusal(address.ip, now());
        const owner = ownerOf(address.ip);
        return this.#addresses.wayRefusal(
          address,
          owner,
          this.#wayState(address, owner, [...toTry.keys()]),
          now(),
        );
      },
    });
    const { pods, from, refused } = decision;
    const ofOthers = [...taken].flatMap((ip) => this.#addresses.get(ip) ?? []);
    const known = [...knownTexts(claims, addresses, present.groups), ...takenTexts(ofOthers)];
    const detours = detoursOf(decision, this.#use.addresses);
    const rules = { own: this.#blocks.own, from, detours, inside: networks, ...answerRules };
    const leaving = leavingPods(pods, places);
    // The previous process's entries may have expired since startup.
    if (this.#renewedAt === NEVER && leaving.length > 0)
      this.#exits = new Set((await driver.earlier().catch(() => undefined))?.pods.map(exitText));
    const renewedAt = now();
    // Without an egress IP, no table is needed.
    const failure =
      this.#addresses.size === 0 ? await driver.remove() : await driver.update(rules, leaving, TIMEOUT_MS);
    if (failure !== undefined) {
      this.#failed(failure);
      return this.#refuse(found.pods, { why: 'kernel' });
    }
    this.#problem = undefined;
    this.#hasRules = true;
    this.#present = present;
    this.#known = known;
    this.#refused = refused;
    this.#decided = decision;
    // If the kernel expired the pod entries, pods may have opened connections with the node's IP.
    const areForgotten = after(this.#renewedAt, TIMEOUT_MS) <= renewedAt;
    this.#renewedAt = renewedAt;
    const isNew = (entry: LeavingPod): boolean =>
      areForgotten || this.#leaving.get(entry.pod) !== entry.address || !this.#exits.has(exitText(entry));
    const added = new Map(leaving.filter(isNew).map(({ pod, address }) => [pod, address]));
    this.#leaving = pods;
    this.#exits = new Set(leaving.map(exitText));
    this.#advertise();
    // A host that owns blocks also wakes up to check whether they are still in use.
    const isDue = pods.size > 0 || this.#blocks.own.length > 0 || taken.size > 0;
    const renewal = isDue ? after(now(), TIMEOUT_MS / RENEWALS) : NEVER;
    this.#timer.set(earliest(renewal, this.#addresses.deadline(now())));
    if (plan.isComplete) await this.#endLost(plan);
    if (added.size === 0) return;
    // Spare connections from any Service's VIP, even if the Service stopped requesting egress before lbd started.
    const served = new Set(plan.addresses.map(({ ip }) => ip));
    // Connections that began before the pod's entry for their NIC existed would keep the node's IP forever, so reset them.
    const ended = await this.#options.endMisaddressed(added, (connection) =>
      hasOtherAddress(connection, added, places, served, networks, host()),
    );
    if (ended > 0) this.#options.logger.info({ connections: ended }, 'egress.connections-ended');
  }

  /** Resets the connections from a VIP that their namespace no longer has. They would keep using it and get no replies. */
  async #endLost({ addresses }: AddressPlan): Promise<void> {
    // A VIP whose Service merely stopped requesting egress is not lost, so its connections continue.
    const lost = lostAddresses(this.#served, addresses);
    this.#served = this.#addresses.served;
    const { own } = this.#blocks;
    if (lost.size === 0 || own.length === 0) return;
    const ended = await this.#options.endLeaving(lost, new Set(own));
    if (ended > 0) this.#options.logger.info({ connections: ended }, 'egress.connections-ended');
  }

  #wayState(address: PlannedAddress, owner: MemberName | undefined, tried: readonly string[]): PathState {
    const selection = selectNic(address.ip, this.#options.host());
    if (owner === undefined || selection.kind !== 'nic') return 'untried';
    return wayState(pathKey(selection.subnet, owner), address, tried, (key) => this.#trials.stateOf(key));
  }

  /** The local pods that should use an egress IP. Until the endpoints are listed, those in the kernel's rules. */
  #pods(
    plan: AddressPlan,
    asking: readonly EgressService[],
    networks: readonly Prefix[],
    neighbours: readonly EgressNeighbour[],
  ): EgressPods {
    const { endpointSlices, endpointsSynced, host, observed, proxy } = this.#options;
    if (!plan.isComplete || !endpointsSynced())
      return { pods: podsOfKernel(this.#leaving, plan.addresses), refused: new Map() };
    const facts = podFacts(observed(), host(), neighbours, networks, proxy());
    return egressPods(asking, endpointSlices().values(), facts, {
      pods: this.#nodePods,
      leaving: this.#leaving,
    });
  }

  #clusterNetworks(plan: AddressPlan, neighbours: readonly EgressNeighbour[]): readonly Prefix[] {
    const { host, nodes } = this.#options;
    return clusterNetworks({
      planned: plan.addresses,
      nodes: nodes()?.values(),
      neighbours,
      ownIps: host().ownAddresses.keys(),
      inside: this.#config.egress?.inside ?? [],
      earlier: this.#earlier.inside,
    });
  }

  #updateBlocks(
    election: Election,
    present: Pick<BlocksView, 'addresses' | 'groups'>,
    neighbours: readonly EgressNeighbour[],
    found: EgressPods,
    facts: Pick<EgressFacts, 'places' | 'leftOut'>,
  ): void {
    const { kept, now, order, proxy } = this.#options;
    const claims = election.ownership.claims();
    const owners = new Set(blockOwners(claims).values());
    const hosts = neighbours.filter(({ name }) => owners.has(name));
    kept.watchHosts('egress', new Set(hosts.flatMap(({ ways }) => ways.map(({ ip }) => ip))));
    const answers = (ip: Ip): boolean => kept.isReachable(ip);
    const view = blocksView(this.#self, neighbours, answers, found, { ...facts, proxy: proxy() });
    const use = { countedAt: undefined, ...this.#use };
    for (const next of this.#blocks.update({ claims, ...present, ...view, use }, now())) order(next);
  }

  /** Gossips this host's egress state if it has changed. */
  #advertise(): void {
    const advertised = JSON.stringify(this.advertised);
    if (advertised === this.#lastAdvertised) return;
    this.#lastAdvertised = advertised;
    this.#options.announce();
  }

  #refuse(pods: EgressPods['pods'], refusal: EgressRefusal): void {
    this.#refused = new Map(pods.values().map(({ service }) => [service, refusal]));
    this.#advertise();
  }

  /** Counts the connections on this host's port blocks, and warns if ports are running out. */
  async #count(): Promise<void> {
    if (this.#config.egress === undefined) return this.schedule();
    const { own } = this.#blocks;
    const { services, countLeaving, now } = this.#options;
    // While the kernel rejects updates, pods may still use blocks that this host wants to release, so a count could mislead.
    if (own.length === 0 || this.#problem !== undefined) return;
    const countedAt = now();
    const use = await countLeaving(this.#addresses.ips, new Set(own));
    if (use === undefined) return;
    this.#use = { ...use, countedAt };
    const warned = new Set(this.#fewPorts.map(({ service }) => service));
    this.#fewPorts = [...use.addresses].flatMap(([ip, { most, server }]) => {
      const service = services().get(this.#addresses.get(ip)?.services[0] as ServiceKey);
      const possible = (this.#decided.blocks.get(ip) ?? this.#decided.from).length * BLOCK_PORTS;
      if (service === undefined || possible === 0 || most < MANY * possible) return [];
      if (!warned.has(service.key)) this.#warnOfPorts(service, { most, server, possible });
      return [{ service: service.key, most, server, possible }];
    });
  }

  #warnOfPorts({ namespace, name, uid }: Service, use: Omit<FewPorts, 'service'>): void {
    const { event, logger } = this.#options;
    logger.warn({ connections: use.most, server: use.server, possible: use.possible }, 'egress.few-ports');
    const note = `Pods on ${this.#config.host.name} ${useText(use)}`;
    event({ service: { namespace, name, uid }, type: 'Warning', reason: 'FewPorts', action: 'Egress', note });
  }

  async #end(): Promise<void> {
    this.#trials.update(new Map());
    this.#options.kept.watchHosts('egress', new Set());
    this.#leaving = new Map();
    this.#refused = new Map();
    this.#known = [];
    this.#advertise();
    this.#use = NO_USE;
    this.#decided = NO_BLOCKS;
    this.#fewPorts = [];
    await this.#options.driver.remove();
    this.#needsEnd = await this.#keepsBlock();
  }

  /** Releases this host's idle port blocks. Resolves with true if this host may still own one. */
  async #keepsBlock(): Promise<boolean> {
    const { election: electionOf, order, countLeaving } = this.#options;
    if (this.#config.gossip === undefined) return false;
    const election = electionOf();
    if (election === undefined || !election.ownership.inspect().settling.isSettled) return true;
    const owners = blockOwners(election.ownership.claims());
    const own = [...owners].flatMap(([block, owner]) => (owner === this.#self ? [block] : []));
    // Until the plan is complete, connections may use a VIP that lbd does not know.
    if (own.length === 0 || this.#plan?.isComplete !== true) return own.length > 0;
    const addresses = new Set([...this.#addresses.ips, ...this.#plan.addresses.map(({ ip }) => ip)]);
    const use = await countLeaving(addresses, new Set(own));
    for (const block of own) if (use?.blocks.has(block) === false) order({ command: 'release', block });
    return true;
  }

  #failed(reason: string): void {
    this.#timer.set(after(this.#options.now(), TIMEOUT_MS / RENEWALS));
    if (this.#problem === undefined) this.#options.logger.warn({ reason }, 'egress.refused');
    this.#problem = reason;
  }
}

/** Whether no host has the VIP. A dead owner's VIP counts as owned while it has a standby. */
function isUnowned({ ip, kind, standing }: PlannedAddress, { ownership }: Election): boolean {
  if (kind === 'virtual') return standing === 'nowhere';
  if (ownership.claims().get(ip)?.owner === undefined) return true;
  return viewAddress(ownership.inspect(), ip)?.state === 'nobody';
}

function exitText({ address, ifIndex }: LeavingPod): string {
  return `${address} ${ifIndex}`;
}
