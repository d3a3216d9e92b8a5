/**
 * Implements `lbd installer config-check`, the pod for which `helm --wait` waits (ADR 24). Each change of the configuration creates a new
 * one, which becomes ready once the hosts have applied that change. It asks only running hosts, so a dead node does not fail it.
 */

import { revisionOf } from '../../config/io/load.ts';
import { parseClusterStatus } from '../../daemon/status/cluster/parse.ts';
import { JSON_ENTRY } from '../../daemon/status/cluster/types.ts';
import { type RawRecord, recordOf } from '../../kube/raw.ts';
import { LbdError } from '../../lib/errors.ts';
import { listNames } from '../../lib/text/list-names.ts';
import type { CliIo } from '../cli-io.ts';
import { clusterServer } from './api-server.ts';
import { CONFIG_MAP, INSTALLER_NAME, STATUS } from './permissions.ts';
import { type PodApi, withPodApi } from './pod-api.ts';
import { beginPod, finishPod } from './pod-state.ts';
import { retry } from './retry.ts';
import { requiredSetting } from './settings.ts';

const MAX_RETRY_MS = 5_000;
const MAX_NAMED_HOSTS = 5;
const SEE_INSTALLERS = `see the logs of the ${INSTALLER_NAME} pods`;

export async function runConfigCheck(io: CliIo): Promise<void> {
  const namespace = requiredSetting(io.env, 'POD_NAMESPACE');
  const server = clusterServer(io.env);
  beginPod('the check has just begun');
  await retry(io, MAX_RETRY_MS, () =>
    withPodApi(server, (api) => requireApplied(api, namespace, Date.now())),
  );
  finishPod('applied', 'lbd has applied the configuration', io);
}

/** Throws `LbdError` until all running hosts have applied the ConfigMap, and one has the release's other settings. */
export async function requireApplied(
  api: Pick<PodApi, 'get'>,
  namespace: string,
  nowMs: number,
): Promise<void> {
  const text = recordOf((await api.get(CONFIG_MAP))?.['data'])['lbd.toml'];
  if (typeof text !== 'string') throw waiting(`the ConfigMap ${CONFIG_MAP.name} has no entry lbd.toml`);
  const revision = revisionOf({ text });
  const status = parseClusterStatus(recordOf((await api.get(STATUS))?.['data'])[JSON_ENTRY]);
  // The installer does not start lbd with a configuration that it would refuse.
  if (!status.ok || Date.parse(status.value.staleAt) < nowMs)
    throw waiting(`no host has published a current ${STATUS.name}: ${SEE_INSTALLERS}`);
  const { hosts, rejectedConfigs } = status.value;
  const rejected = rejectedConfigs.find(({ configMapRevision }) => configMapRevision === revision);
  if (rejected !== undefined) {
    const where = listNames(rejected.hosts, MAX_NAMED_HOSTS);
    const message = `lbd refuses the configuration on ${where}: ${rejected.errors.join('; ')}`;
    throw new LbdError('installer.refused', message);
  }
  // A host with lbd from a package need not read the ConfigMap.
  const readers = hosts.filter(({ state, configMapRevision }) => state === 'alive' && configMapRevision);
  if (readers.length === 0) throw waiting(`no host has applied the ConfigMap: ${SEE_INSTALLERS}`);
  const behind = readers.filter((host) => host.configMapRevision !== revision).map(({ name }) => name);
  if (behind.length > 0)
    throw waiting(`the ConfigMap is not applied yet on ${listNames(behind, MAX_NAMED_HOSTS)}`);
  if (!hasUpdatedReadyPod(await api.get({ kind: 'DaemonSet', namespace, name: INSTALLER_NAME })))
    throw waiting(`no host runs with the new settings yet: ${SEE_INSTALLERS}`);
}

/** Helm 3 allows a DaemonSet one unready pod, so on a single node it would miss that lbd refuses the settings of the drop-in. */
function hasUpdatedReadyPod(daemonSet: RawRecord | undefined): boolean {
  const status = recordOf(daemonSet?.['status']);
  const count = (field: string) => Number(status[field] ?? 0);
  const outdated = count('currentNumberScheduled') - count('updatedNumberScheduled');
  const isObserved = status['observedGeneration'] === recordOf(daemonSet?.['metadata'])['generation'];
  return isObserved && count('numberReady') > outdated;
}

function waiting(reason: string): LbdError {
  return new LbdError('installer.unhealthy', reason);
}
