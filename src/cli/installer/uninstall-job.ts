/** Implements `lbd installer uninstall`, the chart's Job: has the DaemonSet clean the hosts, and then cleans the cluster (ADR 24). */

import { setTimeout as sleep } from 'node:timers/promises';
import { JSON_ENTRY } from '../../daemon/status/cluster/types.ts';
import type { ObjectName } from '../../kube/io/created-objects.ts';
import { STATUS_CONFIG_MAP } from '../../kube/permissions.ts';
import { fullListOf, recordOf } from '../../kube/raw.ts';
import { objectText } from '../../kube/resource-paths.ts';
import { LbdError } from '../../lib/errors.ts';
import type { CliIo } from '../cli-io.ts';
import { uninstall } from '../commands/uninstall.ts';
import { printable } from '../render/text.ts';
import { givenServer } from './api-server.ts';
import { KEY_SECRET } from './gossip-key.ts';
import { mayBeInstalled, type NodeRecord, type NodeRecords, RECORDS, readRecords } from './node-records.ts';
import { GUARD_CONFIG_MAP, INSTALLER_NAME, LBD_NAMESPACE } from './permissions.ts';
import { inClusterServer, POD_KUBECONFIG, type PodApi, withPodApi } from './pod-api.ts';
import { requiredSetting } from './settings.ts';

/** The wait for the hosts leaves time for the rest within Helm's default timeout of five minutes. */
const HOST_POLLING = { timeoutMs: 150_000, everyMs: 1_000 };
const CONFIG_MAP: ObjectName = { kind: 'ConfigMap', namespace: LBD_NAMESPACE, name: 'lbd' };
const STATUS: ObjectName = { kind: 'ConfigMap', namespace: LBD_NAMESPACE, name: STATUS_CONFIG_MAP };

export type UninstallJob = {
  readonly api: PodApi;
  readonly namespace: string;
  /** The Job's name, if it is a Helm hook. Undefined if the user asked for the uninstall with a value. */
  readonly hookName: string | undefined;
  /** Runs `lbctl uninstall`. */
  readonly cleanCluster: () => Promise<void>;
  readonly print: (text: string) => void;
};

export function runUninstallJob(io: CliIo): Promise<void> {
  const { LBD_API_SERVER: given, JOB_NAME: hookName } = io.env;
  const server = inClusterServer(io.env);
  const options = { adminKubeconfig: POD_KUBECONFIG, keepVips: false, dryRun: false };
  return withPodApi(given ? givenServer(given, server) : server, (api) =>
    uninstallRelease({
      api,
      namespace: requiredSetting(io.env, 'POD_NAMESPACE'),
      hookName,
      cleanCluster: () => uninstall(options, io),
      print: (text) => io.out(`${printable(text)}\n`),
    }),
  );
}

/** Throws if a host could not be cleaned. Running it again finishes the job. */
export async function uninstallRelease(job: UninstallJob, polling = HOST_POLLING): Promise<void> {
  const { api, print } = job;
  const refusal = await whyNotHelm(job);
  if (refusal !== undefined)
    return print(
      `nothing was changed: ${refusal}. To uninstall without Helm, set the value uninstall to true`,
    );
  const members = await publishedHosts(api);
  const records = await cleanHosts(job, polling);
  // A host that the installer refused gives no answer while it is off.
  const remaining = new Set([
    ...members.filter((node) => (records.get(node)?.state ?? 'refused') === 'refused'),
    ...records.entries().flatMap(([node, { state }]) => (state === 'kept' ? [node] : [])),
  ]);
  const cause =
    remaining.size > 0 ? `lbd remains on ${[...remaining].join(', ')}` : await tryCleanCluster(job);
  // The records go last, because a second run needs them.
  for (const object of cause === undefined ? [CONFIG_MAP, KEY_SECRET, RECORDS] : [RECORDS])
    await api.delete(object);
  print(
    cause === undefined
      ? 'removed lbd\'s ConfigMaps and generated key; the objects that Helm lists as "kept" are gone, too'
      : `kept lbd's ServiceAccount, roles, ConfigMap and gossip key, because ${cause}. When no host needs them, run "lbctl uninstall"`,
  );
}

/** `helm template` renders hooks like other objects, so this Job also runs when a user applies its output. */
async function whyNotHelm({ api, namespace, hookName }: UninstallJob): Promise<string | undefined> {
  if (hookName === undefined) return undefined;
  const job = await api.get({ kind: 'Job', namespace, name: hookName });
  const writers = fullListOf(recordOf(job?.['metadata'])['managedFields']).map(recordOf);
  if (!writers.some(({ manager }) => /helm/i.test(String(manager)))) return 'Helm did not create this Job';
  const guard: ObjectName = { kind: 'ConfigMap', namespace, name: GUARD_CONFIG_MAP };
  if ((await api.get(guard)) === undefined) return undefined;
  return `${objectText('ConfigMap', guard)} exists, so the chart's hooks were applied as ordinary objects`;
}

/** Returns the Nodes of the gossip members in the status ConfigMap that have not left. A host that is off still needs lbd's objects. */
async function publishedHosts(api: PodApi): Promise<readonly string[]> {
  const text = recordOf((await api.get(STATUS))?.['data'])[JSON_ENTRY];
  let hosts: readonly unknown[];
  try {
    hosts = fullListOf(recordOf(JSON.parse(String(text)))['hosts']);
  } catch {
    return [];
  }
  // An entry without a version is only a Node that may run lbd.
  return hosts
    .map(recordOf)
    .flatMap(({ name, node, state, version }) =>
      state === 'left' || version === undefined ? [] : String(node ?? name),
    );
}

/** Has the installer pods remove lbd, and returns their final records. Throws if lbd may be left on a Node. */
async function cleanHosts(job: UninstallJob, polling: typeof HOST_POLLING): Promise<NodeRecords> {
  const { api, namespace, print } = job;
  const daemonSet: ObjectName = { kind: 'DaemonSet', namespace, name: INSTALLER_NAME };
  const end = performance.now() + polling.timeoutMs;
  const seen = new Set<string>();
  const nodes: string[] = [];
  let records: NodeRecords;
  let hasPods: boolean | undefined;
  for (;;) {
    records = await readRecords(api);
    // An installer that was starting may add its node later.
    const added = [...records].filter(([name]) => !seen.has(name));
    for (const [name, record] of added) {
      seen.add(name);
      if ((await api.get({ kind: 'Node', name })) !== undefined) nodes.push(name);
      else if (mayBeInstalled(record)) print(`${name}: not cleaned, because its Node was deleted`);
    }
    const isDone = nodes.every((node) => isFinal(records.get(node)));
    if (hasPods === undefined || added.length > 0) hasPods = await api.patch(daemonSet, removalPatch(nodes));
    else if (isDone || !hasPods || performance.now() > end) break;
    await sleep(polling.everyMs);
  }
  const silence = hasPods
    ? 'its installer pod did not answer'
    : `${objectText('DaemonSet', daemonSet)} is gone`;
  const unclean: string[] = [];
  for (const [node, record] of records.entries().filter(([name]) => nodes.includes(name))) {
    const { state, reason } = record;
    if (mayBeInstalled(record)) {
      unclean.push(node);
      print(`${node}: not cleaned: ${state === 'failed' ? reason : silence}`);
    } else print(`${node}: ${state}${reason === undefined ? '' : `: ${reason}`}`);
  }
  if (unclean.length === 0) return records;
  throw new LbdError(
    'installer.unclean',
    `lbd may still be on ${unclean.join(', ')}, so its objects stay in the cluster. ` +
      'Uninstall again when these nodes work, or after deleting their Nodes',
  );
}

function isFinal(record: NodeRecord | undefined): boolean {
  return record === undefined || record.state === 'removed' || record.state === 'kept';
}

/** Replaces all installer pods at once, on exactly these nodes, even if the chart's values no longer select them. */
function removalPatch(nodes: readonly string[]) {
  const terms = nodes.map((node) => ({
    matchFields: [{ key: 'metadata.name', operator: 'In', values: [node] }],
  }));
  // The list must not be empty. An empty term selects no node.
  const nodeSelectorTerms = terms.length > 0 ? terms : [{}];
  const nodeAffinity = { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms } };
  const spec = {
    containers: [{ name: 'installer', args: ['installer', 'remove'] }],
    nodeSelector: null,
    affinity: { nodeAffinity, podAffinity: null, podAntiAffinity: null },
    tolerations: [{ operator: 'Exists' }],
  };
  return { spec: { updateStrategy: { rollingUpdate: { maxUnavailable: '100%' } }, template: { spec } } };
}

/** Returns why `lbctl uninstall` refused, if it did. */
async function tryCleanCluster({ cleanCluster }: UninstallJob): Promise<string | undefined> {
  try {
    await cleanCluster();
    return undefined;
  } catch (error) {
    const holder = error instanceof LbdError ? error.fields['holder'] : undefined;
    if (holder === undefined) throw error;
    return `lbd still runs on ${holder}`;
  }
}
