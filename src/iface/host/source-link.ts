import type { Mac } from '../../lib/mac.ts';
import type { Link } from '../types.ts';

/** The link for the routes of `programming/source-routes.ts`. */
export const SOURCE_LINK = 'lbd-source';
/** Locally administered, "lbsrc" in ASCII. lbd recognises the link by it. */
export const SOURCE_LINK_MAC = '02:6c:62:73:72:63' as Mac;
/** A bridge first: Cilium takes the addresses of every dummy for the node's own. */
export const SOURCE_LINK_TYPES = ['bridge', 'dummy'] as const;

export function isSourceLink({ mac, kind }: Pick<Link, 'mac' | 'kind'>): boolean {
  return mac === SOURCE_LINK_MAC && SOURCE_LINK_TYPES.some((type) => type === kind);
}
