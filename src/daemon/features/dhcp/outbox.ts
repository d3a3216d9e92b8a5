import { after, type Instant, instant } from '../../../lib/time.ts';

/**
 * Some switches with DHCP snooping disable a port that receives more than 15 DHCP frames in a second. lbd sends less than half of that:
 * it may restart within that second, and the host has its own client.
 */
export const FRAMES_PER_SECOND = 7;
/** A second, and how much later than another frame a frame may reach the switch. */
const WINDOW_MS = 1_050;

/** Paces the DHCP frames of all NICs together, because VLANs share a switch port. Pure. */
export class Outbox<Frame> {
  /** Oldest first. Bounded by the leases: their timers wait for an empty outbox, and only answers and releases add frames meanwhile. */
  readonly #waiting: Frame[] = [];
  /** When the last FRAMES_PER_SECOND frames left, oldest first. */
  readonly #sentAt: Instant[] = [];

  get waiting(): readonly Frame[] {
    return this.#waiting;
  }

  /** When the next frame may leave. */
  get readyAt(): Instant {
    const oldest = this.#sentAt.at(-FRAMES_PER_SECOND);
    return oldest === undefined ? instant(0) : after(oldest, WINDOW_MS);
  }

  /** Whether another frame would leave at once. */
  hasRoom(now: Instant): boolean {
    return this.#waiting.length === 0 && this.readyAt <= now;
  }

  add(frame: Frame): void {
    this.#waiting.push(frame);
  }

  /** Removes and returns the frames that may leave now. */
  take(now: Instant): readonly Frame[] {
    const due: Frame[] = [];
    while (this.#waiting.length > 0 && this.readyAt <= now) {
      due.push(...this.#waiting.splice(0, 1));
      if (this.#sentAt.push(now) > FRAMES_PER_SECOND) this.#sentAt.shift();
    }
    return due;
  }
}
