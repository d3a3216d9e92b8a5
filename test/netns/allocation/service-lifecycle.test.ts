import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import type { StatusDocument } from '../../../src/daemon/types.ts';
import { addressesOf, type ServiceObject } from '../../support/lab/lab-api.ts';
import { held, onNic, Scenario, SKIP, shown, VIP } from '../../support/scenario.ts';

/** The life of a Service from allocation to release: which Service gets which VIP, which gets none, and what lbd reports. */
describe('a Service', { skip: SKIP }, () => {
  let scenario: Scenario;

  before(async () => {
    scenario = await Scenario.start();
  });
  afterEach(() => scenario.reset());
  after(() => scenario?.close());

  const announced = (name: string) =>
    scenario.lab.kubectl(['wait', '--for=condition=lbd.io/Announced', `service/${name}`, '--timeout=60s']);

  test('gets an address of mode VIP, and kubectl shows it with the Events Allocated and Announced', async () => {
    const { api, lab } = scenario;
    const lbd = await scenario.startLbd();
    await lab.kubectl(['create', 'service', 'loadbalancer', 'web', '--tcp=80:80']);
    await api.waitForAddresses('web');
    assert.deepEqual((await api.getService('web')).status?.loadBalancer, {
      ingress: [{ ip: VIP, ipMode: 'VIP' }],
    });
    await announced('web');
    const [allocated = '', ...others] = conditionsOf(await api.getService('web'));
    assert.match(
      allocated,
      /^lbd\.io\/Allocated True Allocated: .* 10\.77\.0\.200; source: pool default 10\.77\.0\.200-10\.77\.0\.220\.$/,
    );
    assert.deepEqual(others, ['lbd.io/Announced True Announced: 10.77.0.200 on h1']);
    await held(lbd, VIP);
    for (const reason of [/^Allocated/, /^Announced/]) await scenario.event('web', reason);
    const described = await lab.kubectl(['describe', 'service', 'web']);
    // kubectl 1.20 of Debian 12 does not know ipMode; later versions print it after the address.
    assert.match(described.stdout, /LoadBalancer Ingress: +10\.77\.0\.200(?: \(VIP\))?\n/);
    assert.match(described.stdout, /Normal +Allocated .* Allocated 10\.77\.0\.200 from pool "default"/);
    assert.match(described.stdout, /Normal +Announced .* Announced 10\.77\.0\.200 on eth0 of h1/);
    const table = await lab.kubectl(['get', 'service', 'web']);
    assert.match(table.stdout, /web +LoadBalancer +\S+ +10\.77\.0\.200 +80:/);
    await lbd.waitForStatus((status) => serviceOf(status, 'web')?.state === 'announced', {
      describe: 'an announced Service',
    });
  });

  test('with several invalid annotations gets its VIP, and an Event and explain name each of them', async () => {
    const { lbd } = await scenario.startWithService();
    await announced('web');
    const annotations = { 'lbd.io/multi': 'yes', 'lbd.io/egress': 'yes' };
    await scenario.api.patchService('web', { metadata: { annotations } });
    const warnings = /lbd.io\/multi: expected "true".*lbd.io\/egress: expected "true" or "false", got "yes"/s;
    await scenario.event('web', new RegExp(`^AnnotationIgnored.*${warnings.source}`));
    assert.match((await lbd.lbctl(['explain', 'web'])).stdout.replaceAll(/\s+/g, ' '), warnings);
    await held(lbd, VIP);
  });

  test('releases its address, with an Event, when it stops being a LoadBalancer, and gets it back later', async () => {
    const { api, host } = scenario;
    const { lbd } = await scenario.startWithService();
    await announced('web');
    await api.patchService('web', { spec: { type: 'ClusterIP' } });
    await onNic(host, VIP, false);
    await api.waitForService(
      'web',
      (service, event) =>
        isClusterIp(event) && addressesOf(service).length === 0 && conditionsOf(service).length === 0,
    );
    await scenario.event('web', /^Released: .*10\.77\.0\.200/);
    await lbd.waitForStatus(
      (status) => serviceOf(status, 'web') === undefined && status.pools[0]?.allocated === 0,
      { describe: 'an empty pool' },
    );
    assert.equal(await scenario.serve({ name: 'next' }), '10.77.0.201');

    await api.patchService('web', { spec: { type: 'LoadBalancer' } });
    await held(lbd, VIP);
    assert.deepEqual(addressesOf(await api.getService('web')), [VIP]);
  });

  test('loses its address at once when it is deleted', async () => {
    const { api, host } = scenario;
    // With this lifetime, only lbd can remove the VIP.
    const { lbd } = await scenario.startWithService({ toml: '[local]\nlifetime = "1h"' });
    await api.deleteService('web');
    await onNic(host, VIP, false);
    await lbd.waitForLog('address.dropped', { ip: VIP });
    await lbd.waitForStatus(({ addresses }) => addresses.length === 0, { describe: 'no VIP' });
    await scenario.event('web', /^Released: Released 10\.77\.0\.200: /);
  });

  test('keeps its address over a restart of lbd, whatever else is free', async () => {
    const { api } = scenario;
    const { lbd: first } = await scenario.startWithService({}, { name: 'one' });
    assert.equal(await scenario.serve({ name: 'two' }), '10.77.0.201');
    await announced('two');
    await first.stop('SIGTERM');
    await api.deleteService('one');
    await api.createService({ name: 'three' });
    const before = await api.getService('two');
    const second = await scenario.startLbd();
    await held(second, '10.77.0.201');
    assert.deepEqual((await api.waitForAddresses('three')).addresses, ['10.77.0.202']);
    assert.deepEqual(await api.getService('two'), before, 'its status is not even written again');
  });

  test('with a load balancer class is left alone when none is configured', async () => {
    const { api } = scenario;
    const lbd = await scenario.startLbd();
    await api.createService({ name: 'other', spec: { loadBalancerClass: 'example.com/other' } });
    assert.equal(await scenario.serve({ name: 'classless' }), VIP);
    await nothingDoneFor(lbd, 'other');
  });

  test('is served only if it has the configured load balancer class', async () => {
    const { api } = scenario;
    const toml = '[kubernetes]\nload_balancer_class = "example.com/lbd"';
    const lbd = await scenario.startLbd({ toml });
    await api.createService({ name: 'other', spec: { loadBalancerClass: 'example.com/other' } });
    await api.createService({ name: 'classless' });
    assert.equal(await scenario.serve({ name: 'ours', spec: { loadBalancerClass: 'example.com/lbd' } }), VIP);
    await nothingDoneFor(lbd, 'other');
    await nothingDoneFor(lbd, 'classless');
  });

  async function nothingDoneFor(lbd: { status(): Promise<StatusDocument> }, name: string): Promise<void> {
    assert.deepEqual(addressesOf(await scenario.api.getService(name)), []);
    assert.deepEqual([await scenario.event(name, /^LeftAlone: /)], await scenario.api.eventsOf(name));
    assert.equal(serviceOf(await lbd.status(), name), undefined);
  }

  test('gets an address from the pool that it names, and no other Service gets one from a pool with auto_assign = false', async () => {
    const { api } = scenario;
    const lbd = await scenario.startLbd({ pool: ['10.77.0.200-10.77.0.201'], toml: RESERVED_POOL });
    assert.equal(
      await scenario.serve({ name: 'named', annotations: { 'lbd.io/pool': 'reserved' } }),
      '10.77.0.230',
    );
    for (const name of ['one', 'two']) await scenario.serve({ name });
    await api.createService({ name: 'three' });
    const event = await scenario.event('three', /^AllocationFailed/);
    assert.match(event, /"default"/);
    assert.doesNotMatch(event, /10\.77\.0\.23/);
    await api.createService({ name: 'lost', annotations: { 'lbd.io/pool': 'resreved' } });
    assert.match(await scenario.event('lost', /^AllocationFailed/), /"resreved".*"reserved", "default"/);
    const { pools } = await lbd.status();
    assert.deepEqual(
      pools.map(({ name, allocated }) => [name, allocated]),
      [
        ['reserved', 1],
        ['default', 2],
      ],
    );
  });

  test('gets the address that it requests by annotation or spec.loadBalancerIP', async () => {
    const { host } = scenario;
    await scenario.startLbd({ toml: RESERVED_POOL });
    const byAnnotation = { name: 'a', annotations: { 'lbd.io/addresses': '10.77.0.207' } };
    assert.equal(await scenario.serve(byAnnotation), '10.77.0.207');
    assert.equal(await scenario.serve({ name: 'b', spec: { loadBalancerIP: '10.77.0.206' } }), '10.77.0.206');
    const reserved = { name: 'c', annotations: { 'lbd.io/addresses': '10.77.0.231' } };
    assert.equal(await scenario.serve(reserved), '10.77.0.231');
    for (const ip of ['10.77.0.206', '10.77.0.207', '10.77.0.231']) await onNic(host, ip);
  });

  test('gets the reason when it cannot have the address that it requests', async () => {
    const { api } = scenario;
    const lbd = await scenario.startLbd({ toml: RESERVED_POOL });
    assert.equal(await scenario.serve({ name: 'web' }), VIP);
    for (const { name, ...service } of REFUSED_WISHES) await api.createService({ name, ...service });
    for (const { name, expected } of REFUSED_WISHES) {
      const event = await scenario.event(name, /^AllocationFailed/);
      assert.match(event, expected);
      assert.deepEqual(addressesOf(await api.getService(name)), []);
      const status = await lbd.status();
      const service = serviceOf(status, name);
      assert.equal(service?.state, 'refused');
      assert.ok(event.endsWith(service?.reason ?? '?'), `${event} and ${service?.reason}`);
      assert.ok(status.problems.some(({ text }) => text.includes(`default/${name} has no VIP`)));
      const allocated = (object: ServiceObject) =>
        conditionsOf(object).find((text) => text.startsWith('lbd.io/Allocated '));
      const refused = await api.waitForService(name, (object) => allocated(object) !== undefined);
      assert.match(allocated(refused.object) ?? '', /^lbd\.io\/Allocated False [A-Z][A-Za-z]+: /);
      assert.ok(allocated(refused.object)?.endsWith(service?.reason ?? '?'));
    }
    const table = await lbd.lbctl(['status']);
    for (const { name } of REFUSED_WISHES)
      assert.match(table.stdout, new RegExp(`default/${name} .*refused`));
    // Remove the cause of the refusal.
    await api.deleteService('web');
    await api.waitForAddresses('taken');
    assert.deepEqual(addressesOf(await api.getService('taken')), [VIP]);
  });

  test('waits while its pool is exhausted, gets the reason, and then the first address that is released', async () => {
    const { api } = scenario;
    const lbd = await scenario.startLbd({ pool: ['10.77.0.200-10.77.0.201'] });
    for (const name of ['one', 'two']) await scenario.serve({ name });
    await api.createService({ name: 'waiting' });
    assert.match(await scenario.event('waiting', /^AllocationFailed/), /pool "default".*(2|both)/);
    const status = await lbd.waitForStatus(
      (document) => serviceOf(document, 'waiting')?.state === 'refused',
      {
        describe: 'the refusal',
      },
    );
    assert.match(serviceOf(status, 'waiting')?.reason ?? '', /"default"/);
    assert.match((await lbd.lbctl(['status'])).stdout, /default +v4 +2 +0 \(full\) /);
    await api.deleteService('one');
    const { addresses } = await api.waitForAddresses('waiting');
    assert.deepEqual(addresses, [VIP]);
    await held(lbd, VIP);
    await lbd.waitForStatus(({ problems }) => problems.length === 0, { describe: 'no problem' });
  });

  test('shares its address with another Service when both allow it and their ports differ', async () => {
    const { api, host } = scenario;
    const lbd = await scenario.startLbd();
    const annotations = { 'lbd.io/sharing-key': 'dns' };
    const port = (number: number, protocol: string) => ({
      ports: [{ name: `p${number}`, port: number, protocol }],
    });
    assert.equal(await scenario.serve({ name: 'udp', annotations, spec: port(53, 'UDP') }), VIP);
    assert.equal(await scenario.serve({ name: 'tcp', annotations, spec: port(53, 'TCP') }), VIP);
    assert.equal(await scenario.serve({ name: 'clash', annotations, spec: port(53, 'TCP') }), '10.77.0.201');
    const otherKey = { 'lbd.io/sharing-key': 'web', 'lbd.io/addresses': VIP };
    await api.createService({ name: 'stranger', annotations: otherKey, spec: port(80, 'TCP') });
    assert.match(
      await scenario.event('stranger', /^AllocationFailed/),
      /10\.77\.0\.200 is in use by default\/(udp|tcp)/,
    );
    const { services } = await held(lbd, VIP);
    assert.deepEqual([...services].sort(), ['default/tcp', 'default/udp']);
    await api.deleteService('udp');
    await lbd.waitForStatus(
      ({ addresses }) => addresses.find(({ ip }) => ip === VIP)?.services.length === 1,
      {
        describe: 'one Service on the address',
      },
    );
    assert.ok(await shown(host, VIP), 'stays as long as one Service has it');
    await api.deleteService('tcp');
    assert.deepEqual((await api.waitForAddresses('stranger')).addresses, [VIP], 'its turn has come');
    await api.deleteService('stranger');
    await onNic(host, VIP, false);
  });

  test('of both families gets one address of each', async () => {
    const { api, client, host } = scenario;
    const lbd = await scenario.startLbd({ pool: ['10.77.0.200-10.77.0.210', 'fd77::200-fd77::210'] });
    const dual = { ipFamilyPolicy: 'RequireDualStack', ipFamilies: ['IPv6', 'IPv4'] };
    await api.createService({ name: 'dual', spec: dual });
    await api.waitForAddresses('dual', { count: 2 });
    const service = await api.getService('dual');
    assert.deepEqual(addressesOf(service), ['fd77::200', VIP], 'in the order of spec.ipFamilies');
    for (const ip of ['fd77::200', VIP]) {
      await held(lbd, ip);
      await scenario.ping(ip, client);
    }
    await api.deleteService('dual');
    for (const ip of ['fd77::200', VIP]) await onNic(host, ip, false);
  });
});

const RESERVED_POOL = `[[pool]]
name = "reserved"
addresses = ["10.77.0.230-10.77.0.231"]
auto_assign = false
`;

const REFUSED_WISHES = [
  {
    name: 'taken',
    annotations: { 'lbd.io/addresses': VIP },
    expected: /lbd\.io\/addresses requests 10\.77\.0\.200: .*default\/web/,
  },
  {
    name: 'outside',
    spec: { loadBalancerIP: '10.77.0.99' },
    expected: /spec\.loadBalancerIP .*10\.77\.0\.99.* any pool/,
  },
  {
    name: 'torn',
    annotations: { 'lbd.io/addresses': '10.77.0.205', 'lbd.io/pool': 'reserved' },
    expected: /10\.77\.0\.205 of pool "default", but lbd\.io\/pool names "reserved"/,
  },
  { name: 'wrong-family', annotations: { 'lbd.io/addresses': 'fd77::200' }, expected: /fd77::200.*v4 only/ },
  {
    name: 'misspelt',
    annotations: { 'lbd.io/address': '10.77.0.205' },
    expected: /"lbd\.io\/address": did you mean lbd\.io\/addresses\?/,
  },
  {
    name: 'no-address',
    annotations: { 'lbd.io/addresses': 'tomorrow' },
    expected: /expected IP addresses.*"tomorrow"/,
  },
] as const;

function serviceOf(status: StatusDocument, name: string) {
  return status.services.find((service) => service.name === `default/${name}`);
}

/** Sorted by their types, because an API server may give them in any order. */
function conditionsOf({ status }: ServiceObject): readonly string[] {
  return (status?.conditions ?? [])
    .map(({ type, status: said, reason, message }) => `${type} ${said} ${reason}: ${message}`)
    .sort();
}

function isClusterIp({
  object,
}: {
  readonly object: { readonly spec: Readonly<Record<string, unknown>> };
}): boolean {
  return object.spec['type'] === 'ClusterIP';
}
