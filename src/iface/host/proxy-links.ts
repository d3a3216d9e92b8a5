import { FAMILY_BITS } from '../../lib/ip.ts';
import { IFF_NOARP, RT_SCOPE_LINK } from '../netlink/netlink-constants.ts';
import type { KernelAddress, Link } from '../types.ts';

export const KUBE_ROUTER_LINK = 'kube-dummy-if';

/**
 * IPVS accepts only packets to local addresses, so these service proxies put every Service IP on a dummy link of every node. An address
 * there is not one of the host's own, and does not show that the host answers for it on the network.
 */
const PROXY_LINKS: ReadonlyMap<string, string> = new Map([
  ['kube-ipvs0', 'kube-proxy in mode ipvs'],
  [KUBE_ROUTER_LINK, "kube-router's service proxy"],
]);

export function isProxyLink({ name }: Pick<Link, 'name'>): boolean {
  return PROXY_LINKS.has(name);
}

/**
 * Whether a service proxy added the address. On a dummy link of another name, only a /32 with link scope shows that: the host cannot use
 * it as a source. A global address there may be the host's identity, such as its router ID.
 */
export function isProxyAddress({ prefixLength, scope }: KernelAddress, link: Link): boolean {
  const isDummy = link.mac !== undefined && (link.flags & IFF_NOARP) !== 0;
  return isProxyLink(link) || (isDummy && scope === RT_SCOPE_LINK && prefixLength === FAMILY_BITS.v4);
}

/** Names the IPVS service proxy of this host, if it has one. */
export function ipvsProxyOf(links: Iterable<Pick<Link, 'name'>>): string | undefined {
  const link = Iterator.from(links).find(isProxyLink);
  return link && PROXY_LINKS.get(link.name);
}
