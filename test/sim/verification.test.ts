import assert from 'node:assert/strict';
import { test } from 'node:test';
import { reachabilityProblems } from '../../src/daemon/status/reachability-problems.ts';
import type { MemberName } from '../../src/election/types.ts';
import { HISTORY_RETENTION_MS } from '../../src/layer2-coordinator/silence-history.ts';
import { OVERLOAD_GRACE_MS } from '../../src/layer2-coordinator/vip-verifier.ts';
import { PAUSE_WINDOW_MS } from '../../src/lib/recent-pauses.ts';
import type { SimHost } from './support/host.ts';
import {
  type Cluster,
  type ClusterOptions,
  clusterAtRest,
  countClaims,
  forSeeds,
  isHeldByOne,
  longest,
  ownedBy,
  ownerOf,
  seeds,
  vips,
} from './support/scenario.ts';
import type { World } from './support/world.ts';

/** Safety rule 15 for the verification of VIPs: who must confirm a report, and what hosts remember afterwards. */

const RESCUED_MS = 8_000;

function verified(options: ClusterOptions) {
  const cluster = clusterAtRest({ gateway: true, ...options });
  cluster.world.run(2_500);
  const owner = ownerOf(cluster.world, cluster.first);
  const [other = assert.fail(), third] = cluster.world.hosts.filter((host) => host !== owner);
  return { ...cluster, owner, other, third: third ?? other };
}

/** Drops ARP frames between the two hosts. Gossip goes on, as with cached neighbour entries. */
function dropArp(world: World, one: SimHost, other: SimHost): void {
  const transmit = world.transmit.bind(world);
  world.transmit = (from, frame) =>
    (from === one && frame.to === other.mac) || (from === other && frame.to === one.mac)
      ? undefined
      : transmit(from, frame);
}

function problemsOn({ process }: SimHost): readonly string[] {
  const facts = process && { ...process.silence(), silent: [], nics: [] };
  return facts ? reachabilityProblems(process.election, facts).map(({ code = '' }) => code) : [];
}

const areServed = ({ world, ips }: Cluster) => ips.every((ip) => isHeldByOne(world, ip));

test('no VIP moves when two hosts cannot reach each other, even if the third is drained, and only those two report it', () => {
  forSeeds(seeds(100, 8, 4), (seed) => {
    const cluster = verified({ seed, hosts: 3 + (seed % 2) * 2, addresses: 15 });
    const { world, owner, third } = cluster;
    if (seed % 4 === 0) third.process?.command('drain');
    world.run(3_000);
    const neighbour = owner.process?.election.detector.peers().find(({ name }) => name !== third.name)?.name;
    const other = world.hosts.find(({ name }) => name === neighbour) ?? assert.fail();
    const claims = countClaims(world);
    world.lan.setCut(owner.port, other.port, true);
    world.lan.setCut(other.port, owner.port, true);
    world.run(40_000);
    assert.deepEqual([...claims], []);
    assert.deepEqual([problemsOn(other), problemsOn(third)], [['host-unreachable'], []]);
  });
});

test('with two hosts, a silent VIP moves only if the gateway replies to the standby', () => {
  forSeeds(seeds(50, 4, 2), (seed) => {
    const { world, first, owner, other } = verified({ seed, hosts: 2, addresses: 1 });
    world.lan.setCut(other.port, world.gateway ?? assert.fail(), true);
    owner.filter(() => true);
    world.run(20_000);
    assert.equal(other.kernel.has(first), false);
    world.lan.setCut(other.port, world.gateway ?? assert.fail(), false);
    world.run(RESCUED_MS);
    assert.equal(ownerOf(world, first), other);
  });
});

for (const why of ['has verification off', 'gets no reply to any probe'] as const)
  test(`a report does not wait for a third host that ${why}`, () => {
    forSeeds(seeds(50, 4, 2), (seed) => {
      const isThird = (index: number) => index === 2;
      const host = {
        usesCodec: true,
        ...(why === 'has verification off' && { skipsVerification: isThird }),
      };
      const cluster = verified({ seed, hosts: 3, addresses: 12, host });
      const { world } = cluster;
      const transmit = world.transmit.bind(world);
      world.transmit = (from, frame) =>
        isThird(from.index) && frame.isRoutine ? undefined : transmit(from, frame);
      world.host(0).filter(() => true);
      world.run(15_000);
      assert.ok(areServed(cluster));
    });
  });

test('a host without the API server confirms a report about a VIP that it does not know', () => {
  forSeeds(seeds(50, 4, 2), (seed) => {
    const { world, first } = verified({ seed, hosts: 3, addresses: 1 });
    world.host(2).setApi(false);
    const [, added = first] = vips(2);
    world.want([first, added], (ip) => (ip === first ? undefined : new Set(['h0', 'h1'])));
    world.run(8_000);
    ownerOf(world, added).filter((ip) => ip === added);
    world.run(RESCUED_MS);
    assert.ok(isHeldByOne(world, added));
  });
});

test('a host that could not verify a VIP counts again when that VIP has moved away', () => {
  forSeeds(seeds(50, 4, 2), (seed) => {
    const { world, first, owner, other, third } = verified({ seed, hosts: 3, addresses: 1 });
    const [standbyName] = owner.process?.election.ownership.standbysOf(owner.name as MemberName) ?? [];
    const [standby, witness] = standbyName === other.name ? [other, third] : [third, other];
    const transmit = world.transmit.bind(world);
    world.transmit = (from, frame) =>
      from === witness && frame.isRoutine ? undefined : transmit(from, frame);
    world.run(10_000);
    owner.process?.command('drain');
    world.run(1_000);
    world.transmit = transmit;
    owner.process?.command('undrain');
    world.run(10_000);
    dropArp(world, owner, standby);
    world.lan.setCut(owner.port, standby.port, true);
    world.run(20_000);
    assert.equal(ownerOf(world, first), standby);
  });
});

test('a host that is no neighbour of the owner confirms a report if the second neighbour cannot', () => {
  forSeeds(seeds(50, 4, 2), (seed) => {
    const cluster = verified({ seed, hosts: 7, addresses: 14 });
    const { world, owner } = cluster;
    const [neighbour] = owner.process?.election.detector.peers() ?? [];
    const transmit = world.transmit.bind(world);
    world.transmit = (from, frame) =>
      from.name === neighbour?.name && frame.isRoutine ? undefined : transmit(from, frame);
    owner.filter(() => true);
    world.run(RESCUED_MS);
    assert.ok(areServed(cluster));
  });
});

test('with verify_vips = false, no probe is sent and a silent VIP stays', () => {
  const { world, owner } = verified({
    seed: 1,
    hosts: 3,
    addresses: 6,
    host: { skipsVerification: () => true },
  });
  const claims = countClaims(world);
  const transmit = world.transmit.bind(world);
  world.transmit = (from, frame) =>
    frame.isRoutine && frame.senderIp ? assert.fail('a probe') : transmit(from, frame);
  owner.filter(() => true);
  world.run(20_000);
  assert.equal(claims.size, 0);
});

test('a host with verify_vips = false ignores the reports of others', () => {
  const { world, first, owner } = verified({
    seed: 1,
    hosts: 4,
    addresses: 1,
    host: { skipsVerification: (index) => index === 3 },
  });
  assert.notEqual(owner.index, 3);
  world.want([first], () => new Set([owner.name, 'h3']));
  owner.filter(() => true);
  world.run(20_000);
  assert.equal(world.host(3).kernel.has(first), false);
});

test('lost ARP frames between two hosts move nothing', () => {
  const { world, owner, other } = verified({ seed: 1, hosts: 3, addresses: 9 });
  const claims = countClaims(world);
  dropArp(world, owner, other);
  world.run(30_000);
  assert.equal(claims.size, 0);
});

const MOVES: Readonly<Record<string, (good: SimHost, cluster: Cluster) => void>> = {
  'a drain': (good) => good.process?.command('drain'),
  'a rebalance': (good) => good.process?.command('rebalance'),
  'a power loss': (good) => good.powerOff(),
  'new Services': (_, { world }) => world.want(vips(24)),
};

for (const [name, move] of Object.entries(MOVES))
  test(`after a rescue, ${name} gives the silent host no VIP`, () => {
    forSeeds(seeds(50, 4, 2), (seed) => {
      const cluster = verified({ seed, hosts: 3, addresses: 12 });
      const { world, owner: bad, other } = cluster;
      bad.filter(() => true);
      world.runUntil(() => areServed(cluster), RESCUED_MS);
      world.run(seed % 2 === 0 ? 100 : 60_000);
      world.onReport = (host, { kind }) => assert.ok(host !== bad || kind !== 'claimed');
      move(other, cluster);
      world.run(10_000);
      assert.ok(areServed(cluster));
      assert.deepEqual(problemsOn(bad), ['address-was-silent']);
    });
  });

test('a drained host keeps, or gets back, the VIPs that are silent on the only other host', () => {
  forSeeds(seeds(50, 4, 2), (seed) => {
    const cluster = verified({ seed, hosts: 2, addresses: 8 });
    const { world, ips, owner: bad, other } = cluster;
    if (seed % 2 === 0) other.process?.command('drain');
    world.run(3_000);
    bad.filter(() => true);
    world.runUntil(() => areServed(cluster), RESCUED_MS);
    world.measure();
    assert.equal(other.process?.election.ownership.canDrain(), false, 'a stop does not wait');
    other.process?.command('drain');
    world.run(20_000);
    assert.equal(longest(cluster, ips, 'longestGapMs'), 0);
  });
});

test('a VIP that is silent on every host does not keep a drain from moving the others', () => {
  forSeeds(seeds(50, 4, 2), (seed) => {
    const cluster = verified({ seed, hosts: 2, addresses: 4 });
    const { world, first, ips, owner, other } = cluster;
    world.want(ips, (ip) => (ip === first ? undefined : new Set([other.name])));
    world.run(3_000);
    world.want(ips);
    for (const host of world.hosts) host.filter((ip) => ip === first);
    world.run(25_000);
    assert.equal(other.process?.election.ownership.canDrain(), true);
    other.process?.command('drain');
    world.run(1_000);
    assert.equal(ownedBy(cluster, owner).length, ips.length - 1);
  });
});

test('a fixed host gets VIPs again after a rebalance on it, or after an hour', () => {
  for (const how of ['command', 'time'] as const) {
    const cluster = verified({
      seed: 1,
      hosts: 2,
      addresses: 6,
      host: { settings: { preempt: how === 'time' } },
    });
    const { world, owner: bad } = cluster;
    const before = ownedBy(cluster, bad);
    bad.filter(() => true);
    world.run(30_000);
    bad.filter(() => false);
    assert.deepEqual(ownedBy(cluster, bad), []);
    if (how === 'command') bad.process?.command('rebalance');
    else {
      bad.pause();
      world.host(1 - bad.index).pause();
      world.run(HISTORY_RETENTION_MS);
      for (const host of world.hosts) host.resume(true);
    }
    world.run(15_000);
    assert.deepEqual([ownedBy(cluster, bad), problemsOn(bad)], [before, []]);
  }
});

/** Stops the hosts for 100 ms in every 400 ms, which is too short for them to be declared dead. */
function overload(world: World, hosts: readonly SimHost[], forMs: number): void {
  for (let elapsedMs = 0; elapsedMs < forMs; elapsedMs += 400) {
    for (const host of hosts) host.stopProcess();
    world.run(100);
    for (const host of hosts) host.continueProcess();
    world.run(300);
  }
}

test('while all hosts are overloaded, an owner has more time to add new VIPs, until the overload or that time ends', () => {
  forSeeds(seeds(50, 4, 2), (seed) => {
    const cluster = verified({ seed, hosts: 3, addresses: 12 });
    const { world, owner } = cluster;
    overload(world, world.hosts, 6_000);
    const claims = countClaims(world);
    owner.kernel.setLocked(true);
    owner.kernel.flush();
    overload(world, world.hosts, 30_000);
    assert.deepEqual([...claims], []);
    if (seed % 2 === 0) world.run(PAUSE_WINDOW_MS + RESCUED_MS);
    else overload(world, world.hosts, OVERLOAD_GRACE_MS);
    assert.ok(areServed(cluster));
  });
});

test('while all hosts are overloaded, older VIPs are verified as usual', () => {
  forSeeds(seeds(50, 4, 2), (seed) => {
    const cluster = verified({ seed, hosts: 3, addresses: 12 });
    const { world, owner } = cluster;
    world.run(OVERLOAD_GRACE_MS);
    overload(world, world.hosts, 6_000);
    owner.filter(() => true);
    overload(world, world.hosts, 2 * RESCUED_MS);
    assert.ok(areServed(cluster));
  });
});

test('an overloaded host remains a witness: it confirms a true report about a new VIP, and not a false one', () => {
  forSeeds(seeds(50, 4, 2), (seed) => {
    const cluster = verified({ seed, hosts: 3, addresses: 12 });
    const { world, owner, other, third } = cluster;
    overload(world, [third], 6_000);
    const claims = countClaims(world);
    dropArp(world, owner, other);
    overload(world, [third], 2 * RESCUED_MS);
    assert.deepEqual([...claims], []);
    owner.filter(() => true);
    overload(world, [third], 2 * RESCUED_MS);
    assert.ok(areServed(cluster));
  });
});

test('one long stall is no overload', () => {
  forSeeds(seeds(50, 4, 2), (seed) => {
    const { world, first, owner, other } = verified({ seed, hosts: 2, addresses: 1 });
    other.stopProcess();
    world.run(1_200);
    other.continueProcess();
    owner.filter(() => true);
    world.run(RESCUED_MS);
    assert.equal(ownerOf(world, first), other);
  });
});
