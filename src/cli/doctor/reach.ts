/** Probes the other hosts with a TCP connection and ping. Sends no gossip, so their state does not change. */

import { connect } from 'node:net';
import type { MemberStatus } from '../../daemon/types.ts';
import { errorText } from '../../lib/errors.ts';
import type { Ip } from '../../lib/ip.ts';
import type { MemberProbe } from './members.ts';
import { pingLarge } from './ping.ts';

const TCP_TIMEOUT_MS = 1_500;
/** The most gossip members that doctor probes, all concurrently. Each costs a TCP connection and a few packets. */
const MAX_MEMBERS_PROBED = 64;

export function probeMembers(members: readonly MemberStatus[]): Promise<readonly MemberProbe[]> {
  const others = members.filter(({ isSelf, state }) => !isSelf && state !== 'left');
  // Probe live members first. Dead ones are probed too, to find out whether only their gossip port is blocked.
  const liveFirst = others.toSorted(
    (one, other) => Number(other.state === 'alive') - Number(one.state === 'alive'),
  );
  return Promise.all(
    liveFirst.slice(0, MAX_MEMBERS_PROBED).map(async ({ name, endpoint }): Promise<MemberProbe> => {
      const { ip, port } = endpoint;
      const [tcpError, largePing] = await Promise.all([connectOnce(ip, port), pingLarge(ip)]);
      return { name, tcpError, largePing };
    }),
  );
}

/** Opens a TCP connection and closes it. Resolves with the error message, or undefined on success. */
export async function connectOnce(ip: Ip, port: number, timeoutMs?: number): Promise<string | undefined> {
  return (await tryConnect(ip, port, timeoutMs))?.text;
}

export type ConnectFailure = { readonly text: string; readonly isRefused: boolean };

export function tryConnect(
  ip: Ip,
  port: number,
  timeoutMs = TCP_TIMEOUT_MS,
): Promise<ConnectFailure | undefined> {
  return new Promise((resolve) => {
    const socket = connect({ host: ip, port });
    const finish = (failure: ConnectFailure | undefined): void => {
      clearTimeout(timer);
      socket.destroy();
      resolve(failure);
    };
    const onTimeout = () => finish({ text: `no answer within ${timeoutMs / 1_000} s`, isRefused: false });
    // Wait one more event loop turn: on a busy host, the reply may have arrived without being read yet.
    const timer = setTimeout(() => setImmediate(onTimeout), timeoutMs);
    socket.on('connect', () => finish(undefined));
    socket.on('error', (error: NodeJS.ErrnoException) =>
      finish({ text: errorText(error), isRefused: error.code === 'ECONNREFUSED' }),
    );
  });
}
