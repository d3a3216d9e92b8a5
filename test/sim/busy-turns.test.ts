import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { maxRemovalDelayMs } from '../../src/election/wire/lifetime.ts';
import { MAX_EVIDENCE_AGE_MS } from '../../src/iface/probing/renewal-permit.ts';
import type { SimHost } from './support/host.ts';
import {
  type Cluster,
  clusterAtRest,
  disagreement,
  forSeeds,
  longest,
  mostMoves,
  ownedBy,
  ownerOf,
  seeds,
  seedsOf,
  spread,
} from './support/scenario.ts';
import { runInTurns } from './support/turns.ts';

/** Hosts whose every turn of the event loop is a stall, so that no wait of lbd's ends without one. */
const RUN_MS = 0.05;
const LIFETIME_MS = 30_000;
/** Such a host needs a turn for each step: to notice a pause, to probe, to read the reply, and to exchange claims. */
const TURNS_TO_YIELD = 8;

function turnMs(seed: number): number {
  return seed % 5 === 0 ? 350 : 150;
}

function busyTurns(hosts: readonly SimHost[], seed: number): () => void {
  return runInTurns(hosts, {
    runMs: RUN_MS,
    pauseMs: turnMs(seed),
    phase: seed % 3 === 0 ? 'random' : 'shifted',
  });
}

/** A cluster whose first owner has been busy for a while, and is at any point of its renewal period. */
function busyCluster(seed: number, hosts: number) {
  const gateway = hosts === 2 || seed % 2 === 0;
  const cluster = clusterAtRest({ seed, hosts, addresses: 4 * hosts, gateway, host: { reference: gateway } });
  const { world } = cluster;
  const owner = ownerOf(world, cluster.first);
  const owned = ownedBy(cluster, owner);
  const endTurns = busyTurns([owner], seed);
  world.run(LIFETIME_MS / 2 + (LIFETIME_MS / 4) * world.random());
  assert.deepEqual(ownedBy(cluster, owner), owned);
  world.invariants.limits = { ...world.invariants.limits, doubleMs: TURNS_TO_YIELD * turnMs(seed) };
  /** Pauses the owner's machine during `meanwhile`. Its lbd is as busy afterwards as before. */
  const pauseMachine = (meanwhile: () => void, clockNotices = true): void => {
    endTurns();
    owner.pause();
    meanwhile();
    owner.resume(clockNotices);
    busyTurns([owner], seed);
  };
  const untilFailover = () =>
    world.runUntil(
      () => world.hosts.some((host) => host !== owner && host.kernel.has(cluster.first)),
      10_000,
      10,
    );
  return { cluster, world, owner, owned, pauseMachine, untilFailover };
}

function assertOneOwner(cluster: Cluster): number {
  cluster.world.run(10_000);
  assert.equal(disagreement(cluster), undefined);
  return longest(cluster, cluster.ips, 'longestDoubleMs');
}

describe('an owner that stalls in every turn', () => {
  for (const [hosts, busy] of [
    [1, 'owner'],
    [2, 'owner'],
    [3, 'owner'],
    [3, 'all'],
  ] as const)
    test(`keeps the VIPs that it adopted without the API server (${hosts} hosts, busy: ${busy})`, () => {
      forSeeds(seeds(150, 15), (seed) => {
        const cluster = clusterAtRest({
          seed,
          hosts,
          addresses: 4 * hosts,
          gateway: true,
          host: { reference: true },
        });
        const { world } = cluster;
        const owner = ownerOf(world, cluster.first);
        for (const host of world.hosts) host.setApi(false);
        owner.stopForRestart();
        world.run(3_000);
        owner.start(seedsOf(world));
        busyTurns(busy === 'all' ? world.hosts : [owner], seed);
        world.run(2 * LIFETIME_MS);
        assert.equal(longest(cluster, cluster.ips, 'longestGapMs'), 0, 'a gap');
        assert.equal(mostMoves(cluster, cluster.ips), 0, 'a move');
      });
    });

  test('keeps more VIPs than it can renew in one turn', () => {
    const cluster = clusterAtRest({
      seed: 1,
      hosts: 2,
      addresses: 600,
      gateway: true,
      host: { reference: true },
    });
    busyTurns([ownerOf(cluster.world, cluster.first)], 1);
    cluster.world.run(LIFETIME_MS);
    assert.equal(longest(cluster, cluster.ips, 'longestGapMs'), 0);
  });

  for (const hosts of [2, 3]) {
    test(`yields after a pause of its machine that hid a failover (${hosts} hosts)`, (t) => {
      const doubles: number[] = [];
      forSeeds(seeds(300, 30), (seed) => {
        const { cluster, world, owner, pauseMachine, untilFailover } = busyCluster(seed, hosts);
        pauseMachine(
          () => {
            untilFailover();
            world.run(2 * MAX_EVIDENCE_AGE_MS * world.random() ** 2);
          },
          seed % 4 !== 1,
        );
        doubles.push(assertOneOwner(cluster));
        assert.ok(!owner.kernel.has(cluster.first), 'it still has the VIP');
      });
      t.diagnostic(`two answered for ${spread(doubles)}`);
    });

    test(`yields when a partition ends in which its VIPs failed over (${hosts} hosts)`, (t) => {
      const doubles: number[] = [];
      forSeeds(seeds(300, 30), (seed) => {
        const { cluster, world, owner, untilFailover } = busyCluster(seed, hosts);
        world.lan.setPort(owner.port, { up: false });
        untilFailover();
        world.run(LIFETIME_MS * world.random() ** 2);
        world.lan.setPort(owner.port, { up: true });
        doubles.push(assertOneOwner(cluster));
      });
      t.diagnostic(`two answered for ${spread(doubles)}`);
    });
  }

  test('releases its VIPs when it is isolated', (t) => {
    const delays: number[] = [];
    forSeeds(seeds(300, 30), (seed) => {
      const { world, owner, owned } = busyCluster(seed, 3);
      world.lan.setPort(owner.port, { up: false });
      delays.push(
        world.runUntil(() => !owned.some((ip) => owner.kernel.has(ip)), LIFETIME_MS / 2 + 1_000, 10),
      );
    });
    t.diagnostic(`released after ${spread(delays)}`);
  });

  test('lets its VIPs expire when it exits, even right after a pause that hid a failover', () => {
    forSeeds(seeds(300, 30), (seed) => {
      const { world, owner, owned, pauseMachine } = busyCluster(seed, 3);
      const expiredAt = world.now + LIFETIME_MS + MAX_EVIDENCE_AGE_MS + maxRemovalDelayMs(LIFETIME_MS);
      // No lbd runs that could remove them.
      world.invariants.limits = { ...world.invariants.limits, doubleMs: expiredAt - world.now };
      pauseMachine(() => world.run(500 + 4 * MAX_EVIDENCE_AGE_MS * world.random()));
      world.run(400 * world.random());
      owner.kill();
      world.run(expiredAt - world.now);
      assert.deepEqual(
        owned.filter((ip) => owner.kernel.has(ip)),
        [],
      );
    });
  });
});
