import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { after, before, describe, test } from 'node:test';
import { parseKeys } from '../../../src/election/io/crypto/key-ring.ts';
import type { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { LogLine } from '../../support/lab/lab-lbd.ts';
import { SKIP } from '../../support/scenario.ts';
import { explain, listed, SpreadLab, sharesOn } from '../../support/spread-lab.ts';
import { waitFor } from '../../support/wait.ts';

/** What people see of an address that hosts serve together, compared with what the kernel of its owner does. */

const ALONE = '10.77.0.230';
const TOML = `[local]
spread = true
[metrics]
listen = "127.0.0.1:7472"
[[pool]]
name = "alone"
addresses = ["${ALONE}"]
auto_assign = false
spread = false
`;
const KEYS = '/etc/lbd/gossip.key';
const COUNT = 50;
/** Below those that the kernel gives to other connections (`net.ipv4.ip_local_port_range`). */
const FIRST_CLIENT_PORT = 20_000;
const CLIENT_PORTS = 6;

/** Sends the first packet of a connection from each of these ports of the client, in frames of this host to that MAC. */
const SYN_FRAMES = `
import socket, struct, sys
mac, to, client, first = sys.argv[1:]
def csum(b):
    x = sum(struct.unpack('!%dH' % (len(b) // 2), b)); x = (x >> 16) + (x & 0xffff)
    return struct.pack('!H', ~(x + (x >> 16)) & 0xffff)
nic = socket.socket(socket.AF_PACKET, socket.SOCK_RAW); nic.bind(('eth0', 0))
ends = socket.inet_aton(client) + socket.inet_aton(to)
ethernet = bytes.fromhex(mac.replace(':', '')) + nic.getsockname()[4] + b'\\x08\\x00'
for port in range(int(first), int(first) + ${COUNT}):
    tcp = struct.pack('!HHIIBBHHH', port, 80, 1, 0, 0x50, 2, 1024, 0, 0)
    tcp = tcp[:16] + csum(ends + struct.pack('!HH', 6, 20) + tcp) + tcp[18:]
    ip = struct.pack('!BBHHHBBH', 0x45, 0, 40, 0, 0, 64, 6, 0) + ends
    nic.send(ethernet + ip[:10] + csum(ip) + ip[12:] + tcp)
`;

function sum(counts: ReadonlyMap<string, number>): number {
  return counts.values().reduce((all, one) => all + one, 0);
}

describe('what operators see of an active-active VIP', { skip: SKIP }, () => {
  let lab: SpreadLab;
  let cluster: Cluster;
  let keys: string;

  before(async () => {
    lab = await SpreadLab.start({
      toml: TOML,
      // The first host has twice the weight of each of the others.
      gossip: (host) =>
        `${cluster.seeds(host)}\nkey_file = "${KEYS}"\nweight = ${host === cluster.hosts[0] ? 200 : 100}`,
    });
    cluster = lab.cluster;
    const [first = assert.fail(), ...others] = cluster.hosts;
    keys = await cluster.writeKeys(first, KEYS);
    for (const host of others) await host.writeFile(KEYS, keys);
    await cluster.startAll();
  });
  after(() => lab?.close());

  /** Waits until so many hosts have a share, as the kernel of the owner and all hosts see it. */
  async function shared(ip: string, count: number): Promise<void> {
    for (const host of cluster.hosts)
      await waitFor(
        async () =>
          (await explain(host, ip)).sharing?.hosts.filter(({ share }) => share > 0).length === count,
        { describe: `${host.name} to know of ${count} shares` },
      );
    await lab.untilSharedBy(ip, count);
  }

  async function serve(name: string, spec: Record<string, unknown> = {}) {
    const served = await lab.serve({ name, spec });
    await shared(served.ip, 3);
    return served;
  }

  /** The new connections that the kernel of the owner has given to all hosts. */
  async function newConnections(owner: LabHost, ip: string): Promise<number> {
    return sum(await sharesOn(owner, ip));
  }

  /** The host whose pod answers a connection from this port of the client. */
  async function hostOf(ip: string, port: number): Promise<string> {
    const url = `http://${ip.includes(':') ? `[${ip}]` : ip}/`;
    return (await cluster.client.run(['curl', '-sf', '--local-port', String(port), url])).stdout;
  }

  /** New connections that the owner has given to each host, as Prometheus sees it. */
  async function counted(owner: LabHost, name = 'connections'): Promise<ReadonlyMap<string, number>> {
    const { stdout } = await owner.run(['curl', '-sf', 'http://127.0.0.1:7472/metrics']);
    const samples = stdout.matchAll(new RegExp(`^lbd_spread_${name}_total\\{to="(.+)"\\} (\\d+)$`, 'gm'));
    return new Map([...samples].map(([, to = '', count]) => [to, Number(count)]));
  }

  test('metrics count the connections of each host, also over changes of the hosts', async () => {
    const { ip, owner } = await serve('counted');
    const drained = cluster.hosts.find((host) => host !== owner) ?? assert.fail();
    await (await lab.connect(ip, COUNT)).closeAndAssert();
    const shares = await sharesOn(owner, ip);
    await cluster.drain(drained);
    await shared(ip, 2);
    await (await lab.connect(ip, COUNT)).closeAndAssert();
    const all = await waitFor(
      async () => {
        const counts = await counted(owner);
        return sum(counts) >= 2 * COUNT ? counts : undefined;
      },
      { describe: 'all connections in the metrics' },
    );
    assert.equal(sum(all), 2 * COUNT);
    assert.equal(all.get(drained.name), shares.get(`to-${drained.ip}`));
    const bytes = await counted(owner, 'bytes');
    for (const [name, count] of all)
      assert.ok((bytes.get(name) ?? 0) > 40 * count, `${name}: ${bytes.get(name)}`);
    await cluster.undrain(drained);
  });

  const cases = [
    ['IPv4', {}],
    ['IPv6', { ipFamilies: ['IPv6'] }],
    ['with sessionAffinity', { sessionAffinity: 'ClientIP' }],
  ] as const;
  for (const [number, [what, spec]] of cases.entries())
    test(`lbctl explain --from names the host that serves a client: ${what}`, async () => {
      const { ip, owner } = await serve(`from-${what.toLowerCase().replaceAll(' ', '-')}`, spec);
      const { ip: client4, ip6: client6 } = cluster.client;
      const client = ip.includes(':') ? `[${client6}]` : client4;
      const [served, explained]: [(string | undefined)[], (string | undefined)[]] = [[], []];
      for (let index = 0; index < CLIENT_PORTS; index++) {
        const port = FIRST_CLIENT_PORT + number * CLIENT_PORTS + index;
        served.push(await hostOf(ip, port));
        const asked = cluster.hosts[index % cluster.hosts.length] ?? owner;
        explained.push((await explain(asked, ip, `${client}:${port}`)).client?.[0]?.host);
      }
      assert.deepEqual(explained, served);
    });

  test('the seed of the shares comes from the gossip key, as in every version of lbd', async () => {
    const { owner } = await serve('seed');
    const stdout = await listed(owner, 'table netdev lbd');
    const seeds = new Set([...stdout.matchAll(/ seed (0x[0-9a-f]+)/g)].map(([, seed]) => Number(seed)));
    const parsed = parseKeys(keys);
    const { secret } = (parsed.ok && parsed.value[0]) || assert.fail();
    const digest = createHash('sha256').update('spread').update(secret).digest();
    assert.deepEqual([...seeds], [digest.readUInt32BE(0)]);
  });

  test('a packet that another host has forwarded is not forwarded again, whatever the tables say', async () => {
    const { ip, owner } = await serve('once');
    const before = await newConnections(owner, ip);
    const { mac } = owner.nic('eth0');
    // The same packets come from another host first, and then from the client itself.
    for (const [index, host] of [...cluster.others(owner), cluster.client].entries()) {
      const port = String(21_000 + index * COUNT);
      await host.run(['python3', '-c', SYN_FRAMES, mac, ip, cluster.client.ip, port]);
    }
    await waitFor(async () => (await newConnections(owner, ip)) >= before + COUNT, {
      describe: 'connections of the client',
    });
    assert.equal(
      (await newConnections(owner, ip)) - before,
      COUNT,
      'the owner shares out only what comes from the client',
    );
  });

  test('the owner does not forward frames for another machine that a switch floods to all ports', async () => {
    const { ip, owner } = await serve('flooded');
    const before = await newConnections(owner, ip);
    const send = (mac: string, port: number) =>
      cluster.client.run(['python3', '-c', SYN_FRAMES, mac, ip, cluster.client.ip, String(port)]);
    await send('02:00:00:00:99:99', 22_000);
    await send(owner.nic('eth0').mac, 23_000);
    await waitFor(async () => (await newConnections(owner, ip)) >= before + COUNT, {
      describe: 'connections of the client',
    });
    assert.equal((await newConnections(owner, ip)) - before, COUNT);
  });

  test('a pool with spread = false leaves its addresses to their owners', async () => {
    const { ip, owner } = await cluster.serve({ name: 'alone', annotations: { 'lbd.io/addresses': ALONE } });
    assert.equal(ip, ALONE);
    await serve('together');
    const stdout = await listed(owner, 'table netdev lbd');
    assert.ok(!stdout.includes(ALONE));
    assert.equal((await explain(owner, ip)).sharing, undefined);
  });

  test('the header of spread-table.ts explains each chain, set and map of the table', async () => {
    const { owner } = await serve('documented');
    const stdout = await listed(owner, 'table netdev lbd');
    const source = new URL('../../../src/features/spread/nft/spread-table.ts', import.meta.url);
    const [header = ''] = readFileSync(source, 'utf8').split('*/');
    const names = [...stdout.matchAll(/^\t(?:chain|set|map) (\S+) \{$/gm)].map(([, name = '']) =>
      name
        .replace(/^to-.*/, 'to-10.0.0.12')
        .replace(/-\d+$/, '-0')
        .replace(/^nic-0$/, 'nic-2')
        .replace(/v6$/, 'v4'),
    );
    assert.ok(names.includes('hosts-0'), stdout);
    assert.deepEqual(
      [...new Set(names)].filter((name) => !header.includes(`\`${name}\``)),
      [],
    );
  });

  test('lbctl names the host that keeps the others from sharing', async () => {
    const { ip, owner } = await serve('kept');
    const other = cluster.hosts.find((host) => host !== owner) ?? assert.fail();
    const lbctl = async (...args: readonly string[]) => {
      return (await cluster.lbd(owner).lbctl(args, { mayFail: true })).stdout;
    };
    const explained = await lbctl('explain', ip, '--from', `${cluster.client.ip}:40000`);
    assert.match(explained, new RegExp(`^  ${other.name} .*; gets \\d+ % of new connections$`, 'm'));
    assert.match(explained, /^ {2}client +h\d +TCP 80: serves this connection if it is new$/m);
    assert.match(await lbctl('status'), new RegExp(`${ip} .* ${owner.name} and 2 more `));

    await cluster.lbd(other).reload(cluster.toml(other).replace('spread = true', 'spread = false'));
    const problem = new RegExp(`${other.name} prevents active-active for `);
    await cluster
      .lbd(owner)
      .waitForStatus(({ problems }) => problems.some(({ text }) => problem.test(text)), {
        describe: 'a problem that names the host',
      });
    assert.match(await lbctl('doctor'), problem);
    assert.match(
      await lbctl('explain', ip),
      new RegExp(`^  spread +inactive +.* until ${other.name} .*has the same settings`, 'm'),
    );
    await cluster.lbd(other).reload(cluster.toml(other));
    await shared(ip, 3);
  });

  test('hosts get connections by their weight', async () => {
    const { ip, owner } = await serve('weights');
    const [heavy] = cluster.hosts;
    const stdout = await listed(owner, 'table netdev lbd');
    const index = new RegExp(`${ip} . tcp . 80 : goto connections-(\\d+)`).exec(stdout)?.[1];
    const map = new RegExp(`map hosts-${index} \\{[^}]*\\}[^}]*\\}`).exec(stdout)?.[0] ?? '';
    const buckets = [...map.matchAll(/goto ([\w.-]+)/g)].map(([, chain]) => chain);
    const chain = heavy === owner ? 'here' : `to-${heavy?.ip}`;
    const part = buckets.filter((each) => each === chain).length / buckets.length;
    assert.ok(Math.abs(part - 1 / 2) < 0.05, `${part}`);
  });

  test('the owner serves an address alone whose load balancer wrote ipMode Proxy', async () => {
    const { ip, owner } = await serve('proxy-mode');
    const status = { loadBalancer: { ingress: [{ ip, ipMode: 'Proxy' }] } };
    const path = '/api/v1/namespaces/default/services/proxy-mode/status';
    await cluster.lab.api.expect('PATCH', path, { status }, 'application/merge-patch+json');
    await waitFor(async () => (await explain(owner, ip)).sharing?.obstacle?.includes('ipMode Proxy'), {
      describe: 'the reason why the owner serves alone',
    });
    const isShared = async () => {
      const stdout = await listed(owner, 'table netdev lbd');
      return stdout.includes(`${ip} . tcp . 80`);
    };
    await waitFor(async () => !(await isShared()), { describe: 'the end of sharing' });
  });

  test("a host with Cilium or Calico's eBPF in place of kube-proxy neither distributes connections nor gets any", async () => {
    const { ip, owner } = await serve('cilium');
    const other = cluster.hosts.find((host) => host !== owner) ?? assert.fail();
    const install = (host: LabHost, link: string) =>
      host.ipBatch([`link add ${link} type veth peer name ebpf0`, `link set ${link} up`]);
    await install(other, 'cilium_host');
    await shared(ip, 2);
    const { stdout: status } = await cluster.lbd(owner).lbctl(['status'], { mayFail: true });
    assert.match(status, new RegExp(`${other.name} cannot serve VIPs active-active:.* Cilium .*maglev`));
    const { stdout: explained } = await cluster.lbd(owner).lbctl(['explain', ip]);
    assert.match(explained, new RegExp(`^  ${other.name} .*; gets no connections: Cilium `, 'm'));
    const namesCilium = ({ event, reason }: LogLine) =>
      event === 'spread.unavailable' && /Cilium/.test(String(reason));
    await waitFor(() => cluster.lbd(other).logs.some(namesCilium), { describe: 'a line in the log' });

    await install(owner, 'bpfin.cali');
    await waitFor(async () => (await explain(other, ip)).sharing?.obstacle?.includes('Calico'), {
      describe: 'the reason why the owner serves alone',
    });
    // The owner tells the others before it changes its rules.
    await waitFor(async () => (await sharesOn(owner, ip)).size === 0, {
      describe: 'the end of all shares',
    });
    for (const host of [owner, other]) await host.ipBatch(['link delete ebpf0']);
    await shared(ip, 3);
  });
});
