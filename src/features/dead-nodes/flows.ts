/** Selects the conntrack entries that still point to avoided pods. */

import type { Ip } from '../../lib/ip.ts';
import {
  type ConntrackKey,
  copyKey,
  decodeEntry,
  hasSeenReply,
  tupleIp,
  tuplePort,
  tupleProtocol,
} from '../../nft/conntrack-codec.ts';
import type { NetfilterMessage } from '../../nft/message.ts';
import { IPPROTO_TCP } from '../../sys/constants.ts';
import type { AvoidedPod, Redirect } from './types.ts';

export type Flow = Pick<Redirect, 'vip' | 'protocol' | 'port'> & {
  readonly pod: Ip;
  readonly client: Ip;
  readonly clientPort: number;
  readonly hasReply: boolean;
  readonly key: ConntrackKey;
};

/**
 * Which conntrack entries of an avoided pod are deleted. `unanswered`: TCP connections that got no reply, so that the next SYN
 * reaches another pod. `udp`: also UDP flows, which never expire while the client sends. `all`: also established TCP connections.
 */
export type FlowDeletionLevel = 'unanswered' | 'udp' | 'all';

export function flowDeletionFilter(
  redirects: readonly Redirect[],
  deletionLevelOf: (pod: AvoidedPod) => FlowDeletionLevel | undefined,
): (flow: Flow) => boolean {
  const podByTarget = new Map<string, AvoidedPod>();
  for (const { vip, protocol, port, deadPods } of redirects)
    for (const pod of deadPods.flat()) podByTarget.set(`${vip} ${protocol} ${port} ${pod.ip}`, pod);
  return ({ vip, protocol, port, pod, hasReply }) => {
    const avoided = podByTarget.get(`${vip} ${protocol} ${port} ${pod}`);
    const level = avoided && deletionLevelOf(avoided);
    if (level === undefined) return false;
    return protocol === IPPROTO_TCP ? level === 'all' || !hasReply : level !== 'unanswered';
  };
}

/** Decodes a conntrack entry as a flow from a client through a VIP to a pod. Undefined if the entry is incomplete. */
export function decodeFlow(message: NetfilterMessage): Flow | undefined {
  const entry = decodeEntry(message);
  if (entry === undefined) return undefined;
  const { original, reply } = entry;
  const [client, vip] = [tupleIp(original, 'source'), tupleIp(original, 'destination')];
  const [pod, protocol, key] = [tupleIp(reply, 'source'), tupleProtocol(original), copyKey(entry)];
  if (!client || !vip || !pod || !key || protocol === undefined) return undefined;
  const [clientPort, port] = [tuplePort(original, 'source'), tuplePort(original, 'destination')];
  return { vip, protocol, port, pod, client, clientPort, hasReply: hasSeenReply(entry), key };
}
