import { ByteReader } from '../../lib/bytes.ts';
import { type Family, type Ip, ipFromBytes, ipToBytes } from '../../lib/ip.ts';
import { AF_INET, AF_INET6, IPPROTO_ICMP, IPPROTO_ICMPV6, IPPROTO_TCP } from '../../sys/constants.ts';
import { RTN_LOCAL } from '../netlink/netlink-constants.ts';
import type { IfIndex } from '../types.ts';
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
} from './netfilter-constants.ts';
import type { Attribute } from './netfilter-message.ts';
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
import { type DumpedElement, type SetOptions, TYPE } from './nft-table.ts';

/**
 * Parts of rules for packets of TCP connections that this host's conntrack does not know: they began on another host. The rules pass them
 * on by MAC, before kube-proxy takes them for new connections.
 *
 * A packet that was passed on has a TTL of PASSED_TTL_MAX or less, and each host lowers it. So it ends after
 * PASSED_TTL_MAX - PASSED_TTL_MIN + 1 hosts, whatever they know.
 */

/** NF_INET_PRE_ROUTING and NF_IP_PRI_MANGLE (linux/netfilter.h, netfilter_ipv4.h): after conntrack, before the DNAT of kube-proxy. */
export const AFTER_CONNTRACK = { number: 0, priority: -150 };

export const PASSED_TTL_MAX = 15;
/** Enough for the way from the last host to a pod. */
export const PASSED_TTL_MIN = 8;

/** `ct state`: NF_CT_STATE_INVALID_BIT and NF_CT_STATE_BIT(IP_CT_NEW) (net/netfilter/nf_conntrack.h). */
export const STATE_INVALID = 1;
export const STATE_NEW = 8;
/** NF_CT_STATE_UNTRACKED_BIT. */
export const STATE_UNTRACKED = 64;
const TCP_FLAGS_AT = 13;
export const TCP_SYN = 0x02;
const TCP_RST = 0x04;
export const TCP_ACK = 0x10;
const IPV4_CHECKSUM_AT = 10;
const LOOPBACK_IFINDEX = 1;

/** What differs between the families. */
export const FAMILIES = {
  v4: {
    family: AF_INET,
    type: TYPE.ipv4,
    bytes: 4,
    sourceAt: 12,
    destinationAt: 16,
    ttlAt: 8,
    icmp: IPPROTO_ICMP,
    /** Destination unreachable; "fragmentation needed" is one of them. */
    icmpType: 3,
  },
  v6: {
    family: AF_INET6,
    type: TYPE.ipv6,
    bytes: 16,
    sourceAt: 8,
    destinationAt: 24,
    ttlAt: 7,
    icmp: IPPROTO_ICMPV6,
    /** Packet too big. */
    icmpType: 2,
  },
} as const;

/** Where the destination of a packet is. */
export function destination(family: Family): Field {
  const { bytes: length, destinationAt: offset } = FAMILIES[family];
  return { header: NFT_PAYLOAD_NETWORK_HEADER, offset, length };
}

export function source(family: Family): Field {
  const { bytes: length, sourceAt: offset } = FAMILIES[family];
  return { header: NFT_PAYLOAD_NETWORK_HEADER, offset, length };
}

/**
 * nft prints an interface index as the name of its NIC, and refuses a file with the name of a NIC that does not exist. At boot, it runs before
 * bonds, bridges and VLANs are created. So rules and keys have the index XOR this number, which nft prints as it is: 1000000002 for index 2.
 */
const NIC_OFFSET = 1_000_000_000;

export function nicBytes(ifIndex: IfIndex): Uint8Array {
  return u32Host(ifIndex ^ NIC_OFFSET);
}

/** The reverse of `nicBytes()`. */
export function nicFromBytes(bytes: Uint8Array): IfIndex {
  return (new ByteReader(bytes).u32Host() ^ NIC_OFFSET) as IfIndex;
}

/** Turns the interface index in this register into `nicBytes()`, or back. */
function convertNic(register: number): Attribute {
  return bitwise(register, u32Host(~0), u32Host(NIC_OFFSET));
}

/** Puts this interface index into the register. nft would print an `immediate()` as a name, and cannot parse its own print of a converted one. */
export function nicIndex(ifIndex: IfIndex, register: number): readonly Attribute[] {
  return [
    meta(NFT_META_IIF, register),
    bitwise(register, u32Host(0), nicBytes(ifIndex)),
    convertNic(register),
  ];
}

/**
 * Puts a NIC, as `nicBytes()`, and a field of the packet into NFT_REG_1 and behind it. `nic`: NFT_META_IIF or NFT_META_OIF. The NIC comes
 * first, because after `dup to` and `snat to`, nft parses an operator only in the first part of a key.
 */
export function nicKey(nic: number, field: Field): readonly Attribute[] {
  return [...loadNic(nic), payload(field, NFT_REG32_01)];
}

/** The first part of `nicKey()`. */
export function loadNic(nic: number): readonly Attribute[] {
  return [meta(nic, NFT_REG_1), convertNic(NFT_REG_1)];
}

/** Puts the NIC by which the packet came and its destination into NFT_REG_1 and behind it: the key `addressOnNic()`. */
export function destinationAndNic(family: Family): readonly Attribute[] {
  return nicKey(NFT_META_IIF, destination(family));
}

type AddressOnNic = { readonly ip: Ip; readonly ifIndex: IfIndex };

export function addressOnNic({ ip, ifIndex }: AddressOnNic): Uint8Array {
  return Uint8Array.of(...nicBytes(ifIndex), ...ipToBytes(ip));
}

/** Declares a set with the keys of `addressOnNic()`. */
export function byAddressOnNic(family: Family): Pick<SetOptions, 'key' | 'keyBytes'> {
  const { type, bytes } = FAMILIES[family];
  return { key: [TYPE.nic, type], keyBytes: 4 + bytes };
}

/** The reverse of `addressOnNic()`; undefined for a malformed key. Legacy tables have the address first, and then the plain index. */
export function addressOnNicOf({ key, isLegacy }: DumpedElement): AddressOnNic | undefined {
  const ip = ipFromBytes(isLegacy ? key.subarray(0, -4) : key.subarray(4));
  const ifIndex = isLegacy ? (new ByteReader(key.subarray(-4)).u32Host() as IfIndex) : nicFromBytes(key);
  return ip === undefined ? undefined : { ip, ifIndex };
}

/** The packets that can belong to a connection of another host. */
export function ofUnknownConnections(family: Family): readonly {
  readonly comment: string;
  readonly isError: boolean;
  readonly expressions: readonly Attribute[];
}[] {
  const { icmp, icmpType } = FAMILIES[family];
  return [
    {
      comment: 'in the middle of a connection that began on another host',
      isError: false,
      expressions: [...inState(STATE_NEW), ...isUnconfirmed(), ...isNoFirstPacket()],
    },
    // To conntrack, no connection begins with FIN or RST. Other packets have numbers that do not fit: a client uses a port again after 60 s,
    // and conntrack remembers for 120 s that an earlier connection from that port has ended here.
    {
      comment: 'the same, to conntrack at the end of a connection or after it',
      isError: false,
      expressions: [...inState(STATE_INVALID), ...isNoFirstPacket()],
    },
    {
      comment: 'a router says that packets of such a connection are too big',
      isError: true,
      expressions: [
        ...inState(STATE_INVALID),
        ...ofProtocol(icmp),
        payload({ header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 0, length: 1 }, NFT_REG_1),
        compare(NFT_REG_1, NFT_CMP_EQ, Uint8Array.of(icmpType)),
      ],
    },
  ];
}

export function inState(state: number): readonly Attribute[] {
  return [conntrack(NFT_CT_STATE, NFT_REG_1), ...hasBits(NFT_REG_1, u32Host(state), true)];
}

export function ofProtocol(protocol: number): readonly Attribute[] {
  return [meta(NFT_META_L4PROTO, NFT_REG_1), compare(NFT_REG_1, NFT_CMP_EQ, Uint8Array.of(protocol))];
}

export function isNoFirstPacket(): readonly Attribute[] {
  return [...tcpFlags(), ...hasBits(NFT_REG_1, Uint8Array.of(TCP_SYN), false)];
}

/** Puts the flags of a TCP packet into NFT_REG_1. */
export function tcpFlags(): readonly Attribute[] {
  const field = { header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: TCP_FLAGS_AT, length: 1 };
  return [...ofProtocol(IPPROTO_TCP), payload(field, NFT_REG_1)];
}

export function ttlIs(family: Family, operator: number, ttl: number): readonly Attribute[] {
  const field = { header: NFT_PAYLOAD_NETWORK_HEADER, offset: FAMILIES[family].ttlAt, length: 1 };
  return [payload(field, NFT_REG_1), compare(NFT_REG_1, operator, Uint8Array.of(ttl))];
}

/** Uses NFT_REG_4. */
export function setTtl(family: Family, ttl: number): readonly Attribute[] {
  const { ttlAt } = FAMILIES[family];
  const header = NFT_PAYLOAD_NETWORK_HEADER;
  if (family === 'v6')
    return [
      immediate(NFT_REG_4, Uint8Array.of(ttl)),
      setPayload({ header, offset: ttlAt, length: 1 }, NFT_REG_4, undefined),
    ];
  // The checksum of IPv4 counts in units of 16 bits, so write the next byte, the protocol, too.
  const field = { header, offset: ttlAt, length: 2 };
  return [
    payload(field, NFT_REG_4),
    bitwise(NFT_REG_4, Uint8Array.of(0, 0xff), Uint8Array.of(ttl, 0)),
    setPayload(field, NFT_REG_4, IPV4_CHECKSUM_AT),
  ];
}

/** Changes the destination of this packet alone: conntrack does not learn of it. */
export function setDestination(family: Family, register: number): Attribute {
  return setPayload(destination(family), register, family === 'v4' ? IPV4_CHECKSUM_AT : undefined, true);
}

/** The first packet of a connection, until it has passed all hooks. */
export function isUnconfirmed(): readonly Attribute[] {
  return [conntrack(NFT_CT_STATUS, NFT_REG_1), ...hasBits(NFT_REG_1, u32Host(IPS_CONFIRMED), false)];
}

/** To the host in NFT_REG_3. */
export function passOn(): readonly Attribute[] {
  return [counter(), meta(NFT_META_IIF, NFT_REG_1), duplicate(NFT_REG_3, NFT_REG_1), verdict(NF_DROP)];
}

/**
 * Sends a reset on to its client. With bridge-nf-call-iptables, the kernel sends the reset of a `reject` rule back to the MAC from which the
 * packet came (nf_send_reset), and that is the host that passed it on. `isVip` looks up a key of `addressOnNic()`.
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

/** Puts the address and the port of a TCP packet into NFT_REG_1 and behind it. */
export function tcpDestination(family: Family): readonly Attribute[] {
  return [
    ...ofProtocol(IPPROTO_TCP),
    payload(destination(family), NFT_REG_1),
    payload({ header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 2, length: 2 }, keyRegister(family, 0)),
  ];
}

/** Whether this host has the packet's destination, or not. */
export function isToThisHost(isLocal: boolean): readonly Attribute[] {
  return [
    destinationType(NFT_REG_1),
    compare(NFT_REG_1, isLocal ? NFT_CMP_EQ : NFT_CMP_NEQ, u32Host(RTN_LOCAL)),
  ];
}

/** Whether the packet comes in (NFT_META_IIF) or leaves (NFT_META_OIF) by the loopback. */
export function byLoopback(nic: number): readonly Attribute[] {
  return [meta(nic, NFT_REG_1), compare(NFT_REG_1, NFT_CMP_EQ, u32Host(LOOPBACK_IFINDEX))];
}

/** The key of an address, a protocol and a port. Each part is padded to 32 bits. */
export function portKey(ip: Ip, protocol: number, port: number): Uint8Array {
  return Uint8Array.of(...ipToBytes(ip), protocol, 0, 0, 0, port >> 8, port & 0xff, 0, 0);
}

/** The register behind an address in NFT_REG_1, for the next parts of a key. */
export function keyRegister(family: Family, part: 0 | 1): number {
  // NFT_REG_1 has four registers of 32 bits, of which an IPv4 address fills one.
  return (family === 'v4' ? NFT_REG32_01 : NFT_REG32_01 + 3) + part;
}
