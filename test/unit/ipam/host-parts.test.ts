import assert from 'node:assert/strict';
import { test } from 'node:test';
import { withNetwork } from '../../../src/ipam/host-parts.ts';
import { ALLOCATED } from '../../../src/kube/types.ts';
import { networkOf } from '../../../src/lib/host-part.ts';
import { ip, pool, range, run, service, summary } from './fixtures.ts';

const NETWORK = networkOf(ip('2001:db8:1::5'));
const V6 = { ipFamilies: ['IPv6'] } as const;

test('addresses, exclusions and reservations of a pool get the prefix of the network', () => {
  const rules = {
    exclude: [range('::1:0'), range('2001:db8::1')],
    reserve: { 'default/late': [ip('::1:2')] },
  };
  const pools = withNetwork([pool('p', ['2001:db8::/126', '::1:0/126'], true, rules)], NETWORK);
  const services = ['a', 'b', 'c', 'd', 'e', 'late'].map((name, createdAt) =>
    service(name, { ...V6, createdAt }),
  );
  assert.deepEqual(summary(run(pools, services)), {
    late: 'assign 2001:db8:1::1:2',
    a: 'assign 2001:db8::',
    b: 'assign 2001:db8::2',
    c: 'assign 2001:db8::3',
    d: 'assign 2001:db8:1::1:1',
    e: 'assign 2001:db8:1::1:3',
  });
});

test('a Service that is created again gets its former host part', () => {
  const pools = withNetwork([pool('p', ['::1:0/112'])], NETWORK);
  const former = {
    of: () => ({ service: service('web').key, uid: undefined, addresses: [ip('2001:db8:7::1:9')] }),
  };
  assert.deepEqual(summary(run(pools, [service('web', V6)], { former })), {
    web: 'assign 2001:db8:1::1:9',
  });
});

test('without a network, a pool has no host parts, and other pools stay as they are', () => {
  const [lan, parts] = [pool('lan', ['192.0.2.0/24']), pool('p', ['::1:0/112'])];
  const [first, second] = withNetwork([lan, parts], undefined);
  assert.equal(first, lan);
  assert.deepEqual(second?.ranges, []);
});

test('a Service whose address has another prefix keeps its host part, and counts for the quota', () => {
  const pools = withNetwork([pool('p', ['::1:0/112'], true, { maxPerNamespace: 2 })], NETWORK);
  const behind = service('behind', { ...V6, createdAt: 9, status: ['2001:db8:7::1:0'] });
  const named = { ...V6, annotations: { 'lbd.io/addresses': '::1:0' } };
  const waiting = [service('a', V6), service('b', { ...V6, createdAt: 1 }), service('thief', named)];
  assert.deepEqual(summary(run(pools, [behind, ...waiting])), {
    behind: 'settled 2001:db8:7::1:0',
    thief: 'refused address-taken',
    a: 'assign 2001:db8:1::1:1',
    b: 'refused quota-reached',
  });
  assert.equal(
    summary(run(pools, [{ ...behind, ...named }, ...waiting]))['behind'],
    'assign 2001:db8:7::1:0 2001:db8:1::1:0',
  );
  const conditions = { [ALLOCATED]: { status: 'True', reason: 'Allocated', message: '' } } as const;
  const ofOtherPool = run(pools, [{ ...behind, conditions }, service('a', V6)]);
  assert.equal(summary(ofOtherPool)['a'], 'assign 2001:db8:1::1:0');
});
