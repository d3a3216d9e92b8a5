/** A preferred host beside a standby that may serve only some VIPs of their pool. Host a is preferred. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { membersOfRoutedVip } from '../../../../src/daemon/status/routed-members.ts';
import { SETS } from '../../../../src/placement/facts/facts.ts';
import { gossiped } from '../../../support/gossip-meta.ts';
import { NO_RELEASED } from '../../../support/released.ts';
import { CURRENT, RoutedCluster, releasedVersion, type Version } from './small-routed-clusters.ts';

/** Has one `Cluster` Service, and a `Local` one for each entry of `pods`. `moves` gets each change of the former's next hops. */
function clusterWith(pods: readonly string[], standby: Version = CURRENT) {
  const cluster = new RoutedCluster([0, 1], [CURRENT, standby]);
  const web = cluster.addVip();
  for (const each of pods) cluster.addVip(each);
  cluster.settle();
  const moves: string[] = [];
  cluster.onChange = (_, vip) => vip === web && moves.push(cluster.nextHops(web));
  return { cluster, web, moves, a: cluster.host('a'), b: cluster.host('b') };
}

for (const version of ['this', 'the released'])
  describe(`beside a standby of ${version} version`, {
    skip: version !== 'this' && NO_RELEASED,
  }, async () => {
    const standby = version === 'this' ? CURRENT : await releasedVersion();

    test('a preferred host keeps its VIP through any flaw while the standby serves a Local Service', () => {
      for (const flaw of ['not-ready', 'kube-proxy-down', 'test-failed'] as const) {
        const { cluster, a, moves } = clusterWith(['b'], standby);
        a.flaws.add(flaw);
        cluster.settle();
        assert.deepEqual(moves, [], flaw);
      }
    });

    test('a preferred host that returns with its VIP withdraws it if its new test fails', () => {
      for (const absence of ['isUp', 'hasSession'] as const) {
        const { cluster, web, a } = clusterWith(['b'], standby);
        a[absence] = false;
        cluster.settle();
        cluster.now += 60_000;
        a.hasSilentFault = true;
        if (absence === 'isUp') a.start(cluster.now);
        else a.hasSession = true;
        cluster.settle();
        assert.equal(cluster.nextHops(web), 'b', absence);
      }
    });
  });

test('during the failback delay, the preferred host withdraws after a failed test, but for no other flaw', () => {
  for (const [flaw, expected] of [
    ['not-ready', []],
    ['kube-proxy-down', []],
    ['test-failed', ['b']],
  ] as const) {
    const { cluster, web, a, moves } = clusterWith([]);
    a.isDrained = true;
    cluster.settle();
    a.isDrained = false;
    cluster.settle(() => cluster.nextHops(web) === 'ab');
    a.flaws.add(flaw);
    cluster.settle();
    assert.deepEqual(moves, ['ab', 'b', 'ab', ...expected], flaw);
  }
});

test('a standby whose test has failed does not keep a VIP from a preferred host that is only NotReady', () => {
  const cluster = new RoutedCluster([0, 1, 2]);
  const web = cluster.addVip();
  cluster.settle();
  cluster.host('b').flaws.add('not-ready');
  cluster.host('c').flaws.add('test-failed');
  cluster.settle();
  cluster.host('a').hasSession = false;
  cluster.settle();
  assert.equal(cluster.nextHops(web), 'b');
});

for (const version of ['this', 'the released'])
  test(`a failing preferred host of ${version} version keeps the VIP of its own pods through a restart`, {
    skip: version !== 'this' && NO_RELEASED,
  }, async () => {
    const cluster = new RoutedCluster([0, 1], [version === 'this' ? CURRENT : await releasedVersion()]);
    const [web, own, a] = [cluster.addVip(), cluster.addVip(), cluster.host('a')];
    const nextHops = () => {
      cluster.settle();
      return [web, own].map((vip) => cluster.nextHops(vip));
    };
    assert.deepEqual(nextHops(), ['a', 'a']);
    a.isFailing = true;
    a.moreFacts = { selfContainedVips: [own.ip] };
    assert.deepEqual(nextHops(), ['b', 'a']);
    a.start(cluster.now);
    assert.deepEqual(nextHops(), ['b', 'a']);
  });

test('a standby does not advertise a VIP again that is only still in its kernel', () => {
  const { cluster, web, a, moves } = clusterWith([]);
  a.isDrained = true;
  cluster.settle();
  a.isDrained = false;
  cluster.settle(() => cluster.nextHops(web) === 'a');
  a.flaws.add('not-ready');
  cluster.settle();
  assert.deepEqual(moves, ['ab', 'b', 'ab', 'a']);
});

test('a standby with too many Local VIPs to list still says that it lacks the Cluster ones', () => {
  for (const count of [SETS.standbyRoutes.max, SETS.standbyRoutes.max + 1]) {
    const { cluster, a, b, moves } = clusterWith(Array.from({ length: count }, () => 'b'));
    const { hashes, isPartial } = gossiped(b.plan?.routeFacts ?? {}).standbyRoutes ?? assert.fail();
    assert.deepEqual([hashes.size, isPartial], [count > SETS.standbyRoutes.max ? 1 : count, false]);
    a.flaws.add('not-ready');
    a.start(cluster.now);
    cluster.settle();
    assert.deepEqual(moves, []);
  }
});

test('a standby that serves only a Local Service is not listed as serving the other VIPs', () => {
  const { a, web } = clusterWith(['b']);
  const roles = membersOfRoutedVip(web.ip, a.plan).map(({ name, role }) => `${name} ${role}`);
  assert.deepEqual(roles, ['a owner', 'b ineligible']);
  assert.equal(a.plan?.addresses[0]?.others, 'none');
});

test('a host that steps in at the same time as a less preferred one withdraws if its test has failed, or fails then', () => {
  for (const isKnown of [true, false]) {
    const cluster = new RoutedCluster([0, 1, 2]);
    const web = cluster.addVip();
    cluster.settle();
    if (isKnown) cluster.host('b').flaws.add('test-failed');
    else cluster.host('b').hasSilentFault = true;
    cluster.now += 60_000;
    cluster.host('a').isUp = false;
    cluster.settle();
    assert.equal(cluster.nextHops(web), 'c');
  }
});
