import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { listed } from '../../support/nft-listing.ts';
import { explanationOf, waitForProblem } from '../../support/outcomes.ts';
import { POOL, SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { TIMEOUT_MS, waitFor } from '../../support/wait.ts';

const SLICES = '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices';
const PORTS = ['TCP', 'UDP'].map((protocol) => ({ name: protocol.toLowerCase(), protocol, port: 80 }));
const ROUTED = '198.51.100.1';
const LONG = 40;
const NEW_MAC = '02:00:00:00:aa:03';

/** Opens 40 TCP connections and 40 UDP flows, and prints the nodes that answered. It fails if one gets no answer. */
const CLIENT = `
import socket, sys
vip = sys.argv[1]; nodes = set(); socket.setdefaulttimeout(${TIMEOUT_MS / 2_000})
for _ in range(40):
    tcp = socket.create_connection((vip, 80)); tcp.send(b'GET /')
    nodes.add(tcp.makefile().read().split()[-1])
    udp = socket.socket(tcp.family, socket.SOCK_DGRAM); udp.connect((vip, 80)); udp.send(b'x'); udp.recv(1)
print(*sorted(nodes), end='')
`;

/** Opens 40 connections. Then it sends nothing, and prints a line for each one that is reset. */
const WAITING_CLIENT = `
import select, socket, sys
held = []
for _ in range(40):
    tcp = socket.create_connection((sys.argv[1], 80)); tcp.send(b'x'); tcp.recv(1); held.append(tcp)
print('waiting', flush=True)
while True:
    for tcp in select.select(held, [], [])[0]:
        held.remove(tcp)
        try: tcp.recv(1)
        except ConnectionResetError: print('reset', flush=True)
`;

/** Counts the unicast ARP requests of this host that reach NEW_MAC. */
const countProbes = ({ ip }: LabHost) => `table arp probes {
  chain input {
    type filter hook input priority filter
    ether daddr ${NEW_MAC} arp operation request arp saddr ip ${ip} counter
  }
}
`;

async function hasRules(host: LabHost): Promise<boolean> {
  return (await host.run(['nft', 'list', 'tables'])).stdout.includes('lbd-dead-nodes');
}

describe('the pods of a dead node', { skip: SKIP }, () => {
  let cluster: Cluster;
  let nodes: Nodes;
  let h1: LabHost;
  let h2: LabHost;
  let h3: LabHost;
  let vips: Record<'v4' | 'v6' | 'spread' | 'routed' | 'guarded' | 'sticky' | 'lonely', string>;
  const living = () => [h1, h2];
  const served = () => [vips.v4, vips.v6, vips.spread, vips.routed];
  const policies = () => Object.fromEntries(served().map((vip) => [vip, 'Cluster' as const]));

  /** A Service with the pods of `Nodes` on the hosts with these numbers. */
  async function create(name: string, spec = {}, annotations = {}, numbers = [1, 2, 3]): Promise<string> {
    await cluster.lab.api.createService({
      name,
      annotations: { 'lbd.io/pool': 'default', ...annotations },
      spec: { ports: PORTS, ...spec },
    });
    const [ip = ''] = (await cluster.lab.api.waitForAddresses(name)).addresses;
    const isV6 = ip.includes(':');
    await cluster.lab.api.expect('POST', SLICES, {
      apiVersion: 'discovery.k8s.io/v1',
      kind: 'EndpointSlice',
      metadata: { name, labels: { 'kubernetes.io/service-name': name } },
      addressType: isV6 ? 'IPv6' : 'IPv4',
      ports: PORTS.map((port) => ({ ...port, port: 8080 })),
      endpoints: numbers.map((number) => ({
        addresses: [isV6 ? `fd24:${number}::2` : `10.244.${number}.2`],
        nodeName: `h${number}`,
        conditions: { ready: true },
      })),
    });
    return ip;
  }

  const answering = async (vip: string, from = cluster.client) =>
    (await from.run(['python3', '-c', CLIENT, vip])).stdout;
  const explain = async (name: string) => (await explanationOf(cluster.lbd(h1), name)).services[0]?.deadNodes;
  const untilRules = (hosts: readonly LabHost[], are: boolean) =>
    Promise.all(
      hosts.map((each) =>
        waitFor(async () => (await hasRules(each)) === are, { describe: `rules on ${each.name}: ${are}` }),
      ),
    );

  before(async () => {
    cluster = await Cluster.start({
      hosts: 3,
      others: ['stranger'],
      pool: [...POOL, 'fd77::200-fd77::220'],
      toml: `[[pool]]\nname = "routed"\naddresses = ["${ROUTED}/32"]\n`,
    });
    [h1, h2, h3] = [cluster.lab.host('h1'), cluster.lab.host('h2'), cluster.lab.host('h3')];
    await cluster.createNodes();
    await cluster.setReady(cluster.hosts, true);
    nodes = await Nodes.start(cluster.hosts);
    await cluster.startAll();
    // Its VIPs would move at each of its deaths, which other labs test.
    await cluster.drain(h3);
    vips = {
      v4: await create('v4'),
      v6: await create('v6', { ipFamilies: ['IPv6'] }),
      spread: await create('spread', {}, { 'lbd.io/spread': 'true' }),
      routed: await create('routed', {}, { 'lbd.io/pool': 'routed' }),
      guarded: await create('guarded', { loadBalancerSourceRanges: [`${cluster.client.ip}/32`] }),
      sticky: await create('sticky', { sessionAffinity: 'ClientIP' }),
      lonely: await create('lonely', {}, {}, [3]),
    };
    await cluster.client.run(['ip', 'route', 'add', ROUTED, 'via', h2.ip]);
    await nodes.serve(policies());
    for (const vip of [vips.v4, vips.v6, vips.spread, vips.guarded]) await cluster.ownerOf(vip);
  });
  after(() => cluster?.close());

  test('get no new connections during an outage, which their connections survive and status reports', async () => {
    const long = await LongConnections.open(cluster.client, vips.v4, LONG);
    await cluster.lab.segment().disconnect(h3);
    const expected = { host: 'h3', address: h3.ip, nic: 'eth0', detail: /avoid/ };
    for (const host of living()) await waitForProblem(cluster.lbd(host), 'host-unreachable', expected);
    const doctor = await cluster.lbd(h1).lbctl(['doctor'], { mayFail: true });
    // Text for people has one warning for a dead host: that of gossip, or else that of the probes.
    assert.equal(
      doctor.stdout.match(/h3 (is suspected|is dead|is not serving|does not answer probes)/g)?.length,
      1,
      doctor.stdout,
    );
    await cluster.lab.segment().connect(h3);
    await long.closeAndAssert();
    await cluster.joined();
    await untilRules(cluster.hosts, false);
    await nodes.resetConnections();
  });

  test('get no new connections, and their connections are reset when the Node is NotReady, while others continue', async () => {
    const long = await LongConnections.open(cluster.client, vips.v4, LONG);
    const { hanging } = await nodes.connectionsOn(h3);
    assert.notEqual(hanging, 0);
    const waiting = await Promise.all(
      [vips.v6, vips.routed].map((vip) => cluster.client.spawn(['python3', '-c', WAITING_CLIENT, vip])),
    );
    for (const client of waiting) await client.waitForLine(/waiting/);
    const idle = (await nodes.connectionsOn(h3)).hanging - hanging;
    await cluster.lab.segment().disconnect(h3);
    await untilRules(living(), true);
    for (const vip of served()) assert.equal(await answering(vip), 'h1 h2', vip);
    assert.equal(await answering(vips.routed, h1), 'h1 h2', 'from a program on a node');
    await cluster.setReady([h3], false);
    await long.closeAndAssert({ ended: hanging });
    const resets = () => waiting.flatMap(({ lines }) => lines).filter(({ text }) => text === 'reset').length;
    await waitFor(() => resets() === idle, { describe: `${idle} resets of clients that only wait` });
  });

  test('lbctl explain says which Services avoid them, and why others do not', async () => {
    assert.deepEqual(await explain('v4'), { nodes: ['h3'] });
    assert.deepEqual(await explain('sticky'), { nodes: ['h3'] });
    const lonely = await explain('lonely');
    assert.deepEqual(lonely?.nodes, ['h3']);
    assert.match(lonely?.reason ?? '', /no ready pod/);
    const stdout = await listed(h1, 'set ip lbd-dead-nodes vips');
    const expected = [vips.v4, vips.spread, vips.routed, vips.guarded, vips.sticky];
    assert.deepEqual(stdout.match(/\d+(\.\d+){3}/g)?.sort(), expected.sort());
  });

  test('clients outside the source ranges are left to kube-proxy', async () => {
    // The stand-in for kube-proxy has no rule for this VIP, so only lbd's rules can reach a pod.
    assert.equal(await answering(vips.guarded), 'h1 h2');
    await assert.rejects(
      answering(vips.guarded, cluster.lab.host('stranger')),
      /ConnectionRefused|timed out/,
    );
  });

  test('the rules work beside iptables mode, with a firewall that forwards only what kube-proxy accepts', async () => {
    await nodes.serveByIptables(policies());
    const firewall = (script: string) => Promise.all(living().map((each) => each.run(['sh', '-ec', script])));
    await firewall('iptables -P FORWARD DROP');
    // As a CNI does, for connections between nodes.
    for (const each of living()) await firewall(`iptables -A FORWARD -s ${each.ip} -j ACCEPT`);
    for (const vip of served()) assert.equal(await answering(vip), 'h1 h2', vip);
    await firewall('iptables -P FORWARD ACCEPT');
  });

  test('a reload turns the rules off and on, and they vanish when lbd exits', async () => {
    const lbd = cluster.lbd(h1);
    await lbd.reload(`${cluster.toml(h1)}\n[dead_nodes]\nenabled = false\n`);
    await untilRules([h1], false);
    assert.match((await explain('v4'))?.reason ?? '', /\[dead_nodes\] enabled/);
    await lbd.reload(cluster.toml(h1));
    await untilRules([h1], true);
    await lbd.stop('SIGKILL');
    await untilRules([h1], false);
    await cluster.startLbd(h1);
  });

  test('they get connections again when the node returns', async () => {
    await cluster.lab.segment().connect(h3);
    await cluster.joined();
    await untilRules(cluster.hosts, false);
    assert.equal(await answering(vips.routed), 'h1 h2 h3');
  });

  test('a node without a running lbd keeps its connections, with a new MAC and a switch that drops probes from 0.0.0.0', async () => {
    await nodes.resetConnections();
    await cluster.lab.segment().drop({ match: 'arp saddr ip 0.0.0.0' });
    await cluster.lbd(h3).stop('SIGKILL');
    await cluster
      .lbd(h2)
      .waitForStatus(
        ({ election }) => election?.members.some(({ name, state }) => name === 'h3' && state !== 'alive'),
        { describe: 'h2 to miss h3' },
      );
    await h3.ipBatch([`link set eth0 address ${NEW_MAC}`]);
    for (const host of living()) await host.ipBatch([`neigh flush to ${h3.ip}`]);
    await h3.run(['nft', '-f', '-'], { stdin: countProbes(h2) });
    const probes = async () => Number(/packets (\d+)/.exec(await listed(h3, 'table arp probes'))?.[1]);
    await waitFor(async () => (await probes()) >= 2, { describe: 'h2 to probe the new MAC' });
    assert.equal(await hasRules(h2), false);
    assert.equal(await answering(vips.routed), 'h1 h2 h3');
  });

  test('reset_early resets connections when the kernel of that node is silent, without an API server', async () => {
    await nodes.resetConnections();
    await cluster.lbd(h2).reload(`${cluster.toml(h2)}\n[dead_nodes]\nreset_early = true\n`);
    const long = await LongConnections.open(cluster.client, vips.routed, LONG);
    const { hanging } = await nodes.connectionsOn(h3);
    const resets = async () =>
      (await cluster.lbd(h2).lbctl(['events'])).stdout.split('from conntrack').length;
    const earlier = await resets();
    await cluster.lab.apiServer.stop();
    await cluster.lab.segment().disconnect(h3);
    // Until then, a new UDP flow could reuse the port of one that went to h3, and follow it.
    await waitFor(async () => (await resets()) > earlier, { describe: 'h2 to reset the flows to h3' });
    await long.closeAndAssert({ ended: hanging });
    assert.equal(await answering(vips.routed), 'h1 h2');
  });
});
