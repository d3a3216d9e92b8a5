import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { FAILBACK_WAIT_MS } from '../../../src/election/ownership/failback.ts';
import { Cluster } from '../../support/cluster.ts';
import { agreedClaims, eventually, hasProblem } from '../../support/cluster-waits.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { SKIP } from '../../support/scenario.ts';
import {
  assertHas,
  FAST,
  LAYER2_RANGE,
  labelOnly,
  ROUTED_RANGE,
  selectingPool,
  servedBy,
  vipFrom,
  ZONE,
} from '../../support/selector-lab.ts';

const POOLS = selectingPool('dmz', LAYER2_RANGE) + selectingPool('routed', ROUTED_RANGE);

let cluster: Cluster;
let h1: LabHost;
let h2: LabHost;
let h3: LabHost;

async function boot(toml: string): Promise<void> {
  cluster = await Cluster.start({ hosts: 3, toml });
  h1 = cluster.lab.host('h1');
  h2 = cluster.lab.host('h2');
  h3 = cluster.lab.host('h3');
}

/** Waits until `lbctl explain` on the host prints each part. */
function explains(host: LabHost, subject: string, ...parts: readonly string[]): Promise<void> {
  return eventually(`the explanation of ${subject}`, async () => {
    const { stdout } = await cluster.lbd(host).lbctl(['explain', subject], { mayFail: true });
    assertHas(stdout, ...parts);
  });
}

describe('two nodes, and a host that is not a node', { skip: SKIP }, () => {
  const NOT_SLOW = '!example.com/slow';

  before(async () => {
    await boot(POOLS.replaceAll(ZONE, NOT_SLOW));
    await cluster.createNodes([h1, h2]);
    await cluster.labelNode(h1, { rack: '1' });
    await cluster.labelNode(h2, { rack: '2' });
    await labelOnly(cluster, FAST, [h1]);
    await cluster.startAll();
  });
  after(() => cluster?.close());

  test('a preferred node gets its layer 2 VIP back after the failback wait, or at once by lbctl rebalance', async () => {
    const vip = await vipFrom(cluster, 'dmz', { name: 'returns' });
    await servedBy(cluster, [vip], [h1]);
    /** Resolves with the time at which h1 came back. */
    async function failOnce(): Promise<number> {
      await cluster.settled();
      await cluster.lab.segment().disconnect(h1);
      await servedBy(cluster, [vip], [h2]);
      const returnedMs = labTimeMs();
      await cluster.lab.segment().connect(h1);
      await cluster.joined();
      return returnedMs;
    }
    const returnedMs = await failOnce();
    const clients = await cluster.watch(vip, { probeMs: 20 });
    await servedBy(cluster, [vip], [h1]);
    assert.ok(labTimeMs() - returnedMs >= FAILBACK_WAIT_MS);
    assert.deepEqual((await clients.stop(returnedMs)).losses, []);

    // After the third failure, the wait is longer than this test waits for anything.
    for (let failures = 2; failures <= 3; failures++) {
      await failOnce();
      await explains(h2, 'returns', 'it moves to the preferred host h1');
      await cluster.lbd(h2).lbctl(['rebalance']);
      await servedBy(cluster, [vip], [h1]);
    }
  });

  test('Services that share a VIP share its nodes, and only those in the namespace that had it first choose them', async () => {
    const { api } = cluster.lab;
    await api.expect('POST', '/api/v1/namespaces', {
      apiVersion: 'v1',
      kind: 'Namespace',
      metadata: { name: 'tenant' },
    });
    const share = (namespace: string, name: string, port: number, selector: string) =>
      vipFrom(cluster, 'dmz', {
        namespace,
        name,
        annotations: {
          'lbd.io/sharing-key': 'shared',
          'lbd.io/addresses': '10.77.0.230',
          'lbd.io/node-selector': selector,
        },
        spec: { ports: [{ port }] },
      });
    const vip = await share('default', 'a', 80, 'rack');
    await servedBy(cluster, [vip], [h1]);
    assert.equal(await share('default', 'b', 81, 'rack=2'), vip);
    await servedBy(cluster, [vip], [h2]);

    const claims = await agreedClaims(cluster);
    assert.equal(await share('tenant', 'c', 82, 'rack=1'), vip);
    for (const host of cluster.hosts)
      await hasProblem(
        cluster.lbd(host),
        `tenant/c cannot choose nodes for ${vip}: default/a had the VIP first`,
      );
    await explains(h2, vip, 'it has the newest claim', 'h1 does not match "rack=2" (lbd.io/node-selector)');
    assert.deepEqual(await agreedClaims(cluster), claims);

    await api.deleteService('b');
    await api.deleteService('a');
    await servedBy(cluster, [vip], [h1]);
  });

  test('a host without a Node matches not even a negative selector, and one whose Node is deleted is the last resort', async () => {
    const vips = [
      await vipFrom(cluster, 'dmz', { name: 'web' }),
      await vipFrom(cluster, 'routed', { name: 'far' }),
    ];
    await servedBy(cluster, vips, [h1]);
    for (const name of ['web', 'far'])
      await explains(h3, name, `it is not a node, so it does not match "${NOT_SLOW}"`);
    await cluster.deleteNodes([h1]);
    await servedBy(cluster, vips, [h2]);
    await cluster.labelNode(h2, { 'example.com/slow': 'yes' });
    await servedBy(cluster, vips, [h1]);
  });
});
