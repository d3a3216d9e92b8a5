import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberName } from '../../../../src/election/types.ts';
import { hostByBucketOf, type SearchedHost, searchHopsOf } from '../../../../src/features/spread/buckets.ts';
import type { SearchRole } from '../../../../src/features/spread/facts.ts';
import { BUCKETS } from '../../../../src/features/spread/nft/bucket-chains.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { fc, runs } from '../../fast-check.ts';

const PASSES_MAX = 8;

function ipOf(host: number): Ip {
  return `10.0.0.${host}` as Ip;
}

/** The hosts as the host `self` sees them. */
function seenBy(
  self: number,
  hosts: Iterable<number>,
  weightOf = (_: number) => 100,
  roleOf = (_: number): SearchRole => 'passes-on',
): readonly SearchedHost[] {
  return [...hosts].map((host) => ({
    name: `h${host}` as MemberName,
    weight: weightOf(host),
    ip: host === self ? undefined : ipOf(host),
    searchRole: roleOf(host),
  }));
}

test('hostByBucketOf() gives each host its share, by weight', () => {
  const hosts = Array.from({ length: 10 }, (_, index) => index + 1);
  const shares = hostByBucketOf(seenBy(0, hosts, (host) => (host === 1 ? 200 : 100)));
  const counted = hosts.map((host) => shares.filter((ip) => ip === ipOf(host)).length);
  const share = BUCKETS / 11;
  assert.ok(Math.abs((counted[0] ?? 0) - 2 * share) < 0.3 * 2 * share, `${counted}`);
  for (const count of counted.slice(1)) assert.ok(Math.abs(count - share) < 0.3 * share, `${counted}`);
});

test('removing a host does not move the buckets of the others', () => {
  const before = hostByBucketOf(seenBy(0, [1, 2, 3, 4]));
  const then = hostByBucketOf(seenBy(0, [1, 2, 4]));
  for (const [bucket, ip] of before.entries()) if (ip !== ipOf(3)) assert.equal(then[bucket], ip);
});

test('a search finds a connection on any host, from any other, also where hosts see different members', async () => {
  const host = fc.integer({ min: 1, max: 8 });
  const missing = fc.uniqueArray(host, { maxLength: 3 });
  await fc.assert(
    fc.property(host, host, fc.integer({ min: 0, max: BUCKETS - 1 }), missing, (from, to, bucket, unseen) => {
      fc.pre(from !== to && !unseen.includes(to));
      const searches = new Map(
        [1, 2, 3, 4, 5, 6, 7, 8].map((self) => {
          // Only every other host misses some members.
          const seen = [1, 2, 3, 4, 5, 6, 7, 8].filter(
            (one) => one === self || self % 2 === 0 || !unseen.includes(one),
          );
          return [ipOf(self), searchHopsOf(seenBy(self, seen))] as const;
        }),
      );
      let at = searches.get(ipOf(from))?.first[bucket];
      let passes = 1;
      while (at !== undefined && at !== ipOf(to)) {
        at = searches.get(at)?.next[bucket];
        passes += 1;
      }
      assert.equal(at, ipOf(to));
      assert.ok(passes <= PASSES_MAX, `${passes} passes`);
    }),
  );
});

/** Follows a packet from `from` until a host has the connection. Returns how often it was passed on; undefined when no host has it. */
function passesTo(
  to: (ip: Ip) => boolean,
  from: number,
  bucket: number,
  roleOf: (host: number) => SearchRole,
  hosts: readonly number[],
): number | undefined {
  const searchFrom = (host: number) => searchHopsOf(seenBy(host, hosts, undefined, roleOf));
  let at = searchFrom(from).first[bucket];
  for (let passes = 1; at !== undefined && passes <= PASSES_MAX; passes += 1) {
    if (to(at)) return passes;
    const host = Number(at.split('.').at(-1));
    if (roleOf(host) !== 'passes-on') return undefined;
    at = searchFrom(host).next[bucket];
  }
  return undefined;
}

test('a host that forwards nothing is searched last, and one that never had a share is not searched', () => {
  const roles: Readonly<Record<number, SearchRole>> = { 2: 'ended', 3: 'never' };
  const roleOf = (host: number): SearchRole => roles[host] ?? 'passes-on';
  const reaches = (host: number, bucket: number) =>
    passesTo((ip) => ip === ipOf(host), 1, bucket, roleOf, [1, 2, 3, 4, 5]) !== undefined;
  for (let bucket = 0; bucket < 100; bucket++) {
    assert.deepEqual(
      [4, 5, 2, 3].map((host) => reaches(host, bucket)),
      [true, true, true, false],
    );
  }
});

test('a search finds connections while only some hosts know that another one is leaving, or has ended', async () => {
  const hosts = [1, 2, 3, 4];
  const host = fc.constantFrom(...hosts);
  const steps = fc.constantFrom<readonly [SearchRole, SearchRole]>(
    ['passes-on', 'leaving'],
    ['leaving', 'ended'],
  );
  const knows = fc.array(fc.boolean(), { minLength: 5, maxLength: 5 });
  const bucket = fc.integer({ min: 0, max: BUCKETS - 1 });
  await fc.assert(
    fc.property(host, host, host, steps, knows, bucket, (from, to, leaver, [before, then], isTold, at) => {
      fc.pre(from !== to);
      const searchFrom = (self: number) =>
        searchHopsOf(
          seenBy(self, hosts, undefined, (one) => {
            if (one !== leaver) return 'passes-on';
            return isTold[self] ? then : before;
          }),
        );
      let next = searchFrom(from).first[at];
      let passes = 1;
      for (; next !== ipOf(to) && passes < PASSES_MAX; passes += 1)
        next = searchFrom(Number(next?.split('.').at(-1))).next[at];
      assert.equal(next, ipOf(to));
    }),
  );
});

test('among 100 hosts, a search soon finds the host that had the bucket before hosts left and joined', async () => {
  const all = Array.from({ length: 100 }, (_, index) => index + 1);
  const changes = fc.uniqueArray(fc.integer({ min: 1, max: 100 }), { maxLength: 5 });
  await fc.assert(
    fc.property(changes, changes, fc.integer({ min: 0, max: BUCKETS - 1 }), (away, drained, bucket) => {
      const able = (without: readonly number[]) => all.filter((host) => !without.includes(host));
      const [before] = [hostByBucketOf(seenBy(0, able(away)))[bucket]];
      const now = Number(
        hostByBucketOf(seenBy(0, able(drained)))
          [bucket]?.split('.')
          .at(-1),
      );
      fc.pre(before !== ipOf(now));
      const passes = passesTo(
        (ip) => ip === before,
        now,
        bucket,
        () => 'passes-on',
        all,
      );
      assert.ok(passes !== undefined, `${PASSES_MAX} passes do not find it`);
    }),
    { numRuns: runs(15) },
  );
});
