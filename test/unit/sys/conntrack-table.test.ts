import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { readConntrackUsage } from '../../../src/sys/conntrack-table.ts';
import { temporaryDirectory } from '../cli/support/fake-daemon.ts';

test('readConntrackUsage() has a result only if conntrack is loaded and has a limit', (t) => {
  const directory = temporaryDirectory(t);
  assert.equal(readConntrackUsage(directory), undefined);
  writeFileSync(`${directory}/nf_conntrack_count`, '120\n');
  writeFileSync(`${directory}/nf_conntrack_max`, '0\n');
  assert.equal(readConntrackUsage(directory), undefined);
  writeFileSync(`${directory}/nf_conntrack_max`, '131072\n');
  assert.deepEqual(readConntrackUsage(directory), { count: 120, max: 131_072 });
});
