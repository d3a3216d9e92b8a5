import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { pool } from '../../support/allocator-pair.ts';
import { serviceOf } from '../../support/api-faults.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import { addressesOf, type ServiceObject } from '../../support/lab/lab-api.ts';
import { NO_FAULTS } from '../../support/lab/lab-api-server.ts';
import { BINARY, FOREVER, onNic, SKIP, shown } from '../../support/scenario.ts';
import { storedService } from '../../support/stored-service.ts';
import { waitFor } from '../../support/wait.ts';

describe('allocation', { skip: SKIP }, () => {
  test('rejects hostile Services without harm and gives the reason for each', {
    skip: NO_FAULTS,
  }, async () => {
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

    const { addresses } = await api.waitForAddresses('harmless');
    await onNic(h1, addresses[0] ?? '');
    await lab.host('client').run(['ping', '-n', '-c', '1', '-W', '60', addresses[0] ?? '']);
    for (const { name, expected } of HOSTILE_WISHES) {
      await lbd.waitForStatus(
        (status) => {
          const service = serviceOf(status, name);
          return service?.state === 'refused' && expected.test(service.reason ?? '');
        },
        { describe: `the refusal of ${name}` },
      );
      await waitFor(
        async () =>
          (await api.eventsOf(name)).some(
            (text) => text.startsWith('AllocationFailed') && expected.test(text),
          ),
        { describe: `the Event of ${name}` },
      );
    }
    await lab.apiServer.load(
      HOSTILE_STATUSES.map(({ name, ingress }) => ({
        ...storedService(name),
        status: { loadBalancer: { ingress } },
      })),
      { checked: false },
    );
    // The watch delivers in order: once this Service has a VIP, lbd has seen the others.
    await api.createService({ name: 'last' });
    await api.waitForAddresses('last');
    for (const { name, held, expected } of HOSTILE_STATUSES) {
      await lbd.waitForStatus(
        (status) => {
          const service = serviceOf(status, name);
          return (service?.state === 'announced') === held && expected.test(service?.reason ?? '');
        },
        { describe: `${name} to be ${held ? '' : 'not '}announced` },
      );
    }
    await neverGiven(lab, h1.ip);
    assert.deepEqual(await shown(h1, h1.ip), own, "the host's own address is as it was");
    for (const ip of NEVER_HELD) assert.equal(await shown(h1, ip), undefined, `${ip} is not on the NIC`);
    for (const ip of NEVER_HELD.filter((one) => one !== '::1')) {
      assert.equal(await shown(h1, ip, 'lo'), undefined, `${ip} is not on lo`);
    }

    const table = await lbd.lbctl(['status']);
    assert.ok(!table.stdout.includes('\u001b'), 'nothing of a Service acts on a terminal');
    assert.ok(!lbd.logs.some(({ event }) => event === 'daemon.crashed'));
    // lbd still works: it removes all these addresses again.
    for (const { name } of [...HOSTILE_STATUSES, ...HOSTILE_WISHES]) await api.deleteService(name);
    await api.deleteService('harmless');
    await onNic(h1, addresses[0] ?? '', false);
  });
});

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
    expected: /224\.0\.0\.5, which cannot be a VIP: .*multicast/,
  },
  {
    name: 'asks-loopback',
    annotation: '127.0.0.1',
    expected: /127\.0\.0\.1, which cannot be a VIP: .*loopback/,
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
