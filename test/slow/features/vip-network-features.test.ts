import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { hasProblem } from '../../support/cluster-waits.ts';
import { explains } from '../../support/dhcp-cluster.ts';
import { lacksServer, startDhcpServer } from '../../support/dhcp-servers.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { VipNetworkLab } from '../../support/vip-network-lab.ts';
import { waitFor } from '../../support/wait.ts';

/** Active-active, egress IPs, dead node avoidance and DHCP on VIP networks. */

const SLICES = '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices';
const PORTS = [{ name: 'tcp', protocol: 'TCP', port: 80 }];
const CAUSE = 'the VIP is on a network where hosts need no address';
const IDLE = 30;

/** Opens connections and then sends nothing. Prints a line for each one that is reset. */
const IDLE_CLIENT = `
import select, socket, sys
held = []
for _ in range(${IDLE}):
    tcp = socket.create_connection((sys.argv[1], 80)); tcp.send(b'x'); tcp.recv(1); held.append(tcp)
print('waiting', flush=True)
while True:
    for tcp in select.select(held, [], [])[0]:
        held.remove(tcp)
        try: tcp.recv(1)
        except ConnectionResetError: print('reset', flush=True)
`;

for (const wire of ['separate', 'shared'] as const)
  describe(`features on a ${wire} wire`, { skip: SKIP }, () => {
    let lab: VipNetworkLab;
    let vips: readonly string[];
    let h3: LabHost;

    before(async () => {
      const toml = '[egress]\nenabled = true\n[dead_nodes]\nreset_early = true\n';
      lab = await VipNetworkLab.start({ wire, hosts: 3, toml, poolLines: 'spread = true' });
      const { cluster } = lab;
      h3 = cluster.lab.host('h3');
      // A host without the NIC has to come to the same decisions.
      if (wire === 'separate') await h3.run(['ip', 'link', 'delete', 'eth1']);
      await cluster.createNodes();
      await cluster.setReady(lab.hosts, true);
      const nodes = await Nodes.start(lab.hosts);
      await lab.startAll();
      await cluster.drain(h3);
      const spec = { ports: PORTS, selector: { app: 'web' } };
      vips = await lab.serve({ name: 'web', annotations: { 'lbd.io/egress': 'true' }, spec });
      for (const family of ['IPv4', 'IPv6'])
        await cluster.lab.api.expect('POST', SLICES, {
          apiVersion: 'discovery.k8s.io/v1',
          kind: 'EndpointSlice',
          metadata: { name: family.toLowerCase(), labels: { 'kubernetes.io/service-name': 'web' } },
          addressType: family,
          ports: PORTS.map((port) => ({ ...port, port: 8080 })),
          endpoints: [1, 2, 3].map((number) => ({
            addresses: [family === 'IPv6' ? `fd24:${number}::2` : `10.244.${number}.2`],
            nodeName: `h${number}`,
            conditions: { ready: true },
          })),
        });
      await nodes.serve(Object.fromEntries(vips.map((ip) => [ip, 'Cluster'])));
    });
    after(() => lab?.close());

    test('all hosts refuse active-active and egress IPs with the cause, and the VIPs answer', async () => {
      const { cluster } = lab;
      for (const host of lab.hosts) {
        await hasProblem(cluster.lbd(host), `and 1 more serves all connections: ${CAUSE}`);
        await explains(cluster.lbd(host), 'web', /active-active\s+requires/);
        await explains(cluster.lbd(host), 'web', /egress\s+IP\s+requires/);
      }
      const hasCondition = async () =>
        JSON.stringify(
          await cluster.lab.api.expect('GET', '/api/v1/namespaces/default/services/web'),
        ).includes(`Pods do not use the egress IP on h1 (${CAUSE}`);
      await waitFor(hasCondition, { describe: 'the condition lbd.io/Egress to name the cause' });
      for (const ip of vips) await lab.answer(ip);
    });

    test("idle connections to a dead node's pod are reset, and new ones avoid it", async () => {
      const clients = [];
      for (const host of [lab.remote, lab.onLink])
        for (const ip of vips) clients.push(await host.spawn(['python3', '-c', IDLE_CLIENT, ip]));
      for (const client of clients) await client.waitForLine(/waiting/);
      await lab.cluster.lab.segment('lan').disconnect(h3);
      for (const client of clients) await client.waitForLine(/reset/);
      for (const ip of vips)
        for (let count = 0; count < 10; count++) assert.match(await lab.get(ip), /^h[12]$/);
    });
  });

test('a DHCP pool gets its leases through a NIC without an address', {
  skip: SKIP || lacksServer('dnsmasq'),
}, async () => {
  await using lab = await VipNetworkLab.start({ wire: 'separate', hosts: 2 });
  const { cluster } = lab;
  for (const host of lab.hosts) {
    // A DHCP pool has only IPv4.
    const toml = cluster.toml(host).replace(/,"2001:db8:5::10-[^"]*"\]/, ']\nipam = "dhcp"');
    await cluster.startLbd(host, { toml });
  }
  await cluster.startWebServers();
  await startDhcpServer(lab.onLink, 'dnsmasq', { range: '203.0.113.20-203.0.113.20', leaseS: 3_600 });
  const { ip, owner } = await cluster.serve({ name: 'web', annotations: { 'lbd.io/pool': 'dmz' } });
  assert.equal(ip, '203.0.113.20');
  await explains(cluster.lbd(owner), 'web', /203\.0\.113\.30 leased 203\.0\.113\.20/);
  await lab.answer(ip);
});
