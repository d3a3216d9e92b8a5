import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { missingPrograms } from '../../support/kubernetes-programs.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { POOL, SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';

/** The real portmap plugin beside the real kube-proxy. `PORTMAP` names a plugin of 1.6 or later, which also has the nftables back end. */

const PORTMAP =
  process.env['PORTMAP'] ?? join(import.meta.dirname, '../../../.cache/cni/usr/lib/cni/portmap');
const BACKENDS = process.env['PORTMAP'] === undefined ? ['iptables'] : ['iptables', 'nftables'];
const INGRESS = `require('node:http').createServer((_, response) => response.end('hostPort'))
  .listen({ port: 8081, host: '::' }, () => console.log('listening'))`;

describe('a pod with hostPort 80', {
  skip:
    SKIP ||
    missingPrograms('kube-apiserver', 'etcd', 'kube-proxy') ||
    (!existsSync(PORTMAP) && 'needs scripts/setup.sh all'),
}, () => {
  let cluster: Cluster;
  let nodes: Nodes;
  let host: LabHost;
  let vips: readonly string[];

  before(async () => {
    cluster = await Cluster.start({
      hosts: 1,
      pool: [...POOL, 'fd77::200-fd77::220'],
      apiServer: { isReal: true },
    });
    await cluster.createNodes();
    host = cluster.hosts[0] ?? assert.fail();
    nodes = await Nodes.start(cluster.hosts, 'nftables');
    await cluster.startAll();
    const four = await cluster.serve({ name: 'web' });
    const six = await cluster.serve({ name: 'six', spec: { ipFamilies: ['IPv6'] } });
    vips = [four.ip, six.ip];
    await nodes.serve({ [four.ip]: 'Cluster', [six.ip]: 'Cluster' });
    const ingress = await host.spawn([
      'ip',
      'netns',
      'exec',
      `pod-${host.name}`,
      process.execPath,
      '-e',
      INGRESS,
    ]);
    await ingress.waitForLine(/listening/);
  });
  after(() => cluster?.close());

  async function portmap(command: 'ADD' | 'DEL', settings: object): Promise<void> {
    const sandbox = `/run/netns/pod-${host.name}`;
    const ips = ['10.244.1.2/24', 'fd24:1::2/64'].map((address) => ({ address, interface: 0 }));
    const stdin = JSON.stringify({
      cniVersion: '1.0.0',
      name: 'pods',
      type: 'portmap',
      runtimeConfig: { portMappings: [{ hostPort: 80, containerPort: 8081, protocol: 'tcp' }] },
      prevResult: { cniVersion: '1.0.0', interfaces: [{ name: 'eth0', sandbox }], ips },
      ...settings,
    });
    const env = {
      CNI_COMMAND: command,
      CNI_CONTAINERID: 'ingress',
      CNI_NETNS: sandbox,
      CNI_IFNAME: 'eth0',
      CNI_PATH: '/',
    };
    await host.run([PORTMAP], { stdin, env });
  }

  /** Who answers the client at each address. */
  function answers(ips: readonly string[]): Promise<readonly string[]> {
    const urls = ips.map((ip) => `http://${ip.includes(':') ? `[${ip}]` : ip}/`);
    return Promise.all(urls.map(async (url) => (await cluster.client.run(['curl', '-sS', url])).stdout));
  }

  async function warnings(command: 'check' | 'doctor' = 'check'): Promise<readonly string[]> {
    const { stdout } = await cluster.lbd(host).lbctl([command], { mayFail: true });
    return stdout.split('\n').filter((line) => line.includes('hostPort'));
  }

  async function assertHealthy(): Promise<void> {
    assert.deepEqual(await answers(vips), [host.name, host.name]);
    assert.deepEqual(await answers([host.ip, host.ip6]), ['hostPort', 'hostPort']);
    assert.deepEqual(await warnings(), []);
  }

  /** As after a boot in which kube-proxy comes first. */
  async function addPodAfresh(settings: object): Promise<void> {
    for (const family of ['ip', 'ip6'])
      for (const table of ['nat', 'cni_hostport'])
        await host.run(['nft', `add table ${family} ${table}; delete table ${family} ${table}`]);
    await portmap('ADD', settings);
  }

  for (const backend of BACKENDS)
    test(`captures VIPs from kube-proxy's nftables with portmap's ${backend}, and both printed remedies work`, async () => {
      await addPodAfresh({ backend });
      assert.deepEqual(await answers(vips), ['hostPort', 'hostPort']);
      const found = await warnings();
      assert.match(
        found.join('\n'),
        /WARNING: .*:80\/tcp of default\/web \(to pod 10\.244\.1\.2:8081\).*\n.*WARNING: .* of default\/six/,
      );
      assert.equal((await warnings('doctor')).filter((line) => line.startsWith('WARNING')).length, 2);

      for (const line of found) await host.run(['sh', '-ec', line.split('run: ')[1] ?? 'true']);
      await assertHealthy();
      await portmap('DEL', { backend });
      await portmap('ADD', { backend });
      await assertHealthy();

      const conditions = JSON.parse(`{${found.join().match(/"conditionsV\d": \[.*?\]/g)}}`);
      await addPodAfresh({ backend, ...conditions });
      await assertHealthy();
    });

  test('is harmless when both use iptables', async () => {
    await addPodAfresh({ backend: 'iptables' });
    await nodes.proxies.restart(host, 'iptables');
    await portmap('DEL', { backend: 'iptables' });
    await portmap('ADD', { backend: 'iptables' });
    await assertHealthy();
  });
});
