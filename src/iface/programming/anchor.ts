/**
 * Keeps the host's own IPv4 address ahead of the VIPs in the kernel's list, because kubelet, k3s, flannel and Calico use a NIC's
 * first global unicast address as the node IP. The kernel lists secondary addresses last, and never uses one as a source
 * (__inet_insert_ifa and inet_select_addr in net/ipv4/devinet.c). An address is secondary if the NIC has another with the same scope,
 * prefix length and peer. So each NIC with VIPs gets an anchor: a link-local address, which those programs skip.
 *
 *   169.254.255.108/32 scope host eth0:lbd                           the anchor
 *   10.77.0.12/24 scope global eth0                                  the host's own address
 *   10.77.0.200 peer 169.254.255.108/32 scope host secondary eth0    a VIP
 *
 * `source-routes.ts` replaces the anchor as the source where source ranges would reject it. Some NICs have no anchor
 * (`avoidsAnchor()`). ADR 11 discusses the alternatives.
 *
 * With `arp_ignore=1`, the kernel answers ARP only for an address that also lies in the prefix of one of the NIC's addresses, and a
 * peer replaces that prefix (confirm_addr_indev). On a VIP network the host has no such address, so each VIP gets a cover:
 *
 *   169.254.255.108 peer 203.0.113.2/32 scope host eth1:lbd          the cover
 *   203.0.113.2 peer 169.254.255.108/32 scope host secondary eth1    the VIP
 *
 * One cover for the whole subnet would add a broadcast route, and make the kernel refuse an address that DHCP assigns there.
 */

import { FAMILY_BITS, familyOf, type Ip, prefixOf } from '../../lib/ip.ts';
import type { Nic } from '../host/nic.ts';
import { EMPTY_HOST, type HostView, selectNic } from '../host/nic-selection.ts';
import { type AddressKey, addressKey } from '../host/observed.ts';
import type { VipRequest } from '../layer2/layer2-types.ts';
import {
  IFA_F_NOPREFIXROUTE,
  IFA_F_SECONDARY,
  IFNAMSIZ,
  RT_SCOPE_HOST,
  RT_SCOPE_UNIVERSE,
} from '../netlink/netlink-constants.ts';
import { type AddressRequest, type IfIndex, type KernelAddress, LBD_PROTOCOL } from '../types.ts';

/** A link-local helper address that is primary on the NIC, so that /32 VIPs are secondary. No host self-assigns it (RFC 3927 2.1). */
export const ANCHOR_IP = '169.254.255.108' as Ip;

/**
 * With Cilium, a VIP outside the host's subnets is secondary to its cover, which has this address and global scope. So the kernel lists
 * it after the host's own address, and Cilium sorts it after all private ones. No machine has it, as it is a broadcast address.
 */
const CILIUM_COVER_IP = '192.168.255.255' as Ip;
/** The prefix length of such a VIP and its cover: the only one below 32 for which the kernel adds no broadcast route. */
export const CILIUM_COVER_LENGTH = 31;

/** The helper address lives this many times as long as the VIPs. If it expired first, the kernel would make a VIP the primary address. */
const ANCHOR_LIFETIME_FACTOR = 2;

type AnchorRequest = Extract<AddressRequest, { scope: number }>;
type AddressWithPrefix = Pick<KernelAddress, 'ip' | 'prefixLength'>;
type AddressId = Pick<KernelAddress, 'ifIndex' | 'ip' | 'prefixLength' | 'peer'>;

/**
 * Whether IPv4 VIPs in the NIC's subnets are secondary to the host's own address instead. Cilium would use the anchor for SNAT. The
 * Raspberry Pi's Wi-Fi driver puts an address's peer into its firmware's ARP filter, which then drops the requests for the VIP
 * (brcmf_inetaddr_changed in brcmfmac/core.c).
 */
export function avoidsAnchor({ isWireless }: Nic, { isCiliumNode }: HostView): boolean {
  return isCiliumNode === true || isWireless === true;
}

/** The peer address to give a layer 2 VIP: `ANCHOR_IP` for an IPv4 /32, which makes the VIP secondary to it. Other VIPs need none. */
export function peerOf({ ip, prefixLength }: AddressWithPrefix): Ip | undefined {
  return isV4HostPrefix({ ip, prefixLength }) ? ANCHOR_IP : undefined;
}

/** Whether an address has the peer that lbd gives to a layer 2 VIP. The helper address has none. */
export function hasExpectedPeer(address: KernelAddress): boolean {
  return address.peer === peerOf(address);
}

/** Whether this is an anchor or a cover. */
export function isAnchor({ ip }: Pick<KernelAddress, 'ip'>): boolean {
  return ip === ANCHOR_IP || ip === CILIUM_COVER_IP;
}

/** Whether a /32 VIP became a primary address because another program removed the helper address. lbd must then re-add the VIP. */
export function hasLostAnchor(address: KernelAddress): boolean {
  return isV4HostPrefix(address) && (address.flags & IFA_F_SECONDARY) === 0;
}

/** The requests that add or renew the anchors and covers that these VIPs need. Send them before the VIPs' requests. */
export function anchorsFor(
  operations: readonly VipRequest[],
  host: HostView = EMPTY_HOST,
): readonly AddressRequest[] {
  const anchorLifetimesMs = new Map<IfIndex, number>();
  const covers = new Map<AddressKey, AddressRequest>();
  for (const operation of operations) {
    if (operation.op === 'remove') continue;
    const { ifIndex } = operation;
    const lifetimeMs = operation.lifetimeMs === 0 ? Number.POSITIVE_INFINITY : operation.lifetimeMs;
    if (isV4HostPrefix(operation))
      anchorLifetimesMs.set(ifIndex, Math.max(lifetimeMs, anchorLifetimesMs.get(ifIndex) ?? 0));
    const cover = isOnVipNetwork(operation.ip, host) ? coverOf(operation) : undefined;
    if (cover === undefined) continue;
    covers.set(addressKey(cover), {
      ...labelledRequest(ifIndex, lifetimeMs, host),
      ...cover,
      // Deprecated like every global address of lbd, so that Avahi does not publish it.
      ...(cover.ip === CILIUM_COVER_IP && { scope: RT_SCOPE_UNIVERSE, preferredSeconds: 0 }),
    });
  }
  const anchors = [...anchorLifetimesMs].map(([ifIndex, lifetimeMs]) =>
    labelledRequest(ifIndex, lifetimeMs, host),
  );
  return [...anchors, ...covers.values()];
}

function labelledRequest(ifIndex: IfIndex, vipLifetimeMs: number, { nics }: HostView): AnchorRequest {
  const request = anchorRequest(ifIndex, Math.ceil((ANCHOR_LIFETIME_FACTOR * vipLifetimeMs) / 1000));
  const nic = nics.find((each) => each.ifIndex === ifIndex);
  // dhclient-script must flush the anchor with an old lease. See `loneAnchors()`, which can come too late for it.
  const label = nic === undefined || nic.hasDhclientLease ? undefined : anchorLabel(nic.name);
  return label === undefined ? request : { ...request, label };
}

/**
 * The label of a NIC's anchor and covers, such as `eth0:lbd`. SIOCGIFADDR, getifaddrs() and Ansible then attribute them to an alias
 * instead of the NIC. Programs look the NIC up by the text before the colon, so only the suffix may be shortened. The result is
 * undefined if not even the colon fits, or if the name is not ASCII, because lbd may then not know its exact bytes.
 */
function anchorLabel(nicName: string): string | undefined {
  const label = `${nicName}:lbd`.slice(0, IFNAMSIZ - 1);
  return /^[!-~]+:/.test(label) ? label : undefined;
}

function isOnVipNetwork(ip: Ip, host: HostView): boolean {
  if (host.vipNetworks === undefined) return false;
  const selection = selectNic(ip, host);
  return selection.kind === 'nic' && selection.network !== undefined;
}

/** The cover that a VIP has if it is on a VIP network. With Cilium, two adjacent VIPs share one. */
function coverOf({ ifIndex, ip, prefixLength }: AddressId): (AddressId & { readonly peer: Ip }) | undefined {
  if (familyOf(ip) !== 'v4' || prefixLength < CILIUM_COVER_LENGTH) return undefined;
  const coverIp = prefixLength === CILIUM_COVER_LENGTH ? CILIUM_COVER_IP : ANCHOR_IP;
  return { ifIndex, ip: coverIp, prefixLength, peer: prefixOf(ip, prefixLength).network };
}

/** The requests that remove the anchors and covers that lose their last VIP. `addresses` has all in the kernel, and is read once. */
export function unusedAnchorRemovals(
  operations: readonly VipRequest[],
  addresses: Iterable<KernelAddress>,
): readonly AddressRequest[] {
  const removed = operations.filter(({ op, ip }) => op === 'remove' && familyOf(ip) === 'v4');
  if (removed.length === 0) return [];
  const keyOf = ({ ifIndex, ip, prefixLength }: AddressId) => `${ifIndex} ${ip}/${prefixLength}`;
  const removedKeys = new Set(removed.map(keyOf));
  const unusedNics = new Set(removed.filter(isV4HostPrefix).map(({ ifIndex }) => ifIndex));
  const unusedCovers = new Set(removed.flatMap((vip) => coverOf(vip) ?? []).map(addressKey));
  const covers: KernelAddress[] = [];
  for (const address of addresses) {
    const { ifIndex, peer, prefixLength } = address;
    if (isAnchor(address)) covers.push(address);
    else if (peer === ANCHOR_IP) {
      if (unusedNics.has(ifIndex) && !removedKeys.has(keyOf(address))) unusedNics.delete(ifIndex);
    } else if (prefixLength === CILIUM_COVER_LENGTH && !removedKeys.has(keyOf(address))) {
      const cover = coverOf(address);
      if (cover !== undefined) unusedCovers.delete(addressKey(cover));
    }
  }
  const anchors = [...unusedNics].map((ifIndex) => ({
    ifIndex,
    ip: ANCHOR_IP,
    prefixLength: FAMILY_BITS.v4,
  }));
  return [...covers.filter((cover) => unusedCovers.has(addressKey(cover))), ...anchors].map(toRemoval);
}

/**
 * The anchors and covers of a NIC that has no other IPv4 address left. When a lease ends, dhclient-script flushes the addresses without
 * a label, and relies on the kernel to drop the NIC's routes with its last address. The old default route would block that of the next lease.
 */
export function loneAnchors(ifIndex: IfIndex, addresses: Iterable<KernelAddress>): readonly KernelAddress[] {
  const anchors: KernelAddress[] = [];
  for (const address of addresses) {
    if (address.ifIndex !== ifIndex || familyOf(address.ip) !== 'v4') continue;
    if (!isAnchor(address)) return [];
    anchors.push(address);
  }
  return anchors;
}

/** The request that removes an address in the form that the kernel has it, whichever version of lbd added it. */
export function toRemoval({ ifIndex, ip, prefixLength, peer }: AddressId): AddressRequest {
  return { kind: 'delete', ifIndex, ip, prefixLength, ...(peer === undefined ? {} : { peer }) };
}

export function anchorRequest(ifIndex: IfIndex, validSeconds: number): AnchorRequest {
  return {
    kind: 'replace',
    ifIndex,
    ip: ANCHOR_IP,
    prefixLength: FAMILY_BITS.v4,
    scope: RT_SCOPE_HOST,
    flags: IFA_F_NOPREFIXROUTE,
    preferredSeconds: validSeconds,
    validSeconds,
    protocol: LBD_PROTOCOL,
  };
}

function isV4HostPrefix({ ip, prefixLength }: AddressWithPrefix): boolean {
  return familyOf(ip) === 'v4' && prefixLength === FAMILY_BITS.v4;
}
