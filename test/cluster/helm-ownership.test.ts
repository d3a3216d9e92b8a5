import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { test } from 'node:test';
import { waitForEqual } from '../support/wait-equal.ts';
import { Administrator, importImage } from './support/administrator.ts';
import { deploy } from './support/app.ts';
import { assertRestored, hostState } from './support/host-state.ts';
import { installPackage, joined, pidsOf, settledOwner, uploadPackage } from './support/lbd.ts';
import type { Node } from './support/node.ts';
import { RealCluster, until } from './support/real-cluster.ts';
import { currentRelease } from './support/releases.ts';
import { SKIP_HELM } from './support/requirements.ts';
import { traces } from './support/traces.ts';
import { Traffic } from './support/traffic.ts';

const HELD = 10;
const IMPORTED = { image: undefined, clearVipsOnUninstall: true };
const CREDENTIALS = ['/etc/lbd/kubeconfig', '/etc/lbd/gossip.keys'];

const keyOn = (node: Node) => node.type('cat /etc/lbd/gossip.keys');

/** Three installations follow each other on one cluster, which has the image by import instead of from a registry. */
test('the chart removes and replaces only what is its own, and only when asked', {
  skip: SKIP_HELM,
}, async (context) => {
  const release = currentRelease();
  const cluster = await RealCluster.boot();
  context.after(() => cluster.close());
  await cluster.kubeadm({ proxyMode: 'iptables' });
  await cluster.kubectl('taint node node1 node-role.kubernetes.io/control-plane-');
  const [first, second, third] = [cluster.first, cluster.node('node2'), cluster.node('node3')];
  const admin = await Administrator.of(cluster);
  for (const node of cluster.nodes) await importImage(node, release);
  const before = await Promise.all(cluster.nodes.map(async (node) => [node, await hostState(node)] as const));
  let vip = '';

  const helm = (verb: string) => `helm ${verb} lbd ${release.chart} -n ${admin.namespace} -f values.yaml`;

  async function assertNothingLeft(): Promise<void> {
    await waitForEqual(() => traces(cluster), [], 'no trace of lbd in the cluster');
    for (const [node, state] of before) await assertRestored(node, state);
  }

  await context.test('applying all rendered objects, hooks included, never uninstalls', async () => {
    const jobs = '-l app.kubernetes.io/component=uninstall';
    const apply = async () => {
      await admin.run(`${helm('template')} | kubectl apply -f -`);
      await admin.kubectl(`wait --for=condition=Complete job ${jobs} --timeout=10m`);
      assert.match(await admin.kubectl(`logs ${jobs}`), /^nothing was changed/);
      await admin.rolledOut();
    };
    await admin.writeValues(IMPORTED);
    await apply();
    await joined(cluster);
    [vip] = await deploy(cluster, { name: 'web', nodes: [first] });
    const pids = await pidsOf(cluster.nodes);
    await apply();
    // As after the Job's TTL: now it runs again, beside a working installation.
    await admin.kubectl(`delete job ${jobs} --cascade=foreground`);
    await apply();
    assert.deepEqual(await pidsOf(cluster.nodes), pids);
    await admin.run(`curl -sf http://${vip}/`);
  });

  await context.test(
    "a host's kubeconfig has no cluster IP, and a token that is bound to no pod",
    async () => {
      for (const node of cluster.nodes) {
        const view = await node.type('kubectl --kubeconfig /etc/lbd/kubeconfig config view --raw -o json');
        const { clusters, users } = JSON.parse(view);
        assert.equal(clusters[0].cluster.server, `https://${first.ip}:6443`);
        const claims = JSON.parse(Buffer.from(users[0].user.token.split('.')[1], 'base64url').toString());
        assert.equal(claims.sub, 'system:serviceaccount:kube-system:lbd');
        assert.deepEqual(Object.keys(claims['kubernetes.io']), ['namespace', 'serviceaccount']);
      }
    },
  );

  await context.test('the explicit uninstall leaves nothing behind', async () => {
    await admin.follow('With kubectl or Argo CD', release);
    await assertNothingLeft();
  });

  await context.test('a deleted Secret never leads to a second key', async () => {
    await cluster.kubectl('label node node1 node2 balancer=yes');
    await admin.writeValues({ ...IMPORTED, nodeSelector: { balancer: 'yes' } });
    await admin.run(helm('install'));
    await admin.rolledOut();
    await admin.awaitStatus('node3 without lbd', ({ nodesWithoutLbd }) => nodesWithoutLbd.join() === 'node3');
    const key = await keyOn(first);
    await admin.kubectl('delete secret lbd-generated-key');
    await cluster.kubectl('label node node3 balancer=yes');
    await admin.awaitLog(third, /does not exist: .*helm upgrade/);
    await admin.run(helm('upgrade'));
    await admin.awaitLog(third, /none is generated/);
    assert.equal(await admin.kubectl('get secret lbd-generated-key -o jsonpath={.data}'), '');
    // The remedy in that log.
    await admin.kubectl(`delete pod ${(await admin.installerOn(second)).name}`);
    await joined(cluster);
    await admin.rolledOut();
    for (const node of cluster.nodes) assert.equal(await keyOn(node), key);
  });

  await context.test('a key is rotated in three rollouts, and cannot be replaced in one', async (step) => {
    await settledOwner(cluster, vip);
    const [old, key] = [await keyOn(first), `${randomBytes(32).toString('base64')}\n`];
    const edit = (keys: string) =>
      admin.kubectl(
        `patch secret lbd-generated-key -p '${JSON.stringify({ stringData: { 'gossip.keys': keys } })}'`,
      );
    using traffic = await Traffic.start(cluster.client, vip, HELD);
    await edit(key);
    await admin.kubectl(`delete pod ${(await admin.installerOn(second)).name}`);
    await admin.awaitLog(second, /would cut this host off/);
    assert.equal(await keyOn(second), old);
    await edit(old);
    await admin.follow('Manage the gossip key', release);
    const rotated = await admin.kubectl(
      "get secret lbd-generated-key -o jsonpath='{.data.gossip\\.keys}' | base64 -d",
    );
    assert.match(rotated, /^\S{44}\n$/);
    assert.notEqual(rotated, old);
    for (const node of cluster.nodes) assert.equal(await keyOn(node), rotated);
    await traffic.assertNoFailure(step);
  });

  await context.test(
    'the hosts serve after an uninstall without hooks, and a new release adopts them',
    async (step) => {
      await settledOwner(cluster, vip);
      const [key, pids] = [await keyOn(first), await pidsOf(cluster.nodes)];
      using traffic = await Traffic.start(cluster.client, vip, HELD);
      await admin.run('helm uninstall lbd -n kube-system --no-hooks');
      await until(
        'the installer pods to be gone',
        async () => !(await traces(cluster)).some((each) => each.startsWith('Pod ')),
      );
      await deploy(cluster, { name: 'meanwhile', nodes: [first] });
      await admin.run(helm('install'));
      await admin.rolledOut();
      await traffic.assertNoFailure(step);
      assert.deepEqual(await pidsOf(cluster.nodes), pids);
      for (const node of cluster.nodes) assert.equal(await keyOn(node), key);
    },
  );

  await context.test(
    'a node that is no longer selected keeps lbd until the uninstall, which cleans it too',
    async () => {
      const pids = await pidsOf(cluster.nodes);
      await cluster.kubectl('label node node3 balancer-');
      await until('node3 to lose its pod', async () => !(await admin.installers()).has(third.name));
      assert.deepEqual(await pidsOf(cluster.nodes), pids);
      await admin.run('helm uninstall lbd -n kube-system');
      await assertNothingLeft();
    },
  );

  await context.test('in another namespace, the hosts get the key of an existing Secret', async () => {
    const key = `${randomBytes(32).toString('base64')}\n`;
    await uploadPackage([third], 'current');
    await installPackage(third);
    admin.namespace = 'balancer';
    await cluster.kubectl('create namespace balancer');
    await admin.kubectl(`create secret generic own-key --from-literal=gossip.keys='${key}'`);
    await admin.writeValues({ ...IMPORTED, existingSecret: 'own-key' });
    await admin.run(helm('install'));
    for (const node of [first, second]) {
      await admin.awaitLog(node, /lbd runs on this host/);
      assert.equal(await keyOn(node), key);
    }
    assert.equal(
      await cluster.kubectl('-n kube-system get secret lbd-generated-key -o jsonpath={.data}'),
      '',
    );
  });

  await context.test('a node where the package owns lbd is refused with the reason', async () => {
    await admin.awaitLog(third, /a Debian package owns lbd/);
    const { name, readyMs } = await admin.installerOn(third);
    assert.equal(readyMs, undefined);
    await until('an Event with the reason', async () =>
      /a Debian package owns lbd/.test(await admin.kubectl(`events --for pod/${name}`)),
    );
    assert.equal(await third.type('find /etc -type f -path "/etc/lbd*/*"; dpkg --verify lbd'), '');
  });

  await context.test('an installer recovers if its directory is deleted, as by a late removal', async () => {
    await until('the directory to be deleted', () => third.type('rmdir /var/lib/lbd-installer'));
    await until('a new container', async () => (await admin.installerOn(third)).restarts === 1);
    await admin.awaitLog(third, /^a Debian package owns lbd[^\n]*\n$/);
  });

  await context.test('an uninstall spares that host and the objects that it uses', async () => {
    for (const path of CREDENTIALS)
      await third.type(`cat | install -g lbd -m 640 /dev/stdin ${path}`, {
        stdin: await second.type(`cat ${path}`),
      });
    const settings = await second.type('cat /etc/lbd.d/00-installer.toml');
    await third.writeFile('/etc/lbd.d/own.toml', settings.replaceAll(second.name, third.name));
    await third.type('systemctl enable --now lbd');
    await joined(cluster);
    const pids = await pidsOf([third]);

    const { stdout, stderr } = await admin.run('helm uninstall lbd -n balancer');
    assert.match(stdout + stderr, /lbd remains on node3/);
    for (const [node, state] of before.filter(([each]) => each !== third)) await assertRestored(node, state);
    assert.deepEqual(await pidsOf([third]), pids);
    await admin.kubectl('get secret own-key');
    const [later] = await deploy(cluster, { name: 'later', nodes: [first] });
    for (const ip of [vip, later]) {
      await until(`node3 to have ${ip}`, () => third.has(ip));
      await admin.run(`curl -sf http://${ip}/`);
    }
  });
});
