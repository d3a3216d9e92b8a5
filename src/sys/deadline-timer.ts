import { type Instant, NEVER } from '../lib/time.ts';
import { bootTimeMs } from './clock.ts';
import { pollWhileAwake } from './poll-every.ts';

/** setTimeout's limit. For a later deadline the timer fires early, and the caller sets it again. */
const MAX_TIMEOUT_MS = 0x7fff_ffff;
/** Node's timers can fire up to 1 ms early. Without this margin, the caller would wake early and have to set the timer again. */
const TIMER_ROUNDING_MS = 1;

/**
 * Calls `onDue` at a CLOCK_BOOTTIME deadline, after libuv has read one batch of queued datagrams from each socket (native/receive.c).
 * The call can come early if the deadline is weeks away or the event loop was busy, so `onDue` must check the clock.
 */
export class DeadlineTimer {
  readonly #onDue: (firedAt: Instant) => void;
  #at: Instant = NEVER;
  #timer: NodeJS.Timeout | undefined;
  #immediate: NodeJS.Immediate | undefined;
  #isClosed = false;

  /** `onDue` receives `firedAt`, a time after which the sockets have been read. */
  constructor(onDue: (firedAt: Instant) => void) {
    this.#onDue = onDue;
  }

  /** The deadline that was last set. */
  get at(): Instant {
    return this.#at;
  }

  /** Replaces the deadline; `NEVER` stops the timer. A call of `onDue` that is already due in this event loop turn still happens. */
  set(at: Instant): void {
    if (this.#isClosed || (at === this.#at && this.#timer !== undefined)) return;
    this.#at = at;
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
    clearImmediate(this.#immediate);
    this.#timer = undefined;
    this.#immediate = undefined;
    this.#at = NEVER;
  }

  #onTimeout(): void {
    this.#timer = undefined;
    const firedAt = bootTimeMs();
    this.#immediate ??= setImmediate(() => {
      this.#immediate = undefined;
      this.#onDue(firedAt);
      pollWhileAwake();
    });
  }
}
