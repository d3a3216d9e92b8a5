import type { PoolConfig } from '../../../config/types.ts';
import { audienceRefusal } from '../../../ipam/pool-access.ts';
import { compilePools, isInPool, locate } from '../../../ipam/pools.ts';
import type { NeededAddress } from '../../../ipam/types.ts';
import { CLUSTER_SERVICE } from '../../../kube/cluster-identity.ts';
import type { EndpointSlice, NamespaceLabels, Node, NodeName, Service } from '../../../kube/types.ts';
import { isServed, type ServedClasses } from '../../../lib/compat.ts';
import { fairOrder } from '../../../lib/fair-share.ts';
import { type Ip, type Prefix, unusableReason } from '../../../lib/ip.ts';
import { PodNetworks } from './pod-networks.ts';
import { alone } from './protected-addresses.ts';

/** Limit of addresses in the externalIPs of all Services. Overflow: those of the newest Services in the namespaces with most do not count. */
const EXTERNAL_IPS_MAX = 10_000;

/** What the cluster says about its own addresses. */
export type ClusterFacts = {
  readonly services: Iterable<Service>;
  readonly served: ServedClasses;
  /** Their rules also apply to externalIPs. The same array while they do not change. */
  readonly pools?: readonly PoolConfig[] | undefined;
  readonly namespaces?: NamespaceLabels | undefined;
  /** The ranges of clusterIPs. The same array while they do not change. */
  readonly clusterIps: readonly Prefix[];
  readonly nodes: ReadonlyMap<NodeName, Pick<Node, 'podNetworks'>>;
  readonly endpointSlices: ReadonlyMap<string, EndpointSlice>;
};

/** Finds the addresses that the cluster lives on. */
export class ClusterNeeds {
  #made: readonly unknown[] = [];
  #needs: readonly NeededAddress[] = [];
  readonly #podNetworks = new PodNetworks();

  /** The same array while nothing changes: then it only compares the Services with externalIPs, which are few, and the Nodes. */
  of(facts: ClusterFacts): readonly NeededAddress[] {
    const { services, served, pools, namespaces, clusterIps, nodes, endpointSlices } = facts;
    const podNetworks = this.#podNetworks.of(nodes.values());
    const endpoints = endpointSlices.get(CLUSTER_SERVICE)?.addresses;
    const named: Service[] = [];
    for (const service of services) if (service.externalIps !== undefined) named.push(service);
    const rules = [served.loadBalancerClass, served.compat, pools, namespaces];
    const made = [clusterIps, podNetworks, endpoints, ...rules, ...named];
    if (made.length === this.#made.length && made.every((each, index) => each === this.#made[index]))
      return this.#needs;
    this.#made = made;
    this.#needs = [
      ...clusterIps.map((prefix) => ({ prefix, why: 'the clusterIP range' })),
      ...podNetworks.map((prefix) => ({ prefix, why: 'a pod network (spec.podCIDRs of Nodes)' })),
      ...endpointNeeds(endpoints ?? []),
      ...externalIpNeeds(withinLimit(named), served, poolRules(facts)),
    ];
    return this.#needs;
  }
}

/** As many of the Services as have no more addresses together than the limit. Those of each namespace are in the order of their age. */
function withinLimit(named: readonly Service[]): readonly Service[] {
  const byAge = named.toSorted(
    (left, right) => left.createdAt - right.createdAt || (left.key < right.key ? -1 : 1),
  );
  const countOf = ({ externalIps = [] }: Service) => externalIps.length;
  let room = EXTERNAL_IPS_MAX;
  return fairOrder(byAge, ({ namespace }) => namespace, countOf).filter((service) => {
    room -= countOf(service);
    return room >= 0;
  });
}

type MayKeep = (service: Service, ip: Ip) => boolean;

/**
 * Tells whether a Service may keep an address from others by naming it in its externalIPs, and counts it if so. In a pool, the rules for
 * allocation apply: otherwise one namespace could block the pools of all others (safety rule 14).
 */
function poolRules({ pools: configured = NO_POOLS, namespaces }: ClusterFacts): MayKeep {
  const pools = compilePools(configured);
  const kept = new Map<string, Set<Ip>>();
  return (service, ip) => {
    const place = locate(pools, ip);
    if (!isInPool(place)) return true;
    const { pool, family } = place.range;
    const reservedFor = pool.reservedFor.get(ip);
    if (reservedFor !== undefined) return reservedFor.includes(service.key);
    const applicant = { service, namespaceLabels: namespaces?.get(service.namespace) };
    if (audienceRefusal(pool, applicant, pools)?.code === 'pool-not-permitted') return false;
    const most = pool.rules?.maxPerNamespace;
    if (most === undefined) return true;
    const key = `${pool.index} ${family} ${service.namespace}`;
    const own = kept.get(key) ?? new Set<Ip>();
    if (own.size < most) kept.set(key, own.add(ip));
    return own.has(ip);
  };
}

const NO_POOLS: readonly PoolConfig[] = [];

function endpointNeeds(endpoints: readonly Ip[]): readonly NeededAddress[] {
  const usable = endpoints.filter((ip) => unusableReason(ip) === undefined);
  const why = `an API server, according to the endpoints of ${CLUSTER_SERVICE}`;
  return usable.map((ip) => ({ prefix: alone(ip), why, mayBeService: true }));
}

/**
 * The addresses in `spec.externalIPs`. A Service of lbd's asks for an address there, as Gateway controllers write it. So such
 * Services may get it, unless another one has it there for itself. A Service that had the address gets it back in any case.
 */
function externalIpNeeds(
  named: readonly Service[],
  served: ServedClasses,
  mayKeep: MayKeep,
): readonly NeededAddress[] {
  const users = new Map<Ip, Service[]>();
  for (const service of named)
    for (const ip of service.externalIps ?? []) {
      if (!mayKeep(service, ip)) continue;
      const known = users.get(ip);
      if (known === undefined) users.set(ip, [service]);
      else if (known.at(-1) !== service) known.push(service);
    }
  return [...users].map(([ip, services]) => {
    const isAsking = (service: Service) => service.type === 'LoadBalancer' && isServed(service, served);
    const other = services.find((service) => !isAsking(service));
    const why = `one of the externalIPs of ${(other ?? services[0])?.key}`;
    const need = { prefix: alone(ip), why, isForwarded: true, mayBeService: true } as const;
    return other === undefined ? { ...need, askedBy: services.map(({ key }) => key) } : need;
  });
}
