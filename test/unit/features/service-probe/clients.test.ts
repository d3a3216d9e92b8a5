import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { OUTAGE_LASTS_MS } from '../../../../src/features/service-probe/checks.ts';
import { MAX_WATCHED_PORTS, watchedPorts } from '../../../../src/features/service-probe/watched-ports.ts';
import { prefixOf } from '../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { ip, type ServiceChange, service } from '../../ipam/fixtures.ts';
import { type HostState, ProbingHosts, VIP } from './probing-hosts.ts';

const MINUTE_MS = 60_000;
/** The goals. */
const [EARLY_MS, FULL_MS] = [3_000, 15_000];
const TWO = { h1: {}, h2: {} };
const THREE = { ...TWO, h3: {} };
const LOCAL = { externalTrafficPolicy: 'Local' } as const;
const UDP = { ports: [{ protocol: 'UDP', port: 53 }] } as const;
const OTHER = ip('10.0.0.201');

/** h1 owns the VIP of `web`, whose clients have been answered for a while. */
async function serving(
  t: TestContext,
  states: Record<string, HostState> = THREE,
  change: ServiceChange = {},
  podsOn?: readonly string[],
) {
  const cluster = new ProbingHosts(t, states);
  cluster.serve('web', change, podsOn);
  cluster.publish();
  await cluster.run(10_000);
  cluster.series.length = 0;
  return cluster;
}

test('an idle cluster sends no probe, also after a change, and a port with clients gets one', async (t) => {
  const cluster = new ProbingHosts(t, THREE);
  cluster.idle.add(VIP);
  for (const podsOn of [['h1'], ['h2', 'h3']]) {
    cluster.serve('web', {}, podsOn);
    cluster.publish();
    await cluster.run(MINUTE_MS);
  }
  assert.deepEqual(cluster.series, []);
  cluster.idle.clear();
  await cluster.run(5 * MINUTE_MS);
  assert.equal(cluster.probeCount, 1);
});

test('a single host observes nothing', async (t) => {
  assert.equal((await serving(t, { h1: {} })).host('h1').observer.watchedCount, 0);
});

for (const [name, states, change] of [
  ['two hosts', TWO, {}],
  ['ten hosts', Object.fromEntries(Array.from({ length: 10 }, (_, at) => [`h${at + 1}`, {}])), {}],
  ['two hosts and the policy Local', TWO, LOCAL],
] as const)
  test(`with ${name}, failing clients cause an early verdict, and only the full one is a warning`, async (t) => {
    const cluster = await serving(t, states, change);
    cluster.broken.add('h1');
    await cluster.run(EARLY_MS);
    assert.deepEqual([cluster.doubtsAbout('h1'), cluster.failuresOn('h2'), cluster.events], [[VIP], [], []]);
    await cluster.run(FULL_MS - EARLY_MS);
    assert.deepEqual(cluster.failuresOn('h2'), ['default/web on h1']);
  });

test('a VIP whose move would cost connections waits for the full verdict', async (t) => {
  const cluster = await serving(t);
  cluster.settings.isMoveCostly = true;
  cluster.broken.add('h1');
  await cluster.run(9_500);
  assert.deepEqual(cluster.doubtsAbout('h1'), []);
  await cluster.run(FULL_MS - 9_500);
  assert.deepEqual(cluster.doubtsAbout('h1'), [VIP]);
});

test('a control that shares the fault only delays the verdict', async (t) => {
  for (const control of ['h2', 'h3'])
    await t.test(control, async (t) => {
      const cluster = await serving(t);
      cluster.broken.add('h1').add(control);
      await cluster.run(2 * EARLY_MS);
      assert.deepEqual(cluster.doubtsAbout('h1'), [VIP]);
    });
});

describe('where a policy refuses probes', () => {
  test('and clients are answered, a stranger causes no verdict, and soon no probes', async (t) => {
    const cluster = await serving(t);
    cluster.losesProbes.add('h1');
    cluster.strangers.add(VIP);
    for (let turn = 0; turn < 12; turn++) {
      cluster.idle.add(VIP);
      await cluster.run(1_750);
      cluster.idle.clear();
      await cluster.run(8_000);
      assert.deepEqual(cluster.doubtsAbout('h1'), []);
      if (turn === 1) cluster.series.length = 0;
    }
    assert.deepEqual(cluster.series, []);
  });

  test('from the start, a stranger at an idle port causes neither a verdict nor an outage', async (t) => {
    const cluster = new ProbingHosts(t, THREE);
    cluster.losesProbes.add('h1');
    cluster.serve('web');
    cluster.publish();
    await cluster.run(10_000);
    cluster.idle.add(VIP);
    cluster.strangers.add(VIP);
    await cluster.run(MINUTE_MS);
    assert.deepEqual([cluster.doubtsAbout('h1'), cluster.events], [[], []]);
  });

  for (const areOthersServed of [true, false])
    test(`later, and the host's own connection works, the VIP ${areOthersServed ? 'stays while other ports answer' : 'leaves late if nothing answers'}`, async (t) => {
      const cluster = await serving(t);
      cluster.serve('other', { status: [OTHER] });
      cluster.publish();
      cluster.settings.secondOpinion = 'ambiguous';
      cluster.idle.add(VIP);
      await cluster.run(MINUTE_MS);
      cluster.strangers.add(VIP);
      cluster.broken.add(areOthersServed ? `h1 ${VIP}` : 'h1');
      await cluster.run(9_000);
      assert.deepEqual(cluster.doubtsAbout('h1'), []);
      await cluster.run(MINUTE_MS);
      assert.equal(cluster.doubtsAbout('h1').includes(VIP), !areOthersServed);
    });

  test('it cannot explain that the steady clients of a port have lost their answers too', async (t) => {
    const cluster = await serving(t);
    cluster.serve('other', { status: [OTHER] });
    cluster.publish();
    cluster.settings.secondOpinion = 'ambiguous';
    cluster.broken.add(`h1 ${VIP}`);
    await cluster.run(FULL_MS);
    assert.deepEqual(cluster.doubtsAbout('h1'), [VIP]);
  });

  for (const wasBusy of [false, true])
    test(`later, a Local Service whose pod accepts its own host has ${wasBusy ? 'an outage if it was busy' : 'no outage for a stranger'}`, async (t) => {
      const cluster = await serving(t, THREE, LOCAL);
      cluster.settings.secondOpinion = 'accepting';
      if (!wasBusy) cluster.idle.add(VIP);
      await cluster.run(MINUTE_MS);
      cluster.strangers.add(VIP);
      for (const name of cluster.hosts.keys()) cluster.broken.add(name);
      await cluster.run(FULL_MS);
      assert.deepEqual(cluster.failuresOn('h2'), wasBusy ? ['default/web on no host'] : []);
    });

  test('it cannot explain probes that are lost before they reach the proxy', async (t) => {
    const cluster = await serving(t);
    cluster.serve('other', { status: [OTHER] });
    cluster.publish();
    cluster.settings.secondOpinion = 'ambiguous';
    cluster.host('h1').observer.dropsBeforeProxy = true;
    cluster.broken.add(`h1 ${VIP}`);
    await cluster.run(4_000);
    assert.deepEqual(cluster.doubtsAbout('h1'), [VIP]);
  });
});

test("a fault that begins just after a port's only client is not taken for a policy", async (t) => {
  const cluster = new ProbingHosts(t, THREE);
  cluster.serve('web');
  cluster.idle.add(VIP);
  cluster.publish();
  await cluster.run(3_000);
  cluster.host('h1').observer.answer({ ip: VIP, protocol: 6, port: 80 });
  cluster.broken.add('h1');
  await cluster.run(10_000);
  cluster.idle.clear();
  await cluster.run(EARLY_MS);
  assert.deepEqual(cluster.doubtsAbout('h1'), [VIP]);
});

test('a single rejected client begins a check', async (t) => {
  const cluster = await serving(t);
  cluster.idle.add(VIP);
  await cluster.run(MINUTE_MS);
  cluster.broken.add('h1');
  cluster.host('h1').observer.attempt({ ip: VIP, protocol: 6, port: 80 });
  await cluster.run(2 * EARLY_MS);
  assert.deepEqual(cluster.doubtsAbout('h1'), [VIP]);
});

test('an overloaded Local Service stays', async (t) => {
  const cluster = await serving(t, THREE, LOCAL);
  cluster.settings.secondOpinion = 'overloaded';
  cluster.broken.add('h1');
  await cluster.run(MINUTE_MS);
  assert.deepEqual([cluster.doubtsAbout('h1'), cluster.events], [[], []]);
});

test('a busy port that falls silent is checked, which finds a drop that the observer cannot see', async (t) => {
  const cluster = await serving(t);
  cluster.broken.add('h1');
  cluster.idle.add(VIP);
  await cluster.run(FULL_MS + 3_000);
  assert.deepEqual(cluster.doubtsAbout('h1'), [VIP]);
});

test('a port whose clients come in bursts gets two such checks in an hour', async (t) => {
  const cluster = await serving(t);
  for (let burst = 0; burst < 6; burst++) {
    cluster.idle.add(VIP);
    await cluster.run(20_000);
    cluster.idle.clear();
    await cluster.run(10_000);
  }
  assert.equal(cluster.series.length, 2);
});

for (const [name, change] of Object.entries({
  UDP,
  'session affinity': { isSticky: true },
  'source ranges': { sourceRanges: [prefixOf(ip('192.0.2.0'), 24)] },
} as const)) {
  test(`failing clients of a Service with ${name} have an idle port probed`, async (t) => {
    const cluster = new ProbingHosts(t, THREE);
    cluster.serve('own', change);
    cluster.serve('idle', { status: [OTHER] });
    cluster.idle.add(OTHER);
    cluster.publish();
    await cluster.run(10_000);
    assert.deepEqual(cluster.series, []);
    cluster.broken.add('h1');
    await cluster.run(FULL_MS);
    assert.deepEqual(cluster.doubtsAbout('h1'), [VIP, OTHER]);
  });
}

test('with a broken tunnel, the answers of a local pod do not keep a dead UDP VIP', async (t) => {
  const cluster = await serving(t, THREE, {}, ['h1']);
  const idle = [ip('10.0.0.202'), ip('10.0.0.203')];
  cluster.serve('dns', { ...UDP, status: [OTHER] }, ['h2', 'h3']);
  for (const [index, vip] of idle.entries()) {
    cluster.serve('idle', { namespace: `tenant-${index}`, status: [vip] }, ['h2', 'h3']);
    cluster.idle.add(vip);
  }
  cluster.publish();
  await cluster.run(10_000);
  for (const vip of [OTHER, ...idle]) cluster.broken.add(`h1 ${vip}`);
  await cluster.run(FULL_MS);
  assert.deepEqual(cluster.doubtsAbout('h1'), [OTHER, ...idle]);
});

test('a host that has lost some VIPs loses its UDP VIP too, although only their new owner makes that conclusive', async (t) => {
  const cluster = new ProbingHosts(t, THREE);
  const shop = ip('10.0.0.202');
  cluster.serve('web', {}, ['h2']);
  cluster.serve('shop', { namespace: 'other', status: [shop] }, ['h2']);
  cluster.serve('dns', { ...UDP, status: [OTHER] }, ['h2']);
  for (const vip of [VIP, shop]) cluster.move(vip, 'h3');
  cluster.publish();
  await cluster.run(10_000);
  cluster.broken.add('h1');
  await cluster.run(FULL_MS);
  assert.ok(cluster.doubtsAbout('h1').includes(OTHER));
});

test('a server that never answers causes ever fewer probes, and none while TCP clients are answered', async (t) => {
  const cluster = await serving(t);
  cluster.serve('syslog', { ...UDP, status: [OTHER] });
  cluster.idle.add(OTHER);
  cluster.strangers.add(OTHER);
  cluster.publish();
  await cluster.run(MINUTE_MS);
  assert.deepEqual(cluster.series, []);
  cluster.idle.add(VIP);
  await cluster.run(10 * MINUTE_MS);
  assert.ok(cluster.series.length <= 5, `${cluster.series}`);
});

test('a server that never answers leaves a host that stops forwarding, however long it has had clients', async (t) => {
  const cluster = new ProbingHosts(t, THREE);
  cluster.serve('web');
  cluster.serve('syslog', { ...UDP, status: [OTHER] });
  for (const vip of [VIP, OTHER]) cluster.idle.add(vip);
  cluster.strangers.add(OTHER);
  cluster.publish();
  await cluster.run(10 * MINUTE_MS);
  cluster.broken.add('h1');
  await cluster.run(20_000);
  assert.deepEqual(cluster.doubtsAbout('h1'), [VIP, OTHER]);
});

test('a wider doubt spares a UDP VIP whose clients are answered', async (t) => {
  const cluster = new ProbingHosts(t, THREE);
  cluster.serve('web');
  cluster.serve('dns', { ...UDP, status: [OTHER] });
  cluster.publish();
  await cluster.run(10_000);
  cluster.broken.add(`h1 ${VIP}`);
  await cluster.run(MINUTE_MS);
  assert.deepEqual(cluster.doubtsAbout('h1'), [VIP]);
});

describe('if clients fail and no host answers', () => {
  const OUTAGE = ['default/web on no host'];
  const breakAll = (cluster: ProbingHosts) =>
    cluster.hosts.keys().forEach((name) => void cluster.broken.add(name));

  for (const [name, change, podsOn] of [
    ['a Cluster Service', {}, undefined],
    ['a Local Service without a control', LOCAL, ['h1']],
  ] as const)
    test(`all hosts report the outage of ${name} until an answer, also after a restart, and nothing moves`, async (t) => {
      const cluster = await serving(t, THREE, change, podsOn);
      breakAll(cluster);
      await cluster.run(9_000);
      assert.deepEqual(cluster.events, []);
      await cluster.run(FULL_MS - 9_000);
      for (const host of cluster.hosts.keys()) assert.deepEqual(cluster.failuresOn(host), OUTAGE, host);
      assert.deepEqual(
        [cluster.events.map(({ reason }) => reason), cluster.doubtsAbout('h1')],
        [['Unanswered'], []],
      );
      cluster.restart('h1');
      await cluster.run(2 * FULL_MS);
      assert.deepEqual(cluster.failuresOn('h2'), OUTAGE);
      cluster.broken.clear();
      await cluster.run(4_000);
      assert.deepEqual(cluster.failuresOn('h2'), []);
    });

  test('the report and the probes end after the last client', async (t) => {
    const cluster = await serving(t);
    breakAll(cluster);
    await cluster.run(FULL_MS);
    cluster.idle.add(VIP);
    await cluster.run(OUTAGE_LASTS_MS + 5_000);
    cluster.series.length = 0;
    await cluster.run(MINUTE_MS);
    assert.deepEqual([cluster.failuresOn('h2'), cluster.series], [[], []]);
  });

  test('a port that has never answered is not reported', async (t) => {
    const cluster = new ProbingHosts(t, THREE);
    breakAll(cluster);
    cluster.serve('web');
    cluster.publish();
    await cluster.run(MINUTE_MS);
    assert.deepEqual(cluster.events, []);
  });
});

test("a namespace with too many ports loses its own place in the observer's sets", () => {
  const ports = Array.from({ length: MAX_WATCHED_PORTS }, (_, at) => ({ protocol: 'TCP', port: 1 + at }));
  const services = [service('greedy', { namespace: 'greedy', ports }), service('web')];
  const vips = services.map(({ key }, at) => ({ ip: ip(`10.0.0.${at + 1}`), services: [key] }));
  const watched = runAllSteps(watchedPorts(vips, new Map(services.map((each) => [each.key, each]))));
  assert.deepEqual([watched.size, watched.has('10.0.0.2 6 80')], [MAX_WATCHED_PORTS, true]);
});
