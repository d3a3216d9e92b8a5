import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { MAX_VISITED_HOSTS } from '../../../src/features/spread/spread-plan.ts';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';
import {
  assertHas,
  FAST,
  LAYER2_RANGE,
  labelOnly,
  selectingPool,
  vipFrom,
  ZONE,
} from '../../support/selector-lab.ts';
import { CONNECTIONS, explain, listed, SpreadLab, TABLE_POLL_MS } from '../../support/spread-lab.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { waitFor } from '../../support/wait.ts';
import { waitForEqual } from '../../support/wait-equal.ts';

const TOML = `[local]\nspread = true\n${selectingPool('dmz', LAYER2_RANGE)}`;
const NAMES = ['1', '2', '3', '4'];

/** The addresses of the hosts to which the owner's kernel gives new connections, sorted. */
async function targetsOn(owner: LabHost, ip: string): Promise<readonly string[]> {
  const table = await listed(owner, 'table netdev lbd');
  const index = new RegExp(`${RegExp.escape(ip)} . tcp . 80 : goto connections-(\\d+)`).exec(table)?.[1];
  if (index === undefined) return [owner.ip];
  // A host that gets all connections needs no map.
  const rules =
    new RegExp(`map hosts-${index} \\{[^}]*\\}[^}]*\\}`).exec(table) ??
    new RegExp(`chain connections-${index} \\{[^}]*\\}`).exec(table);
  const targets = rules?.[0].matchAll(/goto (?:here|to-([\d.]+))/g).map(([, to]) => to ?? owner.ip);
  return [...new Set(targets)].sort();
}

/** Waits until exactly `chosen` get new connections, and one of them is the owner if they run lbd. Resolves with the owner. */
function untilSharedBy(cluster: Cluster, ip: string, chosen: readonly LabHost[]): Promise<LabHost> {
  const haveLbd = chosen.every((host) => cluster.hosts.includes(host));
  return waitFor(
    async () => {
      const owner = await cluster.ownerOf(ip);
      assert.equal(chosen.includes(owner), haveLbd, `${owner.name} is the owner`);
      assert.deepEqual(
        await targetsOn(owner, ip),
        chosen.map(({ ip }) => ip),
      );
      return owner;
    },
    { describe: `shares for ${chosen.map(({ name }) => name)}`, everyMs: TABLE_POLL_MS },
  );
}

/** As `untilSharedBy()`, and until every host knows these shares. In a large subnet, a host searches only where it has seen a share. */
async function untilAllKnowShares(cluster: Cluster, ip: string, chosen: readonly LabHost[]): Promise<void> {
  await untilSharedBy(cluster, ip, chosen);
  for (const host of cluster.hosts) {
    const known = async () =>
      new Set((await explain(host, ip)).sharing?.hosts.flatMap(({ name, share }) => (share > 0 ? name : [])));
    await waitForEqual(known, new Set(chosen.map(({ name }) => name)), `the shares that ${host.name} knows`);
  }
}

/** Changes the labels of four nodes. After each change, only the chosen ones get new connections. */
async function assertSharesFollowLabels(cluster: Cluster, nodes: readonly LabHost[]): Promise<void> {
  const [a, b, c, d] = nodes;
  assert.ok(a && b && c && d);
  const proxies = await Nodes.start(nodes);
  await labelOnly(cluster, ZONE, [a, b, c]);
  await cluster.startAll();
  const ip = await vipFrom(cluster, 'dmz', { name: 'web' });
  await proxies.serve({ [ip]: 'Local' });
  const kept: LongConnections[] = [];
  const served = () => Promise.all(nodes.map(async (node) => (await proxies.connectionsOn(node)).served));

  /** Resolves with the owner's explanation. */
  async function sharedBy(...chosen: readonly LabHost[]): Promise<string> {
    const owner = await untilSharedBy(cluster, ip, chosen);
    const before = await served();
    kept.push(await LongConnections.open(cluster.client, ip, CONNECTIONS));
    const now = await served();
    const got = nodes.filter((_, index) => (now[index] ?? 0) > (before[index] ?? 0));
    assert.deepEqual(
      got.map(({ name }) => name),
      chosen.map(({ name }) => name),
    );
    // Only nodes with lbd keep their connections when the shares change (docs/active-active.md).
    if (!nodes.includes(owner)) await kept.pop()?.closeAndAssert();
    return (await cluster.lbd(owner).lbctl(['explain', 'web'])).stdout;
  }

  assertHas(await sharedBy(a, b, c), `does not match "${ZONE}" (node_selector of pool dmz)`);
  await labelOnly(cluster, ZONE, [b, c, d]);
  await sharedBy(b, c, d);
  // A preference does not allow a node.
  await labelOnly(cluster, FAST, [a, b, c]);
  assert.match(await sharedBy(b, c), new RegExp(`^  ${d.name} .*does not match "${FAST}"`, 'm'));
  await labelOnly(cluster, FAST, [d]);
  await sharedBy(d);
  await labelOnly(cluster, FAST, []);
  await sharedBy(b, c, d);
  for (const connections of kept) await connections.closeAndAssert();
}

describe('the shares of an active-active VIP follow node_selector and prefer_nodes', { skip: SKIP }, () => {
  test('when the owner is a node', async (context) => {
    const cluster = await Cluster.start({ hosts: NAMES.length, toml: TOML });
    context.after(() => cluster.close());
    await cluster.createNodes();
    await assertSharesFollowLabels(cluster, cluster.hosts);
  });

  test('when the owner is not a node, and the nodes have no lbd', async (context) => {
    const others = NAMES.map((name) => `n${name}`);
    const cluster = await Cluster.start({ hosts: 2, toml: TOML, others });
    context.after(() => cluster.close());
    const nodes = others.map((name) => cluster.lab.host(name));
    await cluster.createNodes(nodes);
    await cluster.setReady(nodes, true);
    await assertSharesFollowLabels(cluster, nodes);
  });
});

test('connections outlive label changes in a subnet with more hosts than a forwarded packet can visit', {
  skip: SKIP,
}, async (context) => {
  const lab = await SpreadLab.start({ hosts: MAX_VISITED_HOSTS + 6, toml: TOML });
  context.after(() => lab.close());
  const { cluster } = lab;
  const pair = (index: number) => cluster.hosts.slice(2 * index, 2 * index + 2);
  await cluster.createNodes();
  await labelOnly(cluster, ZONE, cluster.hosts);
  await labelOnly(cluster, FAST, pair(0));
  await cluster.startAll();
  const everywhere = await vipFrom(cluster, 'default', { name: 'everywhere' });
  const ip = await vipFrom(cluster, 'dmz', { name: 'web' });
  await lab.nodes.serve({ [ip]: 'Local', [everywhere]: 'Local' });
  await untilAllKnowShares(cluster, ip, pair(0));
  const connections = await lab.connect(ip, 2 * CONNECTIONS);
  await labelOnly(cluster, FAST, pair(1));
  await untilAllKnowShares(cluster, ip, pair(1));
  // Labels change one by one. If the preferred pair lost theirs first, more hosts would get a share than a packet can visit.
  await labelOnly(cluster, ZONE, [...pair(1), ...pair(2)]);
  await labelOnly(cluster, ZONE, pair(2));
  await untilSharedBy(cluster, ip, pair(2));
  await connections.closeAndAssert();

  await untilAllKnowShares(cluster, everywhere, cluster.hosts);
  const onAllHosts = await lab.connect(everywhere);
  await cluster.lab.api.patchService('everywhere', {
    metadata: { annotations: { 'lbd.io/node-selector': ZONE } },
  });
  await untilSharedBy(cluster, everywhere, pair(2));
  await onAllHosts.closeAndAssert();
});
