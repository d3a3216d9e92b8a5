import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { loadAll } from 'js-yaml';
import { blocksOf, textOf } from '../unit/docs/pages.ts';
import { deployment, rolledOut } from './support/app.ts';
import { installPackage, inviteOthers, uploadPackage, usePatientTimers } from './support/lbd.ts';
import { RealCluster, until } from './support/real-cluster.ts';
import { SKIP } from './support/requirements.ts';

type Fragment = { readonly metadata: { readonly name: string }; readonly spec: object };

const PAGE = textOf('docs/services.md');
const [SERVICES, COMMANDS] = blocksOf(PAGE.slice(PAGE.indexOf('## Several Services on one IP')));
const VIP = '10.0.0.200';
const REQUESTS = 20;

/** No two Services have a node in common. */
const PODS = [
  { name: 'web', node: 'node2', port: { name: 'http', containerPort: 80 } },
  { name: 'mail', node: 'node3', port: { name: 'smtp', containerPort: 80 } },
  { name: 'vpn', node: 'node1', port: { name: 'vpn', containerPort: 7, protocol: 'UDP' } },
];

const ECHO = `import socket
for size in (10, 4000):
    client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    client.settimeout(10)
    client.connect(("${VIP}", 51820))
    client.send(bytes(size))
    print(len(client.recv(9000)))`;

describe("the manual's Services on one IP, in a kubeadm cluster", { skip: SKIP }, () => {
  let cluster: RealCluster;

  before(async () => {
    cluster = await RealCluster.boot();
    await cluster.kubeadm({ proxyMode: 'iptables' });
    await cluster.kubectl('taint node node1 node-role.kubernetes.io/control-plane-');
    await cluster.apply(
      ...PODS.map(({ name, node, port }) => deployment({ name, nodes: [cluster.node(node)], ports: [port] })),
    );
    await uploadPackage(cluster.nodes, 'current');
    await installPackage(cluster.first);
    await cluster.first.type(`lbctl setup --yes --addresses ${VIP}-10.0.0.209`);
    await inviteOthers(cluster);
    await usePatientTimers(cluster);
    for (const { name } of PODS) await rolledOut(cluster, name);
  });
  after(() => cluster?.close());

  test("each port reaches its own pod, which sees the client's IP", async (context) => {
    const { first, remote } = cluster;
    const services = (loadAll(SERVICES?.text ?? '') as Fragment[]).map(({ metadata, spec }) => ({
      apiVersion: 'v1',
      kind: 'Service',
      metadata,
      spec: { type: 'LoadBalancer', selector: { app: metadata.name }, ...spec },
    }));
    await cluster.apply(...services);
    const env = { KUBECONFIG: '/etc/kubernetes/admin.conf' };
    const output = await first.type(`set -e\n${COMMANDS?.text}`, { env });
    context.diagnostic(output);
    for (const { name, node } of PODS)
      await until(`kube-proxy on ${node} to forward ${name}`, async () =>
        (await cluster.node(node).type('iptables-save -t nat')).includes(`default/${name} loadbalancer IP`),
      );

    for (const [port, node] of [
      [80, 'node2'],
      [25, 'node3'],
    ]) {
      const urls = Array.from({ length: REQUESTS }, () => `http://${VIP}:${port}/`);
      const { stdout } = await remote.run([
        'curl',
        '-sf',
        '--fail-early',
        '-m',
        '10',
        '-H',
        'Connection: close',
        ...urls,
      ]);
      assert.equal(stdout, `node=${node} client=${remote.ip}\n`.repeat(REQUESTS));
    }
    assert.equal((await remote.run(['python3', '-c', ECHO])).stdout, '10\n4000\n');
    const flows = await first.host.run([
      'conntrack',
      '-L',
      '-p',
      'udp',
      '--orig-dst',
      VIP,
      '--reply-dst',
      remote.ip,
    ]);
    assert.match(flows.stdout, /sport=7 /, 'the pod replies to the client, and not to a node');
    // `explain` lists the ports of this host's rules, which can follow a moment after the allocator has written the condition.
    assert.match(await first.type(`lbctl explain ${VIP}`), /51820.*node1/);
  });
});
