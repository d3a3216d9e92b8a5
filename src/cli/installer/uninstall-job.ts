/** Implements `lbd installer uninstall`, the chart's Job: has the DaemonSet clean the hosts, and then cleans the cluster (ADR 24). */

import { setTimeout as sleep } from 'node:timers/promises';
import { JSON_ENTRY } from '../../daemon/status/cluster/types.ts';
import { fullListOf, recordOf } from '../../kube/raw.ts';
import { LbdError } from '../../lib/errors.ts';
import type { CliIo } from '../cli-io.ts';
import { uninstall } from '../commands/uninstall.ts';
import { printable } from '../render/text.ts';
import { clusterServer } from './api-server.ts';
import { GENERATED, type KeySources } from './gossip-key.ts';
import { mayBeInstalled, type NodeRecord, type NodeRecords, RECORDS, readRecords } from './node-records.ts';
import { findOwnRelease, type JobIdentity, type OwnRelease } from './own-release.ts';
import { CONFIG_MAP, STATUS } from './permissions.ts';
import { POD_KUBECONFIG, type PodApi, withPodApi } from './pod-api.ts';
import { existingSecretOf, requiredSetting } from './settings.ts';

/** The wait for the hosts leaves time for the rest within Helm's default timeout of five minutes. */
const HOST_POLLING = { timeoutMs: 150_000, everyMs: 1_000 };
const POLLS_PER_PROGRESS_LINE = 10;

export type UninstallJob = JobIdentity & {
  /** The user's Secret with the gossip key. It stays even if it has the name of a generated one. */
  readonly existingSecret: KeySources['existingSecret'];
  /** Runs `lbctl uninstall`. */
  readonly cleanCluster: (beforeRemoval: () => Promise<void>) => Promise<void>;
  readonly print: (text: string) => void;
};

export function runUninstallJob(io: CliIo): Promise<void> {
  const { JOB_NAME: hookName, LBD_CLEAR_VIPS: clearsVips } = io.env;
  const options = { adminKubeconfig: POD_KUBECONFIG, keepVips: clearsVips !== 'true', dryRun: false };
  return withPodApi(clusterServer(io.env), (api) =>
    uninstallRelease({
      api,
      namespace: requiredSetting(io.env, 'POD_NAMESPACE'),
      hookName,
      existingSecret: existingSecretOf(io.env),
      async cleanCluster(beforeRemoval) {
        await uninstall({ ...options, beforeRemoval }, io);
        if (options.keepVips)
          io.out('each Service keeps its VIP in its status, and gets it back when lbd is installed again\n');
      },
      print: (text) => io.out(`${printable(text)}\n`),
    }),
  );
}

/** Throws if a host could not be cleaned. Running it again finishes the job. */
export async function uninstallRelease(job: UninstallJob, polling = HOST_POLLING): Promise<void> {
  const { api, existingSecret, print } = job;
  const found = await findOwnRelease(job);
  if (!found.ok) return print(`nothing was changed: ${found.error}`);
  const release = found.value;
  const members = await publishedHosts(api);
  const { records, nodes } = await awaitHosts(job, release, polling);
  requireClean(job, records, nodes);
  // A host that the installer refused gives no answer while it is off.
  const remaining = new Set([
    ...members.filter((node) => (records.get(node)?.state ?? 'refused') === 'refused'),
    ...records.entries().flatMap(([node, { state }]) => (state === 'kept' ? [node] : [])),
  ]);
  const cause =
    remaining.size > 0 ? `lbd remains on ${[...remaining].join(', ')}` : await tryCleanCluster(job, release);
  const isUsersOwn =
    existingSecret?.namespace === GENERATED.namespace && existingSecret?.name === GENERATED.name;
  const secrets = isUsersOwn ? [] : [GENERATED];
  // The records go last, because a second run needs them.
  for (const object of cause === undefined ? [CONFIG_MAP, ...secrets, RECORDS] : [RECORDS]) {
    await release.confirm();
    await api.delete(object);
  }
  print(
    cause === undefined
      ? `removed lbd's ConfigMaps${existingSecret ? '' : ' and generated key'}; the objects that Helm lists as "kept" are gone, too`
      : `kept lbd's ServiceAccount, roles, ConfigMap and gossip key, because ${cause}. When no host needs them, run "lbctl uninstall"`,
  );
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

/** Has the installer pods remove lbd, and waits for them. Returns the last records, and the names among them that are Nodes. */
async function awaitHosts({ api, print }: UninstallJob, release: OwnRelease, polling: typeof HOST_POLLING) {
  const end = performance.now() + polling.timeoutMs;
  const seen = new Set<string>();
  const nodes: string[] = [];
  for (let polls = 0; ; polls++) {
    if (polls > 0) await release.confirm();
    const records = await readRecords(api);
    // An installer that was starting may add its node later.
    const added = [...records].filter(([name]) => !seen.has(name));
    for (const [name, record] of added) {
      seen.add(name);
      if ((await api.get({ kind: 'Node', name })) !== undefined) nodes.push(name);
      else if (mayBeInstalled(record)) print(`${name}: not cleaned, because its Node was deleted`);
    }
    const waiting = nodes.filter((node) => !isFinal(records.get(node)));
    const leftMs = end - performance.now();
    if (polls === 0 || added.length > 0) await release.patchDaemonSet(removalSpec(nodes));
    else if (waiting.length === 0 || leftMs < 0) return { records, nodes };
    if (polls % POLLS_PER_PROGRESS_LINE === 0 && waiting.length > 0)
      print(
        `waiting up to ${Math.ceil(leftMs / 1_000)} s for the installers to remove lbd from ${waiting.join(', ')}`,
      );
    await sleep(polling.everyMs);
  }
}

/** Prints the outcome for each Node. Throws if lbd may be left on one. */
function requireClean({ print }: UninstallJob, records: NodeRecords, nodes: readonly string[]): void {
  const unclean: string[] = [];
  for (const [node, record] of records.entries().filter(([name]) => nodes.includes(name))) {
    const { state, reason } = record;
    if (mayBeInstalled(record)) {
      unclean.push(node);
      print(`${node}: not cleaned: ${state === 'failed' ? reason : 'its installer pod did not answer'}`);
    } else print(`${node}: ${state}${reason === undefined ? '' : `: ${reason}`}`);
  }
  if (unclean.length === 0) return;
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
function removalSpec(nodes: readonly string[]) {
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
  return { updateStrategy: { rollingUpdate: { maxUnavailable: '100%' } }, template: { spec } };
}

/** Returns why `lbctl uninstall` refused, if it did. */
async function tryCleanCluster(
  { cleanCluster }: UninstallJob,
  release: OwnRelease,
): Promise<string | undefined> {
  try {
    await cleanCluster(release.confirm);
    return undefined;
  } catch (error) {
    const holder = error instanceof LbdError ? error.fields['holder'] : undefined;
    if (holder === undefined) throw error;
    return `lbd still runs on ${holder}`;
  }
}
