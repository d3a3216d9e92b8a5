import { MAX_UNREADY } from '../../election/wire/message.ts';
import { fairOrder, namespaceOf } from '../../lib/fair-share.ts';
import type { Ip } from '../../lib/ip.ts';

/** The most VIPs that a host can always gossip as not ready in kube-proxy. The other half of that list carries other host state. */
export const MAX_UNREADY_VIPS = MAX_UNREADY / 2;

export type UnreadyVip = { readonly ip: Ip; readonly service: string };

/**
 * Caps the list of VIPs that this host declines because its kube-proxy is not ready. If the list overflows in gossip, the host
 * declines all `externalTrafficPolicy: Local` VIPs. That is right when kube-proxy is down, but one tenant must not cause it (safety
 * rule 14). So if kube-proxy works for another namespace, each namespace gets a fair share of the list, and the rest count as ready.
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
