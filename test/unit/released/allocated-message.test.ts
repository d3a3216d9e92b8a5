import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NO_RELEASED } from '../../support/released.ts';
import { fc, runs } from '../fast-check.ts';
import { anyRecords, messageOf, releasedForms, type Writer } from '../lib/allocated-records.ts';
import { loadReleased } from './releases.ts';

const WRITER_FILES = [
  'src/ipam/sharing-record.ts',
  'src/daemon/status/conditions.ts',
  'src/daemon/controllers/allocation/source-records.ts',
];

test('the released version stores the same message in lbd.io/Allocated', { skip: NO_RELEASED }, async () => {
  const released: Writer = Object.assign(
    {},
    ...(await Promise.all(WRITER_FILES.map((file) => loadReleased(file)))),
  );
  for (const { name, records, message } of releasedForms())
    assert.equal(messageOf(records, released), message, name);
  await fc.assert(
    // The API server stores half a surrogate pair as U+FFFD.
    fc.property(anyRecords, (records) =>
      assert.equal(messageOf(records), messageOf(records, released).toWellFormed()),
    ),
    { numRuns: runs(5_000) },
  );
});
