import type { Mac } from '../../lib/mac.ts';
import type { Link } from '../types.ts';

/** The name of a helper link. Its routes make the host use its own IP as the source when it connects to a VIP that it holds. */
export const SOURCE_LINK = 'lbd-source';
/** The MAC by which lbd recognises its helper link for local routes to VIPs: locally administered, then "lbsrc" in ASCII. */
export const SOURCE_LINK_MAC = '02:6c:62:73:72:63' as Mac;
/** The link types to try for lbd's helper link. A bridge is preferred, because Cilium takes a dummy link's addresses for node IPs. */
export const SOURCE_LINK_TYPES = ['bridge', 'dummy'] as const;

export function isSourceLink({ mac, kind }: Pick<Link, 'mac' | 'kind'>): boolean {
  return mac === SOURCE_LINK_MAC && SOURCE_LINK_TYPES.some((type) => type === kind);
}
