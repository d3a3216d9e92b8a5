/** The codec for sock_diag(7), with which the kernel lists matching sockets. Reading 100,000 from /proc/net/tcp takes over a second. */

import { ByteReader, ByteWriter } from '../../lib/bytes.ts';
import { type Family, familyOf, type Ip, ipFromBytes, ipToBytes } from '../../lib/ip.ts';
import { AF_INET, AF_INET6, IPPROTO_TCP, IPPROTO_UDP } from '../constants.ts';

export type SocketQuery =
  /** TCP connections to any of these remote addresses. `withSent` also requests `sent` and `receivedSegments`. */
  | {
      readonly protocol: 'tcp';
      readonly remote: readonly Ip[];
      readonly family: Family;
      readonly withSent?: true;
    }
  /** TCP connections on any of these local IPs. IPv6 sockets can also have IPv4 connections. */
  | { readonly protocol: 'tcp'; readonly local: readonly Ip[]; readonly family: Family }
  /** Listening TCP sockets, or UDP sockets, with this local port. */
  | { readonly protocol: 'tcp' | 'udp'; readonly family: Family; readonly port: number | 'any' };

export type SocketRow = {
  readonly local: { readonly ip: Ip; readonly port: number };
  readonly remote: { readonly ip: Ip; readonly port: number };
  /** The index of the NIC that the socket is bound to, as for link-local addresses; 0 if unbound. */
  readonly ifIndex: number;
  readonly uid: number;
  readonly inode: number;
  /** The cgroup of the process that created the socket. */
  readonly cgroupId?: number;
  /** An IPv6 socket without a connection has IPV6_V6ONLY, so it gets no IPv4 traffic. */
  readonly isV6Only?: true;
  /** The data that a TCP connection has sent, including retransmissions. */
  readonly sent?: { readonly bytes: number; readonly segments: number };
  /** How many segments with data a TCP connection has received. */
  readonly receivedSegments?: number;
  /** False for a TCP connection that either side has begun to close. */
  readonly isEstablished: boolean;
  /** Identifies the socket to the kernel: its family and struct inet_diag_sockid. */
  readonly key: { readonly family: number; readonly id: Uint8Array };
};

// linux/netlink.h, linux/sock_diag.h, linux/inet_diag.h.
const NLM_F_REQUEST = 0x1;
const NLM_F_DUMP = 0x300;
const NLM_F_ACK = 0x4;
const SOCK_DIAG_BY_FAMILY = 20;
const SOCK_DESTROY = 21;
const INET_DIAG_REQ_BYTECODE = 1;
const INET_DIAG_BC_JMP = 1;
const INET_DIAG_BC_S_COND = 7;
const INET_DIAG_BC_D_COND = 8;
const INET_DIAG_INFO = 2;
const INET_DIAG_SKV6ONLY = 11;
const INET_DIAG_CGROUP_ID = 21;
/** Offsets in struct tcp_info. */
const TCPI_DATA_SEGS_IN = 152;
const TCPI_DATA_SEGS_OUT = 156;
const TCPI_BYTES_SENT = 200;
const TCP_ESTABLISHED = 1;
const TCP_LISTEN = 10;

const HEADER_BYTES = 16;
const ATTRIBUTE_HEADER_BYTES = 4;
/** struct inet_diag_bc_op and the struct inet_diag_hostcond after it, without the address. */
const CONDITION_BYTES = 4 + 8;
const JUMP_BYTES = 4;
const ADDRESS_BYTES = 16;
/** struct inet_diag_sockid: ports, addresses, NIC, cookie. */
const SOCKET_ID_BYTES = 2 + 2 + 2 * ADDRESS_BYTES + 4 + 8;
/** struct inet_diag_msg. */
const MESSAGE_BYTES = 4 + SOCKET_ID_BYTES + 5 * 4;
const ALL_STATES = 0xffff_ffff;

/** Encodes a sock_diag request to list the matching sockets. `decodeSockets()` decodes the replies. */
export function encodeSocketQuery(query: SocketQuery): Uint8Array {
  const isTcp = query.protocol === 'tcp';
  const port = 'port' in query && query.port !== 'any' ? query.port : 0;
  const state = 'port' in query ? TCP_LISTEN : TCP_ESTABLISHED;
  return encodeRequest(SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST | NLM_F_DUMP, {
    family: query.family === 'v4' ? AF_INET : AF_INET6,
    protocol: isTcp ? IPPROTO_TCP : IPPROTO_UDP,
    states: isTcp ? 1 << state : ALL_STATES,
    id: new ByteWriter()
      .u16(port)
      .zeros(SOCKET_ID_BYTES - 2)
      .finish(),
    filter: filterOf(query),
    extensions: 'withSent' in query ? 1 << (INET_DIAG_INFO - 1) : 0,
  });
}

function filterOf(query: SocketQuery): Uint8Array {
  if ('remote' in query) return anyAddressFilter(INET_DIAG_BC_D_COND, query.remote);
  if ('local' in query) return anyAddressFilter(INET_DIAG_BC_S_COND, query.local);
  return new Uint8Array(0);
}

/** Encodes a request to reset a TCP connection at both ends, as `ss -K` does. The kernel replies with an errno. */
export function encodeSocketDestroy({ key: { family, id } }: Pick<SocketRow, 'key'>): Uint8Array {
  const filter = new Uint8Array(0);
  return encodeRequest(SOCK_DESTROY, NLM_F_REQUEST | NLM_F_ACK, {
    family,
    protocol: IPPROTO_TCP,
    states: ALL_STATES,
    id,
    filter,
  });
}

/** Encodes a request for one TCP socket, in any state. The kernel finds it by hash, and replies with an errno if it is gone. */
export function encodeSocketLookup({ key }: Pick<SocketRow, 'key'>): Uint8Array {
  const request = { ...key, protocol: IPPROTO_TCP, states: ALL_STATES, filter: new Uint8Array(0) };
  return encodeRequest(SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, request);
}

/** The fields of a sock_diag request: struct inet_diag_req_v2, followed by an optional bytecode filter. */
type DiagRequest = {
  readonly family: number;
  readonly protocol: number;
  readonly extensions?: number;
  readonly states: number;
  readonly id: Uint8Array;
  readonly filter: Uint8Array;
};

function encodeRequest(
  type: number,
  flags: number,
  { family, protocol, extensions = 0, states, id, filter }: DiagRequest,
): Uint8Array {
  const out = new ByteWriter()
    .u32Host(0)
    .u16Host(type)
    .u16Host(flags)
    .zeros(8)
    .u8(family)
    .u8(protocol)
    .u8(extensions)
    .zeros(1)
    .u32Host(states)
    .bytes(id)
    .bytes(filter)
    .finish();
  new DataView(out.buffer, out.byteOffset).setUint32(0, out.length, true);
  return out;
}

/** Builds a bytecode filter that accepts a socket if its source or destination (by `code`) is any of `ips`, on any port. */
function anyAddressFilter(code: number, ips: readonly Ip[]): Uint8Array {
  const conditions = ips.map((ip) => encodeIpCondition(code, ip));
  let bytesLeft = conditions.reduce((sum, { length }) => sum + length + JUMP_BYTES, -JUMP_BYTES);
  const out = new ByteWriter().u16Host(ATTRIBUTE_HEADER_BYTES + bytesLeft).u16Host(INET_DIAG_REQ_BYTECODE);
  for (const each of conditions) {
    out.bytes(each);
    bytesLeft -= each.length;
    // After a match, jump to the end of the program, which accepts the socket.
    if (bytesLeft > 0) out.u8(INET_DIAG_BC_JMP).u8(JUMP_BYTES).u16Host(bytesLeft);
    bytesLeft -= JUMP_BYTES;
  }
  return out.finish();
}

/** Encodes the filter instruction that tests one IP. On a mismatch it skips to the next IP's test, or past the end, which rejects. */
function encodeIpCondition(code: number, ip: Ip): Uint8Array {
  const address = ipToBytes(ip);
  const length = CONDITION_BYTES + address.length;
  return new ByteWriter()
    .u8(code)
    .u8(length)
    .u16Host(length + JUMP_BYTES)
    .u8(familyOf(ip) === 'v4' ? AF_INET : AF_INET6)
    .u8(address.length * 8)
    .zeros(2)
    .i32Host(-1)
    .bytes(address)
    .finish();
}

/** Decodes the sockets listed in one datagram of a sock_diag reply. */
export function decodeSockets(datagram: Uint8Array): readonly SocketRow[] {
  const rows: SocketRow[] = [];
  for (let at = 0; at + HEADER_BYTES <= datagram.length;) {
    const header = new ByteReader(datagram.subarray(at));
    const length = header.u32Host();
    const type = header.u16Host();
    // NLMSG_DONE or NLMSG_ERROR ends the dump.
    if (type !== SOCK_DIAG_BY_FAMILY || length < HEADER_BYTES) break;
    rows.push(...decodeRow(datagram.subarray(at + HEADER_BYTES, at + length)));
    // Netlink messages are aligned to 4 bytes.
    at += (length + 3) & ~3;
  }
  return rows;
}

/** Decodes struct inet_diag_msg. Returns no row if it is truncated. */
function decodeRow(bytes: Uint8Array): readonly SocketRow[] {
  const reader = new ByteReader(bytes);
  const family = reader.u8();
  const size = family === AF_INET ? 4 : ADDRESS_BYTES;
  const isEstablished = reader.u8() === TCP_ESTABLISHED;
  reader.skip(2);
  const [localPort, remotePort] = [reader.u16(), reader.u16()];
  const [local, remote] = [reader.bytes(ADDRESS_BYTES), reader.bytes(ADDRESS_BYTES)].map((address) =>
    ipFromBytes(address.subarray(0, size)),
  );
  const ifIndex = reader.u32Host();
  // Skip the cookie, the timer's expiry and the two queue lengths.
  reader.skip(8 + 4 + 4 + 4);
  const [uid, inode] = [reader.u32Host(), reader.u32Host()];
  if (reader.overrun || local === undefined || remote === undefined) return [];
  const endpoints = { local: { ip: local, port: localPort }, remote: { ip: remote, port: remotePort } };
  const key = { family, id: bytes.slice(4, 4 + SOCKET_ID_BYTES) };
  return [
    {
      ...endpoints,
      ifIndex,
      uid,
      inode,
      isEstablished,
      key,
      ...decodeAttributes(bytes.subarray(MESSAGE_BYTES)),
    },
  ];
}

function decodeAttributes(
  bytes: Uint8Array,
): Pick<SocketRow, 'cgroupId' | 'isV6Only' | 'sent' | 'receivedSegments'> {
  const values = new Map<number, Uint8Array>();
  for (let at = 0; at < bytes.length;) {
    const header = new ByteReader(bytes.subarray(at));
    const [length, type] = [header.u16Host(), header.u16Host()];
    if (header.overrun || length < ATTRIBUTE_HEADER_BYTES) break;
    values.set(type, bytes.subarray(at + ATTRIBUTE_HEADER_BYTES, at + length));
    at += (length + 3) & ~3;
  }
  const u32 = (value: Uint8Array, at: number) => new ByteReader(value.subarray(at)).u32Host();
  const u64 = (value: Uint8Array, at: number) => u32(value, at) + 2 ** 32 * u32(value, at + 4);
  const [cgroup, info] = [values.get(INET_DIAG_CGROUP_ID), values.get(INET_DIAG_INFO)];
  return {
    ...(cgroup && { cgroupId: u64(cgroup, 0) }),
    ...(values.get(INET_DIAG_SKV6ONLY)?.[0] === 1 && { isV6Only: true }),
    ...(info && {
      sent: { bytes: u64(info, TCPI_BYTES_SENT), segments: u32(info, TCPI_DATA_SEGS_OUT) },
      receivedSegments: u32(info, TCPI_DATA_SEGS_IN),
    }),
  };
}
