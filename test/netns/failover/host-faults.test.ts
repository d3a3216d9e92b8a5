import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { macOf } from '../../support/cluster.ts';
import type { Lbd } from '../../support/lab/lab-lbd.ts';
import { findProblem, loggedProblem } from '../../support/outcomes.ts';
import {
  addressOf,
  besideAnchor,
  FOREVER,
  held,
  inState,
  onNic,
  Scenario,
  SKIP,
  shown,
  sysctlOf,
  VIP,
} from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

const IGNORE = 'net.ipv4.conf.eth0.arp_ignore';
const ANNOUNCE = 'net.ipv4.conf.eth0.arp_announce';

/** Changes to a host while lbd runs, made by a user or by a fault, and how lbd repairs them. */
describe('a running lbd', { skip: SKIP }, () => {
  let scenario: Scenario;

  before(async () => {
    scenario = await Scenario.start();
  });
  afterEach(() => scenario.reset());
  after(() => scenario?.close());

  test('restores a VIP that another program removed', async () => {
    const { host } = scenario;
    const { lbd, ip } = await scenario.startWithService();
    const before = (await held(lbd, ip)).announcements;
    const commands = [`addr del ${besideAnchor(ip)} dev eth0`, 'addr flush dev eth0 to 10.77.0.200/29'];
    for (const [index, command] of commands.entries()) {
      // `ip addr flush` repeats until nothing is left, so lbd must not restore the address meanwhile.
      await whilePaused(lbd, () => host.ipBatch([command]));
      await repaired(lbd, ip, index + 1);
      const { noprefixroute, valid_life_time: valid } = await waitFor(() => shown(host, ip), {
        describe: `${ip} after ip ${command}`,
      });
      assert.equal(noprefixroute, true);
      assert.ok(valid <= 30);
      await scenario.ping(ip);
    }
    assert.deepEqual(await scenario.tagged(), [`${ip}/32 eth0`]);
    await scenario.event('web', /^AddressRepaired: .*removed on eth0/);
    await waitFor(async () => ((await held(lbd, ip)).announcements ?? 0) > before, {
      describe: 'another announcement',
    });
  });

  test('restores the lifetime of a VIP that another program made permanent', async () => {
    const { host } = scenario;
    const { lbd, ip } = await scenario.startWithService();
    const monitor = await host.monitor(['ip', '-4', '-o', 'monitor', 'address']);
    await host.ipBatch([`addr change ${besideAnchor(ip)} dev eth0 valid_lft forever preferred_lft forever`]);
    await repaired(lbd, ip, 1);
    await waitFor(async () => ((await shown(host, ip))?.valid_life_time ?? FOREVER) <= 30, {
      describe: 'the finite lifetime',
    });
    assert.deepEqual(await scenario.tagged(), [`${ip}/32 eth0`]);
    assert.equal((await shown(host, ip))?.noprefixroute, true);
    await held(lbd, ip);
    const changes = () => monitor.lines.map(({ text }) => text).filter((text) => text.includes(` ${ip} `));
    await waitFor(() => /valid_lft forever.*valid_lft \d+sec/s.test(changes().join('\n')), {
      describe: 'the notifications of the change and of the repair',
    });
    assert.doesNotMatch(changes().join('\n'), /Deleted/, 'it never left the NIC');
    await monitor.stop();
  });

  test("leaves an address alone when another program replaced lbd's VIP with its own", async () => {
    const { host } = scenario;
    const { lbd, ip } = await scenario.startWithService();
    await whilePaused(lbd, () =>
      host.ipBatch([`addr del ${besideAnchor(ip)} dev eth0`, `addr add ${ip}/32 dev eth0`]),
    );
    const address = await inState(lbd, ip, 'foreign');
    assert.match(address.reason ?? '', /not added/);
    await scenario.event('web', /^NotAnnounced: .*not added/);
    assert.equal((await shown(host, ip))?.valid_life_time, FOREVER);
    await lbd.stop('SIGINT');
    assert.equal((await shown(host, ip))?.valid_life_time, FOREVER);
    assert.deepEqual(await scenario.tagged(), []);
  });

  test('restores a VIP as soon as an administrator removes a manual copy from the NIC', async () => {
    const { host } = scenario;
    const { lbd, ip } = await scenario.startWithService();
    for (const length of [24, 16]) {
      const typed = `${ip}/${length} dev eth0`;
      await whilePaused(lbd, () =>
        host.ipBatch([`addr del ${besideAnchor(ip)} dev eth0`, `addr add ${typed}`]),
      );
      await inState(lbd, ip, 'foreign');
      await scenario.serve({ name: `while-typed-${length}` });
      await host.ipBatch([`addr del ${typed}`]);
      await held(lbd, ip);
      const { problems } = await lbd.status();
      assert.ok(!problems.some(({ text }) => /which is unreachable/.test(text)), JSON.stringify(problems));
    }
  });

  test('reports the copy of a VIP that another program makes when it moves the NIC into a bridge, as Antrea does', async () => {
    const { host } = scenario;
    const { lbd, ip } = await scenario.startWithService();
    await whilePaused(lbd, () =>
      host.ipBatch([
        'link set eth0 down',
        'link set eth0 name eth0~',
        'link set eth0~ up',
        `link add eth0 address ${macOf(host)} type bridge`,
        'link set eth0~ master eth0',
        'link set eth0 up',
        `addr add ${host.ip}/24 dev eth0`,
        `addr add ${ip}/32 dev eth0`,
        'addr flush dev eth0~',
      ]),
    );
    const { reason } = await inState(lbd, ip, 'foreign');
    assert.match(reason ?? '', /eth0 .*not added/);
    assert.equal((await shown(host, ip))?.valid_life_time, FOREVER);
    await host.ipBatch([`addr flush dev eth0 to ${ip}`]);
    await held(lbd, ip);
    assert.deepEqual(await scenario.tagged(), [`${ip}/32 eth0`]);
    await scenario.ping(ip);
    await lbd.stop('SIGINT');
    await host.ipBatch(['link delete eth0', 'link set eth0~ down', 'link set eth0~ name eth0']);
    await host.linkUp();
  });

  test("restores its VIPs after all addresses of the NIC, including the host's own, were flushed", async () => {
    const { host } = scenario;
    const { lbd, ip } = await scenario.startWithService();
    await host.run(['ip', 'addr', 'flush', 'dev', 'eth0']);
    await host.linkUp();
    await held(lbd, ip);
    await onNic(host, ip);
    await scenario.ping(ip);
  });

  test('reports that the NIC is down, and restores the VIP when it is up again', async () => {
    const { host } = scenario;
    const { lbd, ip } = await scenario.startWithService();
    await host.linkDown();
    const address = await inState(lbd, ip, 'no-interface');
    assert.match(address.reason ?? '', /eth0.* is down/);
    await host.linkUp();
    await held(lbd, ip);
    await onNic(host, ip);
    await scenario.ping(ip);
    // Not the Event: it is lost if the API server is out of reach, as it is without this NIC.
    await lbd.waitForLog('address.waiting', { ip, why: 'no-interface' });
  });

  test('has its VIPs again after 100 link flaps', async () => {
    const { host } = scenario;
    // The host's own v6 address stays, as on a host that lost only its carrier.
    await scenario.sysctl('net/ipv6/conf/eth0/keep_addr_on_down', 1);
    const spec = { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' };
    const pool = ['10.77.0.200-10.77.0.220', 'fd77::200-fd77::220'];
    const { lbd, ip } = await scenario.startWithService({ pool }, { spec });
    await held(lbd, 'fd77::200');
    await host.run([
      'sh',
      '-c',
      'for flap in $(seq 100); do ip link set eth0 down; ip link set eth0 up; done',
    ]);
    await onNic(host, ip);
    await onNic(host, 'fd77::200');
    await held(lbd, ip);
    await held(lbd, 'fd77::200');
    await scenario.ping(ip);
    await scenario.sysctl('net/ipv6/conf/eth0/keep_addr_on_down', 0);
  });

  test('follows a NIC that is renamed', async () => {
    const { host } = scenario;
    const { lbd, ip } = await scenario.startWithService();
    // A link cannot be renamed while it is up, unless the kernel allows it (6.x does).
    const rename = (from: string, to: string) => host.run(['ip', 'link', 'set', from, 'name', to]);
    await rename('eth0', 'lan0');
    try {
      await lbd.waitForStatus(
        (status) => {
          const address = addressOf(status, ip);
          return address?.state === 'held' && address.interface === 'lan0';
        },
        { describe: 'the address on lan0' },
      );
      await scenario.ping(ip);
      const renamed = await lbd.waitForStatus(
        (status) => sysctlOf(status, 'net.ipv4.conf.lan0.arp_ignore')?.current === '1',
        { describe: 'the sysctls of lan0' },
      );
      assert.equal(sysctlOf(renamed, IGNORE), undefined);
      const other = await scenario.serve({ name: 'other' });
      assert.equal((await held(lbd, other)).interface, 'lan0');
    } finally {
      await rename('lan0', 'eth0');
    }
    await lbd.waitForStatus((status) => addressOf(status, ip)?.interface === 'eth0', {
      describe: 'the address on eth0',
    });
  });

  test('keeps running when the NIC is removed, and uses the NIC that replaces it', async () => {
    const { host } = scenario;
    const { lbd, ip } = await scenario.startWithService();
    await host.removeNic();
    // For a moment, the NIC is only down.
    await lbd.waitForStatus(
      ({ addresses }) =>
        addresses.some((each) => each.ip === ip && /no NIC|no usable NIC/.test(each.reason ?? '')),
      { describe: `${ip} to have no NIC` },
    );
    assert.equal(lbd.process.exited, undefined);
    await host.restoreNic();
    await held(lbd, ip);
    assert.deepEqual(await scenario.tagged(), [`${ip}/32 eth0`]);
    await scenario.ping(ip);
    const other = await scenario.serve({ name: 'other' });
    await held(lbd, other);
    await scenario.ping(other);
    await lbd.waitForStatus((status) => sysctlOf(status, IGNORE)?.current === '1', {
      describe: 'the sysctls of the new NIC',
    });
  });

  test('sets the ARP sysctls, shows their former values, and corrects later changes', async () => {
    const { host } = scenario;
    await scenario.sysctl('net/ipv4/conf/eth0/arp_announce', 1);
    const lbd = await scenario.startLbd();
    assert.deepEqual(await values(), ['1', '2']);
    const status = await lbd.status();
    assert.deepEqual(sysctlOf(status, IGNORE), {
      interface: 'eth0',
      key: IGNORE,
      expected: '1 or 2',
      current: '1',
      before: '0',
      drifts: 0,
    });
    assert.equal(sysctlOf(status, ANNOUNCE)?.before, '1');
    const table = await lbd.lbctl(['status', '--verbose']);
    assert.match(table.stdout, /arp_ignore.* 1 .* 0 /);

    await scenario.sysctl('net/ipv4/conf/eth0/arp_ignore', 0);
    await lbd.waitForStatus((document) => sysctlOf(document, IGNORE)?.drifts === 1, { describe: 'a drift' });
    assert.deepEqual(await values(), ['1', '2']);
    await lbd.waitForLog('sysctl.drift', { key: IGNORE, was: '0' });

    await lbd.stop('SIGINT');
    assert.deepEqual(await values(), ['1', '2'], 'never restored');
    const again = await scenario.startLbd();
    const kept = sysctlOf(await again.status(), IGNORE);
    assert.equal(kept?.before, '0', 'what it was before the first run');
    assert.equal(kept?.drifts, 0);

    function values(): Promise<readonly string[]> {
      return sysctlValues(host);
    }
  });

  test('keeps a stricter arp_ignore, corrects a weaker one, and reports an error for a value that blocks all replies', async () => {
    const { host } = scenario;
    await scenario.sysctl('net/ipv4/conf/eth0/arp_ignore', 2);
    const lbd = await scenario.startLbd();
    assert.deepEqual(await sysctlValues(host), ['2', '2']);
    assert.equal(sysctlOf(await lbd.status(), IGNORE)?.error, undefined);

    await scenario.sysctl('net/ipv4/conf/eth0/arp_ignore', 3);
    await waitFor(async () => (await sysctlValues(host))[0] === '1', { describe: 'arp_ignore=1' });

    await scenario.sysctl('net/ipv4/conf/eth0/arp_ignore', 8);
    const silent = await lbd.waitForStatus((status) => sysctlOf(status, IGNORE)?.error, {
      describe: 'the error about 8',
    });
    assert.match(sysctlOf(silent, IGNORE)?.error ?? '', /eth0\.arp_ignore\D+8: .*ARP/);
    assert.equal(findProblem(silent, 'sysctl', { detail: /arp_ignore\D+8/ })?.severity, 'error');
    assert.deepEqual(await sysctlValues(host), ['8', '2'], 'somebody wants it so');
  });

  test('corrects conf.all when no value for the NIC would be enough', async () => {
    await scenario.sysctl('net/ipv4/conf/all/arp_ignore', 3);
    const lbd = await scenario.startLbd();
    const all = 'net.ipv4.conf.all.arp_ignore';
    assert.equal((await sysctlValues(scenario.host, 'all'))[0], '1');
    assert.equal(sysctlOf(await lbd.status(), all)?.before, '3');
  });

  test('reports that it may not write the sysctls, and continues', async () => {
    const { host } = scenario;
    await host.run(['mount', '--bind', '-o', 'ro', '/proc/sys', '/proc/sys']);
    const { lbd, ip } = await scenario.startWithService();
    await scenario.ping(ip);
    const status = await lbd.status();
    const { error } = sysctlOf(status, IGNORE) ?? {};
    assert.match(error ?? '', /arp_ignore/);
    assert.match(error ?? '', /EROFS|read-only/);
    assert.ok(
      status.problems.some(({ severity, text }) => severity === 'error' && text === error),
      JSON.stringify(status.problems),
    );
    assert.deepEqual(await sysctlValues(host), ['0', '0']);
    await loggedProblem(lbd, 'sysctl', { detail: /arp_ignore/ });
    await host.run(['umount', '/proc/sys']);
    await lbd.waitForStatus((document) => sysctlOf(document, IGNORE)?.current === '1', {
      describe: 'the sysctls once they may be written',
    });
    assert.equal(sysctlOf(await lbd.status(), IGNORE)?.error, undefined);
  });

  test('names the NIC that has the subnet when that NIC is not selected', async () => {
    const { lbd } = await startUnserved(scenario, '[local]\ninterfaces = ["wan*"]');
    const address = await inState(lbd, VIP, 'no-interface');
    assert.match(address.reason ?? '', /eth0 has the subnet 10\.77\.0\.0\/24 .*"eth0"/);
    await lbd.reload(scenario.toml({ toml: '[local]\ninterfaces = ["eth?"]' }));
    await held(lbd, VIP);
  });
});

/** Makes changes of which lbd sees only the result. */
async function whilePaused(lbd: Lbd, change: () => Promise<void>): Promise<void> {
  lbd.kill('SIGSTOP');
  await change();
  lbd.kill('SIGCONT');
}

/** Waits until lbd has counted so many repairs. A regular renewal restores an address too, but is not counted. */
async function repaired(lbd: Lbd, ip: string, count: number): Promise<void> {
  await lbd.waitForStatus((status) => (addressOf(status, ip)?.repairs ?? 0) >= count, {
    describe: `${count} repairs of ${ip}`,
  });
}

async function startUnserved(scenario: Scenario, toml: string): Promise<{ readonly lbd: Lbd }> {
  const lbd = await scenario.startLbd({ toml });
  await scenario.serve({ name: 'web' });
  return { lbd };
}

/** A process on the host reads the file: /proc/sys/net shows the network namespace of its reader. */
async function sysctlValues(host: Scenario['host'], nic = 'eth0'): Promise<readonly string[]> {
  const paths = ['arp_ignore', 'arp_announce'].map((key) => `/proc/sys/net/ipv4/conf/${nic}/${key}`);
  return (await host.run(['cat', ...paths])).stdout.trim().split('\n');
}
