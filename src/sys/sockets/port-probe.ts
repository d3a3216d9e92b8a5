import { createSocket } from 'node:dgram';
import { connect } from 'node:net';
import { errorText } from '../../lib/errors.ts';
import { familyOf, type Ip } from '../../lib/ip.ts';

/** A short timeout is enough, because a host replies to itself immediately. */
const TIMEOUT_MS = 300;

/** Whether a port on one of this host's IPs is open, or forwarded to a pod. A UDP port is open if an empty datagram gets no ICMP error. */
export async function isLocalPortOpen(ip: Ip, protocol: 'TCP' | 'UDP', port: number): Promise<boolean> {
  return protocol === 'TCP' ? (await probeTcpPort(ip, port)) === 'accepted' : isUdpPortOpen(ip, port);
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

/** Undefined means no reply: the host is down, or a firewall drops the packets. */
export async function probeTcpPort(host: string, port: number): Promise<'accepted' | 'refused' | undefined> {
  const failure = await tryConnect(host, port, { timeoutMs: TIMEOUT_MS });
  if (failure === undefined) return 'accepted';
  return failure.isRefused ? 'refused' : undefined;
}

export type ConnectFailure = { readonly text: string; readonly isRefused: boolean };

/**
 * Tests a TCP port by connecting and closing at once. Resolves with undefined on success. With `readsLateReply`, the timeout waits for
 * one more event loop turn: on a busy host, the reply may have arrived without being read yet.
 */
export function tryConnect(
  host: string,
  port: number,
  { timeoutMs, readsLateReply }: { readonly timeoutMs: number; readonly readsLateReply?: boolean },
): Promise<ConnectFailure | undefined> {
  return new Promise((resolve) => {
    const socket = connect({ host, port });
    const finish = (failure: ConnectFailure | undefined): void => {
      socket.destroy();
      resolve(failure);
    };
    const giveUp = () => finish({ text: `no answer within ${timeoutMs / 1_000} s`, isRefused: false });
    socket.setTimeout(timeoutMs, readsLateReply ? () => setImmediate(giveUp) : giveUp);
    socket.once('connect', () => finish(undefined));
    socket.on('error', (error: NodeJS.ErrnoException) =>
      finish({ text: errorText(error), isRefused: error.code === 'ECONNREFUSED' }),
    );
  });
}
