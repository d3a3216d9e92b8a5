/**
 * Rate limits the ARP and NDP frames that lbd sends on each NIC. Dynamic ARP inspection disables a switch port that receives more
 * than 15 ARP frames per second, including the kernel's own. IPv6 is counted separately, because switches count only ARP.
 *
 *   urgent       never waits, because a client or a Service is waiting. Record it with `recordUrgent()`
 *   confirm      waits only for the overall limit: probes a new Service's VIP, or a VIP that did not answer, once more
 *   newVip       announces a new VIP, or repeats a probe for it
 *   scan         checks whether another machine uses a VIP that this host holds
 *   verify       checks whether another host's VIP answers
 *   repeat       repeats an announcement
 *   background   probes addresses that no Service has yet
 *   reminder     announces a VIP that clients most likely know
 *
 * The last five classes leave room for urgent frames. If urgent frames alone exceed the limit, the port either has no limit or is
 * already disabled, so the limit is suspended (`isSuspended()`).
 *
 * Services often arrive in a burst, and each needs an urgent probe unless its address was probed ahead. So for one second, other
 * frames leave room for ten such probes (`reserveForService()`). `newVip` frames do so only after a second Service has arrived.
 *
 * A host still exceeds the switch's limit when it:
 * - takes over more than four VIPs at once, or adds more than four at boot
 * - gets more than ten new Services at once whose addresses it has not probed ahead, or fewer while it is starting or still announcing
 * - has an `announce_interval` that is too short for its number of VIPs
 * - polls an owner whose lbd hangs while its kernel answers
 * - takes over VIPs while `reachability.ts` probes the failed host
 * - is isolated from more than ten hosts, because its kernel sends one request per second for each
 * - takes over as the last of two hosts, and then probes its gateway 10 times per second
 */

import { familyOf, type Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, instant, latest } from '../../lib/time.ts';
import type { IfIndex } from '../types.ts';

/** The most frames per second on one NIC: one below the 15 that dynamic ARP inspection allows. */
export const MAX_FRAMES_PER_S = 14;
/** Non-urgent frames are sent only while fewer than this many frames were sent in the last second. */
const MAX_NON_URGENT_FRAMES = 12;
/** The most non-urgent frames in the first second after a new Service arrives. The rest of the limit is kept for more Services' probes. */
const MAX_FRAMES_DURING_BURST = 4;

export type FrameClass = 'confirm' | 'newVip' | 'scan' | 'verify' | 'repeat' | 'background' | 'reminder';

/** The limits per second for each frame class. `all` limits the NIC's frames of all classes, and `own` the frames of this class. */
const CLASS_LIMITS: Readonly<Record<FrameClass, { readonly all: number; readonly own: number }>> = {
  confirm: { all: MAX_NON_URGENT_FRAMES, own: MAX_NON_URGENT_FRAMES },
  newVip: { all: MAX_NON_URGENT_FRAMES, own: MAX_NON_URGENT_FRAMES },
  scan: { all: 9, own: 5 },
  verify: { all: 10, own: 4 },
  repeat: { all: 8, own: 8 },
  background: { all: 7, own: 5 },
  reminder: { all: 5, own: 5 },
};
/** If a frame class has sent nothing for this long, it may send one frame under a higher limit. This prevents starvation. */
const STARVED_AFTER_MS = 1_000;
const MAX_FRAMES_WHEN_STARVED = 8;

/** The window in which frames are counted: one second, plus a margin for jitter on the path to the switch. */
const WINDOW_MS = 1_050;
/** How long the rate limit stays suspended after urgent frames exceeded it. This is longer than a VIP's announcements, which take 3 s. */
const SUSPEND_MS = 4_000;
const LONG_AGO = instant(Number.NEGATIVE_INFINITY);

type NicFrameCounters = {
  readonly all: SendTimes;
  readonly urgent: SendTimes;
  /** The send times of the frames that can be delayed: all classes except urgent and `confirm`. */
  readonly deferrable: SendTimes;
  readonly byClass: Readonly<Record<FrameClass, SendTimes>>;
  suspendedUntil: Instant;
  /** When the first and the last Service of a burst arrived. A second without a new Service ends the burst. */
  burst: { readonly from: Instant; readonly to: Instant };
  /** Until this time, the rate limit is reserved for probing new Services' IPs. New VIPs' announcements and repeated probes must wait. */
  reservedUntil: Instant;
};

/** Limits the ARP and NDP frames per second on each NIC. It keeps one set of counters per NIC and family that lbd has used. */
export class FrameRateLimiter {
  readonly #countersByNic = new Map<number, NicFrameCounters>();

  /** Returns whether a frame of this class may be sent now, and if so, counts it. */
  take(frameClass: FrameClass, ifIndex: IfIndex, ip: Ip, now: Instant): boolean {
    const port = this.#countersOf(ifIndex, ip);
    const isExempt =
      now < port.suspendedUntil && now >= port.byClass[frameClass].fewerThanAt(CLASS_LIMITS[frameClass].own);
    if (!isExempt && this.readyAt(frameClass, ifIndex, ip) > now) return false;
    port.all.add(now);
    if (frameClass !== 'confirm') port.deferrable.add(now);
    port.byClass[frameClass].add(now);
    return true;
  }

  /** The time by which `take()` will allow a frame of this class, if no other frame is sent first. */
  readyAt(frameClass: FrameClass, ifIndex: IfIndex, ip: Ip): Instant {
    const port = this.#countersOf(ifIndex, ip);
    if (frameClass === 'confirm') return port.all.fewerThanAt(MAX_NON_URGENT_FRAMES);
    // Frames for a new VIP are held back only once a second Service has arrived. A single new Service is therefore never delayed.
    const reservedUntil = frameClass === 'newVip' ? port.reservedUntil : after(port.burst.from, WINDOW_MS);
    return latest(
      classReadyAt(port, frameClass),
      earliest(reservedUntil, port.deferrable.fewerThanAt(MAX_FRAMES_DURING_BURST)),
    );
  }

  /** Reserves room for urgent probes, because a new Service is waiting for one and more Services may follow. */
  reserveForService(ifIndex: IfIndex, ip: Ip, now: Instant): void {
    const port = this.#countersOf(ifIndex, ip);
    const isBurst = now < after(port.burst.to, WINDOW_MS);
    port.burst = { from: isBurst ? port.burst.from : now, to: now };
    if (isBurst) port.reservedUntil = after(port.burst.from, WINDOW_MS);
  }

  /** Whether the NIC's frame rate limit is currently reserved for probing the IPs of a burst of new Services. */
  isReservedForBurst(ifIndex: IfIndex, ip: Ip, now: Instant): boolean {
    return now < this.#countersOf(ifIndex, ip).reservedUntil;
  }

  /** Counts an urgent frame, which is sent regardless of the limit. */
  recordUrgent(ifIndex: IfIndex, ip: Ip, now: Instant): void {
    const port = this.#countersOf(ifIndex, ip);
    if (port.urgent.fewerThanAt(MAX_FRAMES_PER_S) > now) port.suspendedUntil = after(now, SUSPEND_MS);
    port.urgent.add(now);
    port.all.add(now);
  }

  /** Whether the rate limit is suspended, because urgent frames alone have recently exceeded it. */
  isSuspended(ifIndex: IfIndex, ip: Ip, now: Instant): boolean {
    return now < this.#countersOf(ifIndex, ip).suspendedUntil;
  }

  #countersOf(ifIndex: IfIndex, ip: Ip): NicFrameCounters {
    // Not a string, because this runs for every queued probe in every step.
    const key = familyOf(ip) === 'v4' ? ifIndex : -ifIndex;
    const existing = this.#countersByNic.get(key);
    if (existing !== undefined) return existing;
    const byClass = {
      confirm: new SendTimes(),
      newVip: new SendTimes(),
      scan: new SendTimes(),
      verify: new SendTimes(),
      repeat: new SendTimes(),
      background: new SendTimes(),
      reminder: new SendTimes(),
    };
    const port = {
      all: new SendTimes(),
      urgent: new SendTimes(),
      deferrable: new SendTimes(),
      byClass,
      suspendedUntil: LONG_AGO,
      burst: { from: LONG_AGO, to: LONG_AGO },
      reservedUntil: LONG_AGO,
    };
    this.#countersByNic.set(key, port);
    return port;
  }
}

function classReadyAt({ all, byClass }: NicFrameCounters, frameClass: FrameClass): Instant {
  const limits = CLASS_LIMITS[frameClass];
  const totalReadyAt = all.fewerThanAt(limits.all);
  if (frameClass === 'newVip') return totalReadyAt;
  const starvedAt = latest(
    after(byClass[frameClass].last, STARVED_AFTER_MS),
    all.fewerThanAt(MAX_FRAMES_WHEN_STARVED),
  );
  return latest(byClass[frameClass].fewerThanAt(limits.own), earliest(totalReadyAt, starvedAt));
}

/** The send times of the last `MAX_FRAMES_PER_S` frames. */
class SendTimes {
  readonly #times: Instant[] = [];

  add(now: Instant): void {
    this.#times.push(now);
    if (this.#times.length > MAX_FRAMES_PER_S) this.#times.shift();
  }

  get last(): Instant {
    return this.#times.at(-1) ?? LONG_AGO;
  }

  /** The earliest time at which the last second contains fewer than `count` frames. */
  fewerThanAt(count: number): Instant {
    const nth = this.#times[this.#times.length - count];
    return nth === undefined ? LONG_AGO : after(nth, WINDOW_MS);
  }
}
