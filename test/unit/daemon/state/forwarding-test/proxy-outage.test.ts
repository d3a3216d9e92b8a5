import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { FORGET_PROXY_MS } from '../../../../../src/daemon/state/forwarding-test/proxy-watch.ts';
import { ForwardingCluster, type HostModel } from './forwarding-cluster.ts';

const EXITED = { runsKubeProxy: false };
const WARNING = ['kube-proxy-down'];
const FAILURE = ['host-not-forwarding', 'kube-proxy-down'];
/** In virtual time: until an outage counts, and until a host with stale rules is failing. */
const [OUTAGE_S, DETECTION_S] = [38, 10];
const FORGET_S = FORGET_PROXY_MS / 1_000 + 70;

async function atRest(t: TestContext, hosts: number, all?: Partial<HostModel>) {
  const cluster = new ForwardingCluster(t, hosts, all);
  cluster.addPods([hosts - 1]);
  await cluster.run(5);
  return cluster;
}

describe('a kube-proxy that leaves its rules behind', () => {
  const cases: readonly (readonly [string, Partial<HostModel>, Partial<HostModel>?])[] = [
    ['has exited', EXITED],
    ['has exited under iptables-legacy', EXITED, { hidesRules: true }],
    ['is unhealthy', { isKubeProxyStuck: true }],
  ];
  for (const hosts of [2, 3])
    for (const [when, fault, all] of cases)
      test(`and ${when} is a warning, and a failure once pods change, with ${hosts} hosts`, async (t) => {
        const cluster = await atRest(t, hosts, all);
        cluster.set(0, fault);
        assert.deepEqual([await cluster.run(20), cluster.problems[0]], [[], []]);
        assert.deepEqual([await cluster.run(OUTAGE_S - 20), cluster.problems[0]], [[], WARNING]);
        assert.deepEqual([await cluster.run(FORGET_S), cluster.problems[0]], [[], WARNING]);
        cluster.restart(0);
        cluster.replacePods([1]);
        assert.deepEqual([await cluster.run(DETECTION_S), cluster.problems[0]], [[0], FAILURE]);
        cluster.set(0, { stalePods: 'unlisted' });
        cluster.restart(0);
        await cluster.run(FORGET_S);
        assert.deepEqual([cluster.yielding(), cluster.yielding('Local')], [[0], [0]]);
        cluster.set(0, { runsKubeProxy: true, isKubeProxyStuck: false, stalePods: undefined });
        await cluster.run(DETECTION_S);
        assert.deepEqual([cluster.yielding(), cluster.problems[0]], [[], []]);
      });

  for (const crashes of [false, true])
    test(`is a failure if it exits and pods change while lbd ${crashes ? 'crashes' : 'restarts'}`, async (t) => {
      const cluster = await atRest(t, 3, { crashes });
      cluster.set(0, EXITED);
      cluster.replacePods([1]);
      cluster.restart(0);
      assert.deepEqual(await cluster.run(OUTAGE_S), [0]);
    });

  test('is a failure when a new Service has no rules', async (t) => {
    const cluster = await atRest(t, 3);
    cluster.set(0, EXITED);
    cluster.addPods([1], 'other');
    assert.deepEqual(await cluster.run(OUTAGE_S), [0]);
  });

  test('stays a failure while it crashes before it has written its rules', async (t) => {
    const cluster = await atRest(t, 3);
    cluster.set(0, { ...EXITED, isKubeProxyNew: true });
    cluster.replacePods([1]);
    await cluster.run(OUTAGE_S);
    for (const runsKubeProxy of [true, false, true, false]) {
      cluster.set(0, { runsKubeProxy });
      await cluster.run(5);
      assert.deepEqual(cluster.yielding(), [0]);
    }
  });

  test('is reported for ever on a single host', async (t) => {
    const cluster = await atRest(t, 1);
    cluster.set(0, EXITED);
    cluster.replacePods([0]);
    await cluster.run(FORGET_S);
    assert.deepEqual(cluster.problems, [FAILURE]);
  });
});

describe('no VIP moves', () => {
  test('when kube-proxy restarts for some seconds while pods change', async (t) => {
    const cluster = await atRest(t, 3);
    cluster.set(0, EXITED);
    cluster.replacePods([1]);
    assert.deepEqual(await cluster.run(20), []);
    cluster.set(0, { runsKubeProxy: true });
    assert.deepEqual([await cluster.run(60), cluster.problems.flat()], [[], []]);
  });

  test('when it exits while lbd restarts, and no pod changes', async (t) => {
    const cluster = await atRest(t, 3);
    cluster.set(0, EXITED);
    cluster.restart(0);
    assert.deepEqual([await cluster.run(120), cluster.problems[0]], [[], WARNING]);
  });

  test('when it has exited, and a Service only gains a pod', async (t) => {
    const cluster = await atRest(t, 3);
    cluster.set(0, EXITED);
    cluster.addPods([1]);
    assert.deepEqual([await cluster.run(120), cluster.problems[0]], [[], WARNING]);
  });

  test('when it exits shortly after it has seen a change', async (t) => {
    const cluster = await atRest(t, 3);
    cluster.replacePods([1]);
    await cluster.run(2);
    cluster.set(0, EXITED);
    assert.deepEqual(await cluster.run(120), []);
  });

  for (const gapS of [0, 7, 20])
    test(`when it exits on all hosts, ${gapS} s apart, and pods change`, async (t) => {
      const cluster = await atRest(t, 3);
      for (const index of cluster.hosts.keys()) {
        cluster.set(index, EXITED);
        await cluster.run(gapS);
      }
      cluster.replacePods([1]);
      assert.deepEqual([await cluster.run(120), cluster.states], [[], ['failing', 'failing', 'failing']]);
    });

  test('when Cilium replaces it host by host', async (t) => {
    const cluster = await atRest(t, 3);
    for (const index of cluster.hosts.keys()) {
      cluster.set(index, { ...EXITED, hasCilium: true });
      cluster.replacePods([1]);
      assert.deepEqual([await cluster.run(120), cluster.problems.flat()], [[], []]);
    }
  });

  test('when it is unhealthy because of one IP family, but writes the changes of the other', async (t) => {
    const cluster = await atRest(t, 3);
    cluster.set(0, { isKubeProxyStuck: true });
    await cluster.run(OUTAGE_S);
    cluster.replacePods([1]);
    cluster.set(0, { lastProxySync: 2 });
    assert.deepEqual([await cluster.run(60), cluster.problems[0]], [[], WARNING]);
  });
});
