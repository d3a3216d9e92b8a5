import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Ip } from '../../src/lib/ip.ts';
import type { SimHost } from './support/host.ts';
import { SEGMENTS } from './support/lan-plan.ts';
import {
  type Cluster,
  clusterAtRest,
  countClaims,
  disagreement,
  forSeeds,
  longest,
  ownedBy,
  ownerOf,
  percentile,
  seeds,
  spread,
  vips,
} from './support/scenario.ts';
import { World } from './support/world.ts';

/** Scenario 5: a host, or only its lbd, does not run for a while. */
const SHORT_MS = 500;
const LONGEST_MS = 10_000;
const LET_GO_MS = 200;
/** Two hosts that never heard of each other, each with ten seeds, meet this soon after one hears the other on the wire. */
const FOUND_MS = 700;

describe('a pause of an owner', () => {
  for (const what of ['process', 'host', 'host whose clock does not show it'] as const) {
    test(`of its ${what} ends with one owner, soon`, (t) => {
      const letGo: number[] = [];
      const doubles: number[] = [];
      const settled: number[] = [];
      let checks = 0;
      forSeeds(seeds(500, 20), (seed) => {
        const size = seed % 2 === 0 ? { hosts: 2, gateway: true, host: { reference: true } } : { hosts: 10 };
        const cluster = clusterAtRest({ seed, ...size, addresses: 10 });
        const { world, ips } = cluster;
        world.invariants.limits = { ...world.invariants.limits, doubleMs: LET_GO_MS };
        const owner = ownerOf(world, cluster.first);
        const owned = ownedBy(cluster, owner);
        const claims = countClaims(world);
        const isShort = seed % 3 === 0;
        const pauseMs = 200 + (isShort ? SHORT_MS - 200 : LONGEST_MS - 200) * world.random();
        if (what === 'process') owner.stopProcess();
        else owner.pause();
        world.run(pauseMs);
        if (what === 'process') owner.continueProcess();
        else owner.resume(what === 'host');
        const wokeAt = world.now;
        const lost = owned.filter((ip) => world.hosts.some((host) => host !== owner && host.answersFor(ip)));
        while (lost.some((ip) => owner.kernel.has(ip)) && world.now - wokeAt < 2_000) world.run(1);
        letGo.push(world.now - wokeAt);
        settled.push(settledAfter(cluster, wokeAt));
        world.run(5_000);
        doubles.push(longest(cluster, ips, 'longestDoubleMs'));
        checks += world.invariants.looked.get('asked') ?? 0;
        assert.equal(disagreement(cluster), undefined);
        if (what === 'process' && isShort) {
          assert.equal(claims.size, 0, 'moved for a short pause');
          assert.equal(longest(cluster, ips, 'longestGapMs'), 0, 'a gap for a short pause');
        }
        for (const [ip, count] of claims) assert.ok(count <= 1, `${ip} was claimed ${count} times`);
      });
      t.diagnostic(`the one that woke let go of what others had after ${spread(letGo)}`);
      t.diagnostic(`two answered for ${spread(doubles)}`);
      t.diagnostic(`clients were answered by one MAC, for good, after ${spread(settled)}`);
      assert.ok(percentile(letGo, 1) <= LET_GO_MS, spread(letGo));
      assert.ok(percentile(settled, 1) <= 1_000, spread(settled));
      // Other hosts have taken over all addresses of a machine that was paused as a whole.
      if (what === 'process') assert.ok(checks > 0, 'nothing was renewed');
    });
  }

  test('restores no VIP that was removed from the NIC meanwhile, until another host responds', () => {
    forSeeds(seeds(500, 20), (seed) => {
      // Without a pulse, a host learns of its pause only from its own timers.
      const host = { hasPulse: () => seed % 2 === 0 };
      const cluster = clusterAtRest({ seed, hosts: 3, addresses: 3, host });
      const { world } = cluster;
      const owner = ownerOf(world, cluster.first);
      owner.stopProcess();
      owner.kernel.flush();
      world.run(SHORT_MS + (LONGEST_MS - SHORT_MS) * world.random());
      owner.continueProcess();
      world.run(5_000);
      assert.equal(disagreement(cluster), undefined);
    });
  });
});

describe('a pause confirms no claims', () => {
  const mayRenew = ({ process }: SimHost) => process?.election.mayRenew(SEGMENTS.data);

  function hang(host: SimHost, ms: number): void {
    host.stopProcess();
    host.world.run(ms);
    host.continueProcess();
  }

  function assertNoRenewals(host: SimHost): void {
    for (let ms = 0; ms < SHORT_MS; ms++) {
      assert.equal(mayRenew(host), false, `may renew ${ms} ms after the pause`);
      host.world.run(1);
    }
  }

  test('when an isolated owner reads the packets that queued up before the cut', () => {
    forSeeds(seeds(500, 20, 8), (seed) => {
      // Without a pulse, the arrival times of queued packets make one pause look like several.
      const host = { hasPulse: () => false };
      const { world, first } = clusterAtRest({ seed, hosts: 3, addresses: 3, host });
      const owner = ownerOf(world, first);
      owner.stopProcess();
      world.run(3_000);
      world.lan.setPort(owner.port, { up: false });
      world.run(SHORT_MS);
      owner.continueProcess();
      assertNoRenewals(owner);
    });
  });

  test('when an isolated owner is paused twice', () => {
    forSeeds(seeds(500, 20), (seed) => {
      const gateway = seed % 2 === 0;
      const host = { reference: gateway };
      const { world, first } = clusterAtRest({ seed, hosts: 3, addresses: 3, gateway, host });
      const owner = ownerOf(world, first);
      world.lan.setPort(owner.port, { up: false });
      hang(owner, SHORT_MS);
      world.run(20);
      hang(owner, SHORT_MS);
      assertNoRenewals(owner);
    });
  });

  test('when the gateway has answered, and peers have had too little time', () => {
    forSeeds(seeds(500, 20), (seed) => {
      const host = { reference: true };
      const { world, first } = clusterAtRest({ seed, hosts: 3, addresses: 3, gateway: true, host });
      const owner = ownerOf(world, first);
      for (const other of world.hosts) if (other !== owner) other.pause();
      hang(owner, SHORT_MS);
      world.run(120);
      hang(owner, SHORT_MS);
      assert.equal(mayRenew(owner), false);
      world.runUntil(() => mayRenew(owner) === true, SHORT_MS);
    });
  });

  for (const [hosts, gateway] of [
    [3, true],
    [2, false],
  ] as const)
    test(`but the last of ${hosts} hosts keeps its VIPs when it gets the CPU only intermittently`, () => {
      forSeeds(seeds(100, 6), (seed) => {
        const host = { reference: gateway, lifetimeMs: 5_000 };
        const cluster = clusterAtRest({ seed, hosts, addresses: 3, gateway, host });
        const { world } = cluster;
        const owner = ownerOf(world, cluster.first);
        const owned = ownedBy(cluster, owner);
        for (const other of world.hosts) if (other !== owner) other.powerOff();
        for (let turn = 0; turn < 50; turn++) {
          hang(owner, 160);
          world.run(80);
        }
        assert.equal(longest(cluster, owned, 'longestGapMs'), 0);
      });
    });
});

describe('a pause of the only host', () => {
  test('moves nothing: it sends ARP probes, and keeps renewing', () => {
    let checks = 0;
    forSeeds(seeds(500, 20), (seed) => {
      const cluster = clusterAtRest({ seed, hosts: 1, addresses: 3 });
      const { world, ips } = cluster;
      const host = world.host(0);
      host.stopProcess();
      world.run(200 + (LONGEST_MS - 200) * world.random());
      host.continueProcess();
      // Longer than a lifetime.
      world.run(40_000);
      checks += world.invariants.looked.get('asked') ?? 0;
      assert.equal(longest(cluster, ips, 'longestGapMs'), 0, 'a gap');
      assert.equal(disagreement(cluster), undefined);
    });
    assert.ok(checks > 0, 'nothing was renewed');
  });

  test('ends with one owner when another host started meanwhile and took everything', (t) => {
    const doubles: number[] = [];
    forSeeds(seeds(500, 20), (seed) => {
      // The others are seeds of both, and do not run.
      const world = new World({ seed, hosts: 10 });
      const [host, other] = world.hosts;
      assert.ok(host !== undefined && other !== undefined);
      const ips = vips(3);
      world.want(ips);
      host.start(world.hosts);
      const areHeldBy = ({ kernel }: SimHost) => ips.every((ip) => kernel.has(ip));
      world.runUntil(() => areHeldBy(host), 20_000, 10);
      world.invariants.limits = { ...world.invariants.limits, doubleMs: FOUND_MS };
      host.pause();
      world.run(1_000 * world.random());
      other.start(world.hosts);
      world.runUntil(() => areHeldBy(other), 20_000, 10);
      host.resume(true);
      world.run(10_000);
      const cluster = { world, ips, first: ips[0] as Ip };
      doubles.push(longest(cluster, ips, 'longestDoubleMs'));
      assert.equal(disagreement(cluster), undefined);
    });
    t.diagnostic(`two answered for ${spread(doubles)}`);
  });
});

/** How long after the pause each client reached the one host that answers, and kept reaching it. */
function settledAfter({ world, ips }: Cluster, wokeAt: number): number {
  let lastAt = wokeAt;
  while (world.now < wokeAt + 2_000) {
    const isSettled = ips.every(
      (ip) => world.client.judge.record(ip).answering.size === 1 && world.client.isServed(ip),
    );
    if (!isSettled) lastAt = world.now + 1;
    world.run(1);
  }
  return lastAt - wokeAt;
}
