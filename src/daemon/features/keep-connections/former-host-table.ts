/**
 * The nftables tables `ip lbd` and `ip6 lbd`. A mid-stream TCP packet without a conntrack entry belongs to a connection that began on
 * another host before the VIP moved. The rules forward it to that host's MAC before kube-proxy treats it as a new connection:
 *
 *   packet from a client     to `last-host`, the most recent owner other than this host
 *   packet from a host that
 *   has no entry either      to `host-before`, the host that owned the VIP before this host
 *   packet from a client
 *   that missed a move       to `new-owner`, which treats it as a client's packet, because its `host-before` may not be updated yet
 *   packet that reaches the
 *   owner a second time      to `before-return`: the VIP has returned to this host, and the sender still uses the earlier order
 *
 * The chain finds a connection however often its VIP has moved. The last host sends the packet back to the owner, which resets the
 * connection. If hosts disagree on the order of owners, the TTL ends the loop (`passing-rules.ts`).
 *
 * While the next host has only just become unreachable, `awaited-host` drops the packets, so that clients retransmit them. The other
 * maps already skip that host, and the kernel expires the element, so the delay ends without lbd.
 */

import type { IfIndex } from '../../../iface/types.ts';
import { type Family, familyOf, type Ip, ipFromBytes, ipToBytes } from '../../../lib/ip.ts';
import {
  NF_ACCEPT,
  NF_DROP,
  NFT_CMP_GT,
  NFT_CMP_GTE,
  NFT_CMP_LTE,
  NFT_GOTO,
  NFT_META_IIF,
  NFT_META_OIF,
  NFT_MSG_DELSETELEM,
  NFT_REG_1,
  NFT_REG_3,
  NFT_REG32_01,
  NFT_SET_TIMEOUT,
  NFTA_COUNTER_PACKETS,
  NFTA_EXPR_DATA,
  NFTA_LIST_ELEM,
  NFTA_SET_DESC,
  NFTA_SET_DESC_SIZE,
  NFTA_SET_ELEM_EXPR,
  NFTA_SET_EXPR,
} from '../../../nft/constants.ts';
import {
  type Attribute,
  countAt,
  type NetfilterMessage,
  type NetfilterRequest,
} from '../../../nft/message.ts';
import {
  counter,
  exceedsRate,
  expressionBody,
  lookup,
  resetConnection,
  verdict,
} from '../../../nft/nft-expressions.ts';
import { elementsOfDump, NftTable } from '../../../nft/nft-table.ts';
import {
  AFTER_CONNTRACK,
  addressOnNic,
  addressOnNicKeyType,
  addressOnNicOf,
  destinationAndNic,
  FAMILIES,
  FIRST_HOP_TTL,
  foreignConnectionMatches,
  forwardToHost,
  inState,
  isToThisHost,
  loadNic,
  MAX_FORWARDED_TTL,
  MIN_FORWARDED_TTL,
  nicKey,
  ofProtocol,
  RETURNED_TTL,
  relayReset,
  STATE_UNTRACKED,
  setTtl,
  source,
  ttlIs,
} from '../../../nft/passing-rules.ts';
import { IPPROTO_TCP } from '../../../sys/constants.ts';
import { MAX_OWNERS } from './owner-history.ts';

/** A VIP's owners in reverse order of the search, for the next lbd process. No rule reads these maps. The VIP itself stands for this host. */
export const HISTORY_MAPS = Array.from({ length: MAX_OWNERS }, (_, index) => `owner-${index}` as const);
/**
 * `no-relay` repeats the elements of `last-host` whose next hop is a static neighbour. `lost-rules` belongs to the history: it has the
 * first of the owners that were moved to the end.
 */
export const MAPS = [
  'last-host',
  'host-before',
  'new-owner',
  'before-return',
  'no-relay',
  'awaited-host',
  'lost-rules',
  ...HISTORY_MAPS,
] as const;
export type MapName = (typeof MAPS)[number];

/** A map element: packets for the VIP `ip` that arrive on `ifIndex` are forwarded to `host`, the next hop to another host on that NIC. */
export type MapElement = {
  readonly map: MapName;
  readonly ip: Ip;
  readonly ifIndex: IfIndex;
  readonly host: Ip;
  /** In `awaited-host`: the time after which the kernel removes the element. */
  readonly timeoutMs?: number;
};

/** A map element read from the kernel, with the number of packets that it has forwarded. */
export type CountedElement = MapElement & { readonly packets: number };

/** Size of each map. The election tracks at most this many VIPs. */
const MAX_ELEMENTS = 65_536;
/** How many packets with a client's TTL a host sends back to the owner, so that circling cannot multiply a flood. */
const MAX_RETURNS_PER_S = 1_000;

/** NF_INET_LOCAL_OUT, which the copies of `dup` pass. */
const OUTPUT = { number: 3, priority: 0 };
const NFTA_RT_DREG = 1;
const NFTA_RT_KEY = 2;
const NFT_RT_NEXTHOP4 = 1;

const TABLE = 'lbd';
const HOOK_CHAIN = 'prerouting';
const FORWARD_CHAIN = 'unknown-connection';

const TABLES = { v4: new NftTable(FAMILIES.v4.family, TABLE), v6: new NftTable(FAMILIES.v6.family, TABLE) };

/** `canSetTtl` is false where the kernel rejects rules that write to a packet. */
export function replaceTable(family: Family, canSetTtl = true): readonly NetfilterRequest[] {
  const table = TABLES[family];
  const { type, bytes } = FAMILIES[family];
  return [
    ...table.replace(),
    table.chain(HOOK_CHAIN, AFTER_CONNTRACK),
    table.chain(FORWARD_CHAIN),
    ...MAPS.map((map, index) =>
      table.set(map, {
        id: index + 1,
        ...addressOnNicKeyType(family),
        value: { type: [type], bytes },
        flags: map === 'awaited-host' ? NFT_SET_TIMEOUT : 0,
        extra: [
          [NFTA_SET_DESC, [[NFTA_SET_DESC_SIZE, MAX_ELEMENTS]]],
          [NFTA_SET_EXPR, expressionBody('counter')],
        ],
      }),
    ),
    ...foreignConnectionMatches(family).map(({ comment, expressions }) =>
      table.rule(HOOK_CHAIN, comment, [...expressions, verdict(NFT_GOTO, FORWARD_CHAIN)]),
    ),
    // On a NIC without an address, the relay below would let any machine send resets into the hosts' network.
    table.rule(FORWARD_CHAIN, 'not relayed, if its source is in no-relay', [
      ...nicKey(NFT_META_IIF, source(family)),
      lookup('no-relay', NFT_REG_1, NFT_REG_3),
      verdict(NF_ACCEPT),
    ]),
    // Linux before 6.5 rejects a map lookup without a destination register, and nft does not print a lookup whose register is unused.
    table.rule(
      FORWARD_CHAIN,
      'a reset from a former owner with a bridge, if its source is in last-host',
      relayReset(family, lookup('last-host', NFT_REG_1, NFT_REG_3)),
    ),
    table.rule(FORWARD_CHAIN, 'its host may return, if its destination is in awaited-host', [
      ...lookupHost(family, 'awaited-host'),
      counter(),
      verdict(NF_DROP),
    ]),
    ...(canSetTtl ? beginSearch(table, family) : searchWithClientTtl(table, family)),
    // A packet on its first hop is exempt: its sender may be the VIP's next owner, whose search must not skip any host.
    table.rule(FORWARD_CHAIN, 'from a host that missed the return of the VIP', [
      ...ttlIs(family, NFT_CMP_GTE, MIN_FORWARDED_TTL),
      ...ttlIs(family, NFT_CMP_LTE, MAX_FORWARDED_TTL - 2),
      ...lookupHost(family, 'before-return'),
      ...forwardToHost(),
    ]),
    table.rule(FORWARD_CHAIN, 'from a host that does not know the connection either', [
      ...ttlIs(family, NFT_CMP_GTE, MIN_FORWARDED_TTL),
      ...lookupHost(family, 'host-before'),
      ...forwardToHost(),
    ]),
    returnToOwner(table, family, canSetTtl),
    table.rule(FORWARD_CHAIN, 'no host knows it, if its destination is in last-host', [
      ...ttlIs(family, NFT_CMP_LTE, MAX_FORWARDED_TTL),
      ...lookupHost(family, 'last-host'),
      ...ofProtocol(IPPROTO_TCP),
      counter(),
      resetConnection(),
    ]),
    ...(family === 'v4' ? dropUnrouted(table) : []),
  ];
}

function beginSearch(table: NftTable, family: Family): readonly NetfilterRequest[] {
  return [
    table.rule(FORWARD_CHAIN, 'from a client that missed the last move', [
      ...ttlIs(family, NFT_CMP_GT, FIRST_HOP_TTL),
      ...lookupHost(family, 'new-owner'),
      ...setTtl(family, FIRST_HOP_TTL + 1),
      ...forwardToHost(),
    ]),
    table.rule(FORWARD_CHAIN, 'from a client', [
      ...ttlIs(family, NFT_CMP_GT, MAX_FORWARDED_TTL),
      ...lookupHost(family, 'last-host'),
      ...setTtl(family, MAX_FORWARDED_TTL),
      ...forwardToHost(),
    ]),
  ];
}

/**
 * The TTL cannot mark a packet as forwarded here, so the host that has the VIP begins the search, and any other continues it. The owner
 * cannot recognise a returned packet either. That packet circles until `dup` has counted its TTL down to where the other rules apply.
 */
function searchWithClientTtl(table: NftTable, family: Family): readonly NetfilterRequest[] {
  const rule = (comment: string, ...expressions: readonly Attribute[]) =>
    table.rule(FORWARD_CHAIN, comment, [...ttlIs(family, NFT_CMP_GT, MAX_FORWARDED_TTL), ...expressions]);
  const isAboveRate = [exceedsRate(MAX_RETURNS_PER_S), counter()];
  return [
    // Two hosts have the VIP during a hand-over, and all do with IPVS.
    rule(
      'too many returns, if its destination is in new-owner',
      ...isToThisHost(true),
      ...lookupHost(family, 'new-owner'),
      ...isAboveRate,
      verdict(NF_DROP),
    ),
    rule(
      'this host has the VIP',
      ...isToThisHost(true),
      ...lookupHost(family, 'last-host'),
      ...forwardToHost(),
    ),
    rule('this host had the VIP', ...lookupHost(family, 'host-before'), ...forwardToHost()),
    rule(
      'too many returns, if its destination is in last-host',
      ...lookupHost(family, 'last-host'),
      ...ofProtocol(IPPROTO_TCP),
      ...isAboveRate,
      resetConnection(),
    ),
    rule(
      'too many returns of errors, if its destination is in last-host',
      ...lookupHost(family, 'last-host'),
      ...ofProtocol(FAMILIES[family].icmp),
      ...isAboveRate,
      verdict(NF_DROP),
    ),
  ];
}

/** Goes to `last-host`, the owner. The search may have bypassed the owner during a move, and it never asks the owner's Cilium. */
function returnToOwner(table: NftTable, family: Family, canSetTtl: boolean): NetfilterRequest {
  return table.rule(FORWARD_CHAIN, 'no previous owner knows it, so back to the owner', [
    ...ttlIs(family, NFT_CMP_GT, RETURNED_TTL),
    ...lookupHost(family, 'last-host'),
    ...(canSetTtl ? setTtl(family, RETURNED_TTL + 1) : []),
    ...forwardToHost(),
  ]);
}

/**
 * Without a route to the next hop, IPv4's `dup` sends the packet to its destination, the VIP, whose owner then resets the connection.
 * A NIC loses its routes with its last address, until lbd restores them. Drop the packet meanwhile, so that the client retransmits.
 */
function dropUnrouted(table: NftTable): readonly NetfilterRequest[] {
  return [
    table.chain('output', OUTPUT),
    table.rule('output', 'forwarded without a route, if its next hop is a VIP in last-host', [
      ...inState(STATE_UNTRACKED),
      ...ttlIs('v4', NFT_CMP_LTE, MAX_FORWARDED_TTL),
      ...loadNic(NFT_META_OIF),
      [NFTA_LIST_ELEM, expressionBody('rt', [NFTA_RT_DREG, NFT_REG32_01], [NFTA_RT_KEY, NFT_RT_NEXTHOP4])],
      lookup('last-host', NFT_REG_1, NFT_REG_3),
      counter(),
      verdict(NF_DROP),
    ]),
  ];
}

export function removeTables(): readonly NetfilterRequest[] {
  return [...TABLES.v4.remove(), ...TABLES.v6.remove()];
}

export function addElements(elements: readonly MapElement[]): Iterable<NetfilterRequest> {
  return requestsPerMap(elements, (table, map, group) =>
    table.add(
      map,
      Iterator.from(group).map((element) => ({
        key: addressOnNic(element),
        value: ipToBytes(element.host),
        ...(element.timeoutMs !== undefined && { timeoutMs: element.timeoutMs }),
      })),
    ),
  );
}

/** Requests that delete map elements. The kernel rejects the whole batch if one of the elements does not exist. */
export function* deleteElements(elements: readonly MapElement[]): Iterable<NetfilterRequest> {
  // An element with a timeout may have expired, so add it first.
  yield* addElements(elements.filter(({ timeoutMs }) => timeoutMs !== undefined));
  const toKey = (element: MapElement) => ({ key: addressOnNic(element) });
  yield* requestsPerMap(elements, (table, map, group) =>
    table.add(map, Iterator.from(group).map(toKey), NFT_MSG_DELSETELEM),
  );
}

export function dumpElements(family: Family, map: MapName): NetfilterRequest {
  return TABLES[family].dumpElements(map);
}

/** Decodes the elements in one message of the reply to `dumpElements()`. */
export function decodeElements(map: MapName, message: NetfilterMessage): readonly CountedElement[] {
  return elementsOfDump(message).flatMap((dumped) => {
    const address = addressOnNicOf(dumped);
    const host = ipFromBytes(dumped.value);
    const packets = countAt(dumped.element, NFTA_SET_ELEM_EXPR, NFTA_EXPR_DATA, NFTA_COUNTER_PACKETS);
    return address === undefined || host === undefined ? [] : [{ map, ...address, host, packets }];
  });
}

function* requestsPerMap(
  elements: readonly MapElement[],
  requestsOf: (table: NftTable, map: MapName, group: readonly MapElement[]) => Iterable<NetfilterRequest>,
): Iterable<NetfilterRequest> {
  const groups = Map.groupBy(elements, ({ map, ip }) => `${familyOf(ip)} ${map}`);
  for (const group of groups.values()) {
    const [first] = group;
    if (first !== undefined) yield* requestsOf(TABLES[familyOf(first.ip)], first.map, group);
  }
}

/** Looks up the packet's destination VIP and incoming NIC in `map`, and loads the IP of the host to forward to into NFT_REG_3. */
function lookupHost(family: Family, map: MapName): readonly Attribute[] {
  return [...destinationAndNic(family), lookup(map, NFT_REG_1, NFT_REG_3)];
}
