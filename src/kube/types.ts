import type { Ip, Prefix } from '../lib/ip.ts';
import type { Labels, LabelsByName } from '../lib/label-selector.ts';

/** `namespace/name`: how people and maps name a Service. */
export type ServiceKey = string & { readonly __brand: 'ServiceKey' };

export type NodeName = string & { readonly __brand: 'NodeName' };

export type IpFamily = 'IPv4' | 'IPv6';

/**
 * Annotations of one Service under lbd's prefix that lbd does not know. It keeps them for a warning, and compares their names
 * with those that it knows. Overflow: it ignores the others.
 */
export const MOST_UNKNOWN_ANNOTATIONS = 8;

/** What lbd uses of a core/v1 Service; everything else is dropped when an object arrives, before it is stored. */
export type Service = {
  readonly key: ServiceKey;
  readonly namespace: string;
  readonly name: string;
  readonly uid: string;
  readonly resourceVersion: string;
  /** Milliseconds since the epoch, by the API server's clock. Only for ordering Services, never for timing. */
  readonly createdAt: number;
  readonly deleting: boolean;
  /** Finalizers of other load balancers. lbd sets none. Absent when there are none. */
  readonly foreignFinalizers?: readonly string[];
  readonly type: string;
  readonly loadBalancerClass: string | undefined;
  readonly loadBalancerIp: string | undefined;
  /** spec.externalIPs: kube-proxy takes packets to them for this Service. Absent when it has none. */
  readonly externalIps?: readonly Ip[];
  readonly externalTrafficPolicy: 'Cluster' | 'Local';
  readonly healthCheckNodePort: number | undefined;
  /** spec.loadBalancerSourceRanges. Empty: lbd cannot read them all. Absent: every client may connect. */
  readonly sourceRanges?: readonly Prefix[];
  /** sessionAffinity ClientIP: all connections of a client go to one pod. */
  readonly isSticky?: true;
  /** Kubernetes finds its pods by their labels. Absent: somebody else names its endpoints. */
  readonly hasSelector?: true;
  readonly ipFamilies: readonly IpFamily[];
  readonly ipFamilyPolicy: 'SingleStack' | 'PreferDualStack' | 'RequireDualStack';
  /** All of them: Services share an address only when their ports do not clash. */
  readonly ports: readonly ServicePort[];
  /** Absent when it has none. */
  readonly labels?: Labels;
  /** Only those under lbd's prefix and those that `lib/annotations.ts` knows, each value at most 1,024 characters. */
  readonly annotations: Readonly<Record<string, string>>;
  /**
   * status.loadBalancer.ingress, as the API server has it: it may contain host names, invalid entries or addresses from
   * other controllers.
   */
  readonly ingress: readonly Ingress[];
  /** The program that wrote `ingress`, from metadata.managedFields; absent when that was lbd or is unknown. */
  readonly ingressManager?: string;
  /** lbd wrote `ingress`, also by metadata.managedFields. */
  readonly isIngressOwn?: true;
  /** Those that lbd writes; absent when it has none. */
  readonly conditions?: Conditions;
};

/** The conditions that lbd writes into the status of a Service. */
export const ALLOCATED = 'lbd.io/Allocated';
export const ANNOUNCED = 'lbd.io/Announced';
/** Whether all pods leave the cluster with the address of the Service. Absent unless it asks for that. */
export const EGRESS = 'lbd.io/Egress';
export type ConditionType = typeof ALLOCATED | typeof ANNOUNCED | typeof EGRESS;

export type Condition = {
  readonly status: 'True' | 'False' | 'Unknown';
  /** A code in CamelCase. */
  readonly reason: string;
  readonly message: string;
};

export type Conditions = Readonly<Partial<Record<ConditionType, Condition>>>;

/** What to write; null removes the condition. */
export type ConditionChanges = Readonly<Partial<Record<ConditionType, Condition | null>>>;

/** The reason of `ALLOCATED` when another program wrote the addresses and lbd has taken them over. */
export const TAKEN_OVER = 'TakenOver';

/** The reason of `ALLOCATED` when all addresses are those of a host, from a pool with `addresses = ["host"]`. */
export const HOST_ADDRESS = 'HostAddress';

/** The reason of `ALLOCATED` when the IPv6 address has the prefix of the hosts' network, and changes with it. */
export const HOST_PART = 'HostPart';

/** Whether the Service was given the host part of its IPv6 address. */
export function hasHostPart({ conditions }: Pick<Service, 'conditions'>): boolean {
  return conditions?.[ALLOCATED]?.reason === HOST_PART;
}

/** Whether the Service has addresses of a host, and none of its own. */
export function hasHostAddress({ conditions }: Pick<Service, 'conditions'>): boolean {
  return conditions?.[ALLOCATED]?.reason === HOST_ADDRESS;
}

/** Whether lbd has nothing to do for the Service except to remove its own conditions: it is no LoadBalancer any more. */
export function isReleased({ type, ingress }: Service): boolean {
  return type !== 'LoadBalancer' && ingress.length === 0;
}

/** Whether the allocator has written that the Service has no address. */
export function isRefused({ conditions }: Pick<Service, 'conditions'>): boolean {
  return conditions?.[ALLOCATED]?.status === 'False';
}

/** One Service before and after it changed; undefined where there is none. */
export type ServiceChange = {
  readonly before: Service | undefined;
  readonly after: Service | undefined;
  /** Only lbd's conditions changed, and no plan depends on that. */
  readonly isOfConditions?: boolean;
};

/** `endpoints`: only the endpoints of a Service changed, which needs no new allocation. Undefined: anything may have changed. */
export type ClusterChange = ServiceChange | 'endpoints' | undefined;

export type ServicePort = {
  /** By which a Service finds the port of an EndpointSlice. Absent when it is empty. */
  readonly name?: string;
  readonly protocol: string;
  readonly port: number;
  /** The port at which each node serves it as well. */
  readonly nodePort?: number;
};

export type Ingress = {
  readonly ip: string | undefined;
  readonly hostname: string | undefined;
  readonly ipMode: string | undefined;
};

/** What lbd uses of the core/v1 ConfigMap with the configuration of all hosts. */
export type ConfigMap = {
  readonly namespace: string;
  readonly name: string;
  readonly uid: string;
  /** The entry `lbd.toml`; undefined when it has none. */
  readonly text: string | undefined;
  /** The names of its first other entries; absent when there are none. */
  readonly ignored?: readonly string[];
};

export type Namespace = { readonly name: string; readonly labels: Labels };

/** The labels of each namespace. */
export type NamespaceLabels = LabelsByName;

/** The namespace of the pod with each IP on this node. */
export type PodOwners = ReadonlyMap<Ip, string>;

/** `unknown`: the API server has not listed the Pods yet. `forbidden`: lbd lacks the permission. */
export type NodePods = PodOwners | 'unknown' | 'forbidden';

export type EndpointSlice = {
  readonly namespace: string;
  readonly name: string;
  readonly service: ServiceKey | undefined;
  readonly addressType: string;
  readonly endpoints: readonly Endpoint[];
  /** Its only endpoint stands for Cilium's Envoy, which serves a Gateway or an Ingress on every node and in both IP families. */
  readonly isCiliumPlaceholder?: true;
  /** The addresses of its endpoints, only for the API server's own Service. */
  readonly addresses?: readonly Ip[];
  /** The pods on this host, ready or not. Absent when there are none, and when Kubernetes' own controller does not maintain the object. */
  readonly pods?: readonly Ip[];
  /** The ready endpoints, and the ports at which they listen. Both are absent when either is empty. */
  readonly ready?: readonly { readonly ip: Ip; readonly node: NodeName | undefined }[];
  readonly ports?: readonly ServicePort[];
};

export type Endpoint = {
  readonly node: NodeName | undefined;
  readonly ready: boolean;
  readonly serving: boolean;
  readonly terminating: boolean;
  /** How many such endpoints the slice has on the node, when there is more than one. */
  readonly count?: number;
};

export type Node = {
  readonly name: NodeName;
  /** Absent when it has none. */
  readonly labels?: Labels;
  /** A label excludes the Node from load balancing. */
  readonly isExcluded: boolean;
  /** Calico runs on the node: it has written the node's address into an annotation. */
  readonly hasCalico?: true;
  readonly internalIps: readonly Ip[];
  readonly externalIps: readonly Ip[];
  /** The ranges from which its pods get addresses, if the cluster gives it some. */
  readonly podNetworks?: readonly Prefix[];
  readonly ready: boolean;
  /** The ID of the boot in which its kubelet started last. */
  readonly bootId?: string;
  readonly networkUnavailable: boolean;
  /** Tainted `node.kubernetes.io/out-of-service`: an operator has confirmed that the node is off. */
  readonly isOutOfService: boolean;
};

/** What lbd last knew of a Node. `unlisted`: the API server has not listed the Nodes yet. `recreated`: it still lacks former labels. */
export type RememberedNode = Pick<Node, 'isExcluded' | 'networkUnavailable'> & {
  readonly name: string;
  readonly state: 'unlisted' | 'deleted' | 'recreated';
};

/** The state of a reflector. Status shows it, so that operators notice outdated data. */
export type ReflectorStatus = {
  readonly resource: 'services' | 'endpointslices' | 'nodes' | 'namespaces' | 'configmaps' | 'pods';
  readonly phase: 'listing' | 'watching' | 'backing-off' | 'doubting';
  readonly synced: boolean;
  readonly objects: number;
  readonly resourceVersion: string | undefined;
  /** Milliseconds since the API server was last heard on this resource; undefined before the first answer. */
  readonly silentMs: number | undefined;
  readonly relists: number;
  /** The last failure, kept until the next success. */
  readonly error: string | undefined;
  /** Set while lbd doubts a list in which many objects are missing (safety rule 7). */
  readonly doubt: { readonly missing: number; readonly known: number } | undefined;
};

/** An Event to be written on a Service (events.k8s.io/v1). */
export type EventNote = {
  readonly service: { readonly namespace: string; readonly name: string; readonly uid: string };
  readonly type: 'Normal' | 'Warning';
  /** CamelCase, stable: `Allocated`, `Released`, `AllocationFailed`, `Announced`, `AddressConflict`. */
  readonly reason: string;
  /** What lbd did: `Allocate`, `Release`, `Announce`. */
  readonly action: string;
  readonly note: string;
};

/** An Event to be written on a Node. */
export type NodeEventNote = Omit<EventNote, 'service'> & { readonly node: NodeName };

/** An Event to be written on the ConfigMap with the configuration. */
export type ConfigMapEventNote = Omit<EventNote, 'service'> & {
  readonly configMap: Pick<ConfigMap, 'namespace' | 'name' | 'uid'>;
};
