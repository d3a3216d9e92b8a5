/**
 * The daemon's control loop, which every host runs. Start reading at `reconcile()`; each stage is a file in `reconcile/`.
 *
 * A new Service gets its VIP in two reconciliations:
 *
 *   1. The Service watch calls `triggers.clusterChanged()`. The allocator (the host with the Lease) chooses a free IP from a
 *      pool and writes it to the Service's status. No host serves the IP yet, because the API server may reject the write.
 *      If the IP was not probed ahead with ARP or NDP, the Service waits for that, and `addressFoundFree()` starts another run.
 *   2. The allocator takes the new status from the PATCH response, and the other hosts get it from their watches.
 *      Each host puts the VIP into its `VipPlan` and passes that to its controllers. A VIP in a subnet of some host is layer 2,
 *      and any other is routed (`state/vip-modes.ts`).
 *      Layer 2 VIP: one host is elected, adds it to a NIC and announces it. `layer2-controller.ts` lists the steps.
 *      Routed VIP: `routed-controller.ts` adds it to `kube-lb0` on each eligible host, and `bgp-controller.ts` advertises it.
 */
import type { ReadonlyLedger } from '../../ipam/ledger.ts';
import type { Allocation, IgnoredService, PoolUsage } from '../../ipam/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { UnservedService } from '../plan/eligible-nodes.ts';
import type { VipPlan } from '../plan/vip-plan.ts';
import type { StatusWrites } from './allocation/status-writes.ts';
import type { ConditionWriter } from './condition-writer.ts';
import { EventReporter } from './event-reporter.ts';
import { type AllocateDeps, AllocateStage, type Reconciliation } from './reconcile/allocate.ts';
import { type ApplyDeps, applyPlan } from './reconcile/apply.ts';
import { type PlacementDeps, PlacementStage } from './reconcile/place-vips.ts';
import { type InputDeps, readInputs } from './reconcile/read-inputs.ts';
import { type ReportDeps, ReportStage } from './reconcile/report.ts';
import { stepsWhile } from './reconcile/time-slices.ts';
import { ReconcileTriggers, type TriggerDeps } from './reconcile/triggers.ts';
import { type StatusDeps, StatusStage } from './reconcile/write-statuses.ts';

/** Everything that the reconciler needs: the union of the dependencies that its stages declare. */
export type ReconcilerDeps = InputDeps &
  AllocateDeps &
  StatusDeps &
  PlacementDeps &
  ApplyDeps &
  ReportDeps &
  TriggerDeps;

export class Reconciler {
  /** Receives all changes, and decides how soon each needs a reconciliation. */
  readonly triggers: ReconcileTriggers;
  readonly events: EventReporter;
  readonly conditions: ConditionWriter;
  readonly statusWrites: StatusWrites;
  readonly #deps: ReconcilerDeps;
  readonly #stages;
  #isRunning = false;

  constructor(deps: ReconcilerDeps) {
    this.#deps = deps;
    this.events = new EventReporter((note) => deps.cluster.event(note), deps.config().host.name);
    const statuses = new StatusStage(deps, this.events, () => this.triggers.vipsChanged());
    const allocation = new AllocateStage(deps, statuses.writes);
    const placement = new PlacementStage(deps, () => this.ledger.pools);
    const reports = new ReportStage(deps, { allocation, statuses, placement }, this.events);
    this.#stages = { allocation, statuses, placement, reports };
    this.statusWrites = statuses.writes;
    this.conditions = reports.conditions;
    this.triggers = new ReconcileTriggers(deps, allocation, statuses.writes, reports.conditions);
  }

  /**
   * Runs all stages once, from the latest cluster state. Most stages are generators that the scheduler runs in time slices, so they
   * may finish after this returns. `isForEndpoints`: only endpoints have changed, so the last allocation is reused.
   */
  reconcile(isForEndpoints = false): void {
    if (!this.#isRunning) return;
    const [deps, triggers] = [this.#deps, this.triggers];
    const { allocation, statuses, placement, reports } = this.#stages;
    const { current } = allocation;
    if (isForEndpoints && current?.isApplied) return this.#schedule(current, laterStages(current), false);
    allocation.invalidate();

    // 1. Read inputs. If parsing the Services used up its time slice, the next run continues where it stopped.
    const inputs = readInputs(deps, statuses.writes);
    if (inputs === undefined) return deps.scheduler.resume();
    // 2. Allocate VIPs to the Services.
    deps.scheduler.runAllocateStage(allocation.allocate(inputs), (result) => {
      if (!this.#isRunning) return;
      const run = allocation.commit(result);
      // 3. Write statuses. No host serves a new VIP until the API server has stored it.
      const hasSentWrites = statuses.writeStatuses(run);
      this.#schedule(run, laterStages(run), hasSentWrites);
    });

    function* laterStages(run: Reconciliation): Iterable<unknown> {
      yield* allocation.recordHistory(run);
      // 4. Place VIPs: decide which hosts may serve each one.
      const vipPlan = yield* placement.placeVips(run);
      // 5. Apply the plan to this host.
      if (vipPlan !== undefined) yield* applyPlan(deps, vipPlan);
      if (!run.isApplied) triggers.reconcileOnExpiry(run);
      // 6. Report conditions and Events. If this allocation was applied before, only endpoints have changed since.
      if (run.isApplied) reports.conditions.scheduleChanged();
      else reports.conditions.schedule();
      run.isApplied = true;
      yield* reports.report(run, (at) => triggers.reconcileForEventsAt(at));
    }
  }

  /**
   * Schedules stages 4 to 6. After status writes they wait briefly, because the responses start a new run. They are dropped if `run` is
   * stale when they start, or if lbd stops.
   */
  #schedule(run: Reconciliation, steps: Iterable<unknown>, hasSentWrites: boolean): void {
    const { cluster, scheduler } = this.#deps;
    // An allocation from the disk cache is stale once the API server has listed the Services: it may lack a VIP that this host holds.
    const isFresh = () => cluster.synced() === run.isListed;
    scheduler.runLaterStages(
      stepsWhile(steps, isFresh, () => this.#isRunning),
      hasSentWrites,
    );
  }

  /** Until this is called, `reconcile()` does nothing. */
  start(): void {
    this.#isRunning = true;
  }

  close(): void {
    this.#isRunning = false;
    this.triggers.close();
    this.statusWrites.close();
    this.conditions.close();
  }

  // Each Service's VIP allocation from the last reconciliation, for status and for other controllers.

  get allocations(): readonly Allocation[] {
    return this.#stages.allocation.last.allocations;
  }

  /** LoadBalancer Services that lbd does not manage, each with the reason. */
  get leftAlone(): readonly IgnoredService[] {
    return this.#stages.allocation.last.leftAlone;
  }

  /** Which Service has which IP of the pools. */
  get ledger(): ReadonlyLedger {
    return this.#stages.allocation.last.ledger;
  }

  get pools(): readonly PoolUsage[] {
    return this.#stages.allocation.poolUsage();
  }

  /** The desired state of all VIPs from the last reconciliation; undefined until lbd knows the Services. */
  get vipPlan(): VipPlan | undefined {
    return this.#stages.placement.vipPlan;
  }

  get unservedServices(): readonly UnservedService[] {
    return this.#stages.placement.unservedServices;
  }

  wasStatic(ip: Ip): boolean {
    return this.#stages.placement.wasStatic(ip);
  }

  mayRemoveUnplanned(ip: Ip): boolean {
    return this.#stages.placement.mayRemoveUnplanned(ip);
  }
}
