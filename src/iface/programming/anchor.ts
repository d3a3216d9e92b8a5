import { FAMILY_BITS, familyOf, type Ip } from '../../lib/ip.ts';
import type { Program } from '../layer2/layer2-types.ts';
import { IFA_F_NOPREFIXROUTE, IFA_F_SECONDARY, RT_SCOPE_HOST } from '../netlink/netlink-constants.ts';
import { type AddressRequest, type IfIndex, type KernelAddress, LBD_PROTOCOL } from '../types.ts';

/**
 * Keeps the host's own IPv4 address before those of Services in the kernel's list, because kubelet, k3s, flannel and Calico
 * take the first global unicast address of a NIC for the host's own. The kernel always lists secondary addresses last, and
 * never uses one as a source (__inet_insert_ifa and inet_select_addr in net/ipv4/devinet.c). An address is secondary when
 * the NIC has another one with the same scope, prefix length and peer:
 *
 *   169.254.255.108/32 scope host                        the anchor: one on each NIC; they skip it, as it is link-local
 *   10.77.0.12/24 scope global                           the host's own
 *   10.77.0.200 peer 169.254.255.108/32 scope host secondary
 *
 * `source-routes.ts` keeps the anchor from becoming the source of the host's own connections.
 * Cilium does take the anchor, so its hosts have none. docs/adr/0011-the-hosts-own-address-stays-first.md has the alternatives.
 */

/** From the part of 169.254.0.0/16 that no host chooses for itself (RFC 3927 2.1). */
export const ANCHOR = '169.254.255.108' as Ip;

/**
 * The anchor lasts this many lifetimes of the addresses beside it. If it expired before them, the first of them would take
 * its place.
 */
const ANCHOR_LIFETIMES = 2;

type AddressWithPrefix = Pick<KernelAddress, 'ip' | 'prefixLength'>;

/**
 * The peer that lbd gives to a local address. An address with the subnet's prefix length needs none: it is secondary to the
 * host's own.
 */
export function peerOf({ ip, prefixLength }: AddressWithPrefix): Ip | undefined {
  return isAlone({ ip, prefixLength }) ? ANCHOR : undefined;
}

/** Whether an address has the form that lbd gives to local addresses. The anchor and the addresses of older versions do not. */
export function isBesideAnchor(address: KernelAddress): boolean {
  return address.peer === peerOf(address);
}

/** Whether one of lbd's addresses is the anchor. */
export function isAnchor({ ip }: KernelAddress): boolean {
  return ip === ANCHOR;
}

/**
 * Whether another program removed the anchor. The kernel then put the first address beside it in its place
 * (`promote_secondaries`). lbd adds each of them anew: they go behind the new anchor, and the last one makes room for it.
 */
export function hasLostAnchor(address: KernelAddress): boolean {
  return isAlone(address) && (address.flags & IFA_F_SECONDARY) === 0;
}

/** The anchors to add or renew before `programs` are sent. */
export function anchorsFor(programs: readonly Program[]): readonly AddressRequest[] {
  const lifetimesMs = new Map<IfIndex, number>();
  for (const program of programs) {
    if (program.op === 'remove' || !isAlone(program)) continue;
    const lifetimeMs = program.lifetimeMs === 0 ? Number.POSITIVE_INFINITY : program.lifetimeMs;
    lifetimesMs.set(program.ifIndex, Math.max(lifetimeMs, lifetimesMs.get(program.ifIndex) ?? 0));
  }
  return [...lifetimesMs].map(([ifIndex, lifetimeMs]) =>
    anchorOn(ifIndex, Math.ceil((ANCHOR_LIFETIMES * lifetimeMs) / 1000)),
  );
}

/**
 * Removes the anchors that have no address beside them after the removals in `programs`. `addresses`: all that the kernel
 * has.
 */
export function idleAnchors(
  programs: readonly Program[],
  addresses: Iterable<KernelAddress>,
): readonly AddressRequest[] {
  const removed = programs.filter((program) => program.op === 'remove' && isAlone(program));
  if (removed.length === 0) return [];
  const idle = new Set(removed.map(({ ifIndex }) => ifIndex));
  const leaving = new Set(removed.map(({ ifIndex, ip }) => `${ifIndex} ${ip}`));
  for (const { ifIndex, ip, peer } of addresses) {
    if (peer === ANCHOR && idle.has(ifIndex) && !leaving.has(`${ifIndex} ${ip}`)) idle.delete(ifIndex);
    if (idle.size === 0) return [];
  }
  return [...idle].map((ifIndex) => toRemoval({ ifIndex, ip: ANCHOR, prefixLength: FAMILY_BITS.v4 }));
}

/** Send the requests of `movesToAnchor()` within this time after reading the addresses. */
export const MOVE_WITHIN_S = 1;

/**
 * Adds the addresses of lbd 0.1.0, which are /32 without a peer, anew beside the anchor. None lasts longer than before, and
 * one that is about to expire is left alone. Remove the old ones only after that, so that the host goes on answering.
 */
export function movesToAnchor(addresses: readonly KernelAddress[]): readonly AddressRequest[] {
  const anchors = new Map<IfIndex, AddressRequest>();
  const moves = addresses.flatMap((address): AddressRequest[] => {
    if (!isAlone(address) || isAnchor(address) || isBesideAnchor(address)) return [];
    const { ifIndex, ip, prefixLength, validSeconds } = address;
    // The kernel rounds up the time left.
    const left = validSeconds - 1 - MOVE_WITHIN_S;
    if (left < 1) return [];
    anchors.set(ifIndex, anchorOn(ifIndex, ANCHOR_LIFETIMES * validSeconds));
    return [
      {
        kind: 'add',
        ifIndex,
        ip,
        prefixLength,
        peer: ANCHOR,
        scope: RT_SCOPE_HOST,
        flags: IFA_F_NOPREFIXROUTE,
        protocol: LBD_PROTOCOL,
        preferredSeconds: left,
        validSeconds: left,
      },
    ];
  });
  return [...anchors.values(), ...moves];
}

/** Removes an address as the kernel has it, whichever version of lbd added it. */
export function toRemoval({
  ifIndex,
  ip,
  prefixLength,
  peer,
}: Pick<KernelAddress, 'ifIndex' | 'ip' | 'prefixLength' | 'peer'>): AddressRequest {
  return { kind: 'delete', ifIndex, ip, prefixLength, ...(peer === undefined ? {} : { peer }) };
}

export function anchorOn(ifIndex: IfIndex, validSeconds: number): AddressRequest {
  return {
    kind: 'replace',
    ifIndex,
    ip: ANCHOR,
    prefixLength: FAMILY_BITS.v4,
    scope: RT_SCOPE_HOST,
    flags: IFA_F_NOPREFIXROUTE,
    preferredSeconds: validSeconds,
    validSeconds,
    protocol: LBD_PROTOCOL,
  };
}

function isAlone({ ip, prefixLength }: AddressWithPrefix): boolean {
  return familyOf(ip) === 'v4' && prefixLength === FAMILY_BITS.v4;
}
