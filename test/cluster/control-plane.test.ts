import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { PATIENT_TIMERS } from '../support/timers.ts';
import { deploy } from './support/app.ts';
import { cpuSlice, installPackage, joined, settledOwner, uploadPackage } from './support/lbd.ts';
import type { Node } from './support/node.ts';
import { RealCluster, until } from './support/real-cluster.ts';
import { SKIP } from './support/requirements.ts';
import { Traffic } from './support/traffic.ts';
import { assertHealthy, assertNoPastWarnings } from './support/warnings.ts';

const VIP = '10.0.0.10';
const IN_OWN_SLICE = { slice: 'lbd.slice', weight: 1_000 };
const MANIFEST = '/etc/kubernetes/manifests/kube-apiserver.yaml';

/** The steps of docs/control-plane.md: lbd runs first, and kubeadm builds the cluster on its VIP. */
describe('three control plane nodes behind a VIP', { skip: SKIP }, () => {
  let cluster: RealCluster;

  before(async () => {
    cluster = await RealCluster.boot();
    await uploadPackage(cluster.nodes, 'current');
    const manual = readFileSync(join(import.meta.dirname, '../../docs/control-plane.md'), 'utf8');
    const [, toml] = /^```toml\n(.*?)^```$/ms.exec(manual) ?? [];
    for (const node of cluster.nodes) await installPackage(node);
    await cluster.first.type('lbctl keygen --out /etc/lbd/gossip.keys');
    const keys = await cluster.first.type('cat /etc/lbd/gossip.keys');
    for (const node of cluster.others(cluster.first))
      await node.type('cat | install -m 0640 -g lbd /dev/stdin /etc/lbd/gossip.keys', { stdin: keys });
    for (const node of cluster.nodes) {
      await node.type('cat >>/etc/lbd.toml', { stdin: `\n${toml}` });
      await node.writeFile('/etc/lbd.d/timers.toml', `[gossip]\n${PATIENT_TIMERS}\n`);
      await node.type('systemctl enable --now lbd');
    }
    await joined(cluster);
  });
  after(() => cluster?.close());

  /** Writes to the cluster through the VIP, with the kubeconfig that kubeadm made. */
  const writes = (node: Node, value: string) =>
    until(`a write through the VIP on ${node.name}`, () =>
      node.type(
        `kubectl --kubeconfig /etc/kubernetes/admin.conf --request-timeout 10s label --overwrite namespace default test=${value}`,
      ),
    );

  test('no node has the VIP before there is an API server', async () => {
    for (const node of cluster.nodes) assert.equal(await node.has(VIP), false);
  });

  test('lbd runs in a top-level slice with ten times the default CPU weight', async () => {
    for (const node of cluster.nodes) assert.deepEqual(await cpuSlice(node), IN_OWN_SLICE);
  });

  test('kubeadm init and two joins work through the VIP, and no Node takes it for its own address', async () => {
    await cluster.kubeadm({ proxyMode: 'iptables', controlPlaneVip: VIP });
    assert.equal(
      await cluster.kubectl('config view -o jsonpath={.clusters[0].cluster.server}'),
      `https://${VIP}:6443`,
    );
    const addresses = `'jsonpath={.items[*].status.addresses[?(@.type=="InternalIP")].address}'`;
    const listed = await cluster.kubectl(
      `get nodes -l node-role.kubernetes.io/control-plane -o ${addresses}`,
    );
    assert.deepEqual(
      listed.split(' '),
      cluster.nodes.map(({ ip }) => ip),
    );
  });

  test('after lbctl kubeconfig, lbd serves Services without a restart', async (context) => {
    await cluster.kubectl('taint node --all node-role.kubernetes.io/control-plane-');
    for (const node of cluster.nodes) await node.type('lbctl kubeconfig');
    const since = new Date();
    const [vip] = await deploy(cluster, { name: 'web', nodes: cluster.nodes });
    await settledOwner(cluster, vip);
    using traffic = await Traffic.start(cluster.client, vip, 10);
    await traffic.assertNoFailure(context);
    await assertHealthy(cluster);
    await assertNoPastWarnings(cluster, since);
    for (const node of cluster.nodes)
      assert.equal(await node.type('journalctl LBD_EVENT=daemon.started -o cat | wc -l'), '1\n');
  });

  test('the VIP leaves a node whose API server exits', async () => {
    const former = await settledOwner(cluster, VIP);
    await former.type(`mv ${MANIFEST} /root`);
    await cluster.ownerOf(VIP, former);
    await writes(former, 'exited');
    await former.type(`mv /root/kube-apiserver.yaml ${MANIFEST}`);
    await until('the API server to be ready again', () =>
      former.type('curl -skf https://localhost:6443/readyz'),
    );
  });

  test('the cluster stays reachable when the owner loses power, and the node joins again', async () => {
    const former = await settledOwner(cluster, VIP);
    await former.losePower();
    await cluster.ownerOf(VIP, former);
    for (const node of cluster.others(former)) await writes(node, node.name);
    await former.powerOn();
    await joined(cluster);
    await writes(former, 'returned');
  });

  test('a removal hands the VIP over, and stops the slice', async () => {
    const former = await settledOwner(cluster, VIP);
    await former.type('apt remove -y lbd');
    await cluster.ownerOf(VIP, former);
    assert.equal(await former.type('systemctl show --value -p ActiveState lbd.slice'), 'inactive\n');
  });
});
