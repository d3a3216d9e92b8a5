import assert from 'node:assert/strict';
import { after, afterEach, before, beforeEach, describe, test } from 'node:test';
import { FAILBACK_WAIT_MS, LABEL_CHANGE_DELAY_MS } from '../../../src/election/ownership/failback.ts';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { LabProcess } from '../../support/lab/lab-process.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import {
  birdc,
  expectLearnt,
  learnt,
  NO_ROUTING,
  RoutingDaemon,
  routerConfig,
} from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';
import {
  FAST,
  labelOnly,
  ROUTED_RANGE,
  selectingPool,
  servedBy,
  vipFrom,
  ZONE,
} from '../../support/selector-lab.ts';
import { sleep, waitFor } from '../../support/wait.ts';

/** A host that did not wait for another one would have withdrawn its route after this time. No event shows that it waits. */
const PAST_THE_WAIT_MS = LABEL_CHANGE_DELAY_MS + 2_000;

describe('routed VIPs with label selectors, and BIRD as the router', { skip: SKIP || NO_ROUTING }, () => {
  let cluster: Cluster;
  let router: LabHost;
  let h1: LabHost;
  let h2: LabHost;
  let h3: LabHost;
  /** Each test has its own, because hosts remember failures for each VIP. */
  let vip: string;
  let count = 0;
  let monitor: LabProcess;

  const start = (host: LabHost) => {
    const bgp = `[bgp]\nasn = 64512\n[[bgp.peer]]\nhold_time = "9s"\naddress = "${router.ip}"\nasn = 64513\n`;
    return cluster.startLbd(host, { toml: cluster.toml(host) + bgp });
  };

  before(async () => {
    cluster = await Cluster.start({
      hosts: 3,
      others: ['router'],
      toml: selectingPool('routed', ROUTED_RANGE),
    });
    router = cluster.lab.host('router');
    h1 = cluster.lab.host('h1');
    h2 = cluster.lab.host('h2');
    h3 = cluster.lab.host('h3');
    await RoutingDaemon.startBird(router, routerConfig(router, cluster.hosts));
    await cluster.createNodes();
    await cluster.setEndpoints('web', cluster.hosts);
    await Promise.all(cluster.hosts.map(start));
    await cluster.joined();
  });
  after(() => cluster?.close());

  beforeEach(async () => {
    for (const host of cluster.hosts) await session(host, 'enable');
    monitor = await router.monitor(['ip', '-4', 'monitor', 'route']);
  });
  afterEach(async () => {
    await monitor.stop('SIGKILL');
    await cluster.lab.api.deleteService('web');
    await expectLearnt(router, cluster.hosts, []);
  });

  async function serve(zone: readonly LabHost[], fast: readonly LabHost[] = []): Promise<void> {
    await labelOnly(cluster, ZONE, zone);
    await labelOnly(cluster, FAST, fast);
    const annotations = { 'lbd.io/addresses': `203.0.113.${++count}` };
    vip = await vipFrom(cluster, 'routed', { name: 'web', annotations });
    await routedTo(...(fast.length > 0 ? fast : zone));
  }

  const routedTo = (...hosts: readonly LabHost[]) =>
    expectLearnt(router, cluster.hosts, [`${vip} via ${hosts.map(({ name }) => name).join(' ')}`]);

  /** How often the router's kernel has lost its last path. BIRD replaces a route when only its next hops change. */
  const losses = () => monitor.lines.filter(({ text }) => text.startsWith(`Deleted ${vip} `)).length;

  /** Asserts that the host does not withdraw its route. Another allowed host may advertise it, too. */
  async function staysWith({ name }: LabHost): Promise<void> {
    await sleep(PAST_THE_WAIT_MS);
    assert.match(String(await learnt(router, cluster.hosts)), new RegExp(`^${vip} via .*${name}`));
  }

  async function session(host: LabHost, command: 'enable' | 'disable'): Promise<void> {
    const protocol = `${host.name}_v4`;
    await birdc(router, command, protocol);
    const isUp = async () => (await birdc(router, 'show', 'protocols', protocol)).includes('Established');
    await waitFor(async () => (await isUp()) === (command === 'enable'), {
      describe: `BIRD to ${command} ${protocol}`,
      everyMs: 200,
    });
  }

  /** Delays what the API server sends to the host, whose watches stay open. */
  const delayWatches = (to: LabHost) =>
    cluster.lab.segment().drop({ from: cluster.lab.host('api'), to, match: 'meta l4proto tcp' });

  test('the router has a path while a label moves in either order, and none when no node matches', async () => {
    await serve([h1]);
    await labelOnly(cluster, ZONE, [h2, h3]);
    await routedTo(h2, h3);
    await labelOnly(cluster, ZONE, []);
    await labelOnly(cluster, ZONE, [h1]);
    await routedTo(h1);
    assert.equal(losses(), 0);

    await labelOnly(cluster, ZONE, []);
    await waitFor(() => losses() === 1, { describe: 'the withdrawal' });
    await servedBy(cluster, [vip], []);
  });

  for (const [key, label] of Object.entries({ node_selector: ZONE, prefer_nodes: FAST })) {
    const serveOnH1 = () => (label === ZONE ? serve([h1]) : serve([h1, h2], [h1]));

    test(`${key}: a node keeps its route until the new node has learned of its label`, async () => {
      await serveOnH1();
      await using delay = await delayWatches(h2);
      await labelOnly(cluster, label, [h2]);
      await staysWith(h1);
      await delay.remove();
      await routedTo(h2);
      assert.equal(losses(), 0);
    });

    test(`${key}: a node keeps its route until the new node has a BGP session`, async () => {
      await serveOnH1();
      await session(h2, 'disable');
      await labelOnly(cluster, label, [h2]);
      await staysWith(h1);
      await session(h2, 'enable');
      await routedTo(h2);
      assert.equal(losses(), 0);
    });
  }

  test('the next node advertises when the preferred one loses its session, and withdraws after the failback wait', async () => {
    await serve([h1, h2], [h1]);
    await session(h1, 'disable');
    await routedTo(h2);
    const lost = losses();
    const returnedMs = labTimeMs();
    await session(h1, 'enable');
    await routedTo(h1);
    assert.ok(labTimeMs() - returnedMs >= FAILBACK_WAIT_MS);
    assert.equal(losses(), lost);
  });

  test('the next node advertises when the preferred one dies, and until that has a session again', async () => {
    await serve([h1, h2], [h1]);
    await h1.powerOff();
    await routedTo(h2);
    const lost = losses();
    await session(h1, 'disable');
    await h1.powerOn();
    await start(h1);
    await cluster.joined();
    await sleep(FAILBACK_WAIT_MS - LABEL_CHANGE_DELAY_MS);
    await staysWith(h2);
    await session(h1, 'enable');
    await routedTo(h1);
    assert.equal(losses(), lost);
  });

  test('the router has a path while the preferred node is drained and undrained', async () => {
    await serve([h1, h2], [h1]);
    await cluster.drain(h1);
    await routedTo(h2);
    await cluster.undrain(h1);
    await routedTo(h1);
    assert.equal(losses(), 0);
  });
});
