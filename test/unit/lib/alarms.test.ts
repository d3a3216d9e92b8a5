import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Alarms } from '../../../src/lib/alarms.ts';
import { type Instant, instant, NEVER } from '../../../src/lib/time.ts';
import { fc } from '../fast-check.ts';

test('takeDue() returns the due keys earliest first, and equal deadlines in the order in which they were set', () => {
  const alarms = new Alarms<string>();
  alarms.set('c', instant(3));
  alarms.set('b1', instant(2));
  alarms.set('b2', instant(2));
  alarms.set('a', instant(1));
  alarms.set('d', instant(4));
  assert.deepEqual(alarms.takeDue(instant(3)), ['a', 'b1', 'b2', 'c']);
  assert.equal(alarms.first(), 4);
  assert.deepEqual(alarms.takeDue(instant(3)), []);
});

test('setting a key again replaces its deadline, and cancel() or NEVER removes it', () => {
  const alarms = new Alarms<string>();
  alarms.set('a', instant(1));
  alarms.set('a', instant(5));
  alarms.set('b', instant(2));
  alarms.cancel('b');
  alarms.set('c', instant(3));
  alarms.set('c', NEVER);
  assert.equal(alarms.first(), 5);
  assert.deepEqual(alarms.takeDue(instant(10)), ['a']);
  assert.equal(alarms.first(), NEVER);
});

test('peekDue() returns a due key, and leaves it set', () => {
  const alarms = new Alarms<string>();
  alarms.set('a', instant(1));
  assert.equal(alarms.peekDue(instant(0)), undefined);
  assert.equal(alarms.peekDue(instant(1)), 'a');
  assert.deepEqual(alarms.takeDue(instant(1)), ['a']);
});

test('property: Alarms behaves like a linear search of a map, after any changes', async () => {
  const change = fc.record({
    key: fc.integer({ min: 0, max: 20 }),
    at: fc.option(fc.integer({ min: 0, max: 100 }), { nil: undefined }),
    until: fc.option(fc.integer({ min: 0, max: 100 }), { nil: undefined }),
  });
  await fc.assert(
    fc.property(fc.array(change, { maxLength: 400 }), (changes) => {
      const alarms = new Alarms<number>();
      const model = new Map<number, number>();
      for (const { key, at, until } of changes) {
        if (at === undefined) {
          alarms.cancel(key);
          model.delete(key);
        } else {
          alarms.set(key, instant(at));
          model.set(key, at);
        }
        assert.equal(alarms.first(), Math.min(NEVER as Instant, ...model.values()));
        if (until === undefined) continue;
        const due = [...model].filter(([, each]) => each <= until).map(([each]) => each);
        assert.deepEqual([...alarms.takeDue(instant(until))].sort(), due.sort());
        for (const each of due) model.delete(each);
      }
    }),
  );
});
