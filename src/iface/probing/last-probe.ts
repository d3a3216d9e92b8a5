/**
 * What a stall of this process does to a series of ARP or NDP probes. The probes sent so far still count, or a host that is short of
 * CPU would never finish a series. But the whole machine may have been paused, and missed another host that took the address. So lbd
 * repeats the last probe, and only a wait that no stall interrupts can end the series (safety rule 3).
 */

import type { Ip } from '../../lib/ip.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { IfIndex } from '../types.ts';

/** If lbd's timer fires this much too late, the process has stalled. With gossip, the election also reports shorter stalls. */
export const STALL_THRESHOLD_MS = 200;
const MIN_REPEAT_WAIT_MS = 2;
/** Leaves a repeated probe to the timer. During other events, the clock of `Layer2Vips` may lag, which would shorten the wait. */
const REPEAT_DELAY_MS = 0.001;

/** Selects addresses, each on its NIC. */
export type AddressFilter = (ifIndex: IfIndex, ip: Ip) => boolean;

export function repeatAt(now: Instant): Instant {
  return after(now, REPEAT_DELAY_MS);
}

/** The wait after the last probe. From its second repeat on, the wait is halved each time, until it fits between two stalls. */
export function lastWaitMs(waitMs: number, repeatCount: number): number {
  return repeatCount <= 1 ? waitMs : Math.max(MIN_REPEAT_WAIT_MS, waitMs / 2 ** (repeatCount - 1));
}
