import {
  CTA_ID,
  CTA_IP_V4_DST,
  CTA_IP_V4_SRC,
  CTA_IP_V6_DST,
  CTA_IP_V6_SRC,
  CTA_PROTO_DST_PORT,
  CTA_PROTO_NUM,
  CTA_PROTO_SRC_PORT,
  CTA_STATUS,
  CTA_TUPLE_IP,
  CTA_TUPLE_ORIG,
  CTA_TUPLE_PROTO,
  CTA_TUPLE_REPLY,
  IPCTNL_MSG_CT_DELETE,
  IPS_SEEN_REPLY,
  NFNL_SUBSYS_CTNETLINK,
  NLA_F_NESTED,
} from '../../../iface/netfilter/netfilter-constants.ts';
import {
  attributeAt,
  type NetfilterMessage,
  type NetfilterRequest,
} from '../../../iface/netfilter/netfilter-message.ts';
import { FAMILIES, TCP_ACK, TCP_SYN } from '../../../iface/netfilter/passing-rules.ts';
import { NLM_F_ACK } from '../../../iface/netlink/netlink-constants.ts';
import type { NodeName } from '../../../kube/types.ts';
import { ByteWriter } from '../../../lib/bytes.ts';
import { transportChecksum } from '../../../lib/checksum.ts';
import { familyOf, type Ip, ipFromBytes, ipToBytes } from '../../../lib/ip.ts';
import { IPPROTO_TCP } from '../../../sys/constants.ts';
import type { Redirect } from './redirects.ts';

/** The conntrack entries that still lead to pods on dead nodes. */

const TCP_HEADER_BYTES = 20;

export type Flow = Pick<Redirect, 'vip' | 'protocol' | 'port'> & {
  readonly pod: Ip;
  readonly client: Ip;
  readonly clientPort: number;
  readonly isAnswered: boolean;
  /** By which the kernel finds it again. */
  readonly id: Uint8Array;
  readonly tuple: Uint8Array;
};

/**
 * Which flows to a node are deleted. `unanswered`: TCP connections that the pod never accepted; the client repeats its SYN, and reaches
 * another pod. `udp`: UDP flows as well, which never time out while the client sends. `all`: established TCP connections too.
 */
export type Sweep = 'unanswered' | 'udp' | 'all';

export function isSweptBy(
  redirects: readonly Redirect[],
  sweepOf: (node: NodeName) => Sweep | undefined,
): (flow: Flow) => boolean {
  const nodes = new Map<string, NodeName>();
  for (const { vip, protocol, port, dead } of redirects)
    for (const { ip, node } of dead.flat()) nodes.set(`${vip} ${protocol} ${port} ${ip}`, node);
  return ({ vip, protocol, port, pod, isAnswered }) => {
    const node = nodes.get(`${vip} ${protocol} ${port} ${pod}`);
    const sweep = node && sweepOf(node);
    if (sweep === undefined) return false;
    return protocol === IPPROTO_TCP ? sweep === 'all' || !isAnswered : sweep !== 'unanswered';
  };
}

/** Undefined for other messages. */
export function flowOf(message: NetfilterMessage): Flow | undefined {
  if (message.kind !== 'object') return undefined;
  const { attributes } = message;
  const [tuple, id] = [attributeAt(attributes, CTA_TUPLE_ORIG), attributeAt(attributes, CTA_ID)];
  if (tuple === undefined || id === undefined) return undefined;
  const vip = ipAt(tuple, CTA_IP_V4_DST, CTA_IP_V6_DST);
  const pod = ipAt(attributeAt(attributes, CTA_TUPLE_REPLY), CTA_IP_V4_SRC, CTA_IP_V6_SRC);
  const [protocol] = attributeAt(tuple, CTA_TUPLE_PROTO, CTA_PROTO_NUM) ?? [];
  const client = ipAt(tuple, CTA_IP_V4_SRC, CTA_IP_V6_SRC);
  if (vip === undefined || pod === undefined || client === undefined || protocol === undefined)
    return undefined;
  const [port, clientPort] = [portAt(tuple, CTA_PROTO_DST_PORT), portAt(tuple, CTA_PROTO_SRC_PORT)];
  const isAnswered = ((attributeAt(attributes, CTA_STATUS)?.at(-1) ?? 0) & IPS_SEEN_REPLY) !== 0;
  // The next part of the dump overwrites the buffer.
  return { vip, protocol, port, pod, client, clientPort, isAnswered, id: id.slice(), tuple: tuple.slice() };
}

/** The next packet of the flow goes to a living pod. For UDP that pod takes over; for TCP it resets the connection. */
export function deleteFlow({ vip, id, tuple }: Flow): NetfilterRequest {
  return {
    subsystem: NFNL_SUBSYS_CTNETLINK,
    type: IPCTNL_MSG_CT_DELETE,
    flags: NLM_F_ACK,
    family: FAMILIES[familyOf(vip)].family,
    attributes: [
      [CTA_TUPLE_ORIG | NLA_F_NESTED, tuple],
      [CTA_ID, id],
    ],
  };
}

/**
 * Makes a client that only waits send a packet. lbd cannot reset it directly, because conntrack does not export sequence numbers. But
 * TCP answers an unexpected SYN with an ACK (RFC 5961 4.2), which a living pod then resets. With both flags, it creates no conntrack entry.
 */
export function promptSegment({ vip, port, client, clientPort }: Flow): Uint8Array {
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

function portAt(tuple: Uint8Array, end: number): number {
  const [high = 0, low = 0] = attributeAt(tuple, CTA_TUPLE_PROTO, end) ?? [];
  return high * 256 + low;
}

function ipAt(tuple: Uint8Array | undefined, v4: number, v6: number): Ip | undefined {
  const bytes = tuple && (attributeAt(tuple, CTA_TUPLE_IP, v4) ?? attributeAt(tuple, CTA_TUPLE_IP, v6));
  return bytes && ipFromBytes(bytes);
}
