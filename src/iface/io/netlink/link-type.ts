/** rtnetlink reports a Wi-Fi NIC as Ethernet, so lbd reads the device type from sysfs. */

import { readOrEmpty } from '../../../sys/files/read-or-empty.ts';
import type { NetlinkMessage } from '../../netlink/netlink-codec.ts';

/**
 * Sets `isWireless` in a message about a physical NIC. cfg80211 gives its NICs the type `wlan` before the kernel announces them. It stays
 * unset if sysfs shows no such NIC, as after another rename, or if sysfs belongs to another network namespace.
 */
export function withLinkType(message: NetlinkMessage, read = readOrEmpty): NetlinkMessage {
  if (message.kind !== 'link' || message.link.kind !== undefined) return message;
  const { link } = message;
  const properties = read(`/sys/class/net/${link.name}/uevent`).split('\n');
  if (!properties.includes(`IFINDEX=${link.index}`)) return message;
  return { ...message, link: { ...link, isWireless: properties.includes('DEVTYPE=wlan') } };
}
