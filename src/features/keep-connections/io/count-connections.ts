import type { FlowCounts } from '../../../daemon/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import { MAX_WATCHED, type ResetConnections } from '../reset-connections.ts';
import { servedFlows } from './served-flows.ts';

/**
 * Counts the established TCP connections and UDP flows to `vips` that this host serves. Undefined if conntrack cannot be read. With
 * `resets`, repeated counts leave out connections that another host has reset.
 */
export async function countConnections(
  vips: ReadonlySet<Ip>,
  resets?: ResetConnections,
): Promise<FlowCounts | undefined> {
  const flows = await servedFlows(vips, { maxConnections: MAX_WATCHED });
  if (flows === undefined) return undefined;
  const resetCount = (await resets?.count(flows.connections, bootTimeMs())) ?? 0;
  return { connections: flows.connectionCount - resetCount, udpFlows: flows.udpFlowCount };
}
