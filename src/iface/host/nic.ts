import { familyOf, type Prefix } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { IFA_F_NOPREFIXROUTE } from '../netlink/netlink-constants.ts';
import type { IfIndex, KernelAddress, Link } from '../types.ts';
import type { MatchableNic } from './nic-rules.ts';

/** A NIC that may carry layer 2 VIPs, with the subnets of the host's own addresses on it. */
export type Nic = {
  readonly ifIndex: IfIndex;
  readonly name: string;
  /** The NIC's name before it was renamed. Configuration for that name still applies. */
  readonly formerName?: string;
  readonly altNames?: readonly string[];
  readonly mac: Mac;
  /** Set for a Wi-Fi NIC. */
  readonly isWireless?: true;
  /** True if the NIC is administratively up and has a carrier. */
  readonly up: boolean;
  /** Set if the NIC is administratively down. */
  readonly isDisabled?: true;
  /** Set if the NIC has no carrier, but keeps the VIPs that it has, because no other host could take them. The host itself may use them. */
  readonly keepsVips?: true;
  readonly subnets: readonly Prefix[];
  /** The IPv4 subnets in which another address was added before the host's own. The host's address is then secondary, and has no route. */
  readonly displacedSubnets?: readonly Prefix[];
  /** Set if an address of the host is `isDhclientLease()`. */
  readonly hasDhclientLease?: true;
};

/** The kernel's name for a Wi-Fi NIC, or one of udev's (systemd.net-naming-scheme(7)). */
const WIRELESS_NAME = /^wl(?:an\d+|[Pdopsu]\d\w*|x[\da-f]{12})$/;
/** Links that an operator names freely, perhaps after the Wi-Fi network that they connect by wire. */
const WIRED_KINDS: ReadonlySet<string | undefined> = new Set([
  'bond',
  'bridge',
  'macvlan',
  'openvswitch',
  'vlan',
]);

/** Whether the link is a Wi-Fi NIC. The name decides only if the kernel has not told. */
export function isWirelessLink({ name, altNames = [], kind, isWireless }: Link): boolean {
  if (isWireless !== undefined) return isWireless;
  return !WIRED_KINDS.has(kind) && [name, ...altNames].some((each) => WIRELESS_NAME.test(each));
}

/** Whether dhclient-script may have added the address. Other DHCP clients give theirs a metric (networkd) or no route (NetworkManager, dhcpcd). */
export function isDhclientLease({ ip, validSeconds, flags, hasMetric }: KernelAddress): boolean {
  const isPlain = !hasMetric && (flags & IFA_F_NOPREFIXROUTE) === 0;
  return familyOf(ip) === 'v4' && Number.isFinite(validSeconds) && isPlain;
}

export function canHoldVips({ up, keepsVips }: Nic): boolean {
  return up || keepsVips === true;
}

export function toMatchable({ name, formerName, altNames = [], subnets }: Nic): MatchableNic {
  return { names: formerName === undefined ? [name] : [name, formerName], altNames, subnets };
}
