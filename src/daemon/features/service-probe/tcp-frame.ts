/** The Ethernet frames of a probe: a SYN or a reset, and the reply to a SYN. */

import { MAC_LENGTH, macFromBytes, macToBytes } from '../../../iface/mac.ts';
import { ByteReader, ByteWriter } from '../../../lib/bytes.ts';
import { internetChecksum } from '../../../lib/checksum.ts';
import { type Family, familyOf, type Ip, ipFromBytes, ipToBytes } from '../../../lib/ip.ts';
import type { Mac } from '../../../lib/mac.ts';
import { fail, ok, type Result } from '../../../lib/result.ts';
import { ACK, IP_HEADER, RST, SYN } from '../../../nft/fields.ts';
import { ETH_P_IP, ETH_P_IPV6, IPPROTO_TCP } from '../../../sys/constants.ts';
import { buildSegment, type TcpEnd, type TcpSegment } from '../common/tcp-segment.ts';

export const ETHER_TYPES = { v4: ETH_P_IP, v6: ETH_P_IPV6 } as const;
export const ETHERNET_HEADER_BYTES = 14;
/** A client's usual TTL. lbd's own rules take a packet with a low one for a packet that another host has forwarded. */
const TTL = 64;
const DONT_FRAGMENT = 0x4000;

export type Reply = {
  readonly kind: 'accepted' | 'refused';
  readonly ethernetSource: Mac;
  readonly from: TcpEnd;
  readonly toPort: number;
  readonly acknowledged: number;
};

export function encodeFrame(fromMac: Mac, toMac: Mac, segment: TcpSegment): Uint8Array {
  const tcp = buildSegment(segment);
  return new ByteWriter()
    .bytes(macToBytes(toMac))
    .bytes(macToBytes(fromMac))
    .u16(ETHER_TYPES[familyOf(segment.to.ip)])
    .bytes(ipHeader(segment.from.ip, segment.to.ip, tcp.length))
    .bytes(tcp)
    .finish();
}

function ipHeader(from: Ip, to: Ip, payloadBytes: number): Uint8Array {
  const withAddresses = (start: ByteWriter) => start.bytes(ipToBytes(from)).bytes(ipToBytes(to)).finish();
  if (familyOf(to) === 'v6')
    return withAddresses(new ByteWriter().u8(0x60).zeros(3).u16(payloadBytes).u8(IPPROTO_TCP).u8(TTL));
  const header = (checksum: number) =>
    withAddresses(
      new ByteWriter()
        .u16(0x4500)
        .u16(IP_HEADER.v4.bytes + payloadBytes)
        .u16(0)
        .u16(DONT_FRAGMENT)
        .u8(TTL)
        .u8(IPPROTO_TCP)
        .u16(checksum),
    );
  return header(internetChecksum(header(0)));
}

/** Decodes a SYN-ACK or a reset without IP options or extension headers. With offloading, its checksum may be unfinished. */
export function decodeReply(family: Family, frame: Uint8Array): Result<Reply, { readonly code: string }> {
  const { bytes, protocolAt, sourceAt, destinationAt } = IP_HEADER[family];
  const packet = frame.subarray(ETHERNET_HEADER_BYTES);
  const ethernetSource = macFromBytes(frame.subarray(MAC_LENGTH, 2 * MAC_LENGTH));
  const ip = ipFromBytes(packet.subarray(sourceAt, destinationAt));
  const tcp = new ByteReader(packet.subarray(bytes));
  const [port, toPort] = [tcp.u16(), tcp.u16()];
  tcp.skip(4);
  const acknowledged = tcp.u32();
  const flags = tcp.u16() & (SYN | RST | ACK);
  if (tcp.overrun || ethernetSource === undefined || ip === undefined) return fail({ code: 'truncated' });
  if (packet[protocolAt] !== IPPROTO_TCP || (flags !== (SYN | ACK) && flags !== (RST | ACK)))
    return fail({ code: 'no-reply' });
  const kind = flags === (SYN | ACK) ? 'accepted' : 'refused';
  return ok({ kind, ethernetSource, from: { ip, port }, toPort, acknowledged });
}
