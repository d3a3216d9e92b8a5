import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { COUNTED_WORK, countWork } from '../../../bench/counted-work.ts';

const ROOT = join(import.meta.dirname, '../../..');

// After a rename, the benchmark would report that the work is gone.
for (const [work, { file, name }] of Object.entries(COUNTED_WORK))
  test(`the method whose calls count as ${work} exists, and is not async`, () => {
    assert.ok(readFileSync(join(ROOT, file), 'utf8').includes(`\n  ${name}(`));
  });

test('countWork() adds up all hosts, and ignores functions of the same name elsewhere', () => {
  const counts = countWork([
    { file: 'src/daemon/controllers/reconciler.ts', name: 'reconcile', count: 2 },
    { file: 'src/daemon/controllers/reconciler.ts', name: 'reconcile', count: 3 },
    { file: 'src/daemon/controllers/network/ipvs-routes.ts', name: 'reconcile', count: 7 },
  ]);
  assert.equal(new Map(counts).get('reconciliations'), 5);
});
