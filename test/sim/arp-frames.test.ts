import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ANNOUNCE_AT_MS } from '../../src/iface/layer2/announcing.ts';
import type { SimHost } from './support/host.ts';
import { clusterAtRest, forSeeds, longest, ownedBy, ownerOf, seeds } from './support/scenario.ts';
import type { World } from './support/world.ts';

/** Dynamic ARP inspection disables an untrusted port that receives more than 15 ARP frames in a second. */
const PORT_LIMIT = 15;

/** Records when each host sends an ARP frame from now on: requests, announcements and the replies of its kernel. */
function countFrames(world: World): ReadonlyMap<SimHost, readonly number[]> {
  const sent = new Map(world.hosts.map((host) => [host, [] as number[]]));
  const transmit = world.transmit.bind(world);
  world.transmit = (from, frame) => {
    sent.get(from)?.push(world.now);
    // An announcement is sent as a request and as a reply.
    if (frame.kind === 'tell' && frame.to === undefined) sent.get(from)?.push(world.now);
    transmit(from, frame);
  };
  return sent;
}

function mostInASecond(times: readonly number[]): number {
  return Math.max(0, ...times.map((from) => times.filter((at) => at >= from && at < from + 1_000).length));
}

test(`a host that takes two addresses over from a dead one sends fewer than ${PORT_LIMIT} ARP frames in any second`, () => {
  forSeeds(seeds(300, 7), (seed) => {
    // The first host owns both VIPs, and the second is the standby for both.
    const weight = (index: number) => [1_000, 100, 1][index] ?? 1;
    const host = { reference: true, weight };
    const cluster = clusterAtRest({ seed, hosts: 3, addresses: 2, gateway: true, host });
    const { world, ips } = cluster;
    const owner = ownerOf(world, cluster.first);
    assert.deepEqual([owner.index, ownedBy(cluster, owner).length], [0, 2]);
    const sent = countFrames(world);
    owner.powerOff();
    world.run(6_000);
    for (const [{ name }, times] of sent)
      assert.ok(mostInASecond(times) < PORT_LIMIT, `${name}: ${mostInASecond(times)} frames`);
    assert.ok(longest(cluster, ips, 'longestGapMs') <= 450);
    assert.equal(ips.length, 2 + ownedBy(cluster, owner).length);
  });
});

test('an isolated host probes its gateway at most 5 times a second', () => {
  const cluster = clusterAtRest({
    seed: 1,
    hosts: 3,
    addresses: 3,
    gateway: true,
    host: { reference: true },
  });
  const { world } = cluster;
  const host = ownerOf(world, cluster.first);
  world.lan.setPort(host.port, { up: false });
  world.run(2_000);
  const times = countFrames(world).get(host) ?? [];
  world.run(5_000);
  assert.ok(times.length >= 10 && mostInASecond(times) <= 5, `${mostInASecond(times)} frames`);
});

test('the new owners of a few VIPs each announce them all again, at 10 frames a second or less in total', () => {
  forSeeds(seeds(30, 3), (seed) => {
    const weight = (index: number) => (index === 0 ? 1_000 : 1);
    const cluster = clusterAtRest({ seed, hosts: 5, addresses: 24, gateway: true, host: { weight } });
    const { world } = cluster;
    const owner = world.hosts[0] ?? assert.fail();
    const moved = ownedBy(cluster, owner);
    const transmit = world.transmit.bind(world);
    const announcedAt = new Map(moved.map((ip) => [ip, [] as number[]]));
    world.transmit = (from, frame) => {
      if (frame.kind === 'tell' && frame.to === undefined) announcedAt.get(frame.ip)?.push(world.now);
      transmit(from, frame);
    };
    owner.powerOff();
    world.run(40_000);
    const slow = [...announcedAt.values()].map((times) => times.slice(ANNOUNCE_AT_MS.v4.length));
    assert.ok(moved.length > 20 && slow.every(({ length }) => length > 0));
    assert.ok(mostInASecond(slow.flat()) <= 10, `${mostInASecond(slow.flat())} frames`);
  });
});
