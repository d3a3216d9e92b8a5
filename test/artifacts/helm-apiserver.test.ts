/** The chart against the real kube-apiserver. No controller runs, so no pod does: test/cluster has that. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { GENERATED_SECRET } from '../../src/cli/installer/permissions.ts';
import { startRealApiServer } from '../support/apiserver/real.ts';
import {
  at,
  CHART,
  find,
  HOME,
  helm,
  kubectl,
  NO_HELM,
  ONE_POOL,
  outputOf,
  type Rendered,
  render,
  template,
} from '../support/helm.ts';
import { missingPrograms } from '../support/kubernetes-programs.ts';
import { waitFor } from '../support/wait.ts';

const KINDS =
  'daemonsets,deployments,jobs,configmaps,secrets,serviceaccounts,roles,rolebindings,clusterroles,clusterrolebindings';
const OWN = [
  'ClusterRole',
  'ClusterRoleBinding',
  'ConfigMap',
  'Role',
  'RoleBinding',
  'Secret',
  'ServiceAccount',
].map((kind) => `${kind}/${kind === 'Secret' ? GENERATED_SECRET : 'lbd'}`);
const SMALLEST = { config: ONE_POOL };
const CHANGED = {
  config: { ...ONE_POOL, bgp: { asn: 4_200_000_000 } },
  image: { repository: 'registry.example:5000/lbd', tag: '2' },
  imagePullSecrets: [{ name: 'registry' }],
  nodeSelector: { 'example.com/edge': 'true' },
  tolerations: [{ key: 'edge', operator: 'Exists', effect: 'NoExecute' }],
  resources: { limits: { cpu: 1, memory: '1Gi' } },
  maxUnavailable: '50%',
  apiServer: 'https://[2001:db8::1]:6443',
  existingSecret: 'keys',
};

async function startCluster(t: TestContext): Promise<void> {
  const server = await startRealApiServer();
  t.after(() => server.close());
  writeFileSync(join(HOME, 'kubeconfig'), server.kubeconfigFor('admin'), { mode: 0o600 });
}

async function liveObjects(): Promise<readonly Rendered[]> {
  return JSON.parse(
    await kubectl(`get ${KINDS} -A -l app.kubernetes.io/name=lbd -o json --show-managed-fields`),
  ).items;
}

function namesOf(objects: readonly Rendered[]): readonly string[] {
  return objects.map(({ kind, metadata }) => `${kind}/${metadata.name}`).sort();
}

/** Does the Job controller's part. */
async function completeJob({ metadata }: Rendered): Promise<void> {
  const now = new Date().toISOString();
  const conditions = ['SuccessCriteriaMet', 'Complete'].map((type) => ({ type, status: 'True' }));
  const status = { startTime: now, completionTime: now, succeeded: 1, conditions };
  await kubectl(
    `-n ${metadata.namespace} patch job ${metadata.name} --subresource=status --type=merge -p ${JSON.stringify({ status })}`,
  );
}

describe('the chart on kube-apiserver', {
  skip: NO_HELM || missingPrograms('kube-apiserver', 'etcd'),
}, () => {
  test("Helm installs, upgrades, rolls back and uninstalls, and keeps lbd's own objects", async (t) => {
    await startCluster(t);
    const release = ['lbd', '-n', 'balancer'];
    const installed = await helm(['install', ...release, CHART, '--create-namespace'], SMALLEST);
    assert.match(outputOf(installed), /kubectl -n balancer rollout status daemonset\/lbd-installer/);
    assert.equal(installed.stderr, '');
    const first = at(find(await liveObjects(), 'DaemonSet'), 'spec');
    outputOf(await helm(['upgrade', ...release, CHART], CHANGED));
    assert.notDeepEqual(at(find(await liveObjects(), 'DaemonSet'), 'spec'), first);
    outputOf(await helm(['rollback', ...release]));
    assert.deepEqual(at(find(await liveObjects(), 'DaemonSet'), 'spec'), first);

    outputOf(await helm(['uninstall', ...release, '--no-hooks']));
    assert.deepEqual(namesOf(await liveObjects()), OWN);
    outputOf(await helm(['install', ...release, CHART], SMALLEST));

    const uninstalled = helm(['uninstall', ...release, '--timeout', '2m']);
    const job = await waitFor(async () => (await liveObjects()).find(({ kind }) => kind === 'Job'), {
      describe: 'the hook',
    });
    // What the Job needs, and the two things that it tests before it acts.
    const during = namesOf(await liveObjects());
    for (const name of [
      'DaemonSet/lbd-installer',
      'RoleBinding/lbd-installer',
      'ClusterRoleBinding/lbd-uninstall',
    ])
      assert.ok(during.includes(name), name);
    assert.ok(!during.includes('ConfigMap/lbd-uninstall-guard'));
    assert.equal(at(job, 'metadata.managedFields.0.manager'), 'helm');
    await completeJob(job);
    outputOf(await uninstalled);
    assert.deepEqual(namesOf(await liveObjects()), OWN);
  });

  test("kubectl applies all rendered objects, also after a change, and the explicit uninstall's objects cover them", async (t) => {
    await startCluster(t);
    const apply = async (values: object) =>
      kubectl(
        'apply --validate=strict --warnings-as-errors -f -',
        outputOf(await template(values, ['--kube-version', '1.34.0'])),
      );
    await apply(SMALLEST);
    assert.ok(namesOf(await liveObjects()).includes('ConfigMap/lbd-uninstall-guard'));
    await apply(CHANGED);
    await kubectl('-n kube-system delete job -l app.kubernetes.io/name=lbd');
    await apply({ ...CHANGED, uninstall: true });
    await kubectl('delete -f -', outputOf(await template({ ...CHANGED, uninstall: true })));
    assert.deepEqual(namesOf(await liveObjects()), OWN);
  });

  test('the generated key survives upgrades, a rollback, a reinstall, and both ways to apply manifests', async (t) => {
    await startCluster(t);
    const release = ['lbd', '-n', 'kube-system'];
    const data = JSON.stringify({ 'gossip.keys': 'a2V5' });
    outputOf(await helm(['install', ...release, CHART], SMALLEST));
    await kubectl(`-n kube-system patch secret ${GENERATED_SECRET} --field-manager=lbd -p {"data":${data}}`);
    outputOf(await helm(['upgrade', ...release, CHART], { ...CHANGED, existingSecret: '' }));
    outputOf(await helm(['rollback', ...release]));
    outputOf(await helm(['uninstall', ...release, '--no-hooks']));
    outputOf(await helm(['install', ...release, CHART], SMALLEST));
    const manifests = outputOf(await template(SMALLEST, ['--no-hooks']));
    await kubectl('apply -f -', manifests);
    await kubectl('apply --server-side --force-conflicts --field-manager=gitops -f -', manifests);
    assert.equal(JSON.stringify(at(find(await liveObjects(), 'Secret'), 'data')), data);
  });

  test("after admission, the Job's pod does not tolerate an unreachable node", async (t) => {
    await startCluster(t);
    const spec = at(find(await render(SMALLEST), 'Job'), 'spec.template.spec');
    const pod = JSON.stringify({ apiVersion: 'v1', kind: 'Pod', metadata: { name: 'uninstall' }, spec });
    const admitted = JSON.parse(await kubectl('-n kube-system create --dry-run=server -o json -f -', pod));
    const tolerations = at(admitted, 'spec.tolerations') as readonly Record<string, string>[];
    const tolerates = (taint: string) =>
      tolerations.some(
        ({ key = taint, effect = 'NoExecute', value }) =>
          key === taint && effect === 'NoExecute' && value === undefined,
      );
    assert.equal(tolerates('node.kubernetes.io/unreachable'), false);
    // A node without a CNI is not ready.
    assert.equal(tolerates('node.kubernetes.io/not-ready'), true);
  });
});
