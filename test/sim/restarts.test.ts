import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { MAX_RESTART_MS } from '../../src/election/restarting-peers.ts';
import type { MemberName } from '../../src/election/types.ts';
import { nodeRulesOf } from '../../src/placement/node-rules.ts';
import type { SimHost } from './support/host.ts';
import { poolChoice } from './support/node-labels.ts';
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
  seedsOf,
  times,
} from './support/scenario.ts';

/** Several times `settle`, and less than what remains of a VIP's lifetime. */
const MAX_DOWN_MS = 8_000;
const MAX_STAGGER_MS = 1_500;
const REST_MS = 12_000;

/** Stops or kills lbd on each host at a random moment, and starts it again, quickly or slowly. */
function restart({ world }: Cluster, hosts: readonly SimHost[]): void {
  for (const host of hosts) {
    const stopMs = world.random() < 0.5 ? 0 : world.random() * MAX_STAGGER_MS;
    const downMs = world.random() * (world.random() < 0.5 ? 500 : MAX_DOWN_MS);
    world.queue.in(stopMs, () => (world.random() < 0.7 ? host.stopForRestart() : host.kill()));
    world.queue.in(stopMs + downMs, () => host.start(seedsOf(world)));
  }
  world.run(MAX_STAGGER_MS + MAX_DOWN_MS + REST_MS * (1 + world.random()));
}

/** A cluster with `Cluster` and `Local` VIPs and preferred nodes. Its VIPs are not where a new election would put them. */
function mixedCluster(seed: number, hosts: number): Cluster {
  const gateway = seed % 2 === 0;
  const cluster = clusterAtRest({ seed, hosts, addresses: 9, gateway, host: { reference: gateway } });
  const { world, ips } = cluster;
  const anyNode = () => world.host(Math.floor(world.random() * hosts)).name;
  world.label({ edge: [0] });
  world.want(ips, () => new Set([anyNode()]));
  world.run(3_000);
  world.choiceOf = (ip) => (ips.indexOf(ip) % 3 === 0 ? poolChoice(undefined, 'edge') : undefined);
  world.want(ips, (ip) =>
    ips.indexOf(ip) % 3 === 1 ? new Set([ownerOf(world, ip).name, anyNode()]) : undefined,
  );
  world.run(REST_MS);
  world.measure();
  return cluster;
}

function stateOf(member: SimHost, seenBy: SimHost) {
  return seenBy.process?.election.swim.member(member.name as MemberName)?.state;
}

describe('a restart alone moves no VIP and interrupts none', () => {
  const groups: Record<string, (cluster: Cluster) => readonly SimHost[]> = {
    one: ({ world }) => [world.host(Math.floor(world.random() * world.hosts.length))],
    several: ({ world }) => world.hosts.filter(() => world.random() < 0.6),
    all: ({ world }) => world.hosts,
  };
  for (const hosts of [1, 2, 3, 5])
    for (const [group, choose] of Object.entries(groups).slice(0, hosts === 1 ? 1 : undefined))
      test(`${group} of ${hosts}, with and without the API server`, () => {
        forSeeds(seeds(200, 20), (seed) => {
          const cluster = mixedCluster(seed, hosts);
          const { world, ips } = cluster;
          const claims = countClaims(world);
          for (const _ of times(5, 3)) {
            const apiShare = Math.floor(world.random() * 3) / 2;
            for (const host of world.hosts) host.setApi(world.random() < apiShare);
            restart(cluster, choose(cluster));
            assert.equal(mostMoves(cluster, ips), 0, 'a VIP moved');
            assert.deepEqual([...claims.keys()], [], 'a VIP got a new claim');
            assert.equal(longest(cluster, ips, 'longestGapMs'), 0, 'a VIP did not answer');
            assert.equal(disagreement(cluster), undefined);
          }
        });
      });
});

describe('a restarted host', () => {
  test('still knows that its only peer is dead, until the peer returns', () => {
    forSeeds(seeds(100, 10), (seed) => {
      const cluster = mixedCluster(seed, 2);
      const { world } = cluster;
      const [survivor, peer] = [world.host(0), world.host(1)];
      peer.powerOff();
      world.run(world.random() * 3_000);
      // This process exits before its startup hold-down ends.
      survivor.stopForRestart();
      survivor.start([]);
      restart(cluster, [survivor]);
      assert.equal(stateOf(peer, survivor), 'dead');
      peer.powerOn();
      peer.start([]);
      world.run(3_000);
      assert.equal(stateOf(peer, survivor), 'alive');
    });
  });

  for (const hosts of [2, 3])
    test(`takes over from a peer that does not return from a power cut of ${hosts} hosts`, () => {
      forSeeds(seeds(100, 10), (seed) => {
        const gateway = seed % 2 === 0;
        const { world, ips } = clusterAtRest({
          seed,
          hosts,
          addresses: 9,
          gateway,
          host: { reference: gateway },
        });
        for (const host of world.hosts) host.powerOff();
        world.run(60_000);
        for (const host of world.hosts.slice(1)) {
          host.powerOn();
          host.start(seedsOf(world));
        }
        world.run(3_500);
        assert.deepEqual(
          ips.filter((ip) => !world.client.isServed(ip)),
          [],
        );
      });
    });

  test('keeps its VIPs against outdated saved data, until the API server confirms that data', () => {
    forSeeds(seeds(100, 10), (seed) => {
      const cluster = clusterAtRest({ seed, hosts: 1 + (seed % 3), addresses: 6 });
      const { world, ips, first } = cluster;
      const owner = ownerOf(world, first);
      const excludedNodes = new Set([owner.name]);
      owner.setApi(false);
      owner.kill();
      owner.plan = {
        ...owner.plan,
        electionInput: { ...owner.plan.electionInput, nodeRules: nodeRulesOf({ isExcluded: excludedNodes }) },
      };
      owner.start(seedsOf(world));
      world.run(REST_MS);
      assert.deepEqual([mostMoves(cluster, ips), longest(cluster, ips, 'longestGapMs')], [0, 0]);
      world.want(ips, undefined, excludedNodes);
      owner.setApi(true);
      world.run(1_000);
      assert.deepEqual(ownedBy(cluster, owner), []);
    });
  });

  test('does not return a VIP to a preferred host on which it was silent', () => {
    forSeeds(seeds(100, 10), (seed) => {
      const cluster = mixedCluster(seed, 3);
      const { world, first } = cluster;
      world.host(0).filter((ip) => ip === first);
      world.runUntil(() => world.client.isServed(first), 60_000, 100);
      world.run(REST_MS);
      world.measure();
      restart(cluster, world.hosts);
      assert.equal(longest(cluster, [first], 'longestGapMs'), 0);
    });
  });

  test('takes over a silent VIP without the API server', () => {
    forSeeds(seeds(100, 10), (seed) => {
      const cluster = clusterAtRest({ seed, hosts: 3, addresses: 6, gateway: true });
      const { world, first } = cluster;
      for (const host of world.hosts) host.setApi(false);
      restart(cluster, world.hosts);
      ownerOf(world, first).filter((ip) => ip === first);
      world.run(REST_MS);
      assert.ok(world.client.isServed(first));
    });
  });
});

describe('without a gateway, an owner whose peers have all stopped releases its VIPs', () => {
  const faults: Record<string, (owner: SimHost) => void> = {
    'at once if it is cut off': ({ world, port }) => world.lan.setPort(port, { up: false }),
    'if they do not return': ({ world }) => world.run(MAX_RESTART_MS),
  };
  for (const [title, fault] of Object.entries(faults))
    test(title, () => {
      forSeeds(seeds(100, 10), (seed) => {
        const { world, first } = clusterAtRest({ seed, hosts: 3, addresses: 6 });
        const owner = ownerOf(world, first);
        for (const host of world.hosts) if (host !== owner) host.stopForRestart();
        world.run(1_000);
        assert.ok(owner.kernel.has(first));
        fault(owner);
        world.run(200);
        assert.ok(!owner.kernel.has(first));
      });
    });
});
