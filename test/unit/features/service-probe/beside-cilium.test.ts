import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { PATIENCE_MS } from '../../../../src/features/service-probe/checks.ts';
import { ProbingHosts, VIP } from './probing-hosts.ts';

const CILIUM = { facts: { kubeProxy: 'healthy', hasCiliumProxy: true, hasEbpfGate: true } } as const;
const VERDICT_MS = 3 * PATIENCE_MS;

/** h1 owns the VIP, whose clients have been answered for a while. */
async function served(t: TestContext, podsOn?: readonly string[]) {
  const cluster = new ProbingHosts(t, { h1: CILIUM, h2: CILIUM, h3: CILIUM });
  cluster.settings.ebpfProxy = 'cilium';
  cluster.serve('web', {}, podsOn);
  cluster.publish();
  await cluster.run(PATIENCE_MS);
  return cluster;
}

for (const podsOn of [['h1', 'h2', 'h3'], ['h2']])
  test(`failing clients convict an owner, with pods on ${podsOn}`, async (t) => {
    const cluster = await served(t, podsOn);
    cluster.broken.add('h1');
    await cluster.run(VERDICT_MS);
    assert.deepEqual(cluster.doubtsAbout('h1'), [VIP]);
  });

test('a later policy that admits only `world` does not convict the owner with the only pod when its clients leave', async (t) => {
  const cluster = await served(t, ['h1']);
  cluster.losesProbes.add('h1');
  cluster.idle.add(VIP);
  await cluster.run(VERDICT_MS);
  assert.deepEqual([cluster.doubtsAbout('h1'), cluster.failuresOn('h2')], [[], []]);
});

for (const podsOn of [['h1'], ['h1', 'h2']])
  test(`nor does a stall of the pods on ${podsOn}, from which the owner's recovers when no client comes any more`, async (t) => {
    const cluster = await served(t, podsOn);
    cluster.losesProbes.add('h1');
    for (const name of cluster.hosts.keys()) cluster.broken.add(name);
    await cluster.run(2_500);
    cluster.broken.clear();
    cluster.idle.add(VIP);
    await cluster.run(VERDICT_MS);
    assert.deepEqual([cluster.doubtsAbout('h1'), cluster.failuresOn('h2')], [[], []]);
  });

test('such a policy neither keeps a VIP from the host with the only pod, nor makes doctor blame that', async (t) => {
  const cluster = await served(t, ['h2']);
  cluster.losesProbes.add('h2');
  cluster.host('h2').proofs.of(VIP);
  await cluster.run(1_000);
  assert.equal(cluster.host('h2').proofs.of(VIP), 'unknown');
  const survey = cluster.host('h1').survey();
  await cluster.run(5_000);
  const result = (await survey).ports[0]?.hosts.find(({ host }) => host === 'h2');
  assert.match(result?.skipped ?? '', /only the probes to its own pods/);
});

for (const isOutdated of [true, false])
  test(`an idle host whose agent is lost checks ${isOutdated ? 'outdated' : 'current'} backends once`, async (t) => {
    const cluster = await served(t);
    cluster.idle.add(VIP);
    await cluster.run(VERDICT_MS);
    const before = cluster.probeCount;
    if (isOutdated) cluster.broken.add('h1');
    cluster.settings.isAgentDown = true;
    await cluster.run(VERDICT_MS);
    assert.deepEqual(cluster.doubtsAbout('h1'), isOutdated ? [VIP] : []);
    if (!isOutdated) assert.equal(cluster.probeCount, before + 1);
  });
