/** What all NDP messages share: the Ethernet (RFC 2464), IPv6 and ICMPv6 headers, validation (RFC 4861 6.1, 7.1) and options (4.6). */

import { assert } from '../../lib/assert.ts';
import { ByteReader, ByteWriter } from '../../lib/bytes.ts';
import { transportChecksum } from '../../lib/checksum.ts';
import { type Ip, ipFromBytes, ipToBytes } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import { ETH_P_IPV6, IPPROTO_ICMPV6 } from '../../sys/constants.ts';
import { isUnicastMac, MAC_LENGTH, macFromBytes, macToBytes } from '../mac.ts';
import type { FrameProblem } from './arp-codec.ts';

const OPTION_SOURCE_LINK_LAYER = 1;
const OPTION_TARGET_LINK_LAYER = 2;
/** The hop limit that NDP requires, which proves that no router forwarded the packet (RFC 4861 3.1). */
const HOP_LIMIT = 255;
const ETHERNET_HEADER_BYTES = 14;
const IPV6_HEADER_BYTES = 40;
/** The offset of the ICMPv6 message in the frame. */
export const ICMP_OFFSET = ETHERNET_HEADER_BYTES + IPV6_HEADER_BYTES;
/** The offset of the IPv6 source address in the frame. */
export const SOURCE_OFFSET = ETHERNET_HEADER_BYTES + 8;
const ICMP_HEADER_BYTES = 4;
const V6_LENGTH = 16;

export type NdEnvelope = {
  readonly ethernetSource: Mac;
  readonly ethernetDestination: Mac;
  readonly sourceIp: Ip;
  readonly destinationIp: Ip;
};

export type NdPacket = {
  readonly envelope: NdEnvelope;
  /** The ICMPv6 type. */
  readonly type: number;
  /** The bytes after the checksum. */
  readonly body: Uint8Array;
};

export type NdPacketProblem =
  'truncated' | 'not-ipv6' | 'not-neighbor-discovery' | 'bad-hop-limit' | 'bad-checksum' | 'bad-code';

type Decoded = Result<NdPacket, FrameProblem<NdPacketProblem>>;

/**
 * Decodes an Ethernet frame with an ICMPv6 message, and never throws. `bodyBytes` maps each accepted type to its minimum body length.
 * Rejects packets with extension headers, which NDP does not use.
 */
export function decodeNdPacket(frame: Uint8Array, bodyBytes: ReadonlyMap<number, number>): Decoded {
  const reader = new ByteReader(frame);
  const ethernetDestination = macFromBytes(reader.bytes(MAC_LENGTH));
  const ethernetSource = macFromBytes(reader.bytes(MAC_LENGTH));
  const etherType = reader.u16();
  if (!reader.overrun && etherType !== ETH_P_IPV6) return problem('not-ipv6', 12, `EtherType ${etherType}`);
  const version = reader.u32() >>> 28;
  const payloadLength = reader.u16();
  const nextHeader = reader.u8();
  const hopLimit = reader.u8();
  const source = reader.bytes(V6_LENGTH);
  const destination = reader.bytes(V6_LENGTH);
  if (reader.overrun || payloadLength > reader.remaining) return truncated(frame);
  if (version !== 6) return problem('not-ipv6', ETHERNET_HEADER_BYTES, `version ${version}`);
  if (nextHeader !== IPPROTO_ICMPV6) {
    return problem('not-neighbor-discovery', ETHERNET_HEADER_BYTES + 6, `next header ${nextHeader}`);
  }
  const sourceIp = ipFromBytes(source);
  const destinationIp = ipFromBytes(destination);
  if (ethernetSource === undefined || ethernetDestination === undefined) return truncated(frame);
  if (sourceIp === undefined || destinationIp === undefined) return truncated(frame);
  const icmp = reader.bytes(payloadLength);
  const [type = 0, code = 0] = icmp;
  const minBytes = ICMP_HEADER_BYTES + (bodyBytes.get(type) ?? Number.POSITIVE_INFINITY);
  if (!Number.isFinite(minBytes))
    return problem('not-neighbor-discovery', ICMP_OFFSET, `ICMPv6 type ${type}`);
  if (icmp.length < minBytes) return problem('truncated', ICMP_OFFSET, `${icmp.length} of ${minBytes} bytes`);
  if (hopLimit !== HOP_LIMIT) return problem('bad-hop-limit', ETHERNET_HEADER_BYTES + 7, `${hopLimit}`);
  const sum = checksum(source, destination, icmp);
  if (sum !== 0) return problem('bad-checksum', ICMP_OFFSET + 2, `sum ${sum.toString(16)}`);
  if (code !== 0) return problem('bad-code', ICMP_OFFSET + 1, `${code}`);
  const envelope = { ethernetSource, ethernetDestination, sourceIp, destinationIp };
  return ok({ envelope, type, body: icmp.subarray(ICMP_HEADER_BYTES) });
}

export function encodeNdPacket({ envelope, type, body }: NdPacket): Uint8Array {
  const source = ipToBytes(envelope.sourceIp);
  const destination = ipToBytes(envelope.destinationIp);
  const icmp = new ByteWriter(ICMP_HEADER_BYTES + body.length).u8(type).u8(0).u16(0).bytes(body).finish();
  new DataView(icmp.buffer, icmp.byteOffset).setUint16(2, checksum(source, destination, icmp));
  const writer = new ByteWriter(ICMP_OFFSET + icmp.length);
  writer.bytes(macToBytes(envelope.ethernetDestination)).bytes(macToBytes(envelope.ethernetSource));
  writer.u16(ETH_P_IPV6).u32(0x6000_0000).u16(icmp.length).u8(IPPROTO_ICMPV6).u8(HOP_LIMIT);
  return writer.bytes(source).bytes(destination).bytes(icmp).finish();
}

/** An NDP option. `value` is the bytes after the type and length. */
export type NdOption = { readonly type: number; readonly value: Uint8Array };

/** Reads all remaining options. Returns undefined if one has length zero or overruns the message. */
export function readOptions(reader: ByteReader): readonly NdOption[] | undefined {
  const options: NdOption[] = [];
  while (reader.remaining > 0) {
    const type = reader.u8();
    const length = reader.u8() * 8;
    const value = reader.bytes(length - 2);
    if (reader.overrun) return undefined;
    options.push({ type, value });
  }
  return options;
}

/** The MAC in the first source or target link-layer address option, if any; `bad` if it is not a valid unicast MAC. */
export function linkLayerOf(
  options: readonly NdOption[],
  role: 'source' | 'target',
): Mac | undefined | 'bad' {
  const type = role === 'source' ? OPTION_SOURCE_LINK_LAYER : OPTION_TARGET_LINK_LAYER;
  const option = options.find((each) => each.type === type);
  if (option === undefined) return undefined;
  const mac = macFromBytes(option.value);
  return mac === undefined || !isUnicastMac(mac) ? 'bad' : mac;
}

export function writeLinkLayer(writer: ByteWriter, role: 'source' | 'target', mac: Mac): void {
  const type = role === 'source' ? OPTION_SOURCE_LINK_LAYER : OPTION_TARGET_LINK_LAYER;
  writer.u8(type).u8(1).bytes(macToBytes(mac));
}

/** The MAC of an IPv6 multicast group: `33:33` and the group's last four bytes (RFC 2464 7). */
export function multicastMac(group: Ip): Mac {
  const bytes = Uint8Array.of(0x33, 0x33, ...ipToBytes(group).subarray(12));
  const mac = macFromBytes(bytes);
  assert(mac !== undefined, 'six bytes are a MAC address');
  return mac;
}

function problem(code: NdPacketProblem, offset: number, detail: string): Decoded {
  return fail({ code, offset, detail });
}

function truncated(frame: Uint8Array): Decoded {
  return problem('truncated', frame.length, `${frame.length} bytes`);
}

/** The ICMPv6 checksum over the pseudo-header and the message (RFC 4443 2.3). It is 0 for a message that includes a valid checksum. */
function checksum(source: Uint8Array, destination: Uint8Array, icmp: Uint8Array): number {
  return transportChecksum(IPPROTO_ICMPV6, source, destination, icmp);
}
