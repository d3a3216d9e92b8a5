import assert from 'node:assert/strict';
import { after, afterEach, before, describe, test } from 'node:test';
import { LongConnections } from '../support/clients/long-connections.ts';
import { Prober } from '../support/clients/prober.ts';
import { missingPrograms } from '../support/kubernetes-programs.ts';
import type { LabProcess } from '../support/lab/lab-process.ts';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { waitFor } from '../support/wait.ts';
import { CONFIG, IpvsCluster, PORTS, UDP_PORT } from './support/ipvs/cluster.ts';
import { type IpvsNode, SLOWLY } from './support/ipvs/node.ts';
import { SKIP } from './support/requirements.ts';
import { ROUTED } from './support/story.ts';

const [WEB, WEB6, LOCAL, SPREAD] = ['10.77.0.200', 'fd77::200', '10.77.0.201', '10.77.0.202'];
const LAYER2_VIPS = [WEB, WEB6, LOCAL, SPREAD];
const VIPS = [...LAYER2_VIPS, ROUTED.ip];
const [PROBED, PROBED6] = ['10.77.0.203', 'fd77::203'];

const PROBE_MS = 250;
/** A server that answers with the client's IP. */
const SHOW_SOURCE = `require('node:net').createServer((socket) => socket.end(socket.remoteAddress))
  .listen(8000, '0.0.0.0', () => console.log('listening'))`;
const STEADY_CLIENTS = `while sleep 0.3; do for ip in ${PROBED} ${PROBED6}; do
  timeout 2 bash -c "echo >/dev/udp/$ip/82; cat </dev/tcp/$ip/81" &>/dev/null &
done; done`;
/** Counts the SYNs that other nodes send to these VIPs. */
const COUNT_PROBES = `table inet test { counter probes { }; chain count { type filter hook prerouting priority raw;
  iifname eth0 tcp flags syn / syn,ack ip saddr 10.77.0.111-10.77.0.113 ip daddr ${PROBED} counter name probes;
  iifname eth0 tcp flags syn / syn,ack ip6 saddr fd77::111-fd77::113 ip6 daddr ${PROBED6} counter name probes; }; }`;

const skip = SKIP || missingPrograms('kube-proxy', 'kube-apiserver', 'etcd');

async function showLogsOfFailure(t: object, { nodes }: IpvsCluster): Promise<void> {
  if ('passed' in t && !t.passed)
    for (const node of nodes) console.log(node.name, JSON.stringify((await node.log()).slice(-30)));
}

/** The tests depend on their order: each sync of kube-proxy takes many seconds here. */
describe('three nodes with kube-proxy in IPVS mode', { skip }, () => {
  let cluster: IpvsCluster;
  let n1: IpvsNode;
  let n2: IpvsNode;
  let n3: IpvsNode;
  let prober: Prober;

  before(async () => {
    cluster = await IpvsCluster.start();
    [n1, n2, n3] = cluster.nodes;
    const local = { externalTrafficPolicy: 'Local' };
    await serve('web', `${WEB},${WEB6}`, {}, { ipFamilyPolicy: 'RequireDualStack' }, [n2]);
    await serve('local', LOCAL, { 'lbd.io/egress': 'true' }, local, [n1, n2]);
    await serve('spread', SPREAD, { 'lbd.io/spread': 'true' }, local, cluster.nodes);
    await serve('routed', ROUTED.ip, { 'lbd.io/pool': 'routed' }, {}, [n2]);
    await n1.startLbd();
    await n1.holds(...LAYER2_VIPS);
    await Promise.all([n2.startLbd(), n3.startLbd()]);
    await Promise.all(cluster.nodes.map((node) => node.startProxy()));
    for (const node of cluster.nodes) await node.forwards();
    await cluster.client.ipBatch([`route add ${ROUTED.prefix} via ${n1.ip}`]);
    prober = await Prober.start(cluster.client, { addresses: [WEB, WEB6], intervalMs: PROBE_MS });
  });
  afterEach((t) => showLogsOfFailure(t, cluster));
  after(() => cluster?.lab.close());

  function serve(
    name: string,
    addresses: string,
    annotations: Readonly<Record<string, string>>,
    spec: Readonly<Record<string, string>>,
    nodes: readonly IpvsNode[],
  ): Promise<void> {
    return cluster.createService(
      { name, annotations: { 'lbd.io/addresses': addresses, ...annotations }, spec },
      nodes,
    );
  }

  /** The nodes that have answered ARP or NDP for the VIP since `sinceMs`. Waits for twelve new answers. */
  async function answerers(ip: string, sinceMs = labTimeMs()): Promise<readonly string[]> {
    const count = prober.answers(ip).length + 12;
    await waitFor(() => prober.answers(ip).length >= count, { ...SLOWLY, describe: `answers for ${ip}` });
    const macs = new Set(prober.answers(ip).flatMap(({ atMs, mac }) => (atMs >= sinceMs ? [mac] : [])));
    return cluster.nodes.filter(({ mac }) => macs.has(mac)).map(({ name }) => name);
  }

  /** The node that answers for the VIP after `former`. */
  async function nextOwner(ip: string, former: IpvsNode): Promise<IpvsNode> {
    const { mac } = await prober.firstAnswer(ip, { ...SLOWLY, sinceMs: labTimeMs(), notOf: former.mac });
    const owner = cluster.nodes.find((node) => node.mac === mac);
    assert.ok(owner, mac);
    return owner;
  }

  test('only the owner answers ARP and NDP, although the other nodes have each VIP on kube-ipvs0', async () => {
    // kube-proxy leaves out an address that is on another link.
    assert.deepEqual(new Set(await n1.linksWith(LAYER2_VIPS)), new Set(['eth0']));
    for (const node of [n2, n3])
      assert.deepEqual(new Set(await node.linksWith(LAYER2_VIPS)), new Set(['kube-ipvs0']));
    assert.equal(await n3.output('cat /proc/sys/net/ipv4/conf/all/arp_ignore'), '0');
    for (const ip of [WEB, WEB6]) assert.deepEqual(await answerers(ip, 0), ['n1']);
  });

  test('a client reaches pods through each kind of VIP, with its own IP if the policy is Local', async () => {
    assert.deepEqual(await cluster.ask(WEB), { node: 'n2', source: n1.ip });
    assert.deepEqual(await cluster.ask(WEB6), { node: 'n2', source: n1.ip6 });
    assert.deepEqual(await cluster.ask(LOCAL), { node: 'n1', source: cluster.client.ip });
    assert.deepEqual(await cluster.ask(ROUTED.ip), { node: 'n2', source: n1.ip });
  });

  test("service_ports_only closes the host's ports and NodePorts at a VIP", async () => {
    const { spec } = await cluster.lab.lab.api.getService('web');
    const [, { nodePort } = { nodePort: 0 }] = spec['ports'] as readonly { readonly nodePort: number }[];
    const connect = async (ip: string, port: number, seconds: number) =>
      (
        await cluster.client.run(['timeout', String(seconds), 'bash', '-c', `: </dev/tcp/${ip}/${port}`], {
          mayFail: true,
        })
      ).code;
    // 10256 is kube-proxy's health port. `timeout` exits with 124.
    for (const port of [10_256, nodePort]) {
      const startedMs = performance.now();
      assert.equal(await connect(n1.ip, port, 50), 0, `port ${port} of the host`);
      // Wait much longer than an open port has just needed.
      const seconds = 2 + (5 * (performance.now() - startedMs)) / 1_000;
      assert.equal(await connect(WEB, port, seconds), 124, `port ${port} of the VIP`);
    }
  });

  test('all nodes serve an active-active VIP', async () => {
    const nodes = new Set<string>();
    await waitFor(
      async () => {
        const { node, source } = await cluster.ask(SPREAD);
        if (source === cluster.client.ip) nodes.add(node);
        return nodes.size === 3;
      },
      { ...SLOWLY, describe: 'an answer from each node' },
    );
  });

  test('pods use their egress IP, on its owner and on another node', async () => {
    const server = await cluster.client.spawn([process.execPath, '-e', SHOW_SOURCE]);
    await server.waitForLine(/listening/);
    const ask = `timeout 5 bash -c 'cat </dev/tcp/${cluster.client.ip}/8000'`;
    for (const node of [n1, n2])
      await waitFor(async () => (await node.inPod(ask)) === LOCAL, {
        ...SLOWLY,
        describe: `the egress IP on ${node.name}`,
      });
    await server.stop('SIGKILL');
  });

  test('status and doctor blame nothing on IPVS, and check and explain name what IPVS lacks', async () => {
    assert.deepEqual(
      (await n3.status()).problems.map(({ text }) => text).filter((text) => !/insecure|advertis/.test(text)),
      [],
    );
    const doctor = (await n3.run('lbctl doctor', { mayFail: true })).stdout;
    assert.doesNotMatch(doctor, /^ERROR/m);
    assert.match(doctor, /kube-proxy in mode ipvs/);
    assert.match(doctor, /4 VIPs probed: no duplicate owners/);
    const check = (await n3.run('lbctl check', { mayFail: true })).stdout;
    assert.match(check, /^no errors/m);
    assert.match(check, /Dead node avoidance is not available with IPVS.\n.*ipvs\.strictARP/);
    assert.match(await n3.output('lbctl explain default/web'), /kube-proxy runs in IPVS mode/);
  });

  test("a second node answers ARP without lbd's sysctls, until lbd enforces them again", async () => {
    const machine = cluster.lab.machine();
    const directory = '/proc/sys/net/ipv4/conf/eth0';
    await machine.writeFile('/etc/lbd.toml', `${CONFIG}\n[arp]\nenforce_sysctls = false\n`);
    await n3.reloadLbd();
    await n3.logged('config.reloaded');
    await n3.run(`bash -c 'echo 0 >${directory}/arp_ignore'`);
    assert.deepEqual(await answerers(WEB), ['n1', 'n3']);
    assert.deepEqual(await answerers(WEB6), ['n1']);
    await machine.writeFile('/etc/lbd.toml', CONFIG);
    await n3.reloadLbd();
    await waitFor(async () => (await answerers(WEB)).join() === 'n1', { ...SLOWLY, describe: 'one answer' });
    await cluster.client.ipBatch(['neigh flush all']);
  });

  test('a restart of lbd and kube-proxy moves no VIP and resets no connection', async () => {
    const sinceMs = labTimeMs();
    const connections = await LongConnections.open(cluster.client, WEB, 1);
    await n1.stop('lbd', 'KILL');
    await n1.startLbd();
    await n1.stop('kube-proxy');
    await n1.startProxy();
    await connections.closeAndAssert();
    assert.deepEqual(await n1.linksWith(VIPS), ['eth0', 'eth0', 'eth0', 'eth0', 'kube-lb0']);
    for (const ip of [WEB, WEB6]) assert.deepEqual(await answerers(ip, sinceMs), ['n1']);
  });

  test("connections survive a drain and a stop, also before kube-proxy's next sync", async () => {
    const all = await Promise.all(
      [WEB, WEB6, ROUTED.ip].map((ip) => LongConnections.open(cluster.client, ip, 1)),
    );
    const spread = await LongConnections.open(cluster.client, SPREAD, 6);
    const survive = async (step: string): Promise<void> => {
      const outcomes = await Promise.all(all.map((connections) => connections.roundTrip()));
      assert.deepEqual(
        outcomes.map(({ alive }) => alive),
        [1, 1, 1],
        `${step}: ${JSON.stringify(outcomes)}`,
      );
    };
    assert.match(await n1.output('lbctl drain --wait=10m'), /still serves \d+ connections/);
    assert.deepEqual(await n1.linksWith(VIPS), ['', '', '', '', '']);
    await survive('drained');
    await spread.closeAndAssert();
    assert.equal((await cluster.ask(LOCAL)).node, 'n2');
    await n1.stop('lbd');
    await n1.run('env SERVICE_RESULT=success lbd cleanup --unless-restarting');
    await survive('stopped');
    await n1.stop('kube-proxy');
    await n1.startProxy();
    assert.match(await n1.output('lbd cleanup'), /^removed lbd-ipvs /m);
    assert.equal(await n1.output('ip -6 route show table local proto 108'), '');
    assert.deepEqual(
      await n1.linksWith(VIPS),
      VIPS.map(() => 'kube-ipvs0'),
    );
    await survive('synced');
    await Promise.all(all.map((connections) => connections.close()));
    await n1.startLbd();
    await n1.run('lbctl undrain');
  });

  // The connectivity tests for n1 may pass before kube-proxy starts, or fail while only some nodes have it. Those for the new owner cannot.
  test('the connectivity tests for active-active pass after the VIP has moved', async () => {
    const nodes = new Set<string>();
    await waitFor(async () => nodes.add((await cluster.ask(SPREAD)).node).size === 3, {
      ...SLOWLY,
      everyMs: 200,
      describe: 'an answer from each node',
    });
    for (const node of [n2, n3])
      assert.deepEqual(
        (await node.log()).filter(
          (line) => line.event === 'test-connection.failed' && line['member'] !== n1.name,
        ),
        [],
      );
  });

  test('a VIP fails over when its owner loses power, and the owner waits for kube-proxy after its boot', async () => {
    const owner = await nextOwner(WEB, n1);
    await owner.power('off');
    const next = await nextOwner(WEB, owner);
    assert.deepEqual(await answerers(WEB), [next.name]);
    await owner.power('on');
    assert.equal((await cluster.ask(WEB)).node, 'n2');
    await owner.startLbd();
    await waitFor(async () => /kube-proxy|NodePort/.test((await owner.status()).host.waitsFor ?? ''), {
      ...SLOWLY,
      describe: 'the boot test to wait for kube-proxy',
    });
    await owner.startProxy();
    assert.equal((await owner.logged('host.forwards'))['note'], undefined);
  });
});

/** It has its own cluster, because a port gets its first probe only once, and the fault moves all VIPs. */
describe('the Service probe with kube-proxy in IPVS mode', { skip }, () => {
  let cluster: IpvsCluster;
  let n1: IpvsNode;
  let n3: IpvsNode;
  let clients: LabProcess;

  before(async () => {
    cluster = await IpvsCluster.start();
    [n1, , n3] = cluster.nodes;
    const annotations = { 'lbd.io/addresses': `${PROBED},${PROBED6}` };
    const spec = { ipFamilyPolicy: 'RequireDualStack', ports: [...PORTS, UDP_PORT] };
    await cluster.createService({ name: 'probed', annotations, spec }, cluster.nodes);
    await n1.startLbd();
    await n1.holds(PROBED, PROBED6);
    await Promise.all(cluster.nodes.slice(1).map((node) => node.startLbd()));
    await Promise.all(cluster.nodes.map((node) => node.startProxy()));
    for (const node of cluster.nodes) {
      await node.forwards();
      await node.run(`nft '${COUNT_PROBES}'`);
    }
    clients = await cluster.client.spawn(['bash', '-c', STEADY_CLIENTS]);
  });
  afterEach((t) => showLogsOfFailure(t, cluster));
  after(() => cluster?.lab.close());

  function ownerOf(ip: string): Promise<IpvsNode> {
    const find = async () => {
      for (const node of cluster.nodes) if ((await node.linksWith([ip])).join().includes('eth0')) return node;
      return undefined;
    };
    return waitFor(find, { ...SLOWLY, describe: `an owner of ${ip}` });
  }

  async function probeCount(): Promise<number> {
    let count = 0;
    for (const node of cluster.nodes)
      count += Number(/packets (\d+)/.exec(await node.output('nft list counter inet test probes'))?.[1]);
    return count;
  }

  test('clients that are served cause one probe of each TCP port, and no more', async () => {
    await waitFor(async () => (await probeCount()) >= 2, { ...SLOWLY, describe: 'the first probes' });
    // By the machine's clock. Failing clients cause probes within 2 s.
    await n1.run('sleep 10');
    assert.equal(await probeCount(), 2);
  });

  test('the VIP leaves an owner whose forward chain drops everything, and its clients are served again', async () => {
    const owner = await ownerOf(PROBED);
    await owner.run("nft 'table inet fault { chain fault { type filter hook forward priority 0; drop; }; }'");
    await waitFor(async () => (await ownerOf(PROBED)) !== owner, {
      ...SLOWLY,
      describe: 'the VIP to move',
    });
    await owner.logged('probe-failed');
    assert.notEqual(await ownerOf(PROBED), owner);
    // IPVS still sends a third of the connections to the pod of the broken node.
    await waitFor(() => cluster.ask(PROBED), { ...SLOWLY, describe: 'an answer' });
    await owner.run('nft delete table inet fault');
  });

  test('doctor probes through each node, but not with the scheduler sh', async () => {
    const doctor = async () => (await n3.run('lbctl doctor default/probed', { mayFail: true })).stdout;
    await clients.stop('SIGKILL');
    const report = await doctor();
    for (const { name } of cluster.nodes)
      assert.match(report, new RegExp(`port 81 through ${name} .* [1-9]\\d* of \\d+ probes answered`));
    await cluster.setScheduler('sh');
    await n3.stop('kube-proxy');
    await n3.startProxy();
    await waitFor(async () => /with the IPVS scheduler sh, all probes/.test(await doctor()), {
      ...SLOWLY,
      describe: 'the reason',
    });
  });
});
