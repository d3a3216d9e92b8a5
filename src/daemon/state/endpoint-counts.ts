import type { Endpoint, EndpointSlice, ServiceKey } from '../../kube/types.ts';
import { isSameList } from '../../lib/comparison.ts';
import { type Family, familyOf, type Ip } from '../../lib/ip.ts';

/** How many endpoints of a Service get traffic from kube-proxy: on this host and in total. */
export type EndpointCount = {
  readonly here: number;
  readonly anywhere: number;
  /** No endpoint is ready, but the pods use the VIP as their egress IP and need the replies to become ready. */
  readonly awaitsEgressReplies?: true;
};

/**
 * Looks up a Service's endpoint count in one IP family; the same object while its only slice is unchanged. Returns undefined if the
 * Service has no EndpointSlice. That differs from zero: a selector without pods still has an empty slice.
 */
export type EndpointsOf = (service: ServiceKey, family: Family) => EndpointCount | undefined;

/** The endpoint state that decides whether BGP advertises a VIP. */
export type EndpointState = {
  readonly services: Pick<ReadonlyMap<ServiceKey, unknown>, 'has'>;
  /** Undefined while EndpointSlices are not known. */
  readonly endpointsOf: EndpointsOf | undefined;
};

/** Whether any host has a usable endpoint for the VIP. Undefined while unknown, and for an [[address]], which has no endpoints. */
export function hasEndpoints(
  { ip, services: keys }: { readonly ip: Ip; readonly services: readonly string[] },
  { services, endpointsOf }: EndpointState,
): boolean | undefined {
  const serviceKeys = (keys as readonly ServiceKey[]).filter((key) => services.has(key));
  if (endpointsOf === undefined || serviceKeys.length === 0) return undefined;
  return serviceKeys.some((key) => {
    const { anywhere: inCluster = 0, awaitsEgressReplies } = endpointsOf(key, familyOf(ip)) ?? {};
    return inCluster > 0 || awaitsEgressReplies === true;
  });
}

/** The endpoint counts of one EndpointSlice. kube-proxy uses terminating endpoints only when no endpoint is ready (KEP-1669). */
type SliceCount = {
  readonly ready: EndpointCount;
  readonly terminating: EndpointCount;
  /** Whether the slice has any endpoints, ready or not. */
  readonly hasPods: boolean;
};

const NO_ENDPOINTS: EndpointCount = { here: 0, anywhere: 0 };
const AWAITS_EGRESS_REPLIES: EndpointCount = { ...NO_ENDPOINTS, awaitsEgressReplies: true };
const FAMILY_OF: Readonly<Record<string, Family>> = { IPv4: 'v4', IPv6: 'v6' };

export class EndpointCounts {
  readonly #ownNodeName: string;
  readonly #isForEgress: (service: ServiceKey) => boolean;
  /** Cached counts. No invalidation is needed, because a changed slice is a new object. */
  readonly #sliceCountCache = new WeakMap<EndpointSlice, SliceCount>();
  #lastSlices: readonly EndpointSlice[] = [];
  #lookUpCount: EndpointsOf = () => undefined;

  /** `node` is this host's Node name. `isForEgress` returns whether a Service's pods use its VIP as their egress IP. */
  constructor(node: string, isForEgress: (service: ServiceKey) => boolean = () => false) {
    this.#ownNodeName = node;
    this.#isForEgress = isForEgress;
  }

  /** Counts the endpoints of all Services. Returns the same lookup function while no slice changes. */
  count(slices: Iterable<EndpointSlice>): EndpointsOf {
    const currentSlices = [...slices];

    if (!isSameList(currentSlices, this.#lastSlices)) this.#lookUpCount = this.#countAll(currentSlices);
    this.#lastSlices = currentSlices;
    return this.#lookUpCount;
  }

  #countAll(slices: readonly EndpointSlice[]): EndpointsOf {
    const counts = { v4: new Map<ServiceKey, SliceCount>(), v6: new Map<ServiceKey, SliceCount>() };
    for (const slice of slices) {
      const family = FAMILY_OF[slice.addressType];
      if (slice.service === undefined || family === undefined) continue;
      const sliceCount = this.#countSlice(slice);
      for (const each of slice.isCiliumPlaceholder ? [counts.v4, counts.v6] : [counts[family]]) {
        const previous = each.get(slice.service);
        each.set(slice.service, previous === undefined ? sliceCount : sum(previous, sliceCount));
      }
    }
    return (service, family) => {
      const serviceCount = counts[family].get(service);
      if (serviceCount !== undefined) {
        if (serviceCount.ready.anywhere > 0) return serviceCount.ready;
        const awaitsEgressReplies =
          serviceCount.terminating.anywhere === 0 && serviceCount.hasPods && this.#isForEgress(service);
        return awaitsEgressReplies ? AWAITS_EGRESS_REPLIES : serviceCount.terminating;
      }
      return counts.v4.has(service) || counts.v6.has(service) ? NO_ENDPOINTS : undefined;
    };
  }

  #countSlice(slice: EndpointSlice): SliceCount {
    const previous = this.#sliceCountCache.get(slice);
    if (previous !== undefined) return previous;
    const readyEndpoints = slice.endpoints.filter(({ ready, terminating }) => ready && !terminating);
    const terminatingEndpoints = slice.endpoints.filter(
      ({ ready, serving, terminating }) => terminating && (ready || serving),
    );
    const [ready, terminating] = [readyEndpoints, terminatingEndpoints].map((endpoints) => ({
      here: total(endpoints.filter(({ node }) => node === this.#ownNodeName)),
      anywhere: total(endpoints),
    }));
    const hasPods = slice.endpoints.length > 0;
    const count = { ready: ready ?? NO_ENDPOINTS, terminating: terminating ?? NO_ENDPOINTS, hasPods };
    this.#sliceCountCache.set(slice, count);
    return count;
  }
}

function total(endpoints: readonly Endpoint[]): number {
  return endpoints.reduce((sum, { count = 1 }) => sum + count, 0);
}

function sum(left: SliceCount, right: SliceCount): SliceCount {
  const add = (one: EndpointCount, other: EndpointCount) => ({
    here: one.here + other.here,
    anywhere: one.anywhere + other.anywhere,
  });
  return {
    ready: add(left.ready, right.ready),
    terminating: add(left.terminating, right.terminating),
    hasPods: left.hasPods || right.hasPods,
  };
}
