import { after, type Instant, instant } from '../../../lib/time.ts';
import { TokenBucket } from '../../../lib/token-bucket.ts';
import { inOwnLoopTurn } from '../../../sys/in-turns.ts';

/** CPU time that reconciliations may use before backoff starts, so that a single new Service is never delayed. */
const FREE_MS = 20;
/** During a burst, back off for this many times the CPU time that reconciliations used. */
const PAUSES = 7;
/** More Service changes than this in one burst are a flood. A new Service changes twice before it has its VIP. */
const FLOOD_CHANGES = 100;
/** A sustained rate of Service changes above this is a flood, too. */
const FLOOD_CHANGES_PER_S = 40;
/** In a flood, `later()` keeps at least this interval between reconciliations. */
const FLOOD_GAP_MS = 500;
/** A flood ends when the rate of changes has stayed within the limit for this long. */
const FLOOD_ENDS_MS = 1_000;
/** The delay for changes that no Service waits on. By then a new Service usually has its VIP, so one run covers both. */
const LATER_MS = 50;
/** After working this long, a reconciliation yields to the event loop, so that heartbeats and I/O are not delayed. */
const LONG_MS = 3;
/** The time slice of the allocate stage. It is longer, because new Services wait for it. */
const LONG_FIRST_MS = 10;
/** How long the remaining stages wait for responses to status writes. The API server usually responds sooner. */
const ANSWERS_MS = 20;
/** A stage yields this after an urgent netlink request, so that the kernel's replies are handled before its next step. */
export const KERNEL_FIRST = Symbol('the kernel first');
/** The shortest delay that `setTimeout()` supports. */
const SHORTEST_PAUSE_MS = 1;
const LONGEST_PAUSE_MS = 0x7fff_ffff;

/** What the reconciler needs from its scheduler. */
export type Scheduler = Omit<ReconcileScheduler, 'now' | 'pauseMs'>;

/**
 * Decides when `reconcile()` runs, and slices it across event loop turns. All changes of one turn share one run at its end. By then
 * the previous run's requests have left for the kernel and the API server.
 *
 * In a burst, backoff limits reconciling to an eighth of the CPU time. In a flood of Service changes, even short runs are spaced out,
 * so that claims, probes and netlink requests are batched. That saves more than the runs themselves cost.
 */
export class ReconcileScheduler {
  readonly #plan: (isForEndpoints: boolean) => void;
  readonly #clock: () => Instant;
  readonly #cpuMs: () => number;
  #isDue = false;
  /** Only endpoints have changed since the last reconciliation began. */
  #isForEndpoints = false;
  #later: NodeJS.Timeout | undefined;
  #last: NodeJS.Timeout | undefined;
  #rest: Iterator<unknown> | undefined;
  #restTimer: NodeJS.Timeout | undefined;
  /** The steps of the current allocate stage. */
  #first: Iterator<unknown, unknown> | undefined;
  /** A reconciliation has run some of its steps. The next one waits for it, so that late stages cannot starve. */
  #isHalfway = false;
  #isLate = false;
  #startedAt: Instant;
  #endedAt: Instant;
  /** The CPU time that reconciliations used recently. It decays while they are idle. */
  #spentMs = 0;
  readonly #changes = new TokenBucket(FLOOD_CHANGES_PER_S, FLOOD_CHANGES);
  #floodEndsAt = instant(0);
  #plannedAt = instant(0);

  /** `cpuMs` returns this thread's CPU time. On a busy host, wall time would count other processes. */
  constructor(plan: (isForEndpoints: boolean) => void, clock: () => Instant, cpuMs: () => number = clock) {
    this.#plan = plan;
    this.#clock = clock;
    this.#cpuMs = cpuMs;
    this.#startedAt = this.#endedAt = clock();
  }

  /** Counts a Service change for flood detection. Call this before `soon()` or `later()`. */
  serviceChanged(): void {
    const now = this.#clock();
    if (this.#changes.take(1, now) === 0) this.#floodEndsAt = after(now, FLOOD_ENDS_MS);
  }

  /** Whether Services are changing so fast that callers should use `later()` instead of `soon()`. */
  get isFlooded(): boolean {
    return this.#clock() < this.#floodEndsAt;
  }

  /** Reconciles at the end of this event loop turn, or after the backoff. */
  soon(): void {
    this.#isForEndpoints = false;
    this.soonForEndpoints();
  }

  /** Like `soon()`, for a change of endpoints, which needs no new allocation. */
  soonForEndpoints(): void {
    if (this.#isDue) return;
    this.#isDue = true;
    this.#wait();
  }

  #wait(): void {
    const { pauseMs } = this;
    const plan = () => {
      if (this.#isDue && !this.#isHalfway) this.#start(this.#isForEndpoints);
    };
    if (pauseMs < SHORTEST_PAUSE_MS) inOwnLoopTurn(plan);
    else setTimeout(() => inOwnLoopTurn(plan), pauseMs);
  }

  /** For a change that is not urgent: reconciles within `DEFER_MS`, or with the next batch of a flood. */
  later(): void {
    this.#isForEndpoints = false;
    if (this.#isDue || this.#later !== undefined) return;
    const gapMs = this.isFlooded ? this.#plannedAt + FLOOD_GAP_MS - this.#clock() : 0;
    this.#later = setTimeout(() => this.soon(), Math.max(LATER_MS, gapMs));
  }

  /** Reconciles after `ms` even if nothing changes. Replaces the previous timeout; infinity cancels it. */
  within(ms: number): void {
    clearTimeout(this.#last);
    if (ms !== Number.POSITIVE_INFINITY)
      this.#last = setTimeout(() => this.soon(), Math.min(ms, LONGEST_PAUSE_MS)).unref();
  }

  now(): void {
    this.#start(false);
  }

  #start(isForEndpoints: boolean): void {
    this.#plannedAt = this.#clock();
    this.#isDue = false;
    this.#isForEndpoints = true;
    clearTimeout(this.#later);
    this.#later = undefined;
    this.#timed(() => this.#plan(isForEndpoints));
  }

  /** Runs the allocate stage in time slices. `onDone` receives the result and calls `finish()`. */
  begin<Result>(work: Iterator<unknown, Result>, then: (result: Result) => void): void {
    this.#first = work;
    const goOn = (isLate: boolean): void => {
      // `now()` has started a newer reconciliation.
      if (this.#first !== work) return;
      this.#isLate = isLate;
      let step = work.next();
      while (step.done !== true && !this.#isLong(LONG_FIRST_MS)) step = work.next();
      this.#isHalfway = step.done !== true;
      if (step.done !== true) {
        // Cancel the previous reconciliation's remaining stages. This one will run them anyway.
        clearTimeout(this.#restTimer);
        this.#restTimer = undefined;
        return inOwnLoopTurn(() => this.#timed(() => goOn(true)));
      }
      then(step.value);
      if (isLate && this.#isDue && !this.#isHalfway) this.#wait();
    };
    goOn(false);
  }

  /** Whether the allocate stage was interrupted by other work, so that Services may have changed. */
  get isLate(): boolean {
    return this.#isLate;
  }

  /**
   * Runs the remaining stages in time slices. If status writes were sent, waits first, so that the host is idle when the responses
   * arrive. They trigger a new reconciliation, whose remaining stages replace these.
   */
  finish(rest: Iterable<unknown>, hasSent: boolean): void {
    this.#rest = rest[Symbol.iterator]();
    if (hasSent) this.#restTimer ??= setTimeout(() => this.#timed(() => this.#runRest()), ANSWERS_MS);
    else if (this.#isLong()) this.#restNextTurn();
    else this.#runRest();
  }

  #restNextTurn(): void {
    inOwnLoopTurn(() => this.#timed(() => this.#runRest()));
  }

  #runRest(): void {
    clearTimeout(this.#restTimer);
    this.#restTimer = undefined;
    const rest = this.#rest;
    for (let step = rest?.next(); step?.done === false; step = rest?.next()) {
      const isForKernel = step.value === KERNEL_FIRST;
      if (!isForKernel && !this.#isLong()) continue;
      this.#isHalfway = true;
      // The kernel's replies are read in the next event loop turn and handled at its end, so skip one turn.
      if (isForKernel) setImmediate(() => this.#restNextTurn());
      else this.#restNextTurn();
      return;
    }
    const isAwaited = this.#isHalfway && this.#isDue;
    this.#rest = undefined;
    this.#isHalfway = false;
    if (isAwaited) this.#wait();
  }

  #isLong(longMs = LONG_MS): boolean {
    return this.#clock() - this.#startedAt > longMs;
  }

  #timed(work: () => void): void {
    const startedAt = this.#clock();
    this.#startedAt = startedAt;
    const leftMs = Math.max(0, this.#spentMs - (startedAt - this.#endedAt) / PAUSES);
    const usedMs = this.#cpuMs();
    work();
    this.#endedAt = this.#clock();
    this.#spentMs = leftMs + this.#cpuMs() - usedMs;
  }

  /** How long the next reconciliation has to wait. */
  get pauseMs(): number {
    return Math.max(0, (this.#spentMs - FREE_MS) * PAUSES - (this.#clock() - this.#endedAt));
  }
}
