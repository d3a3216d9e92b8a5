/** Reads the status ConfigMap in a lab. */

import type { ClusterHost, ClusterStatus } from '../../src/daemon/status/cluster/types.ts';
import { at, stringOf } from './apiserver/json.ts';
import type { Cluster } from './cluster.ts';
import type { Lab } from './lab/lab.ts';
import type { LabHost } from './lab/lab-host.ts';
import { TIMEOUT_MS, waitFor } from './wait.ts';

export const STATUS_PATH = '/api/v1/namespaces/kube-system/configmaps/lbd-status';

export type Published = ClusterStatus & { readonly text: string };

export async function readPublished(lab: Lab): Promise<Published | undefined> {
  const { body } = await lab.api.request('GET', STATUS_PATH);
  const json = stringOf(at(body, 'data', 'status.json'));
  return json.startsWith('{')
    ? { ...JSON.parse(json), text: stringOf(at(body, 'data', 'status')) }
    : undefined;
}

/** Waits until `check` does not throw, and returns the document. */
export function published(
  lab: Lab,
  check: (status: Published) => void,
  timeoutMs = TIMEOUT_MS,
): Promise<Published> {
  const checked = async () => {
    const status = await readPublished(lab);
    if (status !== undefined) check(status);
    return status;
  };
  return waitFor(checked, { describe: 'the status ConfigMap', everyMs: 200, timeoutMs });
}

export function hostIn({ hosts }: ClusterStatus, { name }: LabHost): ClusterHost | undefined {
  return hosts.find((host) => host.name === name);
}

export function allocatorIn(cluster: Cluster, { allocator }: ClusterStatus): LabHost {
  return cluster.lab.host(allocator);
}
