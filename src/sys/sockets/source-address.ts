import { familyOf, type Ip, ipFromBytes } from '../../lib/ip.ts';
import { AF_INET, AF_INET6, SOCK_DGRAM } from '../constants.ts';
import { sockaddrOf } from './sockaddr.ts';
import { RawSocket } from './socket.ts';

/** Any port works, because nothing is sent. */
const DISCARD_PORT = 9;

/** The source IP that the kernel would use towards `ip`; undefined without a route. `scopeId` is the NIC's index for link-local scope. */
export function sourceTowards(ip: Ip, scopeId: number): Ip | undefined {
  const isV4 = familyOf(ip) === 'v4';
  let socket: RawSocket | undefined;
  try {
    // On a kernel without IPv6, creating the socket fails.
    socket = new RawSocket(isV4 ? AF_INET : AF_INET6, SOCK_DGRAM);
    // connect(2) on a datagram socket sends nothing.
    socket.connect(sockaddrOf(ip, DISCARD_PORT, scopeId));
    const address = socket.localAddress();
    return ipFromBytes(isV4 ? address.subarray(4, 8) : address.subarray(8, 24));
  } catch {
    return undefined;
  } finally {
    socket?.close();
  }
}
