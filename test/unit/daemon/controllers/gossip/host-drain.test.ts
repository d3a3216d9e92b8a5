import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { HostDrain } from '../../../../../src/daemon/controllers/gossip/host-drain.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';

function newDrain(t: TestContext): HostDrain {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-drain-'));
  t.after(() => rmSync(directory, { recursive: true }));
  return new HostDrain(directory, SILENT_LOGGER);
}

test('setForStop() drains the host, until an operator drains it', (t) => {
  const drain = newDrain(t);
  drain.setForStop();
  assert.deepEqual([drain.isDraining, drain.isForStop], [true, true]);
  drain.set(true);
  assert.deepEqual([drain.isDraining, drain.isForStop], [true, false]);
});

test("setForStop() does not turn an operator's drain into a stop", (t) => {
  const drain = newDrain(t);
  drain.set(true);
  drain.setForStop();
  assert.deepEqual([drain.isDraining, drain.isForStop], [true, false]);
});
