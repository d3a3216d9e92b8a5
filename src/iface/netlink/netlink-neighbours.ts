/**
 * Static neighbours let this host forward packets to another host that has no address on the link. nftables can forward only to an
 * IP, so lbd derives one from the host's MAC, and adds a permanent ARP or NDP entry for it. The IP never appears in a packet.
 */

import { ByteWriter } from '../../lib/bytes.ts';
import {
  FAMILY_BITS,
  type Family,
  familyOf,
  type Ip,
  ipFromNumber,
  ipToBytes,
  ipToNumber,
  type Prefix,
} from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { macToBytes } from '../mac.ts';
import type { IfIndex, Neighbour } from '../types.ts';
import {
  NDA_DST,
  NDA_LLADDR,
  NLM_F_ACK,
  NLM_F_CREATE,
  NLM_F_REPLACE,
  NLM_F_REQUEST,
  RTM_DELNEIGH,
  RTM_GETNEIGH,
  RTM_NEWNEIGH,
} from './netlink-constants.ts';
import { beginMessage, endMessage, wireFamily, writeAttribute } from './netlink-message.ts';

export type StaticNeighbour = { readonly ifIndex: IfIndex; readonly ip: Ip; readonly mac: Mac };

const NUD_PROBE = 0x10;
const NUD_PERMANENT = 0x80;
const NTF_USE = 0x01;
/** The IPs of static neighbours. IPv4's are reserved (RFC 1112), and have room for the last 27 bits of a MAC. IPv6's are link-local. */
export const STATIC_NEIGHBOUR_PREFIXES: Readonly<Record<Family, Prefix>> = {
  v4: { network: '240.0.0.0' as Ip, length: 5 },
  v6: { network: 'fe80::6c62:0:0:0' as Ip, length: 80 },
};

/** The IP that stands for the machine with this MAC. */
export function staticNeighbourIp(mac: Mac, family: Family): Ip {
  const { network, length } = STATIC_NEIGHBOUR_PREFIXES[family];
  const bits = BigInt.asUintN(FAMILY_BITS[family] - length, BigInt(`0x${mac.replaceAll(':', '')}`));
  return ipFromNumber(family, ipToNumber(network) | bits);
}

/** Whether lbd added this entry: its IP is the one derived from its MAC. */
export function isStaticNeighbour(entry: Neighbour): entry is Neighbour & StaticNeighbour {
  return entry.mac !== undefined && entry.ip === staticNeighbourIp(entry.mac, familyOf(entry.ip));
}

/** Encodes the request for one neighbour entry of any kind, as `ip neighbour get` does. */
export function encodeNeighbourQuery(sequence: number, ifIndex: IfIndex, ip: Ip): Uint8Array {
  const writer = new ByteWriter(64);
  const start = beginMessage(writer, RTM_GETNEIGH, NLM_F_REQUEST | NLM_F_ACK, sequence);
  writer
    .u8(wireFamily(familyOf(ip)))
    .zeros(3)
    .u32Host(ifIndex)
    .zeros(4);
  writeAttribute(writer, NDA_DST, ipToBytes(ip));
  return endMessage(writer, start).finish();
}

/** Encodes the request that makes the kernel resolve a neighbour as a packet to it would, or probe the MAC that it has learnt. */
export function encodeNeighbourCheck(
  sequence: number,
  kind: 'resolve' | 'probe',
  ifIndex: IfIndex,
  ip: Ip,
): Uint8Array {
  const writer = new ByteWriter(64);
  const start = beginMessage(writer, RTM_NEWNEIGH, NLM_F_CREATE | NLM_F_REQUEST | NLM_F_ACK, sequence);
  writer
    .u8(wireFamily(familyOf(ip)))
    .zeros(3)
    .u32Host(ifIndex)
    .u16Host(kind === 'probe' ? NUD_PROBE : 0)
    .u8(kind === 'resolve' ? NTF_USE : 0)
    .zeros(1);
  writeAttribute(writer, NDA_DST, ipToBytes(ip));
  return endMessage(writer, start).finish();
}

/** Encodes the request that adds or deletes a permanent neighbour entry (struct ndmsg in linux/neighbour.h). */
export function encodeNeighbourRequest(
  sequence: number,
  kind: 'add' | 'delete',
  { ifIndex, ip, mac }: StaticNeighbour,
): Uint8Array {
  const writer = new ByteWriter(64);
  const [type, flags] = kind === 'add' ? [RTM_NEWNEIGH, NLM_F_CREATE | NLM_F_REPLACE] : [RTM_DELNEIGH, 0];
  const start = beginMessage(writer, type, flags | NLM_F_REQUEST | NLM_F_ACK, sequence);
  writer
    .u8(wireFamily(familyOf(ip)))
    .zeros(3)
    .u32Host(ifIndex)
    .u16Host(NUD_PERMANENT)
    .zeros(2);
  writeAttribute(writer, NDA_DST, ipToBytes(ip));
  writeAttribute(writer, NDA_LLADDR, macToBytes(mac));
  return endMessage(writer, start).finish();
}
