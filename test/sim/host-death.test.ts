import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { PROFILES } from '../../src/election/settings.ts';
import type { SimHost } from './support/host.ts';
import {
  byLevel,
  clusterAtRest,
  forSeeds,
  longest,
  mostMoves,
  ownedBy,
  ownerOf,
  percentile,
  seeds,
  seedsOf,
  spread,
  times,
} from './support/scenario.ts';

const MANY_HOSTS = byLevel(100, 100, 30);

/** Scenarios 2 and 3: an owner dies, and another host soon replaces it. */
describe('an owner dies', () => {
  for (const { hosts, runs } of [
    { hosts: 2, runs: seeds(1_000, 100, 20) },
    { hosts: 3, runs: seeds(1_000, 100, 20) },
    { hosts: 10, runs: seeds(1_000, 50, 5) },
  ]) {
    test(`with its host, of ${hosts}: its addresses are answered again in time`, (t) => {
      const gaps: number[] = [];
      forSeeds(runs, (seed) => {
        const gateway = hosts === 2;
        const cluster = clusterAtRest({
          seed,
          hosts,
          addresses: hosts,
          gateway,
          host: { reference: gateway },
        });
        const { world, ips } = cluster;
        const owner = ownerOf(world, cluster.first);
        const owned = ownedBy(cluster, owner);
        owner.powerOff();
        world.run(1_500);
        gaps.push(longest(cluster, owned, 'longestGapMs'));
        assert.equal(longest(cluster, ips, 'longestDoubleMs'), 0, 'two answered');
        assert.ok(longest(cluster, owned, 'longestStaleMs') <= 100, 'a client went on to the dead one');
      });
      t.diagnostic(`gap ${spread(gaps)}`);
      assertInTime(gaps);
    });
  }

  test('with its host, alone or with another one, just after lbd restarted on all others: no standby waits for its cold start to end', (t) => {
    const gaps: number[] = [];
    forSeeds(seeds(1_000, 20), (seed) => {
      const hosts = [3, 4, 10][seed % 3] ?? 3;
      const cluster = clusterAtRest({ seed, hosts, addresses: 40 });
      const { world, ips } = cluster;
      const owner = ownerOf(world, cluster.first);
      // One of three hosts releases its addresses when it hears neither of the others. Of ten hosts, not all have heard each other.
      const others = world.hosts.filter((host) => host !== owner);
      const victims = [owner, ...others.slice(0, hosts === 4 ? 1 : 0)];
      for (const host of world.hosts) {
        if (victims.includes(host)) continue;
        host.kill();
        world.run(200 + 200 * world.random());
        host.start(seedsOf(world));
      }
      world.run(300 + 200 * world.random());
      const owned = victims.flatMap((host) => ownedBy(cluster, host));
      world.measure();
      for (const host of victims) host.powerOff();
      world.run(1_500);
      gaps.push(longest(cluster, owned, 'longestGapMs'));
      assert.equal(longest(cluster, ips, 'longestDoubleMs'), 0, 'two answered');
    });
    t.diagnostic(`gap ${spread(gaps)}`);
    assertInTime(gaps);
  });

  test('with its host, while the network delays its heartbeats more and more: its addresses are answered at most 200 ms later', (t) => {
    const gaps: number[] = [];
    forSeeds(seeds(200, 3), (seed) => {
      const cluster = clusterAtRest({ seed, hosts: 3 + (seed % 2), addresses: 6 });
      const { world, ips } = cluster;
      const owner = ownerOf(world, cluster.first);
      const owned = ownedBy(cluster, owner);
      const nextAt = new Map<SimHost, number>();
      // The longest interval that does not yet count as silence.
      world.keepsPulse = (from, to) => {
        if (from !== owner) return 0;
        const at = Math.max(world.now, (nextAt.get(to) ?? 0) + 95);
        nextAt.set(to, at);
        return at - world.now;
      };
      world.run(5_000);
      assert.equal(mostMoves(cluster, ips), 0, 'moved while its owner lived');
      owner.powerOff();
      world.run(5_000);
      gaps.push(longest(cluster, owned, 'longestGapMs'));
      assert.equal(longest(cluster, ips, 'longestDoubleMs'), 0, 'two answered');
    });
    t.diagnostic(`gap ${spread(gaps)}`);
    assert.ok(percentile(gaps, 1) <= 450 + 200, spread(gaps));
  });

  // The times of docs/high-availability.md, plus the delay of late timers.
  for (const { profile, limitMs } of [
    { profile: 'fast', limitMs: 150 + 10 },
    { profile: 'wan', limitMs: 2_000 + 10 },
  ] as const) {
    test(`with its host, of 10 with the profile ${profile}: its addresses are answered again in time`, (t) => {
      const settings = PROFILES[profile];
      const gaps: number[] = [];
      forSeeds(seeds(1_000, 4), (seed) => {
        const cluster = clusterAtRest({
          seed,
          hosts: 10,
          addresses: 10,
          host: { settings },
          before: ({ invariants }) => {
            invariants.limits = { ...invariants.limits, letGoMs: settings.isolationMs + 50 };
          },
        });
        const { world, ips } = cluster;
        const owner = ownerOf(world, cluster.first);
        const owned = ownedBy(cluster, owner);
        owner.powerOff();
        world.run(2 * limitMs);
        gaps.push(longest(cluster, owned, 'longestGapMs'));
        assert.equal(longest(cluster, ips, 'longestDoubleMs'), 0, 'two answered');
      });
      t.diagnostic(`gap ${spread(gaps)}`);
      assert.ok(percentile(gaps, 1) <= limitMs, spread(gaps));
      // Before this time, the owner might still answer.
      assert.ok(percentile(gaps, 0) >= settings.takeoverFloorMs - settings.heartbeatMs, spread(gaps));
    });
  }

  test(`with its host, of ${MANY_HOSTS}, again and again: its addresses are answered again in time`, (t) => {
    const gaps: number[] = [];
    forSeeds(seeds(4, 1), (seed) => {
      const cluster = clusterAtRest({ seed, hosts: MANY_HOSTS, addresses: MANY_HOSTS });
      const { world, ips } = cluster;
      for (const _ of times(250, 14, 5)) {
        const owner = ownerOf(world, ips[Math.floor(world.random() * ips.length)] ?? cluster.first);
        const owned = ownedBy(cluster, owner);
        world.measure();
        owner.powerOff();
        world.run(1_000);
        gaps.push(longest(cluster, owned, 'longestGapMs'));
        assert.equal(longest(cluster, ips, 'longestDoubleMs'), 0, `two answered at ${world.now} ms`);
        owner.powerOn();
        owner.start(seedsOf(world));
        // Wait until the host may take VIPs itself. Otherwise the next failover would include that wait.
        world.run(2_100 + 500 * world.random());
      }
    });
    t.diagnostic(`gap ${spread(gaps)}`);
    assertInTime(gaps);
  });

  for (const { hosts, addresses, runs } of [
    { hosts: 3, addresses: 1_010, runs: seeds(1_000, 2, 1) },
    { hosts: 10, addresses: 1_050, runs: seeds(1_000, 2, 1) },
    // 11 s for each seed, with 1,000 gaps in it.
    { hosts: 100, addresses: 1_250, runs: seeds(50, 1, 0) },
  ].filter(({ runs }) => runs.length > 0)) {
    test(`with its host, of ${hosts}, and 1,000 addresses: the last one is answered in time`, (t) => {
      const gaps: number[] = [];
      // Nearly all addresses go to the first host.
      const weight = (index: number) => (index === 0 ? 1_000 : 1);
      forSeeds(runs, (seed) => {
        const cluster = clusterAtRest({ seed, hosts, addresses, host: { weight } });
        const { world, ips } = cluster;
        const owner = world.host(0);
        const owned = ownedBy(cluster, owner);
        assert.ok(owned.length >= 1_000, `only ${owned.length} addresses`);
        owner.powerOff();
        world.run(1_500);
        const each = owned.map((ip) => longest(cluster, [ip], 'longestGapMs'));
        gaps.push(Math.max(...each));
        // A kernel adds the addresses one after the other, in 0.02 ms or more each.
        const share = owned.length / (hosts - 1);
        assert.ok(Math.max(...each) - Math.min(...each) >= 0.02 * share, 'all at once');
        assert.equal(longest(cluster, ips, 'longestDoubleMs'), 0, 'two answered');
      });
      t.diagnostic(`gap of the last one ${spread(gaps)}`);
      assert.ok(percentile(gaps, 1) <= 800, spread(gaps));
    });
  }

  test('as a process, while its host lives: no gap, no second owner, also when it comes back', (t) => {
    const gaps: number[] = [];
    forSeeds(seeds(200, 14), (seed) => {
      const cluster = clusterAtRest({ seed, hosts: 10, addresses: 10 });
      const { world, ips } = cluster;
      const owner = ownerOf(world, cluster.first);
      owner.kill();
      // systemd restarts half of them. The others stay down until their addresses have expired.
      const isBack = seed % 2 === 0;
      if (isBack) {
        world.run(300 * world.random());
        owner.start(seedsOf(world));
      }
      world.run(33_000);
      gaps.push(longest(cluster, ips, 'longestGapMs'));
      assert.equal(longest(cluster, ips, 'longestDoubleMs'), 0, 'two answered');
      if (isBack) assert.equal(mostMoves(cluster, ips), 0, 'moved for a restart');
    });
    t.diagnostic(`gap ${spread(gaps)}`);
    assert.ok(percentile(gaps, 1) <= 50, spread(gaps));
  });
});

function assertInTime(gaps: readonly number[]): void {
  assert.ok(percentile(gaps, 0.5) <= 250, spread(gaps));
  assert.ok(percentile(gaps, 0.99) <= 450, spread(gaps));
}
