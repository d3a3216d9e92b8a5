/**
 * Converts the BGP advertisements of another load balancer to `[[bgp.advertise]]` rules. The other load balancer combines all
 * advertisements that match a route, and drops unmatched routes. lbd applies the first matching rule, and advertises unmatched
 * routes. So each overlap of advertisements gets its own, earlier rule. A final rule suppresses all other routes.
 *
 * At lbd's limits, the import withholds a route rather than send it without a community:
 * - An advertisement that no longer fits is omitted (n fully overlapping ones need 2^n rules). If it has communities, its routes
 *   are withheld. If the reserved rules do not suffice for that, so are all routes of its pools.
 * - A route with too many communities is withheld.
 */

import { MAX_NAMES, nodeKeys } from './selector-fields.ts';
import { covers, EVERYTHING, intersection, type Selection, selectionText } from './selectors.ts';
import type { AdvertiseTable, Resource } from './types.ts';
import type { ImportWarnings } from './warnings.ts';

/** The routes that a rule matches: those of certain pools and Services, sent from certain nodes to certain peers. */
export type RouteScope = {
  readonly pools: ReadonlySet<string>;
  readonly peers: ReadonlySet<string>;
  readonly nodes: Selection;
  readonly services: Selection;
};

export type Rule = RouteScope & {
  readonly origins: readonly string[];
  readonly communities: readonly string[];
  readonly localPref?: number | undefined;
  readonly prepend?: number | undefined;
  /** True if the matching routes must not be advertised (`withhold = true`). These rules precede all others. */
  readonly isWithheld?: boolean;
  /** If set, a `withhold` rule suppresses only the routes of this IP family. */
  readonly family?: AdvertiseTable['family'];
};

export type ImportedNames = Pick<RouteScope, 'pools' | 'peers'> & {
  /** The iBGP peers, which receive LOCAL_PREF. */
  readonly internalPeers: ReadonlySet<string>;
  readonly nodes: readonly Resource[];
};

/** lbd's limits on `[[bgp.advertise]]` rules and on communities per rule, copied from `config/schema/bgp-schema.ts`. */
export const MAX_RULES = 200;
const MAX_COMMUNITIES = 32;
/** The number of BGP rules reserved for `withhold` rules. These suppress the routes of advertisements that exceed lbd's rule limit. */
const RESERVED_WITHHOLD_RULES = 10;
/** The most advertisements that may fail to fit into lbd's limit on BGP rules. After that, the import skips the rest without trying. */
const MAX_OVERSIZED_ADVERTS = 20;
const MAX_ORIGINS_SHOWN = 4;

export const WITHHOLD_ALL_RULE: AdvertiseTable = { origin: 'Nothing else was advertised.', withhold: true };

export function advertiseTables(
  rules: readonly Rule[],
  imported: ImportedNames,
  warnings: ImportWarnings,
): readonly AdvertiseTable[] {
  const base: Rule = { ...imported, nodes: EVERYTHING, services: EVERYTHING, origins: [], communities: [] };
  const withheld = rules.filter(({ isWithheld }) => isWithheld);
  const sizeOf = (list: readonly Rule[]): number =>
    list.reduce((sum, { pools }) => sum + poolLists(pools, imported).length, 0);
  let list: readonly Rule[] = [base];
  let oversizedCount = 0;
  for (const rule of rules.filter(({ isWithheld }) => !isWithheld)) {
    const newRules = oversizedCount < MAX_OVERSIZED_ADVERTS ? addAdvertisement(list, rule) : undefined;
    if (newRules !== undefined && sizeOf(newRules) <= MAX_RULES - RESERVED_WITHHOLD_RULES) {
      list = newRules;
      continue;
    }
    oversizedCount++;
    const text = `its overlaps with other advertisements need more rules or selectors than lbd accepts: ${consequenceFor(rule)}`;
    for (const origin of rule.origins) warnings.add(origin, '', text);
    withheld.push(...withholdingRulesFor(rule));
  }
  list = withoutRedundant(list).map((rule) => limitCommunities(rule, warnings));
  const withholdRules =
    sizeOf([...withheld, ...list]) <= MAX_RULES ? withheld : [mergeWithholding(withheld, base, warnings)];
  return [...withholdRules, ...list].flatMap((rule) => tablesOf(rule, imported));
}

/**
 * Returns a rule that suppresses the routes of a skipped advertisement with BGP communities. Otherwise another rule might advertise
 * these routes without a community such as no-export.
 */
export function withholdingRulesFor(
  rule: Rule,
  hasCommunities = rule.communities.length > 0,
): readonly Rule[] {
  return hasCommunities ? [{ ...rule, isWithheld: true }] : [];
}

export function consequenceFor(rule: Rule, hasCommunities = rule.communities.length > 0): string {
  return hasCommunities
    ? 'its routes are withheld, so that none is advertised without its communities'
    : 'it is left out';
}

/** Returns the routes that two BGP rules both match, or `none`. Undefined if describing them needs too many label selectors. */
export function overlapOf(left: RouteScope, right: RouteScope): RouteScope | 'none' | undefined {
  if (left.pools.isDisjointFrom(right.pools) || left.peers.isDisjointFrom(right.peers)) return 'none';
  const nodes = intersection(left.nodes, right.nodes);
  const services = intersection(left.services, right.services);
  if (nodes?.length === 0 || services?.length === 0) return 'none';
  if (nodes === undefined || services === undefined) return undefined;
  const common = (key: 'pools' | 'peers') => new Set([...left[key]].filter((name) => right[key].has(name)));
  return { pools: common('pools'), peers: common('peers'), nodes, services };
}

function contains(outer: RouteScope, inner: RouteScope): boolean {
  return (
    outer.pools.isSupersetOf(inner.pools) &&
    outer.peers.isSupersetOf(inner.peers) &&
    covers(outer.nodes, inner.nodes) &&
    covers(outer.services, inner.services)
  );
}

/** Adds an advertisement to a list of BGP rules. Where it overlaps a rule, a rule with the attributes of both is inserted first. */
function addAdvertisement(list: readonly Rule[], advertisement: Rule): readonly Rule[] | undefined {
  const newRules: Rule[] = [];
  for (const rule of list) {
    const overlap = overlapOf(rule, advertisement);
    if (overlap === undefined) return undefined;
    const merged = overlap === 'none' ? rule : { ...overlap, ...mergedAttributes(rule, advertisement) };
    const isChanged = !hasSameEffect(merged, rule);
    if (isChanged && !newRules.some((earlier) => contains(earlier, merged))) newRules.push(merged);
    if (!isChanged || !contains(advertisement, rule)) newRules.push(rule);
  }
  return newRules;
}

/** Combines two rules' attributes: the union of their communities, the higher LOCAL_PREF and the longer AS path. */
function mergedAttributes(left: Rule, right: Rule): Omit<Rule, keyof RouteScope> {
  const highest = (key: 'localPref' | 'prepend') => {
    const values = [left[key], right[key]].filter((each) => each !== undefined);
    return values.length === 0 ? undefined : Math.max(...values);
  };
  return {
    origins: [...new Set([...left.origins, ...right.origins])],
    communities: [...new Set([...left.communities, ...right.communities])],
    localPref: highest('localPref'),
    prepend: highest('prepend'),
  };
}

/** True for the final rule, which matches the routes that no advertisement selects. */
function isCatchAll({ origins }: Rule): boolean {
  return origins.length === 0;
}

function hasSameEffect(left: Rule, right: Rule): boolean {
  return (
    isCatchAll(left) === isCatchAll(right) &&
    left.localPref === right.localPref &&
    left.prepend === right.prepend &&
    left.communities.length === right.communities.length &&
    left.communities.every((community) => right.communities.includes(community))
  );
}

/** Removes each rule whose routes would get the same attributes from a later rule. */
function withoutRedundant(list: readonly Rule[]): readonly Rule[] {
  const laterRules: Rule[] = [];
  for (const rule of list.toReversed()) {
    const decidingRule = laterRules.find((other) =>
      hasSameEffect(other, rule) ? contains(other, rule) : overlapOf(other, rule) !== 'none',
    );
    if (decidingRule === undefined || !hasSameEffect(decidingRule, rule)) laterRules.unshift(rule);
  }
  return laterRules;
}

function limitCommunities(rule: Rule, warnings: ImportWarnings): Rule {
  if (rule.communities.length <= MAX_COMMUNITIES) return rule;
  const text = `routes with more than ${MAX_COMMUNITIES} communities are withheld, because that is lbd's limit`;
  for (const origin of rule.origins) warnings.add(origin, '', text);
  return { ...rule, isWithheld: true };
}

/** Merges `withhold` rules into a single one that suppresses at least the same routes, to stay within lbd's limit on rules. */
function mergeWithholding(rules: readonly Rule[], base: Rule, warnings: ImportWarnings): Rule {
  const [pools = base.pools, peers = base.peers] = (['pools', 'peers'] as const).map(
    (key) => new Set(rules.flatMap((rule) => [...rule[key]])),
  );
  const origins = [...new Set(rules.flatMap((rule) => rule.origins))];
  const text = `lbd accepts at most ${MAX_RULES} rules, too few to withhold only its routes: whole pools are withheld`;
  for (const origin of origins) warnings.add(origin, '', text);
  return { ...base, pools: pools.size > MAX_NAMES ? base.pools : pools, peers, origins, isWithheld: true };
}

/** Splits pool names into lists short enough for the `pools` key of one BGP rule. An undefined list stands for all pools. */
function poolLists(
  pools: ReadonlySet<string>,
  imported: ImportedNames,
): readonly (readonly string[] | undefined)[] {
  if (pools.isSupersetOf(imported.pools)) return [undefined];
  const names = [...pools];
  const length = Math.ceil(names.length / MAX_NAMES);
  return Array.from({ length }, (_, index) => names.slice(index * MAX_NAMES, (index + 1) * MAX_NAMES));
}

function tablesOf(rule: Rule, imported: ImportedNames): readonly AdvertiseTable[] {
  if (isCatchAll(rule)) return [WITHHOLD_ALL_RULE];
  const { origins, peers, communities, localPref, prepend } = rule;
  const moreSuffix = origins.length > MAX_ORIGINS_SHOWN ? [`${origins.length - MAX_ORIGINS_SHOWN} more`] : [];
  const attributes = {
    communities: communities.length === 0 ? undefined : communities,
    local_pref: peers.isDisjointFrom(imported.internalPeers) ? undefined : localPref,
    prepend,
  };
  return poolLists(rule.pools, imported).map((pools) => ({
    origin: [...origins.slice(0, MAX_ORIGINS_SHOWN), ...moreSuffix].join(' + '),
    pools,
    peers: peers.isSupersetOf(imported.peers) ? undefined : [...peers],
    family: rule.family,
    ...nodeKeys(rule.nodes, imported.nodes),
    service_selector: selectionText(rule.services),
    ...(rule.isWithheld ? { withhold: true as const } : attributes),
  }));
}
