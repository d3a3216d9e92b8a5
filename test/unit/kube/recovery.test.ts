import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { type Instant, instant } from '../../../src/lib/time.ts';
import { nextLoopRound } from '../sys/support.ts';
import { Harness } from './harness.ts';

const STEP_MS = 500;
/** More than client and server need for all requests that are under way, in rounds of the event loop and in real time. */
const ROUNDS_OF_A_STEP = 100;
const LEAST_STEP_MS = 2;
/** By then each part of lbd tries again only after long pauses. */
const REFUSED_MS = 120_000;
/** Together long enough for the renewal that is due every 4 s, and its repetition after 1 s, to be refused. */
const RESTART = { downMs: 3_000, withoutRolesMs: 2_000 };

test('after a long refusal a new kubeconfig makes the allocator work within seconds', async (t) => {
  const harness = await Harness.start();
  t.after(() => harness.close());
  const kubeconfig = harness.kubeconfig();
  harness.api.revokeTokens('lbd');
  const { now, pass } = virtualTime(t);
  const { view } = harness.cluster({ kubeconfig, now });
  await pass(REFUSED_MS, () => false);
  assert.match(view.status().allocator.error ?? '', /401/);
  harness.api.rotateToken('lbd');
  writeFileSync(kubeconfig, readFileSync(harness.kubeconfig()));
  const writtenAt = now();
  await pass(60_000, () => view.isAllocator());
  assert.ok(now() - writtenAt <= 12_000, `after ${now() - writtenAt} ms`);
});

test('an API server that restarts, and refuses lbd at first, is followed within 5 s, and the Lease is kept', async (t) => {
  const harness = await Harness.start();
  t.after(() => harness.close());
  const { now, pass } = virtualTime(t);
  let recoveries = 0;
  const cluster = harness.cluster({ now, onRecovered: () => void recoveries++ });
  await pass(60_000, () => cluster.view.mayAllocate());
  let isOver = false;
  void harness.api.faults.restart(RESTART).then(() => {
    isOver = true;
  });
  let wasDenied = false;
  await pass(60_000, () => {
    wasDenied ||= /403/.test(cluster.view.status().allocator.error ?? '');
    return isOver;
  });
  assert.ok(wasDenied);
  const overAt = now();
  harness.loadService('late');
  await pass(60_000, () => cluster.service('late') !== undefined && recoveries > 0);
  assert.ok(now() - overAt <= 5_000, `after ${now() - overAt} ms`);
  await pass(20_000, () => !cluster.view.mayAllocate());
  assert.ok(cluster.view.mayAllocate(), harness.logged.join('\n'));
});

/** A clock that advances only in `pass()`, which returns after `ms` or once `isDone`. */
function virtualTime(t: TestContext) {
  t.mock.timers.enable({ apis: ['setTimeout', 'setInterval'] });
  let now = instant(0);
  const pass = async (ms: number, isDone: () => boolean): Promise<void> => {
    for (const endAt = now + ms; now < endAt && !isDone();) {
      now = instant(now + STEP_MS);
      t.mock.timers.tick(STEP_MS);
      const until = performance.now() + LEAST_STEP_MS;
      for (let round = 0; round < ROUNDS_OF_A_STEP || performance.now() < until; round++)
        await nextLoopRound();
      while (isThreadPoolBusy()) await nextLoopRound();
    }
  };
  return { now: (): Instant => now, pass };
}

/** Other threads may wait for a CPU while this one lets minutes of virtual time pass. */
function isThreadPoolBusy(): boolean {
  return process.getActiveResourcesInfo().some((kind) => /^(?:FSReq|CloseReq|GetAddrInfo)/.test(kind));
}
