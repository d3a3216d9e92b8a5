import assert from 'node:assert/strict';
import { createHook } from 'node:async_hooks';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { ControlServer } from '../../../../src/daemon/run/control/control-server.ts';
import { MetricsServer } from '../../../../src/daemon/run/metrics/metrics-server.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';

const LIMITS = { maxConnections: 4, requestTimeoutMs: 100, idleTimeoutMs: 1_000 };

type Server = { listen(): Promise<unknown>; close(): Promise<void> };

/** Counts how often the timers fire that Node.js sets for the server. A busy machine can only lower the rate. */
async function assertRareWakeUps(t: TestContext, server: Server): Promise<void> {
  const timers = new Set<number>();
  let [isStarting, wakeUps] = [true, 0];
  const hook = createHook({
    init: (id, type) => void (isStarting && type === 'Timeout' && timers.add(id)),
    before: (id) => void (timers.has(id) && wakeUps++),
  }).enable();
  t.after(() => hook.disable());
  const startedMs = performance.now();
  await server.listen();
  isStarting = false;
  t.after(() => server.close());
  await sleep(4 * LIMITS.requestTimeoutMs);
  const periods = Math.ceil((performance.now() - startedMs) / LIMITS.requestTimeoutMs);
  assert.ok(wakeUps > 0 && wakeUps <= periods, `${wakeUps} wake-ups in ${periods} request timeouts`);
}

test('an idle control server wakes lbd at most once in each request timeout', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-control-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  const api = { documents: {}, commands: {} };
  await assertRareWakeUps(t, new ControlServer(join(directory, 'lbd.sock'), api, SILENT_LOGGER, LIMITS));
});

test('an idle metrics server wakes lbd at most once in each request timeout', async (t) => {
  const options = { ip: '127.0.0.1' as Ip, port: 0, paths: {}, logger: SILENT_LOGGER, limits: LIMITS };
  await assertRareWakeUps(t, new MetricsServer(options));
});
