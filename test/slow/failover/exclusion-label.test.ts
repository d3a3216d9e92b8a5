import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { onlyOn } from '../../support/cluster-waits.ts';
import { commandsUnder, labelAsKured, typed } from '../../support/kubectl-page.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { expectLearnt, NO_ROUTING, RoutingDaemon, routerConfig } from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';
import { ROUTED_RANGE, vipFrom } from '../../support/selector-lab.ts';
import { SpreadLab, sharesOn, TABLE_POLL_MS } from '../../support/spread-lab.ts';
import { waitFor } from '../../support/wait.ts';

const STATIC = '10.77.0.240';
const TOML = `[[pool]]\nname = "routed"\naddresses = ["${ROUTED_RANGE}"]\nauto_assign = false\n[[address]]\nname = "fixed"\nv4 = "${STATIC}"\n`;
const [LABEL = [], UNLABEL = []] = commandsUnder('Drain with the label');

/** Three nodes and a router, with a layer 2, an active-active and a routed VIP. */
async function start(context: TestContext) {
  const lab = await SpreadLab.start({ toml: TOML, others: ['router'] });
  context.after(() => lab.close());
  const { cluster } = lab;
  const router = cluster.lab.host('router');
  await RoutingDaemon.startBird(router, routerConfig(router, cluster.hosts));
  await cluster.createNodes();
  await cluster.setEndpoints('routed', cluster.hosts);
  const bgp = `[bgp]\nasn = 64512\n[[bgp.peer]]\naddress = "${router.ip}"\nasn = 64513\n`;
  const startLbd = (host: LabHost) => cluster.startLbd(host, { toml: cluster.toml(host) + bgp });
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
  return { cluster, layer2, startLbd, servedBy, connect };
}

test('a cordon hands over a layer 2 VIP with its connections, but no route and no [[address]]', {
  skip: SKIP || NO_ROUTING,
}, async (context) => {
  const { cluster, layer2, servedBy, connect } = await start(context);
  const [owner, staticOwner] = [await cluster.ownerOf(layer2), await cluster.ownerOf(STATIC)];
  const next = cluster.others(owner).find((host) => host !== staticOwner) ?? assert.fail();
  const connections = await connect();
  for (const { name } of cluster.others(next)) await cluster.lab.kubectl(['cordon', name]);
  await onlyOn(cluster, layer2, next);
  await waitFor(
    async () => (await cluster.lbd(next).lbctl(['explain', layer2])).stdout.includes('was cordoned'),
    { describe: 'the reason of the move' },
  );
  await servedBy(cluster.hosts);
  await onlyOn(cluster, STATIC, staticOwner);
  for (const each of connections) await each.closeAndAssert();
});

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
});
