/**
 * One more announcement, at a low rate, for VIPs that have moved or were announced in bursts. A router that throttles ARP or NDP drops
 * the end of each burst, so it misses the same VIPs every time, and keeps their old MAC until its entries expire. Its limit may apply to
 * all hosts together, so the hosts that own VIPs share one rate.
 *
 * VIPs that are new to lbd may not be new to the router, which can still have the MACs of another load balancer, or of a cluster that
 * was rebuilt with the same pool.
 */

import { familyOf, type Ip } from '../../lib/ip.ts';
import { after, type Instant, instant, latest, NEVER } from '../../lib/time.ts';
import type { IfIndex } from '../types.ts';
import type { FrameRateLimiter } from '../wire/frame-rate-limit.ts';

/** All hosts together send at most one frame per slot, which is half of a limit of 20 frames per second. */
const SLOT_MS = 100;
/** The time that a router needs after a burst until it accepts frames again. */
const PAUSE_MS = 1_000;

type Frame = { readonly ifIndex: IfIndex; readonly ip: Ip; readonly form: 'first' | 'second' | 'both' };

/** What the slow round needs from the election. */
export type ClusterVips = {
  /** Whether this host is handing the VIP over. */
  readonly isOffered: (ip: Ip) => boolean;
  readonly vipCount: () => number;
  /** How many hosts own VIPs. */
  readonly ownerCount: () => number;
  /** Selects this host's slot, so that the new owners do not all begin at once. */
  readonly hostHash: () => number;
};

export const NO_CLUSTER: ClusterVips = {
  isOffered: () => false,
  vipCount: () => 0,
  ownerCount: () => 0,
  hostHash: () => 0,
};

type QueuedVip = {
  readonly ifIndex: IfIndex;
  /**
   * Whether the VIP's series has exceeded the NIC's limit. Its frames then do not count against that limit, because a long round must
   * not hold back the probes that find conflicts and silent VIPs.
   */
  readonly hasExceededLimit: boolean;
};

/** The queues of one address family. Each is bounded by the held VIPs. */
export class SlowRound {
  readonly #unannounced = new Map<Ip, QueuedVip>();
  /** The ARP replies, or second advertisements. They also replace a frame that was dropped in a burst of the kernel's own replies. */
  readonly #secondPass = new Map<Ip, QueuedVip>();
  #nextFrameAt = instant(0);
  readonly #rateLimiter: FrameRateLimiter;
  readonly #cluster: ClusterVips;

  constructor(rateLimiter: FrameRateLimiter, cluster: ClusterVips) {
    this.#rateLimiter = rateLimiter;
    this.#cluster = cluster;
  }

  /** A host uses one in this many slots. Each further owner takes two: one for its round, and one for its routine probes. */
  get #slotCount(): number {
    return Math.max(1, 2 * this.#cluster.ownerCount() - 1);
  }

  add(ip: Ip, vip: QueuedVip): void {
    this.#unannounced.set(ip, vip);
  }

  delete(ip: Ip): void {
    this.#unannounced.delete(ip);
    this.#secondPass.delete(ip);
  }

  onBurst(now: Instant): void {
    const slot = this.deadline() === NEVER ? this.#cluster.hostHash() % this.#slotCount : 0;
    this.#nextFrameAt = latest(this.#nextFrameAt, after(now, PAUSE_MS + slot * SLOT_MS));
  }

  deadline(): Instant {
    return this.#unannounced.size + this.#secondPass.size === 0 ? NEVER : this.#nextFrameAt;
  }

  /** Returns the next frame, if one is due. */
  take(now: Instant): Frame | undefined {
    const queue = this.#unannounced.size > 0 ? this.#unannounced : this.#secondPass;
    const [next] = queue;
    if (next === undefined || now < this.#nextFrameAt) return undefined;
    // Count from the due time, so that late timers do not lower the rate.
    this.#nextFrameAt = after(latest(this.#nextFrameAt, after(now, -SLOT_MS / 2)), this.#slotCount * SLOT_MS);
    const [ip, vip] = next;
    const { ifIndex, hasExceededLimit } = vip;
    queue.delete(ip);
    // The frame could follow the next owner's announcement, and draw clients back. The VIP stays queued, as the hand-over may fail.
    const isOffered = this.#cluster.isOffered(ip);
    if (isOffered || !(hasExceededLimit || this.#rateLimiter.take('reminder', ifIndex, ip, now))) {
      queue.set(ip, vip);
      return undefined;
    }
    const isFirst = queue === this.#unannounced;
    if (isFirst) this.#secondPass.set(ip, vip);
    if (familyOf(ip) === 'v6') return { ifIndex, ip, form: 'both' };
    return { ifIndex, ip, form: isFirst ? 'first' : 'second' };
  }
}
