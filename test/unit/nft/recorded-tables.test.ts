import assert from 'node:assert/strict';
import { hash } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import type { IfIndex } from '../../../src/iface/types.ts';
import { NftModel } from '../../support/nft-model.ts';
import { containerTables, sampleTables } from '../../support/nft-samples.ts';

/** One line for each chain and set. After an intended change of a table, run this file with `LBD_RECORD=1`. */
const RECORD = join(import.meta.dirname, '../../fixtures/nft-tables.txt');

test('each chain and set has the recorded bytes, so that a change in src/nft alters no table by accident', () => {
  const samples = sampleTables([
    { name: 'eth0', ifIndex: 200 as IfIndex },
    { name: 'br1', ifIndex: 201 as IfIndex },
  ]);
  const linesOf = (prefix: string, model: NftModel) =>
    [...model.list()].map(
      ([name, lines]) => `${prefix}${name} ${hash('sha256', lines.join('\n')).slice(0, 12)}`,
    );
  const lines = [
    ...linesOf('', new NftModel().apply(samples)),
    ...linesOf('in a container: ', new NftModel().apply(containerTables())),
  ];
  if (process.env['LBD_RECORD']) writeFileSync(RECORD, `${lines.join('\n')}\n`);
  assert.deepEqual(lines, readFileSync(RECORD, 'utf8').trimEnd().split('\n'));
});
