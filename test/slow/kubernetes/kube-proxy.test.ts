import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { followOwner } from '../../support/clients/follow-owner.ts';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { EgressLab } from '../../support/egress-lab.ts';
import type { ProxyMode } from '../../support/kube-proxy.ts';
import { missingPrograms } from '../../support/kubernetes-programs.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { POOL, SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

/**
 * lbd beside the real kube-proxy and API server. With KUBE_APISERVER and KUBE_PROXY_MODE set, all tests that use `Nodes` run with them, too.
 */

const MODES: readonly ProxyMode[] = ['nftables', 'iptables'];
const TOML = '[egress]\nenabled = true\n';
const COUNT = 60;
const UPTIME_S = 10;
/** Has the boot in which the host could forward traffic, and whether it has a kube-proxy. */
const STATE = '/var/lib/lbd/subnets.json';

describe('beside kube-proxy', {
  skip: SKIP || missingPrograms('kube-apiserver', 'etcd', 'kube-proxy'),
}, () => {
  let lab: EgressLab;

  before(async () => {
    lab = await EgressLab.start({
      hosts: 3,
      toml: TOML,
      pool: [...POOL, 'fd77::200-fd77::220'],
      apiServer: { isReal: true },
      proxyMode: 'nftables',
    });
    await lab.cluster.startAll();
  });
  after(() => lab?.close());

  /** Which host's pod answers a new connection of the client, and the address of the client that it sees. */
  async function ask(ip: string): Promise<{ readonly host: string; readonly client: string | undefined }> {
    // kube-proxy may write its rules after the host has the address.
    const stdout = await waitFor(
      async () => {
        const argv = ['curl', '-si', '--max-time', '2', `http://${ip}/`];
        const answer = await lab.cluster.client.run(argv, { mayFail: true });
        return answer.code === 0 ? answer.stdout : undefined;
      },
      { describe: `an answer of ${ip}` },
    );
    return { host: stdout.slice(-2), client: /^client: ::ffff:(\S+)/m.exec(stdout)?.[1] };
  }

  for (const mode of MODES) {
    test(`mode ${mode}: connections outlive a drain, and pods use the egress IP`, async () => {
      const { cluster, nodes } = lab;
      for (const host of cluster.hosts) await nodes.proxies.restart(host, mode);
      const { ip, owner } = await lab.serve(`${mode}-cluster`);
      const connections = await LongConnections.open(cluster.client, ip, COUNT);
      const { stdout } = await cluster.lbd(owner).lbctl(['drain', '--wait']);
      assert.match(stdout, /^this host is drained/);
      await followOwner(cluster, ip, owner);
      await lab.untilSeenAs(ip);
      await connections.closeAndAssert();
      await cluster.undrain(owner);
    });

    test(`mode ${mode}: with the policy Local, the address is where the pod is, and the pod sees the client`, async () => {
      const [, host] = lab.cluster.hosts as [LabHost, LabHost];
      const spec = { externalTrafficPolicy: 'Local' };
      const { ip, owner } = await lab.serve(`${mode}-local`, [host], { spec });
      assert.equal(owner, host);
      assert.deepEqual(await ask(ip), { host: host.name, client: lab.cluster.client.ip });
    });

    test(`mode ${mode}: all hosts serve an active-active VIP, also while one is drained`, async () => {
      const { cluster } = lab;
      const annotations = { 'lbd.io/spread': 'true' };
      const spec = { externalTrafficPolicy: 'Local' };
      const { ip, owner } = await lab.serve(`${mode}-spread`, cluster.hosts, { annotations, spec });
      const hosts = new Set<string>();
      const all = async () => {
        const { host, client } = await ask(ip);
        assert.equal(client, cluster.client.ip);
        return hosts.add(host).size === 3;
      };
      await waitFor(all, { describe: 'answers of all hosts' });
      const connections = await LongConnections.open(cluster.client, ip, COUNT);
      await cluster.drain(owner);
      await followOwner(cluster, ip, owner);
      await connections.closeAndAssert();
      await cluster.undrain(owner);
    });
  }

  test('a host that boots gets an address when its NodePorts work in both families', async () => {
    const { cluster, nodes } = lab;
    const spec = { ipFamilyPolicy: 'RequireDualStack', ipFamilies: ['IPv4', 'IPv6'] };
    const { ip, owner } = await lab.serve('boot', cluster.hosts, { spec, families: ['IPv4', 'IPv6'] });
    const { addresses } = await cluster.lab.api.waitForAddresses('boot', { count: 2 });
    await nodes.serve(Object.fromEntries(addresses.map((address) => [address, 'Cluster'])));
    await owner.powerOff();
    await owner.powerOn();
    await owner.ipBatch(
      cluster.hosts.flatMap(({ name, ip, ip6 }, index) =>
        name === owner.name
          ? []
          : [`route add 10.244.${index + 1}.0/24 via ${ip}`, `route add fd24:${index + 1}::/64 via ${ip6}`],
      ),
    );
    // All hosts of a lab have the boot ID of the machine.
    await owner.run(['sed', '-i', 's/"boot":"[^"]*"/"boot":"earlier"/g', STATE]);
    const lbd = await cluster.startLbd(owner, { uptimeS: UPTIME_S });
    const waits = async () =>
      /has booted and cannot forward traffic yet/.test((await lbd.lbctl(['explain', ip])).stdout);
    await waitFor(waits, { describe: 'the reason' });
    const started = nodes.proxies.start(owner, 'nftables');
    assert.equal((await lbd.waitForLog('host.forwards'))['note'], undefined);
    for (const family of ['ip', 'ip6']) {
      const { stdout } = await owner.run(['nft', 'list', 'map', family, 'kube-proxy', 'service-ips']);
      assert.match(stdout, /default\/boot\/tcp/);
    }
    await waitFor(async () => !(await waits()), { describe: 'no reason any more' });
    await started;
  });
});
