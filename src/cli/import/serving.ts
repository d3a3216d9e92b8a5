import { MAX_INTERFACES } from '../../config/schema/schema-text.ts';
import {
  familyOf,
  type Ip,
  parseIp,
  parseRange,
  prefixOf,
  prefixRange,
  rangesOverlap,
} from '../../lib/ip.ts';
import { plural } from '../render/text.ts';
import { type Fields, isMapping, type Leftovers, NOT_UNDERSTOOD } from './leftovers.ts';
import { type Preference, rankingOf } from './preferences.ts';
import type { Routing } from './routing.ts';
import { remedyFor } from './selector-fields.ts';
import {
  covers,
  EVERYTHING,
  intersection,
  MATCHES_NOTHING,
  MAX_SELECTORS,
  matches,
  NOTHING,
  type Selection,
  selectionText,
  union,
} from './selectors.ts';
import type { PoolTable, Resource } from './types.ts';

/**
 * Decides which nodes serve an imported pool, on which interfaces and for which Services. The source projects announce a layer 2 VIP
 * only if an advertisement selects it, while lbd announces them all. So a pool that must not be announced is disabled: its
 * `node_selector` matches no node, and its Services keep their VIPs but no host answers for them.
 */

/** A layer 2 scope: each of these nodes may announce each of these Services on each of these interfaces. */
type Reach = {
  readonly nodes: Selection;
  readonly services: Selection;
  /** Undefined means all interfaces. */
  readonly interfaces: readonly string[] | undefined;
};

/** A MetalLB L2Advertisement or its equivalent in another project. */
export type Announcement = Reach & {
  readonly origin: string;
  readonly preferences?: readonly Preference[];
  /** The source mapping. If it is not understood, the announcement is skipped. */
  readonly source?: Fields;
};

export type SourcePool = {
  readonly table: PoolTable;
  /** The source mapping. If it is not understood, the pool is disabled. */
  readonly source: Fields;
  readonly announcements: readonly Announcement[];
  /** The Services that may get VIPs from the pool. Defaults to all. */
  readonly audience?: Selection;
  /** Returns the pool keys that restrict it to fewer Services. Defaults to setting `service_selector`. */
  readonly narrowed?: (audience: Selection) => Partial<PoolTable>;
  /** True if the source project would announce this Service under the selection `services`. Defaults to matching its labels. */
  readonly isAnnounced?: (service: Resource, services: Selection) => boolean;
};

/** The maximum number of announcements tried as the seed of a pool's combined scope. */
const MAX_STARTS = 16;
const SERVICES_SHOWN = 5;

/** Applies announcements and BGP routing to an imported pool. Call it after all source fields have been read. */
export function servedPool(
  pool: SourcePool,
  { routed }: Pick<Routing, 'routed'>,
  resources: readonly Resource[],
  leftovers: Leftovers,
): PoolTable {
  const { name, origin } = pool.table;
  const table = { ...pool.table, aggregate: routed.get(name) };
  const announcements = effective(pool, leftovers);
  const reach = reachOf(announcements, pool.audience ?? EVERYTHING);
  const disable = (base: PoolTable, reason: string) => disabled(base, reason, leftovers);
  if (reach === undefined) {
    if (!pool.source.isUnderstood()) return disable(table, NOT_UNDERSTOOD);
    if (!routed.has(name)) return disable(table, 'no imported advertisement announces it');
    const node = nodeBeside(table, resources);
    if (node === undefined) return table;
    return disable(
      table,
      `it is for BGP only, but seems to be in the subnet of Node ${node}, where lbd answers ARP and NDP`,
    );
  }
  for (const each of announcements.filter((one) => !contains(reach, one))) {
    const text = `only partly imported for pool "${name}": in lbd all Services of a pool have the same nodes and interfaces`;
    leftovers.add(each.origin, '', text);
  }
  if (routed.has(name)) {
    const text = `it is announced at layer 2 and by BGP: lbd uses layer 2 in a subnet of the hosts and BGP elsewhere, both only on the nodes and for the Services of layer 2`;
    leftovers.add(origin, '', text);
  }
  const isNarrowed = !covers(reach.services, pool.audience ?? EVERYTHING);
  const served = {
    ...table,
    ...(isNarrowed &&
      (pool.narrowed?.(reach.services) ?? { service_selector: selectionText(reach.services) })),
    interfaces: reach.interfaces,
    node_selector: selectionText(reach.nodes),
    prefer_nodes: preferredNodes(table, announcements, reach, routed.has(name), leftovers),
  };
  if (isNarrowed) {
    const text =
      'lbd announces every layer 2 VIP, so only Services that were announced get VIPs from this pool';
    leftovers.add(origin, '', text);
  }
  if (!pool.source.isUnderstood()) return disable(served, NOT_UNDERSTOOD);
  const risk = isNarrowed ? unannouncedHolders(pool, reach, resources, leftovers) : undefined;
  return risk === undefined ? served : disable(served, risk);
}

/** Sets a pool's `node_selector` to match no node, with a warning that says why and how to enable the pool. */
export function disabled(table: PoolTable, reason: string, leftovers: Leftovers): PoolTable {
  const { node_selector: nodes } = table;
  if (nodes === MATCHES_NOTHING) return table;
  leftovers.add(
    table.origin,
    '',
    `no node serves this pool, because ${reason}. To serve it, ${remedyFor(nodes)}`,
  );
  return { ...table, node_selector: MATCHES_NOTHING };
}

/** Returns the announcements that are understood and match something, restricted to the pool's Services. */
function effective(
  { announcements, audience = EVERYTHING }: SourcePool,
  leftovers: Leftovers,
): readonly Announcement[] {
  return announcements.flatMap((each) => {
    const services = intersection(audience, each.services);
    if (each.source?.isUnderstood() === false)
      leftovers.add(each.origin, '', `left out, because ${NOT_UNDERSTOOD}`);
    else if (services === undefined)
      leftovers.add(
        each.origin,
        '',
        `left out for pools where it needs more than ${MAX_SELECTORS} selectors`,
      );
    else if (services.length > 0 && each.nodes.length > 0 && each.interfaces?.length !== 0)
      return [{ ...each, services }];
    return [];
  });
}

/** Finds one scope within the union of the announcements. Prefers one that covers all the pool's Services, then the most announcements. */
function reachOf(announcements: readonly Announcement[], audience: Selection): Reach | undefined {
  const isWhole = ({ services }: Reach): number => Number(covers(services, audience));
  const starts = announcements.toSorted((left, right) => isWhole(right) - isWhole(left)).slice(0, MAX_STARTS);
  const found: { readonly reach: Reach; readonly size: number }[] = [];
  for (const start of starts) {
    if (found.some(({ reach }) => contains(reach, start))) continue;
    // Make two passes, because the first may widen the scope enough for the second to merge more.
    const reach = [...announcements, ...announcements].reduce<Reach>(extended, start);
    found.push({ reach, size: announcements.filter((each) => contains(reach, each)).length });
  }
  return found.sort((left, right) => isWhole(right.reach) - isWhole(left.reach) || right.size - left.size)[0]
    ?.reach;
}

/** Widens a scope: if `other` covers it in two of the three dimensions, the third becomes their union. */
function extended(reach: Reach, other: Reach): Reach {
  const [nodes, services, interfaces] = containment(other, reach);
  if (nodes && services && interfaces) return other;
  const wider = (key: 'nodes' | 'services'): Reach => {
    const both = union(reach[key], other[key]);
    return both.length <= MAX_SELECTORS ? { ...reach, [key]: both } : reach;
  };
  if (services && interfaces) return wider('nodes');
  if (nodes && interfaces) return wider('services');
  if (!nodes || !services) return reach;
  const names = reach.interfaces &&
    other.interfaces && [...new Set([...reach.interfaces, ...other.interfaces])];
  return (names?.length ?? 0) <= MAX_INTERFACES ? { ...reach, interfaces: names } : reach;
}

/** Returns whether `outer` covers `inner` in each dimension: nodes, Services and interfaces. */
function containment(outer: Reach, inner: Reach): readonly [boolean, boolean, boolean] {
  const { interfaces: names } = outer;
  const hasInterfaces =
    names === undefined || inner.interfaces?.every((name) => names.includes(name)) === true;
  return [covers(outer.nodes, inner.nodes), covers(outer.services, inner.services), hasInterfaces];
}

function contains(outer: Reach, inner: Reach): boolean {
  return !containment(outer, inner).includes(false);
}

function preferredNodes(
  { name, origin }: PoolTable,
  announcements: readonly Announcement[],
  reach: Reach,
  isRouted: boolean,
  leftovers: Leftovers,
): readonly string[] | undefined {
  const preferences = announcements.flatMap(({ preferences = [], ...each }) => {
    if (preferences.length === 0) return [];
    if (!isRouted && covers(each.services, reach.services)) {
      // A preference applies only to the nodes of its own announcement.
      const own = covers(each.nodes, reach.nodes) ? EVERYTHING : each.nodes;
      return preferences.map(({ weight, nodes }) => ({ weight, nodes: intersection(own, nodes) ?? NOTHING }));
    }
    const reason = isRouted
      ? 'in lbd they would also keep the other nodes from advertising it by BGP'
      : 'they are for some of its Services: annotate these with lbd.io/prefer-nodes';
    leftovers.add(each.origin, '', `its preferred nodes are left out for pool "${name}", because ${reason}`);
    return [];
  });
  const { selectors, difference } = rankingOf(preferences, reach.nodes);
  if (difference !== undefined)
    leftovers.add(origin, '', `"prefer_nodes" differs from the weights: ${difference}`);
  return selectors.length === 0 ? undefined : selectors;
}

/** Returns a reason if lbd might announce a VIP that the source project did not, since Services keep their VIPs regardless of selectors. */
function unannouncedHolders(
  { table, isAnnounced = ({ labels }, services) => matches(services, labels) }: SourcePool,
  reach: Reach,
  resources: readonly Resource[],
  leftovers: Leftovers,
): string | undefined {
  const services = resources.filter(({ type }) => type === 'Service');
  if (services.length === 0)
    return 'other Services may have VIPs from it, which lbd would announce; add the Services to the input to check that';
  for (const service of services) leftovers.markRead(service);
  const names = services
    .filter(({ body }) =>
      ipsAt(body, ['status', 'loadBalancer', 'ingress'], 'ip').some((ip) => isIn(table, ip, ip)),
    )
    .filter((service) => !isAnnounced(service, reach.services))
    .map(({ namespace, name }) => `${namespace}/${name}`);
  if (names.length === 0) return undefined;
  const shown = [...names.slice(0, SERVICES_SHOWN), ...(names.length > SERVICES_SHOWN ? ['…'] : [])].join(
    ', ',
  );
  return `lbd would also announce ${plural(names.length, 'other Service')} with a VIP from it (${shown})`;
}

/** A Node does not list its subnet, so assume the usual prefix lengths. */
const USUAL_SUBNET = { v4: 24, v6: 64 } as const;

function nodeBeside(table: PoolTable, resources: readonly Resource[]): string | undefined {
  const isBeside = (ip: Ip): boolean => {
    const { first, last } = prefixRange(prefixOf(ip, USUAL_SUBNET[familyOf(ip)]));
    return isIn(table, first, last);
  };
  return resources.find(
    ({ type, body }) => type === 'Node' && ipsAt(body, ['status', 'addresses'], 'address').some(isBeside),
  )?.name;
}

function isIn({ addresses }: PoolTable, first: Ip, last: Ip): boolean {
  return addresses.some((entry) => {
    const range = parseRange(entry);
    return range.ok && rangesOverlap(range.value, { first, last });
  });
}

/** Reads the IP in `key` from each element of the list at `path`. */
function ipsAt(body: unknown, path: readonly string[], key: string): readonly Ip[] {
  const list = path.reduce((value, name) => (isMapping(value) ? value[name] : undefined), body);
  if (!Array.isArray(list)) return [];
  return list.flatMap((each) =>
    isMapping(each) && typeof each[key] === 'string' ? (parseIp(each[key]) ?? []) : [],
  );
}
