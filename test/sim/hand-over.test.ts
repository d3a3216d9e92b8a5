import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import {
  type Cluster,
  clusterAtRest,
  disagreement,
  forSeeds,
  isHeldByOne,
  longest,
  mostMoves,
  ownedBy,
  ownerOf,
  ownersOf,
  percentile,
  seeds,
  seedsOf,
  spread,
} from './support/scenario.ts';

/** Planned moves (make before break): drain, endpoints that move under externalTrafficPolicy Local, rebalance. */
describe('a planned move', () => {
  for (const { hosts, addresses, loss, runs } of [
    { hosts: 2, addresses: 6, loss: 0.05, runs: seeds(200, 10) },
    { hosts: 3, addresses: 1_010, loss: 0, runs: seeds(50, 2, 1) },
    { hosts: 10, addresses: 30, loss: 0, runs: seeds(200, 10) },
    { hosts: 10, addresses: 30, loss: 0.05, runs: seeds(200, 10) },
  ]) {
    test(`of all of a drained host, of ${hosts} with ${addresses} addresses and ${loss * 100} % loss`, (t) => {
      const durations: number[] = [];
      const overlaps: number[] = [];
      const weight = (index: number) => (hosts === 3 && index === 0 ? 1_000 : 1);
      forSeeds(runs, (seed) => {
        const cluster = clusterAtRest({ seed, hosts, addresses, lan: { loss }, host: { weight } });
        const { world, ips } = cluster;
        const drained = hosts === 3 ? world.host(0) : ownerOf(world, cluster.first);
        const owners = ownersOf(cluster);
        // The hosts announce a thousand new addresses over some seconds.
        world.run(addresses > 100 ? 8_000 : 0);
        drained.process?.command('drain');
        const isDone = () => drained.process?.election.ownership.isDrainDone() === true;
        durations.push(world.runUntil(isDone, 30_000));
        world.run(2_000);
        assert.deepEqual(ownedBy(cluster, drained), []);
        for (const [ip, owner] of owners) {
          assert.equal(world.client.judge.record(ip).moves, owner === drained ? 1 : 0, `moves of ${ip}`);
        }
        overlaps.push(longest(cluster, ips, 'longestDoubleMs'));
        assertNoGap(cluster);
        drained.process?.command('undrain');
        world.run(2_000);
        assert.deepEqual(ownedBy(cluster, drained), [], 'came back by themselves');
      });
      t.diagnostic(`drained after ${spread(durations)}`);
      t.diagnostic(`two answered for ${spread(overlaps)}`);
      assert.ok(percentile(overlaps, 1) <= 50);
    });
  }

  for (const { views, lateMs } of [
    { views: 'at once', lateMs: 0 },
    { views: 'up to 2 s late', lateMs: 2_000 },
  ]) {
    test(`after endpoints that moved, which hosts learn ${views}`, (t) => {
      const durations: number[] = [];
      const overlaps: number[] = [];
      forSeeds(seeds(200, 10), (seed) => {
        const cluster = clusterAtRest({ seed, hosts: 6, addresses: 12 });
        const { world, ips } = cluster;
        const nodesOf = new Map(ips.map((ip) => [ip, someNodes(world.random, 6)]));
        const before = ownersOf(cluster);
        // Each host learns of the change from its own watch of the API server.
        world.want(
          ips,
          (ip) => nodesOf.get(ip),
          new Set(),
          () => lateMs * world.random(),
        );
        const startedAt = world.now;
        const isRight = () =>
          ips.every((ip) => {
            const holder = world.client.judge.holder(ip);
            return holder !== undefined && nodesOf.get(ip)?.has(world.host(holder).name) === true;
          });
        world.runUntil(isRight, 20_000);
        durations.push(world.now - startedAt);
        world.run(5_000);
        assert.ok(isRight(), 'moved away again');
        assert.equal(disagreement(cluster), undefined);
        for (const [ip, owner] of before) {
          const stays = nodesOf.get(ip)?.has(owner.name) === true;
          const { moves } = world.client.judge.record(ip);
          // A host that has not learnt of the change yet may be the standby for the hosts that have.
          assert.ok(moves <= (stays ? 0 : lateMs > 0 ? 2 : 1), `${ip} moved ${moves} times`);
        }
        overlaps.push(longest(cluster, ips, 'longestDoubleMs'));
        assertNoGap(cluster);
      });
      t.diagnostic(`moved after ${spread(durations)}`);
      t.diagnostic(`two answered for ${spread(overlaps)}`);
      assert.ok(percentile(overlaps, 1) <= 50);
    });
  }

  for (const how of ['rebalance', 'preempt'] as const) {
    test(`to a host that joined, by ${how}`, (t) => {
      const durations: number[] = [];
      const overlaps: number[] = [];
      forSeeds(seeds(100, 5, 2), (seed) => {
        const settings = { preempt: how === 'preempt' };
        const cluster = clusterAtRest({ seed, hosts: 5, addresses: 200, host: { settings } });
        const { world, ips } = cluster;
        const placed = ownersOf(cluster);
        const host = world.host(4);
        host.powerOff();
        world.run(3_000);
        host.powerOn();
        host.start(seedsOf(world));
        world.run(3_000);
        world.measure();
        const startedAt = world.now;
        if (how === 'rebalance') for (const { process } of world.hosts) process?.command('rebalance');
        else assert.equal(ownedBy(cluster, host).length, 0, 'at once');
        const isBalanced = () => ips.every((ip) => world.client.judge.holder(ip) === placed.get(ip)?.index);
        world.runUntil(isBalanced, 30_000, 5);
        durations.push(world.now - startedAt);
        world.run(5_000);
        assert.ok(isBalanced(), 'moved away again');
        overlaps.push(longest(cluster, ips, 'longestDoubleMs'));
        assert.ok(mostMoves(cluster, ips) <= 1);
        assertNoGap(cluster);
      });
      t.diagnostic(`balanced after ${spread(durations)}`);
      t.diagnostic(`two answered for ${spread(overlaps)}`);
      assert.ok(percentile(overlaps, 1) <= 50);
    });
  }

  test('of a cluster whose hosts are all drained: each address stays served, also when its owner dies', () => {
    forSeeds(seeds(50, 2), (seed) => {
      const cluster = clusterAtRest({ seed, hosts: 3, addresses: 12 });
      const { world, ips } = cluster;
      for (const { process } of world.hosts) process?.command('drain');
      world.run(5_000);
      assertNoGap(cluster);
      for (const ip of ips) assert.ok(isHeldByOne(world, ip), `${ip} after the drain`);
      const dead = ownerOf(world, cluster.first);
      dead.powerOff();
      world.run(5_000);
      for (const ip of ips) assert.ok(isHeldByOne(world, ip), `${ip} after the death`);
      const [back] = world.hosts.filter((host) => host !== dead);
      assert.ok(back !== undefined);
      back.process?.command('undrain');
      world.run(5_000);
      assert.equal(ownedBy(cluster, back).length, ips.length, 'the host that is not drained has all');
    });
  });
});

function assertNoGap(cluster: Cluster): void {
  assert.equal(longest(cluster, cluster.ips, 'longestGapMs'), 0, 'a gap');
  const staleMs = longest(cluster, cluster.ips, 'longestStaleMs');
  // A client that misses the first announcements receives the next ones 100 ms later.
  assert.ok(
    staleMs <= (cluster.world.lan.settings.loss > 0 ? 100 : 0),
    `a client went on to the old owner for ${staleMs} ms`,
  );
}

function someNodes(random: () => number, hosts: number): ReadonlySet<string> {
  const first = Math.floor(random() * hosts);
  return new Set([`h${first}`, `h${(first + 1 + Math.floor(random() * (hosts - 1))) % hosts}`]);
}
