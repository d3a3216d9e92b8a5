import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { waitForEqual } from '../support/wait-equal.ts';
import { Administrator } from './support/administrator.ts';
import { deploy, forwards } from './support/app.ts';
import { assertRestored, hostState } from './support/host-state.ts';
import { joined, pidsOf, settledOwner } from './support/lbd.ts';
import { RealCluster, until } from './support/real-cluster.ts';
import { currentRelease, nextRelease, type Release } from './support/releases.ts';
import { SKIP_HELM } from './support/requirements.ts';
import { traces } from './support/traces.ts';
import { Traffic } from './support/traffic.ts';
import { assertHealthy } from './support/warnings.ts';

const HELD = 10;
const KUBEADM = { proxyMode: 'iptables' } as const;

/** On the nodes, this test only inspects and causes faults. */
test('Helm installs, upgrades and removes lbd with no command on any node', {
  skip: SKIP_HELM,
}, async (context) => {
  const [current, next] = [currentRelease(), nextRelease()];
  const cluster = await RealCluster.boot({ hasSpare: true });
  context.after(() => cluster.close());
  await cluster.kubeadm(KUBEADM);
  await cluster.kubectl('taint node node1 node-role.kubernetes.io/control-plane-');
  const admin = await Administrator.of(cluster);
  const before = await Promise.all(cluster.nodes.map(hostState));
  await admin.push(current);
  let vip = '';

  await context.test('the schema refuses a typo, and nothing is installed', async () => {
    await admin.writeValues({ config: { pool: [{ name: 'default', adresses: ['10.0.0.100-10.0.0.120'] }] } });
    await assert.rejects(admin.follow('Install', current, 'helm'), /adresses/);
    assert.deepEqual(await traces(cluster), []);
  });

  await context.test('after an installation with one pool, a Service answers', async () => {
    await admin.writeValues({ clearVipsOnUninstall: true });
    await admin.follow('Install', current);
    await joined(cluster);
    // kubeadm's label keeps the VIP off the control plane node, so the pod outlives each fault of the VIP's owner.
    [vip] = await deploy(cluster, { name: 'web', nodes: [cluster.first] });
    assert.match((await admin.run(`curl -sf http://${vip}/`)).stdout, /^node=node1 /);
  });

  await context.test('a node that joins gets lbd', async () => {
    await cluster.addNode(KUBEADM);
    await joined(cluster);
    await admin.rolledOut();
    await forwards(cluster.nodes, vip);
    await admin.awaitStatus('four live hosts', ({ hosts, nodesWithoutLbd }) => {
      return hosts.filter(({ state }) => state === 'alive').length === 4 && nodesWithoutLbd.length === 0;
    });
    await assertHealthy(cluster);
  });

  await context.test('kubectl exec runs lbctl on the host of the pod', async () => {
    const { name } = await admin.installerOn(cluster.node('node2'));
    const exec = (flags: string, args: string) =>
      `kubectl -n kube-system exec ${flags} ${name} -- lbctl ${args}`;
    const piped = await admin.run(`${exec('', 'status --json')} | cat`);
    assert.deepEqual([JSON.parse(piped.stdout).lbd.pid], await pidsOf([cluster.node('node2')]));
    const onTerminal = await admin.run(
      `script --quiet --return --command '${exec('-it', 'status')}' /dev/null`,
    );
    assert.ok(onTerminal.stdout.includes(vip), onTerminal.stdout);
    const refused = await admin.run(exec('', 'no-such-command'), { mayFail: true });
    assert.deepEqual([refused.code, refused.stdout], [2, '']);
    assert.match(refused.stderr, /no-such-command/);
  });

  await context.test(
    'lbd and its clients notice no deleted or killed installer, and no stopped kubelet',
    async () => {
      const owner = await settledOwner(cluster, vip);
      const pids = await pidsOf(cluster.nodes);
      const monitors = await Promise.all(
        cluster.nodes.map(({ host }) => host.monitor(['ip', 'monitor', 'address'])),
      );
      using traffic = await Traffic.start(cluster.client, vip, HELD);

      await admin.kubectl('delete pods -l app.kubernetes.io/component=installer');
      for (const node of cluster.nodes) await admin.awaitLog(node, /^lbd runs on this host\n$/);
      await owner.type('systemctl stop kubelet');
      for (const node of cluster.nodes)
        await node.type(
          `ctr -n k8s.io tasks kill --signal SIGKILL ${(await admin.installerOn(node)).containerId}`,
        );
      await cluster.kubectl(`wait --for=condition=Ready=Unknown node ${owner.name} --timeout=10m`);
      await owner.type('systemctl start kubelet');
      for (const node of cluster.nodes)
        await until(`the installer on ${node.name} to be ready again`, async () => {
          const { restarts, readyMs } = await admin.installerOn(node);
          return restarts === 1 && readyMs !== undefined;
        });

      await traffic.assertNoFailure(context);
      assert.deepEqual(await pidsOf(cluster.nodes), pids);
      assert.equal(await settledOwner(cluster, vip), owner);
      const changes = monitors.flatMap(({ lines }) => lines.map(({ text }) => text));
      assert.deepEqual(
        changes.filter((line) => line.startsWith('Deleted') && line.includes(`${vip}/`)),
        [],
      );
      for (const monitor of monitors) monitor.kill();
    },
  );

  /** Under load, each host must get the release, and each pod must be ready before the next one is replaced. */
  async function assertRollout(
    step: TestContext,
    release: Release,
    start: () => Promise<unknown>,
  ): Promise<void> {
    const owner = await settledOwner(cluster, vip);
    using traffic = await Traffic.start(cluster.client, vip, HELD);
    await start();
    await admin.rolledOut();
    await traffic.assertNoFailure(step);
    const pods = [...(await admin.installers()).values()].sort((a, b) => a.createdMs - b.createdMs);
    for (const [index, { createdMs }] of pods.slice(1).entries())
      assert.ok(createdMs >= (pods[index]?.readyMs ?? Infinity), JSON.stringify(pods));
    for (const node of cluster.nodes) assert.equal((await node.status()).lbd.version, release.version);
    await admin.awaitStatus(release.version, ({ hosts }) =>
      hosts.every(({ version }) => version === release.version),
    );
    assert.equal(await settledOwner(cluster, vip), owner);
  }

  await context.test('an upgrade goes node by node and fails no connection', async (step) => {
    await admin.push(next);
    await assertRollout(step, next, () => admin.follow('Upgrade and roll back', next, 'helm upgrade'));
  });

  await context.test('a rollback goes node by node and fails no connection', (step) =>
    assertRollout(step, current, () => admin.follow('Upgrade and roll back', current, 'helm rollback')),
  );

  await context.test('an uninstall leaves nothing on the hosts or in the cluster', async () => {
    const printed = await admin.follow('Uninstall', current);
    for (const { name } of cluster.nodes) assert.match(printed, new RegExp(`${name}: removed`));
    await waitForEqual(() => traces(cluster), [], 'no trace of lbd in the cluster');
    assert.match(await cluster.kubectl('get service web'), /<pending>/);
    for (const [index, node] of cluster.nodes.entries())
      await assertRestored(node, before[index] ?? before.at(-1) ?? new Set(), {
        isOfTwin: index >= before.length,
      });
  });
});
