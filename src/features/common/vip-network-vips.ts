import type { HostView } from '../../iface/host/nic-selection.ts';
import { vipNetworkOf } from '../../iface/host/vip-networks.ts';
import type { Ip } from '../../lib/ip.ts';

/** The cause that messages name when a feature needs an address of each host in the VIP's subnet. */
export const VIP_NETWORK_TEXT =
  'the VIP is on a network where hosts need no address (layer2 or subnets in its pool)';

/** Whether the VIP's owner may have no address in its subnet. All hosts agree on that, even one without the network's NIC. */
export function isOnVipNetwork(ip: Ip, host: HostView): boolean {
  return vipNetworkOf(ip, host) !== undefined;
}
