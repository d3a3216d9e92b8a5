import { familyOf, type Ip, ipFromBytes, LINK_LOCAL, prefixContains, V4_LINK_LOCAL } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { macToBytes } from '../mac.ts';
import type { Nic } from './nic.ts';
import type { HostView } from './nic-selection.ts';
import { sourceAddressFor } from './own-address.ts';
import { vipNetworksOn } from './vip-networks.ts';

const V4_UNSPECIFIED = '0.0.0.0' as Ip;

/** Whether `target` is an address for which another host's lbd answers, and not its kernel (`witnessIpOf()`). */
export function isAnsweredByLbd(host: HostView, nic: Nic, target: Ip): boolean {
  return prefixContains(V4_LINK_LOCAL, target) && vipNetworksOn(nic, host).length > 0;
}

/**
 * The sender address of an ARP or NDP request for `target`; undefined if this host cannot ask on this NIC. On a VIP network it has no
 * address in the target's subnet, so it uses another one of the NIC, or else 0.0.0.0. IPv6 needs a link-local address, because a
 * solicitation from `::` would make a router that is starting give up its address (RFC 4862 5.4.3).
 */
export function requestSourceFor(host: HostView, nic: Nic, target: Ip): Ip | undefined {
  const own = sourceAddressFor(host, nic, target);
  if (own !== undefined || vipNetworksOn(nic, host).length === 0) return own;
  if (familyOf(target) === 'v6')
    return sourceAddressFor(host, nic, LINK_LOCAL.network) ?? linkLocalOf(nic.mac);
  // A router may ignore a sender outside its subnet. The kernel's own requests for it come from 0.0.0.0, too.
  if (vipNetworksOn(nic, host).some(({ gateway }) => gateway === target)) return V4_UNSPECIFIED;
  const subnet = nic.subnets.find(({ network }) => familyOf(network) === 'v4');
  return (subnet && sourceAddressFor(host, nic, subnet.network)) ?? V4_UNSPECIFIED;
}

/** The link-local address that the kernel would derive from the MAC (RFC 4291, appendix A). */
function linkLocalOf(mac: Mac): Ip | undefined {
  const [first = 0, ...rest] = macToBytes(mac);
  const id = [first ^ 0x02, ...rest.slice(0, 2), 0xff, 0xfe, ...rest.slice(2)];
  return ipFromBytes(Uint8Array.of(0xfe, 0x80, 0, 0, 0, 0, 0, 0, ...id));
}
