import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { BOOT_HAND_OVER_DELAY_MS } from '../../src/election/ownership/failback.ts';
import type { OwnFacts } from '../../src/placement/facts/facts.ts';
import { clusterAtRest, forSeeds, longest, mostMoves, ownedBy, seeds } from './support/scenario.ts';

const PROVEN: OwnFacts = { forwardingV4: 'proven', hasServiceProxy: true };
const FAILING: OwnFacts = { forwardingV4: 'no-pods', hasServiceProxy: true };
const OUTDATED: OwnFacts = { forwardingV4: 'no-proxy', lastTestV4: 'no-proxy', kubeProxy: 'down' };
const ADDRESSES = 30;

/** A cluster whose hosts all own VIPs, and then gossip these facts. */
function clusterWith(seed: number, facts: readonly OwnFacts[], preempt = false) {
  let current: readonly OwnFacts[] = [];
  const host = {
    forwardingFacts: (index: number) => current[index] ?? {},
    usesCodec: true,
    reference: true,
    settings: { preempt },
  };
  const cluster = clusterAtRest({ seed, hosts: facts.length, addresses: ADDRESSES, gateway: true, host });
  const { world } = cluster;
  const gossip = (next: readonly OwnFacts[], forMs = BOOT_HAND_OVER_DELAY_MS + 1_500) => {
    current = next;
    for (const each of world.hosts) each.process?.hostChanged();
    world.run(forMs);
  };
  const counts = () => world.hosts.map((each) => ownedBy(cluster, each).length);
  const before = counts();
  gossip(facts);
  return { cluster, world, gossip, counts, before };
}

describe('the layer 2 VIPs of a host that cannot forward', () => {
  const SEEDS = seeds(50, 2, 1);

  test('go only to proven hosts, without a gap, and do not return', () => {
    forSeeds(SEEDS, (seed) => {
      const { cluster, gossip, counts, before } = clusterWith(seed, [FAILING, PROVEN, {}]);
      assert.deepEqual([counts()[0], counts()[2]], [0, before[2]]);
      gossip([PROVEN, PROVEN, PROVEN]);
      assert.deepEqual(
        [mostMoves(cluster, cluster.ips), longest(cluster, cluster.ips, 'longestGapMs')],
        [1, 0],
      );
    });
  });

  const staying: readonly (readonly [string, readonly OwnFacts[]])[] = [
    ['it is alone', [FAILING]],
    ['the other host is unknown', [FAILING, {}]],
    ['the other host fails too', [FAILING, { forwardingV4: 'no-proxy' }]],
    ['the other host is not a node', [FAILING, { isNonNode: true, ...PROVEN }]],
    ['only the other IP family fails', [{ forwardingV6: 'no-pods' }, { ...PROVEN, forwardingV6: 'proven' }]],
  ];
  for (const [when, facts] of staying)
    test(`stay if ${when}`, () => {
      forSeeds(SEEDS, (seed) => {
        const { counts, before } = clusterWith(seed, facts);
        assert.ok((counts()[0] ?? 0) >= (before[0] ?? assert.fail()));
      });
    });

  for (const preempt of [false, true])
    test(`stay if only its old rules serve them, until they have endpoints, preempt = ${preempt}`, () => {
      forSeeds(SEEDS, (seed) => {
        const { cluster, world, gossip } = clusterWith(seed, [PROVEN, PROVEN, PROVEN], preempt);
        const kept = ownedBy(cluster, world.host(0)).slice(0, 2);
        gossip([{ ...OUTDATED, vipsWithoutEndpoints: kept }, PROVEN, PROVEN]);
        world.run(120_000);
        assert.deepEqual([kept.length, ownedBy(cluster, world.host(0))], [2, kept]);
        // The old rules miss the new endpoints, so the usual wait would be an outage.
        gossip([OUTDATED, PROVEN, PROVEN], 1_000);
        assert.deepEqual(
          [ownedBy(cluster, world.host(0)), longest(cluster, cluster.ips, 'longestGapMs')],
          [[], 0],
        );
      });
    });

  test('stay on a drained host, and fail over to the failing one when nothing else is left', () => {
    forSeeds(SEEDS, (seed) => {
      const { world, counts } = clusterWith(seed, [FAILING, PROVEN]);
      world.host(1).process?.command('drain');
      world.run(10_000);
      assert.deepEqual(counts(), [0, ADDRESSES]);
      world.host(1).powerOff();
      world.run(5_000);
      assert.equal(counts()[0], ADDRESSES);
    });
  });

  const drains: readonly (readonly [string, readonly OwnFacts[]])[] = [
    ['a damped host', [{ forwardingV4: 'had-no-pods' }, PROVEN]],
    ['a host that is not a node, if no host is one', [{ isNonNode: true }, { isNonNode: true }]],
  ];
  for (const [to, facts] of drains)
    test(`can be drained to ${to}`, () => {
      forSeeds(SEEDS, (seed) => {
        const { world, counts } = clusterWith(seed, facts);
        world.host(1).process?.command('drain');
        world.run(20_000);
        assert.deepEqual(counts(), [ADDRESSES, 0]);
      });
    });
});
