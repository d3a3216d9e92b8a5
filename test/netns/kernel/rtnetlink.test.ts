import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { addressKey, type KernelChanges, KernelStateCache } from '../../../src/iface/host/observed.ts';
import { openRequestSocket } from '../../../src/iface/io/netlink/netlink-socket.ts';
import { Rtnetlink, type RtnetlinkOptions } from '../../../src/iface/io/netlink/rtnetlink.ts';
import type { AddressRequest, IfIndex } from '../../../src/iface/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../src/lib/log/logger.ts';
import { instant } from '../../../src/lib/time.ts';
import { bootTimeMs } from '../../../src/sys/clock.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { TIMEOUT_MS, waitFor } from '../../support/wait.ts';
import { enterOwnNamespace, indexOf, ip, ipBatch, run, SKIP } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const OPTIONS = { skip: SKIP };
const NOPREFIXROUTE = 0x200;
const NODAD = 0x02;
const MANY = IS_TEST_ALL ? 10_000 : 2_000;

/** A veth pair nic0/peer0, up, with 192.0.2.2/24 and a default route; deleted after the test. */
function makeNic(t: TestContext): IfIndex {
  ip('link set lo up');
  ip('link add nic0 type veth peer name peer0');
  t.after(() => spawnSync('ip', ['link', 'del', 'nic0']));
  // Link-local addresses would appear at some time during the test.
  ipBatch(['peer0', 'nic0'].flatMap((name) => [`link set ${name} addrgenmode none`, `link set ${name} up`]));
  ip('addr add 192.0.2.2/24 dev nic0');
  ip('route add default via 192.0.2.1 dev nic0 metric 100');
  return indexOf('nic0');
}

type IpAddress = {
  readonly local: string;
  readonly prefixlen: number;
  readonly noprefixroute?: boolean;
  readonly nodad?: boolean;
  readonly tentative?: boolean;
  readonly valid_life_time: number;
  readonly preferred_life_time: number;
};

/** The addresses of nic0 as `ip` shows them: an independent check. */
function addresses(): readonly IpAddress[] {
  const [link] = JSON.parse(ip('-j addr show dev nic0')) as readonly { addr_info: IpAddress[] }[];
  return link?.addr_info ?? [];
}

function hasAddress(text: string): boolean {
  return addresses().some(({ local, prefixlen }) => `${local}/${prefixlen}` === text);
}

type Opened = { readonly rtnetlink: Rtnetlink; readonly changes: readonly KernelChanges[] };

async function open(t: TestContext, options: Partial<RtnetlinkOptions> = {}): Promise<Opened> {
  const changes: KernelChanges[] = [];
  const rtnetlink = new Rtnetlink({
    logger: SILENT_LOGGER,
    onChange: (each) => changes.push(each),
    ...options,
  });
  t.after(() => rtnetlink.close());
  await rtnetlink.start();
  return { rtnetlink, changes };
}

type Addition = Extract<AddressRequest, { kind: 'add' | 'replace' }>;

function add(ifIndex: IfIndex, address: string, seconds = 300): Addition {
  return {
    kind: 'add',
    ifIndex,
    ip: address as Ip,
    prefixLength: address.includes(':') ? 128 : 32,
    scope: 0,
    flags: address.includes(':') ? NOPREFIXROUTE | NODAD : NOPREFIXROUTE,
    preferredSeconds: seconds,
    validSeconds: seconds,
    protocol: 108,
  };
}

function remove(request: AddressRequest): AddressRequest {
  const { ifIndex, prefixLength } = request;
  return { kind: 'delete', ifIndex, ip: request.ip, prefixLength };
}

function many(ifIndex: IfIndex, count: number): readonly AddressRequest[] {
  return Array.from({ length: count }, (_, at) => add(ifIndex, `10.9.${at >> 8}.${at & 0xff}`));
}

function messages(outcomes: Awaited<ReturnType<Rtnetlink['apply']>>): readonly string[] {
  return outcomes.map((outcome) => (outcome.ok ? 'ok' : outcome.message));
}

test(
  'the outcome of a short apply() is delivered before other work, once per event loop turn',
  OPTIONS,
  async (t) => {
    const nic = makeNic(t);
    const { rtnetlink } = await open(t);
    await nextTurn();
    const order: string[] = [];
    process.nextTick(() => order.push('other work'));
    await rtnetlink.apply([add(nic, '192.0.2.10')]);
    order.push('first');
    await rtnetlink.apply([add(nic, '192.0.2.11')]);
    order.push('second');
    assert.deepEqual(order, ['first', 'other work', 'second']);
  },
);

test('a link without a kind gets its device type from sysfs', OPTIONS, async (t) => {
  const { rtnetlink } = await open(t);
  const loopback = rtnetlink
    .observed()
    .links.values()
    .find(({ name }) => name === 'lo');
  assert.equal(loopback?.isWireless, false);
});

test('apply() has sent its requests when it returns, if no others are in progress', OPTIONS, async (t) => {
  const nic = makeNic(t);
  const { rtnetlink } = await open(t);
  const applied = rtnetlink.apply([add(nic, '192.0.2.10')]);
  assert.ok(hasAddress('192.0.2.10/32'));
  assert.deepEqual(messages(await applied), ['ok']);
});

test(
  'the observed state includes what the kernel confirmed, also for IPv6, where the notification comes later',
  OPTIONS,
  async (t) => {
    const nic = makeNic(t);
    const { rtnetlink } = await open(t);
    const texts = Array.from({ length: 300 }, (_, index) => `2001:db8::${(index + 1).toString(16)}`);
    const requests = texts.map((text) => add(nic, text));
    const outcomes = await rtnetlink.apply(requests);
    const { addresses: known } = rtnetlink.observed();
    assert.ok(outcomes.every(({ ok }) => ok));
    assert.equal(requests.filter((request) => known.has(addressKey(request))).length, 300);
    await rtnetlink.apply(
      requests.map(({ ip, ifIndex }) => ({ kind: 'delete', ip, ifIndex, prefixLength: 128 })),
    );
    assert.equal(requests.filter((request) => known.has(addressKey(request))).length, 0);
  },
);

test(
  'a new IPv6 address is in the observed state when the kernel has confirmed it, before any notification',
  OPTIONS,
  async (t) => {
    const nic = makeNic(t);
    const { rtnetlink, changes } = await open(t, { openNotifications: openRequestSocket });
    const request = add(nic, '2001:db8::7');
    await rtnetlink.apply([request]);
    assert.equal(rtnetlink.observed().addresses.has(addressKey(request)), true);
    await new Promise((resolve) => setImmediate(resolve));
    assert.deepEqual(
      changes.flatMap(({ addresses: { present } }) => present.map(addressKey)),
      [addressKey(request)],
    );
  },
);

test('start() reports the existing links, addresses and routes', OPTIONS, async (t) => {
  const nic = makeNic(t);
  const { rtnetlink, changes } = await open(t);
  const { links, addresses: known, routes } = rtnetlink.observed();
  assert.deepEqual(
    [...links.values()].map((link) => [link.name, link.kind]),
    [
      ['lo', undefined],
      ['peer0', 'veth'],
      ['nic0', 'veth'],
    ],
  );
  assert.equal(known.get(`${nic} 192.0.2.2/24` as never)?.validSeconds, Number.POSITIVE_INFINITY);
  assert.equal(
    [...known.values()].filter((address) => address.ifIndex === nic && address.ip.includes('.')).length,
    1,
  );
  const ours = routes.filter((route) => route.family === 'v4' && route.ifIndex === nic);
  assert.deepEqual(
    ours.map((route) => [route.destination.length, route.gateway, route.metric]),
    [
      [0, '192.0.2.1', 100],
      [24, undefined, 0],
    ],
  );
  assert.deepEqual(changes, [], 'what is there at start is no change');
});

test(
  'two dumps distinguish an address that was changed from one that was removed and added again',
  OPTIONS,
  async (t) => {
    const nic = makeNic(t);
    const { rtnetlink } = await open(t);
    const requests = ['192.0.2.10', '192.0.2.11', '2001:db8::10', '2001:db8::11'].map((each) =>
      add(nic, each),
    );
    assert.deepEqual(messages(await rtnetlink.apply(requests)), ['ok', 'ok', 'ok', 'ok']);
    const dump = async () => {
      const { links, addresses: known, routes } = (await open(t)).rtnetlink.observed();
      return { links: [...links.values()], addresses: [...known.values()], routes };
    };
    const state = new KernelStateCache();
    state.replaceAll(await dump());
    for (const changed of ['192.0.2.10/32', '2001:db8::10/128'])
      ip(`addr change ${changed} dev nic0 valid_lft forever preferred_lft forever`);
    for (const anew of ['192.0.2.11/32', '2001:db8::11/128']) {
      ip(`addr del ${anew} dev nic0`);
      ip(`addr add ${anew} dev nic0`);
    }
    state.replaceAll(await dump());
    const tags = requests.map((request) => {
      const found = state.addresses.get(addressKey(request));
      return [found?.ip, found?.protocol, found?.hasLostProtocolTag];
    });
    assert.deepEqual(tags, [
      ['192.0.2.10', 108, true],
      ['192.0.2.11', undefined, undefined],
      ['2001:db8::10', 108, true],
      ['2001:db8::11', undefined, undefined],
    ]);
  },
);

test('apply() adds addresses with flags, lifetimes and tag, as ip sees them', OPTIONS, async (t) => {
  const nic = makeNic(t);
  const { rtnetlink } = await open(t);
  const requests = [add(nic, '192.0.2.10'), add(nic, '2001:db8::10')];
  assert.deepEqual(messages(await rtnetlink.apply(requests)), ['ok', 'ok']);
  for (const local of ['192.0.2.10', '2001:db8::10']) {
    const found = addresses().find((address) => address.local === local);
    assert.ok(found !== undefined && found.noprefixroute === true && found.tentative === undefined);
    assert.equal(found.prefixlen, local.includes(':') ? 128 : 32);
    assert.ok(found.valid_life_time > 240 && found.valid_life_time <= 300);
    assert.equal(found.preferred_life_time, found.valid_life_time);
  }
  const key = `${nic} 192.0.2.10/32` as never;
  const observed = await waitFor(() => rtnetlink.observed().addresses.get(key), { describe: key });
  assert.equal(observed.protocol, 108);
  assert.equal(observed.flags & NOPREFIXROUTE, NOPREFIXROUTE);
  assert.deepEqual(messages(await rtnetlink.apply(requests.map(remove))), ['ok', 'ok']);
  assert.equal(hasAddress('192.0.2.10/32'), false);
});

test(
  'apply() reports each failure with the kernel’s message, and applies the other requests',
  OPTIONS,
  async (t) => {
    const nic = makeNic(t);
    const { rtnetlink } = await open(t);
    const outcomes = await rtnetlink.apply([
      add(nic, '192.0.2.10'),
      add(nic, '192.0.2.10'),
      add(99_999 as IfIndex, '192.0.2.11'),
      remove(add(nic, '192.0.2.12')),
      add(nic, '127.0.0.9', 30),
      add(nic, '2001:db8::10'),
      add(nic, '2001:db8::10'),
      add(nic, '192.0.2.13'),
    ]);
    // The texts come from the kernel. Versions before 6.4 have fewer of them.
    const expected = [
      /^ok$/,
      /^add 192\.0\.2\.10\/32 on nic0: EEXIST(: ipv4: Address already assigned)?$/,
      /^add 192\.0\.2\.11\/32 on interface 99999: ENODEV(: ipv4: Device not found)?$/,
      /^delete 192\.0\.2\.12\/32 on nic0: EADDRNOTAVAIL(: ipv4: Address not found)?$/,
      /^ok$/,
      /^ok$/,
      /^add 2001:db8::10\/128 on nic0: EEXIST(: ipv6: address already assigned)?$/,
      /^ok$/,
    ];
    const texts = messages(outcomes);
    assert.equal(texts.length, expected.length);
    for (const [at, pattern] of expected.entries()) assert.match(texts[at] ?? '', pattern);
    assert.ok(hasAddress('192.0.2.13/32'));
  },
);

test('apply() with replace renews an address and creates an absent one', OPTIONS, async (t) => {
  const nic = makeNic(t);
  const { rtnetlink } = await open(t);
  for (const text of ['192.0.2.10', '2001:db8::10']) {
    await rtnetlink.apply([add(nic, text, 20)]);
    const renewal = { ...add(nic, text, 300), kind: 'replace' as const };
    assert.deepEqual(messages(await rtnetlink.apply([renewal])), ['ok']);
    const found = addresses().filter((address) => address.local === text);
    assert.equal(found.length, 1);
    assert.ok((found[0]?.valid_life_time ?? 0) > 250);
  }
  const absent = { ...add(nic, '192.0.2.11'), kind: 'replace' as const };
  assert.deepEqual(messages(await rtnetlink.apply([absent])), ['ok']);
  assert.ok(hasAddress('192.0.2.11/32'), 'which is why a renewal needs a deadline');
});

test('apply() sends nothing after its deadline', OPTIONS, async (t) => {
  const nic = makeNic(t);
  const { rtnetlink } = await open(t);
  const requests = many(nic, 1_000);
  const outcomes = await rtnetlink.apply(requests, { deadline: instant(bootTimeMs() - 1) });
  assert.equal(outcomes.length, 1_000);
  assert.ok(outcomes.every((outcome) => !outcome.ok && outcome.errno === 'ETIME'));
  assert.match(messages(outcomes)[0] ?? '', /^add 10\.9\.0\.0\/32 on nic0: ETIME: .*not sent/);
  assert.equal(hasAddress('10.9.0.0/32'), false);
  const inTime = await rtnetlink.apply(requests.slice(0, 1), {
    deadline: instant(bootTimeMs() + TIMEOUT_MS),
  });
  assert.deepEqual(messages(inTime), ['ok']);
});

test('an address that expires in the kernel is reported as gone', OPTIONS, async (t) => {
  const nic = makeNic(t);
  const { rtnetlink, changes } = await open(t);
  await rtnetlink.apply([add(nic, '192.0.2.10', 1), add(nic, '2001:db8::10', 1)]);
  const gone = () => changes.flatMap((each) => each.addresses.gone.map((address) => address.ip)).sort();
  await waitFor(() => gone().length === 2, { describe: 'both to expire' });
  assert.deepEqual(gone(), ['192.0.2.10', '2001:db8::10']);
});

test(
  'the observed state follows a link that goes down, is renamed and is deleted, with its routes and addresses',
  OPTIONS,
  async (t) => {
    const nic = makeNic(t);
    const { rtnetlink, changes } = await open(t);
    const state = rtnetlink.observed();
    const hasDefault = () => state.routes.some((route) => route.destination.length === 0);
    ip('link set nic0 down');
    await waitFor(() => !hasDefault(), { describe: 'the default route to be known as gone' });
    ip('link set nic0 name lan0');
    await waitFor(() => state.links.get(nic)?.name === 'lan0', { describe: 'the new name' });
    ip('link set lan0 up');
    ip('route add default via 192.0.2.1 dev lan0');
    await waitFor(hasDefault, { describe: 'the default route to be known again' });
    assert.ok(changes.some((each) => each.routesChanged));
    ip('link del lan0');
    await waitFor(() => !state.links.has(nic), { describe: 'the link to be known as gone' });
    assert.equal([...state.addresses.values()].filter((address) => address.ifIndex === nic).length, 0);
  },
);

test('a link that leaves its bridge is not reported as gone', OPTIONS, async (t) => {
  const nic = makeNic(t);
  ip('link add br0 type bridge');
  t.after(() => ip('link del br0'));
  ip('link set nic0 master br0');
  const { rtnetlink } = await open(t);
  const state = rtnetlink.observed();
  assert.equal(state.links.get(nic)?.master, indexOf('br0'));
  ip('link set nic0 nomaster');
  const left = () => state.links.get(nic)?.master === undefined;
  await waitFor(left, { describe: 'the link to be known as out of the bridge' });
  assert.ok(state.links.has(nic));
});

test('onChange is called at most once per event loop turn, with all changes', OPTIONS, async (t) => {
  const nic = makeNic(t);
  const { changes } = await open(t);
  // All notifications are queued before this process reads the first one.
  ipBatch(many(nic, 50).map((request) => `addr add ${request.ip}/32 dev nic0`));
  const told = () => changes.flatMap((each) => each.addresses.present).length;
  await waitFor(() => told() === 50, { describe: '50 addresses' });
  assert.ok(changes.length <= 5, `${changes.length} calls for 50 addresses`);
});

test('a new dump replaces lost notifications', OPTIONS, async (t) => {
  const nic = makeNic(t);
  await open(t).then(async ({ rtnetlink }) => rtnetlink.apply(many(nic, 100)));
  const { rtnetlink, changes } = await open(t, { notificationBufferBytes: 4_096 });
  // This process reads nothing while a child process makes the changes, so its receive buffer overflows: ENOBUFS.
  ipBatch([
    ...many(nic, 100).map((request) => `addr del ${request.ip}/32 dev nic0`),
    ...many(nic, 1_100)
      .slice(100)
      .map((request) => `addr add ${request.ip}/32 dev nic0 noprefixroute`),
  ]);
  const state = rtnetlink.observed();
  const known = () => [...state.addresses.values()].filter((address) => address.ip.startsWith('10.9.'));
  await waitFor(() => known().length === 1_000, { describe: 'the state to be true again' });
  assert.ok(rtnetlink.counters().resynchronisations >= 1);
  await waitFor(() => changes.flatMap((each) => each.addresses.gone).length === 100, {
    describe: 'those that went to be told as gone',
  });
  const present = new Set(changes.flatMap((each) => each.addresses.present.map((address) => address.ip)));
  assert.equal(present.size, 1_000);
});

test('a dump is repeated when the kernel’s tables change during it', OPTIONS, async (t) => {
  const nic = makeNic(t);
  const { rtnetlink: first } = await open(t);
  await first.apply(many(nic, 3_000));
  first.close();
  const churn =
    'while :; do ip addr add 198.51.100.1/32 dev peer0; ip addr del 198.51.100.1/32 dev peer0; done';
  const child = spawn('sh', ['-c', `${churn} 2>/dev/null`], { stdio: 'ignore' });
  t.after(() => child.kill());
  let interrupted = 0;
  while (interrupted === 0) {
    t.signal.throwIfAborted();
    const { rtnetlink } = await open(t);
    interrupted += rtnetlink.counters().interruptedDumps;
    const known = [...rtnetlink.observed().addresses.values()];
    assert.equal(known.filter((address) => address.ip.startsWith('10.9.')).length, 3_000);
    rtnetlink.close();
  }
});

test('close() ends all pending requests, and no caller waits forever', OPTIONS, async (t) => {
  const nic = makeNic(t);
  const { rtnetlink } = await open(t);
  const first = rtnetlink.apply(many(nic, 2_000));
  const second = rtnetlink.apply(many(nic, 10));
  setImmediate(() => rtnetlink.close());
  const outcomes = [...(await first), ...(await second)];
  assert.equal(outcomes.length, 2_010);
  const failures = outcomes.flatMap((outcome) => (outcome.ok ? [] : [outcome.errno]));
  assert.ok(failures.length > 0 && failures.every((errno) => errno === 'ECANCELED'));
});

test('two concurrent apply() calls each get their own outcomes, in order', OPTIONS, async (t) => {
  const nic = makeNic(t);
  const { rtnetlink } = await open(t);
  const request = add(nic, '192.0.2.10');
  const outcomes = await Promise.all([
    rtnetlink.apply([request]),
    rtnetlink.apply([request]),
    rtnetlink.apply([remove(request)]),
    rtnetlink.apply([]),
  ]);
  const codes = outcomes.map((each) => each.map((outcome) => (outcome.ok ? 'ok' : outcome.errno)));
  assert.deepEqual(codes, [['ok'], ['EEXIST'], ['ok'], []]);
});

test(
  'without CAP_NET_ADMIN the state is readable, and each request fails with the missing capability',
  OPTIONS,
  async (t) => {
    const nic = makeNic(t);
    const script = `
    import { Rtnetlink } from '${new URL('../../../src/iface/io/netlink/rtnetlink.ts', import.meta.url).href}';
    const logger = { debug() {}, info() {}, warn() {}, error() {} };
    const rtnetlink = new Rtnetlink({ logger, onChange() {} });
    const { links } = await rtnetlink.start();
    const outcomes = await rtnetlink.apply(${JSON.stringify([add(nic, '192.0.2.10'), remove(add(nic, '192.0.2.2'))])});
    console.log(JSON.stringify([links.size, ...outcomes.map((outcome) => outcome.message)]));
    rtnetlink.close();`;
    const node = [process.execPath, '--input-type=module', '-e', script];
    const printed = run('setpriv', '--bounding-set=-net_admin', '--inh-caps=-net_admin', ...node);
    const [count, added, deleted] = JSON.parse(printed);
    assert.equal(count, 3);
    assert.match(added, /^add 192\.0\.2\.10\/32 on nic0: EPERM: .*CAP_NET_ADMIN$/);
    assert.match(deleted, /^delete 192\.0\.2\.2\/32 on nic0: EPERM: .*CAP_NET_ADMIN$/);
  },
);

test(
  'a /32 next to the host’s own address does not change the host’s route and source address',
  OPTIONS,
  async (t) => {
    const nic = makeNic(t);
    run('sysctl', '-qw', 'net.ipv4.conf.nic0.promote_secondaries=0');
    const { rtnetlink } = await open(t);
    const source = () => /src (\S+)/.exec(ip('route get 192.0.2.77'))?.[1];
    const connected = () => ip('route show dev nic0 192.0.2.0/24');
    const before = [source(), connected()];
    const vip = add(nic, '192.0.2.10');
    // Add the address after the host's own.
    await rtnetlink.apply([vip]);
    assert.deepEqual([source(), connected()], before);
    // Remove the host's own address and add it again, so that the /32 was there first.
    ip('addr del 192.0.2.2/24 dev nic0');
    assert.ok(hasAddress('192.0.2.10/32'));
    ip('addr add 192.0.2.2/24 dev nic0');
    assert.deepEqual([source(), connected()], before);
    // Remove the /32.
    await rtnetlink.apply([remove(vip)]);
    assert.deepEqual([source(), connected()], before);
    assert.ok(hasAddress('192.0.2.2/24'));
  },
);

test('thousands of addresses can be added, observed, read at start and removed', OPTIONS, async (t) => {
  const nic = makeNic(t);
  const { rtnetlink } = await open(t);
  const requests = many(nic, MANY);
  const state = rtnetlink.observed();
  const base = state.addresses.size;
  assert.ok((await rtnetlink.apply(requests)).every((outcome) => outcome.ok));
  await waitFor(() => state.addresses.size === base + MANY, { describe: 'all to be known' });
  const { rtnetlink: second } = await open(t);
  assert.equal(second.observed().addresses.size, base + MANY);
  assert.ok((await rtnetlink.apply(requests.map(remove))).every((outcome) => outcome.ok));
  await waitFor(() => state.addresses.size === base, { describe: 'all to be known as gone' });
  assert.equal(rtnetlink.counters().resynchronisations, 0, 'no notification was lost on the way');
});

test('the process can exit after close()', OPTIONS, async () => {
  const script = `
    import { Rtnetlink } from '${new URL('../../../src/iface/io/netlink/rtnetlink.ts', import.meta.url).href}';
    const logger = { debug() {}, info() {}, warn() {}, error() {} };
    const rtnetlink = new Rtnetlink({ logger, onChange() {} });
    await rtnetlink.start();
    rtnetlink.close();`;
  const child = spawn(process.execPath, ['--input-type=module', '-e', script], { stdio: 'inherit' });
  const [status] = await once(child, 'exit');
  assert.equal(status, 0);
});
