import {
  CTA_IP_V4_DST,
  CTA_IP_V4_SRC,
  CTA_IP_V6_DST,
  CTA_IP_V6_SRC,
  CTA_PROTO_NUM,
  CTA_PROTOINFO,
  CTA_PROTOINFO_TCP,
  CTA_PROTOINFO_TCP_STATE,
  CTA_TUPLE_IP,
  CTA_TUPLE_ORIG,
  CTA_TUPLE_PROTO,
  CTA_TUPLE_REPLY,
  IPCTNL_MSG_CT_GET,
  NFNL_SUBSYS_CTNETLINK,
  TCP_CONNTRACK_ESTABLISHED,
} from '../../../iface/netfilter/netfilter-constants.ts';
import {
  attributeAt,
  type NetfilterMessage,
  type NetfilterRequest,
} from '../../../iface/netfilter/netfilter-message.ts';
import { AF_UNSPEC, NLM_F_DUMP } from '../../../iface/netlink/netlink-constants.ts';
import { type Ip, ipFromBytes } from '../../../lib/ip.ts';
import { IPPROTO_UDP } from '../../../sys/constants.ts';

/** The connections that conntrack knows. */

/**
 * Asks for all connections. The kernel could leave out those without IPS_DST_NAT, but IPVS, which kube-proxy may use, changes destinations
 * without it (net/netfilter/ipvs/ip_vs_nfct.c).
 */
export const DUMP_CONNECTIONS: NetfilterRequest = {
  subsystem: NFNL_SUBSYS_CTNETLINK,
  type: IPCTNL_MSG_CT_GET,
  flags: NLM_F_DUMP,
  family: AF_UNSPEC,
  attributes: [],
};

export type ServedFlow = { readonly ip: Ip; readonly protocol: 'tcp' | 'udp' };

/**
 * An established TCP connection or a UDP flow that this host passes to a pod or to itself, with its original destination. Undefined for other
 * messages, and for flows of this host's own programs to another host, whose answers come from the address itself.
 */
export function servedFlow(message: NetfilterMessage): ServedFlow | undefined {
  if (message.kind !== 'object') return undefined;
  const { attributes } = message;
  const state = attributeAt(attributes, CTA_PROTOINFO, CTA_PROTOINFO_TCP, CTA_PROTOINFO_TCP_STATE);
  const isUdp = attributeAt(attributes, CTA_TUPLE_ORIG, CTA_TUPLE_PROTO, CTA_PROTO_NUM)?.[0] === IPPROTO_UDP;
  if (!isUdp && state?.[0] !== TCP_CONNTRACK_ESTABLISHED) return undefined;
  const ips = attributeAt(attributes, CTA_TUPLE_ORIG, CTA_TUPLE_IP);
  const destination = ips && (attributeAt(ips, CTA_IP_V4_DST) ?? attributeAt(ips, CTA_IP_V6_DST));
  const answering = attributeAt(attributes, CTA_TUPLE_REPLY, CTA_TUPLE_IP);
  const source =
    answering && (attributeAt(answering, CTA_IP_V4_SRC) ?? attributeAt(answering, CTA_IP_V6_SRC));
  if (destination === undefined || source === undefined) return undefined;
  const ip = ipFromBytes(destination);
  return ip === undefined || ipFromBytes(source) === ip ? undefined : { ip, protocol: isUdp ? 'udp' : 'tcp' };
}
