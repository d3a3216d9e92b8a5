import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberName } from '../../src/election/types.ts';
import { hostByBucketOf, searchHopsOf } from '../../src/features/spread/buckets.ts';
import type { SpreadState } from '../../src/features/spread/facts.ts';
import { FormerSpreadHosts } from '../../src/features/spread/former-spread-hosts.ts';
import { SearchRoles } from '../../src/features/spread/search-roles.ts';
import { spreadHostsOf } from '../../src/features/spread/spread-plan.ts';
import { SubnetHosts, type SubnetMember } from '../../src/features/spread/subnet-hosts.ts';
import { instant } from '../../src/lib/time.ts';
import type { SimHost } from './support/host.ts';
import { SUBNETS } from './support/lan-plan.ts';
import { byLevel, clusterAtRest, forSeeds, seeds, seedsOf, spread } from './support/scenario.ts';
import type { World } from './support/world.ts';

/** Hosts that share addresses, as gossip has them on each host: all have to compute the same shares, and to find connections meanwhile. */

const HOSTS = byLevel(100, 100, 20);
const PASSES_MAX = 8;
const TERMS = { settings: 'true', needsNode: true };
const OWNER = 'owner' as MemberName;
const SPREAD: SpreadState = {
  settings: [TERMS.settings],
  isNode: true,
  search: 'passes-on',
  verifiedOwners: [OWNER],
  blockedOwners: [],
  ownsForNodes: false,
  silentNodes: [],
};
const STEP_MS = 100;
const CHANGE_MS = 3_000;
/** Looked for after each step. */
const CONNECTIONS = 5;

type View = { readonly sharers: readonly SubnetMember[]; readonly searched: readonly SubnetMember[] };

/** What each lbd remembers of earlier shares. */
const former = new WeakMap<object, FormerSpreadHosts>();

/** The hosts with a share of an address, and those to search for a connection, as this host finds them; undefined while its lbd is dead. */
function viewOf({ process }: SimHost, { now }: World): View | undefined {
  if (process === undefined) return undefined;
  const near = new SubnetHosts(process.election.peers, () => false, instant(now), new SearchRoles());
  const hosts = near.inSubnet(SUBNETS.data);
  const obstacles = near.blockers(SUBNETS.data, OWNER, TERMS);
  const { vipStates, eligibility } = process.election.ownership.inspect();
  const [{ vip } = assert.fail()] = vipStates.values();
  const able = eligibility.spreadHosts(vip, (other) => obstacles.get(other) !== 'no-node');
  const sharers = spreadHostsOf(able, obstacles, OWNER, true);
  const earlier = former.get(process) ?? new FormerSpreadHosts();
  former.set(process, earlier);
  return {
    sharers: hosts.filter((host) => sharers.has(host.name)),
    searched: earlier.hostsToSearch('subnet', hosts, able, instant(now)),
  };
}

/** Whether all hosts compute the same shares. */
function areAgreed(world: World): boolean {
  const views = world.hosts.flatMap((host) => {
    const { sharers } = viewOf(host, world) ?? {};
    return sharers === undefined
      ? []
      : [JSON.stringify(sharers.map(({ name, weight }) => `${name} ${weight}`).sort())];
  });
  return new Set(views).size === 1;
}

function hostAt({ hosts }: World, ip: string | undefined): SimHost | undefined {
  return hosts.find((host) => host.ip === ip);
}

function isUp(host: SimHost | undefined): boolean {
  return host?.process !== undefined;
}

/** How often a packet is passed on until it is at `to`; more than `PASSES_MAX` if it never is. */
function passes(world: World, from: SimHost, to: SimHost, bucket: number): number {
  let at = hostAt(world, searchHopsOf(viewOf(from, world)?.searched ?? []).first[bucket]);
  let count = 1;
  for (; at !== undefined && at !== to && count <= PASSES_MAX; count += 1)
    at = hostAt(world, searchHopsOf(viewOf(at, world)?.searched ?? []).next[bucket]);
  return at === to ? count : PASSES_MAX + 1;
}

test(`${HOSTS} hosts soon agree on their shares when hosts are drained, return and die, and find connections meanwhile`, (t) => {
  const times: number[] = [];
  const counts: number[] = [];
  forSeeds(seeds(50, 2, 1), (seed) => {
    const { world } = clusterAtRest({ seed, hosts: HOSTS, addresses: 10, host: { spread: SPREAD } });
    const any = () => world.hosts[Math.floor(world.random() * HOSTS)] as SimHost;
    const [changing, dying] = [any(), any()];
    for (const change of [
      () => changing.process?.command('drain'),
      () => changing.process?.command('undrain'),
      () => changing.kill(),
      () => changing.start(seedsOf(world)),
      () => dying.powerOff(),
    ]) {
      assert.ok(areAgreed(world), `seed ${seed}`);
      const first = world.hosts.find((host) => host !== changing && host !== dying) as SimHost;
      const before = hostByBucketOf(viewOf(first, world)?.sharers ?? []);
      const changedAt = world.now;
      change();
      let agreedAt: number | undefined;
      while (world.now < changedAt + CHANGE_MS) {
        world.run(STEP_MS);
        if (areAgreed(world)) agreedAt ??= world.now;
        else agreedAt = undefined;
        const owner = any();
        const view = viewOf(owner, world);
        const shares = view === undefined ? before : hostByBucketOf(view.sharers);
        const moved = shares.flatMap((share, bucket) => {
          const holder = before[bucket] === undefined ? first : hostAt(world, before[bucket]);
          const now = share === undefined ? owner : hostAt(world, share);
          // A connection dies with its host, and no host forwards the packets sent to a dead one.
          return holder === now || !isUp(holder) || !isUp(now) ? [] : [{ bucket, holder, now }];
        });
        for (const { bucket, holder, now } of moved.slice(0, CONNECTIONS))
          counts.push(passes(world, now as SimHost, holder as SimHost, bucket));
      }
      assert.ok(agreedAt !== undefined, `seed ${seed}: the hosts disagree after ${CHANGE_MS} ms`);
      times.push(agreedAt - changedAt);
    }
  });
  t.diagnostic(`agreed after ${spread(times)}`);
  t.diagnostic(`${counts.length} connections, found after at most ${Math.max(...counts)} passes`);
  assert.ok(counts.length > 0);
  assert.ok(Math.max(...counts) <= PASSES_MAX);
});
