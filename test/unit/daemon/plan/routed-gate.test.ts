import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { takenOverSince } from '../../../../src/daemon/plan/vip-plan.ts';
import { MAX_TEST_WAIT_MS } from '../../../../src/placement/move-gate.ts';
import { slice } from '../../features/dead-nodes/cluster-view.ts';
import { service } from '../../ipam/fixtures.ts';
import { Cluster, FAST, labelled, TEST_MS } from './routed-cluster.ts';

/** A routed VIP that works moves only to a host that is no worse. Host a is preferred, or the only one without a label. */

const FLAWS: Readonly<Record<string, readonly [(cluster: Cluster, hasFlaw: boolean) => unknown, RegExp]>> = {
  'fails its test': [
    ({ a }, hasFlaw) => (a.forwarding = hasFlaw ? { lastTestV4: 'own-pods-only' } : {}),
    /reached no IPv4 pod/,
  ],
  'has a firewall that blocks its test': [
    ({ a, b, c }, hasFlaw) => {
      a.forwarding = b.forwarding = c.forwarding = { forwardingV4: 'proven' };
      if (hasFlaw) a.forwarding = { lastTestV4: 'blocked' };
    },
    /firewall drops its IPv4 forwarding test/,
  ],
  'has lost kube-proxy': [
    ({ a }, hasFlaw) => (a.forwarding = hasFlaw ? { kubeProxy: 'down' } : {}),
    /kube-proxy or cilium-agent has exited/,
  ],
  'is not ready': [
    (cluster, hasFlaw) => (cluster.notReady = new Set(hasFlaw ? ['a'] : [])),
    /Node is not ready/,
  ],
};

function clusterOf(labels = labelled('fast', 'a')): Cluster {
  const cluster = new Cluster(FAST, labels);
  for (const host of cluster.hosts) host.reach = () => ({ peers: 'all', isUp: true });
  return cluster;
}

function withoutPreferredHost(): Cluster {
  const cluster = clusterOf();
  cluster.a.isDrained = true;
  assert.equal(cluster.settle(), 'bc');
  return cluster;
}

for (const [flaw, [set, reason]] of Object.entries(FLAWS))
  describe(`a host that ${flaw}`, () => {
    test('does not advertise when it returns, also while the others restart, until it is repaired', () => {
      const cluster = withoutPreferredHost();
      set(cluster, true);
      cluster.a.isDrained = false;
      assert.deepEqual(cluster.run(30_000), ['bc']);
      assert.match(cluster.a.plan?.addresses[0]?.reason ?? '', reason);
      for (const isAbsent of [true, false]) {
        cluster.b.isAbsent = cluster.c.isAbsent = isAbsent;
        assert.deepEqual(cluster.run(2_000), ['bc']);
      }
      set(cluster, false);
      assert.deepEqual(cluster.run(30_000), ['abc', 'a']);
    });

    test('advertises when no other host is left', () => {
      const cluster = withoutPreferredHost();
      set(cluster, true);
      cluster.a.isDrained = cluster.b.isUp = cluster.c.isUp = false;
      assert.equal(cluster.settle(), 'a');
    });

    test('makes no other host withdraw when it becomes preferred', () => {
      const cluster = clusterOf(labelled('fast'));
      cluster.settle();
      set(cluster, true);
      cluster.relabel(labelled('fast', 'a'));
      assert.deepEqual(cluster.run(30_000), ['bc']);
    });

    test('removes the VIP that it still has when its lbd returns from a long absence', () => {
      const cluster = clusterOf();
      cluster.settle();
      cluster.a.isUp = false;
      cluster.settle();
      set(cluster, true);
      Object.assign(cluster.a, { isUp: true, isHeld: true, isUnsure: true, plan: undefined });
      assert.deepEqual(cluster.run(5_000), ['bc']);
    });

    test('makes no labelled host withdraw', () => {
      const cluster = clusterOf(labelled('fast'));
      cluster.settle();
      set(cluster, true);
      cluster.run(1_000);
      cluster.yielding = new Map(['b', 'c'].map((name) => [name, 'is labelled']));
      assert.deepEqual(cluster.run(30_000), ['abc']);
      assert.match(cluster.b.plan?.addresses[0]?.reason ?? '', reason);
      set(cluster, false);
      assert.equal(cluster.settle(), 'a');
    });

    for (const other of ['b', undefined])
      test(`steps in for a drained preferred host only if no other can: ${other ?? 'none'}`, () => {
        const cluster = clusterOf(labelled('fast', 'c'));
        cluster.b.isUp = other !== undefined;
        assert.equal(cluster.settle(), 'c');
        set(cluster, true);
        cluster.c.isDrained = true;
        assert.deepEqual(cluster.run(30_000), [other ?? 'a']);
      });

    test('keeps the VIP that it has', () => {
      const cluster = clusterOf();
      assert.equal(cluster.settle(), 'a');
      set(cluster, true);
      assert.deepEqual(cluster.run(30_000), ['a']);
    });
  });

for (const flaw of ['is not ready', 'has lost kube-proxy'])
  test(`a preferred host that ${flaw} keeps its VIP while a standby serves a Local Service of the same pool`, () => {
    const cluster = clusterOf();
    cluster.others = [service('local', { externalTrafficPolicy: 'Local' })];
    cluster.endpointSlices = new Map([['default/local', slice('local', { '10.244.2.2': 'b' })]]);
    assert.equal(cluster.settle(), 'a');
    assert.equal(cluster.b.plan?.addresses[1]?.placement, 'here');
    FLAWS[flaw]?.[0](cluster, true);
    assert.deepEqual(cluster.run(30_000), ['a']);
  });

test('a firewall that blocks the test on all hosts stops neither a failback nor a drain', () => {
  const cluster = withoutPreferredHost();
  for (const host of cluster.hosts) host.forwarding = { lastTestV4: 'blocked' };
  cluster.a.isDrained = false;
  assert.equal(cluster.settle(), 'a');
  cluster.a.isDrained = true;
  assert.equal(cluster.settle(), 'bc');
});

test('a preferred host that returns advertises only after its test', () => {
  const cluster = withoutPreferredHost();
  Object.assign(cluster.a, { isDrained: false, testingSince: cluster.now });
  assert.deepEqual(cluster.run(TEST_MS), ['bc']);
  assert.deepEqual(cluster.run(30_000), ['abc', 'a']);
});

test('a preferred host keeps its route through a short failure of its BGP sessions, and tests when they return', () => {
  const cluster = clusterOf();
  cluster.settle();
  const { reach } = cluster.a;
  cluster.a.reach = () => ({ peers: 'all', isUp: false });
  assert.deepEqual(cluster.run(3_000).at(-1), 'abc');
  const returnedAt = cluster.now;
  Object.assign(cluster.a, { reach, testingSince: returnedAt, askedForTestAt: -1 });
  assert.deepEqual(cluster.run(30_000), ['abc', 'a']);
  assert.ok((cluster.a.askedForTestAt ?? -1) >= returnedAt);
});

test('a preferred host whose BGP sessions return after an outage advertises only after its test', () => {
  const cluster = clusterOf();
  cluster.settle();
  const { reach } = cluster.a;
  cluster.a.reach = () => ({ peers: 'all', isUp: false });
  cluster.a.outage = 'no-router';
  assert.equal(cluster.settle(), 'bc');
  Object.assign(cluster.a, { reach, outage: undefined, testingSince: cluster.now });
  assert.deepEqual(cluster.run(TEST_MS), ['bc']);
  assert.deepEqual(cluster.run(30_000), ['abc', 'a']);
});

test('in a drain, a standby tests first, but delays the drain only by seconds', () => {
  const cluster = clusterOf();
  cluster.c.isUp = false;
  cluster.settle();
  cluster.a.isDrained = true;
  cluster.b.testingSince = cluster.now;
  assert.deepEqual(cluster.run(MAX_TEST_WAIT_MS), ['a']);
  assert.equal(cluster.a.plan?.addresses[0]?.isLeaving, true);
  assert.deepEqual(cluster.run(1_000), ['ab', 'b']);
});

test('hosts that serve other VIPs with the same selectors add a new one without a test', () => {
  const cluster = clusterOf(labelled('fast', 'a', 'b'));
  cluster.settle();
  Object.assign(cluster.a, { isHeld: false, testingSince: cluster.now });
  assert.deepEqual(cluster.run(1_000), ['ab']);
});

test('a standby does not wait for a test in a failover, but has taken the VIP over', () => {
  const cluster = clusterOf();
  cluster.settle();
  const before = cluster.b.plan;
  cluster.b.testingSince = cluster.now;
  cluster.a.isUp = false;
  assert.deepEqual(cluster.run(250), ['bc']);
  const failedOver = cluster.b.plan ?? assert.fail();
  assert.equal(takenOverSince(before, failedOver).length, 1);
  cluster.settle();
  assert.deepEqual(takenOverSince(failedOver, cluster.b.plan ?? assert.fail()), []);
});
