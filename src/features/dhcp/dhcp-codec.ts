/** DHCPv4 client messages (RFC 2131 2, RFC 2132). All frames are broadcast, because the VIP may be on another host, or on none. */

import { MAC_BROADCAST, MAC_LENGTH, macFromBytes, macToBytes } from '../../iface/mac.ts';
import type { FrameProblem } from '../../iface/wire/arp-codec.ts';
import { ByteReader, ByteWriter } from '../../lib/bytes.ts';
import { type Ip, ipFromBytes, ipToBytes } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import { ETH_P_IP, IPPROTO_UDP } from '../../sys/constants.ts';

const SERVER_PORT = 67;
export const CLIENT_PORT = 68;
const V4_UNSPECIFIED = '0.0.0.0' as Ip;
const V4_BROADCAST = '255.255.255.255' as Ip;
const ETHERNET_HEADER = 14;
const IP_HEADER = 20;
const UDP_HEADER = 8;
const MORE_FRAGMENTS_AND_OFFSET = 0x3fff;

const BOOTREQUEST = 1;
const BOOTREPLY = 2;
const HTYPE_ETHERNET = 1;
const BROADCAST_FLAG = 0x8000;
const MAGIC_COOKIE = 0x6382_5363;
/** Field lengths in bytes: `chaddr`, and `sname` (64) plus `file` (128). */
const [CHADDR_LENGTH, SNAME_AND_FILE_LENGTH] = [16, 192];
/** BOOTP relays drop shorter messages (RFC 1542 2.1). */
const MIN_MESSAGE_BYTES = 300;

const OPTION_PAD = 0;
const OPTION_SUBNET_MASK = 1;
const OPTION_ROUTER = 3;
const OPTION_HOST_NAME = 12;
const OPTION_REQUESTED_ADDRESS = 50;
const OPTION_LEASE_TIME = 51;
const OPTION_MESSAGE_TYPE = 53;
const OPTION_SERVER_ID = 54;
const OPTION_PARAMETERS = 55;
const OPTION_CLIENT_ID = 61;
const OPTION_END = 255;

const REQUEST_TYPES = { discover: 1, request: 3, decline: 4, release: 7 } as const;
const REPLY_TYPES: ReadonlyMap<number, DhcpReply['type']> = new Map([
  [2, 'offer'],
  [5, 'ack'],
  [6, 'nak'],
]);
/** The lease time that means "never expires". */
const INFINITE_LEASE_S = 0xffff_ffff;

/** How a DHCP server identifies a client. */
export type DhcpIdentity = {
  /** The client's MAC, sent as `chaddr` and in the client identifier option. Frames use the NIC's MAC as their source instead. */
  readonly mac: Mac;
  /** The host name that the client sends (option 12), a DNS label. Many routers resolve it to the leased address. */
  readonly hostName: string;
};

/** A message from lbd to a DHCP server, without the client's identity. */
export type DhcpRequest = {
  readonly type: keyof typeof REQUEST_TYPES;
  readonly xid: number;
  /** The address to request, decline or release. Sent as option 50, or for a release in `ciaddr` (RFC 2131, table 5). */
  readonly ip: Ip | undefined;
  /** Option 54: the server whose offer lbd accepts or whose lease it releases. */
  readonly server: Ip | undefined;
};

export type DhcpReply = {
  readonly type: 'offer' | 'ack' | 'nak';
  readonly ethernetSource: Mac;
  readonly xid: number;
  /** `chaddr`: the client that the reply is for. */
  readonly clientMac: Mac;
  /** The offered or leased address (`yiaddr`). `0.0.0.0` in a NAK. */
  readonly ip: Ip;
  readonly server: Ip;
  /** The lease time. Infinity for a permanent lease, 0 in a NAK. */
  readonly leaseMs: number;
};

export type DhcpProblem = 'truncated' | 'not-dhcp' | 'fragment' | 'other-client' | 'bad-option' | 'no-lease';

type Decoded = Result<DhcpReply, FrameProblem<DhcpProblem>>;

/**
 * Decodes an Ethernet frame with a server's reply. Never throws. The UDP checksum is not verified, because a virtual NIC delivers
 * local packets before it is computed. Options in `sname` and `file` (option 52) are ignored: servers use them only on overflow, and
 * lbd requests few options.
 */
export function decodeDhcp(frame: Uint8Array): Decoded {
  const reader = new ByteReader(frame);
  reader.skip(MAC_LENGTH);
  const ethernetSource = macFromBytes(reader.bytes(MAC_LENGTH));
  const etherType = reader.u16();
  const header = reader.u8();
  reader.skip(5);
  const fragment = reader.u16();
  reader.skip(1);
  const protocol = reader.u8();
  reader.skip(10);
  if (reader.overrun || ethernetSource === undefined) return truncated(frame);
  if (etherType !== ETH_P_IP || header >> 4 !== 4 || protocol !== IPPROTO_UDP)
    return problem('not-dhcp', 12, `EtherType ${etherType}, protocol ${protocol}`);
  if ((fragment & MORE_FRAGMENTS_AND_OFFSET) !== 0) return problem('fragment', 20, `${fragment}`);
  reader.skip((header & 0xf) * 4 - IP_HEADER);
  const [sourcePort, destinationPort] = [reader.u16(), reader.u16()];
  const length = reader.u16() - UDP_HEADER;
  reader.skip(2);
  const bootpOffset = reader.offset;
  const message = new ByteReader(reader.bytes(length));
  if (reader.overrun) return truncated(frame);
  if (sourcePort !== SERVER_PORT || destinationPort !== CLIENT_PORT)
    return problem('not-dhcp', 34, `port ${sourcePort} to ${destinationPort}`);
  return decodeMessage(message, ethernetSource, bootpOffset);
}

function decodeMessage(reader: ByteReader, ethernetSource: Mac, start: number): Decoded {
  const [operation, hardware, hardwareLength] = [reader.u8(), reader.u8(), reader.u8()];
  reader.skip(1);
  const xid = reader.u32();
  reader.skip(8);
  const ip = ipFromBytes(reader.bytes(4));
  reader.skip(8);
  const clientMac = macFromBytes(reader.bytes(CHADDR_LENGTH).subarray(0, MAC_LENGTH));
  reader.skip(SNAME_AND_FILE_LENGTH);
  const cookie = reader.u32();
  if (reader.overrun || ip === undefined || clientMac === undefined)
    return problem('truncated', start + reader.offset, 'expected at least 240 bytes');
  if (operation !== BOOTREPLY || cookie !== MAGIC_COOKIE)
    return problem('not-dhcp', start, `operation ${operation}, cookie ${cookie}`);
  if (hardware !== HTYPE_ETHERNET || hardwareLength !== MAC_LENGTH)
    return problem('other-client', start + 1, `hardware type ${hardware}`);
  const optionsOffset = start + reader.offset;
  const options = readOptions(reader);
  const type = REPLY_TYPES.get(options?.get(OPTION_MESSAGE_TYPE)?.[0] ?? 0);
  const server = ipFromBytes(options?.get(OPTION_SERVER_ID) ?? new Uint8Array(0));
  if (type === undefined || server?.includes('.') !== true)
    return problem('bad-option', optionsOffset, 'missing message type or server identifier');
  const reply = { type, ethernetSource, xid, clientMac, server };
  if (type === 'nak') return ok({ ...reply, ip: V4_UNSPECIFIED, leaseMs: 0 });
  const leaseS = new ByteReader(options?.get(OPTION_LEASE_TIME) ?? new Uint8Array(0)).u32();
  if (leaseS === 0 || ip === V4_UNSPECIFIED)
    return problem('no-lease', optionsOffset, `${ip} for ${leaseS} s`);
  return ok({
    ...reply,
    ip,
    leaseMs: leaseS === INFINITE_LEASE_S ? Number.POSITIVE_INFINITY : leaseS * 1_000,
  });
}

/** Returns the first value of each option, or undefined if an option is truncated. The one-byte code bounds the map to 255 entries. */
function readOptions(reader: ByteReader): ReadonlyMap<number, Uint8Array> | undefined {
  const options = new Map<number, Uint8Array>();
  while (reader.remaining > 0) {
    const code = reader.u8();
    if (code === OPTION_END) break;
    if (code === OPTION_PAD) continue;
    const value = reader.bytes(reader.u8());
    if (reader.overrun) return undefined;
    if (!options.has(code)) options.set(code, value);
  }
  return options;
}

function problem(code: DhcpProblem, offset: number, detail: string): Decoded {
  return fail({ code, offset, detail });
}

function truncated(frame: Uint8Array): Decoded {
  return problem('truncated', frame.length, `${frame.length} bytes`);
}

/** Encodes a whole Ethernet frame. `sender` must be the NIC's own MAC, because switches with port security drop any other. */
export function encodeDhcp(
  sender: Mac,
  { mac, hostName }: DhcpIdentity,
  { type, xid, ip, server }: DhcpRequest,
): Uint8Array {
  const isRelease = type === 'release';
  const message = new ByteWriter(MIN_MESSAGE_BYTES);
  message.u8(BOOTREQUEST).u8(HTYPE_ETHERNET).u8(MAC_LENGTH).u8(0).u32(xid).u16(0).u16(BROADCAST_FLAG);
  message.bytes(ipToBytes(isRelease && ip !== undefined ? ip : V4_UNSPECIFIED)).zeros(12);
  message.bytes(macToBytes(mac)).zeros(CHADDR_LENGTH - MAC_LENGTH + SNAME_AND_FILE_LENGTH);
  message.u32(MAGIC_COOKIE);
  const option = (code: number, value: Uint8Array) => message.u8(code).u8(value.length).bytes(value);
  option(OPTION_MESSAGE_TYPE, Uint8Array.of(REQUEST_TYPES[type]));
  option(OPTION_CLIENT_ID, Uint8Array.of(HTYPE_ETHERNET, ...macToBytes(mac)));
  if (ip !== undefined && !isRelease) option(OPTION_REQUESTED_ADDRESS, ipToBytes(ip));
  if (server !== undefined) option(OPTION_SERVER_ID, ipToBytes(server));
  if (type === 'discover' || type === 'request') {
    option(OPTION_HOST_NAME, new TextEncoder().encode(hostName));
    const requestedOptions = [OPTION_SUBNET_MASK, OPTION_ROUTER, OPTION_LEASE_TIME, OPTION_SERVER_ID];
    option(OPTION_PARAMETERS, Uint8Array.from(requestedOptions));
  }
  message.u8(OPTION_END).zeros(Math.max(0, MIN_MESSAGE_BYTES - message.length));
  return broadcastFrame(sender, message.finish());
}

function broadcastFrame(sender: Mac, message: Uint8Array): Uint8Array {
  const length = IP_HEADER + UDP_HEADER + message.length;
  const ip = new ByteWriter(IP_HEADER).u8(0x45).u8(0).u16(length).u32(0).u8(64).u8(IPPROTO_UDP).u16(0);
  const header = ip.bytes(ipToBytes(V4_UNSPECIFIED)).bytes(ipToBytes(V4_BROADCAST)).finish();
  new DataView(header.buffer, header.byteOffset).setUint16(10, headerChecksum(header));
  const writer = new ByteWriter(ETHERNET_HEADER + length);
  writer.bytes(macToBytes(MAC_BROADCAST)).bytes(macToBytes(sender)).u16(ETH_P_IP).bytes(header);
  // The UDP header. Its checksum stays 0, because it is optional over IPv4 (RFC 768).
  writer
    .u16(CLIENT_PORT)
    .u16(SERVER_PORT)
    .u16(length - IP_HEADER)
    .u16(0);
  return writer.bytes(message).finish();
}

/** The IPv4 header checksum (RFC 791 3.1). The checksum field of `header` must be 0. */
function headerChecksum(header: Uint8Array): number {
  const reader = new ByteReader(header);
  let sum = 0;
  while (reader.remaining > 0) sum += reader.u16();
  while (sum > 0xffff) sum = (sum & 0xffff) + (sum >>> 16);
  return ~sum & 0xffff;
}
