import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { type TestContext, test } from 'node:test';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { StateFileWriter } from '../../../../src/sys/files/state-file-writer.ts';
import { waitFor } from '../../../support/wait.ts';

/** How long the writer waits with the next change after a write of `length` characters that took 200 ms. */
async function pauseAfter(t: TestContext, length: number, delayMs = 7): Promise<unknown> {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-writer-'));
  let nowMs = 0;
  t.mock.method(performance, 'now', () => nowMs);
  const timers = t.mock.method(globalThis, 'setTimeout');
  const writer: StateFileWriter = new StateFileWriter({
    path: join(directory, 'nodes.json'),
    text: async () => {
      // The change comes while the write is under way.
      await Promise.resolve();
      if (nowMs === 0) writer.changed();
      nowMs = 200;
      return 'x'.repeat(length);
    },
    delayMs,
    logger: SILENT_LOGGER,
  });
  t.after(async () => {
    await writer.close();
    rmSync(directory, { recursive: true });
  });
  const pauses = () =>
    timers.mock.calls
      .filter(({ stack }) => stack.stack?.includes('/state-file-writer.ts'))
      .map((call) => call.arguments[1]);
  writer.changed();
  await waitFor(() => pauses().length >= 2, { describe: 'the timer of the second write' });
  return pauses()[1];
}

test('a slow write of a small file does not delay the next one', async (t) => {
  assert.equal(await pauseAfter(t, 100), 7);
});

test('after a large file, the writer waits 50 times as long as the write took', async (t) => {
  assert.equal(await pauseAfter(t, 100_000), 10_000);
});

test('a large file with no write delay has no cooldown', async (t) => {
  assert.equal(await pauseAfter(t, 100_000, 0), 0);
});
