import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import { RuntimeMonitor } from '../../../../src/daemon/state/runtime-monitor.ts';

test('RuntimeMonitor measures how long the event loop was blocked', async (t) => {
  const monitor = new RuntimeMonitor();
  t.after(() => monitor.close());
  assert.deepEqual([monitor.figures().lagP99Seconds, monitor.figures().lagMaxSeconds], [0, 0]);
  await new Promise((resolve) => setTimeout(resolve, 50));
  const until = performance.now() + 120;
  while (performance.now() < until);
  // Until the event loop goes on, timers count from before the pause, and the next one would be over already.
  await new Promise((resolve) => setImmediate(resolve));
  await new Promise((resolve) => setTimeout(resolve, 50));
  const figures = monitor.figures();
  assert.ok(figures.lagMaxSeconds > 0.05 && figures.lagMaxSeconds < 3_600, `${figures.lagMaxSeconds} s`);
  assert.ok(figures.residentBytes > 1e6 && figures.cpuSeconds > 0);
  assert.ok(Math.abs(figures.startedAtSeconds - Date.now() / 1000) < 3600);
});

test('RuntimeMonitor does not wake an idle event loop', () => {
  const source = import.meta.resolve('../../../../src/daemon/state/runtime-monitor.ts');
  const program = `
    import { setTimeout as sleep } from 'node:timers/promises';
    import { RuntimeMonitor } from ${JSON.stringify(source)};
    const turns = () => performance.nodeTiming.uvMetricsInfo.loopCount;
    const monitor = new RuntimeMonitor();
    const before = turns();
    await sleep(500);
    process.stdout.write(String(turns() - before));
    monitor.close();`;
  // Each step of V8's incremental garbage collection takes a turn of the event loop, and one collection can have hundreds.
  const args = ['--no-incremental-marking', '--input-type=module', '--eval', program];
  const turns = Number(execFileSync(process.execPath, args, { encoding: 'utf8' }));
  assert.ok(turns > 0 && turns < 15, `${turns} turns`);
});
