import { familyOf, type Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, instant, latest } from '../../lib/time.ts';
import type { IfIndex } from '../types.ts';

/**
 * Counts the frames that lbd sends on each NIC, and decides when those that can wait may leave. Dynamic ARP inspection disables
 * a switch port on which more than 15 ARP frames come in a second. The kernel sends some, too: it answers clients, and asks for the
 * MAC of others.
 *
 *   urgent     never waits: a client or a Service waits for it. Report it with `sent()`
 *   check      waits only for the limit: it asks once more for the address of a new Service, or for a VIP that did not answer
 *   wanted     announces a new address, or repeats a probe for it
 *   round      asks whether another machine has taken an address that this host holds
 *   verify     asks whether a VIP of a neighbour answers
 *   repeat     announces an address again
 *   spare      asks for addresses that no Service has yet
 *   reminder   announces an address that clients most likely know
 *
 * The last five leave room for urgent frames. When urgent frames alone exceed the limit, the port has none, or is off: then
 * nothing waits for it (`isOpen()`).
 *
 * Services often come in a batch, and each needs an urgent probe unless lbd probed its address ahead. So other frames leave
 * room for ten such probes for one second (`serviceWaits()`). `wanted` frames do so only once a second Service has come.
 *
 * IPv6 frames have a count of their own, because switches count ARP.
 */
export const PORT_LIMIT = 14;
/** Frames that can wait leave only while fewer than this have left in the last second. */
const ROOM = 12;
/** In the first second of a batch of new Services, at most this many frames leave beside their probes. */
const BESIDE_BATCH = 4;

export type FrameNeed = 'check' | 'wanted' | 'round' | 'verify' | 'repeat' | 'spare' | 'reminder';

/** A frame may leave while fewer than `all` frames, and fewer than `own` of its need, have left in the last second. */
const SHARES: Readonly<Record<FrameNeed, { readonly all: number; readonly own: number }>> = {
  check: { all: ROOM, own: ROOM },
  wanted: { all: ROOM, own: ROOM },
  round: { all: 9, own: 5 },
  verify: { all: 10, own: 4 },
  repeat: { all: 8, own: 8 },
  spare: { all: 7, own: 5 },
  reminder: { all: 5, own: 5 },
};
/** When the others leave no room, one frame may leave after this long, below this limit. */
const LONGEST_WAIT_MS = 1_000;
const BELOW_AFTER_WAIT = 8;

/** A second, and how much later than another frame a frame may reach the switch. */
const WINDOW_MS = 1_050;
/** How long the limit counts as absent. The announcements of a new address take 3 s. */
const OPEN_MS = 4_000;
const LONG_AGO = instant(Number.NEGATIVE_INFINITY);

type Lane = {
  readonly all: Recent;
  readonly urgent: Recent;
  /** All but urgent frames and checks. */
  readonly paced: Recent;
  readonly needs: Readonly<Record<FrameNeed, Recent>>;
  openUntil: Instant;
  /** When the first and the last Service of a batch came. A second without a new one ends the batch. */
  batch: { readonly from: Instant; readonly to: Instant };
  /** Until then, BESIDE_BATCH applies to `wanted` frames, too. */
  reservedUntil: Instant;
};

/** Bounded by the NICs that lbd has used. */
export class FramePace {
  readonly #lanes = new Map<string, Lane>();

  /** Takes one frame; returns whether it may leave now. */
  take(need: FrameNeed, ifIndex: IfIndex, ip: Ip, now: Instant): boolean {
    const lane = this.#lane(ifIndex, ip);
    const isFree = now < lane.openUntil && now >= lane.needs[need].below(SHARES[need].own);
    if (!isFree && this.readyAt(need, ifIndex, ip) > now) return false;
    lane.all.add(now);
    if (need !== 'check') lane.paced.add(now);
    lane.needs[need].add(now);
    return true;
  }

  /** When `take()` grants a frame at the latest, if no other leaves before. */
  readyAt(need: FrameNeed, ifIndex: IfIndex, ip: Ip): Instant {
    const lane = this.#lane(ifIndex, ip);
    if (need === 'check') return lane.all.below(ROOM);
    // The first Service may stay alone: its own probes and its announcement leave as usual.
    const reservedUntil = need === 'wanted' ? lane.reservedUntil : after(lane.batch.from, WINDOW_MS);
    return latest(shareFreeAt(lane, need), earliest(reservedUntil, lane.paced.below(BESIDE_BATCH)));
  }

  /** A new Service waits for an urgent probe. More Services may follow. */
  serviceWaits(ifIndex: IfIndex, ip: Ip, now: Instant): void {
    const lane = this.#lane(ifIndex, ip);
    const isBatch = now < after(lane.batch.to, WINDOW_MS);
    lane.batch = { from: isBatch ? lane.batch.from : now, to: now };
    if (isBatch) lane.reservedUntil = after(lane.batch.from, WINDOW_MS);
  }

  /** Whether the room is reserved for the first probes of a batch. */
  isReserved(ifIndex: IfIndex, ip: Ip, now: Instant): boolean {
    return now < this.#lane(ifIndex, ip).reservedUntil;
  }

  /** An urgent frame has left. */
  sent(ifIndex: IfIndex, ip: Ip, now: Instant): void {
    const lane = this.#lane(ifIndex, ip);
    if (lane.urgent.below(PORT_LIMIT) > now) lane.openUntil = after(now, OPEN_MS);
    lane.urgent.add(now);
    lane.all.add(now);
  }

  /** Whether urgent frames have exceeded the limit lately. */
  isOpen(ifIndex: IfIndex, ip: Ip, now: Instant): boolean {
    return now < this.#lane(ifIndex, ip).openUntil;
  }

  #lane(ifIndex: IfIndex, ip: Ip): Lane {
    const key = `${ifIndex} ${familyOf(ip)}`;
    const known = this.#lanes.get(key);
    if (known !== undefined) return known;
    const needs = {
      check: new Recent(),
      wanted: new Recent(),
      round: new Recent(),
      verify: new Recent(),
      repeat: new Recent(),
      spare: new Recent(),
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

/** When the share of `need` has room for a frame. */
function shareFreeAt({ all, needs }: Lane, need: FrameNeed): Instant {
  const share = SHARES[need];
  const roomAt = all.below(share.all);
  if (need === 'wanted') return roomAt;
  const waitedUntil = latest(after(needs[need].last, LONGEST_WAIT_MS), all.below(BELOW_AFTER_WAIT));
  return latest(needs[need].below(share.own), earliest(roomAt, waitedUntil));
}

/** When the last PORT_LIMIT frames left. */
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

  /** From when on fewer than `count` of them are in the last second. */
  below(count: number): Instant {
    const nth = this.#times[this.#times.length - count];
    return nth === undefined ? LONG_AGO : after(nth, WINDOW_MS);
  }
}
