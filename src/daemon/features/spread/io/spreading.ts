import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises';
import type { Config } from '../../../../config/types.ts';
import type { Election } from '../../../../election/election.ts';
import { segmentsOf } from '../../../../election/member-segments.ts';
import type { AddressPlacement } from '../../../../election/ownership/eligibility.ts';
import { excludingSelector, preferenceRank } from '../../../../election/ownership/node-choice.ts';
import { segmentKey } from '../../../../election/segment-key.ts';
import type { AddressState, EbpfProxy, MemberName } from '../../../../election/types.ts';
import { type HostView, selectNic } from '../../../../iface/host/nic-selection.ts';
import type { Observed, ObservedChanges } from '../../../../iface/host/observed.ts';
import { ownAddress } from '../../../../iface/host/own-address.ts';
import type { Service, ServiceKey } from '../../../../kube/types.ts';
import { fairOrder } from '../../../../lib/fair-share.ts';
import { type Ip, type Prefix, prefixContains } from '../../../../lib/ip.ts';
import type { Logger } from '../../../../lib/log/logger.ts';
import { after, earliest, type Instant, NEVER } from '../../../../lib/time.ts';
import { DeadlineTimer } from '../../../../sys/deadline-timer.ts';
import { pollEvery } from '../../../../sys/poll-every.ts';
import type { Part } from '../../../controllers/part.ts';
import { yieldingSpreadHosts } from '../../../plan/eligible-nodes.ts';
import { staticAddresses } from '../../../plan/static-addresses.ts';
import type { AddressPlan } from '../../../plan/vip-plan.ts';
import { type TestedOwner, testTargetsIn } from '../../common/connectivity-test-owners.ts';
import { assignTestPorts } from '../../common/connectivity-test-ports.ts';
import { ConnectivityTests, type ConnectivityTestsOptions } from '../../common/io/connectivity-tests.ts';
import { KernelQueue } from '../../common/io/kernel-work.ts';
import type { Peers } from '../../connection-forwarding/feature.ts';
import { OWNER_EXPIRY_MS } from '../../connection-forwarding/owner-history.ts';
import { withBridgePorts } from '../bridge-ports.ts';
import { chooseTrialVips, type TrialVip } from '../connectivity-test-vips.ts';
import { FormerSpreadHosts } from '../former-spread-hosts.ts';
import type { Measured } from '../measured-shares.ts';
import { SPREAD_REFUSALS, type SpreadRefusal } from '../messages.ts';
import { NearHosts, type Neighbour } from '../near-hosts.ts';
import type { SpreadAddressEntry } from '../nft/spread-table.ts';
import { nodePortsOf } from '../node-ports.ts';
import {
  hasOwnHosts,
  limitRules,
  limitSets,
  mostPreferred,
  type PlainNode,
  type SpreadAddress,
  SpreadPlanner,
  spreadHostsOf,
  withPlainNodes,
} from '../spread-plan.ts';
import {
  addressesOfLocalPolicy,
  isSpreadConfigured,
  type SpreadPort,
  spreadPorts,
  spreadRefusals,
  spreadTerms,
  trialVips,
} from '../spread-ports.ts';
import { serversOf } from '../static-servers.ts';
import { isEbpfProxy, type SearchRole, type SpreadState, type SpreadTerms } from '../tags.ts';
import type { TrialRecord } from './connectivity-test-record.ts';
import type { EndpointRecord } from './endpoint-record.ts';
import { COUNT_EVERY_S, PassedByHost } from './passed-by-host.ts';
import type { PlainNodes } from './plain-nodes.ts';
import type { SpreadDriver } from './spread-driver.ts';

/** A previous owner keeps distributing a VIP's traffic for this long, because some clients learn of the new owner late. */
const AFTERWARDS_MS = 5_000;
/**
 * When lbd stops, its rules vanish. It notifies the other hosts first, in two steps of this length, so that they can update their own
 * rules. Meanwhile, clients learn of the new owners.
 */
const LEAVING_STEP_MS = 1_000;
/** The kernel timeout of a VIP's entry if VIPs have no lifetime. */
const PERMANENT_MS = 60_000;
const RENEWALS = 3;
/** At startup, how often to check whether this host knows enough to program its rules. */
const RECHECK_MS = 200;
/** Delay before retrying rules that the kernel rejected. */
const AGAIN_MS = 60_000;
/** Yield to the event loop after this many VIPs. */
const ADDRESSES_AT_ONCE = 250;
/** Maximum number of remembered VIPs that are no longer active-active. Beyond it, those without a Service are forgotten. */
const FORMER_MAX = 10_000;

type Remembered = Pick<SpreadAddress, 'ports' | 'tenant'> & { readonly until: Instant };

/** The VIPs that hosts use to test the path through one owner in one subnet. */
type Tried = Pick<SpreadAddress, 'nic' | 'hosts'> & {
  readonly owner: MemberName;
  readonly vips: readonly TrialVip[];
};

export type SpreadingOptions = {
  readonly config: Config;
  /** Undefined until gossip has started. */
  readonly election: () => Election | undefined;
  readonly host: () => HostView;
  readonly observed: () => Pick<Observed, 'links'>;
  readonly isHeld: (ip: Ip) => boolean;
  /** The current kernel lifetime of layer 2 VIPs, or 0 if they are permanent. */
  readonly lifetimeMs: () => number;
  readonly services: () => ReadonlyMap<ServiceKey, Service>;
  /** Whether kube-proxy serves Services here. This host knows that even without the API server, and gossips it. */
  readonly isNode: () => boolean;
  /** The last known endpoint nodes of VIPs and unhealthy Nodes, saved across restarts. */
  readonly endpoints: Pick<EndpointRecord, 'known' | 'learn' | 'close'>;
  readonly tried: Pick<TrialRecord, 'owners' | 'save' | 'close'>;
  /** The eBPF replacement for kube-proxy on this host, if any. */
  readonly proxy: () => EbpfProxy | undefined;
  /** The hash seed. It is derived from the gossip key, and so is the same on all hosts. */
  readonly seed: () => number;
  /** Called when `advertised` changes, to gossip the new state. */
  readonly announce: () => void;
  /** The result of each `[[address]]`'s health check on this host. */
  readonly states: () => ReadonlyMap<string, AddressState>;
  readonly tryConnection: ConnectivityTestsOptions['run'];
  readonly kept: Pick<Peers, 'watchHosts' | 'isReachable' | 'mayForward'>;
  readonly nodes: Pick<PlainNodes, 'update' | 'known' | 'isSettled' | 'silent' | 'in' | 'close'>;
  readonly driver: Pick<
    SpreadDriver,
    'hasEarlierRules' | 'update' | 'renew' | 'serve' | 'reach' | 'remove' | 'close' | 'takePassed'
  >;
  readonly logger: Logger;
  readonly now: () => Instant;
};

/** The active-active controller: makes several hosts serve one layer 2 VIP, by programming what `SpreadPlanner` decides. */
export class Spreading implements Part {
  readonly problemCode = 'not-spread';
  readonly #options: SpreadingOptions;
  #planner = new SpreadPlanner();
  readonly #former = new FormerSpreadHosts();
  readonly #work = new KernelQueue(
    () => this.#follow(),
    (reason) => this.#failed(reason),
  );
  readonly #timer = new DeadlineTimer(() => this.schedule());
  readonly #passed: PassedByHost;
  #stopCounting: () => void = () => {};
  #config: Config;
  #terms: ReturnType<typeof spreadTerms>;
  /** Whether the kernel is set up to serve the `[[address]]` connections that other hosts forward here. */
  #servesStatics = false;
  #plan: AddressPlan | undefined;
  #proxy: EbpfProxy | undefined;
  #ports: ReadonlyMap<Ip, readonly SpreadPort[]> = new Map();
  /** The VIPs that this host's first rules will cover. Only used while it has none and is not a node. */
  #awaited: ReadonlyMap<Ip, unknown> = new Map();
  #spreadAddresses: ReadonlyMap<Ip, SpreadAddress> = new Map();
  #refused: ReadonlyMap<Ip, SpreadRefusal> = new Map();
  #said: ReadonlySet<SpreadRefusal> = new Set();
  /** The VIPs that are active-active, or were within the last day. */
  readonly #once = new Map<Ip, Remembered>();
  /** For each VIP that this host owns or just owned, when it stops distributing the traffic. */
  readonly #until = new Map<Ip, Instant>();
  readonly #trials: ConnectivityTests;
  #lastAdvertised: string | undefined;
  #search: SearchRole;
  /** Whether this host is not a node, and all its peers support such an owner of active-active VIPs. Undefined until known. */
  #ownsForNodes: boolean | undefined;
  /** Whether the kernel still uses the rules of the previous lbd process. */
  #hasEarlierRules: boolean;
  #problem: string | undefined;

  constructor(options: SpreadingOptions) {
    this.#options = options;
    this.#config = options.config;
    // The kernel keeps the rules while lbd restarts.
    this.#hasEarlierRules = options.driver.hasEarlierRules;
    this.#search = this.#hasEarlierRules ? 'passes-on' : 'never';
    this.#terms = spreadTerms(options.config);
    this.#trials = new ConnectivityTests({
      run: options.tryConnection,
      onChange: () => this.#advertise(),
      onFailure: (owner, reason) => options.logger.warn({ owner, reason }, 'spread.blocked'),
      now: options.now,
      // After a boot, ignore the saved results: the host may be on another switch port.
      verifiedBefore: this.#hasEarlierRules ? options.tried.owners : [],
    });
    this.#passed = new PassedByHost(options.driver);
  }

  /**
   * What this host gossips about active-active, or undefined if no VIP uses it. At startup the Services are unknown, but the
   * configuration or the previous process's rules show that the host takes part.
   */
  get advertised(): SpreadState | undefined {
    const { services, statics } = this.#terms;
    const isAsked = isSpreadConfigured(this.#config) || this.#ports.size > 0 || this.#hasEarlierRules;
    const settings = [
      ...(isAsked ? [services.settings] : []),
      ...(this.#servesStatics ? [statics.settings] : []),
    ];
    const search = this.#search;
    if (settings.length === 0 && search === 'never') return undefined;
    const { verifiedOwners, blockedOwners } = this.#trials;
    return {
      settings,
      isNode: this.#options.isNode(),
      proxy: this.#proxy,
      search,
      triedBy: verifiedOwners,
      blockedBy: blockedOwners,
      // Assume the previous state after a restart, which is no reason to hand VIPs over.
      ownsForNodes: this.#ownsForNodes ?? (this.#hasEarlierRules && !this.#options.isNode()),
      silentNodes: this.#options.nodes.silent,
    };
  }

  /** Whether this host is not a node and has not programmed its first rules. As the owner, it would reset all connections to the VIP. */
  lacksRules(ip: Ip): boolean {
    if (this.#search !== 'never' || this.#problem !== undefined || this.#options.isNode()) return false;
    return this.#termsOf(ip).needsNode && (this.#plan === undefined || this.#awaited.has(ip));
  }

  get #self(): MemberName {
    return this.#config.host.name as MemberName;
  }

  start(): void {
    this.#work.open();
    this.schedule();
    this.#stopCounting = pollEvery(COUNT_EVERY_S, () => void this.#work.enqueue(() => this.#count()));
  }

  reconfigure(config: Config): void {
    this.#config = config;
    this.#terms = spreadTerms(config);
    this.schedule();
  }

  plan(plan: AddressPlan): void {
    this.#plan = plan;
    const { services, isNode } = this.#options;
    this.#refused = spreadRefusals(plan.addresses, services(), this.#config);
    const isWaiting = this.#search === 'never' && !isNode();
    this.#awaited = isWaiting ? spreadPorts(plan.addresses, services(), this.#config) : new Map();
    this.#say();
    this.schedule();
  }

  kernelChanged({ links }: ObservedChanges): void {
    // CNI links come and go, and the kernel removes a NIC's rules together with the NIC.
    if (links.present.length > 0 || links.gone.length > 0) this.schedule();
  }

  /** Applies other hosts' gossip promptly: whether they can serve, and whether they forward packets. */
  membersChanged(): void {
    if (this.#servesStatics || this.#once.size > 0) this.schedule();
  }

  /** Call it when members, claims or this host's NICs may have changed. */
  schedule(): void {
    this.#work.schedule();
  }

  problems(): readonly string[] {
    return this.#problem === undefined ? [] : [this.#problem];
  }

  /** The active-active VIPs of all owners. */
  get spreadAddresses(): ReadonlyMap<Ip, SpreadAddress> {
    return this.#spreadAddresses;
  }

  /** Contains this host if no third machine responds to its connectivity tests, and is empty otherwise. */
  get unanswered(): ReadonlySet<MemberName> {
    return new Set(this.#trials.isInconclusive ? [this.#self] : []);
  }

  /** The VIPs that request active-active and cannot have it, with the reason. */
  get refused(): ReadonlyMap<Ip, SpreadRefusal> {
    return this.#refused;
  }

  /** The VIPs of other owners for which this host may be serving connections. */
  get elsewhere(): ReadonlySet<Ip> {
    return new Set(this.#once.keys().filter((ip) => !this.#options.isHeld(ip)));
  }

  get nodesWithoutLbd(): PlainNodes['known'] {
    return this.#options.nodes.known;
  }

  /** The traffic that this host, as an owner, has sent to each host. */
  get passed(): PassedByHost['totals'] {
    return this.#passed.totals;
  }

  /** The measured shares of a VIP. Undefined unless this host owns it, because only the owner sees all its connections. */
  measured(ip: Ip): Measured | undefined {
    return this.#options.isHeld(ip) ? this.#passed.recent.of(ip) : undefined;
  }

  /** Takes this host out of the search order. Call it before gossip stops, if the rules will not outlive this process. */
  async leave(): Promise<void> {
    const election = this.#options.election();
    if (this.#search !== 'passes-on' || election === undefined || this.#othersNear(election).size === 0)
      return;
    for (const role of ['leaving', 'ended'] as const) {
      this.#search = role;
      this.#advertise();
      await sleep(LEAVING_STEP_MS);
    }
  }

  async close(): Promise<void> {
    this.#trials.close();
    this.#timer.close();
    this.#stopCounting();
    await this.#work.close();
    this.#options.nodes.close();
    await this.#options.endpoints.close();
    await this.#options.tried.close();
    await this.#options.driver.close();
  }

  /** Logs each reason that prevents active-active, once, when it first appears. */
  #say(): void {
    const reasons = new Set(this.#refused.values());
    if (this.#proxy !== undefined && this.#ports.size > 0) reasons.add(this.#proxy);
    for (const reason of reasons.difference(this.#said))
      this.#options.logger.warn({ reason: SPREAD_REFUSALS[reason] }, 'spread.unavailable');
    this.#said = reasons;
  }

  async #count(): Promise<void> {
    const members = this.#options.election()?.swim.members().values();
    if (members !== undefined) await this.#passed.count(members, this.#options.nodes.known, this.#self);
  }

  async #follow(): Promise<void> {
    const { election: electionOf, services, seed, kept, nodes, isNode, driver, now } = this.#options;
    // Do this first: before this host acquires a VIP, and before other hosts forward connections here.
    await this.#serve();
    const election = electionOf();
    // Keep the previous process's rules until gossip has started and there is a plan.
    if (election === undefined || this.#plan === undefined) return;
    // The first rules of other hosts depend on whether this one is a node.
    this.#advertise();
    if (!election.ownership.inspect().settling.isSettled) return this.#timer.set(after(now(), RECHECK_MS));
    this.#ports = spreadPorts(this.#plan.addresses, services(), this.#config);
    const vips = trialVips(this.#plan.addresses, services(), this.#config);
    this.#proxy = this.#options.proxy();
    this.#say();
    this.#advertise();
    this.#remember(vips, now());
    if (this.#once.size === 0) {
      this.#trials.update(new Map());
      kept.watchHosts('spread', new Set());
      nodes.close();
      // Until the Services have been listed, it is unknown whether this host's VIPs are active-active.
      if (!this.#plan.isComplete) return;
      this.#problem = undefined;
      this.#spreadAddresses = new Map();
      this.#search = 'never';
      this.#hasEarlierRules = false;
      this.#ownsForNodes = undefined;
      this.#advertise();
      return driver.remove();
    }
    const held = this.#heldAddresses(now());
    // Start the probes first, so that no host is left out merely because its gossip has stopped.
    kept.watchHosts('spread', this.#othersNear(election));
    const near = new NearHosts(election, this.#self, (ip) => kept.isReachable(ip), now());
    nodes.update(!isNode());
    const { endpoints } = this.#options;
    const { endpointsSynced } = this.#plan;
    const knowsNodes = endpointsSynced || endpoints.known !== undefined;
    // After a restart, a host that is not a node does not yet know where to forward. Keep the previous process's rules.
    if (this.#hasEarlierRules && !isNode() && !(knowsNodes && nodes.isSettled)) {
      await driver.renew(held);
      return this.#timer.set(after(now(), RECHECK_MS));
    }
    this.#hasEarlierRules = false;
    this.#ownsForNodes = knowsNodes && !isNode() && this.#proxy === undefined && this.#isKnownTo(near);
    // After a restart without the API server, the election knows neither the endpoints of `Local` Services nor the health of Nodes.
    const localPolicy = addressesOfLocalPolicy(this.#plan.addresses, services());
    const unlisted = endpointsSynced ? new Set<Ip>() : localPolicy;
    const yieldingNodes =
      (endpointsSynced ? undefined : endpoints.known?.yielding) ?? new Map<string, string>();
    const found: SpreadAddress[] = [];
    for (const [index, [ip, remembered]] of [...this.#once].entries()) {
      const address = this.#address(ip, remembered, election, near, {
        isUnlisted: unlisted.has(ip),
        yieldingNodes,
      });
      if (address !== undefined) found.push(address);
      if (index % ADDRESSES_AT_ONCE === 0) await nextTurn();
    }
    if (endpointsSynced) {
      const { wanted } = this.#plan;
      // Order fairly by tenant, because the record drops the last entries when it is full.
      const bound = fairOrder(
        this.#ports.keys().filter((ip) => localPolicy.has(ip)),
        (ip) => vips.get(ip)?.tenant ?? '',
        (ip) => (wanted.addresses.get(ip)?.nodes?.size ?? 0) + 1,
      );
      endpoints.learn({
        endpoints: new Map(bound.map((ip) => [ip, wanted.addresses.get(ip)?.nodes])),
        yielding: yieldingSpreadHosts(wanted),
      });
    }
    const spreadAddresses = new Map<Ip, SpreadAddress>();
    const planner = new SpreadPlanner(this.#planner);
    const limited = limitSets(found);
    for (const address of limited) if (this.#ports.has(address.ip)) spreadAddresses.set(address.ip, address);
    for (const [index, address] of limitRules(limited, this.#self).entries()) {
      planner.add(address);
      if (index % ADDRESSES_AT_ONCE === 0) await nextTurn();
    }
    this.#planner = planner;
    this.#spreadAddresses = spreadAddresses;
    const refusal = await this.#serve();
    const tried = this.#tried(vips, election, near);
    this.#trials.update(this.#proxy === undefined ? this.#owners(tried, near) : new Map());
    const own = [...tried.values()].filter(({ owner }) => owner === this.#self);
    const targets = own.flatMap(({ nic, hosts, vips: chosen }) =>
      chosen.map((vip) => ({ ...vip, nic, hosts })),
    );
    const { spread, search: wanted } = planner.finish(seed(), targets);
    // Skip the search where the firewall would drop it: a reset is better than a connection that hangs.
    const search = { ...wanted, addresses: wanted.addresses.filter(({ ip }) => kept.mayForward(ip)) };
    const ports = isNode() ? [] : nodePortsOf(this.#self, this.#options.host(), spreadAddresses.values());
    const rules = withBridgePorts(spread, this.#options.observed().links);
    const failure = (await driver.update(rules, search, held)) ?? (await driver.reach(ports)) ?? refusal;
    if (failure !== undefined) return this.#failed(failure);
    this.#problem = undefined;
    if (this.#search === 'never') this.#search = 'passes-on';
    this.#advertise();
    this.#timer.set(
      earliest(near.deadline, held.length > 0 ? after(now(), this.#timeoutMs / RENEWALS) : NEVER),
    );
  }

  /** Programs the servers of active-active `[[address]]` VIPs. Resolves with the reason if the kernel rejects them. */
  async #serve(): Promise<string | undefined> {
    const { host, states, driver } = this.#options;
    const servers = serversOf(this.#config, this.#self, host(), states(), this.#spreadAddresses);
    const refusal = await driver.serve(servers);
    this.#servesStatics = servers.length > 0 && refusal === undefined;
    return refusal;
  }

  /** The IPs of the other hosts in this host's subnets, whether or not their lbd is running. */
  #othersNear({ swim }: Election): ReadonlySet<Ip> {
    const subnets = this.#options.host().nics.flatMap((nic) => nic.subnets);
    const others = [...swim.members().values()].filter(({ name }) => name !== this.#self);
    const ips = others.flatMap((member) => segmentsOf(member).map(({ ip }) => ip));
    return new Set(ips.filter((ip) => subnets.some((subnet) => prefixContains(subnet, ip))));
  }

  /** Remembers VIPs after they stop being active-active, because other hosts still have connections to them. */
  #remember(vips: ReadonlyMap<Ip, TrialVip>, now: Instant): void {
    for (const [ip, ports] of this.#ports)
      this.#once.set(ip, { ports, tenant: vips.get(ip)?.tenant ?? '', until: after(now, OWNER_EXPIRY_MS) });
    for (const [ip, known] of this.#once) {
      const { ports, until } = known;
      // The search only needs to know whether any port is hashed per connection, so keep at most one.
      if (ports.length > 1 && !this.#ports.has(ip))
        this.#once.set(ip, { ...known, ports: ports.filter(({ by }) => by === 'connection').slice(0, 1) });
      const isFull = this.#once.size > this.#ports.size + FORMER_MAX;
      if (until > now && !(isFull && this.#plan?.wanted.addresses.has(ip) === false)) continue;
      this.#once.delete(ip);
      this.#former.forget(ip);
    }
  }

  /** Gossips this host's active-active state if it has changed. */
  #advertise(): void {
    const advertised = JSON.stringify([this.advertised]);
    if (advertised === this.#lastAdvertised) return;
    this.#lastAdvertised = advertised;
    this.#options.tried.save(this.#trials.verifiedOwners);
    this.#options.announce();
  }

  /** The VIPs for connectivity tests, keyed by subnet and owner. Includes this host as an owner. */
  #tried(vips: ReadonlyMap<Ip, TrialVip>, election: Election, near: NearHosts): ReadonlyMap<string, Tried> {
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
    const tried = new Map<string, Tried>();
    for (const [key, group] of groups) {
      const ip = group[0]?.ip;
      const [owner, selection] = ip === undefined ? [] : [claims.get(ip)?.owner, selectNic(ip, host)];
      if (owner === undefined || selection?.kind !== 'nic') continue;
      const hosts = near.in(selection.subnet);
      tried.set(key, { owner, nic: selection.nic, hosts, vips: chooseTrialVips(group, hosts.length) });
    }
    return tried;
  }

  /** The connectivity tests to run: one for each other owner of active-active VIPs in each subnet. */
  #owners(tried: ReadonlyMap<string, Tried>, near: NearHosts): ReadonlyMap<string, TestedOwner> {
    const host = this.#options.host();
    const self = this.#self;
    const owners = new Map<string, TestedOwner>();
    for (const [key, { owner: name, vips }] of tried) {
      const [vip, spareVip] = vips.map(({ ip }) => ip);
      if (vip === undefined || name === self) continue;
      const selection = selectNic(vip, host);
      const localIp = selection.kind === 'nic' ? ownAddress(host, selection.nic, vip) : undefined;
      if (selection.kind !== 'nic' || localIp === undefined) continue;
      const hosts = near.in(selection.subnet);
      const tag = hosts.find((one) => one.name === name && one.runs)?.tagFor(self, this.#termsOf(vip));
      // Skip an owner that has no rule for test replies, or whose rule an eBPF proxy bypasses.
      if (tag === undefined || tag === 'other-settings' || isEbpfProxy(tag)) continue;
      const ports = assignTestPorts(hosts.map((one) => one.name)).get(self) ?? [];
      const members = hosts.flatMap(({ ip, name: other, port, runs }) =>
        ip === undefined || other === name || !runs ? [] : [{ ip, port }],
      );
      owners.set(key, {
        name,
        vip,
        spareVip,
        localIp,
        ports,
        targets: testTargetsIn(selection.subnet, members, host.gateways),
      });
    }
    return owners;
  }

  #address(
    ip: Ip,
    { ports, tenant }: Remembered,
    election: Election,
    near: NearHosts,
    { isUnlisted, yieldingNodes }: Pick<SpreadAddress, 'yieldingNodes'> & { readonly isUnlisted: boolean },
  ): SpreadAddress | undefined {
    const selection = selectNic(ip, this.#options.host());
    const { items, eligibility } = election.ownership.inspect();
    const elected = items.get(ip)?.place;
    if (selection.kind !== 'nic' || elected === undefined) return undefined;
    const known = this.#options.endpoints.known?.endpoints;
    const place = isUnlisted ? { ...elected, nodes: known?.get(ip) } : elected;
    const isUnclear = isUnlisted && known?.has(ip) !== true;
    const hosts = near.in(selection.subnet);
    const owner = this.#ownerOf(ip, election, hosts);
    const obstacles = near.obstacles(selection.subnet, owner, this.#termsOf(ip));
    const serves = (host: MemberName) => obstacles.get(host) !== 'no-node';
    const members = election.swim.members();
    const yields = (host: MemberName) =>
      place.rule === undefined && yieldingNodes.has(members.get(host)?.meta.node ?? '');
    // A restarting host keeps its share of Services only. An `[[address]]` needs lbd's rules, which may have vanished with it.
    const restarting =
      place.rule === undefined
        ? hosts.flatMap(({ name, restartsUntil }) => (restartsUntil === undefined ? [] : name))
        : [];
    const first = eligibility.spreadHosts(place, (host) => serves(host) && !yields(host), restarting);
    const able = first.size > 0 ? first : eligibility.spreadHosts(place, serves, restarting);
    const labelsOf = (host: MemberName) =>
      eligibility.rules.labels?.get(members.get(host)?.meta.node ?? host);
    const plain = serves(owner) ? [] : this.#nodesFor(place, selection.subnet, owner, hosts);
    const nodes = plain.filter(({ name }) => excludingSelector(place.choice, labelsOf(name)) === undefined);
    const allowed = withPlainNodes(spreadHostsOf(able, obstacles, owner, !isUnclear), nodes);
    const rankOf = (host: MemberName) => preferenceRank(place.choice, labelsOf(host));
    const ownerRank = place.choice && serves(owner) ? this.#former.bestRank(ip, owner, rankOf(owner)) : 0;
    const preferred = (all: typeof able) => (place.choice ? mostPreferred(all, rankOf, ownerRank) : all);
    const spreadHosts = preferred(allowed);
    const subnet = segmentKey(selection.subnet);
    const scope = hasOwnHosts(place) ? this.#former.ownScope(ip, subnet) : subnet;
    const sharers = place.choice ? preferred(able).union(spreadHosts) : able;
    const searched = this.#former.searched(scope, hosts, sharers, this.#options.now());
    const { ifIndex, name } = selection.nic;
    return {
      ip,
      tenant,
      ports,
      owner,
      place,
      yieldingNodes,
      isUnclear,
      nic: { ifIndex, name },
      subnet,
      isHere: this.#until.has(ip),
      able,
      spreadHosts,
      ...(spreadHosts.size < allowed.size && { outranked: allowed.difference(spreadHosts) }),
      obstacles,
      hosts,
      searched,
      loneHost: this.#former.loneHost(ip, owner, spreadHosts),
      nodes,
    };
  }

  /** The VIP's owner. If that is dead, a host that is not a node plans as the owner, because it needs rules before it takes over. */
  #ownerOf(ip: Ip, { ownership }: Election, hosts: readonly Neighbour[]): MemberName {
    const owner = ownership.claims().get(ip)?.owner ?? this.#self;
    const runs = hosts.some((host) => host.name === owner && host.runs);
    return runs || this.#options.isNode() ? owner : this.#self;
  }

  /** Whether no older lbd runs in this host's subnets. An older version would treat an owner without an endpoint as an error. */
  #isKnownTo(near: NearHosts): boolean {
    const subnets = this.#options.host().nics.flatMap((nic) => nic.subnets);
    return !subnets.some((subnet) => near.in(subnet).some(({ isOlder, runs }) => isOlder && runs));
  }

  /** The nodes without lbd that may serve a VIP. The owner decides which are reachable, because it has to forward to them. */
  #nodesFor(
    place: AddressPlacement,
    subnet: Prefix,
    owner: MemberName,
    hosts: readonly Neighbour[],
  ): readonly PlainNode[] {
    const ofOwner = owner === this.#self ? undefined : hosts.find(({ name }) => name === owner);
    const near = this.#options.nodes.in(subnet, ofOwner?.lacksNode);
    return near.filter(({ name }) => place.nodes === undefined || place.nodes.has(name));
  }

  #termsOf(ip: Ip): SpreadTerms {
    return this.#terms[staticAddresses(this.#config.addresses).has(ip) ? 'statics' : 'services'];
  }

  get #timeoutMs(): number {
    return (this.#options.lifetimeMs() || PERMANENT_MS) + AFTERWARDS_MS;
  }

  #heldAddresses(now: Instant): readonly SpreadAddressEntry[] {
    const { isHeld, isNode } = this.#options;
    // Without kube-proxy, this host would refuse connections to a VIP that it has just acquired, so it needs all rules in advance.
    const needsAll = !isNode();
    const isSpread = (ip: Ip): boolean => needsAll || isHeld(ip);
    for (const ip of this.#ports.keys()) if (isSpread(ip)) this.#until.set(ip, after(now, this.#timeoutMs));
    for (const [ip, until] of this.#until) {
      const last = after(now, AFTERWARDS_MS);
      if (until <= now || !this.#ports.has(ip)) this.#until.delete(ip);
      else if (until > last && !isSpread(ip)) this.#until.set(ip, last);
    }
    return [...this.#until].map(([ip, until]) => ({ ip, timeoutMs: Math.round(until - now) }));
  }

  #failed(reason: string): void {
    this.#timer.set(after(this.#options.now(), AGAIN_MS));
    if (this.#problem === undefined) this.#options.logger.warn({ reason }, 'spread.refused');
    this.#problem = `active-active is not in effect, so each owner serves all connections: the kernel rejected the rules (${reason})`;
  }
}
