import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { drainOwner, followOwner } from '../../support/clients/follow-owner.ts';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { EgressLab, inPod } from '../../support/egress-lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { listed } from '../../support/nft-listing.ts';
import { explanationOf } from '../../support/outcomes.ts';
import { POOL, SKIP } from '../../support/scenario.ts';
import type { FlannelMode } from '../../support/stand-ins/flannel.ts';
import { TIMEOUT_MS, waitFor } from '../../support/wait.ts';
import { waitForEqual } from '../../support/wait-equal.ts';

const TOML = '[egress]\nenabled = true\n';
const COUNT = 15;
/** test/slow/features/egress-two-nics.test.ts always uses the mode nftables. */
const MODES: readonly FlannelMode[] = IS_TEST_ALL ? ['iptables', 'nftables'] : ['iptables'];

/** Sends from one socket ten times a second, and prints as what the server sees it. */
const DATAGRAMS = `
import socket, sys, time
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.connect((sys.argv[1], 8000)); s.settimeout(0.5)
while True:
    s.send(b'0')
    try: print(s.recv(100).decode(), flush=True)
    except OSError: pass
    time.sleep(0.1)
`;

/** Takes 40 datagrams at each of two ports, and prints from which ports they came. */
const TWO_SERVERS = `
import socket
servers = [socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in range(2)]
for s, port in zip(servers, (8003, 8004)): s.bind(('', port))
print('listening', flush=True)
for s in servers: print(s.getsockname()[1], *sorted(s.recvfrom(9)[1][1] for _ in range(40)), flush=True)
`;

/** Sends from 40 sockets to both. */
const TWO_DATAGRAMS = `
import socket, sys
for _ in range(40):
    s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    for port in (8003, 8004): s.sendto(b'0', (sys.argv[1], port))
`;

for (const mode of MODES)
  describe(
    `pods use their Service's VIP as egress IP, with flannel and kube-proxy in the mode ${mode}`,
    {
      skip: SKIP,
    },
    () => testsWith(mode),
  );

function testsWith(mode: FlannelMode): void {
  let lab: EgressLab;

  before(async () => {
    lab = await EgressLab.start({ hosts: 3, mode, toml: TOML, pool: [...POOL, 'fd77::200-fd77::220'] });
    await lab.cluster.startAll();
  });
  after(() => lab?.close());

  const openOn = (hosts: readonly LabHost[], server?: string) =>
    Promise.all(hosts.map((host) => lab.connections(host, COUNT, server)));

  test('each node has its own source ports, for TCP and UDP, even when the owner changes', async () => {
    const { cluster } = lab;
    const { ip, owner } = await lab.serve('web');
    await lab.untilSeenAs(ip);
    const hostOf = new Map<number, LabHost>();
    for (const host of cluster.hosts)
      for (const kind of ['tcp', 'udp'] as const) {
        const seen = await lab.seen(host, kind);
        assert.equal(seen?.ip, ip, `${host.name} ${kind}`);
        const block = Math.floor((seen?.port ?? 0) / 1_024);
        assert.equal(hostOf.get(block) ?? host, host);
        hostOf.set(block, host);
      }
    assert.equal((await lab.seen(owner, 'udp', { length: 4_000 }))?.ip, ip);
    const [other] = cluster.others(owner);
    assert.ok(other);
    assert.equal((await lab.seen(other, 'udp', { length: 4_000 }))?.ip, ip, 'fragments come back, too');

    const connections = await openOn(cluster.hosts);
    await drainOwner(cluster, ip, owner);
    await lab.untilSeenAs(ip);
    for (const each of connections) await each.closeAndAssert();
    await cluster.undrain(owner);
  });

  test('a node has many source ports, and all servers see a UDP socket at the same port', async () => {
    const { client, hosts } = lab.cluster;
    const [host] = hosts;
    assert.ok(host);
    const { ip } = await lab.serve('datagrams');
    await lab.untilSeenAs(ip);
    const earlier = await lab.untilBlocks(host, 8);
    const servers = await client.spawn(['python3', '-u', '-c', TWO_SERVERS]);
    await servers.waitForLine(/listening/);
    await host.run(inPod(host, ['python3', '-c', TWO_DATAGRAMS, client.ip]));
    const [, ...ports] = (await servers.waitForLine(/^8003 /)).split(' ').map(Number);
    assert.deepEqual((await servers.waitForLine(/^8004 /)).split(' ').map(Number), [8_004, ...ports]);
    // Hosts that claim blocks at the same time may still exchange some.
    const blocks = earlier.union(await lab.untilBlocks(host, 8));
    const used = new Set(ports.map((port) => port - (port % 1_024)));
    assert.ok(used.size > 1 && used.isSubsetOf(blocks), `used ${[...used]} of ${[...blocks]}`);
  });

  test('a pod connected before lbd knew it: TCP is reset once, and UDP continues with the egress IP', async () => {
    const { cluster } = lab;
    const [host] = cluster.hosts;
    assert.ok(host);
    await lab.stopServing();
    await lab.untilSeenAs(host.ip, [host]);
    const early = await lab.connections(host, COUNT);
    const datagrams = await host.spawn(inPod(host, ['python3', '-u', '-c', DATAGRAMS, cluster.client.ip]));
    await datagrams.waitForLine(new RegExp(`^${host.ip} `));
    const { ip } = await lab.serve('early', [host]);
    await lab.untilSeenAs(ip, [host]);
    await early.closeAndAssert({ ended: COUNT });
    await datagrams.waitForLine(new RegExp(`^${ip} `));
    await datagrams.stop('SIGTERM');
  });

  test("the Service is deleted: UDP continues with the node's IP", async () => {
    const { client, hosts } = lab.cluster;
    const [host] = hosts;
    assert.ok(host);
    const { ip } = await lab.serve('deleted', [host]);
    await lab.untilSeenAs(ip, [host]);
    const datagrams = await host.spawn(inPod(host, ['python3', '-u', '-c', DATAGRAMS, client.ip]));
    await datagrams.waitForLine(new RegExp(`^${ip} `));
    await lab.stopServing();
    await datagrams.waitForLine(new RegExp(`^${host.ip} `));
    await datagrams.stop('SIGTERM');
  });

  test('IPv6', async () => {
    const { cluster } = lab;
    const { ip, owner } = await lab.serve('six', cluster.hosts, { families: ['IPv6'] });
    await lab.untilSeenAs(ip);
    const connections = await openOn(cluster.hosts, cluster.client.ip6);
    await drainOwner(cluster, ip, owner);
    for (const each of connections) await each.closeAndAssert();
    await cluster.undrain(owner);
    await lab.untilSeenAs(ip);
    const server = cluster.client.ip6;
    for (const host of cluster.hosts)
      assert.equal((await lab.seen(host, 'udp', { server, length: 4_000 }))?.ip, ip, host.name);
  });

  test('nothing changes inside the cluster, for replies to requests from outside, and for ping', async () => {
    const { client, hosts } = lab.cluster;
    const { ip, owner } = await lab.serve('inside');
    await lab.untilSeenAs(ip);
    const [host, other] = [owner, ...lab.cluster.others(owner)];
    assert.ok(other);
    await lab.answer(other);
    await lab.answer(other, inPod(other, []));
    // The CNI masquerades only traffic that leaves the pod networks.
    assert.equal((await lab.seen(host, 'tcp', { server: other.ip }))?.ip, host.ip, 'to a node');
    assert.equal(
      (await lab.seen(host, 'tcp', { server: lab.podOf(other) }))?.ip,
      lab.podOf(host),
      'to a pod',
    );
    const inside = await listed(host, 'set ip lbd-egress inside');
    for (const part of ['10.244.', `${hosts[0]?.ip}-`, '224.0.0.0/4', ip])
      assert.ok(inside.includes(part), part);

    // The pod on the owner answers the client itself.
    await lab.proxy({ [ip]: 'Local' });
    const asked = await LongConnections.open(client, ip, COUNT);
    await asked.closeAndAssert();

    const senders = `table ip pings {
      set from { type ipv4_addr; flags dynamic; }
      chain input { type filter hook input priority 0; icmp type echo-request add @from { ip saddr }; }
    }`;
    await client.run(['nft', '-f', '-'], { stdin: senders });
    await host.run(inPod(host, ['ping', '-c', '1', '-W', String(TIMEOUT_MS / 1_000), client.ip]));
    const pinged = (await client.run(['nft', 'list', 'set', 'ip', 'pings', 'from'])).stdout;
    assert.ok(pinged.includes(host.ip) && !pinged.includes(ip), pinged);
    await client.run(['nft', 'delete', 'table', 'ip', 'pings']);
  });

  test('the owner dies: only the connections of its own pods are lost', async () => {
    const { cluster } = lab;
    const { ip, owner } = await lab.serve('dies');
    await lab.untilSeenAs(ip);
    const connections = await openOn(cluster.others(owner));
    await cluster.lab.segment().disconnect(owner);
    await followOwner(cluster, ip, owner);
    for (const each of connections) await each.closeAndAssert();
    await cluster.lab.segment().connect(owner);
    await cluster.joined();
    await cluster.settled();
  });

  test("a Service's condition says whether its pods use the egress IP, and lbctl explain says why not", async () => {
    const { cluster } = lab;
    const { ip } = await lab.serve('told');
    const [host] = cluster.hosts;
    assert.ok(host);
    const condition = async () => {
      const { status } = await cluster.lab.api.getService('told');
      return status?.conditions?.find(({ type }) => type === 'lbd.io/Egress');
    };
    await waitFor(async () => (await condition())?.status === 'True', {
      describe: 'True',
    });
    await waitForEqual(
      async () =>
        (await explanationOf(cluster.lbd(host), 'told')).services[0]?.egress?.nodes
          .filter(({ reason, isUnknown }) => reason === undefined && !isUnknown)
          .map(({ node }) => node),
      ['h1', 'h2', 'h3'],
      'egress on all nodes',
    );
    await cluster.lbd(host).stop('SIGTERM');
    await waitFor(async () => /h1 \(lbd .*not running/.test((await condition())?.message ?? ''), {
      describe: 'the node without lbd',
    });
    assert.equal(
      (await lab.seen(host))?.ip,
      host.ip,
      'without lbd, the pod leaves with the address of its node',
    );
    await cluster.startLbd(host);
    await cluster.joined();
    await lab.untilSeenAs(ip);
  });
}
