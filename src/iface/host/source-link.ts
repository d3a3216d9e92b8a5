import type { Mac } from '../../lib/mac.ts';
import type { Link } from '../types.ts';

/** The link that carries the routes which set the source IP for the host's connections to its own VIPs (`programming/source-routes.ts`). */
export const SOURCE_LINK = 'lbd-source';
/** The MAC by which lbd recognises the `lbd-source` link: locally administered, then "lbsrc" in ASCII. */
export const SOURCE_LINK_MAC = '02:6c:62:73:72:63' as Mac;
/** The link types to try for `lbd-source`. A bridge comes first, because Cilium treats every dummy link's addresses as the node's. */
export const SOURCE_LINK_TYPES = ['bridge', 'dummy'] as const;

export function isSourceLink({ mac, kind }: Pick<Link, 'mac' | 'kind'>): boolean {
  return mac === SOURCE_LINK_MAC && SOURCE_LINK_TYPES.some((type) => type === kind);
}
