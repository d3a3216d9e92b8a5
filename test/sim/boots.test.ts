import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { viewAddress } from '../../src/election/explain.ts';
import { BOOT_HAND_OVER_DELAY_MS } from '../../src/election/ownership/failback.ts';
import type { MemberName } from '../../src/election/types.ts';
import { SETS } from '../../src/placement/facts/facts.ts';
import type { SimHost } from './support/host.ts';
import {
  clusterAtRest,
  forSeeds,
  isHeldByOne,
  longest,
  mostMoves,
  ownedBy,
  ownerOf,
  seeds,
  seedsOf,
  vips,
} from './support/scenario.ts';

/** Hosts that booted and cannot forward traffic to pods yet, because kube-proxy has not written its rules. */
describe('a host that boots', () => {
  const HOSTS = 5;
  const [BEFORE, LATER] = [20, 200];

  /** The first host loses power and boots, while there are new Services. */
  function boot(seed: number) {
    const booting = new Set<number>();
    const isBooting = (index: number) => booting.has(index);
    const host = { isBooting, usesCodec: true };
    const cluster = clusterAtRest({ seed, hosts: HOSTS, addresses: BEFORE, host });
    const { world } = cluster;
    const first = world.host(0);
    first.powerOff();
    world.run(5_000);
    booting.add(0);
    first.powerOn();
    first.start(seedsOf(world));
    world.run(5_000);
    const ips = vips(LATER);
    world.want(ips);
    world.run(15_000);
    for (const ip of ips) assert.ok(isHeldByOne(world, ip), ip);
    const ready = () => {
      booting.clear();
      first.process?.hostChanged();
      world.run(1_000);
    };
    return { cluster: { ...cluster, ips }, first, ready };
  }

  test('gets no address while others can forward, and its share of a rebalance when it can', () => {
    forSeeds(seeds(50, 2, 1), (seed) => {
      const { cluster, first, ready } = boot(seed);
      first.process?.command('rebalance');
      cluster.world.run(5_000);
      assert.deepEqual(ownedBy(cluster, first), []);
      ready();
      first.process?.command('rebalance');
      cluster.world.run(20_000);
      assert.ok(ownedBy(cluster, first).length > LATER / HOSTS / 2);
    });
  });

  test('gets the addresses of a drained host only when it can forward', () => {
    forSeeds(seeds(50, 2, 1), (seed) => {
      const booting = new Set([0]);
      const host = { isBooting: (index: number) => booting.has(index) };
      const cluster = clusterAtRest({ seed, hosts: 2, addresses: BEFORE, host });
      const [first, second] = cluster.world.hosts as [SimHost, SimHost];
      const before = ownedBy(cluster, second);
      assert.ok(before.length > 0);
      second.process?.command('drain');
      cluster.world.run(10_000);
      assert.deepEqual(ownedBy(cluster, second), before);
      assert.equal(second.process?.election.ownership.isDrainDone(), false);
      booting.clear();
      first.process?.hostChanged();
      cluster.world.run(5_000);
      assert.equal(ownedBy(cluster, first).length, BEFORE);
      assert.equal(second.process?.election.ownership.isDrainDone(), true);
      assert.equal(longest(cluster, cluster.ips, 'longestGapMs'), 0);
    });
  });

  test('gossips only once that it is not ready for many VIPs, whatever its weight', () => {
    for (const addresses of [1, SETS.unreadyVips.max, SETS.unreadyVips.max + 1])
      for (const weight of [1, 100]) {
        const host = {
          isBooting: (index: number) => index === 0,
          usesCodec: true,
          weight: () => weight,
        };
        const { world, ips } = clusterAtRest({ seed: 1, hosts: 3, addresses, host });
        const first = world.host(0);
        const plan = world.plan();
        const unready = new Map(ips.map((ip) => [ip, 'kube-proxy is not ready']));
        first.planned({ ...plan, electionInput: { ...plan.electionInput, unready } });
        const incarnation = first.process?.election.swim.incarnation;
        world.run(30_000);
        const text = `${addresses} addresses, weight ${weight}`;
        assert.equal(first.process?.election.swim.incarnation, incarnation, text);
        const seen = world.host(1).process?.election.swim.member(first.name as MemberName)?.meta;
        assert.deepEqual([seen?.weight, seen?.isBooting], [weight, true], text);
      }
  });
});

describe('after a power cut', () => {
  /** All hosts boot together, and serve VIPs before any has passed its boot test. */
  function powerCut(seed: number) {
    const [booting, failed] = [new Set<number>(), new Set<number>()];
    const host = {
      isBooting: (index: number) => booting.has(index),
      forwardingFacts: (index: number) => ({ hasFailedBootTest: failed.has(index) }),
      usesCodec: true,
    };
    const cluster = clusterAtRest({ seed, hosts: 3, addresses: 40, host });
    const { world } = cluster;
    for (const each of world.hosts) each.powerOff();
    world.run(5_000);
    for (const each of world.hosts) booting.add(each.index);
    for (const each of world.hosts) each.powerOn();
    for (const each of world.hosts) each.start(seedsOf(world));
    world.run(15_000);
    world.measure();
    const endTest = (index: number, outcome: 'passed' | 'failed', thenRunMs: number): void => {
      booting.delete(index);
      if (outcome === 'failed') failed.add(index);
      world.host(index).process?.hostChanged();
      world.run(thenRunMs);
    };
    return { cluster, endTest, late: world.host(2) };
  }

  function stateOf({ process }: SimHost) {
    assert.ok(process);
    return process.election.ownership.inspect();
  }

  test('VIPs leave a host whose test keeps failing, without a gap in case it does forward, and do not return', () => {
    forSeeds(seeds(50, 2, 1), (seed) => {
      const { cluster, endTest, late } = powerCut(seed);
      const [ip] = ownedBy(cluster, late);
      assert.ok(ip);
      const reason = () => viewAddress(stateOf(late), ip)?.reason ?? '';
      assert.match(reason(), /cannot forward traffic yet, but no better host is available/);
      // The second host to pass changes some standbys, which must not restart the delay.
      endTest(0, 'passed', BOOT_HAND_OVER_DELAY_MS - 2_000);
      assert.match(reason(), /cannot forward traffic yet, so the VIP will move to h0/);
      endTest(1, 'passed', 3_500);
      assert.deepEqual(ownedBy(cluster, late), []);
      assert.equal(longest(cluster, cluster.ips, 'longestGapMs'), 0);
      const moves = cluster.world.hosts.map(({ process }) => process?.election.ownership.lastMove(ip));
      for (const move of moves) assert.partialDeepStrictEqual(move, { why: 'booting' });
      endTest(2, 'passed', 30_000);
      assert.equal(mostMoves(cluster, cluster.ips), 1);
    });
  });

  test('nothing moves if the hosts pass a few seconds apart', () => {
    forSeeds(seeds(50, 2, 1), (seed) => {
      const { cluster, endTest } = powerCut(seed);
      for (const index of [0, 1, 2]) endTest(index, 'passed', 2_000);
      cluster.world.run(2 * BOOT_HAND_OVER_DELAY_MS);
      assert.equal(mostMoves(cluster, cluster.ips), 0);
    });
  });

  test('nothing moves if all tests fail, although the hosts reach their limits at different times', () => {
    forSeeds(seeds(50, 2, 1), (seed) => {
      const { cluster, endTest } = powerCut(seed);
      for (const index of [0, 1, 2]) endTest(index, 'failed', 3 * BOOT_HAND_OVER_DELAY_MS);
      assert.equal(mostMoves(cluster, cluster.ips), 0);
    });
  });

  test('VIPs go to the host that has passed, and not to one that only reached its limit', () => {
    forSeeds(seeds(50, 2, 1), (seed) => {
      const { cluster, endTest, late } = powerCut(seed);
      const ips = ownedBy(cluster, late);
      endTest(0, 'failed', 1_000);
      endTest(1, 'passed', 2 * BOOT_HAND_OVER_DELAY_MS);
      assert.deepEqual(new Set(ips.map((ip) => ownerOf(cluster.world, ip).name)), new Set(['h1']));
    });
  });
});
