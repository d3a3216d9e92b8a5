/**
 * The tables `ip lbd-spread` and `ip6 lbd-spread`, which find the host that has a connection after a VIP's set of hosts has changed.
 * A packet without a conntrack entry is forwarded from host to host, in the order of its hash bucket, and the last host resets the
 * connection.
 *
 * The TTL says how far the search has come. `dup` decrements it, so a packet arrives with one less than a rule has set. The first row
 * applies whose map has a host. The numbers come from `passing-rules.ts`.
 *
 *   TTL          the packet comes from              it goes to                                         and arrives with
 *   17 or more   a client                           `lone-hosts`, which last served the VIP alone      16
 *   16 or more   a client, or the row above         `first-N`, the first host in its bucket's order    14
 *   8 to 15      a host that has no entry either    `next-N`, the host after this one in that order    one less
 *   up to 15     a search that has found nothing    no other host: the connection is reset
 *
 * The comments show each IPv4 rule in nft's syntax, without `counter` and `device iif`. BUCKET stands for the client's hash
 * (`bucket-chains.ts`), and N for the order's index. `search-table.nft` has nft's own listing.
 *
 * A packet that does not match its conntrack entry is forwarded too, because the client may have reused the source port.
 */

import type { IfIndex } from '../../../iface/types.ts';
import { BOTH_FAMILIES, type Family, familyOf, type Ip } from '../../../lib/ip.ts';
import { TableDefinition } from '../../../nft/definition.ts';
import { IP_FIELDS, isTcp, meta } from '../../../nft/fields.ts';
import { concat } from '../../../nft/operand.ts';
import type { Batch } from '../../../nft/requests.ts';
import { NftMap, NftSet, VerdictMap } from '../../../nft/sets.ts';
import { counter, drop, rejectWithTcpReset } from '../../../nft/statements.ts';
import { MANGLE, rule, type Table } from '../../../nft/table.ts';
import {
  FIRST_HOP_TTL,
  foreignPackets,
  forwardTo,
  MAX_FORWARDED_TTL,
  MIN_FORWARDED_TTL,
  relayReset,
} from '../../common/passing-rules.ts';
import {
  bucketChainName,
  bucketChains,
  bucketMap,
  type HashBy,
  type PacketPart,
  toBucketElement,
} from './bucket-chains.ts';

export type SearchOrder = {
  readonly family: Family;
  /** The seed for hashing a client to a bucket. It is the same on all hosts. */
  readonly seed: number;
  /** For each hash bucket, the first host to try when a client's packet has no conntrack entry here. Undefined if there is no other host. */
  readonly first: readonly (Ip | undefined)[];
  /** For each hash bucket, the next host to try when a packet that another host forwarded has no conntrack entry here either. */
  readonly next: readonly (Ip | undefined)[];
};

export type SearchedAddress = {
  readonly ip: Ip;
  readonly ifIndex: IfIndex;
  readonly hashBy: HashBy;
  /** The order in which hosts are tried for this VIP's unknown connections, as an index into `SearchRules.orders`. */
  readonly orderIndex: number;
  /** The host that last served the VIP alone, if any. Packets without a conntrack entry are forwarded there first. */
  readonly loneHost: Ip | undefined;
};

export type SearchRules = {
  readonly orders: readonly SearchOrder[];
  readonly addresses: readonly SearchedAddress[];
};

/** A searched VIP whose unknown packets are dropped for `timeoutMs`, instead of causing a reset. */
export type DelayedAddress = Pick<SearchedAddress, 'ip' | 'ifIndex'> & { readonly timeoutMs: number };

/** The tables without delayed VIPs. A family without VIPs has none. */
export const SEARCH_TABLE = new TableDefinition('lbd-spread', BOTH_FAMILIES, searchTable);

function delayedSet(family: Family) {
  return new NftSet('delayed', concat(meta.iif, IP_FIELDS[family].daddr), { flags: ['timeout'] });
}

function loneHostMap(family: Family) {
  const { daddr } = IP_FIELDS[family];
  return new NftMap('lone-hosts', concat(meta.iif, daddr), daddr);
}

function searchTable(family: Family, rules: SearchRules): Table | undefined {
  const vips = rules.addresses.filter((vip) => familyOf(vip.ip) === family);
  if (vips.length === 0) return undefined;
  const ip = IP_FIELDS[family];
  const nicAndVip = concat(meta.iif, ip.daddr);
  const [connections, errors] = [
    new VerdictMap('connections', nicAndVip),
    new VerdictMap('errors', nicAndVip),
  ];
  const addresses = new NftSet('addresses', nicAndVip);
  const toChain = (part: PacketPart) => (vip: SearchedAddress) => ({
    key: [vip.ifIndex, vip.ip] as const,
    value: bucketChainName(vip.hashBy, part, vip.orderIndex),
  });
  return {
    parts: searchParts(family, rules.orders, vips),
    sets: [
      connections.with(vips, toChain('header')),
      errors.with(vips, toChain('quoted')),
      addresses.with(vips, (vip) => ({ key: [vip.ifIndex, vip.ip] })),
    ],
    chains: {
      prerouting: [
        // Just before the table `lbd`, which forwards the connections of VIPs that are not active-active to their previous owner.
        { hook: 'prerouting', priority: MANGLE - 1 },
        // An ICMP error has its own chains, because the client's address is in the packet that it quotes.
        //   ... iif . ip daddr vmap @connections, or vmap @errors
        ...foreignPackets(family).map(({ comment, isError, match }) =>
          rule(comment, match, (isError ? errors : connections).goto()),
        ),
        // A host with a bridge sends its reset to this host instead of the client.
        //   ct state invalid tcp flags rst iif . ip saddr @addresses dup to ip daddr drop
        rule('a reset from a host with a bridge', relayReset(family, addresses)),
      ],
    },
  };
}

function* searchParts(
  family: Family,
  orders: readonly SearchOrder[],
  vips: readonly SearchedAddress[],
): Iterable<Table> {
  const loneHosts = loneHostMap(family).with(vips, ({ ifIndex, ip, loneHost }) =>
    loneHost ? { key: [ifIndex, ip], value: loneHost } : [],
  );
  yield { sets: [delayedSet(family), loneHosts], chains: {} };
  for (const [index, order] of orders.entries()) if (order.family === family) yield orderChains(order, index);
}

/** The chains that search for a connection's host, for the VIPs that have this order. */
function orderChains(order: SearchOrder, index: number): Table {
  const { family, seed } = order;
  const ip = IP_FIELDS[family];
  const [first, next] = [bucketMap(`first-${index}`, family), bucketMap(`next-${index}`, family)];
  const loneHosts = loneHostMap(family);
  const isForwarded = ip.ttl.atMost(MAX_FORWARDED_TTL);
  return {
    sets: [first.with(order.first, toBucketElement), next.with(order.next, toBucketElement)],
    chains: Object.fromEntries(
      bucketChains(family, index, seed).map(({ chain, isError, bucket }) => [
        chain,
        [
          // That host may have connections of any bucket. With TTL 16, it begins the search, but does not take this shortcut again.
          //   ip ttl > 16 ip ttl set 17 dup to iif . ip daddr map @lone-hosts drop
          rule(
            'first to the host that served the address alone',
            ip.ttl.above(FIRST_HOP_TTL),
            loneHosts.has(),
            ip.setTtl(FIRST_HOP_TTL + 1),
            forwardTo(loneHosts.found),
          ),
          // The lower TTL marks the packet as forwarded, so that the next host continues the search instead of beginning it.
          //   ip ttl > 15 ip ttl set 15 dup to BUCKET map @first-N drop
          rule(
            'from a client, or from the owner',
            ip.ttl.above(MAX_FORWARDED_TTL),
            first.has(bucket),
            ip.setTtl(MAX_FORWARDED_TTL),
            forwardTo(first.found),
          ),
          // The lower bound ends a loop, and leaves enough hops for the connection's host to reach a pod.
          //   ip ttl 8-15 dup to BUCKET map @next-N drop
          rule(
            'from a host that does not know the connection either',
            ip.ttl.atLeast(MIN_FORWARDED_TTL),
            isForwarded,
            next.has(bucket),
            forwardTo(next.found),
          ),
          // The connection may be on a host that has only just become unreachable. Drop the packet, so that the client retransmits it.
          //   iif . ip daddr @delayed drop
          rule('its host may return', delayedSet(family).has(), counter, drop),
          // A reset lets the client reconnect at once. The chains for ICMP errors have no such rule.
          //   ip ttl <= 15 meta l4proto tcp reject with tcp reset
          !isError && rule('no host knows it', isForwarded, isTcp, counter, rejectWithTcpReset),
        ],
      ]),
    ),
  };
}

/** Replaces the delayed VIPs in the tables that exist for `rules`. */
export function* setResetDelays(rules: SearchRules, delayed: readonly DelayedAddress[]): Batch {
  for (const family of new Set(rules.addresses.map(({ ip }) => familyOf(ip))))
    yield* SEARCH_TABLE.in(family).refill(
      delayedSet(family).with(delayed, ({ ifIndex, ip, timeoutMs }) =>
        familyOf(ip) === family ? { key: [ifIndex, ip], timeoutMs } : [],
      ),
    );
}
