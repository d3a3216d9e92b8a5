/**
 * Implements `lbd installer install` and `lbd installer remove`, the commands of the chart's DaemonSet (ADR 24). Each retries until it has
 * succeeded, and then only waits. The pod can be deleted at any point: a new one changes nothing on a host that is up to date.
 */

import { existsSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { DEFAULT_KEY_FILE, DEFAULT_KUBECONFIG } from '../../config/defaults.ts';
import type { StatusDocument } from '../../daemon/types.ts';
import { readRenewedToken } from '../../kube/io/credentials/token-renewal.ts';
import { fetchLease } from '../../kube/io/fetch-lease.ts';
import { provision } from '../../kube/io/provision.ts';
import { DEFAULT_ACCESS } from '../../kube/permissions.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { decodeText } from '../../lib/text/decode-text.ts';
import type { CliIo } from '../cli-io.ts';
import { asStatusDocument, fetchConfig, fetchReadiness, fetchStatus } from '../control-client.ts';
import { directServer, endpointServer, serverIn } from './api-server.ts';
import { keepBaseline } from './baseline-file.ts';
import { chooseKeys, installedRecord } from './gossip-key.ts';
import { type HostOutcome, removalRecord } from './host-outcome.ts';
import { hasRelease, isHostChanged, runOnHost, STATE_DIRECTORY } from './host-script.ts';
import { type NodeRecord, updateRecord, writeRecord } from './node-records.ts';
import { LBD_NAMESPACE } from './permissions.ts';
import { inClusterServer, POD_KUBECONFIG, type PodApi, withPodApi } from './pod-api.ts';
import { beginPod, finishPod, HOST_ROOT, HOST_SOCKET } from './pod-state.ts';
import { printLines, retry } from './retry.ts';
import { type Baseline, baselineOf, rolloutBlockers } from './rollout-gate.ts';
import { fetchSecretCopies, hasNewPassword, hasOutdatedCopy, unprovenPasswords } from './secret-copies.ts';
import { explainNoResponse } from './service-failure.ts';
import { dropInText, existingSecretOf, requiredSetting } from './settings.ts';

const TOKEN_LIFETIME_MS = 720 * 3_600_000;
const MAX_RETRY_MS = 60_000;
const MAX_HEALTH_RETRY_MS = 5_000;
const BASELINE_FILE = join(STATE_DIRECTORY, 'baseline.json');

export async function installOnNode(io: CliIo): Promise<void> {
  const node = begin(io);
  await installUntilHealthy(node, io);
  // lbd may have accepted the ConfigMap only while this pod was waiting, after a correction that replaced no pod.
  if (await needsRestart()) await installUntilHealthy(node, io);
  rmSync(BASELINE_FILE, { force: true });
  finishPod('installed', 'lbd runs on this host', io);
}

export async function removeFromNode(io: CliIo): Promise<void> {
  const node = begin(io);
  const report = async (record: NodeRecord) =>
    withPodApi(await chooseServer(io), (api) => updateRecord(api, node, record));
  const record = await retry(io, MAX_RETRY_MS, () =>
    remove(io).catch(async (error: unknown) => {
      await report({ state: 'failed', reason: errorText(error) });
      throw error;
    }),
  );
  await retry(io, MAX_RETRY_MS, () => report(record));
  finishPod('removed', 'the installer has nothing left on this host', io);
}

/** Returns the name of the Node. */
function begin({ env }: CliIo): string {
  const node = requiredSetting(env, 'NODE_NAME');
  beginPod('the installer is at work');
  return node;
}

async function chooseServer({ env }: CliIo): Promise<string> {
  const server = directServer(env, HOST_ROOT);
  if (server !== undefined) return server;
  const slice = await withPodApi(inClusterServer(env), (api) =>
    api.get({ kind: 'EndpointSlice', namespace: 'default', name: 'kubernetes' }),
  );
  return endpointServer(slice, serverIn(HOST_ROOT, [DEFAULT_KUBECONFIG]));
}

/** Starts again if a Secret changes while the host is unhealthy, because the operator has probably corrected a password. */
async function installUntilHealthy(node: string, io: CliIo): Promise<void> {
  const { server, baseline } = await retry(io, MAX_RETRY_MS, async () => {
    const server = await chooseServer(io);
    return { server, baseline: await withPodApi(server, (api) => install(api, node, server, io)) };
  });
  await retry(io, MAX_HEALTH_RETRY_MS, () =>
    requireHealth(baseline).catch(async (error: unknown) => {
      const isOutdated = await withPodApi(server, (api) => hasOutdatedCopy(api, io.env, HOST_ROOT)).catch(
        () => false,
      );
      if (!isOutdated) throw error;
      await installUntilHealthy(node, io);
    }),
  );
}

/** Brings the host up to date. Returns what worked there before. */
async function install(api: PodApi, node: string, server: string, io: CliIo): Promise<Baseline> {
  const check = await runOnHost({ args: ['check'] });
  if (!isHostChanged()) {
    const isRefused = check.kind !== 'done';
    await writeRecord(
      api,
      node,
      isRefused ? { state: 'refused', reason: check.output } : { state: 'pending' },
    );
  }
  requireDone(check);
  const dropIn = dropInText(io.env);
  const status = await hostStatus().catch(() => undefined);
  const baseline = await keepBaseline(BASELINE_FILE, baselineOf(status));
  const keyFile = join(HOST_ROOT, DEFAULT_KEY_FILE);
  const hostKeys = existsSync(keyFile) ? decodeText(readFileSync(keyFile)) : undefined;
  const existingSecret = existingSecretOf(io.env);
  const keys = await chooseKeys(api, { node, existingSecret, hostKeys, hasPeers: baseline.hasPeers });
  const secretCopies = await fetchSecretCopies(api, io.env);
  const kubeconfig = (await hasWorkingKubeconfig(server)) ? undefined : await newKubeconfig();
  await writeRecord(api, node, installedRecord(hostKeys ?? keys));
  const workarounds = io.env['LBD_OMIT_WORKAROUNDS'] === 'true' ? undefined : '';
  const outcome = await runOnHost({
    args: ['install', ...((await needsRestart()) ? ['--restart'] : [])],
    release: hasRelease() ? undefined : '.',
    files: { '00-installer.toml': dropIn, 'gossip.keys': keys, kubeconfig, workarounds, ...secretCopies },
  });
  requireDone(outcome);
  printLines(outcome.output, io);
  if (hostKeys !== undefined && hostKeys !== keys) await writeRecord(api, node, installedRecord(keys));
  return baseline;
}

/** Whether the ConfigMap has changed a table that lbd reads only at startup. */
async function needsRestart(): Promise<boolean> {
  const running = await fetchConfig(HOST_SOCKET).catch(() => undefined);
  return running !== undefined && running.waiting.length > 0;
}

function requireDone({ kind, output }: HostOutcome): void {
  if (kind === 'done') return;
  const remedy = "exclude this node with the chart's value nodeSelector or affinity";
  throw new LbdError('installer.refused', `${output}, so the installer changes nothing: ${remedy}`);
}

async function hasWorkingKubeconfig(server: string): Promise<boolean> {
  if (serverIn(HOST_ROOT, [DEFAULT_KUBECONFIG]) !== server) return false;
  const renewedToken = readRenewedToken(join(HOST_ROOT, 'var/lib/lbd'));
  const access = { path: join(HOST_ROOT, DEFAULT_KUBECONFIG), context: undefined, renewedToken };
  return (await fetchLease(access, LBD_NAMESPACE)).ok;
}

/** Requests a token for lbd's ServiceAccount that is bound to no pod. The chart has created the account and its roles. */
async function newKubeconfig(): Promise<string> {
  const source = { adminKubeconfig: POD_KUBECONFIG, adminContext: undefined };
  const target = { server: undefined, caFile: undefined, access: DEFAULT_ACCESS };
  const options = { ...source, ...target, lifetimeMs: TOKEN_LIFETIME_MS, onApplied: () => {} };
  return (await provision(options, [])).kubeconfig;
}

async function hostStatus(): Promise<StatusDocument> {
  return asStatusDocument(await fetchStatus(HOST_SOCKET));
}

async function requireHealth(baseline: Baseline): Promise<void> {
  const { reasons } = await fetchReadiness(HOST_SOCKET).catch(explainNoResponse);
  const status = await hostStatus().catch(explainNoResponse);
  const unproven = hasNewPassword(HOST_ROOT) ? unprovenPasswords(status, await fetchConfig(HOST_SOCKET)) : [];
  const blockers = [...reasons, ...rolloutBlockers(status, baseline), ...unproven];
  if (blockers.length > 0) throw new LbdError('installer.unhealthy', `not healthy: ${blockers.join('; ')}`);
}

async function remove(io: CliIo): Promise<NodeRecord> {
  const outcome = await runOnHost({ args: ['remove'], release: 'install.sh' });
  if (outcome.kind === 'no-systemd' && isHostChanged()) throw new LbdError('installer.host', outcome.output);
  printLines(outcome.output, io);
  return removalRecord(outcome);
}
