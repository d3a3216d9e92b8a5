import { assert } from '../../lib/assert.ts';
import { ByteReader, ByteWriter } from '../../lib/bytes.ts';
import { type Ip, ipToBytes } from '../../lib/ip.ts';
import { AF_INET, AF_INET6, AF_NETLINK, AF_PACKET, AF_UNIX } from '../constants.ts';

/** The size of the path in a unix socket address (sun_path, linux/un.h). */
const UNIX_PATH_MAX = 108;
/** The size of the hardware address in a packet socket address (sll_addr, linux/if_packet.h). */
const MAX_LINK_ADDRESS_BYTES = 8;

/** Encodes a netlink address (sockaddr_nl), by default the kernel's. `groups` is a bit mask of the first 32 multicast groups. */
export function sockaddrNetlink(pid = 0, groups = 0): Uint8Array {
  return new ByteWriter(12).u16Host(AF_NETLINK).u16(0).u32Host(pid).u32Host(groups).finish();
}

/** Decodes a netlink sender address; undefined if it is not a sockaddr_nl. Only pid 0 is the kernel. */
export function parseSockaddrNetlink(
  bytes: Uint8Array,
): { readonly pid: number; readonly groups: number } | undefined {
  const reader = new ByteReader(bytes);
  const family = reader.u16Host();
  reader.skip(2);
  const parsed = { pid: reader.u32Host(), groups: reader.u32Host() };
  return reader.overrun || family !== AF_NETLINK ? undefined : parsed;
}

/** Encodes a packet socket address (sockaddr_ll). `protocol` is an ETH_P_* in host order. Only SOCK_DGRAM needs the `destination` MAC. */
export function sockaddrPacket(
  ifIndex: number,
  protocol: number,
  destination: Uint8Array = new Uint8Array(0),
): Uint8Array {
  assert(
    destination.length <= MAX_LINK_ADDRESS_BYTES,
    `hardware address of ${destination.length} bytes, at most 8`,
  );
  return new ByteWriter(20)
    .u16Host(AF_PACKET)
    .u16(protocol)
    .i32Host(ifIndex)
    .u16(0) // sll_hatype
    .u8(0) // sll_pkttype
    .u8(destination.length)
    .bytes(destination)
    .zeros(MAX_LINK_ADDRESS_BYTES - destination.length)
    .finish();
}

export type PacketSender = {
  readonly ifIndex: number;
  /** The frame's EtherType (ETH_P_*), in host byte order. */
  readonly protocol: number;
  /** The NIC's link type (ARPHRD_*). */
  readonly hardwareType: number;
  /** How the frame was addressed: PACKET_HOST, PACKET_BROADCAST, PACKET_OUTGOING, ... */
  readonly packetType: number;
  readonly hardwareAddress: Uint8Array;
};

/** Decodes the sender address of a packet socket; undefined if the bytes are not a sockaddr_ll. */
export function parseSockaddrPacket(bytes: Uint8Array): PacketSender | undefined {
  const reader = new ByteReader(bytes);
  const family = reader.u16Host();
  const protocol = reader.u16();
  const ifIndex = reader.i32Host();
  const hardwareType = reader.u16Host();
  const packetType = reader.u8();
  const hardwareAddress = reader.bytes(reader.u8());
  if (reader.overrun || family !== AF_PACKET) return undefined;
  return { ifIndex, protocol, hardwareType, packetType, hardwareAddress };
}

/** Encodes an IPv4 socket address (sockaddr_in). `address` has 4 bytes in network order. */
export function sockaddrInet(address: Uint8Array, port: number): Uint8Array {
  assert(address.length === 4, `IPv4 address of ${address.length} bytes`);
  return new ByteWriter(16).u16Host(AF_INET).u16(port).bytes(address).zeros(8).finish();
}

/** Encodes an IPv6 socket address (sockaddr_in6). `scopeId` is the interface index, needed for link-local addresses. */
export function sockaddrInet6(address: Uint8Array, port: number, scopeId = 0): Uint8Array {
  assert(address.length === 16, `IPv6 address of ${address.length} bytes`);
  return new ByteWriter(28)
    .u16Host(AF_INET6)
    .u16(port)
    .u32(0) // sin6_flowinfo
    .bytes(address)
    .u32Host(scopeId)
    .finish();
}

export function sockaddrOf(ip: Ip, port: number, scopeId = 0): Uint8Array {
  const bytes = ipToBytes(ip);
  return bytes.length === 4 ? sockaddrInet(bytes, port) : sockaddrInet6(bytes, port, scopeId);
}

/** Decodes an IPv6 socket address; undefined if the bytes are not a sockaddr_in6. */
export function parseSockaddrInet6(
  bytes: Uint8Array,
): { readonly address: Uint8Array; readonly port: number; readonly scopeId: number } | undefined {
  const reader = new ByteReader(bytes);
  const family = reader.u16Host();
  const port = reader.u16();
  reader.skip(4);
  const address = reader.bytes(16);
  const scopeId = reader.u32Host();
  return reader.overrun || family !== AF_INET6 ? undefined : { address, port, scopeId };
}

/** Encodes a unix socket address (sockaddr_un); a leading `@` means the abstract namespace. Undefined if the path is empty or too long. */
export function sockaddrUnix(path: string): Uint8Array | undefined {
  const isAbstract = path.startsWith('@');
  const name = new TextEncoder().encode(isAbstract ? path.slice(1) : path);
  // The limit includes one NUL: before an abstract name, or after a path.
  if (name.length === 0 || name.length + 1 > UNIX_PATH_MAX || name.includes(0)) return undefined;
  const writer = new ByteWriter(2 + UNIX_PATH_MAX).u16Host(AF_UNIX);
  return isAbstract ? writer.u8(0).bytes(name).finish() : writer.bytes(name).u8(0).finish();
}
