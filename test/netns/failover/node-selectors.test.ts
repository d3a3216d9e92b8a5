import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { eventually, hasEvent } from '../../support/cluster-waits.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { explanationOf, waitForProblem } from '../../support/outcomes.ts';
import { BINARY, SKIP } from '../../support/scenario.ts';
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

/** The tests share their Services, and each starts with the labels that the one before has left. */
describe('pools that choose nodes by label', { skip: SKIP }, () => {
  let cluster: Cluster;
  let h1: LabHost;
  let h2: LabHost;
  let h3: LabHost;
  let layer2: string;
  let routed: string;

  before(async () => {
    const toml = selectingPool('dmz', LAYER2_RANGE) + selectingPool('routed', ROUTED_RANGE);
    cluster = await Cluster.start({ hosts: 3, toml });
    h1 = cluster.lab.host('h1');
    h2 = cluster.lab.host('h2');
    h3 = cluster.lab.host('h3');
    await cluster.createNodes();
    await labelOnly(cluster, ZONE, [h1, h2]);
    await labelOnly(cluster, FAST, [h1]);
    await cluster.startAll();
    layer2 = await create('web', 'dmz');
    routed = await create('far', 'routed');
  });
  after(() => cluster?.close());

  const create = (name: string, pool: string, annotations = {}) =>
    vipFrom(cluster, pool, { name, annotations });

  const lbctl = async (...args: readonly string[]) =>
    (await cluster.lbd(h3).lbctl(args, { mayFail: true })).stdout;

  const reasonsOn = async (host: LabHost, service: string) =>
    (await explanationOf(cluster.lbd(host), service)).addresses[0]?.members
      .map(({ reason }) => reason)
      .join('\n') ?? '';

  test('the preferred node serves the VIPs, and lbctl explain names the selector for each host', async () => {
    await servedBy(cluster, [layer2, routed], [h1]);
    for (const [service, pool] of Object.entries({ web: 'dmz', far: 'routed' }))
      await eventually(`the selectors of ${service}`, async () =>
        assertHas(
          await reasonsOn(h3, service),
          `preferred by "${FAST}" (prefer_nodes of pool ${pool})`,
          `not match "${FAST}" (prefer_nodes of pool ${pool})`,
          `not match "${ZONE}" (node_selector of pool ${pool})`,
        ),
      );
  });

  test('lbctl explain on the owner shows the remaining failback delay of both kinds of VIP', async () => {
    await labelOnly(cluster, FAST, [h2]);
    const showsDelay = (service: string) =>
      eventually(`the failback delay of ${service}`, async () => {
        const { addresses } = await explanationOf(cluster.lbd(h1), service);
        const { remainingMs = 0 } = addresses[0]?.dampers?.find(({ kind }) => kind === 'failback') ?? {};
        assert.ok(remainingMs > 0 && remainingMs <= 5_000, `${remainingMs} ms`);
      });
    await Promise.all(['web', 'far'].map(showsDelay));
    await labelOnly(cluster, FAST, [h1]);
    await servedBy(cluster, [layer2, routed], [h1]);
  });

  test('lbctl rebalance on the owner ends the failback delay of a routed VIP', async () => {
    const hasDelay = async (host: LabHost) => {
      const { addresses } = await explanationOf(cluster.lbd(host), 'far');
      return addresses[0]?.dampers?.some(({ kind }) => kind === 'failback') === true;
    };
    await labelOnly(cluster, FAST, [h2]);
    await eventually('the failback delay', async () => assert.ok(await hasDelay(h1)));
    await cluster.lbd(h1).lbctl(['rebalance']);
    assert.equal(await hasDelay(h1), false);
    await servedBy(cluster, [layer2, routed], [h2]);
    await labelOnly(cluster, FAST, [h1]);
    await servedBy(cluster, [layer2, routed], [h1]);
  });

  test('annotations narrow the nodes of the pool and come first, but never widen them', async () => {
    await cluster.labelNode(h2, { rack: '2' });
    await cluster.labelNode(h3, { rack: '3' });
    const both = (name: string, annotations: object) =>
      Promise.all(['dmz', 'routed'].map((pool) => create(`${name}-${pool}`, pool, annotations)));
    const outside = await both('outside', { 'lbd.io/node-selector': 'rack=3' });
    const narrowed = await both('narrowed', { 'lbd.io/node-selector': 'rack in (2, 3)' });
    const preferring = await both('preferring', { 'lbd.io/prefer-nodes': 'rack=3; rack=2' });
    const invalid = await create('invalid', 'dmz');
    await cluster.lab.api.patchService('invalid', {
      metadata: { annotations: { 'lbd.io/node-selector': 'rack: 2' } },
    });
    await servedBy(cluster, [...narrowed, ...preferring], [h2]);
    await servedBy(cluster, [invalid], [h1]);
    await servedBy(cluster, outside, []);
    assertHas(await lbctl('explain', 'outside-dmz'), 'h1 does not match "rack=3" (lbd.io/node-selector)');
    const ignored = /lbd\.io\/node-selector: .*"rack: 2"/;
    assert.match(await hasEvent(cluster.lab.api, 'invalid', 'AnnotationIgnored'), ignored);
    assert.match(await lbctl('status'), ignored);
    for (const name of ['outside', 'narrowed', 'preferring'])
      for (const pool of ['dmz', 'routed']) await cluster.lab.api.deleteService(`${name}-${pool}`);
    await cluster.lab.api.deleteService('invalid');
  });

  test('both kinds of VIP follow a label change, and a client loses nothing', async () => {
    await cluster.settled();
    const clients = await cluster.watch(layer2, { probeMs: 20 });
    const fromMs = labTimeMs();
    await labelOnly(cluster, ZONE, [h2]);
    await servedBy(cluster, [layer2, routed], [h2]);
    assert.deepEqual((await clients.stop(fromMs)).losses, []);
  });

  test('a selector that matches no node withdraws the VIPs, with a warning in lbctl status and lbd check', async () => {
    await labelOnly(cluster, ZONE, []);
    const warning = `"${ZONE}" \\(node_selector .*dmz\\).* withdrawn`;
    await waitForProblem(cluster.lbd(h3), 'node-selector', { detail: new RegExp(`^no node .*${warning}`) });
    const check = await h3.run([...lbdCommand('lbd', BINARY), 'check'], { mayFail: true });
    assert.match(check.stdout, new RegExp(`WARNING: No node .*${warning}`));
    await servedBy(cluster, [layer2, routed], []);

    await labelOnly(cluster, ZONE, [h1]);
    await servedBy(cluster, [layer2, routed], [h1]);
  });

  test('after a restart without the API server, a failover follows the saved labels', async () => {
    await labelOnly(cluster, ZONE, [h1, h2, h3]);
    await cluster.labelNode(h1, { second: 'yes', third: 'yes' });
    await cluster.labelNode(h2, { second: 'yes' });
    await cluster.labelNode(h3, { third: 'yes' });
    const onH1Then = (name: string, pool: string, label: string) =>
      create(name, pool, { 'lbd.io/node-selector': label });
    const toH2 = [await onH1Then('a', 'dmz', 'second'), await onH1Then('b', 'routed', 'second')];
    const toH3 = [await onH1Then('c', 'dmz', 'third'), await onH1Then('d', 'routed', 'third')];
    await servedBy(cluster, [...toH2, ...toH3], [h1]);
    await cluster.settled();
    for (const host of [h2, h3])
      await eventually(`${host.name} to have all labels and Services`, async () => {
        const reasons = await reasonsOn(host, 'd');
        assertHas(reasons, 'h2 does not match "third"');
        assert.doesNotMatch(reasons, /h3 does not match/);
      });

    await cluster.lab.apiServer.fault('refuseConnections');
    await Promise.all(
      [h2, h3].map(async (host) => {
        await cluster.lbd(host).stop();
        await cluster.startLbd(host);
      }),
    );
    await cluster.joined();
    await h1.powerOff();
    await servedBy(cluster, toH2, [h2], [h1]);
    await servedBy(cluster, toH3, [h3], [h1]);
  });
});
