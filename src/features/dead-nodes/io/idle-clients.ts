/** Makes the idle clients of lost connections send a packet, which a live pod answers with a reset. */

import type { Ip } from '../../../lib/ip.ts';
import type { ClientConnection } from '../../common/syn-ack.ts';

/** A delay ends in the kernel, which has learned of it a little later than lbd. */
const MARGIN_MS = 500;

/** For how long this host still drops a VIP's packets that have no conntrack entry, instead of letting them be reset. */
export type ResetDelay = (vip: Ip) => number;
export type WakeClients = (vip: Ip, connections: readonly ClientConnection[]) => void;

/** A client does not repeat its packet. So it is woken after the end of a delay, which would drop that. */
export function wakingAfterDelay(
  resetDelayMs: ResetDelay,
  send: (connections: readonly ClientConnection[]) => unknown,
): WakeClients {
  return function wake(vip, connections) {
    const delayMs = resetDelayMs(vip);
    if (delayMs > 0) setTimeout(wake, delayMs + MARGIN_MS, vip, connections).unref();
    else send(connections);
  };
}
