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
import { type WayState, wayKey } from '../../common/connectivity-test-owners.ts';
import { Trials, type TrialsOptions } from '../../common/io/connectivity-tests.ts';
import { KernelWork } from '../../common/io/kernel-work.ts';
import type { Peers } from '../../connection-forwarding/feature.ts';
import { KEPT_MS } from '../../connection-forwarding/owner-history.ts';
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

/** How long pods go on leaving with the address of their Service when lbd hangs. */
const TIMEOUT_MS = 30_000;
/** So many times within the timeout, lbd renews the pods, or tries again after a failure. */
const RENEWALS = 3;
/** How often a host that starts looks whether it knows the others. */
const RECHECK_MS = 200;
/** After a restart, pods go on as before for so long, until the other hosts have said that they know the ports of this one. */
const CONTINUE_MS = 30_000;
const COUNT_EVERY_S = 10;
/** Warn when connections to one server have so many of the ports. */
const MANY = 3 / 4;

const NO_USE: PortUse = { total: 0, most: 0, blocks: new Map(), addresses: new Map() };
const NO_BLOCKS = { from: [], blocks: new Map() };

export type EgressOptions = {
  readonly config: Config;
  /** Undefined until the host gossips. */
  readonly election: () => Election | undefined;
  readonly host: () => HostView;
  readonly observed: () => Pick<Observed, 'routes' | 'links'>;
  readonly services: () => ReadonlyMap<ServiceKey, Service>;
  readonly endpointSlices: () => ReadonlyMap<string, EndpointSlice>;
  /** Undefined until lbd knows them. */
  readonly nodes: () => ReadonlyMap<NodeName, Node> | undefined;
  readonly endpointsSynced: () => boolean;
  /** The Pods of this node. They are watched while the last call said that they are needed. */
  readonly pods: (isNeeded: boolean) => NodePods;
  /** What serves Services on this host by eBPF. */
  readonly proxy: () => EbpfProxy | undefined;
  readonly kept: Pick<Peers, 'useAlso' | 'answers'>;
  /** Has the election claim or release a block of ports. */
  readonly order: (order: BlockOrder) => void;
  /** Call it when `advertised` changed. */
  readonly announce: () => void;
  readonly tryConnection: TrialsOptions['run'];
  readonly driver: Pick<EgressDriver, 'hasEarlierRules' | 'earlier' | 'update' | 'remove' | 'close'>;
  readonly endMisaddressed: typeof endMisaddressed;
  readonly endLeaving: typeof endLeaving;
  readonly countLeaving: typeof countLeaving;
  readonly event: (note: EventNote) => void;
  readonly logger: Logger;
  readonly now: () => Instant;
};

/** Has pods leave the cluster with the address of their Service: tells the kernel what `PortBlocks` and the pure parts decide. */
export class Egress implements Part {
  readonly #options: EgressOptions;
  readonly #blocks: PortBlocks;
  readonly #trials: Trials;
  readonly #work = new KernelWork(
    () => this.#follow(),
    (reason) => this.#failed(reason),
  );
  readonly #timer = new DeadlineTimer(() => this.schedule());
  #stopCounting: () => void = () => {};
  #config: Config;
  #plan: AddressPlan | undefined;
  /** What the kernel has: the address of each pod. After a start, that of an earlier lbd. */
  #leaving: ReadonlyMap<Ip, Ip> = new Map();
  /** The addresses that Services had when the kernel last took the rules. */
  #served: EgressAddresses['served'] = new Map();
  /** By which NICs pods leave with each address, as `exitText()`. */
  #exits: ReadonlySet<string> = new Set();
  /** When the kernel last took the pods. It forgets them after TIMEOUT_MS. */
  #renewedAt: Instant = NEVER;
  #continuesUntil: Instant = NEVER;
  readonly #addresses = new EgressAddresses(KEPT_MS);
  #refused: ReadonlyMap<ServiceKey, EgressRefusal> = new Map();
  /** The rules of an earlier lbd. */
  #earlier: EarlierEgress = { pods: [], inside: [], hosts: [] };
  /** The networks of the cluster; undefined: look again. */
  #networks: readonly Prefix[] | undefined;
  /** This lbd or an earlier one may have left rules or a block of ports. They go when `[egress]` is off. */
  #needsEnd = true;
  /** The addresses with which pods of any host leave. */
  #present: Pick<BlocksView, 'addresses' | 'groups'> = { addresses: [] };
  #nodePods: NodePods = 'unknown';
  /** This lbd has written rules. */
  #hasRules = false;
  /** What the kernel knows, as texts. */
  #known: readonly string[] = [];
  #lastAdvertised = '';
  #use: PortUse & { readonly countedAt?: Instant } = NO_USE;
  /** From which blocks pods leave. */
  #decided: Pick<EgressDecision, 'from' | 'blocks'> = NO_BLOCKS;
  #fewPorts: readonly FewPorts[] = [];
  #problem: string | undefined;

  constructor(options: EgressOptions) {
    this.#options = options;
    this.#config = options.config;
    this.#blocks = new PortBlocks(this.#self);
    this.#trials = new Trials({
      run: options.tryConnection,
      onChange: () => this.schedule(),
      onFailure: (owner, reason) => options.logger.warn({ owner, reason }, 'egress.blocked'),
      now: options.now,
    });
  }

  /** What this host tells the others; undefined unless the configuration asks for egress. */
  get advertised(): EgressState | undefined {
    if (this.#config.egress === undefined) return undefined;
    // All hosts know by themselves which Services have no selector.
    const refused = [...this.#refused].flatMap(([service, { why }]) =>
      why === 'no-selector' ? [] : [service],
    );
    return { known: this.#known, refused: refused.sort(), hasLeaving: this.podCount > 0 };
  }

  /** Why pods on this host leave with another address than that of their Service. */
  get refused(): ReadonlyMap<ServiceKey, EgressRefusal> {
    return this.#refused;
  }

  /**
   * Whether this host has to know that one, also when gossip has not heard of it for long: connections of pods there go on without lbd, and
   * their answers may come here.
   */
  needs(host: MemberName): boolean {
    return this.#config.egress !== undefined && this.#addresses.size > 0 && this.#blocks.isKeptFor(host);
  }

  /** How many pods on this host leave with the address of their Service. */
  get podCount(): number {
    return this.#problem === undefined ? this.#leaving.size : 0;
  }

  get portUse(): PortUse {
    return this.#use;
  }

  /** How many ports new connections can have: so many to one port of one server are possible. */
  get portCount(): number {
    return this.#decided.from.length * BLOCK_PORTS;
  }

  get fewPorts(): readonly FewPorts[] {
    return this.#fewPorts;
  }

  /** Whether the VIP is an egress IP, and this host has booted and not written its first rules yet. It would reset the connections of all pods. */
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

  /** Tells how the pods of a Service leave the cluster, on all nodes. */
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

  /** Goes on with the rules of the previous lbd, or removes them when `[egress]` is off now. */
  async start(): Promise<void> {
    const { driver, now } = this.#options;
    this.#earlier = await driver.earlier().catch(() => this.#earlier);
    this.#leaving = new Map(this.#earlier.pods.map(({ pod, address }) => [pod, address]));
    this.#served = new Map(this.#leaving.values().map((ip) => [ip, []]));
    this.#continuesUntil = after(now(), CONTINUE_MS);
    this.#addresses.goOn(this.#leaving.values(), this.#continuesUntil);
    this.#work.open();
    this.schedule();
    this.#stopCounting = pollEvery(COUNT_EVERY_S, () => void this.#work.do(() => this.#count()));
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

  /** Members, claims, endpoints or the host itself may have changed. */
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
    // The rules of the previous lbd stay until this one knows as much.
    if (election === undefined) return;
    if (!election.ownership.inspect().settling.isSettled) {
      // After a boot there are none, and this host may get an address as soon as the election has settled.
      if (!driver.hasEarlierRules && this.#known.length === 0)
        await this.#passOnAnswers(election, plan, asking);
      return this.#timer.set(after(now(), RECHECK_MS));
    }
    if (!plan.isComplete || !endpointsSynced()) this.#continuesUntil = after(now(), CONTINUE_MS);
    await this.#carryOut(election, plan, asking);
  }

  /** Has the kernel pass on answers to the pods of other hosts. Pods here still leave with the address of the node. */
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
    // There may be such Services that lbd does not know yet. The rules of the previous lbd stay.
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
    // The entries of the previous lbd may have expired since the start.
    if (this.#renewedAt === NEVER && leaving.length > 0)
      this.#exits = new Set((await driver.earlier().catch(() => undefined))?.pods.map(exitText));
    const renewedAt = now();
    // Without such a Service there is nothing that the kernel has to know.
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
    // The kernel had forgotten the pods, so they may have connections with the address of the node.
    const areForgotten = after(this.#renewedAt, TIMEOUT_MS) <= renewedAt;
    this.#renewedAt = renewedAt;
    const isNew = (entry: LeavingPod): boolean =>
      areForgotten || this.#leaving.get(entry.pod) !== entry.address || !this.#exits.has(exitText(entry));
    const added = new Map(leaving.filter(isNew).map(({ pod, address }) => [pod, address]));
    this.#leaving = pods;
    this.#exits = new Set(leaving.map(exitText));
    this.#advertise();
    // A host also looks whether connections still use its blocks.
    const isDue = pods.size > 0 || this.#blocks.own.length > 0 || taken.size > 0;
    const renewal = isDue ? after(now(), TIMEOUT_MS / RENEWALS) : NEVER;
    this.#timer.set(earliest(renewal, this.#addresses.deadline(now())));
    if (plan.isComplete) await this.#endLost(plan);
    if (added.size === 0) return;
    // Connections with the address of any Service go on, even if it stopped asking for egress before lbd started.
    const served = new Set(plan.addresses.map(({ ip }) => ip));
    // Connections that began before the kernel knew the pod, or the NIC by which they leave, have the address of the node for ever.
    const ended = await this.#options.endMisaddressed(added, (connection) =>
      hasOtherAddress(connection, added, places, served, networks, host()),
    );
    if (ended > 0) this.#options.logger.info({ connections: ended }, 'egress.connections-ended');
  }

  /** Ends the connections with an address that their namespace has lost. They would send from it for ever, and get no answers. */
  async #endLost({ addresses }: AddressPlan): Promise<void> {
    // lbd forgets the address of a Service that has stopped asking, but its connections go on.
    const lost = lostAddresses(this.#served, addresses);
    this.#served = this.#addresses.served;
    const { own } = this.#blocks;
    if (lost.size === 0 || own.length === 0) return;
    const ended = await this.#options.endLeaving(lost, new Set(own));
    if (ended > 0) this.#options.logger.info({ connections: ended }, 'egress.connections-ended');
  }

  #wayState(address: PlannedAddress, owner: MemberName | undefined, tried: readonly string[]): WayState {
    const selection = selectNic(address.ip, this.#options.host());
    if (owner === undefined || selection.kind !== 'nic') return 'untried';
    return wayState(wayKey(selection.subnet, owner), address, tried, (key) => this.#trials.stateOf(key));
  }

  /** While lbd does not know the endpoints, those pods count that the kernel has. */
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
    kept.useAlso('egress', new Set(hosts.flatMap(({ ways }) => ways.map(({ ip }) => ip))));
    const answers = (ip: Ip): boolean => kept.answers(ip);
    const view = blocksView(this.#self, neighbours, answers, found, { ...facts, proxy: proxy() });
    const use = { countedAt: undefined, ...this.#use };
    for (const next of this.#blocks.update({ claims, ...present, ...view, use }, now())) order(next);
  }

  /** Tells other hosts what has changed. */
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

  /** Looks how many connections use the ports of this host. */
  async #count(): Promise<void> {
    if (this.#config.egress === undefined) return this.schedule();
    const { own } = this.#blocks;
    const { services, countLeaving, now } = this.#options;
    // While the kernel refuses new rules, pods may still leave from blocks that this host wants to give up.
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
    this.#options.kept.useAlso('egress', new Set());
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

  /** Gives up the blocks of this host that no connection uses. Resolves with whether this host may still have one. */
  async #keepsBlock(): Promise<boolean> {
    const { election: electionOf, order, countLeaving } = this.#options;
    if (this.#config.gossip === undefined) return false;
    const election = electionOf();
    if (election === undefined || !election.ownership.inspect().settling.isSettled) return true;
    const owners = blockOwners(election.ownership.claims());
    const own = [...owners].flatMap(([block, owner]) => (owner === this.#self ? [block] : []));
    // Connections may have an address that lbd does not know yet.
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

/** Whether no host has the address. That of an owner that is gone counts as owned while there is an heir. */
function isUnowned({ ip, kind, standing }: PlannedAddress, { ownership }: Election): boolean {
  if (kind === 'virtual') return standing === 'nowhere';
  if (ownership.claims().get(ip)?.owner === undefined) return true;
  return viewAddress(ownership.inspect(), ip)?.state === 'nobody';
}

function exitText({ address, ifIndex }: LeavingPod): string {
  return `${address} ${ifIndex}`;
}
