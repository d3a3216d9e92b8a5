import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { problem } from '../../../../src/daemon/messages/problems/problem.ts';
import {
  MAX_PROMPT_CPU_MS,
  ProblemWatch,
  RECHECK_STATUS_MS,
} from '../../../../src/daemon/run/problem-watch.ts';
import type { Problem } from '../../../../src/daemon/types.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { instant } from '../../../../src/lib/time.ts';
import { RECHECK_EVERY_S } from '../../../../src/sys/poll-every.ts';

const LOST_ROUTE = problem('default-route-lost', { nic: 'eth0', gateway: '10.0.0.1' });
const REFUSED = problem('service-refused', { service: 'a/b', reason: 'full' });

/** A watch whose start is over. The test calls `tick()` in place of the timer. */
async function setUp(t: TestContext) {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const host = { own: [] as Problem[], ofVips: [] as Problem[], checks: 0, statuses: 0, costMs: 0 };
  const clock = { nowMs: 0, cpuMs: 0 };
  const lines: string[] = [];
  const log = ({ code }: Record<string, unknown>, event: string) => void lines.push(`${event} ${code}`);
  const watch = new ProblemWatch({
    hostProblems: () => {
      host.checks += 1;
      clock.cpuMs += host.costMs;
      return host.own;
    },
    *status() {
      host.statuses += 1;
      const problems = [...host.own, ...host.ofVips];
      yield;
      return { problems };
    },
    logger: { info: log, warn: log, error: log, pausedMs: () => undefined },
    now: () => instant(clock.nowMs),
    cpuMs: () => clock.cpuMs,
  });
  /** Returns the new lines. */
  const pass = async (seconds: number) => {
    await setImmediate();
    for (let count = 0; count < seconds; count++) {
      clock.nowMs += 1_000;
      watch.tick();
      await setImmediate();
    }
    return lines.splice(0);
  };
  watch.start();
  t.after(() => watch.quiesce());
  await pass(5);
  Object.assign(host, { checks: 0, statuses: 0 });
  return { host, watch, pass };
}

test('a problem that begins and ends without any event is logged, although nobody asks for the status', async (t) => {
  const { host, pass } = await setUp(t);
  host.own = [LOST_ROUTE];
  assert.deepEqual(await pass(RECHECK_EVERY_S), ['problem.began default-route-lost']);
  host.own = [];
  assert.deepEqual(await pass(RECHECK_EVERY_S), ['problem.ended default-route-lost']);
});

test('a fault that is over in the next turn of the event loop is logged', async (t) => {
  const { host, watch, pass } = await setUp(t);
  watch.checkNow();
  host.own = [LOST_ROUTE];
  await setImmediate();
  host.own = [];
  assert.deepEqual(await pass(1), ['problem.began default-route-lost', 'problem.ended default-route-lost']);
});

test('a flood of faults takes a bounded share of each second, and its last state is logged', async (t) => {
  const { host, watch, pass } = await setUp(t);
  host.costMs = MAX_PROMPT_CPU_MS / 4;
  for (let count = 0; count < 100; count++) {
    watch.checkNow();
    await setImmediate();
  }
  assert.equal(host.checks, 4);
  host.own = [LOST_ROUTE];
  assert.deepEqual(await pass(1), ['problem.began default-route-lost']);
});

test('a problem of a Service is logged after a change, with one status for many changes', async (t) => {
  const { host, watch, pass } = await setUp(t);
  host.ofVips = [REFUSED];
  for (let count = 0; count < 100; count++) watch.apply();
  assert.deepEqual([await pass(30), host.statuses], [['problem.began service-refused'], 1]);
  host.ofVips = [];
  assert.deepEqual(await pass(RECHECK_STATUS_MS.faulty / 1_000), ['problem.ended service-refused']);
});

test("at rest, the watch builds no status beside the ConfigMap's, also while a problem lasts", async (t) => {
  const { host, watch, pass } = await setUp(t);
  [host.own, host.ofVips] = [[LOST_ROUTE], [REFUSED]];
  for (let count = 0; count < 20; count++) {
    runAllSteps(watch.status());
    await pass(70);
  }
  assert.equal(host.statuses, 20);
  assert.ok(host.checks <= (20 * 70) / RECHECK_EVERY_S + 20, `${host.checks} checks`);
});

test('a slow status does not bring back a problem that has ended meanwhile', async (t) => {
  const { host, watch, pass } = await setUp(t);
  host.own = [LOST_ROUTE];
  const steps = watch.status();
  steps.next();
  host.own = [];
  watch.checkNow();
  await setImmediate();
  runAllSteps(steps);
  assert.deepEqual(await pass(30), ['problem.began default-route-lost', 'problem.ended default-route-lost']);
});

test('what a stop does to the host is not logged', async (t) => {
  const { host, watch, pass } = await setUp(t);
  watch.quiesce();
  [host.own, host.ofVips] = [[problem('drained', {})], [REFUSED]];
  watch.checkNow();
  runAllSteps(watch.status());
  assert.deepEqual(await pass(0), []);
});
