/** A TCP segment in an Ethernet frame, which lbd can send to any host's MAC and with any source address. */

import { macToBytes } from '../../iface/mac.ts';
import { ByteWriter } from '../../lib/bytes.ts';
import { internetChecksum } from '../../lib/checksum.ts';
import { familyOf, type Ip, ipToBytes } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { IP_HEADER } from '../../nft/fields.ts';
import { ETH_P_IP, ETH_P_IPV6, IPPROTO_TCP } from '../../sys/constants.ts';
import { buildSegment, type TcpSegment } from './tcp-segment.ts';

export const ETHER_TYPES = { v4: ETH_P_IP, v6: ETH_P_IPV6 } as const;
export const ETHERNET_HEADER_BYTES = 14;
/** A client's usual TTL. lbd's own rules take a packet with a low one for a packet that another host has forwarded. */
const CLIENT_TTL = 64;
const DONT_FRAGMENT = 0x4000;

export function encodeFrame(fromMac: Mac, toMac: Mac, segment: TcpSegment, ttl = CLIENT_TTL): Uint8Array {
  const tcp = buildSegment(segment);
  return new ByteWriter()
    .bytes(macToBytes(toMac))
    .bytes(macToBytes(fromMac))
    .u16(ETHER_TYPES[familyOf(segment.to.ip)])
    .bytes(ipHeader(segment.from.ip, segment.to.ip, tcp.length, ttl))
    .bytes(tcp)
    .finish();
}

function ipHeader(from: Ip, to: Ip, payloadBytes: number, ttl: number): Uint8Array {
  const withAddresses = (start: ByteWriter) => start.bytes(ipToBytes(from)).bytes(ipToBytes(to)).finish();
  if (familyOf(to) === 'v6')
    return withAddresses(new ByteWriter().u8(0x60).zeros(3).u16(payloadBytes).u8(IPPROTO_TCP).u8(ttl));
  const header = (checksum: number) =>
    withAddresses(
      new ByteWriter()
        .u16(0x4500)
        .u16(IP_HEADER.v4.bytes + payloadBytes)
        .u16(0)
        .u16(DONT_FRAGMENT)
        .u8(ttl)
        .u8(IPPROTO_TCP)
        .u16(checksum),
    );
  return header(internetChecksum(header(0)));
}
