import type { Mac } from '../../lib/mac.ts';
import { parseMac } from '../mac.ts';
import type { RouteFilter } from '../netlink/netlink-requests.ts';
import type { KernelRoute, Link } from '../types.ts';

/**
 * The link of virtual addresses, `kube-lb0`. lbd recognises it by its MAC, which is part of the request that creates the
 * link, so that the link is marked from its first moment. lbd needs no record of its own: `lbd cleanup` finds the link even
 * when the daemon and its configuration are gone. If another program changes the MAC, a running lbd still knows the link and
 * restores the MAC.
 *
 *   02:6c:62:64:PP:TT   locally administered, "lbd" in ASCII, PP the protocol and TT the table (its bytes, XORed) of the
 *                       routes that lbd makes over it; 00:00 when lbd makes none
 *
 * No frame ever carries this MAC, so all hosts can have the same. It contains the routes so that lbd finds those of a
 * former configuration: lbd makes a link that names other routes anew, and the old routes go with it.
 */

const MARK = '02:6c:62:64';

/** Kinds of link that it can be. Every kernel of a Kubernetes host has bridges; lbd makes one without ports. */
export type VirtualLinkType = 'dummy' | 'bridge';

/** The MAC of lbd's link. */
export function virtualMac(routes: RouteFilter | undefined): Mac {
  const { protocol, table } = routes ?? { protocol: 0, table: 0 };
  const folded = (table ^ (table >>> 8) ^ (table >>> 16) ^ (table >>> 24)) & 0xff;
  return parseMac(`${MARK}:${hex(protocol)}:${hex(folded)}`) as Mac;
}

function hex(byte: number): string {
  return byte.toString(16).padStart(2, '0');
}

/** What the operator can do when the kernel lacks that kind of link. */
export function loadModule(type: VirtualLinkType): string {
  return `run "modprobe ${type}" (and add "${type}" to /etc/modules-load.d/ for the next boot)`;
}

/** Why `type = "auto"` made a bridge and not a dummy. */
export const WHY_BRIDGE = `the kernel had no dummy device when lbd created it; to use one, ${loadModule('dummy')}, then stop and start lbd`;

/** Why lbd cannot use a link that has the configured name but that lbd did not make. */
export function strangerReason({ name, kind }: Pick<Link, 'name' | 'kind'>): string {
  const what = kind === undefined ? 'an interface' : `a ${kind}`;
  return `${name} is ${what} that lbd did not create: remove it, or set a different name in [virtual] interface`;
}

/** Whether lbd made this link. */
export function isVirtualLink(link: Link): boolean {
  return (link.kind === 'dummy' || link.kind === 'bridge') && link.mac?.startsWith(`${MARK}:`) === true;
}

/** The protocol of the routes that lbd made over its link; undefined when it made none. */
export function routeProtocolOf({ mac }: Pick<Link, 'mac'>): number | undefined {
  const protocol = Number.parseInt(mac?.split(':')[4] ?? '', 16);
  return protocol > 0 ? protocol : undefined;
}

/** Whether lbd made this route over its link, as far as protocol and table tell. */
export function hasMade(link: Link, { ifIndex, table, protocol }: KernelRoute): boolean {
  return ifIndex === link.index && isVirtualLink(link) && link.mac === virtualMac({ table, protocol });
}
