import {
  AF_NETLINK,
  NETLINK_CAP_ACK,
  NETLINK_EXT_ACK,
  NETLINK_GET_STRICT_CHK,
  NETLINK_ROUTE,
  SO_RCVBUF,
  SO_RCVBUFFORCE,
  SOCK_RAW,
  SOL_NETLINK,
  SOL_SOCKET,
} from '../../../sys/constants.ts';
import {
  assemble,
  DROP,
  type Instruction,
  JUMP_EQUAL,
  JUMP_SET,
  KEEP_ALL,
  LOAD_BYTE,
  LOAD_HALF,
  LOAD_WORD,
  RETURN,
} from '../../../sys/sockets/bpf.ts';
import { parseSockaddrNetlink, sockaddrNetlink } from '../../../sys/sockets/sockaddr.ts';
import { type Datagram, RawSocket } from '../../../sys/sockets/socket.ts';
import { isSystemError } from '../../../sys/system-error.ts';
import {
  NLMSG_HDRLEN,
  RT_TABLE_LOCAL,
  RT_TABLE_MAIN,
  RTM_DELROUTE,
  RTM_NEWROUTE,
  RTNLGRP_IPV4_IFADDR,
  RTNLGRP_IPV4_ROUTE,
  RTNLGRP_IPV4_RULE,
  RTNLGRP_IPV6_IFADDR,
  RTNLGRP_IPV6_ROUTE,
  RTNLGRP_IPV6_RULE,
  RTNLGRP_LINK,
} from '../../netlink/netlink-constants.ts';

const NOTIFICATION_GROUPS = [
  RTNLGRP_LINK,
  RTNLGRP_IPV4_IFADDR,
  RTNLGRP_IPV6_IFADDR,
  RTNLGRP_IPV4_ROUTE,
  RTNLGRP_IPV6_ROUTE,
];

/**
 * A BPF filter that drops notifications about routes outside the main table. There are too many: every address has a local route, and
 * a BGP daemon may have a million routes. The filter accepts routes with lbd's protocol, and local routes that a program deleted
 * (non-zero port ID).
 */
function notificationFilter(ownProtocol: number): readonly Instruction[] {
  return [
    [LOAD_HALF, 0, 0, 4], // The message type (nlmsg_type), in host byte order.
    [JUMP_EQUAL, 5, 0, byteSwapped(RTM_NEWROUTE)],
    [JUMP_EQUAL, 0, 8, byteSwapped(RTM_DELROUTE)],
    [LOAD_BYTE, 0, 0, NLMSG_HDRLEN + 4],
    [JUMP_EQUAL, 0, 2, RT_TABLE_LOCAL],
    [LOAD_WORD, 0, 0, 12], // The port of the program that made the change (nlmsg_pid).
    [JUMP_EQUAL, 5, 4, 0],
    [LOAD_BYTE, 0, 0, NLMSG_HDRLEN + 4], // The routing table (rtm_table); RT_TABLE_COMPAT if above 255.
    [JUMP_EQUAL, 2, 0, RT_TABLE_MAIN],
    [LOAD_BYTE, 0, 0, NLMSG_HDRLEN + 5], // The route's protocol (rtm_protocol).
    [JUMP_EQUAL, 0, 1, ownProtocol],
    [RETURN, 0, 0, KEEP_ALL],
    [RETURN, 0, 0, DROP],
  ];
}

/** The bit of a request's sequence number that asks for no notification (`quiet-renewals.ts`). */
export const QUIET_SEQUENCE = 2 ** 31;

/** Makes a notification socket also drop the echoes of the quiet requests that come from `portId`. Throws `SystemError`. */
export function dropQuietEchoes(socket: RawSocket, portId: number, ownProtocol = NO_PROTOCOL): void {
  const swappedPortId = Buffer.from(Uint32Array.of(portId).buffer).readUInt32BE();
  socket.attachFilter(
    assemble([
      [LOAD_BYTE, 0, 0, 11], // The highest byte of nlmsg_seq.
      [JUMP_SET, 0, 3, QUIET_SEQUENCE >>> 24],
      [LOAD_WORD, 0, 0, 12], // nlmsg_pid.
      [JUMP_EQUAL, 0, 1, swappedPortId],
      [RETURN, 0, 0, DROP],
      ...notificationFilter(ownProtocol),
    ]),
  );
}

/** Used in the BPF filter if lbd creates no routes. It is larger than a byte, so it matches no route protocol. */
const NO_PROTOCOL = 0x100;

/** BPF loads use network byte order, so a 16-bit number in host (little-endian) order appears swapped. */
function byteSwapped(value: number): number {
  return ((value & 0xff) << 8) | (value >> 8);
}

/** Opens a socket for notifications about links, addresses, and routes in the main table or with `ownProtocol`. Throws `SystemError`. */
export function openNotificationSocket(receiveBufferBytes: number, ownProtocol = NO_PROTOCOL): RawSocket {
  const mask = NOTIFICATION_GROUPS.reduce((bits, group) => bits | (1 << (group - 1)), 0);
  return open(receiveBufferBytes, mask, assemble(notificationFilter(ownProtocol)));
}

/** Opens a socket for notifications about routing rules, and about routes with `ownProtocol`. Throws `SystemError`. */
export function openRuleSocket(receiveBufferBytes: number, ownProtocol: number): RawSocket {
  const groups = [RTNLGRP_IPV4_RULE, RTNLGRP_IPV6_RULE, RTNLGRP_IPV4_ROUTE, RTNLGRP_IPV6_ROUTE];
  const mask = groups.reduce((bits, group) => bits | (1 << (group - 1)), 0);
  const filter = assemble([
    [LOAD_HALF, 0, 0, 4],
    [JUMP_EQUAL, 1, 0, byteSwapped(RTM_NEWROUTE)],
    [JUMP_EQUAL, 0, 2, byteSwapped(RTM_DELROUTE)],
    [LOAD_BYTE, 0, 0, NLMSG_HDRLEN + 5],
    [JUMP_EQUAL, 0, 1, ownProtocol],
    [RETURN, 0, 0, KEEP_ALL],
    [RETURN, 0, 0, DROP],
  ]);
  return open(receiveBufferBytes, mask, filter);
}

/** Opens a socket for requests, with strict checking and extended error messages. Throws `SystemError`. */
export function openRequestSocket(receiveBufferBytes: number): RawSocket {
  return open(receiveBufferBytes, 0);
}

function open(receiveBufferBytes: number, groups: number, filter?: Uint8Array): RawSocket {
  const socket = new RawSocket(AF_NETLINK, SOCK_RAW, NETLINK_ROUTE);
  try {
    setReceiveBuffer(socket, receiveBufferBytes);
    for (const option of [NETLINK_EXT_ACK, NETLINK_CAP_ACK, NETLINK_GET_STRICT_CHK]) {
      socket.setOption(SOL_NETLINK, option, 1);
    }
    if (filter !== undefined) socket.attachFilter(filter);
    socket.bind(sockaddrNetlink(0, groups));
    return socket;
  } catch (thrown) {
    socket.close();
    throw thrown;
  }
}

/** Sets the receive buffer size. Exceeding net.core.rmem_max needs CAP_NET_ADMIN; without it, the size is capped. */
function setReceiveBuffer(socket: RawSocket, bytes: number): void {
  try {
    socket.setOption(SOL_SOCKET, SO_RCVBUFFORCE, bytes);
  } catch (thrown) {
    if (!isSystemError(thrown, 'EPERM')) throw thrown;
    socket.setOption(SOL_SOCKET, SO_RCVBUF, bytes);
  }
}

/** Whether the kernel sent the datagram, because a privileged process can also send to a netlink socket. */
export function isFromKernel(datagram: Datagram): boolean {
  return parseSockaddrNetlink(datagram.sender)?.pid === 0;
}
