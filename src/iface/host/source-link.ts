import type { Mac } from '../../lib/mac.ts';
import type { Link } from '../types.ts';

/** The link that carries the routes which set the source IP for the host's connections to its own VIPs (`programming/source-routes.ts`). */
export const SOURCE_LINK = 'lbd-source';
/** The MAC by which lbd recognises the `lbd-source` link: locally administered, then "lbsrc" in ASCII. */
export const SOURCE_LINK_MAC = '02:6c:62:73:72:63' as Mac;
/** A bridge is preferred, because Cilium treats the addresses of every dummy link as the node's own. */
export const SOURCE_LINK_TYPES = ['bridge', 'dummy'] as const;

export function isSourceLink({ mac, kind }: Pick<Link, 'mac' | 'kind'>): boolean {
  return mac === SOURCE_LINK_MAC && SOURCE_LINK_TYPES.some((type) => type === kind);
}
