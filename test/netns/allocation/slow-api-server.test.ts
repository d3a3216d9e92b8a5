import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { missingPrograms } from '../../support/kubernetes-programs.ts';
import { addressesOf } from '../../support/lab/lab-api.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { SKIP } from '../../support/scenario.ts';
import { sleep, waitFor } from '../../support/wait.ts';

/** Longer than the normal timeouts of the Lease and of a status. */
const DELAY_S = 5;
const RESOURCES = ['services/status', 'leases'];
const SERVICES = '/api/v1/namespaces/default/services';
const MERGE_PATCH = 'application/merge-patch+json';

/** Installs an admission webhook that never responds, and whose failure the API server ignores. */
async function addDeadWebhook({ lab }: Cluster): Promise<void> {
  const server = lab.host('judge');
  await lab.segment().drop({ to: server, match: 'tcp dport 9443' });
  const webhook = {
    name: 'dead.example.com',
    admissionReviewVersions: ['v1'],
    sideEffects: 'None',
    failurePolicy: 'Ignore',
    timeoutSeconds: DELAY_S,
    clientConfig: { url: `https://${server.ip}:9443/` },
    rules: [{ apiGroups: ['*'], apiVersions: ['*'], operations: ['UPDATE'], resources: RESOURCES }],
  };
  const path = '/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations';
  await lab.api.expect('POST', path, { metadata: { name: 'dead' }, webhooks: [webhook] });
}

for (const isReal of IS_TEST_ALL ? [false, true] : [false]) {
  const skip = SKIP || (isReal && missingPrograms('kube-apiserver', 'etcd'));
  describe(`slow writes to ${isReal ? 'kube-apiserver' : 'the stand-in'}`, { skip }, () => {
    let cluster: Cluster;

    before(async () => {
      cluster = await Cluster.start({ hosts: 2, apiServer: { isReal } });
      await cluster.startAll();
      await cluster.serve({ name: 'web' });
      if (isReal) await addDeadWebhook(cluster);
      else
        await cluster.lab.apiServer.fault('delay', DELAY_S * 1_000, {
          verbs: ['patch'],
          resources: RESOURCES,
        });
      const logs = () => cluster.hosts.flatMap((host) => cluster.lbd(host).logs);
      await waitFor(() => logs().some(({ code }) => code === 'lease-failed' || code === 'api-unreachable'), {
        describe: 'a timeout',
      });
    });
    after(() => cluster?.close());

    test('the server does not store a status after the timeout in its request', async () => {
      const { api } = cluster.lab;
      await api.createService({ name: 'late', spec: { loadBalancerClass: 'example.com/other' } });
      const status = { loadBalancer: { ingress: [{ ip: '192.0.2.1' }] } };
      const response = await api.request(
        'PATCH',
        `${SERVICES}/late/status?timeout=1000ms`,
        { status },
        MERGE_PATCH,
      );
      assert.equal(response.code, 504);
      await sleep(DELAY_S * 1_000);
      assert.deepEqual(addressesOf(await api.getService('late')), []);
    });

    test('new Services get different VIPs', async () => {
      const { api } = cluster.lab;
      for (const name of ['a', 'b']) await api.createService({ name });
      const vips = await Promise.all(['web', 'a', 'b'].map((name) => api.waitForAddresses(name)));
      assert.equal(new Set(vips.flatMap(({ addresses }) => addresses)).size, 3);
    });
  });
}
