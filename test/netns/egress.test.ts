import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { LongConnections, type Outcome } from '../support/clients/long-connections.ts';
import { EgressLab, inPod } from '../support/egress-lab.ts';
import type { LabHost } from '../support/lab/lab-host.ts';
import { POOL, SKIP } from '../support/scenario.ts';
import type { FlannelMode } from '../support/stand-ins/flannel.ts';
import { sleep, waitFor } from '../support/wait.ts';

const TOML = '[egress]\nenabled = true\n[local]\nlifetime = "3s"\n';
const COUNT = 50;
/** When the owner dies, others take the address over within half a second, and TCP sends again after pauses that double. */
const LONGEST_WAIT_MS = 1_500;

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

function counts({ alive, ended, hanging }: Outcome): readonly number[] {
  return [alive, ended, hanging];
}

for (const mode of ['iptables', 'nftables'] as const)
  describe(
    `pods leave with the address of their Service, with flannel and kube-proxy in the mode ${mode}`,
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

  async function openOnAll(server?: string): Promise<ReadonlyMap<LabHost, LongConnections>> {
    const opened = new Map<LabHost, LongConnections>();
    for (const host of lab.cluster.hosts) opened.set(host, await lab.connections(host, COUNT, server));
    return opened;
  }

  async function assertAlive(connections: ReadonlyMap<LabHost, LongConnections>): Promise<void> {
    for (const [host, each] of connections) {
      const outcome = await each.close();
      assert.deepEqual(counts(outcome), [COUNT, 0, 0], `${host.name}: ${JSON.stringify(outcome)}`);
    }
  }

  test('each node has ports of its own, by TCP and UDP, also when the owner changes', async () => {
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

    const connections = await openOnAll();
    await cluster.drain(owner);
    await sleep(500);
    for (const host of cluster.hosts)
      assert.equal((await lab.seen(host))?.ip, ip, `${host.name} after the move`);
    await cluster.undrain(owner);
    await assertAlive(connections);
  });

  test('a node has many ports, and all servers see a UDP socket with the same one', async () => {
    const { client, hosts } = lab.cluster;
    const [host] = hosts;
    assert.ok(host);
    const { ip } = await lab.serve('datagrams');
    await lab.untilSeenAs(ip);
    const blocks = await lab.untilBlocks(host, 8);
    const servers = await client.spawn(['python3', '-u', '-c', TWO_SERVERS]);
    await servers.waitForLine(/listening/);
    await host.run(inPod(host, ['python3', '-c', TWO_DATAGRAMS, client.ip]));
    const [, ...ports] = (await servers.waitForLine(/^8003 /)).split(' ').map(Number);
    assert.deepEqual((await servers.waitForLine(/^8004 /)).split(' ').map(Number), [8_004, ...ports]);
    const used = new Set(ports.map((port) => port - (port % 1_024)));
    assert.ok(used.size > 1 && used.isSubsetOf(blocks), `used ${[...used]} of ${[...blocks]}`);
  });

  test('the owner dies: only connections of its own pods end', async () => {
    const { cluster } = lab;
    const { ip, owner } = await lab.serve('dies');
    await lab.untilSeenAs(ip);
    const connections = await openOnAll();
    await cluster.lab.segment().disconnect(owner);
    await cluster.ownerOf(ip, { but: [owner] });
    await sleep(1_500);
    for (const [host, each] of connections) {
      const outcome = await each.close();
      if (host === owner) continue;
      assert.deepEqual(counts(outcome), [COUNT, 0, 0], JSON.stringify(outcome));
      assert.ok(outcome.longestMs <= LONGEST_WAIT_MS, `a connection waited ${outcome.longestMs} ms`);
    }
    await cluster.lab.segment().connect(owner);
    await cluster.joined();
  });

  test('a pod connected before lbd knew it: TCP is reset once, UDP goes on with the right address', async () => {
    const { cluster } = lab;
    const [host] = cluster.hosts;
    assert.ok(host);
    await lab.stopServing();
    await waitFor(async () => (await lab.seen(host))?.ip === host.ip, {
      describe: 'the address of the node',
    });
    const early = await lab.connections(host, COUNT);
    const datagrams = await host.spawn(inPod(host, ['python3', '-u', '-c', DATAGRAMS, cluster.client.ip]));
    await datagrams.waitForLine(new RegExp(`^${host.ip} `));
    const { ip } = await lab.serve('early', [host]);
    await lab.untilSeenAs(ip, [host]);
    await early.until({ alive: 0, ended: COUNT });
    await datagrams.waitForLine(new RegExp(`^${ip} `));
    await datagrams.stop('SIGTERM');
    const outcome = await early.close();
    assert.deepEqual(counts(outcome), [0, COUNT, 0], JSON.stringify(outcome));
  });

  test('the Service is deleted: UDP goes on with the address of the node', async () => {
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

  test('pods keep the address on a host when they are not ready, and when no host with a ready one runs lbd', async () => {
    const { cluster } = lab;
    const [host, other] = cluster.hosts;
    assert.ok(host && other);
    const spec = { externalTrafficPolicy: 'Local' };
    const { ip } = await lab.serve('starting', [host], { spec, isReady: false });
    await lab.untilSeenAs(ip, [host]);

    await lab.setPods('starting', [host, other], [host]);
    await cluster.ownerOf(ip, { but: cluster.others(host) });
    await lab.untilSeenAs(ip, [host, other]);
    const connections = await lab.connections(host, COUNT);
    await cluster.lbd(host).stop('SIGTERM');
    await cluster.ownerOf(ip, { but: [host] });
    await lab.untilSeenAs(ip, [other]);
    const unserved = `${ip} does not serve default/starting: its externalTrafficPolicy is Local, and its endpoints are on h1, where no host is eligible`;
    await cluster.lbd(other).waitForStatus(({ problems }) => problems.some(({ text }) => text === unserved), {
      describe: unserved,
    });
    // A connection without an answer for a second counts as lost.
    await sleep(1_500);
    await connections.until({ alive: COUNT, ended: 0 });
    await assertAlive(new Map([[host, connections]]));
    await cluster.startLbd(host);
    await cluster.joined();
    await cluster.ownerOf(ip, { but: cluster.others(host) });
  });

  test('a Service says whether its pods leave with its address, and lbctl explain why not', async () => {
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
      timeoutMs: 20_000,
    });
    const { stdout } = await cluster.lbd(host).lbctl(['explain', 'default/told']);
    assert.match(stdout, /egress +pods on h1, h2, h3 leave with its address/);
    await cluster.lbd(host).stop('SIGTERM');
    await waitFor(async () => /h1 \(no lbd runs there\)/.test((await condition())?.message ?? ''), {
      describe: 'the node without lbd',
      timeoutMs: 30_000,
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

  test('IPv6', async () => {
    const { cluster } = lab;
    const { ip, owner } = await lab.serve('six', cluster.hosts, { families: ['IPv6'] });
    await lab.untilSeenAs(ip);
    const connections = await openOnAll(cluster.client.ip6);
    await cluster.drain(owner);
    await sleep(500);
    await cluster.undrain(owner);
    await assertAlive(connections);
    const server = cluster.client.ip6;
    for (const host of cluster.hosts)
      assert.equal((await lab.seen(host, 'udp', { server, length: 4_000 }))?.ip, ip, host.name);
  });

  test('nothing changes inside the cluster, for answers to requests from outside, and for ping', async () => {
    const { client, hosts } = lab.cluster;
    const { ip, owner } = await lab.serve('inside');
    await lab.untilSeenAs(ip);
    const [host, other] = [owner, ...lab.cluster.others(owner)];
    assert.ok(other);
    await lab.answer(other);
    await lab.answer(other, inPod(other, []));
    // The network plugin masquerades only what leaves the pods' networks.
    assert.equal((await lab.seen(host, 'tcp', { server: other.ip }))?.ip, host.ip, 'to a node');
    assert.equal(
      (await lab.seen(host, 'tcp', { server: lab.podOf(other) }))?.ip,
      lab.podOf(host),
      'to a pod',
    );
    const listed = await host.run(['nft', 'list', 'set', 'ip', 'lbd-egress', 'inside']);
    for (const part of ['10.244.', `${hosts[0]?.ip}-`, '224.0.0.0/4', ip])
      assert.ok(listed.stdout.includes(part), part);

    // The pod on the owner answers the client itself.
    await lab.proxy({ [ip]: 'Local' });
    const asked = await LongConnections.open(client, ip, COUNT);
    assert.deepEqual(counts(await asked.close()), [COUNT, 0, 0]);

    const senders = `table ip pings {
      set from { type ipv4_addr; flags dynamic; }
      chain input { type filter hook input priority 0; icmp type echo-request add @from { ip saddr }; }
    }`;
    await client.run(['nft', '-f', '-'], { stdin: senders });
    await host.run(inPod(host, ['ping', '-c', '1', '-W', '3', client.ip]));
    const pinged = (await client.run(['nft', 'list', 'set', 'ip', 'pings', 'from'])).stdout;
    assert.ok(pinged.includes(host.ip) && !pinged.includes(ip), pinged);
    await client.run(['nft', 'delete', 'table', 'ip', 'pings']);
  });
}
