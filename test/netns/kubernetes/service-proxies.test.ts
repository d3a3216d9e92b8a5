import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { addCiliumLink } from '../../support/cilium-lab.ts';
import { Cluster, macOf } from '../../support/cluster.ts';
import { setEndpoints } from '../../support/endpoints.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import { needsRealRoot } from '../../support/real-root.ts';
import { BINARY, SKIP } from '../../support/scenario.ts';
import { CiliumAgent } from '../../support/stand-ins/cilium-agent.ts';
import { waitFor } from '../../support/wait.ts';

const SLICES = '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices';

/** Neither program runs here: the lab has their links, addresses, routes and objects. */
describe('service proxies other than kube-proxy', { skip: SKIP }, () => {
  let cluster: Cluster;

  before(async () => {
    cluster = await Cluster.start({ hosts: 2 });
    await cluster.startAll();
  });
  after(() => cluster?.close());

  const lbctl = async (host: LabHost, ...args: string[]) =>
    (await cluster.lbd(host).lbctl(args, { mayFail: true })).stdout;

  test('with the VIP on kube-dummy-if of all nodes, only its owner answers ARP, also after a drain', async () => {
    const { hosts, client } = cluster;
    const { ip, owner } = await cluster.serve({ name: 'web' });
    for (const host of hosts)
      await host.ipBatch([
        'link add kube-dummy-if type bridge',
        'link set kube-dummy-if arp off up',
        `addr add ${ip}/32 dev kube-dummy-if scope link`,
        `route replace local ${ip} dev kube-dummy-if table local proto kernel src ${host.ip}`,
      ]);
    const answering = async () => {
      const { stdout } = await client.run(['arping', '-r', '-c', '1', '-i', 'eth0', ip], { mayFail: true });
      return [...new Set(stdout.trim().split('\n'))];
    };
    assert.deepEqual(await answering(), [macOf(owner)]);
    await cluster.drain(owner);
    const next = hosts.find((host) => host !== owner) as LabHost;
    await waitFor(async () => (await cluster.holders(ip)).map(({ name }) => name).join() === next.name, {
      describe: 'the VIP on the other host',
    });
    assert.deepEqual(await answering(), [macOf(next)]);
    assert.match((await next.run(['ip', 'route', 'get', ip])).stdout, new RegExp(`src ${next.ip} `));
    assert.match(await lbctl(next, 'doctor'), /kube-router's service proxy/);
    await cluster.undrain(owner);
    for (const host of hosts) await host.ipBatch(['link del kube-dummy-if']);
  });

  test('a Local Service without nodeName names the cause, until Cilium replaces kube-proxy on a node', async () => {
    const { api } = cluster.lab;
    const [h1, h2] = cluster.hosts as [LabHost, LabHost];
    await api.expect('POST', SLICES, {
      apiVersion: 'discovery.k8s.io/v1',
      kind: 'EndpointSlice',
      metadata: { name: 'gateway' },
      addressType: 'IPv4',
      endpoints: [{ addresses: ['192.192.192.192'] }],
      ports: [{ port: 9999 }],
    });
    await api.createService({ name: 'gateway', spec: { externalTrafficPolicy: 'Local' } });
    const [ip = ''] = (await api.waitForAddresses('gateway')).addresses;
    const announced = (pattern: RegExp) =>
      waitFor(async () => pattern.test(JSON.stringify((await api.getService('gateway')).status)), {
        describe: `a condition like ${pattern}`,
      });
    await announced(/NoNodeName/);
    assert.deepEqual(await cluster.holders(ip), []);
    for (const args of [['status'], ['explain', 'gateway'], ['doctor'], ['doctor', 'default/gateway']]) {
      const isNamed = async () => /have\s+no\s+nodeName/.test(await lbctl(h1, ...args));
      await waitFor(isNamed, { describe: `the cause in lbctl ${args.join(' ')}` });
    }

    await addCiliumLink(h2);
    await announced(new RegExp(`${ip} on ${h2.name}`));
    await addCiliumLink(h1);
    await h2.ipBatch(['link del cilium_host']);
    await announced(new RegExp(`${ip} on ${h1.name}`));
    await h1.ipBatch(['link del cilium_host']);
  });

  test("check and doctor read Cilium's settings from its agent", {
    skip: needsRealRoot('to be another user'),
  }, async () => {
    const { owner } = await cluster.serve({ name: 'shop' });
    await setEndpoints(cluster.lab.api, 'shop', [owner]);
    await addCiliumLink(owner);
    assert.match(await lbctl(owner, 'check'), /not checked: .*cilium\.sock does not exist/);

    const agent = await CiliumAgent.start(owner, { devices: ['eth9'], nodePortAddresses: '10.77.0.0/24' });
    const missing = /WARNING.*eth0 .*devices \(eth9\)/;
    for (const command of ['check', 'doctor']) {
      const report = await lbctl(owner, command);
      assert.match(report, /WARNING.*Cilium .*NodePorts .*VIPs in 10\.77\.0\.0\/24/);
      assert.match(report, missing);
    }
    await waitFor(async () => missing.test(await lbctl(owner, 'doctor', 'default/shop')), {
      describe: 'the NIC in the trace',
    });

    await agent.restart({ devices: ['eth0'], nodePortAddresses: '' });
    assert.doesNotMatch(await lbctl(owner, 'check'), /(WARNING|not checked).*Cilium/);
    const asNobody = ['setpriv', '--reuid=65534', '--regid=65534', '--clear-groups'];
    await owner.run(['chmod', '644', '/etc/lbd.toml']);
    const { stdout } = await owner.run([...asNobody, ...lbdCommand('lbd', BINARY), 'check', '--offline'], {
      mayFail: true,
    });
    assert.match(stdout, /not checked: .*cilium\.sock needs root/);
  });
});
