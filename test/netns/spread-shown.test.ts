import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { after, before, describe, test } from 'node:test';
import type { Explanation } from '../../src/daemon/types.ts';
import { parseKeys } from '../../src/election/io/sealing/key-ring.ts';
import { LongConnections } from '../support/clients/long-connections.ts';
import { Cluster, SLOW_TIMERS } from '../support/cluster.ts';
import type { LabHost } from '../support/lab/lab-host.ts';
import { POOL, SKIP } from '../support/scenario.ts';
import { Nodes } from '../support/stand-ins/kube-proxy.ts';
import { unixRequest } from '../support/unix-http.ts';
import { waitFor } from '../support/wait.ts';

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
const CLIENT_PORTS = [20_001, 20_002, 20_003, 20_004, 20_005, 20_006];

/** Connects from this port, and ends when the connection has been answered. */
const CONNECT = `
  const [host, localPort] = process.argv.slice(1);
  const socket = require('node:net').connect({ host, port: 80, localPort: Number(localPort) });
  socket.on('connect', () => socket.write('x'));
  socket.on('data', () => socket.resetAndDestroy());`;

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

describe('what people see of an address that hosts serve together', { skip: SKIP }, () => {
  let cluster: Cluster;
  let nodes: Nodes;
  let keys: string;

  before(async () => {
    cluster = await Cluster.start({
      hosts: 3,
      toml: TOML,
      pool: [...POOL, 'fd77::200-fd77::220'],
      // The first host has twice the weight of each of the others.
      gossip: (host) =>
        `${cluster.seeds(host)}\n${SLOW_TIMERS}\nkey_file = "${KEYS}"\nweight = ${host === cluster.hosts[0] ? 200 : 100}`,
    });
    const [first = assert.fail(), ...others] = cluster.hosts;
    keys = await cluster.writeKeys(first, KEYS);
    for (const host of others) await host.writeFile(KEYS, keys);
    nodes = await Nodes.start(cluster.hosts);
    await cluster.startAll();
  });
  after(() => cluster?.close());

  async function explain(host: LabHost, ip: string, from?: string) {
    const query = new URLSearchParams({ subject: ip, ...(from === undefined ? {} : { from }) });
    const { text } = await unixRequest(host.outside('/run/lbd/lbd.sock'), 'GET', `/v1/explain?${query}`);
    const [address] = (JSON.parse(text) as Explanation).addresses;
    return address ?? assert.fail(text);
  }

  /** Waits until so many hosts have a share, as the kernel of the owner and all hosts see it. */
  function shared(ip: string, owner: LabHost, count: number): Promise<unknown> {
    const isKnownTo = async (host: LabHost) => {
      const { sharing } = await explain(host, ip);
      return sharing?.hosts.filter(({ share }) => share > 0).length === count;
    };
    return waitFor(
      async () => {
        // Other addresses may have the same shares already. The table with this one counts from 0 again.
        const { stdout } = await owner.run(['nft', 'list', 'table', 'netdev', 'lbd'], { mayFail: true });
        if (!stdout.includes(`${ip} . tcp . 80`) || (await newConnections(owner)).size !== count)
          return false;
        return (await Promise.all(cluster.hosts.map(isKnownTo))).every(Boolean);
      },
      { describe: `shares for ${count} hosts`, timeoutMs: 20_000 },
    );
  }

  async function serve(name: string, spec: Record<string, unknown> = {}) {
    const { ip, owner } = await cluster.serve({ name, spec });
    await nodes.serve({ [ip]: 'Local' });
    await shared(ip, owner, 3);
    return { ip, owner };
  }

  /** How many new connections the kernel of the owner has given to each host. */
  async function newConnections(owner: LabHost): Promise<ReadonlyMap<string, number>> {
    const { stdout } = await owner.run(['nft', 'list', 'table', 'netdev', 'lbd'], { mayFail: true });
    const maps = stdout.match(/map hosts-\d+ \{[^}]*\}[^}]*\}/g)?.join() ?? '';
    const sharers = new Set([...maps.matchAll(/goto ([\w.-]+)/g)].map(([, chain = '']) => chain));
    const chains = [...stdout.matchAll(/chain ([\w.-]+) \{\s+tcp flags syn.*counter packets (\d+)/g)];
    const names = new Map(
      cluster.hosts.flatMap(({ name, ip, ip6 }) => [
        [`to-${ip}`, name],
        [`to-${ip6.replaceAll(':', '-')}`, name],
      ]),
    );
    // A host has a chain for each family.
    const counts = new Map<string, number>();
    for (const [, chain = '', count] of chains) {
      const name = names.get(chain) ?? owner.name;
      if (sharers.has(chain)) counts.set(name, (counts.get(name) ?? 0) + Number(count));
    }
    return counts;
  }

  /** The host to which the kernel gives a connection. */
  async function hostOf(owner: LabHost, ip: string, port: number): Promise<string | undefined> {
    const earlier = await newConnections(owner);
    await cluster.client.run([process.execPath, '-e', CONNECT, ip, String(port)]);
    const later = await newConnections(owner);
    return [...later].find(([name, count]) => count > (earlier.get(name) ?? 0))?.[0];
  }

  /** New connections that the owner has given to each host, as Prometheus sees it. */
  async function counted(owner: LabHost, name = 'connections'): Promise<ReadonlyMap<string, number>> {
    const { stdout } = await owner.run(['curl', '-sf', 'http://127.0.0.1:7472/metrics']);
    const samples = stdout.matchAll(new RegExp(`^lbd_spread_${name}_total\\{to="(.+)"\\} (\\d+)$`, 'gm'));
    return new Map([...samples].map(([, to = '', count]) => [to, Number(count)]));
  }

  test('metrics count the connections of each host, also over changes of the hosts', async () => {
    const { ip, owner } = await serve('counted');
    const sum = (counts: ReadonlyMap<string, number>) => counts.values().reduce((all, one) => all + one, 0);
    const drained = cluster.hosts.find((host) => host !== owner) ?? assert.fail();
    const first = await LongConnections.open(cluster.client, ip, COUNT);
    const shares = await newConnections(owner);
    await cluster.drain(drained);
    await shared(ip, owner, 2);
    const second = await LongConnections.open(cluster.client, ip, COUNT);
    const all = await waitFor(
      async () => {
        const counts = await counted(owner);
        return sum(counts) >= 2 * COUNT ? counts : undefined;
      },
      { describe: 'all connections in the metrics', timeoutMs: 30_000 },
    );
    assert.equal(sum(all), 2 * COUNT);
    assert.equal(all.get(drained.name), shares.get(drained.name));
    const bytes = await counted(owner, 'bytes');
    for (const [name, count] of all)
      assert.ok((bytes.get(name) ?? 0) > 40 * count, `${name}: ${bytes.get(name)}`);
    for (const connections of [first, second]) assert.equal((await connections.close()).alive, COUNT);
    await cluster.undrain(drained);
  });

  const cases = [
    ['IPv4', {}],
    ['IPv6', { ipFamilies: ['IPv6'] }],
    ['with sessionAffinity', { sessionAffinity: 'ClientIP' }],
  ] as const;
  for (const [what, spec] of cases)
    test(`lbctl explain --from names the host that serves a client: ${what}`, async () => {
      const { ip, owner } = await serve(`from-${what.toLowerCase().replaceAll(' ', '-')}`, spec);
      const { ip: client4, ip6: client6 } = cluster.client;
      const client = ip.includes(':') ? `[${client6}]` : client4;
      const [served, explained]: [(string | undefined)[], (string | undefined)[]] = [[], []];
      for (const [index, port] of CLIENT_PORTS.entries()) {
        served.push(await hostOf(owner, ip, port));
        const asked = cluster.hosts[index % cluster.hosts.length] ?? owner;
        explained.push((await explain(asked, ip, `${client}:${port}`)).client?.[0]?.host);
      }
      assert.ok(!served.includes(undefined), `the kernel counted no connection: ${served}`);
      assert.deepEqual(explained, served);
    });

  test('the seed of the shares comes from the gossip key, as in every version of lbd', async () => {
    const { owner } = await serve('seed');
    const { stdout } = await owner.run(['nft', 'list', 'table', 'netdev', 'lbd']);
    const seeds = new Set([...stdout.matchAll(/ seed (0x[0-9a-f]+)/g)].map(([, seed]) => Number(seed)));
    const parsed = parseKeys(keys);
    const { secret } = (parsed.ok && parsed.value[0]) || assert.fail();
    const digest = createHash('sha256').update('spread').update(secret).digest();
    assert.deepEqual([...seeds], [digest.readUInt32BE(0)]);
  });

  test('a packet that another host has passed on stays, whatever the tables say', async () => {
    const { ip, owner } = await serve('once');
    const sum = async () => (await newConnections(owner)).values().reduce((all, one) => all + one, 0);
    const before = await sum();
    const { mac } = owner.nic('eth0');
    // The same packets come from another host first, and then from the client itself.
    for (const [index, host] of [...cluster.others(owner), cluster.client].entries()) {
      const port = String(21_000 + index * COUNT);
      await host.run(['python3', '-c', SYN_FRAMES, mac, ip, cluster.client.ip, port]);
    }
    await waitFor(async () => (await sum()) > before, { describe: 'connections of the client' });
    assert.equal((await sum()) - before, COUNT, 'the owner shares out only what comes from the client');
  });

  test('the owner passes nothing on that is for another machine, as a switch floods frames to all ports', async () => {
    const { ip, owner } = await serve('flooded');
    const sum = async () => (await newConnections(owner)).values().reduce((all, one) => all + one, 0);
    const before = await sum();
    const send = (mac: string, port: number) =>
      cluster.client.run(['python3', '-c', SYN_FRAMES, mac, ip, cluster.client.ip, String(port)]);
    await send('02:00:00:00:99:99', 22_000);
    await send(owner.nic('eth0').mac, 23_000);
    await waitFor(async () => (await sum()) > before, { describe: 'connections of the client' });
    assert.equal((await sum()) - before, COUNT);
  });

  test('a pool with spread = false leaves its addresses to their owners', async () => {
    const { ip, owner } = await cluster.serve({ name: 'alone', annotations: { 'lbd.io/addresses': ALONE } });
    assert.equal(ip, ALONE);
    await serve('together');
    const { stdout } = await owner.run(['nft', 'list', 'table', 'netdev', 'lbd'], { mayFail: true });
    assert.ok(!stdout.includes(ALONE));
    assert.equal((await explain(owner, ip)).sharing, undefined);
  });

  test('the documentation explains each chain, set and map of the table that shares connections out', async () => {
    const { owner } = await serve('documented');
    const { stdout } = await owner.run(['nft', 'list', 'table', 'netdev', 'lbd']);
    const page = readFileSync(new URL('../../docs/spread.md', import.meta.url), 'utf8');
    const names = [...stdout.matchAll(/^\t(?:chain|set|map) (\S+) \{$/gm)].map(([, name = '']) =>
      name
        .replace(/^to-.*/, 'to-10.0.0.12')
        .replace(/-\d+$/, '-0')
        .replace(/v6$/, 'v4'),
    );
    assert.ok(names.includes('hosts-0'), stdout);
    assert.deepEqual(
      [...new Set(names)].filter((name) => !page.includes(`\`${name}\``)),
      [],
    );
  });

  test('lbctl names the host that keeps the others from sharing', async () => {
    const { ip, owner } = await serve('kept');
    const other = cluster.hosts.find((host) => host !== owner) ?? assert.fail();
    const lbctl = async (...args: readonly string[]) => {
      return (await cluster.lbd(owner).lbctl(args, { mayFail: true })).stdout;
    };
    const shared = await lbctl('explain', ip, '--from', `${cluster.client.ip}:40000`);
    assert.match(shared, new RegExp(`^  ${other.name} .*; gets \\d+ % of new connections$`, 'm'));
    assert.match(shared, /^ {2}client +h\d +TCP 80: serves this connection if it is new$/m);
    assert.match(await lbctl('status'), new RegExp(`${ip} .* ${owner.name} and 2 more `));

    await cluster.lbd(other).reload(cluster.toml(other).replace('spread = true', 'spread = false'));
    const problem = new RegExp(`${other.name} keeps other hosts from sharing the traffic of `);
    await cluster
      .lbd(owner)
      .waitForStatus(({ problems }) => problems.some(({ text }) => problem.test(text)), {
        describe: 'a problem that names the host',
      });
    assert.match(await lbctl('doctor'), problem);
    assert.match(
      await lbctl('explain', ip),
      new RegExp(`^  spread +not now +.* until ${other.name} has the same`, 'm'),
    );
    await cluster.lbd(other).reload(cluster.toml(other));
  });

  test('hosts get connections by their weight', async () => {
    const { ip, owner } = await serve('weights');
    const [heavy] = cluster.hosts;
    const { stdout } = await owner.run(['nft', 'list', 'table', 'netdev', 'lbd']);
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
      const { stdout } = await owner.run(['nft', 'list', 'table', 'netdev', 'lbd'], { mayFail: true });
      return stdout.includes(`${ip} . tcp . 80`);
    };
    await waitFor(async () => !(await isShared()), { describe: 'the end of sharing' });
  });

  test("a host with Cilium or Calico's eBPF in place of kube-proxy neither shares connections out nor gets any", async () => {
    const { ip, owner } = await serve('cilium');
    const other = cluster.hosts.find((host) => host !== owner) ?? assert.fail();
    const install = (host: LabHost, link: string) =>
      host.ipBatch([`link add ${link} type veth peer name ebpf0`, `link set ${link} up`]);
    await install(other, 'cilium_host');
    await shared(ip, owner, 2);
    const { stdout: status } = await cluster.lbd(owner).lbctl(['status'], { mayFail: true });
    assert.match(status, new RegExp(`${other.name} cannot share the traffic .* Cilium .*maglev`));
    const { stdout: explained } = await cluster.lbd(owner).lbctl(['explain', ip]);
    assert.match(explained, new RegExp(`^  ${other.name} .*; gets no connections: Cilium `, 'm'));
    await waitFor(() => cluster.lbd(other).logs.some(({ event }) => event === 'spread.unavailable'), {
      describe: 'a line in the log',
    });

    await install(owner, 'bpfin.cali');
    await waitFor(async () => (await explain(other, ip)).sharing?.obstacle?.includes('Calico'), {
      describe: 'the reason why the owner serves alone',
    });
    // The owner tells the others before it changes its rules.
    await waitFor(async () => (await newConnections(owner)).size === 0, {
      describe: 'the end of all shares',
    });
    for (const host of [owner, other]) await host.ipBatch(['link delete ebpf0']);
    await shared(ip, owner, 3);
  });
});
