import {
  FAMILY_BITS,
  familyOf,
  formatPrefix,
  type Ip,
  ipToNumber,
  type Prefix,
  prefixContains,
  prefixOf,
} from '../../lib/ip.ts';
import type { FreeAddressDrops } from '../netfilter/free-address-table.ts';
import { RT_TABLE_MAIN } from '../netlink/netlink-constants.ts';
import type { SourceRoute, SourceRoutes, SourceRoutingStatus, SourceRule } from '../source-routing.ts';
import { type IfIndex, type KernelRoute, type KernelRule, LBD_PROTOCOL } from '../types.ts';

/**
 * Keeps the host's way to other machines in an aggregate. The route of an aggregate leads to lbd's link, where packets end.
 * Routing daemons need that route, but it would also take the host's own packets and those of its pods. So these rules for
 * each aggregate come before it:
 *
 *   10790: to AGGREGATE lookup main suppress_prefixlength LENGTH    more specific routes, as to a subnet of a NIC
 *   10792: from SUBNET to AGGREGATE lookup TABLE                    for a NIC with source routing: its default route
 *   10793: to AGGREGATE lookup 118000000                            the less specific routes of main, such as the default
 *
 * Packets from routers for free addresses would follow these rules, too, and go back. `free-address-table.ts` drops them.
 *
 * Addresses of Services are in the table `local`, which the kernel looks up first. Without the second rule, the rules of
 * source routing would find the aggregate in main. When no rule finds a route, the kernel takes the one of the aggregate.
 *
 * Pure. lbd recognises these rules and routes by protocol, priority and table.
 */

/** Follows those of source routing. */
export const BYPASS_TABLE = 118_000_000;

const SPECIFIC_PRIORITY = 10_790;
const BY_SOURCE_PRIORITY = 10_792;
const REST_PRIORITY = 10_793;

/** Limit of aggregates with rules, for each host. The kernel compares each packet with every rule. */
export const BYPASSES_MAX = 64;

export type BypassInput = {
  readonly aggregates: readonly Prefix[];
  /** The routes of the table main that lead to all of an aggregate, without those over lbd's link. */
  readonly routes: readonly KernelRoute[];
  /** The names of the NICs with a router behind them. */
  readonly routerNics: readonly string[];
  /** The name of lbd's link. */
  readonly link: string;
  readonly sourceRouting: readonly SourceRoutingStatus[];
};

/** One or more aggregates that form one prefix. */
type Block = {
  readonly to: Prefix;
  /** The greatest prefix length of an aggregate in it. */
  readonly length: number;
};

export type Bypass = SourceRoutes & {
  /** Absent: none. */
  readonly drops?: FreeAddressDrops;
};

/** What these aggregates need in the kernel. */
export function wantedBypass({ aggregates, routes, routerNics, link, sourceRouting }: BypassInput): Bypass {
  const blocks = blocksOf(aggregates).slice(0, BYPASSES_MAX);
  if (blocks.length === 0) return { rules: [], routes: [] };
  return {
    rules: blocks.flatMap((block) => rulesOf(block, sourceRouting)),
    routes: copiesOf(routes),
    drops: { aggregates: blocks.map(({ to }) => to), routerNics, link },
  };
}

/** Those beyond the limit, which have no rules. Neighbours count as one. */
export function unbypassed(aggregates: readonly Prefix[]): readonly Prefix[] {
  return blocksOf(aggregates)
    .slice(BYPASSES_MAX)
    .map(({ to }) => to);
}

function rulesOf(
  { to, length }: Block,
  sourceRouting: readonly SourceRoutingStatus[],
): readonly SourceRule[] {
  const family = familyOf(to.network);
  const common = { from: anyOf(to.network), to, suppressPrefixLength: undefined };
  const bySource = sourceRouting.filter((state) => state.family === family && state.gateway !== undefined);
  return [
    { ...common, priority: SPECIFIC_PRIORITY, table: RT_TABLE_MAIN, suppressPrefixLength: length },
    ...bySource.flatMap(({ subnets, table }) =>
      subnets.map((from) => ({ ...common, priority: BY_SOURCE_PRIORITY, from, table })),
    ),
    { ...common, priority: REST_PRIORITY, table: BYPASS_TABLE },
  ];
}

function anyOf(ip: Ip): Prefix {
  return prefixOf(ip, 0);
}

/** The kernel has one route for each destination and metric. Of several next hops, the copy has the first as text. */
function copiesOf(routes: readonly KernelRoute[]): readonly SourceRoute[] {
  const copies = new Map<string, SourceRoute>();
  const textOf = ({ gateway, ifIndex }: Pick<SourceRoute, 'gateway' | 'ifIndex'>) => `${gateway} ${ifIndex}`;
  for (const { destination, gateway, ifIndex, source, metric } of routes) {
    if (ifIndex === undefined) continue;
    const key = `${formatPrefix(destination)} ${metric}`;
    const known = copies.get(key);
    const copy = { table: BYPASS_TABLE, ifIndex, gateway, destination, metric };
    if (known === undefined || textOf(copy) < textOf(known))
      copies.set(key, source === undefined ? copy : { ...copy, source });
  }
  return [...copies.values()];
}

/** Joins neighbours of the same length, and leaves out aggregates that are inside another. */
function blocksOf(aggregates: readonly Prefix[]): readonly Block[] {
  const sorted = aggregates
    .filter(({ network, length }) => length < FAMILY_BITS[familyOf(network)])
    .map((prefix) => ({ prefix, family: familyOf(prefix.network), value: ipToNumber(prefix.network) }))
    .sort((left, right) => {
      if (left.family !== right.family) return left.family < right.family ? -1 : 1;
      if (left.value !== right.value) return left.value < right.value ? -1 : 1;
      return left.prefix.length - right.prefix.length;
    });
  const blocks: Block[] = [];
  for (const { prefix } of sorted) {
    const outer = blocks.at(-1);
    if (outer !== undefined && prefixContains(outer.to, prefix.network)) {
      blocks[blocks.length - 1] = { ...outer, length: Math.max(outer.length, prefix.length) };
      continue;
    }
    blocks.push({ to: prefix, length: prefix.length });
    joinLast(blocks);
  }
  return blocks;
}

/** Joins the last two blocks for as long as they are the halves of one prefix. */
function joinLast(blocks: Block[]): void {
  for (;;) {
    const [left, right] = blocks.slice(-2);
    if (left === undefined || right === undefined) return;
    if (left.length !== right.length || left.to.length !== right.to.length) return;
    const joined = prefixOf(left.to.network, left.to.length - 1);
    if (joined.network !== left.to.network || !prefixContains(joined, right.to.network)) return;
    blocks.splice(-2, 2, { to: joined, length: left.length });
  }
}

/** The texts of all prefixes that hold all of one of these, themselves included. */
export function prefixesAround(aggregates: Iterable<Prefix>): ReadonlySet<string> {
  const texts = new Set<string>();
  for (const { network, length } of aggregates) {
    for (let shorter = length; shorter >= 0; shorter--) {
      const text = formatPrefix(prefixOf(network, shorter));
      // The rest is there already.
      if (texts.has(text)) break;
      texts.add(text);
    }
  }
  return texts;
}

/** Whether lbd put that rule there for an aggregate. */
export function isBypassRule({ priority, protocol, to }: KernelRule): boolean {
  if (protocol !== LBD_PROTOCOL || to === undefined) return false;
  return priority >= SPECIFIC_PRIORITY && priority <= REST_PRIORITY;
}

/** Whether lbd put that route there for an aggregate. */
export function isBypassRoute({ table, protocol }: KernelRoute): boolean {
  return table === BYPASS_TABLE && protocol === LBD_PROTOCOL;
}

export function routerNicsOf(
  routes: readonly Pick<KernelRoute, 'gateway' | 'ifIndex'>[],
  nameOf: (ifIndex: IfIndex) => string | undefined,
): readonly string[] {
  const names = routes.flatMap(({ gateway, ifIndex }) =>
    gateway === undefined || ifIndex === undefined ? [] : [nameOf(ifIndex)],
  );
  return names.filter((name) => name !== undefined);
}
