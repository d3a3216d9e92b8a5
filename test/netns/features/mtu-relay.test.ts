import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { ROUTER_SYSCTLS } from '../../support/bgp/bgp-witness.ts';
import { Cluster } from '../../support/cluster.ts';
import { eventually, reloaded } from '../../support/cluster-waits.ts';
import { setEndpoints } from '../../support/endpoints.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { listed } from '../../support/nft-listing.ts';
import { SKIP } from '../../support/scenario.ts';
import { Nodes, startPodServer } from '../../support/stand-ins/kube-proxy.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { TIMEOUT_MS } from '../../support/wait.ts';

/**
 * The router's path to the client has a small MTU. Like an unlucky ECMP hash, it sends connections to h2 and its ICMP errors to h1.
 * The hosts reach the router through eth1, on which they do not gossip, and have strict `rp_filter`.
 */

const SERVICES = [
  { name: 'local', policy: 'Local', ips: ['203.0.113.1', 'fd55::1'] },
  { name: 'cluster', policy: 'Cluster', ips: ['203.0.113.2', 'fd55::2'] },
] as const;
const STATIC_VIP = '198.51.100.1';
const TOML = `[[address]]\nname = "web"\nv4 = "${STATIC_VIP}"\n[virtual]\nexternal_routing = true`;

const ECHO = `
import socket, sys
s = socket.create_connection((sys.argv[1], int(sys.argv[2])), ${TIMEOUT_MS / 2_000})
s.sendall(b'x' * 20000)
print(len(s.makefile('rb').read(20000)))
`;

/** The hosts to which `host` copies errors, in both families. */
async function relayedTo(host: LabHost): Promise<readonly string[]> {
  const tables = await Promise.all(['ip', 'ip6'].map((family) => listed(host, `table ${family} lbd-mtu`)));
  return Array.from(tables.join().matchAll(/dup to (\S+)/g), ([, ip = '']) => ip);
}

describe('path MTU errors for routed VIPs', { skip: SKIP }, () => {
  let cluster: Cluster;
  let h1: LabHost;
  let h2: LabHost;
  const relays = (host: LabHost, ips: readonly string[]) =>
    eventually(`the rules of ${host.name}`, async () => assert.deepEqual(await relayedTo(host), ips));
  const echo = async (ip: string, port: number) =>
    (await cluster.client.run(['python3', '-c', ECHO, ip, String(port)])).stdout.trim();

  before(async () => {
    const node = (last: number) => ({
      nics: {
        eth0: {},
        eth1: { segment: 'uplink', addresses: [`10.77.1.${last}/24`, `fd77:1::${last}/64`] },
      },
      routes: ['10.77.2.0/24 via 10.77.1.1', 'fd77:2::/64 via fd77:1::1'],
      sysctls: { 'net.ipv4.ip_forward': '1', 'net.ipv4.conf.all.rp_filter': '1' },
    });
    const router = {
      sysctls: ROUTER_SYSCTLS,
      gateways: null,
      nics: {
        eth0: { segment: 'uplink', addresses: ['10.77.1.1/24', 'fd77:1::1/64'] },
        eth1: { segment: 'home', addresses: ['10.77.2.1/24', 'fd77:2::1/64'] },
      },
    };
    cluster = await Cluster.start({
      hosts: 2,
      others: ['router'],
      segments: { lan: {}, uplink: {}, home: {} },
      hostOptions: { h1: node(11), h2: node(12), router, client: { nics: { eth0: { segment: 'home' } } } },
      pool: ['203.0.113.1-203.0.113.9', 'fd55::1-fd55::9'],
      toml: TOML,
    });
    const { lab, hosts } = cluster;
    [h1, h2] = [lab.host('h1'), lab.host('h2')];
    await lab.host('router').run([
      'sh',
      '-ec',
      `ip route replace 10.77.2.0/24 dev eth1 mtu lock 1380
      ip route add fd77:2::/64 dev eth1 metric 1 mtu lock 1380
      for vips in 203.0.113.0/24 ${STATIC_VIP}; do
        ip route add $vips via 10.77.1.12; ip route add $vips via 10.77.1.11 table 100
      done
      ip route add fd55::/64 via fd77:1::12; ip route add fd55::/64 via fd77:1::11 table 100
      ip rule add ipproto 1 lookup 100; ip -6 rule add ipproto 58 lookup 100`,
    ]);
    await cluster.createNodes();
    const nodes = await Nodes.start(hosts);
    await nodes.serve(
      Object.fromEntries(SERVICES.flatMap(({ ips, policy }) => ips.map((ip) => [ip, policy]))),
    );
    await startPodServer(h2);
    await cluster.startAll();
    for (const { name, policy } of SERVICES) {
      const families = { ipFamilyPolicy: 'RequireDualStack', ipFamilies: ['IPv4', 'IPv6'] };
      await lab.api.createService({ name, spec: { externalTrafficPolicy: policy, ...families } });
      for (const family of ['IPv4', 'IPv6'] as const) await setEndpoints(lab.api, name, hosts, family);
    }
    for (const host of hosts)
      await eventually(`all VIPs on ${host.name}`, async () => {
        const { stdout } = await host.run(['nft', 'list', 'ruleset']);
        assert.equal(stdout.match(/ : goto hosts-/g)?.length, 10, 'five VIPs on two NICs');
      });
  });
  after(() => cluster?.close());

  for (const { policy, ips } of SERVICES)
    for (const ip of ips)
      test(`reach the pod of a ${policy} Service: ${ip}`, async () =>
        assert.equal(await echo(ip, 80), '20000'));

  test('reach the server of an [[address]]', async () =>
    assert.equal(await echo(STATIC_VIP, 8_080), '20000'));

  test('are relayed while systemd restarts lbd, and not after it has stopped', async () => {
    const peers = [h2.ip, '10.77.1.12', h2.ip6, 'fd77:1::12'];
    await cluster.lbd(h1).stop();
    ServiceManager.build();
    const service = await ServiceManager.start(cluster.lab, h1, cluster.toml(h1));
    await relays(h1, peers);
    await service.restartUntilRules('ip lbd-mtu');
    await relays(h1, peers);
    await service.crash();
    assert.deepEqual(await relayedTo(h1), peers);
    assert.equal(await echo(STATIC_VIP, 8_080), '20000');
    await service.stop();
    await relays(h1, []);
    await cluster.startLbd(h1);
  });

  test('are not relayed with relay_mtu_errors = false, or without another host', async () => {
    const toml = cluster.toml(h1);
    await reloaded(cluster.lbd(h1), toml.replace('[virtual]', '[virtual]\nrelay_mtu_errors = false'));
    await relays(h1, []);
    await reloaded(cluster.lbd(h1), toml);
    await relays(h1, [h2.ip, '10.77.1.12', h2.ip6, 'fd77:1::12']);
    await cluster.lbd(h2).stop();
    for (const host of cluster.hosts)
      await eventually(`no table on ${host.name}`, async () =>
        assert.doesNotMatch((await host.run(['nft', 'list', 'tables'])).stdout, /lbd-mtu/),
      );
  });
});
