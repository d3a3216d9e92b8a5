import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { followOwner } from '../../support/clients/follow-owner.ts';
import type { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { listed } from '../../support/nft-listing.ts';
import { SKIP } from '../../support/scenario.ts';
import { SpreadLab } from '../../support/spread-lab.ts';
import { HealthServer } from '../../support/stand-ins/health-server.ts';
import { TIMEOUT_MS, waitFor } from '../../support/wait.ts';

/** What Services can ask for works as before when all hosts serve their address together. */

const TOML = '[kubernetes]\nhealth_check_node_ports = true\n[local]\nspread = true\n';

/** Begins to connect from each of the other addresses, makes 24 round trips from the first one, and prints the others that got through. */
const CONNECT = `
import select, socket, sys
vip, allowed, *others = sys.argv[1:]
begun = [socket.socket() for _ in others]
for s, own in zip(begun, others):
    s.bind((own, 0)); s.setblocking(False); s.connect_ex((vip, 80))
for _ in range(24):
    s = socket.create_connection((vip, 80), ${TIMEOUT_MS / 1_000}, (allowed, 0)); s.sendall(b'x'); assert s.recv(1) == b'x'
print(*(s.getsockname()[0] for s in select.select([], begun, [], 0.2)[1]))
`;

describe('Services with an active-active VIP', { skip: SKIP }, () => {
  let lab: SpreadLab;
  let cluster: Cluster;
  let clients: readonly string[];

  before(async () => {
    lab = await SpreadLab.start({ toml: TOML });
    cluster = lab.cluster;
    clients = await lab.addClients();
    await cluster.createNodes();
    await cluster.setReady(cluster.hosts, true);
    // The clock of one host differs, as after an early boot.
    await Promise.all(
      cluster.hosts.map((host, index) => cluster.startLbd(host, index === 0 ? { uptimeS: 90_000 } : {})),
    );
    await cluster.joined();
  });
  after(() => lab?.close());

  test('with sessionAffinity ClientIP, all connections of a client are on one host', async () => {
    const { ip } = await lab.serve({ name: 'sticky', spec: { sessionAffinity: 'ClientIP' } });
    const used = new Set<string>();
    for (const client of clients) {
      // The answer names the host, which then closes the connection.
      const urls = Array.from({ length: 6 }, () => `http://${ip}/`);
      const { stdout } = await cluster.client.run(['curl', '-sfw', '\n', '--interface', client, ...urls]);
      const hosts = stdout.trim().split('\n');
      assert.deepEqual([hosts.length, new Set(hosts).size], [6, 1], `${client}: ${hosts}`);
      used.add(hosts[0] ?? '');
    }
    assert.ok(used.size > 1, 'different clients are on different hosts');
  });

  test('loadBalancerSourceRanges see the address of the client on each host', async () => {
    const allowed = '10.77.0.104';
    const spec = { loadBalancerSourceRanges: [`${allowed}/32`] };
    const { ip } = await lab.serve({ name: 'ranges', spec });
    await lab.nodes.serve({ [ip]: 'Local' }, { sourceRanges: { [ip]: allowed } });
    const others = clients.filter((client) => client !== allowed);
    const { stdout } = await cluster.client.run(['python3', '-c', CONNECT, ip, allowed, ...others]);
    assert.equal(stdout.trim(), '');
  });

  test('several Services on one VIP are all served by all hosts', async () => {
    const annotations = { 'lbd.io/sharing-key': 'one' };
    const { api } = cluster.lab;
    await api.createService({ name: 'tcp', annotations, spec: { ports: [{ port: 80 }] } });
    const [ip = ''] = (await api.waitForAddresses('tcp')).addresses;
    const spec = { ports: [{ port: 80, protocol: 'UDP' }] };
    const second = { ...annotations, 'lbd.io/addresses': ip };
    await api.createService({ name: 'udp', annotations: second, spec });
    assert.deepEqual((await api.waitForAddresses('udp')).addresses, [ip]);
    const owner = await cluster.ownerOf(ip);
    await lab.nodes.serve({ [ip]: 'Local' });
    const hasBoth = async () => {
      const stdout = await listed(owner, 'map netdev lbd ports-v4');
      return [`${ip} . tcp . 80`, `${ip} . udp . 80`].every((port) => stdout.includes(port));
    };
    await waitFor(hasBoth, { describe: 'both ports' });
    await lab.untilSharedBy(ip, 3);
    await (await lab.connect(ip)).closeAndAssert();
  });

  test('a host without an endpoint or a ready kube-proxy gets no new connections, and keeps those that it has', async () => {
    const { api } = cluster.lab;
    await cluster.setEndpoints('endpoints', cluster.hosts);
    await api.createService({ name: 'endpoints', spec: { externalTrafficPolicy: 'Local' } });
    const [ip = ''] = (await api.waitForAddresses('endpoints')).addresses;
    const service = await api.getService('endpoints');
    const proxies = new Map<LabHost, HealthServer>();
    for (const host of cluster.hosts) proxies.set(host, await HealthServer.start(host, service));
    const owner = await cluster.ownerOf(ip);
    await lab.nodes.serve({ [ip]: 'Local' });
    await lab.untilSharedBy(ip, 3);
    const connections = await lab.connect(ip);
    const left = cluster.others(owner)[0] ?? assert.fail();
    const loses = async (why: string) => {
      await waitFor(async () => !(await lab.untilSharedBy(ip, 2)).has(`to-${left.ip}`), {
        describe: `no share ${why}`,
      });
      await connections.roundTrip();
    };

    await cluster.setEndpoints('endpoints', [owner, ...cluster.others(owner).slice(1)]);
    await loses('without an endpoint');
    await cluster.setEndpoints('endpoints', cluster.hosts);
    await lab.untilSharedBy(ip, 3);

    await proxies.get(left)?.answer(503);
    await loses('while kube-proxy is not ready');
    await proxies.get(left)?.answer(200);
    await lab.untilSharedBy(ip, 3);

    // The owner loses its last endpoint.
    await cluster.setEndpoints('endpoints', cluster.others(owner));
    await followOwner(cluster, ip, owner);
    await lab.untilSharedBy(ip, 2);
    await connections.closeAndAssert();
  });
});
