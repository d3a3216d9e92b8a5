/**
 * The nftables tables `ip lbd` and `ip6 lbd`. A mid-stream TCP packet without a conntrack entry belongs to a connection that began on
 * another host before the VIP moved. The rules forward it to that host's MAC before kube-proxy treats it as a new connection.
 *
 * The TTL says how far the search has come. `dup` decrements it, so a packet arrives with one less than a rule has set. The first row
 * applies whose map has the VIP. The numbers come from `passing-rules.ts`.
 *
 *   TTL          the packet comes from              it goes to                                                  and arrives with
 *   17 or more   a client that missed a move        `new-owner`, whose `host-before` may not be updated yet     16
 *   16 or more   a client                           `last-host`, the most recent owner other than this host     14
 *   8 to 13      a host with an outdated order      `before-return`, if the VIP has returned to this host       one less
 *   8 or more    a host that has no entry either    `host-before`, which owned the VIP before this host         one less
 *   7 or more    the same, and no host is left      `last-host`, which is the owner here                        6
 *   up to 6      a search that has found nothing    no other host: the connection is reset
 *
 * The search finds a connection however often its VIP has moved. If hosts disagree on the order of owners, the TTL ends the loop.
 *
 * While the next host has only just become unreachable, `awaited-host` drops the packets, so that clients retransmit them. The other
 * maps already skip that host, and the kernel expires the element, so the delay ends without lbd.
 *
 * The comments show each IPv4 rule in nft's syntax, without `counter` and `device iif`. `former-host-table.nft` has nft's own listing.
 *
 * Recent kernels reject rules that write to a packet in a user namespace. There the table leaves the TTL alone: the host that has the
 * VIP begins the search, and any other continues it. A packet that no host knows then circles until its TTL runs down, so a rate limit
 * applies to those that go back to the owner. Both kinds of host can share a cluster.
 */

import type { IfIndex } from '../../iface/types.ts';
import { BOTH_FAMILIES, type Family, type Ip } from '../../lib/ip.ts';
import { TableDefinition } from '../../nft/definition.ts';
import { ct, fib, IP_FIELDS, isTcp, LOCAL, meta, rt, UNTRACKED } from '../../nft/fields.ts';
import { concat } from '../../nft/operand.ts';
import type { Batch } from '../../nft/requests.ts';
import { NftMap } from '../../nft/sets.ts';
import { accept, counter, drop, goto, rateOver, rejectWithTcpReset } from '../../nft/statements.ts';
import { all, FILTER, MANGLE, type Rule, rule, type Statement, type Table } from '../../nft/table.ts';
import {
  FIRST_HOP_TTL,
  foreignPackets,
  forwardTo,
  MAX_FORWARDED_TTL,
  MIN_FORWARDED_TTL,
  RETURNED_TTL,
  relayReset,
} from '../common/passing-rules.ts';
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

/** The tables with empty maps. Their state is whether rules may set the TTL, which the kernel forbids in an unprivileged container. */
export const FORMER_HOST_TABLE = new TableDefinition('lbd', BOTH_FAMILIES, formerHostTable);

/** Maps the incoming NIC and the VIP to the IP of the host to forward to. */
export function hostMap(family: Family, name: MapName) {
  const { daddr } = IP_FIELDS[family];
  const flags = name === 'awaited-host' ? (['timeout'] as const) : [];
  return new NftMap(name, concat(meta.iif, daddr), daddr, { flags, size: MAX_ELEMENTS, counter: true });
}

/** Matches if the map has the packet's NIC and destination. Then applies `changes`, and forwards the packet to the map's host. */
function forwardBy(family: Family, name: MapName, ...changes: readonly Statement[]): Statement {
  const hosts = hostMap(family, name);
  return all(hosts.has(), ...changes, forwardTo(hosts.found));
}

function formerHostTable(family: Family, canSetTtl: boolean): Table {
  const ip = IP_FIELDS[family];
  const map = (name: MapName) => hostMap(family, name);
  const search = canSetTtl
    ? [...beginSearch(family), ...continueSearch(family, ip.setTtl(RETURNED_TTL + 1))]
    : [...beginSearchInContainer(family), ...continueSearch(family)];
  return {
    sets: MAPS.map(map),
    chains: {
      prerouting: [
        { hook: 'prerouting', priority: MANGLE },
        ...foreignPackets(family).map(({ comment, match }) =>
          rule(comment, match, goto('unknown-connection')),
        ),
      ],
      'unknown-connection': [
        // On a NIC without an address, the relay below would let any machine send resets into the hosts' network.
        //   iif . ip saddr @no-relay accept
        rule(
          'not relayed, if its source is in no-relay',
          map('no-relay').has(concat(meta.iif, ip.saddr)),
          accept,
        ),
        // A host with a bridge sends its reset to this host instead of the client.
        //   ct state invalid tcp flags rst iif . ip saddr @last-host dup to ip daddr drop
        rule(
          'a reset from a former owner with a bridge, if its source is in last-host',
          relayReset(family, map('last-host')),
        ),
        // A search without the unreachable host would reset its connections.
        //   iif . ip daddr @awaited-host drop
        rule(
          'its host may return, if its destination is in awaited-host',
          map('awaited-host').has(),
          counter,
          drop,
        ),
        ...search,
      ],
      ...(family === 'v4' && {
        output: [
          { hook: 'output', priority: FILTER },
          // Without a route to the next hop, IPv4's `dup` sends the packet to its destination, the VIP, whose owner resets the connection.
          // A NIC loses its routes with its last address, until lbd restores them. Drop the packet meanwhile, so that the client retransmits.
          //   ct state untracked ip ttl <= 15 oif . rt ip nexthop @last-host drop
          rule(
            'forwarded without a route, if its next hop is a VIP in last-host',
            ct.state.hasAny(UNTRACKED),
            ip.ttl.atMost(MAX_FORWARDED_TTL),
            map('last-host').has(concat(meta.oif, rt.ipNexthop)),
            counter,
            drop,
          ),
        ],
      }),
    },
  };
}

/** The rules for a packet from a client. They lower its TTL, which marks it as forwarded. */
function beginSearch(family: Family): readonly Rule[] {
  const ip = IP_FIELDS[family];
  return [
    // The new owner is the likeliest host. With TTL 16, it treats the packet as a client's, but does not take this shortcut again.
    //   ip ttl > 16 ip ttl set 17 dup to iif . ip daddr map @new-owner drop
    rule(
      'from a client that missed the last move',
      ip.ttl.above(FIRST_HOP_TTL),
      forwardBy(family, 'new-owner', ip.setTtl(FIRST_HOP_TTL + 1)),
    ),
    // The search goes from the most recent owner to the oldest.
    //   ip ttl > 15 ip ttl set 15 dup to iif . ip daddr map @last-host drop
    rule(
      'from a client',
      ip.ttl.above(MAX_FORWARDED_TTL),
      forwardBy(family, 'last-host', ip.setTtl(MAX_FORWARDED_TTL)),
    ),
  ];
}

/**
 * Replaces `beginSearch()` where no rule may set the TTL. The host that has the VIP begins the search, and any other continues it. The
 * owner cannot recognise a returned packet, so that packet circles until `dup` has counted its TTL down to 15.
 */
function beginSearchInContainer(family: Family): readonly Rule[] {
  const ip = IP_FIELDS[family];
  const hasClientTtl = ip.ttl.above(MAX_FORWARDED_TTL);
  const hasVip = fib.daddrType.is(LOCAL);
  const isAboveRate = all(rateOver(MAX_RETURNS_PER_S), counter);
  const isReturnAboveRate = (protocol: Statement) =>
    all(hasClientTtl, hostMap(family, 'last-host').has(), protocol, isAboveRate);
  return [
    // Two hosts have the VIP during a hand-over, and all do with IPVS, so the next rule can also return a packet to the owner.
    //   ip ttl > 15 fib daddr type local iif . ip daddr @new-owner limit rate over 1000/second drop
    rule(
      'too many returns, if its destination is in new-owner',
      hasClientTtl,
      hasVip,
      hostMap(family, 'new-owner').has(),
      isAboveRate,
      drop,
    ),
    //   ip ttl > 15 fib daddr type local dup to iif . ip daddr map @last-host drop
    rule('this host has the VIP', hasClientTtl, hasVip, forwardBy(family, 'last-host')),
    //   ip ttl > 15 dup to iif . ip daddr map @host-before drop
    rule('this host had the VIP', hasClientTtl, forwardBy(family, 'host-before')),
    // No host is left, so `continueSearch()` would return the packet to the owner. Limit how many packets circle.
    //   ip ttl > 15 iif . ip daddr @last-host meta l4proto tcp limit rate over 1000/second reject with tcp reset
    rule(
      'too many returns, if its destination is in last-host',
      isReturnAboveRate(isTcp),
      rejectWithTcpReset,
    ),
    //   ip ttl > 15 iif . ip daddr @last-host meta l4proto icmp limit rate over 1000/second drop
    rule(
      'too many returns of errors, if its destination is in last-host',
      isReturnAboveRate(ip.isIcmp),
      drop,
    ),
  ];
}

/** The rules for a packet that another host has forwarded. `markReturned` applies to a packet that goes back to the owner. */
function continueSearch(family: Family, markReturned: Statement = []): readonly Rule[] {
  const ip = IP_FIELDS[family];
  return [
    // A packet arrives from its first hop with TTL 14, and from its second with 13. The first hop is exempt, because its sender may be
    // the VIP's next owner, whose search must not skip any host.
    //   ip ttl 8-13 dup to iif . ip daddr map @before-return drop
    rule(
      'from a host that missed the return of the VIP',
      ip.ttl.atLeast(MIN_FORWARDED_TTL),
      ip.ttl.atMost(MAX_FORWARDED_TTL - 2),
      forwardBy(family, 'before-return'),
    ),
    // The lower bound ends a loop, and leaves enough hops for the connection's host to reach a pod.
    //   ip ttl >= 8 dup to iif . ip daddr map @host-before drop
    rule(
      'from a host that does not know the connection either',
      ip.ttl.atLeast(MIN_FORWARDED_TTL),
      forwardBy(family, 'host-before'),
    ),
    // `last-host` is the owner here. The search may have bypassed the owner during a move, and it never asks the owner's Cilium.
    //   ip ttl > 6 ip ttl set 7 dup to iif . ip daddr map @last-host drop
    rule(
      'no previous owner knows it, so back to the owner',
      ip.ttl.above(RETURNED_TTL),
      forwardBy(family, 'last-host', markReturned),
    ),
    // A reset lets the client reconnect at once.
    //   ip ttl <= 15 iif . ip daddr @last-host meta l4proto tcp reject with tcp reset
    rule(
      'no host knows it, if its destination is in last-host',
      ip.ttl.atMost(MAX_FORWARDED_TTL),
      hostMap(family, 'last-host').has(),
      isTcp,
      counter,
      rejectWithTcpReset,
    ),
  ];
}

/** The batch that deletes and adds elements of one family. The kernel rejects it if one of the `removed` elements does not exist. */
export function* changeElements(
  family: Family,
  removed: readonly MapElement[],
  added: readonly MapElement[],
): Batch {
  const table = FORMER_HOST_TABLE.in(family);
  const byMap = (elements: readonly MapElement[]) =>
    [...Map.groupBy(elements, ({ map }) => map)].map(([name, group]) =>
      hostMap(family, name).with(group, ({ ifIndex, ip, host, timeoutMs }) => ({
        key: [ifIndex, ip],
        value: host,
        timeoutMs,
      })),
    );
  // An element with a timeout may have expired, so add it first.
  for (const map of byMap(removed.filter(({ timeoutMs }) => timeoutMs !== undefined)))
    yield* table.addElements(map);
  for (const map of byMap(removed)) yield* table.deleteElements(map);
  for (const map of byMap(added)) yield* table.addElements(map);
}
