/** The Pods of this node, which prove in which namespace the pod with an IP is. Anybody who may write EndpointSlices can name any IP there. */

import { type Ip, parseIp } from '../lib/ip.ts';
import { type Item, resourceVersionOf } from './objects.ts';
import { listOf, recordOf, shortTextOf } from './raw.ts';
import type { PodOwners } from './types.ts';

/** All that lbd keeps of a Pod. */
export type Pod = { readonly namespace: string; readonly ips: readonly Ip[]; readonly isDeleting: boolean };

const LONGEST_NAME = 253;
const LONGEST_ADDRESS = 64;
/** The API server accepts one of each family. */
const MOST_IPS = 2;

/**
 * core/v1 Pod. Kept only while its IPs are its own: a Pod with `hostNetwork` has those of the node, and one that has finished still names
 * the IPs that the CNI has given to other pods since.
 */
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
 * The namespace of each IP. A status can be outdated, so several Pods may name one. A finalizer can keep a deleted Pod for ever, so that
 * yields to the others. If Pods of two namespaces remain, the IP belongs to neither until kubelet has updated them.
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
