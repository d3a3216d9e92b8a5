import { fail, ok, type Result } from '../../../lib/result.ts';
import { errnoName } from '../../netlink/netlink-constants.ts';
import { encodeRouteQuery, type RouteQuery } from '../../netlink/netlink-rule-requests.ts';
import type { KernelRoute } from '../../types.ts';
import type { RequestSocket } from './request-socket.ts';

/** The route that the kernel would choose for a packet, or the reason why it has none. Sends no packet. */
export async function lookUpRoute(
  socket: RequestSocket,
  query: RouteQuery,
): Promise<Result<KernelRoute, string>> {
  const sequence = socket.takeSequences(1);
  const exchange = await socket.exchange(encodeRouteQuery(sequence, query), sequence, sequence);
  if (exchange.kind !== 'answered') return fail(`${exchange.errno}: ${exchange.text}`);
  const [response] = exchange.messages;
  const route = response?.kind === 'route' ? response.routes[0] : undefined;
  if (route !== undefined) return ok(route);
  return fail(response?.kind === 'ack' ? errnoName(response.status.errno) : 'EPROTO');
}
