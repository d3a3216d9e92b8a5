import type { Minor } from './kubernetes-programs.ts';

/** What differs between the tested versions of Kubernetes: the first that behaves as the newest does, and what that means for lbd before. */
const SINCE = {
  /** Before, the API server drops the field, so lbd takes every Service to have no class. */
  loadBalancerClass: 25,
  /** Before, the API server drops the field and always allocates NodePorts. lbd uses those that a Service has. */
  allocateLoadBalancerNodePorts: 25,
  /** lbd does not read the field. */
  internalTrafficPolicy: 25,
  /** A LoadBalancer Service may have both TCP and UDP ports. Before, two Services have to share a VIP. */
  mixedProtocols: 25,
  /** Endpoints have the conditions `serving` and `terminating`. Before, lbd sees a terminating pod as not ready, as kube-proxy does. */
  terminatingEndpoints: 25,
  /** An entry of managedFields names its subresource. lbd goes by the fields alone. */
  managedSubresource: 25,
  /** An update of a Service follows the rules of other objects, and keeps allocated values that it omits. lbd only patches Services. */
  genericServiceUpdates: 25,
  /** A Service that stops being a LoadBalancer loses its VIPs. Before, lbd removes them. */
  typeChangeClearsStatus: 25,
  /** An apply replaces a selector as a whole, and can empty a shared map. lbd applies no selector, and always the same keys. */
  currentApplyRules: 25,
  /** Changes of an Event are validated. lbd changes only the series. */
  eventUpdateValidation: 25,
  /** lbd sends no unknown field but `ipMode`, and does not ask for validation. */
  fieldValidation: 25,
  /** Only kubectl uses it. */
  openApiV3: 25,
  /** Before, a patch of the status silently drops the field, and kube-proxy treats every IP as `VIP`, which is what lbd writes. */
  ipMode: 30,
  /** The status of other types of Services may have no IPs. lbd writes none there, and removes its own. */
  statusNeedsLoadBalancer: 30,
  /** An error names the index of an invalid source range. */
  indexedSourceRangeErrors: 30,
  /** Only kubectl uses it. */
  aggregatedDiscovery: 30,
  /** Lists from the server's cache are sorted. lbd does not depend on the order. */
  sortedCache: 30,
  /** The option `sendInitialEvents` is validated. Before, it is ignored. */
  watchListValidation: 30,
  /** A watch can begin with all objects and a bookmark. lbd lists and then watches, on all versions. */
  watchLists: 34,
  /** The name of a Service may begin with a digit. lbd accepts that on all versions. */
  relaxedServiceNames: 34,
  /** ServiceCIDR objects. Before, lbd infers the ranges from the cluster IPs in use. */
  serviceCidrs: 34,
} as const satisfies Record<string, Minor>;

export type Change = keyof typeof SINCE;

export function hasChange(minor: number, change: Change): boolean {
  return minor >= SINCE[change];
}
