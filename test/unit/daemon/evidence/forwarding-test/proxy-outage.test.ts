import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { FORGET_PROXY_MS } from '../../../../../src/daemon/evidence/forwarding-test/proxy-watch.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { SETS } from '../../../../../src/placement/facts/facts.ts';
import { ForwardingCluster, type HostModel, VIP } from './forwarding-cluster.ts';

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

  for (const hosts of [2, 3, 20]) {
    test(`is a failure when a Service's port changes, with ${hosts} hosts`, async (t) => {
      const cluster = await atRest(t, hosts);
      cluster.set(0, EXITED);
      await cluster.run(OUTAGE_S);
      cluster.setServicePort(8_000);
      assert.deepEqual([await cluster.run(DETECTION_S), cluster.problems[0]], [[0], FAILURE]);
    });

    test(`is a failure if pods changed in the minute before it became unhealthy, with ${hosts} hosts`, async (t) => {
      const cluster = await atRest(t, hosts);
      cluster.replacePods([1]);
      assert.deepEqual(await cluster.run(60), []);
      cluster.set(0, { isKubeProxyStuck: true });
      assert.deepEqual([await cluster.run(OUTAGE_S + DETECTION_S), cluster.problems[0]], [[0], FAILURE]);
    });
  }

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

describe('beside a Service with outdated rules, the VIP of a Service whose only pod is no longer ready', () => {
  const SOLO = '192.0.2.201' as Ip;
  const [STAYS, MOVES] = [
    { web: true, solo: false },
    { web: true, solo: true },
  ];
  const handOvers = (cluster: ForwardingCluster) => ({
    web: cluster.handsOver(0, VIP),
    solo: cluster.handsOver(0, SOLO),
  });

  /** k3s stops on host 0, and Kubernetes marks its pods as not ready. */
  async function afterAgentStop(t: TestContext, hosts: number, all?: Partial<HostModel>) {
    const cluster = new ForwardingCluster(t, hosts, all);
    const webOnOwner = cluster.addPods([0, 1]).slice(0, 1);
    const solo = cluster.addPods([0], 'solo');
    cluster.restart(0, true);
    await cluster.run(5);
    cluster.set(0, EXITED);
    await cluster.run(OUTAGE_S);
    cluster.set(0, { isReady: false });
    cluster.list([...webOnOwner, ...solo], 'not-ready');
    await cluster.run(DETECTION_S);
    return cluster;
  }

  for (const hosts of [2, 3, 20])
    test(`stays until the pod is replaced, with ${hosts} hosts`, async (t) => {
      const cluster = await afterAgentStop(t, hosts);
      assert.deepEqual([handOvers(cluster), cluster.problems[0]], [STAYS, FAILURE]);
      await cluster.run(FORGET_S);
      assert.deepEqual(handOvers(cluster), STAYS);
      cluster.addPods([1], 'solo');
      await cluster.run(3);
      assert.deepEqual(handOvers(cluster), MOVES);
    });

  test("stays when the other Service's port changes", async (t) => {
    const cluster = await atRest(t, 3);
    const solo = cluster.addPods([0], 'solo');
    cluster.restart(0, true);
    await cluster.run(5);
    cluster.set(0, EXITED);
    cluster.list(solo, 'not-ready');
    cluster.setServicePort(8_000);
    await cluster.run(OUTAGE_S);
    assert.deepEqual(handOvers(cluster), STAYS);
  });

  test('stays under iptables-legacy, whose rules lbd cannot see', async (t) => {
    const cluster = await afterAgentStop(t, 3, { hidesRules: true });
    assert.deepEqual(handOvers(cluster), STAYS);
  });

  test("stays when the other Service's pods are replaced on other nodes", async (t) => {
    const cluster = await afterAgentStop(t, 3);
    cluster.replacePods([2]);
    await cluster.run(DETECTION_S);
    assert.deepEqual(handOvers(cluster), STAYS);
  });

  const restarts: readonly (readonly [string, Partial<HostModel>])[] = [
    ['restarts', {}],
    ['crashes', { crashes: true }],
  ];
  for (const [when, change] of restarts)
    test(`stays when lbd ${when}`, async (t) => {
      const cluster = await afterAgentStop(t, 3);
      cluster.set(0, change);
      cluster.restart(0, true);
      for (let second = 0; second < 30; second++, await cluster.run(1))
        assert.deepEqual(handOvers(cluster), STAYS);
    });

  for (const restarts of [false, true])
    test(`moves when lbd ${restarts ? 'restarts without' : 'loses'} the API server, and misses a new pod`, async (t) => {
      const cluster = await afterAgentStop(t, 3);
      cluster.set(0, { stalePods: restarts ? 'unlisted' : cluster.pods });
      if (restarts) cluster.restart(0, true);
      cluster.addPods([1], 'solo');
      await cluster.run(3);
      assert.deepEqual(handOvers(cluster), MOVES);
    });

  test('moves when the rules are removed too', async (t) => {
    const cluster = await afterAgentStop(t, 3);
    cluster.set(0, { hasRules: false });
    await cluster.run(3);
    assert.deepEqual(handOvers(cluster), MOVES);
  });

  test('moves when other hosts can still use a terminating pod', async (t) => {
    const cluster = await afterAgentStop(t, 3);
    cluster.list(cluster.addPods([1], 'solo'), 'terminating');
    await cluster.run(3);
    assert.deepEqual(handOvers(cluster), MOVES);
  });

  test('moves if kube-proxy has seen that change', async (t) => {
    const cluster = await atRest(t, 3);
    cluster.list(cluster.addPods([0], 'solo'), 'not-ready');
    cluster.restart(0, true);
    await cluster.run(5);
    cluster.set(0, EXITED);
    cluster.replacePods([1]);
    await cluster.run(OUTAGE_S);
    assert.deepEqual(handOvers(cluster), MOVES);
  });

  test('is no longer gossiped once kube-proxy is back', async (t) => {
    const cluster = await afterAgentStop(t, 3);
    assert.deepEqual(cluster.watch(0).facts.vipsWithoutEndpoints, [SOLO]);
    cluster.set(0, { runsKubeProxy: true });
    await cluster.run(DETECTION_S);
    assert.deepEqual([cluster.watch(0).facts.vipsWithoutEndpoints, cluster.problems[0]], [[], []]);
  });

  test('is one of a limited number', async (t) => {
    const cluster = await atRest(t, 2);
    const { max } = SETS.vipsWithoutEndpoints;
    const pods = Array.from({ length: max + 1 }, (_, index) => cluster.addPods([0], `tenant${index}`));
    cluster.restart(0, true);
    await cluster.run(5);
    cluster.set(0, EXITED);
    cluster.list(pods.flat(), 'not-ready');
    await cluster.run(OUTAGE_S);
    assert.equal(cluster.watch(0).facts.vipsWithoutEndpoints?.length, max);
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

  test('when no host can write a change', async (t) => {
    const cluster = await atRest(t, 3);
    cluster.replacePods([1]);
    await cluster.run(60);
    for (const index of cluster.hosts.keys()) cluster.set(index, { isKubeProxyStuck: true });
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
    cluster.set(0, { lastProxySyncMs: cluster.nowMs });
    assert.deepEqual([await cluster.run(60), cluster.problems[0]], [[], WARNING]);
  });
});
