import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { ARP_TABLE_ONLY } from '../../../../src/features/service-ports-only/io/filter-driver.ts';
import {
  FIRST_LIST_GRACE_MS,
  PortFilter,
} from '../../../../src/features/service-ports-only/io/port-filter.ts';
import { EMPTY_HOST } from '../../../../src/iface/host/nic-selection.ts';
import { addressKey } from '../../../../src/iface/host/observed.ts';
import { serviceItem } from '../../../../src/kube/objects.ts';
import type { Service, ServiceKey } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { ListedMap } from '../../../../src/lib/reuse/listed-map.ts';
import { instant } from '../../../../src/lib/time.ts';
import { ownLoopTurn } from '../../../../src/sys/time-slices.ts';
import { dmzHost, type HostCase } from '../../../support/dmz-host.ts';
import { sleep, waitFor } from '../../../support/wait.ts';
import { stopClocks } from '../../stop-clocks.ts';

const VIP = '192.0.2.1';
const WEB = serviceItem({
  metadata: { namespace: 'a', name: 'web', resourceVersion: '1' },
  spec: { type: 'LoadBalancer' },
})?.value;

/** A filter on a host without VIP networks. A test changes its surroundings through the result. */
function start(t: TestContext, servicePortsOnly: boolean | undefined) {
  assert.ok(WEB);
  const world = {
    refusal: undefined as string | undefined,
    watch: { synced: true, error: undefined as string | undefined },
    nowMs: 0,
    /** The VIPs of the last update, or `removed`. */
    programmed: undefined as string | undefined,
  };
  const services = new ListedMap<ServiceKey, Service>();
  services.set(WEB.key, WEB);
  const driver = {
    hasEarlierRules: false,
    hasOutdatedRules: false,
    update: async (vips: ReadonlyMap<Ip, unknown>) => {
      world.programmed = [...vips.keys()].join();
      return world.refusal;
    },
    remove: async () => {
      world.programmed = 'removed';
    },
    close: async () => {},
  };
  const filter = new PortFilter({
    currentConfig: () => ({ ...(servicePortsOnly !== undefined && { servicePortsOnly }), pools: [] }),
    host: () => EMPTY_HOST,
    observed: () => ({ links: new Map(), addresses: new Map() }),
    nodeIps: () => [],
    services: () => services,
    watches: () => [
      { resource: 'nodes', synced: false, error: 'forbidden' },
      { resource: 'services', ...world.watch },
    ],
    lacksKubeProxy: () => false,
    driver,
    logger: SILENT_LOGGER,
    now: () => instant(world.nowMs),
  });
  t.after(() => filter.close());
  filter.start();
  const plan = async (...ips: string[]) => {
    filter.apply({
      addresses: ips.map((ip) => ({ ip: ip as Ip, services: [WEB.key] })),
      areServicesListed: world.watch.synced,
    });
    await waitFor(() => world.programmed !== undefined, { describe: 'an update' });
  };
  return { filter, driver, services, world, plan, codes: () => filter.problems().map(({ code }) => code) };
}

test('VIPs are filtered unless service_ports_only is false', async (t) => {
  for (const [key, expected] of [
    [undefined, VIP],
    [true, VIP],
    [false, 'removed'],
  ] as const) {
    const { world, plan } = start(t, key);
    await plan(VIP);
    assert.equal(world.programmed, expected);
  }
});

test('a VIP has a filter to explain only if the filter is on, and the kernel has accepted it', async (t) => {
  for (const [key, refusal, expected] of [
    [true, undefined, []],
    [false, undefined, undefined],
    [true, 'ENOENT', undefined],
  ] as const) {
    const { filter, world, plan } = start(t, key);
    world.refusal = refusal;
    await plan(VIP);
    assert.deepEqual(filter.filterOf(VIP as Ip)?.ports, expected);
  }
});

test('a plan causes an update only if the VIPs, their ports or the state of the list of Services have changed', async (t) => {
  assert.ok(WEB);
  const { filter, services, world } = start(t, undefined);
  const addresses = [{ ip: VIP as Ip, services: [WEB.key] }];
  for (const change of [
    () => (world.watch.synced = false),
    () => (world.watch.synced = true),
    () => services.set(WEB.key, { ...WEB, ports: [{ protocol: 'TCP', port: 443 }] }),
  ]) {
    change();
    world.programmed = undefined;
    filter.apply({ addresses, areServicesListed: world.watch.synced });
    await waitFor(() => world.programmed !== undefined, { describe: 'an update' });
  }
  world.programmed = undefined;
  services.set(WEB.key, { ...WEB, ports: [{ protocol: 'TCP', port: 443 }], conditions: {} });
  const pending = 'a/pending' as ServiceKey;
  services.set(pending, { ...WEB, key: pending });
  filter.apply({ addresses, areServicesListed: world.watch.synced });
  await sleep(200);
  assert.equal(world.programmed, undefined);
});

test("the previous process's rules are replaced without the rate limit once the Services are listed", async (t) => {
  assert.ok(WEB);
  // Without clock and timers, a rate-limited sync never starts.
  stopClocks(t, 'performance');
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const { filter, driver, world } = start(t, undefined);
  driver.hasEarlierRules = true;
  const programmed = async () => {
    for (let count = 0; count < 20; count++) await ownLoopTurn();
    return world.programmed;
  };
  assert.equal(await programmed(), undefined);
  filter.apply({ addresses: [{ ip: VIP as Ip, services: [WEB.key] }], areServicesListed: true });
  assert.equal(await programmed(), VIP);
});

test("the previous process's rules outlast a plan from the cache file, even if the list has arrived since", async (t) => {
  assert.ok(WEB);
  const { filter, driver, world } = start(t, undefined);
  driver.hasEarlierRules = true;
  filter.apply({ addresses: [{ ip: VIP as Ip, services: [WEB.key] }], areServicesListed: false });
  // The queue runs the sync that `start()` has requested, and `close()` waits for its end.
  await turn();
  await filter.close();
  assert.equal(world.programmed, undefined);
});

test('rules that the kernel rejects are reported, and retried without another plan', async (t) => {
  const { filter, world, plan } = start(t, true);
  world.refusal = 'ENOENT';
  await plan(VIP);
  assert.match(filter.problems()[0]?.text ?? '', /^service_ports_only is not in effect: .*ENOENT/);
  world.refusal = `${ARP_TABLE_ONLY}EPERM`;
  await waitFor(() => filter.problems()[0]?.text.includes('EPERM'), { describe: 'the second reason' });
  assert.deepEqual(
    filter.problems().map(({ args }) => args),
    [{ variant: 'arp', reason: 'EPERM' }],
  );
  world.refusal = undefined;
  await waitFor(() => filter.problems().length === 0, { describe: 'the end of the problem' });
});

test('without the key, a rejection is a problem only if outdated rules stay in the kernel', async (t) => {
  const { filter, driver, world, plan, codes } = start(t, undefined);
  world.refusal = 'ENOENT';
  await plan(VIP);
  world.watch.error = 'connection refused';
  assert.deepEqual([codes(), filter.rejection], [[], 'ENOENT']);
  driver.hasOutdatedRules = true;
  assert.deepEqual(codes(), ['ports-not-filtered']);
});

test('the filter is stale while the watch of Services fails, or its first list is overdue', async (t) => {
  const { world, plan, codes } = start(t, true);
  await plan(VIP);
  for (const [nowMs, synced, error, expected] of [
    [FIRST_LIST_GRACE_MS, true, undefined, []],
    [FIRST_LIST_GRACE_MS - 1, false, undefined, []],
    [FIRST_LIST_GRACE_MS, false, undefined, ['port-filter-stale']],
    [0, false, 'connection refused', ['port-filter-stale']],
    [0, true, 'the token has expired', ['port-filter-stale']],
  ] as const) {
    Object.assign(world, { nowMs, watch: { synced, error } });
    assert.deepEqual(codes(), expected, JSON.stringify(world));
  }
});

test('status does not call a filter stale that is off, has no VIP, or is only on by default', async (t) => {
  for (const [key, vips] of [
    [false, [VIP]],
    [true, []],
    [undefined, [VIP]],
  ] as const) {
    const { world, plan, codes } = start(t, key);
    await plan(...vips);
    world.watch.error = 'connection refused';
    assert.deepEqual(codes(), []);
  }
});

test('the log says when a NIC is closed or opened, and status names an address that it has learned', async () => {
  let { config, observed } = dmzHost();
  let updates = 0;
  const lines: string[] = [];
  const log = (fields: object, event: string) => void lines.push([event, ...Object.values(fields)].join(' '));
  const filter = new PortFilter({
    currentConfig: () => config,
    host: () => observed.host,
    observed: () => ({
      links: new Map(),
      addresses: new Map(observed.addresses.map((address) => [addressKey(address), address])),
    }),
    nodeIps: () => [],
    services: () => new Map(),
    watches: () => [],
    lacksKubeProxy: () => false,
    driver: {
      hasEarlierRules: false,
      hasOutdatedRules: false,
      update: async () => void updates++,
      remove: async () => void updates++,
      close: async () => {},
    },
    logger: { ...SILENT_LOGGER, info: log, warn: log },
    now: () => instant(0),
  });
  filter.start();
  const linesAfter = async (given: HostCase) => {
    const before = updates;
    ({ config, observed } = dmzHost(given));
    filter.hostChanged();
    await waitFor(() => updates > before, { describe: 'an update' });
    return [...lines.splice(0), ...filter.problems().map(({ text }) => text)];
  };
  const closed = 'ports.nic-closed eth1';
  try {
    for (const [given, expected] of [
      [{}, closed],
      [
        { onEth1: ['203.0.113.20/27 dynamic'] },
        'eth1 is closed, but got the address 203.0.113.20 from its network, which can reach this host there',
      ],
      [{ onEth1: ['203.0.113.21/27'] }, 'ports.nic-opened eth1 the host uses the address 203.0.113.21 there'],
      [{}, closed],
      [{ pool: '' }, 'ports.nic-opened eth1 it has no VIP network'],
      [{}, closed],
    ] as const)
      assert.deepEqual(await linesAfter(given), [expected]);
  } finally {
    await filter.close();
  }
  assert.deepEqual(lines, ['ports.nic-left eth1']);
});

test('a port that an update saw only between two plans is closed again', async (t) => {
  assert.ok(WEB);
  const { filter, services, world } = start(t, undefined);
  const plan = { addresses: [{ ip: VIP as Ip, services: [WEB.key] }], areServicesListed: true };
  const hasPorts = (count: number) => () => filter.filterOf(VIP as Ip)?.ports.length === count;
  filter.apply(plan);
  services.set(WEB.key, { ...WEB, ports: [{ protocol: 'TCP', port: 443 }] });
  await waitFor(() => world.programmed !== undefined && hasPorts(1)(), { describe: 'the open port' });
  services.set(WEB.key, { ...WEB });
  filter.apply(plan);
  await waitFor(hasPorts(0), { describe: 'the closed port' });
});
