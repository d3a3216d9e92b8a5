import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { waitForEqual } from '../support/wait-equal.ts';
import { Administrator } from './support/administrator.ts';
import { deploy } from './support/app.ts';
import { joined, settledOwner } from './support/lbd.ts';
import { RealCluster } from './support/real-cluster.ts';
import { currentRelease, previousRelease, type Release } from './support/releases.ts';
import { SKIP_HELM } from './support/requirements.ts';
import { traces } from './support/traces.ts';
import { Traffic } from './support/traffic.ts';

const HELD = 10;

test('a cluster with the released chart is upgraded under load', { skip: SKIP_HELM }, async (context) => {
  const [previous, current] = [previousRelease(), currentRelease()];
  const cluster = await RealCluster.boot();
  context.after(() => cluster.close());
  await cluster.kubeadm({ proxyMode: 'iptables' });
  await cluster.kubectl('taint node node1 node-role.kubernetes.io/control-plane-');
  const admin = await Administrator.of(cluster);
  await admin.push(previous);
  await admin.writeValues();
  await admin.follow('Install', previous);
  await joined(cluster);
  const [vip] = await deploy(cluster, { name: 'web', nodes: [cluster.first] });
  const key = await cluster.first.type('cat /etc/lbd/gossip.keys');
  await admin.push(current);

  async function assertRollout(step: TestContext, command: string, release: Release): Promise<void> {
    const owner = await settledOwner(cluster, vip);
    using traffic = await Traffic.start(cluster.client, vip, HELD);
    await admin.follow('Upgrade and roll back', release, command);
    await admin.rolledOut();
    await traffic.assertNoFailure(step);
    for (const node of cluster.nodes) {
      assert.equal((await node.status()).lbd.version, release.version);
      assert.equal(await node.type('cat /etc/lbd/gossip.keys'), key);
    }
    assert.equal(await settledOwner(cluster, vip), owner);
  }

  await context.test('the upgrade keeps the key and fails no connection', (step) =>
    assertRollout(step, 'helm upgrade', current),
  );

  await context.test('the installers have no permission to create a Secret', async () => {
    const account = 'system:serviceaccount:kube-system:lbd-installer';
    assert.equal(
      await admin.kubectl(`auth can-i create secret/lbd-generated-key --as ${account}`, { mayFail: true }),
      'no\n',
    );
  });

  await context.test('a rollback keeps the key and fails no connection', (step) =>
    assertRollout(step, 'helm rollback', previous),
  );

  await context.test(
    'after a second upgrade, an uninstall removes the objects of both versions',
    async (step) => {
      await assertRollout(step, 'helm upgrade', current);
      await admin.follow('Uninstall', current);
      await waitForEqual(() => traces(cluster), ['Service web'], "only the Service's VIP to be left");
    },
  );
});
