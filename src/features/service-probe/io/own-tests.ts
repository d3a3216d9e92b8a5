/**
 * A second opinion for a port whose pods are on this host. A difference to the control can then have a cause in the Service, which would
 * follow the VIP. The host's own connections tell, because no NetworkPolicy blocks a pod's node.
 */

import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { familyOf, type Ip } from '../../../lib/ip.ts';
import { probeTcpPath } from '../../../sys/sockets/path-probe.ts';
import type { Target } from '../types.ts';

/** traceroute's port, on which nothing listens. */
const CLOSED_PORT = 33_434;
const KERNEL_TIMEOUT_MS = 200;
const MAX_PODS = 3;

/**
 * `overloaded`: the pods of a Local Service are reachable, but accept nothing from their own host either. `accepting`: one
 * of them does. `ambiguous`: all pods of a
 * Cluster Service are here, and the VIP works for this host. They see the sender of a probe through this host, but not of one through the
 * control, which masquerades it. So a policy against the nodes looks like a fault.
 */
export type SecondOpinion = 'overloaded' | 'accepting' | 'ambiguous' | undefined;

export async function secondOpinion(
  { vip, service, port, pods }: Target,
  ownNode: string,
): Promise<SecondOpinion> {
  const own = pods.filter(({ node }) => node === ownNode);
  if (service.externalTrafficPolicy !== 'Local')
    return own.length === pods.length && (await probeTcpPath(vip.ip, port)) === 'accepted'
      ? 'ambiguous'
      : undefined;
  const results = await Promise.all(
    own
      .slice(0, MAX_PODS)
      .map(async (pod) => ((await isReachable(pod.ip)) ? probeTcpPath(pod.ip, pod.port) : undefined)),
  );
  if (results.includes('accepted')) return 'accepting';
  return results.length > 0 && results.every((result) => result === 'failed') ? 'overloaded' : undefined;
}

/** Whether the pod's kernel rejects a datagram, which it does however busy the application is. */
async function isReachable(ip: Ip): Promise<boolean> {
  await using socket = createSocket(familyOf(ip) === 'v4' ? 'udp4' : 'udp6');
  socket.connect(CLOSED_PORT, ip);
  socket.once('connect', () => socket.send(''));
  const signal = AbortSignal.timeout(KERNEL_TIMEOUT_MS);
  const [error] = await once(socket, 'error', { signal }).catch(() => []);
  return error?.code === 'ECONNREFUSED';
}
