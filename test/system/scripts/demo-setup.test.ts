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
  'tsc',
  'biome',
  'knip',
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
const FORBIDDEN = '#!/bin/sh\necho "unshare: unshare failed: Operation not permitted" >&2\nexit 1\n';
const DEBIAN_VERSION = `grep() { builtin command grep "\${@/#\\/etc\\/debian_version/debian_version}"; }\n`;
const RUNS_DEMO = 'node scripts/demo.ts';

type Machine = {
  /** The commands that are not installed. */
  readonly lacks: readonly string[];
  /** A shell pattern of the recorded commands that fail. */
  readonly fails?: string;
  readonly uid?: number;
  /** The content of /etc/debian_version. */
  readonly debian?: string;
  /** Whether `unshare` fails. */
  readonly forbidsNamespaces?: boolean;
  /** A file below /proc/sys and its content. No other sysctl exists. */
  readonly sysctl?: readonly [string, string];
  /** Whether node_modules is from the user's own `npm install`, which leaves no stamp. */
  readonly lacksStamp?: boolean;
  /** The expected exit status of make. */
  readonly status?: number;
};

function make(t: TestContext, target: string, machine: Machine) {
  const { lacks, fails = 'nothing', uid = 0, debian = '13.1', sysctl = ['none', ''] } = machine;
  const tree = mkdtempSync(join(tmpdir(), 'lbd-demo-setup-'));
  t.after(() => rmSync(tree, { recursive: true }));
  const write = (path: string, text: string): void => {
    mkdirSync(dirname(join(tree, path)), { recursive: true });
    writeFileSync(join(tree, path), text, { mode: 0o755 });
  };
  for (const path of ['Makefile', 'scripts/setup.sh', 'scripts/tests/lab-obstacle.sh'])
    cpSync(join(ROOT, path), join(tree, path));
  // The Makefile puts node_modules/.bin first in PATH.
  const recorder = `#!/bin/sh\nline="\${0##*/} $*"\necho "\${SYSTEMD_OFFLINE:+offline }$line" >>log\ncase $line in ${fails}) exit 100 ;; *--simulate*) printf 'Inst %s (1.0)\\n' nftables libnftables1 ;; esac\n`;
  for (const name of RECORDED) write(`node_modules/.bin/${name}`, recorder);
  write('node_modules/.bin/id', `#!/bin/sh\necho ${uid}\n`);
  write('node_modules/.bin/unshare', machine.forbidsNamespaces ? FORBIDDEN : '#!/bin/sh\n');
  write('node_modules/.bin/cat', `#!/bin/sh\n[ "$1" = /proc/sys/${sysctl[0]} ] && echo ${sysctl[1]}\n`);
  write('debian_version', debian);
  write('log', '');
  write('package-lock.json', '');
  if (!machine.lacksStamp)
    write('node_modules/.lbd-setup', execFileSync('sha256sum', { input: '', encoding: 'utf8' }));
  write(`node_modules/node/node_modules/node-linux-${process.arch}/include/node/node_api.h`, '');
  // setup.sh always searches sbin, so PATH cannot hide this machine's BIRD from `command -v`.
  write('bash-env', `command() { [[ ' ${lacks.join(' ')} ' != *" $2 "* ]]; }\n${DEBIAN_VERSION}`);
  const env = { PATH: process.env['PATH'], BASH_ENV: join(tree, 'bash-env') };
  const { status, stderr } = spawnSync('make', [target], { cwd: tree, env, encoding: 'utf8' });
  assert.equal(status, machine.status ?? 0, stderr);
  return { log: readFileSync(join(tree, 'log'), 'utf8').split('\n').slice(0, -1), stderr };
}

function makeDemo(t: TestContext, machine: Machine) {
  const { log, stderr } = make(t, 'demo', machine);
  assert.deepEqual(log.slice(-2), ['node scripts/build-sea.mjs', RUNS_DEMO]);
  return { commands: log.slice(0, -2).filter((line) => !line.includes('--simulate')), stderr };
}

/** The packages of each `apt-get install`. */
function installed(log: readonly string[]): readonly string[] {
  return log.join('\n').match(/(?<=install -y --no-install-recommends ).*/g) ?? [];
}

test("make demo installs neither the tools of the tests nor Debian's npm, where Corepack can replace it", (t) => {
  const lacks = ['node', 'npm', 'corepack', 'nft', 'tcpdump', 'ps', 'python3'];
  assert.deepEqual(installed(make(t, 'demo', { lacks }).log), ['nodejs node-corepack nftables']);
  assert.deepEqual(installed(make(t, 'demo', { lacks, debian: '12.11' }).log), ['nodejs npm nftables']);
  assert.deepEqual(installed(make(t, 'demo', { lacks: ['npm'], debian: '12.11' }).log), []);
});

test('make demo says what it will install, even if that then fails', (t) => {
  const { stderr } = make(t, 'demo', { lacks: ['nft'], fails: 'apt-get*-y*', status: 2 });
  assert.match(stderr, /installing Debian packages: nftables\n.* 2 packages: libnftables1 nftables\n/);
});

test('without root, make names all missing packages in one command, and builds nothing', (t) => {
  const lacks = ['gcc', 'nft', 'bird', 'python3'];
  for (const [target, packages] of [
    ['demo', 'gcc nftables bird2'],
    ['test', 'gcc nftables bird2 python3'],
    ['binary', 'gcc'],
  ] as const) {
    const { log, stderr } = make(t, target, { lacks, uid: 1000, status: 2 });
    assert.deepEqual(stderr.match(/(?<=sudo apt-get install --no-install-recommends ).*/g), [packages]);
    assert.deepEqual(log, []);
  }
});

test('where namespaces are forbidden, make demo says what to do, and installs and builds nothing', (t) => {
  const machine = { lacks: ['nft'], forbidsNamespaces: true, status: 2 };
  const { log, stderr } = make(t, 'demo', machine);
  assert.match(stderr, /the demo needs to make network namespaces .*not permitted.*\n.*--privileged/);
  assert.deepEqual(log, []);
});

test('make demo names the sysctl that forbids user namespaces', (t) => {
  for (const [sysctl, advice] of [
    [
      ['kernel/apparmor_restrict_unprivileged_userns', '1'],
      /sysctl kernel\.apparmor_restrict_unprivileged_userns=0/,
    ],
    [['kernel/unprivileged_userns_clone', '0'], /sysctl kernel\.unprivileged_userns_clone=1/],
    [['user/max_user_namespaces', '0'], /sysctl user\.max_user_namespaces=[1-9]/],
  ] as const)
    assert.match(
      make(t, 'demo', { lacks: [], uid: 1000, forbidsNamespaces: true, sysctl, status: 2 }).stderr,
      advice,
    );
});

test('where namespaces are forbidden, make test says so first, and runs the other tests', (t) => {
  const { log, stderr } = make(t, 'test', { lacks: [], uid: 1000, forbidsNamespaces: true });
  assert.match(stderr, /each lab needs root or user namespaces.*\n.*\n.*will be skipped/);
  assert.equal(log.at(-1), 'node scripts/run-tests.ts --part main --');
});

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
  const { log } = make(t, 'chart', { lacks: ['gcc', 'mksquashfs', ...others] });
  assert.deepEqual(installed(log), ['gcc squashfs-tools']);
});

test('make test-unit needs neither root, the tools of the labs nor the executable', (t) => {
  const lacks = ['ip', 'nft', 'tcpdump', 'kubectl', 'bird', 'python3'];
  assert.deepEqual(make(t, 'test-unit', { lacks, uid: 1000 }).log, [
    'node scripts/run-tests.ts --suite test/unit --',
  ]);
});

test('after npm install, make installs again only if node_modules differs from the lock file', (t) => {
  const runsNpm = (machine: Partial<Machine>) =>
    make(t, 'binary', { lacks: [], lacksStamp: true, ...machine }).log.some((line) =>
      line.startsWith('npm ci'),
    );
  assert.equal(runsNpm({}), false);
  assert.equal(runsNpm({ fails: '*matches-lockfile*' }), true);
  assert.equal(runsNpm({ fails: 'biome*', status: 2 }), true);
});

test('node_modules matches the lock file if it has each required package, in the locked version', (t) => {
  const tree = mkdtempSync(join(tmpdir(), 'lbd-lockfile-'));
  t.after(() => rmSync(tree, { recursive: true }));
  mkdirSync(join(tree, 'node_modules/a'), { recursive: true });
  const write = (file: string, packages: object) =>
    writeFileSync(join(tree, file), JSON.stringify({ packages }));
  const matches = () =>
    spawnSync(process.execPath, [join(ROOT, 'scripts/matches-lockfile.mjs')], { cwd: tree }).status === 0;
  const required = { 'node_modules/a': { integrity: '1' } };
  write('package-lock.json', { '': {}, ...required, 'node_modules/b': { integrity: '2', optional: true } });
  assert.equal(matches(), false);
  write('node_modules/.package-lock.json', { 'node_modules/a': { integrity: '0' } });
  assert.equal(matches(), false);
  write('node_modules/.package-lock.json', required);
  assert.equal(matches(), true);
  rmSync(join(tree, 'node_modules/a'), { recursive: true });
  assert.equal(matches(), false);
});
