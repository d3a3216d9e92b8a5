import { familyOf, type Ip } from '../../lib/ip.ts';
import {
  AF_INET,
  AF_INET6,
  IP_TTL,
  IPPROTO_IP,
  IPPROTO_IPV6,
  IPV6_UNICAST_HOPS,
  SO_ERROR,
  SOCK_STREAM,
  SOL_SOCKET,
} from '../constants.ts';
import { isSystemError } from '../system-error.ts';
import { sockaddrOf } from './sockaddr.ts';
import { RawSocket } from './socket.ts';

/** The connect timeout. It is shorter than TCP's first retransmission (1 s), so each attempt sends one SYN. */
const TIMEOUT_MS = 900;

/** Tests a TCP port by connecting and closing at once. Uses `RawSocket`, because `node:net` cannot set the TTL of the SYN. */
export async function acceptsConnection(ip: Ip, port: number, ttl?: number): Promise<boolean> {
  const isV4 = familyOf(ip) === 'v4';
  const { promise, resolve, reject } = Promise.withResolvers<boolean>();
  const timer = setTimeout(() => resolve(false), TIMEOUT_MS);
  let socket: RawSocket | undefined;
  try {
    socket = new RawSocket(isV4 ? AF_INET : AF_INET6, SOCK_STREAM);
    if (ttl !== undefined)
      socket.setOption(isV4 ? IPPROTO_IP : IPPROTO_IPV6, isV4 ? IP_TTL : IPV6_UNICAST_HOPS, ttl);
    socket.connect(sockaddrOf(ip, port));
    const onWritable = () => resolve(socket?.numberOption(SOL_SOCKET, SO_ERROR) === 0);
    socket.startPolling({ onWritable, onThrow: reject }, { maxDatagramBytes: 0 });
    socket.watchWritable();
    return await promise;
  } catch (error) {
    if (!isSystemError(error)) throw error;
    return false;
  } finally {
    clearTimeout(timer);
    socket?.close();
  }
}
