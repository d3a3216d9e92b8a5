import assert from 'node:assert/strict';
import { test } from 'node:test';
import { IndirectProbes, MAX_RELAYED_PINGS } from '../../../../src/election/membership/indirect-probes.ts';
import { KeyedRateLimit } from '../../../../src/election/membership/keyed-rate-limit.ts';
import { Seeds } from '../../../../src/election/membership/seeds.ts';
import type { Endpoint } from '../../../../src/election/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { seededRandom } from '../../../../src/lib/prng.ts';
import { after, type Instant, instant, NEVER } from '../../../../src/lib/time.ts';

test('KeyedRateLimit allows each key once per interval, and limits all keys together per second', () => {
  const keyedRateLimit = new KeyedRateLimit<string>(100, 3);
  const at = (key: string, ms: number) => keyedRateLimit.allows(key, instant(ms));
  assert.deepEqual(
    [at('a', 0), at('a', 99), at('b', 99), at('a', 100), at('c', 101)],
    [true, false, true, true, false],
  );
  assert.equal(at('c', 1_000), true);
});

test('IndirectProbes rejects requests over its limit, and forwards late acks for a while', () => {
  const indirectProbes = new IndirectProbes();
  const requester = { to: { ip: '10.0.0.1' as Ip, port: 7946 }, seq: 1 };
  for (let seq = 0; seq < MAX_RELAYED_PINGS; seq++)
    assert.equal(indirectProbes.add(seq, requester, instant(100)), true);
  assert.equal(indirectProbes.add(MAX_RELAYED_PINGS, requester, instant(100)), false);
  assert.equal(indirectProbes.deadline(), 100);
  let nacks = 0;
  while (indirectProbes.takeOverdue(instant(100), 500) !== undefined) nacks += 1;
  assert.equal(nacks, MAX_RELAYED_PINGS);
  assert.equal(indirectProbes.deadline(), NEVER);
  assert.equal(indirectProbes.acked(3)?.seq, 1, 'a late answer is still passed on');
  assert.equal(indirectProbes.takeOverdue(instant(700), 500), undefined);
  assert.equal(indirectProbes.acked(4), undefined, 'but not for ever');
});

test('Seeds are contacted a few at a time, with backoff while this host is alone', () => {
  const seeds = new Seeds(seededRandom(6));
  const endpoints: Endpoint[] = [1, 2, 3, 4, 5, 6].map((n) => ({ ip: `10.0.0.${n}` as Ip, port: 7946 }));
  assert.equal(seeds.deadline(), NEVER);
  seeds.replace(endpoints, instant(0));
  const asked = new Set<Endpoint>();
  const pauses: number[] = [];
  let askedAllAt: Instant | undefined;
  for (let now = seeds.deadline(), count = 0; count < 30; count++) {
    const chosen = seeds.takeDue(now, true, ({ ip }) => ip === '10.0.0.6');
    assert.equal(new Set(chosen).size, 3);
    for (const endpoint of chosen) asked.add(endpoint);
    if (asked.size === 5) askedAllAt ??= now;
    pauses.push(seeds.deadline() - now);
    assert.deepEqual(
      seeds.takeDue(after(now, 1), true, () => false),
      [],
    );
    now = seeds.deadline();
  }
  assert.equal(asked.size, 5, 'all but the one that is a member');
  assert.ok(
    askedAllAt !== undefined && askedAllAt < 400,
    'each seed is asked once before any is asked again',
  );
  assert.ok((pauses[0] ?? 0) < 400 && Math.max(...pauses) <= 12_000);
  assert.equal(seeds.takeDue(seeds.deadline(), false, () => false).length, 1);
});
