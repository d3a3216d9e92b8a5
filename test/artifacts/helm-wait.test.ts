/** `helm --wait` against the real API server and controllers. The test does the part of kubelet, and publishes the hosts' status. */

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { requireApplied } from '../../src/cli/installer/config-check.ts';
import type { PodApi } from '../../src/cli/installer/pod-api.ts';
import { revisionOf } from '../../src/config/io/load.ts';
import type { ClusterState } from '../../src/daemon/status/cluster/types.ts';
import { LbdError } from '../../src/lib/errors.ts';
import { startRealApiServer } from '../support/apiserver/real.ts';
import {
  CHART,
  HOME,
  helm,
  kubectl,
  NO_HELM,
  ONE_POOL,
  outputOf,
  type Rendered,
  render,
  sharedTextOf,
} from '../support/helm.ts';
import { kubernetesProgram, missingPrograms } from '../support/kubernetes-programs.ts';
import { EMPTY_STATE, statusConfigMap } from '../support/published-status.ts';
import { sleep } from '../support/wait.ts';

const NAMESPACE = 'kube-system';
const RELEASE = ['lbd', CHART, '-n', NAMESPACE];
const GOOD = { config: ONE_POOL };
const BAD = { config: { pool: ['a', 'b'].map((name) => ({ name, addresses: ['fd00::100-fd00::120'] })) } };
/** For longer than the DaemonSet's `minReadySeconds`. */
const READY = JSON.stringify({
  status: {
    phase: 'Running',
    conditions: [{ type: 'Ready', status: 'True', lastTransitionTime: '2020-01-01T00:00:00Z' }],
  },
});
const NODE = {
  apiVersion: 'v1',
  kind: 'Node',
  metadata: { name: 'a', labels: { 'kubernetes.io/os': 'linux', 'kubernetes.io/arch': 'amd64' } },
};

/** Reads with the permissions of the check's pod. */
const podApi: Pick<PodApi, 'get'> = {
  async get({ kind, namespace, name }) {
    const account = `system:serviceaccount:${NAMESPACE}:lbd-config-check`;
    const json = await kubectl(
      `--as ${account} -n ${namespace} get ${kind} ${name} --ignore-not-found -o json`,
    );
    return json === '' ? undefined : JSON.parse(json);
  },
};

/** Publishes that the host runs with `GOOD`, and has refused `BAD`. */
async function publishStatus(): Promise<void> {
  const revision = async (values: object) => revisionOf({ text: sharedTextOf(await render(values)) });
  const state: ClusterState = {
    ...EMPTY_STATE,
    hosts: [
      { name: 'a', state: 'alive', health: 'ok', problems: [], configMapRevision: await revision(GOOD) },
    ],
    rejectedConfigs: [
      { hosts: ['a'], source: 'config-map', configMapRevision: await revision(BAD), errors: ['overlap'] },
    ],
  };
  await kubectl('apply -f -', JSON.stringify(statusConfigMap(state)));
}

/** Runs Helm, and meanwhile makes the installer's pod ready, and the check's pods if the check passes. */
async function withKubelet(args: readonly string[], values: object) {
  await publishStatus();
  const outcome = helm(args, values);
  while ((await Promise.race([outcome, sleep(500)])) === undefined) {
    const pods: readonly Rendered[] = JSON.parse(await kubectl(`-n ${NAMESPACE} get pods -o json`)).items;
    for (const { name } of pods.map(({ metadata }) => metadata)) {
      try {
        if (name.startsWith('lbd-config-check')) await requireApplied(podApi, NAMESPACE, Date.now());
      } catch (error) {
        if (!(error instanceof LbdError)) throw error;
        continue;
      }
      // The Deployment may have deleted the pod meanwhile.
      await kubectl(`-n ${NAMESPACE} patch pod ${name} --subresource=status -p ${READY}`).catch(
        (error: Error) => assert.match(error.message, /NotFound/),
      );
    }
  }
  return outcome;
}

test('with --wait, Helm fails for a configuration that lbd refuses, and succeeds for a corrected one', {
  skip: NO_HELM || missingPrograms('kube-apiserver', 'kube-controller-manager', 'etcd'),
}, async (t) => {
  const server = await startRealApiServer();
  t.after(() => server.close());
  const kubeconfig = join(HOME, 'kubeconfig');
  writeFileSync(kubeconfig, server.kubeconfigFor('admin'), { mode: 0o600 });
  const controllers = spawn(
    kubernetesProgram('kube-controller-manager'),
    [
      `--kubeconfig=${kubeconfig}`,
      '--controllers=daemonset,deployment,replicaset',
      '--leader-elect=false',
      '--secure-port=0',
    ],
    { stdio: 'ignore' },
  );
  t.after(() => controllers.kill());
  await kubectl('create -f -', JSON.stringify(NODE));

  outputOf(await helm(['install', ...RELEASE], BAD));
  outputOf(await withKubelet(['upgrade', ...RELEASE, '--wait', '--timeout=2m'], GOOD));
  const refused = await withKubelet(['upgrade', ...RELEASE, '--wait', '--timeout=20s'], BAD);
  assert.equal(refused.ok, false);
  assert.match(refused.stderr, /lbd-config-check|deadline exceeded/);
  await assert.rejects(
    requireApplied(podApi, NAMESPACE, Date.now()),
    /refuses the configuration on a: overlap/,
  );
  outputOf(await withKubelet(['upgrade', ...RELEASE, '--wait', '--timeout=2m'], GOOD));
});
