import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { MemberName } from '../../src/election/types.ts';
import type { SimHost } from './support/host.ts';
import { cutInTwo, type HealFigures } from './support/partition.ts';
import {
  byLevel,
  type Cluster,
  clusterAtRest,
  forSeeds,
  longest,
  mostMoves,
  percentile,
  seeds,
  seedsOf,
  spread,
  times,
} from './support/scenario.ts';
import type { World } from './support/world.ts';

/**
 * Scenarios 1, 8 and the end of 9 with the largest supported cluster. In a cold start of 1,000 hosts, they read a million
 * records, which takes a minute of CPU time. So `make test` has fewer hosts.
 */
const [HOSTS, PARTED_HOSTS] = [byLevel(1_000, 1_000, 50), byLevel(1_000, 250, 20)];
const ADDRESSES = byLevel(500, 500, 100);

describe(`a cluster of ${HOSTS} hosts`, () => {
  test('declares no host dead while packets are lost, and agrees when one dies', (t) => {
    const durations: number[] = [];
    forSeeds(seeds(4, 1), (seed) => {
      const cluster = clusterAtRest({ seed, hosts: HOSTS, addresses: ADDRESSES, clients: 2 });
      const { world } = cluster;
      loseSome(cluster, byLevel(60_000, 5_000, 5_000));
      for (const _ of times(10, 1)) {
        const victim = world.host(Math.floor(world.random() * world.hosts.length));
        victim.powerOff();
        durations.push(world.runUntil(() => agreeOnDeath(world, victim), 20_000, 20));
        victim.powerOn();
        victim.start(seedsOf(world));
        world.run(1_000 + 500 * world.random());
      }
    });
    t.diagnostic(`agreed after ${spread(durations)}`);
    assert.ok(percentile(durations, 1) <= 3_000, spread(durations));
  });

  test('merges after a partition, and moves no address when all hosts rejoin at once', (t) => {
    const figures: HealFigures = { healed: [], doubles: [] };
    forSeeds(seeds(2, 1), (seed) => {
      const cluster = clusterAtRest({ seed, hosts: PARTED_HOSTS, addresses: ADDRESSES, clients: 2 });
      const { world, ips } = cluster;
      cutInTwo(cluster, byLevel(600_000, 20_000, 20_000), figures);
      world.run(5_000);
      world.measure();
      for (const host of world.hosts) host.stopForRestart();
      world.run(200);
      for (const host of world.hosts) host.start(seedsOf(world));
      world.run(10_000);
      assert.equal(mostMoves(cluster, ips), 0, 'moved though everybody came back');
      assert.equal(longest(cluster, ips, 'longestGapMs'), 0);
    });
    t.diagnostic(`healed after ${spread(figures.healed)}; two answered for ${spread(figures.doubles)}`);
    assert.ok(percentile(figures.healed, 1) <= 10_000, spread(figures.healed));
  });
});

/** A short version of scenario 4; `loss.test.ts` runs it for longer. */
function loseSome(cluster: Cluster, forMs: number): void {
  const { world, ips } = cluster;
  const { settings } = world.lan;
  const dead: string[] = [];
  world.onReport = (host, report) => {
    if (report.kind === 'died') dead.push(`${report.member.name} to ${host.name}`);
  };
  world.lan.settings = { ...settings, loss: 0.05 };
  world.run(forMs);
  world.lan.settings = settings;
  world.onReport = undefined;
  assert.deepEqual(dead, []);
  assert.equal(mostMoves(cluster, ips), 0, 'moved for lost packets');
  assert.equal(longest(cluster, ips, 'longestGapMs'), 0);
  assert.equal(longest(cluster, ips, 'longestDoubleMs'), 0);
}

function agreeOnDeath(world: World, victim: SimHost): boolean {
  return world.hosts.every(({ process }) => {
    return process === undefined || process.election.swim.member(victim.name as MemberName)?.state === 'dead';
  });
}
