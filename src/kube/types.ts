import type { Ip, Prefix } from '../lib/ip.ts';
import type { Labels, LabelsByName } from '../lib/label-selector.ts';
import type { ConditionReason, EventReason } from './reasons.ts';

/** A Service's `namespace/name`. */
export type ServiceKey = string & { readonly __brand: 'ServiceKey' };

export type NodeName = string & { readonly __brand: 'NodeName' };

export type IpFamily = 'IPv4' | 'IPv6';

/** The most names of unknown annotations stored per Service. lbd uses them to warn about typos. */
export const MAX_UNKNOWN_ANNOTATIONS = 8;

/** The fields of a core/v1 Service that lbd uses. All others are dropped on arrival. */
export type Service = {
  readonly key: ServiceKey;
  readonly namespace: string;
  readonly name: string;
  readonly uid: string;
  readonly resourceVersion: string;
  /** The creation time in milliseconds since the epoch, by the API server's clock. Use it only to order Services, never for timing. */
  readonly createdAt: number;
  readonly deleting: boolean;
  /** Finalizers of other load balancers, if any. lbd sets none. */
  readonly foreignFinalizers?: readonly string[];
  readonly type: string;
  readonly loadBalancerClass: string | undefined;
  readonly loadBalancerIp: string | undefined;
  /** spec.externalIPs, if any. kube-proxy forwards traffic for these IPs to this Service. */
  readonly externalIps?: readonly Ip[];
  /** spec.clusterIP is None, so no proxy serves the Service. */
  readonly isHeadless?: true;
  readonly externalTrafficPolicy: 'Cluster' | 'Local';
  readonly healthCheckNodePort: number | undefined;
  /** spec.loadBalancerSourceRanges. Absent if all clients may connect. Empty if lbd could not parse every entry. */
  readonly sourceRanges?: readonly Prefix[];
  /** sessionAffinity is ClientIP, so all connections of a client go to one pod. */
  readonly isSticky?: true;
  /** The Service has a pod selector. Without one, a user or another controller manages its endpoints. */
  readonly hasSelector?: true;
  readonly ipFamilies: readonly IpFamily[];
  readonly ipFamilyPolicy: 'SingleStack' | 'PreferDualStack' | 'RequireDualStack';
  /** The Service's ports. Never truncated, because Services can share a VIP only if their ports do not overlap. */
  readonly ports: readonly ServicePort[];
  readonly labels?: Labels;
  /** The annotations in `lib/annotations.ts`, truncated to 1,024 characters. Also those that look like lbd's, without their values. */
  readonly annotations: Readonly<Record<string, string>>;
  /** The original lengths of the truncated annotations, if any. */
  readonly annotationLengths?: Readonly<Record<string, number>>;
  /** The annotations that change how Cilium serves the Service, if any. */
  readonly ciliumAnnotations?: Readonly<Record<string, string>>;
  /** status.loadBalancer.ingress, unvalidated: it may contain host names, invalid entries or other controllers' IPs. */
  readonly ingress: readonly Ingress[];
  /** The field manager that wrote `ingress`, from metadata.managedFields. Absent if it was lbd or is unknown. */
  readonly ingressManager?: string;
  /** metadata.managedFields shows that lbd wrote `ingress`. */
  readonly isIngressOwn?: true;
  /** Only lbd's own status conditions. Absent if there are none. */
  readonly conditions?: Conditions;
};

/** The types of the conditions that lbd writes to a Service's status. */
export const ALLOCATED = 'lbd.io/Allocated';
export const ANNOUNCED = 'lbd.io/Announced';
/** The condition that says whether all of a Service's pods use its VIP as their egress IP. Present only with `lbd.io/egress`. */
export const EGRESS = 'lbd.io/Egress';
export type ConditionType = typeof ALLOCATED | typeof ANNOUNCED | typeof EGRESS;

/** A condition as read from a Service. Another version of lbd may have written it, so it can have any reason. */
export type Condition = {
  readonly status: 'True' | 'False' | 'Unknown';
  /** A machine-readable code in CamelCase. */
  readonly reason: string;
  readonly message: string;
};

export type Conditions = Readonly<Partial<Record<ConditionType, Condition>>>;

/** A condition to write, with a status and reason from `reasons.ts`. */
export type WantedCondition<Type extends ConditionType> = ConditionReason<Type> & Pick<Condition, 'message'>;

export type EgressCondition = WantedCondition<typeof EGRESS>;

/** The conditions to write. Null removes a condition. */
export type ConditionChanges = { readonly [Type in ConditionType]?: WantedCondition<Type> | null };

/** The `Allocated` reason for VIPs that another controller assigned and lbd adopted. */
export const TAKEN_OVER = 'TakenOver';

/** The `Allocated` reason for VIPs that are a host's own IPs, from a pool with `addresses = ["host"]`. */
export const HOST_ADDRESS = 'HostAddress';

/** The `Allocated` reason for an IPv6 VIP whose prefix follows that of the hosts' network. */
export const HOST_PART = 'HostPart';

/** Whether the Service's IPv6 VIP is a fixed interface identifier, such as `::1:7`, under the network's changing prefix. */
export function hasHostPart({ conditions }: Pick<Service, 'conditions'>): boolean {
  return conditions?.[ALLOCATED]?.reason === HOST_PART;
}

/** Whether the Service's VIPs are a host's own IPs. */
export function hasHostAddress({ conditions }: Pick<Service, 'conditions'>): boolean {
  return conditions?.[ALLOCATED]?.reason === HOST_ADDRESS;
}

/** Whether the Service is no longer a LoadBalancer and has no VIP, so that at most lbd's conditions remain to be removed. */
export function isReleased({ type, ingress }: Service): boolean {
  return type !== 'LoadBalancer' && ingress.length === 0;
}

/** Whether the Service's `Allocated` condition says that it gets no VIP. */
export function isRefused({ conditions }: Pick<Service, 'conditions'>): boolean {
  return conditions?.[ALLOCATED]?.status === 'False';
}

/** A Service before and after a change. One side is undefined for a creation or deletion. */
export type ServiceChange = {
  readonly before: Service | undefined;
  readonly after: Service | undefined;
  /** Only lbd's conditions changed, so no reconciliation is needed. */
  readonly isConditionsOnly?: boolean;
};

/**
 * What changed in the cluster: one Service, or only endpoints, which needs no new allocation. With `lost-endpoint`, a VIP may have to
 * leave a node. Undefined: anything may have changed.
 */
export type ClusterChange = ServiceChange | 'endpoints' | 'lost-endpoint' | undefined;

export type ServicePort = {
  /** The port's name, by which it is matched to an EndpointSlice port. Absent if unnamed. */
  readonly name?: string;
  readonly protocol: string;
  readonly port: number;
  readonly nodePort?: number;
};

export type Ingress = {
  readonly ip: string | undefined;
  readonly hostname: string | undefined;
  readonly ipMode: string | undefined;
};

/** The fields that lbd uses from its ConfigMap, which holds the cluster-wide configuration. */
export type ConfigMap = {
  readonly namespace: string;
  readonly name: string;
  readonly uid: string;
  /** The value of the key `lbd.toml`, if present. */
  readonly text: string | undefined;
  /** The first few entries other than `lbd.toml`, which lbd ignores. Absent if there are none. */
  readonly ignored?: readonly { readonly name: string; readonly text: string }[];
  /** Present if it comes from a Helm chart. The output of `helm template` names no release. */
  readonly helm?: { readonly release: string | undefined; readonly namespace: string | undefined };
};

export type Namespace = { readonly name: string; readonly labels: Labels };

export type NamespaceLabels = LabelsByName;

/** The namespace of each pod IP on this node. */
export type PodOwners = ReadonlyMap<Ip, string>;

/** The namespace of each pod IP on this node. `unknown`: the Pods are not listed yet. `forbidden`: lbd may not list them. */
export type NodePods = PodOwners | 'unknown' | 'forbidden';

export type EndpointSlice = {
  readonly namespace: string;
  readonly name: string;
  readonly service: ServiceKey | undefined;
  readonly addressType: string;
  readonly endpoints: readonly Endpoint[];
  /** The slice has only Cilium's dummy endpoint. Cilium's Envoy serves such a Gateway or Ingress on every node, in both IP families. */
  readonly isCiliumPlaceholder?: true;
  /** The EndpointSlice controller maintains the slice, so its endpoints are pods. */
  readonly isMaintained?: true;
  /** The endpoint IPs. Stored only for the `default/kubernetes` Service, whose endpoints are the API servers. */
  readonly addresses?: readonly Ip[];
  /** The pod IPs on this node, ready or not. Absent if there are none, or the EndpointSlice controller does not manage the slice. */
  readonly pods?: readonly Ip[];
  /** The ready endpoints that kube-proxy uses. Absent, like `ports`, if the slice has no ready endpoint or no port. */
  readonly ready?: readonly ReadyPod[];
  readonly ports?: readonly ServicePort[];
};

/** `name` is absent if the endpoint has no `targetRef`. */
export type ReadyPod = { readonly ip: Ip; readonly node: NodeName | undefined; readonly name?: string };

export type Endpoint = {
  readonly node: NodeName | undefined;
  readonly ready: boolean;
  readonly serving: boolean;
  readonly terminating: boolean;
  /** The number of endpoints with this node and these conditions. Absent means one. */
  readonly count?: number;
};

export type Node = {
  readonly name: NodeName;
  readonly labels?: Labels;
  /** The Node has the label `node.kubernetes.io/exclude-from-external-load-balancers`, and its value is not false. */
  readonly isExcluded: boolean;
  /** spec.unschedulable, which `kubectl cordon` and `kubectl drain` set. */
  readonly isCordoned?: true;
  /** The Node has Calico's address annotation, so Calico runs on it. */
  readonly hasCalico?: true;
  /** The addresses in those annotations, which Calico uses as the node's own. */
  readonly calicoIps?: readonly Ip[];
  /** The NIC on which a second IPv4 address keeps k3s from starting (`k3s-args.ts`). */
  readonly k3sNodeIpNic?: string;
  readonly internalIps: readonly Ip[];
  readonly externalIps: readonly Ip[];
  /** spec.podCIDRs, if the cluster assigns them. */
  readonly podNetworks?: readonly Prefix[];
  readonly ready: boolean;
  /** kubectl shows the Node as NotReady: it has the condition Ready, which is not true. A new Node may have none yet. */
  readonly isNotReady?: true;
  /** The kernel boot ID that kubelet last reported. */
  readonly bootId?: string;
  readonly networkUnavailable: boolean;
  /** The Node has the taint `node.kubernetes.io/out-of-service`, by which an operator confirms that it is off. */
  readonly isOutOfService: boolean;
};

/** A Node that lbd knows only from memory. `unlisted`: loaded from disk, not listed yet. `recreated`: it still lacks its old labels. */
export type RememberedNode = Pick<Node, 'isExcluded' | 'networkUnavailable'> & {
  readonly name: string;
  readonly state: 'unlisted' | 'deleted' | 'recreated';
};

/** A reflector's state for `lbctl status`, so that operators notice stale data. */
export type ReflectorStatus = {
  readonly resource: 'services' | 'endpointslices' | 'nodes' | 'namespaces' | 'configmaps' | 'pods';
  readonly phase: 'listing' | 'watching' | 'backing-off' | 'doubting';
  readonly synced: boolean;
  readonly objects: number;
  readonly resourceVersion: string | undefined;
  /** Milliseconds since the API server last responded for this resource. Undefined before the first response. */
  readonly silentMs: number | undefined;
  readonly relists: number;
  /** The last failure, kept until the next success. */
  readonly error: string | undefined;
  /** Set if that failure was one of the connection, and so says nothing about what the server allows. */
  readonly connectionError?: string;
  /** Set while a second list must confirm deletions. `missing` counts the objects absent from the last list, `known` all cached ones. */
  readonly doubt: { readonly missing: number; readonly known: number } | undefined;
};

/** What an Event (events.k8s.io/v1) says about an object of this kind. Its type and reason are from `reasons.ts`. */
export type EventContent<Kind extends 'Service' | 'Node' | 'ConfigMap'> = EventReason<Kind> & {
  /** What lbd did: `Allocate`, `Release`, `Announce`. */
  readonly action: string;
  readonly note: string;
};

/** An Event to be written on a Service. */
export type EventNote = EventContent<'Service'> & {
  readonly service: { readonly namespace: string; readonly name: string; readonly uid: string };
};

export type NodeEventNote = EventContent<'Node'> & { readonly node: NodeName };

export type ConfigMapEventNote = EventContent<'ConfigMap'> & {
  readonly configMap: Pick<ConfigMap, 'namespace' | 'name' | 'uid'>;
};
