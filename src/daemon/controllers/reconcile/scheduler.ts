import { after, type Instant, instant } from '../../../lib/time.ts';
import { TokenBucket } from '../../../lib/token-bucket.ts';
import { inOwnLoopTurn } from '../../../sys/time-slices.ts';

/** CPU time that reconciliations may use without any backoff. Enough that a single new Service is never delayed. */
const CPU_ALLOWANCE_MS = 20;
/** When reconciliations run back to back, the next one waits this many times their CPU time. */
const BACKOFF_FACTOR = 7;
/** A burst of more Service changes than this counts as a flood, which makes lbd batch reconciliations. A new Service makes two changes. */
const FLOOD_BURST_CHANGES = 100;
/**
 * A sustained rate of Service changes above this counts as a flood, which makes lbd batch reconciliations. It is below what a client with
 * client-go's default limit of five requests per second causes, also if every second request is for another object.
 */
const FLOOD_CHANGES_PER_S = 4;
/** The minimum interval between reconciliations during a flood of Service changes. */
const FLOOD_INTERVAL_MS = 500;
/** A flood of Service changes is over once their rate has stayed below `FLOOD_CHANGES_PER_S` for this long. */
const FLOOD_QUIET_MS = 1_000;
/** How long to delay reconciling a change that is not urgent. A new Service usually gets its VIP meanwhile, which saves a second run. */
const NON_URGENT_DELAY_MS = 50;
/** After working this long, a reconciliation yields to the event loop, so that heartbeats and I/O are not delayed. */
const SLICE_MS = 3;
/** How long the allocate stage may run before it yields. Longer than `SLICE_MS`, because new Services wait for it. */
const ALLOCATE_SLICE_MS = 10;
/** After status writes, how long a reconciliation pauses for the API server's responses. They usually arrive sooner. */
const RESPONSE_WAIT_MS = 20;
/** A stage yields this after an urgent netlink request. The scheduler then pauses the stage until the kernel's replies are handled. */
export const AWAIT_KERNEL = Symbol('the kernel first');
/** The shortest delay that `setTimeout()` supports. */
const MIN_TIMER_MS = 1;
const MAX_TIMER_MS = 0x7fff_ffff;

export type Scheduler = Omit<ReconcileScheduler, 'runNow' | 'backoffMs'>;

/**
 * Decides when `reconcile()` runs, and splits each run into time slices. All changes of one event loop turn share one run at the end
 * of that turn. By then, the previous run's netlink and API requests have been sent.
 *
 * Backoff limits reconciling to an eighth of the CPU time. During a flood of Service changes, even short runs are spaced out. This
 * batches gossip, ARP probes and netlink requests, which cost more CPU time than the runs themselves. Catching up with
 * the cluster after a start is exempt from the backoff: it happens once, and its CPU time says nothing about the rate of changes.
 */
export class ReconcileScheduler {
  readonly #reconcile: (isForEndpoints: boolean) => void;
  readonly #clock: () => Instant;
  readonly #cpuMs: () => number;
  #isRunDue = false;
  /** Whether the next run, and the latest one, are exempt from the backoff. */
  #isCatchUpDue = false;
  #isCatchingUp = false;
  /** The next run may reuse the last allocation, because only endpoints have changed since the last run began. */
  #mayReuseAllocation = false;
  #nonUrgentTimer: NodeJS.Timeout | undefined;
  #expiryTimer: NodeJS.Timeout | undefined;
  #remainingSteps: Iterator<unknown> | undefined;
  #responseTimer: NodeJS.Timeout | undefined;
  /** The generator of the latest allocate stage. An older stage stops when it finds another generator here. */
  #allocateSteps: Iterator<unknown, unknown> | undefined;
  /** A reconciliation is paused between time slices. The next one waits for it, so that every reconciliation gets to finish. */
  #isInProgress = false;
  #wasInterrupted = false;
  #sliceStartedAt: Instant;
  #sliceEndedAt: Instant;
  /** The CPU time that reconciliations used recently. It decays while they are idle. */
  #recentCpuMs = 0;
  readonly #serviceChangeBudget = new TokenBucket(FLOOD_CHANGES_PER_S, FLOOD_BURST_CHANGES);
  #floodEndsAt = instant(0);
  #lastRunAt = instant(0);

  /** `cpuMs` returns this thread's CPU time. On a busy host, wall time would count other processes. */
  constructor(
    reconcile: (isForEndpoints: boolean) => void,
    clock: () => Instant,
    cpuMs: () => number = clock,
  ) {
    this.#reconcile = reconcile;
    this.#clock = clock;
    this.#cpuMs = cpuMs;
    this.#sliceStartedAt = this.#sliceEndedAt = clock();
  }

  /** Counts a Service change, to detect a flood of changes. Call this before `soon()` or `later()`. */
  serviceChanged(): void {
    const changedAt = this.#clock();
    if (this.#serviceChangeBudget.take(1, changedAt) === 0)
      this.#floodEndsAt = after(changedAt, FLOOD_QUIET_MS);
  }

  /** Whether Services are changing so fast that callers should use `later()` instead of `soon()`. */
  get isServiceFlood(): boolean {
    return this.#clock() < this.#floodEndsAt;
  }

  /** Reconciles at the end of this event loop turn, or after the backoff. */
  soon(): void {
    this.#mayReuseAllocation = false;
    this.soonForEndpoints();
  }

  /** Reconciles at the end of this event loop turn, or after the backoff. For changed endpoints, which need no new allocation. */
  soonForEndpoints(): void {
    if (this.#isRunDue) return;
    this.#isRunDue = true;
    this.#scheduleRun();
  }

  /** Reconciles without backoff. Neither this run nor the earlier ones delay the next. For work that is needed once per start. */
  catchUp(): void {
    this.#recentCpuMs = 0;
    this.#mayReuseAllocation = false;
    this.#isRunDue = this.#isCatchUpDue = true;
    this.#scheduleRun();
  }

  /** Reconciles again, because the current run has used up its time slice before the allocate stage. */
  resume(): void {
    if (this.#isCatchingUp) this.catchUp();
    else this.soon();
  }

  #scheduleRun(): void {
    const { backoffMs } = this;
    const reconcile = () => {
      if (this.#isRunDue && !this.#isInProgress) this.#startRun(this.#mayReuseAllocation);
    };
    if (backoffMs < MIN_TIMER_MS) inOwnLoopTurn(reconcile);
    else setTimeout(() => inOwnLoopTurn(reconcile), backoffMs);
  }

  /** Reconciles after a short delay, for a change that is not urgent. The delay is longer during a flood of Service changes. */
  later(): void {
    this.#mayReuseAllocation = false;
    if (this.#isRunDue || this.#nonUrgentTimer !== undefined) return;
    const gapMs = this.isServiceFlood ? this.#lastRunAt + FLOOD_INTERVAL_MS - this.#clock() : 0;
    this.#nonUrgentTimer = setTimeout(() => this.soon(), Math.max(NON_URGENT_DELAY_MS, gapMs));
  }

  /** Reconciles after `ms` even if nothing changes. Replaces the previous timeout; infinity cancels it. */
  reconcileWithin(ms: number): void {
    clearTimeout(this.#expiryTimer);
    if (ms !== Number.POSITIVE_INFINITY)
      this.#expiryTimer = setTimeout(() => this.soon(), Math.min(ms, MAX_TIMER_MS)).unref();
  }

  /** Starts a full reconciliation at once, without backoff. */
  runNow(): void {
    this.#startRun(false);
  }

  #startRun(isForEndpoints: boolean): void {
    this.#lastRunAt = this.#clock();
    this.#isRunDue = false;
    this.#isCatchingUp = this.#isCatchUpDue;
    this.#isCatchUpDue = false;
    // This is for the next run, which may reuse this run's allocation unless `soon()` or `later()` is called meanwhile.
    this.#mayReuseAllocation = true;
    clearTimeout(this.#nonUrgentTimer);
    this.#nonUrgentTimer = undefined;
    this.#runTimed(() => this.#reconcile(isForEndpoints));
  }

  /** Runs the allocate stage in time slices. `onDone` receives the result and calls `runLaterStages()`. */
  runAllocateStage<Result>(work: Iterator<unknown, Result>, onDone: (result: Result) => void): void {
    this.#allocateSteps = work;
    const runSlice = (wasInterrupted: boolean): void => {
      // Stop if a newer reconciliation has started since the last time slice.
      if (this.#allocateSteps !== work) return;
      this.#wasInterrupted = wasInterrupted;
      let step = work.next();
      while (step.done !== true && !this.#isSliceOver(ALLOCATE_SLICE_MS)) step = work.next();
      this.#isInProgress = step.done !== true;
      if (step.done !== true) {
        // Cancel the later stages that the previous reconciliation was waiting to run. This reconciliation will run them anyway.
        clearTimeout(this.#responseTimer);
        this.#responseTimer = undefined;
        return inOwnLoopTurn(() => this.#runTimed(() => runSlice(true)));
      }
      onDone(step.value);
      if (wasInterrupted && this.#isRunDue && !this.#isInProgress) this.#scheduleRun();
    };
    runSlice(false);
  }

  /** Whether the allocate stage was interrupted by other work, so that Services may have changed. */
  get wasInterrupted(): boolean {
    return this.#wasInterrupted;
  }

  /**
   * Runs the stages after the allocation in time slices. After status writes it pauses first, so that lbd can handle the responses at
   * once. A response triggers a new reconciliation, which discards `steps`.
   */
  runLaterStages(steps: Iterable<unknown>, hasSentWrites: boolean): void {
    this.#remainingSteps = steps[Symbol.iterator]();
    if (hasSentWrites)
      this.#responseTimer ??= setTimeout(() => this.#runTimed(() => this.#runRemaining()), RESPONSE_WAIT_MS);
    else if (this.#isSliceOver()) this.#continueNextTurn();
    else this.#runRemaining();
  }

  #continueNextTurn(): void {
    inOwnLoopTurn(() => this.#runTimed(() => this.#runRemaining()));
  }

  #runRemaining(): void {
    clearTimeout(this.#responseTimer);
    this.#responseTimer = undefined;
    const steps = this.#remainingSteps;
    for (let step = steps?.next(); step?.done === false; step = steps?.next()) {
      const isForKernel = step.value === AWAIT_KERNEL;
      if (!isForKernel && !this.#isSliceOver()) continue;
      this.#isInProgress = true;
      // Skip one event loop turn. lbd reads the kernel's replies in the next turn, and handles them at its end.
      if (isForKernel) setImmediate(() => this.#continueNextTurn());
      else this.#continueNextTurn();
      return;
    }
    const isNextWaiting = this.#isInProgress && this.#isRunDue;
    this.#remainingSteps = undefined;
    this.#isInProgress = false;
    if (isNextWaiting) this.#scheduleRun();
  }

  #isSliceOver(sliceMs = SLICE_MS): boolean {
    return this.#clock() - this.#sliceStartedAt > sliceMs;
  }

  #runTimed(work: () => void): void {
    const startedAt = this.#clock();
    this.#sliceStartedAt = startedAt;
    const carriedOverMs = Math.max(0, this.#recentCpuMs - (startedAt - this.#sliceEndedAt) / BACKOFF_FACTOR);
    const cpuBeforeMs = this.#cpuMs();
    work();
    this.#sliceEndedAt = this.#clock();
    const isExempt = this.#isCatchingUp || this.#isCatchUpDue;
    this.#recentCpuMs = isExempt ? 0 : carriedOverMs + this.#cpuMs() - cpuBeforeMs;
  }

  /** How long the next reconciliation must wait, to limit the share of CPU time that reconciling takes. */
  get backoffMs(): number {
    return Math.max(
      0,
      (this.#recentCpuMs - CPU_ALLOWANCE_MS) * BACKOFF_FACTOR - (this.#clock() - this.#sliceEndedAt),
    );
  }
}
