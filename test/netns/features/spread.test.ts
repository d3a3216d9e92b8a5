import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Datagrams } from '../../support/clients/datagrams.ts';
import { drainOwner } from '../../support/clients/follow-owner.ts';
import type { LongConnections } from '../../support/clients/long-connections.ts';
import type { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { loggedProblem, waitForProblem } from '../../support/outcomes.ts';
import { SKIP } from '../../support/scenario.ts';
import {
  CONNECTIONS,
  explain,
  listed,
  SpreadLab,
  sharesOn,
  TABLE_POLL_MS,
  TCP_AND_UDP,
} from '../../support/spread-lab.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { unixRequest } from '../../support/unix-http.ts';
import { TIMEOUT_MS, waitFor } from '../../support/wait.ts';

const TIMEOUT_S = TIMEOUT_MS / 1_000;

/** Sends a short and a long datagram from each address, and prints the lengths of the answers. */
const DATAGRAMS = `
import socket, sys
family = socket.AF_INET6 if ':' in sys.argv[1] else socket.AF_INET
for own in sys.argv[2:]:
    s = socket.socket(family, socket.SOCK_DGRAM); s.bind((own, 0)); s.settimeout(${TIMEOUT_S})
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
seen = socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_TCP); seen.settimeout(${TIMEOUT_S})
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
for _ in range(${CONNECTIONS}):
    s = socket.create_connection((to, 80), ${TIMEOUT_S}, (me, 0)); s.sendall(b'x'); s.recv(1); kept.append(s)
    port = s.getsockname()[1]
    raw.sendto(message(struct.pack('!HHI', 80, port, next_number(port))), (to, 0))
`;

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

/** The connections that a drain of the host would wait for. */
async function connectionsOn(host: LabHost): Promise<number> {
  const { text } = await unixRequest(host.outside('/run/lbd/lbd.sock'), 'GET', '/v1/drain?connections=true');
  return JSON.parse(text).connections;
}

describe('an active-active layer 2 VIP', { skip: SKIP }, () => {
  let lab: SpreadLab;
  let cluster: Cluster;

  before(async () => {
    lab = await SpreadLab.start();
    cluster = lab.cluster;
    await cluster.startAll();
  });
  after(() => lab?.close());

  // First, because a drain counts the connections to all VIPs.
  test('each host gets its share of the connections, and a drain waits for them, up to its limit', async () => {
    const { ip, owner } = await lab.serve({ name: 'shared' });
    const other = cluster.others(owner)[0] ?? assert.fail();
    const connections = await lab.connect(ip);
    for (const host of cluster.hosts) assert.ok((await lab.nodes.connectionsOn(host)).served > 0, host.name);
    const { served } = await lab.nodes.connectionsOn(other);
    const drain = async (wait: string) => {
      const args = ['drain', `--wait=${wait}`, '--connections', '--json'];
      const { code, stdout } = await cluster.lbd(other).lbctl(args, { mayFail: true });
      return [code, JSON.parse(stdout).connections];
    };
    await cluster.drain(other);
    assert.deepEqual(await drain('1s'), [1, served]);
    await connections.closeAndAssert();
    assert.deepEqual(await drain(`${TIMEOUT_S}s`), [0, 0]);
    await cluster.undrain(other);
  });

  test('connections survive turning active-active off, and a drain still counts them', async () => {
    const { ip, owner } = await lab.serve({ name: 'ends' });
    const other = cluster.others(owner)[0] ?? assert.fail();
    const connections = await lab.connect(ip);
    const { served } = await lab.nodes.connectionsOn(other);
    assert.ok(served > 0);
    await cluster.lab.api.patchService('ends', { metadata: { annotations: { 'lbd.io/spread': 'false' } } });
    for (const host of cluster.hosts)
      await waitFor(async () => (await explain(host, ip)).sharing === undefined, {
        describe: `${host.name} to learn of the end of sharing`,
      });
    await waitFor(async () => !(await listed(owner, 'table netdev lbd')).includes(`${ip} . tcp . 80`), {
      describe: 'the end of sharing',
    });
    assert.equal(await connectionsOn(other), served);
    await connections.closeAndAssert();
  });

  test('connections outlive drains and returns of all hosts', async () => {
    const { ip } = await lab.serve({ name: 'drains' });
    const groups: LongConnections[] = [];
    const untilSharedBy = async (count: number) => {
      await lab.untilSharedBy(ip, count);
      await Promise.all(groups.map((group) => group.roundTrip()));
    };
    for (const host of cluster.hosts) {
      groups.push(await lab.connect(ip, CONNECTIONS / 4));
      await cluster.drain(host);
      await untilSharedBy(2);
      groups.push(await lab.connect(ip, CONNECTIONS / 4));
      await cluster.undrain(host);
      await untilSharedBy(3);
    }
    for (const group of groups) await group.closeAndAssert();
  });

  test('IPv6', async () => {
    const { ip, owner } = await lab.serve({ name: 'six', spec: { ipFamilies: ['IPv6'] } });
    const connections = await lab.connect(ip);
    await drainOwner(cluster, ip, owner);
    await lab.untilSharedBy(ip, 2);
    await connections.closeAndAssert();
    await cluster.undrain(owner);
  });

  for (const family of ['IPv4', 'IPv6'] as const)
    describe(family, () => {
      let ip: string;
      let owner: LabHost;
      let clients: readonly string[];

      before(async () => {
        const spec = { ports: TCP_AND_UDP, ipFamilies: [family] };
        ({ ip, owner } = await lab.serve({ name: family.toLowerCase(), spec }));
        clients = await lab.addClients(family);
      });

      test(`UDP works, also in fragments, from clients of all hosts: ${family}`, async () => {
        const before = await sharesOn(owner, ip);
        const received = await Promise.all(cluster.hosts.map((host) => datagramsAt(host, family)));
        const { stdout } = await cluster.client.run(['python3', '-c', DATAGRAMS, ip, ...clients]);
        assert.equal(stdout.trim(), clients.map(() => '10 4000').join('\n'));
        const later = await Promise.all(cluster.hosts.map((host) => datagramsAt(host, family)));
        const serving = later.filter((count, index) => count > (received[index] ?? count));
        assert.ok(serving.length > 1, `${received} datagrams at the pods, then ${later}`);
        // The counters of a new table begin at 0.
        for (const [chain, count] of await sharesOn(owner, ip))
          assert.ok(count <= (before.get(chain) ?? 0), 'datagrams are no connections');
      });

      test(`fragments of a protocol that no Service has stay on the owner: ${family}`, async () => {
        const others = cluster.others(owner);
        // A host that forwards would send the fragments back to the owner.
        const rule = `table inet far { chain in { type filter hook prerouting priority -500; ${family === 'IPv4' ? 'ip' : 'ip6'} daddr ${ip} drop; }; }`;
        for (const host of others) await host.run(['nft', '-f', '-'], { stdin: rule });
        for (const from of clients)
          await cluster.client.run(['ping', '-c1', `-W${TIMEOUT_S}`, '-s4000', '-I', from, ip]);
        for (const host of others) await host.run(['nft', 'delete', 'table', 'inet', 'far']);
      });

      test(`a packet that is too big is reported to the host that has the connection: ${family}`, async () => {
        const { client } = cluster;
        const to = family === 'IPv6' ? client.ip6 : client.ip;
        await client.run(['python3', '-c', TOO_BIG, ip, to, '1300']);
        // Each host has some of the connections.
        for (const host of cluster.hosts) {
          const argv = ['ip', '-n', `pod-${host.name}`, 'route', 'get', to];
          await waitFor(async () => (await host.run(argv)).stdout.includes('mtu 1300'), {
            describe: `the smaller MTU in the pod on ${host.name}`,
          });
        }
      });
    });

  test('a dead owner loses only the connections that it served', async () => {
    const { ip, owner } = await lab.serve({ name: 'owner-dies' });
    await lab.assertLosesOnlyItsOwn(ip, owner);
  });
});

test('connections survive a move to a host that never saw their VIP as active-active', {
  skip: SKIP,
}, async (context) => {
  const lab = await SpreadLab.start({ toml: '' });
  context.after(() => lab.close());
  const { cluster } = lab;
  const late = cluster.lab.host('h3');
  const early = cluster.others(late);
  const setSpread = (value: string) =>
    cluster.lab.api.patchService('missed', { metadata: { annotations: { 'lbd.io/spread': value } } });
  await Promise.all(early.map((host) => cluster.startLbd(host)));
  const { ip } = await cluster.serve({ name: 'missed' });
  await lab.nodes.serve({ [ip]: 'Local' });
  await setSpread('true');
  await lab.untilSharedBy(ip, 2);
  const connections = await lab.connect(ip);
  await setSpread('false');
  await cluster.startLbd(late);
  await cluster.joined();
  await waitFor(async () => (await listed(late, 'table ip lbd-spread')).includes(` . ${ip} `), {
    describe: `${late.name} to search for connections to ${ip}`,
    everyMs: TABLE_POLL_MS,
  });
  for (const host of early) await cluster.drain(host);
  assert.equal(await cluster.ownerOf(ip), late);
  await connections.closeAndAssert();
});

test('a host whose switch drops its replies gets no share, and reports it', {
  skip: SKIP,
}, async (context) => {
  const lab = await SpreadLab.start();
  context.after(() => lab.close());
  const { cluster } = lab;
  const guarded = cluster.lab.host('h3');
  // A firewall at the port of that host lets the first packet of a connection pass in each direction.
  const guard = `table netdev guard {
    chain out {
      type filter hook egress device eth0 priority 0;
      ip saddr 10.77.0.200-10.77.0.220 tcp flags & syn == 0 drop;
    }
  }`;
  await guarded.run(['nft', '-f', '-'], { stdin: guard });
  // It joins last, so that another host is the owner.
  await Promise.all(cluster.others(guarded).map((host) => cluster.startLbd(host)));
  const { ip } = await cluster.serve({ name: 'guarded' });
  await lab.nodes.serve({ [ip]: 'Local' });
  const lbd = await cluster.startLbd(guarded);
  assert.match(String((await lbd.waitForLog('test-connection.failed'))['reason']), /first packets/);
  await loggedProblem(lbd, 'spread-blocked', { host: guarded.name });
  for (const host of cluster.hosts)
    await waitForProblem(cluster.lbd(host), 'spread-blocked', { host: guarded.name });
  assert.ok(!(await lab.untilSharedBy(ip, 2)).has(`to-${guarded.ip}`));
  await (await lab.connect(ip)).closeAndAssert();
  await guarded.run(['nft', 'delete', 'table', 'netdev', 'guard']);
  await lab.untilSharedBy(ip, 3);
});

test('a kill and a restart of lbd on each host lose no connection and no packet, and no client changes its pod', {
  skip: SKIP,
}, async (context) => {
  ServiceManager.build();
  const lab = await SpreadLab.start();
  context.after(() => lab.close());
  const { cluster } = lab;
  await cluster.createNodes();
  await cluster.setReady(cluster.hosts, true);
  const managers = await ServiceManager.startAll(cluster);
  const { ip, owner } = await lab.serve({ name: 'restart', spec: { ports: TCP_AND_UDP } });
  const clients = await lab.addClients();
  const connections = await lab.connect(ip, CONNECTIONS / 2);
  const datagrams = await Datagrams.start(cluster.client, ip, clients);
  /** A host knows by its connection to another one that only lbd has ended there. Without one, that host looks dead. */
  const watchesOthers = async (host: LabHost): Promise<boolean> => {
    const { stdout } = await host.run(['ss', '-Htn', 'state', 'established', 'dport = :7946']);
    return cluster.others(host).every((other) => stdout.includes(` ${other.ip}:7946`));
  };
  const allWatch = async () => (await Promise.all(cluster.hosts.map(watchesOthers))).every(Boolean);
  // The hosts other than the owner have the same role, so one of them is enough for `make test`.
  const leftOut = IS_TEST_ALL ? undefined : cluster.others(owner)[1];
  for (const manager of managers.filter(({ host }) => host !== leftOut))
    for (const how of ['kill', 'restart'] as const) {
      await waitFor(allWatch, { describe: 'connections among all hosts', everyMs: 200 });
      await manager.restartUntilRules('ip lbd-spread', how);
      await connections.roundTrip();
    }
  const { sent, lost } = await datagrams.stop();
  assert.equal(lost, 0, `of ${sent}`);
  await connections.closeAndAssert();
  // conntrack has an entry for a client on each host that has served it.
  const tracked = await Promise.all(cluster.hosts.map((host) => host.run(['cat', '/proc/net/nf_conntrack'])));
  for (const client of clients)
    assert.equal(
      tracked.filter(({ stdout }) => stdout.includes(`src=${client} dst=${ip} `)).length,
      1,
      client,
    );
});
