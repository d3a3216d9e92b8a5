import assert from 'node:assert/strict';
import { after, before, describe, type TestContext, test } from 'node:test';
import { Datagrams } from '../support/clients/datagrams.ts';
import { LongConnections, type Outcome } from '../support/clients/long-connections.ts';
import { Cluster } from '../support/cluster.ts';
import type { LabHost } from '../support/lab/lab-host.ts';
import { POOL, SKIP } from '../support/scenario.ts';
import { Nodes, type Policy } from '../support/stand-ins/kube-proxy.ts';
import { ServiceManager } from '../support/stand-ins/service-manager.ts';
import { unixRequest } from '../support/unix-http.ts';
import { sleep, waitFor } from '../support/wait.ts';

const COUNT = 150;
const TOML = '[local]\nlifetime = "3s"\nspread = true\n';

function counts({ alive, ended, hanging }: Outcome): readonly number[] {
  return [alive, ended, hanging];
}

/** Sends a short and a long datagram from each address, and prints the lengths of the answers. */
const DATAGRAMS = `
import socket, sys
family = socket.AF_INET6 if ':' in sys.argv[1] else socket.AF_INET
for own in sys.argv[2:]:
    s = socket.socket(family, socket.SOCK_DGRAM); s.bind((own, 0)); s.settimeout(2)
    lengths = []
    for length in (10, 4000):
        s.sendto(b'x' * length, (sys.argv[1], 80)); lengths.append(len(s.recv(9000)))
    print(*lengths)
`;

/** Opens connections, and says of each that its packets to the client are too big, as a router on the way does. */
const TOO_BIG = `
import socket, struct, sys
to, me, mtu = sys.argv[1], sys.argv[2], int(sys.argv[3])
def csum(b):
    x = sum(struct.unpack('!%dH' % (len(b) // 2), b)); x = (x >> 16) + (x & 0xffff)
    return ~(x + (x >> 16)) & 0xffff
v6 = ':' in to
family = socket.AF_INET6 if v6 else socket.AF_INET
raw = socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_ICMPV6 if v6 else socket.IPPROTO_ICMP)
seen = socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_TCP); seen.settimeout(2)
ends = socket.inet_pton(family, to) + socket.inet_pton(family, me)
def message(tcp):
    # The kernel adds the checksum of ICMPv6.
    if v6: return struct.pack('!BBHI', 2, 0, 0, mtu) + struct.pack('!IHBB', 6 << 28, 1440, 6, 60) + ends + tcp
    body = struct.pack('!HH', 0, mtu) + struct.pack('!BBHHHBBH', 0x45, 0, 1500, 1, 0x4000, 60, 6, 0) + ends + tcp
    return struct.pack('!BBH', 3, 4, csum(struct.pack('!BBH', 3, 4, 0) + body)) + body
def next_number(port):
    while True:
        p = seen.recv(2000); t = p if v6 else p[(p[0] & 15) * 4:]
        # The answer to the byte: the kernel believes only what quotes a number that it sent last.
        if struct.unpack('!HH', t[:4]) == (80, port) and len(t) > (t[12] >> 4) * 4:
            return struct.unpack('!I', t[4:8])[0] + 1
kept = []
for _ in range(40):
    s = socket.create_connection((to, 80), 5, (me, 0)); s.sendall(b'x'); s.recv(1); kept.append(s)
    port = s.getsockname()[1]
    raw.sendto(message(struct.pack('!HHI', 80, port, next_number(port))), (to, 0))
`;

/** Names each client that has ended its connection. */
const DNS_SERVER = `require('node:net')
  .createServer((socket) => {
    const { remoteAddress } = socket;
    socket.on('error', () => {}).on('end', () => console.log('a whole connection from', remoteAddress)).resume();
  })
  .listen(53, '0.0.0.0', () => console.log('listening'));`;

/** How many new connections the owner has given to each host that has a share, itself among them. */
async function sharesOf(cluster: Cluster, ip: string): Promise<ReadonlyMap<string, number>> {
  const owner = await cluster.ownerOf(ip);
  const { stdout } = await owner.run(['nft', 'list', 'table', 'netdev', 'lbd'], { mayFail: true });
  // The owner has a map for each set of hosts. In a new subnet, hosts get a share only after their trial.
  const index = new RegExp(`\\s${RegExp.escape(ip)} \\. \\w+ \\. \\d+ : goto \\w+s-(\\d+)`).exec(stdout)?.[1];
  const buckets = new RegExp(`map hosts-${index} \\{[^}]*\\}[^}]*\\}`).exec(stdout)?.[0] ?? '';
  const chains = new Set([...buckets.matchAll(/goto ([\w.-]+)/g)].map(([, chain = '']) => chain));
  const counted = stdout.matchAll(/chain ([\w.-]+) \{\s+tcp flags syn.*counter packets (\d+)/g);
  return new Map(
    [...counted].flatMap(([, name = '', count]) => (chains.has(name) ? [[name, Number(count)]] : [])),
  );
}

/** How many datagrams the host's pod has received. */
async function datagramsAt(host: LabHost, family: 'IPv4' | 'IPv6'): Promise<number> {
  const { stdout } = await host.run([
    'ip',
    'netns',
    'exec',
    `pod-${host.name}`,
    'cat',
    '/proc/net/snmp',
    '/proc/net/snmp6',
  ]);
  const count = family === 'IPv4' ? /^Udp: (\d+)/m : /^Udp6InDatagrams\s+(\d+)/m;
  return Number(count.exec(stdout)?.[1]);
}

describe('a local address that all hosts serve together', { skip: SKIP }, () => {
  let cluster: Cluster;
  let nodes: Nodes;

  before(async () => {
    cluster = await Cluster.start({ hosts: 3, toml: TOML, pool: [...POOL, 'fd77::200-fd77::220'] });
    nodes = await Nodes.start(cluster.hosts);
    await cluster.startAll();
  });
  after(() => cluster?.close());

  const shares = (ip: string) => sharesOf(cluster, ip);
  const untilSharedBy = (ip: string, hosts: number) =>
    waitFor(async () => (await shares(ip)).size === hosts, {
      describe: `shares for ${hosts} hosts`,
      timeoutMs: 20_000,
    });

  test('each host gets its share of the connections', async (context) => {
    const { ip } = await cluster.serve({ name: 'shared' });
    await nodes.serve({ [ip]: 'Local' });
    await untilSharedBy(ip, 3);
    const connections = await LongConnections.open(cluster.client, ip, COUNT);
    const counted = [...(await shares(ip)).values()];
    context.diagnostic(String(counted));
    for (const count of counted) assert.ok(count > COUNT / 5, `${counted}`);
    assert.deepEqual(counts(await connections.close()), [COUNT, 0, 0]);
  });

  /** How many a drain would count. */
  async function connectionsOn(host: LabHost): Promise<number> {
    const { text } = await unixRequest(
      host.outside('/run/lbd/lbd.sock'),
      'GET',
      '/v1/drain?connections=true',
    );
    return JSON.parse(text).connections;
  }

  async function serve(name: string, policy: Policy = 'Local', families: readonly string[] = ['IPv4']) {
    const { ip, owner } = await cluster.serve({ name, spec: { ipFamilies: families } });
    await nodes.serve({ [ip]: policy });
    await untilSharedBy(ip, 3);
    // A host that was cut off a moment ago may hear late of the Service.
    const table = ip.includes(':') ? 'ip6' : 'ip';
    const searches = async (host: LabHost) => {
      const { stdout } = await host.run(['nft', 'list', 'table', table, 'lbd-spread'], { mayFail: true });
      return stdout.includes(`${ip} . `);
    };
    await waitFor(async () => (await Promise.all(cluster.hosts.map(searches))).every(Boolean), {
      describe: 'each host to look for connections to the address',
      timeoutMs: 20_000,
    });
    return { ip, owner };
  }

  test('connections outlive drains and returns of all hosts', async (context) => {
    const { ip } = await serve('drains');
    const groups: LongConnections[] = [];
    for (const host of cluster.hosts) {
      groups.push(await LongConnections.open(cluster.client, ip, COUNT / 3));
      await cluster.drain(host);
      await untilSharedBy(ip, 2);
      groups.push(await LongConnections.open(cluster.client, ip, COUNT / 3));
      await cluster.undrain(host);
      await untilSharedBy(ip, 3);
    }
    for (const group of groups) {
      const outcome = await group.close();
      context.diagnostic(JSON.stringify(outcome));
      assert.deepEqual(counts(outcome), [COUNT / 3, 0, 0], JSON.stringify(outcome));
    }
  });

  test('connections outlive the end of lbd on a host, whose kernel then passes nothing on', async (context) => {
    const { ip, owner } = await serve('lbd-ends');
    const [back, ended] = cluster.hosts.filter((host) => host !== owner) as [LabHost, LabHost];
    await cluster.drain(back);
    await untilSharedBy(ip, 2);
    const connections = await LongConnections.open(cluster.client, ip, COUNT);
    // Now it gets packets of connections that are on the others.
    await cluster.undrain(back);
    await untilSharedBy(ip, 3);
    await cluster.lbd(ended).stop('SIGTERM');
    await sleep(1_000);
    const outcome = await connections.close();
    context.diagnostic(JSON.stringify(outcome));
    await cluster.startLbd(ended);
    await cluster.joined();
    assert.deepEqual(counts(outcome), [COUNT, 0, 0], JSON.stringify(outcome));
  });

  test('a host whose lbd was killed and does not come back loses its share', async () => {
    const { ip, owner } = await serve('killed');
    const killed = cluster.others(owner)[0] ?? assert.fail();
    await cluster.lbd(killed).stop('SIGKILL');
    await untilSharedBy(ip, 2);
    await cluster.startLbd(killed);
    await cluster.joined();
  });

  /** Expects that the connections which the dead host or its pod served are lost, and no other one. */
  async function assertEndsItsOwn(context: TestContext, ip: string, dead: LabHost): Promise<void> {
    const before = await nodes.connectionsOn(dead);
    const connections = await LongConnections.open(cluster.client, ip, COUNT);
    const after = await nodes.connectionsOn(dead);
    const ended = after.served - before.served;
    const hanging = after.hanging - before.hanging;
    const alive = COUNT - ended - hanging;
    assert.ok(ended > COUNT / 10, `${ended}`);
    await cluster.lab.segment().disconnect(dead);
    await connections.until({ alive, ended });
    const outcome = await connections.close();
    await cluster.lab.segment().connect(dead);
    await cluster.joined();
    context.diagnostic(JSON.stringify(outcome));
    assert.deepEqual(counts(outcome), [alive, ended, hanging], JSON.stringify(outcome));
  }

  test('a dead owner ends only the connections that it served', async (context) => {
    const { ip, owner } = await serve('owner-dies');
    await assertEndsItsOwn(context, ip, owner);
  });

  test('a dead host that is not the owner ends only the connections that it served', async (context) => {
    const { ip, owner } = await serve('other-dies');
    await assertEndsItsOwn(context, ip, cluster.others(owner)[0] ?? assert.fail());
  });

  for (const mode of ['nftables', 'iptables'] as const)
    test(`with externalTrafficPolicy Cluster and kube-proxy's mode ${mode}, a drain ends no connection, and a dead owner those that it or its pod served`, async (context) => {
      const { ip, owner } = await serve(`cluster-${mode}`, 'Cluster');
      if (mode === 'iptables') await nodes.serveByIptables({ [ip]: 'Cluster' });
      const connections = await LongConnections.open(cluster.client, ip, COUNT);
      await cluster.drain(owner);
      await sleep(500);
      const outcome = await connections.close();
      assert.deepEqual(counts(outcome), [COUNT, 0, 0], JSON.stringify(outcome));
      await cluster.undrain(owner);
      await assertEndsItsOwn(context, ip, await cluster.ownerOf(ip));
    });

  test('a host whose switch drops its answers gets no share, and says so', async () => {
    const { ip, owner } = await cluster.serve({ name: 'guarded' });
    await nodes.serve({ [ip]: 'Local' });
    const guarded = cluster.hosts.find((host) => host !== owner);
    assert.ok(guarded);
    // A firewall at the port of that host lets the first packet of a connection pass in each direction.
    const guard = `table netdev guard {
      chain out {
        type filter hook egress device eth0 priority 0;
        ip saddr 10.77.0.200-10.77.0.220 tcp flags & syn == 0 drop;
      }
    }`;
    await guarded.run(['nft', '-f', '-'], { stdin: guard });
    await cluster.lbd(guarded).stop('SIGTERM');
    await cluster.startLbd(guarded);
    await cluster.joined();
    const blocked = () => cluster.lbd(guarded).logs.find(({ event }) => event === 'spread.blocked');
    const line = await waitFor(blocked, { describe: 'a line in the log', timeoutMs: 30_000 });
    assert.equal(line['reason'], 'only its first packets arrive');
    const problem = new RegExp(`^${guarded.name} gets no share of the traffic of `);
    for (const host of cluster.hosts)
      await cluster
        .lbd(host)
        .waitForStatus(({ problems }) => problems.some(({ text }) => problem.test(text)), {
          describe: `a problem that names ${guarded.name}`,
        });
    const connections = await LongConnections.open(cluster.client, ip, COUNT);
    const shared = await shares(ip);
    assert.equal(shared.size, 2);
    assert.ok(!shared.has(`to-${guarded.ip}`));
    assert.deepEqual(counts(await connections.close()), [COUNT, 0, 0]);
    await guarded.run(['nft', 'delete', 'table', 'netdev', 'guard']);
    await cluster.lbd(guarded).stop('SIGTERM');
    await cluster.startLbd(guarded);
    await cluster.joined();
    await waitFor(async () => (await shares(ip)).size === 3, { describe: 'its share', timeoutMs: 30_000 });
  });

  test('with two hosts, their gateway is the client of a whole connection', async () => {
    const { owner } = await serve('two-hosts');
    const [away, tries] = cluster.others(owner) as [LabHost, LabHost];
    const gateway = await cluster.lab.host('api').spawn([process.execPath, '-e', DNS_SERVER]);
    await gateway.waitForLine(/listening/);
    await cluster.lbd(away).stop('SIGTERM');
    await cluster.lbd(tries).stop('SIGTERM');
    await cluster.startLbd(tries);
    await gateway.waitForLine(/a whole connection from 10\.77\.0\.2\d\d$/, { timeoutMs: 30_000 });
    await gateway.stop('SIGKILL');
    await cluster.startLbd(away);
    await cluster.joined();
  });

  test('a drain waits for the connections that a host shares, up to its limit', async () => {
    const { ip, owner } = await serve('drain-waits');
    const other = cluster.hosts.find((host) => host !== owner) ?? assert.fail();
    // Hosts that were cut off in earlier tests may still count connections that ended meanwhile, also to addresses that a drain takes away.
    await cluster.drain(other);
    const before = await connectionsOn(other);
    await cluster.undrain(other);
    await untilSharedBy(ip, 3);
    const connections = await LongConnections.open(cluster.client, ip, COUNT);
    const drain = async () => {
      const args = ['drain', '--wait=1s', '--connections', '--json'];
      const { code, stdout } = await cluster.lbd(other).lbctl(args, { mayFail: true });
      return { code, served: JSON.parse(stdout).connections - before };
    };
    const { code, served } = await drain();
    assert.equal(code, 1);
    assert.ok(served > COUNT / 5, `${served}`);
    const outcome = await connections.close();
    assert.deepEqual(counts(outcome), [COUNT, 0, 0], JSON.stringify(outcome));
    assert.ok((await drain()).served <= 0);
    await cluster.undrain(other);
  });

  test('connections outlive the end of sharing, and a drain still counts them', async () => {
    const { ip, owner } = await serve('ends');
    const other = cluster.hosts.find((host) => host !== owner) ?? assert.fail();
    const before = await connectionsOn(other);
    const connections = await LongConnections.open(cluster.client, ip, COUNT);
    const annotations = { 'lbd.io/spread': 'false' };
    await cluster.lab.api.expect(
      'PATCH',
      '/api/v1/namespaces/default/services/ends',
      { metadata: { annotations } },
      'application/merge-patch+json',
    );
    const isShared = async () => {
      const { stdout } = await owner.run(['nft', 'list', 'map', 'netdev', 'lbd', 'ports-v4']);
      return stdout.includes(`${ip} . tcp . 80`);
    };
    await waitFor(async () => !(await isShared()), { describe: 'the end of sharing' });
    await sleep(1_000);
    const served = (await connectionsOn(other)) - before;
    assert.ok(served > COUNT / 5, `${served}`);
    const outcome = await connections.close();
    assert.deepEqual(counts(outcome), [COUNT, 0, 0], JSON.stringify(outcome));
  });

  test('a host that is shut down counts its connections before, and leaves no client waiting', async () => {
    const { ip, owner } = await serve('shut-down');
    const connections = await LongConnections.open(cluster.client, ip, COUNT);
    const other = cluster.hosts.find((host) => host !== owner);
    assert.ok(other);
    const { stdout } = await cluster.lbd(other).lbctl(['drain', '--wait', '--json'], { mayFail: true });
    const { connections: served } = JSON.parse(stdout);
    await cluster.lbd(other).stop('SIGTERM');
    await cluster.lab.segment().disconnect(other);
    // lbd asks the host once a second, and clients send again after pauses that double.
    await sleep(5_000);
    const outcome = await connections.close();
    await cluster.lab.segment().connect(other);
    await cluster.startLbd(other);
    await cluster.joined();
    await cluster.undrain(other);
    assert.equal(outcome.hanging, 0, JSON.stringify(outcome));
    // It may count connections of earlier tests as well.
    assert.ok(
      outcome.ended > COUNT / 5 && outcome.ended <= served,
      `${JSON.stringify(outcome)}, counted ${served}`,
    );
  });

  for (const [family, prefix, length] of [
    ['IPv4', '10.77.0.', 24],
    ['IPv6', 'fd77::', 64],
  ] as const) {
    test(`UDP works, also in fragments, from clients of all hosts: ${family}`, async () => {
      const ports = ['TCP', 'UDP'].map((protocol) => ({ name: protocol.toLowerCase(), protocol, port: 80 }));
      const name = `udp-${family.toLowerCase()}`;
      const { ip } = await cluster.serve({ name, spec: { ports, ipFamilies: [family] } });
      await nodes.serve({ [ip]: 'Local' });
      await untilSharedBy(ip, 3);
      const { client } = cluster;
      const own = Array.from({ length: 8 }, (_, index) => `${prefix}${101 + index}`);
      await client.ipBatch(own.map((address) => `addr add ${address}/${length} dev eth0 nodad`));
      const before = await shares(ip);
      const received = await Promise.all(cluster.hosts.map((host) => datagramsAt(host, family)));
      const { stdout } = await client.run(['python3', '-c', DATAGRAMS, ip, ...own]);
      assert.equal(stdout.trim(), own.map(() => '10 4000').join('\n'));
      const later = await Promise.all(cluster.hosts.map((host) => datagramsAt(host, family)));
      const serving = later.filter((count, index) => count > (received[index] ?? count));
      assert.ok(serving.length > 1, `${received} datagrams at the pods, then ${later}`);
      // A new table, such as after a host was not heard for a moment, begins at 0.
      const counted = await shares(ip);
      const isNew = [...counted.values()].every((count) => count === 0);
      const expected = isNew ? new Map([...before.keys()].map((host) => [host, 0])) : before;
      assert.deepEqual(counted, expected, 'datagrams are no connections');
    });

    test(`fragments of a protocol that no Service has stay on the owner: ${family}`, async () => {
      const { ip } = await serve(`ping-${family.toLowerCase()}`, 'Local', [family]);
      const { client } = cluster;
      const own = Array.from({ length: 8 }, (_, index) => `${prefix}${111 + index}`);
      await client.ipBatch(own.map((address) => `addr add ${address}/${length} dev eth0 nodad`));
      const others = cluster.others(await cluster.ownerOf(ip));
      // A host that forwards would send the fragments back to the owner.
      const rule = `table inet far { chain in { type filter hook prerouting priority -500; ${family === 'IPv4' ? 'ip' : 'ip6'} daddr ${ip} drop; }; }`;
      for (const host of others) await host.run(['nft', '-f', '-'], { stdin: rule });
      for (const from of own) await client.run(['ping', '-c1', '-W5', '-s4000', '-I', from, ip]);
      for (const host of others) await host.run(['nft', 'delete', 'table', 'inet', 'far']);
    });

    test(`a packet that is too big is reported to the host that has the connection: ${family}`, async () => {
      const { ip, owner } = await serve(`mtu-${family.toLowerCase()}`, 'Local', [family]);
      const { client } = cluster;
      const to = family === 'IPv6' ? client.ip6 : client.ip;
      const { stdout } = await client.run(['python3', '-c', TOO_BIG, ip, to, '1300']);
      const known = await Promise.all(
        cluster.hosts.map(async (host) => {
          const pod = ['ip', 'netns', 'exec', `pod-${host.name}`];
          const route = await host.run([...pod, 'ip', 'route', 'get', to]);
          return route.stdout.includes('mtu 1300');
        }),
      );
      // Each of 40 connections told its own host, so all hosts know.
      assert.deepEqual(known, [true, true, true], `${stdout} ${owner.name}`);
    });
  }

  test('IPv6', async (context) => {
    const { ip, owner } = await serve('six', 'Local', ['IPv6']);
    const connections = await LongConnections.open(cluster.client, ip, COUNT);
    context.diagnostic(JSON.stringify([...(await shares(ip))]));
    await cluster.drain(owner);
    await sleep(500);
    const outcome = await connections.close();
    assert.deepEqual(counts(outcome), [COUNT, 0, 0], JSON.stringify(outcome));
    await cluster.undrain(owner);
  });
});

test('a kill and a restart of lbd on each host lose no connection and no packet, and no client changes its pod', {
  skip: SKIP,
}, async (context) => {
  ServiceManager.build();
  // On a busy machine, a start may take longer than 3 s.
  const cluster = await Cluster.start({ hosts: 3, toml: '[local]\nspread = true\n' });
  try {
    const nodes = await Nodes.start(cluster.hosts);
    await cluster.createNodes();
    await cluster.setReady(cluster.hosts, true);
    const managers = await ServiceManager.startAll(cluster);
    const ports = ['TCP', 'UDP'].map((protocol) => ({ name: protocol.toLowerCase(), protocol, port: 80 }));
    const { ip } = await cluster.serve({ name: 'restart', spec: { ports } });
    await nodes.serve({ [ip]: 'Local' });
    await waitFor(async () => (await sharesOf(cluster, ip)).size === 3, {
      describe: 'a share for each host',
    });
    const own = Array.from({ length: 8 }, (_, index) => `10.77.0.${101 + index}`);
    await cluster.client.ipBatch(own.map((address) => `addr add ${address}/24 dev eth0`));
    const connections = await LongConnections.open(cluster.client, ip, COUNT);
    const datagrams = await Datagrams.start(cluster.client, ip, own);
    /** A host knows by its connection to another one that only lbd has ended there. Without one, that host looks dead. */
    const watchesOthers = async (host: LabHost): Promise<boolean> => {
      const { stdout } = await host.run(['ss', '-Htn', 'state', 'established', 'dport = :7946']);
      return cluster.others(host).every((other) => stdout.includes(` ${other.ip}:7946`));
    };
    const allWatch = async () => (await Promise.all(cluster.hosts.map(watchesOthers))).every(Boolean);
    for (const manager of managers)
      for (const how of ['kill', 'restart'] as const) {
        await waitFor(allWatch, { describe: 'connections among all hosts', timeoutMs: 15_000 });
        await manager.restart(how);
        await sleep(500);
      }
    // conntrack has an entry for a client on each host that has served it.
    const tracked = await Promise.all(
      cluster.hosts.map((host) => host.run(['cat', '/proc/net/nf_conntrack'])),
    );
    const servers = own.map(
      (client) => tracked.filter(({ stdout }) => stdout.includes(`src=${client} dst=${ip} `)).length,
    );
    assert.deepEqual(
      servers,
      own.map(() => 1),
    );
    const { sent, lost } = await datagrams.stop();
    const outcome = await connections.close();
    context.diagnostic(`${lost} of ${sent} datagrams lost, ${JSON.stringify(outcome)}`);
    assert.deepEqual(counts(outcome), [COUNT, 0, 0], JSON.stringify(outcome));
    assert.equal(lost, 0, `of ${sent}`);
    for (const manager of managers) await manager.stop();
  } finally {
    await cluster.close();
  }
});
