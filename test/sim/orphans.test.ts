import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ownerStatus } from '../../src/daemon/status/election-status.ts';
import type { Ip } from '../../src/lib/ip.ts';
import type { SimHost } from './support/host.ts';
import { forbidOrphans } from './support/orphans.ts';
import {
  type Cluster,
  clusterAtRest,
  countClaims,
  disagreement,
  forSeeds,
  longest,
  mostMoves,
  ownedBy,
  ownerOf,
  seeds,
} from './support/scenario.ts';
import type { World } from './support/world.ts';

/** Safety rules 12 and 13: a VIP answers if some host could serve it, and status says so when it does not. */

const GOAL_MS = 5_000;
/** Longer than the time that a new owner gets before its VIPs are verified. */
const SETTLED_MS = 2_500;

function settledCluster(options: Parameters<typeof clusterAtRest>[0]): Cluster {
  const cluster = clusterAtRest(options);
  cluster.world.run(SETTLED_MS);
  return cluster;
}

/** The hosts whose status says that the VIP does not answer. */
function reporting({ hosts }: World, ip: Ip): readonly SimHost[] {
  return hosts.filter(
    (host) => host.process && ownerStatus(host.process.election, ip, host.clock())?.isSilent,
  );
}

test('hosts that get the CPU only intermittently keep their VIPs', () => {
  forSeeds(seeds(100, 6), (seed) => {
    const cluster = clusterAtRest({ seed, hosts: 3, addresses: 6, host: { lifetimeMs: 10_000 } });
    const { world, ips } = cluster;
    forbidOrphans(world, 1_000);
    const turnMs = [80, 60, 90][seed % 3] ?? 80;
    for (const host of world.hosts) host.stopProcess();
    for (let turn = 0; turn * turnMs < 20_000; turn++) {
      const host = world.host(turn % 3);
      host.continueProcess();
      world.run(turnMs);
      host.stopProcess();
    }
    for (const host of world.hosts) host.continueProcess();
    world.run(3_000);
    assert.equal(longest(cluster, ips, 'longestGapMs'), 0);
    assert.equal(mostMoves(cluster, ips), 0);
  });
});

const LOSSES: Readonly<Record<string, (owner: SimHost) => void>> = {
  'does not notice it': (owner) => owner.filter(() => true),
  'cannot add them again': (owner) => {
    owner.kernel.setLocked(true);
    owner.kernel.flush();
  },
};

for (const [name, lose] of Object.entries(LOSSES))
  test(`when a live owner loses all its VIPs and ${name}, standbys have them within ${GOAL_MS} ms`, () => {
    forSeeds(seeds(200, 9), (seed) => {
      const [hosts, addresses] = [[2, 1] as const, [3, 12] as const, [6, 120] as const][seed % 3] ?? [3, 12];
      const cluster = settledCluster({ seed, hosts, addresses, gateway: seed % 2 === 0 });
      const { world, ips, first } = cluster;
      const owner = ownerOf(world, first);
      const lost = ownedBy(cluster, owner);
      const claims = countClaims(world);
      forbidOrphans(world, GOAL_MS);
      lose(owner);
      world.run(10_000);
      assert.ok(longest(cluster, ips, 'longestGapMs') <= GOAL_MS);
      assert.deepEqual(new Map(claims), new Map(lost.map((ip) => [ip, 1])));
      assert.deepEqual(reporting(world, first), []);
    });
  });

test('one silent VIP among many is found, and handed over alone', () => {
  forSeeds(seeds(100, 5), (seed) => {
    const cluster = settledCluster({ seed, hosts: 3, addresses: 24 });
    const { world, first } = cluster;
    const owner = ownerOf(world, first);
    const claims = countClaims(world);
    forbidOrphans(world, 25_000);
    owner.filter((ip) => ip === first);
    world.run(30_000);
    assert.deepEqual([...claims], [[first, 1]]);
    assert.ok(owner.process?.reports.some(({ kind }) => kind === 'handed-over'));
    assert.equal(disagreement(cluster), undefined);
  });
});

test('a few adjacent silent VIPs do not move the other VIPs of their owner', () => {
  forSeeds(seeds(50, 3), (seed) => {
    const { world, first } = settledCluster({ seed, hosts: 3, addresses: 60 });
    const owner = ownerOf(world, first);
    const observer = world.hosts.find((host) => host !== owner)?.process?.election;
    const name = observer?.ownership.claims().get(first)?.owner;
    assert.ok(observer !== undefined && name !== undefined);
    const silent = [...observer.ownership.claims().ownedBy(name)].slice(0, 3);
    const claims = countClaims(world);
    owner.filter((ip) => silent.includes(ip));
    world.run(60_000);
    assert.deepEqual(new Map(claims), new Map(silent.map((ip) => [ip, 1])));
  });
});

test('a standby that is no neighbour of the owner takes a silent VIP by the report of one that is', () => {
  forSeeds(seeds(50, 3), (seed) => {
    const { world, first } = settledCluster({ seed, hosts: 7, addresses: 1 });
    const owner = ownerOf(world, first);
    const neighbours = owner.process?.election.detector.peers().map(({ name }): string => name) ?? [];
    const standby = world.hosts.find((host) => host !== owner && !neighbours.includes(host.name));
    world.want([first], () => new Set([owner.name, standby?.name ?? '']));
    forbidOrphans(world, GOAL_MS);
    owner.filter(() => true);
    world.run(GOAL_MS + 1_000);
    assert.equal(ownerOf(world, first), standby);
  });
});

test('a VIP that stays silent after the move is reported, and further moves back off', () => {
  forSeeds(seeds(30, 3), (seed) => {
    const { world, first, ips } = settledCluster({ seed, hosts: 3, addresses: seed % 2 === 0 ? 9 : 1 });
    const claims = countClaims(world);
    for (const host of world.hosts) host.filter((ip) => ip === first);
    world.run(55_000);
    assert.deepEqual([...claims], [[first, 1]]);
    assert.equal(reporting(world, first).length, 3);
    const [host] = reporting(world, first);
    const status = host?.process && ownerStatus(host.process.election, first, host.clock());
    assert.match(status?.reason ?? '', /a move did not help/);
    world.run(100_000);
    assert.deepEqual([...claims], [[first, 2]]);
    for (const each of world.hosts) each.filter(() => false);
    world.run(3_000);
    assert.deepEqual(
      ips.flatMap((ip) => reporting(world, ip)),
      [],
    );
  });
});

test('moves back off also when many VIPs are silent on every host', () => {
  const { world, ips } = settledCluster({ seed: 1, hosts: 3, addresses: 30, gateway: true });
  const silent = ips.slice(0, 20);
  const claims = countClaims(world);
  for (const host of world.hosts) host.filter((ip) => silent.includes(ip));
  world.run(300_000);
  // The back-off allows three moves in that time. A report that covers all VIPs of an owner can add one.
  assert.ok(Math.max(...claims.values()) <= 4, `moves: ${[...claims.values()]}`);
});

test('nothing is reported or moved where the network drops all probes', () => {
  const { world, first } = settledCluster({ seed: 1, hosts: 3, addresses: 6, gateway: true });
  const claims = countClaims(world);
  const transmit = world.transmit.bind(world);
  world.transmit = (from, frame) => (frame.kind === 'ask' ? undefined : transmit(from, frame));
  world.run(20_000);
  assert.deepEqual(reporting(world, first), []);
  assert.equal(claims.size, 0);
});

for (const isOneWay of [true, false])
  test(`an owner whose IP packets are lost ${isOneWay ? 'one way' : 'both ways'} in one subnet, as behind a VPN route, leaves no orphan`, () => {
    forSeeds(seeds(100, 4), (seed) => {
      const host = { lifetimeMs: 10_000, reference: seed % 2 === 0 };
      const options = { seed, hosts: 3, addresses: 6, gateway: true, host };
      const cluster = settledCluster({ ...options, management: 'segment', gossip: 'data' });
      const { world, first } = cluster;
      const owner = ownerOf(world, first);
      forbidOrphans(world, GOAL_MS);
      for (const other of world.hosts) {
        world.lan.block(owner.port, other.port);
        if (!isOneWay) world.lan.block(other.port, owner.port);
      }
      world.run(30_000);
      assert.ok(cluster.ips.every((ip) => world.client.judge.holder(ip) !== undefined));
    });
  });

test('an owner that lost its VIPs while no peer confirms its claims releases them, and notifies the standby in another subnet', () => {
  forSeeds(seeds(100, 4), (seed) => {
    const options = { seed, hosts: 3, addresses: 6, host: { lifetimeMs: 10_000 } };
    const { world, first } = settledCluster({ ...options, management: 'segment', gossip: 'data' });
    const owner = ownerOf(world, first);
    const kinds = new Set<string>();
    world.onReport = (_host, { kind }) => void kinds.add(kind);
    for (const other of world.hosts) world.lan.block(owner.port, other.port);
    // Without verification, so that only the release can help.
    const transmit = world.transmit.bind(world);
    world.transmit = (from, frame) => (frame.isRoutine ? undefined : transmit(from, frame));
    world.run(20_000);
    assert.ok(kinds.has('released'));
    assert.notEqual(ownerOf(world, first), owner);
  });
});

test('a standby that was paused during a drain does not take a VIP that it has declined', () => {
  forSeeds(seeds(300, 20, 8), (seed) => {
    const cluster = clusterAtRest({ seed, hosts: 3, addresses: 1 });
    const { world, first } = cluster;
    const owner = ownerOf(world, first);
    const { heir } = (owner.process && ownerStatus(owner.process.election, first, owner.clock())) ?? {};
    const standby = world.hosts.find(({ name }) => name === heir);
    assert.ok(standby !== undefined);
    const epochs: number[] = [];
    world.onReport = (_host, report) => void (report.kind === 'claimed' && epochs.push(report.claim.epoch));
    standby.stopProcess();
    owner.process?.command('drain');
    world.run(120);
    // A busy owner may repeat its offer before it reads the decline. Then it asks the last host.
    owner.stopProcess();
    standby.continueProcess();
    world.run(20);
    owner.continueProcess();
    world.run(3_000);
    assert.equal(new Set(epochs).size, epochs.length, `epochs ${epochs}`);
    assert.notEqual(ownerOf(world, first), owner);
  });
});
