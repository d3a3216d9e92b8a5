import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { FAILBACK_WAIT_MS } from '../../src/election/ownership/failback.ts';
import { Prober } from '../support/clients/prober.ts';
import { Cluster } from '../support/cluster.ts';
import { agreedClaims, eventually, hasProblem } from '../support/cluster-waits.ts';
import type { LabHost } from '../support/lab/lab-host.ts';
import { lbdCommand } from '../support/lab/lab-lbd.ts';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { NO_RELEASED, OLDER_RELEASES, releasedBinary } from '../support/released.ts';
import { SKIP } from '../support/scenario.ts';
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
} from '../support/selector-lab.ts';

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

describe('a cluster in which h3 still runs a release without selectors (4329bb10)', {
  skip: SKIP || NO_RELEASED,
}, () => {
  let binary: string;
  /** Enough that this release, which ranks hosts by a hash, chooses each host for some. */
  const layer2: string[] = [];
  let routed: string;

  async function addVips(count: number): Promise<readonly string[]> {
    const added: string[] = [];
    while (added.length < count)
      added.push(await vipFrom(cluster, 'dmz', { name: `web-${layer2.length + added.length}` }));
    layer2.push(...added);
    return added;
  }

  before(async () => {
    binary = releasedBinary(OLDER_RELEASES['4329bb10']);
    await boot(POOLS);
    await cluster.createNodes();
    await labelOnly(cluster, ZONE, [h1]);
    const toml = cluster.toml(h3).replaceAll(/^(node_selector|prefer_nodes) = .*\n/gm, '');
    await cluster.startLbd(h3, { binary, toml });
    await addVips(6);
    routed = await vipFrom(cluster, 'routed', { name: 'far' });
    await servedBy(cluster, [...layer2, routed], [h3]);
    await Promise.all([h1, h2].map((host) => cluster.startLbd(host)));
    await cluster.joined();
  });
  after(() => cluster?.close());

  test('it refuses the keys', async () => {
    await h3.writeFile('/etc/lbd-selectors.toml', cluster.toml(h3));
    const check = [...lbdCommand('lbd', binary), 'check', '--offline', '/etc/lbd-selectors.toml'];
    const { code, stdout, stderr } = await h3.run(check, { mayFail: true });
    assert.notEqual(code, 0);
    assertHas(stdout + stderr, 'node_selector', 'prefer_nodes');
  });

  test('it may keep a layer 2 VIP and serves all routed ones, and upgraded hosts show that', async () => {
    await servedBy(cluster, [routed], [h1, h3]);
    // It gives h1 only the VIPs for which h1 ranks first without selectors, and this is not one of them.
    await explains(
      h1,
      'web-0',
      `h3 does not match "${ZONE}" (node_selector of pool dmz), but it has not released the VIP yet`,
    );
    await hasProblem(
      cluster.lbd(h1),
      'h3 has a different configuration: pool "dmz" and pool "routed" differ',
    );
  });

  test('each new VIP gets one owner, which is allowed or is the older host', async () => {
    for (const vip of await addVips(6)) {
      await cluster.ownerOf(vip);
      await cluster.settled();
      assert.notEqual(await cluster.ownerOf(vip), h2);
    }
  });

  test('lbctl drain on it moves the VIPs to the allowed node, and a client loses nothing', async () => {
    const watching = await Promise.all(
      layer2.slice(0, 3).map((vip) => cluster.watch(vip, { probeMs: 50, pingMs: 50 })),
    );
    const fromMs = labTimeMs();
    await cluster.lbd(h3).lbctl(['drain', '--wait']);
    await servedBy(cluster, [...layer2, routed], [h1]);
    for (const clients of watching) assert.deepEqual((await clients.stop(fromMs)).losses, []);
  });

  test('when the owner dies, each VIP fails over to one host, also if the older host expects another standby', async () => {
    await cluster.undrain(h3);
    await labelOnly(cluster, ZONE, [h1, h2]);
    await explains(h2, 'web-0', 'standby h2');
    await cluster.settled();
    await using prober = await Prober.start(cluster.lab.host('judge'), { addresses: layer2, intervalMs: 50 });
    await cluster.lab.segment().disconnect(h1);
    for (const vip of layer2) await cluster.ownerOf(vip, { but: [h1] });
    const sinceMs = labTimeMs() + 1_000;
    for (const vip of layer2) {
      await prober.firstAnswer(vip, { sinceMs });
      assert.equal(prober.duplicates(vip).overlapMs, 0, vip);
    }
  });
});
