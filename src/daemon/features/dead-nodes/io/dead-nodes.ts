import { isDeepStrictEqual } from 'node:util';
import { isProxyLink } from '../../../../iface/host/proxy-links.ts';
import type { EndpointSlice, NodeName, Service } from '../../../../kube/types.ts';
import { mapInSteps } from '../../../../lib/steps.ts';
import { inTurns } from '../../../../sys/in-turns.ts';
import { pollEvery } from '../../../../sys/poll-every.ts';
import type { Core } from '../../../controllers/feature.ts';
import type { Part } from '../../../controllers/part.ts';
import type { AddressPlan } from '../../../plan/vip-plan.ts';
import type { ServiceDetails } from '../../../status/explain.ts';
import { KernelQueue } from '../../common/io/kernel-work.ts';
import { isSweptBy, type Sweep } from '../flows.ts';
import { type MissedNode, missedNodes } from '../missed-nodes.ts';
import { NodeStates, probeTargets } from '../node-states.ts';
import { type Candidate, findCandidates, NO_REDIRECTS, planRedirects, type Redirect } from '../redirects.ts';
import { RemovedPods } from '../removed-pods.ts';
import { explainDeadNodes, type Figures, type HostObstacle } from '../status.ts';
import { isApplied, isOutdated } from '../view-age.ts';
import type { RedirectDriver } from './redirect-driver.ts';

/** Interval for checking the API watches, and for retrying rules that the kernel rejected. */
const CHECK_EVERY_S = 5;

export type DeadNodesOptions = Pick<
  Core,
  | 'currentConfig'
  | 'election'
  | 'endpointSlices'
  | 'host'
  | 'logger'
  | 'nodes'
  | 'now'
  | 'observed'
  | 'proxy'
  | 'reachability'
  | 'services'
  | 'watches'
> & {
  readonly driver: Pick<RedirectDriver, 'replace' | 'deleteFlows'>;
  /** Resolves with the wall-clock time at which kube-proxy last saw a change, or undefined if its metrics are unavailable. */
  readonly askProxy: () => Promise<number | undefined>;
};

/** `swept`: which class of flows to the node has already been deleted from conntrack. */
type Avoided = { swept?: Sweep };

/** Keeps connections away from the pods of dead nodes: probes the nodes, programs DNAT rules, then deletes conntrack entries. */
export class DeadNodes implements Part {
  readonly problemCode = 'dead-nodes';
  readonly #options: DeadNodesOptions;
  readonly #states = new NodeStates();
  readonly #removed = new RemovedPods();
  readonly #work = new KernelQueue(
    () => this.#follow(),
    (reason) => this.#failed(reason),
  );
  /** A separate queue, because dumping a large conntrack table takes seconds and must not delay the rules. */
  readonly #sweeping = new KernelQueue(
    () => this.#sweep(),
    (reason) => this.#options.logger.warn({ reason }, 'dead-nodes.not-reset'),
  );
  #stopChecking: () => void = () => {};
  #addresses: AddressPlan['addresses'] = [];
  /** The nodes whose gossip has stopped and that lbd therefore probes. */
  #missed: ReadonlyMap<NodeName, MissedNode> = new Map();
  /** The redirects that are programmed in the kernel. */
  #plan = NO_REDIRECTS;
  /** The dead nodes whose pods the current rules avoid. */
  readonly #avoided = new Map<NodeName, Avoided>();
  #refusal: string | undefined;
  #mayRetry = false;
  /** The wall-clock time at which the watches were last healthy. Undefined before their first lists. */
  #currentAtMs: number | undefined;
  #isOutdated = false;
  #flows = 0;

  constructor(options: DeadNodesOptions) {
    this.#options = options;
  }

  start(): void {
    this.#work.open();
    this.#sweeping.open();
    this.#stopChecking = pollEvery(CHECK_EVERY_S, () => {
      this.#mayRetry = true;
      this.#checkWatches();
      if (this.#missed.size > 0) this.schedule();
    });
  }

  reconfigure(): void {
    this.schedule();
  }

  plan({ addresses }: AddressPlan): void {
    this.#addresses = addresses;
    this.schedule();
  }

  /** Call it when members, Services or endpoints may have changed. */
  schedule(): void {
    this.#work.schedule();
  }

  /** Syncs without the rate limit, because connections fail until the rules exist. */
  scheduleNow(): void {
    this.#work.scheduleNow();
  }

  answersChanged(): void {
    if (this.#missed.size > 0) this.scheduleNow();
  }

  isAvoided(node: string | undefined): boolean {
    return this.#avoided.has(node as NodeName);
  }

  explain(service: Service): ServiceDetails {
    if (!this.#isInCluster) return {};
    const failure = this.#isOutdated ? 'outdated' : this.#refusal === undefined ? undefined : 'refused';
    return explainDeadNodes(service, this.#obstacle ?? failure, this.#plan.outcomes.get(service.key));
  }

  get figures(): Figures {
    const services = [...this.#plan.outcomes.values()].filter(({ obstacle }) => obstacle === undefined);
    return { nodes: this.#avoided.size, services: services.length, flows: this.#flows };
  }

  problems(): readonly string[] {
    if (this.#refusal === undefined) return [];
    return [
      `new connections still go to the pods of a dead node: the kernel rejected the rules (${this.#refusal})`,
    ];
  }

  async close(): Promise<void> {
    this.#stopChecking();
    await this.#work.close();
    this.#avoided.clear();
    await this.#sweeping.close();
    await this.#options.driver.replace([]);
  }

  /** The feature needs a Node, for routes to pods, and gossip, to notice that another node has died. */
  get #isInCluster(): boolean {
    const { election, nodes, currentConfig } = this.#options;
    return election() !== undefined && nodes()?.has(currentConfig().host.node as NodeName) === true;
  }

  get #nodeIps() {
    const node = this.#options.nodes()?.get(this.#options.currentConfig().host.node as NodeName);
    return node === undefined ? [] : [...node.internalIps, ...node.externalIps];
  }

  get #obstacle(): HostObstacle | undefined {
    const { currentConfig, observed, proxy } = this.#options;
    if (currentConfig().ignoresDeadNodes) return 'disabled';
    const links = observed().links.values();
    return proxy() ?? (links.some(isProxyLink) ? 'ipvs' : undefined);
  }

  async #follow(): Promise<void> {
    const isCurrent = this.#checkWatches();
    const candidates = await this.#findCandidates();
    const silent = this.#states.dead;
    this.#isOutdated = silent.size > 0 && !isCurrent && (await this.#isBehindProxy());
    const isIdle = silent.size === 0 || this.#isOutdated;
    const plan = isIdle ? NO_REDIRECTS : await inTurns(planRedirects(candidates, silent, this.#nodeIps));
    if (plan.redirects.length > 0 && this.#refusal !== undefined && !this.#mayRetry) return;
    const isPresent = await isSame(plan.redirects, this.#plan.redirects);
    const failure = isPresent ? undefined : await this.#options.driver.replace(plan.redirects);
    if (failure === undefined) this.#refusal = undefined;
    else this.#failed(failure);
    this.#plan = failure === undefined ? plan : NO_REDIRECTS;
    this.#noteAvoided(silent);
  }

  /** Returns whether Services and endpoints are up to date. */
  #checkWatches(): boolean {
    const isCurrent = this.#options
      .watches()
      .filter(({ resource }) => resource === 'services' || resource === 'endpointslices')
      .every(({ synced, error, doubt }) => synced && error === undefined && doubt === undefined);
    if (isCurrent) this.#currentAtMs = Date.now();
    return isCurrent;
  }

  async #isBehindProxy(): Promise<boolean> {
    if (this.#currentAtMs === undefined) return true;
    return isOutdated(this.#currentAtMs, await this.#options.askProxy(), Date.now());
  }

  /** Finds the Services with pods on nodes whose gossip has stopped. Also starts and stops the probes of those nodes. */
  async #findCandidates(): Promise<readonly Candidate[]> {
    const { election, host, nodes, services, endpointSlices, reachability, currentConfig, now } =
      this.#options;
    const swim = this.#isInCluster && this.#obstacle === undefined ? election()?.swim : undefined;
    const missed = swim ? missedNodes(swim, host(), nodes() ?? new Map(), this.#states.dead) : new Map();
    const find = (removed: readonly EndpointSlice[]) => {
      const slices = [...endpointSlices().values(), ...removed];
      const view = { addresses: this.#addresses, services: services(), slices };
      return inTurns(findCandidates(view, new Set(missed.keys())));
    };
    const { candidates = [], nodes: withPods = new Set() } = missed.size === 0 ? {} : await find([]);
    const relevant = this.#removed.nodes.union(withPods);
    this.#missed = new Map([...missed].filter(([node]) => relevant.has(node)));
    reachability.watch('dead nodes', probeTargets(this.#missed));
    this.#states.update(this.#missed, reachability.of, currentConfig().resetsEarly === true, now());
    const proxyChangedAtMs = this.#removed.isEmpty ? undefined : await this.#options.askProxy();
    const isGone = (removedAtMs: number) => isApplied(removedAtMs, proxyChangedAtMs, Date.now());
    const removed = await inTurns(this.#removed.update(candidates, this.#states.dead, isGone, Date.now()));
    return removed.length === 0 ? candidates : (await find(removed)).candidates;
  }

  #noteAvoided(silent: ReadonlySet<NodeName>): void {
    const { logger } = this.#options;
    const outcomes = this.#plan.outcomes.values().filter(({ obstacle }) => obstacle === undefined);
    const byNode = Map.groupBy(
      outcomes.flatMap(({ nodes }) => nodes),
      (node) => node,
    );
    for (const node of this.#avoided.keys()) {
      if (byNode.has(node)) continue;
      this.#avoided.delete(node);
      logger.info({ node }, 'dead-nodes.ended');
    }
    for (const node of silent) {
      const services = byNode.get(node)?.length;
      if (services === undefined || this.#avoided.has(node)) continue;
      this.#avoided.set(node, {});
      logger.info({ node, services }, 'dead-nodes.avoided');
    }
    if (this.#avoided.size > 0) this.#sweeping.schedule();
  }

  async #sweep(): Promise<void> {
    const { driver, logger } = this.#options;
    const sweeps = new Map<NodeName, { readonly state: Avoided; readonly sweep: Sweep }>();
    for (const [node, state] of this.#avoided) {
      const sweep = this.#states.sweepOf(node);
      if (sweep !== undefined && sweep !== state.swept) sweeps.set(node, { state, sweep });
    }
    if (sweeps.size === 0) return;
    // A node may recover during the conntrack dump.
    const sweepOf = (node: NodeName) => (this.#avoided.has(node) ? sweeps.get(node)?.sweep : undefined);
    const flows = await driver.deleteFlows(isSweptBy(this.#plan.redirects, sweepOf));
    for (const { state, sweep } of sweeps.values()) state.swept = sweep;
    this.#flows += flows;
    if (flows > 0) logger.info({ nodes: [...sweeps.keys()].join(', '), flows }, 'dead-nodes.reset');
  }

  #failed(reason: string): void {
    if (this.#refusal === undefined) this.#options.logger.warn({ reason }, 'dead-nodes.refused');
    this.#refusal = reason;
    this.#mayRetry = false;
  }
}

async function isSame(left: readonly Redirect[], right: readonly Redirect[]): Promise<boolean> {
  if (left.length !== right.length) return false;
  if (left.length === 0) return true;
  return (await inTurns(mapInSteps(left, (each, at) => isDeepStrictEqual(each, right[at])))).every(Boolean);
}
