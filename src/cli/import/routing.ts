import { MAX_PEERS } from '../../config/schema/bgp-schema.ts';
import { DNS_SUBDOMAIN } from '../../config/schema/schema-text.ts';
import { FAMILY_NAMES, type Family } from '../../lib/ip.ts';
import { AGGREGATES, aggregateOf, familiesOf } from './addresses.ts';
import { advertiseTables, consequenceFor, type Rule, withholding } from './bgp-rules.ts';
import { type Fields, type Leftovers, NOT_UNDERSTOOD } from './leftovers.ts';
import { nodeKeys, remedyFor } from './selector-fields.ts';
import { covers, EVERYTHING, NOTHING, type Selection, selectionText } from './selectors.ts';
import type { Aggregate, BgpTable, NodeKeys, PeerTable, PoolTable, Resource } from './types.ts';

/** Builds `[bgp]` and the pools' aggregates from the peers and advertisements of any source project. */

/** An imported BGP peer. `ownAsn` is the host's ASN; `local_asn` is set only if it differs for this peer. */
export type Neighbour = Omit<PeerTable, 'name' | keyof NodeKeys> & {
  readonly name: string;
  readonly ownAsn: number | undefined;
  readonly nodes: Selection;
  /** The source mappings of the peer. If any is not understood, no node uses the peer. */
  readonly sources: readonly Fields[];
};

export type Advertisement = Omit<Rule, 'origins' | 'pools' | 'peers'> & {
  readonly origin: string;
  readonly pools: readonly string[];
  /** The address families that each peer receives, by peer name. */
  readonly peers: ReadonlyMap<string, readonly Family[]>;
  /** The aggregate prefix lengths; undefined keeps the pool's own. */
  readonly lengths?: Aggregate | undefined;
  /** False if the advertisement also selects Services by namespace or name, in which case `services` is an upper bound. */
  readonly isExpressible?: boolean;
  /** True if the source lists communities, even invalid ones. Defaults to whether `communities` is non-empty. */
  readonly hasCommunities?: boolean;
  /** The source mapping. If it is not understood, the other fields are only an upper bound on what the advertisement matches. */
  readonly source?: Fields;
};

export type Routing = {
  readonly bgp: BgpTable | undefined;
  /** The aggregate of each pool that is advertised to some peer, by pool name. */
  readonly routed: ReadonlyMap<string, Aggregate | undefined>;
};

export const BOTH_FAMILIES: readonly Family[] = ['v4', 'v6'];

/** Builds the `[bgp]` table and the pools' aggregates. Call it after all source fields have been read. */
export function routingOf(
  found: readonly Neighbour[],
  advertisements: readonly Advertisement[],
  pools: readonly PoolTable[],
  nodes: readonly Resource[],
  leftovers: Leftovers,
): Routing {
  const neighbours = usable(found, leftovers);
  const asn = neighbours[0]?.ownAsn;
  if (asn === undefined) return withoutPeers(advertisements, pools, leftovers);
  const doubted = new Set(advertisements.filter(({ source }) => source?.isUnderstood() === false));
  const context = { neighbours, doubted, without: peersWithout(neighbours, advertisements), leftovers };
  const routed = new Map<string, Aggregate | undefined>();
  const rules = new Map(advertisements.map((each) => [each, [] as Rule[]]));
  // Skip pools with invalid names, which lbd rejects anyway and rules would treat as patterns.
  for (const pool of pools.filter(({ name }) => DNS_SUBDOMAIN.test(name))) {
    const own = advertisements.filter((each) => each.pools.includes(pool.name));
    const aggregate = chosenAggregate(
      pool,
      own.filter((each) => !doubted.has(each) && !each.isWithheld),
    );
    for (const advertisement of own) {
      const made = rulesFor(advertisement, pool, aggregate, context);
      rules.get(advertisement)?.push(...made);
      if (made.some(({ isWithheld }) => !isWithheld)) routed.set(pool.name, aggregate);
    }
  }
  const internal = neighbours.filter(
    (peer) => peer.asn === undefined || peer.asn === (peer.local_asn ?? peer.ownAsn),
  );
  const namesOf = (tables: readonly { readonly name: string }[]) => new Set(tables.map(({ name }) => name));
  const universe = {
    pools: namesOf(pools),
    peers: namesOf(neighbours),
    internalPeers: namesOf(internal),
    nodes,
  };
  const advertise = advertiseTables(joinedPools([...rules.values()].flat()), universe, leftovers);
  const peer = neighbours.map((neighbour) => peerTable(neighbour, asn, nodes, leftovers));
  return { bgp: { asn, peer, advertise }, routed };
}

/** Handles an input without BGP peers. A pool with unrestricted advertisements stays routed, for peers in another file or BIRD. */
function withoutPeers(
  advertisements: readonly Advertisement[],
  pools: readonly PoolTable[],
  leftovers: Leftovers,
): Routing {
  const isUnrestricted = ({ source, nodes, services, hasCommunities, communities }: Advertisement): boolean =>
    source?.isUnderstood() === true &&
    !source.has('peers') &&
    !(hasCommunities ?? communities.length > 0) &&
    covers(nodes, EVERYTHING) &&
    covers(services, EVERYTHING);
  for (const each of advertisements) {
    const text = isUnrestricted(each)
      ? 'no peer is imported, so add [bgp] or a routing daemon'
      : 'left out, because no peer is imported';
    if (each.source !== undefined) leftovers.add(each.origin, '', text);
  }
  const routed = pools.flatMap((pool) => {
    const own = advertisements.filter((each) => each.pools.includes(pool.name));
    return own.length > 0 && own.every(isUnrestricted)
      ? [[pool.name, chosenAggregate(pool, own)] as const]
      : [];
  });
  return { bgp: undefined, routed: new Map(routed) };
}

function usable(neighbours: readonly Neighbour[], leftovers: Leftovers): readonly Neighbour[] {
  const kept: Neighbour[] = [];
  for (const neighbour of neighbours) {
    const { origin, ownAsn } = neighbour;
    if (ownAsn === undefined) leftovers.add(origin, '', 'left out, because it has no local ASN');
    else if (kept.length === MAX_PEERS)
      leftovers.add(origin, '', `left out, because lbd accepts at most ${MAX_PEERS} peers`);
    else kept.push(neighbour);
  }
  return kept;
}

function peerTable(
  neighbour: Neighbour,
  asn: number,
  all: readonly Resource[],
  leftovers: Leftovers,
): PeerTable {
  const { ownAsn, name, local_asn: localAsn = ownAsn, nodes, sources, ...rest } = neighbour;
  const isUnderstood = sources.every((fields) => fields.isUnderstood());
  if (nodes.length === 0)
    leftovers.add(rest.origin, '', 'no node uses this peer, because its selectors match none');
  else if (!isUnderstood) {
    const text = `no node uses this peer, because ${NOT_UNDERSTOOD}. To use it, ${remedyFor(selectionText(nodes))}`;
    leftovers.add(rest.origin, '', text);
  }
  return {
    // By default a peer is named after its address.
    name: name === rest.address ? undefined : name,
    ...rest,
    ...nodeKeys(isUnderstood ? nodes : NOTHING, all),
    local_asn: localAsn === asn ? undefined : localAsn,
  };
}

/** These communities keep a route near the cluster, so it is rarely the route that clients use. */
const CONFINING = ['no-advertise', 'no-export', 'no-export-subconfed'];

/** Picks a pool's single aggregate: that of its first advertisement, preferring one without a no-export style community. */
function chosenAggregate(pool: PoolTable, advertisements: readonly Advertisement[]): Aggregate | undefined {
  const travelling = advertisements.find(
    ({ communities }) => !communities.some((one) => CONFINING.includes(one)),
  );
  const lengths = (travelling ?? advertisements[0])?.lengths;
  return lengths === undefined ? pool.aggregate : aggregateOf(pool.addresses, lengths);
}

/** For each address family, returns the peers that receive no route of it. lbd offers both families on every session. */
function peersWithout(
  neighbours: readonly Neighbour[],
  advertisements: readonly Advertisement[],
): Readonly<Record<Family, ReadonlySet<string>>> {
  const without = (family: Family) => {
    const gets = (name: string) =>
      advertisements.some(({ peers, isWithheld }) => !isWithheld && peers.get(name)?.includes(family));
    return new Set(neighbours.map(({ name }) => name).filter((name) => !gets(name)));
  };
  return { v4: without('v4'), v6: without('v6') };
}

type Context = {
  readonly neighbours: readonly Neighbour[];
  readonly doubted: ReadonlySet<Advertisement>;
  readonly without: Readonly<Record<Family, ReadonlySet<string>>>;
  readonly leftovers: Leftovers;
};

/** Converts an advertisement to rules for one pool. lbd's rules cannot distinguish prefix lengths. */
function rulesFor(
  advertisement: Advertisement,
  pool: PoolTable,
  aggregate: Aggregate | undefined,
  { neighbours, doubted, without, leftovers }: Context,
): readonly Rule[] {
  const { origin, peers, lengths, source: _, isExpressible = true, hasCommunities, ...rest } = advertisement;
  const families = familiesOf(pool.addresses);
  const shared = (name: string): number => families.filter((one) => peers.get(name)?.includes(one)).length;
  const reached = neighbours.map(({ name }) => name).filter((name) => shared(name) > 0);
  const ruleFor = (names: readonly string[]): Rule => {
    return { ...rest, origins: [origin], pools: new Set([pool.name]), peers: new Set(names) };
  };
  const refuse = (names: readonly string[], reason: string, mayRestrict?: boolean): readonly Rule[] => {
    leftovers.add(origin, '', `${reason}: ${consequenceFor(ruleFor(names), mayRestrict)}`);
    return withholding(ruleFor(names), mayRestrict);
  };
  if (reached.length === 0 || rest.nodes.length === 0 || rest.services.length === 0) return [];
  if (rest.isWithheld) return [ruleFor(reached)];
  if (doubted.has(advertisement)) return refuse(reached, NOT_UNDERSTOOD, hasCommunities);
  if (!isExpressible) return refuse(reached, "lbd's rules cannot select Services by namespace or name");
  const own = lengths === undefined ? aggregate : aggregateOf(pool.addresses, lengths);
  const differing = families.filter((family) => own?.[family] !== aggregate?.[family]);
  if (differing.length > 0) {
    const reason = `pool "${pool.name}" has one prefix length in lbd, that of another advertisement`;
    return refuse(reached, reason, differing.length < families.length && rest.communities.length > 0);
  }
  if (
    families.some(
      (family) => own?.[family] === undefined && (lengths?.[family] ?? 128) < AGGREGATES[family][0],
    )
  )
    leftovers.add(origin, '', 'lbd has no aggregate that short, and advertises each VIP instead');
  const lacks = (name: string, family: Family): boolean => peers.get(name)?.includes(family) !== true;
  const refused = reached.filter((name) =>
    families.some((family) => lacks(name, family) && !without[family].has(name)),
  );
  const granted = reached.filter((name) => !refused.includes(name));
  const reason = `lbd cannot advertise only one address family of pool "${pool.name}" to ${refused.join(', ')}`;
  const unsent = families.filter((family) => granted.some((name) => lacks(name, family)));
  for (const family of unsent) {
    const names = granted.filter((name) => lacks(name, family)).join(', ');
    leftovers.add(
      origin,
      '',
      `${FAMILY_NAMES[family]} routes are withheld from ${names}, which had only the other address family`,
    );
  }
  const everywhere = { nodes: EVERYTHING, services: EVERYTHING, communities: [], localPref: undefined };
  return [
    ...unsent.map((family) => ({
      ...ruleFor([...without[family]]),
      ...everywhere,
      family,
      isWithheld: true,
    })),
    ...(granted.length > 0 ? [ruleFor(granted)] : []),
    ...(refused.length > 0 ? refuse(refused, reason) : []),
  ];
}

/** Merges rules that differ only in their pools. */
function joinedPools(rules: readonly Rule[]): readonly Rule[] {
  const groups = Map.groupBy(
    rules,
    ({ peers, nodes, services, communities, localPref, isWithheld, family }) =>
      JSON.stringify([[...peers], nodes, services, communities, localPref, isWithheld, family]),
  );
  return [...groups.values()].flatMap((group) =>
    group.slice(0, 1).map((first) => ({
      ...first,
      origins: [...new Set(group.flatMap(({ origins }) => origins))],
      pools: new Set(group.flatMap(({ pools }) => [...pools])),
    })),
  );
}
