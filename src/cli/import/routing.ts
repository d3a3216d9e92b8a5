/**
 * Builds `[bgp]` and the pools' BGP aggregates from the peers and advertisements imported from another load balancer.
 *
 * - A peer with an unknown field, a VRF, a peer group or a routing policy is disabled, because that might restrict it.
 * - An advertisement with an unknown field, or a well-known community that lbd lacks, is omitted. If it has communities, its routes
 *   are withheld, even if another advertisement selects them.
 * - Without any peer, no rule can express an advertisement's selectors, peers or communities, so its pool is disabled.
 * - If a peer received only one family of a dual-stack pool, a rule with `family` withholds the other. If another advertisement gave
 *   the peer that family, this one does not give it the pool.
 * - Peers get host routes instead of an aggregate if a rule has a Service selector, or if pools share the aggregate and only some
 *   have communities or are withheld.
 * - On peers and rules, a selector that only lists `kubernetes.io/hostname` values becomes `hosts`.
 */

import { MAX_PEERS } from '../../config/schema/bgp-schema.ts';
import { DNS_SUBDOMAIN } from '../../config/schema/schema-text.ts';
import { FAMILY_NAMES, type Family } from '../../lib/ip.ts';
import { AGGREGATE_LENGTH_LIMITS, aggregateOf, familiesOf } from './addresses.ts';
import { advertiseTables, consequenceFor, type Rule, withholdingRulesFor } from './bgp-rules.ts';
import { HOST_NAME_LABEL, nodeKeys, remedyFor } from './selector-fields.ts';
import { covers, EVERYTHING, NOTHING, type Selection, selectionText } from './selectors.ts';
import type { Aggregate, BgpTable, NodeKeys, PeerTable, PoolTable, Resource } from './types.ts';
import { type FieldReader, type ImportWarnings, UNSUPPORTED_FIELD_REASON } from './warnings.ts';

/** An imported BGP peer. `ownAsn` is this host's ASN. `local_asn` overrides it for this peer. */
export type ImportedPeer = Omit<PeerTable, 'name' | keyof NodeKeys> & {
  readonly name: string;
  readonly ownAsn: number | undefined;
  readonly nodes: Selection;
  /** The YAML mappings that define the peer. If one has an unknown or unsupported field, the peer is imported but used by no node. */
  readonly sources: readonly FieldReader[];
};

export type Advertisement = Omit<Rule, 'origins' | 'pools' | 'peers'> & {
  readonly origin: string;
  readonly pools: readonly string[];
  /** The address families that each peer receives, by peer name. */
  readonly peers: ReadonlyMap<string, readonly Family[]>;
  /** The prefix lengths to which the advertisement aggregates routes; undefined to keep the pool's own. */
  readonly aggregateLengths?: Aggregate | undefined;
  /** False if the advertisement selects Services by namespace or name. lbd's BGP rules can select Services only by label. */
  readonly selectsByLabelOnly?: boolean;
  /** True if the original advertisement lists BGP communities, even invalid ones. Defaults to whether `communities` is non-empty. */
  readonly hasCommunities?: boolean;
  /** The advertisement's YAML. An unknown or unsupported field in it might restrict the routes, so the advertisement is then skipped. */
  readonly source?: FieldReader;
};

export type Routing = {
  readonly bgp: BgpTable | undefined;
  /** The pools that are advertised to some BGP peer, by name, each with its aggregate prefix lengths. */
  readonly aggregateByPool: ReadonlyMap<string, Aggregate | undefined>;
};

/** Builds `[bgp]` and the pools' aggregates. Call it after reading all input fields, since any unread field is treated as unknown. */
export function routingOf(
  importedPeers: readonly ImportedPeer[],
  advertisements: readonly Advertisement[],
  pools: readonly PoolTable[],
  nodes: readonly Resource[],
  warnings: ImportWarnings,
): Routing {
  const neighbours = usablePeers(importedPeers, warnings);
  const asn = neighbours[0]?.ownAsn;
  if (asn === undefined) return withoutPeers(advertisements, pools, warnings);
  const unsupportedAdverts = new Set(
    advertisements.filter(({ source }) => source?.isSafeToImport() === false),
  );
  const context = {
    neighbours,
    unparsed: unsupportedAdverts,
    peersLacking: peersWithout(neighbours, advertisements),
    warnings,
  };
  const aggregateByPool = new Map<string, Aggregate | undefined>();
  const rules = new Map(advertisements.map((each) => [each, [] as Rule[]]));
  // Skip pools with invalid names: lbd rejects them anyway, and in a BGP rule such a name could act as a wildcard pattern.
  for (const pool of pools.filter(({ name }) => DNS_SUBDOMAIN.test(name))) {
    const poolAdverts = advertisements.filter((each) => each.pools.includes(pool.name));
    const aggregate = chooseAggregate(
      pool,
      poolAdverts.filter((each) => !unsupportedAdverts.has(each) && !each.isWithheld),
    );
    for (const advertisement of poolAdverts) {
      const newRules = rulesFor(advertisement, pool, aggregate, context);
      rules.get(advertisement)?.push(...newRules);
      if (newRules.some(({ isWithheld }) => !isWithheld)) aggregateByPool.set(pool.name, aggregate);
    }
  }
  const ibgpPeers = neighbours.filter(
    (peer) => peer.asn === undefined || peer.asn === (peer.local_asn ?? peer.ownAsn),
  );
  const namesOf = (tables: readonly { readonly name: string }[]) => new Set(tables.map(({ name }) => name));
  const importedNames = {
    pools: namesOf(pools),
    peers: namesOf(neighbours),
    internalPeers: namesOf(ibgpPeers),
    nodes,
  };
  const advertise = advertiseTables(mergeByPool([...rules.values()].flat()), importedNames, warnings);
  const peer = withoutShadowing(neighbours.map((neighbour) => peerTable(neighbour, asn, nodes, warnings)));
  return { bgp: { asn, peer, advertise }, aggregateByPool };
}

/**
 * Handles an import without BGP peers. A pool that is advertised without restrictions stays enabled, since the peers may be
 * configured in another file or in a routing daemon such as BIRD.
 */
function withoutPeers(
  advertisements: readonly Advertisement[],
  pools: readonly PoolTable[],
  warnings: ImportWarnings,
): Routing {
  const isUnrestricted = ({ source, nodes, services, hasCommunities, communities }: Advertisement): boolean =>
    source?.isSafeToImport() === true &&
    !source.has('peers') &&
    !(hasCommunities ?? communities.length > 0) &&
    covers(nodes, EVERYTHING) &&
    covers(services, EVERYTHING);
  for (const each of advertisements) {
    const text = isUnrestricted(each)
      ? 'no peer is imported, so add [bgp] with a peer, or a routing daemon'
      : 'left out, because no peer is imported';
    if (each.source !== undefined) warnings.add(each.origin, '', text);
  }
  const aggregateByPool = pools.flatMap((pool) => {
    const poolAdverts = advertisements.filter((each) => each.pools.includes(pool.name));
    return poolAdverts.length > 0 && poolAdverts.every(isUnrestricted)
      ? [[pool.name, chooseAggregate(pool, poolAdverts)] as const]
      : [];
  });
  return { bgp: undefined, aggregateByPool: new Map(aggregateByPool) };
}

function usablePeers(neighbours: readonly ImportedPeer[], warnings: ImportWarnings): readonly ImportedPeer[] {
  const acceptedPeers: ImportedPeer[] = [];
  for (const neighbour of neighbours) {
    const { origin, ownAsn } = neighbour;
    const selector = selectionText(neighbour.nodes);
    const nodesText = selector === undefined ? '' : ` for the nodes ${JSON.stringify(selector)}`;
    if (ownAsn === undefined) warnings.add(origin, '', `left out${nodesText}, because it has no local ASN`);
    else if (acceptedPeers.length === MAX_PEERS)
      warnings.add(origin, '', `left out${nodesText}, because lbd accepts at most ${MAX_PEERS} peers`);
    else acceptedPeers.push(neighbour);
  }
  return acceptedPeers;
}

function peerTable(
  neighbour: ImportedPeer,
  asn: number,
  allNodes: readonly Resource[],
  warnings: ImportWarnings,
): PeerTable {
  const { ownAsn, name, local_asn: localAsn = ownAsn, nodes, sources, ...rest } = neighbour;
  const isSafeToImport = sources.every((fields) => fields.isSafeToImport());
  if (nodes.length === 0)
    warnings.add(rest.origin, '', 'no node uses this peer, because its selectors match none');
  else if (!isSafeToImport) {
    const text = `no node uses this peer, because ${UNSUPPORTED_FIELD_REASON}. To use it, ${remedyFor(selectionText(nodes))}`;
    warnings.add(rest.origin, '', text);
  }
  return {
    // Omit the name if it equals the peer's address, which is lbd's default name.
    name: name === rest.address ? undefined : name,
    ...rest,
    ...nodeKeys(isSafeToImport ? nodes : NOTHING, allNodes),
    local_asn: localAsn === asn ? undefined : localAsn,
  };
}

/** lbd refuses a peer with a selector after one for the same router that has only `hosts`. So the earlier one gets a selector too. */
function withoutShadowing(peers: readonly PeerTable[]): readonly PeerTable[] {
  return peers.map((peer, index) => {
    const isShadowed = (later: PeerTable) =>
      later.node_selector !== undefined &&
      later.address === peer.address &&
      later.interface === peer.interface;
    if (peer.hosts === undefined || !peers.slice(index + 1).some(isShadowed)) return peer;
    return { ...peer, hosts: undefined, node_selector: `${HOST_NAME_LABEL} in (${peer.hosts.join(',')})` };
  });
}

/** BGP communities that keep a route near the cluster. A route with one of them is rarely the route that clients use. */
const NO_EXPORT_COMMUNITIES = ['no-advertise', 'no-export', 'no-export-subconfed'];

/** Picks a pool's BGP aggregate, since lbd allows only one. Prefers the first advertisement without a community such as no-export. */
function chooseAggregate(pool: PoolTable, advertisements: readonly Advertisement[]): Aggregate | undefined {
  const exportedAdvert = advertisements.find(
    ({ communities }) => !communities.some((one) => NO_EXPORT_COMMUNITIES.includes(one)),
  );
  const aggregateLengths = (exportedAdvert ?? advertisements[0])?.aggregateLengths;
  return aggregateLengths === undefined ? pool.aggregate : aggregateOf(pool.addresses, aggregateLengths);
}

/** Returns the BGP peers that must not receive IPv4 routes, and those that must not receive IPv6 routes. lbd sends both by default. */
function peersWithout(
  neighbours: readonly ImportedPeer[],
  advertisements: readonly Advertisement[],
): Readonly<Record<Family, ReadonlySet<string>>> {
  const peersLacking = (family: Family) => {
    const receivesFamily = (name: string) =>
      advertisements.some(({ peers, isWithheld }) => !isWithheld && peers.get(name)?.includes(family));
    return new Set(neighbours.map(({ name }) => name).filter((name) => !receivesFamily(name)));
  };
  return { v4: peersLacking('v4'), v6: peersLacking('v6') };
}

type RoutingContext = {
  readonly neighbours: readonly ImportedPeer[];
  readonly unparsed: ReadonlySet<Advertisement>;
  readonly peersLacking: Readonly<Record<Family, ReadonlySet<string>>>;
  readonly warnings: ImportWarnings;
};

/** Converts an advertisement to `[[bgp.advertise]]` rules for one pool. Skips an advertisement whose aggregate differs from the pool's. */
function rulesFor(
  advertisement: Advertisement,
  pool: PoolTable,
  aggregate: Aggregate | undefined,
  { neighbours, unparsed: unsupportedAdverts, peersLacking, warnings }: RoutingContext,
): readonly Rule[] {
  const {
    origin,
    peers,
    aggregateLengths,
    source: _,
    selectsByLabelOnly = true,
    hasCommunities,
    ...rest
  } = advertisement;
  const families = familiesOf(pool.addresses);
  const familyCount = (name: string): number =>
    families.filter((one) => peers.get(name)?.includes(one)).length;
  const targetPeers = [...new Set(neighbours.map(({ name }) => name))].filter(
    (name) => familyCount(name) > 0,
  );
  const ruleFor = (names: readonly string[]): Rule => {
    return { ...rest, origins: [origin], pools: new Set([pool.name]), peers: new Set(names) };
  };
  const skipFor = (names: readonly string[], reason: string, mayRestrict?: boolean): readonly Rule[] => {
    warnings.add(origin, '', `${reason}: ${consequenceFor(ruleFor(names), mayRestrict)}`);
    return withholdingRulesFor(ruleFor(names), mayRestrict);
  };
  if (targetPeers.length === 0 || rest.nodes.length === 0 || rest.services.length === 0) return [];
  if (rest.isWithheld) return [ruleFor(targetPeers)];
  if (unsupportedAdverts.has(advertisement))
    return skipFor(targetPeers, UNSUPPORTED_FIELD_REASON, hasCommunities);
  if (!selectsByLabelOnly)
    return skipFor(targetPeers, "lbd's rules cannot select Services by namespace or name");
  const ownAggregate =
    aggregateLengths === undefined ? aggregate : aggregateOf(pool.addresses, aggregateLengths);
  const differing = families.filter((family) => ownAggregate?.[family] !== aggregate?.[family]);
  if (differing.length > 0) {
    const reason = `pool "${pool.name}" has one prefix length in lbd, that of another advertisement`;
    return skipFor(targetPeers, reason, differing.length < families.length && rest.communities.length > 0);
  }
  if (
    families.some(
      (family) =>
        ownAggregate?.[family] === undefined &&
        (aggregateLengths?.[family] ?? 128) < AGGREGATE_LENGTH_LIMITS[family][0],
    )
  )
    warnings.add(origin, '', 'lbd has no aggregate that short, and advertises each VIP instead');
  const lacks = (name: string, family: Family): boolean => peers.get(name)?.includes(family) !== true;
  const skippedPeers = targetPeers.filter((name) =>
    families.some((family) => lacks(name, family) && !peersLacking[family].has(name)),
  );
  const servedPeers = targetPeers.filter((name) => !skippedPeers.includes(name));
  const reason = `lbd cannot advertise only one address family of pool "${pool.name}" to ${skippedPeers.join(', ')}`;
  const unsentFamilies = families.filter((family) => servedPeers.some((name) => lacks(name, family)));
  for (const family of unsentFamilies) {
    const names = servedPeers.filter((name) => lacks(name, family)).join(', ');
    const text = `${FAMILY_NAMES[family]} routes are withheld from ${names}, which had only the other address family`;
    warnings.note(origin, '', text);
  }
  const everywhere = {
    nodes: EVERYTHING,
    services: EVERYTHING,
    communities: [],
    localPref: undefined,
    prepend: undefined,
  };
  return [
    ...unsentFamilies.map((family) => ({
      ...ruleFor([...peersLacking[family]]),
      ...everywhere,
      family,
      isWithheld: true,
    })),
    ...(servedPeers.length > 0 ? [ruleFor(servedPeers)] : []),
    ...(skippedPeers.length > 0 ? skipFor(skippedPeers, reason) : []),
  ];
}

function mergeByPool(rules: readonly Rule[]): readonly Rule[] {
  const groups = Map.groupBy(
    rules,
    ({ peers, nodes, services, communities, localPref, prepend, isWithheld, family }) =>
      JSON.stringify([[...peers], nodes, services, communities, localPref, prepend, isWithheld, family]),
  );
  return [...groups.values()].flatMap((group) =>
    group.slice(0, 1).map((first) => ({
      ...first,
      origins: [...new Set(group.flatMap(({ origins }) => origins))],
      pools: new Set(group.flatMap(({ pools }) => [...pools])),
    })),
  );
}
