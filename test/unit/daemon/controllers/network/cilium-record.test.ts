import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import {
  CiliumRecord,
  FORGET_AFTER_MS,
} from '../../../../../src/daemon/controllers/network/cilium-record.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { instant } from '../../../../../src/lib/time.ts';

const CILIUM = [{ name: 'cilium_host' }];

/** One run of lbd. Returns whether it knew of Cilium at its start. */
function run(directory: string, links: typeof CILIUM, forMs: number, later: typeof CILIUM = []): boolean {
  let now = 0;
  const record = new CiliumRecord({
    directory,
    links: () => links,
    now: () => instant(now),
    logger: SILENT_LOGGER,
  });
  const hadCilium = record.start();
  record.noteLinks(later);
  now = forMs;
  record.close();
  return hadCilium;
}

test('CiliumRecord remembers Cilium until a long run ends without its link', (context) => {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-cilium-'));
  context.after(() => rmSync(directory, { recursive: true }));
  assert.equal(run(directory, [], 0), false);
  assert.equal(run(directory, [], 0, CILIUM), false, 'installed while lbd runs');
  assert.equal(run(directory, [], FORGET_AFTER_MS - 1), true, 'a boot');
  assert.equal(run(directory, [], 0), true, 'a restart before the agent starts');
  assert.equal(run(directory, CILIUM, FORGET_AFTER_MS), true);
  assert.equal(run(directory, [], FORGET_AFTER_MS), true);
  assert.equal(run(directory, [], 0), false, 'uninstalled');
});

test('CiliumRecord knows of Cilium although it cannot write its file', () => {
  assert.equal(run('/dev/null', CILIUM, 0), true);
});
