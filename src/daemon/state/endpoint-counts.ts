import type { Endpoint, EndpointSlice, ServiceKey } from '../../kube/types.ts';
import { slicesByService } from '../../kube/watch/slices-by-service.ts';
import { BOTH_FAMILIES, type Family, familyOf, type Ip } from '../../lib/ip.ts';

/** How many endpoints of a Service get traffic from kube-proxy: on this host and in total. */
export type EndpointCount = {
  readonly here: number;
  readonly anywhere: number;
  /** No endpoint is ready, but the pods use the VIP as their egress IP and need the replies to become ready. */
  readonly awaitsEgressReplies?: true;
};

/**
 * Looks up a Service's endpoint count in one IP family; the same object while its slices are unchanged. Returns undefined if the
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

type CountByFamily = Partial<Record<Family, SliceCount>>;

const NO_ENDPOINTS: EndpointCount = { here: 0, anywhere: 0 };
const AWAITS_EGRESS_REPLIES: EndpointCount = { ...NO_ENDPOINTS, awaitsEgressReplies: true };
const FAMILY_OF: Readonly<Record<string, Family>> = { IPv4: 'v4', IPv6: 'v6' };

export class EndpointCounts {
  readonly #ownNodeName: string;
  readonly #isForEgress: (service: ServiceKey) => boolean;
  /** The counts of each Service's slices. No invalidation is needed, because a change makes them a new array. */
  readonly #counts = new WeakMap<readonly EndpointSlice[], CountByFamily>();

  /** `node` is this host's Node name. `isForEgress` returns whether a Service's pods use its VIP as their egress IP. */
  constructor(node: string, isForEgress: (service: ServiceKey) => boolean = () => false) {
    this.#ownNodeName = node;
    this.#isForEgress = isForEgress;
  }

  /** Returns a lookup of each Service's counts. A Service is counted when it is first looked up after a change. */
  count(slices: ReadonlyMap<string, EndpointSlice>): EndpointsOf {
    const slicesOf = slicesByService(slices);
    return (service, family) => {
      const counts = this.#countService(slicesOf(service));
      const count = counts[family];
      if (count === undefined) return (counts.v4 ?? counts.v6) && NO_ENDPOINTS;
      if (count.ready.anywhere > 0) return count.ready;
      const awaitsEgressReplies =
        count.terminating.anywhere === 0 && count.hasPods && this.#isForEgress(service);
      return awaitsEgressReplies ? AWAITS_EGRESS_REPLIES : count.terminating;
    };
  }

  #countService(slices: readonly EndpointSlice[]): CountByFamily {
    const known = this.#counts.get(slices);
    if (known !== undefined) return known;
    const counts: CountByFamily = {};
    for (const slice of slices) {
      const family = FAMILY_OF[slice.addressType];
      if (family === undefined) continue;
      const sliceCount = this.#countSlice(slice);
      for (const each of slice.isCiliumPlaceholder ? BOTH_FAMILIES : [family]) {
        const previous = counts[each];
        counts[each] = previous === undefined ? sliceCount : sum(previous, sliceCount);
      }
    }
    this.#counts.set(slices, counts);
    return counts;
  }

  #countSlice(slice: EndpointSlice): SliceCount {
    const readyEndpoints = slice.endpoints.filter(({ ready, terminating }) => ready && !terminating);
    const terminatingEndpoints = slice.endpoints.filter(
      ({ ready, serving, terminating }) => terminating && (ready || serving),
    );
    const [ready, terminating] = [readyEndpoints, terminatingEndpoints].map((endpoints) => ({
      here: total(endpoints.filter(({ node }) => node === this.#ownNodeName)),
      anywhere: total(endpoints),
    }));
    const hasPods = slice.endpoints.length > 0;
    return { ready: ready ?? NO_ENDPOINTS, terminating: terminating ?? NO_ENDPOINTS, hasPods };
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
