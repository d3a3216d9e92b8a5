import { familyOf, type Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, instant, latest } from '../../lib/time.ts';
import type { IfIndex } from '../types.ts';

/**
 * Rate limits the ARP and NDP frames that lbd sends on each NIC. Dynamic ARP inspection disables a switch port that receives more
 * than 15 ARP frames per second, including the kernel's own. IPv6 is counted separately, because switches count only ARP.
 *
 *   urgent       never waits, because a client or a Service is waiting. Record it with `recordUrgent()`
 *   confirm      waits only for the overall limit: probes a new Service's VIP, or a VIP that did not answer, once more
 *   newVip       announces a new VIP, or repeats a probe for it
 *   scan         checks whether another machine uses a VIP that this host holds
 *   verify       checks whether a neighbour's VIP answers
 *   repeat       repeats an announcement
 *   background   probes addresses that no Service has yet
 *   reminder     announces a VIP that clients most likely know
 *
 * The last five classes leave room for urgent frames. If urgent frames alone exceed the limit, the port either has no limit or is
 * already disabled, so the limit is suspended (`isSuspended()`).
 *
 * Services often arrive in a burst, and each needs an urgent probe unless its address was probed ahead. So for one second, other
 * frames leave room for ten such probes (`reserveForService()`). `newVip` frames do so only after a second Service has arrived.
 */
export const PORT_LIMIT = 14;
/** Non-urgent frames are sent only while fewer than this many frames were sent in the last second. */
const ROOM = 12;
/** The maximum number of other frames in the first second of a burst of new Services. */
const BESIDE_BATCH = 4;

export type FrameNeed = 'confirm' | 'newVip' | 'scan' | 'verify' | 'repeat' | 'background' | 'reminder';

/** A frame may be sent while the last second had fewer than `all` frames in total, and fewer than `own` frames of its class. */
const SHARES: Readonly<Record<FrameNeed, { readonly all: number; readonly own: number }>> = {
  confirm: { all: ROOM, own: ROOM },
  newVip: { all: ROOM, own: ROOM },
  scan: { all: 9, own: 5 },
  verify: { all: 10, own: 4 },
  repeat: { all: 8, own: 8 },
  background: { all: 7, own: 5 },
  reminder: { all: 5, own: 5 },
};
/** Prevents starvation: after this wait, a class may send one frame if the total is below `MAX_FRAMES_WHEN_STARVED`. */
const LONGEST_WAIT_MS = 1_000;
const BELOW_AFTER_WAIT = 8;

/** One second, plus a margin for jitter on the path to the switch. */
const WINDOW_MS = 1_050;
/** How long the rate limit stays suspended after urgent frames exceeded it. Covers the 3 s of a VIP's announcements. */
const OPEN_MS = 4_000;
const LONG_AGO = instant(Number.NEGATIVE_INFINITY);

type Lane = {
  readonly all: Recent;
  readonly urgent: Recent;
  /** All frames except urgent and `confirm` frames. */
  readonly paced: Recent;
  readonly needs: Readonly<Record<FrameNeed, Recent>>;
  openUntil: Instant;
  /** When the first and the last Service of a burst arrived. A second without a new Service ends the burst. */
  batch: { readonly from: Instant; readonly to: Instant };
  /** Until this time, `MAX_FRAMES_BESIDE_BURST` also applies to `newVip` frames. */
  reservedUntil: Instant;
};

/** Keeps one set of counters per NIC and address family, so memory is bounded by the NICs that lbd has used. */
export class FramePace {
  readonly #lanes = new Map<string, Lane>();

  /** Returns whether a frame of this class may be sent now, and if so, counts it. */
  take(need: FrameNeed, ifIndex: IfIndex, ip: Ip, now: Instant): boolean {
    const lane = this.#lane(ifIndex, ip);
    const isFree = now < lane.openUntil && now >= lane.needs[need].below(SHARES[need].own);
    if (!isFree && this.readyAt(need, ifIndex, ip) > now) return false;
    lane.all.add(now);
    if (need !== 'confirm') lane.paced.add(now);
    lane.needs[need].add(now);
    return true;
  }

  /** The time by which `take()` will allow a frame of this class, if no other frame is sent first. */
  readyAt(need: FrameNeed, ifIndex: IfIndex, ip: Ip): Instant {
    const lane = this.#lane(ifIndex, ip);
    if (need === 'confirm') return lane.all.below(ROOM);
    // A single new Service is not a burst, so its own probes and announcement are not held back.
    const reservedUntil = need === 'newVip' ? lane.reservedUntil : after(lane.batch.from, WINDOW_MS);
    return latest(shareFreeAt(lane, need), earliest(reservedUntil, lane.paced.below(BESIDE_BATCH)));
  }

  /** Reserves room for urgent probes, because a new Service is waiting for one and more Services may follow. */
  serviceWaits(ifIndex: IfIndex, ip: Ip, now: Instant): void {
    const lane = this.#lane(ifIndex, ip);
    const isBatch = now < after(lane.batch.to, WINDOW_MS);
    lane.batch = { from: isBatch ? lane.batch.from : now, to: now };
    if (isBatch) lane.reservedUntil = after(lane.batch.from, WINDOW_MS);
  }

  /** Whether the rate limit is currently reserved for the first probes of a burst of new Services. */
  isReserved(ifIndex: IfIndex, ip: Ip, now: Instant): boolean {
    return now < this.#lane(ifIndex, ip).reservedUntil;
  }

  /** Counts an urgent frame, which is sent regardless of the limit. */
  sent(ifIndex: IfIndex, ip: Ip, now: Instant): void {
    const lane = this.#lane(ifIndex, ip);
    if (lane.urgent.below(PORT_LIMIT) > now) lane.openUntil = after(now, OPEN_MS);
    lane.urgent.add(now);
    lane.all.add(now);
  }

  /** Whether the rate limit is suspended, because urgent frames alone have recently exceeded it. */
  isOpen(ifIndex: IfIndex, ip: Ip, now: Instant): boolean {
    return now < this.#lane(ifIndex, ip).openUntil;
  }

  #lane(ifIndex: IfIndex, ip: Ip): Lane {
    const key = `${ifIndex} ${familyOf(ip)}`;
    const known = this.#lanes.get(key);
    if (known !== undefined) return known;
    const needs = {
      confirm: new Recent(),
      newVip: new Recent(),
      scan: new Recent(),
      verify: new Recent(),
      repeat: new Recent(),
      background: new Recent(),
      reminder: new Recent(),
    };
    const lane = {
      all: new Recent(),
      urgent: new Recent(),
      paced: new Recent(),
      needs,
      openUntil: LONG_AGO,
      batch: { from: LONG_AGO, to: LONG_AGO },
      reservedUntil: LONG_AGO,
    };
    this.#lanes.set(key, lane);
    return lane;
  }
}

/** When the share of a frame class has room for another frame. */
function shareFreeAt({ all, needs }: Lane, need: FrameNeed): Instant {
  const share = SHARES[need];
  const roomAt = all.below(share.all);
  if (need === 'newVip') return roomAt;
  const waitedUntil = latest(after(needs[need].last, LONGEST_WAIT_MS), all.below(BELOW_AFTER_WAIT));
  return latest(needs[need].below(share.own), earliest(roomAt, waitedUntil));
}

/** The send times of the last `PORT_LIMIT` frames. */
class Recent {
  /** Oldest first. */
  readonly #times: Instant[] = [];

  add(now: Instant): void {
    this.#times.push(now);
    if (this.#times.length > PORT_LIMIT) this.#times.shift();
  }

  get last(): Instant {
    return this.#times.at(-1) ?? LONG_AGO;
  }

  /** The time from which fewer than `count` frames fall within the last second. */
  below(count: number): Instant {
    const nth = this.#times[this.#times.length - count];
    return nth === undefined ? LONG_AGO : after(nth, WINDOW_MS);
  }
}
