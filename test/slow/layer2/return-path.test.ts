import assert from 'node:assert/strict';
import { test } from 'node:test';
import { doctor } from '../../support/doctor-lab.ts';
import { missingPrograms } from '../../support/kubernetes-programs.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import { NO_RELEASED, releasedBinary } from '../../support/released.ts';
import { ReturnPathLab, VIPS } from '../../support/return-path-lab.ts';
import { BINARY, SKIP } from '../../support/scenario.ts';
import { DMZ, dmzPool } from '../../support/vip-network-lab.ts';
import { waitFor } from '../../support/wait.ts';
import { waitForEqual } from '../../support/wait-equal.ts';

const OPTIONS = { skip: SKIP };
const POOL = dmzPool({ wire: 'separate' });
const ADDRESSES = `addresses = ["${DMZ.v4.vip}/32", "${DMZ.v6.vip}/128"]`;
const ON_ETH1 = `[[pool]]\nname = "dmz"\n${ADDRESSES}\ninterfaces = ["eth1"]\n`;
const SOURCE_ROUTING = `${ON_ETH1}[[interface]]\nname = "eth1"\nsource_routing = true\ngateways = ["${DMZ.v4.gateway}", "${DMZ.v6.gateway}"]\n`;
const OWN_ADDRESSES = ['addr add 203.0.113.11/27 dev eth1', 'addr add 2001:db8:5::111/64 dev eth1 nodad'];
const MARK_SYSCTL = 'cat /proc/sys/net/ipv4/conf/eth1/src_valid_mark';
const CURL_REFUSED = 7;

/** An administrator's own table for source routing. */
const HAND_WRITTEN = `table inet source-routing {
  chain prerouting {
    type filter hook prerouting priority mangle;
    iifname "eth1" ct direction original ct mark set ct mark | 0x01000000
    ct direction reply ct mark & 0x01000000 != 0 meta mark set meta mark | 0x01000000
  }
}`;

const both = (command: string) => `ip -4 ${command}; ip -6 ${command}`;

/** Opens a connection to each VIP, on which the pod echoes a line whenever `echo()` is called. */
async function connect(client: LabHost) {
  const script = `const sockets = ${JSON.stringify(VIPS)}.map((host) => require('node:net').connect(80, host));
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

test(
  'pods answer from behind a tunnel, another table and the default route, and keep the marks of others',
  OPTIONS,
  async () => {
    await using lab = await ReturnPathLab.start();
    const { h1, h2 } = lab;
    await lab.startLbd(POOL);
    await lab.serve('Cluster');
    // For on-link clients, firewalld's filter finds only the pods that have a route in main.
    await lab.sh('nft delete table inet firewalld');
    await lab.nft(`table inet cni {
    chain before { type filter hook prerouting priority mangle; tcp dport 80 meta mark set 0xffff1f83 ct mark set ct mark | 0xffff1f83; }
    chain after {
      type filter hook postrouting priority 200
      tcp dport 8080 meta mark != 0xffff1f83 drop
      tcp dport 8080 ct mark & 0xffffff83 != 0xffff1f83 drop
    }
  }`);
    for (const [host, other] of [
      [h1, h2],
      [h2, h1],
    ] as const)
      await host.ipBatch([
        `link add vx0 type vxlan id 1 local ${host.ip} remote ${other.ip} dstport 4789`,
        'link set vx0 up',
      ]);
    await h1.ipBatch(['addr add 10.9.0.1/24 dev vx0', 'addr add fd09::1/64 dev vx0 nodad']);
    await h2.ipBatch(['addr add 10.9.0.2/24 dev vx0', 'addr add fd09::2/64 dev vx0 nodad']);
    await h1.ipBatch([
      'route del 10.244.2.0/24',
      'route del fd24:2::/64',
      'route add 10.244.2.0/24 via 10.9.0.2 table 7',
      'route add fd24:2::/64 via fd09::2 table 7',
    ]);
    await lab.sh(both('rule add pref 20000 lookup 7'));
    await lab.answers(['h1', 'h2']);

    // As Cilium and WireGuard do.
    await lab.sh('echo 1 >/proc/sys/net/ipv4/conf/all/src_valid_mark');
    await lab.answers(['h1', 'h2']);

    await lab.sh(both('rule del pref 20000'));
    await lab.network.router.ipBatch([
      `route add 10.244.2.0/24 via ${h2.ip}`,
      `route add fd24:2::/64 via ${h2.ip6}`,
    ]);
    await lab.answers(['h1', 'h2']);
    assert.deepEqual(await lab.leaks(), []);
  },
);

test('path MTU discovery works in both directions', OPTIONS, async () => {
  await using lab = await ReturnPathLab.start();
  await lab.startLbd(POOL);
  await lab.serve('Local');
  await lab.answers(['h1']);
  const echoes = async () => {
    for (const vip of VIPS) {
      const script = `let left = 100000;
        require('node:net').connect(80, '${vip}').on('data', (data) => { if ((left -= data.length) === 0) process.exit(0); })
          .write(Buffer.alloc(left))`;
      await lab.network.remote.run([process.execPath, '-e', script]);
    }
  };
  // The router reports that replies are too big. The pod and the client still announce an MSS for 1500 bytes.
  await lab.network.router.ipBatch([
    'route replace 198.51.100.0/24 dev eth1 mtu lock 1400',
    'route replace 2001:db8:9::/64 dev eth1 metric 1 mtu lock 1400',
  ]);
  await echoes();
  // The host reports that requests are too big.
  await lab.h1.ipBatch([
    'route add 10.244.1.2 dev pod0 mtu lock 1300',
    'route add fd24:1::2 dev pod0 mtu lock 1300',
  ]);
  await echoes();
  assert.deepEqual(await lab.leaks(), []);
});

test(
  "subnets with their own gateways work on the hosts' wire, and so do specific routes there",
  OPTIONS,
  async () => {
    await using lab = await ReturnPathLab.start('shared');
    const { router, remote, onLink } = lab.network;
    // The router becomes the gateway of the VIP network only. The default route leads to a machine that forwards nothing.
    await lab.h1.ipBatch([
      `route replace default via ${lab.neighbour.ip}`,
      `route replace default via ${lab.neighbour.ip6}`,
    ]);
    const subnets = `subnets = ["${DMZ.v4.subnet}", "${DMZ.v6.subnet}"]\ngateways = ["${DMZ.v4.gateway}", "${DMZ.v6.gateway}"]`;
    const other =
      '[[pool]]\nname = "other"\naddresses = ["192.0.2.2/32"]\nsubnets = ["192.0.2.0/29"]\ngateways = ["192.0.2.1"]\n';
    await lab.startLbd(`${other}${dmzPool({ wire: 'shared', poolLines: subnets })}`);
    await lab.serve('Cluster');
    await lab.answers(['h1', 'h2'], [remote, onLink]);

    await router.ipBatch([
      `addr del ${DMZ.v4.gateway}/27 dev eth0`,
      `addr del ${DMZ.v6.gateway}/64 dev eth0`,
    ]);
    await router.ipBatch([`route add ${DMZ.v4.subnet} dev eth0`, `route add ${DMZ.v6.subnet} dev eth0`]);
    await lab.h1.ipBatch([
      'route add 198.51.100.0/24 via 10.77.0.1',
      'route add 2001:db8:9::/64 via fd77::1',
    ]);
    await lab.sh('ip neighbour flush dev eth0');
    await lab.answers(['h1', 'h2'], [remote, onLink]);
  },
);

test(
  'connections survive reloads, a crash, a flush and a new NIC, and cleanup removes everything',
  OPTIONS,
  async () => {
    await using lab = await ReturnPathLab.start();
    await lab.startLbd(POOL);
    await lab.serve('Local');
    await lab.answers(['h1']);
    const echo = await connect(lab.network.remote);
    await echo();
    const markOfDmz = async () =>
      /^10785:.* to 203\.0\.113\.0\/27 fwmark (\S+)/m.exec(await lab.sh('ip rule'))?.[1];
    const mark = await markOfDmz();
    const earlier =
      '[[pool]]\nname = "a"\naddresses = ["192.0.2.2/32"]\nsubnets = ["192.0.2.0/29"]\ninterfaces = ["eth1"]\n';
    await lab.lbd.reload(`${earlier}${POOL}`);
    await waitFor(async () => /192\.0\.2\.0/.test(await lab.sh('ip rule')), { describe: 'the new network' });
    await lab.lbd.stop('SIGKILL');
    await lab.startLbd(`${earlier}${POOL}`);
    await echo();
    assert.equal(await markOfDmz(), mark);

    await lab.lbd.reload(`[local]\nreply_mark_mask = 0x60\n${POOL}`);
    await waitFor(async () => (await markOfDmz()) === '0x40/0x60', { describe: 'the new mask' });
    await echo();
    await lab.sh(
      `nft flush ruleset; ${both('rule flush protocol 108')}; ${both('route flush table all protocol 108')}`,
    );
    await lab.serve('Local');
    await lab.answers(['h1']);
    await lab.h1.removeNic('eth1');
    await lab.h1.restoreNic('eth1');
    await lab.answers(['h1']);

    await lab.lbd.stop('SIGKILL');
    assert.equal(await lab.sh(MARK_SYSCTL), '1');
    await lab.h1.run([...lbdCommand('lbd', BINARY), 'cleanup']);
    assert.equal(await lab.sh(MARK_SYSCTL), '0');
    assert.doesNotMatch(await lab.sh(`${both('rule')}; ip route show table all`), /proto 108/);
  },
);

test('the routes come back when the kernel removes them with the last VIP', OPTIONS, async () => {
  await using lab = await ReturnPathLab.start();
  await lab.startLbd(POOL);
  const { api } = lab.network.cluster.lab;
  await api.expect('DELETE', '/api/v1/namespaces/default/services/web');
  await waitFor(async () => (await lab.sh('ip -4 address show dev eth1')) === '', { describe: 'no address' });
  const changes = () => lab.lbd.process.stdout.concat(lab.lbd.process.stderr).match(/source-routing\.\w+/g);
  await waitForEqual(
    changes,
    ['source-routing.changed', 'source-routing.changed'],
    'a second change, and no repair',
  );
  assert.match(await lab.sh('ip route show table all dev eth1'), /default via 203\.0\.113\.1/);
});

test('source_routing covers pods, also on the same NIC, and gives src_valid_mark back', OPTIONS, async () => {
  await using lab = await ReturnPathLab.start();
  await lab.h1.ipBatch(OWN_ADDRESSES);
  await lab.startLbd(SOURCE_ROUTING);
  await lab.serve('Cluster');
  await lab.answers(['h1', 'h2']);
  await lab.h2.ipBatch(OWN_ADDRESSES.map((line) => line.replace('11/', '12/')));
  await lab.h1.ipBatch([
    'route replace 10.244.2.0/24 via 203.0.113.12',
    'route replace fd24:2::/64 via 2001:db8:5::112',
  ]);
  await lab.h2.ipBatch([
    'route replace 10.244.1.0/24 via 203.0.113.11',
    'route replace fd24:1::/64 via 2001:db8:5::111',
  ]);
  await lab.answers(['h1', 'h2'], [lab.network.remote, lab.network.onLink]);
  assert.deepEqual(await lab.leaks(), []);

  await lab.lbd.reload(`${ON_ETH1}[[interface]]\nname = "eth1"\nsource_routing = false\n`);
  await waitFor(async () => (await lab.sh(MARK_SYSCTL)) === '0', {
    describe: 'src_valid_mark to be restored',
  });
});

/** A lab whose h1 has addresses on eth1, and default routes with a higher metric through that NIC's router. */
async function secondNicLab(): Promise<ReturnPathLab> {
  const lab = await ReturnPathLab.start();
  const routes = [DMZ.v4, DMZ.v6].map(({ gateway }) => `route add default via ${gateway} metric 2000`);
  await lab.h1.ipBatch([...OWN_ADDRESSES, ...routes]);
  return lab;
}

/** Makes the on-link client a second router, which forwards the first one's requests for the VIPs to h1. */
async function detourRequests({ network: { router, onLink } }: ReturnPathLab): Promise<void> {
  const sysctls =
    'cd /proc/sys/net; echo 1 | tee ipv4/ip_forward ipv6/conf/all/forwarding; echo 0 | tee ipv4/conf/*/send_redirects';
  await onLink.run(['sh', '-c', sysctls]);
  await onLink.run([
    'nft',
    'table ip6 quiet { chain output { type filter hook output priority 0; icmpv6 type nd-redirect drop; }; }',
  ]);
  await router.ipBatch([DMZ.v4, DMZ.v6].map((each) => `route add ${each.vip} via ${each.onLink}`));
}

test(
  'a pool on a second NIC with a gateway answers without any key, under a strict rp_filter',
  OPTIONS,
  async () => {
    await using lab = await secondNicLab();
    const { remote } = lab.network;
    await lab.startLbd(ON_ETH1);
    await lab.serve('Cluster');
    await lab.answers(['h1', 'h2']);
    assert.doesNotMatch(
      await lab.sh(both('rule')),
      /^1080[01]:/m,
      "the host's own packets keep their routes",
    );

    const echo = await connect(remote);
    await echo();
    await lab.lbd.stop('SIGKILL');
    await lab.startLbd(ON_ETH1);
    await echo();
    assert.doesNotMatch(lab.lbd.process.stdout + lab.lbd.process.stderr, /src_valid_mark|source-routing\./);

    // As lbd resets a connection that no host knows.
    await lab.nft(
      'table inet early { chain reset-81 { type filter hook prerouting priority mangle; tcp dport 81 reject with tcp reset; }; }',
    );
    for (const url of [`${DMZ.v4.vip}:81`, `[${DMZ.v6.vip}]:81`])
      assert.equal(
        (await remote.run(['curl', '-gs', '-m', '20', url], { mayFail: true })).code,
        CURL_REFUSED,
      );

    // A VRRP pair and the owner of an active-active VIP forward from another MAC than the gateway's.
    await detourRequests(lab);
    await waitFor(async () => (await lab.network.get(DMZ.v4.vip)) !== '', { describe: 'an answer' });

    await lab.lbd.reload(`${ON_ETH1}[[interface]]\nname = "eth1"\nsource_routing = false\n`);
    const isRestored = async () =>
      (await lab.sh(MARK_SYSCTL)) === '0' && !/proto 108/.test(await lab.sh(both('rule')));
    await waitFor(isRestored, { describe: 'no rule, and src_valid_mark to be restored' });
  },
);

test(
  "under a loose rp_filter, only the requests of a second NIC's gateway are answered through it",
  OPTIONS,
  async () => {
    await using lab = await secondNicLab();
    const { router, remote } = lab.network;
    await lab.sh('echo 2 >/proc/sys/net/ipv4/conf/eth1/rp_filter; nft delete table inet firewalld');
    await lab.startLbd(ON_ETH1);
    await lab.serve('Cluster');
    await lab.answers(['h1', 'h2']);
    assert.equal(await lab.sh(MARK_SYSCTL), '0');

    // From here on, replies reach the client only by the asymmetric path through eth0.
    await detourRequests(lab);
    await router.run([
      'sh',
      '-c',
      'echo 2 >/proc/sys/net/ipv4/conf/all/rp_filter; nft delete table ip6 anti_spoofing',
    ]);
    await router.run([
      'nft',
      'table inet one-way { chain forward { type filter hook forward priority 0; iifname eth2 drop; }; }',
    ]);
    await lab.answers(['h1', 'h2'], [remote]);
  },
);

test(
  "the host's own rules for a second NIC keep their gateway, and a sysctl that lbd may not set is no problem",
  OPTIONS,
  async () => {
    await using lab = await secondNicLab();
    await lab.h1.ipBatch([
      `route add default via ${DMZ.v4.onLink} table 7`,
      `route add ${DMZ.v4.subnet} dev eth1 table 7`,
      `rule add pref 20000 from ${DMZ.v4.subnet} lookup 7`,
    ]);
    await detourRequests(lab);
    const ownMac = await lab.sh('cat /sys/class/net/eth1/address');
    const drop = `table inet one-way { chain forward { type filter hook forward priority 0; ether saddr ${ownMac} drop; }; }`;
    await lab.network.router.run(['nft', drop]);
    await lab.network.cluster.startWebServers([lab.h1]);
    await lab.startLbd(ON_ETH1);
    await waitFor(async () => (await lab.sh(MARK_SYSCTL)) === '1', { describe: 'the automatic path' });
    await lab.network.answer(DMZ.v4.vip);

    await lab.lbd.reload(`[arp]\nenforce_sysctls = false\n${ON_ETH1}`);
    await waitFor(async () => (await lab.sh(MARK_SYSCTL)) === '0', {
      describe: 'src_valid_mark to be restored',
    });
    assert.doesNotMatch(JSON.stringify((await lab.lbd.status()).problems), /src_valid_mark|source-routing/);
  },
);

test(
  "with source_routing, the host's own addresses keep their routes, and specific routes win for its servers",
  OPTIONS,
  async () => {
    await using lab = await ReturnPathLab.start();
    const { h1, h2, network } = lab;
    const routedVips = ['192.0.2.7', '2001:db8:7::7'];
    await h1.ipBatch([
      ...OWN_ADDRESSES,
      'addr add 192.0.2.11/32 dev lo',
      'addr add 2001:db8:7::11/128 dev lo',
    ]);
    for (const host of [h1, h2, network.router])
      await host.run(['sh', '-c', 'echo 2 >/proc/sys/net/ipv4/conf/all/rp_filter']);
    await lab.sh('nft delete table inet firewalld');
    await network.router.run(['nft', 'delete table ip6 anti_spoofing']);
    // h2 sends to h1's eth1 from pod IPs, to which h1 has a route through eth0, and the router has none.
    await h2.ipBatch([
      'addr add 10.244.2.5/32 dev lo',
      'addr add fd24:2::5/128 dev lo nodad',
      'route add 203.0.113.0/27 dev eth1 src 10.244.2.5',
      'route add 2001:db8:5::/64 dev eth1 src fd24:2::5',
    ]);
    await network.router.ipBatch([
      'route add 192.0.2.0/24 via 203.0.113.11',
      'route add 2001:db8:7::/64 via 2001:db8:5::111',
    ]);
    await lab.nft(`table inet node-port {
    chain prerouting {
      type nat hook prerouting priority dstnat
      tcp dport 30080 dnat ip to 10.244.1.2:8080
      tcp dport 30080 dnat ip6 to [fd24:1::2]:8080
    }
  }`);
    await network.cluster.startWebServers([h1]);
    await lab.startLbd(
      `${SOURCE_ROUTING}[[address]]\nname = "routed"\nv4 = "${routedVips[0]}"\nv6 = "${routedVips[1]}"\n`,
    );
    const answers = (client: LabHost, ip: string, port = 80) => {
      const url = `http://${ip.includes(':') ? `[${ip}]` : ip}:${port}/`;
      const get = async () => (await client.run(['curl', '-s', '-m', '1', url], { mayFail: true })).stdout;
      return waitFor(async () => (await get()).includes('h1'), {
        describe: `${url} to answer ${client.name}`,
      });
    };
    // Records the NICs through which the web server's SYN-ACKs leave.
    await lab.nft(`table inet replies {
    set nics { typeof oifname; flags dynamic; }
    chain postrouting { type filter hook postrouting priority 200; tcp sport 80 tcp flags & syn == syn add @nics { oifname }; }
  }`);
    const replyNics = async (ips: readonly string[]) => {
      await lab.sh('nft flush set inet replies nics');
      for (const ip of ips) await answers(network.remote, ip);
      return (await lab.sh('nft list set inet replies nics')).match(/eth\d/g);
    };

    assert.deepEqual(await replyNics([...VIPS, ...routedVips, '203.0.113.11', '2001:db8:5::111']), ['eth1']);
    for (const ip of ['203.0.113.11', '2001:db8:5::111']) {
      await answers(h2, ip);
      await answers(h2, ip, 30_080);
    }
    for (const vip of VIPS) await answers(h2, vip);
    assert.deepEqual(await replyNics(['192.0.2.11', '2001:db8:7::11']), ['eth0']);

    assert.equal(await lab.sh(MARK_SYSCTL), '0', 'it would break transparent proxies');
    await lab.sh('echo 1 | tee /proc/sys/net/ipv4/conf/all/rp_filter /proc/sys/net/ipv4/conf/eth1/rp_filter');
    await waitFor(async () => (await lab.sh(MARK_SYSCTL)) === '1', { describe: 'src_valid_mark to be set' });
  },
);

test('hand-written rules keep working through an upgrade and a downgrade', {
  skip: SKIP || NO_RELEASED,
}, async () => {
  await using lab = await ReturnPathLab.start();
  const clients = [lab.network.remote, lab.network.onLink];
  await lab.h1.ipBatch(OWN_ADDRESSES);
  await lab.sh('echo 2 >/proc/sys/net/ipv4/conf/eth1/rp_filter; nft delete table inet firewalld');
  await lab.nft(HAND_WRITTEN);
  const table = 108_000_000 + Number(await lab.sh('ip -o link show eth1 | cut -d: -f1'));
  await lab.sh(both('rule add pref 10800 fwmark 0x01000000/0x01000000 lookup main suppress_prefixlength 0'));
  await lab.sh(both(`rule add pref 10801 fwmark 0x01000000/0x01000000 lookup ${table}`));
  await lab.startLbd(SOURCE_ROUTING, releasedBinary());
  await lab.serve('Cluster');
  const echo = await connect(lab.network.remote);
  for (const [toml, binary] of [
    [SOURCE_ROUTING, BINARY],
    [`[local]\nreply_mark_mask = 0\n${SOURCE_ROUTING}`, BINARY],
    [SOURCE_ROUTING, BINARY],
    [SOURCE_ROUTING, releasedBinary()],
  ] as const) {
    await echo();
    await lab.lbd.stop('SIGKILL');
    await lab.startLbd(toml, binary);
    await lab.answers(['h1', 'h2'], clients);
  }
  await echo();
  assert.equal((await lab.sh(both('rule'))).match(/fwmark 0x1000000/g)?.length, 4);
});

test('without subnets or gateways, lbd uses what the NIC has, or says what to set', OPTIONS, async () => {
  await using lab = await ReturnPathLab.start();
  const warns = (pattern: RegExp) =>
    lab.lbd.waitForStatus(({ problems }) => problems.some(({ text }) => pattern.test(text)), {
      describe: `${pattern}`,
    });
  await lab.startLbd(dmzPool({ wire: 'separate', namesGateways: false }));
  await lab.serve('Cluster');
  await lab.answers(['h1', 'h2'], [lab.network.onLink]);
  await warns(/rp_filter = 1 on eth1 drops the requests of remote clients; set gateways in the pool "dmz"/);

  await lab.lbd.reload(`${ON_ETH1}layer2 = true\n`);
  await warns(/set subnets and gateways in the pool "dmz"/);
  assert.equal((await doctor(lab.h1)).match(/set subnets and gateways/g)?.length, 1);
  await lab.h1.ipBatch([
    'addr add 10.50.0.11/24 dev eth1',
    'addr add fd50::11/64 dev eth1 nodad',
    'route add default via 10.50.0.1 metric 2000',
    'route add default via fd50::1 metric 2000',
  ]);
  await lab.network.router.ipBatch(['addr add 10.50.0.1/24 dev eth2', 'addr add fd50::1/64 dev eth2 nodad']);
  await lab.answers(['h1', 'h2']);
});

test('doctor tests the return path', OPTIONS, async () => {
  await using lab = await ReturnPathLab.start();
  const lines = async () =>
    (await doctor(lab.h1))
      .split('\n')
      .filter((line) => line.includes('Return path'))
      .join('\n');
  await lab.startLbd(dmzPool({ wire: 'separate' }).replace(`"${DMZ.v6.gateway}"`, '"fe80::1"'));
  assert.match(
    await lines(),
    /^ERROR .* 2001:db8:5::\/64: the gateway fe80::1 does not answer NDP on eth1[^\n]*$/,
  );
  await lab.network.router.ipBatch(['addr add fe80::1/64 dev eth2 nodad']);
  assert.match(
    await lines(),
    /^ok .* 203\.0\.113\.0\/27 via 203\.0\.113\.1 on eth1; 2001:db8:5::\/64 via fe80::1 on eth1$/,
  );
  await lab.sh('ip rule add pref 100 lookup main');
  assert.match(
    await lines(),
    /^ERROR .* replies from 203\.0\.113\.2 to remote clients leave through 10\.77\.0\.1 on eth0 \(table 254\) instead of 203\.0\.113\.1 on eth1$/,
  );
});

test(
  "doctor asks for the gateway of a second NIC, unless the host's own rules route the replies",
  OPTIONS,
  async () => {
    await using lab = await ReturnPathLab.start();
    await lab.h1.ipBatch(OWN_ADDRESSES);
    await lab.startLbd(ON_ETH1);
    assert.match(
      await doctor(lab.h1),
      /^WARNING +Return path .*\n +\[\[interface]]\n +name = "eth1"\n +gateways = /m,
    );
    for (const { gateway, subnet } of [DMZ.v4, DMZ.v6]) {
      const ip = gateway.includes(':') ? 'ip -6' : 'ip';
      await lab.sh(
        `${ip} route add default via ${gateway} table 1007; ${ip} rule add from ${subnet} lookup 1007`,
      );
    }
    assert.doesNotMatch(await doctor(lab.h1), /Return path/);
  },
);

for (const mode of ['iptables', 'nftables'] as const)
  test(`pods answer with both traffic policies behind kube-proxy in ${mode} mode`, {
    skip: SKIP || missingPrograms('kube-apiserver', 'etcd', 'kube-proxy'),
  }, async () => {
    await using lab = await ReturnPathLab.start('separate', mode);
    await lab.startLbd(POOL);
    await lab.serve('Cluster');
    await lab.answers(['h1', 'h2']);
    await lab.serve('Local');
    await lab.answers(['h1']);
    assert.deepEqual(await lab.leaks(), []);
  });
