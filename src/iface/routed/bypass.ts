/**
 * Keeps other machines inside an aggregate (a prefix that summarises routed VIPs) reachable from this host. Routing daemons need the
 * aggregate's route to lbd's dummy link, but that route would also swallow the packets of the host and its pods. So each aggregate
 * gets rules that bypass it:
 *
 *   10790: to AGGREGATE lookup main suppress_prefixlength LENGTH    more specific routes, such as a NIC's subnet
 *   10792: from SUBNET to AGGREGATE lookup TABLE                    for a return path: its gateway
 *   10793: to AGGREGATE lookup 118000000                            copies of main's less specific routes, such as the default
 *
 * VIPs are in the `local` table, which the kernel checks first. Without rule 10792, the source routing rules would find the aggregate
 * in main. If no rule finds a route, the aggregate's route applies. Packets from routers to unallocated addresses would loop back
 * through these rules, so `free-address-table.ts` drops them. lbd recognises its rules and routes by protocol, priority and table.
 */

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
import { RT_TABLE_MAIN } from '../netlink/netlink-constants.ts';
import type { ReturnPath, SourceRoute, SourceRoutes, SourceRule } from '../source-routing.ts';
import { type IfIndex, type KernelRoute, type KernelRule, LBD_PROTOCOL } from '../types.ts';

/** The routing table for traffic from this host to other machines inside an aggregate. Its number follows source routing's tables. */
export const BYPASS_TABLE = 118_000_000;

const MORE_SPECIFIC_PRIORITY = 10_790;
const BY_SOURCE_PRIORITY = 10_792;
const FALLBACK_PRIORITY = 10_793;

/** The most aggregate prefixes that get routing rules on a host, because the kernel checks every packet against every rule. */
export const MAX_BYPASSES = 64;

/** Packets from the routers to unallocated IPs in `aggregates` must be dropped. */
export type FreeAddressDrops = {
  readonly aggregates: readonly Prefix[];
  readonly routerNics: readonly string[];
  /** The name of lbd's dummy link, to which the kernel routes the advertised VIP prefixes. */
  readonly link: string;
};

export type BypassInput = {
  readonly aggregates: readonly Prefix[];
  /** The main table's routes that cover a whole aggregate (a prefix that summarises routed VIPs). Excludes routes on lbd's dummy link. */
  readonly routes: readonly KernelRoute[];
  readonly routerNics: readonly string[];
  /** The name of lbd's dummy link. */
  readonly link: string;
  readonly sourceRouting: readonly ReturnPath[];
};

/** One or more aggregates, merged into one prefix. */
type MergedAggregate = {
  readonly to: Prefix;
  /** The longest prefix length among the merged aggregates. */
  readonly length: number;
};

export type Bypass = SourceRoutes & {
  /** The prefixes and NICs for which nftables must drop packets to unallocated IPs. Absent if there are no aggregate prefixes. */
  readonly drops?: FreeAddressDrops;
};

/** The routing rules and routes that keep other machines inside the advertised VIP prefixes reachable, with nftables rules against loops. */
export function wantedBypass({ aggregates, routes, routerNics, link, sourceRouting }: BypassInput): Bypass {
  const merged = mergeAggregates(aggregates).slice(0, MAX_BYPASSES);
  if (merged.length === 0) return { rules: [], routes: [] };
  return {
    rules: merged.flatMap((block) => rulesOf(block, sourceRouting)),
    routes: copyToBypassTable(routes),
    drops: { aggregates: merged.map(({ to }) => to), routerNics, link },
  };
}

/** The aggregate prefixes that get no routing rules, because they exceed `MAX_BYPASSES`. Adjacent prefixes are merged before counting. */
export function aggregatesOverLimit(aggregates: readonly Prefix[]): readonly Prefix[] {
  return mergeAggregates(aggregates)
    .slice(MAX_BYPASSES)
    .map(({ to }) => to);
}

function rulesOf(
  { to, length }: MergedAggregate,
  sourceRouting: readonly ReturnPath[],
): readonly SourceRule[] {
  const family = familyOf(to.network);
  const common = { from: defaultPrefixOf(to.network), to, suppressPrefixLength: undefined };
  const bySource = sourceRouting.filter((state) => state.family === family && state.gateway !== undefined);
  return [
    { ...common, priority: MORE_SPECIFIC_PRIORITY, table: RT_TABLE_MAIN, suppressPrefixLength: length },
    ...bySource.flatMap(({ subnets, table }) =>
      subnets.map((from) => ({ ...common, priority: BY_SOURCE_PRIORITY, from, table })),
    ),
    { ...common, priority: FALLBACK_PRIORITY, table: BYPASS_TABLE },
  ];
}

function defaultPrefixOf(ip: Ip): Prefix {
  return prefixOf(ip, 0);
}

/** Copies main table routes into `BYPASS_TABLE`. A multipath route keeps only one next hop: the one that sorts first. */
function copyToBypassTable(routes: readonly KernelRoute[]): readonly SourceRoute[] {
  const copies = new Map<string, SourceRoute>();
  const textOf = ({ gateway, ifIndex }: Pick<SourceRoute, 'gateway' | 'ifIndex'>) => `${gateway} ${ifIndex}`;
  for (const { destination, gateway, ifIndex, source, metric } of routes) {
    if (ifIndex === undefined) continue;
    const key = `${formatPrefix(destination)} ${metric}`;
    const existing = copies.get(key);
    const copy = { table: BYPASS_TABLE, ifIndex, gateway, destination, metric };
    if (existing === undefined || textOf(copy) < textOf(existing))
      copies.set(key, source === undefined ? copy : { ...copy, source });
  }
  return [...copies.values()];
}

/** Merges adjacent aggregates of the same length, and drops those that are inside another. */
function mergeAggregates(aggregates: readonly Prefix[]): readonly MergedAggregate[] {
  const sorted = aggregates
    .filter(({ network, length }) => length < FAMILY_BITS[familyOf(network)])
    .map((prefix) => ({ prefix, family: familyOf(prefix.network), value: ipToNumber(prefix.network) }))
    .sort((left, right) => {
      if (left.family !== right.family) return left.family < right.family ? -1 : 1;
      if (left.value !== right.value) return left.value < right.value ? -1 : 1;
      return left.prefix.length - right.prefix.length;
    });
  const merged: MergedAggregate[] = [];
  for (const { prefix } of sorted) {
    const outer = merged.at(-1);
    if (outer !== undefined && prefixContains(outer.to, prefix.network)) {
      merged[merged.length - 1] = { ...outer, length: Math.max(outer.length, prefix.length) };
      continue;
    }
    merged.push({ to: prefix, length: prefix.length });
    mergeLastPair(merged);
  }
  return merged;
}

/** Repeatedly merges the last two prefixes in the list while they are the two halves of one shorter prefix. */
function mergeLastPair(merged: MergedAggregate[]): void {
  for (;;) {
    const [left, right] = merged.slice(-2);
    if (left === undefined || right === undefined) return;
    if (left.length !== right.length || left.to.length !== right.to.length) return;
    const joined = prefixOf(left.to.network, left.to.length - 1);
    if (joined.network !== left.to.network || !prefixContains(joined, right.to.network)) return;
    merged.splice(-2, 2, { to: joined, length: left.length });
  }
}

/** All prefixes that cover one of the aggregates, including the aggregates themselves, as text. */
export function coveringPrefixes(aggregates: Iterable<Prefix>): ReadonlySet<string> {
  const texts = new Set<string>();
  for (const { network, length } of aggregates) {
    for (let shorter = length; shorter >= 0; shorter--) {
      const text = formatPrefix(prefixOf(network, shorter));
      // Stop at a prefix that is already in the set, because all shorter ones were added with it.
      if (texts.has(text)) break;
      texts.add(text);
    }
  }
  return texts;
}

/** Whether this is one of lbd's rules that keep other machines inside an aggregate prefix reachable. */
export function isBypassRule(rule: KernelRule): boolean {
  return rule.protocol === LBD_PROTOCOL && isAggregateRule(rule);
}

/** Whether one of lbd's rules is for an aggregate prefix. */
export function isAggregateRule(rule: SourceRule): rule is SourceRule & { readonly to: Prefix } {
  const { priority, to } = rule;
  return to !== undefined && priority >= MORE_SPECIFIC_PRIORITY && priority <= FALLBACK_PRIORITY;
}

/** Whether this is one of lbd's routes that keep other machines inside an aggregate prefix reachable. */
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
