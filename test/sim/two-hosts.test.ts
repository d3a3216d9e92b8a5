import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { SimHost } from './support/host.ts';
import {
  type ClusterOptions,
  clusterAtRest,
  countClaims,
  disagreement,
  forSeeds,
  isHeldByOne,
  longest,
  ownedBy,
  seeds,
  seedsOf,
  vips,
} from './support/scenario.ts';
import type { World } from './support/world.ts';

/** Faults in which two hosts lack the third one that would tell them apart. Both hosts own VIPs, so each is owner and standby. */

const DEFAULT_LIFETIME_MS = 30_000;
const FAILOVER_MS = 300;
/** The longest wait for a host that does not return from a shared outage, and a failover. */
const HOLD_DOWN_MS = 10_500;
/** VIP verification finds the VIPs of a host that still sends heartbeats. */
const VERIFICATION_MS = 5_000;

const NETWORKS = {
  'a gateway': {},
  'no gateway': { gateway: false },
  'a second subnet': { management: 'segment', gossip: 'data' },
  'a gossip network': { management: 'gossip' },
  'isolation = "release"': { host: { isolation: 'release' } },
} as const;

function start(seed: number, { gateway = true, ...options }: Partial<ClusterOptions> = {}) {
  const host = { reference: gateway, lifetimeMs: DEFAULT_LIFETIME_MS, ...options.host };
  const cluster = clusterAtRest({ seed, hosts: 2, addresses: 8, gateway, ...options, host });
  const { world } = cluster;
  world.run(4_000);
  const [good, bad] = [world.host(seed % 2), world.host(1 - (seed % 2))];
  const [ofGood, ofBad] = [ownedBy(cluster, good), ownedBy(cluster, bad)];
  assert.ok(ofGood.length > 0 && ofBad.length > 0);
  const hasFailedOver = (): boolean => ownedBy(cluster, good).length === cluster.ips.length;
  return { cluster, world, good, bad, ofGood, ofBad, hasFailedOver };
}

function stall(host: SimHost, ms: number): void {
  host.stopProcess();
  host.world.run(ms);
  host.continueProcess();
}

const SWITCH_FAULTS = {
  reboots: (host: SimHost, up: boolean) => host.setCarrier(up),
  hangs: (host: SimHost, up: boolean) => host.world.lan.setPort(host.port, { up }),
};

for (const [fault, setPort] of Object.entries(SWITCH_FAULTS))
  describe(`a switch that ${fault}`, () => {
    const darken = (world: World, ms: number): void => {
      for (const host of world.hosts) setPort(host, false);
      world.run(ms);
    };

    const networks = {
      ...NETWORKS,
      'three hosts that hold': { hosts: 3, host: { isolation: 'hold' } },
    } as const;
    for (const [name, options] of Object.entries(networks))
      test(`moves no VIP when one port returns late, with ${name}`, () => {
        forSeeds(seeds(100, 12), (seed) => {
          const { cluster, world, bad } = start(seed, options);
          const claims = countClaims(world);
          darken(world, [1_000, 8_000, 40_000][seed % 3] ?? 0);
          for (const host of world.hosts) if (host !== bad) setPort(host, true);
          world.run(2_000 + ('host' in options ? 0 : 7_000 * world.random()));
          setPort(bad, true);
          world.run(15_000);
          assert.deepEqual([...claims], []);
          assert.equal(disagreement(cluster), undefined);
        });
      });

    test('only delays the failover from a host that died meanwhile', () => {
      forSeeds(seeds(100, 12, 2), (seed) => {
        const { cluster, world, good, bad, ofGood, hasFailedOver } = start(seed);
        darken(world, 8_000);
        bad.powerOff();
        setPort(good, true);
        world.run(1_500);
        assert.deepEqual(ownedBy(cluster, good), ofGood);
        world.runUntil(hasFailedOver, HOLD_DOWN_MS - 1_500);
      });
    });

    test('does not delay the failover from a host that dies after its return', () => {
      forSeeds(seeds(100, 12, 2), (seed) => {
        const { world, good, bad, hasFailedOver } = start(seed);
        darken(world, 8_000);
        for (const host of [good, bad]) {
          setPort(host, true);
          world.run(1_500);
        }
        bad.powerOff();
        world.runUntil(hasFailedOver, FAILOVER_MS);
      });
    });
  });

describe('no hold-down follows', () => {
  test('a gateway that answers late when the owner dies', () => {
    forSeeds(seeds(100, 12), (seed) => {
      const { world, bad, hasFailedOver } = start(seed);
      const gateway = world.gateway ?? assert.fail();
      world.lan.setPort(gateway, { up: false });
      bad.powerOff();
      world.run(300);
      world.lan.setPort(gateway, { up: true });
      // SWIM detects this failure, because the host was isolated when it happened.
      world.runUntil(hasFailedOver, 5_000);
    });
  });

  test('a stall or restart of the peer, which isolates a host without a gateway', () => {
    forSeeds(seeds(100, 12, 2), (seed) => {
      const { world, good, bad } = start(seed, { gateway: false });
      if (seed % 2 === 0) stall(bad, 4_000);
      else {
        bad.stopForRestart();
        world.run(1_000);
        bad.start(seedsOf(world));
      }
      const ips = vips(9);
      world.want(ips, (ip) => (ip === ips.at(-1) ? new Set([good.name]) : undefined));
      world.runUntil(() => ips.every((ip) => isHeldByOne(world, ip)), 1_500);
    });
  });
});

for (const [fault, port] of [
  ['receive', { hears: false }],
  ['send', { speaks: false }],
] as const)
  describe(`a host that cannot ${fault}`, () => {
    for (const [name, options] of Object.entries(NETWORKS))
      test(`leaves its peer's VIPs alone, with ${name}`, () => {
        forSeeds(seeds(100, 12, 2), (seed) => {
          const { cluster, world, good, bad, ofGood, ofBad } = start(seed, options);
          const claims = countClaims(world);
          world.lan.setPort(bad.port, port);
          world.run(2_000);
          if (seed % 3 !== 1) stall(good, 300);
          world.run(2 * DEFAULT_LIFETIME_MS);
          if (world.gateway !== undefined) {
            const gapMs = longest(cluster, ofBad, 'longestGapMs');
            assert.ok(gapMs < (fault === 'receive' ? VERIFICATION_MS : HOLD_DOWN_MS), `${gapMs} ms`);
          }
          world.lan.setPort(bad.port, { hears: true, speaks: true });
          world.run(15_000);
          assert.equal(longest(cluster, ofGood, 'longestGapMs'), 0);
          assert.deepEqual(
            ofGood.filter((ip) => claims.has(ip)),
            [],
          );
          assert.equal(disagreement(cluster), undefined);
        });
      });
  });

test('an owner whose IP packets are lost, as behind a VPN route, yields to a peer that reaches the gateway', () => {
  forSeeds(seeds(100, 12, 2), (seed) => {
    const { world, good, bad, hasFailedOver } = start(seed, NETWORKS['a second subnet']);
    world.lan.block(bad.port, good.port);
    world.runUntil(hasFailedOver, DEFAULT_LIFETIME_MS, 100);
  });
});
