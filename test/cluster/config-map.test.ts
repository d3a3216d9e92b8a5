import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { manualCommands } from '../support/quick-start.ts';
import { blocksOf, textOf } from '../unit/docs/pages.ts';
import { deploy } from './support/app.ts';
import { answer, installPackage, inviteOthers, uploadPackage, usePatientTimers } from './support/lbd.ts';
import type { Node } from './support/node.ts';
import { RealCluster, until } from './support/real-cluster.ts';
import { SKIP } from './support/requirements.ts';

const ADMIN = { env: { KUBECONFIG: '/etc/kubernetes/admin.conf' } };
const API_SERVER_MANIFEST = '/etc/kubernetes/manifests/kube-apiserver.yaml';
const MANIFEST =
  blocksOf(textOf('docs/config-map.md')).find(({ language }) => language === 'yaml')?.text ?? '';
/** Setup's pool has one VIP, so the second Service needs the pool of the manual. */
const FIRST_VIP = '10.0.0.200';
const MANUAL_RANGE = '10.0.0.200-10.0.0.220';

function hasPool(node: Node, range: string): Promise<boolean> {
  return until(`${node.name} to have the pool ${range}`, async () =>
    JSON.stringify((await node.status()).pools).includes(range),
  );
}

describe('pools in a ConfigMap, as docs/config-map.md sets them up', { skip: SKIP }, () => {
  let cluster: RealCluster;
  let secondVip: string;

  before(async () => {
    cluster = await RealCluster.boot();
    await cluster.kubeadm({ proxyMode: 'iptables' });
    await cluster.kubectl('taint node node1 node-role.kubernetes.io/control-plane-');
    await uploadPackage(cluster.nodes, 'current');
    await installPackage(cluster.first);
  });
  after(() => cluster?.close());

  const page = (vip: string) =>
    until(`an answer from ${vip}`, () => cluster.client.run(['curl', '-sf', '-m', '2', `http://${vip}/`]));

  test('setup creates the ConfigMap, and hosts that join serve its pool', async () => {
    const [setup = ''] = manualCommands('config-map.md', 'Set it up').flat();
    await answer(cluster.first, setup, `\n\n${FIRST_VIP}\n\n\n\n`);
    await inviteOthers(cluster);
    await usePatientTimers(cluster);
    assert.deepEqual(await deploy(cluster, { name: 'first', nodes: [cluster.first] }), [FIRST_VIP]);
    await cluster.ownerOf(FIRST_VIP, cluster.first);
    await page(FIRST_VIP);
  });

  test('one kubectl apply changes the pool on all hosts, without a warning', async () => {
    await cluster.first.writeFile('/root/lbd.yaml', MANIFEST);
    for (const command of manualCommands('config-map.md', 'Change a pool').flat())
      assert.equal((await cluster.first.run(['sh', '-c', command], ADMIN)).stderr, '', command);
    for (const node of cluster.nodes) await hasPool(node, MANUAL_RANGE);
    [secondVip] = await deploy(cluster, { name: 'second', nodes: [cluster.first] });
    await page(secondVip);
  });

  test('a host that boots without the API server has the changed pool, and takes its VIPs over', async () => {
    const [rebooted, other] = [cluster.node('node2'), cluster.node('node3')];
    await cluster.first.type(`mv ${API_SERVER_MANIFEST} /root`);
    await until('the API server to exit', () =>
      cluster.first.type('! curl -sk https://localhost:6443/livez && echo gone'),
    );
    await rebooted.shutDown();
    await rebooted.powerOn();
    await hasPool(rebooted, MANUAL_RANGE);
    for (const node of [cluster.first, other]) await node.type('systemctl stop lbd');
    for (const vip of [FIRST_VIP, secondVip]) await until(`node2 to have ${vip}`, () => rebooted.has(vip));

    // kube-proxy has no rules until the API server returns.
    await cluster.first.type(`mv /root/kube-apiserver.yaml ${API_SERVER_MANIFEST}`);
    await page(secondVip);
    await cluster.first.writeFile('/root/lbd.yaml', MANIFEST.replace('.220', '.230'));
    await cluster.kubectl('apply -f lbd.yaml');
    await hasPool(rebooted, '10.0.0.200-10.0.0.230');
  });
});
