import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ListCache } from '../../../src/lib/reuse/list-cache.ts';
import { changesBetween } from '../../../src/lib/reuse/list-changes.ts';
import { ListFilter } from '../../../src/lib/reuse/list-filter.ts';
import { ListIndex } from '../../../src/lib/reuse/list-index.ts';
import { ListedMap, valuesOf } from '../../../src/lib/reuse/listed-map.ts';
import { runAllSteps } from '../../../src/lib/steps.ts';
import { fc } from '../fast-check.ts';

const list = fc.uniqueArray(fc.nat(12));
const versions = fc.array(list, { minLength: 2 });

function without(items: readonly number[], others: readonly number[]): readonly number[] {
  return items.filter((item) => !others.includes(item));
}

test('changesBetween() returns the items that only one list has', async () => {
  const property = fc.property(list, list, (before, after) => {
    const expected = { added: without(after, before), removed: without(before, after) };
    assert.deepEqual(changesBetween(before, after), expected);
  });
  await fc.assert(property, { numRuns: 1_000 });
});

test('ListCache computes only the new items, in any order of the list', async () => {
  const property = fc.property(versions, (lists) => {
    const cache = new ListCache<number, { item: number }>();
    for (const [index, items] of lists.entries()) {
      const computed: number[] = [];
      const compute = (item: number) => {
        computed.push(item);
        return { item };
      };
      const results = runAllSteps(cache.map(items, { inputs: [], compute }));
      assert.deepEqual(
        results.map(({ item }) => item),
        items,
      );
      assert.deepEqual(computed, without(items, lists[index - 1] ?? []));
    }
  });
  await fc.assert(property);
});

test('ListIndex has the groups of the latest list', async () => {
  const property = fc.property(versions, (lists) => {
    const index = new ListIndex((item: number) => item % 3);
    for (const items of lists) {
      index.update(items);
      for (const key of [0, 1, 2])
        assert.deepEqual(index.get(key).toSorted(), items.filter((item) => item % 3 === key).toSorted());
    }
  });
  await fc.assert(property);
});

test('valuesOf() returns the same array until a ListedMap changes', () => {
  const map = new ListedMap<string, number>().set('a', 1);
  assert.equal(valuesOf(map), valuesOf(map));
  assert.deepEqual(valuesOf(map.set('b', 2)), [1, 2]);
  map.delete('a');
  assert.deepEqual(valuesOf(map), [2]);
  map.clear();
  assert.deepEqual(valuesOf(map), []);
});

test('ListFilter tests only the new items, and all of them when an input changes', async () => {
  const step = fc.record({ items: list, divisor: fc.constantFrom(2, 2, 2, 3) });
  const property = fc.property(fc.array(step, { minLength: 2 }), (steps) => {
    const filter = new ListFilter<number>();
    for (const [index, { items, divisor }] of steps.entries()) {
      const tested: number[] = [];
      const passes = (item: number) => tested.push(item) > 0 && item % divisor === 0;
      const passed = filter.of(items, [divisor], passes);
      assert.deepEqual(
        passed,
        items.filter((item) => item % divisor === 0),
      );
      assert.equal(filter.of([...items], [divisor], passes), passed);
      const last = steps[index - 1];
      assert.deepEqual(tested, without(items, last?.divisor === divisor ? last.items : []));
    }
  });
  await fc.assert(property);
});
