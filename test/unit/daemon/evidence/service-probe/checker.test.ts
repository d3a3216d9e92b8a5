import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { failureProblem } from '../../../../../src/daemon/evidence/service-probe/failures.ts';
import { prefixOf } from '../../../../../src/lib/ip.ts';
import { SETS } from '../../../../../src/placement/facts/facts.ts';
import { ip } from '../../../ipam/fixtures.ts';
import { type HostState, macOf, ProbingHosts, VIP } from './probing-hosts.ts';

const WARNING_MS = 60_000;
const THREE = { h1: {}, h2: {}, h3: {} };
const FAILS = ['default/web on h1'];

/** h1 owns the VIP of `web`, and has passed its first check. */
async function settled(t: TestContext, states: Readonly<Record<string, HostState>> = THREE) {
  const cluster = new ProbingHosts(t, states);
  cluster.serve('web');
  cluster.publish();
  await cluster.run(10_000);
  return cluster;
}

/** Breaks h1 and changes the endpoints. */
async function afterFault(cluster: ProbingHosts, ...change: [object?, (readonly string[])?]) {
  cluster.broken.add('h1');
  cluster.serve('web', ...change);
  cluster.publish();
  await cluster.run(WARNING_MS);
}

test('one other host checks a new VIP with one probe, and then sends nothing and has no timer', async (t) => {
  const cluster = await settled(t);
  assert.match(cluster.series.join(), /^h[23]>h1$/);
  const lookups = cluster.lookups;
  const timers = t.mock.method(globalThis, 'setTimeout');
  await cluster.run(WARNING_MS);
  assert.deepEqual([cluster.series.length, cluster.lookups, timers.mock.callCount()], [1, lookups, 0]);
});

const CLUSTERS: Readonly<Record<string, Readonly<Record<string, HostState>>>> = {
  'two hosts': { h1: {}, h2: {} },
  'three hosts': THREE,
  'twenty hosts': Object.fromEntries(Array.from({ length: 20 }, (_, index) => [`h${index + 1}`, {}])),
  'two nodes and a host that is not a node': { ...THREE, h3: { facts: { isNonNode: true } } },
  'two hosts in the subnet, and one outside': { ...THREE, h3: { subnet: '10.9.9' } },
};

for (const [name, states] of Object.entries(CLUSTERS))
  test(`with ${name}, all hosts learn of a broken owner, and of its repair`, async (t) => {
    const cluster = await settled(t, states);
    await afterFault(cluster);
    for (const host of cluster.hosts.keys()) assert.deepEqual(cluster.failuresOn(host), FAILS, host);
    const { text, remedy } = failureProblem({ service: 'default/web', ip: VIP, owner: 'h1' });
    assert.deepEqual(
      cluster.events.map(({ reason, note }) => [reason, note]),
      [['ProbeFailed', text]],
    );
    assert.equal(remedy, 'ssh h1 lbctl drain');
    cluster.broken.clear();
    await cluster.run(5_000);
    assert.deepEqual(cluster.failuresOn('h1'), []);
  });

test('a move ends the warning at once, and the new owner is checked', async (t) => {
  const cluster = await settled(t);
  await afterFault(cluster);
  cluster.move(VIP, 'h2');
  cluster.publish();
  assert.deepEqual(cluster.failuresOn('h3'), []);
  cluster.broken.add('h2');
  await cluster.run(2 * WARNING_MS);
  assert.deepEqual(cluster.failuresOn('h3'), ['default/web on h2']);
});

test('a new port starts a check, and a new annotation does not', async (t) => {
  const cluster = await settled(t);
  const [web = assert.fail()] = cluster.services.values();
  const seriesAfter = async (change: object) => {
    cluster.services.set(web.key, { ...web, ...change });
    cluster.publish();
    await cluster.run(10_000);
    return cluster.series.length;
  };
  assert.equal(await seriesAfter({ annotations: { a: 'b' } }), 1);
  assert.equal(await seriesAfter({ ports: [{ protocol: 'TCP', port: 81 }] }), 2);
});

test('the warning returns after the checking host has restarted or left', async (t) => {
  const cluster = await settled(t);
  const checker = cluster.series[0]?.slice(0, 2) ?? '';
  await afterFault(cluster);
  cluster.restart(checker);
  await cluster.run(WARNING_MS);
  assert.deepEqual(cluster.failuresOn('h1'), FAILS);
  cluster.host(checker).checker.close();
  cluster.setHost(checker, { state: 'left' });
  assert.deepEqual(cluster.failuresOn('h1'), []);
  await cluster.run(WARNING_MS);
  assert.deepEqual(cluster.failuresOn('h1'), FAILS);
});

test("the warning outlasts a restart of the owner's lbd", async (t) => {
  const cluster = await settled(t);
  await afterFault(cluster);
  cluster.setHost('h1', { facts: {} });
  await cluster.run(10_000);
  assert.deepEqual(cluster.failuresOn('h2'), FAILS);
});

const HARMLESS: Readonly<Record<string, (cluster: ProbingHosts) => unknown>> = {
  'all hosts fail alike': ({ broken }) => broken.add('h2').add('h3'),
  'the checking host cannot reach the owner': ({ cut }) => cut.add('h2>h1').add('h3>h1'),
  'the other hosts only route probes on': ({ foreignMacs }) =>
    foreignMacs.set('h2', macOf('h1')).set('h3', macOf('h1')),
  'the checking host has lost the API server': ({ settings }) => Object.assign(settings, { isFresh: false }),
};

for (const [name, prepare] of Object.entries(HARMLESS))
  test(`no warning if ${name}`, async (t) => {
    const cluster = await settled(t);
    prepare(cluster);
    await afterFault(cluster);
    await cluster.run(WARNING_MS);
    assert.ok(cluster.series.length > 1);
    assert.deepEqual(cluster.events, []);
  });

test("the owner's answer counts from any MAC, such as that of another NIC", async (t) => {
  const cluster = new ProbingHosts(t, THREE);
  cluster.foreignMacs.set('h1', macOf('h9'));
  cluster.serve('web');
  cluster.publish();
  await cluster.run(WARNING_MS);
  assert.equal(cluster.series.length, 1);
});

type Exclusion = {
  readonly service?: object;
  readonly podsOn?: readonly string[];
  readonly settings?: ProbingHosts['settings'];
  readonly owner?: HostState;
};

const EXCLUDED: Readonly<Record<string, Exclusion>> = {
  'a UDP port': { service: { ports: [{ protocol: 'UDP', port: 53 }] } },
  sessionAffinity: { service: { isSticky: true } },
  'source ranges without the nodes': { service: { sourceRanges: [prefixOf(ip('192.0.2.0'), 24)] } },
  'a Service of another proxy': { service: { labels: { 'service.kubernetes.io/service-proxy-name': 'x' } } },
  'a Service without ready pods': { podsOn: [] },
  'a Local Service with pods only on the owner': {
    service: { externalTrafficPolicy: 'Local' },
    podsOn: ['h1'],
  },
  'a Local Service without a pod on the owner': {
    service: { externalTrafficPolicy: 'Local' },
    podsOn: ['h2', 'h3'],
  },
  'an active-active VIP': { settings: { isSpread: true } },
  Cilium: { settings: { view: { isCiliumNode: true } } },
  "Calico's eBPF dataplane": { settings: { ebpfProxy: 'calico' } },
  IPVS: { settings: { view: { hasIpvs: true } } },
  'keep_connections = false': { settings: { keepConnections: false } },
  'an owner without kube-proxy or with verify_forwarding = false': { owner: { facts: {} } },
  'an owner that is not a node': { owner: { facts: { isNonNode: true } } },
};

for (const [name, { service = {}, podsOn, settings, owner = {} }] of Object.entries(EXCLUDED))
  test(`the daemon sends no probe for ${name}`, async (t) => {
    const cluster = new ProbingHosts(t, { ...THREE, h1: owner });
    Object.assign(cluster.settings, settings);
    await afterFault(cluster, service, podsOn);
    assert.deepEqual(cluster.series, []);
  });

test('a host with verify_forwarding = false leaves the checks to the others', async (t) => {
  const cluster = new ProbingHosts(t, { ...THREE, h2: { facts: {} } });
  for (let index = 0; index < 10; index++) cluster.serve(`s${index}`, { status: [`10.0.0.${200 + index}`] });
  cluster.publish();
  await cluster.run(10_000);
  assert.deepEqual(cluster.series, Array(10).fill('h3>h1'));
});

test('among many Services, the work follows the change', async (t) => {
  const cluster = new ProbingHosts(t, THREE);
  for (let index = 0; index < 200; index++) cluster.serve(`s${index}`, { status: [`10.0.0.${20 + index}`] });
  cluster.publish();
  await cluster.run(30_000);
  assert.equal(cluster.series.length, 200);
  cluster.lookups = 0;
  cluster.serve('s7', { status: ['10.0.0.27'] });
  cluster.publish();
  await cluster.run(10_000);
  assert.equal(cluster.series.length, 201);
  assert.ok(cluster.lookups < 10, `${cluster.lookups}`);
});

test('a host reports a limited number of failures, of all namespaces', async (t) => {
  const { max } = SETS.failedProbes;
  const cluster = new ProbingHosts(t, { h1: {}, h2: {} });
  for (let index = 0; index <= max; index++)
    cluster.serve(`s${index}`, { namespace: 'busy', status: [`10.0.0.${20 + index}`] });
  cluster.broken.add('h1');
  cluster.publish();
  await cluster.run(WARNING_MS);
  await afterFault(cluster);
  const failures = cluster.failuresOn('h1');
  assert.deepEqual([failures.length, failures.at(-1)], [max, ...FAILS]);
});
