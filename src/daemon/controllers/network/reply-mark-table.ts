/**
 * The nftables tables `ip lbd-replies` and `ip6 lbd-replies` set the marks of `reply-marks.ts`. A connection that arrives on a return
 * path gets the path's connection mark. Its packets carry a packet mark only while they are routed:
 *
 *   packet    condition                                     mark       so that
 *   request   IPv4, from afar to a pod behind the same NIC  none, or FALLBACK if rp_filter would drop it
 *             otherwise                                     FORCED     reverse path filters find the NIC
 *   reply     to an on-link client of a VIP network         FORCED
 *             from the host, with `source_routing`          FALLBACK   specific routes win, as in the rules by source
 *             from a pod behind the same NIC                FALLBACK   it is not taken for a request
 *             the host's route already uses the NIC         none, or FALLBACK if the default route has another gateway
 *             otherwise                                     FORCED
 *
 * A hairpin path marks no request, and each reply FORCED. A connection has its mark only while the requests come through a router.
 *
 * The packet mark is removed after routing, or else a tunnel's outer packet would follow it. A packet in which another program has
 * set one of the mask's bits is left alone.
 */

import { MAC_LENGTH, macToBytes } from '../../../iface/mac.ts';
import type { MarkedPath } from '../../../iface/reply-marks.ts';
import { BOTH_FAMILIES, type Family, familyOf, ipToBytes, type Prefix } from '../../../lib/ip.ts';
import {
  IPS_DST_NAT,
  NF_ACCEPT,
  NFT_CMP_EQ,
  NFT_CMP_LTE,
  NFT_CT_DST_IP,
  NFT_CT_DST_IP6,
  NFT_CT_STATUS,
  NFT_GOTO,
  NFT_META_IIFNAME,
  NFT_META_IIFTYPE,
  NFT_META_MARK,
  NFT_PAYLOAD_LL_HEADER,
  NFT_REG_1,
} from '../../../nft/constants.ts';
import type { Attribute, NetfilterRequest } from '../../../nft/message.ts';
import {
  bitwise,
  compare,
  conntrack,
  hasBits,
  lookup,
  meta,
  nicOfSource,
  originalConntrack,
  outgoingNic,
  payload,
  setConntrack,
  setMeta,
  u32Host,
  verdict,
} from '../../../nft/nft-expressions.ts';
import { type Hook, NftTable } from '../../../nft/nft-table.ts';
import { destination, FAMILIES, inState, isToThisHost, source, ttlIs } from '../../../nft/passing-rules.ts';

type Rule = readonly Attribute[];

const TABLE = 'lbd-replies';
const NFT_CT_DIRECTION = 1;
const NFT_CT_MARK = 3;
const NFT_META_OIFNAME = 7;
const ORIGINAL = 0;
const REPLY = 1;
/** The `ct state` bit for `related`, such as an ICMP error. */
const STATE_RELATED = 4;
/** ARPHRD_ETHER as `meta iiftype` loads it: 16 bits in host byte order. */
const ETHERNET = new Uint8Array(Uint16Array.of(1).buffer);
const SOURCE_MAC = { header: NFT_PAYLOAD_LL_HEADER, offset: MAC_LENGTH, length: MAC_LENGTH };
/** The size of an interface name in a rule, which is zero-padded to IFNAMSIZ. */
const NAME_BYTES = 16;

/** Hosts forward packets to each other with at most this TTL. A client in the subnet sends with 64 or more. */
const MAX_DETOUR_TTL = 48;

const HOOKS = {
  /** After DNAT, but before firewalld's reverse path filter for IPv6, which needs the mark of a request. */
  requests: { number: 0, priority: -90 },
  /** After that filter, which would look for the pod in the path's table. */
  replies: { number: 0, priority: 2_000_000_000 },
  /** The kernel routes a packet again if a chain of this type changes its mark. */
  'local-replies': { number: 3, priority: -140, type: 'route' },
  input: { number: 1, priority: -500 },
  postrouting: { number: 4, priority: -500 },
} as const satisfies Record<string, Hook>;

/** The requests that replace the tables. A family without paths gets none. A request takes the first path that matches it. */
export function replaceReplyMarkTables(paths: readonly MarkedPath[]): readonly NetfilterRequest[] {
  return BOTH_FAMILIES.flatMap((family) => {
    const table = new NftTable(FAMILIES[family].family, TABLE);
    const ofFamily = paths.filter((path) => path.family === family);
    if (ofFamily.length === 0) return table.remove();
    return [
      ...table.replace(),
      ...Object.entries(HOOKS).map(([name, hook]) => table.chain(name, hook)),
      ...ofFamily.flatMap((path) => chainsOf(table, path)),
    ];
  });
}

function chainsOf(table: NftTable, path: MarkedPath): readonly NetfilterRequest[] {
  const { mask, forcedMark, fallbackMark } = path;
  const isUnmarked = hasMark(meta(NFT_META_MARK, NFT_REG_1), mask, 0);
  const isOfPath = hasMark(conntrack(NFT_CT_MARK, NFT_REG_1), mask, forcedMark);
  const isReply = [...isOfPath, ...hasDirection(REPLY)];
  const branch = (hook: keyof typeof HOOKS, matches: readonly Rule[], rules: readonly Rule[]) => {
    const chain = `${hook}-${path.table}`;
    return [
      table.chain(chain),
      ...rules.map((rule) => table.rule(chain, undefined, rule)),
      ...matches.map((match) =>
        table.rule(hook, undefined, [...match, ...isUnmarked, verdict(NFT_GOTO, chain)]),
      ),
    ];
  };
  const unmark = (mark: number) => [
    ...hasMark(meta(NFT_META_MARK, NFT_REG_1), mask, mark),
    ...isOfPath,
    ...setMark(mask, 0),
  ];
  const fromSameNic = [...isNic(meta(NFT_META_IIFNAME, NFT_REG_1), path), ...routeBy(mask, fallbackMark)];
  const fromHost =
    path.network === undefined
      ? [routeBy(mask, fallbackMark)]
      : replyRules(path, meta(NFT_META_OIFNAME, NFT_REG_1), []);
  const marking =
    path.hairpin === undefined
      ? [
          ...branch('requests', requestMatches(path), requestRules(path)),
          ...branch('replies', [isReply], replyRules(path, outgoingNic(NFT_REG_1), [fromSameNic])),
          ...branch('local-replies', [isReply], fromHost),
        ]
      : [
          ...branch('requests', hairpinMatches(path), hairpinRules(path)),
          ...directRequestRules(path, isOfPath).map((rule) => table.rule('requests', undefined, rule)),
          ...branch('replies', [isReply], [routeBy(mask, forcedMark)]),
          ...branch('local-replies', [isReply], [routeBy(mask, forcedMark)]),
        ];
  return [
    ...ownIpSet(table, path),
    ...marking,
    // With fwmark_reflect, an ICMP error for a pod copies the mark of the pod's reply.
    table.rule('local-replies', undefined, [...hasDirection(ORIGINAL), ...unmark(forcedMark)]),
    ...['input', 'postrouting'].flatMap((hook) =>
      [forcedMark, fallbackMark].map((mark) => table.rule(hook, undefined, unmark(mark))),
    ),
  ];
}

function ownIpSet(table: NftTable, path: MarkedPath): readonly NetfilterRequest[] {
  if (path.ownIps === undefined) return [];
  const name = ownIpSetName(path);
  const { type, bytes: keyBytes } = FAMILIES[path.family];
  const elements = path.ownIps.map((ip) => ({ key: ipToBytes(ip) }));
  return [table.set(name, { id: path.table, key: [type], keyBytes }), ...table.add(name, elements)];
}

function ownIpSetName({ table }: MarkedPath): string {
  return `own-ips-${table}`;
}

/** Loads the connection's destination before DNAT. */
function originalDestination(family: Family): Attribute {
  return originalConntrack(family === 'v4' ? NFT_CT_DST_IP : NFT_CT_DST_IP6, NFT_REG_1);
}

/** A VIP network has the connections to its addresses. A NIC has all others that end at this host or a Service, but no transit traffic. */
function requestMatches(path: MarkedPath): readonly Rule[] {
  const isTranslated = [
    conntrack(NFT_CT_STATUS, NFT_REG_1),
    ...hasBits(NFT_REG_1, u32Host(IPS_DST_NAT), true),
  ];
  const destinations =
    path.network === undefined
      ? [isTranslated, isToThisHost(true)]
      : path.subnets.map((subnet) => isIn(originalDestination(path.family), subnet));
  return destinations.map((match) => [...arrivesOn(path), ...match]);
}

function arrivesOn(path: MarkedPath): Rule {
  return [...isNic(meta(NFT_META_IIFNAME, NFT_REG_1), path), ...hasDirection(ORIGINAL)];
}

/** The requests that a router has forwarded from a client in the NIC's own subnets. */
function hairpinMatches(path: MarkedPath): readonly Rule[] {
  const isFromRouter = (path.hairpin?.macs ?? []).map((mac) => [
    ...[meta(NFT_META_IIFTYPE, NFT_REG_1), compare(NFT_REG_1, NFT_CMP_EQ, ETHERNET)],
    ...[payload(SOURCE_MAC, NFT_REG_1), compare(NFT_REG_1, NFT_CMP_EQ, macToBytes(mac))],
  ]);
  const isFromClient = path.subnets.map((subnet) => isIn(payload(source(path.family), NFT_REG_1), subnet));
  return isFromRouter.flatMap((router) =>
    isFromClient.flatMap((client) => requestMatches(path).map((match) => [...client, ...router, ...match])),
  );
}

/** A router's own packets, such as health checks and ICMP redirects, have not been forwarded. */
function hairpinRules(path: MarkedPath): readonly Rule[] {
  const { family, mask, forcedMark, hairpin } = path;
  const routers = (hairpin?.routers ?? []).filter((ip) => familyOf(ip) === family);
  return [
    ...routers.map((ip) => [
      payload(source(family), NFT_REG_1),
      compare(NFT_REG_1, NFT_CMP_EQ, ipToBytes(ip)),
      verdict(NF_ACCEPT),
    ]),
    ...skipOwnIps(path),
    setConnectionMark(mask, forcedMark),
  ];
}

/** After an ICMP redirect, a client sends the rest of a connection directly, and the firewall would drop the replies. */
function directRequestRules(path: MarkedPath, isOfPath: Rule): readonly Rule[] {
  const isRequest = [...isOfPath, ...arrivesOn(path)];
  return [
    // An ICMP error says nothing about the client's route. Later paths must not mark the connection because of it.
    [...isRequest, ...inState(STATE_RELATED), verdict(NF_ACCEPT)],
    // Nor does a request that another host has forwarded, as after a drain: it has that host's MAC.
    [...isRequest, ...ttlIs(path.family, NFT_CMP_LTE, MAX_DETOUR_TTL), verdict(NF_ACCEPT)],
    [...isRequest, ...setConnectionMark(path.mask, 0)],
  ];
}

/** Other nodes and their pods use the host's own addresses, and the gateway may have no route back to them. */
function skipOwnIps(path: MarkedPath): readonly Rule[] {
  if (path.ownIps === undefined) return [];
  const isToOwnIp = [originalDestination(path.family), lookup(ownIpSetName(path), NFT_REG_1, undefined)];
  return [[...isToOwnIp, verdict(NF_ACCEPT)]];
}

function requestRules(path: MarkedPath): readonly Rule[] {
  const { family, mask, forcedMark } = path;
  return [
    ...skipOwnIps(path),
    // Set the connection mark with every packet, so that connections that are older than the table get it, too.
    setConnectionMark(mask, forcedMark),
    ...(family === 'v4' ? sameNicRules(path) : []),
    routeBy(mask, forcedMark),
  ];
}

/** rp_filter looks up the reverse route as if the reply arrived from the pod's NIC. If that is this NIC, it would skip the path's table. */
function sameNicRules(path: MarkedPath): readonly Rule[] {
  const { family, mask, forcedMark, fallbackMark, network, subnets } = path;
  const onLink = network === undefined || network.subnet !== undefined ? subnets : [];
  const toSameNic = isNic(outgoingNic(NFT_REG_1), path);
  return [
    ...onLink.map((subnet) => [
      ...isIn(payload(source(family), NFT_REG_1), subnet),
      ...routeBy(mask, forcedMark),
    ]),
    [...toSameNic, ...isNic(nicOfSource(NFT_REG_1), path), verdict(NF_ACCEPT)],
    [...toSameNic, ...routeBy(mask, fallbackMark)],
  ];
}

/** `routedNic` loads the NIC that the reply would take without a mark. */
function replyRules(path: MarkedPath, routedNic: Attribute, exceptions: readonly Rule[]): readonly Rule[] {
  const { family, mask, forcedMark, fallbackMark, network, sharesDefaultRoute } = path;
  const subnet = network?.subnet;
  const forced = routeBy(mask, forcedMark);
  return [
    ...(subnet === undefined ? [] : [[...isToPrefix(family, subnet), ...forced]]),
    ...exceptions,
    [...isNic(routedNic, path), ...(sharesDefaultRoute ? routeBy(mask, fallbackMark) : [verdict(NF_ACCEPT)])],
    forced,
  ];
}

function routeBy(mask: number, mark: number): Rule {
  return [...setMark(mask, mark), verdict(NF_ACCEPT)];
}

function setMark(mask: number, mark: number): Rule {
  return [meta(NFT_META_MARK, NFT_REG_1), withBits(mask, mark), setMeta(NFT_META_MARK, NFT_REG_1)];
}

function setConnectionMark(mask: number, mark: number): Rule {
  return [conntrack(NFT_CT_MARK, NFT_REG_1), withBits(mask, mark), setConntrack(NFT_CT_MARK, NFT_REG_1)];
}

function withBits(mask: number, mark: number): Attribute {
  return bitwise(NFT_REG_1, u32Host(~mask), u32Host(mark));
}

function hasMark(load: Attribute, mask: number, mark: number): Rule {
  return [load, bitwise(NFT_REG_1, u32Host(mask), u32Host(0)), compare(NFT_REG_1, NFT_CMP_EQ, u32Host(mark))];
}

function hasDirection(direction: number): Rule {
  return [conntrack(NFT_CT_DIRECTION, NFT_REG_1), compare(NFT_REG_1, NFT_CMP_EQ, Uint8Array.of(direction))];
}

function isNic(loadName: Attribute, path: MarkedPath): Rule {
  const bytes = new Uint8Array(NAME_BYTES);
  new TextEncoder().encodeInto(path.interface, bytes);
  return [loadName, compare(NFT_REG_1, NFT_CMP_EQ, bytes)];
}

function isToPrefix(family: Family, prefix: Prefix): Rule {
  return isIn(payload(destination(family), NFT_REG_1), prefix);
}

function isIn(loadIp: Attribute, { network, length }: Prefix): Rule {
  const bytes = ipToBytes(network);
  const mask = bytes.map((_, index) => 0xff00 >> Math.min(8, Math.max(0, length - 8 * index)));
  return [
    loadIp,
    bitwise(NFT_REG_1, mask, new Uint8Array(bytes.length)),
    compare(NFT_REG_1, NFT_CMP_EQ, bytes),
  ];
}
