/** A host whose own firewall drops its test connections. Host 0 owns the VIP. */

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { WARN_OF_BLOCK_AFTER_MS } from '../../../../../src/daemon/evidence/forwarding-test/test-warnings.ts';
import { MAX_PAUSE_MS } from '../../../../../src/daemon/evidence/forwarding-test/verdict.ts';
import { ForwardingCluster } from './forwarding-cluster.ts';

const BLOCKED = { forcedResult: 'blocked' } as const;
const WARNING = ['forwarding-test-blocked'];
const WARNED_S = WARN_OF_BLOCK_AFTER_MS / 1_000 + 2;

async function provenPair(t: TestContext, pods = [0, 1]): Promise<ForwardingCluster> {
  const cluster = new ForwardingCluster(t, 2);
  cluster.addPods(pods);
  await cluster.run(5);
  return cluster;
}

test('a blocked test is no proof even if all hosts have that firewall', async (t) => {
  const cluster = await provenPair(t);
  for (const host of [0, 1]) cluster.set(host, BLOCKED);
  await cluster.objectionTo(0, 1);
  await cluster.run(3);
  assert.deepEqual(
    [cluster.factsOf(0).lastTestV4, await cluster.objectionTo(0, 1)],
    ['blocked', 'test-blocked'],
  );
});

test('a blocked host notices without an offer that its firewall is fixed, and the other host opens no connections meanwhile', async (t) => {
  const cluster = await provenPair(t);
  cluster.set(1, BLOCKED);
  await cluster.objectionTo(0, 1);
  await cluster.run(5);
  const connections = cluster.accepted.length;
  await cluster.run(300);
  assert.deepEqual([cluster.accepted.length, cluster.knownObjectionTo(0, 1)], [connections, 'test-blocked']);
  cluster.set(1, { forcedResult: undefined });
  await cluster.run(MAX_PAUSE_MS / 1_000 + 2);
  assert.equal(cluster.knownObjectionTo(0, 1), undefined);
});

test('a host that has all pods is blocked if it cannot connect to its own', async (t) => {
  const cluster = await provenPair(t, [1]);
  cluster.set(1, BLOCKED);
  assert.equal(await cluster.objectionTo(0, 1), 'test-blocked');
});

for (const pods of [[0, 1], [1]])
  test(`a blocked host warns beside a proven one until its firewall is fixed, with pods on ${pods}`, async (t) => {
    const cluster = await provenPair(t, pods);
    cluster.set(1, BLOCKED);
    for (let restarts = 0; restarts < 2; restarts++) {
      cluster.restart(1);
      await cluster.run(WARNED_S);
      for (let second = 0; second < 70; second++)
        assert.deepEqual([await cluster.run(1), cluster.problems], [[], [[], WARNING]]);
    }
    cluster.set(1, { forcedResult: undefined });
    await cluster.run(MAX_PAUSE_MS / 1_000 + 2);
    assert.deepEqual(cluster.problems, [[], []]);
  });

for (const hosts of [1, 2, 20])
  test(`no host ever warns if all ${hosts} get the firewall`, async (t) => {
    const cluster = new ForwardingCluster(t, hosts);
    cluster.addPods([0, hosts - 1]);
    await cluster.run(5);
    for (const index of cluster.hosts.keys()) cluster.set(index, BLOCKED);
    cluster.restart(0);
    for (let second = 0; second < 70; second++) {
      await cluster.run(1);
      assert.deepEqual(cluster.problems.flat(), []);
    }
    assert.ok(cluster.watches.every(({ facts }) => facts.lastTestV4 === 'blocked'));
  });

test('a blocked host does not warn while no VIP needs the pod network', async (t) => {
  const cluster = await provenPair(t, []);
  cluster.addPods([0, 1], 'kube-system');
  cluster.set(1, BLOCKED);
  cluster.restart(1);
  await cluster.run(60);
  const state = [cluster.states[0], cluster.watch(1).facts.lastTestV4, cluster.problems];
  assert.deepEqual(state, ['proven', 'blocked', [[], []]]);
});
