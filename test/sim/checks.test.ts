import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type Random, seededRandom } from '../../src/lib/prng.ts';
import { ApiServer, type ApiServerState } from './support/api-server.ts';
import { chaos } from './support/chaos.ts';
import { CheckRules } from './support/check-rules.ts';
import {
  byLevel,
  type Cluster,
  clusterAtRest,
  forSeeds,
  longest,
  ownerOf,
  ownersOf,
  percentile,
  seeds,
  seedsOf,
  spread,
} from './support/scenario.ts';

const TIMEOUT_MS = 5_000;
const STATES: readonly ApiServerState[] = ['good', 'good', 'slow', 'failing', 'hanging', 'ending', 'down'];

/** With more than two addresses, several hosts have some of them. */
function start(seed: number, hosts: number, addresses = [1, 2, 4][seed % 3] ?? 1) {
  const random = seededRandom(seed ^ 0x51ab_77);
  const servers = Array.from({ length: hosts }, () => new ApiServer(random));
  const server = (index: number): ApiServer => servers[index] as ApiServer;
  const cluster = clusterAtRest({
    seed,
    hosts,
    addresses,
    host: { check: { timeoutMs: TIMEOUT_MS, server } },
  });
  if (addresses > 2) {
    for (const { process } of cluster.world.hosts) process?.command('rebalance');
    cluster.world.run(5_000);
    cluster.world.measure();
  }
  return { cluster, servers, random, rules: new CheckRules(cluster.world, cluster.ips, TIMEOUT_MS) };
}

function anyOf<Value>(values: readonly Value[], random: Random): Value {
  return values[Math.floor(random() * values.length)] as Value;
}

function assertServed(cluster: Cluster, { longestWaitMs }: CheckRules): void {
  assert.equal(longest(cluster, cluster.ips, 'longestGapMs'), 0);
  assert.ok(longest(cluster, cluster.ips, 'longestDoubleMs') <= 50);
  assert.ok(longestWaitMs < 100, `${longestWaitMs} ms on a host that fails while another passes`);
}

describe('a VIP with a health check', () => {
  for (const { hosts, minutes, runs } of [
    { hosts: 3, minutes: byLevel(60, 60, 10), runs: seeds(300, 5) },
    { hosts: 10, minutes: byLevel(20, 20, 5), runs: seeds(300, 4, 2) },
    { hosts: byLevel(100, 100, 20), minutes: byLevel(2, 2, 1), runs: seeds(20, 1) },
  ]) {
    test(`moves less and less often while the API servers of ${hosts} hosts are slow`, (t) => {
      const counts: number[] = [];
      forSeeds(runs, (seed) => {
        const { cluster, servers, random, rules } = start(seed, hosts);
        for (const server of servers) server.set('slow', 0.1 + 0.3 * random());
        cluster.world.run(minutes * 60_000);
        counts.push(rules.moves.length);
        assertServed(cluster, rules);
      });
      t.diagnostic(`moves: ${counts}`);
    });

    test(`follows the API servers of ${hosts} hosts that exit, hang and fail`, (t) => {
      let count = 0;
      forSeeds(runs, (seed) => {
        const { cluster, servers, random, rules } = start(seed, hosts);
        for (let left = minutes * 60_000; left > 0;) {
          const owner = cluster.world.client.judge.record(cluster.first).last;
          const server = random() < 0.3 ? servers[owner ?? 0] : anyOf(servers, random);
          server?.set(anyOf(STATES, random));
          const ms = 10_000 * random();
          cluster.world.run(ms);
          left -= ms;
        }
        count += rules.moves.length;
        assertServed(cluster, rules);
      });
      t.diagnostic(`${count} moves`);
    });
  }

  test('stays where it is when all API servers fail at the same time, as without a quorum of etcd', () => {
    forSeeds(seeds(300, 20), (seed) => {
      const { cluster, servers, random, rules } = start(seed, 3);
      cluster.world.run(20_000 + 1_000 * random());
      for (const server of servers) server.set(seed % 2 === 0 ? 'failing' : 'hanging');
      cluster.world.run(60_000);
      for (const server of servers) server.set('good');
      cluster.world.run(20_000);
      assert.equal(rules.moves.length, 0, `seed ${seed}`);
      assertServed(cluster, rules);
    });
  });

  test('stays where it is when all API servers fail, also while another address of its table is elsewhere', () => {
    forSeeds(seeds(300, 20), (seed) => {
      const { cluster, servers, random, rules } = start(seed, 3, 4);
      assert.ok(new Set(ownersOf(cluster).values()).size > 1);
      cluster.world.run(20_000 + 1_000 * random());
      for (const server of servers) server.set(seed % 2 === 0 ? 'failing' : 'hanging');
      cluster.world.run(60_000);
      for (const server of servers) server.set('good');
      cluster.world.run(20_000);
      assert.equal(rules.moves.length, 0);
      assertServed(cluster, rules);
    });
  });

  test('moves after the normal timeout again once all checks have passed for ten minutes', () => {
    forSeeds(seeds(50, 3, 1), (seed) => {
      const { cluster, servers, rules } = start(seed, 3);
      const { world, first } = cluster;
      const hang = (): number => {
        const before = rules.moves.length;
        servers[ownerOf(world, first).index]?.set('hanging');
        const ms = world.runUntil(() => rules.moves.length > before, 400_000, 10);
        for (const server of servers) server.set('good');
        return ms;
      };
      for (const limitMs of [5_000, 10_000, 20_000, 40_000]) {
        const ms = hang();
        assert.ok(ms <= limitMs + 100 && ms > limitMs - 1_500, `${ms} ms, not ${limitMs} ms`);
        world.run(20_000);
      }
      world.run(600_000);
      assert.ok(hang() <= 5_100);
    });
  });

  test('is nowhere after all hosts lost power, until the first API server is ready, and then there', (t) => {
    const waitsMs: number[] = [];
    forSeeds(seeds(200, 20), (seed) => {
      const { cluster, servers, random } = start(seed, 3);
      const { world, first } = cluster;
      for (const { index } of world.hosts) servers[index]?.set('down');
      for (const host of world.hosts) host.powerOff();
      world.run(10_000);
      for (const host of world.hosts.toSorted(() => random() - 0.5)) {
        host.powerOn();
        host.start(seedsOf(world));
        world.run(5_000 * random());
      }
      world.run(10_000);
      assert.equal(world.client.judge.record(first).answering.size, 0);
      const ready = world.host(Math.floor(3 * random()));
      servers[ready.index]?.set('good');
      waitsMs.push(world.runUntil(() => world.client.judge.holder(first) === ready.index, 10_000));
      for (const server of servers) server.set('good');
      world.measure();
      world.run(10_000);
      assert.equal(world.client.judge.record(first).moves, 0);
    });
    t.diagnostic(`there after ${spread(waitsMs)}`);
    // Three answers, one each second.
    assert.ok(percentile(waitsMs, 1) < 4_000);
  });

  test('has one owner, whose check passes, after random faults of hosts, networks and API servers', () => {
    forSeeds(seeds(1_000, 16, 4), (seed) => {
      const random = seededRandom(seed ^ 0x12_34_567);
      const servers: ApiServer[] = [];
      const server = (index: number): ApiServer => {
        servers[index] ??= new ApiServer(random);
        return servers[index];
      };
      const disturb = (): void => {
        for (const each of servers) if (random() < 0.15) each.set(anyOf(STATES, random));
      };
      const calm = (): void => {
        const well = anyOf(servers, random);
        for (const each of servers) each.set(each === well || random() < 0.5 ? 'good' : 'failing');
      };
      const hosts = { 0: 30, 3: 1, 4: 2, 13: 1, 14: 2 }[seed % 20];
      chaos(seed, { check: { timeoutMs: TIMEOUT_MS, server }, disturb, calm, ...(hosts && { hosts }) });
    });
  });
});
