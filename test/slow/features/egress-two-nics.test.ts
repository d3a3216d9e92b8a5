import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { drainOwner } from '../../support/clients/follow-owner.ts';
import { EgressLab } from '../../support/egress-lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { firstOfFamily } from '../../support/lab/lab-topology.ts';
import { POOL, SKIP } from '../../support/scenario.ts';

/**
 * Nodes with two NICs, whose default route is over the first, and a server with an address behind each:
 *
 *   eth0 ── lan ── gateway ── 192.0.2.7
 *   eth1 ── san ── 198.51.100.7, by a route of its own
 */
const BY_DEFAULT = '192.0.2.7';
const BY_ROUTE = '198.51.100.7';
const ON_SAN = '10.77.1.200';
const COUNT = 20;

function addressOn(host: LabHost, nic: string): string {
  return firstOfFamily(host.nic(nic).addresses, 'v4') ?? assert.fail(`${host.name} has no ${nic}`);
}

describe('pods on nodes with two NICs', { skip: SKIP }, () => {
  let lab: EgressLab;
  let onSan: string;

  before(async () => {
    lab = await EgressLab.start({
      hosts: 3,
      mode: 'nftables',
      segments: { lan: {}, san: {} },
      nics: { eth0: {}, eth1: { segment: 'san' } },
      toml: '[egress]\nenabled = true\n[local]\ninterfaces = ["eth0", "eth1"]\n',
      pool: [...POOL, `${ON_SAN}-10.77.1.210`],
    });
    const { client, hosts, lab: network } = lab.cluster;
    onSan = addressOn(client, 'eth1');
    await client.ipBatch([BY_DEFAULT, BY_ROUTE].map((ip) => `addr add ${ip}/32 dev lo`));
    const gateway = network.host('api');
    await gateway.run(['sh', '-c', 'echo 1 >/proc/sys/net/ipv4/ip_forward']);
    await gateway.ipBatch([`route add ${BY_DEFAULT} via ${client.ip}`]);
    for (const host of hosts) await host.ipBatch([`route add ${BY_ROUTE} via ${onSan}`]);
    await lab.cluster.startAll();
  });
  after(() => lab?.close());

  const untilExplained = (name: string, pattern: RegExp) =>
    lab.untilExplained(lab.cluster.lab.host('h1'), name, pattern);

  test('with the VIP on the second NIC, traffic through that NIC uses the egress IP, and the rest uses the node IP', async () => {
    const { cluster } = lab;
    const { ip, owner } = await lab.serve('san', cluster.hosts, {
      annotations: { 'lbd.io/addresses': ON_SAN },
    });
    assert.equal(ip, ON_SAN);
    await lab.untilSeenAs(ip, cluster.hosts, { server: onSan });
    for (const host of cluster.hosts) {
      assert.equal((await lab.seen(host, 'udp', { server: onSan }))?.ip, ip, `${host.name} by UDP`);
      assert.equal((await lab.seen(host, 'tcp', { server: BY_ROUTE }))?.ip, ip, host.name);
      assert.equal((await lab.seen(host, 'tcp', { server: BY_DEFAULT }))?.ip, host.ip, host.name);
    }
    await untilExplained(
      'san',
      /pods on h1 do not use the egress IP: the default route of this host does not use the NIC of the VIP, so only/,
    );
    const opened = await Promise.all(cluster.hosts.map((host) => lab.connections(host, COUNT, BY_ROUTE)));
    await drainOwner(cluster, ip, owner);
    await lab.untilSeenAs(ip, cluster.hosts, { server: BY_ROUTE });
    for (const each of opened) await each.closeAndAssert();
    await cluster.undrain(owner);
  });

  test('with the VIP on the first NIC, machines behind the second NIC see the node IP, because they may have no return path', async () => {
    const { cluster } = lab;
    const [host] = cluster.hosts;
    assert.ok(host);
    await lab.stopServing();
    // Until lbd knows that the Service before is gone, new connections would leave with its address.
    await lab.untilSeenAs(addressOn(host, 'eth1'), [host], { server: onSan });
    const early = await lab.connections(host, COUNT, onSan);
    const { ip } = await lab.serve('lan');
    await lab.untilSeenAs(ip);
    for (const each of cluster.hosts) {
      assert.equal((await lab.seen(each, 'tcp', { server: BY_DEFAULT }))?.ip, ip, each.name);
      for (const server of [onSan, BY_ROUTE])
        assert.equal((await lab.seen(each, 'tcp', { server }))?.ip, addressOn(each, 'eth1'), each.name);
    }
    // h1 learns by gossip what the other hosts do.
    await untilExplained('lan', /pods on h1, h2, h3 use the VIP as egress IP/);
    assert.equal((await early.close()).alive, COUNT, 'connections that keep their address go on');
  });

  test('on a node outside the subnet of the VIP, pods use the node IP', async () => {
    const { cluster } = lab;
    const [host] = cluster.hosts;
    assert.ok(host);
    const own = `${addressOn(host, 'eth1')}/24`;
    await host.ipBatch([`addr del ${own} dev eth1`]);
    const { ip, owner } = await lab.serve('apart', cluster.hosts, {
      annotations: { 'lbd.io/addresses': ON_SAN },
    });
    // The other host cannot verify its path: that takes a third host or a gateway in the subnet.
    await lab.untilSeenAs(ip, [owner], { server: BY_ROUTE });
    await untilExplained('apart', /this host is not in the subnet of the VIP/);
    assert.equal((await lab.seen(host, 'tcp', { server: BY_DEFAULT }))?.ip, host.ip);
    await host.ipBatch([`addr add ${own} dev eth1`]);
  });
});
