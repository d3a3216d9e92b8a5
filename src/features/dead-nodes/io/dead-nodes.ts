import { isDeepStrictEqual } from 'node:util';
import type { Controller } from '../../../daemon/controllers/controller.ts';
import type { FeatureHost } from '../../../daemon/controllers/feature.ts';
import { problem } from '../../../daemon/messages/problems/problem.ts';
import type { VipPlan } from '../../../daemon/plan/vip-plan.ts';
import type { ServiceDetails } from '../../../daemon/status/explain.ts';
import type { Metric } from '../../../daemon/status/metrics-text.ts';
import type { Problem } from '../../../daemon/types.ts';
import { isProxyLink } from '../../../iface/host/proxy-links.ts';
import type { EndpointSlice, NodeName, ReadyPod, Service, ServiceKey } from '../../../kube/types.ts';
import type { Steps } from '../../../lib/steps.ts';
import { mapInSteps } from '../../../lib/steps.ts';
import { KernelQueue } from '../../../nft/io/kernel-queue.ts';
import { TableLifecycle } from '../../../nft/io/table-lifecycle.ts';
import { DeadlineTimer } from '../../../sys/deadline-timer.ts';
import { pollEvery } from '../../../sys/poll-every.ts';
import { runInSlices } from '../../../sys/time-slices.ts';
import type { Gate } from '../../common/gate.ts';
import { gatePortsOf, planRedirectsBehindGate } from '../behind-gate.ts';
import { type FlowDeletionLevel, flowDeletionFilter } from '../flows.ts';
import { LastingFaults } from '../lasting-faults.ts';
import { NodeStates, probeTargets } from '../node-states.ts';
import {
  findAffectedServices,
  NO_REDIRECTS,
  NO_SILENT_PORTS,
  planRedirects,
  usesOtherNodes,
} from '../redirects.ts';
import { RemovedPods } from '../removed-pods.ts';
import type { SavedView, ViewToSave } from '../saved-view.ts';
import { silentPodKey } from '../silent-pods.ts';
import { type DeadNodeCounts, explainDeadNodes, type HostBlocker } from '../status.ts';
import { findShuttingDownNodes, findSuspectNodes, type SuspectNode } from '../suspect-nodes.ts';
import type {
  AffectedService,
  AvoidedPod,
  Faults,
  KnownSlice,
  Redirect,
  RedirectPlan,
  ServiceOutcome,
  SilentPorts,
} from '../types.ts';
import { hasProxyApplied, isCacheStale } from '../view-age.ts';
import type { RedirectDriver } from './redirect-driver.ts';
import { SilentPodReporter } from './silent-pod-reporter.ts';
import { SilentPodWatch, type SilentPodWatchOptions } from './silent-pod-watch.ts';
import type { ViewFile } from './view-file.ts';

/** Interval for checking the API watches. */
const WATCH_CHECK_EVERY_S = 5;
/** Changes cause further checks, at most this often. */
const MIN_WATCH_CHECK_GAP_MS = 50;

export type DeadNodesOptions = Pick<
  FeatureHost,
  | 'currentConfig'
  | 'election'
  | 'endpointSlices'
  | 'endpointsSynced'
  | 'event'
  | 'isNode'
  | 'host'
  | 'logger'
  | 'nodes'
  | 'now'
  | 'observed'
  | 'ebpfProxy'
  | 'reachability'
  | 'services'
  | 'watches'
> &
  Pick<SilentPodWatchOptions, 'observer' | 'connect'> & {
    readonly gate: Gate;
    readonly driver: Pick<RedirectDriver, 'apply' | 'deleteFlows'>;
    readonly viewFile: ViewFile;
    /** Resolves with the wall-clock time at which kube-proxy last saw a change, or undefined if its metrics are unavailable. */
    readonly readProxyChangeTime: () => Promise<number | undefined>;
  };

/** A dead node whose pods get no new connections. `deletedLevel`: which of its flows have already been deleted from conntrack. */
type AvoidedNode = { deletedLevel?: FlowDeletionLevel };

/** Keeps connections away from silent pods and those of dead nodes: finds them, programs DNAT rules, then deletes conntrack entries. */
export class DeadNodes implements Controller {
  readonly #options: DeadNodesOptions;
  readonly #nodeStates = new NodeStates();
  readonly #removedPods = new RemovedPods();
  readonly #lastingFaults = new LastingFaults();
  readonly #lastingTimer = new DeadlineTimer(() => this.scheduleNow());
  readonly #tables = new TableLifecycle({
    sync: () => this.#sync(),
    onRejected: () => this.#options.logger.problemsChanged(),
    problems: (reason) => [problem('dead-nodes', { reason })],
  });
  /** Deletes conntrack entries in its own queue, because dumping a large table takes seconds and must not delay rule updates. */
  readonly #flowDeletionQueue = new KernelQueue(
    () => this.#deleteDeadFlows(),
    (reason) => this.#options.logger.warn({ reason }, 'dead-nodes.not-reset'),
  );
  readonly #silentPods: SilentPodWatch;
  readonly #reporter: SilentPodReporter;
  /** A silent pod is newly avoided, and the SYNs that wait for it have not been deleted from conntrack yet. */
  #hasWaitingSyns = false;
  #stopChecking: () => void = () => {};
  #vips: VipPlan['addresses'] = [];
  /** The nodes whose gossip has stopped and that lbd therefore probes. */
  #suspectNodes: ReadonlyMap<NodeName, SuspectNode> = new Map();
  #redirectPlan = NO_REDIRECTS;
  readonly #avoidedNodes = new Map<NodeName, AvoidedNode>();
  /** The wall-clock time at which the Service and EndpointSlice watches were last healthy. Undefined before their first lists. */
  #watchesOkAtMs: number | undefined;
  #isCacheOutdated = false;
  /** The previous process's view of the cluster, which stands in for the watches until they have listed the endpoints and Nodes. */
  #inheritedView: SavedView | undefined;
  #deletedFlowCount = 0;
  /** The last sync has ended, and has left no suspect node, no silent pod, no rules and no saved view. */
  #isCleanedUp = false;

  constructor(options: DeadNodesOptions) {
    this.#options = options;
    this.#reporter = new SilentPodReporter(options);
    this.#silentPods = new SilentPodWatch({
      ...options,
      vips: () => (this.#mayWatchPods ? this.#vips : []),
      isOnDeadNode: ({ node }) => this.isAvoided(node),
      onChange: () => this.scheduleNow(),
    });
  }

  start(): void {
    this.#inheritedView = this.#options.viewFile.read();
    this.#watchesOkAtMs = this.#inheritedView?.currentAtMs;
    this.#tables.open();
    this.#flowDeletionQueue.open();
    this.#silentPods.start();
    this.#stopChecking = pollEvery(WATCH_CHECK_EVERY_S, () => {
      this.#checkWatches();
      if (this.#suspectNodes.size + this.#nodeStates.dead.size > 0) this.schedule();
    });
  }

  reconfigure(): void {
    this.schedule();
  }

  apply({ addresses }: VipPlan): void {
    this.#vips = addresses;
    this.schedule();
  }

  /** Requests an update of the redirect rules. Call it when members, Services or endpoints may have changed. */
  schedule(): void {
    if (!this.#isCleanedUp || !this.#areAllHostsRunning) return this.#tables.schedule();
    // A sync would only record that the cache is current. kube-proxy sees this change too, and must not seem to be ahead.
    if (Math.abs(Date.now() - (this.#watchesOkAtMs ?? 0)) >= MIN_WATCH_CHECK_GAP_MS) this.#checkWatches();
  }

  /** Updates the redirect rules without the rate limit, because connections to a dead node's pods fail until the rules exist. */
  scheduleNow(): void {
    this.#tables.scheduleNow();
  }

  onReachabilityChange(): void {
    if (this.#suspectNodes.size > 0) this.scheduleNow();
  }

  isAvoided(node: string | undefined): boolean {
    return this.#avoidedNodes.has(node as NodeName);
  }

  explain(service: Service): ServiceDetails {
    const silent = this.#reporter.explain(service);
    if (!this.#isInCluster && !this.#lacksLists) return silent;
    const outcome = this.#redirectPlan.outcomes.get(service.key);
    const blocker = this.#hostBlocker ?? this.#failureOf(outcome);
    return { ...explainDeadNodes(service, blocker, outcome, this.#options.gate), ...silent };
  }

  #failureOf(outcome: ServiceOutcome | undefined): HostBlocker | undefined {
    if (this.#isCacheOutdated) return 'outdated';
    if (this.#tables.error !== undefined) return 'refused';
    return outcome === undefined && this.#lacksLists ? 'unlisted' : undefined;
  }

  get counts(): DeadNodeCounts {
    const services = [...this.#redirectPlan.outcomes.values()].filter(avoidsNodes);
    return {
      nodeCount: this.#avoidedNodes.size,
      serviceCount: services.length,
      deletedFlowCount: this.#deletedFlowCount,
    };
  }

  get silentPodMetric(): Metric {
    return this.#reporter.metric();
  }

  problems(): readonly Problem[] {
    return [...this.#tables.problems(), ...this.#viewProblems(), ...this.#reporter.problems()];
  }

  #viewProblems(): readonly Problem[] {
    if (!(this.#isCacheOutdated || this.#lacksLists) || !this.#isNeeded) return [];
    if (this.#isCacheOutdated) return [problem('dead-nodes-off', { variant: 'outdated' })];
    if (this.#avoidedNodes.size === 0) return [problem('dead-nodes-off', { variant: 'unlisted' })];
    return [
      problem('dead-nodes-off', { variant: 'partly', nodes: [...this.#avoidedNodes.keys()].join(', ') }),
    ];
  }

  async close(): Promise<void> {
    this.#stopChecking();
    this.#lastingTimer.close();
    await this.#silentPods.close();
    await this.#tables.close();
    this.#options.viewFile.flush();
    this.#avoidedNodes.clear();
    await this.#flowDeletionQueue.close();
    await this.#applyRules([]);
  }

  get #areAllHostsRunning(): boolean {
    const peers = this.#options.election()?.peers;
    if (peers === undefined) return true;
    return peers.running.length === peers.all.length && !peers.all.some(({ facts }) => facts.isShuttingDown);
  }

  /** The observer needs kube-proxy's DNAT, but no gossip. Beside Cilium, it would not see which pod is chosen. */
  get #mayWatchPods(): boolean {
    const isNode = this.#nodes?.has(this.#ownNode) === true;
    return isNode && this.#hostBlocker === undefined && !this.#options.gate.isActive;
  }

  /** Whether this host is a Kubernetes node and runs gossip. It needs a node's routes to pods, and gossip to notice dead nodes. */
  get #isInCluster(): boolean {
    return this.#options.election() !== undefined && this.#nodes?.has(this.#ownNode) === true;
  }

  /** Whether this node has failed to list the endpoints or Nodes since lbd started. False while the first requests are pending. */
  get #lacksLists(): boolean {
    const { election, isNode, endpointsSynced, watches } = this.#options;
    if (endpointsSynced() || election() === undefined || !isNode()) return false;
    return watches().some(({ synced, error }) => !synced && error !== undefined);
  }

  /** Whether this host would avoid another host's pods for some Service, if it knew the endpoints. */
  get #isNeeded(): boolean {
    const { election, services } = this.#options;
    const isCovered = (key: string) => {
      const service = services().get(key as ServiceKey);
      return service !== undefined && usesOtherNodes(service);
    };
    const hasOtherHosts = (election()?.peers.others.length ?? 0) > 0;
    return (
      hasOtherHosts &&
      this.#hostBlocker === undefined &&
      this.#vips.some((vip) => vip.services.some(isCovered))
    );
  }

  /** Empty from the moment at which the feature is turned off. */
  get #silentPorts(): SilentPorts {
    return this.#mayWatchPods ? this.#silentPods.ports : NO_SILENT_PORTS;
  }

  get #ownNode(): NodeName {
    return this.#options.currentConfig().host.node as NodeName;
  }

  get #nodes(): SavedView['nodes'] | undefined {
    return this.#inheritedView?.nodes ?? this.#options.nodes();
  }

  get #nodeIps() {
    const node = this.#nodes?.get(this.#ownNode);
    return node === undefined ? [] : [...node.internalIps, ...node.externalIps];
  }

  get #hostBlocker(): HostBlocker | undefined {
    const { currentConfig, observed, ebpfProxy, gate } = this.#options;
    if (!currentConfig().deadNodes.enabled) return 'disabled';
    if (gate.isActive) return undefined;
    const links = observed().links.values();
    return ebpfProxy() ?? (links.some(isProxyLink) ? 'ipvs' : undefined);
  }

  async #sync(): Promise<void> {
    this.#isCleanedUp = false;
    if (this.#options.endpointsSynced()) this.#inheritedView = undefined;
    const areWatchesOk = this.#checkWatches();
    const currentAtMs = this.#watchesOkAtMs;
    const candidates = await this.#findAffectedServices();
    const deadNodes = this.#nodeStates.dead;
    const hasPodsToAvoid = deadNodes.size + this.#silentPorts.size > 0;
    this.#isCacheOutdated = hasPodsToAvoid && !areWatchesOk && (await this.#isCacheBehindProxy());
    const isIdle = !hasPodsToAvoid || this.#isCacheOutdated;
    const lasting = this.#lastingFaults.update({ deadNodes, silent: this.#silentPorts }, this.#options.now());
    this.#lastingTimer.set(this.#lastingFaults.deadline);
    const plan = isIdle
      ? NO_REDIRECTS
      : await runInSlices(this.#planRedirects(candidates, deadNodes, lasting));
    if (plan.redirects.length > 0 && this.#tables.isBackingOff) return;
    const isProgrammed = await areRedirectsEqual(plan.redirects, this.#redirectPlan.redirects);
    const failure = isProgrammed ? undefined : await this.#applyRules(plan.redirects);
    this.#tables.record(failure);
    this.#redirectPlan = failure === undefined ? plan : NO_REDIRECTS;
    this.#updateAvoidedNodes(deadNodes);
    // The flows of Services with session affinity were left out of the earlier deletions.
    if (this.#lastingFaults.hasGrown && !isProgrammed)
      for (const node of this.#avoidedNodes.keys()) this.#avoidedNodes.set(node, {});
    if (this.#reporter.update(this.#redirectPlan)) this.#hasWaitingSyns = true;
    if (this.#avoidedNodes.size > 0 || this.#hasWaitingSyns) this.#flowDeletionQueue.schedule();
    // An inherited view stays in its file, because the next process may start before this one has probed the node.
    if (this.#inheritedView !== undefined) return;
    const { viewFile } = this.#options;
    if (areWatchesOk || !isProgrammed) viewFile.update(this.#viewToSave(candidates, currentAtMs));
    // Without the API server, the view no longer changes. So it is written at once, which also covers a crash.
    if (!areWatchesOk) viewFile.flush();
    this.#isCleanedUp =
      areWatchesOk && failure === undefined && this.#suspectNodes.size === 0 && !hasPodsToAvoid;
  }

  /** What the next process would need for the current rules. */
  #viewToSave(
    candidates: readonly AffectedService[],
    currentAtMs: number | undefined,
  ): ViewToSave | undefined {
    const { outcomes } = this.#redirectPlan;
    const nodes = this.#nodes;
    if (this.#avoidedNodes.size === 0 || nodes === undefined || currentAtMs === undefined) return undefined;
    const services = candidates.filter(({ service }) => {
      const outcome = outcomes.get(service.key);
      return outcome !== undefined && avoidsNodes(outcome);
    });
    // The next process knows no silent pods, and would take a removed one for a target.
    const isKept = ({ isRemoved, ready }: KnownSlice) => !isRemoved || this.isAvoided(ready?.[0]?.node);
    const saved = services.map((each) => ({ ...each, slices: each.slices.filter(isKept) }));
    return { currentAtMs, nodes, ownNode: this.#ownNode, services: saved };
  }

  #planRedirects(
    candidates: readonly AffectedService[],
    deadNodes: ReadonlySet<NodeName>,
    lasting: Faults,
  ): Steps<RedirectPlan> {
    const [{ gate }, node] = [this.#options, this.#ownNode];
    return gate.isActive
      ? planRedirectsBehindGate(candidates, deadNodes, node, gate)
      : planRedirects(candidates, deadNodes, {
          node,
          nodeIps: this.#nodeIps,
          silent: this.#silentPorts,
          lasting,
        });
  }

  /** The gate may send only such ports to the table as have rules. So it drops ports before the table does, and adds them after. */
  async #applyRules(redirects: readonly Redirect[]): Promise<string | undefined> {
    const { gate, driver } = this.#options;
    const [before, after] = [gatePortsOf(this.#redirectPlan.redirects), gatePortsOf(redirects)];
    await gate.setRedirects([...before].flatMap(([key, port]) => (after.has(key) ? port : [])));
    const failure = await driver.apply(redirects);
    await gate.setRedirects(failure === undefined ? [...after.values()] : []);
    return failure;
  }

  /** Returns whether the API watches of Services and EndpointSlices are healthy, and records the time if so. */
  #checkWatches(): boolean {
    if (this.#inheritedView !== undefined) return false;
    const areWatchesOk = this.#options
      .watches()
      .filter(({ resource }) => resource === 'services' || resource === 'endpointslices')
      .every(({ synced, error, doubt }) => synced && error === undefined && doubt === undefined);
    if (areWatchesOk) this.#watchesOkAtMs = Date.now();
    return areWatchesOk;
  }

  async #isCacheBehindProxy(): Promise<boolean> {
    if (this.#watchesOkAtMs === undefined) return true;
    const proxyChangedAtMs = await this.#options.readProxyChangeTime();
    // A restart has ended the previous process's rules. Only kube-proxy can show that the same ones are still right.
    if (proxyChangedAtMs === undefined && this.#inheritedView !== undefined) return true;
    return isCacheStale(this.#watchesOkAtMs, proxyChangedAtMs, Date.now());
  }

  /** Finds the Services with pods that may have to be avoided. Also starts and stops the probes of nodes whose gossip has stopped. */
  async #findAffectedServices(): Promise<readonly AffectedService[]> {
    const { election, host, services, endpointSlices, reachability, currentConfig, now } = this.#options;
    const peers = (this.#isInCluster && this.#hostBlocker === undefined && election()?.peers.all) || [];
    const suspects = findSuspectNodes(peers, host(), this.#nodes ?? new Map(), this.#nodeStates.dead);
    this.#nodeStates.shuttingDown = findShuttingDownNodes(peers, now());
    const [nodes, silent] = [this.#nodeStates.shuttingDown.union(suspects), this.#silentPorts];
    const isIdle = nodes.size + silent.size === 0;
    // Read the slices once. A pod that leaves them during this sync would otherwise be neither listed nor known as removed.
    const listed = isIdle ? [] : (this.#inheritedView?.slices ?? [...endpointSlices().values()]);
    const find = (removed: readonly EndpointSlice[]) => {
      const view = { addresses: this.#vips, services: services(), slices: [...listed, ...removed] };
      return runInSlices(findAffectedServices(view, nodes, silent));
    };
    const { candidates = [], nodes: withPods = new Set() } = isIdle ? {} : await find([]);
    const relevant = this.#removedPods.nodes.union(withPods);
    this.#suspectNodes = new Map([...suspects].filter(([node]) => relevant.has(node)));
    reachability.watch('dead nodes', probeTargets(this.#suspectNodes));
    this.#nodeStates.update(this.#suspectNodes, reachability.of, currentConfig().deadNodes.resetEarly, now());
    const proxyChangedAtMs = this.#removedPods.hasNoRemovedPods
      ? undefined
      : await this.#options.readProxyChangeTime();
    const isGone = (removedAtMs: number) => hasProxyApplied(removedAtMs, proxyChangedAtMs, Date.now());
    const { dead } = this.#nodeStates;
    const isAvoided = (pod: ReadyPod, namespace: string) =>
      (pod.node !== undefined && dead.has(pod.node)) || silent.has(silentPodKey(namespace, pod));
    const removed = await runInSlices(this.#removedPods.update(candidates, isAvoided, isGone, Date.now()));
    return removed.length === 0 ? candidates : (await find(removed)).candidates;
  }

  #updateAvoidedNodes(deadNodes: ReadonlySet<NodeName>): void {
    const { logger } = this.#options;
    const outcomes = this.#redirectPlan.outcomes.values().filter(({ blocker }) => blocker === undefined);
    const avoided = outcomes.flatMap(({ nodes }) => nodes);
    const byNode = Map.groupBy(avoided, (node) => node);
    for (const node of this.#avoidedNodes.keys()) {
      if (byNode.has(node)) continue;
      this.#avoidedNodes.delete(node);
      logger.info({ node }, 'dead-nodes.ended');
    }
    for (const node of deadNodes) {
      const services = byNode.get(node)?.length;
      if (services === undefined || this.#avoidedNodes.has(node)) continue;
      this.#avoidedNodes.set(node, {});
      const cause = this.#nodeStates.shuttingDown.has(node) ? 'shutdown' : 'silence';
      logger.info({ node, services, cause }, 'dead-nodes.avoided');
    }
  }

  async #deleteDeadFlows(): Promise<void> {
    const { driver, logger } = this.#options;
    const deletions = new Map<NodeName, { readonly state: AvoidedNode; readonly level: FlowDeletionLevel }>();
    for (const [node, state] of this.#avoidedNodes) {
      const level = this.#nodeStates.deletionLevelOf(node);
      if (level !== undefined && level !== state.deletedLevel) deletions.set(node, { state, level });
    }
    const hasWaitingSyns = this.#hasWaitingSyns;
    this.#hasWaitingSyns = false;
    if (deletions.size === 0 && !hasWaitingSyns) return;
    // Check again for each flow that its node is still dead, because the node may recover during the conntrack dump.
    const levelOf = ({ node, silentPort }: AvoidedPod) => {
      if (silentPort !== undefined) return 'unanswered';
      return node !== undefined && this.#avoidedNodes.has(node) ? deletions.get(node)?.level : undefined;
    };
    const flows = await driver.deleteFlows(
      flowDeletionFilter(this.#redirectPlan.redirects, levelOf),
      deletions.values().every(({ level }) => level === 'unanswered'),
    );
    for (const { state, level } of deletions.values()) state.deletedLevel = level;
    if (deletions.size === 0) return;
    this.#deletedFlowCount += flows;
    if (flows > 0) logger.info({ nodes: [...deletions.keys()].join(', '), flows }, 'dead-nodes.reset');
  }
}

function avoidsNodes({ nodes, blocker }: ServiceOutcome): boolean {
  return nodes.length > 0 && blocker === undefined;
}

async function areRedirectsEqual(left: readonly Redirect[], right: readonly Redirect[]): Promise<boolean> {
  if (left.length !== right.length) return false;
  if (left.length === 0) return true;
  return (await runInSlices(mapInSteps(left, (each, at) => isDeepStrictEqual(each, right[at])))).every(
    Boolean,
  );
}
