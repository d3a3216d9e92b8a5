/** Tests of the shipped executable: build/lbd and build/lbctl, which `make test` builds first. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import {
  copyFileSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { treeVersion } from '../../scripts/version.ts';
import { NO_NAMESPACES } from '../support/namespaces.ts';
import { TIMEOUT_MS } from '../support/wait.ts';

const BUILD = join(import.meta.dirname, '../../build');
const LBD = join(BUILD, 'lbd');
const LBCTL = join(BUILD, 'lbctl');

type Ran = { readonly status: number | null; readonly out: string; readonly err: string };

function ran(command: string, args: readonly string[], env: Readonly<Record<string, string>> = {}): Ran {
  const { status, stdout, stderr, error } = spawnSync(command, args, {
    encoding: 'utf8',
    env: { PATH: process.env['PATH'], ...env },
    timeout: TIMEOUT_MS,
  });
  assert.equal(error, undefined);
  return { status, out: stdout, err: stderr };
}

/** Runs `lbd cleanup` in a new network namespace. It is the shortest command that uses the native addon. */
function ranCleanup(executable: string, env: Readonly<Record<string, string>> = {}): Ran {
  return ran('unshare', ['--net', executable, 'cleanup'], env);
}

function temporaryDirectory(context: TestContext): string {
  const directory = realpathSync(mkdtempSync(join(tmpdir(), 'lbd-binary-')));
  context.after(() => rmSync(directory, { recursive: true }));
  return directory;
}

test('lbd version prints the version, the commit, Node and the hash of the addon, and V8 accepts the code cache', () => {
  const { status, out, err } = ran(LBD, ['version']);
  assert.equal(status, 0);
  const addon = readFileSync(join(BUILD, 'native/lbd_sys.sha256'), 'utf8').slice(0, 12);
  assert.match(
    out,
    new RegExp(
      `^lbd ${RegExp.escape(treeVersion())} \\((?:[0-9a-f]{12}|unknown)\\), Node v26\\.[0-9.]+, addon ${addon}\n$`,
    ),
  );
  // Node prints a warning when V8 refuses the code cache, for example because flags differ from those of the build.
  assert.equal(err, '');
});

test('lbctl version prints its own version, also when no daemon runs', () => {
  const { out } = ran(LBCTL, ['version', '--socket', '/nonexistent/lbd.sock']);
  const version = RegExp.escape(treeVersion());
  assert.match(out, new RegExp(`^lbctl +${version} \\((?:[0-9a-f]{12}|unknown)\\), Node v26\\.`));
});

test('the executable acts as lbd or lbctl by the name it is called by, also through a link in another directory', (context) => {
  const directory = temporaryDirectory(context);
  const link = join(directory, 'lbctl-next');
  symlinkSync(LBD, link);
  assert.match(ran(link, ['--help']).out, /^Usage: lbctl /m);
  const stranger = join(directory, 'something');
  symlinkSync(LBD, stranger);
  assert.match(ran(stranger, ['--help']).err, /expected to be called as lbd or lbctl/);
});

test('the executable ignores NODE_OPTIONS', () => {
  const { status, err } = ran(LBD, ['version'], { NODE_OPTIONS: '--require /nonexistent/evil.js' });
  assert.deepEqual({ status, err }, { status: 0, err: '' });
});

test('the native addon is loaded from inside the executable and leaves nothing behind', {
  skip: NO_NAMESPACES,
}, (context) => {
  const directory = temporaryDirectory(context);
  const { status, out, err } = ranCleanup(LBD, { LBD_NATIVE_DIR: directory });
  assert.deepEqual({ status, out, err }, { status: 0, out: 'nothing to clean up on this host\n', err: '' });
  assert.deepEqual(readdirSync(directory), []);
});

test('an executable whose addon was changed is refused', { skip: NO_NAMESPACES }, (context) => {
  const changed = join(temporaryDirectory(context), 'lbd');
  copyFileSync(LBD, changed);
  const bytes = readFileSync(changed);
  const addon = readFileSync(join(BUILD, 'native/lbd_sys.node'));
  const at = bytes.indexOf(addon);
  assert.ok(at > 0, 'the executable holds the addon');
  const victim = at + Math.floor(addon.length / 2);
  bytes.writeUInt8(bytes.readUInt8(victim) ^ 1, victim);
  writeFileSync(changed, bytes);
  const { status, err } = ranCleanup(changed);
  assert.equal(status, 1);
  assert.match(err, /the native addon inside the executable is damaged: expected SHA-256 [0-9a-f]{64}, got /);
});

/** The directories for the addon when none is configured, in the order in which lbd tries them. */
const PLACES = ['/run/lbd', '/var/lib/lbd', '/tmp', '/dev/shm'] as const;

// Open the executable before the mounts, which may hide its directory.
const WITH_MOUNTS = `
  exec 3<"$1"
  shift
  for mount; do mount -t tmpfs -o "\${mount#*:}" tmpfs "\${mount%%:*}"; done
  mkdir /run/lbd /var/lib/lbd
  ( exec -a lbd /proc/self/fd/3 cleanup ) || exit
  find /run /var/lib /tmp /dev/shm -mindepth 1 -name 'lbd-native-*'`;

/** Runs `lbd cleanup` with a separate mount with these options on each directory. */
function ranWithMounts(optionsOf: (place: (typeof PLACES)[number]) => string, script = WITH_MOUNTS): Ran {
  const mounts = PLACES.map((place) => `${place.replace(/\/lbd$/, '')}:${optionsOf(place)}`);
  return ran('unshare', ['--net', '--mount', 'bash', '--norc', '-euc', script, 'bash', LBD, ...mounts]);
}

for (const place of PLACES) {
  test(`the addon is loaded from ${place} when all other places are mounted with noexec`, {
    skip: NO_NAMESPACES,
  }, () => {
    const { status, out, err } = ranWithMounts((mounted) => (mounted === place ? 'exec' : 'noexec'));
    assert.deepEqual({ status, out, err }, { status: 0, out: 'nothing to clean up on this host\n', err: '' });
  });
}

test('root writes the addon into no directory of user lbd, also where /tmp and /dev/shm are mounted without exec', {
  skip: NO_NAMESPACES,
}, () => {
  const script = WITH_MOUNTS.replace(/mkdir (.*)/, '$&; chown 4001 $1');
  const withExec = ranWithMounts((place) => (place === '/var/lib/lbd' ? 'exec' : 'noexec'), script);
  assert.deepEqual(withExec, { status: 0, out: 'nothing to clean up on this host\n', err: '' });
  const { err } = ranWithMounts(() => 'noexec', script);
  assert.match(err, /Tried: \/run\/lbd: it belongs to uid 4001; \/var\/lib\/lbd: it belongs to uid 4001; /);
});

test('lbd names each directory and the remedy when all are mounted without exec', {
  skip: NO_NAMESPACES,
}, () => {
  const { status, err } = ranWithMounts(() => 'noexec');
  assert.equal(status, 1);
  assert.match(err, /set LBD_NATIVE_DIR to a writable directory on a mount without noexec/);
  const places = ['/run/lbd', '/var/lib/lbd', '/var/lib', '/tmp', '/dev/shm'];
  const tried = places.map((place) => `${place}: mounted noexec \\(.*?\\)`).join('; ');
  assert.match(err, new RegExp(`Tried: ${tried}$`, 'm'));
});

test('lbd prints the same error with another reason when all file systems are full', {
  skip: NO_NAMESPACES,
}, () => {
  const { status, err } = ranWithMounts(() => 'exec,size=4k,nr_inodes=3');
  assert.equal(status, 1);
  assert.match(err, /\/run\/lbd: ENOSPC/);
});

test('lbd skips both a full file system and one without exec', { skip: NO_NAMESPACES }, () => {
  const options = {
    '/run/lbd': 'exec,size=4k,nr_inodes=3',
    '/var/lib/lbd': 'noexec',
    '/tmp': 'exec',
    '/dev/shm': 'noexec',
  };
  const { status, out, err } = ranWithMounts((place) => options[place]);
  assert.deepEqual({ status, out, err }, { status: 0, out: 'nothing to clean up on this host\n', err: '' });
});
