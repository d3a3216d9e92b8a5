import assert from 'node:assert/strict';
import { after, before, describe, type TestContext, test } from 'node:test';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { PATIENT_TIMERS } from '../support/timers.ts';
import { dmzPool } from '../support/vip-network-lab.ts';
import { deploy } from './support/app.ts';
import { TRANSFER_PORTS, transferLargeData } from './support/large-transfers.ts';
import { configure, installPackage, inviteOthers, settledOwner, uploadPackage } from './support/lbd.ts';
import type { Node } from './support/node.ts';
import { allPodsAnswer } from './support/pods-everywhere.ts';
import { RealCluster, until } from './support/real-cluster.ts';
import { SKIP } from './support/requirements.ts';
import { distinct, Traffic } from './support/traffic.ts';
import { assertHealthy } from './support/warnings.ts';

const HELD = 10;
const POLICIES = ['Cluster', 'Local'] as const;

type Vip = { readonly ip: string; readonly policy: (typeof POLICIES)[number] };

/**
 * Each Service has a pod on every node. Only the workers get VIPs, so each test moves all four VIPs to the other worker.
 * The pod network is VXLAN, whose outer packets must not take the return path of the VIPs.
 */
describe('a client behind a router, and VIPs on a network without node addresses', { skip: SKIP }, () => {
  let cluster: RealCluster;
  const vips: Vip[] = [];

  before(async () => {
    cluster = await RealCluster.boot({ hasDmz: true });
    await cluster.kubeadm({ proxyMode: 'iptables', isDualStack: true, podNetwork: 'vxlan' });
    await cluster.kubectl('taint node node1 node-role.kubernetes.io/control-plane-');
    for (const node of cluster.nodes)
      assert.equal(await node.type('sort -u /proc/sys/net/ipv4/conf/{all,eth0,eth1}/rp_filter'), '1\n');
    await uploadPackage(cluster.nodes, 'current');
    await installPackage(cluster.first);
    await cluster.first.type('lbctl setup --yes --addresses 10.0.0.200-10.0.0.209');
    await inviteOthers(cluster);
    await configure(cluster, 'dmz', `[gossip]\n${PATIENT_TIMERS}\n${dmzPool({ wire: 'separate' })}`);
    for (const policy of POLICIES) {
      const ips = await deploy(cluster, {
        name: policy.toLowerCase(),
        nodes: cluster.nodes,
        annotations: { 'lbd.io/pool': 'dmz' },
        spec: { ipFamilyPolicy: 'RequireDualStack', externalTrafficPolicy: policy },
      });
      vips.push(...ips.map((ip) => ({ ip, policy })));
    }
    await settled();
    // The VIPs of the `Local` Service have gone to the worker whose pod was ready first, which may have all the others too.
    await cluster.first.type('lbctl rebalance');
    await settled();
  });
  after(() => cluster?.close());

  async function settled(): Promise<void> {
    for (const { ip } of vips) await settledOwner(cluster, ip);
  }

  async function allOn(node: Node): Promise<void> {
    for (const { ip } of vips)
      await until(`${ip} only on ${node.name}`, async () => (await cluster.ownerOf(ip)) === node);
  }

  /**
   * No connection to any VIP may fail during `change`, which may resolve with the time from which new connections count. Afterwards,
   * the `Cluster` Service must have used the pods on `nodes`, and the `Local` one must use the pod on `owner`, which sees the client.
   */
  async function assertServed(
    context: TestContext,
    { owner, nodes = cluster.nodes, held = 0 }: { owner: Node; nodes?: readonly Node[]; held?: number },
    change: () => Promise<number | undefined>,
  ): Promise<void> {
    const { remote } = cluster;
    using clients = new DisposableStack();
    const watched = [];
    for (const vip of vips)
      watched.push({ ...vip, traffic: clients.use(await Traffic.start(remote, vip.ip, held)) });
    const sinceMs = await change();
    await allOn(owner);
    await Promise.all(
      watched.map(async ({ ip, policy, traffic }) => {
        const { opened } = await traffic.assertNoFailure(context, sinceMs);
        if (policy === 'Cluster')
          return assert.deepEqual(
            distinct(opened, 'node'),
            nodes.map(({ name }) => name),
            ip,
          );
        assert.equal(opened.at(-1)?.node, owner.name, ip);
        assert.deepEqual(distinct(opened, 'client'), [ip.includes(':') ? remote.ip6 : remote.ip]);
      }),
    );
  }

  function assertDrained(context: TestContext, node: Node): Promise<void> {
    const [owner = assert.fail()] = cluster.others(cluster.first, node);
    return assertServed(context, { owner, held: HELD }, async () => {
      await node.type('lbctl drain --wait');
      await node.type('lbctl undrain');
      await settled();
    });
  }

  test('the cluster has no warning', () => assertHealthy(cluster));

  test('large transfers reach a pod on another node', async () => {
    const ips = await deploy(cluster, {
      name: 'large',
      nodes: [cluster.first],
      annotations: { 'lbd.io/pool': 'dmz' },
      spec: { ipFamilyPolicy: 'RequireDualStack', ports: TRANSFER_PORTS },
    });
    for (const ip of ips) {
      await cluster.ownerOf(ip);
      await transferLargeData(cluster.remote, ip);
    }
    await cluster.kubectl('delete service large');
  });

  test('a drain of each worker fails no connection', async (context) => {
    for (const node of cluster.others(cluster.first)) await assertDrained(context, node);
  });

  test('when only the switch port of the VIP network fails, the VIPs move and reach the pods on all nodes', async (context) => {
    const { host } = cluster.node('node2');
    const dmz = cluster.lab.segment('dmz');
    await assertServed(context, { owner: cluster.node('node3') }, () => dmz.disconnect(host).then(labTimeMs));
    await dmz.connect(host);
    await settled();
  });

  test('when the owner loses power, the VIPs move and reach the remaining pods', async (context) => {
    const [owner, dead] = [cluster.node('node2'), cluster.node('node3')];
    await assertServed(context, { owner, nodes: cluster.others(dead) }, async () => {
      await dead.losePower();
      await until(`${owner.name} to avoid the dead node's pod`, async () =>
        (await owner.type('nft list tables')).includes('lbd-dead-nodes'),
      );
      return labTimeMs();
    });
  });

  test('after its boot, that node takes the VIPs over without a failed connection', async (context) => {
    await cluster.node('node3').powerOn();
    for (const { ip, policy } of vips)
      if (policy === 'Cluster') await allPodsAnswer(cluster, ip, cluster.remote);
    await settled();
    await assertDrained(context, cluster.node('node2'));
  });
});
