import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MIN_KEPT_RELEASES, MIN_RELEASE_AGE_MS } from '../../src/election/ownership/claim-expiry.ts';
import type { Claims } from '../../src/election/ownership/claims.ts';
import { PROFILES } from '../../src/election/settings.ts';
import type { Ip } from '../../src/lib/ip.ts';
import type { SimHost } from './support/host.ts';
import {
  clusterAtRest,
  disagreement,
  forSeeds,
  isHeldByOne,
  longest,
  seeds,
  seedsOf,
  vips,
} from './support/scenario.ts';
import type { World } from './support/world.ts';

/** Hosts forget the claims of deleted VIPs while another host is away, which then returns with its old claims. */

const LASTING_COUNT = 4;
const OLD_COUNT = 40;
const BATCH_SIZE = 200;
const BATCH_COUNT = 1 + MIN_KEPT_RELEASES / BATCH_SIZE;
const SERVED_WITHIN_MS = 60_000;

type Absence = { readonly leave: (host: SimHost) => void; readonly comeBack: (host: SimHost) => void };

const ABSENCES: Readonly<Record<string, Absence>> = {
  'returns from a partition': {
    leave: ({ world, port }) => world.lan.setPort(port, { up: false }),
    comeBack: ({ world, port }) => world.lan.setPort(port, { up: true }),
  },
  'restarts from an old state file': {
    leave: (host) => host.powerOff(),
    comeBack: (host) => {
      host.powerOn();
      host.start(seedsOf(host.world));
    },
  },
};

function claimsOf({ process, name }: SimHost): Claims {
  assert.ok(process !== undefined, `lbd does not run on ${name}`);
  return process.election.ownership.claims();
}

function serve(world: World, ips: readonly Ip[]): void {
  world.want(ips);
  world.runUntil(() => ips.every((ip) => isHeldByOne(world, ip)), SERVED_WITHIN_MS, 100);
}

function forgetAndReturn(seed: number, { leave, comeBack }: Absence, hasRememberingPeer: boolean): void {
  const cluster = clusterAtRest({ seed, hosts: 4, addresses: LASTING_COUNT });
  const { world, ips: lasting } = cluster;
  const [observer, absent, peer] = [world.host(0), world.host(2), world.host(3)];
  const unused = vips(LASTING_COUNT + OLD_COUNT + BATCH_COUNT * BATCH_SIZE).slice(LASTING_COUNT);
  const old = unused.splice(0, OLD_COUNT);
  // Without current API data a host forgets nothing. It sends all releases in each state exchange.
  if (hasRememberingPeer) peer.setApi(false);
  serve(world, [...lasting, ...old]);
  absent.setApi(false);
  leave(absent);
  serve(world, [...lasting, ...old]);
  while (unused.length > 0) serve(world, [...lasting, ...unused.splice(0, BATCH_SIZE)]);
  serve(world, lasting);
  world.run(2 * MIN_RELEASE_AGE_MS + 3 * PROFILES.lan.pushPullMs);
  assert.equal(claimsOf(observer).releaseCount, MIN_KEPT_RELEASES);
  assert.equal(claimsOf(peer).releaseCount > MIN_KEPT_RELEASES, hasRememberingPeer);
  assert.ok(
    old.filter((ip) => claimsOf(observer).get(ip) !== undefined).length <= 1,
    'only the highest stays',
  );

  const [reused, deleted] = [old.slice(0, OLD_COUNT / 2), old.slice(OLD_COUNT / 2)];
  const inUse = [...lasting, ...reused];
  serve(world, inUse);
  const before = inUse.map((ip) => claimsOf(observer).get(ip));
  world.measure();
  const silent: string[] = [];
  world.onReport = (_host, report) => report.kind === 'no-answer' && silent.push(...report.addresses);
  absent.setApi(true);
  comeBack(absent);
  world.run(20_000);
  assert.equal(disagreement({ ...cluster, ips: inUse }), undefined);
  for (const host of world.hosts) {
    assert.deepEqual(
      inUse.map((ip) => claimsOf(host).get(ip)),
      before,
    );
    assert.deepEqual(
      deleted.flatMap((ip) => claimsOf(host).get(ip)?.owner ?? []),
      [],
    );
  }
  assert.equal(longest(cluster, inUse, 'longestGapMs'), 0);
  assert.deepEqual(silent, []);
}

for (const [what, absence] of Object.entries(ABSENCES))
  for (const hasRememberingPeer of [false, true])
    test(`no old claim wins when a host ${what}${hasRememberingPeer ? ', beside a peer that forgets nothing' : ''}`, () => {
      forSeeds(seeds(100, 3, 1), (seed) => forgetAndReturn(seed, absence, hasRememberingPeer));
    });
