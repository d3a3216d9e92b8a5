import assert from 'node:assert/strict';
import { test } from 'node:test';
import { UNHEALTHY_AFTER_MS } from '../../../src/daemon/state/unhealthy-nodes.ts';
import { LABEL_CHANGE_DELAY_MS } from '../../../src/election/ownership/failback.ts';
import { Cluster } from '../../support/cluster.ts';
import { agreedClaims, eventually, hasProblem, movedFrom } from '../../support/cluster-waits.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { SKIP } from '../../support/scenario.ts';
import {
  LAYER2_RANGE,
  labelOnly,
  selectingPool,
  servedBy,
  vipFrom,
  ZONE,
} from '../../support/selector-lab.ts';
import { sleep } from '../../support/wait.ts';

test('no address moves when all Nodes are deleted, and a host hands over without a gap when only its Node is', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 3 });
  context.after(() => cluster.close());
  await cluster.createNodes();
  await cluster.startAll();
  const { ip, owner } = await cluster.serve({ name: 'web' });
  const claims = await agreedClaims(cluster);
  const remembered = (state: string) =>
    eventually(`all Nodes to be remembered as ${state}`, async () => {
      for (const host of cluster.hosts) {
        const { nodes } = JSON.parse(await host.readFile('/var/lib/lbd/nodes.json'));
        assert.deepEqual(nodes, { h1: state, h2: state, h3: state });
      }
    });
  await remembered('there');
  await cluster.deleteNodes(cluster.hosts);
  // lbd acts on a deleted Node only after this time.
  await sleep(UNHEALTHY_AFTER_MS);
  await remembered('deleted');
  await hasProblem(
    cluster.lbd(owner),
    new RegExp(`the Node ${owner.name} was deleted.* leaves its VIPs to hosts with a healthy Node$`),
  );
  assert.deepEqual(await agreedClaims(cluster), claims);

  const clients = await cluster.watch(ip, { probeMs: 50, pingMs: 5 });
  const fromMs = labTimeMs();
  await cluster.createNodes(cluster.others(owner));
  await movedFrom(cluster, ip, owner);
  await clients.prober.firstAnswer(ip, { sinceMs: labTimeMs() + 100 });
  assert.deepEqual((await clients.stop(fromMs)).losses, []);
});

test('a layer 2 VIP stays when the only selected Node is deleted, also after a restart', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 2, toml: selectingPool('dmz', LAYER2_RANGE) });
  context.after(() => cluster.close());
  const h1 = cluster.lab.host('h1');
  await cluster.createNodes();
  await labelOnly(cluster, ZONE, [h1]);
  await cluster.startAll();
  const vip = await vipFrom(cluster, 'dmz', { name: 'web' });
  await servedBy(cluster, [vip], [h1]);
  await cluster.deleteNodes([h1]);
  await hasProblem(cluster.lbd(h1), 'the Node h1 was deleted');
  await cluster.lbd(h1).stop();
  await cluster.startLbd(h1);
  // No event shows that the host keeps the VIP.
  await sleep(UNHEALTHY_AFTER_MS + LABEL_CHANGE_DELAY_MS);
  assert.deepEqual(await cluster.holders(vip), [h1]);
});
