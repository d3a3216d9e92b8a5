import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { TIMEOUT_MS } from '../../support/wait.ts';
import { listen } from '../../unit/cli/support/fake-daemon.ts';
import { statusDocument } from '../../unit/cli/support/status-document.ts';

const MAIN = fileURLToPath(new URL('../../../src/main.ts', import.meta.url));
const EVENT = { id: 1, agoMs: 0, severity: 'info', event: 'daemon.started', text: 'lbd started' };

/** The responses of a daemon on which nothing happens. */
function responseTo(url = '') {
  if (url === '/v1/status') return statusDocument();
  const events = url.includes('after=0') ? [EVENT] : [];
  return { version: 1, host: 'edge-1', next: 1, start: 'a', forgotten: 0, reachesMs: 1e9, events };
}

for (const command of ['status --watch', 'status --watch --json', 'events --follow'])
  test(`lbctl ${command} | head exits although nothing changes`, { timeout: TIMEOUT_MS }, async (context) => {
    const socket = await listen(context, ({ url }, response) =>
      response.end(JSON.stringify(responseTo(url))),
    );
    const lbctl = [process.execPath, MAIN, 'lbctl', '--socket', socket, ...command.split(' ')];
    const shell = spawn('bash', ['-o', 'pipefail', '-c', '"$@" | head -n 1', '-', ...lbctl], {
      detached: true,
    });
    context.after(() => shell.exitCode === null && shell.pid !== undefined && process.kill(-shell.pid));
    const [stdout, stderr, [status]] = await Promise.all([
      text(shell.stdout),
      text(shell.stderr),
      once(shell, 'close'),
    ]);
    assert.match(stdout, /^.+\n$/);
    assert.deepEqual({ status, stderr }, { status: 0, stderr: '' });
  });
