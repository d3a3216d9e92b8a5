import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import type { StatusDocument } from '../../../src/daemon/types.ts';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { findProblem } from '../../support/outcomes.ts';
import { SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { reportSync, startProxyProcess } from '../../support/stand-ins/kube-proxy-process.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { unixRequest } from '../../support/unix-http.ts';
import { TIMEOUT_MS, waitFor } from '../../support/wait.ts';

/** Opens 40 connections, and prints the nodes that answered. It fails if one gets no answer. */
const CLIENT = `
import socket, sys
nodes = set(); socket.setdefaulttimeout(${TIMEOUT_MS / 2_000})
for _ in range(40):
    tcp = socket.create_connection((sys.argv[1], 80)); tcp.send(b'GET /')
    nodes.add(tcp.makefile().read().split()[-1])
print(*sorted(nodes), end='')
`;

describe('a dead node that had a pod and the only API server', { skip: SKIP }, () => {
  let cluster: Cluster;
  let owner: ServiceManager;
  let h1: LabHost;
  let h3: LabHost;
  let vip: string;

  const answering = async () => (await cluster.client.run(['python3', '-c', CLIENT, vip])).stdout;
  const status = async (): Promise<StatusDocument> =>
    JSON.parse((await unixRequest(h1.outside('/run/lbd/lbd.sock'), 'GET', '/v1/status')).text);
  const untilRules = (exist: boolean) =>
    waitFor(
      async () => (await h1.run(['nft', 'list', 'tables'])).stdout.includes('lbd-dead-nodes') === exist,
      {
        describe: `rules on h1: ${exist}`,
      },
    );
  const untilWarning = (variant: string | undefined) =>
    waitFor(async () => findProblem(await status(), 'dead-nodes-off')?.args?.['variant'] === variant, {
      describe: `the warning on h1 to be ${variant}`,
    });

  before(async () => {
    ServiceManager.build();
    cluster = await Cluster.start({ hosts: 3 });
    const { lab, hosts } = cluster;
    [h1, h3] = [lab.host('h1'), lab.host('h3')];
    await cluster.createNodes();
    await cluster.setReady(hosts, true);
    const nodes = await Nodes.start(hosts);
    await startProxyProcess(h1);
    await reportSync(h1, Date.now() - 1_000, Date.now());
    owner = (await ServiceManager.startAll(cluster))[0] ?? assert.fail();
    await waitFor(async () => (await status()).election?.members.length === 3, { describe: 'three members' });
    for (const host of cluster.others(h1)) await cluster.drain(host);
    await lab.api.expect('POST', '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices', {
      apiVersion: 'discovery.k8s.io/v1',
      kind: 'EndpointSlice',
      metadata: { name: 'web', labels: { 'kubernetes.io/service-name': 'web' } },
      addressType: 'IPv4',
      ports: [{ port: 8080 }],
      endpoints: [1, 2, 3].map((number) => ({
        addresses: [`10.244.${number}.2`],
        nodeName: `h${number}`,
        conditions: { ready: true },
      })),
    });
    ({ ip: vip } = await cluster.serve({ name: 'web', spec: { ports: [{ port: 80 }] } }));
    await nodes.serve({ [vip]: 'Cluster' });
    assert.equal(await answering(), 'h1 h2 h3');
    await lab.apiServer.fault('refuseConnections');
    await lab.segment().disconnect(h3);
    await untilRules(true);
  });
  after(() => cluster?.close());

  for (const how of ['restart', 'kill'] as const)
    test(`gets no new connections after a ${how} of the owner's lbd`, async () => {
      await owner.restart(how);
      await untilRules(true);
      assert.equal(await answering(), 'h1 h2');
      await untilWarning('partly');
    });

  test('gets connections again when it returns, even before the API server does', async () => {
    await cluster.lab.segment().connect(h3);
    await untilRules(false);
    assert.equal(await answering(), 'h1 h2 h3');
  });

  test('after a stop, status says that the feature is off until the API server returns', async () => {
    await owner.stop();
    owner = await ServiceManager.start(cluster.lab, h1, cluster.toml(h1));
    await untilWarning('unlisted');
    await cluster.lab.apiServer.fault('acceptConnections');
    await untilWarning(undefined);
  });
});
