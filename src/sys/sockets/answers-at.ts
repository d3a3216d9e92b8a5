import { createSocket } from 'node:dgram';
import { connect } from 'node:net';
import { familyOf, type Ip } from '../../lib/ip.ts';

/** A short timeout is enough, because a host replies to itself immediately. */
const WITHIN_MS = 300;

/**
 * Whether a port on one of this host's IPs is open, also through rules that forward it to a pod. A UDP port counts as open if an
 * empty datagram causes no ICMP error.
 */
export async function answersAt(ip: Ip, protocol: 'TCP' | 'UDP', port: number): Promise<boolean> {
  return protocol === 'TCP' ? (await connected(ip, port)) === 'accepted' : takesUdp(ip, port);
}

async function takesUdp(host: Ip, port: number): Promise<boolean> {
  const socket = createSocket(familyOf(host) === 'v4' ? 'udp4' : 'udp6');
  const { promise, resolve } = Promise.withResolvers<boolean>();
  const timer = setTimeout(() => resolve(true), WITHIN_MS);
  socket.on('error', () => resolve(false));
  socket.once('connect', () => socket.send(''));
  socket.connect(port, host);
  const isTaken = await promise;
  clearTimeout(timer);
  socket.close();
  return isTaken;
}

/** Connects and closes at once. Resolves with undefined if there is no reply: the host is down, or a firewall drops the packets. */
export function connected(host: string, port: number): Promise<'accepted' | 'refused' | undefined> {
  return new Promise((resolve) => {
    const socket = connect({ host, port });
    const finish = (answer: 'accepted' | 'refused' | undefined): void => {
      socket.destroy();
      resolve(answer);
    };
    socket.setTimeout(WITHIN_MS, () => finish(undefined));
    socket.once('connect', () => finish('accepted'));
    socket.on('error', (error: NodeJS.ErrnoException) =>
      finish(error.code === 'ECONNREFUSED' ? 'refused' : undefined),
    );
  });
}
