import { MAX_UNREADY } from '../../election/wire/message.ts';
import { fairOrder, namespaceOf } from '../../lib/fair-share.ts';
import type { Ip } from '../../lib/ip.ts';

/** This many VIPs always fit into the `unready` list in gossip. The other half is for tags and `[[address]]`. */
export const MAX_UNREADY_VIPS = MAX_UNREADY / 2;

export type UnreadyVip = { readonly ip: Ip; readonly service: string };

/**
 * Caps the list of VIPs that this host declines because its kube-proxy is not ready. If the list overflows in gossip, the host
 * declines all `Local` VIPs. That is right when kube-proxy is down, but one namespace must not cause it (safety rule 14). So while
 * kube-proxy is ready for another namespace, namespaces get fair shares and the other VIPs count as ready.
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
