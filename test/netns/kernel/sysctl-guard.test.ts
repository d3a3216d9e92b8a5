import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { setInterval } from 'node:timers/promises';
import { SysctlGuard } from '../../../src/iface/io/sysctl-guard.ts';
import { SILENT_LOGGER } from '../../../src/lib/log/logger.ts';
import { waitFor } from '../../support/wait.ts';
import { enterOwnNamespace, ip, run, SKIP } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const OPTIONS = { skip: SKIP };

function makeNic(t: TestContext, name: string): void {
  ip(`link add name ${name} type veth peer name peer0`);
  t.after(() => ip(`link del ${name}`));
}

function guard(t: TestContext): SysctlGuard {
  const made = new SysctlGuard({ logger: SILENT_LOGGER, enforce: true });
  t.after(() => made.close());
  return made;
}

function values(name: string): string {
  const read = (key: string) => run('cat', `/proc/sys/net/ipv4/conf/${name}/${key}`).trim();
  return `${read('arp_ignore')} ${read('arp_announce')}`;
}

test('watch() sets the kernel’s own files, also of a VLAN with a dot in its name', OPTIONS, (t) => {
  makeNic(t, 'nic0.100');
  guard(t).watch(['nic0.100']);
  assert.deepEqual([values('nic0.100'), values('all'), values('peer0')], ['1 2', '0 0', '0 0']);
});

const IGNORE = 'net.ipv4.conf.nic0.arp_ignore';
const WEAKEN = ['sysctl', '-qw', `${IGNORE}=0`];
/** Writes through a separate procfs, as every container has one. */
const ANOTHER_PROC = ['--mount', '--pid', '--fork', '--mount-proc'];

/** Long enough for one of the guard's periodic reads. */
const POLL_MS = 1_100;

/**
 * Stops the guard's timers, so that only inotify can make it check. Its clock jumps instead, so that the rate limit never
 * postpones a check.
 */
function stopTimers(t: TestContext): void {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  let nowMs = 0;
  t.mock.method(performance, 'now', () => (nowMs += POLL_MS));
}

function driftsOf(watching: SysctlGuard): number {
  return watching.states().find(({ key }) => key === IGNORE)?.drifts ?? 0;
}

/** Runs a command that changes the value, and waits until the guard has corrected it. */
async function drift(t: TestContext, watching: SysctlGuard, command: readonly string[]): Promise<void> {
  const before = driftsOf(watching);
  const [program = '', ...args] = command;
  run(program, ...args);
  for await (const _ of setInterval(5, undefined, { signal: t.signal }))
    if (driftsOf(watching) > before) break;
  assert.equal(values('nic0'), '1 2');
  assert.equal(driftsOf(watching), before + 1);
}

test('a value that another program writes is corrected without a periodic read', OPTIONS, async (t) => {
  makeNic(t, 'nic0');
  stopTimers(t);
  const watching = guard(t);
  watching.watch(['nic0']);
  const both = ['sysctl', '-qw', 'net.ipv4.conf.nic0.arp_announce=0', `${IGNORE}=0`];
  for (const command of [WEAKEN, ['unshare', '--mount', ...WEAKEN], both, WEAKEN])
    await drift(t, watching, command);
});

test(
  'a value written through another procfs is corrected by the next periodic read, and the next one without it',
  OPTIONS,
  async (t) => {
    makeNic(t, 'nic0');
    stopTimers(t);
    const watching = guard(t);
    watching.watch(['nic0']);
    run('unshare', ...ANOTHER_PROC, ...WEAKEN);
    t.mock.timers.tick(POLL_MS);
    assert.deepEqual([values('nic0'), driftsOf(watching)], ['1 2', 1]);
    await drift(t, watching, WEAKEN);
  },
);

test('a NIC is watched again when it is deleted and created with the same name', OPTIONS, async (t) => {
  makeNic(t, 'nic0');
  stopTimers(t);
  const watching = guard(t);
  watching.watch(['nic0']);
  ip('link del nic0');
  ip('link add name nic0 type veth peer name peer0');
  // The daemon calls this when the kernel reports the new link.
  watching.check();
  assert.equal(values('nic0'), '1 2');
  for (let round = 0; round < 2; round++) await drift(t, watching, WEAKEN);
});

test(
  'the guard corrects a value at most 30 times a second when another program keeps changing it',
  OPTIONS,
  async (t) => {
    makeNic(t, 'nic0');
    const watching = guard(t);
    watching.watch(['nic0']);
    const file = '/proc/sys/net/ipv4/conf/nic0/arp_ignore';
    const fight = spawn('sh', ['-c', `while echo 0 >${file}; do :; done`], { stdio: 'ignore' });
    const drifts = () => driftsOf(watching);
    await waitFor(() => drifts() > 0, { describe: 'the first one' });
    const [before, fromMs] = [drifts(), performance.now()];
    await waitFor(() => drifts() > before + 15, { describe: 'more of them' });
    const [looks, tookMs] = [drifts() - before, performance.now() - fromMs];
    fight.kill();
    await once(fight, 'exit');
    assert.ok(looks <= 1 + (30 * tookMs) / 1_000, `${looks} in ${tookMs} ms`);
    await waitFor(() => readFileSync(file, 'utf8').trim() === '1', { describe: 'the right value' });
  },
);

test(
  'a host with a read-only /proc/sys gets an error that says so, until it is writable',
  OPTIONS,
  async (t) => {
    makeNic(t, 'nic0');
    run('mount', '--bind', '/proc/sys', '/proc/sys');
    run('mount', '-o', 'remount,bind,ro', '/proc/sys');
    const watching = guard(t);
    watching.watch(['nic0']);
    const [ignore] = watching.states();
    assert.match(
      ignore?.error ?? '',
      / 1 .*\/proc\/sys\/net\/ipv4\/conf\/nic0\/arp_ignore: \/proc\/sys .*read-only/,
    );
    assert.deepEqual([ignore?.current, ignore?.before, ignore?.drifts], ['0', undefined, 0]);
    run('mount', '-o', 'remount,bind,rw', '/proc/sys');
    await waitFor(() => values('nic0') === '1 2', { describe: 'the right values' });
    assert.equal(watching.states()[0]?.error, undefined);
  },
);
