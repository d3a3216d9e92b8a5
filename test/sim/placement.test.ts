import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import {
  byLevel,
  clusterAtRest,
  forSeeds,
  isHeldByOne,
  longest,
  mostMoves,
  ownedBy,
  ownerOf,
  seeds,
  seedsOf,
} from './support/scenario.ts';

/** Enough of both for statistics; the smaller numbers need a tenth of the CPU time. */
const [HOSTS, ADDRESSES] = [byLevel(100, 20, 10), byLevel(10_000, 2_000, 1_000)];

/** Scenarios 9 and 11: how many addresses each host has, and which move when hosts join, leave and restart. */
describe('addresses', () => {
  test('are spread over equal hosts; a death moves only the addresses of the dead host, and its return moves none', (t) => {
    const cluster = clusterAtRest({ seed: 1, hosts: HOSTS, addresses: ADDRESSES });
    const { world, ips } = cluster;
    const counts = world.hosts.map((host) => ownedBy(cluster, host).length);
    const ratio = Math.max(...counts) / (ips.length / world.hosts.length);
    t.diagnostic(`max/mean ${ratio.toFixed(2)}`);
    assert.ok(ratio <= 1.35);
    const victim = world.host(7);
    const owned = new Set(ownedBy(cluster, victim));
    const before = new Map(ips.map((ip) => [ip, ownerOf(world, ip)]));
    victim.powerOff();
    world.run(5_000);
    for (const ip of ips) {
      if (owned.has(ip)) assert.notEqual(ownerOf(world, ip), victim);
      else assert.equal(ownerOf(world, ip), before.get(ip), 'of another host');
    }
    const then = new Map(ips.map((ip) => [ip, ownerOf(world, ip)]));
    victim.powerOn();
    victim.start(seedsOf(world));
    world.run(6_000);
    for (const ip of ips) assert.equal(ownerOf(world, ip), then.get(ip), 'moved for a join');
  });

  test('go to a host of twice the weight twice as often', (t) => {
    const weight = (index: number) => (index === 3 ? 200 : 100);
    const cluster = clusterAtRest({
      seed: 2,
      hosts: byLevel(20, 20, 10),
      addresses: ADDRESSES,
      host: { weight },
    });
    const heavy = ownedBy(cluster, cluster.world.host(3)).length;
    const fair = cluster.ips.length / (cluster.world.hosts.length + 1);
    t.diagnostic(`${(heavy / fair).toFixed(2)} times the share of the others`);
    assert.ok(heavy / fair >= 1.8 && heavy / fair <= 2.2);
  });

  test('stay where they are while all hosts are restarted one after the other', (t) => {
    for (const seed of seeds(5, 1)) {
      const cluster = clusterAtRest({ seed, hosts: HOSTS, addresses: ADDRESSES / 10 });
      const { world, ips } = cluster;
      for (const host of world.hosts) {
        host.stopForRestart();
        world.run(100 + 200 * world.random());
        host.start(seedsOf(world));
        world.run(300);
      }
      world.run(5_000);
      const moves = Math.max(...ips.map((ip) => world.client.judge.record(ip).moves));
      t.diagnostic(`longest gap ${longest(cluster, ips, 'longestGapMs').toFixed(0)} ms, moves ${moves}`);
      assert.ok(moves <= 1);
      assert.ok(longest(cluster, ips, 'longestGapMs') <= 50);
      assert.equal(longest(cluster, ips, 'longestDoubleMs'), 0);
    }
  });

  test('stay where they are when every host rejoins at once', () => {
    const hosts = byLevel(1_000, 50, 10);
    const cluster = clusterAtRest({ seed: 3, hosts, addresses: byLevel(500, 500, 100) });
    const { world, ips } = cluster;
    for (const host of world.hosts) host.stopForRestart();
    world.run(200);
    for (const host of world.hosts) host.start(seedsOf(world));
    world.run(20_000);
    for (const ip of ips) assert.equal(world.client.judge.record(ip).moves, 0, ip);
    assert.equal(longest(cluster, ips, 'longestGapMs'), 0);
    assert.equal(longest(cluster, ips, 'longestDoubleMs'), 0);
  });

  test('stay where they are when the hosts that may have them lose power and boot one after the other', () => {
    forSeeds(seeds(200, 10), (seed) => {
      const cluster = clusterAtRest({ seed, hosts: 4, addresses: 12 });
      const { world, ips } = cluster;
      const rack = world.hosts.slice(0, 2);
      const names = new Set(rack.map(({ name }) => name));
      world.want(ips, () => names);
      world.run(5_000);
      world.measure();
      for (const host of rack) host.powerOff();
      world.run(5_000 + 1_000 * world.random());
      for (const host of rack) {
        host.powerOn();
        host.start(seedsOf(world));
        world.run(500 + 1_000 * world.random());
      }
      world.run(5_000);
      assert.equal(mostMoves(cluster, ips), 0);
      assert.ok(ips.every((ip) => isHeldByOne(world, ip)));
    });
  });
});
