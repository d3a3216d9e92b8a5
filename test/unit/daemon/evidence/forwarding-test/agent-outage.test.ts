import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { instant } from '../../../../../src/lib/time.ts';
import { ForwardingCluster } from './forwarding-cluster.ts';

const ANSWERING = { agent: { kind: 'answering' } } as const;
const WARNING = ['kube-proxy-down'];
const FAILURE = ['host-not-forwarding', 'kube-proxy-down'];
/** In virtual time: until an outage counts, and until a host with stale backends is failing. */
const [OUTAGE_S, DETECTION_S] = [30, 10];

async function atRest(t: TestContext, hosts = 3) {
  const cluster = new ForwardingCluster(t, hosts, { runsKubeProxy: false, hasCilium: true, ...ANSWERING });
  cluster.addPods([hosts - 1]);
  await cluster.run(15);
  return cluster;
}

function silentSince(cluster: ForwardingCluster, agoMs = 0) {
  return { agent: { kind: 'silent', answeredAt: instant(cluster.nowMs - agoMs) } } as const;
}

for (const hosts of [2, 3, 20])
  test(`a silent cilium-agent is a warning, and a failure once pods change, with ${hosts} hosts`, async (t) => {
    const cluster = await atRest(t, hosts);
    cluster.set(0, silentSince(cluster));
    assert.deepEqual([await cluster.run(20), cluster.problems[0]], [[], []]);
    assert.deepEqual([await cluster.run(OUTAGE_S), cluster.problems[0]], [[], WARNING]);
    assert.match(cluster.watch(0).problems()[0]?.text ?? '', /^cilium-agent on this host does not answer/);
    cluster.replacePods([1]);
    assert.deepEqual([await cluster.run(DETECTION_S), cluster.problems[0]], [[0], FAILURE]);
    cluster.set(0, ANSWERING);
    await cluster.run(DETECTION_S);
    assert.deepEqual([cluster.yielding(), cluster.problems[0]], [[], []]);
  });

test('pods that changed before the helper noticed the silence count as unwritten', async (t) => {
  const cluster = await atRest(t);
  cluster.replacePods([1]);
  await cluster.run(4);
  cluster.set(0, silentSince(cluster, 5_000));
  assert.deepEqual(await cluster.run(OUTAGE_S + DETECTION_S), [0]);
});

test('pods that changed well before the last answer count as written', async (t) => {
  const cluster = await atRest(t);
  cluster.replacePods([1]);
  await cluster.run(10);
  cluster.set(0, silentSince(cluster));
  assert.deepEqual(await cluster.run(OUTAGE_S + DETECTION_S), []);
});

test('a restart of each agent moves nothing, even while pods change', async (t) => {
  const cluster = await atRest(t);
  for (const index of cluster.hosts.keys()) {
    cluster.set(index, silentSince(cluster));
    cluster.replacePods([1]);
    assert.deepEqual([await cluster.run(20), cluster.problems.flat()], [[], []]);
    cluster.set(index, ANSWERING);
    assert.deepEqual([await cluster.run(OUTAGE_S), cluster.problems.flat()], [[], []]);
  }
});

test('nothing moves if all agents are silent', async (t) => {
  const cluster = await atRest(t);
  for (const index of cluster.hosts.keys()) cluster.set(index, silentSince(cluster));
  cluster.replacePods([1]);
  assert.deepEqual(await cluster.run(4 * OUTAGE_S), []);
});

test('the failure outlasts a restart of lbd, whose new helper gets no answer', async (t) => {
  const cluster = await atRest(t);
  cluster.set(0, silentSince(cluster));
  cluster.replacePods([1]);
  await cluster.run(OUTAGE_S + DETECTION_S);
  cluster.set(0, { agent: { kind: 'unknown' } });
  cluster.restart(0);
  await cluster.run(OUTAGE_S);
  assert.deepEqual([cluster.yielding(), cluster.problems[0]], [[0], FAILURE]);
});

test('an agent that has never answered is not reported', async (t) => {
  const cluster = new ForwardingCluster(t, 3, {
    runsKubeProxy: false,
    hasCilium: true,
    agent: { kind: 'unknown' },
  });
  cluster.addPods([1]);
  assert.deepEqual([await cluster.run(4 * OUTAGE_S), cluster.problems.flat()], [[], []]);
});

test('the outage ends when kube-proxy takes over', async (t) => {
  const cluster = await atRest(t);
  cluster.set(0, { ...silentSince(cluster), runsKubeProxy: true });
  await cluster.run(4 * OUTAGE_S);
  cluster.replacePods([1]);
  assert.deepEqual([await cluster.run(OUTAGE_S), cluster.problems.flat()], [[], []]);
});
