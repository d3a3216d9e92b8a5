/**
 * Decides for each kind of change whether it needs a reconciliation now, later or not at all. `scheduler.ts` does the timing.
 *
 * A rule about which changes matter can be wrong, so most such rules have a periodic check behind them:
 *
 *   rule                                           code                               what corrects a miss
 *   which topics wake a check                      callers of `pollWhilePending()`    the check runs anyway
 *   when this host gossips its metadata            callers of `onOwnMetaChange()`     `Gossip.recheck()`
 *   whose conditions to compare                    changed-services.ts                a comparison of all Services
 *   which netlink notifications change the cache   iface/host/observed.ts             a comparison with a full dump
 *   when to rebuild the status ConfigMap           run/cluster-status/subsystem.ts    rebuilds at growing intervals
 *   which Services an allocation may skip          `doubtedIps` in allocate.ts        one allocation that skips none
 *
 * This file, each `kernelChanged()` and each `feature.ts` have none: only the next reconciliation corrects a miss, whatever its cause.
 * Reconciliations are not periodic, because each wakes every controller. So a new input of the plan needs a trigger, or a place in the
 * fingerprint that `VipModes` polls. `lbctl status` should compute what it shows when it is asked, especially from pods' links, which have no
 * topic.
 */
import type { ClusterChange, ServiceChange } from '../../../kube/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import { type Instant, NEVER } from '../../../lib/time.ts';
import { isUrgentChange } from '../../plan/urgent-services.ts';
import type { VipModes } from '../../state/vip-modes.ts';
import type { HostPool } from '../allocation/host-pool.ts';
import type { StatusWrites } from '../allocation/status-writes.ts';
import type { ConditionWriter } from '../condition-writer.ts';
import type { AllocateStage, Reconciliation } from './allocate.ts';
import type { Scheduler } from './scheduler.ts';
import type { CommonDeps } from './types.ts';

/** While a flood of Service changes delays reconciling, check the new VIPs for address conflicts at this interval. */
const CONFLICT_CHECK_MS = 50;

export type TriggerDeps = CommonDeps & {
  readonly scheduler: Scheduler;
  readonly vipModes: Pick<VipModes, 'isRouted'>;
  readonly hostPool: Pick<HostPool, 'validForMs'>;
};

export class ReconcileTriggers {
  readonly #deps: TriggerDeps;
  readonly #allocation: AllocateStage;
  readonly #statusWrites: StatusWrites;
  readonly #conditions: ConditionWriter;
  /** What the API server has listed since lbd started. Endpoints count only with the Services, because the plan needs those first. */
  #listed: 'nothing' | 'services' | 'all' = 'nothing';
  #conflictCheckTimer: NodeJS.Timeout | undefined;
  #eventsTimer: NodeJS.Timeout | undefined;

  constructor(
    deps: TriggerDeps,
    allocation: AllocateStage,
    writes: StatusWrites,
    conditions: ConditionWriter,
  ) {
    this.#deps = deps;
    this.#allocation = allocation;
    this.#statusWrites = writes;
    this.#conditions = conditions;
  }

  /** Schedules a reconciliation for a watch event: a changed Service, changed endpoints, or any other object (`undefined`). */
  clusterChanged(change: ClusterChange): void {
    const { scheduler } = this.#deps;
    // All that changed while lbd was down takes effect only with this run.
    if (change === undefined && this.#noteFirstList()) return scheduler.catchUp();
    // These two never wait for the batch of a flood: clients fail until a VIP has left a node that cannot serve it.
    if (change === undefined) return scheduler.soon();
    if (change === 'lost-endpoint') return scheduler.soonForEndpoints();
    if (change === 'endpoints')
      return scheduler.isServiceFlood ? scheduler.later() : scheduler.soonForEndpoints();
    const key = change.after?.key;
    if (change.isConditionsOnly && key !== undefined && !this.#statusWrites.hasAttemptFor(key))
      return this.#conditions.scheduleChanged();
    scheduler.serviceChanged();
    if (scheduler.isServiceFlood) this.vipsChanged();
    else if (this.#isUrgent(change)) scheduler.soon();
    else scheduler.later();
  }

  /** Reconciles after a NIC or a VIP's state changed. During a flood of Service changes, only a conflict for a new VIP is urgent. */
  vipsChanged(): void {
    const { scheduler } = this.#deps;
    if (!scheduler.isServiceFlood) return scheduler.soon();
    scheduler.later();
    this.#conflictCheckTimer ??= setTimeout(() => {
      this.#conflictCheckTimer = undefined;
      if (this.#statusWrites.noteConflicts((ip) => this.#allocation.isUsedByNonMember(ip))) scheduler.soon();
    }, CONFLICT_CHECK_MS);
  }

  /** Called when probes found an IP unused. Reconciles if a Service may be waiting for a VIP, or if the IP was blocked. */
  addressFoundFree(): void {
    const { current } = this.#allocation;
    const isUnblocked = (ip: Ip) => this.#allocation.availabilityOf(ip).kind !== 'blocked';
    if (!current?.hasAllRequestedVips || current.blockedIps.values().some(isUnblocked)) this.vipsChanged();
  }

  /** Retries the failed status and condition writes, because the API server is reachable again. */
  serverRecovered(): void {
    this.#statusWrites.serverRecovered();
    this.#conditions.serverRecovered();
  }

  /** Schedules a reconciliation for when the allocation expires, for example when `keep_released` ends. Call once per allocation. */
  reconcileOnExpiry({ usageAndProbes }: Reconciliation): void {
    const { scheduler, hostPool, now } = this.#deps;
    const fullRunInMs = Math.max(0, this.#allocation.fullRunAt - now());
    scheduler.reconcileWithin(Math.min(usageAndProbes().validForMs, hostPool.validForMs, fullRunInMs));
  }

  /** Schedules a reconciliation at `at`, when delayed Kubernetes Events are due. */
  reconcileForEventsAt(at: Instant): void {
    const { scheduler, now } = this.#deps;
    clearTimeout(this.#eventsTimer);
    if (at !== NEVER)
      this.#eventsTimer = setTimeout(() => scheduler.later(), Math.max(0, at - now())).unref();
  }

  close(): void {
    clearTimeout(this.#conflictCheckTimer);
    clearTimeout(this.#eventsTimer);
  }

  /** Returns true if a first list has completed since the last call, which happens at most twice. */
  #noteFirstList(): boolean {
    const { cluster } = this.#deps;
    if (this.#listed === 'all' || !cluster.synced()) return false;
    const before = this.#listed;
    this.#listed = cluster.endpointsSynced() ? 'all' : 'services';
    return this.#listed !== before;
  }

  #isUrgent(change: ServiceChange): boolean {
    const { config, cluster, election, vipModes } = this.#deps;
    const { loadBalancerClass, compat } = config().kubernetes;
    const mayTake = (ip: Ip) => election()?.ownership.mayAcquire(ip) !== false;
    const mayProbe = (ip: Ip) => !vipModes.isRouted(ip) && mayTake(ip);
    return isUrgentChange(change, {
      isAllocator: cluster.isAllocator(),
      loadBalancerClass,
      compat,
      mayTake,
      mayProbe,
    });
  }
}
