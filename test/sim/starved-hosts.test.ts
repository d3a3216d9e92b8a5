import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { MemberName } from '../../src/election/types.ts';
import type { Ip } from '../../src/lib/ip.ts';
import type { SimHost } from './support/host.ts';
import { SEGMENTS } from './support/lan-plan.ts';
import {
  type Cluster,
  clusterAtRest,
  forSeeds,
  longest,
  mostMoves,
  ownedBy,
  ownerOf,
  seeds,
  spread,
} from './support/scenario.ts';
import { runInTurns, type Turns } from './support/turns.ts';

/** Hosts on which lbd is short of CPU, and runs in turns. */
const PATTERNS = [
  { runMs: 100, pauseMs: 100 },
  { runMs: 5, pauseMs: 95 },
  { runMs: 5, pauseMs: 300 },
  { runMs: 10, pauseMs: 10 },
  { runMs: 30, pauseMs: 400 },
  { runMs: 100, pauseMs: 1_500 },
  { runMs: 1_000, pauseMs: 1_000 },
] as const;
const PHASES = ['together', 'shifted', 'random'] as const;
const STARVED = ['standbys', 'all', 'owner'] as const;
const FAULTS = {
  'loses power': (owner: SimHost) => owner.powerOff(),
  'loses its cable': (owner: SimHost) => owner.setCarrier(false),
  'stops running lbd': (owner: SimHost) => owner.kill(),
};
const VIP_NETWORK = { isVipNetwork: true, management: 'segment', managementGateway: true } as const;
/** A failover may take this much of the standby's running time, and a turn for each exchange with a host that is paused too. */
const RUNNING_MS = 700;
const EXCHANGES = 12;

function limitMs({ runMs, pauseMs }: Turns): number {
  return (RUNNING_MS / runMs + EXCHANGES) * (runMs + pauseMs);
}

/**
 * A cluster that has run in turns for a while. With even seeds, its VIPs are on a VIP network. 63 variants in a row cover all patterns,
 * phases and choices of hosts.
 */
function starvedCluster(seed: number, hosts: number, variant: number, gateway = true) {
  const network = gateway && seed % 2 === 0 && VIP_NETWORK;
  const options = { seed, hosts, addresses: 2 * hosts, gateway, host: { reference: gateway } };
  const cluster = clusterAtRest({ ...options, ...network });
  const { world } = cluster;
  const owner = ownerOf(world, cluster.first);
  const turns: Turns = { ...pick(PATTERNS, variant), phase: pick(PHASES, variant) };
  const starved = pick(STARVED, Math.floor(variant / PHASES.length));
  const owned = ownedBy(cluster, owner);
  runInTurns(
    world.hosts.filter((host) => starved === 'all' || (starved === 'owner') === (host === owner)),
    turns,
  );
  world.run((turns.runMs + turns.pauseMs) * (2 + world.random()));
  return { cluster, world, owner, owned, turns, name: `${starved}, ${JSON.stringify(turns)}` };
}

function pick<Item>(items: readonly Item[], index: number): Item {
  return items[index % items.length] as Item;
}

/** Runs until clients reach `ips` at a host that is not one of the `failed`. */
function failOver(
  { world }: Cluster,
  ips: readonly Ip[],
  failed: readonly SimHost[],
  withinMs: number,
  name: string,
): void {
  const isDone = (ip: Ip) =>
    world.client.isServed(ip) && !failed.some((host) => host.index === world.client.judge.holder(ip));
  const endsAt = world.now + withinMs;
  while (!ips.every(isDone)) {
    assert.ok(world.now < endsAt, `${name}: no failover within ${withinMs} ms`);
    world.run(10);
  }
}

describe('hosts that are short of CPU', () => {
  for (const [faultIndex, [fault, cause]] of Object.entries(FAULTS).entries())
    for (const hosts of [2, 3, 5])
      test(`fail over in proportion when one of ${hosts} ${fault}`, (t) => {
        const runningMs: number[] = [];
        forSeeds(seeds(630, 63, 2), (seed) => {
          // The tests begin at different patterns, so that few seeds cover all of them.
          const variant = 53 + seed + 2 * hosts + 3 * faultIndex;
          const { cluster, world, owner, owned, turns, name } = starvedCluster(seed, hosts, variant);
          cause(owner);
          // Without lbd, the owner's kernel answers until the VIPs expire.
          if (fault === 'stops running lbd')
            world.runUntil(() => !owned.some((ip) => owner.kernel.has(ip)), 40_000, 10);
          const failedAt = world.now;
          failOver(cluster, owned, [owner], limitMs(turns), name);
          runningMs.push(((world.now - failedAt) * turns.runMs) / (turns.runMs + turns.pauseMs));
          world.run(2 * (turns.runMs + turns.pauseMs));
          const others = cluster.ips.filter((ip) => !owned.includes(ip));
          assert.equal(longest(cluster, others, 'longestGapMs'), 0, `${name}: a live owner lost a VIP`);
          assert.equal(longest(cluster, cluster.ips, 'longestDoubleMs'), 0, `${name}: duplicate owners`);
        });
        t.diagnostic(`running time ${spread(runningMs)}`);
      });

  for (const hosts of [2, 3])
    test(`keep their VIPs for longer than a lifetime while none of ${hosts} fails`, () => {
      forSeeds(seeds(630, 63, 2), (seed) => {
        const { cluster, world, name } = starvedCluster(seed, hosts, seed);
        world.run(35_000);
        assert.equal(longest(cluster, cluster.ips, 'longestGapMs'), 0, `${name}: a gap`);
        assert.equal(mostMoves(cluster, cluster.ips), 0, `${name}: a move`);
      });
    });

  test('take over from the other of two hosts when its lbd has exited, without a gateway', () => {
    forSeeds(seeds(100, 10, 2), (seed) => {
      const { cluster, owner, owned, turns, name } = starvedCluster(seed, 2, seed % 3, false);
      owner.kill();
      failOver(cluster, owned, [owner], 32_000 + limitMs(turns), name);
    });
  });

  test('release their VIPs when they are isolated', () => {
    forSeeds(seeds(140, 14), (seed) => {
      const { world, owner, owned, turns } = starvedCluster(seed, 3, 9 * seed + 6 + (seed % 3));
      world.lanOf(world.mainLink).setPort(owner.portOn(world.mainLink), { up: false });
      world.run(limitMs(turns));
      assert.equal(owner.process?.election.detector.isIsolated(SEGMENTS[world.mainLink]), true);
      assert.deepEqual(
        owned.filter((ip) => owner.kernel.has(ip)),
        [],
      );
    });
  });

  test('notice the death of a host whose neighbours died with it', () => {
    forSeeds(seeds(100, 10, 2), (seed) => {
      const cluster = clusterAtRest({ seed, hosts: 6, addresses: 6 });
      const { world } = cluster;
      const owner = ownerOf(world, cluster.first);
      const neighbours = owner.process?.election.detector.neighbours(SEGMENTS.data) ?? [];
      const failed = world.hosts.filter(
        (host) => host === owner || neighbours.includes(host.name as MemberName),
      );
      for (const host of failed) host.powerOff();
      runInTurns(world.hosts, { runMs: 30, pauseMs: 170, phase: 'together' });
      // SWIM's timeouts grow on a host that stalls.
      failOver(cluster, [cluster.first], failed, 90_000, 'only SWIM watches the owner');
    });
  });
});
