import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ROUTER_SYSCTLS } from '../../support/bgp/bgp-witness.ts';
import { Cluster } from '../../support/cluster.ts';
import {
  answers,
  firewallLab,
  get,
  HOST_VIPS,
  LAYER2_VIPS,
  REPLY_DIRECTLY,
  routesVia,
  VIP_TABLES,
} from '../../support/firewall-lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { waitFor } from '../../support/wait.ts';

const FIREWALL =
  'table inet firewall { chain forward { type filter hook forward priority 0; ct state invalid drop; }; }';

/** Prints the reply from port 80 of the IP in its argument, or nothing after 5 s. */
const UDP_CLIENT = `const socket = require('node:dgram').createSocket('udp4').unref();
  socket.on('message', (data) => { console.log(String(data)); process.exit(); }).send('echo', 80, process.argv[1]);
  setTimeout(() => {}, 5000);`;

/** h1 also has a NIC in the client's subnet. The client reaches the VIPs of h1's main NIC through a stateful router. */
function startCluster(): Promise<Cluster> {
  const nic = (segment: string, number: number) => ({
    segment,
    addresses: [`10.77.${number}.1/24`, number === 0 ? 'fd77::1/64' : `fd77:${number}::1/64`],
  });
  return Cluster.start({
    hosts: 2,
    gateway: false,
    others: ['router'],
    segments: { lan: {}, apps: {} },
    hostOptions: {
      h1: {
        nics: { eth0: {}, eth1: { segment: 'apps' } },
        sysctls: { 'net.ipv4.conf.all.rp_filter': '1' },
        gateways: null,
        routes: ['10.77.0.1', 'fd77::1', '10.77.1.1 metric 4095'].map((via) => `default via ${via}`),
      },
      client: { nics: { eth0: { segment: 'apps' } } },
      router: {
        sysctls: ROUTER_SYSCTLS,
        gateways: null,
        nics: { eth0: nic('lan', 0), eth1: nic('apps', 1) },
      },
    },
  });
}

test("a client in the second NIC's subnet reaches the main NIC's VIPs, also beside other programs' rules", {
  skip: SKIP,
}, async (context) => {
  const cluster = await startCluster();
  context.after(() => cluster.close());
  const { client, lab } = cluster;
  const [h1] = cluster.hosts as [LabHost];
  await lab.host('router').run(['nft', '-f', '-'], { stdin: FIREWALL });
  await lab.host('router').ipBatch(routesVia(h1));
  const nodes = await Nodes.start(cluster.hosts);
  await nodes.serve(Object.fromEntries(LAYER2_VIPS.map((vip) => [vip, 'Cluster'])));
  await cluster.startWebServers([h1]);
  const lbd = await cluster.startLbd(h1, {
    toml: `${VIP_TABLES}[[interface]]\nname = "eth0"\nsource_routing = false\n`,
  });
  await answers(lab.host('router'), [...LAYER2_VIPS, ...HOST_VIPS]);
  assert.deepEqual(await Promise.all(LAYER2_VIPS.map((vip) => get(client, vip))), ['', '']);

  // The pod of h2 is behind the main NIC, like the router.
  const isServed = async () => {
    await answers(client, LAYER2_VIPS, ['h1', 'h2']);
    await answers(client, HOST_VIPS);
  };
  await lbd.reload(VIP_TABLES);
  await isServed();

  const rule = (text: string) => h1.run(['sh', '-c', `ip rule ${text} && ip -6 rule ${text}`]);
  const problems = async () =>
    (await lbd.status()).problems.filter(({ code }) => code === 'source-routing').map(({ text }) => text);
  const untilProblems = (pattern: RegExp) =>
    waitFor(async () => pattern.test((await problems()).join()), { describe: `problems like ${pattern}` });
  const rules = async () => (await h1.run(['sh', '-c', 'ip rule; ip -6 rule'])).stdout;
  const untilSrcValidMark = (value: string) =>
    waitFor(
      async () =>
        (await h1.run(['sysctl', '-n', 'net.ipv4.conf.eth0.src_valid_mark'])).stdout.trim() === value,
      { describe: `src_valid_mark = ${value}` },
    );

  // A transparent proxy would lose its packets to src_valid_mark.
  await untilSrcValidMark('1');
  await rule('add pref 100 fwmark 1 lookup 100');
  await untilProblems(/^[^,]*IPv4 .* rule 100 .* src_valid_mark .* rp_filter = 2 on eth0/);
  await untilSrcValidMark('0');
  await h1.run(['sysctl', 'net.ipv4.conf.eth0.rp_filter=2']);
  await untilProblems(/^$/);
  await isServed();

  // Tailscale, a VPN with a high mark, and wg-quick, which sets src_valid_mark itself. The last rule takes a mark that lbd has.
  await h1.run(['sysctl', 'net.ipv4.conf.all.src_valid_mark=1', 'net.ipv4.conf.eth0.rp_filter=1']);
  await rule('add pref 5270 lookup 52');
  await rule('add pref 110 not fwmark 0x1bd00 lookup 7120');
  await rule('add pref 32764 lookup main suppress_prefixlength 0');
  await rule('add pref 32765 not fwmark 0xca6c lookup 51820');
  assert.match(await rules(), /fwmark 0x70\/0x7c/);
  await rule('add pref 120 fwmark 0x70 prohibit');
  await waitFor(async () => !(await rules()).includes('fwmark 0x70/0x7c'), { describe: 'another mark' });
  await isServed();
  assert.deepEqual(await problems(), []);

  await h1.ipBatch(['10.77.1.0/24', 'fd77:1::/64'].map((subnet) => `route add ${subnet} dev eth1 table 150`));
  for (const [obstacle, cause] of [
    ['pref 130 fwmark 0/0xff lookup 130', 'rule 130 .* mark bits'],
    ['pref 140 lookup main suppress_prefixlength 0', "rule 140 .* comes before lbd's"],
    ['pref 150 lookup 150', 'rule 150 .lookup 150. comes before'],
  ]) {
    await rule(`add ${obstacle}`);
    await untilProblems(new RegExp(`IPv4 .*${cause}.*IPv6 .*${cause}`));
    assert.deepEqual(await Promise.all(LAYER2_VIPS.map((vip) => get(client, vip))), ['', '']);
    await rule(`del ${obstacle}`);
    await untilProblems(/^$/);
    await isServed();
  }
});

test("a client in a second subnet of the VIP's NIC is answered through the router, except by UDP", {
  skip: SKIP,
}, async () => {
  await using lab = await firewallLab();
  const { cluster, h1, client, firewall } = lab;
  const [vip] = LAYER2_VIPS;
  await h1.ipBatch(['address add 10.77.5.2/24 dev eth0']);
  await firewall.ipBatch(['address add 10.77.5.1/24 dev eth0']);
  await client.ipBatch(['address add 10.77.5.3/24 dev eth0', `route add ${vip} via 10.77.5.1`]);
  const lbd = await cluster.startLbd(h1, { toml: `${VIP_TABLES}${REPLY_DIRECTLY}` });
  await answers(firewall, [vip]);
  assert.equal(await get(client, vip), '');
  await lbd.reload(VIP_TABLES);
  await answers(client, [vip], ['h1', 'h2']);

  // The router stands for one with a smaller MTU than the hosts.
  await firewall.run(['nft', `add rule inet firewall forward ip saddr ${vip} meta l4proto udp drop`]);
  const echo = await client.run([process.execPath, '-e', UDP_CLIENT, vip]);
  assert.equal(echo.stdout.trim(), 'echo');
});
