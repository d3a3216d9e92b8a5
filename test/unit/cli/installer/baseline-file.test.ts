import assert from 'node:assert/strict';
import { utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { keepBaseline, MAX_BASELINE_AGE_MS } from '../../../../src/cli/installer/baseline-file.ts';
import { temporaryDirectory } from '../support/fake-daemon.ts';

test('a new pod compares with the state before the upgrade, unless that is old or damaged', async (t) => {
  const file = join(temporaryDirectory(t), 'baseline.json');
  const before = { hasPeers: true, bgpPeers: ['tor'] };
  const after = { hasPeers: false, bgpPeers: [] };
  assert.deepEqual(await keepBaseline(file, before), before);
  assert.deepEqual(await keepBaseline(file, after), before);
  const old = new Date(Date.now() - MAX_BASELINE_AGE_MS - 1_000);
  utimesSync(file, old, old);
  assert.deepEqual(await keepBaseline(file, after), after);
  writeFileSync(file, '');
  assert.deepEqual(await keepBaseline(file, before), before);
});
