import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { PingLoop } from '../../support/clients/ping-loop.ts';
import { createLab, type Lab } from '../../support/lab/lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { Lbd } from '../../support/lab/lab-lbd.ts';
import { addressOf, BINARY, held, inState, SKIP, shown } from '../../support/scenario.ts';
import { PATIENT_TIMERS } from '../../support/timers.ts';
import { waitFor } from '../../support/wait.ts';

/**
 * Two hosts that gossip over both of their NICs, and a client on each segment:
 *
 *   h1, h2   eth0 ── lan (10.77.0.0/24, the API server)     eth1 ── san (10.77.1.0/24)
 */
const LAN_VIP = '10.77.0.200';
const SAN_VIP = '10.77.1.200';
/** An address in a subnet that no host has at first. */
const NEW_VIP = '10.88.1.200';
const SETTINGS = '[local]\ninterfaces = ["eth0", "eth1"]\n';
const POOLS = `
[[pool]]
name = "lan"
addresses = ["${LAN_VIP}/30"]
[[pool]]
name = "san"
addresses = ["${SAN_VIP}/30"]
[[pool]]
name = "new"
addresses = ["${NEW_VIP}/30"]
`;
const NICS = { nics: { eth0: {}, eth1: { segment: 'san' } } } as const;

describe('a NIC of a running lbd', { skip: SKIP }, () => {
  let lab: Lab;
  let hosts: readonly LabHost[];
  const daemons: Lbd[] = [];

  before(async () => {
    lab = await createLab({
      segments: { lan: {}, san: {} },
      hosts: { api: {}, h1: NICS, h2: NICS, client: NICS },
    });
    hosts = [lab.host('h1'), lab.host('h2')];
    await lab.startApiServer();
    // Another station that answers ARP, as on most networks.
    await lab.host('api').ipBatch(['addr add 10.77.0.1/24 dev eth0']);
  });
  afterEach(async () => {
    for (const lbd of daemons.splice(0)) await lbd.stop('SIGINT');
    // Delete the state, because lbd remembers the subnets of the last test.
    for (const host of hosts) await host.run(['sh', '-c', 'rm -rf /var/lib/lbd/*']);
  });
  after(() => lab?.close());

  async function serve(name: string, ip: string): Promise<void> {
    await lab.api.createService({ name, annotations: { 'lbd.io/addresses': ip } });
    await lab.api.waitForAddresses(name);
  }

  async function startLbd(host: LabHost, toml: string): Promise<Lbd> {
    const lbd = await lab.startLbd(host, { binary: BINARY, toml });
    daemons.push(lbd);
    return lbd;
  }

  /** The hosts that have the address, with the NIC: `h1 eth1`. */
  async function holders(ip: string): Promise<readonly string[]> {
    const found: string[] = [];
    for (const host of hosts)
      for (const nic of ['eth0', 'eth1'])
        if ((await shown(host, ip, nic)) !== undefined) found.push(`${host.name} ${nic}`);
    return found;
  }

  async function isHeldBy(ip: string, expected: string): Promise<void> {
    await waitFor(async () => (await holders(ip)).join() === expected, {
      describe: `${ip} on ${expected || 'no host'}`,
    });
  }

  function readdress(host: LabHost, from: string, to: string): Promise<void> {
    const number = host.nic('eth1').addresses[0]?.split(/[./]/)[3];
    return host.ipBatch([
      `addr del ${from}.${number}/24 dev eth1`,
      `addr add ${to}.${number}/24 brd + dev eth1`,
    ]);
  }

  test('that moves to another subnet loses the addresses of the old one to the other host, and can have them again when it returns', async () => {
    const gossip = (other: LabHost) =>
      `[gossip]\nseeds = ["${other.ip}"]\ninsecure = true\n${PATIENT_TIMERS}\n`;
    const [h1, h2] = hosts as [LabHost, LabHost];
    const lbds = await Promise.all([
      startLbd(h1, SETTINGS + gossip(h2) + POOLS),
      startLbd(h2, SETTINGS + gossip(h1) + POOLS),
    ]);
    for (const lbd of lbds)
      await lbd.waitForStatus(
        ({ election }) => election?.members.filter(({ state }) => state === 'alive').length === 2,
        { describe: 'two members' },
      );
    await serve('san', SAN_VIP);
    await waitFor(async () => (await holders(SAN_VIP)).length === 1, {
      describe: 'an owner',
    });
    const [place] = await holders(SAN_VIP);
    const isFirst = place === 'h1 eth1';
    const [owner, other] = isFirst ? [h1, h2] : [h2, h1];
    const [lbdOfOwner, lbdOfOther] = isFirst ? lbds : [lbds[1], lbds[0]];
    await ping(SAN_VIP);

    await readdress(owner, '10.77.1', '10.88.1');
    await isHeldBy(SAN_VIP, `${other.name} eth1`);
    await ping(SAN_VIP);
    await lbdOfOwner.waitForStatus((status) => addressOf(status, SAN_VIP)?.state !== 'held', {
      describe: 'the former owner to report the loss',
    });
    assert.equal(await hasVirtualLink(owner), false, 'it is not virtual');

    // An address in the new subnet is local to this host, and to no other.
    await serve('new', NEW_VIP);
    await isHeldBy(NEW_VIP, `${owner.name} eth1`);

    await readdress(owner, '10.88.1', '10.77.1');
    await isHeldBy(NEW_VIP, '');
    assert.deepEqual(await holders(SAN_VIP), [`${other.name} eth1`], 'its owner keeps it');
    assert.equal(await hasVirtualLink(other), false);
    await lbdOfOther.stop('SIGINT');
    await isHeldBy(SAN_VIP, `${owner.name} eth1`);
    await ping(SAN_VIP);
  });

  test('of a single host that moves to another subnet loses the addresses of the old one, which do not become routed, until it returns', async () => {
    const [h1] = hosts as [LabHost];
    const lbd = await startLbd(h1, SETTINGS + POOLS);
    await held(lbd, SAN_VIP);
    // As far as this host knows, the address is in no host's subnet.
    assert.equal((await held(lbd, NEW_VIP)).kind, 'virtual');
    await serve('lan', LAN_VIP);
    await held(lbd, LAN_VIP);
    await readdress(h1, '10.77.1', '10.88.1');
    const address = await inState(lbd, SAN_VIP, 'no-interface');
    assert.match(address.reason ?? '', /no NIC .*10\.77\.1\.200/);
    await isHeldBy(NEW_VIP, 'h1 eth1');
    await isHeldBy(SAN_VIP, '');
    assert.deepEqual([address.kind, await shown(h1, SAN_VIP, 'kube-lb0')], ['local', undefined]);
    await held(lbd, LAN_VIP);
    await readdress(h1, '10.88.1', '10.77.1');
    await held(lbd, SAN_VIP);
    await ping(SAN_VIP);
  });

  test('keeps its VIPs when it swaps names with the other NIC, and when both lose and regain their own addresses', async () => {
    const [h1] = hosts as [LabHost];
    const lbd = await startLbd(h1, `${SETTINGS}prefix = "subnet"\n${POOLS}`);
    const placed = async (lan: string, san: string) => {
      for (const [ip, name] of [
        [LAN_VIP, lan],
        [SAN_VIP, san],
      ] as const) {
        await lbd.waitForStatus(
          (status) => addressOf(status, ip)?.state === 'held' && addressOf(status, ip)?.interface === name,
          { describe: `${ip} held on ${name}` },
        );
        await waitFor(async () => (await shown(h1, ip, name))?.prefixlen === 24, {
          describe: `${ip} on ${name}`,
        });
      }
    };
    const crosswise = ['link set eth0 name swap0', 'link set eth1 name eth0', 'link set swap0 name eth1'];
    await placed('eth0', 'eth1');
    const pings = await Promise.all([LAN_VIP, SAN_VIP].map((ip) => PingLoop.start(lab.host('client'), ip)));
    await h1.ipBatch(crosswise);
    await placed('eth1', 'eth0');
    for (const loop of pings) assert.deepEqual((await loop.stop()).losses, []);
    const wanted = [
      'net.ipv4.conf.eth0.arp_announce=2',
      'net.ipv4.conf.eth0.arp_ignore=1',
      'net.ipv4.conf.eth1.arp_announce=2',
      'net.ipv4.conf.eth1.arp_ignore=1',
    ];
    const textOf = ({ key, current }: { readonly key: string; readonly current?: string | undefined }) =>
      `${key}=${current}`;
    // lbd reads them again when it has heard of the new names.
    await lbd.waitForStatus(({ sysctls }) => isDeepStrictEqual(sysctls.map(textOf).sort(), wanted), {
      describe: 'strict ARP on both NICs',
    });

    // Both at once: lbd removes its address from each NIC, and adds it again as a secondary one.
    const [lan, san] = [h1.ip, h1.ip.replace('10.77.0.', '10.77.1.')];
    await h1.ipBatch([`addr del ${lan}/24 dev eth1`, `addr del ${san}/24 dev eth0`, ...crosswise]);
    for (const ip of [LAN_VIP, SAN_VIP]) await isHeldBy(ip, '');
    await h1.ipBatch([`addr add ${san}/24 brd + dev eth1`, `addr add ${lan}/24 brd + dev eth0`]);
    await placed('eth0', 'eth1');
    for (const [ip, nic] of [
      [lan, 'eth0'],
      [san, 'eth1'],
    ] as const)
      assert.equal((await shown(h1, ip, nic))?.secondary, undefined, `${ip} is the primary one`);
    for (const ip of [LAN_VIP, SAN_VIP]) await ping(ip);
    await lbd.stop('SIGINT');
    for (const ip of [LAN_VIP, SAN_VIP]) assert.deepEqual(await holders(ip), []);
  });

  /** A client may know the MAC of the former owner for a moment. */
  async function ping(ip: string): Promise<void> {
    await waitFor(() => lab.host('client').run(['ping', '-n', '-c', '1', '-W', '1', ip]), {
      describe: `an answer of ${ip}`,
    });
  }
});

async function hasVirtualLink(host: LabHost): Promise<boolean> {
  return (await host.run(['ip', 'link', 'show', 'kube-lb0'], { mayFail: true })).code === 0;
}
