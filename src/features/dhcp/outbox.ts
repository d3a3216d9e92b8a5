import { after, type Instant, instant } from '../../lib/time.ts';

/**
 * The rate limit for DHCP frames. Some switches with DHCP snooping disable a port above 15 frames per second. lbd uses under half of
 * that, because it may restart within a second and the host has its own DHCP client.
 */
export const MAX_FRAMES_PER_SECOND = 7;
/** The rate limit's window: one second, plus a margin for jitter on the path to the switch. */
const WINDOW_MS = 1_050;

/** Rate-limits the DHCP frames of all NICs together, because VLANs share a switch port. */
export class Outbox<Frame> {
  /** The unsent frames, oldest first. Bounded by the number of leases, because a lease's timer adds a frame only to an empty queue. */
  readonly #queue: Frame[] = [];
  /** The send times of the last `MAX_FRAMES_PER_SECOND` frames, oldest first. */
  readonly #sendTimes: Instant[] = [];

  get queued(): readonly Frame[] {
    return this.#queue;
  }

  /** The earliest time at which the next frame may be sent. */
  get readyAt(): Instant {
    const oldest = this.#sendTimes.at(-MAX_FRAMES_PER_SECOND);
    return oldest === undefined ? instant(0) : after(oldest, WINDOW_MS);
  }

  /** Whether a new frame would be sent without delay. */
  hasRoom(now: Instant): boolean {
    return this.#queue.length === 0 && this.readyAt <= now;
  }

  add(frame: Frame): void {
    this.#queue.push(frame);
  }

  /** Removes and returns the frames that the rate limit allows now. */
  takeDue(now: Instant): readonly Frame[] {
    const due: Frame[] = [];
    while (this.#queue.length > 0 && this.readyAt <= now) {
      due.push(...this.#queue.splice(0, 1));
      if (this.#sendTimes.push(now) > MAX_FRAMES_PER_SECOND) this.#sendTimes.shift();
    }
    return due;
  }
}
