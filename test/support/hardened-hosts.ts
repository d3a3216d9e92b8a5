import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { drainOwner } from './clients/follow-owner.ts';
import { LongConnections } from './clients/long-connections.ts';
import type { Cluster } from './cluster.ts';
import { RANGE } from './dhcp-cluster.ts';
import { startDhcpServer } from './dhcp-servers.ts';
import { EgressLab } from './egress-lab.ts';
import { FIREWALLS, type Firewall, VXLAN_PORT } from './firewalls.ts';
import type { LabHost } from './lab/lab-host.ts';
import { favoured } from './lab/lab-process.ts';
import { needsRealRoot } from './real-root.ts';
import { POOL, SKIP } from './scenario.ts';
import { CONNECTIONS, explain, listed, TABLE_POLL_MS } from './spread-lab.ts';
import { TIMEOUT_MS, waitFor } from './wait.ts';

/** Every feature at once, on three nodes whose NIC is a Linux bridge and whose firewall denies by default. */

const CONTROL_PLANE = '10.77.0.100';
const ROUTED = '198.51.100.1';
/** The port of the [[address]], which only the client may reach, and that of a program on each node, which all may. */
const [GUARDED, OPEN] = [9345, 2222];

const toml = (router: string) => `
[firewall]
service_ports_only = true
[egress]
enabled = true
[bgp]
asn = 64512
[[bgp.peer]]
address = "${router}"
asn = 64513
[[address]]
name = "control-plane"
v4 = "${CONTROL_PLANE}"
check = "tcp://:${GUARDED}"
timeout = "10s"
spread = true
[[pool]]
name = "routed"
addresses = ["${ROUTED}/32"]
[[pool]]
name = "dhcp"
addresses = ["${RANGE}"]
ipam = "dhcp"
`;

/** Answers with the name of the host. */
const SERVER = `for (const port of [${OPEN}, ${GUARDED}]) require('node:net')
  .createServer((socket) => socket.on('error', () => {}).once('data', () => socket.end(require('node:os').hostname())))
  .listen({ port, host: '::' }, () => port === ${GUARDED} && console.log('listening'))`;

/** Connects so many times, and prints the hosts that answered. */
const CLIENT = `
import socket, sys
hosts = set()
for _ in range(int(sys.argv[3])):
    tcp = socket.create_connection((sys.argv[1], int(sys.argv[2])), ${TIMEOUT_MS / 2_000})
    tcp.send(b'GET /'); hosts.add(tcp.makefile().read().split()[-1])
print(*sorted(hosts), end='')`;

/** Begins many connections at once, and prints how many are open after a second. */
const UNWANTED_CLIENT = `
import socket, sys, time
begun = [socket.socket() for _ in range(${CONNECTIONS})]
for tcp in begun: tcp.setblocking(False); tcp.connect_ex((sys.argv[1], int(sys.argv[2])))
time.sleep(1)
ESTABLISHED = 1
print(sum(tcp.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == ESTABLISHED for tcp in begun), end='')`;

/** The bridge gets the name and the MAC of the NIC. Its port has another MAC. */
async function bridgeNic(host: LabHost): Promise<void> {
  const { mac } = host.nic('eth0');
  await host.ipBatch([
    'link set eth0 down',
    'addr flush dev eth0',
    `link set eth0 name uplink address 06${mac.slice(2)}`,
    `link add eth0 address ${mac} type bridge forward_delay 0 mcast_snooping 0`,
    'link set uplink master eth0 up',
  ]);
  await host.configure();
  await host.run([
    'sh',
    '-ec',
    'for each in /proc/sys/net/bridge/bridge-nf-call-ip*tables; do echo 1 >$each; done',
  ]);
}

/**
 * Routes to other nodes' pods by VXLAN, as flannel does by default. With routes through the bridge, the kernel would bridge what kube-proxy
 * has DNATed, and drop it because it would leave by the port where it came in.
 */
async function addOverlay(hosts: readonly LabHost[]): Promise<void> {
  for (const [index, host] of hosts.entries()) {
    await host.ipBatch([
      `link add flannel.1 up type vxlan id 1 local ${host.ip} dev eth0 dstport ${VXLAN_PORT}`,
      `addr add 10.244.${index + 1}.0/32 dev flannel.1`,
    ]);
    for (const [at, other] of hosts.entries()) {
      if (other === host) continue;
      await host.run(['bridge', 'fdb', 'append', '00:00:00:00:00:00', 'dev', 'flannel.1', 'dst', other.ip]);
      await host.ipBatch([`route replace 10.244.${at + 1}.0/24 via 10.244.${at + 1}.0 dev flannel.1 onlink`]);
    }
  }
}

export function describeHardenedHosts(name: keyof typeof FIREWALLS): void {
  const firewall: Firewall = FIREWALLS[name];

  describe(`nodes with a bridge and ${name}`, {
    skip: SKIP || needsRealRoot('to run a DHCP server, which changes its group') || firewall.skip,
  }, () => {
    let lab: EgressLab;
    let cluster: Cluster;
    let vips: Record<'plain' | 'spread' | 'spread6' | 'routed' | 'dhcp' | 'egress', string>;

    const answering = async (ip: string, { port = 80, count = CONNECTIONS, from = cluster.client } = {}) =>
      (await from.run(['python3', '-c', CLIENT, ip, String(port), String(count)])).stdout;

    const opened = async (from: LabHost, ip: string, port: number) =>
      Number((await from.run(['python3', '-c', UNWANTED_CLIENT, ip, String(port)])).stdout);

    async function create(service: string, annotations = {}, spec = {}): Promise<string> {
      const { api } = cluster.lab;
      await lab.setPods(service, cluster.hosts, cluster.hosts, 'ipFamilies' in spec ? ['IPv6'] : ['IPv4']);
      await api.createService({
        name: service,
        annotations: { 'lbd.io/pool': 'default', ...annotations },
        spec,
      });
      return (await api.waitForAddresses(service)).addresses[0] ?? assert.fail();
    }

    async function untilSpread(ip: string, port = 80): Promise<void> {
      await waitFor(async () => (await answering(ip, { port })) === 'h1 h2 h3', {
        describe: `all hosts to serve ${ip}`,
        everyMs: TABLE_POLL_MS,
      });
    }

    before(async () => {
      lab = await EgressLab.start({
        hosts: 3,
        others: ['router', 'stranger'],
        pool: [...POOL, 'fd77::200-fd77::220'],
        prepareHost: bridgeNic,
        // A reload of firewalld flushes iptables, and the stand-in for kube-proxy would not write its rules again.
        mode: name === 'ufw' ? 'iptables' : 'nftables',
      });
      cluster = lab.cluster;
      const { hosts, client } = cluster;
      await addOverlay(hosts);
      const router = cluster.lab.host('router');
      const bird = `router id ${router.ip}; protocol device {}
        protocol bgp { local as 64513; neighbor range 10.77.0.0/24 as 64512; direct; ipv4 { import all; export none; }; }
        protocol kernel { ipv4 { export all; }; }`;
      await router.writeFile('/etc/bird-lab.conf', bird);
      await router.spawn(['bird', '-f', '-c', '/etc/bird-lab.conf', '-s', '/run/lbd/bird.ctl']);
      await startDhcpServer(router, 'dnsmasq', { range: RANGE, leaseS: 3_600 });
      const openings = {
        subnets: ['10.77.0.0/24', 'fd77::/64'],
        pods: ['10.244.0.0/16', 'fd24::/16'],
        guarded: { port: GUARDED, from: client.ip },
        open: OPEN,
      };
      for (const host of hosts) {
        await firewall.start(host, openings);
        await (await host.spawn(favoured([process.execPath, '-e', SERVER]))).waitForLine(/listening/);
      }
      await Promise.all(
        hosts.map((host) => cluster.startLbd(host, { toml: cluster.toml(host) + toml(router.ip) })),
      );
      await cluster.joined();
      const spread = { 'lbd.io/spread': 'true' };
      vips = {
        egress: (await lab.serve('egress', hosts, { annotations: { 'lbd.io/pool': 'default' } })).ip,
        plain: await create('plain'),
        spread: await create('spread', spread, { externalTrafficPolicy: 'Local' }),
        spread6: await create('spread6', spread, { externalTrafficPolicy: 'Local', ipFamilies: ['IPv6'] }),
        routed: await create('routed', { 'lbd.io/pool': 'routed' }),
        dhcp: await create('dhcp', { 'lbd.io/pool': 'dhcp' }),
      };
      const policyOf = (ip: string) => (ip === vips.spread || ip === vips.spread6 ? 'Local' : 'Cluster');
      await lab.proxy(Object.fromEntries(Object.values(vips).map((ip) => [ip, policyOf(ip)])));
      for (const ip of [CONTROL_PLANE, ...Object.values(vips)]) if (ip !== ROUTED) await cluster.ownerOf(ip);
    });
    after(() => lab?.close());

    test('layer 2 VIPs answer, also from DHCP, and so does a routed one', async () => {
      for (const ip of [vips.plain, vips.dhcp]) assert.equal(await answering(ip), 'h1 h2 h3');
      const router = cluster.lab.host('router');
      await waitFor(async () => (await router.run(['ip', 'route', 'show', ROUTED])).stdout.includes('via'), {
        describe: 'a route on the router',
      });
      assert.equal(await answering(ROUTED, { from: router }), 'h1 h2 h3');
    });

    test('all hosts serve a VIP with spread, and its owner reports the shares that it measured', async () => {
      for (const ip of [vips.spread, vips.spread6]) {
        await untilSpread(ip);
        const owner = await cluster.ownerOf(ip);
        await waitFor(
          async () => {
            // Connections go uncounted while lbd replaces the table, as it still may for another VIP. So the client keeps connecting.
            await answering(ip);
            const hosts = (await explain(owner, ip)).sharing?.measured?.hosts ?? [];
            return hosts.filter(({ share }) => share > 0).length === 3;
          },
          { describe: `measured shares of ${ip}`, everyMs: TABLE_POLL_MS },
        );
        const lbd = cluster.lbd(owner);
        assert.match(
          (await lbd.lbctl(['explain', ip])).stdout,
          /gets \d+ % of new connections \(measured: \d+ %\)/,
        );
        const { stdout } = await lbd.lbctl(['status', '--verbose'], { mayFail: true });
        assert.match(stdout, new RegExp(`^${ip} +\\d+ in \\S+ +h1 +\\d+ % +\\d+ %$`, 'm'));
      }
    });

    test('the firewall decides who reaches an [[address]] with spread', async () => {
      await untilSpread(CONTROL_PLANE, GUARDED);
      assert.equal(await opened(cluster.lab.host('stranger'), CONTROL_PLANE, GUARDED), 0);
    });

    test('a port that the firewall opens answers on the node and at the [[address]], but not at a Service’s VIP', async () => {
      const owner = await cluster.ownerOf(vips.plain);
      assert.equal(await answering(owner.ip, { port: OPEN, count: 1 }), owner.name);
      assert.match(await answering(CONTROL_PLANE, { port: OPEN, count: 1 }), /^h\d$/);
      assert.equal(await opened(cluster.client, vips.plain, OPEN), 0);
    });

    test('pods use their egress IP', () => lab.untilSeenAs(vips.egress));

    test('connections outlive a reload of the firewall and a drain', async () => {
      const owner = await cluster.ownerOf(vips.plain);
      const ips = [vips.plain, vips.spread, vips.spread6];
      const groups = await Promise.all(
        ips.map((ip) => LongConnections.open(cluster.client, ip, CONNECTIONS)),
      );
      for (const host of cluster.hosts) await firewall.reload(host);
      await drainOwner(cluster, vips.plain, owner);
      await Promise.all(groups.map((group) => group.closeAndAssert()));
      await cluster.undrain(owner);
      await untilSpread(vips.spread);
      await lab.untilSeenAs(vips.egress);
    });

    test('when a node dies, its connections are reset, its VIP fails over, and new connections avoid its pod', async () => {
      const dead = await cluster.ownerOf(vips.plain);
      const living = cluster.others(dead);
      await lab.nodes.resetConnections();
      const connections = await LongConnections.open(cluster.client, vips.spread, CONNECTIONS);
      const { served } = await lab.nodes.connectionsOn(dead);
      await cluster.lab.segment().disconnect(dead);
      await connections.closeAndAssert({ ended: served });
      await cluster.ownerOf(vips.plain, { but: [dead] });
      for (const host of living)
        await waitFor(async () => (await listed(host, 'set ip lbd-dead-nodes vips')).includes(vips.plain), {
          describe: `${host.name} to avoid the pod of ${dead.name}`,
        });
      assert.equal(await answering(vips.plain), living.map((host) => host.name).join(' '));
    });
  });
}
