import type { PoolConfig } from '../../../config/types.ts';
import { poolAccessRefusal } from '../../../ipam/pool-access.ts';
import { compilePools, isInPool, locate } from '../../../ipam/pools.ts';
import type { ProtectedAddress } from '../../../ipam/types.ts';
import { CLUSTER_SERVICE } from '../../../kube/cluster-identity.ts';
import { hasSameSpec } from '../../../kube/status-patch.ts';
import type { EndpointSlice, NamespaceLabels, Node, NodeName, Service } from '../../../kube/types.ts';
import { isSameList } from '../../../lib/comparison.ts';
import { isServed, type ServedClasses } from '../../../lib/compat.ts';
import { fairOrder } from '../../../lib/fair-share.ts';
import { hostPrefixOf, type Ip, type Prefix, unusableReason } from '../../../lib/ip.ts';
import { LastResult } from '../../../lib/reuse/last-result.ts';
import { PodNetworks } from './pod-networks.ts';

/** The most externalIPs that lbd excludes from allocation. Beyond that, it ignores the newest Services of the largest namespaces. */
const MAX_EXTERNAL_IPS = 10_000;

/** The Kubernetes objects from which the cluster's own addresses are derived. */
export type ClusterObjects = {
  /** Should be the same array while they do not change. */
  readonly services: readonly Service[];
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
export class ClusterAddresses {
  readonly #addresses = new LastResult<readonly ProtectedAddress[]>();
  #services: readonly Service[] = [];
  #withExternalIps: readonly Service[] = [];
  /** Counts the changes of `#withExternalIps`, except those of their statuses, which lbd itself writes by the thousand. */
  #specChanges = 0;
  readonly #podNetworks = new PodNetworks();

  /** The addresses that the cluster depends on. Returns the same array while nothing changes, which is cheap to check. */
  of(objects: ClusterObjects): readonly ProtectedAddress[] {
    const { services, served, pools, namespaces, clusterIps, nodes, endpointSlices } = objects;
    const podNetworks = this.#podNetworks.of(nodes.values());
    const endpoints = endpointSlices.get(CLUSTER_SERVICE)?.addresses;
    if (services !== this.#services) this.#setServices(services);
    const rules = [served.loadBalancerClass, served.compat, pools, namespaces];
    return this.#addresses.of([clusterIps, podNetworks, endpoints, this.#specChanges, ...rules], () => [
      ...clusterNetworksOf(clusterIps, podNetworks),
      ...apiServerAddresses(endpoints ?? []),
      ...externalIpAddresses(capExternalIps(this.#withExternalIps), served, reservationCheckOf(objects)),
    ]);
  }

  #setServices(services: readonly Service[]): void {
    const withExternalIps = services.filter(({ externalIps }) => externalIps !== undefined);
    if (!isSameList(withExternalIps, this.#withExternalIps, hasSameSpec)) this.#specChanges += 1;
    [this.#services, this.#withExternalIps] = [services, withExternalIps];
  }
}

/** The networks of Services and pods, each with its description. */
export function clusterNetworksOf(
  clusterIps: readonly Prefix[],
  podNetworks: readonly Prefix[],
): readonly ProtectedAddress[] {
  return [
    ...clusterIps.map((prefix) => ({ prefix, why: 'the clusterIP range' })),
    ...podNetworks.map((prefix) => ({ prefix, why: 'a pod network (spec.podCIDRs of Nodes)' })),
  ];
}

/** Selects Services, fairly across namespaces and oldest first, until their externalIPs reach `MAX_EXTERNAL_IPS`. */
function capExternalIps(withExternalIps: readonly Service[]): readonly Service[] {
  const byAge = withExternalIps.toSorted(
    (left, right) => left.createdAt - right.createdAt || (left.key < right.key ? -1 : 1),
  );
  const countOf = ({ externalIps = [] }: Service) => externalIps.length;
  let remaining = MAX_EXTERNAL_IPS;
  return fairOrder(byAge, ({ namespace }) => namespace, countOf).filter((service) => {
    remaining -= countOf(service);
    return remaining >= 0;
  });
}

type MayReserve = (service: Service, ip: Ip) => boolean;

/**
 * Returns a function that decides whether a Service's externalIP may block a pool address. The pool's access rules and quota apply.
 * Otherwise one namespace could block the pools of all others (safety rule 14).
 */
function reservationCheckOf({ pools: configured = NO_POOLS, namespaces }: ClusterObjects): MayReserve {
  const pools = compilePools(configured);
  const reservedByQuota = new Map<string, Set<Ip>>();
  return (service, ip) => {
    const position = locate(pools, ip);
    if (!isInPool(position)) return true;
    const { pool, family } = position.range;
    const reservedFor = pool.reservedFor.get(ip);
    if (reservedFor !== undefined) return reservedFor.includes(service.key);
    const applicant = { service, namespaceLabels: namespaces?.get(service.namespace) };
    if (poolAccessRefusal(pool, applicant, pools)?.code === 'pool-not-permitted') return false;
    const quota = pool.rules?.maxPerNamespace;
    if (quota === undefined) return true;
    const key = `${pool.index} ${family} ${service.namespace}`;
    const namespaceIps = reservedByQuota.get(key) ?? new Set<Ip>();
    if (namespaceIps.size < quota) reservedByQuota.set(key, namespaceIps.add(ip));
    return namespaceIps.has(ip);
  };
}

const NO_POOLS: readonly PoolConfig[] = [];

function apiServerAddresses(endpoints: readonly Ip[]): readonly ProtectedAddress[] {
  const usable = endpoints.filter((ip) => unusableReason(ip) === undefined);
  const why = `an API server, according to the endpoints of ${CLUSTER_SERVICE}`;
  return usable.map((ip) => ({ prefix: hostPrefixOf(ip), why, mayBeService: true }));
}

/**
 * Excludes the addresses in `spec.externalIPs` from allocation. Gateway controllers use that field to request a VIP, so lbd's own
 * LoadBalancer Services may get an address that only they list. A Service always gets its former VIP back.
 */
function externalIpAddresses(
  withExternalIps: readonly Service[],
  served: ServedClasses,
  mayReserve: MayReserve,
): readonly ProtectedAddress[] {
  const servicesByIp = new Map<Ip, Service[]>();
  for (const service of withExternalIps)
    for (const ip of service.externalIps ?? []) {
      if (!mayReserve(service, ip)) continue;
      const listing = servicesByIp.get(ip);
      if (listing === undefined) servicesByIp.set(ip, [service]);
      else if (listing.at(-1) !== service) listing.push(service);
    }
  return [...servicesByIp].map(([ip, services]) => {
    const isRequesting = (service: Service) => service.type === 'LoadBalancer' && isServed(service, served);
    const other = services.find((service) => !isRequesting(service));
    const why = `one of the externalIPs of ${(other ?? services[0])?.key}`;
    const entry = { prefix: hostPrefixOf(ip), why, isForwarded: true, mayBeService: true } as const;
    return other === undefined ? { ...entry, askedBy: services.map(({ key }) => key) } : entry;
  });
}
