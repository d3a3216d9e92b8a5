/**
 * Ends the connections that entered the cluster on a host that shuts down. Only its conntrack knows their pods, so they cannot outlive
 * it. Transfers get some time to finish. The other connections are reset, because an idle client would otherwise wait on a dead one.
 */

import type { Ip } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { after, type Instant } from '../../../lib/time.ts';
import type { ClientConnection } from '../../common/syn-ack.ts';

/** systemd's default timeout for a stop is 90 s, and kubelet's usual grace period for a node's shutdown 30 s. */
export const MAX_FINISH_MS = 15_000;
const POLL_MS = 500;
/** A probe or its answer may be lost. Linux answers one probe of a connection in 500 ms (tcp_invalid_ratelimit). */
const RESET_ROUNDS = 2;
const ROUND_MS = 550;

export type EndingOptions = {
  /** How many connections still reach this host through others; undefined if none can, or if that is unknown. */
  readonly countReachable: () => Promise<number | undefined>;
  /** All connections that entered here, also to VIPs that no other host could take. */
  readonly list: () => Promise<readonly ClientConnection[]>;
  /** Makes the kernel answer the packets of those connections with resets. */
  readonly reject: (vips: readonly Ip[]) => Promise<void>;
  /** Makes idle clients send a packet. */
  readonly wakeClients: (connections: readonly ClientConnection[]) => Promise<void>;
  readonly sleep: (ms: number) => Promise<void>;
  readonly now: () => Instant;
  readonly logger: Logger;
};

export async function endConnections(options: EndingOptions): Promise<void> {
  await awaitTransfers(options);
  const { list, reject, wakeClients, sleep, logger } = options;
  let connections = await list();
  if (connections.length === 0) return;
  logger.info({ count: connections.length }, 'connections.resetting');
  await reject([...new Set(connections.map(({ vip }) => vip))]);
  for (let round = 0; round < RESET_ROUNDS && connections.length > 0; round++) {
    await wakeClients(connections);
    await sleep(ROUND_MS);
    connections = await list();
  }
}

async function awaitTransfers({ countReachable, sleep, now, logger }: EndingOptions): Promise<void> {
  const deadline = after(now(), MAX_FINISH_MS);
  let count = await countReachable();
  if (count) logger.info({ count, limitMs: MAX_FINISH_MS }, 'connections.finishing');
  while (count && now() < deadline) {
    await sleep(Math.min(POLL_MS, deadline - now()));
    count = await countReachable();
  }
}
