import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { Cluster } from '../support/cluster.ts';
import { agreedClaims, movedFrom, onlyOn } from '../support/cluster-waits.ts';
import { commandsUnder, labelAsKured, typed } from '../support/kubectl-page.ts';
import type { LabHost } from '../support/lab/lab-host.ts';
import { NO_RELEASED, OLDER_RELEASES, releasedBinary } from '../support/released.ts';
import { expectLearnt, NO_ROUTING, RoutingDaemon, routerConfig } from '../support/routing.ts';
import { SKIP } from '../support/scenario.ts';
import { ROUTED_RANGE, vipFrom } from '../support/selector-lab.ts';
import { SpreadLab, sharesOn, TABLE_POLL_MS } from '../support/spread-lab.ts';
import { sleep, waitFor } from '../support/wait.ts';

const STATIC = '10.77.0.240';
const TOML = `[[pool]]\nname = "routed"\naddresses = ["${ROUTED_RANGE}"]\nauto_assign = false\n[[address]]\nname = "fixed"\nv4 = "${STATIC}"\n`;
const [LABEL = [], , UNLABEL = []] = commandsUnder('Drain a node');

/** Three nodes and a router, with a layer 2, an active-active and a routed VIP. With `binary`, h3 runs that lbd. */
async function start(context: TestContext, binary?: string) {
  const lab = await SpreadLab.start({ toml: TOML, others: ['router'] });
  context.after(() => lab.close());
  const { cluster } = lab;
  const router = cluster.lab.host('router');
  await RoutingDaemon.startBird(router, routerConfig(router, cluster.hosts));
  await cluster.createNodes();
  await cluster.setEndpoints('routed', cluster.hosts);
  const bgp = `[bgp]\nasn = 64512\n[[bgp.peer]]\naddress = "${router.ip}"\nasn = 64513\n`;
  const startLbd = (host: LabHost) =>
    cluster.startLbd(host, {
      toml: cluster.toml(host) + bgp,
      ...(binary && host.name === 'h3' && { binary }),
    });
  await Promise.all(cluster.hosts.map(startLbd));
  await cluster.joined();
  const { ip: layer2 } = await cluster.serve({ name: 'web' });
  const routed = await vipFrom(cluster, 'routed', { name: 'routed' });
  const { ip: spread } = await lab.serve({ name: 'spread', annotations: { 'lbd.io/spread': 'true' } });
  await lab.nodes.serve({ [layer2]: 'Cluster', [spread]: 'Local' });

  const routedTo = (hosts: readonly LabHost[]) =>
    expectLearnt(router, cluster.hosts, [`${routed} via ${hosts.map(({ name }) => name).join(' ')}`]);

  /** Waits until exactly these hosts advertise the routed VIP and share the active-active one, and one of them has the layer 2 VIP. */
  async function servedBy(hosts: readonly LabHost[]): Promise<void> {
    await routedTo(hosts);
    await waitFor(
      async () => {
        assert.ok(hosts.includes(await cluster.ownerOf(layer2)));
        const owner = await cluster.ownerOf(spread);
        const expected = hosts.map((host) => (host === owner ? 'here' : `to-${host.ip}`));
        assert.deepEqual(new Set((await sharesOn(owner, spread)).keys()), new Set(expected));
        return hosts.includes(owner);
      },
      { describe: `VIPs on ${hosts.map(({ name }) => name)}`, everyMs: TABLE_POLL_MS },
    );
  }

  await servedBy(cluster.hosts);
  const connect = () => Promise.all([lab.connect(layer2), lab.connect(spread)]);
  return { cluster, layer2, spread, startLbd, routedTo, servedBy, connect };
}

describe('the exclusion label', { skip: SKIP || NO_ROUTING }, () => {
  test('drains a node and keeps its connections, but moves no [[address]], and nothing if all nodes have it', async (context) => {
    const { cluster, layer2, servedBy, connect } = await start(context);
    const [owner, staticOwner] = [await cluster.ownerOf(layer2), await cluster.ownerOf(STATIC)];
    const connections = await connect();
    await typed(cluster.lab, LABEL, owner);
    await servedBy(cluster.others(owner));
    const next = await cluster.ownerOf(layer2);
    await typed(cluster.lab, UNLABEL, owner);
    await servedBy(cluster.hosts);
    await onlyOn(cluster, layer2, next);
    await cluster.rebalance(next);
    await onlyOn(cluster, layer2, owner);

    await typed(cluster.lab, LABEL, staticOwner);
    await servedBy(cluster.others(staticOwner));
    await onlyOn(cluster, STATIC, staticOwner);
    for (const host of cluster.others(staticOwner)) await typed(cluster.lab, LABEL, host);
    await servedBy(cluster.hosts);
    for (const each of connections) await each.closeAndAssert();
  });

  test("takes each node out of service and back with kured's values", async (context) => {
    const { cluster, startLbd, servedBy, connect } = await start(context);
    for (const host of cluster.hosts) {
      const before = await connect();
      await labelAsKured(cluster.lab, host, 'preRebootNodeLabels');
      await servedBy(cluster.others(host));
      for (const each of before) await each.closeAndAssert();
      await cluster.lbd(host).stop('SIGTERM');
      await startLbd(host);
      await cluster.joined();
      await servedBy(cluster.others(host));
      const after = await connect();
      await labelAsKured(cluster.lab, host, 'postRebootNodeLabels');
      await servedBy(cluster.hosts);
      for (const each of after) await each.closeAndAssert();
    }
  });

  test('with the value false loses no VIP and no connection while a released host reads it as an exclusion', {
    skip: NO_RELEASED,
  }, async (context) => {
    const { cluster, layer2, spread, routedTo, connect } = await start(
      context,
      releasedBinary(OLDER_RELEASES['402ed018']),
    );
    const [h1, h2, released] = cluster.hosts;
    assert.ok(h1 && h2 && released);
    const connections = await connect();
    for (const host of [h1, h2]) await labelAsKured(cluster.lab, host, 'preRebootNodeLabels');
    for (const ip of [layer2, spread]) await onlyOn(cluster, ip, released);
    // The released host yields to h1, which has no label. The others still count the released host as eligible.
    await labelAsKured(cluster.lab, released, 'postRebootNodeLabels');
    await labelAsKured(cluster.lab, h2, 'postRebootNodeLabels');
    await typed(cluster.lab, UNLABEL, h1);
    await routedTo([h1, h2]);
    for (const ip of [layer2, spread]) await movedFrom(cluster, ip, released);
    connections.push(...(await connect()));
    // In the released host's view, all nodes are now a last resort.
    await labelAsKured(cluster.lab, h1, 'preRebootNodeLabels');
    await routedTo([h2, released]);
    for (const ip of [layer2, spread]) await movedFrom(cluster, ip, h1);
    connections.push(...(await connect()));
    for (const each of connections) await each.closeAndAssert();
  });
});

/** Longer than the delays after which a host repeats a declined request, or preempts. No event shows that nothing moves. */
const QUIET_MS = 12_000;

describe('hosts that disagree about the value false', { skip: SKIP || NO_RELEASED }, () => {
  for (const labelled of ['h1', 'h3'])
    test(`give each VIP one lasting owner with preempt, also after a failover, when ${labelled} has it and h3 is released`, async (context) => {
      const binary = releasedBinary(OLDER_RELEASES['402ed018']);
      const cluster = await Cluster.start({ hosts: 3, gossip: 'preempt = true' });
      context.after(() => cluster.close());
      await cluster.createNodes();
      await labelAsKured(cluster.lab, cluster.lab.host(labelled), 'postRebootNodeLabels');
      await Promise.all(
        cluster.hosts.map((host) => cluster.startLbd(host, host.name === 'h3' ? { binary } : {})),
      );
      await cluster.joined();
      const vips = await Promise.all(
        Array.from({ length: 12 }, (_, index) => cluster.serve({ name: `web-${index}` })),
      );
      await sleep(QUIET_MS);
      const claims = await agreedClaims(cluster);
      await sleep(QUIET_MS);
      assert.deepEqual(await agreedClaims(cluster), claims);

      const failed = cluster.lab.host('h2');
      await cluster.lab.segment().disconnect(failed);
      for (const { ip } of vips) await cluster.ownerOf(ip, { but: [failed] });
    });
});
