import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { describe, test } from 'node:test';
import type { StatusDocument } from '../../src/daemon/types.ts';
import { createLab, type Lab } from '../support/lab/lab.ts';
import { addressesOf, type ServiceObject } from '../support/lab/lab-api.ts';
import { NO_FAULTS } from '../support/lab/lab-api-server.ts';
import type { Lbd } from '../support/lab/lab-lbd.ts';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { BINARY, FOREVER, onNic, SKIP, shown } from '../support/scenario.ts';
import { storedService } from '../support/stored-service.ts';
import { waitFor } from '../support/wait.ts';

/** Which host allocates when several run lbd, allocation of 1,000 Services, and hostile Services. */

/** In no host's subnet, so the hosts do not compete for the addresses. */
const FAR_POOL = '198.18.0.0/22';
const LEASES = '/apis/coordination.k8s.io/v1/namespaces/kube-system/leases';

describe('allocation', { skip: SKIP, concurrency: 1 }, () => {
  test('rejects hostile Services without harm and gives the reason for each', {
    skip: NO_FAULTS,
  }, async (context) => {
    await using lab = await createLab({ hosts: { api: {}, h1: {}, client: {} } });
    await lab.startApiServer();
    const { api } = lab;
    const h1 = lab.host('h1');
    const own = await shown(h1, h1.ip);
    assert.equal(own?.valid_life_time, FOREVER);
    // The whole subnet, including the addresses that lbd must never allocate.
    const lbd = await lab.startLbd('h1', { binary: BINARY, toml: pool('10.77.0.0/24') });
    await lab.apiServer.load([...MONSTERS, ...HOSTILE_WISHES.map(wish)], { checked: false });
    await lab.apiServer.load([storedService('harmless')]);

    const { addresses } = await api.waitForAddresses('harmless', { timeoutMs: 20_000 });
    await onNic(h1, addresses[0] ?? '');
    await lab.host('client').run(['ping', '-n', '-c', '1', '-W', '2', addresses[0] ?? '']);
    for (const { name, expected } of HOSTILE_WISHES) {
      const status = await lbd.waitForStatus((document) => serviceOf(document, name)?.state === 'refused', {
        describe: `the refusal of ${name}`,
        timeoutMs: 10_000,
      });
      assert.match(serviceOf(status, name)?.reason ?? '', expected);
      const event = await waitFor(
        async () => (await api.eventsOf(name)).find((text) => text.startsWith('AllocationFailed')),
        { describe: `the Event of ${name}`, timeoutMs: 20_000, everyMs: 100 },
      );
      assert.match(event, expected);
    }
    await lab.apiServer.load(
      HOSTILE_STATUSES.map(({ name, ingress }) => ({
        ...storedService(name),
        status: { loadBalancer: { ingress } },
      })),
      { checked: false },
    );
    for (const { name, held, expected } of HOSTILE_STATUSES) {
      const status = await lbd.waitForStatus(
        (document) => (serviceOf(document, name)?.state === 'announced') === held,
        { describe: `${name} to be ${held ? '' : 'not '}announced`, timeoutMs: 10_000 },
      );
      if (!held) assert.match(serviceOf(status, name)?.reason ?? '', expected);
    }
    await neverGiven(lab, h1.ip);
    assert.deepEqual(await shown(h1, h1.ip), own, "the host's own address is as it was");
    for (const ip of NEVER_HELD) assert.equal(await shown(h1, ip), undefined, `${ip} is not on the NIC`);
    for (const ip of NEVER_HELD.filter((one) => one !== '::1')) {
      assert.equal(await shown(h1, ip, 'lo'), undefined, `${ip} is not on lo`);
    }

    const table = await lbd.lbctl(['status']);
    assert.ok(!table.stdout.includes('\u001b'), 'nothing of a Service acts on a terminal');
    const rssMb = await residentMb(lbd);
    context.diagnostic(`RSS with hostile Services: ${rssMb} MB`);
    assert.ok(rssMb < 250, `${rssMb} MB`);
    assert.ok(!lbd.logs.some(({ event }) => event === 'daemon.crashed'));
    // lbd still works: it removes all these addresses again.
    for (const { name } of [...HOSTILE_STATUSES, ...HOSTILE_WISHES]) await api.deleteService(name);
    await api.deleteService('harmless');
    await onNic(h1, addresses[0] ?? '', false);
  });

  test('serves 1,000 Services that exist before lbd starts', { skip: NO_FAULTS }, async (context) => {
    await using lab = await createLab({
      segments: { lan: { v4: '10.64.0.0/16' } },
      hosts: { api: {}, h1: {} },
    });
    await lab.startApiServer();
    const names = Array.from({ length: 1_000 }, (_, index) => `many-${index}`);
    await lab.apiServer.load(names.map((name) => storedService(name)));
    const lbd = await lab.startLbd('h1', { binary: BINARY, toml: pool('10.64.8.0/22'), awaitReady: false });
    const startedMs = labTimeMs();
    await lbd.ready();
    const status = await lbd.waitForStatus(
      ({ addresses }) => addresses.filter(({ state }) => state === 'held').length === names.length,
      { describe: '1,000 addresses', timeoutMs: 30_000, everyMs: 100 },
    );
    context.diagnostic(`1,000 Services served ${Math.round(labTimeMs() - startedMs)} ms after the start`);
    await eachOnce(lab, names);
    assert.ok(status.services.every(({ state }) => state === 'announced'));
    const { stdout } = await lab.host('h1').run(['ip', '-4', '-o', 'addr', 'show', 'dev', 'eth0']);
    assert.equal(stdout.match(/ 10\.64\.(8|9|10|11)\.\d+ peer /g)?.length, names.length);
    // Beside other tests, the API server may answer late while it gets 1,000 statuses.
    await lbd.waitForStatus(({ problems }) => problems.length === 0, { describe: 'no problem' });

    for (const name of names) {
      await lab.api.waitForService(name, ({ status: said }) =>
        said?.conditions?.some(({ type, status: value }) => type === 'lbd.io/Announced' && value === 'True'),
      );
    }
    context.diagnostic(`all conditions ${Math.round(labTimeMs() - startedMs)} ms after the start`);
    // Restart lbd with everything in place: it must write no status and remove no address from the NIC.
    const { requests } = await lab.apiServer.stats();
    await lbd.stop('SIGTERM');
    const again = await lab.startLbd('h1', { binary: BINARY, toml: pool('10.64.8.0/22'), awaitReady: false });
    const againMs = labTimeMs();
    await again.waitForStatus(
      ({ addresses, kubernetes }) =>
        kubernetes.allocator.self &&
        addresses.filter(({ state }) => state === 'held').length === names.length,
      { describe: '1,000 addresses again', timeoutMs: 30_000, everyMs: 100 },
    );
    context.diagnostic(`and again ${Math.round(labTimeMs() - againMs)} ms after a restart`);
    const later = await lab.apiServer.stats();
    assert.equal(
      later.requests['patch services/status']?.count,
      requests['patch services/status']?.count,
      'no status is written again',
    );
  });

  // These tests mostly wait, so they run in parallel.
  describe('with two hosts', { concurrency: true }, () => {
    test('one of two hosts allocates, and the other takes over at once when the first stops', async (context) => {
      await using pair = await Pair.start({ gossips: true });
      const { api } = pair.lab;
      const [holder, other] = await pair.roles();
      const { body } = await api.expect('GET', `${LEASES}/lbd-allocator`);
      assert.equal((body['spec'] as { holderIdentity: string }).holderIdentity, holder.host.name);
      await api.createService({ name: 'first' });
      await api.waitForAddresses('first');
      await holder.waitForLog('service.allocated', { service: 'default/first' });
      const seen = await other.waitForStatus((status) => serviceOf(status, 'first')?.addresses.length === 1, {
        describe: 'the same address on the other host',
      });
      assert.deepEqual(serviceOf(seen, 'first')?.addresses, addressesOf(await api.getService('first')));
      assert.ok(!other.logs.some(({ event }) => event === 'service.allocated'));
      assert.match((await other.lbctl(['status'])).stdout, new RegExp(`allocator +${holder.host.name}\n`));

      await holder.stop('SIGTERM');
      const stoppedMs = labTimeMs();
      await api.createService({ name: 'second' });
      const { atMs } = await api.waitForAddresses('second');
      context.diagnostic(`allocated again ${Math.round(atMs - stoppedMs)} ms after a clean stop`);
      assert.ok(atMs - stoppedMs < 6_000, `${atMs - stoppedMs} ms after the stop`);
      await other.waitForLog('service.allocated', { service: 'default/second' });
    });

    test('the other host takes over allocation when the allocating host dies', async (context) => {
      await using pair = await Pair.start({ gossips: false });
      const { api } = pair.lab;
      const [holder, other] = await pair.roles();
      await api.createService({ name: 'first' });
      await api.waitForAddresses('first');
      await holder.stop('SIGKILL');
      const diedMs = labTimeMs();
      await api.createService({ name: 'second' });
      const { atMs } = await api.waitForAddresses('second', { timeoutMs: 45_000 });
      context.diagnostic(`allocated again ${Math.round(atMs - diedMs)} ms after SIGKILL`);
      assert.ok(atMs - diedMs <= 40_000, `${atMs - diedMs} ms after the death`);
      await other.waitForLog('service.allocated', { service: 'default/second' });
      await eachOnce(pair.lab, ['first', 'second']);
    });

    test('no address is allocated twice or changed when the allocator stops during a burst', async (context) => {
      await using pair = await Pair.start({ gossips: true });
      const [holder] = await pair.roles();
      const names = Array.from({ length: 300 }, (_, index) => `burst-${index}`);
      const startedMs = labTimeMs();
      const create = (some: readonly string[]) =>
        Promise.all(some.map((name) => pair.lab.api.createService({ name })));
      const created = create(names.slice(0, -20));
      await waitFor(() => holder.logs.filter(({ event }) => event === 'service.allocated').length > 20, {
        describe: 'the burst to be under way',
        timeoutMs: 30_000,
      });
      await holder.stop('SIGTERM', 10_000);
      // One plan may have covered all the others.
      await Promise.all([created, create(names.slice(-20))]);
      await eachOnce(pair.lab, names);
      const byHost = pair.daemons.map(
        (lbd) => lbd.logs.filter(({ event }) => event === 'service.allocated').length,
      );
      context.diagnostic(`300 Services in ${Math.round(labTimeMs() - startedMs)} ms, ${byHost} by host`);
      assert.ok(
        byHost.every((count) => count > 0),
        `both took part: ${byHost}`,
      );
    });

    test('no address is allocated twice when the allocator was paused and resumes', async () => {
      await using pair = await Pair.start({ gossips: false });
      const { api } = pair.lab;
      const [holder, other] = await pair.roles();
      const names = Array.from({ length: 60 }, (_, index) => `burst-${index}`);
      const [early, late] = [names.slice(0, 40), names.slice(40)];
      const created = Promise.all(early.map((name) => api.createService({ name })));
      await waitFor(() => holder.logs.filter(({ event }) => event === 'service.allocated').length > 5, {
        describe: 'the burst to be under way',
        timeoutMs: 30_000,
      });
      holder.kill('SIGSTOP');
      await created;
      await other.waitForStatus(({ kubernetes }) => kubernetes.allocator.self, {
        describe: 'the other host to allocate',
        timeoutMs: 40_000,
      });
      const more = Promise.all(late.map((name) => api.createService({ name })));
      holder.kill('SIGCONT');
      await more;
      await eachOnce(pair.lab, names);
      const status = await holder.waitForStatus(
        ({ kubernetes }) => kubernetes.allocator.holder === other.host.name && !kubernetes.allocator.self,
        { describe: 'the sleeper to see who allocates', timeoutMs: 15_000 },
      );
      assert.equal(status.kubernetes.allocator.self, false);
    });
  });
});

/** Two hosts, each with its own lbd. Without gossip they share only the Lease. */
class Pair implements AsyncDisposable {
  readonly lab: Lab;
  readonly daemons: readonly [Lbd, Lbd];

  private constructor(lab: Lab, daemons: readonly [Lbd, Lbd]) {
    this.lab = lab;
    this.daemons = daemons;
  }

  static async start({ gossips }: { readonly gossips: boolean }): Promise<Pair> {
    const lab = await createLab({ hosts: { api: {}, h1: {}, h2: {} } });
    try {
      await lab.startApiServer();
      const start = (name: string, other: string) => {
        const gossip = gossips ? `[gossip]\ninsecure = true\nseeds = ["${lab.host(other).ip}"]\n` : '';
        return lab.startLbd(name, { binary: BINARY, toml: `${gossip}${pool(FAR_POOL)}` });
      };
      return new Pair(lab, await Promise.all([start('h1', 'h2'), start('h2', 'h1')]));
    } catch (error) {
      await lab.close();
      throw error;
    }
  }

  /** The host that allocates and the other one, once both agree on the roles. */
  async roles(): Promise<readonly [holder: Lbd, other: Lbd]> {
    return waitFor(
      async () => {
        const [first, second] = this.daemons;
        const [one, two] = [await first.status(), await second.status()].map(
          ({ kubernetes }) => kubernetes.allocator,
        );
        if (one?.holder === undefined || one.holder !== two?.holder || one.self === two.self)
          return undefined;
        return one.self ? ([first, second] as const) : ([second, first] as const);
      },
      { describe: 'one allocator of two', timeoutMs: 10_000, everyMs: 50 },
    );
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.lab.close();
  }
}

/** Checks that each Service gets an address no other Service ever had, and keeps the first one it got. */
async function eachOnce(lab: Lab, names: readonly string[]): Promise<void> {
  for (const name of names) await lab.api.waitForAddresses(name, { timeoutMs: 40_000 });
  const owners = new Map<string, string>();
  for (const name of names) {
    const had = new Set(lab.api.serviceEvents(name).flatMap(({ object }) => addressesOf(object)));
    assert.equal(had.size, 1, `${name} had ${[...had]}`);
    for (const ip of had) {
      assert.equal(owners.get(ip), undefined, `${ip} was given to ${owners.get(ip)} and ${name}`);
      owners.set(ip, name);
    }
  }
  const { body } = await lab.api.expect('GET', '/api/v1/namespaces/default/services');
  const now = (body['items'] as readonly ServiceObject[]).flatMap(addressesOf);
  assert.equal(new Set(now).size, now.length, 'no address is in two statuses');
}

async function neverGiven(lab: Lab, hostIp: string): Promise<void> {
  const { body } = await lab.api.expect('GET', '/api/v1/namespaces/default/services');
  const hostile = new Set<string>(HOSTILE_STATUSES.map(({ name }) => name));
  for (const service of body['items'] as readonly ServiceObject[]) {
    if (hostile.has(service.metadata.name)) continue;
    for (const ip of addressesOf(service)) {
      assert.ok(!NEVER_HELD.includes(ip) && ip !== hostIp, `${service.metadata.name} got ${ip}`);
    }
  }
}

function pool(addresses: string): string {
  return `[[pool]]\nname = "default"\naddresses = ["${addresses}"]\n`;
}

function serviceOf(status: StatusDocument, name: string) {
  return status.services.find((service) => service.name === `default/${name}`);
}

async function residentMb(lbd: Lbd): Promise<number> {
  const text = await readFile(`/proc/${lbd.pid}/status`, 'utf8');
  return Math.round(Number(/^VmRSS:\s+(\d+) kB/m.exec(text)?.[1]) / 1_024);
}

/** The gateway, the subnet's own addresses, and non-unicast addresses: never on the NIC, never in a new status. */
const NEVER_HELD = [
  '10.77.0.1',
  '10.77.0.0',
  '10.77.0.255',
  '224.0.0.5',
  '127.0.0.9',
  '0.0.0.0',
  '::1',
  'ff02::1',
];

/** The address of the host that lbd runs on. */
const OWN = '10.77.0.12';

/**
 * Addresses that another program wrote into a Service's status. lbd replaces an entry that is no address, or is a
 * host's address. It leaves any other address in the status, because its owner is unknown, and does not hold it.
 */
const HOSTILE_STATUSES = [
  {
    name: 'says-text',
    held: true,
    expected: /^/,
    ingress: [{ ip: 'not an address' }, { ip: '10.77.0.300' }, { ip: '' }],
  },
  {
    name: 'says-types',
    held: true,
    expected: /^/,
    ingress: [{ ip: 7 }, null, 'x', { ip: ['10.77.0.50'] }, { ip: { v4: '10.77.0.50' } }],
  },
  { name: 'says-multicast', held: true, expected: /^/, ingress: [{ ip: '224.0.0.5' }, { ip: 'ff02::1' }] },
  { name: 'says-loopback', held: true, expected: /^/, ingress: [{ ip: '127.0.0.9' }, { ip: '::1' }] },
  {
    name: 'says-unspecified',
    held: true,
    expected: /^/,
    ingress: [{ ip: '0.0.0.0' }, { ip: '255.255.255.255' }],
  },
  {
    name: 'says-own',
    held: true,
    expected: /^/,
    ingress: [{ ip: OWN, ipMode: 'VIP' }],
  },
  {
    name: 'says-gateway',
    held: false,
    expected: /10\.77\.0\.1 is the gateway of one of this host's routes/,
    ingress: [{ ip: '10.77.0.1', ipMode: 'VIP' }],
  },
  {
    name: 'says-subnet',
    held: false,
    expected: /network address of .*broadcast address of /,
    ingress: [{ ip: '10.77.0.0' }, { ip: '10.77.0.255' }],
  },
  {
    name: 'says-long',
    held: true,
    expected: /^/,
    ingress: [{ ip: '1'.repeat(100_000) }, { hostname: 'h'.repeat(100_000) }],
  },
  {
    // lbd gave it none of these addresses, so it leaves the Service to another controller.
    name: 'says-many',
    held: false,
    expected: /^$/,
    ingress: Array.from({ length: 10_000 }, (_, index) => ({ ip: `10.78.${index >> 8}.${index & 255}` })),
  },
] as const;

const MEGABYTE = 'A'.repeat(1_000_000);

/** Objects that are very large or have the wrong shape. */
const MONSTERS = [
  {
    ...storedService('many-ports'),
    spec: {
      ...storedService('').spec,
      ports: Array.from({ length: 10_000 }, (_, index) => ({ name: `p${index}`, port: index + 1 })),
    },
  },
  withAnnotations('big-annotations', { 'example.com/a': MEGABYTE, 'lbd.io/unknown': MEGABYTE }),
  withAnnotations(
    'many-annotations',
    Object.fromEntries(Array.from({ length: 20_000 }, (_, index) => [`lbd.io/a${index}`, 'x'])),
  ),
  { ...storedService('no-ports'), spec: { type: 'LoadBalancer', ports: 'all of them' } },
  { ...storedService('no-families'), spec: { type: 'LoadBalancer', ipFamilies: ['IPX'], ipFamilyPolicy: 3 } },
  { ...storedService('no-status'), status: 'none' },
  {
    apiVersion: 'v1',
    kind: 'Service',
    metadata: { name: 'no-spec', namespace: 'default', annotations: 'none', uid: { a: 1 } },
  },
];

/** Requests for addresses that lbd must refuse; `expected` appears in status and in an Event. */
const HOSTILE_WISHES = [
  { name: 'asks-own', annotation: OWN, expected: /10\.77\.0\.12 is an address of the host h1/ },
  { name: 'asks-gateway', annotation: '10.77.0.1', expected: /10\.77\.0\.1\b.*gateway/ },
  { name: 'asks-network', annotation: '10.77.0.0', expected: /network address of 10\.77\.0\.0/ },
  { name: 'asks-broadcast', annotation: '10.77.0.255', expected: /broadcast address of 10\.77\.0\.0/ },
  {
    name: 'asks-neighbour',
    annotation: '10.77.0.11',
    expected: /10\.77\.0\.11 is the API server of this host's kubeconfig/,
  },
  {
    name: 'asks-multicast',
    annotation: '224.0.0.5',
    expected: /224\.0\.0\.5, which no Service can have: .*multicast/,
  },
  {
    name: 'asks-loopback',
    annotation: '127.0.0.1',
    expected: /127\.0\.0\.1, which no Service can have: .*loopback/,
  },
  {
    name: 'asks-text',
    annotation: '../../etc/passwd',
    expected: /expected IP addresses.*"\.\.\/\.\.\/etc\/passwd"/,
  },
  { name: 'asks-colour', annotation: '\u001b[31mred', expected: /expected IP addresses/ },
  { name: 'asks-much', annotation: MEGABYTE, expected: /lbd\.io\/addresses/ },
  {
    name: 'asks-many',
    annotation: Array.from({ length: 17 }, (_, index) => `10.77.0.${50 + index}`).join(),
    expected: /at most 16 addresses/,
  },
] as const;

function wish({ name, annotation }: { readonly name: string; readonly annotation: string }) {
  return withAnnotations(name, { 'lbd.io/addresses': annotation });
}

function withAnnotations(name: string, annotations: Readonly<Record<string, string>>) {
  const service = storedService(name);
  return { ...service, metadata: { ...service.metadata, annotations } };
}
