import assert from 'node:assert/strict';
import type { RebalanceResult } from '../../../src/daemon/messages/rebalance-document.ts';
import type { ReassignDocument } from '../../../src/daemon/types.ts';
import { deploy, forwards } from './app.ts';
import { settledOwner } from './lbd.ts';
import type { Node } from './node.ts';
import { type RealCluster, until } from './real-cluster.ts';

const NAME = 'any-host';

/**
 * Runs `lbctl reassign` on a node that is not the allocator, and `lbctl rebalance` on one that neither has nor gets the VIP. Needs three
 * healthy nodes, and two free layer 2 VIPs. The VIPs of other Services may move.
 */
export async function tryFromAnyHost(cluster: RealCluster): Promise<void> {
  const [old] = await deploy(cluster, { name: NAME, nodes: cluster.nodes });
  // Other hosts name the previous allocator until they read the Lease again.
  const holder = await until('an allocator', async () => {
    const statuses = await Promise.all(cluster.nodes.map((node) => node.status()));
    return statuses.find(({ kubernetes }) => kubernetes.allocator.self)?.host.name;
  });
  const [follower = assert.fail()] = cluster.others(cluster.node(holder));
  const { host, services }: ReassignDocument = JSON.parse(
    await follower.type(`lbctl reassign ${NAME} -n default --json`),
  );
  assert.partialDeepStrictEqual(
    { host, services },
    { host: holder, services: [{ state: 'written', before: [old] }] },
  );
  const vip = services[0]?.after[0] ?? assert.fail();
  assert.notEqual(vip, old);
  await forwards(cluster.nodes, vip);

  // On a busy machine, a new VIP may start on a host that does not rank first.
  await settledOwner(cluster, vip);
  await rebalance(follower);
  const home = await settledOwner(cluster, vip);
  await home.type('lbctl drain --wait');
  const standby = await cluster.ownerOf(vip, home);
  await home.type('lbctl undrain');
  await until(`${standby.name} to rank ${home.name} first again`, async () =>
    (await standby.status()).election?.owners.some(
      ({ ip, rebalanceTo }) => ip === vip && rebalanceTo === home.name,
    ),
  );
  const [bystander = assert.fail()] = cluster.others(home, standby);
  const { moved, skipped } = await rebalance(bystander);
  assert.partialDeepStrictEqual(moved, [{ ip: vip, from: standby.name, to: home.name }]);
  assert.deepEqual(skipped, []);
  assert.equal(await settledOwner(cluster, vip), home);
  assert.deepEqual((await rebalance(bystander)).moved, []);
  await cluster.kubectl(`delete service,deployment ${NAME}`);
}

async function rebalance(node: Node): Promise<RebalanceResult> {
  return JSON.parse(await node.type('lbctl rebalance --json'));
}
