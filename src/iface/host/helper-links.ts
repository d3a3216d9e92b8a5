/** Links that stay down and carry only lbd's local IPv4 routes, which the kernel deletes when the link's only address expires. */

import type { Mac } from '../../lib/mac.ts';
import type { Link } from '../types.ts';

/** lbd recognises a helper link by its MAC: locally administered, then five letters in ASCII. */
export type HelperLink = { readonly name: string; readonly mac: Mac };

/** Its routes make the host use its own IP as the source when it connects to its VIP with source ranges. "lbsrc". */
export const SOURCE_LINK: HelperLink = { name: 'lbd-source', mac: '02:6c:62:73:72:63' as Mac };
/** Its routes keep VIPs local for IPVS after they have left this host. "lbipv". */
export const IPVS_LINK: HelperLink = { name: 'lbd-ipvs', mac: '02:6c:62:69:70:76' as Mac };

/** The link types to try. A bridge is preferred, because Cilium takes a dummy link's addresses for node IPs. */
export const HELPER_LINK_TYPES = ['bridge', 'dummy'] as const;

export function isHelperLink({ mac, kind }: Pick<Link, 'mac' | 'kind'>): boolean {
  return (
    (mac === SOURCE_LINK.mac || mac === IPVS_LINK.mac) && HELPER_LINK_TYPES.some((type) => type === kind)
  );
}

export function findHelperLink(links: Iterable<Link>, { mac }: HelperLink): Link | undefined {
  return Iterator.from(links).find((link) => link.mac === mac && isHelperLink(link));
}
