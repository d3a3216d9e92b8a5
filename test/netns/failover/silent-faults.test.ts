import assert from 'node:assert/strict';
import { after, before, describe, type TestContext, test } from 'node:test';
import { answeringPods } from '../../support/clients/answering-pods.ts';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { waitForNoProblem } from '../../support/outcomes.ts';
import { SKIP } from '../../support/scenario.ts';
import { listPods, Nodes, podOf } from '../../support/stand-ins/kube-proxy.ts';
import { expectOnLink } from '../../support/virtual-lab.ts';
import { waitFor } from '../../support/wait.ts';

const VIPS = { near: '10.77.0.200', far: '203.0.113.1' };
const ROUTE = `${VIPS.far}/32`;
/** No pod listens on this port for TCP, so only its reset can pass the test. */
const UDP_PORT = { port: 5353, protocol: 'UDP' };

function untilState(cluster: Cluster, host: LabHost, state: string) {
  const describe = `${host.name} to be ${state}`;
  return cluster.lbd(host).waitForStatus((status) => status.host.forwarding?.v4 === state, { describe });
}

/** Both VIPs prefer h3, and have a pod on every node. */
describe('a silent fault on the preferred node', { skip: SKIP }, () => {
  let cluster: Cluster;
  let [h1, h3] = [] as unknown as [LabHost, LabHost];

  const owner = () => cluster.ownerOf(VIPS.near);
  const untilOn = (host: LabHost) =>
    waitFor(async () => (await owner()) === host, { describe: `the VIP on ${host.name}` });
  const dropTunnel = () => cluster.lab.segment().drop({ from: h3, match: 'ip daddr 10.244.0.0/16' });
  const drainPreferred = async () => {
    await cluster.drain(h3);
    await waitFor(async () => (await owner()) !== h3, { describe: 'the drain' });
    await expectOnLink(h3, []);
  };

  before(async () => {
    cluster = await Cluster.start({ hosts: 3, pool: ['10.77.0.200-10.77.0.220', '203.0.113.0/28'] });
    [h1, , h3] = cluster.hosts as [LabHost, LabHost, LabHost];
    const nodes = await Nodes.start(cluster.hosts);
    await nodes.serve({ [VIPS.near]: 'Cluster', [VIPS.far]: 'Cluster' });
    await cluster.createNodes();
    await cluster.setReady(cluster.hosts, true);
    await cluster.labelNode(h3, { edge: 'yes' });
    await cluster.startAll();
    for (const [name, ip] of Object.entries(VIPS)) {
      const annotations = { 'lbd.io/addresses': ip, 'lbd.io/prefer-nodes': 'edge=yes' };
      await cluster.lab.api.createService({ name, annotations, spec: { ports: [UDP_PORT] } });
      await cluster.lab.api.expect('POST', '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices', {
        apiVersion: 'discovery.k8s.io/v1',
        kind: 'EndpointSlice',
        metadata: { name, labels: { 'kubernetes.io/service-name': name } },
        addressType: 'IPv4',
        endpoints: cluster.hosts.map((host, at) => ({ addresses: [podOf(ip, at + 1)], nodeName: host.name })),
        ports: [UDP_PORT],
      });
    }
    for (const host of [h1, h3]) await untilState(cluster, host, 'proven');
    await untilOn(h3);
  });
  after(() => cluster?.close());

  test('keeps both VIPs from failing back while its Node is not ready, and rebalance says so', async () => {
    await drainPreferred();
    await cluster.setReady([h3], false);
    const explained = async (host: LabHost) => (await cluster.lbd(host).lbctl(['explain', VIPS.near])).stdout;
    await cluster.undrain(h3);
    await waitFor(async () => (await explained(h1)).includes('not ready'), {
      describe: 'the reason',
    });
    const { stdout } = await cluster.lbd(h3).lbctl(['rebalance', '--json']);
    assert.partialDeepStrictEqual(JSON.parse(stdout).kept, [{ host: 'h3', count: 2 }]);
    await cluster.setReady([h3], true);
    await untilOn(h3);
    await expectOnLink(h3, [ROUTE]);
  });

  test('is found by the test before a failback, which follows the repair', async () => {
    await drainPreferred();
    const tunnel = await dropTunnel();
    await cluster.undrain(h3);
    await untilState(cluster, h3, 'failing');
    const moves = cluster.lbd(h1).logs.filter(({ event }) => event === 'gossip.moved');
    assert.equal(moves.at(-1)?.['from'], 'h3');
    await expectOnLink(h3, []);
    await tunnel.remove();
    await untilOn(h3);
    await expectOnLink(h3, [ROUTE]);
    await expectOnLink(h1, []);
  });

  test('moves both VIPs if it is the sysctl of their NIC', async () => {
    await h3.run(['sh', '-c', 'echo 0 >/proc/sys/net/ipv4/conf/eth0/forwarding']);
    await untilState(cluster, h3, 'failing');
    await expectOnLink(h3, []);
    await waitFor(async () => (await owner()) !== h3, { describe: 'the move' });
  });
});

describe('a node with a silent fault tests itself', { skip: SKIP }, () => {
  test('when it is undrained, and a drain that has no other host names it', async (context) => {
    const cluster = await Cluster.start({ hosts: 2 });
    context.after(() => cluster.close());
    const [h1, h2] = cluster.hosts as [LabHost, LabHost];
    await Nodes.start(cluster.hosts);
    await cluster.createNodes();
    await cluster.startAll();
    await cluster.drain(h1);
    const { ip } = await cluster.serve({ name: 'web' });
    await listPods(cluster.lab, 'web', ip, cluster.hosts);
    await untilState(cluster, h1, 'proven');
    await cluster.lab.segment().drop({ from: h1, match: 'ip daddr 10.244.0.0/16' });
    await cluster.undrain(h1);
    await untilState(cluster, h1, 'unknown');
    const { stdout } = await cluster.lbd(h2).lbctl(['drain', '--wait', '--json']);
    assert.deepEqual(JSON.parse(stdout).failingHosts, ['h1']);
  });

  /** The VIP fails over from h1 to h3, whose tunnel is broken. The Service has a pod on each host with one of these numbers. */
  async function failOverToBrokenNode(context: TestContext, pods: readonly number[]): Promise<Cluster> {
    const cluster = await Cluster.start({ hosts: 3 });
    context.after(() => cluster.close());
    const [h1, h2, h3] = cluster.hosts as [LabHost, LabHost, LabHost];
    await (await Nodes.start(cluster.hosts)).serve({ [VIPS.near]: 'Cluster' });
    await cluster.createNodes();
    await cluster.labelNode(h1, { first: 'yes' });
    await cluster.labelNode(h3, { second: 'yes' });
    await cluster.startAll();
    const annotations = { 'lbd.io/addresses': VIPS.near, 'lbd.io/prefer-nodes': 'first=yes;second=yes' };
    await cluster.lab.api.createService({ name: 'web', annotations });
    await cluster.lab.api.expect('POST', '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices', {
      apiVersion: 'discovery.k8s.io/v1',
      kind: 'EndpointSlice',
      metadata: { name: 'web', labels: { 'kubernetes.io/service-name': 'web' } },
      addressType: 'IPv4',
      endpoints: pods.map((number) => ({ addresses: [podOf(VIPS.near, number)], nodeName: `h${number}` })),
      ports: [{ port: 8080 }],
    });
    await untilState(cluster, h3, 'proven');
    await waitFor(async () => (await cluster.ownerOf(VIPS.near)) === h1, { describe: 'the VIP on h1' });
    // If both remaining hosts begin the takeover, h2 wins it, and the VIP never reaches the broken node.
    await cluster.drain(h2);
    await cluster.lbd(h3).waitForStatus(({ election }) => election?.members.some(({ drained }) => drained), {
      describe: 'h3 to know of the drain',
    });
    // A failed request to the API server makes h3 repeat its test, and the fault would no longer be silent.
    await waitForNoProblem(cluster.lbd(h3), 'lease-failed');
    for (const host of cluster.others(h1))
      await cluster.lbd(host).waitForStatus(({ election }) => election?.owners[0]?.heir === 'h3', {
        describe: `${host.name} to know the standby`,
      });
    await cluster.lab.segment().drop({ from: h3, match: 'ip daddr 10.244.0.0/16' });
    await h1.powerOff();
    await cluster.lbd(h3).waitForLog('address.held', { ip: VIPS.near });
    await cluster.undrain(h2);
    return cluster;
  }

  test('after a failover to it, and passes the VIP on if it has no pod', async (context) => {
    const cluster = await failOverToBrokenNode(context, [2]);
    const move = await cluster.lbd(cluster.lab.host('h2')).waitForLog('gossip.moved', { to: 'h2' });
    assert.deepEqual([move['from'], move['why']], ['h3', 'not-forwarding']);
  });

  // Each of the two remaining hosts reaches only its own pod, so neither is at fault.
  test('after a failover to it, and serves all clients with its own pod', async (context) => {
    const cluster = await failOverToBrokenNode(context, [1, 2, 3]);
    await waitFor(async () => (await answeringPods(cluster.client, VIPS.near, 5_000)) === 'h3', {
      describe: 'all connections to reach the pod on h3',
    });
  });
});
