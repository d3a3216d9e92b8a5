import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { ANCHOR_IP } from '../../../src/iface/programming/anchor.ts';
import { undo } from '../../support/doctor-lab.ts';
import { held, onNic, Scenario, SKIP, shown } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';
import { waitForEqual } from '../../support/wait-equal.ts';

const FIRST_ADDRESS = fileURLToPath(new URL('../../support/clients/watch-first-address.ts', import.meta.url));
const SIOCGIFADDR = `import fcntl, socket, sys
print(socket.inet_ntoa(fcntl.ioctl(socket.socket(), 0x8915, sys.argv[1].encode().ljust(40, b'\\0'))[20:24]))`;
const MULTICAST = '224.0.0.251';
const SERVICES = 20;

/** The host's own address is removed and added again, as by a DHCP client, while Service addresses are on the NIC. */
describe("the host's own address", { skip: SKIP }, () => {
  let scenario: Scenario;

  before(async () => {
    scenario = await Scenario.start();
  });
  afterEach(async () => {
    await scenario.reset();
    await promote(0);
  });
  after(() => scenario?.close());

  async function promote(value: number): Promise<void> {
    for (const name of ['all', 'eth0'])
      await scenario.sysctl(`net/ipv4/conf/${name}/promote_secondaries`, value);
  }

  /** The host's own address, its routes, and the source addresses that the kernel chooses. */
  async function routing(): Promise<Record<string, string | undefined>> {
    const { host, client } = scenario;
    const route = async (argv: readonly string[]) =>
      (await host.run(['ip', '-4', 'route', ...argv], { mayFail: true })).stdout.replace(/ uid 0|\s+/g, ' ');
    return {
      own: JSON.stringify(await shown(host, host.ip)),
      routes: await route(['show']),
      neighbour: await route(['get', client.ip]),
      outside: await route(['get', '198.51.100.1']),
      multicast: await route(['get', MULTICAST, 'oif', 'eth0']),
    };
  }

  function isAsBefore(before: Record<string, string | undefined>): Promise<void> {
    return waitForEqual(routing, before, 'the routing to be as before');
  }

  for (const prefix of ['host', 'subnet'] as const) {
    for (const promotes of [0, 1]) {
      test(`gets its routes back after it was removed and added again, with prefix = "${prefix}" and promote_secondaries=${promotes}`, async () => {
        const { host } = scenario;
        await promote(promotes);
        const before = await routing();
        const { lbd, ip } = await scenario.startWithService({ toml: `[local]\nprefix = "${prefix}"` });
        assert.deepEqual(await routing(), before);
        const placed = {
          prefixlen: prefix === 'host' ? 32 : 24,
          secondary: true,
        };
        const ofVip = async () => {
          const { prefixlen, secondary } = (await shown(host, ip)) ?? {};
          return { prefixlen, secondary };
        };
        assert.deepEqual(await ofVip(), placed);

        await host.ipBatch([`addr del ${host.ip}/24 dev eth0`]);
        // With the prefix of the subnet, the Service address would become the primary one.
        if (prefix === 'subnet') await onNic(host, ip, false);
        else assert.deepEqual(await ofVip(), placed);
        const away = await routing();
        assert.ok(!away['multicast']?.includes(ip), `the source of a multicast: ${away['multicast']}`);
        assert.equal((await held(lbd, ip)).state, 'held');
        await host.linkUp();
        await isAsBefore(before);
        await waitForEqual(ofVip, placed, `${ip} to be back`);

        // A DHCP client that replaces the address removes and adds it at once, so there is no time to check in between.
        for (let round = 0; round < 2; round++) {
          await host.ipBatch([`addr del ${host.ip}/24 dev eth0`, `addr add ${host.ip}/24 brd + dev eth0`]);
          await waitFor(async () => /\/24 dev eth0/.test((await routing())['routes'] ?? ''), {
            describe: "the route of the host's subnet",
          });
          await host.linkUp();
          await isAsBefore(before);
        }
        await waitForEqual(ofVip, placed, `${ip} to be back`);
        await scenario.ping(ip);
        await waitForEqual(async () => (await held(lbd, ip)).reason, undefined, 'no reason in the status');

        await scenario.api.deleteService('web');
        await onNic(host, ip, false);
        assert.deepEqual(await routing(), before);
      });
    }
  }

  test(`is the first of its NIC for kubelet, with ${SERVICES} Services, when a lease is lost and after ifdown`, async () => {
    const { host, client } = scenario;
    const before = await routing();
    const lbd = await scenario.startLbd({ pool: ['10.77.0.100-10.77.0.119'] });
    const { stdout } = await host.run(['cat', '/sys/class/net/eth0/ifindex']);
    const watcher = await host.spawn([process.execPath, FIRST_ADDRESS, stdout.trim(), host.ip]);
    const names = Array.from({ length: SERVICES }, (_, index) => `web-${index}`);
    const allHeld = async () => {
      await lbd.waitForStatus(
        ({ addresses }) => addresses.filter(({ state }) => state === 'held').length === names.length,
        { describe: 'all addresses' },
      );
      await waitFor(async () => (await scenario.tagged()).length === names.length, {
        describe: 'all addresses on the NIC',
      });
    };
    const isFirst = async (when: string) => {
      const lines = watcher.lines.length;
      watcher.write('\n');
      await waitFor(() => watcher.lines.length > lines, { describe: 'what came first' });
      const others: unknown = JSON.parse(watcher.lines.at(-1)?.text ?? '');
      assert.deepEqual(others, [], `${when}, before ${host.ip}`);
    };
    await isFirst('before any Service');
    await Promise.all(names.map((name) => scenario.api.createService({ name })));
    await allHeld();
    await isFirst('while Services came');

    const isCause = (code: string) =>
      lbd.waitForStatus(({ problems }) => problems[0]?.code === code, {
        describe: `${code} as first problem`,
      });
    const own = `${host.ip}/24 brd + dev eth0`;
    const lease = `addr add ${own} valid_lft 600 preferred_lft 600`;
    // A lease ends: dhcpcd and networkd remove the address, dhclient-script removes all addresses of the NIC.
    for (const end of [`addr del ${host.ip}/24 dev eth0`, 'addr flush dev eth0 label eth0']) {
      await host.ipBatch([end]);
      assert.equal(await shown(host, host.ip), undefined);
      await isCause('nic-without-address');
      await host.ipBatch([lease]);
      await allHeld();
      await isFirst(`after ip ${end}`);
    }
    // ifdown and ifup.
    await host.ipBatch(['addr flush dev eth0', 'link set eth0 down']);
    await isCause('nic-down');
    await host.linkUp();
    await allHeld();
    await isFirst('after ifdown and ifup');
    await isAsBefore(before);
    await scenario.ping('10.77.0.110', client);
    watcher.endInput();
  });

  test("is the one that programs get when they ask for the NIC's address by name", async () => {
    const { host } = scenario;
    await scenario.startWithService();
    const ask = async (name: string) => (await host.run(['python3', '-c', SIOCGIFADDR, name])).stdout.trim();
    assert.deepEqual([await ask('eth0'), await ask('eth0:lbd')], [host.ip, ANCHOR_IP]);
  });

  test('takes its default route with it when dhclient flushes the addresses without a label', async () => {
    const { host } = scenario;
    // Permanent addresses: an anchor that lbd leaves behind does not expire.
    const { ip } = await scenario.startWithService({ toml: '[local]\nlifetime = 0' });
    assert.match((await routing())['routes'] ?? '', /default via/);
    await host.ipBatch(['addr flush dev eth0 label eth0']);
    await waitForEqual(async () => (await routing())['routes'], '', 'no routes');
    await host.linkUp();
    await onNic(host, ip);
    await scenario.ping(ip);
  });

  for (const [client, options, label] of [
    ['dhclient', '', 'eth0'],
    ['systemd-networkd', 'metric 1024', 'eth0:lbd'],
  ] as const)
    test(`gives the anchor the label ${label} if it is a lease of ${client}`, async () => {
      const { host } = scenario;
      const change = (rest: string) => host.ipBatch([`addr change ${host.ip}/24 dev eth0 ${rest}`]);
      await change(`valid_lft 3600 preferred_lft 3600 ${options}`);
      await using _ = undo(() => change('valid_lft forever preferred_lft forever'));
      await scenario.startWithService();
      const { stdout } = await host.run(['ip', '-o', '-4', 'addr', 'show', 'dev', 'eth0', 'label', label]);
      assert.ok(stdout.includes(ANCHOR_IP), stdout);
    });

  test("stays the first when another program removes the VIPs' anchor address", async () => {
    const { host } = scenario;
    for (const promotes of [0, 1]) {
      await promote(promotes);
      const lbd = await scenario.startLbd();
      const ips = await Promise.all(['a', 'b', 'c'].map((name) => scenario.serve({ name })));
      for (const ip of ips) await held(lbd, ip);
      await host.ipBatch([`addr del ${ANCHOR_IP}/32 dev eth0`]);
      const inOrder = async () => {
        const { stdout } = await host.run(['ip', '-j', '-4', 'addr', 'show', 'dev', 'eth0']);
        const [{ addr_info: shownAddresses }] = JSON.parse(stdout);
        const order = shownAddresses.map(({ local }: { local: string }) => local);
        return order.length === 5 && order[0] === ANCHOR_IP && order[1] === host.ip;
      };
      await waitFor(inOrder, { describe: `the anchor and ${host.ip} to be first, promoting ${promotes}` });
      for (const ip of ips) await scenario.ping(ip);
      await scenario.reset();
    }
  });

  test('becomes the primary one again when it was added second, also when the kernel does not promote secondaries', async () => {
    const { host } = scenario;
    const before = await routing();
    const { lbd, ip } = await scenario.startWithService({ toml: '[local]\nprefix = "subnet"' });
    lbd.kill('SIGSTOP');
    await promote(1);
    await host.ipBatch([`addr del ${host.ip}/24 dev eth0`]);
    await promote(0);
    await host.ipBatch([`addr add ${host.ip}/24 brd + dev eth0`]);
    assert.equal((await shown(host, host.ip))?.secondary, true);
    lbd.kill('SIGCONT');
    await waitFor(async () => (await shown(host, host.ip))?.secondary === undefined, {
      describe: 'the own address to be the primary one',
    });
    assert.ok(await shown(host, host.ip), 'the own address is there');
    await host.linkUp();
    await isAsBefore(before);
    await held(lbd, ip);
    await onNic(host, ip);
    assert.equal((await shown(host, ip))?.secondary, true);
    const promotes = async () =>
      (await host.run(['cat', '/proc/sys/net/ipv4/conf/eth0/promote_secondaries'])).stdout;
    await waitForEqual(promotes, '0\n', 'promote_secondaries as the operator has it');
  });

  test('passes its new prefix length on to the VIPs', async () => {
    const { host } = scenario;
    const { lbd, ip } = await scenario.startWithService({ toml: '[local]\nprefix = "subnet"' });
    await host.ipBatch([`addr add ${host.ip}/23 brd + dev eth0`, `addr del ${host.ip}/24 dev eth0`]);
    await waitFor(async () => (await shown(host, ip))?.prefixlen === 23, { describe: `${ip}/23` });
    await held(lbd, ip);
    await waitForEqual(() => scenario.tagged(), [`${ip}/23 eth0`], 'the VIPs in the kernel');
    await scenario.ping(ip);
  });
});
