import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { divideDescriptorStore } from '../../../../src/daemon/controllers/descriptors.ts';
import {
  RETRY_MS,
  VERIFY_DELAY_MS,
  VerifiedStore,
} from '../../../../src/daemon/controllers/verified-store.ts';
import { parseStoreUsage } from '../../../../src/sys/systemd-store.ts';

/** A store that behaves as systemd's: it drops descriptors silently, and ignores duplicates. */
function start(t: TestContext, inherited: Readonly<Record<string, number>> = {}) {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const stored = new Map(Object.entries(inherited));
  const logged: string[] = [];
  const systemd = { max: 128, refusals: 0, answers: true, queries: 0, duringQuery: () => {} };
  const keep = (name: string, fd: number) => {
    if (systemd.refusals-- > 0 || stored.size >= systemd.max) return;
    if (![...stored.values()].includes(fd)) stored.set(name, fd);
  };
  const ask = async () => {
    systemd.queries += 1;
    const usage = { count: stored.size, max: systemd.max };
    systemd.duringQuery();
    return systemd.answers ? usage : undefined;
  };
  const store: VerifiedStore = new VerifiedStore(
    { descriptors: new Map(stored), keep, drop: (name) => stored.delete(name) },
    ask,
    { problemsChanged: () => logged.push(...store.problems().map(({ code = '' }) => code)) },
  );
  /** Resolves with the problems after this time. */
  const after = async (ms: number) => {
    for (const step of [ms, 0]) {
      t.mock.timers.tick(step);
      await setImmediate();
    }
    return store
      .problems()
      .map(({ text }) => text)
      .join();
  };
  return { store, stored, logged, systemd, after };
}

test('a healthy start takes one query, also with inherited, renamed and dropped descriptors', async (t) => {
  const { store, systemd, after } = start(t, { netfilter: 3, 'spread-2': 4, 'bgp-1': 5 });
  const { socket, bgpStore } = divideDescriptorStore(store);
  socket('netfilter');
  socket('egress').keep(20);
  bgpStore.drop('bgp-1');
  assert.equal(await after(VERIFY_DELAY_MS), '');
  assert.equal(await after(RETRY_MS), '');
  assert.equal(systemd.queries, 1);
});

test('denied sockets are reported, and stored without a restart once systemd accepts them', async (t) => {
  const { store, stored, logged, systemd, after } = start(t, { 'spread-2': 3 });
  systemd.refusals = Number.POSITIVE_INFINITY;
  store.keep('egress-2', 20);
  assert.match(
    await after(VERIFY_DELAY_MS),
    /^systemd stored only 1 of 2 sockets, .*: SELinux .* stock policy of RHEL/,
  );
  await after(RETRY_MS);
  assert.deepEqual([logged[0], store.hasMissingSockets], ['sockets-not-stored', true]);
  systemd.refusals = 0;
  assert.equal(await after(RETRY_MS), '');
  assert.deepEqual([stored.get('egress-2'), store.hasMissingSockets], [20, false]);
});

test('a full or disabled store is named as the cause, until the socket is no longer needed', async (t) => {
  const { store, systemd, after } = start(t);
  systemd.max = 0;
  store.keep('egress-2', 20);
  assert.match(await after(VERIFY_DELAY_MS), /only 0 of 1 .*: the unit has FileDescriptorStoreMax=0$/);
  store.drop('egress-2');
  assert.equal(await after(VERIFY_DELAY_MS), '');
});

test('one lost message is repeated and not reported', async (t) => {
  const { store, stored, systemd, after } = start(t);
  systemd.refusals = 1;
  store.keep('egress-2', 20);
  assert.equal(await after(VERIFY_DELAY_MS), '');
  assert.equal(stored.size, 1);
});

test('a response from before a change does not count as a loss', async (t) => {
  const { store, systemd, after } = start(t);
  systemd.duringQuery = () => store.keep(`socket-${systemd.queries}`, 20 + systemd.queries);
  store.keep('egress-2', 20);
  for (const _ of [1, 2, 3]) assert.equal(await after(VERIFY_DELAY_MS), '');
});

test('without a response nothing changes, and lbd queries again', async (t) => {
  const { store, systemd, after } = start(t);
  Object.assign(systemd, { max: 0, answers: false });
  store.keep('egress-2', 20);
  assert.equal(await after(VERIFY_DELAY_MS), '');
  systemd.answers = true;
  assert.match(await after(RETRY_MS), /only 0 of 1/);
  systemd.answers = false;
  assert.match(await after(RETRY_MS), /only 0 of 1/);
});

test('a stopping lbd still stores BGP connections, but neither queries nor resends', async (t) => {
  const { store, stored, systemd, after } = start(t);
  systemd.refusals = 1;
  store.keep('egress-2', 20);
  store.quiesce();
  store.keep('bgp-1', 21);
  await after(RETRY_MS);
  assert.deepEqual([[...stored.keys()], systemd.queries], [['bgp-1'], 0]);
});

test('parseStoreUsage() accepts only a complete response about this process', () => {
  const shown = 'MainPID=77\nFileDescriptorStoreMax=128\nNFileDescriptorStore=2\n';
  assert.deepEqual(parseStoreUsage(shown, 77), { count: 2, max: 128 });
  assert.equal(parseStoreUsage(shown, 7), undefined);
  assert.equal(parseStoreUsage('MainPID=77\n', 77), undefined);
});

test('the loss of an optional socket is no problem, but that of a required one beside it is', async (t) => {
  const { store, systemd, logged, after } = start(t);
  const { socket } = divideDescriptorStore(store);
  systemd.refusals = Number.POSITIVE_INFINITY;
  socket('service-ports', () => true).keep(3);
  assert.deepEqual([await after(VERIFY_DELAY_MS), logged, store.hasMissingSockets], ['', [], false]);
  socket('netfilter').keep(4);
  assert.match(await after(VERIFY_DELAY_MS), /only 0 of 2 sockets/);
});

test('an optional socket that fills the store does not hide the loss of a required one', async (t) => {
  const { store, systemd, after } = start(t);
  const { socket } = divideDescriptorStore(store);
  systemd.max = 1;
  socket('service-ports', () => true).keep(3);
  socket('netfilter').keep(4);
  assert.match(await after(VERIFY_DELAY_MS), /FileDescriptorStoreMax=1/);
});
