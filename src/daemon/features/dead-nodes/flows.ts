/** Selects the conntrack entries that still point to pods on dead nodes. */

import {
  type ConntrackKey,
  copyKey,
  decodeEntry,
  hasSeenReply,
  tupleIp,
  tuplePort,
  tupleProtocol,
} from '../../../iface/netfilter/conntrack-codec.ts';
import type { NetfilterMessage } from '../../../iface/netfilter/netfilter-message.ts';
import { TCP_ACK, TCP_SYN } from '../../../iface/netfilter/passing-rules.ts';
import type { NodeName } from '../../../kube/types.ts';
import { ByteWriter } from '../../../lib/bytes.ts';
import { transportChecksum } from '../../../lib/checksum.ts';
import { type Ip, ipToBytes } from '../../../lib/ip.ts';
import { IPPROTO_TCP } from '../../../sys/constants.ts';
import type { Redirect } from './redirects.ts';

const TCP_HEADER_BYTES = 20;

export type Flow = Pick<Redirect, 'vip' | 'protocol' | 'port'> & {
  readonly pod: Ip;
  readonly client: Ip;
  readonly clientPort: number;
  readonly hasReply: boolean;
  readonly key: ConntrackKey;
};

/**
 * Which conntrack entries of a dead node's pods are deleted. `unanswered`: TCP connections that got no reply, so that the next SYN
 * reaches another pod. `udp`: also UDP flows, which never expire while the client sends. `all`: also established TCP connections.
 */
export type FlowDeletionLevel = 'unanswered' | 'udp' | 'all';

export function flowDeletionFilter(
  redirects: readonly Redirect[],
  deletionLevelOf: (node: NodeName) => FlowDeletionLevel | undefined,
): (flow: Flow) => boolean {
  const nodeByTarget = new Map<string, NodeName>();
  for (const { vip, protocol, port, deadPods } of redirects)
    for (const { ip, node } of deadPods.flat()) nodeByTarget.set(`${vip} ${protocol} ${port} ${ip}`, node);
  return ({ vip, protocol, port, pod, hasReply }) => {
    const node = nodeByTarget.get(`${vip} ${protocol} ${port} ${pod}`);
    const level = node && deletionLevelOf(node);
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

/**
 * Builds a SYN-ACK that makes an idle client send a challenge ACK (RFC 5961 4.2), which a live pod then resets. lbd cannot send the
 * reset itself, because conntrack does not export sequence numbers. Unlike a SYN, a SYN-ACK creates no conntrack entry.
 */
export function buildSynAck({ vip, port, client, clientPort }: Flow): Uint8Array {
  const segment = (checksum: number) =>
    new ByteWriter(TCP_HEADER_BYTES)
      .u16(port)
      .u16(clientPort)
      .u32(0)
      .u32(0)
      .u8((TCP_HEADER_BYTES / 4) << 4)
      .u8(TCP_SYN | TCP_ACK)
      .u16(0)
      .u16(checksum)
      .u16(0)
      .finish();
  return segment(transportChecksum(IPPROTO_TCP, ipToBytes(vip), ipToBytes(client), segment(0)));
}
