import { type Instant, NEVER } from '../lib/time.ts';
import { bootTimeMs } from './clock.ts';
import { pollWhileAwake } from './poll-every.ts';

/** The longest delay that setTimeout supports. A timer with a later deadline fires early and must be set again. */
const MAX_TIMEOUT_MS = 0x7fff_ffff;
/** Added to each delay, because Node's timers can fire up to 1 ms early and would then have to be set again. */
const TIMER_ROUNDING_MS = 1;

/**
 * A timer for an absolute CLOCK_BOOTTIME deadline. The event loop reads one batch of queued datagrams per socket before `onDue` runs.
 * `onDue` must check the clock: it can be called early if the deadline is weeks away or the loop was busy.
 */
export class DeadlineTimer {
  readonly #onDue: (firedAt: Instant) => void;
  #deadline: Instant = NEVER;
  #timer: NodeJS.Timeout | undefined;
  #pendingCall: NodeJS.Immediate | undefined;
  #isClosed = false;

  /** `onDue` receives the time at which the timer fired. The sockets are read between that time and the call. */
  constructor(onDue: (firedAt: Instant) => void) {
    this.#onDue = onDue;
  }

  get at(): Instant {
    return this.#deadline;
  }

  /** Replaces the deadline; `NEVER` stops the timer. If the old deadline fired in this event loop turn, `onDue` is still called. */
  set(at: Instant): void {
    if (this.#isClosed || (at === this.#deadline && this.#timer !== undefined)) return;
    this.#deadline = at;
    clearTimeout(this.#timer);
    this.#timer = undefined;
    if (at === NEVER) return;
    const delayMs = Math.min(MAX_TIMEOUT_MS, Math.max(0, at - bootTimeMs()));
    this.#timer = setTimeout(() => this.#onTimeout(), delayMs + (delayMs > 0 ? TIMER_ROUNDING_MS : 0));
  }

  /** Stops the timer for good. Later calls of `set()` are ignored, because a timer would keep the process alive. */
  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#timer);
    clearImmediate(this.#pendingCall);
    this.#timer = undefined;
    this.#pendingCall = undefined;
    this.#deadline = NEVER;
  }

  #onTimeout(): void {
    this.#timer = undefined;
    const firedAt = bootTimeMs();
    this.#pendingCall ??= setImmediate(() => {
      this.#pendingCall = undefined;
      this.#onDue(firedAt);
    });
    pollWhileAwake();
  }
}
