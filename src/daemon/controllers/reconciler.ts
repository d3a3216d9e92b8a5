import { selectsNamespaces } from '../../config/pool-rules.ts';
import type { Config } from '../../config/types.ts';
import type { Election } from '../../election/election.ts';
import type { HostFacts } from '../../election/ownership/ineligibility.ts';
import { allowsSome } from '../../election/ownership/node-choice.ts';
import type { LocalDriver } from '../../iface/io/layer2-driver.ts';
import type { DesiredAddress } from '../../iface/types.ts';
import { type Allocated, type Outlook, prepareAllocation } from '../../ipam/allocate.ts';
import { Ledger, type ReadonlyLedger } from '../../ipam/ledger.ts';
import { compilePools, locateNow, type Pool } from '../../ipam/pools.ts';
import type { AddressAvailability, Allocation, LeftAlone, PoolUsage } from '../../ipam/types.ts';
import type { KubeCluster } from '../../kube/io/cluster.ts';
import type { StatusChange } from '../../kube/status-patch.ts';
import {
  type ClusterChange,
  HOST_ADDRESS,
  HOST_PART,
  type Service,
  type ServiceChange,
  type ServiceKey,
} from '../../kube/types.ts';
import type { ServedClasses } from '../../lib/compat.ts';
import { errorText } from '../../lib/errors.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import type { Steps } from '../../lib/steps.ts';
import { earliest, type Instant, NEVER } from '../../lib/time.ts';
import { runInSlices } from '../../sys/in-turns.ts';
import { computePlan, holdBasis, type Plan, type StatusWrite } from '../plan/allocation-plan.ts';
import { type UnservedService, type WantedInput, wantedAddresses } from '../plan/eligible-nodes.ts';
import { selectsNodes } from '../plan/node-choices.ts';
import { nodesWithHost, refusingHosts } from '../plan/shared-endpoints.ts';
import { type StaticAddresses, staticAddresses, withStatic } from '../plan/static-addresses.ts';
import { isWaitedFor } from '../plan/urgent-services.ts';
import { type AddressPlan, type AddressPlanInput, planAddresses } from '../plan/vip-plan.ts';
import { otherMembers, otherNodes, stoppedMembers, unheardNodes } from '../state/cluster-hosts.ts';
import type { Departures } from '../state/delayed-withdrawals.ts';
import type { EndpointFacts, EndpointsOf } from '../state/endpoint-counts.ts';
import type { FormerAddressFile } from '../state/hosts/former-address-file.ts';
import type { HostAddressService } from '../state/hosts/host-address-watch.ts';
import type { NodeWatch } from '../state/hosts/node-watch.ts';
import type { OutageWatch } from '../state/hosts/outage-watch.ts';
import type { PodMoves } from '../state/pod-moves.ts';
import { NeedsInPools } from '../state/protected-addresses/pool-overlaps.ts';
import type { NeedsService } from '../state/protected-addresses/protected-address-watch.ts';
import { machineAt, outsideAggregates } from '../state/protected-addresses/protected-addresses.ts';
import type { AddressPlaces } from '../state/vip-modes.ts';
import { conditionsOfWrite, type OriginOf, WantedConditions } from '../status/conditions.ts';
import { answeringHosts, homelessAddresses, livingMembers } from '../status/election-status.ts';
import { unadvertisedIn } from '../status/unadvertised.ts';
import { homelessIn, whereIs } from '../status/vip-location.ts';
import type { CheckService } from './address-check-controller.ts';
import type { RegisterService } from './allocation/external-ipam-controller.ts';
import type { HostPool } from './allocation/host-pool.ts';
import { outlivedVips, type PoolHistory } from './allocation/pool-history.ts';
import type { PrefixPool } from './allocation/prefix-pool.ts';
import { Provenance } from './allocation/provenance.ts';
import type { Reassignments } from './allocation/reassignments.ts';
import type { SourceRecords } from './allocation/source-records.ts';
import { Allocator, type WriteOutcome } from './allocation/status-writes.ts';
import type { BgpService } from './bgp-controller.ts';
import { type ConditionSource, ConditionWriter } from './condition-writer.ts';
import { EventReporter, homelessOf, withoutTrafficOf } from './event-reporter.ts';
import type { Features } from './feature.ts';
import { nodeExclusions } from './gossip/gossip-options.ts';
import type { HealthCheckService } from './kube-proxy-health-controller.ts';
import type { Part } from './part.ts';
import { KERNEL_FIRST, type PlanSchedule } from './plan-schedule.ts';
import type { VirtualService } from './routed-controller.ts';
import type { StandbyService } from './standby-controller.ts';

const HELD = { state: 'held', reason: undefined } as const;

/** lbd probes this many free addresses of each pool and family ahead, so that a burst of as many Services need not wait. */
const PROBE_AHEAD_COUNT = 16;
/** For so many new Services, a host that does not allocate finds out which addresses they will get, to probe them ahead. */
const MOST_CHOICES = 32;
/** How long one turn of the event loop reads Services. After a start or a reload, reading all may take several turns. */
const READING_MS = 5;
/** In a flood, look this often for new addresses that machines have taken. There may be thousands of new ones. */
const TAKEN_CHECK_MS = 50;

export type ReconcilerOptions = {
  readonly config: () => Pick<Config, 'host' | 'pools' | 'formerRanges' | 'gossip' | 'addresses'> &
    Partial<Pick<Config, 'bgp' | 'hasExternalRouting'>> & { readonly kubernetes: ServedClasses };
  readonly cluster: Omit<
    KubeCluster,
    | 'start'
    | 'stop'
    | 'status'
    | 'missed'
    | 'nodesSynced'
    | 'allocatorUid'
    | 'clusterUid'
    | 'configMap'
    | 'pods'
    | 'servicesDoubted'
    | 'contact'
    | 'onThisHost'
    | 'heardAt'
    | 'ping'
    | 'identity'
    | 'clusterIpRanges'
    | 'clusterIpsAnswered'
  >;
  /** Undefined until lbd knows the endpoints. */
  readonly endpointsOf: () => EndpointsOf | undefined;
  /** Undefined on a host that does not gossip. */
  readonly election: () => Election | undefined;
  readonly local: Pick<
    LocalDriver,
    'state' | 'statuses' | 'given' | 'verdict' | 'isTakenByOther' | 'isStillServed'
  >;
  readonly virtual: Pick<VirtualService, 'present'>;
  readonly places: Pick<AddressPlaces, 'isVirtual' | 'kinds'>;
  readonly hostAddresses: Pick<
    HostAddressService,
    'nodesAnswered' | 'update' | 'hostOf' | 'withhold' | 'inAggregates' | 'named' | 'events'
  >;
  readonly former: Pick<FormerAddressFile, 'addresses' | 'lookups' | 'learn' | 'complete'>;
  readonly needs: Pick<NeedsService, 'list' | 'judge'> & Partial<Pick<NeedsService, 'isStarting'>>;
  readonly registers: Pick<
    RegisterService,
    'pools' | 'verdict' | 'objection' | 'isTaken' | 'recordedFor' | 'waiting'
  > &
    Partial<Pick<RegisterService, 'renumberings'>>;
  readonly reassignments: Pick<Reassignments, 'allocate'>;
  readonly history?: Pick<PoolHistory, 'observe' | 'spanOf'>;
  readonly sources?: Pick<SourceRecords, 'add'>;
  readonly hostPool?: HostPool;
  readonly prefixPool?: PrefixPool;
  readonly ciliumNodes?: () => ReadonlySet<string>;
  readonly features?: Pick<Features, 'isSpread' | 'isForEgress' | 'egressConditions'>;
  readonly nodeWatch: Pick<NodeWatch, 'update'>;
  readonly health: Pick<HealthCheckService, 'checked'> | undefined;
  readonly podMoves?: Pick<PodMoves, 'usable'>;
  readonly outages?: Pick<OutageWatch, 'outage' | 'fault'>;
  readonly departures?: Pick<Departures, 'keeps'>;
  readonly standby?: Pick<StandbyService, 'others'>;
  readonly routeClasses?: () => AddressPlanInput['classOf'];
  readonly bgp?: Pick<BgpService, 'whyUnsent'>;
  readonly checks?: Pick<CheckService, 'advertised' | 'untaken'>;
  /** Its owner makes it call `plan()`. */
  readonly schedule: Pick<
    PlanSchedule,
    | 'serviceChanged'
    | 'isFlooded'
    | 'soon'
    | 'soonForEndpoints'
    | 'later'
    | 'within'
    | 'begin'
    | 'isLate'
    | 'finish'
  >;
  /** They carry the plan out on this host, one after the other. The event loop may have a turn in between. */
  readonly parts: () => Iterable<Pick<Part, 'prepare' | 'plan' | 'awaitsKernel'>>;
  readonly logger: Logger;
  readonly now: () => Instant;
};

/** What the allocation was made of. */
type Circumstances = {
  /** The pools of the configuration. */
  readonly pools: Config['pools'];
  /** The API server listed the Services. */
  readonly isListed: boolean;
  readonly mayAllocate: boolean;
  /** Whether the Service is not any more as it was then. Another plan follows. */
  readonly hasChanged: (service: Service) => boolean;
};

/** The result of the first half of a plan. */
type Decided = Pick<Circumstances, 'pools' | 'isListed' | 'mayAllocate'> & {
  readonly plan: Plan;
  readonly outlook: () => Outlook;
  /** The parts of this host have carried it out. */
  isFollowed: boolean;
};

/**
 * Reconciles the cluster and this host with the Services. Each plan starts from the latest snapshots. It allocates addresses,
 * writes statuses, decides where each address belongs, lets the parts of the daemon carry that out, and writes conditions and
 * Events, in this order. When only endpoints changed, it reuses the last allocation. The simulation has models in place of the parts.
 */
export class Reconciler {
  readonly allocator: Allocator;
  readonly conditions: ConditionWriter;
  readonly events: EventReporter;
  // What the last plan decided.
  allocations: readonly Allocation[] = [];
  leftAlone: readonly LeftAlone[] = [];
  /** Who has which address of the pools. */
  ledger: ReadonlyLedger = new Ledger(compilePools([]), () => undefined);
  /** Undefined until lbd knows the Services. */
  addressPlan: AddressPlan | undefined;
  /** Services without traffic: the address that they share is on hosts without an endpoint of theirs. */
  unservedServices: readonly UnservedService[] = [];
  readonly #options: ReconcilerOptions;
  readonly #provenance: Provenance;
  readonly #needsInPools = new NeedsInPools();
  readonly #wantedConditions = new WantedConditions();
  #isRunning = false;
  /** Before this host has read the records of former ranges, its conditions would erase them. */
  #knowsRanges = false;
  #outlook: (() => Outlook) | undefined;
  /** Undefined while the first half of a plan runs. */
  #decided: Decided | undefined;
  /** The last allocation is complete, and every Service has all that it asks for. */
  #isSettled = false;
  /** Free addresses that the last plan found blocked. */
  #blocked: ReadonlySet<Ip> = new Set();
  /** Addresses that were in [[address]] since lbd started. */
  readonly #everStatic = new Set<Ip>();
  #takenTimer: NodeJS.Timeout | undefined;
  /** Asks for the plan that writes the next batch of Events. */
  #eventsTimer: NodeJS.Timeout | undefined;

  constructor(options: ReconcilerOptions) {
    this.#options = options;
    const { cluster, logger, now } = options;
    this.#provenance = new Provenance(
      () => options.former.addresses,
      (ip) => options.local.isTakenByOther(ip),
    );
    const event: KubeCluster['event'] = (note) => cluster.event(note);
    this.events = new EventReporter(event, options.config().host.name);
    this.allocator = new Allocator({
      writeStatus: (write) => {
        const { service, addresses } = write;
        const plain = conditionsOfWrite(write, this.#originOf);
        const conditions = options.sources?.add(plain, service, addresses) ?? plain;
        return this.#writeStatus(service, { ips: addresses, conditions });
      },
      event,
      logger,
      now,
      // After the request has left: the frame must not delay the status.
      onGiven: (ips) => {
        const local = ips.filter((ip) => !options.places.isVirtual(ip));
        if (local.length > 0) setImmediate(() => options.local.given(local));
      },
      onChange: () => this.addressesChanged(),
    });
    this.conditions = new ConditionWriter({
      source: () => this.#conditionSource(),
      write: (service, conditions) => this.#writeStatus(service, { conditions }),
      logger,
      now,
    });
  }

  /** How much of each pool the last plan found in use, and which free addresses are blocked. */
  get pools(): readonly PoolUsage[] {
    const { hostAddresses, needs } = this.#options;
    const usage = hostAddresses.named(this.#outlook?.().usage ?? []);
    return this.#needsInPools.named(usage, needs.list(), this.ledger);
  }

  /** Whether the address is in [[address]], or was since lbd started. */
  wasStatic(ip: Ip): boolean {
    return this.#everStatic.has(ip) || this.#statics.has(ip);
  }

  /**
   * Whether an address that is not in the plan is of no Service, also before the API server has listed them: it was in [[address]], or
   * there is no cluster.
   */
  isUnwanted(ip: Ip): boolean {
    const { cluster } = this.#options;
    return this.#everStatic.has(ip) || (!cluster.isConfigured && cluster.services().size === 0);
  }

  /** Before this, `plan()` does nothing. */
  start(): void {
    this.#isRunning = true;
  }

  close(): void {
    this.#isRunning = false;
    clearTimeout(this.#takenTimer);
    clearTimeout(this.#eventsTimer);
    this.allocator.close();
    this.conditions.close();
  }

  clusterChanged(change: ClusterChange): void {
    const { schedule } = this.#options;
    if (change === 'endpoints') return schedule.isFlooded ? schedule.later() : schedule.soonForEndpoints();
    const key = change?.after?.key;
    if (change?.isOfConditions && key !== undefined && !this.allocator.isBusyWith(key))
      return this.conditions.schedule();
    if (change !== undefined) schedule.serviceChanged();
    if (schedule.isFlooded) this.addressesChanged();
    else if (this.#isWaitedFor(change)) schedule.soon();
    else schedule.later();
  }

  /** Probes found an address free. Asks for a plan only if a Service may wait for it, or if the address was blocked. */
  silenceFound(): void {
    const isFreed = (ip: Ip) => this.#verdict(ip).kind !== 'blocked';
    if (!this.#isSettled || this.#blocked.values().some(isFreed)) this.addressesChanged();
  }

  /** NICs changed, or owners, probes or statuses of addresses. In a flood the plan waits, unless it must replace an address that is taken. */
  addressesChanged(): void {
    const { schedule } = this.#options;
    if (!schedule.isFlooded) return schedule.soon();
    schedule.later();
    this.#takenTimer ??= setTimeout(() => {
      this.#takenTimer = undefined;
      if (this.allocator.noteTaken((ip) => this.#isTakenOutside(ip))) schedule.soon();
    }, TAKEN_CHECK_MS);
  }

  #verdict(ip: Ip): AddressAvailability {
    const { needs, registers } = this.#options;
    return needs.judge(registers.verdict(ip));
  }

  /** The API server answers again: writes that failed are tried again now. */
  serverRecovered(): void {
    this.allocator.serverRecovered();
    this.conditions.serverRecovered();
  }

  #isWaitedFor(change: ServiceChange | undefined): boolean {
    if (change === undefined) return true;
    const { config, cluster, election, places } = this.#options;
    const { loadBalancerClass, compat } = config().kubernetes;
    const mayTake = (ip: Ip) => election()?.ownership.mayTake(ip) !== false;
    const mayProbe = (ip: Ip) => !places.isVirtual(ip) && mayTake(ip);
    const isAllocator = cluster.isAllocator();
    return isWaitedFor(change, { isAllocator, loadBalancerClass, compat, mayTake, mayProbe });
  }

  /** `isForEndpoints`: nothing else has changed since the last plan, so its allocation still holds. */
  plan(isForEndpoints = false): void {
    if (!this.#isRunning) return;
    if (isForEndpoints && this.#decided?.isFollowed === true)
      return this.#options.schedule.finish(this.#follow(this.#decided), false);
    this.#decided = undefined;
    this.#isSettled = false;
    const { cluster, hostAddresses, hostPool, prefixPool, registers, needs, schedule, now } = this.#options;
    const needed = needs.list();
    const { pools, kubernetes } = this.#options.config();
    const services = cluster.services();
    const mayAllocate = cluster.mayAllocate();
    const configured = registers.pools();
    const present = prefixPool?.pools(configured) ?? configured;
    const stored = mayAllocate ? [...this.allocator.reserve(services)] : [...services.values()];
    const known = {
      pools: hostPool?.pools(present) ?? present,
      services: prefixPool?.isFollowing ? stored.map(prefixPool.followed) : stored,
      loadBalancerClass: kubernetes.loadBalancerClass,
      compat: kubernetes.compat,
      namespaces: cluster.namespaceLabels(selectsNamespaces(pools)),
    };
    // Count from the first unread Service. On a slow host, skipping the others can take the whole time, and no plan would ever finish.
    let endsAt: number | undefined;
    const isTimeUp = (): boolean => {
      const at = now();
      endsAt ??= at + READING_MS;
      return at >= endsAt;
    };
    if (!prepareAllocation(known, isTimeUp)) return schedule.soon();
    hostAddresses.update(this.allocations);
    // Before the API server's first list lbd keeps every address that it holds, so it does not need this record.
    const isListed = cluster.synced();
    const blocked = new Set<Ip>();
    this.#blocked = blocked;
    const allocating = this.#options.reassignments.allocate({
      ...known,
      verdict: (ip) => {
        const verdict = this.#verdict(ip);
        if (verdict.kind === 'blocked') blocked.add(ip);
        return verdict;
      },
      register: registers,
      renumberings: new Map([...(registers.renumberings?.() ?? []), ...(hostPool?.renumberings() ?? [])]),
      ofHost: hostPool,
      formerPoolOf: (ip) => this.#options.history?.spanOf(ip)?.pool,
      hostOf: (ip) => hostAddresses.hostOf(ip),
      // While its write is under way, nothing in a Service says that lbd gave it a shared VIP outside the pools.
      isOthers: (service, ip) =>
        !(ip !== undefined && this.allocator.isNew(service, ip)) && this.#provenance.isOthers(service, ip),
      // Messages name the host whose address it is, even if that is a seed of gossip as well.
      needOf: (ip, isExempt) =>
        hostAddresses.hostOf(ip) === undefined ? needed.of(ip, isExempt) : undefined,
      ...(mayAllocate && { foundTaken: (service: Service, ip: Ip) => this.#foundTaken(service, ip) }),
      ...(isListed && this.#options.former.lookups),
      probeAheadCount: PROBE_AHEAD_COUNT,
      ...(!cluster.isAllocator() && { mostChoices: MOST_CHOICES }),
    });
    let decidedFor: ReadonlyMap<ServiceKey, string> | undefined;
    const hasChanged = ({ key, resourceVersion }: Service): boolean => {
      if (!schedule.isLate) return false;
      decidedFor ??= new Map(stored.map((service) => [service.key, service.resourceVersion]));
      return decidedFor.get(key) !== resourceVersion;
    };
    const circumstances = { pools, isListed, mayAllocate, hasChanged };
    schedule.begin(this.#firstHalf(allocating, circumstances), (result) => {
      if (this.#isRunning) this.#carryOut(result, circumstances);
    });
  }

  *#firstHalf(
    allocating: Steps<Allocated>,
    { isListed, mayAllocate, hasChanged }: Circumstances,
  ): Steps<Allocated & { readonly plan: Plan }> {
    const { cluster, hostPool, prefixPool, former } = this.#options;
    const result = yield* allocating;
    const plan = yield* computePlan({
      services: cluster.services(),
      allocations: result.allocations,
      isReserved: (service) => this.allocator.isReserved(service) || hasChanged(service),
      ...(hostPool && { isOfHost: hostPool.isGiven }),
      ...(prefixPool && { followed: prefixPool.followed }),
      isOwn: (service, ip) => isListed && former.addresses.isOwn(service, ip),
      mayAllocate,
    });
    return { ...result, plan };
  }

  #carryOut(
    { allocations, leftAlone, ledger, outlook, plan }: Allocated & { readonly plan: Plan },
    { pools, isListed, mayAllocate: couldAllocate, hasChanged }: Circumstances,
  ): void {
    const { cluster, registers, schedule } = this.#options;
    const services = cluster.services();
    const mayAllocate = couldAllocate && cluster.mayAllocate();
    this.allocations = allocations;
    this.leftAlone = leftAlone;
    this.ledger = ledger;
    this.#outlook = outlook;
    this.#isSettled = allocations.every((each) => each.kind === 'settled' && each.unmet === undefined);
    // A Service may have changed or gone since its step of the plan.
    const isCurrent = ({ service: { key } }: StatusWrite): boolean => {
      const service = services.get(key);
      return service !== undefined && !hasChanged(service);
    };
    const writes = mayAllocate ? plan.writes.filter(isCurrent) : [];
    if (mayAllocate) this.#options.former.complete();
    // Send status writes before the rest of the plan: no host takes a new address until the API server has the status.
    const hasSent = this.allocator.carryOut(writes, services, mayAllocate);
    // Not in `#follow()`: the plan after the answers replaces it, and a write may have ended the reason for an Event. There may be
    // thousands, so they have turns of their own.
    const refusals = [...(mayAllocate ? plan.refusals : []), ...registers.waiting()];
    void runInSlices(this.events.refused(refusals));
    // Before this host adds a VIP: a Service that is deleted right after that still gets its `Released` Event.
    if (mayAllocate) this.events.allocated(allocations, services);
    this.#decided = { plan, outlook, pools, mayAllocate, isListed, isFollowed: false };
    schedule.finish(this.#follow(this.#decided), hasSent);
  }

  /**
   * The machine that has an address which this host gave the Service a moment ago, or why the Service cannot keep that of a host; undefined
   * when nothing is in the way.
   */
  #foundTaken(service: Service, ip: Ip): string | undefined {
    const lost = this.#options.hostPool?.lost(service, ip);
    if (lost !== undefined) return lost;
    if (!this.allocator.isNew(service, ip) || !this.#isTakenOutside(ip)) return undefined;
    const verdict = this.#options.local.verdict(ip);
    return verdict.kind === 'blocked' ? verdict.reason : undefined;
  }

  /** A member that answers may be the VIP's owner, whose claim has not arrived yet: that must not cost a Service its address. */
  #isTakenOutside(ip: Ip): boolean {
    return this.#options.local.isTakenByOther(ip, { ignoreMembers: true });
  }

  /** Carries the plan out on this host and writes its Events, in steps. */
  *#follow(decided: Decided): Iterable<unknown> {
    const { plan, outlook, mayAllocate, isListed } = decided;
    const { cluster, hostAddresses, hostPool, schedule, election, now } = this.#options;
    // The first list has come meanwhile and asked for another plan. This one is of the cache, which may lack a Service whose
    // address this host holds.
    if (!this.#isRunning || cluster.synced() !== isListed) return;
    const services = cluster.services();
    if (!decided.isFollowed) this.#observeRanges(decided);
    // Learn only when the Nodes are known: a status may name the address of a Node, which is not the Service's.
    if (isListed && cluster.endpointsSynced()) {
      yield* this.#options.former.learn(this.allocations, services);
      yield;
    }
    const basis = holdBasis({
      hasServices: cluster.synced(),
      hasCachedServices: services.size > 0,
      hasNodes: hostAddresses.nodesAnswered || cluster.isServedWithoutNodes(),
    });
    const held = this.#heldBy(basis, plan.desired);
    if (held !== undefined) {
      const addressPlan = yield* this.#decide(held, () => (basis === 'before' ? [] : outlook().probeAhead));
      for (const part of this.#options.parts()) {
        if (part.prepare !== undefined) yield* part.prepare(addressPlan);
        yield;
        if (!this.#isRunning) return;
        part.plan?.(addressPlan);
        if (part.awaitsKernel === true) yield KERNEL_FIRST;
      }
      yield;
      if (!this.#isRunning) return;
    }
    // Set the timer once for each allocation: `within()` restarts it.
    if (!decided.isFollowed) {
      const { validForMs } = outlook();
      schedule.within(Math.min(validForMs, hostPool?.validForMs ?? validForMs));
    }
    decided.isFollowed = true;
    this.conditions.schedule();
    if (!mayAllocate) return this.events.notAllocating();
    yield;
    for (const note of hostAddresses.events()) cluster.event(note);
    // Only the allocator writes these Events, for all hosts.
    const elected = election();
    const mayBeUnheard = this.#mayBeUnheard();
    const homeless = [
      ...(elected ? homelessAddresses(elected, now()) : []),
      ...homelessIn(this.addressPlan, this.#options.virtual, this.#bgpFacts()),
    ].filter(({ ip }) => !mayBeUnheard(ip));
    yield;
    if (!this.#isRunning) return;
    yield* this.events.unserved([
      ...homelessOf(homeless, plan.desired, services),
      ...withoutTrafficOf(this.unservedServices, services),
    ]);
    const nextAt = earliest(
      yield* this.events.unadvertised(unadvertisedIn(this.addressPlan), services, now()),
      (yield* this.events.leftAlone(this.leftAlone, this.#options.config().kubernetes, now())) ?? NEVER,
    );
    clearTimeout(this.#eventsTimer);
    if (nextAt !== NEVER)
      this.#eventsTimer = setTimeout(() => schedule.later(), Math.max(0, nextAt - now())).unref();
  }

  #observeRanges({ pools, isListed }: Decided): void {
    const { cluster, config, history, now } = this.#options;
    // An allocation from before a reload does not show which VIPs have just outlived their range.
    if (history === undefined || config().pools !== pools) return;
    const outlived = outlivedVips(this.allocations, cluster.services(), this.ledger.pools);
    const seesAllocator = cluster.reachable && !cluster.isAllocator();
    history.observe({ outlived, isListed, seesAllocator, now: now() });
    this.#knowsRanges ||= isListed;
  }

  #poolOf(ip: Ip): Pool | undefined {
    const { pools } = this.ledger;
    return (
      locateNow(pools, ip).range?.pool ?? pools.byName.get(this.#options.history?.spanOf(ip)?.pool ?? '')
    );
  }

  /** The addresses of Services that this host may hold; undefined: it keeps what it holds. */
  #heldBy(
    basis: ReturnType<typeof holdBasis>,
    desired: readonly DesiredAddress[],
  ): readonly DesiredAddress[] | undefined {
    if (basis === 'list') return desired;
    if (basis === 'cache') return this.#withAdopted(desired);
    // Addresses of [[address]] wait for no API server: it may be what they are for.
    return this.#statics.size + this.#everStatic.size > 0 ? this.#withAdopted([]) : undefined;
  }

  /**
   * Adds the addresses that this host holds already. The cache may be a second old, so it can only add addresses. Only a
   * complete list from the API server removes one.
   */
  #withAdopted(desired: readonly DesiredAddress[]): readonly DesiredAddress[] {
    const known = new Set(desired.map(({ ip }) => ip));
    const statuses = this.#options.local.statuses();
    const adopted = statuses.filter(
      ({ ip, state }) => state === 'held' && !known.has(ip) && !this.isUnwanted(ip),
    );
    return [...desired, ...adopted.map(({ ip }) => ({ ip, services: [] }))];
  }

  get #statics(): StaticAddresses {
    return staticAddresses(this.#options.config().addresses);
  }

  /** Makes the address plan, in steps. */
  *#decide(claimed: readonly DesiredAddress[], candidates: AddressPlan['candidates']): Steps<AddressPlan> {
    const { cluster, places, health, checks, features, departures, local, virtual, now } = this.#options;
    const statics = this.#statics;
    for (const ip of statics.keys()) this.#everStatic.add(ip);
    const { free: desired, withheld } = this.#options.hostAddresses.withhold(
      withStatic(claimed, statics),
      (ip) => statics.has(ip),
    );
    const { gossip, host, bgp, hasExternalRouting } = this.#options.config();
    const election = this.#options.election();
    const services = cluster.services();
    const nodes = cluster.nodes();
    const endpointsSynced = cluster.endpointsSynced();
    const isComplete = cluster.synced();
    const members = election?.swim.members().values();
    const hosts = new Set(members?.map(({ meta }) => meta.node) ?? [host.node]);
    const knowsHosts = election?.ownership.inspect().settling.isSettled !== false;
    const remembered = cluster.rememberedNodes(knowsHosts ? hosts : undefined);
    const yieldingNodes = this.#options.nodeWatch.update({
      nodes,
      hosts,
      unlabelled: new Set(remembered.flatMap(({ name, state }) => (state === 'recreated' ? name : []))),
      steadySince: cluster.nodesSteadySince(),
      excludeNotReady: gossip?.excludeNotReady === true,
    });
    const { pools } = this.ledger;
    const known = yield* wantedAddresses({
      desired,
      statics,
      services,
      endpointSlices: cluster.endpointSlices(),
      nodes,
      remembered,
      labels: cluster.nodeLabels(),
      poolOf: pools.list.some(selectsNodes) ? (ip) => this.#poolOf(ip) : undefined,
      endpointsSynced,
      isSpread: (ip, users) => !places.isVirtual(ip) && features?.isSpread(ip, users) === true,
      ciliumNodes: this.#options.ciliumNodes?.(),
      usable: this.#usableWhilePodsMove(services),
      fresh: isComplete && endpointsSynced && cluster.reachable,
      isForEgress: (service) => features?.isForEgress(service) === true,
      ...nodeExclusions(gossip),
      // Without gossip this host does not know whether lbd runs on others: a bad Node of its own moves nothing.
      yieldingNodes: election === undefined ? new Map() : yieldingNodes,
      nodesWithHost: (ip, isSpread) => {
        if (election !== undefined) return nodesWithHost(livingMembers(election), ip, isSpread);
        // Other hosts may serve virtual addresses even without gossip.
        return places.isVirtual(ip) ? undefined : new Set([host.node]);
      },
    });
    yield;
    const { needs } = this.#options;
    const served = new Set(desired.map(({ ip }) => ip));
    const list = needs.list();
    const needed = needs.isStarting
      ? undefined
      : outsideAggregates([...list.all, ...this.#options.hostAddresses.inAggregates()], (ip) =>
          served.has(ip),
        );
    const hasCalico = endpointsSynced ? nodes.values().some((each) => each.hasCalico === true) : undefined;
    const checked = health?.checked(known, desired, services, nodes) ?? known;
    const untaken = election === undefined ? checks?.untaken() : undefined;
    let routed: ReadonlySet<Ip> | undefined;
    const isHeld = (ip: Ip): boolean => {
      routed ??= virtual.present();
      return routed.has(ip) || local.state(ip) === 'held';
    };
    this.addressPlan = yield* planAddresses({
      before: this.addressPlan,
      desired,
      withheld,
      wanted: untaken ? { ...checked, unready: new Map([...(checked.unready ?? []), ...untaken]) } : checked,
      yieldingNodes: known.yieldingForRouted,
      states: checks?.advertised(),
      outage: this.#options.outages?.outage,
      fault: this.#options.outages?.fault,
      isHeld,
      ...(departures && { keeps: (ip, departure) => departures.keeps(ip, departure, now()) }),
      host: host.name,
      node: host.node,
      others: election ? this.#otherMembers(election, host.name) : otherNodes(nodes, host.node),
      stopped: election && stoppedMembers(election),
      classOf: this.#options.routeClasses?.(),
      hasExternalRouting,
      hasBgpPeers: (bgp?.peers.length ?? 0) > 0,
      services,
      endpointsSynced,
      isComplete,
      candidates,
      isAllocator: cluster.isAllocator(),
      needHere: (ip) => machineAt(list, ip),
      gossips: election !== undefined,
      ...places.kinds({
        endpointsSynced,
        isComplete,
        isServerAway: cluster.isAway,
        hasCalico,
        needed,
        served,
      }),
    });
    this.unservedServices = known.unserved;
    return this.addressPlan;
  }

  #otherMembers(election: Election, self: string): readonly HostFacts[] {
    const members = otherMembers(election, self);
    return this.#options.standby?.others(members) ?? members;
  }

  #usableWhilePodsMove(services: ReadonlyMap<ServiceKey, Service>): WantedInput['usable'] {
    const { podMoves, places, now } = this.#options;
    if (podMoves === undefined) return undefined;
    const election = this.#options.election();
    const isRefused = refusingHosts(() => (election ? livingMembers(election) : []));
    return (service, ip, endpoints) => {
      const port = services.get(service)?.healthCheckNodePort;
      const isRefusedBy = (node: string) => isRefused(node, ip);
      return podMoves.usable(
        { ip, service, port, isRouted: places.isVirtual(ip), isRefusedBy },
        endpoints,
        now(),
      );
    };
  }

  /** Only the allocator writes conditions, once it knows the owner of each address. */
  #conditionSource(): ConditionSource | undefined {
    const { cluster, config, local, virtual, now } = this.#options;
    const { addressPlan, allocations, unservedServices } = this;
    const election = this.#options.election();
    const isReady = cluster.isAllocator() && cluster.nodesAnswered() && cluster.endpointsSynced();
    if (!isReady || addressPlan?.isAllocator !== true) return undefined;
    if (this.#options.history !== undefined && !this.#knowsRanges) return undefined;
    if (election?.ownership.inspect().settling.isSettled === false) return undefined;
    const { host, hasExternalRouting } = config();
    const services = cluster.services();
    const present = virtual.present();
    const facts = {
      host: host.name,
      bgp: this.#bgpFacts(),
      whyUnsent: hasExternalRouting ? undefined : (ip: Ip) => this.#options.bgp?.whyUnsent(ip),
      planned: new Map(addressPlan.addresses.map((address) => [address.ip, address])),
      addresses: { get: (ip: Ip) => (present.has(ip) || local.state(ip) === 'held' ? HELD : undefined) },
      owners: election && answeringHosts(election, now()),
      unserved: unservedServices,
      ofHost: this.#options.hostPool?.whereIs,
      mayBeUnheard: this.#mayBeUnheard(),
    };
    const whereOf = (ip: Ip, { key }: Service) => whereIs(ip, key, facts);
    const egressOf = this.#options.features?.egressConditions();
    const allocationOf = new Map(allocations.map((each) => [each.service, each]));
    return {
      services,
      wanted: (service) => {
        if (this.allocator.isBusyWith(service.key)) return undefined;
        const allocation = allocationOf.get(service.key);
        const egress = egressOf?.(service) ?? null;
        const wanted = this.#wantedConditions.of(service, allocation, whereOf, this.#originOf, egress);
        if (wanted === undefined || allocation?.kind !== 'settled') return wanted;
        return this.#options.sources?.add(wanted, service, allocation.addresses) ?? wanted;
      },
    };
  }

  /** Tells whether a host that gossip counts as gone may still answer for a VIP. Then no condition and no Event says that none does. */
  #mayBeUnheard(): (ip: Ip) => boolean {
    const { cluster, config, local } = this.#options;
    const election = this.#options.election();
    const wanted = this.addressPlan?.wanted;
    if (election === undefined || wanted === undefined) return (ip) => local.isStillServed(ip);
    const unheard = unheardNodes(election, config().host.name, cluster.nodes()).difference(
      wanted.excludedNodes,
    );
    return (ip) => {
      const { nodes, choice } = wanted.addresses.get(ip) ?? {};
      const possible = nodes?.intersection(unheard) ?? unheard;
      return local.isStillServed(ip) || (possible.size > 0 && allowsSome(choice, wanted.labels, possible));
    };
  }

  #bgpFacts(): EndpointFacts | undefined {
    const { config, cluster, endpointsOf } = this.#options;
    return config().bgp && { services: cluster.services(), endpointsOf: endpointsOf() };
  }

  #originOf: OriginOf = (service, ips) => {
    const { hostPool, prefixPool } = this.#options;
    if (hostPool?.areGiven(service, ips)) return HOST_ADDRESS;
    return prefixPool?.areOfHostParts(service, ips) ? HOST_PART : undefined;
  };

  async #writeStatus(service: Service, change: StatusChange): Promise<WriteOutcome> {
    const outcome = await this.#options.cluster.writeStatus(service, change);
    if (typeof outcome === 'string') return { kind: outcome };
    const { error } = outcome;
    return { kind: 'failed', message: errorText(error), retryAfterMs: error.failure.retryAfterMs };
  }
}
