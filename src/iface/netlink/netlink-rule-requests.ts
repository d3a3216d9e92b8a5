/** Encodes the requests for routing rules and their routes, one request per datagram. */

import { ByteWriter } from '../../lib/bytes.ts';
import { FAMILY_BITS, type Family, familyOf, type Ip, ipToBytes } from '../../lib/ip.ts';
import {
  isOwnTable,
  routeFamily,
  type SourceRequest,
  type SourceRoute,
  type SourceRule,
} from '../source-routing.ts';
import { LBD_PROTOCOL } from '../types.ts';
import {
  FR_ACT_BLACKHOLE,
  FR_ACT_GOTO,
  FR_ACT_NOP,
  FR_ACT_TO_TBL,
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
  NLM_F_ACK,
  NLM_F_CREATE,
  NLM_F_DUMP,
  NLM_F_EXCL,
  NLM_F_REPLACE,
  NLM_F_REQUEST,
  RT_SCOPE_LINK,
  RT_SCOPE_UNIVERSE,
  RT_TABLE_COMPAT,
  RTA_DST,
  RTA_GATEWAY,
  RTA_MARK,
  RTA_OIF,
  RTA_PREFSRC,
  RTA_PRIORITY,
  RTA_SRC,
  RTA_TABLE,
  RTA_VIA,
  RTM_DELROUTE,
  RTM_DELRULE,
  RTM_F_FIB_MATCH,
  RTM_F_LOOKUP_TABLE,
  RTM_GETROUTE,
  RTM_GETRULE,
  RTM_NEWROUTE,
  RTM_NEWRULE,
  RTN_UNICAST,
  RTNH_F_ONLINK,
} from './netlink-constants.ts';
import {
  beginMessage,
  endMessage,
  wireFamily,
  writeAttribute,
  writeU32Attribute,
} from './netlink-message.ts';

const DATAGRAM_BYTES = 192;

/** Encodes the request that lists one family's routing rules (RTM_GETRULE). */
export function encodeDumpRules(sequence: number, family: Family): Uint8Array {
  const writer = new ByteWriter(32);
  const start = beginMessage(writer, RTM_GETRULE, NLM_F_REQUEST | NLM_F_DUMP, sequence);
  writer.u8(wireFamily(family)).zeros(11);
  return endMessage(writer, start).finish();
}

/** A packet that this host might send. */
export type RouteQuery = { readonly to: Ip; readonly from?: Ip; readonly mark?: number | undefined };

/** Encodes the request for the route that a packet would take, as `ip route get fibmatch` does. */
export function encodeRouteQuery(sequence: number, { to, from, mark }: RouteQuery): Uint8Array {
  const family = familyOf(to);
  // Without RTM_F_LOOKUP_TABLE, IPv4 reports every route as one of main. IPv6 needs no such flag, and rejects it under strict checking.
  const flags = RTM_F_FIB_MATCH | (family === 'v4' ? RTM_F_LOOKUP_TABLE : 0);
  const writer = new ByteWriter(DATAGRAM_BYTES);
  const start = beginMessage(writer, RTM_GETROUTE, NLM_F_REQUEST | NLM_F_ACK, sequence);
  writer
    .u8(wireFamily(family))
    .u8(FAMILY_BITS[family])
    .u8(from === undefined ? 0 : FAMILY_BITS[family])
    .zeros(5)
    .u32Host(flags);
  writeAttribute(writer, RTA_DST, ipToBytes(to));
  if (from !== undefined) writeAttribute(writer, RTA_SRC, ipToBytes(from));
  if (mark !== undefined) writeU32Attribute(writer, RTA_MARK, mark);
  return endMessage(writer, start).finish();
}

export function encodeSourceRequest(sequence: number, request: SourceRequest): Uint8Array {
  switch (request.kind) {
    case 'add-rule':
      return encodeRule(RTM_NEWRULE, NLM_F_CREATE | NLM_F_EXCL, sequence, request.rule);
    case 'delete-rule':
      return encodeRule(RTM_DELRULE, 0, sequence, request.rule);
    case 'replace-source-route':
      return encodeRoute(RTM_NEWROUTE, NLM_F_CREATE | NLM_F_REPLACE, sequence, request.route);
    case 'delete-source-route':
      return encodeRoute(RTM_DELROUTE, 0, sequence, request.route);
    default:
      return request satisfies never;
  }
}

/** Encodes a request to add or delete a routing rule. The kernel deletes one only if all attributes match, including the protocol. */
function encodeRule(type: number, flags: number, sequence: number, rule: SourceRule): Uint8Array {
  const { from, to, incoming, mark, goto, priority, table, suppressPrefixLength } = rule;
  const action = actionOf(rule);
  const writer = new ByteWriter(DATAGRAM_BYTES);
  const start = beginMessage(writer, type, flags | NLM_F_REQUEST | NLM_F_ACK, sequence);
  writer
    .u8(wireFamily(familyOf(from.network)))
    .u8(to?.length ?? 0)
    .u8(from.length)
    .u8(0)
    .u8(table <= 0xff ? table : RT_TABLE_COMPAT)
    .zeros(2)
    .u8(action)
    .u32Host(0);
  if (to !== undefined) writeAttribute(writer, FRA_DST, ipToBytes(to.network));
  if (from.length > 0) writeAttribute(writer, FRA_SRC, ipToBytes(from.network));
  if (incoming !== undefined) writeAttribute(writer, FRA_IIFNAME, new TextEncoder().encode(`${incoming}\0`));
  writeU32Attribute(writer, FRA_PRIORITY, priority);
  if (mark !== undefined) {
    writeU32Attribute(writer, FRA_FWMARK, mark.value);
    writeU32Attribute(writer, FRA_FWMASK, mark.mask);
  }
  if (goto !== undefined) writeU32Attribute(writer, FRA_GOTO, goto);
  if (action === FR_ACT_TO_TBL) writeU32Attribute(writer, FRA_TABLE, table);
  if (suppressPrefixLength !== undefined)
    writeU32Attribute(writer, FRA_SUPPRESS_PREFIXLEN, suppressPrefixLength);
  writeAttribute(writer, FRA_PROTOCOL, Uint8Array.of(LBD_PROTOCOL));
  return endMessage(writer, start).finish();
}

function actionOf({ isBlackhole, goto, isNop }: SourceRule): number {
  if (isBlackhole === true) return FR_ACT_BLACKHOLE;
  if (isNop === true) return FR_ACT_NOP;
  return goto === undefined ? FR_ACT_TO_TBL : FR_ACT_GOTO;
}

function encodeRoute(type: number, flags: number, sequence: number, route: SourceRoute): Uint8Array {
  const { gateway, ifIndex, table, destination, source, metric } = route;
  const family = routeFamily(route);
  // A return path has a route to its gateway. With `onlink`, IPv6 would reject a gateway that main routes through another NIC.
  const isOnLink = destination !== undefined && gateway !== undefined && !isOwnTable(table);
  const writer = new ByteWriter(DATAGRAM_BYTES);
  const start = beginMessage(writer, type, flags | NLM_F_REQUEST | NLM_F_ACK, sequence);
  writer
    .u8(wireFamily(family))
    .u8(destination?.length ?? 0)
    .zeros(2)
    .u8(RT_TABLE_COMPAT)
    .u8(LBD_PROTOCOL)
    .u8(gateway === undefined && family === 'v4' ? RT_SCOPE_LINK : RT_SCOPE_UNIVERSE)
    .u8(RTN_UNICAST)
    .u32Host(isOnLink ? RTNH_F_ONLINK : 0);
  if (destination !== undefined && destination.length > 0)
    writeAttribute(writer, RTA_DST, ipToBytes(destination.network));
  if (gateway !== undefined) writeGateway(writer, family, gateway);
  writeU32Attribute(writer, RTA_OIF, ifIndex);
  if (source !== undefined) writeAttribute(writer, RTA_PREFSRC, ipToBytes(source));
  if (metric !== undefined) writeU32Attribute(writer, RTA_PRIORITY, metric);
  writeU32Attribute(writer, RTA_TABLE, table);
  return endMessage(writer, start).finish();
}

/** Writes a route's gateway. An IPv6 gateway of an IPv4 route (RFC 8950) needs RTA_VIA (struct rtvia) instead of RTA_GATEWAY. */
function writeGateway(writer: ByteWriter, family: Family, gateway: Ip): void {
  if (familyOf(gateway) === family) return writeAttribute(writer, RTA_GATEWAY, ipToBytes(gateway));
  const via = new ByteWriter(18);
  via.u16Host(wireFamily(familyOf(gateway))).bytes(ipToBytes(gateway));
  writeAttribute(writer, RTA_VIA, via.finish());
}
