import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { SimHost } from './support/host.ts';
import { cutInTwo, type HealFigures } from './support/partition.ts';
import {
  byLevel,
  type Cluster,
  clusterAtRest,
  forSeeds,
  haveTheirOwn,
  isHeldByOne,
  longest,
  mostMoves,
  ownerOf,
  ownersOf,
  percentile,
  seeds,
  spread,
} from './support/scenario.ts';
import type { World } from './support/world.ts';

/** Scenarios 7 and 8: some hosts reach only a part of the others. */
describe('a host that', () => {
  test('receives nothing releases its addresses, claims none, and the others take over', () => {
    forSeeds(seeds(100, 7), (seed) => {
      const cluster = clusterAtRest({ seed, hosts: 5, addresses: 10 });
      const { world, ips } = cluster;
      const deaf = ownerOf(world, cluster.first);
      const seen = follow(world, [deaf]);
      world.lan.setPort(deaf.port, { hears: false });
      world.run(3_000);
      for (const ip of ips) {
        assert.ok(isHeldByOne(world, ip), ip);
        assert.notEqual(ownerOf(world, ip), deaf);
      }
      assert.ok(ips.every((ip) => !deaf.kernel.has(ip)));
      assert.ok(longest(cluster, ips, 'longestDoubleMs') <= 50);
      assert.deepEqual(seen.deaths, []);
      assert.ok(!seen.claimers.has(deaf.name), 'who cannot hear claimed');
    });
  });

  test('cannot send is replaced, and declares no other host dead', () => {
    forSeeds(seeds(100, 7), (seed) => {
      const cluster = clusterAtRest({ seed, hosts: 5, addresses: 10 });
      const { world, ips } = cluster;
      const mute = ownerOf(world, cluster.first);
      const seen = follow(world, [mute]);
      world.lan.setPort(mute.port, { speaks: false });
      world.run(3_000);
      for (const ip of ips) assert.notEqual(ownerOf(world, ip), mute, ip);
      assert.equal(longest(cluster, ips, 'longestDoubleMs'), 0);
      assert.deepEqual(seen.deaths, []);
      assert.ok(!seen.claimers.has(mute.name), 'who is not heard claimed');
    });
  });

  test('receives from others after a partition takes no VIP back until they receive from it as well', () => {
    forSeeds(seeds(100, 7), (seed) => {
      const cluster = clusterAtRest({ seed, hosts: 3 + (seed % 3), addresses: 10 });
      const { world } = cluster;
      const owners = ownersOf(cluster);
      const mute = ownerOf(world, cluster.first);
      for (const { port } of world.hosts) world.lan.setPort(port, { up: false });
      world.run(2_000);
      world.lan.setPort(mute.port, { speaks: false });
      for (const { port } of world.hosts) world.lan.setPort(port, { up: true });
      world.run(300 + 500 * world.random());
      assert.equal(mute.process?.election.grants().size, 0, 'it asked for addresses while nobody heard it');
      world.lan.setPort(mute.port, { speaks: true });
      world.run(500);
      assert.ok(haveTheirOwn(cluster, owners), 'not taken back');
      world.run(5_000);
      assert.equal(longest(cluster, cluster.ips, 'longestDoubleMs'), 0);
    });
  });

  for (const ways of [1, 2]) {
    test(`does not reach one other host, ${ways === 1 ? 'one way' : 'both ways'}, stays alive, and so does that other host`, () => {
      forSeeds(seeds(100, 7), (seed) => {
        const cluster = clusterAtRest({ seed, hosts: 5, addresses: 10 });
        const { world } = cluster;
        const first = ownerOf(world, cluster.first);
        const second = world.hosts.find((host) => host !== first) ?? first;
        const seen = follow(world, []);
        world.lan.block(first.port, second.port);
        if (ways === 2) world.lan.block(second.port, first.port);
        world.run(30_000);
        assertNothing(cluster, seen);
      });
    });
  }

  test('is the only bridge between two halves keeps them together', () => {
    forSeeds(seeds(100, 7), (seed) => {
      const cluster = clusterAtRest({ seed, hosts: 7, addresses: 14 });
      const { world } = cluster;
      const seen = follow(world, []);
      for (const left of world.hosts.slice(0, 3))
        for (const right of world.hosts.slice(4)) {
          world.lan.block(left.port, right.port);
          world.lan.block(right.port, left.port);
        }
      world.run(30_000);
      assertNothing(cluster, seen);
    });
  });
});

describe('a partitioned segment', () => {
  for (const { hosts, minutes, runs } of [
    { hosts: 10, minutes: byLevel(10, 10, 3), runs: seeds(20, 1) },
    { hosts: byLevel(100, 100, 20), minutes: byLevel(10, 2, 1), runs: seeds(3, 1) },
  ]) {
    test(`for ${minutes} min, with ${hosts} hosts, merges by itself: all hosts agree, and each address has one owner`, (t) => {
      const figures: HealFigures = { healed: [], doubles: [] };
      forSeeds(runs, (seed) => {
        const cluster = clusterAtRest({ seed, hosts, addresses: 40, clients: 2 });
        cutInTwo(cluster, minutes * 60_000, figures);
      });
      t.diagnostic(`healed after ${spread(figures.healed)}`);
      t.diagnostic(`two answered for ${spread(figures.doubles)}`);
      assert.ok(percentile(figures.healed, 1) <= 10_000, spread(figures.healed));
    });
  }
});

type Seen = {
  /** Healthy members that healthy members declared dead. Suspicions that are refuted in time are normal in SWIM. */
  readonly deaths: string[];
  readonly claimers: Set<string>;
};

/** Collects all reports from now on. */
function follow(world: World, ill: readonly SimHost[]): Seen {
  const seen: Seen = { deaths: [], claimers: new Set() };
  const isIll = (name: string): boolean => ill.some((host) => host.name === name);
  world.onReport = (host, report) => {
    if (report.kind === 'claimed') seen.claimers.add(host.name);
    if (report.kind === 'died' && !isIll(host.name) && !isIll(report.member.name))
      seen.deaths.push(`${report.member.name} to ${host.name}`);
  };
  return seen;
}

function assertNothing(cluster: Cluster, { deaths, claimers }: Seen): void {
  const { ips } = cluster;
  assert.deepEqual(deaths, []);
  assert.deepEqual([...claimers], []);
  assert.equal(mostMoves(cluster, ips), 0);
  assert.equal(longest(cluster, ips, 'longestGapMs'), 0);
  assert.equal(longest(cluster, ips, 'longestDoubleMs'), 0);
}
