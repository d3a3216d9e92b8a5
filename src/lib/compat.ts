/** The annotations and classes of Services for other load balancers, for `compat` in `[kubernetes]`. */

export const COMPAT_PROJECTS = ['metallb', 'purelb', 'openelb', 'kube-vip', 'cilium'] as const;

/** In the order in which their annotations count. */
export type Compat = readonly (typeof COMPAT_PROJECTS)[number][];

/** Each annotation with its names, the current one first: an older one counts only where that is absent. */
type Dialect = {
  readonly pool?: readonly string[];
  readonly addresses: readonly string[];
  readonly sharingKey?: readonly string[];
  readonly multi?: readonly string[];
  /** Two Services that both name an address in one of these share it without a key. */
  readonly sharesBy?: readonly string[];
  /** `true`: the pods of the Service leave the cluster with its address. */
  readonly egress?: readonly string[];
  /** Values of `spec.loadBalancerClass` that the project serves. */
  readonly classes?: readonly string[];
  /** `true` leaves the Service to another load balancer. */
  readonly ignore?: string;
  /** Keeps a Service from being deleted until the project's controller removes it. */
  readonly finalizer?: string;
};

/** The host name of a Service, as external-dns reads it. lbd writes it into outside registers. */
export const HOST_NAME_ANNOTATION = 'external-dns.alpha.kubernetes.io/hostname';

/** The source of an address that `spec.loadBalancerIP` names. */
export const ADDRESS_FIELD = 'spec.loadBalancerIP';

const OPENELB_ADDRESS = 'eip.openelb.kubesphere.io/v1alpha1';
const KUBE_VIP_ADDRESSES = 'kube-vip.io/loadbalancerIPs';

export const DIALECTS: Readonly<Record<Compat[number], Dialect>> = {
  metallb: {
    pool: ['metallb.io/address-pool', 'metallb.universe.tf/address-pool'],
    addresses: ['metallb.io/loadBalancerIPs', 'metallb.universe.tf/loadBalancerIPs'],
    sharingKey: ['metallb.io/allow-shared-ip', 'metallb.universe.tf/allow-shared-ip'],
  },
  purelb: {
    pool: ['purelb.io/service-group'],
    addresses: ['purelb.io/addresses'],
    sharingKey: ['purelb.io/allow-shared-ip'],
    multi: ['purelb.io/multi-pool'],
    classes: ['purelb.io/purelb', 'purelb.io/purelbv2'],
  },
  openelb: {
    pool: ['eip.openelb.kubesphere.io/v1alpha2'],
    addresses: [OPENELB_ADDRESS],
    sharesBy: [OPENELB_ADDRESS, ADDRESS_FIELD],
    finalizer: 'finalizer.lb.kubesphere.io/v1alpha1',
  },
  'kube-vip': {
    addresses: [KUBE_VIP_ADDRESSES],
    sharesBy: [KUBE_VIP_ADDRESSES],
    egress: ['kube-vip.io/egress'],
    classes: ['kube-vip.io/kube-vip-class'],
    ignore: 'kube-vip.io/ignore',
    finalizer: 'service.kubernetes.io/load-balancer-cleanup',
  },
  cilium: {
    addresses: ['lbipam.cilium.io/ips', 'io.cilium/lb-ipam-ips'],
    sharingKey: ['lbipam.cilium.io/sharing-key', 'io.cilium/lb-ipam-sharing-key'],
    classes: ['io.cilium/l2-announcer', 'io.cilium/bgp-control-plane'],
  },
};

/** Every annotation of another project that lbd can read. */
export const FOREIGN_ANNOTATIONS: readonly string[] = Object.values(DIALECTS).flatMap(
  ({ pool = [], addresses, sharingKey = [], multi = [], egress = [], ignore }) => [
    ...pool,
    ...addresses,
    ...sharingKey,
    ...multi,
    ...egress,
    ...(ignore === undefined ? [] : [ignore]),
  ],
);

/** Cloud controllers and ServiceLB of k3s set the same one as kube-vip. Older versions of ServiceLB had their own. */
export const FOREIGN_FINALIZERS: readonly string[] = [
  ...Object.values(DIALECTS).flatMap(({ finalizer }) => finalizer ?? []),
  'svccontroller.k3s.cattle.io/daemonset',
];

/** The settings that decide which Services are lbd's. */
export type ServedClasses = {
  /** Undefined: Services without a class. */
  readonly loadBalancerClass: string | undefined;
  readonly compat?: Compat | undefined;
};

/** The values of `spec.loadBalancerClass` that lbd serves; undefined stands for none. */
export function servedClasses({
  loadBalancerClass,
  compat = [],
}: ServedClasses): readonly (string | undefined)[] {
  return [loadBalancerClass, ...compat.flatMap((project) => DIALECTS[project].classes ?? [])];
}

/** What of a Service decides whether lbd serves it. */
type Served = {
  readonly loadBalancerClass: string | undefined;
  readonly annotations: Readonly<Record<string, string>>;
};

/** Whether lbd serves the Service. All of lbd uses this one function to decide that. */
export function isServed(service: Served, served: ServedClasses): boolean {
  return isServedClass(service, served) && ignoringAnnotation(service, served) === undefined;
}

export function isServedClass({ loadBalancerClass }: Served, served: ServedClasses): boolean {
  return loadBalancerClass === served.loadBalancerClass || servedClasses(served).includes(loadBalancerClass);
}

/** The annotation that leaves the Service to another load balancer. */
export function ignoringAnnotation(
  { annotations }: Pick<Served, 'annotations'>,
  { compat = [] }: ServedClasses,
): string | undefined {
  return compat
    .flatMap((project) => DIALECTS[project].ignore ?? [])
    .find((name) => annotations[name] === 'true');
}
