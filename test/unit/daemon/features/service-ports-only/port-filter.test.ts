import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ARP_TABLE_ONLY } from '../../../../../src/daemon/features/service-ports-only/io/filter-driver.ts';
import {
  FIRST_LIST_GRACE_MS,
  PortFilter,
} from '../../../../../src/daemon/features/service-ports-only/io/port-filter.ts';
import { EMPTY_HOST } from '../../../../../src/iface/host/nic-selection.ts';
import { addressKey } from '../../../../../src/iface/host/observed.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { instant } from '../../../../../src/lib/time.ts';
import { dmzHost, type HostCase } from '../../../../support/dmz-host.ts';
import { waitFor } from '../../../../support/wait.ts';

test('rules that the kernel rejects are reported, and retried without another plan', async (t) => {
  let refusal: string | undefined = 'ENOENT';
  const filter = new PortFilter({
    currentConfig: () => ({ servicePortsOnly: true, pools: [] }),
    host: () => EMPTY_HOST,
    observed: () => ({ links: new Map(), addresses: new Map() }),
    nodeIps: () => [],
    services: () => new Map(),
    watches: () => [],
    lacksKubeProxy: () => false,
    driver: {
      hasEarlierRules: false,
      update: async () => refusal,
      remove: async () => {},
      close: async () => {},
    },
    logger: SILENT_LOGGER,
    // Long ago, so that the next attempt is due at once.
    now: () => instant(-1e9),
  });
  t.after(() => filter.close());
  filter.start();
  filter.apply({ addresses: [] });
  await waitFor(() => filter.problems().length > 0, { describe: 'the problem' });
  assert.match(filter.problems()[0]?.text ?? '', /^service_ports_only is not in effect: .*ENOENT/);
  refusal = `${ARP_TABLE_ONLY}EPERM`;
  await waitFor(() => filter.problems()[0]?.text.includes('EPERM'), { describe: 'the second reason' });
  assert.deepEqual(
    filter.problems().map(({ args }) => args),
    [{ variant: 'arp', reason: 'EPERM' }],
  );
  refusal = undefined;
  await waitFor(() => filter.problems().length === 0, { describe: 'the end of the problem' });
});

test('the filter is stale while the watch of Services fails, or its first list is overdue', (t) => {
  const usual = { isOn: true, nowMs: 0, synced: true, error: undefined as string | undefined };
  let state = usual;
  const filter = new PortFilter({
    currentConfig: () => ({ servicePortsOnly: state.isOn, pools: [] }),
    host: () => EMPTY_HOST,
    observed: () => ({ links: new Map(), addresses: new Map() }),
    nodeIps: () => [],
    services: () => new Map(),
    watches: () => [
      { resource: 'nodes', synced: false, error: 'forbidden' },
      { resource: 'services', ...state },
    ],
    lacksKubeProxy: () => false,
    driver: {
      hasEarlierRules: false,
      update: async () => undefined,
      remove: async () => {},
      close: async () => {},
    },
    logger: SILENT_LOGGER,
    now: () => instant(state.nowMs),
  });
  t.after(() => filter.close());
  filter.start();
  for (const [change, codes] of [
    [{ nowMs: FIRST_LIST_GRACE_MS }, []],
    [{ synced: false, nowMs: FIRST_LIST_GRACE_MS - 1 }, []],
    [{ synced: false, nowMs: FIRST_LIST_GRACE_MS }, ['port-filter-stale']],
    [{ synced: false, error: 'connection refused' }, ['port-filter-stale']],
    [{ error: 'the token has expired' }, ['port-filter-stale']],
    [{ error: 'the token has expired', isOn: false }, []],
  ] as const) {
    state = { ...usual, ...change };
    assert.deepEqual(
      filter.problems().map(({ code }) => code),
      codes,
      JSON.stringify(change),
    );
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
