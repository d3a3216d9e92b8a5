import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { type TestContext, test } from 'node:test';

/** Runs the real Makefile and setup.sh in an empty tree. Programs that would change the machine only record their arguments. */

const ROOT = join(import.meta.dirname, '../../..');
const RECORDED = [
  'node',
  'esbuild',
  'npm',
  'rm',
  'apt-get',
  'dpkg-query',
  'systemctl',
  'invoke-rc.d',
  'update-rc.d',
];
const INSTALLS_BIRD = /^offline apt-get .* install .* bird2$/;
/** With systemd, or without. */
const DISABLES_BIRD =
  /^dpkg-query .* bird2\n(systemctl disable --now bird|invoke-rc\.d --quiet bird stop\nupdate-rc\.d bird disable)$/;
const RUNS_DEMO = 'node scripts/demo.ts';

type Machine = {
  /** The commands that are not installed. */
  readonly lacks: readonly string[];
  /** A shell pattern of the recorded commands that fail. */
  readonly fails?: string;
  readonly uid?: number;
};

function make(t: TestContext, target: string, { lacks, fails = 'nothing', uid = 0 }: Machine) {
  const tree = mkdtempSync(join(tmpdir(), 'lbd-demo-setup-'));
  t.after(() => rmSync(tree, { recursive: true }));
  const write = (path: string, text: string): void => {
    mkdirSync(dirname(join(tree, path)), { recursive: true });
    writeFileSync(join(tree, path), text, { mode: 0o755 });
  };
  for (const path of ['Makefile', 'scripts/setup.sh']) cpSync(join(ROOT, path), join(tree, path));
  // The Makefile puts node_modules/.bin first in PATH.
  const recorder = `#!/bin/sh\nline="\${0##*/} $*"\necho "\${SYSTEMD_OFFLINE:+offline }$line" >>log\ncase $line in ${fails}) exit 100 ;; esac\n`;
  for (const name of RECORDED) write(`node_modules/.bin/${name}`, recorder);
  write('node_modules/.bin/id', `#!/bin/sh\necho ${uid}\n`);
  write('package-lock.json', '');
  write('node_modules/.lbd-setup', execFileSync('sha256sum', { input: '', encoding: 'utf8' }));
  write(`node_modules/node/node_modules/node-linux-${process.arch}/include/node/node_api.h`, '');
  // setup.sh always searches sbin, so PATH cannot hide this machine's BIRD from `command -v`.
  write('bash-env', `command() { [[ ' ${lacks.join(' ')} ' != *" $2 "* ]]; }\n`);
  const env = { PATH: process.env['PATH'], BASH_ENV: join(tree, 'bash-env') };
  const { status, stderr } = spawnSync('make', [target], { cwd: tree, env, encoding: 'utf8' });
  assert.equal(status, 0, stderr);
  return { log: readFileSync(join(tree, 'log'), 'utf8').trimEnd().split('\n'), stderr };
}

function makeDemo(t: TestContext, machine: Machine) {
  const { log, stderr } = make(t, 'demo', machine);
  const [build, ...commands] = log;
  assert.equal(build, 'node scripts/build-sea.mjs');
  assert.equal(commands.pop(), RUNS_DEMO);
  return { commands, stderr };
}

test('make demo installs BIRD without starting its service, and disables that before the demo runs', (t) => {
  const [, install = '', ...rest] = makeDemo(t, { lacks: ['bird'] }).commands;
  assert.match(install, INSTALLS_BIRD);
  assert.match(rest.join('\n'), DISABLES_BIRD);
});

test('make demo runs when apt-get fails, and leaves no service of a half-installed BIRD', (t) => {
  const { commands, stderr } = makeDemo(t, { lacks: ['bird'], fails: 'apt-get*install*' });
  assert.match(stderr, /BIRD could not be installed/);
  assert.match(commands.slice(2).join('\n'), DISABLES_BIRD);
});

test('make demo disables no service if the package was not installed', (t) => {
  const { commands } = makeDemo(t, { lacks: ['bird'], fails: 'apt-get*install*|dpkg-query*' });
  assert.deepEqual(commands.slice(3), []);
});

test('make demo does not touch a BIRD that the user already has', (t) => {
  assert.deepEqual(makeDemo(t, { lacks: [] }).commands, []);
});

test('make demo installs nothing without apt-get or without root', (t) => {
  assert.deepEqual(makeDemo(t, { lacks: ['bird', 'apt-get'] }).commands, []);
  assert.deepEqual(makeDemo(t, { lacks: ['bird'], uid: 1000 }).commands, []);
});

test('make chart installs no tools for other architectures, other packages or labs', (t) => {
  const others = [
    'aarch64-linux-gnu-gcc',
    'qemu-aarch64-static',
    'rpmbuild',
    'gpg',
    'tcpdump',
    'nft',
    'kubectl',
  ];
  const { log } = make(t, 'chart', { lacks: ['npm', 'gcc', 'mksquashfs', ...others] });
  assert.deepEqual(log.join('\n').match(/(?<=--no-install-recommends ).*/g), ['npm gcc squashfs-tools']);
});

test('make test-unit needs neither root, the tools of the labs nor the executable', (t) => {
  const lacks = ['ip', 'nft', 'tcpdump', 'kubectl', 'bird', 'python3'];
  assert.deepEqual(make(t, 'test-unit', { lacks, uid: 1000 }).log, [
    'node scripts/run-tests.ts --suite test/unit --',
  ]);
});
