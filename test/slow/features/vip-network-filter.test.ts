import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hasProblem } from '../../support/cluster-waits.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { DMZ, dmzPool, VipNetworkLab } from '../../support/vip-network-lab.ts';
import { waitFor } from '../../support/wait.ts';
import { blocksOf, PAGES } from '../../unit/docs/pages.ts';

const SSHD = `require('node:http').createServer((_, answer) => answer.end('sshd')).listen(22, () => console.log('listening'))`;
const NODE_PORT = 30_080;

function sshAnswers(client: LabHost, ips: readonly string[], withinS: number): Promise<readonly string[]> {
  return Promise.all(
    ips.map(async (ip) => {
      const url = `http://${ip.includes(':') ? `[${ip}]` : ip}:22/`;
      return (await client.run(['curl', '-gs', '-m', String(withinS), url], { mayFail: true })).stdout;
    }),
  );
}

/** The NIC's link-local address, as a URL on a client's eth0 has it. */
async function linkLocalOf(host: LabHost, nic: string): Promise<string> {
  const { stdout } = await host.run(['ip', '-6', '-o', 'address', 'show', 'dev', nic, 'scope', 'link']);
  return `${/fe80[^/]+/.exec(stdout)?.[0]}%25eth0`;
}

for (const wire of ['separate', 'shared'] as const)
  test(`VIPs on a ${wire} wire expose only Service ports, also after a failover`, {
    skip: SKIP,
  }, async () => {
    await using lab = await VipNetworkLab.start({ hosts: 3, wire });
    const { hosts, cluster, remote, onLink } = lab;
    const nodes = await Nodes.start(hosts);
    for (const host of hosts)
      await (await host.spawn([process.execPath, '-e', SSHD])).waitForLine(/listening/);
    await lab.startAll();
    const vips = await lab.serve({ name: 'web', spec: { externalTrafficPolicy: 'Cluster' } });
    const nodePorts = Object.fromEntries(vips.map((vip, at) => [vip, NODE_PORT + at]));
    await nodes.serve(Object.fromEntries(vips.map((vip) => [vip, 'Local'])), { nodePorts });
    const assertFiltered = async () => {
      for (const client of [remote, onLink]) {
        for (const vip of vips) await lab.answer(vip, client);
        const urls = vips.flatMap((vip) =>
          [22, nodePorts[vip]].map((port) => `http://${vip.includes(':') ? `[${vip}]` : vip}:${port}/`),
        );
        const answers = urls.map((url) => client.run(['curl', '-gs', '-m', '0.5', url], { mayFail: true }));
        assert.deepEqual(
          (await Promise.all(answers)).map(({ stdout }) => stdout),
          ['', '', '', ''],
        );
      }
    };
    await assertFiltered();
    await (await cluster.ownerOf(DMZ.v4.vip)).powerOff();
    await assertFiltered();
  });

test('a closed NIC answers no ARP for the host, and opens for a static address but not for SLAAC', {
  skip: SKIP,
}, async () => {
  await using lab = await VipNetworkLab.start({ hosts: 1, wire: 'separate' });
  const { cluster, router, onLink } = lab;
  const host = cluster.lab.host('h1');
  await (await host.spawn([process.execPath, '-e', SSHD])).waitForLine(/listening/);
  await lab.startAll();
  await lab.serve({ name: 'web' });
  const others = [host.ip, '169.254.255.108', host.ip6];
  await onLink.ipBatch(others.map((ip) => `route add ${ip} dev eth0`));
  // A closed NIC drops packets for a new VIP until the filter has its ports. With -w, ping repeats until the first reply.
  await onLink.run(['ping', '-c1', '-i0.2', '-w20', DMZ.v4.vip]);
  await Promise.all(others.map((ip) => onLink.run(['ping', '-c1', '-W0.5', ip], { mayFail: true })));
  for (const ip of others)
    assert.doesNotMatch((await onLink.run(['ip', 'neighbour', 'show', ip])).stdout, /lladdr/);

  // A return path that does not depend on the VIPs, so that only the filter hides the host.
  await host.ipBatch([DMZ.v4.subnet, DMZ.v6.subnet].map((subnet) => `route add ${subnet} dev eth1 metric 9`));
  await onLink.ipBatch([`route replace ${host.ip} via ${DMZ.v4.vip}`]);
  const lbd = cluster.lbd(host);
  lbd.kill('SIGSTOP');
  await host.run(['sysctl', '-w', 'net.ipv6.conf.eth1.accept_ra=2']);
  const advertise = [
    '--no-daemon',
    '--conf-file=/dev/null',
    '--port=0',
    '--interface=eth2',
    '--leasefile-ro',
  ];
  await router.spawn(['dnsmasq', ...advertise, '--dhcp-range=2001:db8:5::,ra-only']);
  const address = await waitFor(
    async () => {
      const { stdout } = await host.run(['ip', '-6', '-o', 'address', 'show', 'dev', 'eth1', '-tentative']);
      return /inet6 (2001:\S+)\/64/.exec(stdout)?.[1];
    },
    { describe: 'an address from SLAAC' },
  );
  const targets = [address, host.ip, await linkLocalOf(host, 'eth1')];
  assert.deepEqual(await sshAnswers(onLink, targets, 0.5), ['', '', '']);
  lbd.kill('SIGCONT');
  await hasProblem(lbd, `eth1 is closed, but got the address ${address}`);
  assert.deepEqual(await sshAnswers(onLink, targets, 0.5), ['', '', '']);
  await onLink.run(['ping', '-c1', '-i0.2', '-w20', DMZ.v6.vip]);

  await host.ipBatch(['address add 2001:db8:5::99/64 dev eth1 nodad']);
  await lbd.waitForLog('ports.nic-opened', { interface: 'eth1' });
  assert.deepEqual(await sshAnswers(onLink, targets, 20), ['sshd', 'sshd', 'sshd']);
});

test("the manual's firewall table closes the NIC while lbd is stopped, and lets VIPs through", {
  skip: SKIP,
}, async () => {
  await using lab = await VipNetworkLab.start({ hosts: 1, wire: 'separate', nicNames: { h1: 'vlan50' } });
  const { cluster, remote, onLink } = lab;
  const host = cluster.lab.host('h1');
  const nodes = await Nodes.start([host]);
  await (await host.spawn([process.execPath, '-e', SSHD])).waitForLine(/listening/);
  // Without lbd, the host has no route to the network and answers ARP for all its addresses.
  await host.ipBatch([`route add ${DMZ.v4.onLink} dev vlan50`]);
  await onLink.ipBatch([`route add ${host.ip} dev eth0`]);
  const targets = [host.ip, await linkLocalOf(host, 'vlan50')];
  assert.deepEqual(await sshAnswers(onLink, targets, 20), ['sshd', 'sshd']);

  const page = PAGES.find(({ path }) => path === 'docs/layer2.md');
  const table = blocksOf(page?.text ?? '').find(({ language }) => language === 'nft');
  assert.ok(table, 'the page has an nftables table');
  await host.run(['nft', '-f', '-'], { stdin: table.text.replace('198.51.100.48/29', '203.0.113.0/29') });
  assert.deepEqual(await sshAnswers(onLink, targets, 0.5), ['', '']);

  const fixed = ['203.0.113.6', '2001:db8:5::1f'];
  const pool = dmzPool({ wire: 'separate', nicNames: { h1: 'vlan50' } })
    .replace('-203.0.113.29', '-203.0.113.5')
    .replace('-2001:db8:5::2f', '-2001:db8:5::17');
  const toml = `[[address]]\nname = "ssh"\nv4 = "${fixed[0]}"\nv6 = "${fixed[1]}"\n${pool}`;
  const lbd = await cluster.startLbd(host, { toml });
  await lbd.waitForLog('ports.nic-closed', { interface: 'vlan50' });
  const vips = await lab.serve({ name: 'web' });
  await nodes.serve(Object.fromEntries(vips.map((vip) => [vip, 'Cluster'])));
  for (const ip of fixed) await cluster.ownerOf(ip);
  for (const client of [remote, onLink]) {
    for (const vip of vips) assert.equal(await lab.answer(vip, client), 'h1');
    assert.deepEqual(await sshAnswers(client, fixed, 20), ['sshd', 'sshd']);
  }

  await lbd.stop();
  assert.doesNotMatch((await host.run(['nft', 'list', 'tables'])).stdout, /lbd-ports/);
  assert.deepEqual(await sshAnswers(onLink, targets, 0.5), ['', '']);
  await host.run(['nft', 'delete table inet closed-nics']);
  assert.deepEqual(await sshAnswers(onLink, targets.slice(1), 20), ['sshd']);
});
