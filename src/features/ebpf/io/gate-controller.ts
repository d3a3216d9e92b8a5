import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import type { Controller } from '../../../daemon/controllers/controller.ts';
import type { FeatureHost } from '../../../daemon/controllers/feature.ts';
import type { AgentHealth } from '../../../daemon/evidence/forwarding-test/proxy-state.ts';
import type { VipPlan } from '../../../daemon/plan/vip-plan.ts';
import type { EbpfStatus, Problem } from '../../../daemon/types.ts';
import type { Move } from '../../../election/effects.ts';
import { hasCilium } from '../../../iface/host/ebpf-proxy.ts';
import type { Service, ServiceKey } from '../../../kube/types.ts';
import { isSameSet } from '../../../lib/comparison.ts';
import { type Family, type Ip, parseIp } from '../../../lib/ip.ts';
import { instant } from '../../../lib/time.ts';
import type { TableWriter } from '../../../nft/io/installed-tables.ts';
import { KernelQueue } from '../../../nft/io/kernel-queue.ts';
import { SimpleTable } from '../../../nft/io/simple-table.ts';
import { pollEvery } from '../../../sys/poll-every.ts';
import { runInSlices } from '../../../sys/time-slices.ts';
import type { Gate, GateRing, GateSighting, RingCounts, SightingQuery } from '../../common/gate.ts';
import { MAX_NICS, type VipPlace } from '../gate-maps.ts';
import {
  type GateView,
  gateProblems,
  gateStatus,
  isClosed,
  isWanted,
  wantedNics,
  whyLimited,
} from '../gate-view.ts';
import { GUARD_TABLE } from '../guard-table.ts';
import type { HelperReport, HelperRequest } from '../protocol.ts';
import {
  isKeptByCilium,
  mayRedirectToLocalPods,
  planTracking,
  usesDsr,
  whyNotRedirected,
} from '../service-rules.ts';
import type { HelperClient } from './helper-client.ts';

/** Interval of the requests that advance the gate's clock and fetch the agent's settings. */
const POLL_S = 2;
/** A helper that has crashed is replaced at once. After this many failures in a row, status reports it and attempts slow down. */
export const MAX_FAILURES = 3;
export const RETRY_AFTER_MS = 10_000;
/** A helper that hangs must not hold up the ring's table, or a stop of lbd. */
const MAX_RING_WAIT_MS = 500;

export type GateControllerOptions = Pick<
  FeatureHost,
  | 'currentConfig'
  | 'election'
  | 'isHeld'
  | 'isNode'
  | 'lacksKubeProxy'
  | 'logger'
  | 'now'
  | 'observed'
  | 'services'
> & {
  readonly helper: Pick<HelperClient, 'hasShelf' | 'request' | 'disconnect' | 'release'>;
  readonly guardTables: TableWriter;
};

/** Sends the helper the desired state of the gate, and answers the other features from the helper's last report. */
export class GateController implements Controller, Gate {
  readonly #options: GateControllerOptions;
  /** Requests to the helper have no rate limit, which would grow with the time that the helper needs to start. */
  readonly #queue = new KernelQueue(
    () => this.#sync(),
    (reason) => this.#recordFailure(reason),
  );
  readonly #trackingQueue = new KernelQueue(
    () => this.#updateTracking(),
    (reason) => this.#recordFailure(reason),
  );
  readonly #guardTables: SimpleTable<true, string>;
  readonly #listeners: (() => void)[] = [];
  #stopPolling = () => {};
  #plan: Pick<VipPlan, 'addresses' | 'areServicesListed'> | undefined;
  /** An index of the plan, built on first use. Each reconciliation asks for the exemption of every VIP. */
  #servicesByVip: ReadonlyMap<Ip, readonly string[]> | undefined;
  #wanted: HelperRequest = { redirects: [] };
  #redirectsSent = Promise.resolve();
  /** When each VIP of the plan last moved here, in seconds since the boot. */
  #arrivals = new Map<Ip, number>();
  /** All VIPs, when `#wanted.tracked` was computed. Undefined until the Services are listed. */
  #plannedVips: ReadonlySet<Ip> | undefined;
  /** The same for the last request that the helper has answered. Any other VIP is new. */
  #deliveredVips: ReadonlySet<Ip> | undefined;
  #omitted: ReadonlySet<ServiceKey> = new Set();
  #report: HelperReport | undefined;
  /** It outlasts the helper that has reported it. */
  #agentAnsweredAtS = 0;
  #failures = { count: 0, reason: '', atMs: 0 };
  #status: EbpfStatus | undefined;
  #published: unknown;
  /** The agent has answered, or the helper keeps failing. It changes only together with `#status`. */
  #isSettled = false;

  constructor(options: GateControllerOptions) {
    this.#options = options;
    this.#guardTables = new SimpleTable({
      socket: options.guardTables,
      definition: GUARD_TABLE,
      onRejected: () => this.#publish(),
      problems: (reason) => [`the kernel rejected its nftables rules (${reason})`],
    });
  }

  start(): void {
    this.#queue.open();
    this.#trackingQueue.open();
    this.#stopPolling = pollEvery(POLL_S, () => this.#schedule());
    this.#schedule();
  }

  reconfigure(): void {
    this.#failures.atMs = -RETRY_AFTER_MS;
    // An earlier count must not let the gate detach.
    this.#report &&= { ...this.#report, counts: undefined };
    this.onOwnersChange();
    this.#schedule();
  }

  apply(plan: Pick<VipPlan, 'addresses' | 'areServicesListed'>): void {
    this.#plan = plan;
    this.#servicesByVip = undefined;
    this.onOwnersChange();
  }

  onOwnersChange(): void {
    if (this.#report !== undefined) this.#trackingQueue.schedule();
  }

  /** A VIP that has left may return at once, so its ports are updated without the rate limit. */
  recordMoves(moves: readonly Pick<Move, 'ip' | 'from' | 'to'>[]): void {
    const self = this.#options.currentConfig().host.name;
    if (!this.isInUse || !moves.some(({ from, to }) => from === self || to === self)) return;
    for (const { ip, to } of moves)
      if (to === self) this.#arrivals.set(ip, Math.ceil(this.#options.now() / 1000));
    this.#trackingQueue.scheduleNow();
  }

  get status(): EbpfStatus | undefined {
    return this.#status;
  }

  problems(): readonly Problem[] {
    return this.#status === undefined ? [] : gateProblems(this.#view, this.#options.isNode(), this.#omitted);
  }

  /** Whether connections survive when a VIP moves to this host. */
  get isForwarding(): boolean {
    // After a restart, the previous process's gate works before the helper has confirmed it. Only an attached gate has guard tables.
    if (this.#status === undefined)
      return this.isInUse && this.#options.guardTables.hasEarlierTables && this.#enabled !== false;
    return this.isActive && whyLimited(this.#view) === undefined;
  }

  async close(): Promise<void> {
    this.#stopPolling();
    await this.#trackingQueue.close();
    await this.setRedirects([]);
    const closed = this.#queue.close();
    this.#options.helper.disconnect();
    await closed;
    this.#options.helper.disconnect();
    await this.#guardTables.close();
  }

  get isInUse(): boolean {
    return this.#report === undefined ? this.#options.helper.hasShelf : this.#report.nics.length > 0;
  }

  get isActive(): boolean {
    return this.#status?.state === 'attached';
  }

  get isPending(): boolean {
    return this.#needsHelper && !this.#isSettled;
  }

  get whyUnavailable(): string | undefined {
    return this.isActive ? undefined : this.#status?.reason;
  }

  get isProxyReplaced(): boolean | undefined {
    return this.#report?.agent?.replacesKubeProxy;
  }

  /** Undefined if the agent does not handle Services, or if the configuration lets no helper ask it. */
  get agentHealth(): AgentHealth | undefined {
    const { agent, lastQuery } = this.#report ?? {};
    if (!this.#needsHelper || agent?.replacesKubeProxy === false) return undefined;
    if (agent === undefined || lastQuery === undefined || this.#failures.count >= MAX_FAILURES)
      return { kind: 'unknown' };
    const answeredAt = instant(this.#agentAnsweredAtS * 1_000);
    return lastQuery.isAnswered ? { kind: 'answering' } : { kind: 'silent', answeredAt };
  }

  get mayRedirectToLocalPods(): boolean {
    const agent = this.#report?.agent;
    // A kube-proxy beside Cilium would masquerade these connections.
    return agent !== undefined && mayRedirectToLocalPods(agent) && this.#options.lacksKubeProxy();
  }

  onChange(listener: () => void): void {
    this.#listeners.push(listener);
  }

  setMovedVips(movedVips: Parameters<Gate['setMovedVips']>[0]): void {
    if (isDeepStrictEqual(movedVips, this.#wanted.movedVips)) return;
    this.#wanted = { ...this.#wanted, movedVips };
    this.#queue.scheduleNow();
  }

  get carriesRing(): boolean {
    if (this.#report === undefined) return this.isInUse && this.#options.guardTables.hasEarlierTables;
    const view = this.#view;
    const isNeeded = isWanted(view) || this.#report.counts?.dependent !== 0;
    return this.isInUse && isNeeded && whyLimited(view) === undefined;
  }

  async setRing(family: Family, wanted: GateRing): Promise<void> {
    const [part, ring] = [`${family}Ring` as const, { ...wanted, nics: wanted.nics.slice(0, MAX_NICS) }];
    if (isDeepStrictEqual(ring, this.#wanted[part])) return;
    this.#wanted = { ...this.#wanted, [part]: ring };
    if (!this.isInUse) return;
    await Promise.race([
      this.#queue.enqueue(() => this.#sync()),
      sleep(MAX_RING_WAIT_MS, undefined, { ref: false }),
    ]);
  }

  ringCounts(family: Family): RingCounts | undefined {
    return this.#report?.ringCounts?.[family];
  }

  get omittedServices(): ReadonlySet<ServiceKey> {
    return this.#omitted;
  }

  exemptionOf(vip: Ip): ReturnType<Gate['exemptionOf']> {
    const agent = this.#report?.agent;
    if (agent === undefined && this.#omitted.size === 0) return undefined;
    this.#servicesByVip ??= new Map(this.#plan?.addresses.map(({ ip, services }) => [ip, services]));
    const keys = (this.#servicesByVip.get(vip) ?? []) as readonly ServiceKey[];
    if (keys.some((key) => this.#omitted.has(key))) return 'too-large';
    const services = keys.flatMap((key) => this.#options.services().get(key) ?? []);
    const isKept =
      agent !== undefined && services.length > 0 && services.every((each) => isKeptByCilium(each, agent));
    return isKept ? 'maglev' : undefined;
  }

  async countConnections(vips: ReadonlySet<Ip>): Promise<number | undefined> {
    let served: number | undefined;
    await this.#queue.enqueue(async () => {
      await this.#sync([...vips]);
      served = this.#report?.counts?.served;
    });
    return served;
  }

  async sightings(observe: SightingQuery): Promise<readonly GateSighting[]> {
    let sightings: readonly GateSighting[] = [];
    await this.#queue.enqueue(async () => {
      // Only a sync may start a helper, because that needs the desired state.
      if (this.#report === undefined || this.#failures.count > 0) return;
      sightings = (await this.#options.helper.request({ observe })).sightings ?? [];
    });
    return sightings;
  }

  usesDsr(service: Service): boolean {
    const agent = this.#report?.agent;
    return agent !== undefined && usesDsr(service, agent);
  }

  setRedirects(redirects: Parameters<Gate['setRedirects']>[0]): Promise<void> {
    if (!isDeepStrictEqual(redirects, this.#wanted.redirects)) {
      this.#wanted = { ...this.#wanted, redirects };
      this.#redirectsSent = this.#queue.enqueue(() => this.#sync());
    }
    return this.#redirectsSent;
  }

  whyNotRedirected(service: Service): string | undefined {
    const { agent, hasOverflowed } = this.#report ?? {};
    if (hasOverflowed || this.#omitted.has(service.key)) return "a map of lbd's eBPF program is full";
    return agent && whyNotRedirected(service, agent);
  }

  isUnanswered({ ingress }: Service): boolean {
    return ingress.some(({ ip = '' }) => this.#report?.unansweredVips?.some((vip) => vip === parseIp(ip)));
  }

  get #enabled(): GateView['enabled'] {
    return this.#options.currentConfig().ebpf.enabled;
  }

  get #view(): GateView {
    const { count, reason } = this.#failures;
    return {
      enabled: this.#enabled,
      links: [...this.#options.observed().links.values()],
      report: this.#report,
      isInRing: [this.#wanted.v4Ring, this.#wanted.v6Ring].some((ring) => ring?.nics.length),
      failure: count < MAX_FAILURES ? this.#guardTables.problems()[0] : reason,
    };
  }

  get #needsHelper(): boolean {
    return this.#enabled !== false && hasCilium(this.#options.observed().links.values());
  }

  /** A host without Cilium does no work here, unless the key is true and status has to say so. */
  #schedule(): void {
    const hasState = this.#options.helper.hasShelf || this.#status !== undefined;
    if (this.#enabled === true || this.#needsHelper || hasState) this.#queue.scheduleNow();
  }

  async #sync(countedVips?: readonly Ip[]): Promise<void> {
    const { helper, now } = this.#options;
    const view = this.#view;
    if (!this.#needsHelper && (!this.isInUse || view.failure !== undefined)) return this.#release();
    if (this.#failures.count >= MAX_FAILURES && now() - this.#failures.atMs < RETRY_AFTER_MS) return;
    const nics = wantedNics(view);
    const count = countedVips ?? (isWanted(view) ? undefined : []);
    // While the gate is detaching, no further connection may come to depend on it.
    const redirects = isWanted(view) ? this.#wanted.redirects : [];
    const plannedVips = this.#plannedVips;
    const report = await helper.request({ ...this.#wanted, nics, count, redirects });
    this.#deliveredVips = plannedVips;
    // Redirects begin only once the gate is published as active, so the tables are there in time.
    await this.#guardTables.set(report.nics.length > 0 || undefined);
    const hasAgentChanged = !isDeepStrictEqual(report.agent, this.#report?.agent);
    this.#report = report;
    this.#agentAnsweredAtS = Math.max(this.#agentAnsweredAtS, report.lastQuery?.answeredAtS ?? 0);
    this.#failures.count = 0;
    if (hasAgentChanged) await this.#trackingQueue.enqueue(() => this.#updateTracking());
    if (hasAgentChanged || !isDeepStrictEqual(nics, wantedNics(this.#view))) return this.#sync(countedVips);
    this.#publish();
  }

  async #updateTracking(): Promise<void> {
    const agent = this.#report?.agent;
    if (this.#plan === undefined || agent === undefined) return;
    const { addresses, areServicesListed: isComplete } = this.#plan;
    const view = this.#view;
    const closed = isClosed(view) && { isClosed: true };
    const input = {
      addresses: isWanted(view) || this.isInUse ? addresses : [],
      agent,
      services: this.#options.services(),
      placeOf: (vip: Ip) => ({ ...this.#placeOf(vip), arrivedAtS: this.#arrivals.get(vip), ...closed }),
    };
    const { services, omitted } = await runInSlices(planTracking(input));
    if (!isSameSet(omitted, this.#omitted)) this.#omitted = omitted;
    const vips = new Set(addresses.map(({ ip }) => ip));
    this.#plannedVips = isComplete ? vips : undefined;
    this.#arrivals = new Map(this.#arrivals.entries().filter(([vip]) => vips.has(vip)));
    if (JSON.stringify({ services, isComplete }) === JSON.stringify(this.#wanted.tracked)) return;
    this.#wanted = { ...this.#wanted, tracked: { services, isComplete } };
    this.#queue.scheduleNow();
  }

  #placeOf(vip: Ip): VipPlace {
    const { election, currentConfig } = this.#options;
    // A new VIP often reaches the NIC before its ports reach the gate. It still has no connections that are older than their entries.
    const isHeld = this.#options.isHeld(vip) && this.#deliveredVips?.has(vip) !== false;
    const owner = election()?.ownership.claims().get(vip)?.owner;
    if (owner === undefined) return { isHeld };
    return { isHeld, owner: owner === currentConfig().host.name ? 'self' : 'other' };
  }

  async #release(): Promise<void> {
    this.#options.helper.release();
    this.#report = undefined;
    this.#wanted = { redirects: [] };
    this.#plannedVips = this.#deliveredVips = undefined;
    this.#arrivals.clear();
    this.#failures.count = 0;
    await this.#guardTables.set(undefined);
    this.#publish();
  }

  #recordFailure(reason: string): void {
    this.#deliveredVips = undefined;
    this.#failures = { count: this.#failures.count + 1, reason, atMs: this.#options.now() };
    if (this.#failures.count < MAX_FAILURES) this.#queue.scheduleNow();
    else this.#publish();
  }

  #publish(): void {
    const { logger } = this.#options;
    const [before, status] = [this.#status, gateStatus(this.#view)];
    this.#status = status;
    this.#isSettled = this.#report?.agent !== undefined || this.#failures.count >= MAX_FAILURES;
    if (!isDeepStrictEqual(status, before)) {
      if (status?.state === 'attached') logger.info({ nics: status.nics.join(', ') }, 'ebpf.attached');
      else if (status?.state === 'detaching') logger.info({}, 'ebpf.detaching');
      else if (status?.reason === undefined || status.state === 'off')
        logger.info({ reason: status?.reason }, 'ebpf.detached');
      else logger.problemsChanged();
    }
    const published = [
      status,
      this.isPending,
      this.isInUse,
      this.isForwarding,
      this.carriesRing,
      this.#report?.agent,
      this.#omitted,
    ];
    if (isDeepStrictEqual(published, this.#published)) return;
    this.#published = published;
    for (const listener of this.#listeners) listener();
  }
}
