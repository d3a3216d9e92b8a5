import { familyOf, type Ip, ipFromBytes } from '../../lib/ip.ts';
import { AF_INET, AF_INET6, SOCK_DGRAM } from '../constants.ts';
import { sockaddrOf } from './sockaddr.ts';
import { RawSocket } from './socket.ts';

/** The port to connect a UDP socket to for a route lookup. Any port works, because nothing is sent. */
const DISCARD_PORT = 9;

/** The source IP that the kernel would use towards `ip`; undefined without a route. `scopeId` is the NIC's index for link-local scope. */
export function sourceTowards(ip: Ip, scopeId: number): Ip | undefined {
  const isV4 = familyOf(ip) === 'v4';
  let socket: RawSocket | undefined;
  try {
    // Create the socket inside `try`, because that fails on a kernel without IPv6.
    socket = new RawSocket(isV4 ? AF_INET : AF_INET6, SOCK_DGRAM);
    // Connecting a UDP socket sends nothing, but makes the kernel choose a route and a source IP.
    socket.connect(sockaddrOf(ip, DISCARD_PORT, scopeId));
    const address = socket.localAddress();
    return ipFromBytes(isV4 ? address.subarray(4, 8) : address.subarray(8, 24));
  } catch {
    return undefined;
  } finally {
    socket?.close();
  }
}
