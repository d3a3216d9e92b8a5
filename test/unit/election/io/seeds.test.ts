import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Seeds } from '../../../../src/election/membership/seeds.ts';
import type { Endpoint } from '../../../../src/election/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { seededRandom } from '../../../../src/lib/prng.ts';
import { after, instant, NEVER } from '../../../../src/lib/time.ts';

const ENDPOINTS: readonly Endpoint[] = Array.from({ length: 10 }, (_, index) => ({
  ip: `192.0.2.${index + 1}` as Ip,
  port: 7946,
}));
const START = instant(1_000);
const isNobody = (): boolean => false;

/** Enough hosts to see a random distribution. */
function hosts(): readonly Seeds[] {
  return Array.from({ length: 200 }, (_, index) => {
    const seeds = new Seeds(seededRandom(index));
    seeds.replace(ENDPOINTS, START);
    return seeds;
  });
}

for (const { alone, pauseMs } of [
  { alone: true, pauseMs: 250 },
  { alone: false, pauseMs: 10_000 },
]) {
  test(`Seeds are contacted again after 0.5 to 1.5 times ${pauseMs} ms, at a different time on each host`, () => {
    const pauses = hosts().map((seeds) => {
      seeds.takeDue(START, alone, isNobody);
      return (seeds.deadline() - START) / pauseMs;
    });
    const [least, most] = [Math.min(...pauses), Math.max(...pauses)];
    assert.ok(least >= 0.5 && least < 0.6, `${least}`);
    assert.ok(most <= 1.5 && most > 1.4, `${most}`);
    assert.ok(new Set(pauses).size > 190);
  });
}

test('Seeds are contacted in a different order by each host', () => {
  const first = hosts().map((seeds) => seeds.takeDue(START, false, isNobody)[0]?.ip);
  for (const { ip } of ENDPOINTS) assert.ok(first.filter((one) => one === ip).length < 50, ip);
});

test('Seeds are contacted sooner when an unknown host appears, but not repeatedly', () => {
  const seeds = new Seeds(seededRandom(1));
  seeds.contactSoon(START);
  assert.equal(seeds.deadline(), NEVER, 'there are no seeds');
  seeds.replace(ENDPOINTS, START);
  seeds.takeDue(START, false, isNobody);
  const later = after(START, 2_000);
  seeds.contactSoon(later);
  assert.equal(seeds.deadline(), later);
  seeds.takeDue(later, false, isNobody);
  seeds.contactSoon(after(later, 1));
  assert.equal(seeds.deadline(), after(later, 250));
});

test('A host that was alone for a long time contacts all its seeds within seconds when another host appears', () => {
  const seeds = new Seeds(seededRandom(1));
  seeds.replace(ENDPOINTS, START);
  while (seeds.deadline() < after(START, 60_000)) seeds.takeDue(seeds.deadline(), true, isNobody);
  const shownAt = after(START, 60_000);
  seeds.contactSoon(shownAt);
  const asked = new Set<Endpoint>();
  while (seeds.deadline() < after(shownAt, 3_000))
    for (const seed of seeds.takeDue(seeds.deadline(), true, isNobody)) asked.add(seed);
  assert.equal(asked.size, ENDPOINTS.length);
});
