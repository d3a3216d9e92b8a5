/** `lbctl import --helm-values` with the real Helm and the real kube-apiserver. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { parseConfig } from '../../src/config/parse.ts';
import { startRealApiServer } from '../support/apiserver/real.ts';
import {
  at,
  environmentOf,
  find,
  HOME,
  NO_HELM,
  outputOf,
  render,
  runIsolated,
  sharedTextOf,
} from '../support/helm.ts';
import { INSTALLED, missingPrograms } from '../support/kubernetes-programs.ts';
import { importFile, lbctlImport } from '../unit/cli/import/support/command.ts';
import {
  INSTALLATIONS,
  METALLB_OBJECTS,
  node,
  object,
  service,
  speaker,
} from '../unit/cli/import/support/objects.ts';

function configOf(toml: string): unknown {
  const parsed = parseConfig(toml.replaceAll(/^"?password_file"? = .*$/gm, ''), 'f', { hostName: 'host' });
  assert.ok(parsed.ok, toml);
  return parsed.value.config;
}

for (const [project, objects] of Object.entries(INSTALLATIONS)) {
  test(`the chart turns the values from ${project} into the same configuration as the TOML`, {
    skip: NO_HELM,
  }, async (t) => {
    const rendered = await render((await importFile(t, objects, project, '--helm-values')).stdout);
    assert.deepEqual(
      configOf(sharedTextOf(rendered)),
      configOf((await importFile(t, objects, project)).stdout),
    );
    const hostConfig = JSON.parse(environmentOf(find(rendered, 'DaemonSet'))['LBD_HOST_CONFIG'] ?? '');
    assert.deepEqual(hostConfig.kubernetes.compat, [project]);
  });
}

/** The last version is stored. The others need a webhook whose Service does not exist, as with a controller that is scaled to 0. */
function definitionOf(kind: string): object {
  const plural = `${kind.toLowerCase()}s`;
  const names = kind === 'BGPPeer' ? ['v1beta1', 'v1beta2'] : ['v1beta1'];
  const schema = {
    openAPIV3Schema: {
      type: 'object',
      properties: { spec: { type: 'object', 'x-kubernetes-preserve-unknown-fields': true } },
    },
  };
  const webhook = {
    conversionReviewVersions: ['v1'],
    clientConfig: { service: { namespace: 'edge', name: 'absent' } },
  };
  const spec = {
    group: 'metallb.io',
    scope: 'Namespaced',
    names: { kind, plural },
    versions: names.map((name) => ({ name, served: true, storage: name === names.at(-1), schema })),
    conversion: { strategy: 'Webhook', webhook },
  };
  return object('apiextensions.k8s.io/v1', 'CustomResourceDefinition', `${plural}.metallb.io`, { spec });
}

test('lbctl import reads a real API server while the conversion webhook is down', {
  skip: NO_HELM || missingPrograms('etcd', 'kube-apiserver'),
}, async (t) => {
  const server = await startRealApiServer();
  t.after(() => server.close());
  const KUBECONFIG = join(HOME, 'kubeconfig');
  writeFileSync(KUBECONFIG, server.kubeconfigFor('admin'), { mode: 0o600 });
  const kubectl = async (args: string, items: readonly object[] = []) =>
    outputOf(
      await runIsolated(
        [join(INSTALLED, 'kubectl'), ...args.split(' ')],
        JSON.stringify({ apiVersion: 'v1', kind: 'List', items }),
      ),
    );
  const kinds = new Set(METALLB_OBJECTS.map(({ kind }) => kind));
  await kubectl('create --validate=false -f -', [
    object('v1', 'Namespace', 'edge'),
    ...[...kinds].map(definitionOf),
  ]);
  await kubectl('wait --for=condition=Established crd --all --timeout=5m');
  const nodeSelectorTerms = [{ matchExpressions: [{ key: 'edge', operator: 'Exists' }] }];
  const affinity = {
    nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms } },
  };
  await kubectl('create --validate=false -f -', [
    ...METALLB_OBJECTS,
    speaker(
      { args: ['--ignore-exclude-lb'], ports: [{ containerPort: 7_472 }] },
      { nodeSelector: { on: 'yes' }, affinity },
    ),
    node('node1', '10.0.0.11', { taints: [{ key: 'gpu', effect: 'NoSchedule' }] }),
    service('api', undefined),
  ]);
  await kubectl(
    'patch service api --subresource=status -p {"status":{"loadBalancer":{"ingress":[{"ip":"192.0.2.1"}]}}}',
  );

  const { stdout, stderr } = await lbctlImport(['metallb', '--helm-values'], { KUBECONFIG });

  assert.match(stderr, /default\/api: 192\.0\.2\.1 of pool "routed" will probably be routed$/m);
  const listen = /listen: "(.*)"/.exec(stderr)?.[1];
  const rendered = await render(stdout, [
    '--set',
    `prometheus.podMonitor.enabled=true,config.metrics.listen=${listen}`,
  ]);
  assert.match(JSON.stringify(find(rendered, 'PodMonitor')), /:7475"/);
  const pod = at(find(rendered, 'DaemonSet'), 'spec.template.spec');
  assert.deepEqual([at(pod, 'nodeSelector'), at(pod, 'tolerations')], [{ on: 'yes' }, undefined]);
  assert.match(JSON.stringify(at(pod, 'affinity')), /"edge"/);
  const role = rendered.find(({ kind, metadata }) => kind === 'Role' && metadata.namespace === 'edge');
  assert.deepEqual(at(role, 'rules.0.resourceNames'), ['tor']);

  await server.createUser('guest', { rules: [] });
  writeFileSync(KUBECONFIG, server.kubeconfigFor('guest'));
  const refused = await lbctlImport(['metallb'], { KUBECONFIG });
  assert.deepEqual([refused.code, refused.stdout], [1, '']);
  assert.match(refused.stderr, /403 .*grant verb list/);
});
