import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Witness } from '../../support/bgp/bgp-witness.ts';
import { doctor } from '../../support/doctor-lab.ts';
import {
  answers,
  firewallLab,
  HOST_VIPS,
  LAYER2_VIPS,
  POD_VIPS,
  REPLY_DIRECTLY,
  REPLY_VIA_GATEWAY,
  routesVia,
  untilHairpinRules,
  VIP_TABLES,
} from '../../support/firewall-lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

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

for (const [keys, more] of [
  ['no key', ''],
  ['source_routing', '[[interface]]\nname = "eth0"\nsource_routing = true\n'],
  ['reply_via_gateway', REPLY_VIA_GATEWAY],
  ['both keys', `${REPLY_VIA_GATEWAY}source_routing = true\n`],
])
  test(
    `connections survive a crash, a new MAC of the router and a redirect, with ${keys}`,
    OPTIONS,
    async () => {
      await using lab = await firewallLab();
      const { cluster, h1, h2, client, firewall } = lab;
      const toml = `${VIP_TABLES}${more}`;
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

for (const more of ['', REPLY_VIA_GATEWAY])
  test(
    `a client that follows the ICMP redirects of the firewall is served${more && ', with the key'}`,
    OPTIONS,
    async () => {
      await using lab = await firewallLab();
      const { cluster, h1, client, firewall } = lab;
      await firewall.run(['nft', 'flush chain inet firewall redirects']);
      await firewall.run(['sh', '-c', 'echo 1 >/proc/sys/net/ipv4/conf/eth0/send_redirects']);
      await cluster.startLbd(h1, { toml: `${VIP_TABLES}${more}` });
      await answers(firewall, [...POD_VIPS, ...HOST_VIPS]);
      await client.run(['ping', '-c', '3', '-i', '0.2', POD_VIPS[0]], { mayFail: true });
      await answers(client, POD_VIPS, ['h1', 'h2']);
      await answers(client, HOST_VIPS);
      assert.match((await client.run(['ip', 'route', 'get', POD_VIPS[0]])).stdout, /redirected/);
    },
  );

for (const more of ['', REPLY_VIA_GATEWAY])
  test(
    `a firewall that forwards from another MAC than the gateway's is recognised as a BGP peer${more && ', with the key'}`,
    OPTIONS,
    async () => {
      await using lab = await firewallLab();
      const { cluster, h1, client, firewall } = lab;
      await firewall.run([
        'sh',
        '-c',
        'cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 0 >rp_filter',
      ]);
      await firewall.ipBatch([
        'link add carp0 link eth0 type macvlan',
        'link set carp0 up',
        'addr add 10.77.0.254/32 dev carp0',
      ]);
      for (const host of [h1, client]) await host.ipBatch(['route replace default via 10.77.0.254']);
      // Without IPv6, whose gateway would reveal the MAC.
      await h1.run(['ip', '-6', 'route', 'del', 'default']);
      const bgp = '[bgp]\nasn = 64512\n[[bgp.peer]]\naddress = "10.77.0.1"\n';
      await cluster.startLbd(h1, { toml: `${VIP_TABLES}${more}${bgp}` });
      await answers(client, [POD_VIPS[0]], ['h1', 'h2']);
    },
  );

test('doctor lists the automatic path, and tests the route if the key is set', OPTIONS, async () => {
  await using lab = await firewallLab();
  const { cluster, h1, client } = lab;
  const lbd = await cluster.startLbd(h1, { toml: VIP_TABLES });
  await answers(client, HOST_VIPS);
  assert.match(await doctor(h1), /^ok +Return path +to clients in 10\.77\.0\.0\/24 via 10\.77\.0\.1 /m);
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

test(
  'connections that are older than the path, or that a firewall rule marks, keep their direct replies',
  OPTIONS,
  async () => {
    await using lab = await firewallLab();
    const { cluster, h1, client, firewall } = lab;
    // A router that has not seen the replies of a connection's beginning, and drops later ones.
    await firewall.run([
      'nft',
      'flush chain inet firewall forward; add rule inet firewall forward tcp sport 80 drop',
    ]);
    const lbd = await cluster.startLbd(h1, { toml: `${VIP_TABLES}${REPLY_DIRECTLY}` });
    await answers(client, POD_VIPS);
    const echo = await connect(client);
    await echo();
    await lbd.reload(VIP_TABLES);
    await untilHairpinRules(h1, 2);
    await echo();
    await echo();

    const own = `table inet own {
    chain before { type filter hook prerouting priority mangle; tcp dport 80 ct mark set 1; }
    chain after { type filter hook postrouting priority 0; tcp sport 80 ct mark != 1 drop; }
  }`;
    await h1.run(['nft', '-f', '-'], { stdin: own });
    await answers(client, [...POD_VIPS, ...HOST_VIPS]);
  },
);

test(
  "lbd leaves the marks to another program's rule, and restores rules that a network manager removes",
  OPTIONS,
  async () => {
    await using lab = await firewallLab();
    const { cluster, h1, client } = lab;
    // The rules of Tailscale and of Calico's WireGuard, which test other bits.
    await h1.ipBatch([
      'rule add pref 5210 fwmark 0x80000/0xff0000 lookup main',
      'rule add pref 99 not fwmark 0x100000/0x100000 lookup 1',
    ]);
    const lbd = await cluster.startLbd(h1, { toml: VIP_TABLES });
    await answers(client, POD_VIPS);

    const inBothFamilies = (rule: string) => h1.run(['sh', '-c', `ip rule ${rule} && ip -6 rule ${rule}`]);
    const forUnmarked = 'pref 100 fwmark 0/0xff lookup 100';
    await inBothFamilies(`add ${forUnmarked}`);
    await untilHairpinRules(h1, 0);
    assert.doesNotMatch((await h1.run(['nft', 'list', 'tables'])).stdout, /lbd-replies/);
    await inBothFamilies(`del ${forUnmarked}`);
    await answers(client, POD_VIPS);
    assert.doesNotMatch(lbd.process.stdout + lbd.process.stderr, /source-routing\.repaired/);

    await h1.run(['sh', '-c', 'ip rule flush protocol 108; ip -6 rule flush protocol 108']);
    await answers(client, POD_VIPS);
  },
);

test(
  'replies take the BGP peer that forwarded the request, not the gateway, until that peer is dead',
  OPTIONS,
  async () => {
    await using lab = await firewallLab();
    const { cluster, h1, h2, client, firewall } = lab;
    // The gateway forwards nothing. The second peer is like a route server.
    await h2.run([
      'nft',
      'table inet closed { chain forward { type filter hook forward priority 0; drop; }; }',
    ]);
    await h1.ipBatch([`route replace default via ${h2.ip}`, `route replace default via ${h2.ip6}`]);
    await lab.serve('Local');
    const peers = [cluster.lab.host('judge').ip, '10.77.0.1', 'fd77::1'].map(
      (ip) => `[[bgp.peer]]\naddress = "${ip}"\n`,
    );
    await Witness.start('bird', firewall);
    // So that only the lost session can make the kernel probe the router.
    await h1.run(['sh', '-c', 'echo 3600000 >/proc/sys/net/ipv4/neigh/eth0/base_reachable_time_ms']);
    const lbd = await cluster.startLbd(h1, { toml: `${VIP_TABLES}[bgp]\nasn = 64512\n${peers.join('')}` });
    await untilHairpinRules(h1, 5);
    await answers(client, [...POD_VIPS, ...HOST_VIPS]);

    await lbd.waitForStatus(
      ({ bgp }) =>
        bgp?.peers.some(({ address, state }) => address === '10.77.0.1' && state === 'established'),
      { describe: 'the session' },
    );
    await firewall.ipBatch(['link set eth0 down']);
    const tables = async () => (await h1.run(['ip', '-4', 'route', 'show', 'table', 'all'])).stdout;
    await waitFor(async () => !/via 10\.77\.0\.1 .*table 117/.test(await tables()), {
      describe: 'no path via the dead router',
    });
  },
);
