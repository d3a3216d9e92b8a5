import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AggregateParts } from '../../../../src/daemon/state/aggregate-parts.ts';
import {
  formatPrefix,
  type Ip,
  ipFromNumber,
  ipToNumber,
  parsePrefix,
  prefixContains,
} from '../../../../src/lib/ip.ts';
import { pool } from '../../ipam/fixtures.ts';

function prefix(text: string) {
  const parsed = parsePrefix(text);
  assert.ok(parsed.ok, text);
  return parsed.value;
}

/** The routes of all addresses from `first` to `last`, without duplicates; "alone" for those without one. */
function partsOf(parts: AggregateParts, aggregate: string, first: string, last: string): readonly string[] {
  const found = new Set<string>();
  for (let value = ipToNumber(first as Ip); value <= ipToNumber(last as Ip); value++) {
    const ip = ipFromNumber(first.includes(':') ? 'v6' : 'v4', value);
    const part = parts.safePrefixOf(ip, prefix(aggregate));
    if (part !== undefined) assert.ok(prefixContains(part, ip));
    found.add(part === undefined ? 'alone' : formatPrefix(part));
  }
  return [...found];
}

const need = (text: string) => ({ prefix: prefix(text), why: 'a router' });

test('safePrefixOf() returns the whole aggregate when pools cover it, except perhaps for its reserved first and last address', () => {
  const parts = new AggregateParts([
    pool('a', ['203.0.113.1-203.0.113.99', '2001:db8::1-2001:db8::ffff']),
    pool('b', ['203.0.113.100-203.0.113.254']),
  ]);
  assert.deepEqual(partsOf(parts, '203.0.113.0/24', '203.0.113.1', '203.0.113.254'), ['203.0.113.0/24']);
  assert.deepEqual(partsOf(parts, '2001:db8::/112', '2001:db8::1', '2001:db8::99'), ['2001:db8::/112']);
  const needed = new AggregateParts([pool('a', ['203.0.113.1-203.0.113.254'])], [need('203.0.113.0/32')]);
  assert.deepEqual(partsOf(needed, '203.0.113.0/24', '203.0.113.64', '203.0.113.70'), ['203.0.113.64/26']);
});

test('safePrefixOf() excludes protected addresses, addresses outside all pools, and parts of fewer than 64 addresses', () => {
  const parts = new AggregateParts(
    [pool('a', ['10.1.0.0-10.1.2.200', '10.9.0.0/28', '2001:db8::/120'])],
    [need('10.1.1.7/32'), need('10.1.0.0/26'), need('10.3.0.0/16')],
  );
  const all = partsOf(parts, '10.0.0.0/12', '10.1.0.0', '10.1.2.200');
  assert.deepEqual(all, [
    'alone',
    '10.1.0.64/26',
    '10.1.0.128/25',
    '10.1.1.64/26',
    '10.1.1.128/25',
    '10.1.2.0/25',
    '10.1.2.128/26',
  ]);
  assert.deepEqual(partsOf(parts, '10.0.0.0/12', '10.9.0.0', '10.9.0.15'), ['alone']);
  assert.deepEqual(partsOf(parts, '2001:db8::/64', '2001:db8::', '2001:db8::ff'), ['2001:db8::/120']);
});

test('safePrefixOf() never makes the VIP of a Service the first or last address of a part', () => {
  const parts = new AggregateParts([pool('a', ['203.0.113.0/25'])]);
  const part = () => partsOf(parts, '203.0.113.0/24', '203.0.113.64', '203.0.113.127');
  assert.deepEqual(part(), ['203.0.113.0/25']);
  assert.equal(parts.update(new Set(['203.0.113.9' as Ip])), false);
  assert.equal(parts.update(new Set(['203.0.113.0' as Ip])), true);
  assert.deepEqual(part(), ['203.0.113.64/26']);
  assert.equal(parts.update(new Set(['203.0.113.0', '203.0.113.127'] as Ip[])), true);
  assert.deepEqual(part(), ['alone']);
  assert.equal(parts.update(new Set()), true);
  assert.deepEqual(part(), ['203.0.113.0/25']);
});
