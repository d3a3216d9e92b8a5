import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { PingLoop } from '../../support/clients/ping-loop.ts';
import { held, inState, Scenario, SKIP } from '../../support/scenario.ts';
import { waitForEqual } from '../../support/wait-equal.ts';

/**
 * Links other than a plain NIC. VLAN, bond and VRF, which not every kernel supports, are in test/vm/interfaces.test.ts.
 */
describe('a link', { skip: SKIP }, () => {
  let scenario: Scenario;

  before(async () => {
    scenario = await Scenario.start();
  });
  afterEach(() => scenario.reset());
  after(() => scenario?.close());

  test("that is a bridge gets the VIPs when it takes over the host's address from its member, which keeps none", async () => {
    const { host, client } = scenario;
    const { lbd, ip } = await scenario.startWithService();
    const mac = host.nic('eth0').mac;
    try {
      await host.ipBatch([
        `link add br0 address ${mac} type bridge`,
        'link set br0 up',
        'link set eth0 master br0',
        `addr del ${host.ip}/24 dev eth0`,
        `addr add ${host.ip}/24 brd + dev br0`,
        'route replace default via 10.77.0.1 dev br0',
      ]);
      await lbd.waitForStatus(
        ({ addresses }) =>
          addresses.some((one) => one.ip === ip && one.state === 'held' && one.interface === 'br0'),
        { describe: `${ip} on br0` },
      );
      await waitForEqual(() => scenario.tagged(), [`${ip}/32 br0`], 'the VIPs in the kernel');
      await client.run(['ip', 'neigh', 'flush', 'all']);
      await scenario.ping(ip);
      // lbd uses no address on a bridge member.
      await host.ipBatch([`addr del ${host.ip}/24 dev br0`, `addr add ${host.ip}/24 brd + dev eth0`]);
      const { reason } = await inState(lbd, ip, 'no-interface');
      assert.match(reason ?? '', /eth0 .*10\.77\.0\.0\/24 .*10\.77\.0\.200.* member .*br0/);
    } finally {
      await host.ipBatch(['link delete br0']);
      await host.linkUp();
    }
    await held(lbd, ip);
    await waitForEqual(() => scenario.tagged(), [`${ip}/32 eth0`], 'the VIPs in the kernel');
  });

  test('that lbd does not use keeps its sysctls, unless it is on the same segment as one that lbd uses', async () => {
    const { host } = scenario;
    const sysctl = async (nic: string) => {
      const at = `/proc/sys/net/ipv4/conf/${nic}`;
      const { stdout } = await host.run(['cat', `${at}/arp_ignore`, `${at}/arp_announce`]);
      return stdout.trim().replace('\n', ' ');
    };
    await host.ipBatch([
      // Without an IPv6 default route, lbd selects every NIC for that family.
      'route del default via fd77::1',
      'link add docker7 type bridge',
      'link set docker7 up',
      'addr add 172.17.7.1/24 dev docker7',
      'link add mv7 link eth0 type macvlan mode bridge',
      'link set mv7 up',
      `addr add 10.77.0.99/24 dev mv7 noprefixroute`,
    ]);
    try {
      const { lbd } = await scenario.startWithService();
      const { sysctls } = await lbd.status();
      assert.deepEqual([...new Set(sysctls.map(({ interface: nic }) => nic))].sort(), ['eth0', 'mv7']);
      assert.deepEqual(
        [await sysctl('eth0'), await sysctl('mv7'), await sysctl('docker7')],
        ['1 2', '1 2', '0 0'],
      );
      const { stdout } = await host.run(['sh', '-c', 'cut -c 18- /proc/net/packet; ip -o link']);
      const [, index] = /^(\d+): docker7/m.exec(stdout) ?? [];
      const [, used] = /^(\d+): eth0/m.exec(stdout) ?? [];
      const listens = (nic: string | undefined) =>
        new RegExp(`^ *\\d+ +\\d+ +[0-9a-f]+ +${nic} `, 'm').test(stdout);
      assert.ok(listens(used), stdout);
      assert.ok(!listens(index), stdout);
    } finally {
      await host.ipBatch(['link del docker7', 'link del mv7']);
      await host.linkUp();
    }
  });

  test('carries no VIP while its ARP is switched off', async () => {
    const { host } = scenario;
    const { lbd, ip } = await scenario.startWithService();
    try {
      await host.ipBatch(['link set eth0 arp off']);
      const { reason } = await inState(lbd, ip, 'no-interface');
      assert.match(reason ?? '', /eth0 .*10\.77\.0\.0\/24 .*10\.77\.0\.200.* ARP/);
      await waitForEqual(() => scenario.tagged(), [], 'the VIPs in the kernel');
    } finally {
      await host.ipBatch(['link set eth0 arp on']);
    }
    await held(lbd, ip);
    await scenario.ping(ip);
  });

  test('is selected by an alternative name, also when it loses and gets that name while lbd runs', async () => {
    const altName = (verb: string) =>
      scenario.host.ipBatch([`link property ${verb} dev eth0 altname uplink`]);
    await altName('add');
    await scenario.startWithService({ toml: '[local]\ninterfaces = ["uplink"]' });
    await altName('del');
    await waitForEqual(() => scenario.tagged(), [], 'the VIPs in the kernel');
    await altName('add');
    await waitForEqual(() => scenario.tagged(), ['10.77.0.200/32 eth0'], 'the VIPs in the kernel');
  });

  test('that is a macvlan carries VIPs, and keeps them when it is renamed', async () => {
    const { host, client } = scenario;
    const ip = '10.88.0.200';
    try {
      await host.ipBatch([
        'link add mv0 link eth0 type macvlan mode bridge',
        'link set mv0 up',
        'addr add 10.88.0.11/24 brd + dev mv0',
      ]);
      await client.ipBatch(['addr add 10.88.0.12/24 dev eth0']);
      const options = { pool: [`${ip}-10.88.0.210`], toml: '[local]\ninterfaces = ["mv0"]' };
      const { lbd } = await scenario.startWithService(options);
      await waitForEqual(() => scenario.tagged(), [`${ip}/32 mv0`], 'the VIPs in the kernel');
      const pings = await PingLoop.start(client, ip);
      await host.run(['ip', 'link', 'set', 'mv0', 'name', 'mv1']);
      await lbd.waitForStatus(
        ({ addresses }) => addresses.some(({ state, interface: name }) => state === 'held' && name === 'mv1'),
        { describe: `${ip} on mv1` },
      );
      assert.deepEqual((await pings.stop()).losses, []);
      const other = await scenario.serve({ name: 'other' });
      assert.equal((await held(lbd, other)).interface, 'mv1');
      // After a reload, the configured name means another NIC.
      await lbd.reload();
      await inState(lbd, ip, 'no-interface');
    } finally {
      await host.run(['sh', '-c', 'ip link delete mv1 || ip link delete mv0'], { mayFail: true });
      await client.ipBatch(['addr del 10.88.0.12/24 dev eth0']);
    }
  });
});
