/**
 * Decodes the kernel's rtnetlink responses and notifications; `netlink-requests.ts` encodes requests. A datagram holds several
 * messages in host byte order, each with a header, a fixed body and attributes (type, length, value).
 */

import { ByteReader } from '../../lib/bytes.ts';
import { FAMILY_BITS, familyOf, type Ip, ipFromBytes, prefixOf } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { AF_INET, AF_INET6 } from '../../sys/constants.ts';
import { macFromBytes } from '../mac.ts';
import {
  type IfIndex,
  type KernelAddress,
  type KernelRoute,
  type KernelRule,
  LBD_PROTOCOL,
  type Link,
  type Neighbour,
} from '../types.ts';
import { NetlinkAttributes, padding } from './netlink-attributes.ts';
import {
  AF_UNSPEC,
  FR_ACT_BLACKHOLE,
  FR_ACT_GOTO,
  FR_ACT_NOP,
  FR_ACT_PROHIBIT,
  FR_ACT_TO_TBL,
  FR_ACT_UNREACHABLE,
  FRA_DST,
  FRA_FWMARK,
  FRA_FWMASK,
  FRA_GOTO,
  FRA_IIFNAME,
  FRA_PRIORITY,
  FRA_PROTOCOL,
  FRA_SRC,
  FRA_SUPPRESS_PREFIXLEN,
  FRA_TABLE,
  IFA_ADDRESS,
  IFA_CACHEINFO,
  IFA_FLAGS,
  IFA_LOCAL,
  IFA_PROTO,
  IFA_RT_PRIORITY,
  IFLA_ADDRESS,
  IFLA_ALT_IFNAME,
  IFLA_IFNAME,
  IFLA_INFO_KIND,
  IFLA_LINKINFO,
  IFLA_MASTER,
  IFLA_PROP_LIST,
  IFLA_WIRELESS,
  INFINITY_LIFE_TIME,
  NDA_DST,
  NDA_LLADDR,
  NLM_F_ACK_TLVS,
  NLM_F_CAPPED,
  NLM_F_DUMP_INTR,
  NLMSG_DONE,
  NLMSG_ERROR,
  NLMSG_HDRLEN,
  NLMSG_OVERRUN,
  NLMSGERR_ATTR_MSG,
  NLMSGERR_ATTR_OFFS,
  NTF_ROUTER,
  RT_TABLE_LOCAL,
  RTA_DST,
  RTA_GATEWAY,
  RTA_MULTIPATH,
  RTA_OIF,
  RTA_PREFSRC,
  RTA_PRIORITY,
  RTA_TABLE,
  RTA_VIA,
  RTM_DELADDR,
  RTM_DELLINK,
  RTM_DELNEIGH,
  RTM_DELROUTE,
  RTM_DELRULE,
  RTM_F_CLONED,
  RTM_NEWADDR,
  RTM_NEWLINK,
  RTM_NEWNEIGH,
  RTM_NEWROUTE,
  RTM_NEWRULE,
} from './netlink-constants.ts';

type Header = {
  /** The sequence number of the request behind this response or notification. Another program may have sent that request. */
  readonly sequence: number;
  /** Identifies the program whose request caused this message (nlmsg_pid). It is 0 for the kernel's own changes and for IPv6 addresses. */
  readonly portId: number;
  /** NLM_F_DUMP_INTR: the kernel's tables changed during this dump, so it may lack or repeat entries. */
  readonly interrupted: boolean;
};

/** The kernel's result for one request. */
export type NetlinkStatus = {
  /** 0 is success; otherwise a positive errno value. */
  readonly errno: number;
  /** NLMSGERR_ATTR_MSG: the kernel's error message. */
  readonly text: string | undefined;
  /** NLMSGERR_ATTR_OFFS: the offset of the rejected attribute in the request. */
  readonly attributeOffset: number | undefined;
};

export type NetlinkMessage =
  | (Header & { readonly kind: 'link'; readonly event: 'new' | 'del'; readonly link: Link })
  | (Header & { readonly kind: 'address'; readonly event: 'new' | 'del'; readonly address: KernelAddress })
  /** A route message. `routes` has one entry per next hop. */
  | (Header & {
      readonly kind: 'route';
      readonly event: 'new' | 'del';
      readonly routes: readonly KernelRoute[];
    })
  | (Header & { readonly kind: 'neighbour'; readonly event: 'new' | 'del'; readonly neighbour: Neighbour })
  | (Header & { readonly kind: 'rule'; readonly event: 'new' | 'del'; readonly rule: KernelRule })
  | (Header & { readonly kind: 'ack'; readonly status: NetlinkStatus })
  | (Header & { readonly kind: 'done'; readonly status: NetlinkStatus })
  | (Header & { readonly kind: 'overrun' });

/** A decoding error. `offset` counts from the start of the datagram. */
export type NetlinkProblem = {
  readonly code: 'truncated-header' | 'bad-length' | 'bad-body' | 'bad-attribute';
  readonly offset: number;
  readonly detail: string;
};

export type DecodedDatagram = {
  readonly messages: readonly NetlinkMessage[];
  /** The number of well-formed messages of types or families that lbd does not use. */
  readonly ignored: number;
  readonly problems: readonly NetlinkProblem[];
};

/** Decodes all messages in a datagram from the kernel. Never throws. */
export function decodeDatagram(datagram: Uint8Array): DecodedDatagram {
  const messages: NetlinkMessage[] = [];
  const problems: NetlinkProblem[] = [];
  let ignored = 0;
  const reader = new ByteReader(datagram);
  while (reader.remaining > 0) {
    const offset = reader.offset;
    const length = reader.u32Host();
    const type = reader.u16Host();
    const flags = reader.u16Host();
    const sequence = reader.u32Host();
    const portId = reader.u32Host();
    if (reader.overrun) {
      problems.push({ code: 'truncated-header', offset, detail: `${datagram.length - offset} bytes left` });
      break;
    }
    if (length < NLMSG_HDRLEN || length > datagram.length - offset) {
      const detail = `nlmsg_len ${length} with ${datagram.length - offset} bytes left`;
      problems.push({ code: 'bad-length', offset, detail });
      break;
    }
    const header: Header = { sequence, portId, interrupted: (flags & NLM_F_DUMP_INTR) !== 0 };
    const decoded = decodeBody(type, flags, header, new ByteReader(reader.bytes(length - NLMSG_HDRLEN)));
    if (decoded === undefined) ignored += 1;
    else if (typeof decoded === 'string') {
      problems.push({ code: decoded, offset, detail: `nlmsg_type ${type}, nlmsg_len ${length}` });
    } else messages.push(decoded);
    reader.skip(Math.min(padding(length), reader.remaining));
  }
  return { messages, ignored, problems };
}

/** A decoded message, undefined if lbd does not use it, or an error code if it is malformed. */
type DecodedBody = NetlinkMessage | undefined | 'bad-body' | 'bad-attribute';

function decodeBody(type: number, flags: number, header: Header, reader: ByteReader): DecodedBody {
  switch (type) {
    case RTM_NEWLINK:
    case RTM_DELLINK:
      return decodeLink(type === RTM_NEWLINK ? 'new' : 'del', header, reader);
    case RTM_NEWADDR:
    case RTM_DELADDR:
      return decodeAddress(type === RTM_NEWADDR ? 'new' : 'del', header, reader);
    case RTM_NEWROUTE:
    case RTM_DELROUTE:
      return decodeRoute(type === RTM_NEWROUTE ? 'new' : 'del', header, reader);
    case RTM_NEWRULE:
    case RTM_DELRULE:
      return decodeRule(type === RTM_NEWRULE ? 'new' : 'del', header, reader);
    case RTM_NEWNEIGH:
    case RTM_DELNEIGH:
      return decodeNeighbour(type === RTM_NEWNEIGH ? 'new' : 'del', header, reader);
    case NLMSG_ERROR:
      return decodeAck(flags, header, reader);
    case NLMSG_DONE:
      return decodeDone(flags, header, reader);
    case NLMSG_OVERRUN:
      return { ...header, kind: 'overrun' };
    default:
      return undefined;
  }
}

function decodeLink(event: 'new' | 'del', header: Header, reader: ByteReader): DecodedBody {
  const family = reader.u8();
  reader.skip(1);
  const type = reader.u16Host();
  const index = reader.u32Host() as IfIndex;
  const flags = reader.u32Host();
  reader.skip(4);
  if (reader.overrun) return 'bad-body';
  // Ignore AF_BRIDGE messages, which describe bridge ports. Their RTM_DELLINK means only that the link left the bridge.
  if (family !== AF_UNSPEC) return undefined;
  let name = '';
  let altNames: readonly string[] = [];
  let mac: Mac | undefined;
  let master: IfIndex | undefined;
  let kind: string | undefined;
  const attributes = new NetlinkAttributes(reader);
  while (attributes.next()) {
    if (attributes.type === IFLA_IFNAME) name = attributes.text();
    else if (attributes.type === IFLA_PROP_LIST) altNames = decodeAltNames(attributes.value());
    else if (attributes.type === IFLA_ADDRESS) mac = macFromBytes(attributes.value());
    else if (attributes.type === IFLA_MASTER) master = attributes.u32() as IfIndex;
    else if (attributes.type === IFLA_LINKINFO) kind = decodeLinkKind(attributes.value());
    // Ignore wireless events (net/wireless/wext-core.c), which are link messages that lack most link attributes.
    else if (attributes.type === IFLA_WIRELESS) return undefined;
  }
  if (attributes.malformed) return 'bad-attribute';
  const link: Link = {
    index,
    name,
    flags,
    type,
    mac,
    master,
    kind,
    ...(altNames.length > 0 && { altNames }),
  };
  return { ...header, kind: 'link', event, link };
}

function decodeAltNames(properties: Uint8Array): readonly string[] {
  const attributes = new NetlinkAttributes(new ByteReader(properties));
  const names: string[] = [];
  while (attributes.next()) if (attributes.type === IFLA_ALT_IFNAME) names.push(attributes.text());
  return names;
}

function decodeLinkKind(linkInfo: Uint8Array): string | undefined {
  const attributes = new NetlinkAttributes(new ByteReader(linkInfo));
  while (attributes.next()) if (attributes.type === IFLA_INFO_KIND) return attributes.text();
  return undefined;
}

function decodeAddress(event: 'new' | 'del', header: Header, reader: ByteReader): DecodedBody {
  const family = reader.u8();
  const prefixLength = reader.u8();
  let flags = reader.u8();
  const scope = reader.u8();
  const ifIndex = reader.u32Host() as IfIndex;
  if (reader.overrun) return 'bad-body';
  if (family !== AF_INET && family !== AF_INET6) return undefined;
  let ip: Ip | undefined;
  let local: Ip | undefined;
  let protocol: number | undefined;
  let preferredSeconds = Number.POSITIVE_INFINITY;
  let validSeconds = Number.POSITIVE_INFINITY;
  let addedCs: number | undefined;
  let hasMetric = false;
  const attributes = new NetlinkAttributes(reader);
  while (attributes.next()) {
    if (attributes.type === IFA_ADDRESS) ip = ipFromBytes(attributes.value());
    else if (attributes.type === IFA_LOCAL) local = ipFromBytes(attributes.value());
    else if (attributes.type === IFA_FLAGS) flags = attributes.u32();
    else if (attributes.type === IFA_PROTO) protocol = attributes.u8();
    else if (attributes.type === IFA_RT_PRIORITY) hasMetric = true;
    else if (attributes.type === IFA_CACHEINFO && attributes.length >= 8) {
      preferredSeconds = lifetimeFromWire(reader.u32Host());
      validSeconds = lifetimeFromWire(reader.u32Host());
      // A creation time of 0 means unknown. Requests always carry 0.
      if (attributes.length >= 12) addedCs = reader.u32Host() || undefined;
    }
  }
  // If the address has a peer, IFA_ADDRESS is the peer and IFA_LOCAL is the address. Without a peer, IPv6 sends only IFA_ADDRESS.
  const localIp = local ?? ip;
  if (attributes.malformed || localIp === undefined) return 'bad-attribute';
  const ownFamily = familyOf(localIp);
  if ((ownFamily === 'v4') !== (family === AF_INET) || prefixLength > FAMILY_BITS[ownFamily]) {
    return 'bad-body';
  }
  const address: KernelAddress = {
    ifIndex,
    ip: localIp,
    prefixLength,
    ...(ip === undefined || ip === localIp ? {} : { peer: ip }),
    scope,
    flags,
    protocol,
    preferredSeconds,
    validSeconds,
    ...(addedCs === undefined ? {} : { addedCs }),
    ...(hasMetric && { hasMetric }),
  };
  return { ...header, kind: 'address', event, address };
}

function lifetimeFromWire(seconds: number): number {
  return seconds === INFINITY_LIFE_TIME ? Number.POSITIVE_INFINITY : seconds;
}

function decodeRoute(event: 'new' | 'del', header: Header, reader: ByteReader): DecodedBody {
  const family = reader.u8();
  const length = reader.u8();
  reader.skip(2);
  let table = reader.u8();
  const protocol = reader.u8();
  reader.skip(1);
  const type = reader.u8();
  const flags = reader.u32Host();
  if (reader.overrun) return 'bad-body';
  if (family !== AF_INET && family !== AF_INET6) return undefined;
  if ((flags & RTM_F_CLONED) !== 0) return undefined;
  let destination: Ip = family === AF_INET ? V4_ANY : V6_ANY;
  let metric = 0;
  let hop: Hop = { gateway: undefined, ifIndex: undefined };
  let hops: readonly Hop[] | undefined;
  let source: Ip | undefined;
  const attributes = new NetlinkAttributes(reader);
  while (attributes.next()) {
    if (attributes.type === RTA_DST) destination = ipFromBytes(attributes.value()) ?? destination;
    else if (attributes.type === RTA_PRIORITY) metric = attributes.u32();
    else if (attributes.type === RTA_TABLE) table = attributes.u32();
    else if (attributes.type === RTA_OIF) hop = { ...hop, ifIndex: attributes.u32() as IfIndex };
    else if (attributes.type === RTA_GATEWAY) hop = { ...hop, gateway: ipFromBytes(attributes.value()) };
    else if (attributes.type === RTA_VIA) hop = { ...hop, gateway: viaGateway(attributes.value()) };
    else if (attributes.type === RTA_PREFSRC) source = ipFromBytes(attributes.value());
    else if (attributes.type === RTA_MULTIPATH) hops = decodeHops(attributes.value());
  }
  if (attributes.malformed) return 'bad-attribute';
  const ipFamily = family === AF_INET ? 'v4' : 'v6';
  if (familyOf(destination) !== ipFamily || length > FAMILY_BITS[ipFamily]) return 'bad-body';
  // The kernel should not send host bits in a destination, but mask them anyway, because a `Prefix` must have none.
  const network = length === 0 ? destination : prefixOf(destination, length).network;
  const common = {
    family: ipFamily,
    destination: { network, length },
    metric,
    table,
    protocol,
    type,
  } as const;
  const isSourceRoute = table === RT_TABLE_LOCAL && protocol === LBD_PROTOCOL;
  const routes = (hops ?? [hop]).map((each) =>
    source === undefined || (each.gateway === undefined && !isSourceRoute)
      ? { ...common, ...each }
      : { ...common, ...each, source },
  );
  return { ...header, kind: 'route', event, routes };
}

/** NUD_REACHABLE and NUD_STALE (linux/neighbour.h). */
const NEIGHBOUR_STATES: Readonly<Record<number, Neighbour['state']>> = { 2: 'reachable', 4: 'stale' };

function decodeNeighbour(event: 'new' | 'del', header: Header, reader: ByteReader): DecodedBody {
  const family = reader.u8();
  reader.skip(3);
  const ifIndex = reader.u32Host() as IfIndex;
  const state = NEIGHBOUR_STATES[reader.u16Host()];
  const flags = reader.u8();
  reader.skip(1);
  if (reader.overrun) return 'bad-body';
  if (family !== AF_INET && family !== AF_INET6) return undefined;
  let ip: Ip | undefined;
  let mac: Mac | undefined;
  const attributes = new NetlinkAttributes(reader);
  while (attributes.next()) {
    if (attributes.type === NDA_DST) ip = ipFromBytes(attributes.value());
    else if (attributes.type === NDA_LLADDR) mac = macFromBytes(attributes.value());
  }
  if (attributes.malformed || ip === undefined) return 'bad-attribute';
  if ((familyOf(ip) === 'v4') !== (family === AF_INET)) return 'bad-body';
  const neighbour: Neighbour = {
    ifIndex,
    ip,
    mac,
    isRouter: (flags & NTF_ROUTER) !== 0,
    ...(state && { state }),
  };
  return { ...header, kind: 'neighbour', event, neighbour };
}

const RULE_ACTIONS = [
  FR_ACT_TO_TBL,
  FR_ACT_GOTO,
  FR_ACT_NOP,
  FR_ACT_BLACKHOLE,
  FR_ACT_UNREACHABLE,
  FR_ACT_PROHIBIT,
];

/** Decodes a rule with one of `RULE_ACTIONS`. One that rejects packets is never lbd's, but may test a mark. */
function decodeRule(event: 'new' | 'del', header: Header, reader: ByteReader): DecodedBody {
  const family = reader.u8();
  const destinationLength = reader.u8();
  const length = reader.u8();
  reader.skip(1);
  let table = reader.u8();
  reader.skip(2);
  const action = reader.u8();
  reader.skip(4);
  if (reader.overrun) return 'bad-body';
  if (family !== AF_INET && family !== AF_INET6) return undefined;
  if (!RULE_ACTIONS.includes(action)) return undefined;
  let source: Ip = family === AF_INET ? V4_ANY : V6_ANY;
  let destination = source;
  let incoming: string | undefined;
  let priority = 0;
  let protocol = 0;
  let rawSuppressLength: number | undefined;
  let goto: number | undefined;
  const mark = { value: 0, mask: 0 };
  const attributes = new NetlinkAttributes(reader);
  while (attributes.next()) {
    if (attributes.type === FRA_SRC) source = ipFromBytes(attributes.value()) ?? source;
    else if (attributes.type === FRA_DST) destination = ipFromBytes(attributes.value()) ?? destination;
    else if (attributes.type === FRA_IIFNAME) incoming = attributes.text();
    else if (attributes.type === FRA_FWMARK) mark.value = attributes.u32();
    else if (attributes.type === FRA_FWMASK) mark.mask = attributes.u32();
    else if (attributes.type === FRA_GOTO) goto = attributes.u32();
    else if (attributes.type === FRA_PRIORITY) priority = attributes.u32();
    else if (attributes.type === FRA_TABLE) table = attributes.u32();
    else if (attributes.type === FRA_PROTOCOL) protocol = attributes.u8();
    else if (attributes.type === FRA_SUPPRESS_PREFIXLEN) rawSuppressLength = attributes.u32();
  }
  if (attributes.malformed) return 'bad-attribute';
  const ipFamily = family === AF_INET ? 'v4' : 'v6';
  const bits = FAMILY_BITS[ipFamily];
  if (familyOf(source) !== ipFamily || length > bits) return 'bad-body';
  if (familyOf(destination) !== ipFamily || destinationLength > bits) return 'bad-body';
  const network = length === 0 ? source : prefixOf(source, length).network;
  // The kernel sends 2^32 - 1 for a rule without `suppress_prefixlength`.
  const suppressPrefixLength = rawSuppressLength === 0xffff_ffff ? undefined : rawSuppressLength;
  const rule: KernelRule = {
    priority,
    from: { network, length },
    ...(destinationLength === 0 ? {} : { to: prefixOf(destination, destinationLength) }),
    ...(incoming === undefined ? {} : { incoming }),
    ...(mark.mask === 0 ? {} : { mark }),
    ...(action === FR_ACT_BLACKHOLE ? { isBlackhole: true } : {}),
    ...(goto === undefined ? {} : { goto }),
    ...(action === FR_ACT_NOP ? { isNop: true } : {}),
    table,
    protocol,
    suppressPrefixLength,
  };
  return { ...header, kind: 'rule', event, rule };
}

type Hop = Pick<KernelRoute, 'gateway' | 'ifIndex'>;

const V4_ANY = '0.0.0.0' as Ip;
const V6_ANY = '::' as Ip;

/** Decodes struct rtvia, a gateway of the other address family (RFC 5549). */
function viaGateway(value: Uint8Array): Ip | undefined {
  return ipFromBytes(value.subarray(2));
}

/** Decodes RTA_MULTIPATH: a list of struct rtnexthop, each with its own attributes. */
function decodeHops(value: Uint8Array): readonly Hop[] {
  const hops: Hop[] = [];
  const reader = new ByteReader(value);
  while (reader.remaining > 0) {
    const length = reader.u16Host();
    reader.skip(2);
    const ifIndex = reader.u32Host() as IfIndex;
    const attributeBytes = reader.bytes(length - 8);
    if (reader.overrun) break;
    let gateway: Ip | undefined;
    const attributes = new NetlinkAttributes(new ByteReader(attributeBytes));
    while (attributes.next()) {
      if (attributes.type === RTA_GATEWAY) gateway = ipFromBytes(attributes.value());
      else if (attributes.type === RTA_VIA) gateway = viaGateway(attributes.value());
    }
    hops.push({ gateway, ifIndex });
    reader.skip(Math.min(padding(length), reader.remaining));
  }
  return hops;
}

function decodeAck(flags: number, header: Header, reader: ByteReader): DecodedBody {
  const errno = -reader.i32Host();
  const requestLength = reader.u32Host();
  reader.skip(NLMSG_HDRLEN - 4);
  if (reader.overrun || errno < 0) return 'bad-body';
  // Without NLM_F_CAPPED, the kernel echoes the whole request before the attributes.
  if ((flags & NLM_F_CAPPED) === 0 && errno !== 0) {
    const rest = Math.max(0, requestLength - NLMSG_HDRLEN);
    reader.skip(Math.min(rest + padding(rest), reader.remaining));
  }
  return { ...header, kind: 'ack', status: readStatus(errno, flags, reader) };
}

function decodeDone(flags: number, header: Header, reader: ByteReader): DecodedBody {
  // NLMSG_DONE carries an errno, except on kernels before 2.6.33, which may send only the header.
  const errno = reader.remaining >= 4 ? -reader.i32Host() : 0;
  // Some dumps end with a positive message count instead of an errno.
  return { ...header, kind: 'done', status: readStatus(Math.max(0, errno), flags, reader) };
}

function readStatus(errno: number, flags: number, reader: ByteReader): NetlinkStatus {
  let text: string | undefined;
  let attributeOffset: number | undefined;
  if ((flags & NLM_F_ACK_TLVS) !== 0) {
    const attributes = new NetlinkAttributes(reader);
    while (attributes.next()) {
      if (attributes.type === NLMSGERR_ATTR_MSG) text = attributes.text();
      else if (attributes.type === NLMSGERR_ATTR_OFFS) attributeOffset = attributes.u32();
    }
  }
  // Return 0 for success, never `-0`, which `Object.is()` distinguishes from 0.
  return { errno: errno === 0 ? 0 : errno, text, attributeOffset };
}
