/** The fields of packets and connections under nft's names: `ct state` is `ct.state`, and `tcp dport` is `tcp.dport`. */

import type { Family, Ip } from '../lib/ip.ts';
import { IPPROTO_ICMP, IPPROTO_ICMPV6, IPPROTO_TCP, IPPROTO_UDP } from '../sys/constants.ts';
import * as k from './constants.ts';
import {
  type DataType,
  encode,
  HOST_U16,
  IP,
  MAC,
  MARK,
  NIC_INDEX,
  NIC_INDEX_XOR,
  NIC_NAME,
  PORT,
  PORT_PAIR,
  PROTOCOL,
  U8,
  U16,
} from './data-types.ts';
import {
  bitwise,
  type Checksums,
  expression,
  loadMeta,
  loadPayload,
  SCRATCH_REGISTER,
  type Statement,
  storeMeta,
  storePayload,
} from './expressions.ts';
import { constant, Operand, SettableOperand } from './operand.ts';

/** The bits of `ct.state` (net/netfilter/nf_conntrack.h). */
export const INVALID = 1;
export const ESTABLISHED = 2;
export const RELATED = 4;
export const NEW = 8;
export const UNTRACKED = 64;
/** The values of `ct.direction`. */
export const ORIGINAL = 0;
export const REPLY = 1;
/** The bits of `tcp.flags`. */
export const FIN = 0x01;
export const SYN = 0x02;
export const RST = 0x04;
export const PSH = 0x08;
export const ACK = 0x10;
/** The value of `fib.daddrType` and `fib.saddrType` for an address of this host (RTN_LOCAL). */
export const LOCAL = 2;

/** The size of the IP header without options, and the offsets of its fields. */
export const IP_HEADER = {
  v4: { bytes: 20, protocolAt: 9, ttlAt: 8, sourceAt: 12, destinationAt: 16, checksumAt: 10 },
  v6: { bytes: 40, protocolAt: 6, ttlAt: 7, sourceAt: 8, destinationAt: 24, checksumAt: undefined },
} as const;
/** An ICMP error quotes the offending packet after a header of this size. */
export const ICMP_HEADER_BYTES = 8;

const LOOPBACK_IFINDEX = 1;
const ARPHRD_ETHER = 1;

function metaField<Value>(key: number, type: DataType<Value>): SettableOperand<Value> {
  return new SettableOperand(
    type,
    (register) => [loadMeta(key, register)],
    (register) => [storeMeta(key, register)],
  );
}

function nicField(key: number) {
  const xor = (register: number) => bitwise(register, encode(MARK, ~0), encode(MARK, NIC_INDEX_XOR));
  return new Operand(NIC_INDEX, (register) => [loadMeta(key, register), xor(register)]);
}

export const meta = {
  iif: nicField(k.NFT_META_IIF),
  oif: nicField(k.NFT_META_OIF),
  iifIsLoopback: metaField(k.NFT_META_IIF, MARK).is(LOOPBACK_IFINDEX),
  oifIsLoopback: metaField(k.NFT_META_OIF, MARK).is(LOOPBACK_IFINDEX),
  iifname: metaField(k.NFT_META_IIFNAME, NIC_NAME),
  oifname: metaField(k.NFT_META_OIFNAME, NIC_NAME),
  protocol: metaField(k.NFT_META_PROTOCOL, U16),
  l4proto: metaField(k.NFT_META_L4PROTO, PROTOCOL),
  pkttype: metaField(k.NFT_META_PKTTYPE, U8),
  mark: metaField(k.NFT_META_MARK, MARK),
  random: metaField(k.NFT_META_PRANDOM, MARK),
};

function ctField<Value>(key: number, type: DataType<Value>): SettableOperand<Value> {
  return new SettableOperand(
    type,
    (register) => [expression('ct', [k.NFTA_CT_DREG, register], [k.NFTA_CT_KEY, key])],
    (register) => [expression('ct', [k.NFTA_CT_SREG, register], [k.NFTA_CT_KEY, key])],
  );
}

/** A field as it was in the client's first packet, before DNAT. */
function ctOriginal<Value>(key: number, type: DataType<Value>): Operand<Value> {
  const direction = [k.NFTA_CT_DIRECTION, Uint8Array.of(ORIGINAL)] as const;
  return new Operand(type, (register) => [
    expression('ct', [k.NFTA_CT_DREG, register], [k.NFTA_CT_KEY, key], direction),
  ]);
}

export const ct = {
  state: ctField(k.NFT_CT_STATE, MARK),
  isDnat: ctField(k.NFT_CT_STATUS, MARK).hasAny(k.IPS_DST_NAT),
  /** `ct status ! confirmed`: the first packet that conntrack sees of a connection. */
  isUnconfirmed: ctField(k.NFT_CT_STATUS, MARK).hasNone(k.IPS_CONFIRMED),
  /** The connection has had DNAT, and is not assured yet. For TCP, that is its handshake without the final ACK. */
  isDnatHandshake: ctField(k.NFT_CT_STATUS, MARK)
    .and(k.IPS_DST_NAT | k.IPS_ASSURED)
    .is(k.IPS_DST_NAT),
  direction: ctField(k.NFT_CT_DIRECTION, U8),
  mark: ctField(k.NFT_CT_MARK, MARK),
  zone: ctField(k.NFT_CT_ZONE, HOST_U16),
};

function fibField<Value>(result: number, flags: number, type: DataType<Value>): Operand<Value> {
  return new Operand(type, (register) => [
    expression('fib', [k.NFTA_FIB_DREG, register], [k.NFTA_FIB_RESULT, result], [k.NFTA_FIB_FLAGS, flags]),
  ]);
}

export const fib = {
  saddrType: fibField(k.NFT_FIB_RESULT_ADDRTYPE, k.NFTA_FIB_F_SADDR, MARK),
  daddrType: fibField(k.NFT_FIB_RESULT_ADDRTYPE, k.NFTA_FIB_F_DADDR, MARK),
  /** `fib daddr . iif type`: only an address of the input NIC is local. */
  daddrTypeOnIif: fibField(k.NFT_FIB_RESULT_ADDRTYPE, k.NFTA_FIB_F_DADDR | k.NFTA_FIB_F_IIF, MARK),
  /** The NIC that the packet would be forwarded through. It is empty if the packet is for this host. */
  daddrOifname: fibField(k.NFT_FIB_RESULT_OIFNAME, k.NFTA_FIB_F_DADDR, NIC_NAME),
  /** The NIC on the route back to the packet's source. */
  saddrOifname: fibField(k.NFT_FIB_RESULT_OIFNAME, k.NFTA_FIB_F_SADDR, NIC_NAME),
};

export const rt = {
  ipNexthop: new Operand<Ip>(IP.v4, (register) => [
    expression('rt', [k.NFTA_RT_DREG, register], [k.NFTA_RT_KEY, k.NFT_RT_NEXTHOP4]),
  ]),
};

/** Raw fields of a header, such as nft's `@th,16,16`. Offsets and lengths are in bytes here. */
function rawFields(header: number) {
  return {
    at: <Value>(offset: number, type: DataType<Value>, length = type.bytes) =>
      new Operand(type, (register) => [loadPayload(header, offset, length, register)]),
    /** A byte or a port as a key. A mark has 32 bits, so this loads four bytes and masks the rest. */
    keyAt(offset: number, type: DataType<number>, mask = ~0): Operand<number> {
      const key = { ...type, bytes: MARK.bytes };
      return this.at(offset, key).and(mask).asMark();
    },
  };
}

const link = rawFields(k.NFT_PAYLOAD_LL_HEADER);
const transport = rawFields(k.NFT_PAYLOAD_TRANSPORT_HEADER);

/** The link layer header, the network header and the transport header. */
export const ll = { daddr: link.at(0, MAC), saddr: link.at(6, MAC) };
export const nh = rawFields(k.NFT_PAYLOAD_NETWORK_HEADER);
export const th = { ...transport, sport: transport.at(0, PORT), dport: transport.at(2, PORT) };

const isEthernet = metaField(k.NFT_META_IIFTYPE, HOST_U16).is(ARPHRD_ETHER);
export const ether = { daddr: ll.daddr.implying(isEthernet), saddr: ll.saddr.implying(isEthernet) };

export const isTcp = meta.l4proto.is(IPPROTO_TCP);
export const tcp = {
  sport: th.sport.implying(isTcp),
  dport: th.dport.implying(isTcp),
  ports: th.at(0, PORT_PAIR).implying(isTcp),
  flags: th.at(13, U8).implying(isTcp),
  /** `ct original proto-dst` */
  originalDport: ctOriginal(k.NFT_CT_PROTO_DST, PORT).implying(isTcp),
};

export const isUdp = meta.l4proto.is(IPPROTO_UDP);
export const udp = { originalDport: ctOriginal(k.NFT_CT_PROTO_DST, PORT).implying(isUdp) };

function addressField(offset: number, type: DataType<Ip>, checksums: Checksums): SettableOperand<Ip> {
  return new SettableOperand(
    type,
    (register) => nh.at(offset, type).load(register),
    (register) => [storePayload(offset, type.bytes, register, checksums)],
  );
}

export const arp = {
  operation: nh.at(6, U16),
  saddrIp: addressField(14, IP.v4, {}),
  daddrIp: addressField(24, IP.v4, {}),
};

function ipFields(family: Family) {
  const { ttlAt, sourceAt, destinationAt, checksumAt } = IP_HEADER[family];
  const checksums = { headerAt: checksumAt, isInPseudoHeader: true } as const;
  const isIcmp = meta.l4proto.is(family === 'v4' ? IPPROTO_ICMP : IPPROTO_ICMPV6);
  return {
    saddr: addressField(sourceAt, IP[family], checksums),
    daddr: addressField(destinationAt, IP[family], checksums),
    /** `ct original ip daddr` */
    originalDaddr: ctOriginal<Ip>(family === 'v4' ? k.NFT_CT_DST_IP : k.NFT_CT_DST_IP6, IP[family]),
    /** For IPv6, the hop limit. */
    ttl: nh.at(ttlAt, U8),
    /** Keeps the value that a map's `lookup()` has found. */
    setTtl(ttl: number): Statement {
      const store = (length: number) =>
        storePayload(ttlAt, length, SCRATCH_REGISTER, { headerAt: checksumAt });
      if (family === 'v6') return [...constant(U8, ttl).load(SCRATCH_REGISTER), store(1)];
      // The IPv4 checksum is computed over 16-bit words, so also rewrite the next byte, the protocol.
      const change = bitwise(SCRATCH_REGISTER, Uint8Array.of(0, 0xff), Uint8Array.of(ttl, 0));
      return [...nh.at(ttlAt, U16).load(SCRATCH_REGISTER), change, store(2)];
    },
    /** For IPv6, ICMPv6. */
    isIcmp,
    icmpType: th.at(0, U8).implying(isIcmp),
  };
}

/** nft's `ip` and `ip6`. A table for both families begins with `const ip = IP_FIELDS[family]`. */
export const IP_FIELDS = { v4: ipFields('v4'), v6: ipFields('v6') };
