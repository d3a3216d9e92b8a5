import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { PATIENT_TIMERS } from '../support/timers.ts';
import { deploy } from './support/app.ts';
import { configure, installPackage, inviteOthers, joined, uploadPackage } from './support/lbd.ts';
import type { Node } from './support/node.ts';
import { RealCluster, until } from './support/real-cluster.ts';
import { SKIP } from './support/requirements.ts';
import { failed, Traffic } from './support/traffic.ts';

const POD_NETWORK_UNIT = '/etc/systemd/system/pod-network.service';

/** The pods are on the control plane node, which serves no VIPs, so every connection needs a worker's pod network. */
describe('a rolling reboot with a VXLAN pod network', { skip: SKIP }, () => {
  let cluster: RealCluster;
  let workers: readonly Node[];
  let plain: readonly string[];
  let spread: readonly string[];

  before(async () => {
    cluster = await RealCluster.boot();
    workers = cluster.others(cluster.first);
    await cluster.kubeadm({ proxyMode: 'iptables', isDualStack: true, podNetwork: 'vxlan' });
    await cluster.kubectl('taint node node1 node-role.kubernetes.io/control-plane-');
    await uploadPackage(cluster.nodes, 'current');
    await installPackage(cluster.first);
    await cluster.first.type('lbctl setup --yes --addresses 10.0.0.200-10.0.0.209,fd00:10::200-fd00:10::209');
    await inviteOthers(cluster);
    await configure(cluster, 'reboots', `[gossip]\n${PATIENT_TIMERS}\nexclude_labelled_nodes = true\n`);
    const app = { nodes: [cluster.first], spec: { ipFamilyPolicy: 'RequireDualStack' } };
    plain = await deploy(cluster, { ...app, name: 'plain' });
    spread = await deploy(cluster, { ...app, name: 'spread', annotations: { 'lbd.io/spread': 'true' } });
  });
  after(() => cluster?.close());

  const shared = () =>
    until('both workers to serve the active-active VIPs', async () => {
      const { election } = await cluster.node('node2').status();
      return spread.every((vip) => election?.owners.find(({ ip }) => ip === vip)?.otherActiveHosts === 1);
    });

  /** Resolves when kube-proxy has written its rules, with a function that starts the pod network. */
  async function rebootWithoutPodNetwork(node: Node): Promise<() => Promise<unknown>> {
    await node.type(`mv ${POD_NETWORK_UNIT} /root`);
    await node.shutDown();
    await node.powerOn();
    await joined(cluster);
    await until(`kube-proxy on ${node.name} to write its rules`, async () => {
      const rules = await node.type('iptables-save; ip6tables-save');
      return [...plain, ...spread].every((vip) => rules.includes(vip));
    });
    return () => node.type('systemctl link /root/pod-network.service; systemctl start pod-network');
  }

  test('fails no connection although the pod network of each node comes up late', async (context) => {
    await shared();
    using clients = new DisposableStack();
    const vips = [...plain, ...spread];
    const traffic = await Promise.all(
      vips.map(async (vip) => clients.use(await Traffic.start(cluster.client, vip))),
    );
    await cluster.node('node2').type('lbctl drain --wait');
    for (const node of workers) {
      const [next = assert.fail()] = workers.filter((other) => other !== node);
      const startPodNetwork = await rebootWithoutPodNetwork(node);
      assert.ok(
        Number.parseFloat(await node.type('cat /proc/uptime')) <
          Number.parseFloat(await next.type('cat /proc/uptime')),
      );
      await node.type('lbctl undrain');
      // Each of these clients opens 40 connections, first while both workers are in service, then during the next drain.
      const sample = async () => {
        for (const vip of vips) {
          using some = await Traffic.start(cluster.client, vip);
          assert.deepEqual(failed((await some.stop()).opened), []);
        }
      };
      await sample();
      const drain = next.type('lbctl drain --wait=10m');
      drain.catch(() => {});
      await sample();
      assert.match(
        await node.type('lbctl status || true'),
        /waiting for an IPv4 connection to a pod on another node/,
      );
      await startPodNetwork();
      await drain;
      for (const vip of vips) assert.equal((await cluster.ownerOf(vip)).name, node.name);
      const ended = await node.type('journalctl -b -o cat --output-fields=LBD_JSON LBD_EVENT=host.forwards');
      assert.equal(JSON.parse(ended).note, undefined, 'connections have ended the wait');
    }
    await cluster.node('node2').type('lbctl undrain');
    await shared();
    for (const each of traffic) await each.assertNoFailure(context);
  });
});
