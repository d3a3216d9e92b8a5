import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sleep } from '../support/wait.ts';
import { waitForEqual } from '../support/wait-equal.ts';
import { Administrator, MANUAL_VALUES, type Values } from './support/administrator.ts';
import { deploy, forwards } from './support/app.ts';
import { assertRestored, hostState } from './support/host-state.ts';
import { joined, pidsOf, settledOwner } from './support/lbd.ts';
import type { Node } from './support/node.ts';
import { RealCluster, until } from './support/real-cluster.ts';
import { currentRelease } from './support/releases.ts';
import { SKIP_HELM } from './support/requirements.ts';
import { traces } from './support/traces.ts';
import { Traffic } from './support/traffic.ts';

const HELD = 10;
/** Longer than a probe's period plus `minReadySeconds`, after which a rollout would go on. */
const ROLLOUT_STEP_MS = 22_000;
/** Helm finds overlaps only in IPv4. */
const OVERLAPPING = [
  ...MANUAL_VALUES.config.pool,
  ...['a', 'b'].map((name) => ({ name, addresses: ['fd00:10::100-fd00:10::120'] })),
];
const OWN_OBJECTS = [
  'ServiceAccount lbd',
  'ClusterRoleBinding lbd',
  'ConfigMap lbd',
  'Secret lbd-generated-key',
  'Lease lbd-allocator',
];

/** On the nodes, this test only inspects and causes faults. */
test('a rollout stops at a fault, and an uninstall waits for a dead node', {
  skip: SKIP_HELM,
}, async (context) => {
  const release = currentRelease();
  const cluster = await RealCluster.boot();
  context.after(() => cluster.close());
  await cluster.kubeadm({ proxyMode: 'nftables' });
  await cluster.kubectl('taint node node1 node-role.kubernetes.io/control-plane-');
  const admin = await Administrator.of(cluster);
  const before = await Promise.all(cluster.nodes.map(async (node) => [node, await hostState(node)] as const));
  await admin.push(release);
  await admin.writeValues();
  await admin.follow('Install', release);
  await joined(cluster);
  const [vip] = await deploy(cluster, { name: 'web', nodes: [cluster.first] });

  /** Upgrades with these values, and checks that the rollout stops at one node, whose installer logs the reason. */
  async function stoppedRollout(values: Values, reason: RegExp): Promise<Node> {
    const former = await admin.installers();
    const replaced = async () => {
      const now = await admin.installers();
      return cluster.nodes.filter(({ name }) => now.get(name)?.name !== former.get(name)?.name);
    };
    await admin.writeValues(values);
    await admin.follow('Upgrade and roll back', release, 'helm upgrade');
    const node = await until('a new installer pod', async () => (await replaced())[0]);
    await admin.awaitLog(node, reason);
    await sleep(ROLLOUT_STEP_MS);
    assert.deepEqual(
      (await replaced()).map(({ name }) => name),
      [node.name],
    );
    assert.equal((await admin.installerOn(node)).readyMs, undefined);
    return node;
  }

  async function rollBack(): Promise<void> {
    await admin.follow('Upgrade and roll back', release, 'helm rollback');
    await admin.rolledOut();
  }

  await context.test(
    "a host's setting that only lbd can reject stops the rollout and restarts no lbd",
    async (step) => {
      const pids = await pidsOf(cluster.nodes);
      using traffic = await Traffic.start(cluster.client, vip, HELD);
      await stoppedRollout(
        { config: { gossip: { timing: { isolation: '2s', takeover_floor: '1s' } } } },
        /takeover_floor/,
      );
      await rollBack();
      await traffic.assertNoFailure(step);
      assert.deepEqual(await pidsOf(cluster.nodes), pids);
    },
  );

  await context.test(
    'rejected pools replace no pod, and show in the check, the logs and the status',
    async (step) => {
      const pids = await pidsOf(cluster.nodes);
      using traffic = await Traffic.start(cluster.client, vip, HELD);
      const pods = await admin.podNames();
      await admin.writeValues({ config: { pool: OVERLAPPING } });
      await assert.rejects(admin.follow('Apply a change', release), /in no other pool/);
      for (const node of cluster.nodes) await admin.awaitLog(node, /in no other pool/);
      assert.match(await admin.kubectl('events --for configmap/lbd'), /in no other pool/);
      await admin.awaitStatus('the error', ({ rejectedConfigs }) =>
        /in no other pool/.test(JSON.stringify(rejectedConfigs)),
      );
      const upgrade = `helm upgrade lbd ${release.chart} -n ${admin.namespace} -f values.yaml --wait`;
      await assert.rejects(admin.run(`${upgrade} --timeout=30s`), /lbd-config-check/);
      await until("the check's log", async () =>
        /lbd refuses the configuration .*in no other pool/.test(
          await admin.kubectl('logs -l app.kubernetes.io/component=config-check', { mayFail: true }),
        ),
      );
      await admin.writeValues();
      await admin.run(upgrade);
      await admin.awaitStatus('no error', ({ rejectedConfigs }) => rejectedConfigs.length === 0);
      await admin.awaitLog(cluster.first, /with the current ConfigMap again\n$/);
      assert.deepEqual(await admin.podNames(), pods);
      await traffic.assertNoFailure(step);
      assert.deepEqual(await pidsOf(cluster.nodes), pids);
    },
  );

  await context.test(
    'a change that needs a restart takes effect when an error beside it is corrected',
    async () => {
      const virtual = { external_routing: true };
      await stoppedRollout({ config: { virtual, pool: OVERLAPPING } }, /in no other pool/);
      await admin.writeValues({ config: { virtual } });
      await admin.follow('Apply a change', release, 'helm');
      await admin.rolledOut();
      for (const node of cluster.nodes)
        assert.doesNotMatch(JSON.stringify((await node.status()).problems), /restart-needed/);
    },
  );

  await context.test('an unhealthy host stops a rollout', async () => {
    const [unhealthy = cluster.first] = cluster.others(cluster.first, await settledOwner(cluster, vip));
    await unhealthy.type('systemctl stop lbd');
    await until(
      'its pod to be unready',
      async () => (await admin.installerOn(unhealthy)).readyMs === undefined,
    );
    await admin.awaitLog(unhealthy, /an administrator has stopped it/);
    const pids = await pidsOf(cluster.nodes);
    assert.equal(await stoppedRollout({ config: { metrics: {} } }, /not running/), unhealthy);
    assert.deepEqual(await pidsOf(cluster.nodes), pids);
    await admin.kubectl(`exec ${(await admin.installerOn(unhealthy)).name} -- on-host systemctl start lbd`);
    await admin.rolledOut();
    for (const { ip } of cluster.nodes) await admin.run(`curl -sf http://${ip}:7472/readyz`);
  });

  const dead = await settledOwner(cluster, vip);

  await context.test('a dead host shows in the status ConfigMap', async () => {
    await dead.losePower();
    const owner = await cluster.ownerOf(vip, dead);
    await admin.awaitStatus(
      'the dead host and the new owner',
      ({ hosts, vips }) =>
        hosts.find(({ name }) => name === dead.name)?.state === 'dead' && vips[0]?.owner === owner.name,
    );
    assert.match(
      await admin.kubectl('get configmap lbd-status -o jsonpath={.data.status}'),
      new RegExp(`${dead.name} +dead`),
    );
    await forwards(cluster.others(dead), vip);
  });

  await context.test('a pool change replaces no pod, and succeeds while a node is dead', async () => {
    await cluster.kubectl(`wait --for=condition=Ready=Unknown node ${dead.name} --timeout=10m`);
    const pods = await admin.podNames();
    const pool = [...MANUAL_VALUES.config.pool, { name: 'more', addresses: ['10.0.0.230'] }];
    await admin.writeValues({ config: { metrics: {}, pool }, clearVipsOnUninstall: true });
    await admin.follow('Apply a change', release);
    await admin.awaitStatus('the new pool', ({ pools }) => pools.some(({ name }) => name === 'more'));
    assert.deepEqual(await admin.podNames(), pods);
  });

  await context.test("an uninstall names the dead node and spares lbd's objects", async () => {
    await assert.rejects(admin.follow('Uninstall', release), new RegExp(`${dead.name}: not cleaned`));
    assert.match(
      await admin.kubectl('logs --tail=-1 -l app.kubernetes.io/component=uninstall'),
      new RegExp(`^waiting .* from ${dead.name}$`, 'm'),
    );
    const left = await traces(cluster);
    assert.deepEqual(
      OWN_OBJECTS.filter((object) => !left.includes(object)),
      [],
    );
  });

  await context.test("after the node's return, an uninstall leaves nothing behind", async () => {
    await dead.powerOn();
    await cluster.kubectl(`wait --for=condition=Ready node ${dead.name} --timeout=10m`);
    await admin.follow('Uninstall', release);
    await waitForEqual(() => traces(cluster), [], 'no trace of lbd in the cluster');
    for (const [node, state] of before) await assertRestored(node, state);
  });
});
