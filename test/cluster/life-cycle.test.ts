import assert from 'node:assert/strict';
import { test } from 'node:test';
import { manualCommands } from '../support/quick-start.ts';
import { NO_RELEASED } from '../support/released.ts';
import { deploy, forwards } from './support/app.ts';
import {
  installPackage,
  inviteOthers,
  joined,
  settledOwner,
  uploadPackage,
  usePatientTimers,
} from './support/lbd.ts';
import type { Node } from './support/node.ts';
import { RealCluster, until } from './support/real-cluster.ts';
import { SKIP } from './support/requirements.ts';
import { traces } from './support/traces.ts';
import { Traffic } from './support/traffic.ts';
import { assertHealthy } from './support/warnings.ts';

const HELD = 10;
const ADMIN = { env: { KUBECONFIG: '/etc/kubernetes/admin.conf' } };

/** Types a block of the manual, and answers apt with yes. A package in `build` stands for the repository. */
async function follow(node: Node, commands: readonly string[] | undefined): Promise<void> {
  assert.ok(commands !== undefined && commands.length > 0);
  for (const command of commands.filter((each) => each !== 'apt update'))
    await node.type(
      command.replace(/^apt install lbd$/, 'apt install ./build/lbd_*.deb').replace(/^apt \w+/, '$& -y'),
      ADMIN,
    );
}

test('the manual leads from the released version through an upgrade and a dead node to a cluster without lbd', {
  skip: SKIP || NO_RELEASED,
}, async (context) => {
  const cluster = await RealCluster.boot();
  context.after(() => cluster.close());
  await cluster.kubeadm({ proxyMode: 'iptables', isDualStack: true });
  const [first, second, third] = [cluster.first, cluster.node('node2'), cluster.node('node3')];
  await cluster.kubectl('taint node node1 node-role.kubernetes.io/control-plane-');
  await uploadPackage(cluster.nodes, 'released');
  await installPackage(first);
  await first.type('lbctl setup --yes --addresses 10.0.0.200-10.0.0.209,fd00:10::200-fd00:10::209');
  await inviteOthers(cluster);
  await usePatientTimers(cluster);
  const spec = { ipFamilyPolicy: 'RequireDualStack' };
  const [v4, v6 = ''] = await deploy(cluster, { name: 'steady', nodes: [first], spec });

  await context.test(
    'an upgrade asks nothing, keeps the configuration, fails no connection and moves no VIP',
    async () => {
      const owners = () => Promise.all([v4, v6].map(async (vip) => (await settledOwner(cluster, vip)).name));
      const before = await owners();
      await uploadPackage(cluster.nodes, 'current');
      using overV4 = await Traffic.start(cluster.client, v4, HELD);
      using overV6 = await Traffic.start(cluster.client, v6, HELD);
      for (const node of cluster.nodes) {
        const pid = () => node.type('systemctl show --value -p MainPID lbd');
        const [formerPid, configuration] = [await pid(), await node.type('cat /etc/lbd.toml')];
        await follow(node, manualCommands('packages.md', 'Upgrade')[0]);
        assert.notEqual(await pid(), formerPid);
        assert.equal(await node.type('cat /etc/lbd.toml'), configuration);
        await joined(cluster);
      }
      await Promise.all([overV4, overV6].map((traffic) => traffic.assertNoFailure(context)));
      assert.deepEqual(await owners(), before);
      // It fails if systemd has deleted one of the pod's cgroups.
      await cluster.kubectl('exec deployment/steady -- true');
      await assertHealthy(cluster);
    },
  );

  await context.test('a dead node is removed with one command on one host', async () => {
    const stateOn = async (node: Node) =>
      (await node.status()).election?.members.find(({ name }) => name === third.name)?.state;
    await third.losePower();
    await until('node3 to be dead', async () => (await stateOn(first)) === 'dead');
    await follow(first, manualCommands('maintenance.md', 'Remove a dead host')[0]);
    for (const node of [first, second])
      await until(`${node.name} to forget node3`, async () => (await stateOn(node)) === undefined);
    await cluster.ownerOf(v4);
    await forwards([first, second], v4);
  });

  await context.test('an uninstall leaves nothing in the cluster or on the hosts', async () => {
    const [onOthers, onLast] = manualCommands('maintenance.md', 'Uninstall');
    await first.type('cp /etc/lbd/kubeconfig former-kubeconfig');
    const asLbd = () =>
      first.run(['kubectl', '--kubeconfig=former-kubeconfig', 'get', 'services'], { mayFail: true });
    assert.match((await first.run(['lbctl', 'uninstall'], { mayFail: true })).stderr, /lbd still runs on/);
    assert.equal((await asLbd()).code, 0);
    assert.ok((await traces(cluster)).includes('Service steady'));

    await follow(second, onOthers);
    await until('node1 to be the last host', async () =>
      /no other host exists/.test((await first.run(['lbctl', 'drain', '--wait'], { mayFail: true })).stderr),
    );
    await follow(first, onLast);
    assert.deepEqual(await traces(cluster), []);
    assert.match(await cluster.kubectl('get service steady'), /<pending>/);
    // The API server caches an accepted token for ten seconds.
    await until("lbd's token to be refused", async () =>
      /Unauthorized|logged in/.test((await asLbd()).stderr),
    );
    for (const node of [first, second]) {
      assert.deepEqual([await node.has(v4), await node.has(v6)], [false, false]);
      assert.equal(
        await node.type('find /etc /var/lib -maxdepth 1 -name "lbd*"; nft list tables | grep lbd || true'),
        '',
      );
    }
  });
});
