import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { buildEnter } from '../../support/lab/lab-process.ts';
import { needsRealRoot } from '../../support/real-root.ts';
import { BIRD } from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';
import { TIMEOUT_MS, waitFor } from '../../support/wait.ts';
import { textOf } from '../../unit/docs/pages.ts';

/**
 * The first command that the README gives a new reader, and what docs/quick-start.md lets them type afterwards. `make test` has already
 * built the binary that it runs.
 */

const ROOT = fileURLToPath(new URL('../../..', import.meta.url));
/** For the whole demo, each of whose steps has the usual timeout. */
const LIMIT_MS = 300_000;
/**
 * Runs a command as `nobody`, in private mounts of this tree's folders, because its own path may be closed to other users. As on a host with systemd,
 * there is a mount below /proc.
 */
const AS_NOBODY = [
  ...['unshare', '--mount', 'sh', '-ec'],
  `mount -t tmpfs -o mode=755 none /mnt
  cp package.json /mnt
  for each in */; do mkdir "/mnt/$each"; mount --no-canonicalize --rbind "$each" "/mnt/$each"; done
  [ ! -d /proc/sys/fs/binfmt_misc ] || mount -t tmpfs none /proc/sys/fs/binfmt_misc
  cd /mnt
  exec setpriv --reuid=65534 --regid=65534 --clear-groups env -i HOME=/nonexistent PATH="$PATH" "$@"`,
  'sh',
];

test('make demo shows a Service that gets a VIP, a failover with its gap, and a route advertised over BGP', {
  skip: SKIP,
}, async (t) => {
  await checkDemo(t, []);
});

test('make demo ends with the next step', { skip: SKIP }, () => {
  const options = { cwd: ROOT, encoding: 'utf8', timeout: LIMIT_MS } as const;
  const { status, stdout, stderr } = spawnSync(process.execPath, ['scripts/demo.ts'], options);
  assert.match(stdout, /\] Next, .*README\.md\n$/, stderr);
  assert.equal(status, 0);
});

test('make demo shows the same to an ordinary user', {
  skip: SKIP || needsRealRoot('to be another user') || noUserNamespaces(),
}, (t) => {
  // The user may not write to this tree.
  buildEnter();
  return checkDemo(t, AS_NOBODY);
});

/** Any other failure, such as of the mounts in `AS_NOBODY`, is no reason to skip: the test then fails with it. */
function noUserNamespaces(): string | false {
  const [program = '', ...args] = AS_NOBODY;
  const { status, stdout } = spawnSync(program, [...args, 'scripts/tests/lab-obstacle.sh'], {
    cwd: ROOT,
    encoding: 'utf8',
  });
  const [cause] = /^needs root or user namespaces.*/.exec(stdout) ?? [];
  return status === 1 && cause !== undefined && `an ordinary user ${cause}`;
}

/** `user` is the start of a command line that changes the user. */
async function checkDemo(t: TestContext, user: readonly string[]): Promise<void> {
  const demo = runDemo(t, user);
  const stdout = await demo.until(/Ctrl-C stops the lab/);
  assert.match(stdout, /^.* the API server is simulated/);
  assert.match(stdout, / peer 169\.254\.255\.108\/32 .*\n( .*\n)*The "peer" is not a machine/);
  const answers = [...stdout.matchAll(/^hello from (node\d), asked as (\S+)$/gm)];
  assert.equal(answers.length, existsSync(BIRD) ? 3 : 2, stdout);
  assert.equal(answers[0]?.[2], answers[1]?.[2], 'at another address');
  // With the default timers, the VIP may move at any time. But it cannot be on the isolated host.
  const [, isolated] = /\] (node\d) is disconnected/.exec(stdout) ?? assert.fail(stdout);
  const [, standby] =
    /^Failover: (node\d) answered ARP for \S+ after a gap of \d+ ms /m.exec(stdout) ?? assert.fail(stdout);
  assert.notEqual(standby, isolated, stdout);
  assert.notEqual(answers[1]?.[1], isolated, stdout);
  assert.match(stdout, /^Duplicate owners for \d+ ms; the client lost /m);
  assert.doesNotMatch(stdout, /no endpoint is ready|no EndpointSlice/);
  await goOn(stdout, user);
  if (existsSync(BIRD)) {
    assert.match(stdout, /^10\.77\.0\.1 .* established .* 1 v4, 0 v6 /m);
    assert.equal(stdout.match(/^\tnexthop via 10\.77\.0\.1[234] /gm)?.length, 3, stdout);
    assert.equal(answers[2]?.[2], '203.0.113.10', stdout);
  } else assert.match(stdout, /^\[.*\] No router is shown: this needs BIRD/m);
  assert.equal(await demo.interrupt(), 0);
}

function runDemo(t: TestContext, user: readonly string[]) {
  const [program = '', ...args] = [...user, 'node_modules/.bin/node', 'scripts/demo.ts', '--keep'];
  const child = spawn(program, args, { cwd: ROOT, stdio: ['ignore', 'pipe', 'inherit'] });
  const ended = once(child, 'exit');
  const interrupt = async (): Promise<unknown> => {
    child.kill('SIGINT');
    return (await ended)[0];
  };
  t.after(interrupt);
  let stdout = '';
  child.stdout.setEncoding('utf8').on('data', (text: string) => {
    stdout += text;
  });
  const until = async (text: RegExp): Promise<string> => {
    const isOver = () => text.test(stdout) || child.exitCode !== null;
    await waitFor(isOver, { describe: `the demo to say ${text}`, timeoutMs: LIMIT_MS });
    assert.match(stdout, text);
    return stdout;
  };
  return { until, interrupt };
}

/** Types the session of docs/quick-start.md, in the lab that `stdout` describes. */
async function goOn(stdout: string, user: readonly string[]): Promise<void> {
  const [, block = ''] = /^```console\n(.*?)^```/ms.exec(textOf('docs/quick-start.md')) ?? [];
  const typed = [...block.matchAll(/^(\w+)# (.*)$/gm)].map(([, host = '', command = '']) => ({
    host,
    command,
  }));
  assert.ok(typed.length > 0);
  const type = (host: string, lines: readonly string[]) => {
    const [, enter = ''] = new RegExp(`^ {2}${host} +(nsenter .*)$`, 'm').exec(stdout) ?? [];
    const input = ['set -e', ...lines].join('\n');
    const [program = '', ...args] = [...user, 'sh', '-c', enter];
    return spawnSync(program, args, { cwd: ROOT, input, encoding: 'utf8', timeout: TIMEOUT_MS });
  };
  for (const [host, commands] of Map.groupBy(typed, (each) => each.host)) {
    if (host === 'router' && !existsSync(BIRD)) continue;
    const lines = commands.map(({ command }) => command);
    // A person types slower than a new address is announced.
    const works = () => type(host, lines).status === 0;
    if (host === 'client') await waitFor(works, { describe: lines.join('; ') });
    else {
      const { status, stderr } = type(host, lines);
      assert.equal(status, 0, `${host}: ${stderr}`);
    }
  }
  await waitFor(() => type('node1', ['lbctl pools more']).status === 0, { describe: 'the new pool' });
}
