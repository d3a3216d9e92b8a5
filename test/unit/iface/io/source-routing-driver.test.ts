import assert from 'node:assert/strict';
import { openSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import {
  freeAddressTable,
  replyMarkTable,
} from '../../../../src/daemon/controllers/network/routing-tables.ts';
import { buildHostView, hasLbdTag } from '../../../../src/iface/host/nic-selection.ts';
import { NO_KERNEL_CHANGES } from '../../../../src/iface/host/observed.ts';
import {
  SourceRoutingDriver,
  type SourceRoutingDriverOptions,
} from '../../../../src/iface/io/source-routing-driver.ts';
import { wantedBypass } from '../../../../src/iface/routed/bypass.ts';
import type { SourceRequest, SourceRoute, SourceRule } from '../../../../src/iface/source-routing.ts';
import type { KernelRoute, KernelRule } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { type Logger, SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { fail, ok } from '../../../../src/lib/result.ts';
import { defaultRoute, ETH1, kernelAddress, link } from '../../../support/fake-host.ts';
import { sleep, waitFor } from '../../../support/wait.ts';
import { temporaryDirectory } from '../../cli/support/fake-daemon.ts';
import { prefix } from '../routed-kernel.ts';

/** Shorter than the pause after a failed attempt. */
const FAULT_MS = 300;

/** A kernel that keeps rules and routes and refuses the requests that the test selects. */
class Kernel {
  rules: readonly SourceRule[] = [];
  routes: readonly SourceRoute[] = [];
  foreign: readonly KernelRule[] = [];
  chosenRoute: KernelRoute | undefined;
  readonly asked: string[] = [];
  refused: { readonly kind: SourceRequest['kind']; readonly errno: string } | undefined;
  closed = false;

  subscribe(): void {}

  async read() {
    return ok({ rules: this.rules, routes: this.routes, foreign: this.foreign });
  }

  async lookUp() {
    return this.chosenRoute === undefined ? fail('ENETUNREACH') : ok(this.chosenRoute);
  }

  async apply(request: SourceRequest): Promise<string | undefined> {
    this.asked.push(request.kind);
    if (this.refused?.kind === request.kind) return `${request.kind}: ${this.refused.errno}: as told`;
    switch (request.kind) {
      case 'add-rule':
        this.rules = [...this.rules, request.rule];
        break;
      case 'delete-rule':
        this.rules = this.rules.filter((rule) => rule !== request.rule);
        break;
      case 'replace-source-route':
        this.routes = [...this.routes.filter(({ table }) => table !== request.route.table), request.route];
        break;
      case 'delete-source-route':
        this.routes = this.routes.filter((route) => route !== request.route);
        break;
      default:
        request satisfies never;
    }
    return undefined;
  }

  close(): void {
    this.closed = true;
  }
}

const ROUTES = [{ ...defaultRoute(ETH1, '10.1.0.1' as Ip), metric: 200 }];
const HOST = buildHostView(
  {
    links: [link(ETH1, 'eth1')],
    addresses: [kernelAddress(ETH1, '10.1.0.2' as Ip, 24, undefined, Number.POSITIVE_INFINITY)],
    routes: ROUTES,
  },
  { interfaces: ['eth*'] },
  hasLbdTag,
  new Map(),
);

function start(
  bypass?: SourceRoutingDriverOptions['bypass'],
  freeAddresses?: SourceRoutingDriverOptions['freeAddresses'],
  marks?: SourceRoutingDriverOptions['marks'],
  more: Partial<SourceRoutingDriverOptions> = {},
) {
  const kernel = new Kernel();
  const warnings: unknown[] = [];
  const ignore = () => {};
  const logger = {
    debug: ignore,
    info: ignore,
    error: ignore,
    warn: (...line: unknown[]) => warnings.push(line),
    problemsChanged: () => warnings.push(['problem']),
  };
  let isWanted = true;
  const driver = new SourceRoutingDriver({
    settings: () => (isWanted ? [{ name: 'eth1', gateways: [] }] : []),
    host: () => HOST,
    routes: () => ROUTES,
    logger: logger as unknown as Logger,
    kernel,
    ...(bypass === undefined ? {} : { bypass }),
    ...(freeAddresses === undefined ? {} : { freeAddresses }),
    ...(marks === undefined ? {} : { marks }),
    ...more,
  });
  const want = (is: boolean) => {
    isWanted = is;
    driver.hostChanged();
  };
  return { driver, kernel, warnings, want };
}

const ADDING = ['add-rule', 'replace-source-route'] as const;
const REMOVING = ['delete-rule', 'delete-source-route'] as const;
const ERRNOS = ['EPERM', 'ENODEV', 'ENETUNREACH', 'ENOBUFS', 'ENOMEM', 'EINVAL', 'EOPNOTSUPP', 'EIO'];

for (const kind of ADDING) {
  test(`a refused request ${kind} is shown in status, logged once, retried once a second, and succeeds when the fault is over`, async () => {
    await Promise.all(
      ERRNOS.map(async (errno) => {
        const { driver, kernel, warnings, want } = start();
        kernel.refused = { kind, errno };
        const startedAt = performance.now();
        const requests = () => kernel.asked.filter((each) => each === kind).length;
        want(true);
        await sleep(FAULT_MS);
        const before = requests();
        await waitFor(() => requests() > before, { describe: 'another attempt' });
        const problem = driver.faults().errors.join();
        assert.equal(problem, `${kind}: ${errno}: as told`);
        assert.equal(warnings.length, 1, JSON.stringify(warnings));
        // Each attempt has two requests at most.
        const attempts = 2 + Math.floor((performance.now() - startedAt) / 1_000);
        assert.ok(requests() <= 2 * attempts, `${requests()} requests for ${errno}`);
        kernel.refused = undefined;
        await waitFor(() => driver.faults().errors.length === 0, { describe: 'an end of it' });
        assert.deepEqual([kernel.rules.length, kernel.routes.length, driver.repairs], [2, 1, 0]);
        driver.close();
        assert.ok(kernel.closed);
      }),
    );
  });
}

for (const kind of REMOVING) {
  test(`a refused request ${kind} is retried once a second, and succeeds when the fault is over`, async () => {
    await Promise.all(
      ERRNOS.map(async (errno) => {
        const { driver, kernel, want } = start();
        want(true);
        await waitFor(() => kernel.rules.length === 2, { describe: 'the rules' });
        kernel.refused = { kind, errno };
        want(false);
        await waitFor(() => driver.faults().errors.length > 0, { describe: 'the problem' });
        assert.match(driver.faults().errors.join(), new RegExp(`^${kind}: ${errno}`));
        kernel.refused = undefined;
        await waitFor(() => driver.faults().errors.length === 0, { describe: 'an end of it' });
        assert.deepEqual([kernel.rules, kernel.routes], [[], []]);
        driver.close();
      }),
    );
  });
}

test('the driver lists the aggregates whose rules the kernel rejects, until it accepts them', async () => {
  const aggregate = prefix('203.0.113.0/24');
  const bypass = wantedBypass({
    aggregates: [aggregate],
    routes: [],
    routerNics: [],
    link: 'kube-lb0',
    sourceRouting: [],
  });
  const { driver, kernel } = start({ wanted: () => bypass, limitError: undefined });
  kernel.refused = { kind: 'add-rule', errno: 'EOPNOTSUPP' };
  await driver.syncNow();
  assert.deepEqual(driver.refused, [aggregate, aggregate]);
  kernel.refused = undefined;
  await waitFor(() => driver.refused.length === 0, { describe: 'an end of it' });
  driver.close();
});

test('status reports that packets for unallocated addresses loop back when the kernel rejects the drop rules', async (t) => {
  const options = { aggregates: [prefix('203.0.113.0/24')], routes: [], link: 'kube-lb0', sourceRouting: [] };
  let bypass = wantedBypass({ ...options, routerNics: ['eth1'] });
  const warnings: string[] = [];
  const problemsChanged = () => void warnings.push('problem');
  // No answer can be read from it.
  const descriptor = openSync(join(temporaryDirectory(t), 'socket'), 'w');
  const store = { descriptor, keep: () => {}, drop: () => {} };
  const freeAddresses = freeAddressTable(store, { ...SILENT_LOGGER, problemsChanged });
  const { driver } = start({ wanted: () => bypass, limitError: undefined }, freeAddresses);
  await driver.syncNow();
  assert.match(
    driver.faults().errors.join(),
    /^drop packets for free addresses of aggregates, so they go back to the router: .*ENOTSOCK/,
  );
  assert.deepEqual(warnings, ['problem']);
  bypass = wantedBypass({ ...options, aggregates: [], routerNics: [] });
  await driver.syncNow();
  assert.deepEqual(driver.faults().errors, []);
  driver.close();
});

test('without nftables, the rules by source address are added, and status says what is missing', async (t) => {
  const descriptor = openSync(join(temporaryDirectory(t), 'socket'), 'w');
  const { table } = replyMarkTable({ descriptor, keep: () => {}, drop: () => {} }, SILENT_LOGGER);
  const { driver, kernel } = start(undefined, undefined, { mask: () => 0x7c, table });
  await driver.syncNow();
  assert.ok(kernel.rules.some(({ priority }) => priority === 10_801));
  assert.match(driver.faults().errors.join(), /^mark connections, so replies from pods .*: .*ENOTSOCK/);
  driver.close();
});

/** A driver that has only an automatic path, whose router's MAC is known while `router.mac` is set. */
function startAutomatic(tableProblems: readonly string[] = [], host = HOST) {
  const router: { mac: Mac | undefined } = { mac: '02:00:00:00:00:01' as Mac };
  const table = { set: async () => {}, problems: () => tableProblems, close: async () => {} };
  const path = {
    interface: 'eth1',
    ifIndex: ETH1,
    family: 'v6',
    subnets: [],
    gateway: 'fe80::1' as Ip,
  } as const;
  const started = start(
    undefined,
    undefined,
    { mask: () => 0x7c, table },
    {
      settings: () => [],
      host: () => host,
      automaticPaths: () => [
        { ...path, table: 117_000_001, sharesDefaultRoute: false, automatic: { vips: [] } },
      ],
      routerMacs: {
        follow: async (paths) => paths.map((each) => ({ ...each, automatic: { vips: [], mac: router.mac } })),
        isSilent: () => false,
        close: () => {},
      },
    },
  );
  return { ...started, router };
}

test('an automatic path that cannot work gets no rule, and causes no problem and no warning', async () => {
  const refused = startAutomatic();
  refused.kernel.refused = { kind: 'add-rule', errno: 'EOPNOTSUPP' };
  const withoutNftables = startAutomatic(['mark connections: EOPNOTSUPP']);
  const withCilium = startAutomatic([], { ...HOST, isCiliumNode: true });
  for (const { driver, kernel, warnings } of [refused, withoutNftables, withCilium]) {
    await driver.syncNow();
    driver.close();
    assert.deepEqual(
      [kernel.rules, driver.faults(), warnings],
      [[], { gateways: [], obstacles: [], errors: [] }, []],
    );
  }
  assert.ok(refused.kernel.asked.includes('add-rule'));
});

test("an automatic path gets its rules when its router's MAC is known, which is no repair", async () => {
  const { driver, kernel, router, warnings } = startAutomatic();
  const { mac } = router;
  router.mac = undefined;
  await driver.syncNow();
  assert.deepEqual(kernel.asked, []);
  router.mac = mac;
  const links = { present: [link(ETH1, 'eth1')], gone: [] };
  driver.kernelChanged({ ...NO_KERNEL_CHANGES, links });
  await driver.syncNow();
  driver.close();
  assert.equal(kernel.rules.length, 5);
  assert.deepEqual([driver.repairs, warnings], [0, []]);
});

const FOREIGN = {
  priority: 100,
  from: prefix('::/0'),
  table: 7,
  protocol: 0,
  suppressPrefixLength: undefined,
};

async function syncBeside({ driver, kernel }: ReturnType<typeof start>, foreign: readonly KernelRule[]) {
  kernel.foreign = foreign;
  driver.kernelChanged({ ...NO_KERNEL_CHANGES, links: { present: [link(ETH1, 'eth1')], gone: [] } });
  await driver.syncNow();
  return driver.faults().obstacles.join();
}

test("an automatic path gives way to another program's mark, and status says when no mark is left", async (context) => {
  const started = startAutomatic();
  const { driver, kernel, warnings } = started;
  context.after(() => driver.close());
  const marks = () => [...new Set(kernel.rules.flatMap(({ mark }) => mark?.value ?? []))];
  assert.deepEqual([await syncBeside(started, []), marks()], ['', [0x78, 0x7c]]);
  const other = { ...FOREIGN, mark: { value: 0x78, mask: 0xffff_ffff } };
  assert.deepEqual([await syncBeside(started, [other]), marks()], ['', [0x70, 0x74]]);
  assert.match(
    await syncBeside(started, [other, { ...FOREIGN, priority: 200, mark: { value: 0, mask: 0xff } }]),
    /IPv6 replies .* on eth1 .* rule 200 \(fwmark 0x0\/0xff\) conflicts .* reply_mark_mask .* source_routing = false/,
  );
  assert.deepEqual(marks(), []);
  assert.deepEqual([await syncBeside(started, []), marks().length], ['', 2]);
  assert.deepEqual([driver.repairs, warnings], [0, []]);
});

test("status names an earlier rule that takes an automatic path's replies elsewhere", async (context) => {
  const started = startAutomatic();
  context.after(() => started.driver.close());
  started.kernel.chosenRoute = { ...defaultRoute(ETH1, 'fe80::2' as Ip), table: 7 };
  assert.match(await syncBeside(started, [FOREIGN]), /rule 100 \(lookup 7\) comes before lbd's/);
  for (const harmless of [{ priority: 32_000 }, { table: 8 }, { from: prefix('0.0.0.0/0') }])
    assert.equal(await syncBeside(started, [{ ...FOREIGN, ...harmless }]), '');
  started.kernel.chosenRoute = { ...defaultRoute(ETH1, 'fe80::1' as Ip), table: 7 };
  assert.equal(await syncBeside(started, [FOREIGN]), '');
});

test('the listener learns when an automatic path comes into use, and when the last one is gone', async () => {
  const { driver } = startAutomatic();
  let calls = 0;
  driver.onAutomaticChanged(() => {
    calls += 1;
  });
  await driver.syncNow();
  assert.equal(calls, 1);
  await driver.removeAll();
  driver.close();
  assert.equal(calls, 2);
});
