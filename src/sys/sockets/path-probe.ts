import { randomInt } from 'node:crypto';
import { constants } from 'node:os';
import { ByteWriter } from '../../lib/bytes.ts';
import { familyOf, type Ip } from '../../lib/ip.ts';
import {
  AF_INET,
  AF_INET6,
  IP_TTL,
  IPPROTO_IP,
  IPPROTO_IPV6,
  IPPROTO_TCP,
  IPV6_UNICAST_HOPS,
  SO_ERROR,
  SOCK_RAW,
  SOCK_STREAM,
  SOL_SOCKET,
} from '../constants.ts';
import { isSystemError } from '../system-error.ts';
import { sockaddrOf } from './sockaddr.ts';
import { RawSocket } from './socket.ts';

/** The connect timeout. It is shorter than TCP's first retransmission (1 s), so each attempt sends one SYN. */
const TIMEOUT_MS = 900;
/** A connection with a TTL can be answered only by a neighbour. */
const NEIGHBOUR_TIMEOUT_MS = 100;
/** If the timeout fires later than this, the host is too short of CPU time for it to mean anything. */
const MAX_LATE_MS = 300;
/** The errors with which connect(2) reports a missing route, or an `unreachable`, `blackhole` or `prohibit` route. */
const ROUTE_ERRORS: ReadonlySet<string> = new Set(['ENETUNREACH', 'EHOSTUNREACH', 'EINVAL', 'EACCES']);
/** The 13th and 14th byte of a TCP header without options that has only the SYN flag. */
const SYN_WITHOUT_OPTIONS = 0x5002;

/** `blocked`: this host's own firewall stops the connection. `inconclusive`: lbd was short of CPU time or other resources. */
export type ConnectResult = 'accepted' | 'refused' | 'failed' | 'blocked' | 'inconclusive';

const RESULTS = new Map<number, ConnectResult>([
  [0, 'accepted'],
  [constants.errno.ECONNREFUSED, 'refused'],
]);

/** Connects and closes at once. Unlike `tryConnect()`, it can set the TTL, and it tells a fault of this host from one of the path. */
export async function probeTcpPath(ip: Ip, port: number, ttl?: number): Promise<ConnectResult> {
  try {
    const result = await connect(ip, port, ttl);
    return (result === 'failed' || result === 'refused') && ttl === undefined && isSynDropped(ip, port)
      ? 'blocked'
      : result;
  } catch (error) {
    if (!isSystemError(error)) throw error;
    if (error.code === 'EPERM') return 'blocked';
    return ROUTE_ERRORS.has(error.code) ? 'failed' : 'inconclusive';
  }
}

/** Uses `RawSocket`, because `node:net` cannot set the TTL of the SYN. */
async function connect(ip: Ip, port: number, ttl: number | undefined): Promise<ConnectResult> {
  const isV4 = familyOf(ip) === 'v4';
  const socket = new RawSocket(isV4 ? AF_INET : AF_INET6, SOCK_STREAM);
  const { promise, resolve, reject } = Promise.withResolvers<ConnectResult>();
  const timeoutMs = ttl === undefined ? TIMEOUT_MS : NEIGHBOUR_TIMEOUT_MS;
  const lateAtMs = performance.now() + timeoutMs + MAX_LATE_MS;
  // Timers run before I/O, so let the event loop look at the socket once more.
  const timer = setTimeout(
    () => setImmediate(resolve, performance.now() > lateAtMs ? 'inconclusive' : 'failed'),
    timeoutMs,
  );
  try {
    if (ttl !== undefined)
      socket.setOption(isV4 ? IPPROTO_IP : IPPROTO_IPV6, isV4 ? IP_TTL : IPV6_UNICAST_HOPS, ttl);
    socket.connect(sockaddrOf(ip, port));
    const onWritable = () => resolve(RESULTS.get(socket.numberOption(SOL_SOCKET, SO_ERROR)) ?? 'failed');
    socket.startPolling({ onWritable, onThrow: reject }, { maxDatagramBytes: 0 });
    socket.watchWritable();
    return await promise;
  } finally {
    clearTimeout(timer);
    socket.close();
  }
}

/**
 * Whether netfilter drops or rejects a SYN on its way out. TCP hides that (tcp_connect in net/ipv4/tcp_output.c), but a raw socket
 * returns EPERM. The segment has no valid checksum, so it opens no connection.
 */
function isSynDropped(ip: Ip, port: number): boolean {
  const socket = new RawSocket(familyOf(ip) === 'v4' ? AF_INET : AF_INET6, SOCK_RAW, IPPROTO_TCP);
  const syn = new ByteWriter(20)
    .u16(randomInt(32_768, 61_000))
    .u16(port)
    .zeros(8)
    .u16(SYN_WITHOUT_OPTIONS)
    .zeros(6);
  const outcome = socket.send(syn.finish(), sockaddrOf(ip, 0));
  socket.close();
  return isSystemError(outcome, 'EPERM');
}
