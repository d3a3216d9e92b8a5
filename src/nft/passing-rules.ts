/**
 * Building blocks for nftables rules that forward packets of TCP connections that began on another host, and so are unknown to this
 * host's conntrack. The rules forward them by MAC, before kube-proxy treats them as new connections.
 *
 * A forwarded packet gets a TTL of at most `MAX_FORWARDED_TTL`, and each host decrements it. Forwarding stops below
 * `MIN_FORWARDED_TTL`, which rules out loops. Only a packet's first hop may use a higher TTL, so that the next host begins the search.
 */

import { RTN_LOCAL } from '../iface/netlink/netlink-constants.ts';
import type { IfIndex } from '../iface/types.ts';
import { ByteReader } from '../lib/bytes.ts';
import { type Family, type Ip, ipFromBytes, ipToBytes } from '../lib/ip.ts';
import { AF_INET, AF_INET6, IPPROTO_ICMP, IPPROTO_ICMPV6, IPPROTO_TCP } from '../sys/constants.ts';
import {
  IPS_CONFIRMED,
  NF_DROP,
  NFT_CMP_EQ,
  NFT_CMP_NEQ,
  NFT_CT_STATE,
  NFT_CT_STATUS,
  NFT_META_IIF,
  NFT_META_L4PROTO,
  NFT_PAYLOAD_NETWORK_HEADER,
  NFT_PAYLOAD_TRANSPORT_HEADER,
  NFT_REG_1,
  NFT_REG_3,
  NFT_REG_4,
  NFT_REG32_01,
} from './constants.ts';
import type { Attribute } from './message.ts';
import {
  bitwise,
  compare,
  conntrack,
  counter,
  destinationType,
  duplicate,
  type Field,
  hasBits,
  immediate,
  meta,
  payload,
  setPayload,
  u32Host,
  verdict,
} from './nft-expressions.ts';
import { type DumpedElement, NFT_TYPE, type SetOptions } from './nft-table.ts';

/** The prerouting hook at mangle priority: after conntrack, but before kube-proxy's DNAT (NF_INET_PRE_ROUTING, NF_IP_PRI_MANGLE). */
export const AFTER_CONNTRACK = { number: 0, priority: -150 };
/** The prerouting hook, just after DNAT (NF_INET_PRE_ROUTING, and NF_IP_PRI_NAT_DST + 1). */
export const AFTER_DNAT = { number: 0, priority: -99 };

export const MAX_FORWARDED_TTL = 15;
/** The TTL of a packet that goes to the likeliest host first. That host treats it like a client's, but does not take this shortcut again. */
export const FIRST_HOP_TTL = MAX_FORWARDED_TTL + 1;
/** The lowest TTL with which one host forwards a packet to another. It leaves enough hops for the last host to reach a pod. */
export const MIN_FORWARDED_TTL = 8;
/** The TTL with which a packet that no host knows returns to the owner's Cilium. It is lower than that of any other forwarded packet. */
export const RETURNED_TTL = MIN_FORWARDED_TTL - 2;
/** The ring sets this TTL on a connection's host. No forwarded packet has a higher one there. `reply-mark-table.ts` relies on that. */
export const DELIVERED_TTL = 32;

/** The `ct state` bits for `invalid`, `established` and `new` (net/netfilter/nf_conntrack.h). */
export const STATE_INVALID = 1;
export const STATE_ESTABLISHED = 2;
export const STATE_NEW = 8;
/** The `ct state` bit for `untracked` (NF_CT_STATE_UNTRACKED_BIT). */
export const STATE_UNTRACKED = 64;
const TCP_FLAGS_OFFSET = 13;
export const TCP_SYN = 0x02;
const TCP_RST = 0x04;
export const TCP_ACK = 0x10;
const IPV4_CHECKSUM_OFFSET = 10;
const LOOPBACK_IFINDEX = 1;

/** The header layout and protocol numbers of each address family. */
export const FAMILIES = {
  v4: {
    family: AF_INET,
    type: NFT_TYPE.ipv4,
    bytes: 4,
    sourceAt: 12,
    destinationAt: 16,
    ttlAt: 8,
    icmp: IPPROTO_ICMP,
    /** ICMP "destination unreachable", which includes "fragmentation needed". */
    icmpType: 3,
  },
  v6: {
    family: AF_INET6,
    type: NFT_TYPE.ipv6,
    bytes: 16,
    sourceAt: 8,
    destinationAt: 24,
    ttlAt: 7,
    icmp: IPPROTO_ICMPV6,
    /** ICMPv6 "packet too big". */
    icmpType: 2,
  },
} as const;

/** The position of the destination address in the IP header. */
export function destination(family: Family): Field {
  const { bytes: length, destinationAt: offset } = FAMILIES[family];
  return { header: NFT_PAYLOAD_NETWORK_HEADER, offset, length };
}

export function source(family: Family): Field {
  const { bytes: length, sourceAt: offset } = FAMILIES[family];
  return { header: NFT_PAYLOAD_NETWORK_HEADER, offset, length };
}

/**
 * Interface indexes in rules are XORed with this, so that nft prints a number (1000000002 for index 2) instead of a NIC name. nft
 * rejects a saved ruleset that names a missing NIC, and at boot it runs before bonds, bridges and VLANs are created.
 */
const NIC_INDEX_XOR = 1_000_000_000;

export function nicBytes(ifIndex: IfIndex): Uint8Array {
  return u32Host(ifIndex ^ NIC_INDEX_XOR);
}

/** Decodes an interface index from its XORed form in nftables rules and sets. */
export function nicFromBytes(bytes: Uint8Array): IfIndex {
  return (new ByteReader(bytes).u32Host() ^ NIC_INDEX_XOR) as IfIndex;
}

/** Converts the interface index in `register` to or from the XORed form that lbd's nftables sets store. */
function xorNicIndex(register: number): Attribute {
  return bitwise(register, u32Host(~0), u32Host(NIC_INDEX_XOR));
}

/** Loads a constant interface index, using XOR. nft would print a plain constant as a NIC name, and fail to reload it without that NIC. */
export function nicIndex(ifIndex: IfIndex, register: number): readonly Attribute[] {
  return [
    meta(NFT_META_IIF, register),
    bitwise(register, u32Host(0), nicBytes(ifIndex)),
    xorNicIndex(register),
  ];
}

/**
 * Loads a set key, starting at NFT_REG_1: the packet's input or output NIC (NFT_META_IIF or NFT_META_OIF), then a packet field. The
 * NIC comes first, because after `dup to` and `snat to`, nft parses an operator only in the first part of a key.
 */
export function nicKey(nicMetaKey: number, field: Field): readonly Attribute[] {
  return [...loadNic(nicMetaKey), payload(field, NFT_REG32_01)];
}

/** Loads the index of the packet's input or output NIC into NFT_REG_1, XORed as in set keys. */
export function loadNic(nicMetaKey: number): readonly Attribute[] {
  return [meta(nicMetaKey, NFT_REG_1), xorNicIndex(NFT_REG_1)];
}

/** Loads the packet's input NIC and destination address as a set key, starting at NFT_REG_1. */
export function destinationAndNic(family: Family): readonly Attribute[] {
  return nicKey(NFT_META_IIF, destination(family));
}

type AddressOnNic = { readonly ip: Ip; readonly ifIndex: IfIndex };

export function addressOnNic({ ip, ifIndex }: AddressOnNic): Uint8Array {
  return Uint8Array.of(...nicBytes(ifIndex), ...ipToBytes(ip));
}

/** The key type and size of an nftables set whose keys are an interface index followed by an IP. */
export function addressOnNicKeyType(family: Family): Pick<SetOptions, 'key' | 'keyBytes'> {
  const { type, bytes } = FAMILIES[family];
  return { key: [NFT_TYPE.nic, type], keyBytes: 4 + bytes };
}

/** Decodes a set key of an interface index and an IP; undefined if malformed. */
export function addressOnNicOf({ key }: DumpedElement): AddressOnNic | undefined {
  const ip = ipFromBytes(key.subarray(4));
  return ip === undefined ? undefined : { ip, ifIndex: nicFromBytes(key) };
}

/** The nftables match expressions for each kind of packet that can belong to a connection that began on another host. */
export function foreignConnectionMatches(family: Family): readonly {
  readonly comment: string;
  readonly isError: boolean;
  readonly expressions: readonly Attribute[];
}[] {
  return [
    {
      comment: 'in the middle of a connection that began on another host',
      isError: false,
      expressions: [...inState(STATE_NEW), ...isFirstTrackedPacket(), ...isNotSyn()],
    },
    // Also match invalid packets. conntrack marks a FIN or RST as invalid if it knows no connection. Other packets are invalid if
    // their sequence numbers do not fit: a client reuses a port after 60 s, but conntrack remembers the closed connection for 120 s.
    {
      comment: 'the same, to conntrack at the end of a connection or after it',
      isError: false,
      expressions: [...inState(STATE_INVALID), ...isNotSyn()],
    },
    {
      comment: 'a router says that packets of such a connection are too big',
      isError: true,
      expressions: [...inState(STATE_INVALID), ...hasMtuErrorType(family)],
    },
  ];
}

/** Matches the ICMP type with which routers report a smaller MTU. For IPv4, that is every "destination unreachable". */
export function hasMtuErrorType(family: Family): readonly Attribute[] {
  const { icmp, icmpType } = FAMILIES[family];
  return [
    ...ofProtocol(icmp),
    payload({ header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 0, length: 1 }, NFT_REG_1),
    compare(NFT_REG_1, NFT_CMP_EQ, Uint8Array.of(icmpType)),
  ];
}

export function inState(state: number): readonly Attribute[] {
  return [conntrack(NFT_CT_STATE, NFT_REG_1), ...hasBits(NFT_REG_1, u32Host(state), true)];
}

export function ofProtocol(protocol: number): readonly Attribute[] {
  return [meta(NFT_META_L4PROTO, NFT_REG_1), compare(NFT_REG_1, NFT_CMP_EQ, Uint8Array.of(protocol))];
}

export function isNotSyn(): readonly Attribute[] {
  return [...tcpFlags(), ...hasBits(NFT_REG_1, Uint8Array.of(TCP_SYN), false)];
}

/** Matches a TCP packet, and loads its flags into NFT_REG_1. */
export function tcpFlags(): readonly Attribute[] {
  const field = { header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: TCP_FLAGS_OFFSET, length: 1 };
  return [...ofProtocol(IPPROTO_TCP), payload(field, NFT_REG_1)];
}

export function ttlIs(family: Family, operator: number, ttl: number): readonly Attribute[] {
  const field = { header: NFT_PAYLOAD_NETWORK_HEADER, offset: FAMILIES[family].ttlAt, length: 1 };
  return [payload(field, NFT_REG_1), compare(NFT_REG_1, operator, Uint8Array.of(ttl))];
}

/** Sets the packet's TTL or hop limit. Overwrites NFT_REG_4. */
export function setTtl(family: Family, ttl: number): readonly Attribute[] {
  const { ttlAt } = FAMILIES[family];
  const header = NFT_PAYLOAD_NETWORK_HEADER;
  if (family === 'v6')
    return [
      immediate(NFT_REG_4, Uint8Array.of(ttl)),
      setPayload({ header, offset: ttlAt, length: 1 }, NFT_REG_4, undefined),
    ];
  // The IPv4 checksum is computed over 16-bit words, so also rewrite the next byte, the protocol.
  const field = { header, offset: ttlAt, length: 2 };
  return [
    payload(field, NFT_REG_4),
    bitwise(NFT_REG_4, Uint8Array.of(0, 0xff), Uint8Array.of(ttl, 0)),
    setPayload(field, NFT_REG_4, IPV4_CHECKSUM_OFFSET),
  ];
}

/** Rewrites the destination of this one packet, without a conntrack NAT entry. */
export function setDestination(family: Family, register: number): Attribute {
  return setPayload(destination(family), register, family === 'v4' ? IPV4_CHECKSUM_OFFSET : undefined, true);
}

/** Matches the first packet that conntrack sees of a connection: the connection's entry lacks IPS_CONFIRMED. */
export function isFirstTrackedPacket(): readonly Attribute[] {
  return [conntrack(NFT_CT_STATUS, NFT_REG_1), ...hasBits(NFT_REG_1, u32Host(IPS_CONFIRMED), false)];
}

/** Forwards the packet through its input NIC to the host whose IP is in NFT_REG_3. */
export function forwardToHost(): readonly Attribute[] {
  return [...copyToHost(), verdict(NF_DROP)];
}

/** Like `forwardToHost()`, but this host goes on processing the packet. */
export function copyToHost(): readonly Attribute[] {
  return [counter(), meta(NFT_META_IIF, NFT_REG_1), duplicate(NFT_REG_3, NFT_REG_1)];
}

/**
 * Relays to the client a TCP reset that another host sent for a forwarded packet. With bridge-nf-call-iptables, a `reject` rule's
 * reset goes to the packet's source MAC (nf_send_reset), which is this host. `isVip` matches the reset's source address.
 */
export function relayReset(family: Family, isVip: Attribute): readonly Attribute[] {
  return [
    ...inState(STATE_INVALID),
    ...tcpFlags(),
    ...hasBits(NFT_REG_1, Uint8Array.of(TCP_RST), true),
    ...nicKey(NFT_META_IIF, source(family)),
    isVip,
    payload(destination(family), NFT_REG_3),
    duplicate(NFT_REG_3),
    verdict(NF_DROP),
  ];
}

/** Matches a TCP packet, and loads its destination address and port, starting at NFT_REG_1. */
export function tcpDestination(family: Family): readonly Attribute[] {
  return [
    ...ofProtocol(IPPROTO_TCP),
    payload(destination(family), NFT_REG_1),
    payload({ header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 2, length: 2 }, keyRegister(family, 0)),
  ];
}

/** Matches packets whose destination is one of this host's addresses. `isLocal = false` inverts the match. */
export function isToThisHost(isLocal: boolean): readonly Attribute[] {
  return [
    destinationType(NFT_REG_1),
    compare(NFT_REG_1, isLocal ? NFT_CMP_EQ : NFT_CMP_NEQ, u32Host(RTN_LOCAL)),
  ];
}

/** Matches packets that enter (NFT_META_IIF) or leave (NFT_META_OIF) through the loopback interface. */
export function byLoopback(nicMetaKey: number): readonly Attribute[] {
  return [meta(nicMetaKey, NFT_REG_1), compare(NFT_REG_1, NFT_CMP_EQ, u32Host(LOOPBACK_IFINDEX))];
}

/** Encodes a set key of an address, a protocol and a port. Each part is padded to 32 bits. */
export function portKey(ip: Ip, protocol: number, port: number): Uint8Array {
  return Uint8Array.of(...ipToBytes(ip), protocol, 0, 0, 0, port >> 8, port & 0xff, 0, 0);
}

/** The 32-bit nftables register for a field of a concatenated set key. The key starts with an IP in NFT_REG_1, and `part` 0 follows it. */
export function keyRegister(family: Family, part: 0 | 1): number {
  // NFT_REG_1 spans four 32-bit registers, and an IPv4 address fills only the first.
  return (family === 'v4' ? NFT_REG32_01 : NFT_REG32_01 + 3) + part;
}
