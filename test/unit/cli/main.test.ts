import assert from 'node:assert/strict';
import { execFile, type StdioOptions, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, openSync } from 'node:fs';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { TIMEOUT_MS } from '../../support/wait.ts';
import { fakeDaemon } from './support/fake-daemon.ts';
import { statusDocument } from './support/status-document.ts';

const MAIN = fileURLToPath(new URL('../../../src/main.ts', import.meta.url));

/** Their status is far larger than the buffer of a pipe. */
const MANY_SERVICES = Array.from({ length: 20_000 }, (_, index) => ({
  name: `namespace/service-${index}`,
  addresses: [],
  state: 'refused' as const,
  reason: 'pool default is full',
}));

type Outcome = { readonly status: number | null; readonly stdout: string; readonly stderr: string };

/** Runs the program as a process. `calledAs` is its argv[0]. */
function call(args: readonly string[], calledAs = 'node', nodeArgs: readonly string[] = []): Outcome {
  const { status, stdout, stderr } = spawnSync(process.execPath, [...nodeArgs, MAIN, ...args], {
    argv0: calledAs,
    encoding: 'utf8',
    env: { ...process.env, LBD_SOCKET: '/nonexistent/lbd.sock' },
  });
  return { status, stdout, stderr };
}

test('main chooses the program by the name it is called by', () => {
  assert.match(call(['version'], '/usr/bin/lbctl').stdout, /^lbctl {2}0/);
  assert.match(call(['version'], 'lbd').stdout, /^lbd 0/);
  assert.match(call(['version'], '/usr/bin/kubectl-lbd').stdout, /^lbctl {2}0/);
  assert.match(call(['version'], 'lbctl-1.2.3').stdout, /^lbctl {2}0/);
});

test('main takes the name of the program from the first argument when run from the sources', () => {
  assert.match(call(['lbctl', 'version']).stdout, /^lbctl {2}0/);
  assert.match(call(['lbd', 'version']).stdout, /^lbd 0/);
  const wrong = call(['version']);
  assert.equal(wrong.status, 2);
  assert.match(wrong.stderr, /expected to be called as lbd or lbctl/);
});

test('main exits with the status of the command', () => {
  assert.equal(call(['lbctl', 'status']).status, 1);
  assert.equal(call(['lbctl', 'nonsense']).status, 2);
  assert.equal(call(['lbctl', 'version']).status, 0);
});

test('a command whose output cannot be written exits with one error line and status 1', (context) => {
  const full = openSync('/dev/full', 'w');
  context.after(() => closeSync(full));
  const run = (args: readonly string[], stdio: StdioOptions) =>
    spawnSync(process.execPath, [MAIN, ...args], { encoding: 'utf8', stdio });
  for (const args of [
    ['lbctl', 'keygen'],
    ['lbctl', '--help'],
    ['lbd', 'schema'],
  ]) {
    const { status, stderr } = run(args, ['ignore', full, 'pipe']);
    assert.equal(status, 1, args.join(' '));
    assert.match(stderr, new RegExp(`^${args[0]}: cannot write to standard output: ENOSPC[^\\n]*\\n$`));
  }
  const example = fileURLToPath(new URL('../../../etc/lbd.toml.example', import.meta.url));
  assert.equal(run(['lbctl', 'config', 'check', example], ['ignore', 'pipe', full]).status, 1);
});

test('lbctl version and a failing lbctl status load only the libraries for the command line', () => {
  const logLoads =
    'data:text/javascript,import { registerHooks } from "node:module";' +
    'registerHooks({ load(url, context, next) { process.stderr.write(url + "\\n"); return next(url, context); } });';
  for (const command of ['version', 'status']) {
    const { stderr } = call(['lbctl', command], 'node', ['--import', logLoads]);
    const loaded = [...stderr.matchAll(/node_modules\/((?:@[^/]+\/)?[^/]+)/g)].map((match) => match[1]);
    assert.deepEqual([...new Set(loaded)], ['commander', 'fastest-levenshtein']);
    assert.doesNotMatch(stderr, /src\/daemon\/(?!types)/);
  }
});

test('lbctl writes all of its output to a pipe before it exits', { timeout: TIMEOUT_MS }, async (context) => {
  const document = statusDocument({ services: MANY_SERVICES });
  const args = [MAIN, 'lbctl', '--socket', await fakeDaemon(context, document), 'status', '--json'];
  const { stdout } = await promisify(execFile)(process.execPath, args, { maxBuffer: 64 << 20 });
  assert.equal(JSON.parse(stdout).services.length, MANY_SERVICES.length);
});

test('lbctl status exits without an error when the reader closes the pipe', {
  timeout: TIMEOUT_MS,
}, async (context) => {
  const socket = await fakeDaemon(context, statusDocument({ services: MANY_SERVICES }));
  const child = spawn(process.execPath, [MAIN, 'lbctl', '--socket', socket, 'status'], {
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  let stderr = '';
  child.stderr.on('data', (chunk) => {
    stderr += chunk;
  });
  child.stdout.once('data', () => child.stdout.destroy());
  const [status] = await once(child, 'close');
  assert.equal(status, 0);
  assert.equal(stderr, '');
});
