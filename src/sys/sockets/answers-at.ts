import { createSocket } from 'node:dgram';
import { connect } from 'node:net';
import { familyOf, type Ip } from '../../lib/ip.ts';

/** The host answers itself at once. */
const WITHIN_MS = 300;

/**
 * Whether something answers at a port of this host's own address, also behind rules that pass packets on to a pod. A connection by TCP is
 * closed at once. By UDP, the host tells of a closed port, and silence means that something took the empty packet.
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

/** Connects and closes the connection at once. Undefined without an answer: the host is not there, or a firewall drops packets. */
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
