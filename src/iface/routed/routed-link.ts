import type { Mac } from '../../lib/mac.ts';
import { parseMac } from '../mac.ts';
import type { RouteFilter } from '../netlink/netlink-requests.ts';
import type { KernelRoute, Link } from '../types.ts';

/**
 * The MAC prefix that identifies `kube-lb0`, the dummy link for routed VIPs. The MAC is set when the link is created, so `lbd
 * cleanup` finds the link without any saved state or configuration. If another program changes the MAC, a running lbd restores it.
 *
 *   02:6c:62:64:PP:TT   locally administered, "lbd" in ASCII, then the protocol (PP) and the table (TT, its bytes XORed) of
 *                       the routes that lbd creates on the link; 00:00 if lbd creates none
 *
 * No frame carries this MAC, so all hosts can share it. If the route settings change, lbd recreates the link, which removes the old routes.
 */
const MAC_PREFIX = '02:6c:62:64';

/** The link types that can hold routed VIPs. The bridge has no ports. `link-type.ts` chooses between them. */
export type RoutedLinkType = 'dummy' | 'bridge';

/** The MAC that identifies lbd's dummy link. It encodes the table and protocol of the routes that lbd creates on it. */
export function routedLinkMac(routes: RouteFilter | undefined): Mac {
  const { protocol, table } = routes ?? { protocol: 0, table: 0 };
  const folded = (table ^ (table >>> 8) ^ (table >>> 16) ^ (table >>> 24)) & 0xff;
  return parseMac(`${MAC_PREFIX}:${hex(protocol)}:${hex(folded)}`) as Mac;
}

function hex(byte: number): string {
  return byte.toString(16).padStart(2, '0');
}

/** Advice for the operator when the kernel does not support the link type. */
export function loadModuleAdvice(type: RoutedLinkType): string {
  return `run "modprobe ${type}" (and add "${type}" to /etc/modules-load.d/ for the next boot)`;
}

/** The link that occupies `name`. The kernel also refuses to create a link whose name is an alternative name of another. */
export function linkWithName(links: Iterable<Link>, name: string): Link | undefined {
  return Iterator.from(links).find(
    (link) => link.name === name || (link.altNames?.includes(name) && !isRoutedLink(link)),
  );
}

/** The error message for a link that has the configured name but was not created by lbd. */
export function foreignLinkReason({ name, kind }: Pick<Link, 'name' | 'kind'>, wantedName = name): string {
  if (wantedName !== name)
    return `${wantedName} is an alternative name of ${name}: set a different name in [virtual] interface`;
  const what = kind === undefined ? 'an interface' : `a ${kind}`;
  return `${name} is ${what} that lbd did not create: remove it, or set a different name in [virtual] interface`;
}

/** Whether this is the dummy link (or bridge) that lbd created for routed VIPs. */
export function isRoutedLink(link: Link): boolean {
  return (link.kind === 'dummy' || link.kind === 'bridge') && link.mac?.startsWith(`${MAC_PREFIX}:`) === true;
}

/** The protocol of the routes that lbd created on its dummy link; undefined if it created none. */
export function routeProtocolOf({ mac }: Pick<Link, 'mac'>): number | undefined {
  const protocol = Number.parseInt(mac?.split(':')[4] ?? '', 16);
  return protocol > 0 ? protocol : undefined;
}

/** Whether lbd created this route on its dummy link: its protocol and table match those encoded in the link's MAC. */
export function isOwnRouteOn(link: Link, { ifIndex, table, protocol }: KernelRoute): boolean {
  return ifIndex === link.index && isRoutedLink(link) && link.mac === routedLinkMac({ table, protocol });
}
