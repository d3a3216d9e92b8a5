import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { explainAddress } from '../../src/election/explain.ts';
import type { SimHost } from './support/host.ts';
import { clusterAtRest, disagreement, forSeeds, seeds, seedsOf } from './support/scenario.ts';

/** A `Local` VIP on a VIP network. The trunk of one host, `cut`, loses the VLAN, while gossip works. */
function withBrokenTrunk(seed: number, hosts: number, pod: 'cut' | 'healthy') {
  const cluster = clusterAtRest({
    seed,
    hosts,
    addresses: 1,
    management: 'segment',
    isVipNetwork: true,
    gateway: true,
  });
  const { world, ips, first } = cluster;
  const [cut, healthy] = [world.host(0), world.host(1)];
  const movePodsTo = (...nodes: readonly SimHost[]): void => {
    world.want(ips, () => new Set(nodes.map(({ name }) => name)));
    world.run(2_000);
  };
  const holders = () =>
    world.hosts.filter(({ kernel }) => [...kernel.addresses()].length > 0).map(({ name }) => name);
  const assertStaysOn = ({ name }: SimHost, forMs: number): void => {
    for (let ms = 0; ms < forMs; ms += 20) {
      world.run(20);
      assert.deepEqual(holders(), [name]);
    }
  };
  const owner = pod === 'cut' ? cut : healthy;
  movePodsTo(owner);
  world.lan.setPort(cut.port, { group: 1 });
  assertStaysOn(owner, 8_000);
  assert.equal(cut.process?.networkReports()[0]?.state, 'unreachable');
  return { cluster, world, first, cut, healthy, movePodsTo, holders, assertStaysOn };
}

describe('a host that does not reach the gateway of a VIP network', () => {
  test('keeps a VIP that no other host can take, also through a restart, and says why', () => {
    forSeeds(seeds(100, 4), (seed) => {
      const { world, first, cut, healthy, assertStaysOn } = withBrokenTrunk(seed, 2 + (seed % 2), 'cut');
      cut.stopForRestart();
      world.run(200);
      cut.start(seedsOf(world));
      assertStaysOn(cut, 40_000);
      const views = healthy.process && explainAddress(healthy.process.election.ownership.inspect(), first);
      assert.match(views?.find(({ role }) => role === 'owner')?.reason ?? '', /cannot reach.*no better host/);
    });
  });

  for (const hasApi of [true, false])
    test(`yields to a host that gets an endpoint, ${hasApi ? 'with' : 'without'} the API server`, () => {
      forSeeds(seeds(100, 4), (seed) => {
        const { cut, healthy, movePodsTo, assertStaysOn } = withBrokenTrunk(seed, 2 + (seed % 2), 'cut');
        cut.setApi(hasApi);
        movePodsTo(cut, healthy);
        assertStaysOn(healthy, 10_000);
      });
    });

  test('yields to a host whose own trunk is repaired', () => {
    forSeeds(seeds(100, 4), (seed) => {
      const { world, cut, healthy, movePodsTo, assertStaysOn } = withBrokenTrunk(seed, 3, 'cut');
      world.lan.setPort(healthy.port, { group: 1 });
      world.run(5_000);
      movePodsTo(cut, healthy);
      assertStaysOn(cut, 5_000);
      world.lan.setPort(healthy.port, { group: 0 });
      world.run(12_000);
      assertStaysOn(healthy, 1_000);
    });
  });

  test('follows the only endpoint, and announces the VIP when the trunk is repaired', () => {
    forSeeds(seeds(100, 4), (seed) => {
      const { cluster, world, first, cut, movePodsTo, assertStaysOn } = withBrokenTrunk(
        seed,
        2 + (seed % 2),
        'healthy',
      );
      movePodsTo(cut);
      assertStaysOn(cut, 10_000);
      world.lan.setPort(cut.port, { group: 0 });
      assertStaysOn(cut, 3_000);
      assert.equal(world.client.servingHost(first), cut.index);
      assert.equal(disagreement(cluster), undefined);
      movePodsTo();
      assert.deepEqual([...cut.kernel.addresses()], []);
    });
  });

  test('takes over from a crashed lbd only after the VIP has expired there', () => {
    forSeeds(seeds(100, 4), (seed) => {
      const { world, cut, healthy, movePodsTo, holders, assertStaysOn } = withBrokenTrunk(seed, 3, 'healthy');
      movePodsTo(cut, healthy);
      // A process that has never reached the gateway does not wait for it before a failover.
      cut.stopForRestart();
      world.run(200);
      cut.start(seedsOf(world));
      assertStaysOn(healthy, 10_000);
      healthy.kill();
      assertStaysOn(healthy, 10_000);
      world.run(30_000);
      assert.deepEqual(holders(), [cut.name]);
    });
  });
});
