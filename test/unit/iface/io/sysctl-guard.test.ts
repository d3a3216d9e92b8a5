import assert from 'node:assert/strict';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { SysctlGuard, type SysctlGuardOptions } from '../../../../src/iface/io/sysctl-guard.ts';
import { SysctlWatch } from '../../../../src/iface/io/sysctl-watch.ts';
import type { Logger } from '../../../../src/lib/log/logger.ts';

/** A separate /proc/sys and its guards, whose log events are kept. */
class Host {
  readonly root = mkdtempSync(join(tmpdir(), 'lbd-sysctl-'));
  readonly events: string[] = [];
  readonly #guards: SysctlGuard[] = [];

  constructor(t: TestContext) {
    t.after(() => {
      for (const guard of this.#guards) guard.close();
      rmSync(this.root, { recursive: true });
    });
  }

  set(nic: string, ignore: number, announce: number): void {
    const directory = this.#directory(nic);
    mkdirSync(directory, { recursive: true });
    writeFileSync(join(directory, 'arp_ignore'), `${ignore}\n`);
    writeFileSync(join(directory, 'arp_announce'), `${announce}\n`);
  }

  get(nic: string): string {
    const read = (key: string) => readFileSync(join(this.#directory(nic), key), 'utf8').trim();
    return `${read('arp_ignore')} ${read('arp_announce')}`;
  }

  remove(nic: string): void {
    rmSync(this.#directory(nic), { recursive: true });
  }

  guard(options: Partial<SysctlGuardOptions> = {}): SysctlGuard {
    const note = (_: unknown, event: string) => this.events.push(event);
    const logger: Logger = {
      debug: note,
      info: note,
      warn: note,
      error: note,
      problemsChanged: () => note({}, 'problem'),
    };
    const guard = new SysctlGuard({ logger, enforce: true, root: this.root, ...options });
    this.#guards.push(guard);
    return guard;
  }

  #directory(nic: string): string {
    return join(this.root, 'net/ipv4/conf', nic);
  }
}

test('watch() corrects wrong values, keeps the previous ones and writes nothing else', (t) => {
  const host = new Host(t);
  host.set('all', 0, 0);
  host.set('eth0', 0, 1);
  host.set('eth1', 0, 0);
  let saves = 0;
  const guard = host.guard({ onOriginalsChanged: () => (saves += 1) });
  guard.watch(['eth0']);
  assert.deepEqual(
    ['all', 'eth0', 'eth1'].map((nic) => host.get(nic)),
    ['0 0', '1 2', '0 0'],
  );
  assert.equal(saves, 2);
  assert.deepEqual(guard.states(), [
    {
      interface: 'eth0',
      key: 'net.ipv4.conf.eth0.arp_ignore',
      expected: '1 or 2',
      current: '1',
      before: '0',
      drifts: 0,
      error: undefined,
    },
    {
      interface: 'eth0',
      key: 'net.ipv4.conf.eth0.arp_announce',
      expected: '2',
      current: '2',
      before: '1',
      drifts: 0,
      error: undefined,
    },
  ]);
});

test('check() corrects a changed value, counts the drift and keeps the value from before lbd', (t) => {
  const host = new Host(t);
  host.set('all', 0, 0);
  host.set('eth0', 0, 0);
  const guard = host.guard();
  guard.watch(['eth0']);
  host.set('eth0', 3, 2);
  guard.check();
  host.set('all', 3, 0);
  guard.check();
  guard.check();
  assert.equal(host.get('eth0'), '1 2');
  assert.equal(host.get('all'), '1 0');
  const rows = guard.states().map((state) => [state.key, state.current, state.before, state.drifts]);
  assert.deepEqual(rows, [
    ['net.ipv4.conf.eth0.arp_ignore', '1', '0', 1],
    ['net.ipv4.conf.eth0.arp_announce', '2', '0', 0],
    ['net.ipv4.conf.all.arp_ignore', '1', '3', 1],
  ]);
  assert.deepEqual(host.events, ['sysctl.written', 'sysctl.written', 'sysctl.drift', 'sysctl.drift']);
});

test('a NIC that disappears and comes back with the kernel’s defaults does not count as drift', (t) => {
  const host = new Host(t);
  host.set('all', 0, 0);
  host.set('eth0', 0, 0);
  const guard = host.guard();
  guard.watch(['eth0']);
  host.remove('eth0');
  guard.check();
  assert.deepEqual(guard.states(), []);
  host.set('eth0', 0, 0);
  guard.check();
  assert.equal(host.get('eth0'), '1 2');
  assert.deepEqual(
    guard.states().map((state) => state.drifts),
    [0, 0],
  );
});

test('states() returns the values that an earlier run found before it wrote its own', (t) => {
  const host = new Host(t);
  host.set('all', 0, 0);
  host.set('eth0', 1, 2);
  const guard = host.guard({ originals: new Map([['net.ipv4.conf.eth0.arp_ignore', '0']]) });
  guard.watch(['eth0']);
  host.set('eth0', 3, 2);
  guard.check();
  assert.equal(guard.states()[0]?.before, '0');
  assert.equal(guard.originals().get('net.ipv4.conf.eth0.arp_ignore'), '0');
});

test('wrong values are reported and left alone while enforce is false', (t) => {
  const host = new Host(t);
  host.set('all', 0, 2);
  host.set('eth0', 0, 2);
  const guard = host.guard({ enforce: false });
  guard.watch(['eth0']);
  const left = guard.states()[0];
  assert.equal(
    left?.error,
    'net.ipv4.conf.eth0.arp_ignore is effectively 0, expected 1 or 2: lbd does not change it because [arp] enforce_sysctls = false',
  );
  assert.equal(host.get('eth0'), '0 2');
  guard.setEnforce(true);
  assert.equal(host.get('eth0'), '1 2');
  assert.deepEqual(guard.states()[0]?.drifts, 0);
});

test('unchanged values are only read; every 30 s the guard checks whether the files are still the same', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const followed = t.mock.method(SysctlWatch.prototype, 'setPaths');
  const host = new Host(t);
  host.set('all', 0, 0);
  host.set('eth0', 1, 2);
  host.guard().watch(['eth0']);
  const looks = (times: number): number => {
    for (let time = 0; time < times; time++) t.mock.timers.tick(1_010);
    return followed.mock.callCount();
  };
  assert.equal(looks(29), 1);
  assert.equal(looks(1), 2);
  host.set('eth0', 0, 2);
  assert.equal(looks(1), 3);
  assert.equal(host.get('eth0'), '1 2');
});

test('the guard keeps the files of its NICs open, and closes them when it no longer watches the NIC', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const host = new Host(t);
  const openFiles = () =>
    readdirSync('/proc/self/fd')
      .map((fd) => `/proc/self/fd/${fd}`)
      .filter((path) => existsSync(path) && readlinkSync(path).startsWith(host.root)).length;
  host.set('all', 0, 0);
  for (const nic of ['eth0', 'eth1']) host.set(nic, 1, 2);
  const guard = host.guard();
  guard.watch(['eth0', 'eth1']);
  for (let look = 0; look < 3; look++) t.mock.timers.tick(1_010);
  assert.equal(openFiles(), 6);
  guard.watch(['eth0']);
  assert.equal(openFiles(), 4);
  guard.close();
  assert.equal(openFiles(), 0);
});

test('a NIC that has been deleted has no state, but a missing /proc/sys is an error', (t) => {
  const host = new Host(t);
  for (const nic of ['all', 'eth0']) host.set(nic, 1, 2);
  const guard = host.guard();
  guard.watch(['eth0']);
  const errorsWithout = (nic: string) => {
    host.remove(nic);
    guard.check();
    return guard.states().filter(({ error }) => error !== undefined).length;
  };
  assert.deepEqual([errorsWithout('eth0'), errorsWithout('all')], [0, 2]);
});
