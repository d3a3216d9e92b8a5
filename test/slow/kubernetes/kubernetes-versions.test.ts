/** lbd with the real kube-apiserver and kube-proxy of each version, and with the credentials that `lbctl kubeconfig` creates. */

import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { followOwner } from '../../support/clients/follow-owner.ts';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { Cluster } from '../../support/cluster.ts';
import { published } from '../../support/cluster-status.ts';
import { eventually, hasEvent } from '../../support/cluster-waits.ts';
import { NO_HELM, ONE_POOL, outputOf, template } from '../../support/helm.ts';
import { hasChange } from '../../support/kubernetes-changes.ts';
import { MINORS, type Minor, missingProgramsOf } from '../../support/kubernetes-programs.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import { BINARY, POOL, SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { TIMEOUT_MS, waitFor } from '../../support/wait.ts';

const ADMIN = '/run/lab/apiserver/admin.kubeconfig';
/** Has the boot in which the host could forward traffic. */
const STATE = '/var/lib/lbd/subnets.json';
const COUNT = 40;
const UPTIME_S = 10;

/** Opens connections, and prints the nodes that answered. It fails if one gets no answer. */
const CLIENT = `
import socket, sys
nodes = set(); socket.setdefaulttimeout(${TIMEOUT_MS / 2_000})
for _ in range(${COUNT}):
    tcp = socket.create_connection((sys.argv[1], 80)); tcp.send(b'GET /')
    nodes.add(tcp.makefile().read().split()[-1])
print(*sorted(nodes), end='')
`;

for (const minor of MINORS) {
  const skip = SKIP || missingProgramsOf(minor, 'kube-apiserver', 'etcd', 'kube-proxy');
  describe(`Kubernetes 1.${minor}`, { skip }, () => defineTests(minor));
}

/** Asserts that kube-proxy forwards the Service `web` to pods, in both families. */
async function assertRules(host: LabHost): Promise<void> {
  for (const save of ['iptables-save', 'ip6tables-save'])
    assert.match((await host.run([save, '-t', 'nat'])).stdout, /default\/web:tcp.* -j DNAT/);
}

function defineTests(minor: Minor): void {
  let cluster: Cluster;
  let nodes: Nodes;
  let kubeconfig: string;
  let v4: string;
  let v6: string;
  let failed: LabHost;

  async function assertAnsweredBy(hosts: readonly LabHost[]): Promise<void> {
    for (const vip of [v4, v6]) {
      const { stdout } = await cluster.client.run(['python3', '-c', CLIENT, vip]);
      assert.equal(stdout, hosts.map(({ name }) => name).join(' '), vip);
    }
  }

  async function untilRedirects(hosts: readonly LabHost[], are: boolean): Promise<void> {
    for (const host of hosts) {
      const hasTable = async () =>
        (await host.run(['nft', 'list', 'tables'])).stdout.includes('lbd-dead-nodes');
      await waitFor(async () => (await hasTable()) === are, {
        describe: `redirects on ${host.name}: ${are}`,
      });
    }
  }

  before(async () => {
    const pool = [...POOL, 'fd77::200-fd77::220'];
    cluster = await Cluster.start({ hosts: 3, pool, apiServer: { isReal: true, minor } });
    // The default mode of every version. kube-proxy.test.ts has nftables.
    nodes = await Nodes.start(cluster.hosts, 'iptables', minor);
    await cluster.setReady(cluster.hosts, true);
    const create = [...lbdCommand('lbctl', BINARY), 'kubeconfig', '--admin-kubeconfig', ADMIN, '-o', '-'];
    kubeconfig = (await cluster.client.run(create)).stdout;
    await Promise.all(cluster.hosts.map((host) => cluster.startLbd(host, { kubeconfig })));
    await cluster.joined();
  });
  after(() => cluster?.close());

  test('a dual-stack Service gets VIPs that reach all pods, with conditions, an Event and the status ConfigMap', async () => {
    const { api } = cluster.lab;
    await api.createService({ name: 'web', spec: { ipFamilyPolicy: 'RequireDualStack' } });
    [v4 = '', v6 = ''] = (await api.waitForAddresses('web', { count: 2 })).addresses;
    await nodes.serve({ [v4]: 'Cluster', [v6]: 'Cluster' });
    // The metrics of older kube-proxies do not say which family they have written.
    for (const host of cluster.hosts) await eventually(`the rules on ${host.name}`, () => assertRules(host));
    const owners = [await cluster.ownerOf(v4), await cluster.ownerOf(v6)].map(({ name }) => name);
    await assertAnsweredBy(cluster.hosts);

    await eventually('the status of the Service', async () => {
      const { loadBalancer, conditions = [] } = (await api.getService('web')).status ?? {};
      const mode = hasChange(minor, 'ipMode') && { ipMode: 'VIP' };
      assert.deepEqual(
        loadBalancer?.ingress,
        [v4, v6].map((ip) => ({ ip, ...mode })),
      );
      assert.deepEqual(conditions.map(({ type, status }) => `${type} ${status}`).sort(), [
        'lbd.io/Allocated True',
        'lbd.io/Announced True',
      ]);
    });
    await hasEvent(api, 'web', 'Allocated');
    await published(cluster.lab, ({ vips }) =>
      assert.deepEqual(
        vips.map(({ owner }) => owner),
        owners,
      ),
    );
  });

  test('no host has a problem or a failed request, and lbctl doctor agrees', async () => {
    for (const host of cluster.hosts) {
      const lbd = cluster.lbd(host);
      await eventually(`no problem on ${host.name} but the lab's gossip without keys`, async () => {
        const texts = (await lbd.status()).problems.map(({ text }) => text);
        assert.deepEqual(
          texts.filter((text) => !text.includes('insecure')),
          [],
        );
      });
      assert.deepEqual(
        lbd.logs.filter(({ event, level }) => event?.startsWith('kube.') && level !== 'info'),
        [],
      );
    }
    const { stdout } = await cluster.lbd(await cluster.ownerOf(v4)).lbctl(['doctor', 'default/web']);
    assert.match(stdout, /^ok +Traffic /m);
    assert.doesNotMatch(stdout, /^(?!ok)\S/m);
  });

  test('a Service that is no longer a LoadBalancer loses its VIP, also where the API server leaves it in the status', async () => {
    const { api } = cluster.lab;
    const { ip } = await cluster.serve({ name: 'former' });
    // Kubernetes 1.21 answers a patch of a Service with 409 if lbd writes the status at the same time.
    await eventually('the last write of the status', async () => {
      const { conditions = [] } = (await api.getService('former')).status ?? {};
      assert.equal(conditions.find(({ type }) => type === 'lbd.io/Announced')?.status, 'True');
    });
    await api.patchService('former', { spec: { type: 'ClusterIP' } });
    await eventually('an empty status, and no host with the VIP', async () => {
      assert.deepEqual((await api.getService('former')).status, { loadBalancer: {} });
      assert.deepEqual(await cluster.holders(ip), []);
    });
  });

  test('a drain keeps connections', async () => {
    const owner = await cluster.ownerOf(v4);
    const connections = await LongConnections.open(cluster.client, v4, COUNT);
    assert.match((await cluster.lbd(owner).lbctl(['drain', '--wait'])).stdout, /^this host is drained/);
    await followOwner(cluster, v4, owner);
    await connections.closeAndAssert();
    await cluster.undrain(owner);
  });

  test('new connections avoid the pod of a dead node, and old ones are reset when its Node is NotReady', async () => {
    const owners = [await cluster.ownerOf(v4), await cluster.ownerOf(v6)];
    const dead = cluster.hosts.find((host) => !owners.includes(host));
    assert.ok(dead !== undefined);
    await nodes.resetConnections();
    const connections = await LongConnections.open(cluster.client, v4, COUNT);
    const { hanging } = await nodes.connectionsOn(dead);
    assert.notEqual(hanging, 0);
    await cluster.lab.segment().disconnect(dead);
    await untilRedirects(cluster.others(dead), true);
    await assertAnsweredBy(cluster.others(dead));
    await cluster.setReady([dead], false);
    await connections.closeAndAssert({ ended: hanging });

    await cluster.lab.segment().connect(dead);
    await cluster.setReady([dead], true);
    await cluster.joined();
    await untilRedirects(cluster.hosts, false);
    await assertAnsweredBy(cluster.hosts);
  });

  test('the VIPs fail over when their owner is disconnected', async () => {
    failed = await cluster.ownerOf(v4);
    await cluster.lab.segment().disconnect(failed);
    for (const vip of [v4, v6]) await followOwner(cluster, vip, failed);
    await untilRedirects(cluster.others(failed), true);
    await assertAnsweredBy(cluster.others(failed));
  });

  test('after its boot, that host waits until kube-proxy has the rules of both families', async () => {
    const host = failed;
    await cluster.lab.segment().connect(host);
    await host.powerOff();
    await host.powerOn();
    await host.ipBatch(
      cluster.hosts.flatMap(({ name, ip, ip6 }, index) =>
        name === host.name
          ? []
          : [`route add 10.244.${index + 1}.0/24 via ${ip}`, `route add fd24:${index + 1}::/64 via ${ip6}`],
      ),
    );
    // All hosts of a lab have the boot ID of the machine.
    await host.run(['sed', '-i', 's/"boot":"[^"]*"/"boot":"earlier"/g', STATE]);
    const lbd = await cluster.startLbd(host, { kubeconfig, uptimeS: UPTIME_S });
    await eventually('the reason', async () =>
      assert.match((await lbd.lbctl(['explain', v4])).stdout, /has booted and cannot forward traffic yet/),
    );
    const started = nodes.proxies.start(host, 'iptables');
    assert.equal((await lbd.waitForLog('host.forwards'))['note'], undefined);
    await assertRules(host);
    await started;
  });

  test('the API server accepts the chart as Helm renders it for this version', {
    skip: NO_HELM,
  }, async () => {
    const rendered = outputOf(await template({ config: ONE_POOL }, ['--kube-version', `1.${minor}.0`]));
    // A server-side apply refuses unknown fields on every version.
    const apply = ['apply', '--server-side', '--force-conflicts', '--dry-run=server', '-f', '-'];
    const { stdout } = await cluster.lab.apiServer.kubectl(apply, { stdin: rendered });
    assert.match(stdout, /^daemonset\.apps\/lbd-installer serverside-applied/m);
  });
}
