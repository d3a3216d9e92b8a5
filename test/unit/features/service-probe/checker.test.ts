import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { failureProblem } from '../../../../src/features/service-probe/failures.ts';
import { INHERITED_MS, TURN_MS } from '../../../../src/features/service-probe/io/checker.ts';
import type { ServiceKey } from '../../../../src/kube/types.ts';
import { prefixOf } from '../../../../src/lib/ip.ts';
import { SETS } from '../../../../src/placement/facts/facts.ts';
import { ip } from '../../ipam/fixtures.ts';
import { type HostState, macOf, ProbingHosts, VIP } from './probing-hosts.ts';

/** The goal for a full verdict. */
const VERDICT_MS = 15_000;
const WARNING_MS = 60_000;
const UDP = { ports: [{ protocol: 'UDP', port: 53 }] } as const;
const vip = (last: number) => ip(`10.0.0.${last}`);
const THREE = { h1: {}, h2: {}, h3: {} };
const WEB = { service: 'default/web' as ServiceKey, ip: VIP, port: 80 };
const FAILS = ['default/web on h1'];

/** h1 owns the VIP of `web`, and its clients have been answered for a while. */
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

const CLUSTERS: Readonly<Record<string, Readonly<Record<string, HostState>>>> = {
  'two hosts': { h1: {}, h2: {} },
  'three hosts': THREE,
  'twenty hosts': Object.fromEntries(Array.from({ length: 20 }, (_, index) => [`h${index + 1}`, {}])),
  'two nodes and a host that is not a node': { ...THREE, h3: { facts: { isNonNode: true } } },
  'two hosts in the subnet, and one outside': { ...THREE, h3: { subnet: '10.9.9' } },
};

for (const [name, states] of Object.entries(CLUSTERS))
  test(`with ${name}, all hosts learn of a host that breaks, and of its repair`, async (t) => {
    const cluster = await settled(t, states);
    cluster.broken.add('h1');
    await cluster.run(VERDICT_MS);
    assert.deepEqual(cluster.doubtsAbout('h1'), [VIP]);
    for (const host of cluster.hosts.keys()) assert.deepEqual(cluster.failuresOn(host), FAILS, host);
    const { text } = failureProblem({ service: 'default/web', ip: VIP, host: 'h1' });
    assert.deepEqual(
      cluster.events.map(({ reason, note }) => [reason, note]),
      [['ProbeFailed', text]],
    );
    cluster.broken.clear();
    await cluster.run(5_000);
    assert.deepEqual([cluster.failuresOn('h1'), cluster.doubtsAbout('h1')], [[], []]);
  });

test('a host stays listed after its VIP has left, also if the new owner is its only control', async (t) => {
  const cluster = await settled(t, { h1: {}, h2: {} });
  await afterFault(cluster);
  cluster.move(VIP, 'h2');
  cluster.publish();
  await cluster.run(WARNING_MS);
  assert.deepEqual([cluster.failuresOn('h2'), cluster.doubtsAbout('h1')], [FAILS, [VIP]]);
  assert.equal(cluster.host('h2').failures.faultAt(VIP, 'default/web'), undefined);
});

test('the verdict outlasts a restart without a gap, and ends after a repair in the meantime', async (t) => {
  const cluster = await settled(t);
  await afterFault(cluster);
  cluster.restart('h1');
  for (let ms = 0; ms < 2 * INHERITED_MS; ms += 1_000) {
    await cluster.run(1_000);
    assert.deepEqual(cluster.doubtsAbout('h1'), [VIP]);
  }
  cluster.broken.clear();
  cluster.restart('h1');
  await cluster.run(TURN_MS + 1_000);
  assert.deepEqual(cluster.doubtsAbout('h1'), []);
});

test("the verdict outlasts a restart of the control's lbd", async (t) => {
  const cluster = await settled(t, { h2: {}, h1: {} });
  await afterFault(cluster);
  cluster.setHost('h2', { facts: {} });
  await cluster.run(10_000);
  assert.deepEqual(cluster.doubtsAbout('h1'), [VIP]);
});

describe('with TCP Services of three namespaces and a UDP Service, h1 is in doubt', () => {
  const cases = [
    ['for one VIP if one Service fails', ['h1 10.0.0.20'], [20]],
    ["only for a namespace's own VIPs if all its Services fail", ['h1 10.0.0.20', 'h1 10.0.0.21'], [20, 21]],
    ['also for the UDP VIP if two namespaces fail', ['h1 10.0.0.20', 'h1 10.0.0.22'], [20, 22, 24]],
    ['for all VIPs if no Service answers', ['h1'], [20, 21, 22, 23, 24]],
  ] as const;
  for (const [what, broken, expected] of cases)
    test(what, async (t) => {
      const cluster = new ProbingHosts(t, THREE);
      for (const [index, namespace] of ['a', 'a', 'b', 'c'].entries())
        cluster.serve(`s${index}`, { namespace, status: [vip(20 + index)] });
      cluster.serve('dns', { ...UDP, namespace: 'c', status: [vip(24)] });
      cluster.publish();
      await cluster.run(10_000);
      for (const each of broken) cluster.broken.add(each);
      cluster.idle.add(vip(24));
      await cluster.run(WARNING_MS);
      assert.deepEqual(cluster.doubtsAbout('h1'), expected.map(vip));
    });
});

describe('a UDP VIP whose pods are all on h1 stays there, also after a restart,', () => {
  const cases = [
    ['if two namespaces fail', ['h1 10.0.0.20', 'h1 10.0.0.21'], [20, 21, 24]],
    ['if no Service answers', ['h1'], [20, 21, 22, 24]],
  ] as const;
  for (const [what, broken, expected] of cases)
    test(what, async (t) => {
      const cluster = new ProbingHosts(t, THREE);
      for (const [index, namespace] of ['a', 'b', 'c'].entries())
        cluster.serve(`s${index}`, { namespace, status: [vip(20 + index)] }, ['h2', 'h3']);
      cluster.serve('game', { ...UDP, status: [vip(23)] }, ['h1']);
      cluster.serve('dns', { ...UDP, status: [vip(24)] }, ['h1', 'h2']);
      for (const each of broken) cluster.broken.add(each);
      cluster.idle.add(vip(23)).add(vip(24));
      cluster.publish();
      await cluster.run(WARNING_MS);
      assert.deepEqual(cluster.doubtsAbout('h1'), expected.map(vip));
      cluster.restart('h1');
      await cluster.run(TURN_MS + 1_000);
      assert.deepEqual(cluster.doubtsAbout('h1'), expected.map(vip));
    });
});

describe('if Services of two namespaces have all their pods on h2 and fail through h1, the UDP VIP', () => {
  const cases = [
    ['stays if they fail through h3 too', THREE, ['h1', 'h3'], [20, 21]],
    ['follows if they answer through h3', THREE, ['h1'], [20, 21, 22]],
    ['follows if there is no third host', { h1: {}, h2: {} }, ['h1'], [20, 21, 22]],
  ] as const;
  for (const [what, states, broken, expected] of cases)
    test(what, async (t) => {
      const cluster = new ProbingHosts(t, states);
      for (const [index, namespace] of ['a', 'b'].entries())
        cluster.serve(`s${index}`, { namespace, status: [vip(20 + index)] }, ['h2']);
      cluster.serve('dns', { ...UDP, status: [vip(22)] });
      for (const each of broken) cluster.broken.add(each);
      cluster.publish();
      await cluster.run(WARNING_MS);
      assert.deepEqual(cluster.doubtsAbout('h1'), expected.map(vip));
    });
});

test('a broken host is soon in doubt for more VIPs than gossip can list, also if they have one namespace', async (t) => {
  const cluster = new ProbingHosts(t, THREE);
  for (let index = 0; index < 200; index++) cluster.serve(`s${index}`, { status: [vip(20 + index)] });
  cluster.publish();
  await cluster.run(30_000);
  cluster.broken.add('h1');
  await cluster.run(VERDICT_MS);
  assert.equal(cluster.doubtsAbout('h1').length, 200);
});

describe('a Local Service', () => {
  const LOCAL = { externalTrafficPolicy: 'Local' } as const;

  for (const states of [{ h1: {}, h2: {} }, THREE])
    test(`whose NetworkPolicy admits only the owner causes no verdict among ${Object.keys(states)}`, async (t) => {
      const cluster = new ProbingHosts(t, states);
      cluster.refusedSenders.add('h2').add('h3');
      cluster.serve('web', LOCAL);
      cluster.idle.add(VIP);
      cluster.strangers.add(VIP);
      cluster.publish();
      await cluster.run(WARNING_MS);
      assert.deepEqual(cluster.events, []);
    });

  test('gets a verdict from the probes of a third host, which needs no pod', async (t) => {
    const cluster = new ProbingHosts(t, THREE);
    await afterFault(cluster, LOCAL, ['h1', 'h2']);
    assert.deepEqual(cluster.doubtsAbout('h1'), [VIP]);
    assert.deepEqual(new Set(cluster.series), new Set(['h3>h1', 'h3>h2']));
  });
});

describe('a host that passes all probes on to another member', () => {
  for (const isSpread of [false, true])
    test(isSpread ? 'is sound for an active-active VIP' : 'lacks the rules for any other VIP', async (t) => {
      const cluster = await settled(t);
      cluster.settings.isSpread = isSpread;
      cluster.foreignMacs.set('h1', macOf('h2'));
      cluster.idle.add(VIP);
      cluster.strangers.add(VIP);
      cluster.publish();
      await cluster.run(WARNING_MS);
      assert.deepEqual(cluster.doubtsAbout('h1'), isSpread ? [] : [VIP]);
    });
});

test('a host that loses the connections of an active-active VIP is in doubt', async (t) => {
  const cluster = await settled(t);
  cluster.settings.isSpread = true;
  cluster.broken.add('h2');
  cluster.publish();
  await cluster.run(VERDICT_MS);
  assert.deepEqual(cluster.doubtsAbout('h2'), [VIP]);
});

for (const states of [{ h1: {}, h2: {} }, THREE])
  test(`a switch that drops the replies of standbys causes no verdict among ${Object.keys(states)}`, async (t) => {
    const cluster = await settled(t, states);
    cluster.broken.add('h2').add('h3');
    cluster.host('h2').checker.check(WEB);
    await cluster.run(WARNING_MS);
    assert.deepEqual(cluster.events, []);
  });

test('a standby gets a verdict if it is checked, and another standby answers', async (t) => {
  const cluster = await settled(t);
  cluster.broken.add('h2');
  cluster.host('h2').checker.check(WEB);
  await cluster.run(VERDICT_MS);
  assert.deepEqual(cluster.doubtsAbout('h2'), [VIP]);
});

const HARMLESS: Readonly<Record<string, (cluster: ProbingHosts) => unknown>> = {
  'all hosts fail alike': ({ broken }) => broken.add('h2').add('h3'),
  'no other host can reach it': ({ cut }) => cut.add('h2>h1').add('h3>h1'),
  'the other hosts only route probes on': ({ foreignMacs }) =>
    foreignMacs.set('h2', macOf('h1')).set('h3', macOf('h1')),
};

for (const [name, prepare] of Object.entries(HARMLESS))
  test(`a host gets no verdict if ${name}`, async (t) => {
    const cluster = await settled(t);
    prepare(cluster);
    await afterFault(cluster);
    await cluster.run(WARNING_MS);
    assert.ok(cluster.series.length > 1);
    assert.deepEqual(cluster.doubtsAbout('h1'), []);
  });

test("a host's answer counts from any MAC, such as that of another NIC", async (t) => {
  const cluster = new ProbingHosts(t, THREE);
  cluster.foreignMacs.set('h1', macOf('h9'));
  cluster.serve('web');
  cluster.idle.add(VIP);
  cluster.strangers.add(VIP);
  cluster.publish();
  await cluster.run(WARNING_MS);
  assert.ok(cluster.series.length > 0);
  assert.deepEqual(cluster.events, []);
});

type Exclusion = {
  readonly service?: object;
  readonly podsOn?: readonly string[];
  readonly settings?: ProbingHosts['settings'];
  readonly owner?: HostState;
};

const EXCLUDED: Readonly<Record<string, Exclusion>> = {
  'a UDP port': { service: UDP },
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
  'a Cilium that may handle Services beside kube-proxy': { settings: { view: { isCiliumNode: true } } },
  'Cilium without the eBPF program': { settings: { ebpfProxy: 'cilium' } },
  'an owner beside Cilium without the eBPF program': {
    owner: { facts: { kubeProxy: 'healthy', hasCiliumProxy: true } },
  },
  'an owner beside Cilium that runs 0.8.0': { owner: { facts: { hasCiliumProxy: true, hasEbpfGate: true } } },
  "Cilium's DSR": { settings: { usesDsr: true } },
  "Calico's eBPF dataplane": { settings: { ebpfProxy: 'calico' } },
  'the IPVS scheduler sh': { settings: { view: { hasIpvs: true }, ipvsSchedulers: ['sh'] } },
  'the IPVS scheduler mh': { settings: { view: { hasIpvs: true }, ipvsSchedulers: ['rr', 'mh'] } },
  'keep_connections = false': { settings: { keepConnections: false } },
  'an owner without kube-proxy or with verify_forwarding = false': { owner: { facts: {} } },
  'an owner that is not a node': { owner: { facts: { isNonNode: true } } },
};

for (const [name, { service = {}, podsOn, settings, owner = {} }] of Object.entries(EXCLUDED))
  test(`no probe goes through the owner for ${name}`, async (t) => {
    const cluster = new ProbingHosts(t, { ...THREE, h1: owner });
    Object.assign(cluster.settings, settings);
    await afterFault(cluster, service, podsOn);
    assert.deepEqual(
      cluster.series.filter((each) => each.endsWith('h1')),
      [],
    );
  });

for (const [name, settings] of Object.entries({
  'IPVS with its default scheduler': { view: { hasIpvs: true }, ipvsSchedulers: ['rr'] },
  'a Cilium that leaves Services to kube-proxy': { view: { isCiliumNode: true }, isProxyReplaced: false },
  'the scheduler of another program that uses IPVS': { ipvsSchedulers: ['sh'] },
}))
  test(`a broken owner is found despite ${name}`, async (t) => {
    const cluster = new ProbingHosts(t, THREE);
    Object.assign(cluster.settings, settings);
    await afterFault(cluster);
    assert.deepEqual(cluster.doubtsAbout('h1'), [VIP]);
  });

test('a host with verify_forwarding = false neither sends nor gets probes', async (t) => {
  const cluster = await settled(t, { ...THREE, h2: { facts: {} } });
  await afterFault(cluster);
  assert.deepEqual(new Set(cluster.series), new Set(['h3>h1', 'h1>h3']));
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
