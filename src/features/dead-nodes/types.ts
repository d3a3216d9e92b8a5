import type { EndpointSlice, NodeName, ReadyPod, Service, ServiceKey } from '../../kube/types.ts';
import type { Ip, Prefix } from '../../lib/ip.ts';

/** A pod on a dead node, or one whose `silentPort` accepts no connection from this host. */
export type AvoidedPod = ReadyPod & { readonly silentPort?: number };
export type SilentPod = ReadyPod & { readonly silentPort: number };

/** The silent TCP ports that new connections avoid, by `silentPodKey()`. */
export type SilentPorts = ReadonlyMap<string, ReadonlyMap<number, TestFailure>>;
/** `refused`: the pod has answered, so only this port is known to fail. */
export type TestFailure = 'lost' | 'refused';

export type Faults = { readonly deadNodes: ReadonlySet<NodeName>; readonly silent: SilentPorts };

/** `isRemoved`: Kubernetes no longer lists the slice's pods as ready, but kube-proxy may still choose them. */
export type KnownSlice = EndpointSlice & { readonly isRemoved?: true };

/** One port of a VIP that has both ready pods to avoid and others. */
export type Redirect = {
  readonly vip: Ip;
  readonly protocol: number;
  readonly port: number;
  /** The Service's `loadBalancerSourceRanges`, or undefined if any client may connect. kube-proxy drops the other clients. */
  readonly sources: readonly Prefix[] | undefined;
  /** Set if the VIP itself is an allowed source IP, because its owner connects from it. kube-proxy allows it if the node's IP is allowed. */
  readonly allowsVipSource?: true;
  /** The Service has `externalTrafficPolicy: Local`, so the targets are on this node, and see the client's IP. */
  readonly isLocal?: true;
  /** The Service has session affinity. `targets` then has a pod for each value of a hash of the client's IP. */
  readonly isSticky?: true;
  /** The live pods, grouped by EndpointSlice, because a named port can have a different number in each. */
  readonly targets: readonly { readonly ips: readonly Ip[]; readonly port: number }[];
  readonly deadPods: readonly (readonly AvoidedPod[])[];
  /** The targets that see the client's IP. Only beside Cilium, which does not masquerade connections to the node's own pods. */
  readonly localPods?: readonly Ip[];
};

/** The result for one Service: the dead `nodes` that have its ready pods, and whether new connections avoid those pods. */
export type ServiceOutcome = {
  readonly nodes: readonly NodeName[];
  /** Its silent pods, unless no other pod is left. Absent if there are none. */
  readonly silentPods?: readonly SilentPod[];
  /** Why the pods cannot be avoided. Absent if new connections avoid them. */
  readonly blocker?: 'no-other-pods' | 'too-large';
};

export type RedirectPlan = {
  readonly redirects: readonly Redirect[];
  readonly outcomes: ReadonlyMap<ServiceKey, ServiceOutcome>;
};

export type AffectedService = {
  readonly service: Service;
  readonly vips: Ip[];
  readonly slices: KnownSlice[];
};

export type ClusterView = {
  /** The VIPs that lbd manages, each with its Services. Any other address in a Service's status is ignored. */
  readonly addresses: readonly { readonly ip: Ip; readonly services: readonly string[] }[];
  readonly services: ReadonlyMap<ServiceKey, Service>;
  readonly slices: Iterable<KnownSlice>;
};
