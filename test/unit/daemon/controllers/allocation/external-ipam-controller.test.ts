import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { parseConfig } from '../../../../../src/config/parse.ts';
import type { Config } from '../../../../../src/config/types.ts';
import { ExternalIpamController } from '../../../../../src/daemon/controllers/allocation/external-ipam-controller.ts';
import type { Allocation } from '../../../../../src/ipam/types.ts';
import type { Service } from '../../../../../src/kube/types.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';
import { NetBoxServer } from '../../../../support/stand-ins/netbox.ts';
import { sleep, waitFor } from '../../../../support/wait.ts';
import { buildVipPlan } from '../../../builders/vip-plan.ts';
import { temporaryDirectory } from '../../../cli/support/fake-daemon.ts';
import { run, service, withWritten } from '../../../ipam/fixtures.ts';

const MARK = 'lbd edge-1 3f2a91c0';

const problemTexts = (ipam: ExternalIpamController) => ipam.problems().map(({ text }) => text);

/** The allocator of a cluster with an external IPAM. Its status writes succeed at once. */
class Cluster {
  services: ReadonlyMap<Service['key'], Service> = new Map();
  /** Addresses of which the wire says nothing. */
  unknown: readonly string[] = [];
  readonly netbox: NetBoxServer;
  readonly config: Config;
  ipam: ExternalIpamController;
  #allocations: readonly Allocation[] = [];
  #isPlanned = false;
  #isClosed = false;

  constructor(netbox: NetBoxServer, config: Config) {
    this.netbox = netbox;
    this.config = config;
    this.ipam = this.#start();
  }

  static async create(context: TestContext, pool = 'addresses = ["192.0.2.1-192.0.2.9"]'): Promise<Cluster> {
    const netbox = new NetBoxServer();
    const url = await netbox.listen();
    const tokenFile = join(temporaryDirectory(context), 'token');
    writeFileSync(tokenFile, '0123456789abcdef', { mode: 0o600 });
    const register = `[[ipam]]\nname = "netbox"\ntype = "netbox"\nurl = "${url}"\ntoken_file = "${tokenFile}"\nowner = "edge-1"\n`;
    const parsed = parseConfig(`${register}[[pool]]\nipam = "netbox"\n${pool}\n`, 'f', { hostName: 'edge' });
    assert.ok(parsed.ok, JSON.stringify(parsed));
    const cluster = new Cluster(netbox, parsed.value.config);
    context.after(() => cluster.#close());
    return cluster;
  }

  /** Ends lbd where it is, and starts another one that knows nothing. */
  kill(): void {
    this.ipam.close();
    this.ipam = this.#start();
    this.planSoon();
  }

  set(...services: readonly Service[]): void {
    this.services = new Map(services.map((each) => [each.key, each]));
    this.planSoon();
  }

  addressOf(name: string): string | undefined {
    return [...this.services.values()].find((each) => each.name === name)?.ingress[0]?.ip;
  }

  /** Each record as `192.0.2.1 shop/web`, in order. */
  records(): readonly string[] {
    return this.netbox.records
      .map(
        ({ address, description }) => `${address.replace(/\/.*/, '')} ${description.replace(`${MARK} `, '')}`,
      )
      .sort();
  }

  async until(expected: readonly string[]): Promise<void> {
    const isRight = () => {
      assert.deepEqual(this.records(), expected);
      return true;
    };
    await waitFor(isRight, { describe: 'the records' });
  }

  planSoon(): void {
    if (this.#isPlanned) return;
    this.#isPlanned = true;
    setImmediate(() => {
      this.#isPlanned = false;
      if (!this.#isClosed) this.#plan();
    });
  }

  /** As in the daemon, no reconciliation follows: it would restart the IPAM sync. */
  #close(): void {
    this.#isClosed = true;
    this.ipam.close();
    this.netbox.close();
  }

  #plan(): void {
    const { ipam } = this;
    const { allocations } = run(ipam.pools(), this.services.values(), {
      availabilityOf: (ip) => ({
        kind: this.unknown.includes(ip) || ipam.lacksRecord(ip) ? 'unknown' : 'usable',
      }),
      externalIpam: ipam,
    });
    this.#allocations = allocations;
    const services = new Map(this.services);
    for (const allocation of allocations) {
      const before = services.get(allocation.service);
      if (allocation.kind !== 'assign' || before === undefined) continue;
      for (const ip of allocation.addresses) {
        const own = this.netbox.records.filter(({ address }) => address.startsWith(`${ip}/`));
        assert.equal(own[0]?.description, `${MARK} ${before.key}`, `${ip} is recorded first`);
      }
      services.set(before.key, withWritten(before, allocation));
      this.planSoon();
    }
    this.services = services;
    ipam.apply(buildVipPlan());
  }

  #start(): ExternalIpamController {
    return new ExternalIpamController({
      config: this.config,
      allocations: () => this.#allocations,
      availabilityOf: (ip) => ({ kind: this.unknown.includes(ip) ? 'unknown' : 'usable' }),
      cluster: {
        services: () => this.services,
        hasUnconfirmedDeletedServices: () => false,
        allocatorUid: () => '3f2a91c0-1b2c',
      },
      onChange: () => this.planSoon(),
      logger: SILENT_LOGGER,
      retryFirstMs: 10,
    });
  }
}

test('a Service gets a VIP that is free in NetBox, after it is recorded there', async (context) => {
  const cluster = await Cluster.create(
    context,
    'addresses = ["192.0.2.1-192.0.2.9"]\n[pool.reserve]\n"shop/api" = ["192.0.2.5"]',
  );
  cluster.netbox.add({ address: '192.0.2.1/24', description: 'printer' });
  cluster.netbox.ranges = [
    { start_address: '192.0.2.2/24', end_address: '192.0.2.3/24', mark_populated: true },
  ];
  cluster.set(
    service('new'),
    service('old', { status: ['192.0.2.8'] }),
    service('printer', { status: ['192.0.2.1'] }),
  );
  await cluster.until([
    '192.0.2.1 printer',
    '192.0.2.4 default/new',
    '192.0.2.5 shop/api',
    '192.0.2.8 default/old',
  ]);
  await waitFor(async () => cluster.addressOf('new'), { describe: 'the status' });
  assert.deepEqual(
    ['new', 'old', 'printer'].map((name) => cluster.addressOf(name)),
    ['192.0.2.4', '192.0.2.8', '192.0.2.1'],
  );
  assert.ok(Number(cluster.ipam.readAgoMs('netbox')) < 60_000);
  assert.match(
    cluster.ipam.refusalFor('192.0.2.1' as never, undefined) ?? '',
    /^netbox lists it as in use: "printer"$/,
  );
});

test('the IPAM is not polled repeatedly while a Service waits for something else', async (context) => {
  const cluster = await Cluster.create(
    context,
    'addresses = ["192.0.2.1-192.0.2.9"]\n[pool.reserve]\n"shop/api" = ["192.0.2.5"]\n"shop/db" = ["192.0.2.6"]',
  );
  cluster.netbox.add({ address: '192.0.2.5/24', description: 'camera' });
  cluster.unknown = ['192.0.2.1'];
  cluster.set(service('new'));
  await cluster.until(['192.0.2.5 camera', '192.0.2.6 shop/db']);
  const { requests } = cluster.netbox;
  const before = requests.length;
  await sleep(200);
  assert.ok(requests.length <= before + 4, `${requests.length - before} requests`);
  cluster.unknown = [];
  cluster.planSoon();
  await waitFor(() => cluster.addressOf('new'), { describe: 'the status' });
});

test('without [[ipam]], the pools are unchanged and no request is sent', () => {
  const parsed = parseConfig('[[pool]]\naddresses = ["192.0.2.1-192.0.2.9"]\n', 'f', { hostName: 'edge' });
  assert.ok(parsed.ok);
  const { config } = parsed.value;
  const never = (): never => assert.fail('nothing is asked');
  const ipam = new ExternalIpamController({
    config,
    allocations: never,
    cluster: { services: never, hasUnconfirmedDeletedServices: never, allocatorUid: never },
    availabilityOf: () => ({ kind: 'usable' }),
    onChange: never,
    logger: SILENT_LOGGER,
  });
  ipam.apply(buildVipPlan());
  assert.equal(ipam.pools(), config.pools);
  assert.equal(ipam.lacksRecord('192.0.2.1' as never), false);
  assert.deepEqual([ipam.waitingEvents(), problemTexts(ipam)], [[], []]);
});

test('if lbd is killed at any request, each VIP is recorded once and none changes', async (context) => {
  for (let at = 1; at <= 14; at++) {
    const cluster = await Cluster.create(context);
    cluster.netbox.isUnique = at % 2 === 0;
    let count = 0;
    cluster.netbox.onRequest = () => {
      if (++count === at) cluster.kill();
    };
    cluster.set(service('a'), service('b', { createdAt: 1 }), service('c', { status: ['192.0.2.7'] }));
    await waitFor(async () => cluster.addressOf('a') && cluster.addressOf('b'), {
      describe: `addresses after a kill at request ${at}`,
    });
    await cluster.until(['192.0.2.1 default/a', '192.0.2.2 default/b', '192.0.2.7 default/c']);
    assert.deepEqual([cluster.addressOf('a'), cluster.addressOf('b')], ['192.0.2.1', '192.0.2.2']);
  }
});

for (const isUnique of [true, false]) {
  test(`another client takes the address first, and NetBox ${isUnique ? 'refuses' : 'accepts'} the second record`, async (context) => {
    const cluster = await Cluster.create(context);
    cluster.netbox.isUnique = isUnique;
    let hasRaced = false;
    cluster.netbox.onRequest = (request) => {
      if (hasRaced || !request.startsWith('POST')) return;
      hasRaced = true;
      cluster.netbox.add({ address: '192.0.2.1/24', description: 'camera' });
    };
    cluster.set(service('a'));
    await cluster.until(['192.0.2.1 camera', '192.0.2.2 default/a']);
    await waitFor(async () => cluster.addressOf('a'), { describe: 'the status' });
    assert.equal(cluster.addressOf('a'), '192.0.2.2');
  });
}

test('while NetBox rejects the token, VIPs stay and new Services wait with an Event', async (context) => {
  const cluster = await Cluster.create(context);
  cluster.netbox.failure = { status: 403, text: '{"detail":"Invalid token"}' };
  cluster.set(service('old', { status: ['192.0.2.8'] }), service('new'));
  const [problem = ''] = await waitFor(
    async () => (problemTexts(cluster.ipam).length > 0 ? problemTexts(cluster.ipam) : undefined),
    { describe: 'the problem' },
  );
  assert.match(
    problem,
    /^New Services get no VIP from the pools with ipam = "netbox": .* 403, so the token is wrong/,
  );
  const [event, ...others] = cluster.ipam.waitingEvents();
  assert.deepEqual([event?.service.name, event?.reason, others], ['new', 'AllocationFailed', []]);
  assert.deepEqual([cluster.addressOf('old'), cluster.addressOf('new')], ['192.0.2.8', undefined]);
  cluster.netbox.failure = undefined;
  await cluster.until(['192.0.2.1 default/new', '192.0.2.8 default/old']);
  await waitFor(async () => cluster.addressOf('new'), { describe: 'the status' });
  assert.deepEqual([problemTexts(cluster.ipam), cluster.ipam.waitingEvents()], [[], []]);
});

test('a required custom field blocks a Service after one attempt, and its Event has the reason', async (context) => {
  const cluster = await Cluster.create(context, 'addresses = ["10.0.0.0/22"]');
  cluster.netbox.requiredField = 'cost-centre';
  cluster.set(service('new'));
  const [event] = await waitFor(
    async () => (cluster.ipam.waitingEvents().length > 0 ? cluster.ipam.waitingEvents() : undefined),
    { describe: 'the Event' },
  );
  assert.match(
    event?.note ?? '',
    /: netbox refuses a record for it: Missing required custom field 'cost-centre'/,
  );
  await sleep(200);
  assert.deepEqual(cluster.ipam.problems()[0]?.subjects, { name: 'netbox' });
  assert.deepEqual(problemTexts(cluster.ipam), [
    "netbox refuses a record for default/new: Missing required custom field 'cost-centre'.",
  ]);
  assert.equal(cluster.netbox.requests.filter((request) => request.startsWith('POST')).length, 1);
  assert.deepEqual(cluster.records(), []);
});

test('records that NetBox does not let lbd change block no new Service', async (context) => {
  const cluster = await Cluster.create(context);
  // An operator marked a range as populated in which lbd has two records: of a deleted Service, and of one that got a hostname.
  cluster.netbox.add({ address: '192.0.2.1/24', description: `${MARK} default/gone` });
  cluster.netbox.add({ address: '192.0.2.2/24', description: `${MARK} default/old` });
  cluster.netbox.ranges = [
    { start_address: '192.0.2.1/24', end_address: '192.0.2.2/24', mark_populated: true },
  ];
  const annotations = { 'external-dns.alpha.kubernetes.io/hostname': 'old.example' };
  cluster.set(service('old', { status: ['192.0.2.2'], annotations }), service('new'));
  await waitFor(async () => cluster.addressOf('new'), { describe: 'the status' });
  assert.deepEqual(cluster.records(), [
    '192.0.2.1 default/gone',
    '192.0.2.2 default/old',
    '192.0.2.3 default/new',
  ]);
  const isTold = () => problemTexts(cluster.ipam).some((each) => each.includes('192.0.2.2: address: Cannot'));
  await waitFor(async () => isTold() || undefined, { describe: 'the reason' });
  assert.deepEqual(cluster.ipam.waitingEvents(), []);
});

test('records that cause errors in NetBox block no new Service', async (context) => {
  const cluster = await Cluster.create(context);
  const { netbox } = cluster;
  netbox.changeFailure = { status: 500, text: '{"error": "the validator of dns_name failed"}' };
  // The first record lacks the host name, and the second one is a duplicate.
  for (let count = 0; count < 2; count++)
    netbox.add({ address: '192.0.2.2/24', description: `${MARK} default/old` });
  const annotations = { 'external-dns.alpha.kubernetes.io/hostname': 'old.example' };
  const [old, first] = [service('old', { status: ['192.0.2.2'], annotations }), service('first')];
  cluster.set(old, first);
  const failures = () => problemTexts(cluster.ipam).filter((each) => each.includes('returned 500'));
  await waitFor(() => failures().length === 2 || undefined, { describe: 'the reasons' });
  const before = netbox.requests.length;
  cluster.set(...cluster.services.values(), service('second', { createdAt: 9 }));
  await waitFor(() => cluster.addressOf('second'), { describe: 'the status' });
  assert.deepEqual(
    netbox.requests.slice(before).filter((each) => /PATCH|DELETE/.test(each)),
    [],
    'asked again at once',
  );
  assert.deepEqual(cluster.ipam.waitingEvents(), []);
});

test('a Service is refused when the IPAM is full, with the number of IPs in use there', async (context) => {
  const cluster = await Cluster.create(context, 'addresses = ["192.0.2.1-192.0.2.2"]');
  for (const last of [1, 2]) cluster.netbox.add({ address: `192.0.2.${last}/24` });
  cluster.set(service('a'));
  await waitFor(async () => cluster.ipam.refusalFor('192.0.2.1' as never, undefined), {
    describe: 'the records',
  });
  assert.deepEqual(
    cluster.ipam.takenAddresses().map(({ ip, reason }) => `${ip}: ${reason}`),
    ['192.0.2.1: netbox lists it as in use: "record 1"', '192.0.2.2: netbox lists it as in use: "record 2"'],
  );
  const { allocations } = run(cluster.ipam.pools(), cluster.services.values(), {
    externalIpam: cluster.ipam,
  });
  const [allocation] = allocations;
  assert.ok(allocation?.kind === 'refused');
  assert.match(allocation.reason, /has no free address: 0 in use, 2 in use in netbox/);
});

test('Services that are created while others are being recorded change no record', async (context) => {
  const cluster = await Cluster.create(context, 'addresses = ["10.0.0.0/24"]');
  cluster.netbox.delayMs = 20;
  const batch = (name: string, createdAt: number) =>
    Array.from({ length: 50 }, (_, index) => service(`${name}${index}`, { createdAt }));
  cluster.set(...batch('first', 3));
  // The older ones choose first.
  cluster.netbox.onRequest = (request) => {
    if (!request.startsWith('POST') || cluster.services.size > 50) return;
    cluster.set(...cluster.services.values(), ...batch('second', 2));
  };
  const isDone = () => cluster.services.values().every(({ ingress }) => ingress.length === 1);
  await waitFor(async () => isDone() || undefined, { describe: 'all statuses' });
  assert.equal(cluster.services.size, 100);
  assert.deepEqual(
    cluster.netbox.requests.filter((request) => request.startsWith('PATCH')),
    [],
  );
});

test('1,000 Services get VIPs through a slow IPAM with at most 200 requests', async (context) => {
  const cluster = await Cluster.create(context, 'addresses = ["10.0.0.0/20"]');
  cluster.netbox.delayMs = 50;
  cluster.set(...Array.from({ length: 1_000 }, (_, index) => service(`s${index}`)));
  const isDone = () => cluster.services.values().every(({ ingress }) => ingress.length === 1);
  await waitFor(async () => isDone() || undefined, { describe: 'all statuses' });
  const { length } = cluster.netbox.requests;
  // So they take 10 s at most, even one after the other.
  assert.ok(length <= 200, `${length} requests`);
  assert.equal(new Set(cluster.records()).size, 1_000);
});
