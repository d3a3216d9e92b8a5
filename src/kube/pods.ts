/** Maps this node's pod IPs to namespaces. It reads Pods and not EndpointSlices, because a tenant can put any IP in a slice. */

import { type Ip, parseIp } from '../lib/ip.ts';
import { type Item, resourceVersionOf } from './objects.ts';
import { listOf, recordOf, shortTextOf } from './raw.ts';
import type { PodOwners } from './types.ts';

export type Pod = { readonly namespace: string; readonly ips: readonly Ip[]; readonly isDeleting: boolean };

const MAX_NAME_LENGTH = 253;
const MAX_IP_LENGTH = 64;
/** The API server accepts one pod IP per family. */
const MAX_POD_IPS = 2;

/** Parses a Pod. Skips `hostNetwork` Pods, which have the node's IPs, and finished Pods, whose IPs the CNI may have reused. */
export function podItem(raw: unknown): Item<Pod> | undefined {
  const object = recordOf(raw);
  const [metadata, status] = [recordOf(object['metadata']), recordOf(object['status'])];
  const namespace = shortTextOf(metadata['namespace'], MAX_NAME_LENGTH);
  const name = shortTextOf(metadata['name'], MAX_NAME_LENGTH);
  if (namespace === undefined || name === undefined) return undefined;
  const ips = listOf(status['podIPs'], MAX_POD_IPS).flatMap(
    (entry) => parseIp(shortTextOf(recordOf(entry)['ip'], MAX_IP_LENGTH) ?? '') ?? [],
  );
  const hasFinished = status['phase'] === 'Succeeded' || status['phase'] === 'Failed';
  const ownsItsIps = ips.length > 0 && !hasFinished && recordOf(object['spec'])['hostNetwork'] !== true;
  const isDeleting = typeof metadata['deletionTimestamp'] === 'string';
  return {
    key: `${namespace}/${name}`,
    resourceVersion: resourceVersionOf(metadata) ?? '',
    value: ownsItsIps ? { namespace, ips, isDeleting } : undefined,
  };
}

/**
 * Returns the namespace of each pod IP. Two Pods can list the same IP if one status is stale. A live Pod then wins over a deleted
 * Pod, which a finalizer can keep forever. If Pods of two namespaces still tie, the IP is omitted until kubelet updates them.
 */
export function podOwners(pods: Iterable<Pod>): PodOwners {
  const podIps = Iterator.from(pods).flatMap((pod) => pod.ips.map((ip) => ({ ip, pod })));
  const owners = new Map<Ip, string>();
  for (const [ip, all] of Map.groupBy(podIps, (each) => each.ip)) {
    const livePods = all.filter(({ pod }) => !pod.isDeleting);
    const [only, another] = new Set((livePods.length > 0 ? livePods : all).map(({ pod }) => pod.namespace));
    if (only !== undefined && another === undefined) owners.set(ip, only);
  }
  return owners;
}
