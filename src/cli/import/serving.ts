/**
 * Decides which nodes serve an imported pool, on which interfaces and for which Services. Other load balancers announce a layer 2 VIP
 * only if an advertisement selects it, while lbd announces them all. So a pool that must not be announced is disabled: its
 * `node_selector` matches no node, and its Services keep their VIPs but no host answers for them.
 *
 * A pool is also disabled if it has an unknown field, or if it is only for BGP but in the /24 or /64 of a Node, where lbd would answer
 * ARP and NDP for it. If only some Services were announced, `service_selector` admits only those, and the pool is disabled unless the
 * input shows that no other Service has a VIP from it.
 *
 * The pool's selectors come from MetalLB's L2Advertisements, from CiliumL2AnnouncementPolicies, whose Service selector can also yield
 * `namespaces`, or from PureLB's LBNodeAgents. If advertisements differ in their Services and also in nodes or interfaces, the pool
 * gets a subset that they allow together, and a note lists those that are only partly covered.
 */

import { MAX_INTERFACES } from '../../config/schema/schema-text.ts';
import { plural } from '../render/text.ts';
import { overlapsAny } from './addresses.ts';
import { ipsAt, KEEP_ROUTES, layer2Key, nodeInSubnetOf } from './layer2.ts';
import { nodeInterfaces } from './node-interfaces.ts';
import { type Preference, rankingOf } from './preferences.ts';
import type { Routing } from './routing.ts';
import { hostNamesIn, remedyFor } from './selector-fields.ts';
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
import { type FieldReader, type ImportWarnings, UNSUPPORTED_FIELD_REASON } from './warnings.ts';

/** Where layer 2 VIPs are announced: each of these nodes may announce each of these Services on each of these interfaces. */
type Layer2Scope = {
  readonly nodes: Selection;
  readonly services: Selection;
  /** The interfaces on which VIPs are announced; undefined for all. */
  readonly interfaces: readonly string[] | undefined;
};

/** A MetalLB L2Advertisement or its equivalent in another project. */
export type Announcement = Layer2Scope & {
  readonly origin: string;
  readonly preferences?: readonly Preference[];
  /** The announcement's YAML. If it has an unknown or unsupported field, the announcement is skipped. */
  readonly source?: FieldReader;
};

export type SourcePool = {
  readonly table: PoolTable;
  /** The pool's YAML. If it has an unknown or unsupported field, the pool is imported but served by no node. */
  readonly source: FieldReader;
  readonly announcements: readonly Announcement[];
  /** The Services that may get VIPs from the pool. Defaults to all. */
  readonly allowedServices?: Selection;
  /** Returns the TOML keys that restrict the pool to the given Services. Defaults to setting `service_selector`. */
  readonly restrictTo?: (allowedServices: Selection) => Partial<PoolTable>;
  /** True if the original load balancer would announce this Service's VIP. The default matches its labels against `services`. */
  readonly isAnnounced?: (service: Resource, services: Selection) => boolean;
};

/** Merging a pool's layer 2 announcements depends on which one comes first. At most this many are tried as the first. */
const MAX_MERGE_STARTS = 16;
const MAX_SERVICES_SHOWN = 5;

/**
 * Completes an imported pool with the nodes, interfaces and Services for which it was announced or advertised. Call it after reading
 * all input fields, since any unread field is treated as unknown.
 */
export function completePool(
  pool: SourcePool,
  { aggregateByPool, bgp }: Routing,
  resources: readonly Resource[],
  warnings: ImportWarnings,
): PoolTable {
  const { name, origin } = pool.table;
  const table = { ...pool.table, aggregate: aggregateByPool.get(name) };
  const announcements = effectiveAnnouncements(pool, warnings);
  const scope = mergeAnnouncements(announcements, pool.allowedServices ?? EVERYTHING);
  const inputNodes = resources.filter(({ type }) => type === 'Node');
  const disable = (base: PoolTable, reason: string) => disablePool(base, reason, warnings);
  if (scope === undefined) {
    if (!aggregateByPool.has(name)) {
      const routes =
        bgp === undefined
          ? 'add [bgp] with a peer'
          : `add a first [[bgp.advertise]] rule with pools = ${JSON.stringify([name])}`;
      const reason = pool.source.isSafeToImport()
        ? 'no imported advertisement announces it'
        : UNSUPPORTED_FIELD_REASON;
      return disablePool(
        table,
        reason,
        warnings,
        `. Outside the hosts' subnets, also set layer2 = true, or ${routes}`,
      );
    }
    if (!pool.source.isSafeToImport()) return disable(table, UNSUPPORTED_FIELD_REASON);
    const node = nodeInSubnetOf(table, inputNodes);
    if (node === undefined) return table;
    const message = `it is for BGP only, but seems to be in the subnet of Node ${node}, where lbd answers ARP and NDP`;
    return disablePool(table, message, warnings, `; ${KEEP_ROUTES}`);
  }
  const remaining = announcements.filter((each) => !contains(scope, each));
  const forOtherNics = remaining.filter(({ services }) => covers(services, scope.services));
  const byNode = nodeInterfaces(scope, forOtherNics, inputNodes, warnings);
  for (const each of remaining) {
    const hasSameServices = forOtherNics.includes(each) && covers(scope.services, each.services);
    const reason = hasSameServices
      ? byNode.omitted.get(each)
      : 'in lbd all Services of a pool have the same nodes and interfaces';
    if (reason !== undefined)
      warnings.add(each.origin, '', `only partly imported for pool "${name}": ${reason}`);
  }
  const bgpUse = !aggregateByPool.has(name) ? 'none' : bgp === undefined ? 'without-peers' : 'advertised';
  const isNarrowed = !covers(scope.services, pool.allowedServices ?? EVERYTHING);
  const { interfaces } = scope;
  const servedTable = {
    ...table,
    ...(isNarrowed &&
      (pool.restrictTo?.(scope.services) ?? { service_selector: selectionText(scope.services) })),
    layer2: layer2Key({ ...table, interfaces }, bgpUse, inputNodes, warnings),
    interfaces,
    node_interfaces: byNode.table,
    node_selector: selectionText(byNode.nodes),
    prefer_nodes: preferredNodes(
      table,
      announcements,
      { ...scope, nodes: byNode.nodes },
      bgpUse === 'advertised',
      warnings,
    ),
  };
  if (isNarrowed) {
    const text =
      'lbd announces every layer 2 VIP, so only Services that were announced get VIPs from this pool';
    warnings.add(origin, '', text);
  }
  if (!pool.source.isSafeToImport()) return disable(servedTable, UNSUPPORTED_FIELD_REASON);
  const exposureRisk = isNarrowed ? exposureRiskOf(pool, scope, resources, warnings) : undefined;
  return exposureRisk === undefined ? servedTable : disable(servedTable, exposureRisk);
}

/** Sets a pool's `node_selector` to match no node, with a warning that says why and how to enable the pool. */
export function disablePool(
  table: PoolTable,
  reason: string,
  warnings: ImportWarnings,
  moreAdvice = '',
): PoolTable {
  const { node_selector: nodes } = table;
  if (nodes === MATCHES_NOTHING) return table;
  const text = `no node serves this pool, because ${reason}. To serve it, ${remedyFor(nodes)}${moreAdvice}`;
  warnings.add(table.origin, '', text);
  return { ...table, node_selector: MATCHES_NOTHING };
}

/** Returns a pool's layer 2 announcements, restricted to its Services. Omits those that match nothing or have unsupported fields. */
function effectiveAnnouncements(
  { announcements, allowedServices = EVERYTHING }: SourcePool,
  warnings: ImportWarnings,
): readonly Announcement[] {
  return announcements.flatMap((each) => {
    const services = intersection(allowedServices, each.services);
    if (each.source?.isSafeToImport() === false)
      warnings.add(each.origin, '', `left out, because ${UNSUPPORTED_FIELD_REASON}`);
    else if (services === undefined)
      warnings.add(each.origin, '', `left out for pools where it needs more than ${MAX_SELECTORS} selectors`);
    else if (services.length > 0 && each.nodes.length > 0 && each.interfaces?.length !== 0)
      return [{ ...each, services }];
    return [];
  });
}

/**
 * Merges a pool's layer 2 announcements into one set of nodes, Services and interfaces. The result never announces more than the
 * originals. It covers all of the pool's Services if possible, and then as many announcements as possible. Those for named hosts come
 * last, because `[pool.node_interfaces]` can add them without loss.
 */
function mergeAnnouncements(
  announcements: readonly Announcement[],
  allowedServices: Selection,
): Layer2Scope | undefined {
  const coversAll = ({ services }: Layer2Scope): number => Number(covers(services, allowedServices));
  const isNamed = ({ nodes }: Layer2Scope): number => Number(hostNamesIn(nodes) !== undefined);
  const startingScopes = announcements
    .toSorted((left, right) => coversAll(right) - coversAll(left) || isNamed(left) - isNamed(right))
    .slice(0, MAX_MERGE_STARTS);
  const scopes: { readonly scope: Layer2Scope; readonly reach: number; readonly size: number }[] = [];
  for (const startingScope of startingScopes) {
    if (scopes.some(({ scope }) => contains(scope, startingScope))) continue;
    // Go through the announcements twice. The first pass may widen the scope enough for the second pass to merge more.
    const scope = [...announcements, ...announcements].reduce<Layer2Scope>(widenScope, startingScope);
    const { length: reach } = announcements.filter(
      (each) => covers(scope.services, each.services) && (isNamed(each) || covers(scope.nodes, each.nodes)),
    );
    scopes.push({ scope, reach, size: announcements.filter((each) => contains(scope, each)).length });
  }
  return scopes.sort(
    (left, right) =>
      coversAll(right.scope) - coversAll(left.scope) || right.reach - left.reach || right.size - left.size,
  )[0]?.scope;
}

/** Widens `scope` by the nodes, Services or interfaces of `other`. One of the three can grow, if `other` covers the other two. */
function widenScope(scope: Layer2Scope, other: Layer2Scope): Layer2Scope {
  const [nodes, services, interfaces] = containment(other, scope);
  if (nodes && services && interfaces) return other;
  const widen = (key: 'nodes' | 'services'): Layer2Scope => {
    const united = union(scope[key], other[key]);
    return united.length <= MAX_SELECTORS ? { ...scope, [key]: united } : scope;
  };
  if (services && interfaces) return widen('nodes');
  if (nodes && interfaces) return widen('services');
  if (!nodes || !services) return scope;
  const names = scope.interfaces &&
    other.interfaces && [...new Set([...scope.interfaces, ...other.interfaces])];
  return (names?.length ?? 0) <= MAX_INTERFACES ? { ...scope, interfaces: names } : scope;
}

/** Returns whether `outer` covers `inner` in each dimension: nodes, Services and interfaces. */
function containment(outer: Layer2Scope, inner: Layer2Scope): readonly [boolean, boolean, boolean] {
  const { interfaces: names } = outer;
  const hasInterfaces =
    names === undefined || inner.interfaces?.every((name) => names.includes(name)) === true;
  return [covers(outer.nodes, inner.nodes), covers(outer.services, inner.services), hasInterfaces];
}

function contains(outer: Layer2Scope, inner: Layer2Scope): boolean {
  return !containment(outer, inner).includes(false);
}

function preferredNodes(
  { name, origin }: PoolTable,
  announcements: readonly Announcement[],
  scope: Layer2Scope,
  isRouted: boolean,
  warnings: ImportWarnings,
): readonly string[] | undefined {
  const preferences = announcements.flatMap(({ preferences = [], ...each }) => {
    if (preferences.length === 0) return [];
    if (!isRouted && covers(each.services, scope.services)) {
      // A node preference applies only to the nodes that its own L2Advertisement selects.
      const ownNodes = covers(each.nodes, scope.nodes) ? EVERYTHING : each.nodes;
      return preferences.map(({ weight, nodes }) => ({
        weight,
        nodes: intersection(ownNodes, nodes) ?? NOTHING,
      }));
    }
    const reason = isRouted
      ? 'in lbd they would also keep the other nodes from advertising it by BGP'
      : 'they are for some of its Services: annotate these with lbd.io/prefer-nodes';
    warnings.note(each.origin, '', `its preferred nodes are left out for pool "${name}", because ${reason}`);
    return [];
  });
  const { selectors, difference } = rankingOf(preferences, scope.nodes);
  if (difference !== undefined)
    warnings.note(origin, '', `"prefer_nodes" differs from the weights: ${difference}`);
  return selectors.length === 0 ? undefined : selectors;
}

/**
 * Returns a reason to disable the pool if lbd might announce a VIP that the original load balancer did not. A selector cannot prevent
 * that, because Services keep the VIPs that they already have.
 */
function exposureRiskOf(
  { table, isAnnounced = ({ labels }, services) => matches(services, labels) }: SourcePool,
  scope: Layer2Scope,
  resources: readonly Resource[],
  warnings: ImportWarnings,
): string | undefined {
  const services = resources.filter(({ type }) => type === 'Service');
  if (services.length === 0)
    return 'other Services may have VIPs from it, which lbd would announce; add the Services to the input to check that';
  for (const service of services) warnings.markRead(service);
  const overlapsPool = overlapsAny(table.addresses);
  const names = services
    .filter(({ body }) =>
      ipsAt(body, ['status', 'loadBalancer', 'ingress'], 'ip').some((ip) =>
        overlapsPool({ first: ip, last: ip }),
      ),
    )
    .filter((service) => !isAnnounced(service, scope.services))
    .map(({ namespace, name }) => `${namespace}/${name}`);
  if (names.length === 0) return undefined;
  const shown = [
    ...names.slice(0, MAX_SERVICES_SHOWN),
    ...(names.length > MAX_SERVICES_SHOWN ? ['…'] : []),
  ].join(', ');
  return `lbd would also announce ${plural(names.length, 'other Service')} with a VIP from it (${shown})`;
}
