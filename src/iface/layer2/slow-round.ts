/**
 * One more announcement, at a low rate, for VIPs whose series was sent in bursts. A router that throttles ARP or NDP drops the end of
 * each burst, so it misses the same VIPs every time, and keeps their old MAC until its entries expire.
 *
 * These frames do not count against the NIC's limit (`frame-rate-limit.ts`). The bursts have exceeded that limit already, and a long
 * round must not hold back the probes that find conflicts and silent VIPs.
 */

import { familyOf, type Ip } from '../../lib/ip.ts';
import { after, type Instant, instant, latest, NEVER } from '../../lib/time.ts';
import { TokenBucket } from '../../lib/token-bucket.ts';
import type { IfIndex } from '../types.ts';

/** With the routine probes, a NIC then sends at most 20 frames per second. */
const FRAMES_PER_S = 10;
/** The second token keeps late timers from lowering the rate. */
const BURST_FRAMES = 2;
/** The time that a router needs after a burst until it accepts frames again. */
const PAUSE_MS = 1_000;

type Frame = { readonly ifIndex: IfIndex; readonly ip: Ip; readonly form: 'first' | 'second' | 'both' };

/** The queues of one address family. Each is bounded by the held VIPs. */
export class SlowRound {
  readonly #unannounced = new Map<Ip, IfIndex>();
  /** The ARP replies, or second advertisements. They also replace a frame that was dropped in a burst of the kernel's own replies. */
  readonly #secondPass = new Map<Ip, IfIndex>();
  readonly #tokens = new TokenBucket(FRAMES_PER_S, BURST_FRAMES);
  #pausedUntil = instant(0);
  readonly #isOffered: (ip: Ip) => boolean;

  constructor(isOffered: (ip: Ip) => boolean) {
    this.#isOffered = isOffered;
  }

  add(ip: Ip, ifIndex: IfIndex): void {
    this.#unannounced.set(ip, ifIndex);
  }

  delete(ip: Ip): void {
    this.#unannounced.delete(ip);
    this.#secondPass.delete(ip);
  }

  onBurst(now: Instant): void {
    this.#pausedUntil = after(now, PAUSE_MS);
  }

  deadline(): Instant {
    if (this.#unannounced.size + this.#secondPass.size === 0) return NEVER;
    return latest(this.#pausedUntil, this.#tokens.readyAt(1));
  }

  /** Returns the next frame, if one is due. */
  take(now: Instant): Frame | undefined {
    const queue = this.#unannounced.size > 0 ? this.#unannounced : this.#secondPass;
    const [next] = queue;
    if (next === undefined || now < this.#pausedUntil || !this.#tokens.takeAll(1, now)) return undefined;
    const [ip, ifIndex] = next;
    queue.delete(ip);
    // The frame could follow the next owner's announcement, and draw clients back. The VIP stays queued, as the hand-over may fail.
    if (this.#isOffered(ip)) {
      queue.set(ip, ifIndex);
      return undefined;
    }
    const isFirst = queue === this.#unannounced;
    if (isFirst) this.#secondPass.set(ip, ifIndex);
    if (familyOf(ip) === 'v6') return { ifIndex, ip, form: 'both' };
    return { ifIndex, ip, form: isFirst ? 'first' : 'second' };
  }
}
