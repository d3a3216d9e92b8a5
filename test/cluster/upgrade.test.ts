import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NO_RELEASED } from '../support/released.ts';
import { deploy } from './support/app.ts';
import {
  installPackage,
  inviteOthers,
  joined,
  settledOwner,
  uploadPackage,
  usePatientTimers,
} from './support/lbd.ts';
import { RealCluster } from './support/real-cluster.ts';
import { SKIP } from './support/requirements.ts';
import { Traffic } from './support/traffic.ts';
import { assertHealthy } from './support/warnings.ts';

const HELD = 10;

test('an upgrade from the released version fails no connection and moves no VIP', {
  skip: SKIP || NO_RELEASED,
}, async (context) => {
  const cluster = await RealCluster.boot();
  context.after(() => cluster.close());
  await cluster.kubeadm({ proxyMode: 'iptables', isDualStack: true });
  await cluster.kubectl('taint node node1 node-role.kubernetes.io/control-plane-');
  await uploadPackage(cluster.nodes, 'released');
  await installPackage(cluster.first);
  await cluster.first.type('lbctl setup --yes --addresses 10.0.0.200-10.0.0.209,fd00:10::200-fd00:10::209');
  await inviteOthers(cluster);
  await usePatientTimers(cluster);
  const spec = { ipFamilyPolicy: 'RequireDualStack' };
  const [v4, v6 = ''] = await deploy(cluster, { name: 'steady', nodes: [cluster.first], spec });
  const owners = () => Promise.all([v4, v6].map(async (vip) => (await settledOwner(cluster, vip)).name));
  const before = await owners();

  await uploadPackage(cluster.nodes, 'current');
  using overV4 = await Traffic.start(cluster.client, v4, HELD);
  using overV6 = await Traffic.start(cluster.client, v6, HELD);
  for (const node of cluster.nodes) {
    const pid = () => node.type('systemctl show --value -p MainPID lbd');
    const former = await pid();
    await node.type('apt install -y -o Dpkg::Options::=--force-confold ./build/lbd_*.deb');
    assert.notEqual(await pid(), former);
    await joined(cluster);
  }
  await Promise.all([overV4, overV6].map((traffic) => traffic.assertNoFailure(context)));
  assert.deepEqual(await owners(), before);
  await assertHealthy(cluster);
});
