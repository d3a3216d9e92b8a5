import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SKIP } from '../support/scenario.ts';
import { Nodes } from '../support/stand-ins/kube-proxy.ts';
import { DMZ, VipNetworkLab } from '../support/vip-network-lab.ts';
import { waitFor } from '../support/wait.ts';

const SSHD = `require('node:http').createServer((_, answer) => answer.end('sshd')).listen(22, () => console.log('listening'))`;
const NODE_PORT = 30_080;

for (const [wire, toml] of [
  ['separate', ''],
  ['shared', '[firewall]\nservice_ports_only = true\n'],
] as const)
  test(`VIPs on a ${wire} wire expose only Service ports, also after a failover`, {
    skip: SKIP,
  }, async () => {
    await using lab = await VipNetworkLab.start({ hosts: 3, wire, toml });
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

test('a closed NIC answers no ARP for the host, and completes SLAAC while lbd is paused', {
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

  cluster.lbd(host).kill('SIGSTOP');
  await host.run(['sysctl', '-w', 'net.ipv6.conf.eth1.accept_ra=2', 'net.ipv6.conf.eth1.accept_ra_defrtr=0']);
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
  assert.match((await host.run(['nft', 'list', 'ruleset'])).stdout, /chain closed/);
  assert.equal((await onLink.run(['curl', '-gs', '-m', '20', `http://[${address}]:22/`])).stdout, 'sshd');
});
