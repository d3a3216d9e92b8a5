import { createSocket } from 'node:dgram';
import { connect } from 'node:net';
import { familyOf, type Ip } from '../../lib/ip.ts';

/** A short timeout is enough, because a host replies to itself immediately. */
const TIMEOUT_MS = 300;

/** Whether a port on one of this host's IPs is open, or forwarded to a pod. A UDP port is open if an empty datagram gets no ICMP error. */
export async function isLocalPortOpen(ip: Ip, protocol: 'TCP' | 'UDP', port: number): Promise<boolean> {
  return protocol === 'TCP' ? (await tryConnect(ip, port)) === 'accepted' : isUdpPortOpen(ip, port);
}

async function isUdpPortOpen(host: Ip, port: number): Promise<boolean> {
  const socket = createSocket(familyOf(host) === 'v4' ? 'udp4' : 'udp6');
  const { promise, resolve } = Promise.withResolvers<boolean>();
  const timer = setTimeout(() => resolve(true), TIMEOUT_MS);
  socket.on('error', () => resolve(false));
  socket.once('connect', () => socket.send(''));
  socket.connect(port, host);
  const isOpen = await promise;
  clearTimeout(timer);
  socket.close();
  return isOpen;
}

/** Tests a TCP port by connecting and closing at once. Undefined means no reply: the host is down, or a firewall drops the packets. */
export function tryConnect(host: string, port: number): Promise<'accepted' | 'refused' | undefined> {
  return new Promise((resolve) => {
    const socket = connect({ host, port });
    const finish = (result: 'accepted' | 'refused' | undefined): void => {
      socket.destroy();
      resolve(result);
    };
    socket.setTimeout(TIMEOUT_MS, () => finish(undefined));
    socket.once('connect', () => finish('accepted'));
    socket.on('error', (error: NodeJS.ErrnoException) =>
      finish(error.code === 'ECONNREFUSED' ? 'refused' : undefined),
    );
  });
}
