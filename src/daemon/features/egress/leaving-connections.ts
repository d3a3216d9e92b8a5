import {
  CTA_FILTER,
  CTA_FILTER_ORIG_FLAGS,
  CTA_FILTER_REPLY_FLAGS,
  CTA_ID,
  CTA_IP_V4_DST,
  CTA_IP_V4_SRC,
  CTA_IP_V6_DST,
  CTA_IP_V6_SRC,
  CTA_PROTO_DST_PORT,
  CTA_PROTO_NUM,
  CTA_PROTO_SRC_PORT,
  CTA_TUPLE_IP,
  CTA_TUPLE_ORIG,
  CTA_TUPLE_PROTO,
  CTA_TUPLE_REPLY,
  IPCTNL_MSG_CT_DELETE,
  IPCTNL_MSG_CT_GET,
  NFNL_SUBSYS_CTNETLINK,
  NLA_F_NESTED,
} from '../../../iface/netfilter/netfilter-constants.ts';
import {
  attributeAt,
  type NetfilterMessage,
  type NetfilterRequest,
} from '../../../iface/netfilter/netfilter-message.ts';
import { u32Host } from '../../../iface/netfilter/nft-expressions.ts';
import { FAMILIES } from '../../../iface/netfilter/passing-rules.ts';
import { NLM_F_ACK, NLM_F_DUMP } from '../../../iface/netlink/netlink-constants.ts';
import { type Family, familyOf, type Ip, ipFromBytes, ipToBytes } from '../../../lib/ip.ts';
import { IPPROTO_TCP, IPPROTO_UDP } from '../../../sys/constants.ts';

/** Connections from pods to machines outside the cluster, as conntrack knows them. */

/** CTA_FILTER_F_CTA_IP_SRC and _DST, which are only in the kernel's own net/netfilter/nf_internals.h. */
const FILTER_SOURCE = 1 << 0;
const FILTER_DESTINATION = 1 << 1;

export type LeavingConnection = {
  readonly pod: Ip;
  readonly protocol: number;
  /** The machine outside, behind all changes of the destination. */
  readonly server: Ip;
  readonly serverPort: number;
  /** What the server sees. */
  readonly address: Ip;
  readonly port: number;
  /** By which the kernel finds it again. */
  readonly id: Uint8Array;
  readonly tuple: Uint8Array;
};

/** Asks for the connections that began at a pod. */
export function dumpFrom(pod: Ip): NetfilterRequest {
  return dump(pod, 'from');
}

/** Asks for the connections that a server sees as those of this address. */
export function dumpSeenAs(address: Ip): NetfilterRequest {
  return dump(address, 'seen-as');
}

function dump(ip: Ip, which: 'from' | 'seen-as'): NetfilterRequest {
  const [tuple, flagsAt, flag] =
    which === 'from'
      ? [CTA_TUPLE_ORIG, CTA_FILTER_ORIG_FLAGS, FILTER_SOURCE]
      : [CTA_TUPLE_REPLY, CTA_FILTER_REPLY_FLAGS, FILTER_DESTINATION];
  const { source, destination } = PLACES[familyOf(ip)];
  const place = which === 'from' ? source : destination;
  return {
    subsystem: NFNL_SUBSYS_CTNETLINK,
    type: IPCTNL_MSG_CT_GET,
    flags: NLM_F_DUMP,
    family: FAMILIES[familyOf(ip)].family,
    attributes: [
      [tuple, [[CTA_TUPLE_IP, [[place, ipToBytes(ip)]]]]],
      [CTA_FILTER, [[flagsAt, u32Host(flag)]]],
    ],
  };
}

const PLACES: Readonly<Record<Family, { readonly source: number; readonly destination: number }>> = {
  v4: { source: CTA_IP_V4_SRC, destination: CTA_IP_V4_DST },
  v6: { source: CTA_IP_V6_SRC, destination: CTA_IP_V6_DST },
};

/** Undefined for other protocols than TCP and UDP, and for other messages. */
export function leavingConnection(message: NetfilterMessage): LeavingConnection | undefined {
  if (message.kind !== 'object') return undefined;
  const { attributes } = message;
  const tuple = attributeAt(attributes, CTA_TUPLE_ORIG);
  const reply = attributeAt(attributes, CTA_TUPLE_REPLY);
  const id = attributeAt(attributes, CTA_ID);
  if (tuple === undefined || reply === undefined || id === undefined) return undefined;
  const protocol = attributeAt(tuple, CTA_TUPLE_PROTO, CTA_PROTO_NUM)?.[0];
  const pod = ipAt(tuple, 'source');
  const [server, address] = [ipAt(reply, 'source'), ipAt(reply, 'destination')];
  if (pod === undefined || server === undefined || address === undefined) return undefined;
  if (protocol !== IPPROTO_TCP && protocol !== IPPROTO_UDP) return undefined;
  const serverPort = portAt(reply, CTA_PROTO_SRC_PORT);
  const port = portAt(reply, CTA_PROTO_DST_PORT);
  // The next part of the answer overwrites this one.
  return { pod, protocol, server, serverPort, address, port, id: id.slice(), tuple: tuple.slice() };
}

/** Forgets the connection: its next packet begins a new one. */
export function deleteConnection({ pod, id, tuple }: LeavingConnection): NetfilterRequest {
  return {
    subsystem: NFNL_SUBSYS_CTNETLINK,
    type: IPCTNL_MSG_CT_DELETE,
    flags: NLM_F_ACK,
    family: FAMILIES[familyOf(pod)].family,
    attributes: [
      [CTA_TUPLE_ORIG | NLA_F_NESTED, tuple],
      [CTA_ID, id],
    ],
  };
}

function ipAt(tuple: Uint8Array, end: 'source' | 'destination'): Ip | undefined {
  const ips = attributeAt(tuple, CTA_TUPLE_IP);
  const bytes = ips && (attributeAt(ips, PLACES.v4[end]) ?? attributeAt(ips, PLACES.v6[end]));
  return bytes && ipFromBytes(bytes);
}

function portAt(tuple: Uint8Array, end: number): number {
  const [high = 0, low = 0] = attributeAt(tuple, CTA_TUPLE_PROTO, end) ?? [];
  return high * 256 + low;
}
