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
import { BOTH_FAMILIES, type Family, type Ip } from '../../../lib/ip.ts';
import { TableDefinition } from '../../../nft/definition.ts';
import { ct, fib, IP_FIELDS, isTcp, LOCAL, meta, rt, UNTRACKED } from '../../../nft/fields.ts';
import { concat } from '../../../nft/operand.ts';
import type { Batch } from '../../../nft/requests.ts';
import { NftMap } from '../../../nft/sets.ts';
import { accept, counter, drop, goto, rateOver, rejectWithTcpReset } from '../../../nft/statements.ts';
import { all, FILTER, MANGLE, rule, type Statement, type Table } from '../../../nft/table.ts';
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

function formerHostTable(family: Family, canSetTtl: boolean): Table {
  const ip = IP_FIELDS[family];
  const map = (name: MapName) => hostMap(family, name);
  const forwardBy = (name: MapName, ...changes: readonly Statement[]) =>
    all(map(name).has(), ...changes, forwardTo(map(name).found));
  const [lastHost, newOwner] = [map('last-host'), map('new-owner')];
  const hasClientTtl = ip.ttl.above(MAX_FORWARDED_TTL);

  const beginSearch = [
    rule(
      'from a client that missed the last move',
      ip.ttl.above(FIRST_HOP_TTL),
      forwardBy('new-owner', ip.setTtl(FIRST_HOP_TTL + 1)),
    ),
    rule('from a client', hasClientTtl, forwardBy('last-host', ip.setTtl(MAX_FORWARDED_TTL))),
  ];
  // The TTL cannot mark a packet as forwarded here, so the host that has the VIP begins the search, and any other continues it. The owner
  // cannot recognise a returned packet either. That packet circles until `dup` has counted its TTL down to where the other rules apply.
  const hasVip = fib.daddrType.is(LOCAL);
  const isAboveRate = all(rateOver(MAX_RETURNS_PER_S), counter);
  const searchWithClientTtl = [
    // Two hosts have the VIP during a hand-over, and all do with IPVS.
    rule(
      'too many returns, if its destination is in new-owner',
      hasClientTtl,
      hasVip,
      newOwner.has(),
      isAboveRate,
      drop,
    ),
    rule('this host has the VIP', hasClientTtl, hasVip, forwardBy('last-host')),
    rule('this host had the VIP', hasClientTtl, forwardBy('host-before')),
    rule(
      'too many returns, if its destination is in last-host',
      hasClientTtl,
      lastHost.has(),
      isTcp,
      isAboveRate,
      rejectWithTcpReset,
    ),
    rule(
      'too many returns of errors, if its destination is in last-host',
      hasClientTtl,
      lastHost.has(),
      ip.isIcmp,
      isAboveRate,
      drop,
    ),
  ];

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
        rule(
          'not relayed, if its source is in no-relay',
          map('no-relay').has(concat(meta.iif, ip.saddr)),
          accept,
        ),
        rule(
          'a reset from a former owner with a bridge, if its source is in last-host',
          relayReset(family, lastHost),
        ),
        rule(
          'its host may return, if its destination is in awaited-host',
          map('awaited-host').has(),
          counter,
          drop,
        ),
        ...(canSetTtl ? beginSearch : searchWithClientTtl),
        // A packet on its first hop is exempt: its sender may be the VIP's next owner, whose search must not skip any host.
        rule(
          'from a host that missed the return of the VIP',
          ip.ttl.atLeast(MIN_FORWARDED_TTL),
          ip.ttl.atMost(MAX_FORWARDED_TTL - 2),
          forwardBy('before-return'),
        ),
        rule(
          'from a host that does not know the connection either',
          ip.ttl.atLeast(MIN_FORWARDED_TTL),
          forwardBy('host-before'),
        ),
        // `last-host` is the owner here. The search may have bypassed the owner during a move, and it never asks the owner's Cilium.
        rule(
          'no previous owner knows it, so back to the owner',
          ip.ttl.above(RETURNED_TTL),
          forwardBy('last-host', canSetTtl ? ip.setTtl(RETURNED_TTL + 1) : []),
        ),
        rule(
          'no host knows it, if its destination is in last-host',
          ip.ttl.atMost(MAX_FORWARDED_TTL),
          lastHost.has(),
          isTcp,
          counter,
          rejectWithTcpReset,
        ),
      ],
      // Without a route to the next hop, IPv4's `dup` sends the packet to its destination, the VIP, whose owner then resets the connection.
      // A NIC loses its routes with its last address, until lbd restores them. Drop the packet meanwhile, so that the client retransmits.
      ...(family === 'v4' && {
        output: [
          { hook: 'output', priority: FILTER },
          rule(
            'forwarded without a route, if its next hop is a VIP in last-host',
            ct.state.hasAny(UNTRACKED),
            ip.ttl.atMost(MAX_FORWARDED_TTL),
            lastHost.has(concat(meta.oif, rt.ipNexthop)),
            counter,
            drop,
          ),
        ],
      }),
    },
  };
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
