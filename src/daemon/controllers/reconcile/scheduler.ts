import { after, type Instant, instant } from '../../../lib/time.ts';
import { TokenBucket } from '../../../lib/token-bucket.ts';
import { inOwnLoopTurn } from '../../../sys/in-turns.ts';

/** Planning up to this long causes no pause, so that a single new Service does not wait after the previous plan. */
const FREE_MS = 20;
/** During a burst, the pauses are this many times as long as the plans. */
const PAUSES = 7;
/** More than this many changes of Services at once are a flood. A new Service changes twice before it has its address. */
const FLOOD_CHANGES = 100;
/** A higher steady rate is a flood, too. */
const FLOOD_CHANGES_PER_S = 40;
/** In a flood, `later()` waits until the last plan is this old. */
const FLOOD_GAP_MS = 500;
/** A flood is over when no change has exceeded the limit for this long. */
const FLOOD_ENDS_MS = 1_000;
/** The delay of a plan for which no Service waits. By then a new Service usually has its address: one plan covers both. */
const LATER_MS = 50;
/** After this time, a plan goes on in another turn of the event loop, so that other work is not delayed. */
const LONG_MS = 3;
/** The same for the first half of a plan, for which new Services wait. */
const LONG_FIRST_MS = 10;
/** How long the second half of a plan waits for the answers to its first half. The API server usually answers sooner. */
const ANSWERS_MS = 20;
/** A step of a plan that yields this has asked the kernel for something urgent: the answers come before the next step. */
export const KERNEL_FIRST = Symbol('the kernel first');
/** The shortest and the longest pause that a timer can make. */
const SHORTEST_PAUSE_MS = 1;
const LONGEST_PAUSE_MS = 0x7fff_ffff;

/** What the reconciler needs from its scheduler. */
export type Scheduler = Omit<ReconcileScheduler, 'now' | 'pauseMs'>;

/**
 * Decides when to plan: once for all changes of one turn of the event loop, at its end. By then the requests of the previous
 * plan have left for the kernel and the API server. A plan in the same turn would delay them.
 *
 * During a burst of changes to thousands of Services, pauses limit planning to an eighth of the time: each plan covers more
 * changes, so that there are fewer. While Services change in a flood, the plans for them are further apart even if they are short.
 * Then claims, probes and requests to the kernel go in batches too, which saves more than the plans themselves.
 */
export class ReconcileScheduler {
  readonly #plan: (isForEndpoints: boolean) => void;
  readonly #clock: () => Instant;
  readonly #cpuMs: () => number;
  #isDue = false;
  /** Since the last plan began, nothing but endpoints has asked for another one. */
  #isForEndpoints = false;
  #later: NodeJS.Timeout | undefined;
  #last: NodeJS.Timeout | undefined;
  #rest: Iterator<unknown> | undefined;
  #restTimer: NodeJS.Timeout | undefined;
  /** The first half of the current plan. */
  #first: Iterator<unknown, unknown> | undefined;
  /** Some steps of `#first` or `#rest` are done. The next plan waits for the others, so that none is left out again and again. */
  #isHalfway = false;
  #isLate = false;
  #startedAt: Instant;
  #endedAt: Instant;
  /** Processor time spent on plans, less the share of the time between them. */
  #spentMs = 0;
  readonly #changes = new TokenBucket(FLOOD_CHANGES_PER_S, FLOOD_CHANGES);
  #floodEndsAt = instant(0);
  /** When the last plan began. */
  #plannedAt = instant(0);

  /** `cpuMs`: the processor time that this thread has used. On a busy host the clock would count other programs. */
  constructor(plan: (isForEndpoints: boolean) => void, clock: () => Instant, cpuMs: () => number = clock) {
    this.#plan = plan;
    this.#clock = clock;
    this.#cpuMs = cpuMs;
    this.#startedAt = this.#endedAt = clock();
  }

  /** Counts a change of a Service. Call it before asking for the plan. */
  serviceChanged(): void {
    const now = this.#clock();
    if (this.#changes.take(1, now) === 0) this.#floodEndsAt = after(now, FLOOD_ENDS_MS);
  }

  /** Whether so many Services change that their plans should wait: ask for them with `later()`. */
  get isFlooded(): boolean {
    return this.#clock() < this.#floodEndsAt;
  }

  /** Something changed that may give this host work: plan at the end of this turn, or after the pause. */
  soon(): void {
    this.#isForEndpoints = false;
    this.soonForEndpoints();
  }

  /** The same after a change of endpoints, which needs no new allocation. */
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

  /** Something changed that gives this host nothing to do at once: plan within `LATER_MS`, or with the next batch of a flood. */
  later(): void {
    this.#isForEndpoints = false;
    if (this.#isDue || this.#later !== undefined) return;
    const gapMs = this.isFlooded ? this.#plannedAt + FLOOD_GAP_MS - this.#clock() : 0;
    this.#later = setTimeout(() => this.soon(), Math.max(LATER_MS, gapMs));
  }

  /** Plan after this time even if nothing changes. Replaces the time of the last call; infinity for none. */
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

  /**
   * Does the first half of the current plan, in one turn of the event loop or in several. `then` gets its result and calls
   * `finish()`.
   */
  begin<Result>(work: Iterator<unknown, Result>, then: (result: Result) => void): void {
    this.#first = work;
    const goOn = (isLate: boolean): void => {
      // `now()` has begun another plan.
      if (this.#first !== work) return;
      this.#isLate = isLate;
      let step = work.next();
      while (step.done !== true && !this.#isLong(LONG_FIRST_MS)) step = work.next();
      this.#isHalfway = step.done !== true;
      if (step.done !== true) {
        // What is left of the last plan: that of this one replaces it.
        clearTimeout(this.#restTimer);
        this.#restTimer = undefined;
        return inOwnLoopTurn(() => this.#timed(() => goOn(true)));
      }
      then(step.value);
      if (isLate && this.#isDue && !this.#isHalfway) this.#wait();
    };
    goOn(false);
  }

  /** Whether other work had its turns since the first half of the current plan began. */
  get isLate(): boolean {
    return this.#isLate;
  }

  /**
   * Ends the current plan with the steps of `rest`, in one turn of the event loop or in several. If the plan has sent requests to
   * the API server, `rest` waits: their answers ask for another plan, whose `rest` replaces this one. So the host is free when
   * they come.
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
      // What the kernel tells is read in the next turn, and carried out at its end.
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

  /** How long the next plan has to wait. */
  get pauseMs(): number {
    return Math.max(0, (this.#spentMs - FREE_MS) * PAUSES - (this.#clock() - this.#endedAt));
  }
}
