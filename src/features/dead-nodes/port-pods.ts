/** Finds the pods among which this host's proxy chooses for a TCP port. Only a port with several pods can avoid one. */

import { isIgnoredByKubeProxy } from '../../kube/proxy-labels.ts';
import type { EndpointSlice, NodeName, ReadyPod, Service, ServiceKey } from '../../kube/types.ts';
import type { SlicesOf } from '../../kube/watch/slices-by-service.ts';
import { itemsOverLimit, tenantOf } from '../../lib/fair-share.ts';
import { type Family, familyOf, type Ip } from '../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';
import { MAX_TARGETS } from './redirect-limits.ts';
import type { ClusterView } from './types.ts';

export type PodPort = ReadyPod & { readonly port: number };

/** The ready pods of one TCP port of a Service in one IP family, by `podPortKey()`. */
export type PortPods = {
  /** Stays the same while the pods change. */
  readonly id: string;
  readonly namespace: string;
  readonly pods: ReadonlyMap<string, PodPort>;
};

export type PodView = {
  readonly services: ReadonlyMap<ServiceKey, Service>;
  readonly slicesOf: SlicesOf;
  readonly ownNode: NodeName;
};

export function podPortKey({ ip, port }: Pick<PodPort, 'ip' | 'port'>): string {
  return `${ip} ${port}`;
}

/** The slice's pods to which the proxy on `ownNode` sends a VIP's clients. */
export function candidatePods(
  { externalTrafficPolicy }: Service,
  { ready = [] }: EndpointSlice,
  ownNode: NodeName | undefined,
): readonly ReadyPod[] {
  return externalTrafficPolicy === 'Local' ? ready.filter(({ node }) => node === ownNode) : ready;
}

/**
 * The VIPs that have a port with several pods. Each pod of each port can take an element in the observer's sets, so namespaces share
 * the limit of the redirects (safety rule 14).
 */
export function* vipsToWatch(addresses: ClusterView['addresses'], view: PodView): Steps<ReadonlySet<Ip>> {
  const wanted: (ClusterView['addresses'][number] & { readonly targets: number })[] = [];
  // This runs every second while Services change, so it builds no lists for each VIP.
  yield* eachInSteps(addresses, ({ ip, services }) => {
    const isV6 = familyOf(ip) === 'v6';
    let hasChoice = false;
    let targets = 0;
    for (const key of services as readonly ServiceKey[]) {
      const service = view.services.get(key);
      if (service === undefined || isIgnoredByKubeProxy(service.labels)) continue;
      let pods = 0;
      for (const slice of view.slicesOf(key)) {
        if ((slice.addressType === 'IPv6') !== isV6 || !slice.ports?.some(isTcp)) continue;
        pods += candidatePods(service, slice, view.ownNode).length;
        // Pods on this node reach all pods of a Local Service.
        targets += (slice.ready?.length ?? 0) * slice.ports.length;
      }
      hasChoice ||= pods > 1;
    }
    if (hasChoice) wanted.push({ ip, services, targets });
  });
  const omitted =
    wanted.reduce((sum, { targets }) => sum + targets, 0) > MAX_TARGETS
      ? itemsOverLimit(
          wanted.toSorted((left, right) => left.targets - right.targets),
          MAX_TARGETS,
          ({ services }) => tenantOf(services),
          ({ targets }) => targets,
        )
      : undefined;
  const watched = new Set<Ip>();
  for (const vip of wanted) if (!omitted?.has(vip)) watched.add(vip.ip);
  return watched;
}

function isTcp({ protocol }: { readonly protocol: string }): boolean {
  return protocol === 'TCP';
}

/** The TCP ports of these Services in one IP family, each with its pods. */
export function portPodsOf(keys: readonly string[], family: Family, view: PodView): readonly PortPods[] {
  return proxiedServices(keys, view).flatMap((service) => {
    const slices = slicesIn(family, view.slicesOf(service.key));
    const byName = new Map<string, Map<string, PodPort>>();
    for (const slice of slices)
      for (const { name = '', protocol, port } of slice.ports ?? []) {
        if (protocol !== 'TCP') continue;
        const pods = byName.getOrInsert(name, new Map());
        for (const pod of candidatePods(service, slice, view.ownNode))
          pods.set(podPortKey({ ip: pod.ip, port }), { ...pod, port });
      }
    const { key, namespace } = service;
    return Array.from(byName, ([name, pods]) => ({ id: `${key} ${family} ${name}`, namespace, pods }));
  });
}

function proxiedServices(keys: readonly string[], { services }: PodView): readonly Service[] {
  const listed = keys.flatMap((key) => services.get(key as ServiceKey) ?? []);
  return listed.filter(({ labels }) => !isIgnoredByKubeProxy(labels));
}

function slicesIn(family: Family, slices: readonly EndpointSlice[]): readonly EndpointSlice[] {
  return slices.filter(({ addressType }) => (addressType === 'IPv6') === (family === 'v6'));
}
