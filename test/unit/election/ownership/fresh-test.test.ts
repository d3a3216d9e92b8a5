import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { FRESH_MS } from '../../../../src/daemon/evidence/forwarding-test/family-test.ts';
import {
  hostRebalanceOf,
  locationsOf,
  mergeRebalances,
} from '../../../../src/daemon/status/rebalance-status.ts';
import { explainAddress } from '../../../../src/election/explain.ts';
import type { Ownership } from '../../../../src/election/ownership/ownership.ts';
import type { FreshTest } from '../../../../src/election/types.ts';
import { after, NEVER } from '../../../../src/lib/time.ts';
import type { OwnFacts } from '../../../../src/placement/facts/facts.ts';
import { factsOf } from '../../../../src/placement/facts/facts.ts';
import { MAX_TEST_WAIT_MS } from '../../../../src/placement/move-gate.ts';
import { type Cluster, nameOf, wantedOf } from '../ownership-cluster.ts';
import { clusterWith, metaWith, rulesOf, type Traits, VIPS } from './small-clusters.ts';

/** A target that learns of its fault only when an offer makes it test. Host 0 is the owner. */

const IPS = VIPS.flatMap(({ ip, nodes }) => (nodes === undefined ? ip : []));
/** Two rounds of connections that time out. */
const TIMEOUTS_MS = 1_800;
const REST_MS = 20_000;

/** Lets each test of the host take `ms`, and then find `traits`. Returns a count of the tests. */
function testing(cluster: Cluster, index: number, ms: number, traits: Traits = []) {
  const [host, counts] = [cluster.host(index), { tests: 0 }];
  let current: FreshTest | undefined;
  host.freshTestOf = () => {
    if (current !== undefined && cluster.now < after(current.endedAt, FRESH_MS)) return current;
    const started = { startedAt: cluster.now, endedAt: NEVER };
    counts.tests += 1;
    current = started;
    cluster.later(ms, () => {
      current = { ...started, endedAt: cluster.now };
      host.meta = { ...host.meta, ...metaWith(traits) };
      cluster.do(host, () => host.ownership.ownMetaChanged(host.meta, cluster.now));
      cluster.later(100, () => cluster.tellAll(host, { meta: host.meta }));
    });
    return current;
  };
  return counts;
}

function healthy(hosts: number, preempt = false): Cluster {
  return clusterWith(
    Array.from({ length: hosts }, () => []),
    preempt,
  );
}

function holders(cluster: Cluster): readonly number[] {
  return [...new Set(IPS.flatMap((ip) => cluster.serving(ip)))]
    .map((name) => cluster.hostNamed(name).index)
    .sort();
}

function statusOf(ownership: Ownership) {
  return mergeRebalances([hostRebalanceOf(ownership, undefined, locationsOf(ownership, undefined))]);
}

function command(cluster: Cluster, index: number, name: 'drain' | 'rebalance'): void {
  const host = cluster.host(index);
  if (name === 'drain') cluster.setMeta(host, { drained: true });
  else cluster.do(host, () => host.ownership.command(name, cluster.now));
}

function setNodes(cluster: Cluster, hosts: readonly Traits[]): void {
  cluster.want({
    ...wantedOf([]),
    addresses: new Map(VIPS.map((vip) => [vip.ip, vip])),
    nodeRules: rulesOf(hosts),
  });
}

const MOVES: Readonly<Record<string, (cluster: Cluster) => void>> = {
  'a cordon': (cluster) => cluster.setMeta(cluster.host(0), metaWith(['cordoned'])),
  'a failback': (cluster) => setNodes(cluster, [[], ['preferred']]),
  'a label on the owner': (cluster) => setNodes(cluster, [['labelled'], []]),
  'the damping of the owner': (cluster) => cluster.setMeta(cluster.host(0), metaWith(['damped'])),
  'a rebalance on the owner': (cluster) => command(cluster, 0, 'rebalance'),
  'a rebalance on the target': (cluster) => command(cluster, 1, 'rebalance'),
  preempt: () => undefined,
};

for (const [move, start] of Object.entries(MOVES))
  describe(move, () => {
    const holdersAfter = (ms: number, traits?: Traits) => {
      const cluster = healthy(2, move === 'preempt');
      const counts = testing(cluster, 1, ms, traits);
      start(cluster);
      cluster.run(REST_MS);
      assert.equal(cluster.longestGapMs, 0);
      return { isMoved: holders(cluster).includes(1), ...counts };
    };

    for (const ms of [5, 450, TIMEOUTS_MS])
      test(`moves VIPs after one test that passes in ${ms} ms`, () => {
        assert.deepEqual(holdersAfter(ms), { isMoved: true, tests: 1 });
      });

    for (const trait of ['test-failed', 'blocked', 'kube-proxy-down'] as const)
      test(`moves no VIP if the test finds ${trait}`, () => {
        assert.equal(holdersAfter(TIMEOUTS_MS, [trait]).isMoved, false);
      });

    for (const proof of ['answered', 'unknown', 'failed'] as const)
      test(`${proof === 'answered' ? 'moves VIPs' : 'moves no VIP'} to a blocked host if the probe is ${proof}`, () => {
        const cluster = healthy(2, move === 'preempt');
        const target = cluster.host(1);
        target.proof = proof;
        cluster.setMeta(target, { facts: { ...metaWith(['blocked']).facts, kubeProxy: 'healthy' } });
        start(cluster);
        cluster.run(3 * REST_MS);
        assert.deepEqual([holders(cluster).includes(1), cluster.longestGapMs], [proof === 'answered', 0]);
      });

    for (const proof of ['answered', 'failed', 'pending'] as const)
      test(`moves ${proof === 'answered' ? 'VIPs' : 'no VIP'} if the test passes, and the probe is ${proof}`, () => {
        const cluster = healthy(2, move === 'preempt');
        cluster.host(1).proof = proof;
        start(cluster);
        cluster.run(REST_MS);
        assert.equal(holders(cluster).includes(1), proof === 'answered');
      });

    test('moves no VIP while the test does not end', () => {
      assert.equal(holdersAfter(2 * REST_MS).isMoved, false);
    });
  });

test('a cordon moves no VIP without a probe if the firewall blocks the test on all hosts, but a drain does', () => {
  const cluster = clusterWith([['blocked', 'cordoned'], ['blocked']]);
  cluster.run(REST_MS);
  assert.deepEqual(holders(cluster), [0]);
  command(cluster, 0, 'drain');
  cluster.run(REST_MS);
  assert.deepEqual(holders(cluster), [1]);
});

test('a drain needs no proof', () => {
  const cluster = healthy(2);
  cluster.host(1).proof = 'failed';
  command(cluster, 0, 'drain');
  cluster.run(1_000);
  assert.deepEqual(holders(cluster), [1]);
});

test('a VIP that fails its probes moves alone at once, and all move if no Service answers', () => {
  const cluster = healthy(2);
  const [first = assert.fail(), ...others] = IPS;
  const found = (facts: OwnFacts) =>
    cluster.setMeta(cluster.host(0), { facts: factsOf({ forwardingV4: 'proven', ...facts }) });
  found({ unservedVips: [first] });
  for (const ms of [1_000, REST_MS]) {
    cluster.run(ms);
    assert.deepEqual(
      IPS.flatMap((ip) => cluster.serving(ip)),
      [nameOf(1), ...others.map(() => nameOf(0))],
    );
  }
  found({ failsProbesV4: true });
  cluster.run(1_000);
  assert.deepEqual(holders(cluster), [1]);
});

test('a host that fails its forwarding test leaves its VIPs to one that fails only probes, and not the other way round', () => {
  const failsProbes: OwnFacts = { forwardingV4: 'proven', hasServiceProxy: true, failsProbesV4: true };
  for (const forwardingV4 of ['no-pods', 'no-proxy', 'no-ip-forwarding'] as const)
    for (const probed of [0, 1]) {
      const cluster = healthy(2);
      for (const index of [1, 0])
        cluster.setMeta(cluster.host(index), {
          facts: factsOf(index === probed ? failsProbes : { forwardingV4 }),
        });
      cluster.run(REST_MS);
      assert.deepEqual(holders(cluster), [probed], forwardingV4);
    }
});

test('explain and rebalance say why VIPs stay, and they move when the host passes again', () => {
  const cluster = healthy(2);
  testing(cluster, 1, TIMEOUTS_MS, ['test-failed']);
  MOVES['a failback']?.(cluster);
  cluster.run(REST_MS);
  const { ip } = VIPS.find(({ choice }) => choice) ?? assert.fail();
  const reason = 'its last forwarding test reached no IPv4 pod on another node';
  for (const { ownership } of cluster.hosts) {
    assert.match(
      explainAddress(ownership.inspect(), ip)[1]?.reason ?? '',
      new RegExp(`only a failover .*: ${reason}`),
    );
    assert.partialDeepStrictEqual(statusOf(ownership), {
      moving: 0,
      kept: [{ host: nameOf(1), reason }],
    });
  }
  testing(cluster, 1, 5);
  cluster.setMeta(cluster.host(1), metaWith([]));
  cluster.run(REST_MS);
  assert.deepEqual(cluster.serving(ip), [nameOf(1)]);
});

test('a rebalance on all hosts reports each move once, and a second one reports nothing', () => {
  const cluster = healthy(3);
  const rebalanceAll = () => {
    const hosts = cluster.hosts.map(({ ownership }) => ({
      ownership,
      before: locationsOf(ownership, undefined),
    }));
    for (const { index } of cluster.hosts) command(cluster, index, 'rebalance');
    const wasBusy = hosts.some(({ ownership }) => ownership.isRebalancing(cluster.now));
    cluster.run(1_000);
    assert.ok(hosts.every(({ ownership }) => !ownership.isRebalancing(cluster.now)));
    const results = hosts.map(({ ownership, before }) => hostRebalanceOf(ownership, undefined, before));
    return { wasBusy, ...mergeRebalances(results) };
  };
  const { moved, ...rest } = rebalanceAll();
  const expected = VIPS.map(({ ip }) => ({ ip, from: nameOf(0), to: cluster.serving(ip)[0] }));
  assert.deepEqual(new Set(moved), new Set(expected.filter(({ from, to }) => from !== to)));
  assert.deepEqual(rest, { wasBusy: true, moving: 0, kept: [], passedOver: [] });
  assert.deepEqual(rebalanceAll(), { wasBusy: false, moved: [], moving: 0, kept: [], passedOver: [] });
});

for (const trait of ['drained', 'cordoned', 'labelled', 'booting', 'was-silent'] as const)
  test(`rebalance says that it passes over a ${trait} host, unless the owner is so too`, () => {
    const passedOver = (owner: Traits) =>
      statusOf(clusterWith([owner, [trait]]).host(1).ownership).passedOver;
    assert.partialDeepStrictEqual(passedOver([]), [{ host: nameOf(1) }]);
    assert.deepEqual(passedOver([trait]), []);
  });

test('rebalance says why a failing host gets no VIP, and explain announces no move from it', () => {
  const { ownership } = clusterWith([[], ['no-proxy']]).host(1);
  assert.partialDeepStrictEqual(statusOf(ownership).kept, [{ host: nameOf(1), count: VIPS.length }]);
  assert.doesNotMatch(
    explainAddress(ownership.inspect(), IPS[0] ?? assert.fail())[1]?.reason ?? assert.fail(),
    /will move/,
  );
});

describe('a drain', () => {
  const DELAY_MS = MAX_TEST_WAIT_MS + 1_500;

  for (const [passMs, failMs] of [
    [5, 5],
    [5, TIMEOUTS_MS],
    [TIMEOUTS_MS / 2, 5],
    [TIMEOUTS_MS / 2, TIMEOUTS_MS],
  ] as const)
    test(`prefers a host that passes in ${passMs} ms to one that fails in ${failMs} ms`, () => {
      const cluster = healthy(3);
      testing(cluster, 1, failMs, ['test-failed']);
      testing(cluster, 2, passMs);
      command(cluster, 0, 'drain');
      cluster.run(DELAY_MS);
      assert.deepEqual(holders(cluster), [2]);
    });

  test('prefers a proven host to one whose firewall blocks its test', () => {
    const cluster = healthy(3);
    testing(cluster, 1, 5, ['blocked']);
    testing(cluster, 2, TIMEOUTS_MS);
    command(cluster, 0, 'drain');
    cluster.run(DELAY_MS);
    assert.deepEqual(holders(cluster), [2]);
  });

  test('still avoids a Node that is not ready if the firewall blocks the test on all hosts', () => {
    const cluster = clusterWith([['blocked'], ['blocked', 'not-ready'], ['blocked']]);
    command(cluster, 0, 'drain');
    cluster.run(DELAY_MS);
    assert.deepEqual(holders(cluster), [2]);
  });

  test('prefers even a labelled host', () => {
    const cluster = clusterWith([[], [], ['labelled']]);
    testing(cluster, 1, TIMEOUTS_MS, ['test-failed']);
    command(cluster, 0, 'drain');
    cluster.run(REST_MS);
    assert.deepEqual(holders(cluster), [2]);
  });

  for (const [when, ms] of [
    ['fails', TIMEOUTS_MS],
    ['does not end', REST_MS],
  ] as const)
    test(`is delayed only by seconds if the test of the only other host ${when}`, () => {
      const cluster = healthy(2);
      testing(cluster, 1, ms, ['test-failed']);
      command(cluster, 0, 'drain');
      cluster.run(DELAY_MS);
      assert.deepEqual(holders(cluster), [1]);
    });

  test('uses a host that fails if the one that passes refuses the VIPs', () => {
    const cluster = clusterWith([[], ['test-failed'], []]);
    cluster.refuses = ({ index }) => index === 2;
    command(cluster, 0, 'drain');
    cluster.run(DELAY_MS);
    assert.deepEqual(holders(cluster), [1]);
  });
});

test('the VIP of a Local Service soon goes to a host with a flaw if the only sound one gets no offer', () => {
  const cluster = clusterWith([[], [], ['kube-proxy-down']]);
  const local = VIPS.find(({ nodes }) => nodes !== undefined) ?? assert.fail();
  cluster.blocked = (from, to) => from.index === 0 && to.index === 1;
  const moved = { ...local, nodes: new Set(['node-1', 'node-2']) };
  cluster.want({ ...wantedOf([]), addresses: new Map([[moved.ip, moved]]) });
  cluster.run(1_500);
  assert.deepEqual(cluster.serving(moved.ip), [nameOf(2)]);
});

test('a failover does not wait for a test', () => {
  const cluster = healthy(2);
  const counts = testing(cluster, 1, REST_MS);
  cluster.kill(cluster.host(0));
  cluster.run(400);
  assert.deepEqual([holders(cluster), counts.tests], [[1], 0]);
});
