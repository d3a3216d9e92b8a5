import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { after, before, describe, test } from 'node:test';
import type { StatusDocument } from '../../../src/daemon/types.ts';
import { Cluster } from '../../support/cluster.ts';
import { movedFrom } from '../../support/cluster-waits.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { LabProcess } from '../../support/lab/lab-process.ts';
import { loggedProblem } from '../../support/outcomes.ts';
import { SKIP } from '../../support/scenario.ts';
import { ApiEndpoint, authorityOfEndpoints } from '../../support/stand-ins/api-endpoint.ts';
import { waitFor } from '../../support/wait.ts';

const VIP = '10.77.0.100';
const TOML = `
[[address]]
name = "control-plane"
v4 = "${VIP}"
check = "https://:6443/readyz"
timeout = "4s"
`;
const obstacle = SKIP || (spawnSync('etcd', ['--version']).error === undefined ? false : 'needs etcd');

/**
 * The life of a control plane, as docs/control-plane.md has it: each host has an etcd member and an API server, which is ready while etcd has
 * a quorum. lbd's own kubeconfig names the address that it serves.
 */
describe('a control plane behind a VIP of lbd', { skip: obstacle }, () => {
  let cluster: Cluster;
  const members = new Map<LabHost, LabProcess>();
  const servers = new Map<LabHost, ApiEndpoint>();

  before(async () => {
    cluster = await Cluster.start({ hosts: 3, toml: TOML });
    const early = cluster.hosts.slice(0, 2);
    await Promise.all(early.map((host) => cluster.startLbd(host, { kubeconfig: null })));
    await cluster.joined(early);
  });
  after(() => cluster?.close());

  async function startEtcd(host: LabHost): Promise<void> {
    const known = [...new Set([...members.keys(), host])];
    const peers = known.map(({ name, ip }) => `${name}=http://${ip}:2380`).join();
    const options = {
      name: host.name,
      'data-dir': `/run/lab/tmp/etcd-${host.name}`,
      'listen-client-urls': 'http://127.0.0.1:2379',
      'advertise-client-urls': 'http://127.0.0.1:2379',
      'listen-peer-urls': `http://${host.ip}:2380`,
      'initial-advertise-peer-urls': `http://${host.ip}:2380`,
      'initial-cluster': peers,
      'initial-cluster-state': members.size === 0 ? 'new' : 'existing',
    };
    const argv = Object.entries(options).map(([name, value]) => `--${name}=${value}`);
    members.set(host, await host.spawn(['etcd', ...argv]));
  }

  async function startServer(host: LabHost): Promise<void> {
    const upstream = `https://${cluster.lab.host('api').ip}:6443`;
    const server = await ApiEndpoint.start(host, { names: [host.ip, VIP], upstream });
    await server.answer('etcd');
    servers.set(host, server);
  }

  /** Whether etcd on the host has a quorum. */
  async function hasQuorum(host: LabHost): Promise<boolean> {
    const asked = await host.run(['curl', '-sf', 'http://127.0.0.1:2379/health'], {
      mayFail: true,
    });
    return asked.code === 0;
  }

  async function passes(host: LabHost): Promise<void> {
    const isPassing = ({ services }: StatusDocument) =>
      !/fails on this host/.test(services.find(({ name }) => name === 'control-plane')?.reason ?? '');
    await cluster.lbd(host).waitForStatus(isPassing, { describe: `the check to pass on ${host.name}` });
  }

  test('kubeadm init and join: the address follows the first API server, and stays while etcd grows', async () => {
    const [first, ...others] = cluster.hosts;
    const last = others.at(-1);
    assert.ok(first && last);
    await startEtcd(first);
    await startServer(first);
    assert.equal(await cluster.ownerOf(VIP), first);
    // A host that comes later needs to know no other one: the address itself can be its seed.
    const toml = cluster.toml(last).replace(/^seeds = .*/m, `seeds = ["${VIP}"]`);
    await cluster.startLbd(last, { kubeconfig: null, toml });
    await cluster.joined();
    for (const host of others) {
      const url = 'http://127.0.0.1:2379/v3/cluster/member/add';
      const asked = JSON.stringify({ peerURLs: [`http://${host.ip}:2380`] });
      await waitFor(
        async () => (await first.run(['curl', '-sf', url, '-d', asked], { mayFail: true })).code === 0,
        {
          describe: `etcd to take ${host.name}`,
        },
      );
      // Of two members, the second does not run yet: there is no quorum, for longer than the timeout of the check.
      if (host === others[0]) {
        await loggedProblem(cluster.lbd(first), 'check-fails-everywhere');
        assert.deepEqual(await cluster.holders(VIP), [first]);
      }
      await startEtcd(host);
      await waitFor(() => hasQuorum(host), { describe: `etcd on ${host.name}` });
      // An owner whose check still fails would give the VIP to the first host whose check passes.
      await passes(first);
      await startServer(host);
    }
    assert.deepEqual(await cluster.holders(VIP), [first]);
  });

  test('lbctl kubeconfig uses the VIP itself, and lbd stays connected when the API server behind it exits', async () => {
    const authority = Buffer.from(authorityOfEndpoints().certPem).toString('base64');
    const kubeconfig = (await cluster.lab.kubeconfig())
      .replace(/server: .*/, `server: https://${VIP}:6443`)
      .replace(/certificate-authority-data: .*/, `certificate-authority-data: ${authority}`);
    await Promise.all(cluster.hosts.map((host) => host.writeFile('/etc/lbd/kubeconfig', kubeconfig)));
    await cluster.serve({ name: 'before' });
    const owner = await cluster.ownerOf(VIP);
    await cluster.lbd(owner).waitForStatus(({ kubernetes }) => kubernetes.server === `https://${VIP}:6443`, {
      describe: 'the kubeconfig to be read',
    });
    await Promise.all(cluster.hosts.map(passes));
    servers.get(owner)?.process.kill('SIGKILL');
    await movedFrom(cluster, VIP, owner);
    await cluster.serve({ name: 'after' });
    await startServer(owner);
  });

  for (const isLbdFirst of [true, false])
    test(`after a power failure, ${isLbdFirst ? 'lbd starts first' : 'the API servers start first'}: Services and the control plane are back`, async () => {
      const { ip } = await cluster.serve({ name: `old-${isLbdFirst}` });
      const isStored = async (host: LabHost) =>
        (await host.run(['cat', '/var/lib/lbd/services.json'])).stdout.includes(ip);
      for (const host of cluster.hosts)
        await waitFor(() => isStored(host), { describe: `the Service in the state of ${host.name}` });
      await Promise.all(cluster.hosts.map(losePower));
      const startHosts = () =>
        Promise.all(cluster.hosts.map((host) => cluster.startLbd(host, { kubeconfig: null })));
      if (isLbdFirst) {
        await startHosts();
        await cluster.ownerOf(ip);
        assert.deepEqual(await cluster.holders(VIP), []);
      }
      // The third host stays without an API server: two members of etcd are a quorum.
      const early = cluster.hosts.slice(0, 2);
      await Promise.all(early.map(startEtcd));
      await Promise.all(early.map(startServer));
      if (!isLbdFirst) await startHosts();
      const owner = await cluster.ownerOf(VIP);
      assert.ok(early.includes(owner), `${owner.name} has no API server`);
      await cluster.ownerOf(ip);
      await cluster.serve({ name: `new-${isLbdFirst}` });
      for (const host of cluster.hosts.slice(2)) {
        await startEtcd(host);
        await startServer(host);
      }
    });

  /** The kernel of a host that boots has no address of lbd. */
  async function losePower(host: LabHost): Promise<void> {
    await cluster.lbd(host).stop('SIGKILL');
    await servers.get(host)?.process.stop('SIGKILL');
    await members.get(host)?.stop('SIGKILL');
    await host.resetNic();
  }
});
