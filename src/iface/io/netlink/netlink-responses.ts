/** Interprets the kernel's netlink responses, and describes requests for the operator. */

import { formatPrefix } from '../../../lib/ip.ts';
import { fail, ok, type Result } from '../../../lib/result.ts';
import type { KernelDump } from '../../host/observed.ts';
import type { NetlinkMessage } from '../../netlink/netlink-codec.ts';
import { errnoName } from '../../netlink/netlink-constants.ts';
import { isAddressRequest, isRouteRequest } from '../../netlink/netlink-requests.ts';
import type { IfIndex, KernelRequest, KernelRoute, Link } from '../../types.ts';
import type { Exchange } from './request-socket.ts';

/** Returns the messages of a netlink dump, or its error. */
export function readDump(dumpName: string, exchange: Exchange): Result<readonly NetlinkMessage[], string> {
  if (exchange.kind !== 'answered') return fail(`dump of ${dumpName}: ${exchange.errno}: ${exchange.text}`);
  const end = exchange.messages.at(-1);
  if (end === undefined || !('status' in end) || end.status.errno === 0) return ok(exchange.messages);
  const errno = errnoName(end.status.errno);
  // Not an error: the kernel lacks the address family, or the table has never had a route.
  if (errno === 'ENOENT' || errno === 'EOPNOTSUPP' || errno === 'EAFNOSUPPORT') return ok([]);
  return fail(`dump of ${dumpName}: ${errno}${end.status.text === undefined ? '' : `: ${end.status.text}`}`);
}

/** Groups the messages of a dump into links and addresses, and adds `routes`. */
export function groupDump(messages: readonly NetlinkMessage[], routes: readonly KernelRoute[]): KernelDump {
  return {
    links: messages.flatMap((message) => (message.kind === 'link' ? [message.link] : [])),
    addresses: messages.flatMap((message) => (message.kind === 'address' ? [message.address] : [])),
    routes,
  };
}

/** Describes a request for error messages, such as `add 192.0.2.10/32 on eth0`. */
export function describeRequest(request: KernelRequest, links: ReadonlyMap<IfIndex, Link>): string {
  if (request.kind === 'create-link') return `create ${request.name} of type ${request.type}`;
  const link = links.get(request.ifIndex)?.name ?? `interface ${request.ifIndex}`;
  const verb = request.kind.split('-')[0];
  if (isAddressRequest(request)) return `${verb} ${request.ip}/${request.prefixLength} on ${link}`;
  if (!isRouteRequest(request)) return `${verb} ${link}`;
  return `${verb} the route ${formatPrefix(request.destination)} over ${link} in table ${request.table}`;
}
