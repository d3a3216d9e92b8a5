import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { explainAddress } from '../../src/election/explain.ts';
import type { MemberName } from '../../src/election/types.ts';
import type { Ip } from '../../src/lib/ip.ts';
import type { Mac } from '../../src/lib/mac.ts';
import { randomFault, scheduleFaults } from './support/fault-plan.ts';
import type { SimHost } from './support/host.ts';
import type { Lan } from './support/lan.ts';
import { GATEWAY_IP, GATEWAY_MAC } from './support/lan-plan.ts';
import {
  type Cluster,
  type ClusterOptions,
  clusterAtRest,
  disagreement,
  forSeeds,
  isHeldByOne,
  longest,
  mostMoves,
  ownedBy,
  ownerOf,
  ownersOf,
  percentile,
  seeds,
  seedsOf,
  spread,
} from './support/scenario.ts';
import type { World } from './support/world.ts';

/** Hosts gossip on a management network, and have no address on the network of the VIPs. */
function onVipNetwork(seed: number, options: Partial<ClusterOptions> = {}): Cluster {
  const cluster = clusterAtRest({
    seed,
    hosts: 3 + (seed % 3),
    addresses: 9,
    management: 'segment',
    isVipNetwork: true,
    gateway: seed % 2 === 0,
    ...options,
  });
  cluster.world.run(1_000);
  return cluster;
}

const stateOf = (host: SimHost) => host.process?.networkReports()[0]?.state;
/** Without verification, only the network check can move a VIP whose owner still gossips. */
const UNVERIFIED = { host: { skipsVerification: () => true } };

describe('a VIP network', () => {
  test('fails over as fast as a subnet when the owner loses power', (t) => {
    const gaps: number[] = [];
    forSeeds(seeds(300, 20), (seed) => {
      const cluster = onVipNetwork(seed);
      const owner = ownerOf(cluster.world, cluster.first);
      const owned = ownedBy(cluster, owner);
      owner.powerOff();
      cluster.world.run(2_000);
      gaps.push(longest(cluster, owned, 'longestGapMs'));
      assert.equal(disagreement(cluster), undefined);
    });
    t.diagnostic(`gap ${spread(gaps)}`);
    assert.ok(percentile(gaps, 1) <= 300, spread(gaps));
  });

  test('hands its VIPs over without a gap in a drain, and keeps them through a restart', () => {
    forSeeds(seeds(100, 6), (seed) => {
      const cluster = onVipNetwork(seed);
      const { world, ips } = cluster;
      const owner = ownerOf(world, cluster.first);
      owner.stopForRestart();
      world.run(200);
      owner.start(seedsOf(world));
      world.run(5_000);
      assertUndisturbed(cluster);
      owner.process?.command('drain');
      world.run(1_000);
      assert.deepEqual(ownedBy(cluster, owner), []);
      assert.equal(longest(cluster, ips, 'longestGapMs'), 0);
    });
  });

  test('leaves the VIPs of a crashed lbd with its kernel until they expire', () => {
    forSeeds(seeds(100, 6, 2), (seed) => {
      const cluster = onVipNetwork(seed);
      const { world, ips } = cluster;
      const owner = ownerOf(world, cluster.first);
      owner.kill();
      world.run(40_000);
      assert.deepEqual(ownedBy(cluster, owner), []);
      assert.equal(longest(cluster, ips, 'longestDoubleMs'), 0);
      assert.ok(longest(cluster, ips, 'longestGapMs') < 350);
    });
  });

  for (const [fault, apply, limitMs] of [
    ['loses its carrier', (host: SimHost, isOk: boolean) => host.setCarrier(isOk), 500],
    ['has a dead port', (host: SimHost, up: boolean) => host.world.lan.setPort(host.port, { up }), 6_000],
    ['cannot send', (host: SimHost, speaks: boolean) => host.world.lan.setPort(host.port, { speaks }), 6_000],
    [
      'cannot receive',
      (host: SimHost, hears: boolean) => host.world.lan.setPort(host.port, { hears }),
      6_000,
    ],
  ] as const) {
    test(`moves the VIPs of an owner that ${fault} there, and gives it none until that is over`, (t) => {
      const gaps: number[] = [];
      forSeeds(seeds(200, 12), (seed) => {
        const cluster = onVipNetwork(seed, UNVERIFIED);
        const { world, ips, first } = cluster;
        const owner = ownerOf(world, first);
        apply(owner, false);
        world.run(8_000);
        gaps.push(longest(cluster, ips, 'longestGapMs'));
        const successor = ownerOf(world, first);
        assert.deepEqual([...owner.kernel.addresses()], []);
        const views =
          successor.process && explainAddress(successor.process.election.ownership.inspect(), first);
        assert.match(
          views?.find(({ name }) => name === owner.name)?.reason ?? '',
          /is down|cannot reach the network/,
        );

        successor.process?.command('drain');
        world.run(1_000);
        assert.notEqual(ownerOf(world, first), owner);
        world.measure();
        apply(owner, true);
        world.run(3_000);
        assert.equal(stateOf(owner), world.gateway === undefined ? 'members' : 'gateway');
        assertUndisturbed(cluster);
      });
      t.diagnostic(`gap ${spread(gaps)}`);
      assert.ok(percentile(gaps, 1) <= limitMs, spread(gaps));
    });
  }

  test("moves the VIPs to the gateway's side when a trunk between switches loses the VLAN", () => {
    forSeeds(seeds(100, 6), (seed) => {
      const cluster = onVipNetwork(seed, { hosts: 4, gateway: true, ...UNVERIFIED });
      const { world } = cluster;
      const beyondTrunk = world.hosts.slice(1);
      for (const host of beyondTrunk) world.lan.setPort(host.port, { group: 1 });
      world.run(8_000);
      assert.deepEqual(ownedBy(cluster, world.host(0)), cluster.ips);
      assert.deepEqual(beyondTrunk.map(stateOf), ['unreachable', 'unreachable', 'unreachable']);
    });
  });

  test('without gateways, keeps the VIPs of the only host that the router reaches, but not those of a dead port', () => {
    forSeeds(seeds(100, 6), (seed) => {
      const cluster = onVipNetwork(seed, { gateway: true, hidesGateway: true });
      const { world, first } = cluster;
      const request = {
        kind: 'ask',
        ip: first,
        senderIp: GATEWAY_IP,
        senderMac: GATEWAY_MAC,
        to: undefined,
      } as const;
      for (const host of world.hosts) host.receive(request);
      const owner = ownerOf(world, first);
      const owned = ownedBy(cluster, owner);
      for (const host of world.hosts) if (host !== owner) world.lan.setPort(host.port, { group: 1 });
      world.run(20_000);
      assert.equal(longest(cluster, owned, 'longestGapMs'), 0);
      world.lan.setPort(owner.port, { up: false });
      world.run(6_000);
      assert.deepEqual([...owner.kernel.addresses()], []);
    });
  });

  test('without gateways, gives no VIP to a host in another VLAN, although a machine there answers it', () => {
    forSeeds(seeds(100, 6), (seed) => {
      const cluster = onVipNetwork(seed, { gateway: false, ...UNVERIFIED });
      const { world, first } = cluster;
      const owner = ownerOf(world, first);
      world.lan.setPort(owner.port, { group: 1 });
      const [ip, senderMac] = ['192.168.50.9' as Ip, '02:00:00:00:50:09' as Mac];
      const chatter = (): void => {
        owner.receive({ kind: 'ask', ip: '192.168.50.1' as Ip, senderIp: ip, senderMac, to: undefined });
        owner.receive({ kind: 'tell', ip, senderIp: ip, senderMac, to: owner.mac });
        world.queue.in(10, chatter);
      };
      chatter();
      world.run(6_000);
      assert.equal(stateOf(owner), 'unreachable');
      assert.deepEqual([...owner.kernel.addresses()], []);
    });
  });

  test('needs a gateway to tell which of two hosts has lost its link', () => {
    forSeeds(seeds(100, 6, 2), (seed) => {
      const cluster = onVipNetwork(seed, { hosts: 2, ...UNVERIFIED });
      const { world, first } = cluster;
      const owner = ownerOf(world, first);
      world.lan.setPort(owner.port, { up: false });
      world.run(10_000);
      assert.equal(owner.kernel.has(first), world.gateway === undefined);
      assert.equal(stateOf(owner), world.gateway === undefined ? 'silent' : 'unreachable');
    });
  });

  test('gives no VIP to a host that starts without reaching the network', () => {
    forSeeds(seeds(100, 6), (seed) => {
      const before = (world: World) => world.lan.setPort(world.host(0).port, { up: false });
      const { world } = onVipNetwork(seed, { before });
      assert.equal(stateOf(world.host(0)), 'unreachable');
      assert.deepEqual(
        world.host(0).process?.reports.filter(({ kind }) => kind === 'claimed'),
        [],
      );
    });
  });

  test('releases the VIPs of an owner that loses the gossip network, before the standby takes them', () => {
    forSeeds(seeds(200, 12), (seed) => {
      const cluster = onVipNetwork(seed);
      const { world, ips } = cluster;
      const owner = ownerOf(world, cluster.first);
      world.lanOf('management').setPort(owner.portOn('management'), { up: false });
      world.run(10_000);
      assert.deepEqual(ownedBy(cluster, owner), []);
      assert.deepEqual(
        owner.process?.reports.filter(({ kind }) => kind === 'conflict'),
        [],
      );
      assert.equal(longest(cluster, ips, 'longestDoubleMs'), 0);
      assert.ok(longest(cluster, ips, 'longestGapMs') < 300);
      world.measure();
      world.lanOf('management').setPort(owner.portOn('management'), { up: true });
      world.run(15_000);
      assertUndisturbed(cluster);
    });
  });

  test('serves all VIPs again within seconds while the gossip network is down for all hosts', (t) => {
    const gaps: number[] = [];
    forSeeds(seeds(200, 12), (seed) => {
      const cluster = onVipNetwork(seed);
      const { world, ips } = cluster;
      const management = world.lanOf('management');
      // An isolated host holds VIPs here, which the invariants forbid elsewhere.
      world.invariants.allowsIsolatedOwners = true;
      for (const host of world.hosts) management.setPort(host.portOn('management'), { up: false });
      world.run(60_000);
      // The hosts still reach each other.
      if (world.gateway !== undefined) world.lan.setPort(world.gateway, { up: false });
      world.run(30_000);
      gaps.push(longest(cluster, ips, 'longestGapMs'));
      assert.equal(mostMoves(cluster, ips), 0);
      world.measure();
      for (const host of world.hosts)
        world.queue.in(5_000 * world.random(), () =>
          management.setPort(host.portOn('management'), { up: true }),
        );
      world.run(30_000);
      assertUndisturbed(cluster);
    });
    t.diagnostic(`gap ${spread(gaps)}`);
    assert.ok(percentile(gaps, 1) <= 3_500, spread(gaps));
  });

  test('makes no second owner of an isolated host whose switch keeps it from the other hosts', () => {
    forSeeds(seeds(100, 6), (seed) => {
      const before = (world: World) => cutHosts(world, true);
      const { world, first } = onVipNetwork(seed, { gateway: true, before });
      const owner = ownerOf(world, first);
      owner.setCarrier(false, 'management');
      world.run(20_000);
      assert.notEqual(ownerOf(world, first), owner);
    });
  });

  test('serves no VIP on a host that has lost both networks', () => {
    forSeeds(seeds(100, 6), (seed) => {
      const { world, first } = onVipNetwork(seed);
      const owner = ownerOf(world, first);
      for (const link of ['data', 'management'] as const)
        world.lanOf(link).setPort(owner.portOn(link), { up: false });
      world.run(20_000);
      assert.deepEqual([...owner.kernel.addresses()], []);
    });
  });

  test('moves a VIP that does not answer although its owner reaches the network', () => {
    forSeeds(seeds(100, 6), (seed) => {
      const cluster = onVipNetwork(seed, { addresses: 1 });
      const { world, first } = cluster;
      const owner = ownerOf(world, first);
      world.run(3_000);
      owner.filter(() => true);
      world.run(8_000);
      assert.notEqual(ownerOf(world, first), owner);
      assert.equal(owner.process?.election.ownership.claims().ownedBy(owner.name as MemberName).size, 0);
    });
  });
});

describe('no VIP on a VIP network moves', () => {
  const setAll = (world: World, up: boolean) => {
    for (const { port } of world.hosts) world.lan.setPort(port, { up });
  };
  const faults: Readonly<Record<string, (world: World, isActive: boolean) => void>> = {
    'the gateway is down': (world, isActive) =>
      world.lan.setPort(world.gateway ?? world.client.port, {
        hears: world.gateway === undefined || !isActive,
      }),
    'the whole network is down': (world, isActive) => setAll(world, !isActive),
    'the switch isolates the hosts from each other': cutHosts,
  };
  for (const [fault, apply] of Object.entries(faults)) {
    test(`when ${fault}, or afterwards`, () => {
      forSeeds(seeds(300, 12), (seed) => {
        const cluster = onVipNetwork(seed, { hosts: [2, 3, 4, 5, 16][seed % 5] ?? 2 });
        const { world } = cluster;
        const ownerNames = () => [...ownersOf(cluster).values()].map(({ name }) => name);
        const owners = ownerNames();
        apply(world, true);
        world.run(2_000 + 30_000 * world.random());
        apply(world, false);
        world.run(15_000);
        assert.deepEqual(ownerNames(), owners);
        assert.equal(mostMoves(cluster, cluster.ips), 0);
      });
    });
  }

  test('when the switch isolates the hosts from each other, except for one pair', () => {
    forSeeds(seeds(100, 6), (seed) => {
      const cluster = onVipNetwork(seed, { hosts: 3 + (seed % 4), addresses: 24, gateway: true });
      const { world } = cluster;
      cutHosts(world, true);
      for (const [from, to] of [
        [0, 1],
        [1, 0],
      ] as const)
        world.lan.setCut(world.host(from).port, world.host(to).port, false);
      world.run(30_000);
      assertUndisturbed(cluster);
    });
  });

  test('because of the network check when a tenth of the frames is lost', () => {
    forSeeds(seeds(300, 12), (seed) => {
      const cluster = onVipNetwork(seed, { hosts: 2 + (seed % 3), ...UNVERIFIED });
      const { lan } = cluster.world;
      lan.settings = { ...lan.settings, loss: 0.1 };
      cluster.world.run(30_000);
      assertUndisturbed(cluster);
    });
  });

  test("when the owner's port drops frames for a second, or its only peer's lbd is paused", () => {
    forSeeds(seeds(200, 12), (seed) => {
      const cluster = onVipNetwork(seed, { hosts: 2, addresses: 1 });
      const { world, first } = cluster;
      const owner = ownerOf(world, first);
      const peer = world.host(1 - owner.index);
      world.lan.setPort(owner.port, { up: false });
      world.run(1_000);
      world.lan.setPort(owner.port, { up: true });
      world.run(5_000);
      assert.equal(ownerOf(world, first), owner);
      world.measure();
      peer.stopProcess();
      world.run(8_000 * world.random());
      peer.continueProcess();
      world.run(8_000);
      assertUndisturbed(cluster);
    });
  });
});

describe('a VIP network of two hosts', () => {
  const ofTwo = (seed: number, options: Partial<ClusterOptions> = {}) =>
    onVipNetwork(seed, { hosts: 2, gateway: true, managementGateway: true, ...options });

  for (const [fault, apply] of Object.entries<(host: SimHost) => void>({
    'loses the cable for gossip': (host) => host.setCarrier(false, 'management'),
    'has a dead port for gossip': (host) => setManagementPort(host, { up: false }),
    'cannot receive gossip': (host) => setManagementPort(host, { hears: false }),
  }))
    test(`moves the VIPs of an owner that ${fault}`, (t) => {
      const times: number[] = [];
      forSeeds(seeds(200, 12), (seed) => {
        const cluster = ofTwo(seed, { gateway: seed % 2 === 0 });
        const { world, ips, first } = cluster;
        const owner = ownerOf(world, first);
        const peer = world.host(1 - owner.index);
        apply(owner);
        times.push(world.runUntil(() => ownedBy(cluster, peer).length === ips.length, 2_000));
        assert.equal(longest(cluster, ips, 'longestDoubleMs'), 0);
        world.measure();
        world.run(40_000);
        assert.equal(mostMoves(cluster, ips), 0);
        assert.equal(longest(cluster, ips, 'longestDoubleMs'), 0);
        assert.deepEqual(
          owner.process?.reports.filter(({ kind }) => kind === 'conflict'),
          [],
        );
      });
      t.diagnostic(`moved after ${spread(times)}`);
      assert.ok(percentile(times, 1) <= 800, spread(times));
    });

  test('lets no standby whose own port is silent take the VIPs of an isolated owner', () => {
    forSeeds(seeds(100, 6), (seed) => {
      const { world, first } = ofTwo(seed);
      const owner = ownerOf(world, first);
      const peer = world.host(1 - owner.index);
      world.lan.setPort(peer.port, { up: false });
      world.run(2_000);
      owner.setCarrier(false, 'management');
      world.run(5_000);
      assert.equal(peer.kernel.has(first), false);
      // The owner has taken the standby's VIPs meanwhile, and learns of its return from the next probe.
      world.invariants.doubleLimit = () => 1_200;
      world.lan.setPort(peer.port, { up: true });
      world.run(15_000);
      assert.equal(ownerOf(world, first), peer);
    });
  });

  test('keeps the VIPs of the last host for local clients while both gateways are down', () => {
    forSeeds(seeds(100, 6), (seed) => {
      const cluster = ofTwo(seed);
      const { world, first } = cluster;
      world.host(1 - ownerOf(world, first).index).powerOff();
      world.run(5_000);
      world.measure();
      world.lan.setPort(world.gateway ?? assert.fail(), { up: false });
      world.lanOf('management').setPort(world.managementGateway ?? assert.fail(), { up: false });
      world.run(40_000);
      assertUndisturbed(cluster);
    });
  });

  test('fails over at once while the gateway is known to be down', () => {
    forSeeds(seeds(100, 6), (seed) => {
      const cluster = ofTwo(seed);
      const { world, ips, first } = cluster;
      world.lan.setPort(world.gateway ?? assert.fail(), { up: false });
      world.run(5_000);
      ownerOf(world, first).powerOff();
      world.run(5_000);
      assert.ok(longest(cluster, ips, 'longestGapMs') < 300);
    });
  });

  test('leaves a Local VIP with the isolated owner until the other host has a pod', () => {
    forSeeds(seeds(100, 6), (seed) => {
      const { world, ips, first } = ofTwo(seed);
      const owner = ownerOf(world, first);
      const peer = world.host(1 - owner.index);
      const placePod = (host: SimHost) =>
        world.want(ips, (ip) => (ip === first ? new Set([host.name]) : undefined));
      placePod(owner);
      owner.setApi(false);
      owner.setCarrier(false, 'management');
      world.run(10_000);
      assert.deepEqual([...owner.kernel.addresses()], [first]);
      placePod(peer);
      world.run(1_000);
      assert.equal(ownerOf(world, first), peer);
    });
  });

  for (const [fault, apply] of Object.entries<(host: SimHost, isOk: boolean) => void>({
    'loses its carrier': (host, isOk) => host.setCarrier(isOk, 'management'),
    'is dead': (host, up) => setManagementPort(host, { up }),
  })) {
    test(`keeps all VIPs without a gap while the gossip network ${fault} on both hosts`, () => {
      forSeeds(seeds(100, 6), (seed) => {
        const cluster = ofTwo(seed, { gateway: seed % 2 === 0 });
        const { world } = cluster;
        for (const host of world.hosts) world.queue.in(30 * world.random(), () => apply(host, false));
        world.run(45_000);
        assertUndisturbed(cluster);
      });
    });

    test(`fails over when the gossip network ${fault} because the other host is off`, () => {
      forSeeds(seeds(100, 6), (seed) => {
        const cluster = ofTwo(seed, { managementGateway: false });
        const { world, ips, first } = cluster;
        const owner = ownerOf(world, first);
        const peer = world.host(1 - owner.index);
        const kept = ownedBy(cluster, peer);
        owner.powerOff();
        apply(peer, false);
        world.run(10_000);
        assert.deepEqual(ownedBy(cluster, peer), ips);
        assert.equal(longest(cluster, kept, 'longestGapMs'), 0);
      });
    });
  }
});

describe('a VIP network whose switch restarts port by port', () => {
  for (const kind of ['switch reboots', 'switch hangs'] as const)
    test(`moves no VIP when the ${kind}`, () => {
      forSeeds(seeds(300, 20, 6), (seed) => {
        const cluster = onVipNetwork(seed, { hosts: 2 + (seed % 3), gateway: true });
        const { world, ips } = cluster;
        const fault = randomFault(world.random, world.hosts.length, 0);
        scheduleFaults(world, [{ ...fault, kind, link: 'data', forMs: 8_000 }]);
        world.run(30_000);
        assert.equal(mostMoves(cluster, ips), 0);
        assert.equal(disagreement(cluster), undefined);
      });
    });

  test('moves no VIP when only the owner loses its carrier meanwhile', () => {
    forSeeds(seeds(100, 6), (seed) => {
      const cluster = onVipNetwork(seed, { gateway: true });
      const { world, ips, first } = cluster;
      const owner = ownerOf(world, first);
      for (const { port } of world.hosts) world.lan.setPort(port, { up: false });
      owner.setCarrier(false);
      world.run(8_000);
      for (const { port } of world.hosts) world.lan.setPort(port, { up: port !== owner.port });
      world.run(5_000);
      owner.setCarrier(true);
      world.run(15_000);
      assert.equal(mostMoves(cluster, ips), 0);
    });
  });

  test('gives up on an owner whose port does not return within 10 s', () => {
    forSeeds(seeds(100, 6), (seed) => {
      const cluster = onVipNetwork(seed);
      const { world, ips, first } = cluster;
      const owner = ownerOf(world, first);
      for (const host of world.hosts) host.setCarrier(false);
      world.run(8_000);
      for (const host of world.hosts) host.setCarrier(host !== owner);
      world.runUntil(() => ips.every((ip) => isHeldByOne(world, ip)), 11_000, 10);
    });
  });
});

function cutHosts(world: World, isCut: boolean): void {
  for (const one of world.hosts)
    for (const other of world.hosts) world.lan.setCut(one.port, other.port, isCut);
}

function setManagementPort(host: SimHost, change: Parameters<Lan['setPort']>[1]): void {
  host.world.lanOf('management').setPort(host.portOn('management'), change);
}

function assertUndisturbed(cluster: Cluster): void {
  assert.equal(mostMoves(cluster, cluster.ips), 0, 'moved');
  assert.equal(longest(cluster, cluster.ips, 'longestGapMs'), 0, 'a gap');
  assert.equal(disagreement(cluster), undefined);
}
