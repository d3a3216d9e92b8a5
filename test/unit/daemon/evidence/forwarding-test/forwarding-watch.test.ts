import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { MAX_BOOT_WAIT_MS } from '../../../../../src/daemon/evidence/forwarding-test/boot-phase.ts';
import { FRESH_MS } from '../../../../../src/daemon/evidence/forwarding-test/family-test.ts';
import { SAVED_FORWARDING } from '../../../../../src/daemon/evidence/forwarding-test/saved-forwarding.ts';
import {
  KEEP_FAILURE_MS,
  MAX_PAUSE_MS,
  RECOVERY_DAMPING,
} from '../../../../../src/daemon/evidence/forwarding-test/verdict.ts';
import {
  CONNECTIONS_TO_REACH,
  MAX_WITNESSES,
} from '../../../../../src/daemon/evidence/forwarding-test/witness.ts';
import { ForwardingCluster, type HostModel } from './forwarding-cluster.ts';

/** In virtual time. A layer 2 VIP moves 5 s later. */
const DETECTION_S = 10;
const KILLED = { runsKubeProxy: false, hasRules: false };

async function atRest(t: TestContext, hosts: number, pods: readonly number[], all?: Partial<HostModel>) {
  const cluster = new ForwardingCluster(t, hosts, all);
  cluster.addPods(pods);
  await cluster.run(5);
  return cluster;
}

describe('a host leaves its VIPs to the others', () => {
  const cases: readonly (readonly [
    string,
    number,
    readonly number[],
    Partial<HostModel>,
    Partial<HostModel>?,
  ])[] = [
    ['when it loses its routes', 3, [1, 2], { hasRoutes: false }],
    ['when it loses its routes, and the only other host has all pods', 2, [1], { hasRoutes: false }],
    [
      'when its tunnel fails and its Node becomes NotReady',
      3,
      [1, 2],
      { isTunnelBroken: true, isReady: false },
    ],
    ['when IP forwarding is turned off', 2, [0, 1], { hasIpForwarding: false }],
    ['when kube-proxy and its rules disappear', 3, [0, 1, 2], KILLED],
    ['when they disappear, and there are no pods', 2, [], KILLED],
    ['when they disappear under iptables-legacy', 2, [0, 1], KILLED, { hidesRules: true }],
    ['when a running kube-proxy does not restore its rules', 2, [0, 1], { hasRules: false }],
  ];
  for (const [when, hosts, pods, fault, all] of cases)
    test(`${when}, also after restarts of lbd, until it is repaired`, async (t) => {
      const cluster = await atRest(t, hosts, pods, all);
      const healthy = { ...cluster.hosts[0] };
      cluster.set(0, fault);
      assert.deepEqual(await cluster.run(DETECTION_S), [0]);
      assert.equal(cluster.watch(0).problems()[0]?.code, 'host-not-forwarding');
      assert.deepEqual(
        cluster.yielding('Local'),
        (fault.hasRules ?? fault.hasIpForwarding) === false ? [0] : [],
      );
      for (const index of cluster.hosts.keys()) cluster.restart(index);
      for (let second = 0; second < 20; second++, await cluster.run(1))
        assert.deepEqual(cluster.yielding(), [0]);
      cluster.set(0, healthy);
      await cluster.run(DETECTION_S);
      assert.deepEqual([cluster.yielding(), cluster.watch(0).problems()], [[], []]);
    });

  for (const [when, hosts, pods, fault, all] of cases)
    test(`${when}, while lbd restarts`, async (t) => {
      const cluster = await atRest(t, hosts, pods, all);
      cluster.set(0, fault);
      cluster.restart(0);
      assert.deepEqual(await cluster.run(DETECTION_S), [0]);
    });

  test('when the first pods appear, and its CNI is down', async (t) => {
    const cluster = await atRest(t, 3, []);
    cluster.set(0, { hasRoutes: false });
    assert.deepEqual([await cluster.run(60), cluster.states], [[], ['unknown', 'unknown', 'unknown']]);
    cluster.addPods([1, 2]);
    assert.deepEqual(await cluster.run(DETECTION_S), [0]);
  });

  test('when it loses the API server together with its tunnel, and after a restart without it', async (t) => {
    const cluster = await atRest(t, 3, [1, 2]);
    cluster.set(0, { isTunnelBroken: true, stalePods: cluster.pods });
    assert.deepEqual(await cluster.run(DETECTION_S), [0]);
    cluster.set(0, { stalePods: 'unlisted' });
    cluster.restart(0);
    await cluster.run(60);
    assert.deepEqual(cluster.yielding(), [0]);
  });

  test('when it loses the tunnel to the only other host, which then cannot reach its pods either', async (t) => {
    const cluster = await atRest(t, 2, [0, 1]);
    cluster.set(0, { hasRoutes: false, isTunnelBroken: true });
    assert.deepEqual([await cluster.run(DETECTION_S), cluster.states], [[0], ['failing', 'unknown']]);
  });

  test('when it loses its routes after a restart without the API server, until they return', async (t) => {
    const cluster = await atRest(t, 3, [1, 2]);
    for (const hasRoutes of [false, true]) {
      cluster.set(0, { stalePods: 'unlisted' });
      cluster.restart(0);
      await cluster.run(5);
      cluster.set(0, { hasRoutes });
      await cluster.run(DETECTION_S);
      assert.deepEqual(cluster.yielding(), hasRoutes ? [] : [0]);
    }
  });

  test('also as soon as the only pod is back from a restart', async (t) => {
    const cluster = await atRest(t, 3, [1]);
    cluster.set(0, { hasRoutes: false });
    for (const [gapS, state] of [
      [20, 'failing'],
      [KEEP_FAILURE_MS / 1_000 + 60, 'unknown'],
    ] as const) {
      await cluster.run(DETECTION_S);
      cluster.pods = [];
      cluster.addPods([]);
      await cluster.run(gapS);
      assert.equal(cluster.states[0], state);
      cluster.addPods([1]);
    }
  });

  test('when the other host is unknown, but passes a new test', async (t) => {
    const cluster = await atRest(t, 2, [0, 1], { forcedResult: 'blocked' });
    cluster.set(1, { forcedResult: undefined });
    cluster.set(0, { forcedResult: undefined, hasRoutes: false });
    assert.deepEqual(await cluster.run(DETECTION_S), [0]);
  });

  test('throughout such a restart, because pods of kube-system keep the others proven', async (t) => {
    const cluster = await atRest(t, 3, [1]);
    const system = cluster.addPods([2], 'kube-system');
    cluster.set(0, { hasRoutes: false });
    await cluster.run(DETECTION_S);
    cluster.pods = [...system];
    cluster.addPods([]);
    for (let second = 0; second < 20; second++) assert.deepEqual(await cluster.run(1), [0]);
  });

  test('without a break when its boot phase ends at the limit', async (t) => {
    const cluster = await atRest(t, 3, [1, 2]);
    cluster.set(0, { boot: 'second', hasRoutes: false });
    cluster.restart(0);
    for (let ms = 0; ms < MAX_BOOT_WAIT_MS + 20_000; ms += 1_000) assert.deepEqual(await cluster.run(1), [0]);
    assert.deepEqual([cluster.watch(0).isBooting, cluster.states[0]], [false, 'failing']);
  });

  test('when it is not a node, also after a restart without the API server, but not if it has a proxy', async (t) => {
    const cluster = await atRest(t, 3, [], { runsKubeProxy: false });
    cluster.set(0, { hasNode: false, hasRules: false });
    cluster.set(1, { hasNode: false });
    assert.deepEqual(await cluster.run(2), [0]);
    cluster.set(0, { stalePods: 'unlisted' });
    cluster.restart(0);
    await cluster.run(30);
    assert.deepEqual([cluster.yielding(), cluster.watch(0).problems()], [[0], []]);
  });

  test('when its Node is NetworkUnavailable, and nothing proves it', async (t) => {
    const cluster = await atRest(t, 2, []);
    cluster.set(0, { networkUnavailable: true });
    assert.deepEqual(await cluster.run(1), [0]);
    cluster.set(1, { networkUnavailable: true });
    assert.deepEqual(await cluster.run(1), []);
  });
});

describe('no VIP moves, and no problem is raised,', () => {
  const breakPods = (health: 'crashed' | 'isolated') => (cluster: ForwardingCluster) => {
    for (const pod of cluster.pods) if (pod.namespace === 'default') pod.health = health;
  };
  const cases: readonly (readonly [string, (cluster: ForwardingCluster) => void, Partial<HostModel>?])[] = [
    ["when the CNI's agent restarts", (cluster) => cluster.set(0, { networkUnavailable: true })],
    ["by one tenant's NetworkPolicy", breakPods('isolated')],
    ["by one tenant's crashed pods", breakPods('crashed')],
    ['when the node with the targets dies', (cluster) => cluster.set(1, { isAlive: false })],
    ['when that node shuts down', (cluster) => cluster.set(1, { isAlive: false, diesAs: 'stopped' })],
    [
      'by a firewall that blocks the test on all hosts',
      (cluster) => {
        for (const index of cluster.hosts.keys()) cluster.set(index, { forcedResult: 'blocked' });
      },
    ],
    ['on a host that is short of CPU time', (cluster) => cluster.set(0, { forcedResult: 'inconclusive' })],
    [
      'with verify_forwarding = false',
      (cluster) => cluster.set(0, { hasRoutes: false, ...KILLED }),
      { isEnabled: false },
    ],
    [
      'when a host loses only the API server, and its targets are replaced',
      (cluster) => {
        cluster.set(0, { stalePods: cluster.pods });
        cluster.pods = cluster.pods.filter(({ on }) => on !== 1);
        cluster.addPods([1]);
      },
    ],
  ];
  // Host 0 has only the targets on host 1, while all others pass with the pod on host 0.
  for (const hosts of [2, 3])
    for (const [when, act, all] of cases)
      test(`${when}, with ${hosts} hosts`, async (t) => {
        const cluster = await atRest(t, hosts, [1], all);
        cluster.addPods([0], 'kube-system');
        cluster.addPods([], 'other');
        await cluster.run(5);
        act(cluster);
        cluster.set(0, { isReady: false });
        assert.deepEqual(await cluster.run(120), []);
        assert.deepEqual(
          cluster.watches.flatMap((watch) => watch.problems()),
          [],
        );
      });

  test('when the node with the targets dies, and has no lbd', async (t) => {
    const cluster = await atRest(t, 3, [0, 1]);
    cluster.set(1, { runsLbd: false, isAlive: false });
    assert.deepEqual([await cluster.run(120), cluster.watch(0).problems()], [[], []]);
  });

  test("when the CNI's agent restarts on the node that has all pods", async (t) => {
    const cluster = await atRest(t, 2, [0]);
    cluster.set(0, { networkUnavailable: true });
    assert.deepEqual(await cluster.run(30), []);
  });

  test('when routes are missing for three seconds', async (t) => {
    const cluster = await atRest(t, 3, [1, 2]);
    cluster.set(0, { hasRoutes: false });
    assert.deepEqual(await cluster.run(3), []);
    cluster.set(0, { hasRoutes: true });
    assert.deepEqual(await cluster.run(30), []);
  });

  test('by a shared fault of which only one host has a sign', async (t) => {
    const cluster = await atRest(t, 5, [0, 1, 2]);
    for (const index of cluster.hosts.keys())
      cluster.set(index, { isTunnelBroken: true, isReady: index > 0 });
    assert.deepEqual([await cluster.run(60), new Set(cluster.states)], [[], new Set(['unknown'])]);
  });
});

describe('only a connection across the pod network', () => {
  test('proves a host', async (t) => {
    const cluster = await atRest(t, 2, [0]);
    assert.deepEqual(cluster.states, ['unknown', 'proven']);
  });

  test('convicts one: the node with all pods of kube-system loses its tunnel, beside a UDP Service', async (t) => {
    const cluster = new ForwardingCluster(t, 3);
    cluster.addPods([0], 'kube-system');
    cluster.addPods([1], 'default', 'UDP');
    await cluster.run(5);
    cluster.set(0, { isTunnelBroken: true });
    for (const index of cluster.hosts.keys()) cluster.set(index, { isReady: false });
    assert.deepEqual([await cluster.run(60), cluster.states], [[0], ['failing', 'unknown', 'proven']]);
  });

  for (const hosts of [2, 3])
    test(`convicts one: NetworkPolicies shield the DNS pod and a UDP pod, with ${hosts} hosts`, async (t) => {
      const cluster = new ForwardingCluster(t, hosts);
      for (const pod of [...cluster.addPods([1], 'kube-system'), ...cluster.addPods([1], 'default', 'UDP')])
        pod.health = 'isolated';
      assert.deepEqual([await cluster.run(60), cluster.problems.flat()], [[], []]);
    });
});

describe('pods that refuse one host', () => {
  const cases = [
    ['do not convict it if they are of one tenant', ['other'], []],
    ['convict it if they are of two', ['other', 'third'], [0]],
    ['convict it if they are of kube-system too', ['other', 'kube-system'], [0]],
  ] as const;
  for (const [what, namespaces, yielding] of cases)
    test(what, async (t) => {
      const cluster = new ForwardingCluster(t, 3);
      for (const pod of namespaces.flatMap((namespace) => cluster.addPods([1], namespace))) pod.refuses = 0;
      assert.deepEqual(await cluster.run(60), yielding);
    });

  test('keep it failing only while a witness reaches them', async (t) => {
    const cluster = new ForwardingCluster(t, 3);
    const pods = cluster.addPods([1]);
    cluster.addPods([0], 'kube-system');
    for (const pod of pods) pod.refuses = 0;
    await cluster.run(2 * (KEEP_FAILURE_MS / 1_000));
    assert.equal(cluster.states[0], 'failing');
    for (const pod of pods) pod.health = 'isolated';
    await cluster.run((KEEP_FAILURE_MS + 3 * MAX_PAUSE_MS) / 1_000);
    assert.deepEqual([cluster.yielding(), cluster.states[0]], [[], 'unknown']);
  });
});

describe("a host that misses only one tenant's pods, which its witnesses reach,", () => {
  const WARNING = ['pods-unreachable'];

  /** As with k3s, host 0 has all pods of kube-system. Its only target is the pod of `shop` on host 1. */
  async function withShop(t: TestContext, hosts: number) {
    const cluster = new ForwardingCluster(t, hosts);
    cluster.addPods([0]);
    cluster.addPods([0], 'kube-system');
    const [pod = assert.fail()] = cluster.addPods([1], 'shop');
    await cluster.run(5);
    return { cluster, pod };
  }

  /** Asserts each second that no VIP moves, and that no host but `failing` reports a problem. */
  async function assertQuiet(cluster: ForwardingCluster, failing: readonly number[] = []) {
    for (let second = 0; second < 120; second++) {
      const yielding = await cluster.run(1);
      const reporting = cluster.problems.flatMap((codes, index) => (codes.length > 0 ? index : []));
      assert.deepEqual(
        [...yielding, ...reporting].filter((index) => !failing.includes(index)),
        [],
      );
    }
  }

  for (const hosts of [3, 20])
    test(`warns until its tunnel is repaired, also after a restart of lbd, with ${hosts} hosts`, async (t) => {
      const { cluster } = await withShop(t, hosts);
      cluster.set(0, { isTunnelBroken: true });
      for (let restarts = 0; restarts < 2; restarts++) {
        cluster.restart(0);
        await cluster.run(DETECTION_S);
        for (let second = 0; second < 100; second++)
          assert.deepEqual(
            [await cluster.run(1), cluster.problems[0], cluster.problems.flat()],
            [[], WARNING, WARNING],
          );
      }
      assert.match(cluster.watch(0).problems()[0]?.text ?? '', /namespace shop over IPv4/);
      cluster.set(0, { isTunnelBroken: false });
      await cluster.run(MAX_PAUSE_MS / 1_000 + 1);
      assert.deepEqual(cluster.problems.flat(), []);
    });

  test('warns of a policy that shuts it out, but only while it has no other pod to reach', async (t) => {
    const { cluster, pod } = await withShop(t, 3);
    pod.refuses = 0;
    cluster.restart(0);
    assert.deepEqual([await cluster.run(60), cluster.problems], [[], [WARNING, [], []]]);
    cluster.addPods([2], 'kube-system');
    await cluster.run(MAX_PAUSE_MS / 1_000 + 1);
    await assertQuiet(cluster);
  });

  test('does not warn if it misses them for a few seconds', async (t) => {
    const { cluster, pod } = await withShop(t, 3);
    let missed = 0;
    // Host 0 fails until the witness has reached the pod, and then twice more.
    pod.hasRoomFor = (host) =>
      host !== 0 || (cluster.watch(2).facts.reachedPods?.length === 1 && ++missed > 2) || missed > 2;
    cluster.restart(0);
    await assertQuiet(cluster);
    assert.ok(missed > 2, 'a witness has reached the pod');
  });

  test("does not warn if the pods' own host is failing", async (t) => {
    const { cluster, pod } = await withShop(t, 3);
    cluster.set(1, { hasIpForwarding: false });
    await cluster.run(DETECTION_S);
    pod.refuses = 0;
    cluster.restart(0);
    await assertQuiet(cluster, [1]);
  });

  for (const hosts of [2, 3])
    for (const health of ['isolated', 'crashed'] as const)
      test(`is not a host beside ${health} pods, with ${hosts} hosts`, async (t) => {
        const cluster = new ForwardingCluster(t, hosts);
        cluster.addPods([0], 'kube-system');
        for (const pod of cluster.addPods([1], 'shop')) pod.health = health;
        await assertQuiet(cluster);
      });
});

for (let lost = 1; lost <= CONNECTIONS_TO_REACH; lost++)
  test(`a broken tunnel is found in time if the witness loses its connection number ${lost}`, async (t) => {
    const cluster = await atRest(t, 3, [1]);
    let syns = 0;
    // The witness begins with its own test.
    for (const pod of cluster.pods) pod.hasRoomFor = (host) => host !== 2 || syns++ !== lost;
    cluster.set(0, { isTunnelBroken: true, isReady: false });
    assert.deepEqual(await cluster.run(DETECTION_S + CONNECTIONS_TO_REACH), [0]);
  });

describe('an overloaded pod', () => {
  /** Host 0 has the pod of kube-system, so its only target is the overloaded pod. The last host is its witness. */
  async function overloaded(t: TestContext, hosts: number, hasRoomFor: (host: number) => boolean) {
    const cluster = new ForwardingCluster(t, hosts);
    const [pod = assert.fail()] = cluster.addPods([1]);
    cluster.addPods([0], 'kube-system');
    await cluster.run(5);
    pod.hasRoomFor = hasRoomFor;
    cluster.set(0, { isReady: false });
    return cluster;
  }

  for (const hosts of [2, 3]) {
    for (const pattern of ['+', '++', '+-+-+-+', '++-++-++'])
      test(`convicts no host if it accepts a witness's SYNs as in ${pattern}, with ${hosts} hosts`, async (t) => {
        const answers = [...pattern];
        const cluster = await overloaded(t, hosts, (host) => host === hosts - 1 && answers.shift() === '+');
        assert.deepEqual([await cluster.run(300), cluster.problems.flat(), answers], [[], [], []]);
      });

    test(`convicts no host if it accepts all SYNs of a witness for a moment, with ${hosts} hosts`, async (t) => {
      let luckyAtMs: number | undefined;
      const cluster: ForwardingCluster = await overloaded(t, hosts, (host) => {
        if (host === hosts - 1) luckyAtMs ??= cluster.nowMs;
        return host === hosts - 1 && cluster.nowMs === luckyAtMs;
      });
      assert.deepEqual([await cluster.run(300), luckyAtMs !== undefined], [[], true]);
    });

    test(`hides a broken tunnel only while it is overloaded, with ${hosts} hosts`, async (t) => {
      let hasRoom = false;
      const cluster = await atRest(t, hosts, [1]);
      for (const pod of cluster.pods) pod.hasRoomFor = () => hasRoom;
      cluster.set(0, { isTunnelBroken: true, isReady: false });
      assert.deepEqual(await cluster.run(60), []);
      hasRoom = true;
      assert.deepEqual(await cluster.run(2 * (MAX_PAUSE_MS / 1_000) + DETECTION_S), [0]);
    });
  }

  test('does not hide a broken tunnel beside a healthy pod', async (t) => {
    let syns = 0;
    const cluster = await overloaded(t, 3, () => ++syns % 2 === 0);
    cluster.addPods([1]);
    cluster.set(0, { isTunnelBroken: true });
    assert.deepEqual(await cluster.run(DETECTION_S), [0]);
  });
});

describe('a host whose only target is a UDP pod', () => {
  /** Host 0 has all other pods. */
  async function withUdpPod(t: TestContext, hosts: number) {
    const cluster = new ForwardingCluster(t, hosts);
    cluster.addPods([0]);
    cluster.addPods([0], 'kube-system');
    const [pod = assert.fail()] = cluster.addPods([1], 'game', 'UDP');
    await cluster.run(5);
    return { cluster, pod };
  }

  for (const hosts of [2, 3, 20])
    test(`is not failing if that pod drops its test, but gets no optional move, with ${hosts} hosts`, async (t) => {
      const { cluster, pod } = await withUdpPod(t, hosts);
      pod.health = 'isolated';
      for (let second = 0; second < 70; second++) {
        const objection = await cluster.objectionTo(1, 0);
        assert.deepEqual(
          [objection, await cluster.run(1), cluster.problems.flat()],
          ['pod-test-failed', [], []],
        );
      }
    });

  test('stays failing while lbd restarts on its witness', async (t) => {
    const { cluster } = await withUdpPod(t, 3);
    cluster.pods = cluster.pods.filter(({ namespace }) => namespace !== 'default');
    cluster.addPods([1], 'default', 'UDP');
    cluster.set(0, { isTunnelBroken: true, isReady: false });
    await cluster.run(3 * DETECTION_S);
    cluster.restart(2);
    for (let second = 0; second < 70; second++, await cluster.run(1))
      assert.equal(cluster.states[0], 'failing', `after ${second} s`);
  });
});

describe('a test for a move', () => {
  const SILENT = { isTunnelBroken: true };
  const cases: readonly (readonly [string, number, readonly number[], Partial<HostModel>, string?])[] = [
    ['passes on a healthy host', 3, [0, 1, 2], {}],
    ['finds a dropped tunnel', 3, [0, 1, 2], SILENT, 'pod-test-failed'],
    ['finds it if the owner has all pods', 2, [0], SILENT, 'pod-test-failed'],
    ['finds it between two hosts that both have pods', 2, [0, 1], SILENT, 'pod-test-failed'],
    ['finds a kube-proxy that has just exited', 2, [0, 1], { runsKubeProxy: false }, 'kube-proxy-down'],
    ['finds IP forwarding turned off', 2, [0, 1], { hasIpForwarding: false }, 'proxy-test-failed'],
    ['lets the move go ahead without pods', 2, [], SILENT],
    ['lets it go ahead if the target has all pods', 2, [1], SILENT],
    ['finds a firewall that only the target has', 2, [0, 1], { forcedResult: 'blocked' }, 'test-blocked'],
  ];
  for (const [what, hosts, pods, fault, objection] of cases)
    test(what, async (t) => {
      const cluster = await atRest(t, hosts, pods);
      cluster.set(1, fault);
      assert.equal(await cluster.objectionTo(0, 1), objection);
      // The owner's own test may fail by now.
      await cluster.run(FRESH_MS / 1_000);
      assert.equal(await cluster.objectionTo(0, 1), objection);
    });

  test('is not made with verify_forwarding = false', async (t) => {
    const cluster = await atRest(t, 2, [0, 1], { isEnabled: false });
    cluster.set(1, SILENT);
    assert.deepEqual([await cluster.objectionTo(0, 1), cluster.counts.attempts], [undefined, 0]);
  });

  test('stops the move even if no host reaches any pod', async (t) => {
    const cluster = new ForwardingCluster(t, 2);
    for (const pod of cluster.addPods([0, 1])) pod.health = 'crashed';
    await cluster.run(5);
    assert.equal(await cluster.objectionTo(0, 1), 'pod-test-failed');
  });

  test('serves all VIPs for some seconds', async (t) => {
    const cluster = await atRest(t, 2, [0, 1]);
    cluster.accepted.length = 0;
    for (let count = 0; count < 100; count++) await cluster.objectionTo(0, 1);
    assert.equal(cluster.accepted.length, 1);
    await cluster.run(FRESH_MS / 1_000);
    await cluster.objectionTo(0, 1);
    assert.equal(cluster.accepted.length, 2);
  });

  test('no longer objects after a repair', async (t) => {
    const cluster = await atRest(t, 2, [0, 1]);
    cluster.set(1, SILENT);
    await cluster.objectionTo(0, 1);
    await cluster.run(100);
    cluster.set(1, { isTunnelBroken: false });
    await cluster.run(MAX_PAUSE_MS / 1_000 + 1);
    assert.equal(await cluster.objectionTo(0, 1), undefined);
  });

  for (const hosts of [2, 3])
    test(`follows a failover, and convicts the new owner, with ${hosts} hosts left`, async (t) => {
      const cluster = await atRest(t, hosts, [1]);
      cluster.addPods([0, 1], 'kube-system');
      cluster.set(0, SILENT);
      assert.deepEqual(await cluster.run(20), []);
      cluster.watch(0).testSoon(['v4']);
      assert.deepEqual(await cluster.run(DETECTION_S), [0]);
    });
});

describe('a failing host reports it, but keeps', () => {
  for (const fault of [{ hasRoutes: false }, KILLED]) {
    test(`its VIPs if all hosts have ${JSON.stringify(fault)}`, async (t) => {
      const cluster = await atRest(t, 3, [0, 1, 2]);
      for (const index of cluster.hosts.keys()) cluster.set(index, fault);
      assert.deepEqual([await cluster.run(60), cluster.states], [[], ['failing', 'failing', 'failing']]);
    });

    test(`its VIPs with ${JSON.stringify(fault)} if the other host is unknown`, async (t) => {
      const cluster = await atRest(t, 2, [0, 1]);
      cluster.set(1, { isEnabled: false });
      cluster.restart(1);
      cluster.set(0, fault);
      assert.deepEqual([await cluster.run(60), cluster.states], [[], ['failing', 'unknown']]);
    });
  }

  test('a VIP whose pods are all on that host', async (t) => {
    const cluster = await atRest(t, 3, [0]);
    cluster.addPods([1, 2], 'other');
    await cluster.run(3);
    cluster.restart(0, true);
    cluster.set(0, { hasRoutes: false });
    assert.deepEqual([await cluster.run(30), cluster.states[0]], [[], 'failing']);
    cluster.addPods([1]);
    assert.deepEqual(await cluster.run(3), [0]);
  });
});

test('healthy hosts at rest open no connections, and after a sign one to kube-system', async (t) => {
  const cluster = await atRest(t, 3, [0, 1, 2]);
  const before = { ...cluster.counts };
  cluster.addPods([0, 1, 2]);
  cluster.addPods([1], 'kube-system');
  await cluster.run(700);
  assert.deepEqual(cluster.counts, before);
  cluster.accepted.length = 0;
  cluster.set(0, { isReady: false });
  await cluster.run(30);
  assert.deepEqual([cluster.accepted, cluster.counts.gossipUpdates], [['kube-system'], before.gossipUpdates]);
});

test('a failing host backs off, and notices a repair without a sign', async (t) => {
  const cluster = await atRest(t, 3, [1]);
  cluster.set(0, { isTunnelBroken: true, isReady: false });
  await cluster.run(100);
  const { attempts } = cluster.counts;
  assert.deepEqual(await cluster.run((10 * MAX_PAUSE_MS) / 1_000), [0]);
  // The host and the two others each connect once per pause.
  assert.equal(cluster.counts.attempts - attempts, 3 * 10);
  cluster.set(0, { isTunnelBroken: false });
  await cluster.run(MAX_PAUSE_MS / 1_000);
  assert.deepEqual(cluster.yielding(), []);
});

test('a host that fails repeatedly waits longer each time before it gets VIPs again', async (t) => {
  const cluster = await atRest(t, 3, [1, 2]);
  for (const delayS of [0, 1, 2, 4].map((factor) => (factor * RECOVERY_DAMPING.firstDelay) / 1_000)) {
    cluster.set(0, { hasRoutes: false });
    await cluster.run(DETECTION_S);
    cluster.set(0, { hasRoutes: true });
    await cluster.run(0.9 * delayS);
    assert.deepEqual([cluster.yielding(), cluster.states[0]], [[0], delayS === 0 ? 'failing' : 'unknown']);
    await cluster.run(0.1 * delayS + 3);
    assert.deepEqual(cluster.yielding(), []);
  }
});

test('among 100 hosts, a failure is found as quickly, and involves only a few', async (t) => {
  const cluster = await atRest(t, 100, [1, 2]);
  const { gossipUpdates } = cluster.counts;
  cluster.accepted.length = 0;
  cluster.set(0, { hasRoutes: false });
  assert.deepEqual(await cluster.run(DETECTION_S), [0]);
  await cluster.run(20);
  assert.equal(cluster.accepted.length, MAX_WITNESSES * (CONNECTIONS_TO_REACH * cluster.pods.length + 1));
  // The host gossips its failed round, its doubt and its failure.
  assert.equal(cluster.counts.gossipUpdates - gossipUpdates, MAX_WITNESSES + 3);
});

test('an invalid field of the saved state does not cost the others', () => {
  const saved = SAVED_FORWARDING.parse({ boot: 'this', v4: { state: 'new', proxyEvidence: 'rules' }, v6: 7 });
  assert.deepEqual(JSON.parse(JSON.stringify(saved)), {
    boot: 'this',
    hasProxy: false,
    v4: { proxyEvidence: 'rules' },
  });
});
