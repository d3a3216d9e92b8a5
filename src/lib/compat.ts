/** The other load balancers whose annotations and classes lbd honours if `kubernetes.compat` lists them. */

export const COMPAT_PROJECTS = ['metallb', 'purelb', 'openelb', 'kube-vip', 'cilium'] as const;

/** The value of `kubernetes.compat`: other load balancers whose annotations lbd honours, in order of precedence. */
export type Compat = readonly (typeof COMPAT_PROJECTS)[number][];

/** The load balancer whose annotations are the field's convention. lbd honours them without `compat` too. */
export const CONVENTION: Compat = ['metallb'];

/** The load balancers whose annotations lbd reads, in order of precedence. */
export function withConvention(compat: Compat = []): Compat {
  return [...compat, ...CONVENTION];
}

/** The behaviour of another load balancer that lbd imitates or must know about. Its annotation names are in `annotations.ts`. */
type Dialect = {
  /** True if Services that request the same IP share it even without a sharing key, as they do with this load balancer. */
  readonly sharesRequestedVips?: true;
  /** The values of `spec.loadBalancerClass` that this load balancer serves. */
  readonly classes?: readonly string[];
  /** The name of the annotation that, if `true`, tells this load balancer to ignore a Service. */
  readonly ignore?: string;
  /** The finalizer that this load balancer adds to Services. It blocks their deletion once its controller is uninstalled. */
  readonly finalizer?: string;
  /** Its layer 2 VIPs are addresses on a NIC. The others only answer ARP and NDP for them. */
  readonly addsVipsToNics?: true;
};

/** The current and the old host name annotation of external-dns. lbd stores the first valid name with the VIP in an external IPAM. */
export const HOST_NAME_ANNOTATIONS = [
  'external-dns.kubernetes.io/hostname',
  'external-dns.alpha.kubernetes.io/hostname',
] as const;

export const DIALECTS: Readonly<Record<Compat[number], Dialect>> = {
  metallb: {},
  purelb: { classes: ['purelb.io/purelb', 'purelb.io/purelbv2'], addsVipsToNics: true },
  openelb: { sharesRequestedVips: true, finalizer: 'finalizer.lb.kubesphere.io/v1alpha1' },
  'kube-vip': {
    sharesRequestedVips: true,
    classes: ['kube-vip.io/kube-vip-class'],
    ignore: 'kube-vip.io/ignore',
    finalizer: 'service.kubernetes.io/load-balancer-cleanup',
    addsVipsToNics: true,
  },
  cilium: { classes: ['io.cilium/l2-announcer', 'io.cilium/bgp-control-plane'] },
};

const EGRESS_ADVICE = 'the egress IP applies to all traffic, except to the networks in [egress] inside';
const INTERFACE_ADVICE = 'use a pool with "interfaces"';
const DHCP_IDENTITY_ADVICE = 'lbd derives its own MAC and host name for DHCP, which "lbctl explain" shows';

/** kube-vip annotations that affect traffic but that lbd does not implement, each with advice for the user. */
const UNSUPPORTED_ANNOTATIONS: Readonly<Record<string, string>> = {
  'kube-vip.io/egress-allowed-networks': EGRESS_ADVICE,
  'kube-vip.io/egress-denied-networks': EGRESS_ADVICE,
  'kube-vip.io/egress-destination-ports': EGRESS_ADVICE,
  'kube-vip.io/egress-source-ports': EGRESS_ADVICE,
  'kube-vip.io/egress-detect-api-server': EGRESS_ADVICE,
  'kube-vip.io/egress-no-internal-traffic': EGRESS_ADVICE,
  'kube-vip.io/serviceInterface': INTERFACE_ADVICE,
  'kube-vip.io/serviceVLAN': `create the VLAN interface on the hosts, and ${INTERFACE_ADVICE}`,
  'kube-vip.io/hwaddr': DHCP_IDENTITY_ADVICE,
  'kube-vip.io/loadbalancerHostname': DHCP_IDENTITY_ADVICE,
  'kube-vip.io/ddns': DHCP_IDENTITY_ADVICE,
  'kube-vip.io/requestedIP': 'use lbd.io/addresses',
  'kube-vip.io/forwardUPNP': 'forward the ports on the router yourself',
  'kube-vip.io/leaseName': 'each VIP has its own owner, which lbd.io/prefer-nodes can influence',
  'kube-vip.io/ignore-service-security': 'service_ports_only in [firewall] applies to all VIPs',
  'kube-vip.io/allow-reconcile-without-endpoints':
    'a Service without ready endpoints is not advertised over BGP',
};

/** Returns one warning that names all unsupported kube-vip annotations of a Service, if it has any. */
export function unsupportedAnnotations(annotations: Readonly<Record<string, string>>): string | undefined {
  const present = Object.entries(annotations).filter(
    ([name, value]) => Object.hasOwn(UNSUPPORTED_ANNOTATIONS, name) && !/^(?:false)?$/i.test(value.trim()),
  );
  if (present.length === 0) return undefined;
  const names = present.map(([name]) => name).sort();
  const groups = Map.groupBy(names, (name) => UNSUPPORTED_ANNOTATIONS[name]);
  return `lbd ignores ${Array.from(groups, ([advice, group]) => `${group.join(', ')}: ${advice}`).join('; and ')}`;
}

/** Other load balancers' annotations that have no lbd equivalent, but that lbd obeys or warns about. */
export const FOREIGN_ANNOTATIONS: readonly string[] = [
  ...Object.values(DIALECTS).flatMap(({ ignore }) => ignore ?? []),
  ...Object.keys(UNSUPPORTED_ANNOTATIONS),
];

/** Finalizers that other load balancers leave on Services. Cloud controllers and current k3s ServiceLB use the same one as kube-vip. */
export const FOREIGN_FINALIZERS: readonly string[] = [
  ...Object.values(DIALECTS).flatMap(({ finalizer }) => finalizer ?? []),
  'svccontroller.k3s.cattle.io/daemonset',
];

/** The settings that decide which Services lbd serves. */
export type ServedClasses = {
  /** The `spec.loadBalancerClass` that lbd serves; undefined for Services without a class. */
  readonly loadBalancerClass: string | undefined;
  readonly compat?: Compat | undefined;
};

/** Returns the values of `spec.loadBalancerClass` that lbd serves. Undefined stands for Services without a class. */
export function servedClasses({
  loadBalancerClass,
  compat = [],
}: ServedClasses): readonly (string | undefined)[] {
  return [loadBalancerClass, ...compat.flatMap((project) => DIALECTS[project].classes ?? [])];
}

/** The fields of a Service that decide whether lbd serves it. */
type ServiceFields = {
  readonly loadBalancerClass: string | undefined;
  readonly annotations: Readonly<Record<string, string>>;
};

/** Whether lbd serves a Service, given its class and annotations. No other code may decide this. */
export function isServed(service: ServiceFields, served: ServedClasses): boolean {
  return isServedClass(service, served) && ignoringAnnotation(service, served) === undefined;
}

export function isServedClass({ loadBalancerClass }: ServiceFields, served: ServedClasses): boolean {
  return loadBalancerClass === served.loadBalancerClass || servedClasses(served).includes(loadBalancerClass);
}

/** Returns the name of the annotation, such as `kube-vip.io/ignore`, that tells lbd to ignore this Service; undefined if none does. */
export function ignoringAnnotation(
  { annotations }: Pick<ServiceFields, 'annotations'>,
  { compat = [] }: ServedClasses,
): string | undefined {
  return compat
    .flatMap((project) => DIALECTS[project].ignore ?? [])
    .find((name) => annotations[name] === 'true');
}

/** The name of each load balancer in text for people. */
export const PROJECT_NAMES: Readonly<Record<Compat[number], string>> = {
  metallb: 'MetalLB',
  purelb: 'PureLB',
  openelb: 'OpenELB',
  'kube-vip': 'kube-vip',
  cilium: 'Cilium',
};

/** The name of the load balancer that lbd replaces; undefined without `compat`. Neither a frame nor a socket shows which one it is. */
export function predecessorOf(compat: Compat = []): string | undefined {
  return compat.length === 0 ? undefined : compat.map((project) => PROJECT_NAMES[project]).join(' or ');
}

/** How long lbd waits for the load balancer that it replaces before it warns. The cause may be a real conflict instead. */
export const PREDECESSOR_WARNING_MS = 3_600_000;
