import { FAMILY_BITS } from '../../lib/ip.ts';
import { IFF_NOARP, RT_SCOPE_LINK } from '../netlink/netlink-constants.ts';
import type { KernelAddress, Link } from '../types.ts';

export const KUBE_PROXY_LINK = 'kube-ipvs0';
export const KUBE_ROUTER_LINK = 'kube-dummy-if';

/**
 * The dummy links of IPVS service proxies. IPVS accepts only packets to the host's addresses, so they put every Service IP there on
 * every node. Such an address is not one of the host's own, and does not mean that the host answers ARP for it.
 */
const PROXY_LINKS: ReadonlyMap<string, string> = new Map([
  [KUBE_PROXY_LINK, 'kube-proxy in mode ipvs'],
  [KUBE_ROUTER_LINK, "kube-router's service proxy"],
]);

export function isProxyLink({ name }: Pick<Link, 'name'>): boolean {
  return PROXY_LINKS.has(name);
}

/**
 * Whether a service proxy added the address. On an unknown dummy link, this is assumed only for a link-scope /32, which cannot be a
 * source address. A global address on a dummy link may be the host's own, such as its router ID.
 */
export function isProxyAddress({ prefixLength, scope }: KernelAddress, link: Link): boolean {
  const isDummy = link.mac !== undefined && (link.flags & IFF_NOARP) !== 0;
  return isProxyLink(link) || (isDummy && scope === RT_SCOPE_LINK && prefixLength === FAMILY_BITS.v4);
}

/** The name of this host's IPVS service proxy, if it has one. */
export function ipvsProxyOf(links: Iterable<Pick<Link, 'name'>>): string | undefined {
  const link = Iterator.from(links).find(isProxyLink);
  return link && PROXY_LINKS.get(link.name);
}
