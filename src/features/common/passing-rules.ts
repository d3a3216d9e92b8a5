/**
 * Building blocks for nftables rules that forward packets of TCP connections that began on another host, and so are unknown to this
 * host's conntrack. The rules forward them by MAC, before kube-proxy treats them as new connections.
 *
 * A forwarded packet gets a TTL of at most `MAX_FORWARDED_TTL`, and each host decrements it. Forwarding stops below
 * `MIN_FORWARDED_TTL`, which rules out loops. Only a packet's first hop may use a higher TTL, so that the next host begins the search.
 */

import type { IfIndex } from '../../iface/types.ts';
import type { Family, Ip } from '../../lib/ip.ts';
import { ct, INVALID, IP_FIELDS, meta, NEW, RST, SYN, tcp } from '../../nft/fields.ts';
import { concat, type Operand } from '../../nft/operand.ts';
import type { NftSet } from '../../nft/sets.ts';
import { counter, drop, dup } from '../../nft/statements.ts';
import { all, type Statement } from '../../nft/table.ts';

export const MAX_FORWARDED_TTL = 15;
/** The TTL of a packet that goes to the likeliest host first. That host treats it like a client's, but does not take this shortcut again. */
export const FIRST_HOP_TTL = MAX_FORWARDED_TTL + 1;
/** The lowest TTL with which one host forwards a packet to another. It leaves enough hops for the last host to reach a pod. */
export const MIN_FORWARDED_TTL = 8;
/** The TTL with which a packet that no host knows returns to the owner's Cilium. It is lower than that of any other forwarded packet. */
export const RETURNED_TTL = MIN_FORWARDED_TTL - 2;
/** The ring sets this TTL on a connection's host. No forwarded packet has a higher one there. `reply-mark-table.ts` relies on that. */
export const DELIVERED_TTL = 32;

/** The ICMP type with which routers report a smaller MTU: "destination unreachable" in IPv4, and "packet too big" in IPv6. */
const MTU_ERROR_TYPE = { v4: 3, v6: 2 };

export const isNotSyn = tcp.flags.hasNone(SYN);

export function isMtuError(family: Family): Statement {
  return IP_FIELDS[family].icmpType.is(MTU_ERROR_TYPE[family]);
}

/** The kinds of packet that can belong to a connection that began on another host. */
export function foreignPackets(family: Family) {
  return [
    {
      comment: 'in the middle of a connection that began on another host',
      isError: false,
      match: all(ct.state.hasAny(NEW), ct.isUnconfirmed, isNotSyn),
    },
    // Also match invalid packets. conntrack marks a FIN or RST as invalid if it knows no connection. Other packets are invalid if
    // their sequence numbers do not fit: a client reuses a port after 60 s, but conntrack remembers the closed connection for 120 s.
    {
      comment: 'the same, to conntrack at the end of a connection or after it',
      isError: false,
      match: all(ct.state.hasAny(INVALID), isNotSyn),
    },
    {
      comment: 'a router says that packets of such a connection are too big',
      isError: true,
      match: all(ct.state.hasAny(INVALID), isMtuError(family)),
    },
  ];
}

/** Forwards the packet to another host, through the NIC on which it arrived. */
export function forwardTo(host: Ip | Operand<Ip>): Statement {
  return all(counter, dup(host, 'iif'), drop);
}

/**
 * Relays to the client a TCP reset that another host sent for a forwarded packet. With bridge-nf-call-iptables, a `reject` rule's
 * reset goes to the packet's source MAC (nf_send_reset), which is this host. `vips` has the NIC and the reset's source address.
 */
export function relayReset(family: Family, vips: Pick<NftSet<readonly [IfIndex, Ip]>, 'has'>): Statement {
  const ip = IP_FIELDS[family];
  const isFromVip = vips.has(concat(meta.iif, ip.saddr));
  return all(ct.state.hasAny(INVALID), tcp.flags.hasAny(RST), isFromVip, dup(ip.daddr), drop);
}
