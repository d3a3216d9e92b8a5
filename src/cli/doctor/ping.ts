/** Tests with ICMP echo whether packets as large as the largest gossip packet arrive unfragmented. */

import { MAX_PACKET_BYTES } from '../../election/wire/message.ts';
import { ByteReader, ByteWriter } from '../../lib/bytes.ts';
import { internetChecksum } from '../../lib/checksum.ts';
import { type Family, familyOf, type Ip, ipToBytes } from '../../lib/ip.ts';
import {
  AF_INET,
  AF_INET6,
  IPPROTO_ICMPV6,
  IPPROTO_IP,
  IPPROTO_IPV6,
  SOCK_DGRAM,
  SOCK_RAW,
} from '../../sys/constants.ts';
import { sockaddrInet, sockaddrInet6 } from '../../sys/sockets/sockaddr.ts';
import { type Datagram, RawSocket } from '../../sys/sockets/socket.ts';
import { isSystemError } from '../../sys/system-error.ts';
import type { MemberProbe } from './members.ts';

/** How many times to send a small and a large ping. A healthy network rarely loses three in a row. */
const PING_ROUNDS = 3;
const PING_INTERVAL_MS = 300;
const SMALL_PING_BYTES = 56;

// Kernel constants from linux/icmp.h, linux/icmpv6.h, linux/in.h and linux/in6.h.
const IPPROTO_ICMP = 1;
const IP_MTU_DISCOVER = 10;
const IPV6_MTU_DISCOVER = 23;
/** Never fragment, and ignore the kernel's cached path MTU. */
const IP_PMTUDISC_PROBE = 3;
const ECHO_BY_FAMILY = {
  v4: { domain: AF_INET, protocol: IPPROTO_ICMP, request: 8, reply: 0 },
  v6: { domain: AF_INET6, protocol: IPPROTO_ICMPV6, request: 128, reply: 129 },
} as const;

type Pinger = { readonly socket: RawSocket; readonly isRaw: boolean };

export function pingLarge(ip: Ip): Promise<MemberProbe['largePing']> {
  const family = familyOf(ip);
  const pinger = openPinger(ip, family);
  if (pinger === undefined) return Promise.resolve('unknown');
  const { socket, isRaw } = pinger;
  const identifier = process.pid & 0xffff;
  return new Promise((resolve) => {
    let gotSmallReply = false;
    let hasEnded = false;
    let round = 0;
    let timer: NodeJS.Timeout | undefined;
    const finish = (result: MemberProbe['largePing']): void => {
      hasEnded = true;
      clearTimeout(timer);
      socket.close();
      resolve(result);
    };
    const sendRound = (): void => {
      // Read the waiting replies before counting this round as lost: a busy host may not have read them yet.
      socket.deliverNow();
      if (hasEnded) return;
      if (round === PING_ROUNDS) return finish(gotSmallReply ? 'lost' : 'unknown');
      round += 1;
      for (const bytes of [SMALL_PING_BYTES, MAX_PACKET_BYTES]) {
        const outcome = socket.send(echoRequest(family, identifier, round, bytes));
        if (typeof outcome !== 'string') return finish(outcome.code === 'EMSGSIZE' ? 'local' : 'unknown');
      }
      timer = setTimeout(sendRound, PING_INTERVAL_MS);
    };
    const onDatagrams = (datagrams: readonly Datagram[]): void => {
      const replies = datagrams.filter(({ bytes }) => isReply(family, bytes, isRaw ? identifier : undefined));
      if (replies.some(({ fullLength }) => fullLength > MAX_PACKET_BYTES)) return finish('whole');
      gotSmallReply ||= replies.length > 0;
    };
    socket.startPolling({
      onDatagrams,
      onError: () => finish('unknown'),
      onThrow: (thrown) => {
        throw thrown;
      },
    });
    sendRound();
  });
}

/**
 * Opens an ICMP socket connected to `ip`. Any user may open a datagram socket if net.ipv4.ping_group_range allows it, as under
 * systemd; root may open a raw socket. Undefined if this user may open neither.
 */
function openPinger(ip: Ip, family: Family): Pinger | undefined {
  const { domain, protocol } = ECHO_BY_FAMILY[family];
  for (const type of [SOCK_DGRAM, SOCK_RAW]) {
    let socket: RawSocket | undefined;
    try {
      socket = new RawSocket(domain, type, protocol);
      if (family === 'v4') socket.setOption(IPPROTO_IP, IP_MTU_DISCOVER, IP_PMTUDISC_PROBE);
      else socket.setOption(IPPROTO_IPV6, IPV6_MTU_DISCOVER, IP_PMTUDISC_PROBE);
      socket.connect(family === 'v4' ? sockaddrInet(ipToBytes(ip), 0) : sockaddrInet6(ipToBytes(ip), 0));
      return { socket, isRaw: type === SOCK_RAW };
    } catch (error) {
      socket?.close();
      if (!isSystemError(error)) throw error;
    }
  }
  return undefined;
}

/** Builds an ICMP echo request (RFC 792, RFC 4443). Its header has the same length as a UDP header. */
export function echoRequest(
  family: Family,
  identifier: number,
  sequence: number,
  payloadBytes: number,
): Uint8Array {
  const build = (checksum: number): Uint8Array =>
    new ByteWriter(8 + payloadBytes)
      .u8(ECHO_BY_FAMILY[family].request)
      .u8(0)
      .u16(checksum)
      .u16(identifier)
      .u16(sequence)
      .zeros(payloadBytes)
      .finish();
  // Compute the checksum only for IPv4, where a raw socket needs it. The kernel computes that of ICMPv6.
  return build(family === 'v4' ? internetChecksum(build(0)) : 0);
}

/** True for an ICMP echo reply. A raw socket also receives other programs' replies and the IPv4 header, so it must pass `identifier`. */
export function isReply(family: Family, bytes: Uint8Array, identifier: number | undefined): boolean {
  const headerBytes = family === 'v4' && identifier !== undefined ? ((bytes[0] ?? 0) & 0x0f) * 4 : 0;
  const reader = new ByteReader(bytes.subarray(headerBytes));
  const type = reader.u8();
  reader.skip(3);
  const replyId = reader.u16();
  return !reader.overrun && type === ECHO_BY_FAMILY[family].reply && (identifier ?? replyId) === replyId;
}
