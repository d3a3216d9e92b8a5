import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { MemberName } from '../../src/election/types.ts';
import { MAX_UNREADY } from '../../src/election/wire/message.ts';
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
  function boot(seed: number, isReleased?: (index: number) => boolean) {
    const booting = new Set<number>();
    const isBooting = (index: number) => booting.has(index);
    const host = { isBooting, ...(isReleased && { isReleased }) };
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

  test('gets hardly any address in a cluster where some hosts have the released version, and each has one owner', () => {
    forSeeds(seeds(50, 2, 1), (seed) => {
      const { cluster, first } = boot(seed, (index) => index % 2 === 1);
      const count = ownedBy(cluster, first).length;
      assert.ok(count <= LATER / HOSTS / 4, `${count} addresses`);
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
    for (const addresses of [1, MAX_UNREADY, MAX_UNREADY + 1])
      for (const weight of [1, 100]) {
        const host = {
          isBooting: (index: number) => index === 0,
          isReleased: (index: number) => index === 2,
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

  test('serves its own addresses when all boot at once, and nothing moves when one can forward before the others', () => {
    forSeeds(seeds(50, 2, 1), (seed) => {
      const booting = new Set<number>();
      const host = { isBooting: (index: number) => booting.has(index) };
      const cluster = clusterAtRest({ seed, hosts: HOSTS, addresses: BEFORE, host });
      const { world, ips } = cluster;
      for (const each of world.hosts) each.powerOff();
      world.run(5_000);
      for (const each of world.hosts) booting.add(each.index);
      for (const each of world.hosts) each.powerOn();
      for (const each of world.hosts) each.start(seedsOf(world));
      world.run(15_000);
      const owners = new Map(ips.map((ip) => [ip, ownerOf(world, ip)] as const));
      world.measure();
      const canForward = (each: SimHost): void => {
        booting.delete(each.index);
        each.process?.hostChanged();
        world.run(2_000);
      };
      for (const each of world.hosts) canForward(each);
      assert.equal(mostMoves(cluster, ips), 0);
      for (const ip of ips) assert.equal(ownerOf(world, ip), owners.get(ip));
    });
  });
});
