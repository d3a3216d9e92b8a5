import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { isHostShuttingDown } from '../../../src/daemon/run/lifecycle/restart-follows.ts';
import { queuedJobs } from '../../../src/sys/systemd-jobs.ts';

/** Makes the script the only systemctl. It has the number of its call in `$call`. Returns how often it was called. */
function fakeSystemctl(t: TestContext, script: string): () => number {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-jobs-'));
  const calls = join(directory, 'calls');
  const before = process.env['PATH'];
  writeFileSync(calls, '0\n');
  const count = `read call <${calls}; call=$((call + 1)); echo $call >${calls}`;
  writeFileSync(join(directory, 'systemctl'), `#!/bin/sh\n${count}\n${script}\n`, { mode: 0o755 });
  process.env['PATH'] = directory;
  t.after(() => {
    process.env['PATH'] = before;
    rmSync(directory, { recursive: true });
  });
  return () => Number(readFileSync(calls, 'utf8'));
}

test('isHostShuttingDown() tells a reboot from a stop of lbd alone', (t) => {
  const stop = "echo '7 lbd.service stop running'";
  fakeSystemctl(t, `${stop}; [ $call = 1 ] || echo '8 shutdown.target start waiting'`);
  const environment = { NOTIFY_SOCKET: '/none' };
  assert.deepEqual([isHostShuttingDown(environment), isHostShuttingDown(environment)], [false, true]);
  assert.equal(isHostShuttingDown({}), false);
});

test('queuedJobs() retries when the SIGTERM for the whole unit has hit systemctl', (t) => {
  fakeSystemctl(t, '[ $call -gt 1 ] || kill -TERM $$; echo "7 lbd.service restart running"');
  assert.deepEqual(queuedJobs('lbd.service'), { kind: 'known', types: ['restart'] });
});

test('queuedJobs() gives up when systemctl is terminated every time', (t) => {
  const calls = fakeSystemctl(t, 'kill -TERM $$');
  assert.deepEqual([queuedJobs('lbd.service').kind, calls()], ['unknown', 5]);
});

test('queuedJobs() does not retry after any other failure', (t) => {
  const calls = fakeSystemctl(t, 'exit 1');
  assert.deepEqual([queuedJobs('lbd.service').kind, calls()], ['unknown', 1]);
});
