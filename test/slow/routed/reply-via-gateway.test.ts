import assert from 'node:assert/strict';
import { test } from 'node:test';
import { doctor } from '../../support/doctor-lab.ts';
import {
  answers,
  firewallLab,
  HOST_VIPS,
  LAYER2_VIPS,
  POD_VIPS,
  REPLY_VIA_GATEWAY,
  routesVia,
  VIP_TABLES,
} from '../../support/firewall-lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';

const OPTIONS = { skip: SKIP };

/** Opens a connection to each VIP of the pods. The result sends a line on both, and waits for the echoes. */
async function connect(client: LabHost) {
  const script = `const sockets = ${JSON.stringify(POD_VIPS)}.map((host) => require('node:net').connect(80, host));
    let count = 0;
    for (const socket of sockets) socket.on('data', (data) => console.log(socket.remoteFamily, String(data)));
    process.on('SIGUSR2', () => { count++; for (const socket of sockets) socket.write('#' + count); });
    console.log('ready')`;
  const child = await client.spawn([process.execPath, '-e', script]);
  await child.waitForLine(/ready/);
  let count = 0;
  return async () => {
    count += 1;
    child.kill('SIGUSR2');
    for (const family of ['IPv4', 'IPv6']) await child.waitForLine(new RegExp(`${family} #${count}$`));
  };
}

for (const more of ['', 'source_routing = true\n'])
  test(
    `connections survive a crash, a new MAC of the router and a redirect${more && ', with source_routing'}`,
    OPTIONS,
    async () => {
      await using lab = await firewallLab();
      const { cluster, h1, h2, client, firewall } = lab;
      const toml = `${VIP_TABLES}${REPLY_VIA_GATEWAY}${more}`;
      const lbd = await cluster.startLbd(h1, { toml });
      await answers(client, [...POD_VIPS, ...LAYER2_VIPS], ['h1', 'h2']);
      await answers(client, HOST_VIPS);
      const echo = await connect(client);
      await echo();

      await lbd.stop('SIGKILL');
      await cluster.startLbd(h1, { toml });
      await answers(client, POD_VIPS, ['h1', 'h2']);
      await echo();

      await firewall.ipBatch(['link set eth0 address 02:00:00:00:77:01']);
      for (const host of [h1, h2, client]) await host.ipBatch(['neighbour flush dev eth0']);
      await answers(client, POD_VIPS, ['h1', 'h2']);
      await echo();

      await client.ipBatch(routesVia(h1));
      await echo();
      await echo();
    },
  );

test('a client that follows the ICMP redirects of the firewall is served', OPTIONS, async () => {
  await using lab = await firewallLab();
  const { cluster, h1, client, firewall } = lab;
  await firewall.run(['nft', 'flush chain inet firewall redirects']);
  await firewall.run(['sh', '-c', 'echo 1 >/proc/sys/net/ipv4/conf/eth0/send_redirects']);
  await cluster.startLbd(h1, { toml: `${VIP_TABLES}${REPLY_VIA_GATEWAY}` });
  await answers(firewall, [...POD_VIPS, ...HOST_VIPS]);
  await client.run(['ping', '-c', '3', '-i', '0.2', POD_VIPS[0]], { mayFail: true });
  await answers(client, POD_VIPS, ['h1', 'h2']);
  await answers(client, HOST_VIPS);
  assert.match((await client.run(['ip', 'route', 'get', POD_VIPS[0]])).stdout, /redirected/);
});

test(
  "a firewall that forwards from another MAC than the gateway's is recognised as a BGP peer",
  OPTIONS,
  async () => {
    await using lab = await firewallLab();
    const { cluster, h1, client, firewall } = lab;
    await firewall.run(['sh', '-c', 'cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 0 >rp_filter']);
    await firewall.ipBatch([
      'link add carp0 link eth0 type macvlan',
      'link set carp0 up',
      'addr add 10.77.0.254/32 dev carp0',
    ]);
    for (const host of [h1, client]) await host.ipBatch(['route replace default via 10.77.0.254']);
    // Without IPv6, whose gateway would reveal the MAC.
    await h1.run(['ip', '-6', 'route', 'del', 'default']);
    const bgp = '[bgp]\nasn = 64512\n[[bgp.peer]]\naddress = "10.77.0.1"\n';
    await cluster.startLbd(h1, { toml: `${VIP_TABLES}${REPLY_VIA_GATEWAY}${bgp}` });
    await answers(client, [POD_VIPS[0]], ['h1', 'h2']);
  },
);

test('doctor gives the hint until the key is set, and then tests the route', OPTIONS, async () => {
  await using lab = await firewallLab();
  const { cluster, h1, client, firewall } = lab;
  const lbd = await cluster.startLbd(h1, { toml: VIP_TABLES });
  await answers(firewall, HOST_VIPS);
  assert.match(await doctor(h1), /^ok +Return path .* stateful firewall, .*reply_via_gateway = true$/m);
  await lbd.reload(`${VIP_TABLES}${REPLY_VIA_GATEWAY}`);
  await answers(client, HOST_VIPS);
  assert.match(
    await doctor(h1),
    /^ok +Return path +to clients in 10\.77\.0\.0\/24 via 10\.77\.0\.1 .* on eth0$/m,
  );
  await h1.ipBatch(['rule add pref 100 lookup main']);
  assert.match(
    await doctor(h1),
    /^ERROR +Return path .* came through the router leave through eth0 \(table 254\)/m,
  );
});
