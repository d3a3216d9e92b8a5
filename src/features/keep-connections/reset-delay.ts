/** When connections wait for their unreachable host instead of being reset (`[local] delay_resets`, safety rule 15). */

import type { Config } from '../../config/types.ts';
import type { Peer } from '../../election/peers.ts';

/** Long enough for a link renegotiation or a VM's migration. */
export const RESET_DELAY_MS = 5_000;
/** The kernel rounds a timeout down to jiffies, and an element with a timeout of 0 never expires. */
const MIN_TIMEOUT_MS = 100;

export function delaysResets({ local, deadNodes }: Config): boolean {
  return local.delayResets && !deadNodes.resetEarly;
}

/** Whether an unreachable member has rebooted, or has shut down: it disappeared after its lbd had exited. */
export function hasLostConnections({ meta, liveness }: Peer): boolean {
  return liveness === 'ended' || (liveness === 'runs' && meta.isBooting === true);
}

/** The timeout of the nftables element that delays resets, so that the delay ends without lbd. */
export function elementTimeoutMs(remainingMs: number): number {
  return Math.max(MIN_TIMEOUT_MS, Math.ceil(remainingMs));
}
