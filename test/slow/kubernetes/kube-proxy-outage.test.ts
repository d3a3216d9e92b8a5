import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { missingPrograms } from '../../support/kubernetes-programs.ts';
import { waitForProblem } from '../../support/outcomes.ts';
import { SKIP } from '../../support/scenario.ts';
import { listPods, Nodes, podOf } from '../../support/stand-ins/kube-proxy.ts';
import { waitFor } from '../../support/wait.ts';

const skip = SKIP || missingPrograms('kube-apiserver', 'etcd', 'kube-proxy');
/** An outage counts after about 30 s. */
const OUTAGE_TIMEOUT_MS = 120_000;

test('a VIP stays when the real kube-proxy exits, and leaves when a pod is then replaced', {
  skip,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 2, apiServer: { isReal: true } });
  context.after(() => cluster.close());
  const { proxies } = await Nodes.start(cluster.hosts, 'nftables');
  await cluster.startAll();
  const { ip, owner } = await cluster.serve({ name: 'web' });
  await listPods(cluster.lab, 'web', ip, cluster.hosts);
  const lbd = cluster.lbd(owner);
  const codes = async () => (await lbd.status()).problems.map(({ code }) => code);
  await lbd.waitForStatus(({ host }) => host.forwarding?.v4 === 'proven', { describe: 'a passed test' });

  await proxies.kill(owner);
  await waitFor(async () => (await codes()).includes('kube-proxy-down'), {
    describe: 'the warning',
    timeoutMs: OUTAGE_TIMEOUT_MS,
    everyMs: 1_000,
  });
  assert.ok(!(await codes()).includes('host-not-forwarding'));
  assert.equal(await cluster.ownerOf(ip), owner);
  const other = cluster.lbd(cluster.others(owner)[0] ?? assert.fail());
  await waitForProblem(other, 'member-kube-proxy-down', { host: owner.name });

  const endpoints = [{ addresses: [podOf(ip, 1)], nodeName: 'h1' }];
  const slice = '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/web';
  await cluster.lab.api.expect('PATCH', slice, { endpoints }, 'application/merge-patch+json');
  await cluster.ownerOf(ip, { but: [owner] });
  assert.ok((await codes()).includes('host-not-forwarding'));

  await proxies.start(owner, 'nftables');
  const isHealthy = async () =>
    !(await codes()).some((code) => code === 'kube-proxy-down' || code === 'host-not-forwarding');
  await waitFor(isHealthy, { describe: 'the recovery' });
  await other.waitForStatus(({ problems }) => !problems.some(({ code }) => code?.startsWith('member-')), {
    describe: 'the recovery on the other host',
  });
});
