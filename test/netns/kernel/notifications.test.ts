import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, readdirSync, readlinkSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { addressKey, type KernelChanges } from '../../../src/iface/host/observed.ts';
import { openNotificationSocket } from '../../../src/iface/io/netlink/netlink-socket.ts';
import { RequestSocket } from '../../../src/iface/io/netlink/request-socket.ts';
import { Rtnetlink, type RtnetlinkOptions } from '../../../src/iface/io/netlink/rtnetlink.ts';
import { SourceRoutingKernel } from '../../../src/iface/io/source-routing-kernel.ts';
import { FIRST_TABLE, TABLE_PRIORITY } from '../../../src/iface/source-routing.ts';
import type { AddressRequest, IfIndex } from '../../../src/iface/types.ts';
import { type Ip, prefixOf } from '../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../src/lib/log/logger.ts';
import { AF_NETLINK, NETLINK_ROUTE, SOCK_RAW } from '../../../src/sys/constants.ts';
import { netlinkProcess } from '../../../src/sys/sockets/netlink-process.ts';
import { sockaddrNetlink } from '../../../src/sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../src/sys/sockets/socket.ts';
import { waitFor } from '../../support/wait.ts';
import { enterOwnNamespace, indexOf, ip, SKIP } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const OPTIONS = { skip: SKIP };
const X = '192.0.2.10' as Ip;

function makeNic(t: TestContext): IfIndex {
  ip('link add nic0 type bridge');
  t.after(() => ip('link del nic0'));
  ip('link set nic0 up');
  return indexOf('nic0');
}

type Opened = { readonly rtnetlink: Rtnetlink; readonly changes: KernelChanges[]; readonly log: string[] };

async function open(t: TestContext, options: Partial<RtnetlinkOptions> = {}): Promise<Opened> {
  const changes: KernelChanges[] = [];
  const log: string[] = [];
  const rtnetlink = new Rtnetlink({
    logger: { ...SILENT_LOGGER, warn: (_: object, text: string) => void log.push(text) },
    onChange: (each) => changes.push(each),
    ...options,
  });
  t.after(() => rtnetlink.close());
  await rtnetlink.start();
  return { rtnetlink, changes, log };
}

function addition(ifIndex: IfIndex): AddressRequest {
  return {
    kind: 'add',
    ifIndex,
    ip: X,
    prefixLength: 32,
    scope: 0,
    flags: 0x200,
    preferredSeconds: 300,
    validSeconds: 300,
    protocol: 108,
  };
}

/** A socket that receives no notifications. */
function deaf(): RawSocket {
  const socket = new RawSocket(AF_NETLINK, SOCK_RAW, NETLINK_ROUTE);
  socket.bind(sockaddrNetlink(0, 0));
  return socket;
}

test(
  'the comparison finds changes without a notification, and notifications work again for the next change',
  OPTIONS,
  async (t) => {
    const nic = makeNic(t);
    let sockets = 0;
    const { rtnetlink, changes, log } = await open(t, {
      compareIntervalMs: 200,
      openNotifications: (...args) => (sockets++ === 0 ? deaf() : openNotificationSocket(...args)),
    });
    ip(`addr add ${X}/32 dev nic0`);
    ip('link add other0 type bridge');
    t.after(() => ip('link del other0'));
    const state = rtnetlink.observed();
    const key = addressKey({ ifIndex: nic, ip: X, prefixLength: 32 });
    await waitFor(() => state.addresses.has(key), { describe: 'the address to be found' });
    assert.ok([...state.links.values()].some(({ name }) => name === 'other0'));
    await waitFor(() => sockets === 2, { describe: 'a new socket' });
    assert.ok(changes.some(({ addresses }) => addresses.present.some((address) => address.ip === X)));
    assert.ok(rtnetlink.counters().missed >= 2);
    assert.deepEqual(log.slice(0, 2), ['netlink.missed', 'netlink.resync']);
    const before = rtnetlink.counters().notifications;
    ip(`addr del ${X}/32 dev nic0`);
    await waitFor(() => !state.addresses.has(key), { describe: 'the address to go' });
    await waitFor(() => rtnetlink.counters().notifications > before, { describe: 'a notification' });
  },
);

test(
  'the comparison finds that the route of a single IPv6 address was deleted without a notification',
  OPTIONS,
  async (t) => {
    ip('link add lb0 address 02:6c:62:64:00:00 type bridge');
    t.after(() => ip('link del lb0'));
    ip('link set lb0 up');
    ip('addr add 2001:db8::1/128 dev lb0 nodad');
    const key = addressKey({ ifIndex: indexOf('lb0'), ip: '2001:db8::1' as Ip, prefixLength: 128 });
    let sockets = 0;
    const { rtnetlink, changes, log } = await open(t, {
      compareIntervalMs: 200,
      openNotifications: (...args) => (sockets++ === 0 ? deaf() : openNotificationSocket(...args)),
    });
    const { hostRoutes } = rtnetlink.observed();
    assert.deepEqual([...hostRoutes], [key]);
    ip('-6 route del 2001:db8::1/128 dev lb0');
    await waitFor(() => !rtnetlink.observed().hostRoutes.has(key), { describe: 'the comparison' });
    await waitFor(() => changes.some(({ routesChanged }) => routesChanged), {
      describe: 'a change to be told',
    });
    await waitFor(() => log.includes('netlink.missed'), { describe: 'the log to tell' });
  },
);

test(
  'the comparison finds nothing when all notifications arrived, whatever changes meanwhile',
  OPTIONS,
  async (t) => {
    const nic = makeNic(t);
    const { rtnetlink, log } = await open(t, { compareIntervalMs: 20 });
    const request = addition(nic);
    const { ifIndex, prefixLength } = request;
    for (let round = 0; round < 100; round++) {
      await rtnetlink.apply([
        request,
        { ...request, kind: 'replace', validSeconds: 200, preferredSeconds: 200 } as AddressRequest,
      ]);
      if (round % 10 === 0) ip(`addr add 198.51.100.${round}/24 dev nic0`);
      await rtnetlink.apply([{ kind: 'delete', ifIndex, ip: X, prefixLength }]);
    }
    await rtnetlink.apply([request]);
    // A lifetime that counts down is no change.
    await new Promise((resolve) => setTimeout(resolve, 2_200));
    assert.deepEqual(log, []);
    assert.equal(rtnetlink.counters().missed, 0);
  },
);

/** The file descriptors of this process that are sockets. */
function socketsOpen(): readonly number[] {
  return readdirSync('/proc/self/fd').flatMap((fd) => {
    try {
      return readlinkSync(`/proc/self/fd/${fd}`).startsWith('socket:') ? [Number(fd)] : [];
    } catch {
      return [];
    }
  });
}

test(
  'netlink sockets are reopened when they are closed from outside, and changes made meanwhile are found',
  OPTIONS,
  async (t) => {
    const nic = makeNic(t);
    const before = new Set(socketsOpen());
    const { rtnetlink } = await open(t, { compareIntervalMs: 200 });
    const own = socketsOpen().filter((fd) => !before.has(fd));
    assert.equal(own.length, 2, 'one for requests, one for notifications');
    for (const fd of own) closeSync(fd);
    await waitFor(async () => (await rtnetlink.apply([addition(nic)]))[0]?.ok, {
      describe: 'a request to be granted again',
    });
    const key = addressKey({ ifIndex: nic, ip: X, prefixLength: 32 });
    await waitFor(() => rtnetlink.observed().addresses.has(key), { describe: 'the address to be known' });
    ip(`addr del ${X}/32 dev nic0`);
    await waitFor(() => !rtnetlink.observed().addresses.has(key), { describe: 'the address to go' });
  },
);

test('a change names the process that made it, if that process still runs', OPTIONS, async (t) => {
  const nic = makeNic(t);
  const { rtnetlink, changes } = await open(t);
  await rtnetlink.apply([addition(nic)]);
  const key = addressKey({ ifIndex: nic, ip: X, prefixLength: 32 });
  const asker = () => changes.map(({ changedBy }) => changedBy?.get(key)).find((port) => port !== undefined);
  await waitFor(() => changes.length > 0, { describe: 'the addition to be told' });
  assert.equal(asker(), undefined, 'lbd itself');
  changes.length = 0;
  // This `ip` keeps running after the command, waiting for the next one.
  const child = spawn('ip', ['-batch', '-'], { stdio: ['pipe', 'ignore', 'inherit'] });
  t.after(() => child.kill());
  child.stdin.write(`addr del ${X}/32 dev nic0\n`);
  const port = await waitFor(asker, { describe: 'who removed it' });
  assert.equal(netlinkProcess(port), `ip (pid ${child.pid})`);
  child.stdin.end();
  await once(child, 'exit');
  assert.equal(netlinkProcess(port), `pid ${child.pid}, which has exited`);
  assert.equal(netlinkProcess(0), undefined);
  assert.match(netlinkProcess(0xffff_f000) ?? '', /^netlink port 4294963200$/);
});

test('the process that deletes a source routing rule is named, and lbd itself is not', OPTIONS, async (t) => {
  const kernel = new SourceRoutingKernel();
  t.after(() => kernel.close());
  const askers: (number | undefined)[] = [];
  kernel.subscribe((asker) => void askers.push(asker));
  const rule = {
    priority: TABLE_PRIORITY,
    from: prefixOf(X, 24),
    table: FIRST_TABLE + 7,
    suppressPrefixLength: undefined,
  };
  for (const kind of ['add-rule', 'delete-rule', 'add-rule'] as const)
    assert.equal(await kernel.apply({ kind, rule }), undefined);
  ip(`rule del pref ${TABLE_PRIORITY}`);
  const asker = await waitFor(() => askers.find((port) => port !== undefined), {
    describe: 'who removed it',
  });
  assert.match(netlinkProcess(asker) ?? '', /^pid \d+, which has exited$/);
});

test(
  "a pod's routes are followed without a reported change, also when the kernel drops them silently",
  OPTIONS,
  async (t) => {
    let calls = 0;
    const onRoutesChange = () => void calls++;
    const { rtnetlink, changes } = await open(t, { podLinks: { isNeeded: () => false, onRoutesChange } });
    const hasRoute = () => rtnetlink.observed().routes.some(({ destination }) => destination.network === X);
    ip('link add pod0 type veth peer name pod1');
    ip('link set pod0 up');
    ip('link set pod1 up');
    ip(`route add ${X}/32 dev pod0`);
    await waitFor(() => calls === 1 && hasRoute(), { describe: 'the route to the pod' });
    ip('link set pod0 down');
    await waitFor(() => calls === 2 && !hasRoute(), { describe: 'the route to go' });
    const pod = indexOf('pod0');
    ip('link del pod0');
    await waitFor(() => !rtnetlink.observed().links.has(pod), { describe: 'the link to go' });
    assert.deepEqual(changes, []);
  },
);

async function withRenewal(t: TestContext) {
  const nic = makeNic(t);
  const opened = await open(t);
  await opened.rtnetlink.apply([addition(nic)]);
  const renewal = { ...addition(nic), kind: 'replace' } as AddressRequest;
  const cached = () => opened.rtnetlink.observed().addresses.get(addressKey(renewal));
  return { ...opened, renewal, cached };
}

test('a renewal causes a notification only if it changes the lifetime', OPTIONS, async (t) => {
  const { rtnetlink, renewal, cached } = await withRenewal(t);
  const { notifications } = rtnetlink.counters();
  assert.deepEqual(await rtnetlink.apply([renewal]), [{ ok: true, request: renewal }]);
  assert.equal(rtnetlink.counters().notifications, notifications);
  await rtnetlink.apply([{ ...renewal, validSeconds: 600 } as AddressRequest]);
  assert.equal(cached()?.validSeconds, 600);
});

for (const edit of ['del', 'change'])
  test(`the cache is right after a renewal has undone an unread "ip addr ${edit}"`, OPTIONS, async (t) => {
    const { rtnetlink, renewal, cached, changes, log } = await withRenewal(t);
    await rtnetlink.apply([renewal]);
    ip(`addr ${edit} ${X}/32 dev nic0`);
    await rtnetlink.apply([renewal]);
    assert.ok(Number.isFinite(cached()?.validSeconds), `the cache has ${JSON.stringify(cached())}`);
    await new Promise(setImmediate);
    assert.deepEqual(
      changes.flatMap(({ addresses }) => addresses.gone),
      [],
    );
    assert.deepEqual(log, []);
  });

test('the cache is right after a renewal has undone a removal of the same batch', OPTIONS, async (t) => {
  const { rtnetlink, renewal, cached } = await withRenewal(t);
  // Each request goes into its own datagram, as if the batch were split between them.
  t.mock.getter(RequestSocket.prototype, 'inFlightLimit', () => 1);
  await rtnetlink.apply([{ ...renewal, kind: 'delete' }, renewal]);
  assert.equal(cached()?.validSeconds, 300);
});

test(
  'several batches of renewals share a turn of the event loop if every turn is long',
  OPTIONS,
  async (t) => {
    const { rtnetlink, renewal } = await withRenewal(t);
    const batchCount = 30;
    let turns = 0;
    let nextTurn = setImmediate(function block() {
      turns += 1;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 200);
      nextTurn = setImmediate(block);
    });
    t.after(() => clearImmediate(nextTurn));
    for (let batch = 0; batch < batchCount; batch++) {
      const outcomes = await rtnetlink.apply(Array(64).fill(renewal), { mayCatchUp: true });
      assert.ok(outcomes.every(({ ok }) => ok));
    }
    assert.ok(turns < batchCount - 1, `${turns} turns`);
    t.diagnostic(`${turns} turns`);
  },
);
