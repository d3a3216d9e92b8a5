import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { aliveMembers } from '../support/cluster.ts';
import { tryFromAnyHost } from './support/any-host.ts';
import { settledOwner, uploadPackage, usePatientTimers } from './support/lbd.ts';
import { CLUSTER_TIMEOUT_MS, type Node } from './support/node.ts';
import { allPodsAnswer, serveEverywhere } from './support/pods-everywhere.ts';
import { RealCluster, until } from './support/real-cluster.ts';
import { SKIP } from './support/requirements.ts';
import { asAdmin, enableSsh, SUDO_PASSWORD } from './support/ssh.ts';
import { Traffic } from './support/traffic.ts';
import { tryFromWorkstation } from './support/workstation.ts';

const OTHER_KEY_FILE = '/etc/lbd/other keys';

describe('maintenance from one place', { skip: SKIP }, () => {
  let cluster: RealCluster;
  let vip: string;

  before(async () => {
    cluster = await RealCluster.boot();
    [vip] = await serveEverywhere(cluster, { proxyMode: 'iptables', isDualStack: true });
    await usePatientTimers(cluster);
    await allPodsAnswer(cluster, vip);
  });
  after(() => cluster?.close());

  test('kubectl lbd shows the cluster on a workstation', () => tryFromWorkstation(cluster));

  test('reassign and rebalance work on any host', () => tryFromAnyHost(cluster));

  describe('lbctl keys rotate, with the released lbd on node3 and another key file on node2', () => {
    let node1: Node;
    let node2: Node;
    let node3: Node;

    before(async () => {
      [node1, node2, node3] = [cluster.first, cluster.node('node2'), cluster.node('node3')];
      await enableSsh(cluster.nodes);
      await node2.writeFile('/etc/lbd.d/keys.toml', `[gossip]\nkey_file = "${OTHER_KEY_FILE}"\n`);
      await node2.type(`mv /etc/lbd/gossip.keys '${OTHER_KEY_FILE}'; systemctl restart lbd`);
      await uploadPackage([node3], 'released');
      await node3.type('apt install -y --allow-downgrades ./build/lbd_*.deb');
      await allPodsAnswer(cluster, vip);
      await settledOwner(cluster, vip);
    });

    const keyFileOf = (node: Node) => (node === node2 ? OTHER_KEY_FILE : '/etc/lbd/gossip.keys');
    const keysOf = async (node: Node) => (await node.type(`cat '${keyFileOf(node)}'`)).trim().split('\n');
    const allKeys = async (nodes = cluster.nodes) => (await Promise.all(nodes.map(keysOf))).flat();

    /** Asserts that the nodes have one key, which is not among `former`, and that no log has it. */
    async function assertRotated(former: readonly string[], nodes = cluster.nodes): Promise<void> {
      const keys = await allKeys(nodes);
      const [key = assert.fail()] = keys;
      assert.deepEqual(
        keys,
        nodes.map(() => key),
      );
      assert.ok(!former.includes(key));
      for (const node of nodes) {
        assert.ok(!(await node.type('journalctl --no-pager --all')).includes(key));
        assert.doesNotMatch(await node.type('ls /etc/lbd'), /rotation/);
        const status = await node.status();
        assert.equal(aliveMembers(status).length, nodes.length);
        assert.equal(status.election?.refusedLately, undefined);
      }
    }

    /** Starts a rotation as the administrator, and types the password for sudo. */
    async function startRotation(node: Node, args = '', lbctl = 'lbctl') {
      const terminal = await node.terminal(asAdmin(`${lbctl} keys rotate ${args}`));
      await until('the question', async () => terminal.stdout.includes('Password for sudo'));
      terminal.write(`${SUDO_PASSWORD}\n`);
      return terminal;
    }

    test('changes nothing if ssh does not reach a host', async () => {
      const former = await allKeys();
      const terminal = await startRotation(node1);
      assert.equal((await terminal.exit).code, 1, terminal.stdout);
      assert.match(terminal.stdout, /^node3: .*Permission denied/m);
      assert.deepEqual(await allKeys(), former);
    });

    test('loses no request, and moves no VIP', async (context) => {
      const former = await allKeys();
      const owner = await settledOwner(cluster, vip);
      using traffic = await Traffic.start(cluster.client, vip, 5);
      const terminal = await startRotation(node1, 'alias-of-node3');
      assert.equal((await terminal.exit).code, 0, terminal.stdout);
      context.diagnostic(terminal.stdout);
      assert.ok(!terminal.stdout.includes(SUDO_PASSWORD));
      await assertRotated(former);
      await traffic.assertNoFailure(context);
      assert.equal(await settledOwner(cluster, vip), owner);
    });

    test('finishes on another host after an interruption, also under sudo', async (context) => {
      using traffic = await Traffic.start(cluster.client, vip, 5);
      const first = await startRotation(node1, 'alias-of-node3');
      await first.waitForLine(/^encrypting/, { timeoutMs: CLUSTER_TIMEOUT_MS });
      first.write('\x03');
      await first.exit;
      const former = await allKeys();
      assert.ok(former.length > cluster.nodes.length);
      const second = await startRotation(node2, 'alias-of-node3', 'sudo lbctl');
      assert.equal((await second.exit).code, 0, second.stdout);
      await assertRotated(former);
      await traffic.assertNoFailure(context);
    });

    test('names a host that is down, and goes on when that is forgotten', async (context) => {
      const former = await allKeys([node1, node2]);
      await node3.losePower();
      for (const node of [node1, node2])
        await until(`${node.name} to miss node3`, async () =>
          (await node.status()).election?.members.some(({ state }) => state === 'dead'),
        );
      const refused = await startRotation(node1);
      assert.equal((await refused.exit).code, 1, refused.stdout);
      context.diagnostic(refused.stdout);
      assert.deepEqual(await allKeys([node1, node2]), former);
      await node1.type(/"(lbctl forget node3)"/.exec(refused.stdout)?.[1] ?? assert.fail(refused.stdout));
      const repeated = await startRotation(node1);
      assert.equal((await repeated.exit).code, 0, repeated.stdout);
      context.diagnostic(repeated.stdout);
      await assertRotated(former, [node1, node2]);
    });
  });
});
