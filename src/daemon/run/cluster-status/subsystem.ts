import { STATUS_CONFIG_MAP, updateRolesCommand } from '../../../kube/permissions.ts';
import { predecessorOf } from '../../../lib/compat.ts';
import { valuesOf } from '../../../lib/reuse/listed-map.ts';
import type { Steps } from '../../../lib/steps.ts';
import type { Instant } from '../../../lib/time.ts';
import { threadCpuMs } from '../../../sys/clock.ts';
import { pollEvery } from '../../../sys/poll-every.ts';
import { runInSlices } from '../../../sys/time-slices.ts';
import type { ClusterSubsystem } from '../../controllers/cluster-subsystem.ts';
import type { Context } from '../../controllers/context.ts';
import type { Controller } from '../../controllers/controller.ts';
import { sharedDigest } from '../../controllers/gossip/config-digest.ts';
import type { GossipSubsystem } from '../../controllers/gossip/subsystem.ts';
import type { VipPlan } from '../../plan/vip-plan.ts';
import { clusterStateOf, fingerprintOf } from '../../status/cluster/cluster-state.ts';
import { hostReportOf } from '../../status/cluster/host-report.ts';
import { withRoutedHosts } from '../../status/cluster/routed-hosts.ts';
import type { StatusDocument } from '../../types.ts';
import type { DaemonLogger } from '../lifecycle/logger.ts';
import type { ProblemWatch } from '../problem-watch.ts';
import { Publisher } from './publisher.ts';
import { RebuildSchedule } from './rebuild-schedule.ts';
import { isRequest, ReportCollector, type ReportLink, ReportSender } from './report-exchange.ts';
import { ReportedEndpoints } from './reported-endpoints.ts';

/** How long a new allocator waits for the reports, so that its first document does not call every host's health unknown. */
const MAX_REPORT_WAIT_MS = 5_000;

type StatusContext = Context & { readonly logger: DaemonLogger };

type Sources = {
  readonly cluster: ClusterSubsystem;
  readonly gossip: GossipSubsystem;
  readonly problemWatch: Pick<ProblemWatch, 'status'>;
};

/** Publishes the status ConfigMap while this host is the allocator, and otherwise reports to the allocator. Nothing waits for it. */
export class ClusterStatusSubsystem implements Controller {
  readonly #context: StatusContext;
  readonly #sources: Sources;
  readonly #collector: ReportCollector;
  readonly #sender: ReportSender;
  readonly #publisher: Publisher;
  readonly #endpoints = new ReportedEndpoints();
  #allocations: unknown;
  #plan: VipPlan | undefined;
  #schedule = new RebuildSchedule();
  #allocatorSince: Instant | undefined;
  #seenLogLines = 0;
  #isBuilding = false;
  #isMigrating = false;
  #isReadyForSwitch = false;
  #stopTicks: (() => void) | undefined;

  constructor(context: StatusContext, sources: Sources) {
    this.#context = context;
    this.#sources = sources;
    const { config, changes, logger, now } = context;
    const { client } = sources.cluster;
    const link: ReportLink = {
      peers: context.peers,
      send: (to, body) => context.sendReport(to, body, 'status'),
      now,
      random: Math.random,
    };
    this.#collector = new ReportCollector(link, () => this.#schedule.noteEvent());
    this.#sender = new ReportSender(link);
    this.#publisher = new Publisher({
      name: `${config.kubernetes.leaseNamespace}/${STATUS_CONFIG_MAP}`,
      grantCommand: updateRolesCommand(config.kubernetes),
      write: (entries) => client.publishStatus(entries),
      isApiHealthy: () =>
        client.isAllocator() && client.reachable && client.status().allocator.error === undefined,
      logger,
      now,
      wallNow: Date.now,
    });
    changes.on('host-report', (frame) => {
      if (frame.topic !== 'status') return;
      if (!isRequest(frame)) return this.#collector.receive(frame);
      if (!this.#sender.isWanted) this.#schedule = new RebuildSchedule();
      this.#sender.request(frame.from);
    });
    changes.onAny(['config', 'config-map', 'own-meta', 'routed-vips'], () => this.#schedule.noteEvent());
    changes.onAny(['members', 'claims'], () => this.#noteClusterEvent());
  }

  /** This host's own answer from its latest status, for gossip. */
  get isReadyForSwitch(): boolean {
    return this.#isReadyForSwitch;
  }

  start(): void {
    this.#stopTicks = pollEvery(1, () => this.#tick());
  }

  quiesce(): void {
    this.#stopTicks?.();
    this.#stopTicks = undefined;
  }

  /** A reconciliation that has reused the allocation was only for endpoints. Most of those leave the status as it is. */
  apply(plan: VipPlan): void {
    this.#plan = plan;
    if (this.#allocatorSince === undefined) return;
    const { client } = this.#sources.cluster;
    const haveEndpointsChanged = this.#endpoints.update(valuesOf(client.endpointSlices()), client.services());
    if (haveEndpointsChanged || this.#context.allocations() !== this.#allocations) this.#noteClusterEvent();
    this.#allocations = this.#context.allocations();
  }

  /** Notes a change of Services, Nodes, members or owners. Only the allocator's document has those. */
  #noteClusterEvent(): void {
    if (this.#allocatorSince !== undefined) this.#schedule.noteEvent();
  }

  #tick(): void {
    const { logger, now } = this.#context;
    const isAllocator = this.#sources.cluster.client.mayAllocate();
    if (isAllocator !== (this.#allocatorSince !== undefined)) {
      this.#allocatorSince = isAllocator ? now() : undefined;
      this.#schedule = new RebuildSchedule();
      for (const each of [this.#collector, this.#sender, this.#publisher]) each.clear();
    }
    // Every problem, and every change of a BGP session, comes with a log line.
    if (logger.lineCount() !== this.#seenLogLines) this.#schedule.noteEvent();
    this.#seenLogLines = logger.lineCount();
    // Other hosts rely on this host's readiness for the switch, which can change without an event.
    if (this.#isMigrating) this.#schedule.noteEvent();
    if (isAllocator) this.#collector.tick();
    if (!this.#isBuilding && this.#needsStatus() && this.#schedule.takeDue(now())) void this.#rebuild();
    else this.#flush();
  }

  #needsStatus(): boolean {
    if (this.#allocatorSince === undefined)
      return this.#sender.isWanted || predecessorOf(this.#context.config.kubernetes.compat) !== undefined;
    // A document that cannot be written yet would be outdated by then.
    if (!this.#publisher.hasBudget && !this.#isMigrating) return false;
    return this.#collector.isComplete || this.#context.now() - this.#allocatorSince >= MAX_REPORT_WAIT_MS;
  }

  #flush(): void {
    if (this.#stopTicks === undefined) return;
    void (this.#allocatorSince === undefined ? this.#sender.tick() : this.#publisher.tick());
  }

  async #rebuild(): Promise<void> {
    this.#isBuilding = true;
    const schedule = this.#schedule;
    const startCpuMs = threadCpuMs();
    const hasChanged = await runInSlices(this.#build(this.#allocatorSince));
    // This includes the work of the event loop in between, so a busy host builds less often.
    schedule.finished(threadCpuMs() - startCpuMs, hasChanged);
    this.#isBuilding = false;
    this.#flush();
  }

  #noteMigration({ migration, switchBlockers }: StatusDocument): void {
    this.#isMigrating = migration !== undefined;
    const isReady = switchBlockers?.here.length === 0;
    if (isReady === this.#isReadyForSwitch || this.#stopTicks === undefined) return;
    this.#isReadyForSwitch = isReady;
    this.#context.changes.emit('own-meta');
  }

  /** Passes the current state to the publisher, or the current report to the sender. Returns whether it has changed. */
  *#build(allocatorSince: Instant | undefined): Steps<boolean> {
    const status = yield* this.#sources.problemWatch.status();
    this.#noteMigration(status);
    yield;
    const report = hostReportOf(status);
    if (allocatorSince === undefined) return this.#sender.offer(report);
    const nodes = this.#sources.cluster.nodes();
    const { loadBalancerClass, compat = [] } = this.#context.currentConfig().kubernetes;
    const fromStatus = yield* clusterStateOf({
      status,
      kubernetes: { ...(loadBalancerClass !== undefined && { loadBalancerClass }), compat },
      configDigest: status.election === undefined ? sharedDigest(this.#context.currentConfig()) : '',
      nodes: nodes && new Set(nodes.keys()),
      reports: (yield* this.#collector.reports()).set(status.host.name, report),
    });
    const state = yield* withRoutedHosts(fromStatus, this.#plan);
    const fingerprint = yield* fingerprintOf(state);
    return allocatorSince === this.#allocatorSince && this.#publisher.offer(state, fingerprint);
  }
}
