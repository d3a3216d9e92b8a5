/** Checks of the systemd units that need no running service. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { IS_TEST_ALL } from '../support/level.ts';
import { scratchDirectory, skipWithout } from './support/built.ts';

const UNITS = join(import.meta.dirname, '../../packaging/systemd');
const NAMES = ['lbd.service', 'lbd-cleanup.service', 'lbd-ebpf@.service'];
const LARGEST_EXPOSURE = 3.0;

const skip = skipWithout('systemd-analyze');

// `make test` does not install systemd.
for (const name of IS_TEST_ALL ? NAMES : []) {
  test(`${name} has an exposure of at most ${LARGEST_EXPOSURE}`, { skip }, (context) => {
    const { stdout, stderr } = analyze('security', '--offline=true', '--no-pager', join(UNITS, name));
    const exposure = Number(/Overall exposure level for \S+: ([0-9.]+)/.exec(stdout)?.[1]);
    context.diagnostic(`exposure ${exposure}`);
    assert.ok(exposure <= LARGEST_EXPOSURE, `${stdout}${stderr}`);
  });

  test(`${name} has no key that systemd does not know`, { skip }, () => {
    const { stderr } = analyze('verify', '--man=no', join(UNITS, name));
    // The executables exist only on hosts with the package.
    const complaints = stderr
      .split('\n')
      .filter((line) => line.includes('lbd') && !/Command \/usr\/bin\/\w+ is not executable/.test(line));
    assert.deepEqual(complaints, []);
  });

  test(`${name} leaves no sandbox option open unless it or lbd.service gives the reason`, { skip }, () => {
    const { stdout } = analyze('security', '--offline=true', '--no-pager', '--json=short', join(UNITS, name));
    const points = JSON.parse(stdout) as readonly { name: string; exposure: string | null }[];
    const open = points.filter(({ exposure }) => Number(exposure) > 0);
    assert.ok(open.length > 5, `${open.length} open points`);
    const explained = ['lbd.service', name].map(
      (each) => /^# What stays open,.*\n((?:#.*\n)+)/m.exec(unit(each))?.[1],
    );
    const words = new Set(explained.join().match(/@?\w+/g));
    const unexplained = open.flatMap((point) => wordsOf(point.name)).filter((word) => !words.has(word));
    assert.deepEqual(unexplained, []);
  });
}

for (const name of NAMES) {
  // systemd 252 creates both in the host's /tmp. A service with them does not start on a full or read-only disk.
  test(`${name} needs no writable /tmp of the host`, () => {
    assert.doesNotMatch(unit(name), /^Private(Devices|Tmp)=/m);
  });
}

/** Directives that make systemd restart lbd soon and without limit, also on a host that is short of memory and CPU time. */
const KEPT: Readonly<Record<string, string>> = {
  Type: 'notify',
  Restart: 'always',
  RestartSec: '50ms',
  StartLimitIntervalSec: '0',
  WatchdogSec: '10s',
  WatchdogSignal: 'SIGKILL',
  RuntimeDirectory: 'lbd',
  RuntimeDirectoryPreserve: 'restart',
  StateDirectory: 'lbd',
  User: 'lbd',
  Group: 'lbd',
  OOMScoreAdjust: '-900',
  MemorySwapMax: '0',
  Slice: 'lbd.slice',
  KillMode: 'mixed',
};

for (const [directive, value] of Object.entries(KEPT)) {
  test(`lbd.service has ${directive}=${value}, once`, () => {
    assert.deepEqual(valuesOf('lbd.service', directive), [value]);
  });
}

// Within the slice lbd has no sibling, so a weight on the service would have no effect.
test('the CPU weight is on lbd.slice', () => {
  assert.deepEqual(valuesOf('lbd.slice', 'CPUWeight'), ['1000']);
  assert.deepEqual(valuesOf('lbd.service', 'CPUWeight'), []);
});

// A cgroup gets no more protection than its parent has, and inherits none once another cgroup2 mount has cleared memory_recursiveprot.
test('the memory protection is on lbd.slice and on each service in it', () => {
  const services = NAMES.filter((name) => valuesOf(name, 'Slice').includes('lbd.slice'));
  assert.equal(services.length, 2);
  for (const name of ['lbd.slice', ...services])
    assert.deepEqual(valuesOf(name, 'MemoryLow'), ['512M'], name);
});

// With cgroup v1, systemd deletes all blkio cgroups, also those of pods, when the last unit with such a setting stops.
test('no unit has an I/O setting', () => {
  for (const name of ['lbd.slice', 'lbd-ebpf.socket', ...NAMES])
    assert.doesNotMatch(unit(name), /^(Startup)?(Block)?IO\w+=/m, name);
});

// A process before lbd would delay every restart. lbd checks its configuration itself.
test('lbd.service starts no program before lbd, and waits for no network that is "online"', () => {
  for (const directive of ['ExecStartPre', 'ExecCondition', 'Requires', 'BindsTo'])
    assert.deepEqual(valuesOf('lbd.service', directive), [], directive);
  assert.deepEqual(valuesOf('lbd.service', 'Wants'), ['lbd-ebpf.socket']);
  assert.deepEqual(valuesOf('lbd.service', 'ExecStart'), ['/usr/bin/lbd run']);
  assert.doesNotMatch(unit('lbd.service'), /^After=.*network-online/m);
});

test('lbd.service reloads by a signal, and a file or a drop-in that lbd refuses fails the reload', () => {
  const reload = valuesOf('lbd.service', 'ExecReload');
  assert.deepEqual(reload, ['/bin/kill -HUP $MAINPID', '/usr/bin/lbctl config check']);
});

// lbd logs which program changed an address, so it must see the processes of other users.
test('lbd.service sees the processes of others', () => {
  for (const directive of ['ProtectProc', 'ProcSubset'])
    assert.deepEqual(valuesOf('lbd.service', directive), []);
});

test('lbd-cleanup.service has at least the sandbox of lbd.service, and a stricter one where possible', () => {
  const own = directives('lbd-cleanup.service');
  const missing = [...directives('lbd.service')].filter((line) => !own.has(line));
  assert.deepEqual(missing, [
    'AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW CAP_NET_BIND_SERVICE',
    'CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_RAW CAP_NET_BIND_SERVICE',
    'ExecPaths=/run/lbd',
    'RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK AF_PACKET',
  ]);
});

test('lbd-ebpf@.service has the sandbox of lbd.service, and gains only bpf(2)', () => {
  const [daemon, helper] = [directives('lbd.service'), directives('lbd-ebpf@.service')];
  assert.deepEqual(
    [...helper.difference(daemon)],
    [
      'CapabilityBoundingSet=CAP_BPF CAP_NET_ADMIN',
      'ProtectProc=invisible',
      'RestrictAddressFamilies=AF_UNIX',
      'SystemCallFilter=bpf',
    ],
  );
  // RemoveIPC= has no effect for root.
  assert.deepEqual(
    [...daemon.difference(helper)].map((line) => line.split('=')[0]),
    [
      'AmbientCapabilities',
      'CapabilityBoundingSet',
      'ReadWritePaths',
      'ExecPaths',
      'RestrictAddressFamilies',
      'RemoveIPC',
    ],
  );
});

test('lbd-ebpf@.service has the CPU priority and the memory protection of lbd.service', () => {
  for (const directive of ['Slice', 'OOMScoreAdjust', 'MemorySwapMax'])
    assert.deepEqual(valuesOf('lbd-ebpf@.service', directive), [KEPT[directive]]);
});

test('lbd-ebpf.socket has no rate limit that a crash loop could reach', () => {
  for (const directive of ['TriggerLimitIntervalSec', 'StartLimitIntervalSec'])
    assert.deepEqual(valuesOf('lbd-ebpf.socket', directive), ['0']);
});

for (const [result, state, cleansUp] of [
  ['signal', 'inactive', true],
  ['exit-code', 'failed', true],
  ['signal', 'active', false],
  ['signal', 'activating', false],
  ['signal', 'reloading', false],
  ['signal', 'deactivating', false],
  ['signal', '', false],
  ['success', 'inactive', false],
  // systemd before 251 does not tell the result. Then there is nothing left to clean up.
  ['', 'inactive', true],
  ['', 'activating', false],
] as const) {
  test(`lbd-cleanup.service ${cleansUp ? 'cleans up' : 'does nothing'} after ${result || 'an unknown result'} when lbd is "${state}"`, () => {
    const command = shellCommand('lbd-cleanup.service', 'ExecStart');
    const env = { MONITOR_SERVICE_RESULT: result };
    const { stdout, status } = ranBeside({ systemctl: `echo '${state}'` }, command, env);
    assert.deepEqual({ stdout, status }, { stdout: cleansUp ? 'cleanup\n' : '', status: 0 });
  });
}

const CASES: readonly (readonly [what: string, result: string, jobs: string, cleansUp: boolean])[] = [
  ['was killed', 'signal', '', false],
  ['was killed while it was being stopped', 'signal', '7 lbd.service stop running', true],
  ['did not stop in time', 'timeout', '7 lbd.service stop running', true],
  ['did not stop in time for a restart', 'timeout', '7 lbd.service restart running', false],
  ['is restarted', 'success', '7 lbd.service restart running', false],
  ['ended without an error', 'success', '', true],
  ['ended without an error and systemd does not answer', 'success', 'Failed to connect to bus', true],
  ['stopped', 'success', '7 lbd.service stop running', true],
  ['crashed and systemd does not answer', 'exit-code', 'Failed to connect to bus', false],
];

for (const [what, result, jobs, cleansUp] of CASES) {
  test(`ExecStopPost= ${cleansUp ? 'runs lbd cleanup' : 'does nothing'} when lbd ${what}`, () => {
    const command = shellCommand('lbd.service', 'ExecStopPost');
    const systemctl = `[ "$1" = list-jobs ] && echo '${jobs}'`;
    const { stdout, status } = ranBeside({ systemctl }, command, { SERVICE_RESULT: result });
    const expected = cleansUp ? 'cleanup --unless-restarting --unit lbd.service\n' : '';
    assert.deepEqual({ stdout, status }, { stdout: expected, status: 0 });
  });
}

test('ExecStopPost= soon ends without an action when lbd crashed and systemd does not respond', () => {
  const command = shellCommand('lbd.service', 'ExecStopPost');
  // A command that waited for this answer would run the cleanup.
  const systemctl = "sleep 60; echo '7 lbd.service stop running'";
  const { stdout, status } = ranBeside({ systemctl }, command, { SERVICE_RESULT: 'signal' });
  assert.deepEqual({ stdout, status }, { stdout: '', status: 0 });
});

/** Runs a shell command with the scripts of `commands` in its PATH, and with an lbd that only prints its arguments. */
function ranBeside(
  commands: Readonly<Record<string, string>>,
  command: string,
  env: Readonly<Record<string, string>>,
): { readonly stdout: string; readonly status: number | null } {
  const scratch = scratchDirectory();
  try {
    for (const [name, script] of Object.entries({ ...commands, lbd: 'echo "$@"' }))
      writeFileSync(join(scratch.path, name), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
    return spawnSync('sh', ['-c', command], {
      encoding: 'utf8',
      env: { PATH: `${scratch.path}:/usr/bin:/bin`, ...env },
    });
  } finally {
    scratch.remove();
  }
}

function unit(name: string): string {
  return readFileSync(join(UNITS, name), 'utf8');
}

function valuesOf(name: string, directive: string): readonly string[] {
  return [...unit(name).matchAll(new RegExp(`^${directive}=(.*)$`, 'gm'))].map(([, value = '']) => value);
}

/** `RestrictAddressFamilies=~AF_(INET|INET6)` is about AF_INET and AF_INET6, `RootDirectory=/RootImage=` about both. */
function wordsOf(point: string): readonly string[] {
  const [, negated] = /^\w+=~(\S+)$/.exec(point) ?? [];
  if (negated === undefined) return point.match(/\w+/g) ?? [];
  const [, prefix = '', choices = ''] = /^(\w*)\((.*)\)$/.exec(negated) ?? [];
  if (choices === '') return [negated];
  // systemd rates some capabilities as a group. Only those that the unit keeps count as open.
  const asked = new Set(valuesOf('lbd.service', 'CapabilityBoundingSet').join(' ').split(' '));
  const all = choices.split('|').map((choice) => `${prefix}${choice}`);
  return point.startsWith('Capability') ? all.filter((word) => asked.has(word)) : all;
}

/** The lines of a unit's sandbox. */
function directives(name: string): ReadonlySet<string> {
  const [, sandbox = ''] = unit(name).split(/^# --- the sandbox.*$/m);
  const [section = ''] = sandbox.split(/^\[/m);
  return new Set(section.split('\n').filter((line) => /^\w+=/.test(line)));
}

/** The shell command of a directive as systemd would pass it to sh. */
function shellCommand(name: string, directive: string): string {
  const [, command] = new RegExp(`^${directive}=/bin/sh -c '(.*)'$`, 'm').exec(unit(name)) ?? [];
  assert.ok(command);
  return command.replaceAll('$$', '$').replaceAll('%n', name);
}

function analyze(...args: readonly string[]): { readonly stdout: string; readonly stderr: string } {
  return spawnSync('systemd-analyze', args, {
    encoding: 'utf8',
    env: { ...process.env, LC_ALL: 'C.UTF-8' },
  });
}
