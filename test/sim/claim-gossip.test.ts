import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { PiggybackSender } from '../../src/election/membership/piggyback-sender.ts';
import type { Endpoint } from '../../src/election/types.ts';
import type { Message } from '../../src/election/wire/message.ts';
import type { Ip } from '../../src/lib/ip.ts';
import { clusterAtRest, disagreement, forSeeds, seeds, vips } from './support/scenario.ts';
import type { World } from './support/world.ts';

/** How often gossip sends the claim for a VIP. */

/** With the default timers, each host sends an update to this many receivers, unless it knows that all have it. */
const TRANSMISSIONS = 8;
const OLD_VIPS = 3;
const ALL_VIPS = vips(OLD_VIPS + 1);
const NEW_VIP = ALL_VIPS.at(-1) ?? assert.fail();

function settledWorld(seed: number, hosts: number): World {
  const { world } = clusterAtRest({ seed, hosts, addresses: OLD_VIPS });
  world.run(10_000);
  return world;
}

/** Counts the packets with a claim or release of `ip` in the next second. Those for which `isLost` is true do not arrive. */
function packetsAbout(t: TestContext, world: World, ip: Ip, isLost = (_to: Endpoint) => false): number {
  const { send } = PiggybackSender.prototype;
  let count = 0;
  const { mock } = t.mock.method(
    PiggybackSender.prototype,
    'send',
    function (this: PiggybackSender, to: Endpoint, message: Message) {
      const updates = 'updates' in message ? message.updates : [];
      const isAboutIp = updates.some((update) => update.kind === 'claim' && update.ip === ip);
      if (isAboutIp) count += 1;
      if (!isAboutIp || !isLost(to)) send.call(this, to, message);
    },
  );
  world.run(1_000);
  mock.restore();
  return count;
}

/** Makes all hosts learn of the change only once the world runs. */
function want(world: World, ips: readonly Ip[]): void {
  world.want(ips, undefined, undefined, () => 1);
}

test('of two or three hosts, each sends a new claim once if the heartbeats show that it has arrived', (t) => {
  forSeeds(seeds(200, 20), (seed) => {
    for (const hosts of [2, 3]) {
      const world = settledWorld(seed, hosts);
      want(world, ALL_VIPS);
      // One more for each SWIM probe or reply that happens to take the claim along.
      assert.ok(packetsAbout(t, world, NEW_VIP) <= hosts * (hosts - 1) + 2);
      assert.equal(disagreement({ world, ips: ALL_VIPS, first: NEW_VIP }), undefined);
    }
  });
});

test('a claim is retransmitted for as long as one host lacks it', (t) => {
  forSeeds(seeds(200, 20), (seed) => {
    const world = settledWorld(seed, 3);
    const hasClaim = ({ ip }: Endpoint) =>
      world.placeOf(ip)?.host.process?.election.ownership.claims().get(NEW_VIP) !== undefined;
    let lostCount = 0;
    want(world, ALL_VIPS);
    // The owner's first two rounds are lost. The third comes before anti-entropy would exchange the full state.
    const isLost = (to: Endpoint) => !hasClaim(to) && lostCount++ < 4;
    packetsAbout(t, world, NEW_VIP, isLost);
    assert.ok(lostCount > 4);
    assert.equal(disagreement({ world, ips: ALL_VIPS, first: NEW_VIP }), undefined);
  });
});

test('a claim gets all its retransmissions if some hosts are not neighbours', (t) => {
  const world = settledWorld(1, 5);
  want(world, ALL_VIPS);
  assert.ok(packetsAbout(t, world, NEW_VIP) >= 5 * TRANSMISSIONS);
});

test('a release gets all its retransmissions, because no digest contains it', (t) => {
  const world = settledWorld(1, 3);
  const [released = assert.fail(), ...others] = vips(OLD_VIPS);
  want(world, others);
  assert.ok(packetsAbout(t, world, released) >= 3 * TRANSMISSIONS);
});
