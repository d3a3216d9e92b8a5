import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { NO_RELEASED } from '../support/released.ts';
import { PATIENT_TIMERS } from '../support/timers.ts';
import { deploy } from './support/app.ts';
import { startRouter } from './support/bgp.ts';
import { installPackage, inviteOthers, joined, settledOwner, uploadPackage } from './support/lbd.ts';
import { RealCluster, until } from './support/real-cluster.ts';
import { SKIP } from './support/requirements.ts';
import { Traffic } from './support/traffic.ts';
import { assertHealthy } from './support/warnings.ts';

const HELD = 20;
const KUBELET_PORT = 10_250;

/** Sends nothing after its first request, and prints how the connection ends. */
const IDLE_CLIENT = `const socket = require('node:net').connect(80, process.argv[1]);
socket.write('GET / HTTP/1.1\\r\\nHost: web\\r\\n\\r\\n');
socket.once('data', () => console.log('idle')).on('error', ({ code }) => console.log(code));`;

/** Begins an upload, and finishes it when it reads a line. */
const UPLOAD = `const request = require('node:http').request('http://' + process.argv[1] + '/files/late', { method: 'PUT' });
request.on('response', ({ statusCode }) => (console.log('status', statusCode), process.exit()));
request.write('first half', () => console.log('uploading'));
process.stdin.once('data', () => request.end('second half'));`;

/** The pods are on the control plane node, so that they outlive the workers, through which all connections enter. */
describe('a hand-written file with a pool, gossip and BGP', { skip: SKIP || NO_RELEASED }, () => {
  let cluster: RealCluster;
  let layer2: string;
  let routed: string;

  before(async () => {
    cluster = await RealCluster.boot();
    await cluster.kubeadm({ proxyMode: 'iptables' });
    await cluster.kubectl('taint node node1 node-role.kubernetes.io/control-plane-');
    await uploadPackage(cluster.nodes, 'released');
    await installPackage(cluster.first);
    // Setup only provides the key and the kubeconfigs.
    await cluster.first.type('lbctl setup --yes --addresses 10.0.0.200-10.0.0.209');
    await inviteOthers(cluster);
    const pool = '[[pool]]\nname = "default"\naddresses = ["10.0.0.200-10.0.0.209"]\n';
    const toml = `${pool}[gossip]\nseeds = ["10.0.0.11"]\n${PATIENT_TIMERS}\n${await startRouter(cluster)}`;
    for (const node of cluster.nodes) {
      await node.writeFile('/etc/lbd.toml', toml);
      await node.type('rm -rf /etc/lbd.d/*; systemctl restart lbd');
      await joined(cluster);
    }
    const nodes = [cluster.first];
    [layer2] = await deploy(cluster, { name: 'layer2', nodes, annotations: { 'lbd.io/pool': 'default' } });
    [routed] = await deploy(cluster, { name: 'routed', nodes, annotations: { 'lbd.io/pool': 'routed' } });
    await until('the route', () => cluster.remote.run(['curl', '-sf', '-m', '2', `http://${routed}/`]));
  });
  after(() => cluster?.close());

  test('loses no connection in a rolling upgrade from the last release', async (context) => {
    await uploadPackage(cluster.nodes, 'current');
    using near = await Traffic.start(cluster.client, [layer2, routed], HELD);
    using remote = await Traffic.start(cluster.remote, [layer2, routed], HELD);
    for (const node of cluster.nodes) {
      await installPackage(node);
      await joined(cluster);
    }
    await assertHealthy(cluster);
    for (const traffic of [near, remote]) await traffic.assertNoFailure(context);
  });

  test("closes kubelet's port on the VIPs", async () => {
    const answers = async (ip: string) => {
      const argv = ['curl', '-sk', '-m', '3', `https://${ip}:${KUBELET_PORT}/`];
      return (await cluster.remote.run(argv, { mayFail: true })).code === 0;
    };
    assert.deepEqual(await Promise.all(['10.0.0.12', layer2, routed].map(answers)), [true, false, false]);
  });

  test('keeps all connections through a drain and an undrain', async (context) => {
    const node = await settledOwner(cluster, layer2);
    using traffic = await Traffic.start(cluster.remote, [layer2, routed], HELD);
    assert.equal(JSON.parse(await node.type('lbctl drain --wait --json')).connectionLoss, undefined);
    await traffic.hold(HELD);
    await node.type('lbctl undrain');
    await until(`${node.name} to have the routed VIP`, () => node.has(routed));
    await traffic.hold(HELD);
    await traffic.assertNoFailure(context);
  });

  test('a reboot lets an upload finish, and resets an idle connection', async () => {
    const owner = await settledOwner(cluster, layer2);
    const [idle, upload] = await Promise.all([
      cluster.remote.spawn([process.execPath, '-e', IDLE_CLIENT, layer2]),
      cluster.remote.spawn([process.execPath, '-e', UPLOAD, layer2]),
    ]);
    await Promise.all([idle.waitForLine(/^idle$/), upload.waitForLine(/^uploading$/)]);
    const reboot = owner.shutDown('reboot');
    const others = cluster.others(owner);
    await until('the hand-over', async () =>
      (await Promise.all(others.map((node) => node.has(layer2)))).includes(true),
    );
    upload.write('\n');
    assert.equal(await upload.waitForLine(/^status/), 'status 201');
    await reboot;
    assert.equal(await idle.waitForLine(/^E/), 'ECONNRESET');
  });
});
