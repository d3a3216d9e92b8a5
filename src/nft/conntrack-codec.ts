// Conntrack entries and requests (ctnetlink, net/netfilter/nf_conntrack_netlink.c). A dump can have a million entries, so each field is
// decoded only when the caller needs it. Decoders never throw, whatever the bytes.

import { AF_UNSPEC, NLM_F_ACK, NLM_F_DUMP } from '../iface/netlink/netlink-constants.ts';
import { wireFamily } from '../iface/netlink/netlink-message.ts';
import { type Family, familyOf, type Ip, ipFromBytes, ipToBytes } from '../lib/ip.ts';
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
  CTA_PROTOINFO,
  CTA_PROTOINFO_TCP,
  CTA_PROTOINFO_TCP_STATE,
  CTA_STATUS,
  CTA_STATUS_MASK,
  CTA_TIMEOUT,
  CTA_TUPLE_IP,
  CTA_TUPLE_ORIG,
  CTA_TUPLE_PROTO,
  CTA_TUPLE_REPLY,
  IPCTNL_MSG_CT_DELETE,
  IPCTNL_MSG_CT_GET,
  IPS_SEEN_REPLY,
  NFNL_SUBSYS_CTNETLINK,
  NLA_F_NESTED,
  TCP_CONNTRACK_ESTABLISHED,
} from './constants.ts';
import { encode, MARK } from './data-types.ts';
import { attributeAt, type NetfilterMessage, type NetfilterRequest } from './message.ts';

/** A conntrack entry and its two tuples, still encoded. They point into the receive buffer, which the next read overwrites. */
export type ConntrackEntry = {
  readonly attributes: Uint8Array;
  readonly original: Uint8Array;
  readonly reply: Uint8Array;
};

/** Identifies a conntrack entry to delete. The ID keeps a newer connection with the same tuple from being deleted instead. */
export type ConntrackKey = { readonly id: Uint8Array; readonly original: Uint8Array };

type Endpoint = 'source' | 'destination';

const ENDPOINT_ATTRIBUTES = {
  source: { v4: CTA_IP_V4_SRC, v6: CTA_IP_V6_SRC, port: CTA_PROTO_SRC_PORT },
  destination: { v4: CTA_IP_V4_DST, v6: CTA_IP_V6_DST, port: CTA_PROTO_DST_PORT },
} as const;

/** Flags that filter a conntrack dump by source or destination IP. Not in the UAPI headers, only in net/netfilter/nf_internals.h. */
const CTA_FILTER_F_CTA_IP_SRC = 1 << 0;
const CTA_FILTER_F_CTA_IP_DST = 1 << 1;

/** Decodes a conntrack entry. Returns undefined for any other message, or if a tuple is missing. */
export function decodeEntry(message: NetfilterMessage): ConntrackEntry | undefined {
  if (message.kind !== 'object') return undefined;
  const { attributes } = message;
  const original = attributeAt(attributes, CTA_TUPLE_ORIG);
  const reply = attributeAt(attributes, CTA_TUPLE_REPLY);
  return original && reply && { attributes, original, reply };
}

export function tupleIp(tuple: Uint8Array, endpoint: Endpoint): Ip | undefined {
  const { v4, v6 } = ENDPOINT_ATTRIBUTES[endpoint];
  const ips = attributeAt(tuple, CTA_TUPLE_IP);
  const bytes = ips && (attributeAt(ips, v4) ?? attributeAt(ips, v6));
  return bytes && ipFromBytes(bytes);
}

/** The source or destination port of a conntrack tuple; 0 for a protocol without ports, such as ICMP. */
export function tuplePort(tuple: Uint8Array, endpoint: Endpoint): number {
  const [high = 0, low = 0] = attributeAt(tuple, CTA_TUPLE_PROTO, ENDPOINT_ATTRIBUTES[endpoint].port) ?? [];
  return high * 256 + low;
}

export function tupleProtocol(tuple: Uint8Array): number | undefined {
  return attributeAt(tuple, CTA_TUPLE_PROTO, CTA_PROTO_NUM)?.[0];
}

export function hasSeenReply({ attributes }: ConntrackEntry): boolean {
  return ((attributeAt(attributes, CTA_STATUS)?.at(-1) ?? 0) & IPS_SEEN_REPLY) !== 0;
}

export function isTcpEstablished({ attributes }: ConntrackEntry): boolean {
  const state = attributeAt(attributes, CTA_PROTOINFO, CTA_PROTOINFO_TCP, CTA_PROTOINFO_TCP_STATE);
  return state?.[0] === TCP_CONNTRACK_ESTABLISHED;
}

/** The time until the entry expires unless another packet arrives, rounded down to seconds. */
export function timeoutMsOf({ attributes }: ConntrackEntry): number {
  return 1_000 * (attributeAt(attributes, CTA_TIMEOUT)?.reduce((sum, byte) => sum * 256 + byte, 0) ?? 0);
}

/** Copies a conntrack entry's ID and original tuple out of the receive buffer, so that it can be deleted after the dump. */
export function copyKey({ attributes, original }: ConntrackEntry): ConntrackKey | undefined {
  const id = attributeAt(attributes, CTA_ID);
  return id && { id: id.slice(), original: original.slice() };
}

/**
 * Dumps all entries. The kernel could filter on IPS_DST_NAT, but IPVS, which kube-proxy may use, rewrites destinations without setting
 * that flag (net/netfilter/ipvs/ip_vs_nfct.c).
 */
export const DUMP_ALL_ENTRIES: NetfilterRequest = {
  subsystem: NFNL_SUBSYS_CTNETLINK,
  type: IPCTNL_MSG_CT_GET,
  flags: NLM_F_DUMP,
  family: AF_UNSPEC,
  attributes: [],
};

/** Dumps the entries without a reply, which are few. Linux before 5.15 ignores the filter. */
export const DUMP_UNANSWERED_ENTRIES: NetfilterRequest = {
  ...DUMP_ALL_ENTRIES,
  attributes: [
    [CTA_STATUS, 0],
    [CTA_STATUS_MASK, IPS_SEEN_REPLY],
  ],
};

const DUMP_FILTERS = {
  'original-source': [CTA_TUPLE_ORIG, 'source', CTA_FILTER_ORIG_FLAGS, CTA_FILTER_F_CTA_IP_SRC],
  'reply-destination': [CTA_TUPLE_REPLY, 'destination', CTA_FILTER_REPLY_FLAGS, CTA_FILTER_F_CTA_IP_DST],
} as const;

/** The request that lists the conntrack entries with `ip` in `field`. `reply-destination` is the source IP after SNAT. */
export function dumpEntriesBy(field: keyof typeof DUMP_FILTERS, ip: Ip): NetfilterRequest {
  const [tuple, endpoint, flagsAttribute, flag] = DUMP_FILTERS[field];
  const family = familyOf(ip);
  return {
    ...DUMP_ALL_ENTRIES,
    family: wireFamily(family),
    attributes: [
      [tuple, [[CTA_TUPLE_IP, [[ENDPOINT_ATTRIBUTES[endpoint][family], ipToBytes(ip)]]]]],
      [CTA_FILTER, [[flagsAttribute, encode(MARK, flag)]]],
    ],
  };
}

/** The request that deletes a conntrack entry. The flow's next packet then counts as a new connection, so NAT rules apply again. */
export function deleteEntry(family: Family, { id, original }: ConntrackKey): NetfilterRequest {
  return {
    subsystem: NFNL_SUBSYS_CTNETLINK,
    type: IPCTNL_MSG_CT_DELETE,
    flags: NLM_F_ACK,
    family: wireFamily(family),
    attributes: [
      [CTA_TUPLE_ORIG | NLA_F_NESTED, original],
      [CTA_ID, id],
    ],
  };
}
