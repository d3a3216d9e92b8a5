import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { test } from 'node:test';

const MODULE = new URL('../../../../../src/daemon/run/lifecycle/exit.ts', import.meta.url).href;

/** The exit status and signal of a process that stops with this work pending. */
function exitOf(pendingWork: string) {
  const script = `${pendingWork}; (await import('${MODULE}')).exitDespitePendingRequests();`;
  const options = { timeout: 60_000, killSignal: 'SIGKILL', stdio: 'inherit' } as const;
  return once(spawn(process.execPath, ['--input-type=module', '-e', script], options), 'exit');
}

test('a stopped lbd exits although a request waits for a silent server', async () => {
  const request = `
    import { createServer, get } from 'node:http';
    const server = createServer().listen(0, '127.0.0.1', () => get('http://127.0.0.1:' + server.address().port))`;
  assert.deepEqual(await exitOf(request), [0, null]);
});

test('a stopped lbd does not wait for a DNS lookup', async () => {
  const lookups = `
    import { lookup } from 'node:dns';
    const next = () => lookup('localhost', next);
    next();
    process.once('SIGTERM', () => {})`;
  assert.deepEqual(await exitOf(lookups), [null, 'SIGTERM']);
});
