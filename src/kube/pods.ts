/** Maps this node's pod IPs to namespaces. EndpointSlices cannot prove that, because a tenant can put any IP in them. */

import { type Ip, parseIp } from '../lib/ip.ts';
import { type Item, resourceVersionOf } from './objects.ts';
import { listOf, recordOf, shortTextOf } from './raw.ts';
import type { PodOwners } from './types.ts';

export type Pod = { readonly namespace: string; readonly ips: readonly Ip[]; readonly isDeleting: boolean };

const LONGEST_NAME = 253;
const LONGEST_ADDRESS = 64;
/** The API server accepts one pod IP per family. */
const MOST_IPS = 2;

/** Parses a Pod. Skips `hostNetwork` Pods, which have the node's IPs, and finished Pods, whose IPs the CNI may have reused. */
export function podItem(raw: unknown): Item<Pod> | undefined {
  const object = recordOf(raw);
  const [metadata, status] = [recordOf(object['metadata']), recordOf(object['status'])];
  const namespace = shortTextOf(metadata['namespace'], LONGEST_NAME);
  const name = shortTextOf(metadata['name'], LONGEST_NAME);
  if (namespace === undefined || name === undefined) return undefined;
  const ips = listOf(status['podIPs'], MOST_IPS).flatMap(
    (entry) => parseIp(shortTextOf(recordOf(entry)['ip'], LONGEST_ADDRESS) ?? '') ?? [],
  );
  const hasFinished = status['phase'] === 'Succeeded' || status['phase'] === 'Failed';
  const isKept = ips.length > 0 && !hasFinished && recordOf(object['spec'])['hostNetwork'] !== true;
  const isDeleting = typeof metadata['deletionTimestamp'] === 'string';
  return {
    key: `${namespace}/${name}`,
    resourceVersion: resourceVersionOf(metadata) ?? '',
    value: isKept ? { namespace, ips, isDeleting } : undefined,
  };
}

/**
 * Returns the namespace of each pod IP. Stale statuses may list an IP twice. Live Pods then win over deleted ones, which a finalizer
 * can keep forever. If two namespaces remain, the IP belongs to neither until kubelet updates the Pods.
 */
export function podOwners(pods: Iterable<Pod>): PodOwners {
  const named = Iterator.from(pods).flatMap((pod) => pod.ips.map((ip) => ({ ip, pod })));
  const owners = new Map<Ip, string>();
  for (const [ip, all] of Map.groupBy(named, (each) => each.ip)) {
    const living = all.filter(({ pod }) => !pod.isDeleting);
    const [only, another] = new Set((living.length > 0 ? living : all).map(({ pod }) => pod.namespace));
    if (only !== undefined && another === undefined) owners.set(ip, only);
  }
  return owners;
}
