import { LINK_LOCAL } from '../../../iface/host/host-subnets.ts';
import { familyOf, type Ip, type Prefix, prefixContains } from '../../../lib/ip.ts';

/**
 * The addresses whose answer on a subnet proves that this host is not cut off there: those of `gossip.reference` in that
 * subnet, or without that key its gateways. An IPv6 gateway counts in each IPv6 subnet, because its address is link-local.
 */
export function referencesOf(
  subnet: Prefix,
  configured: readonly Ip[] | undefined,
  gateways: readonly Ip[],
): readonly Ip[] {
  const isNear = (ip: Ip): boolean => familyOf(subnet.network) === 'v6' && prefixContains(LINK_LOCAL, ip);
  return (configured ?? gateways).filter((ip) => prefixContains(subnet, ip) || isNear(ip));
}
