import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MAX_MEMBERS, MemberTable } from '../../../../src/election/membership/member-table.ts';
import type { MemberName, MemberState } from '../../../../src/election/types.ts';
import { seededRandom } from '../../../../src/lib/prng.ts';
import { instant } from '../../../../src/lib/time.ts';
import { metaOf } from '../ownership-cluster.ts';

test('a full table evicts the member that has been dead longest, but none that this host forwards packets to', () => {
  const forgotten: string[] = [];
  const table = new MemberTable(
    'self' as MemberName,
    seededRandom(1),
    (name) => forgotten.push(name),
    (name) => name === 'needed',
  );
  const put = (name: string, state: MemberState, at: number) =>
    table.put(name as MemberName, 1, state, metaOf(1), instant(at));
  put('needed', 'dead', 1);
  put('old', 'dead', 2);
  put('recent', 'dead', 3);
  for (let count = table.all.size; count < MAX_MEMBERS; count++) put(`h${count}`, 'alive', 4);
  assert.ok(put('first', 'alive', 5));
  assert.ok(put('second', 'alive', 5));
  assert.deepEqual(forgotten, ['old', 'recent']);
  assert.equal(put('third', 'alive', 5), undefined, 'all others are alive or needed');
});
