import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import {
  FairQueue,
  fairOrder,
  itemsOverKeyLimit,
  itemsOverLimit,
  namespaceOf,
  tenantOf,
} from '../../../src/lib/fair-share.ts';

test('a VIP that namespaces share has a tenant of its own', () => {
  assert.deepEqual([['a/x'], ['a/x', 'a/y'], ['b/x', 'a/y'], ['api'], []].map(tenantOf), [
    'a',
    'a',
    'a,b',
    '',
    '',
  ]);
});

test('fairOrder() interleaves tenants, and keeps the order within each', () => {
  assert.deepEqual(fairOrder(['a/1', 'a/2', 'a/3', 'b/1', 'b/2'], namespaceOf), [
    'a/1',
    'b/1',
    'a/2',
    'b/2',
    'a/3',
  ]);
});

test('itemsOverLimit() keeps the limit, wastes no room, and refuses nothing to a tenant within its share', async () => {
  const item = fc.record({ tenant: fc.constantFrom('a', 'b', 'c'), cost: fc.nat(20) });
  await fc.assert(
    fc.property(fc.array(item, { maxLength: 30 }), fc.nat(150), (items, limit) => {
      const refused = itemsOverLimit(
        items,
        limit,
        ({ tenant }) => tenant,
        ({ cost }) => cost,
      );
      const sum = (some: typeof items) => some.reduce((total, { cost }) => total + cost, 0);
      const room = limit - sum(items.filter((each) => !refused.has(each)));
      assert.ok(room >= 0);
      for (const { tenant, cost } of refused) {
        assert.ok(cost > room);
        assert.ok(sum(items.filter((each) => each.tenant === tenant)) > limit / 3);
      }
    }),
  );
});

test('itemsOverKeyLimit() counts a value once, whoever uses it', () => {
  const items = ['a/1', 'a/2', 'a/3', 'a/4', 'b/1', 'b/1', 'b/5', 'a/5'];
  assert.deepEqual([...itemsOverKeyLimit(items, 3, namespaceOf, (item) => item.slice(2))], ['a/3', 'a/4']);
});

test('FairQueue serves tenants round-robin, and evicts from the longest queue', () => {
  const queue = new FairQueue<string>();
  for (const item of ['b/1', 'a/1', 'a/2', 'a/3', 'a/4', 'b/2']) queue.push(namespaceOf(item), item);
  assert.equal(queue.evict(), 'a/1');
  assert.deepEqual(
    Array.from({ length: queue.length }, () => queue.shift()),
    ['b/1', 'a/2', 'b/2', 'a/3', 'a/4'],
  );
  assert.deepEqual([queue.length, queue.shift(), queue.evict()], [0, undefined, undefined]);
});
