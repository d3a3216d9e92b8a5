import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MIN_CACHE_MS, StatusCache } from '../../../../src/daemon/run/shared-status.ts';
import { runInSlices } from '../../../../src/sys/time-slices.ts';
import { statusDocument } from '../../cli/support/status-document.ts';

/** Documents that take `tookMs` each. Their uptime says when they were made. */
function shared(tookMs = 0) {
  let nowMs = 0;
  let made = 0;
  function* make() {
    made += 1;
    yield;
    const document = statusDocument();
    const at = { ...document, host: { ...document.host, uptimeMs: nowMs } };
    nowMs += tookMs;
    return at;
  }
  const status = new StatusCache(
    make,
    () => nowMs,
    () => nowMs,
  );
  const wait = (ms: number) => {
    nowMs += ms;
  };
  return { status, wait, made: () => made };
}

test('recent() reuses a document that was built within the last second, even for another reader', async () => {
  const { status, wait, made } = shared();
  await runInSlices(status.now());
  const { document } = await status.recent();
  wait(MIN_CACHE_MS - 1);
  await runInSlices(status.now());
  assert.equal((await status.recent()).document, document);
  assert.equal(made(), 2);
  wait(1);
  assert.notEqual((await status.recent()).document, document);
  assert.equal(made(), 2);
  wait(MIN_CACHE_MS);
  assert.equal((await status.recent()).atMs, 2 * MIN_CACHE_MS);
});

test('callers of recent() share the document that is being built', async () => {
  const { status, made } = shared();
  const [first, second] = await Promise.all([status.recent(), status.recent()]);
  assert.equal(first, second);
  assert.equal(made(), 1);
});
