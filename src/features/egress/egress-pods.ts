/**
 * Finds the pods on this host that should use their Service's VIP as egress IP.
 *
 * A pod gets the egress IP whether it is ready or not, because it may need the network to become ready. EndpointSlices list a
 * Service's pods, but a tenant can forge them, so the Pod with that IP must be in the Service's namespace.
 */

import type { Config } from '../../config/types.ts';
import type { PlannedVip } from '../../daemon/plan/vip-plan.ts';
import type { EbpfProxy } from '../../election/types.ts';
import { hasCilium } from '../../iface/host/ebpf-proxy.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import type { KernelState } from '../../iface/host/observed.ts';
import type { EndpointSlice, NodePods, Service, ServiceKey } from '../../kube/types.ts';
import { ANNOTATIONS, annotationValue } from '../../lib/annotations.ts';
import type { Compat } from '../../lib/compat.ts';
import { namespaceOf } from '../../lib/fair-share.ts';
import { type Family, familyOf, type Ip, type Prefix, prefixContains } from '../../lib/ip.ts';
import { nameMatcher } from '../../lib/text/glob.ts';
import type { EgressNeighbour } from './egress-plan.ts';
import type { EgressRefusal, EgressRefusalCode } from './messages.ts';

/** A Service with the annotation `lbd.io/egress`, whose pods should use its VIP as their source IP. */
export type EgressService = {
  readonly key: ServiceKey;
  /** The Service's first VIP of each family. */
  readonly addresses: ReadonlyMap<Family, PlannedVip>;
  /** The Service has no selector. It gets no egress IP, because a user writes its endpoints and could list any machine. */
  readonly lacksSelector: boolean;
};

export type EgressPod = { readonly service: ServiceKey; readonly address: PlannedVip };

export type EgressPods = {
  readonly pods: ReadonlyMap<Ip, EgressPod>;
  readonly refused: ReadonlyMap<ServiceKey, EgressRefusal>;
};

export type PodNetwork = {
  /** The eBPF replacement for kube-proxy on this host, if any. It bypasses lbd's rules. */
  readonly proxy: EbpfProxy | undefined;
  readonly hasCilium: boolean;
  /** Whether the IP is this host's own, as for a pod with `hostNetwork`. */
  readonly isHostIp: (ip: Ip) => boolean;
  /** Whether this host routes the IP directly to a pod's interface or bridge, so that the pod runs here. */
  readonly isRoutedHere: (ip: Ip) => boolean;
  /** Whether the IP is in the cluster's networks. True while those are unknown. */
  readonly isInside: (ip: Ip) => boolean;
};

export type PodVerification = {
  readonly pods: NodePods;
  /** Each pod's egress IP in the kernel's rules. After a restart, these are the pods that the previous process verified. */
  readonly podVips: ReadonlyMap<Ip, Ip>;
};

/** Builds the checks that a pod IP is on this host and inside the cluster. `networks` is empty until the cluster's networks are known. */
export function podNetworkOf(
  { routes, links }: Pick<KernelState, 'routes' | 'links'>,
  { ownAddresses }: Pick<HostView, 'ownAddresses'>,
  neighbours: readonly Pick<EgressNeighbour, 'nextHops'>[],
  networks: readonly Prefix[],
  proxy: EbpfProxy | undefined,
): PodNetwork {
  const uplinks = new Set([
    ...neighbours.flatMap(({ nextHops }) => nextHops.map(({ ifIndex }) => ifIndex)),
    ...routes.flatMap(({ gateway, ifIndex }) => (gateway === undefined ? [] : [ifIndex])),
  ]);
  return {
    proxy,
    hasCilium: hasCilium(links.values()),
    isHostIp: (ip) => ownAddresses.has(ip),
    isRoutedHere: (ip) => {
      const [route] = routes
        .filter(({ destination }) => destination.length > 0 && prefixContains(destination, ip))
        .sort((left, right) => right.destination.length - left.destination.length);
      return route?.ifIndex !== undefined && route.gateway === undefined && !uplinks.has(route.ifIndex);
    },
    isInside: (ip) => networks.length === 0 || networks.some((network) => prefixContains(network, ip)),
  };
}

/** The pods in the kernel's rules, used until the endpoints are known. `podVips` has each pod's egress IP. */
export function podsOfKernel(
  podVips: ReadonlyMap<Ip, Ip>,
  planned: readonly PlannedVip[],
): EgressPods['pods'] {
  const byIp = new Map(planned.map((address) => [address.ip, address]));
  const pods = [...podVips].flatMap(([pod, ip]): readonly (readonly [Ip, EgressPod])[] => {
    const address = byIp.get(ip);
    return address === undefined ? [] : [[pod, { service: address.services[0] as ServiceKey, address }]];
  });
  return new Map(pods);
}

type EgressSettings = {
  readonly egress?: Config['egress'] | undefined;
  readonly gossip?: Config['gossip'] | undefined;
  readonly kubernetes: { readonly compat?: Compat | undefined };
};

/** Whether the Service requests an egress IP and the configuration allows it. */
export function isForEgress(service: Service | undefined, config: EgressSettings): boolean {
  const { egress, gossip, kubernetes } = config;
  const isEnabled = egress !== undefined && gossip !== undefined;
  if (!isEnabled || service === undefined || !requestedEgress(service, kubernetes.compat)) return false;
  return allowedNamespaces(egress)(service.namespace);
}

export function allowedNamespaces(egress: Config['egress']): (namespace: string) => boolean {
  return egress?.namespaces === undefined ? () => true : nameMatcher(egress.namespaces);
}

/** Whether all of a Service's IPs are the host's own (`addresses = ["host"]`). Pods use these as their source anyway. */
export function hasHostAddress(
  { ingress }: Pick<Service, 'ingress'>,
  ownAddresses: HostView['ownAddresses'],
): boolean {
  return ingress.length > 0 && ingress.every(({ ip }) => ownAddresses.has(ip as Ip));
}

/** The Services that request egress, oldest first. If several select the same pod, the oldest wins. */
export function egressServices(
  addresses: readonly PlannedVip[],
  services: ReadonlyMap<ServiceKey, Service>,
  compat: Compat,
  ownAddresses: HostView['ownAddresses'] = new Map(),
  isAllowed: (namespace: string) => boolean = () => true,
): readonly EgressService[] {
  const requesting = services
    .values()
    .filter((service) => requestedEgress(service, compat) && !hasHostAddress(service, ownAddresses))
    .filter(({ namespace }) => isAllowed(namespace))
    .toArray();
  if (requesting.length === 0) return [];
  const planned = new Map(addresses.map((address) => [address.ip, address]));
  return requesting
    .toSorted((left, right) => left.createdAt - right.createdAt || (left.key < right.key ? -1 : 1))
    .map(({ key, ingress, hasSelector }) => {
      const firstVips = new Map<Family, PlannedVip>();
      for (const { ip } of ingress) {
        const address = planned.get(ip as Ip);
        if (address === undefined || !address.services.includes(key)) continue;
        const family = familyOf(address.ip);
        if (!firstVips.has(family)) firstVips.set(family, address);
      }
      return { key, addresses: firstVips, lacksSelector: hasSelector !== true };
    });
}

export function egressPods(
  services: readonly EgressService[],
  slices: Iterable<EndpointSlice>,
  podNetwork: PodNetwork,
  verification: PodVerification,
): EgressPods {
  const podIps = new Map<ServiceKey, Ip[]>(services.map(({ key }) => [key, []]));
  for (const { service, pods = [] } of slices) if (service !== undefined) podIps.get(service)?.push(...pods);
  const pods = new Map<Ip, EgressPod>();
  const refused = new Map<ServiceKey, EgressRefusal>();
  for (const { key, addresses, lacksSelector } of services) {
    if (lacksSelector) refused.set(key, { why: 'no-selector' });
    else
      for (const ip of podIps.get(key) ?? []) {
        const address = addresses.get(familyOf(ip));
        const refusal = podNetwork.isHostIp(ip)
          ? 'host-network'
          : (verifyPod(ip, key, address, verification) ?? refusalOf(ip, podNetwork));
        const older = pods.get(ip);
        if (refusal !== undefined) refused.set(key, { why: refusal });
        else if (addresses.size === 0) refused.set(key, { why: 'no-address' });
        // Skip the pod IP without an error if the Service has no VIP of that IP family.
        else if (address !== undefined && older === undefined) pods.set(ip, { service: key, address });
        else if (address !== undefined && older?.address.ip !== address.ip)
          refused.set(key, { why: 'older-service' });
      }
  }
  return { pods, refused };
}

/** Why the pod is not verified to be in the Service's namespace, or undefined if it is. */
function verifyPod(
  ip: Ip,
  service: ServiceKey,
  address: PlannedVip | undefined,
  { pods, podVips }: PodVerification,
): EgressRefusalCode | undefined {
  // RBAC forbids listing Pods, as after an upgrade without new permissions. Trust the EndpointSlice; the status shows a warning.
  if (pods === 'forbidden') return undefined;
  if (pods !== 'unknown') return pods.get(ip) === namespaceOf(service) ? undefined : 'foreign-pod';
  return address === undefined || podVips.get(ip) === address.ip ? undefined : 'pods-unknown';
}

function refusalOf(ip: Ip, podNetwork: PodNetwork): EgressRefusalCode | undefined {
  if (podNetwork.proxy !== undefined) return podNetwork.proxy;
  // With Cilium no pod has a direct route: all go through a gateway on Cilium's link, and its eBPF programs decide where packets go.
  if (!podNetwork.isRoutedHere(ip)) return podNetwork.hasCilium ? 'cilium-routes' : 'not-routed';
  return podNetwork.isInside(ip) ? undefined : 'unknown-range';
}

export function requestedEgress(service: Service, compat?: Compat): boolean {
  return service.type === 'LoadBalancer' && annotationValue(service, ANNOTATIONS.egress, compat) === true;
}
