import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Ip } from '../../src/lib/ip.ts';
import { GATEWAY_IP, GATEWAY_MAC, NIC_INDEX } from './support/lan-plan.ts';
import {
  byLevel,
  type Cluster,
  clusterAtRest,
  comeBack,
  disagreement,
  forSeeds,
  haveTheirOwn,
  longest,
  mostMoves,
  ownedBy,
  ownerOf,
  ownersOf,
  percentile,
  seeds,
  spread,
  times,
} from './support/scenario.ts';

/** Scenarios 6 and 10: one host, or every host, is isolated for a while. */
const CUT_LIMIT_MS = 30_000;
const LET_GO_MS = 200;
/** Long enough for the kernel to carry out the requests that waited for its lock. */
const PAUSE_MS = 4;

type Figures = {
  readonly letGo: number[];
  /** How long the isolated owner and another host both had a VIP in their kernels. No client sees that. */
  readonly heldTwice: number[];
  /** Only of cuts that outlast the failover. */
  readonly gaps: number[];
  readonly doubles: number[];
  readonly stale: number[];
};

describe('an isolated owner', () => {
  for (const { hosts, runs, cuts } of [
    { hosts: 3, runs: seeds(1_000, 34, 10), cuts: times(1, 1) },
    { hosts: 10, runs: seeds(1_000, 17), cuts: times(1, 1) },
    { hosts: byLevel(100, 100, 30), runs: seeds(4, 1), cuts: times(250, 3, 2) },
  ]) {
    test(`from a cluster of ${hosts} releases its addresses in time, and returns without a second owner`, (t) => {
      const figures: Figures = { letGo: [], heldTwice: [], gaps: [], doubles: [], stale: [] };
      forSeeds(runs, (seed) => {
        const cluster = clusterAtRest({ seed, hosts, addresses: hosts });
        for (const _ of cuts) cutOff(cluster, figures);
      });
      const { letGo, heldTwice, gaps, doubles, stale } = figures;
      t.diagnostic(`let go after ${spread(letGo)}`);
      t.diagnostic(`gap ${spread(gaps)}`);
      t.diagnostic(`two answered for ${spread(doubles)}`);
      t.diagnostic(`with an owner, and a warm cache that did not know it, for ${spread(stale)}`);
      assert.ok(percentile(letGo, 1) <= LET_GO_MS, spread(letGo));
      assert.equal(percentile(heldTwice, 1), 0, 'the failover came before the release');
      assert.ok(percentile(gaps, 0.99) <= 450, spread(gaps));
      assert.ok(percentile(doubles, 1) <= 50, spread(doubles));
      assert.ok(percentile(stale, 1) <= 100, spread(stale));
    });
  }
});

describe('of two hosts, the isolated owner', () => {
  // What the two hosts can know (docs/design/failover.md): the isolated host gets no answer of the reference, the other host does.
  for (const [isolation, what] of [
    ['auto', 'holds what nobody reaches there'],
    ['release', 'lets go in time'],
  ] as const) {
    test(`${what}, is replaced, and comes back without a second owner (isolation = "${isolation}")`, (t) => {
      const figures: Figures = { letGo: [], heldTwice: [], gaps: [], doubles: [], stale: [] };
      forSeeds(seeds(1_000, 34), (seed) => {
        const host = { isolation, reference: true };
        const cluster = clusterAtRest({ seed, hosts: 2, addresses: 4, gateway: true, host });
        const others = cutOff(cluster, figures);
        assert.equal(mostMoves(cluster, others), 0, 'who was cut off took what the other one had');
      });
      const { letGo, heldTwice, doubles, stale } = figures;
      if (isolation === 'release') t.diagnostic(`let go after ${spread(letGo)}`);
      t.diagnostic(`two answered for ${spread(doubles)}`);
      t.diagnostic(`with an owner, and a warm cache that did not know it, for ${spread(stale)}`);
      if (isolation === 'release') {
        assert.ok(percentile(letGo, 1) <= LET_GO_MS, spread(letGo));
        assert.equal(percentile(heldTwice, 1), 0, 'the failover came before the release');
      }
      assert.ok(percentile(doubles, 1) <= 50, spread(doubles));
      assert.ok(percentile(stale, 1) <= 100, spread(stale));
    });
  }

  test('releases its VIPs as soon as the partition heals, even if the gateway replies before the other host', () => {
    forSeeds(seeds(200, 5), (seed) => {
      const host = { isolation: 'auto', reference: true } as const;
      const cluster = clusterAtRest({ seed, hosts: 2, addresses: 4, gateway: true, host });
      const { world, ips } = cluster;
      world.measure();
      const owner = ownerOf(world, cluster.first);
      world.lan.setPort(owner.port, { up: false });
      world.run(10_000);
      world.lan.setPort(owner.port, { up: true });
      owner.process?.claimHeard(NIC_INDEX, { ip: GATEWAY_IP, mac: GATEWAY_MAC, kind: 'has' });
      world.run(6_000);
      assert.ok(longest(cluster, ips, 'longestDoubleMs') <= 30);
    });
  });

  test('releases its VIPs as soon as the partition heals, even if the cluster has other hosts that are dead', () => {
    forSeeds(seeds(200, 5), (seed) => {
      const host = { isolation: 'hold', reference: true } as const;
      const cluster = clusterAtRest({ seed, hosts: 6, addresses: 4, gateway: true, host });
      const { world, ips } = cluster;
      const owner = ownerOf(world, cluster.first);
      for (const dead of world.hosts.filter((other) => other !== owner).slice(1)) dead.powerOff();
      world.run(15_000);
      world.measure();
      world.lan.setPort(owner.port, { up: false });
      world.run(10_000);
      world.lan.setPort(owner.port, { up: true });
      owner.process?.claimHeard(NIC_INDEX, { ip: GATEWAY_IP, mac: GATEWAY_MAC, kind: 'has' });
      world.run(6_000);
      const doubleMs = longest(cluster, ips, 'longestDoubleMs');
      assert.ok(doubleMs <= 30, `${doubleMs} ms`);
    });
  });
});

/** An owner's port fails while its carrier stays up, and works again after 0 to 30 s. Returns what others owned. */
function cutOff(cluster: Cluster, { letGo, heldTwice, gaps, doubles, stale }: Figures): readonly Ip[] {
  const { world, ips } = cluster;
  world.measure();
  const owner = ownerOf(world, ips[Math.floor(world.random() * ips.length)] ?? cluster.first);
  const owned = ownedBy(cluster, owner);
  const cutAt = world.now;
  const cutMs = CUT_LIMIT_MS * world.random();
  world.lan.setPort(owner.port, { up: false });
  const isHolding = () => owned.some((ip) => owner.kernel.has(ip));
  const isHeldTwice = (ip: Ip) =>
    owner.kernel.has(ip) && world.hosts.some((host) => host !== owner && host.kernel.has(ip));
  let twiceMs = 0;
  while (isHolding() && world.now - cutAt < cutMs) {
    if (owned.some(isHeldTwice)) twiceMs += 1;
    world.run(1);
  }
  heldTwice.push(twiceMs);
  // A host that still holds addresses after a long cut counts with the whole cut. A short cut may have left it no time.
  if (!isHolding() || cutMs > LET_GO_MS) letGo.push(world.now - cutAt);
  world.run(Math.max(0, cutAt + cutMs - world.now));
  if (cutMs > 1_000) {
    for (const ip of owned) assert.ok(world.client.isServed(ip), `${ip} is not served during the cut`);
    gaps.push(longest(cluster, owned, 'longestGapMs'));
  }
  world.lan.setPort(owner.port, { up: true });
  world.run(6_000);
  doubles.push(longest(cluster, ips, 'longestDoubleMs'));
  stale.push(longest(cluster, ips, 'longestStaleMs'));
  for (const ip of ips) assert.ok(world.client.isServed(ip), `${ip} is not served in the end`);
  return ips.filter((ip) => !owned.includes(ip));
}

test('a standby that is briefly isolated just after taking many VIPs knows which of them it holds', () => {
  let taken = 0;
  forSeeds(seeds(200, 4, 2), (seed) => {
    // With 100 addresses the kernel lifetime grows, which the others hear first. Each host has 95.
    const cluster = clusterAtRest({ seed, hosts: 3, addresses: 285, host: { lifetimeMs: 500 } });
    const { world, first } = cluster;
    const owner = ownerOf(world, first);
    const standby = world.hosts.find((host) => host !== owner);
    assert.ok(standby?.process !== undefined);
    const count = (): number => [...standby.kernel.addresses()].length;
    const before = count();
    owner.powerOff();
    world.runUntil(() => count() > before, 500, 0.1);
    world.lan.setPort(standby.port, { up: false });
    standby.kernel.setLocked(true);
    // The kernel replies just as the standby becomes isolated, and its process stalls across that moment. After a longer stall, a
    // host delays declaring itself isolated.
    const isolatedAt = world.invariants.heardAt(standby) + standby.process.settings.isolationMs;
    world.run(isolatedAt - PAUSE_MS - world.now);
    standby.stopProcess();
    standby.kernel.setLocked(false);
    world.run(PAUSE_MS + 0.1);
    taken += count() - before;
    standby.continueProcess();
    world.run(60 * world.random());
    world.lan.setPort(standby.port, { up: true });
    world.run(10_000);
    assert.equal(disagreement(cluster), undefined);
  });
  assert.ok(taken > 0);
});

describe('a switch that reboots', () => {
  test('leaves every host with exactly the addresses that it had before', (t) => {
    const durations: number[] = [];
    const stale: number[] = [];
    forSeeds(seeds(200, 7, 2), (seed) => {
      const cluster = clusterAtRest({ seed, hosts: 10, addresses: 30 });
      const { world, ips } = cluster;
      const owners = ownersOf(cluster);
      for (const host of world.hosts) world.lan.setPort(host.port, { up: false });
      world.run(30_000);
      assert.ok(
        world.hosts.every(({ kernel }) => [...kernel.addresses()].length === 0),
        'held in the dark',
      );
      world.measure();
      durations.push(comeBack(cluster, owners));
      world.run(15_000);
      assert.ok(haveTheirOwn(cluster, owners), 'moved later');
      stale.push(longest(cluster, ips, 'longestStaleMs'));
      assert.equal(longest(cluster, ips, 'longestDoubleMs'), 0, 'two answered');
      assert.equal(mostMoves(cluster, ips), 0, 'moved');
    });
    t.diagnostic(`all back ${spread(durations)} after the first port could be`);
    t.diagnostic(`with an owner, and a warm cache that did not know it, for ${spread(stale)}`);
    assert.ok(percentile(stale, 1) <= 100, spread(stale));
  });

  test('moves no address when wall clocks are stepped, as no core reads a system clock', () => {
    const { now } = Date;
    const { now: monotonic } = performance;
    const refuse = (): never => {
      throw new Error('a core looked at a clock of the system');
    };
    // `scripts/check-layers.ts` refuses wall clocks in the source. This test proves it by execution.
    Date.now = refuse;
    performance.now = refuse;
    try {
      const cluster = clusterAtRest({ seed: 7, hosts: 10, addresses: 10 });
      const { world } = cluster;
      for (const host of world.hosts) world.lan.setPort(host.port, { up: false });
      world.run(2_000);
      for (const host of world.hosts) world.lan.setPort(host.port, { up: true });
      world.run(10_000);
      assert.equal(mostMoves(cluster, cluster.ips), 0);
    } finally {
      Date.now = now;
      performance.now = monotonic;
    }
  });
});
