import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { MemberName } from '../../src/election/types.ts';
import type { SimHost } from './support/host.ts';
import {
  type Cluster,
  clusterAtRest,
  forSeeds,
  longest,
  ownedBy,
  ownerOf,
  percentile,
  seeds,
  spread,
} from './support/scenario.ts';

/** A few pauses at any point of a failover. `starved-hosts.test.ts` has hosts that are paused all the time. */
const PAUSES = 3;
const SHORTEST_MS = 60;
const LONGEST_MS = 120;
/** The pauses start within this time, which covers missed heartbeats, probes, the failure report and the failover. */
const WITHIN_MS = 350;

describe('a standby that is paused briefly and repeatedly while it takes over', () => {
  for (const { hosts, runs, limitMs } of [
    // No other host is left to confirm the standby's claims. After each pause it waits as long as failure detection takes.
    { hosts: 2, runs: seeds(1_000, 34), limitMs: 1_200 },
    { hosts: 3, runs: seeds(1_000, 67), limitMs: 800 },
    { hosts: 10, runs: seeds(1_000, 17), limitMs: 800 },
  ]) {
    test(`with ${hosts} hosts: one host answers for the addresses again in time`, (t) => {
      const gaps: number[] = [];
      forSeeds(runs, (seed) => {
        const gateway = hosts === 2;
        const cluster = clusterAtRest({
          seed,
          hosts,
          addresses: hosts,
          gateway,
          host: { reference: gateway },
        });
        const { world, ips } = cluster;
        const owner = ownerOf(world, cluster.first);
        const owned = ownedBy(cluster, owner);
        const standby = standbyOf(cluster, owner);
        owner.powerOff();
        let pauseMs = WITHIN_MS * world.random();
        for (let pause = 0; pause < PAUSES; pause++) {
          world.queue.in(pauseMs, () => standby.stopProcess());
          pauseMs += SHORTEST_MS + (LONGEST_MS - SHORTEST_MS) * world.random();
          world.queue.in(pauseMs, () => standby.continueProcess());
          pauseMs += 10 + 200 * world.random();
        }
        world.run(2_000);
        gaps.push(longest(cluster, owned, 'longestGapMs'));
        assert.equal(longest(cluster, ips, 'longestDoubleMs'), 0, 'two answered');
      });
      t.diagnostic(`gap ${spread(gaps)}`);
      assert.ok(percentile(gaps, 1) <= limitMs, spread(gaps));
    });
  }
});

/** One of the hosts that are to take over the addresses of `owner`. */
function standbyOf({ world }: Cluster, owner: SimHost): SimHost {
  const other = world.hosts.find((host) => host !== owner);
  const names = other?.process?.election.ownership.standbysOf(owner.name as MemberName) ?? [];
  const standby = world.hosts.find(({ name }) => [...names].includes(name as MemberName));
  assert.ok(standby !== undefined, 'an heir');
  return standby;
}
