/** Probes the other hosts with a TCP connection and ping. Sends no gossip, so their state does not change. */

import type { MemberStatus } from '../../daemon/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { type ConnectFailure, tryConnect } from '../../sys/sockets/port-probe.ts';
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
      const [failure, largePing] = await Promise.all([connectOnce(ip, port), pingLarge(ip)]);
      return { name, tcpError: failure?.text, largePing };
    }),
  );
}

/** Opens a TCP connection and closes it. Resolves with undefined on success. */
export function connectOnce(ip: Ip, port: number): Promise<ConnectFailure | undefined> {
  return tryConnect(ip, port, { timeoutMs: TCP_TIMEOUT_MS, readsLateReply: true });
}
