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

/** Limit on the externalIPs of all Services. On overflow, the newest Services of the namespaces with the most are ignored. */
const EXTERNAL_IPS_MAX = 10_000;

/** The Kubernetes objects from which the cluster's own addresses are derived. */
export type ClusterFacts = {
  readonly services: Iterable<Service>;
  readonly served: ServedClasses;
  /** The pools, whose rules also apply to externalIPs. Must be the same array while they do not change. */
  readonly pools?: readonly PoolConfig[] | undefined;
  readonly namespaces?: NamespaceLabels | undefined;
  /** The clusterIP ranges. Must be the same array while they do not change. */
  readonly clusterIps: readonly Prefix[];
  readonly nodes: ReadonlyMap<NodeName, Pick<Node, 'podNetworks'>>;
  readonly endpointSlices: ReadonlyMap<string, EndpointSlice>;
};

/** Finds the addresses that the cluster depends on: clusterIP ranges, pod networks, API servers and externalIPs. */
export class ClusterNeeds {
  #made: readonly unknown[] = [];
  #needs: readonly NeededAddress[] = [];
  readonly #podNetworks = new PodNetworks();

  /** Returns the same array while nothing changes. Checking that compares only the Nodes and the few Services with externalIPs. */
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

/** Selects Services, fairly across namespaces and oldest first, until their externalIPs reach `MAX_EXTERNAL_IPS`. */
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
 * Returns a check of whether a Service may reserve an address through externalIPs, which also counts it against the quota. A pool's
 * allocation rules apply, or else one namespace could block the pools of all others (safety rule 14).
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
 * Protects the addresses in `spec.externalIPs`. Gateway controllers use that field to request a VIP, so a LoadBalancer Service of lbd
 * may get an address that it lists, unless another kind of Service lists it too. A Service that had the VIP before always gets it
 * back.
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
