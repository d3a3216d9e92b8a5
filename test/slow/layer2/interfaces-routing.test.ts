import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import { addressOf, BINARY, held, SKIP } from '../../support/scenario.ts';
import { fight } from '../../support/stand-ins/outside-changes.ts';
import { waitFor } from '../../support/wait.ts';
import { waitForEqual } from '../../support/wait-equal.ts';

/**
 * A host with two NICs, whose default route is over the first, and a client behind the router of the second:
 *
 *   h1 eth0 ── lan                 eth1 ── san ── router ── far ── client
 */
const VIP = '10.77.1.200';
const TOML = `
[local]
interfaces = ["10.77.0.0/16"]
[[pool]]
name = "san"
addresses = ["${VIP}-10.77.1.210"]
interfaces = ["eth1"]
`;
const VIP6 = 'fd77:1::200';
const TOML6 = `
[local]
interfaces = ["fd77::/16"]
[[pool]]
name = "san"
addresses = ["${VIP6}-fd77:1::210"]
interfaces = ["eth1"]
`;
const WITH_ROUTING6 = `${TOML6}
[[interface]]
name = "eth1"
source_routing = true
gateways = ["fd77:1::1"]
`;
const WITH_ROUTING = `${TOML}
[[interface]]
name = "eth1"
source_routing = true
gateways = ["10.77.1.1"]
`;

describe('a host with two NICs', { skip: SKIP }, () => {
  let lab: Lab;
  let host: LabHost;
  let client: LabHost;

  before(async () => {
    lab = await createLab({
      segments: { lan: {}, san: {}, far: {} },
      hosts: {
        api: {},
        h1: {
          nics: {
            eth0: {},
            eth1: { segment: 'san' },
          },
          sysctls: {
            'net.ipv4.ip_forward': '1',
            'net.ipv4.conf.all.rp_filter': '2',
            'net.ipv4.conf.eth1.rp_filter': '2',
          },
        },
        router: {
          nics: {
            eth0: { segment: 'san', addresses: ['10.77.1.1/24', 'fd77:1::1/64'] },
            eth1: { segment: 'far', addresses: ['10.77.2.1/24', 'fd77:2::1/64'] },
          },
          gateways: null,
          sysctls: { 'net.ipv4.ip_forward': '1', 'net.ipv6.conf.all.forwarding': '1' },
        },
        client: { nics: { eth0: { segment: 'far' } } },
      },
    });
    host = lab.host('h1');
    client = lab.host('client');
    await lab.startApiServer();
    // The first router, which does not know the client.
    const first = ['addr add 10.77.0.1/24 dev eth0', 'addr add fd77:0::1/64 dev eth0 nodad'];
    await lab.host('api').ipBatch(first);
  });
  after(() => lab?.close());

  const pings = async (address = VIP) =>
    (await client.run(['ping', '-n', '-c', '1', '-W', '1', address], { mayFail: true })).code;
  const ip = async (...argv: readonly string[]) =>
    (await host.run(['ip', ...argv], { mayFail: true })).stdout.replace(/[ \t]+/g, ' ');
  const rules = async () => (await ip('rule')).split('\n').filter((line) => /^1080[01]:/.test(line));

  test('answers through the NIC that has the address, and through the default route only without source routing', async () => {
    const lbd = await lab.startLbd(host, { binary: BINARY, toml: TOML });
    await lab.api.createService({ name: 'web' });
    await lab.api.waitForAddresses('web');
    await held(lbd, VIP);
    assert.equal(addressOf(await lbd.status(), VIP)?.interface, 'eth1');
    assert.match(await ip('route', 'get', client.ip, 'from', VIP), /via 10\.77\.0\.1 dev eth0/);
    assert.notEqual(await pings(), 0, 'the answer leaves by the default route and is lost');

    await lbd.reload(WITH_ROUTING);
    await waitFor(async () => (await pings()) === 0, { describe: 'an answer by the second NIC' });
    assert.match(await ip('route', 'get', client.ip, 'from', VIP), /via 10\.77\.1\.1 dev eth1/);
    assert.match(
      await ip('route', 'get', lab.host('api').ip, 'from', VIP),
      /dev eth0/,
      'main knows that one',
    );
    assert.match(await ip('route', 'get', client.ip), /via 10\.77\.0\.1 dev eth0/, "the host's own traffic");

    // lbd restores its own rule and route when another program deletes them, and leaves other rules alone.
    await host.ipBatch(['rule add from 10.77.1.0/24 lookup 100 pref 20000', 'rule del pref 10801']);
    await waitFor(async () => (await rules()).length === 2, { describe: 'the rule to be there again' });
    const [, table] = /lookup (108\d+)/.exec((await rules()).join('\n')) ?? [];
    assert.ok(table);
    await host.ipBatch([`route del default table ${table}`]);
    await waitFor(async () => /via 10\.77\.1\.1/.test(await ip('route', 'show', 'table', table)), {
      describe: 'the route to be there again',
    });

    const repaired = await lbd.process.waitForLine(/source-routing\.repaired/);
    assert.match(repaired, /add the rule from 10\.77\.1\.0\/24.*"by":"(ip \(pid \d+\)|pid \d+)/);
    // lbd waits longer before each repair when another program deletes the rule repeatedly.
    const { deletions, allowed } = await fight(host, ['ip rule del pref 10801']);
    assert.ok(deletions <= allowed, `${deletions} deletions, ${allowed} allowed`);
    await waitFor(async () => (await rules()).length === 2, { describe: 'the rule to be there after all' });

    // Rename the NIC: the settings for its old name still apply.
    const renaming = ['link set eth1 down', 'link set eth1 name lan1', 'link set lan1 up'];
    await host.ipBatch(renaming);
    await lbd.waitForStatus((status) => addressOf(status, VIP)?.interface === 'lan1', {
      describe: 'the address on lan1',
    });
    await waitFor(async () => (await pings()) === 0, { describe: 'an answer by lan1' });
    assert.match(await ip('route', 'get', client.ip, 'from', VIP), /via 10\.77\.1\.1 dev lan1/);
    await host.ipBatch(['link set lan1 down', 'link set lan1 name eth1', 'link set eth1 up']);
    await waitFor(async () => (await pings()) === 0, { describe: 'an answer by eth1' });

    // The NIC goes down and up: the kernel removes its routes without a notification.
    await host.linkDown('eth1');
    await waitFor(async () => (await rules()).length === 0, {
      describe: 'the rules to be gone with the NIC',
    });
    await host.linkUp('eth1');
    await held(lbd, VIP);
    await waitFor(async () => (await pings()) === 0, { describe: 'an answer by the second NIC again' });

    await lbd.reload(`${TOML}[[interface]]\nname = "eth1"\nsource_routing = true\n`);
    await lbd.waitForStatus(
      ({ problems }) => problems.some(({ text }) => /no gateway is known on eth1/.test(text)),
      { describe: 'that no gateway is known' },
    );
    await waitForEqual(rules, [], 'the rules to be gone');
    // lbd learns the gateway from the host's own routes.
    await host.ipBatch(['route add default via 10.77.1.1 dev eth1 metric 500']);
    await waitFor(async () => (await pings()) === 0, {
      describe: 'an answer by the gateway of the main table',
    });

    await waitFor(async () => (await rules()).length === 2, { describe: 'both rules' });
    await lbd.stop('SIGKILL');
    assert.equal((await rules()).length, 2);
    const cleaned = await host.run([...lbdCommand('lbd', BINARY), 'cleanup', '--config', '/nowhere.toml']);
    assert.match(cleaned.stdout, /removed the rule from 10\.77\.1\.0\/24 lookup 108\d+\n/);
    assert.match(cleaned.stdout, /removed the default route via 10\.77\.1\.1 in table 108\d+\n/);
    assert.deepEqual(await rules(), []);
    assert.equal((await ip('route', 'show', 'table', table)).trim(), '');
    assert.match(await ip('rule'), /20000: from 10\.77\.1\.0\/24 lookup 100/);
  });

  test('removes its rules when lbd stops for good', async () => {
    const lbd = await lab.startLbd(host, { binary: BINARY, toml: WITH_ROUTING });
    await waitFor(async () => (await rules()).length === 2, { describe: 'two rules' });
    await lbd.stop('SIGINT');
    assert.deepEqual(await rules(), []);
    assert.match(await ip('rule'), /20000:/);
  });

  test('answers through the NIC that has an IPv6 address, and removes and restores its rules with the NIC', async () => {
    const lbd = await lab.startLbd(host, { binary: BINARY, toml: TOML6 });
    await lab.api.createService({
      name: 'web6',
      spec: { ipFamilies: ['IPv6'], ipFamilyPolicy: 'SingleStack' },
    });
    await lab.api.waitForAddresses('web6');
    await held(lbd, VIP6);
    assert.equal(addressOf(await lbd.status(), VIP6)?.interface, 'eth1');
    const rules6 = async () => (await ip('-6', 'rule')).split('\n').filter((line) => /^1080[01]:/.test(line));
    assert.match(await ip('route', 'get', client.ip6, 'from', VIP6), /via fd77::1 dev eth0/);
    assert.notEqual(await pings(VIP6), 0, 'the answer leaves by the default route and is lost');

    await lbd.reload(WITH_ROUTING6);
    const answered = () =>
      waitFor(async () => (await pings(VIP6)) === 0, { describe: 'an answer by the second NIC' });
    await answered();
    assert.match(await ip('route', 'get', client.ip6, 'from', VIP6), /via fd77:1::1 dev eth1/);
    assert.match(
      await ip('route', 'get', lab.host('api').ip6, 'from', VIP6),
      /dev eth0/,
      'main knows that one',
    );
    assert.match(await ip('route', 'get', client.ip6), /via fd77::1 dev eth0/, "the host's own traffic");
    await waitForEqual(async () => (await rules6()).length, 2, 'two rules, none for the link-local subnet');

    for (const priority of ['10800', '10801']) await ip('-6', 'rule', 'del', 'pref', priority);
    await waitFor(async () => (await rules6()).length === 2, { describe: 'the rules to be there again' });
    await answered();
    await host.linkDown('eth1');
    await waitFor(async () => (await rules6()).length === 0, { describe: 'the rules to go with the NIC' });
    await host.linkUp('eth1');
    await held(lbd, VIP6);
    await answered();

    await waitFor(async () => (await rules6()).length === 2, { describe: 'both rules' });
    await lbd.stop('SIGKILL');
    const cleaned = await host.run([...lbdCommand('lbd', BINARY), 'cleanup', '--config', '/nowhere.toml']);
    assert.match(cleaned.stdout, /removed the rule from fd77:1::\/64 lookup 108\d+\n/);
    assert.match(cleaned.stdout, /removed the default route via fd77:1::1 in table 108\d+\n/);
    assert.deepEqual(await rules6(), []);
  });

  test('addresses stay on their NIC when the default route moves to the other one, also over a restart and a boot', async () => {
    const toml = '[[pool]]\nname = "lan"\naddresses = ["10.77.0.200-10.77.0.210"]\n';
    await host.run(['sh', '-c', 'rm -f /var/lib/lbd/subnets.json']);
    const lbd = await lab.startLbd(host, { binary: BINARY, toml });
    await lab.api.createService({ name: 'lan' });
    const { addresses } = await lab.api.waitForAddresses('lan');
    const [address = ''] = addresses;
    await held(lbd, address);
    const moveRoute = () => host.ipBatch(['route del default', 'route add default via 10.77.1.1 dev eth1']);
    await moveRoute();
    await waitFor(async () => /dev eth1/.test(await ip('route', 'get', '203.0.113.1')), {
      describe: 'the default route over eth1',
    });
    await lab.api.createService({ name: 'later' });
    const later = await lab.api.waitForAddresses('later');
    await held(lbd, later.addresses[0] ?? '');
    assert.equal(addressOf(await lbd.status(), address)?.state, 'held');

    await lbd.stop('SIGTERM');
    await held(await lab.startLbd(host, { binary: BINARY, toml }), address);

    await host.powerOff();
    await host.powerOn();
    await moveRoute();
    await held(await lab.startLbd(host, { binary: BINARY, toml }), address);
  });
});
