import assert from 'node:assert/strict';
import { test } from 'node:test';
import { clusterAtRest, forSeeds, longest, ownerOf, percentile, seeds, spread } from './support/scenario.ts';

const LIFETIME_MS = 30_000;

test('a standby replaces a dead owner although a stopped lbd left the VIP in the kernel of a third host', (t) => {
  const gaps: number[] = [];
  forSeeds(seeds(200, 7), (seed) => {
    const host = { reference: true, lifetimeMs: LIFETIME_MS };
    const cluster = clusterAtRest({ seed, hosts: 4, addresses: 4, gateway: true, host });
    const { world, first } = cluster;
    const former = ownerOf(world, first);
    former.kill();
    world.run(100);
    // Another host takes the VIP over while this one is isolated. Then this kernel answers ARP again until the lifetime expires,
    // because no lbd runs there to remove the VIP.
    world.invariants.limits = { ...world.invariants.limits, doubleMs: LIFETIME_MS };
    world.lan.setPort(former.port, { speaks: false });
    world.run(3_000);
    const owner = ownerOf(world, first);
    world.lan.setPort(former.port, { speaks: true });
    world.run(3_000);
    world.measure();
    owner.powerOff();
    world.run(LIFETIME_MS + 5_000);
    gaps.push(longest(cluster, [first], 'longestUnservedMs'));
  });
  t.diagnostic(`who knew the last owner waits ${spread(gaps)}`);
  assert.ok(percentile(gaps, 1) <= 300, spread(gaps));
});
