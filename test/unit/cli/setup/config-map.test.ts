import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { withAdminApi } from '../../../../src/cli/setup/access.ts';
import { type ConfigMapInputs, planConfigMap } from '../../../../src/cli/setup/config-map.ts';
import { readConfig } from '../../../../src/cli/setup/configuration.ts';
import { configMapItem } from '../../../../src/kube/objects.ts';
import { resourcePath } from '../../../../src/kube/resource-paths.ts';
import { startApiServer } from '../../../support/apiserver/server.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';
import { testIo } from '../support/test-io.ts';

const METADATA = { namespace: 'kube-system', name: 'lbd' };
const KEY = 'config_map = "kube-system/lbd"';
const NOT_ASKED = () => assert.fail('setup has asked');

function pool(name: string, last: number): string {
  return `[[pool]]\nname = "${name}"\naddresses = ["192.0.2.${last}"]\n`;
}

/** A host whose own kubeconfig works, with `verbs` on ConfigMaps. The administrator has the same kubeconfig. */
async function startHost(context: TestContext, toml = '', verbs = ['get', 'create']) {
  const api = await startApiServer();
  context.after(() => api.close());
  await api.createUser('user', { rules: [{ apiGroups: [''], resources: ['configmaps'], verbs }] });
  const directory = temporaryDirectory(context);
  const pathOf = (name: string) => join(directory, name);
  const [file, kubeconfig, dropIn] = [pathOf('lbd.toml'), pathOf('kubeconfig'), pathOf('lbd.d/more.toml')];
  mkdirSync(pathOf('lbd.d'));
  writeFileSync(kubeconfig, api.kubeconfigFor('user'), { mode: 0o600 });
  writeFileSync(
    file,
    `[state]\ndirectory = "${directory}"\n[kubernetes]\nkubeconfig = "${kubeconfig}"\n${toml}`,
  );
  const plan = async (inputs: Partial<ConfigMapInputs> = {}) => {
    const { cluster, host } = await planConfigMap({
      existing: readConfig(file, testIo()) ?? assert.fail('the files are invalid'),
      imported: undefined,
      adminKubeconfig: undefined,
      promptAdminKubeconfig: async () => kubeconfig,
      promptPool: NOT_ASKED,
      ...inputs,
    });
    const steps = [...cluster.steps, ...host.steps];
    const run = async (count = steps.length) => {
      for (const step of steps.slice(0, count)) await step.run();
    };
    return { notes: [...cluster.existingNotes, ...host.existingNotes].join('\n'), steps, run };
  };
  const request = { verb: 'get', method: 'GET', ...resourcePath('ConfigMap', METADATA) } as const;
  return {
    file,
    dropIn,
    plan,
    text: () => readFileSync(file, 'utf8'),
    store: (data: Record<string, string>, labels = {}) =>
      api.load([{ apiVersion: 'v1', kind: 'ConfigMap', metadata: { ...METADATA, labels }, data }]),
    stored: async () =>
      configMapItem(await withAdminApi(kubeconfig, ({ client }) => client.request(request)))?.value?.text,
  };
}

test('the pools of all files move in their order, wherever an earlier run has stopped', async (context) => {
  for (let done = 0; done <= 4; done++) {
    const host = await startHost(context, pool('a', 1));
    writeFileSync(host.dropIn, pool('b', 2));
    await (await host.plan()).run(done);
    const resumed = await host.plan();
    assert.equal(resumed.steps.length, 4 - done);
    await resumed.run();
    assert.equal(await host.stored(), `${pool('a', 1)}\n${pool('b', 2)}`);
    const { pools, kubernetes } = readConfig(host.file, testIo())?.config ?? assert.fail();
    assert.deepEqual([pools, kubernetes.configMap], [[], 'kube-system/lbd']);
  }
});

test('an import keeps its other tables in its drop-in', async (context) => {
  const host = await startHost(context);
  const bgp = '[bgp]\nasn = 64512\n[[bgp.peer]]\naddress = "192.0.2.254"\n[[bgp.advertise]]\npools = ["a"]\n';
  const imported = { file: host.dropIn, text: `${pool('a', 1)}${bgp}` };
  const { run } = await host.plan({ imported });
  writeFileSync(imported.file, imported.text);
  await run();
  assert.deepEqual([await host.stored(), readFileSync(host.dropIn, 'utf8')], [pool('a', 1), bgp]);
});

test('an existing ConfigMap is used without an administrator, and a pool that it lacks stays in the file', async (context) => {
  const host = await startHost(context, pool('own', 1));
  host.store({ 'lbd.toml': pool('shop', 2) });
  const { notes, run } = await host.plan({ promptAdminKubeconfig: NOT_ASKED });
  await run();
  assert.match(
    notes,
    /existing ConfigMap kube-system\/lbd .*shop \(192\.0\.2\.2\)\nkeeping the pools in .*lbd\.toml/,
  );
  assert.equal(await host.stored(), pool('shop', 2));
  assert.ok(host.text().includes(KEY) && host.text().includes(pool('own', 1)));
});

test('a ConfigMap that is invalid, conflicts or lacks its entry stops setup before any step', async (context) => {
  for (const [data, problem] of [
    [{ 'lbd.toml': '[[pool]\n' }, /ConfigMap kube-system\/lbd:1/],
    [{ 'lbd.toml': pool('a', 2) }, /lbd\.toml:\d+: .*name/],
    [{ 'config.toml': pool('a', 1) }, /expected an entry "lbd\.toml"/],
  ] as const) {
    const host = await startHost(context, pool('a', 1));
    host.store(data);
    await assert.rejects(host.plan(), problem);
    await assert.rejects(host.plan(), /nothing was changed.*kubectl -n kube-system edit configmap lbd$/);
  }
});

test('dotted kubernetes keys stop setup with a message about them, and not about the pools', async (context) => {
  const host = await startHost(context, pool('a', 1));
  const [, state, kubeconfig] = /^(\[state\]\n.*\n)\[kubernetes\]\n(.*\n)/.exec(host.text()) ?? [];
  writeFileSync(host.file, `kubernetes.${kubeconfig}${state}${pool('a', 1)}`);
  await assert.rejects(host.plan(), /nothing was changed: cannot add config_map .* \[kubernetes\] table$/);
});

test('a ConfigMap that appears during the prompts is not overwritten', async (context) => {
  const host = await startHost(context, pool('a', 1));
  const [before, { run }] = [host.text(), await host.plan()];
  host.store({ 'lbd.toml': pool('other', 2) });
  await assert.rejects(run(), /ConfigMap kube-system\/lbd has changed .*run the same command again/);
  assert.deepEqual([await host.stored(), host.text()], [pool('other', 2), before]);
});

test('a pool that is added to the file during the prompts is not deleted', async (context) => {
  const host = await startHost(context, pool('a', 1));
  const { run } = await host.plan();
  writeFileSync(host.file, `${host.text()}${pool('late', 2)}`);
  await assert.rejects(run(), /lbd\.toml has changed/);
  assert.ok(host.text().includes(pool('late', 2)));
});

test('missing permissions leave the files alone', async (context) => {
  const blind = await startHost(context, pool('a', 1), ['create']);
  await assert.rejects(blind.plan(), /nothing was changed: cannot read .*kubectl apply -f \S+rbac\.yaml$/);
  const reader = await startHost(context, pool('a', 1), ['get']);
  const before = reader.text();
  await assert.rejects((await reader.plan()).run(), /cannot create the ConfigMap kube-system\/lbd .*create/);
  assert.equal(reader.text(), before);
});

test('setup does not suggest editing a ConfigMap of the chart', async (context) => {
  const host = await startHost(context);
  host.store({ 'lbd.toml': '[[pool]\n' }, { 'app.kubernetes.io/managed-by': 'Helm' });
  await assert.rejects(host.plan(), /or with: helm upgrade /);
});
