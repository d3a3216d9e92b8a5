import { fairOrder, namespaceOf } from '../../lib/fair-share.ts';
import type { Ip } from '../../lib/ip.ts';
import { SETS } from '../../placement/facts/facts.ts';

/** How many VIPs a host can list in gossip as not ready in kube-proxy, even if its metadata is short of room. */
export const MAX_UNREADY_VIPS = SETS.unreadyVips.reserved;

export type UnreadyVip = { readonly ip: Ip; readonly service: string };

/**
 * Caps the list of VIPs for which this host's kube-proxy is not ready. A host whose list overflows in gossip declines all
 * `externalTrafficPolicy: Local` VIPs. One tenant must not be able to cause that (safety rule 14). So while kube-proxy works for
 * another namespace, each namespace gets a fair share of the list. The remaining VIPs count as ready.
 */
export function limitUnready<Vip extends UnreadyVip>(
  unready: readonly Vip[],
  readyServices: readonly string[],
): readonly Vip[] {
  if (unready.length <= MAX_UNREADY_VIPS) return unready;
  const groups = Map.groupBy(unready, ({ service }) => namespaceOf(service));
  const [namespace, largestGroup] = groups
    .entries()
    .reduce((one, other) => (other[1].length > one[1].length ? other : one));
  const isProxyUp = readyServices.some((service) => namespaceOf(service) !== namespace);
  if (unready.length - largestGroup.length > MAX_UNREADY_VIPS || !isProxyUp) return unready;
  return fairOrder(unready, ({ service }) => namespaceOf(service)).slice(0, MAX_UNREADY_VIPS);
}
