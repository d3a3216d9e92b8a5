import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { answerer, batch, LINKS, linkOf, makeLinks, POOLS } from './support/links.ts';
import type { Machine } from './support/machine.ts';
import { SKIP } from './support/requirements.ts';
import { Session } from './support/session.ts';
import { CONFIG, holds, journalHas, mainPid, VIP } from './support/story.ts';

/** Cases that need a real kernel: every kind of link, the loss of a carrier, and a full neighbour table. */
describe('on the kernel of Debian, lbd', { skip: SKIP }, () => {
  let session: Session;
  let machine: Machine;
  let pid: number;
  /** The output of `lbd check` about all kinds of links. */
  let checked = '';

  before(async () => {
    session = await Session.start();
    machine = session.machine;
    pid = await mainPid(machine);
  });
  afterEach(async (t) => {
    if ('passed' in t && !t.passed) console.log('error' in t ? t.error : '', await machine.journal());
  });
  after(() => session?.close());

  async function reload(toml: string): Promise<void> {
    await machine.writeFile('/etc/lbd.toml', toml);
    await machine.run('systemctl reload lbd');
  }

  /** Waits until the output of a command matches each of `expected`. */
  function says(command: string, ...expected: readonly RegExp[]): Promise<string> {
    return machine.waitFor(command, {
      describe: `${command} to match ${expected.join(' and ')}`,
      predicate: (text) => expected.every((each) => each.test(text)),
    });
  }

  const NICS = LINKS.flatMap(({ nic, members }) => [
    nic,
    ...members.filter((name) => !/^(trunk|base)/.test(name)),
  ]);
  const SEGMENTS = `[local]\ninterfaces = ["eth0", ${NICS.map((name) => `"${name}"`).join(', ')}]\n${POOLS}${CONFIG}`;

  test('puts VIPs on a VLAN, a bond, a bridge and a macvlan, and on none of their members', async () => {
    await session.mark();
    await makeLinks(machine);
    await reload(SEGMENTS);
    for (const { kind } of LINKS) {
      await session.lab.lab.api.createService({ name: kind, annotations: { 'lbd.io/pool': kind } });
    }
    const carriers = LINKS.filter(({ kind }) => kind !== 'vrf');
    for (const { vip } of carriers) await holds(machine, vip);
    await says(
      'lbctl addresses',
      ...carriers.map(({ vip, nic }) => row(`${vip}/32`, 'IPv4', 'layer 2', 'announced', nic)),
    );
    await says(
      'lbctl status',
      ...carriers.map(({ kind, vip, nic }) => row(`default/${kind}`, vip, 'announced', nic)),
    );
    const where = await machine.output("ip -o -4 addr show | awk '{ print $2, $4 }'");
    const macs = await machine.output('grep . /sys/class/net/*/address');
    for (const { kind, vip, nic } of carriers) {
      assert.ok(where.split('\n').includes(`${nic} ${vip}`), `${vip} on ${nic}:\n${where}`);
      const mac = new RegExp(`/${nic}/address:(.*)`).exec(macs)?.[1];
      assert.equal(await answerer(machine, vip), mac, `${kind} answers as ${nic}`);
      assert.equal(await machine.output(`cat /proc/sys/net/ipv4/conf/${nic}/arp_ignore`), '1');
    }
    checked = await machine.output('lbd check --offline', { mayFail: true });
    for (const { vip, nic, subnet } of carriers)
      assert.match(checked, new RegExp(`${vip}/32 \\(1 address\\) is layer 2, in ${subnet} on ${nic}\\.`));
    for (const member of ['slave0', 'slave1', 'port0'])
      assert.match(
        checked,
        new RegExp(`WARNING: "${member}" in \\[local\\] interfaces matches no usable NIC`),
      );
    await session.neverGone();
  });

  test('refuses an address in a VRF, gives the reason, and does not change the VRF', async () => {
    const { vip, nic } = linkOf('vrf');
    const why = `${nic} has (the subnet )?10\\.85\\.0\\.0/24( of ${vip})?, but it is in the VRF red`;
    await says('lbctl status', new RegExp(`WARNING +${vip} is not announced here: ${why}`));
    assert.match(checked, new RegExp(`not served here: ${why}`));
    await says('lbctl addresses', new RegExp(`^${vip} +IPv4 +layer 2 +no-interface .* ${why}`, 'm'));
    assert.doesNotMatch(await machine.output('ip -o addr show'), new RegExp(` ${vip}[ /]`));
    assert.equal(await answerer(machine, vip), undefined);
    assert.equal(
      await answerer(machine, '10.85.0.1'),
      await machine.output(`cat /sys/class/net/${nic}/address`),
    );
    assert.equal(await machine.output(`cat /proc/sys/net/ipv4/conf/${nic}/arp_ignore`), '0');
  });

  test('keeps the address of a bond when its active slave fails, and announces it from the other slave', async (t) => {
    const { vip, nic } = linkOf('bond');
    const mac = await answerer(machine, vip);
    await session.mark();
    const announcements = 'nft list chain netdev heard slave1 | grep -o "packets [0-9]*"';
    await machine.run(
      `ip netns exec far nft 'add table netdev heard
        add chain netdev heard slave1 { type filter hook ingress device slave1 priority 0; }
        add rule netdev heard slave1 arp saddr ip ${vip} arp daddr ip ${vip} counter'`,
    );
    assert.equal(await machine.output(`ip netns exec far ${announcements}`), 'packets 0');
    assert.equal(await active(nic), 'slave0');
    await machine.run('ip -n far link set slave0 down');
    await machine.waitFor(`ip netns exec far ${announcements}`, {
      describe: `an announcement of ${vip} over slave1`,
      predicate: (text) => text !== 'packets 0\n',
    });
    assert.equal(await active(nic), 'slave1');
    assert.equal(await answerer(machine, vip), mac);
    assert.match(
      await machine.output(`bridge -n far fdb show br switch`),
      new RegExp(`^${mac} dev slave1 `, 'm'),
    );
    const taken = await says('lbctl addresses', row(`${vip}/32`, 'IPv4', 'layer 2', 'announced', nic));
    t.diagnostic(new RegExp(`^${vip}.*`, 'm').exec(taken)?.[0] ?? '');
    assert.doesNotMatch(await machine.output('cat /run/watched'), new RegExp(`^Deleted .* ${vip}[ /]`, 'm'));

    await machine.run('ip -n far link set slave1 down');
    await says('lbctl status', new RegExp(`ERROR +${nic} has no carrier`));
    // No other host could take the VIP.
    await holds(machine, vip);
    await machine.run('ip -n far link set slave0 up; ip -n far link set slave1 up');
    await machine.waitFor(`grep -x 1 /sys/class/net/${nic}/carrier`, { describe: `a carrier on ${nic}` });
    assert.equal(await answerer(machine, vip), mac);
    await session.neverGone();
  });

  function active(bond: string): Promise<string> {
    return machine.output(`cat /sys/class/net/${bond}/bonding/active_slave`);
  }

  test('keeps a VIP and reports the fault while the cable is unplugged, and answers again when it is back', async (t) => {
    await machine.run('ip netns del far; ip link del bond1; ip link del br0; ip link del red');
    await reload(CONFIG);
    await session.prober.firstAnswer(VIP, { sinceMs: labTimeMs() });
    await machine.setCable(false);
    await says('lbctl status', /ERROR +eth0 has no carrier/);
    await holds(machine, VIP);
    const backMs = labTimeMs();
    await machine.setCable(true);
    const { atMs, mac } = await session.prober.firstAnswer(VIP, { sinceMs: backMs, timeoutMs: 120_000 });
    assert.equal(mac, machine.mac);
    t.diagnostic(`answered ${Math.round(atMs - backMs)} ms after the cable was back`);
    for (let flap = 0; flap < 10; flap++) {
      await machine.setCable(false);
      await machine.setCable(true);
    }
    await says('lbctl status', row('default/web', VIP, 'announced', 'eth0'), / API server +\S+, reachable/);
    await session.prober.firstAnswer(VIP, { sinceMs: labTimeMs(), timeoutMs: 120_000 });
    assert.deepEqual(session.prober.duplicates(VIP), { probes: 0, overlapMs: 0 });
    assert.equal(await mainPid(machine), pid);
  });

  test('puts routed VIPs of both families on a dummy interface, with one route per family while it has a VIP', async () => {
    // On a host without an IPv6 address, lbd waits 30 s for one before it serves virtual IPv6 addresses.
    await machine.run('ip addr add fd77::101/64 dev eth0 nodad');
    await reload(VIRTUAL);
    const { api } = session.lab.lab;
    for (const name of ['one', 'two']) {
      await api.createService({
        name,
        annotations: { 'lbd.io/pool': 'routed' },
        spec: { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' },
      });
      await api.waitForAddresses(name, { count: 2, timeoutMs: 180_000 });
    }
    for (const { ip } of ROUTED) await holds(machine, ip);
    await says(
      'lbctl addresses',
      ...ROUTED.map(({ ip, length, family }) =>
        row(`${ip}/${length}`, family, 'routed', 'announced', 'kube-lb0'),
      ),
    );
    await onLink('dummy', ROUTED);
    await api.deleteService('one');
    const left = ROUTED.filter(({ service }) => service === 'two');
    await machine.waitFor('ip -o addr show dev kube-lb0', {
      describe: 'two addresses',
      predicate: (text) => text.trim().split('\n').length === 2,
    });
    await onLink('dummy', left);
    await session.lab.client.run(['ip', 'route', 'replace', '203.0.113.0/24', 'via', machine.ip]);
    const { stdout: page } = await session.lab.client.run(['curl', '-sf', 'http://203.0.113.2/']);
    assert.equal(page, `${machine.name}\n`);
  });

  test('uses a bridge when the dummy module is missing, names the module to load, and creates a dummy once it is loaded', async () => {
    await machine.run(
      `systemctl stop lbd; rmmod dummy; echo 'install dummy /bin/false' >/etc/modprobe.d/dummy.conf`,
    );
    assert.match(
      await machine.output('lbd check --offline', { mayFail: true }),
      /a bridge without ports, because the kernel has no dummy.*run "modprobe dummy" \(and add "dummy" to \/etc\/modules-load.d\/ for the next boot\)/,
    );
    await machine.run('systemctl start lbd');
    const left = ROUTED.filter(({ service }) => service === 'two');
    await says(
      'lbctl status --verbose',
      /^ +kube-lb0 +a bridge with 2 routed VIPs; the kernel had no dummy .*"modprobe dummy"/m,
    );
    await onLink('bridge', left);
    await machine.run(
      'systemctl stop lbd; rm /etc/modprobe.d/dummy.conf; modprobe dummy; systemctl start lbd',
    );
    await says('lbctl status --verbose', /^ +kube-lb0 +a dummy with 2 routed VIPs$/m);
    await onLink('dummy', left);
    await holds(machine, VIP);
    pid = await mainPid(machine);
  });

  /** What `ip` shows of kube-lb0 is this kind of link, these addresses, and one route for each family. */
  async function onLink(kind: string, addresses: readonly (typeof ROUTED)[number][]): Promise<void> {
    assert.match(await machine.output('ip -d -o link show kube-lb0'), new RegExp(` ${kind} `));
    const shown = await machine.output(`ip -o addr show dev kube-lb0 | awk '{ print $4 }'`);
    assert.deepEqual(shown.split('\n').sort(), addresses.map(({ ip, length }) => `${ip}/${length}`).sort());
    const routes = await machine.output(
      `for family in 4 6; do ip -$family route show dev kube-lb0 | awk '{ print $1 }'; done`,
    );
    assert.deepEqual(routes.split('\n'), ['203.0.113.0/24', '2001:db8:1::/64']);
  }

  test('keeps serving while the neighbour table is full, and reports that the kernel does not answer new neighbours', async (t) => {
    const { lab, client } = session.lab;
    const server = lab.host('server');
    pid = await mainPid(machine);
    // The kernel drops an entry for a new one only if it has not changed for 5 s, or is of a group of machines. That may let the client in
    // for a moment.
    const round = (byte: string) =>
      `ip neigh del ${client.ip} dev eth0 2>/dev/null\n${neighbours(byte)}\nsleep 0.5\n`;
    await machine.writeFile('/run/neighbours', `while :; do\n${round('01')}${round('00')}done\n`);
    // The API server stays in the table.
    await machine.run(
      `ip neigh replace ${server.ip} lladdr ${server.nic('eth0').mac} dev eth0 nud permanent
      cd /proc/sys/net/ipv4/neigh/default; cat gc_thresh2 gc_thresh3 >/run/thresholds
      ${neighbours('00')}
      echo 2 >gc_thresh2; echo 2 >gc_thresh3
      systemd-run --quiet --unit neighbours bash /run/neighbours`,
    );
    await says(
      'lbctl status',
      /WARNING +the kernel's IPv4 neighbour table is full: this host cannot reach \d+ .*gc_thresh3 \(now 2\)/,
    );
    await journalHas(machine, /neighbours-full/);
    assert.match(await machine.output('dmesg'), /arp_cache: neighbor table overflow/);
    await lab.api.createService({ name: 'late' });
    await holds(machine, '10.77.0.201');
    await says('lbctl addresses', row('10.77.0.201/32', 'IPv4', 'layer 2', 'announced', 'eth0'));
    await holds(machine, VIP);
    await session.prober.silence(VIP, { quietMs: 2_000 });
    assert.equal(await mainPid(machine), pid);

    await machine.run(
      'systemctl stop neighbours; cd /proc/sys/net/ipv4/neigh/default; { read second; read third; } </run/thresholds; echo $third >gc_thresh3; echo $second >gc_thresh2',
    );
    const roomMs = labTimeMs();
    const { atMs } = await session.prober.firstAnswer(VIP, { sinceMs: roomMs, timeoutMs: 120_000 });
    t.diagnostic(`answered ${Math.round(atMs - roomMs)} ms after there was room`);
  });
});

/** Adds eight neighbours to the kernel's table, or changes their MACs. */
function neighbours(byte: string): string {
  const numbers = [2, 3, 4, 5, 6, 7, 8, 9];
  return batch(
    'ip',
    numbers.map(
      (number) =>
        `neigh replace 10.77.0.24${number} lladdr 02:00:00:00:${byte}:0${number} dev eth0 nud reachable`,
    ),
  );
}

/** A row of a table that begins with these cells. */
function row(...cells: readonly string[]): RegExp {
  return new RegExp(`^${cells.join(' +')}( |$)`, 'm');
}

const VIRTUAL = `${CONFIG}[[pool]]
name = "routed"
addresses = ["203.0.113.0/24", "2001:db8:1::/64"]
auto_assign = false
aggregate = { v4 = 24, v6 = 64 }
`;

/** What two Services get of it, one after the other. */
const ROUTED = [
  { service: 'one', ip: '203.0.113.1', length: 24, family: 'IPv4' },
  { service: 'one', ip: '2001:db8:1::1', length: 64, family: 'IPv6' },
  { service: 'two', ip: '203.0.113.2', length: 24, family: 'IPv4' },
  { service: 'two', ip: '2001:db8:1::2', length: 64, family: 'IPv6' },
] as const;
