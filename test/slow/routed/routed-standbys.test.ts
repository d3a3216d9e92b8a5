import assert from 'node:assert/strict';
import { test } from 'node:test';
import { UNHEALTHY_AFTER_MS } from '../../../src/daemon/state/unhealthy-nodes.ts';
import { PATIENT_HOLD } from '../../support/bgp/bgp-witness.ts';
import { routedLab, VIP } from '../../support/bgp/routed-lab.ts';
import type { Cluster } from '../../support/cluster.ts';
import { NO_RELEASED, releasedBinary } from '../../support/released.ts';
import { NO_ROUTING } from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';
import { sleep, waitFor } from '../../support/wait.ts';

/** Who advertises a routed VIP while lbd restarts, hosts are drained and Nodes are deleted. No event shows that a host does nothing. */

const skip = SKIP || NO_ROUTING;
const PREFERRING = { pool: 'prefer_nodes = ["edge"]', via: ['h1'] };
/** Longer than the start of lbd, during which it does not know the other hosts. */
const START_MS = 6_000;
/** Longer than the graceful shutdown of a drain. */
const DRAIN_MS = 7_000;

test('restarts and crashes of lbd on any host change no route, and a stop leaves no gap', {
  skip,
}, async (context) => {
  const lab = await routedLab(context, { ...PREFERRING, gossip: 'drain_on_stop = true' });
  for (const name of ['h1', 'h2'])
    for (const how of ['restart', 'kill'] as const)
      await lab.staysDuring(() => lab.lbd(name).restart(how), START_MS);
  await lab.staysDuring(
    () => Promise.all(['h1', 'h2', 'h3'].map((name) => lab.lbd(name).restart())),
    START_MS,
  );
  await lab.lbd('h1').stop();
  await lab.until('h2', 'h3');
  assert.deepEqual(lab.router.routes.lossesSince(VIP, 0), []);
});

test('an upgrade of the preferred node from the release changes no route', {
  skip: skip || NO_RELEASED,
}, async (context) => {
  const released = releasedBinary();
  const lab = await routedLab(context, {
    ...PREFERRING,
    binary: ({ name }) => (name === 'h2' ? undefined : released),
  });
  assert.equal((await lab.lbctl('h2', 'drain', '--wait')).code, 0);
  await lab.lbd('h3').upgrade(lab.tomlOf(lab.lbd('h3').host));
  await sleep(START_MS);
  await lab.staysDuring(() => lab.lbd('h1').upgrade(lab.tomlOf(lab.lbd('h1').host)), START_MS);
});

test('standbys advertise before the router drops the route of an lbd that does not return', {
  skip,
}, async (context) => {
  const lab = await routedLab(context, { ...PREFERRING, peer: () => 'hold_time = "20s"' });
  await lab.lbd('h1').destroy();
  await lab.until('h1', 'h2', 'h3');
  await lab.until('h2', 'h3');
  assert.deepEqual(lab.router.routes.lossesSince(VIP, 0), []);
});

test('an isolated standby advertises nothing, and one without a gateway takes over from a dead host', {
  skip,
}, async (context) => {
  const lab = await routedLab(context, { ...PREFERRING, hosts: 2, gateway: false });
  const segment = lab.cluster.lab.segment();
  const [h1, h2] = [lab.lbd('h1').host, lab.lbd('h2').host];
  await lab.staysDuring(async () => {
    await segment.disconnect(h2);
    await waitFor(() => lab.lbd('h2').logs.some(({ event }) => event === 'gossip.died'), {
      describe: 'h2 to give h1 up',
      timeoutMs: 120_000,
    });
    await sleep(3_000);
    await segment.connect(h2);
  }, 20_000);
  await h1.powerOff();
  await waitFor(() => lab.router.routes.hops(VIP).includes(h2.ip), {
    describe: 'the route of h2',
    timeoutMs: 120_000,
  });
});

test('a partition between the preferred node and one standby changes no route', { skip }, async (context) => {
  const lab = await routedLab(context, PREFERRING);
  const [h1, h2] = [lab.lbd('h1').host, lab.lbd('h2').host];
  const segment = lab.cluster.lab.segment();
  await lab.staysDuring(
    () => Promise.all([segment.drop({ from: h1, to: h2 }), segment.drop({ from: h2, to: h1 })]),
    20_000,
  );
});

test('a drained host leaves the route only to a host that advertises it', { skip }, async (context) => {
  const peer = ({ name }: { name: string }) => (name === 'h3' ? undefined : PATIENT_HOLD);
  const lab = await routedLab(context, { peer, via: ['h1', 'h2'] });
  assert.equal((await lab.lbctl('h1', 'drain', '--wait')).code, 0);
  await lab.until('h2');
  await lab.staysDuring(() => lab.lbd('h2').restart('kill'), START_MS);

  await lab.lbd('h2').stop();
  await lab.until('h1');
  const cut = await lab.cluster.lab.segment().drop({ from: lab.lbd('h2').host, to: lab.router.host });
  await lab.start('h2');
  assert.equal((await lab.lbctl('h1', 'drain', `--wait=${DRAIN_MS}ms`)).code, 1, 'h2 has no session yet');
  await cut.remove();
  assert.equal((await lab.lbctl('h1', 'drain', '--wait')).code, 0);
  await lab.until('h2');

  await lab.lbd('h1').stop();
  const { code, stderr } = await lab.lbctl('h2', 'drain', '--wait');
  assert.deepEqual([code, stderr.includes(`no other host is eligible for ${VIP}`)], [1, true]);
  for (const name of ['h3', 'h2']) await lab.staysDuring(() => lab.lbd(name).restart('kill'), DRAIN_MS);

  await lab.lbd('h2').stop();
  await waitFor(
    async () =>
      (await lab.lbctl('h3', 'status')).stdout.includes('h3: it advertises the route to no BGP peer'),
    { describe: 'status to say that nobody advertises', everyMs: 500 },
  );
});

test('deleting all Nodes, a restart and recreating them change no route', { skip }, async (context) => {
  const label = 'node.kubernetes.io/exclude-from-external-load-balancers';
  const labelled = async (cluster: Cluster) => {
    await cluster.labelNode(cluster.lab.host('h1'), { edge: 'yes' });
    await cluster.labelNode(cluster.lab.host('h2'), { edge: 'yes', [label]: '' });
  };
  const lab = await routedLab(context, { pool: 'node_selector = "edge"', via: ['h1'], prepare: labelled });
  const { cluster } = lab;
  await lab.staysDuring(() => cluster.deleteNodes(cluster.hosts), UNHEALTHY_AFTER_MS + DRAIN_MS);
  await lab.staysDuring(() => Promise.all(['h1', 'h2'].map((name) => lab.lbd(name).restart())), DRAIN_MS);
  await lab.staysDuring(() => cluster.createNodes(), DRAIN_MS);
  await lab.staysDuring(() => labelled(cluster), DRAIN_MS);
});
