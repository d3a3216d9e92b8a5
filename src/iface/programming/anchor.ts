/**
 * Keeps the host's own IPv4 address ahead of the VIPs in the kernel's list, because kubelet, k3s, flannel and Calico use a NIC's
 * first global unicast address as the node IP. The kernel lists secondary addresses last, and never uses one as a source
 * (__inet_insert_ifa and inet_select_addr in net/ipv4/devinet.c). An address is secondary if the NIC has another with the same scope,
 * prefix length and peer. So each NIC with VIPs gets an anchor: a link-local address, which those programs skip.
 *
 *   169.254.255.108/32 scope host                               the anchor
 *   10.77.0.12/24 scope global                                  the host's own address
 *   10.77.0.200 peer 169.254.255.108/32 scope host secondary    a VIP
 *
 * `source-routes.ts` keeps the anchor from becoming the source of the host's own connections. Cilium does not skip the anchor, so its
 * hosts have none. ADR 11 discusses the alternatives.
 */

import { FAMILY_BITS, familyOf, type Ip } from '../../lib/ip.ts';
import type { VipRequest } from '../layer2/layer2-types.ts';
import { IFA_F_NOPREFIXROUTE, IFA_F_SECONDARY, RT_SCOPE_HOST } from '../netlink/netlink-constants.ts';
import { type AddressRequest, type IfIndex, type KernelAddress, LBD_PROTOCOL } from '../types.ts';

/** A link-local helper address that is primary on the NIC, so that /32 VIPs are secondary. No host self-assigns it (RFC 3927 2.1). */
export const ANCHOR_IP = '169.254.255.108' as Ip;

/** The helper address lives this many times as long as the VIPs. If it expired first, the kernel would make a VIP the primary address. */
const ANCHOR_LIFETIME_FACTOR = 2;

type AddressWithPrefix = Pick<KernelAddress, 'ip' | 'prefixLength'>;

/** The peer address to give a layer 2 VIP: `ANCHOR_IP` for an IPv4 /32, which makes the VIP secondary to it. Other VIPs need none. */
export function peerOf({ ip, prefixLength }: AddressWithPrefix): Ip | undefined {
  return isV4HostPrefix({ ip, prefixLength }) ? ANCHOR_IP : undefined;
}

/** Whether an address has the peer that lbd gives to a layer 2 VIP. The helper address and lbd 0.1.0's /32 VIPs have none. */
export function hasExpectedPeer(address: KernelAddress): boolean {
  return address.peer === peerOf(address);
}

export function isAnchor({ ip }: KernelAddress): boolean {
  return ip === ANCHOR_IP;
}

/** Whether a /32 VIP became a primary address because another program removed the helper address. lbd must then re-add the VIP. */
export function hasLostAnchor(address: KernelAddress): boolean {
  return isV4HostPrefix(address) && (address.flags & IFA_F_SECONDARY) === 0;
}

/** The requests that add or renew the link-local helper address on each NIC that gets a /32 VIP. Send them before the VIPs' requests. */
export function anchorsFor(operations: readonly VipRequest[]): readonly AddressRequest[] {
  const lifetimesMs = new Map<IfIndex, number>();
  for (const operation of operations) {
    if (operation.op === 'remove' || !isV4HostPrefix(operation)) continue;
    const lifetimeMs = operation.lifetimeMs === 0 ? Number.POSITIVE_INFINITY : operation.lifetimeMs;
    lifetimesMs.set(operation.ifIndex, Math.max(lifetimeMs, lifetimesMs.get(operation.ifIndex) ?? 0));
  }
  return [...lifetimesMs].map(([ifIndex, lifetimeMs]) =>
    anchorRequest(ifIndex, Math.ceil((ANCHOR_LIFETIME_FACTOR * lifetimeMs) / 1000)),
  );
}

/** The requests that remove the link-local helper address from each NIC that loses its last /32 VIP. `addresses` has all in the kernel. */
export function unusedAnchorRemovals(
  operations: readonly VipRequest[],
  addresses: Iterable<KernelAddress>,
): readonly AddressRequest[] {
  const removed = operations.filter((operation) => operation.op === 'remove' && isV4HostPrefix(operation));
  if (removed.length === 0) return [];
  const unusedNics = new Set(removed.map(({ ifIndex }) => ifIndex));
  const removedKeys = new Set(removed.map(({ ifIndex, ip }) => `${ifIndex} ${ip}`));
  for (const { ifIndex, ip, peer } of addresses) {
    if (peer === ANCHOR_IP && unusedNics.has(ifIndex) && !removedKeys.has(`${ifIndex} ${ip}`))
      unusedNics.delete(ifIndex);
    if (unusedNics.size === 0) return [];
  }
  return [...unusedNics].map((ifIndex) =>
    toRemoval({ ifIndex, ip: ANCHOR_IP, prefixLength: FAMILY_BITS.v4 }),
  );
}

/** The time limit between reading lbd 0.1.0's VIPs and adding them in the new form. A longer delay would extend their lifetimes. */
export const MIGRATE_WITHIN_S = 1;

/**
 * Migrates the VIPs of lbd 0.1.0 (/32 without a peer) by adding each again with the anchor as its peer. No lifetime is extended, and
 * a VIP that is about to expire is skipped. Remove the old addresses only afterwards, so that the host keeps answering.
 */
export function migrateToAnchor(addresses: readonly KernelAddress[]): readonly AddressRequest[] {
  const anchors = new Map<IfIndex, AddressRequest>();
  const additions = addresses.flatMap((address): AddressRequest[] => {
    if (!isV4HostPrefix(address) || isAnchor(address) || hasExpectedPeer(address)) return [];
    const { ifIndex, ip, prefixLength, validSeconds } = address;
    // Never extend the VIP's lifetime. Subtract one second for the kernel's rounding, and the time that the migration may take.
    const remainingS = validSeconds - 1 - MIGRATE_WITHIN_S;
    if (remainingS < 1) return [];
    anchors.set(ifIndex, anchorRequest(ifIndex, ANCHOR_LIFETIME_FACTOR * validSeconds));
    return [
      {
        kind: 'add',
        ifIndex,
        ip,
        prefixLength,
        peer: ANCHOR_IP,
        scope: RT_SCOPE_HOST,
        flags: IFA_F_NOPREFIXROUTE,
        protocol: LBD_PROTOCOL,
        preferredSeconds: remainingS,
        validSeconds: remainingS,
      },
    ];
  });
  return [...anchors.values(), ...additions];
}

/** The request that removes an address in the form that the kernel has it, whichever version of lbd added it. */
export function toRemoval({
  ifIndex,
  ip,
  prefixLength,
  peer,
}: Pick<KernelAddress, 'ifIndex' | 'ip' | 'prefixLength' | 'peer'>): AddressRequest {
  return { kind: 'delete', ifIndex, ip, prefixLength, ...(peer === undefined ? {} : { peer }) };
}

export function anchorRequest(ifIndex: IfIndex, validSeconds: number): AddressRequest {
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
