import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { byLevel, clusterAtRest, longest, mostMoves, ownerOf } from './support/scenario.ts';

/** Scenario 4: packet loss causes no change. */
describe('5 % loss', () => {
  for (const { hosts, minutes } of [
    { hosts: 2, minutes: byLevel(60, 60, 5) },
    { hosts: 10, minutes: byLevel(60, 60, 5) },
    { hosts: byLevel(100, 100, 30), minutes: byLevel(60, 6, 1) },
    ...byLevel([{ hosts: 1_000, minutes: 5 }], [], []),
  ]) {
    test(`for ${minutes} min among ${hosts} hosts: no host is declared dead, no address moves`, (t) => {
      const lan = { loss: 0.05 };
      const cluster = clusterAtRest({ seed: hosts, hosts, addresses: 100, lan });
      const { world, ips } = cluster;
      const owners = new Map(ips.map((ip) => [ip, ownerOf(world, ip)]));
      const counts = new Map<string, number>();
      world.onReport = (_host, { kind }) => counts.set(kind, (counts.get(kind) ?? 0) + 1);
      world.run(minutes * 60_000);
      t.diagnostic(`reports: ${[...counts].map(([kind, count]) => `${kind} ${count}`).join(', ') || 'none'}`);
      assert.equal(counts.get('died') ?? 0, 0);
      assert.equal(counts.get('isolated') ?? 0, 0);
      assert.equal(counts.get('claimed') ?? 0, 0);
      assert.equal(mostMoves(cluster, ips), 0);
      for (const [ip, owner] of owners) assert.equal(ownerOf(world, ip), owner);
      assert.equal(longest(cluster, ips, 'longestGapMs'), 0);
      assert.equal(longest(cluster, ips, 'longestDoubleMs'), 0);
    });
  }
});
