import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { WantedVip } from '../../../../src/election/types.ts';
import { IS_TEST_ALL } from '../../../support/level.ts';
import { type Cluster, nameOf } from '../ownership-cluster.ts';
import { clustersOf, clusterWith, harmsOf, type Traits, VIPS } from './small-clusters.ts';

/** Longer than a failback or a hand-over by a host in doubt, and one more move. */
const REST_MS = 13_000;
const TRAIT_COUNT = IS_TEST_ALL ? 3 : 2;
/** A host that has to give its VIPs up is at its best beside two others with a trait each. */
const LEAVING = (['drained', 'no-pods', 'labelled'] as const).flatMap((trait) =>
  [...clustersOf(1, 1)].flatMap((second) =>
    [...clustersOf(1, 1)].map((third) => [[trait], ...second, ...third]),
  ),
);
const CLUSTERS: readonly (readonly Traits[])[] = [
  ...clustersOf(2, TRAIT_COUNT),
  ...(IS_TEST_ALL ? clustersOf(3, TRAIT_COUNT) : LEAVING),
];

function nameOfCase(hosts: readonly Traits[], { ip, nodes, choice }: WantedVip): string {
  const kind = choice ? 'preferring' : nodes ? 'Local' : 'Cluster';
  return `${hosts.map((traits) => traits.join('+') || 'healthy').join(' | ')}: ${kind} VIP ${ip}`;
}

function checkOwners(cluster: Cluster, hosts: readonly Traits[]): void {
  const [first = [], ...others] = hosts;
  for (const vip of VIPS) {
    const [name, ...more] = cluster.serving(vip.ip);
    assert.ok(name !== undefined && more.length === 0, `${nameOfCase(hosts, vip)} has one owner`);
    const owner = hosts[cluster.hostNamed(name).index] ?? [];
    const where = `${nameOfCase(hosts, vip)} is on ${name}`;
    const isSound = (traits: Traits) => harmsOf(traits, vip, 'dead', 'risky', 'drained').length === 0;
    if (harmsOf(first, vip, 'dead').length > 0) {
      const isProven = (traits: Traits) =>
        traits.every((each) => ['drained', 'labelled', 'not-ready'].includes(each));
      if (others.some(isProven))
        assert.deepEqual(harmsOf(owner, vip, 'dead'), [], `${where}, where it is dead`);
    } else if (first.includes('drained')) {
      if (others.some(isSound)) assert.ok(isSound(owner), `${where}, although a drain has a sound host`);
      const works = (traits: Traits) =>
        harmsOf(traits, vip, 'dead', 'drained').length === 0 && !traits.includes('was-silent');
      if (others.some(works)) assert.notEqual(name, nameOf(0), `${where}, which is drained`);
    } else {
      const added = harmsOf(owner, vip, 'dead', 'risky', 'drained', 'unwanted').filter(
        (each) => !first.includes(each),
      );
      assert.deepEqual(added, [], `${where}, which is worse`);
    }
  }
}

for (const mode of ['a rebalance', 'preempt'] as const)
  test(`in small clusters, also with ${mode}, working VIPs go to no worse host, dead and drained ones leave, and all come to rest`, () => {
    for (const hosts of CLUSTERS) {
      const cluster = clusterWith(hosts, mode === 'preempt');
      cluster.run(REST_MS);
      checkOwners(cluster, hosts);
      if (mode === 'a rebalance')
        for (const host of cluster.hosts)
          cluster.do(host, () => host.ownership.command('rebalance', cluster.now));
      cluster.run(REST_MS);
      checkOwners(cluster, hosts);
      const takes = new Map(cluster.takes);
      cluster.run(REST_MS);
      for (const vip of VIPS)
        assert.equal(cluster.takes.get(vip.ip), takes.get(vip.ip), `${nameOfCase(hosts, vip)} keeps moving`);
    }
  });
