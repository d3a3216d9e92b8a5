import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { listed } from '../../support/nft-listing.ts';
import { explanationOf, waitForNoProblem, waitForProblem } from '../../support/outcomes.ts';
import { inPod } from '../../support/probe-lab.ts';
import { POOL, SKIP } from '../../support/scenario.ts';
import { Nodes, podOf } from '../../support/stand-ins/kube-proxy.ts';
import { sleep, TIMEOUT_MS, waitFor } from '../../support/wait.ts';

const PORTS = ['TCP', 'UDP'].map((protocol) => ({ name: protocol.toLowerCase(), protocol, port: 80 }));
const ROUTED = '198.51.100.1';
const SECOND_POD = '10.244.1.3';

/**
 * Opens 24 TCP connections at once, and prints who answered and which source that pod saw. A SYN that gets no answer is retransmitted
 * until the timeout. With a further argument, it then opens as many UDP flows, and fails if one gets no answer.
 */
const CLIENT = `
import socket, sys
from concurrent.futures import ThreadPoolExecutor
vip = sys.argv[1]; socket.setdefaulttimeout(${TIMEOUT_MS / 2_000})
def ask(_):
    try: tcp = socket.create_connection((vip, 80))
    except ConnectionRefusedError: return 'refused'
    tcp.send(b'GET /'); words = tcp.makefile().read().split()
    return words[-1] + ':' + words[-2].removeprefix('::ffff:')
print(*sorted(set(ThreadPoolExecutor(24).map(ask, range(24)))), end='')
for _ in range(24 if sys.argv[2:] else 0):
    udp = socket.socket(socket.AF_INET6 if ':' in vip else socket.AF_INET, socket.SOCK_DGRAM)
    udp.connect((vip, 80)); udp.send(b'x'); udp.recv(1)
`;

const COUNT_TESTS =
  'table inet tests { chain output { type filter hook output priority 0; tcp dport 8080 tcp flags syn counter; }; }';

describe('ready pods that do not answer', { skip: SKIP }, () => {
  let cluster: Cluster;
  let h1: LabHost;
  let h2: LabHost;
  let neighbour: LabHost;
  let vips: Record<'v4' | 'v6' | 'spread' | 'routed' | 'local' | 'sticky', string>;

  async function create(name: string, spec = {}, annotations = {}, morePods: readonly string[] = []) {
    const { api } = cluster.lab;
    await api.createService({
      name,
      annotations: { 'lbd.io/pool': 'default', ...annotations },
      spec: { ports: PORTS, ...spec },
    });
    const [ip = ''] = (await api.waitForAddresses(name)).addresses;
    const pods = [[podOf(ip, 1), 'h1'], [podOf(ip, 2), 'h2'], ...morePods.map((pod) => [pod, 'h1'])];
    await api.expect('POST', '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices', {
      apiVersion: 'discovery.k8s.io/v1',
      kind: 'EndpointSlice',
      metadata: { name, labels: { 'kubernetes.io/service-name': name } },
      addressType: ip.includes(':') ? 'IPv6' : 'IPv4',
      ports: PORTS.map((port) => ({ ...port, port: 8080 })),
      endpoints: pods.map(([pod, nodeName], at) => ({
        addresses: [pod],
        nodeName,
        targetRef: { kind: 'Pod', name: `${name}-${at + 1}` },
      })),
    });
    return ip;
  }

  const ask = async (vip: string, from = cluster.client, ...more: readonly string[]) =>
    (await from.run(['python3', '-c', CLIENT, vip, ...more])).stdout;
  const nodesOf = async (...args: Parameters<typeof ask>) =>
    [...new Set((await ask(...args)).match(/h\d|refused/g))].join(' ');
  const tablesOn = async (host: LabHost) => (await host.run(['nft', 'list', 'tables'])).stdout;
  const breakH2 = () =>
    h2.run([
      'nft',
      'table inet broken { chain c { type filter hook forward priority 0; oifname pod0 drop; }; }',
    ]);
  async function repairH2(): Promise<void> {
    await h2.run(['nft', 'delete table inet broken']);
    await waitForNoProblem(cluster.lbd(h1), 'pods-avoided');
  }

  before(async () => {
    cluster = await Cluster.start({
      hosts: 2,
      others: ['neighbour'],
      pool: [...POOL, 'fd77::200-fd77::220'],
      toml: `[kubernetes]\nverify_forwarding = false\n[metrics]\nlisten = "127.0.0.1:7472"\n[[pool]]\nname = "routed"\naddresses = ["${ROUTED}/32"]\n`,
    });
    [h1, h2, neighbour] = [cluster.lab.host('h1'), cluster.lab.host('h2'), cluster.lab.host('neighbour')];
    await cluster.createNodes();
    await cluster.setReady(cluster.hosts, true);
    const nodes = await Nodes.start(cluster.hosts, undefined);
    await h1.run([...inPod(h1), 'ip', 'addr', 'add', `${SECOND_POD}/24`, 'dev', 'eth0']);
    await cluster.startAll();
    await cluster.drain(h2);
    vips = {
      v4: await create('v4'),
      v6: await create('v6', { ipFamilies: ['IPv6'] }),
      spread: await create('spread', {}, { 'lbd.io/spread': 'true' }),
      routed: await create('routed', {}, { 'lbd.io/pool': 'routed' }),
      local: await create('local', { externalTrafficPolicy: 'Local' }, {}, [SECOND_POD]),
      sticky: await create('sticky', { sessionAffinity: 'ClientIP' }),
    };
    await cluster.client.run(['ip', 'route', 'add', ROUTED, 'via', h1.ip]);
    await nodes.serve(
      Object.fromEntries([vips.v4, vips.v6, vips.spread, vips.routed].map((vip) => [vip, 'Cluster'])),
    );
    // kube-proxy's choice among a node's own pods, and its memory of two clients' pods.
    await h1.run(['nft', '-f', '-'], {
      stdin: `table ip choices { chain c { type nat hook prerouting priority dstnat
        ip daddr ${vips.local} tcp dport 80 dnat ip to numgen random mod 2 map { 0 : 10.244.1.2 . 8080, 1 : ${SECOND_POD} . 8080 }
        ip daddr ${vips.sticky} tcp dport 80 meta mark set 0x4000 dnat ip to ip saddr map { ${cluster.client.ip} : 10.244.2.2 . 8080, ${neighbour.ip} : 10.244.1.2 . 8080 }
      }; }`,
    });
    for (const vip of [vips.v4, vips.v6, vips.spread, vips.local, vips.sticky]) await cluster.ownerOf(vip);
    await waitFor(
      async () =>
        (await tablesOn(h1)).includes('ip6 lbd-observer') &&
        (await listed(h1, 'set ip lbd-observer pod-vips')).includes(vips.sticky),
      {
        describe: 'the observer',
      },
    );
  });
  after(() => cluster?.close());

  test('while clients are answered, lbd sends nothing to a pod and chooses none', async () => {
    await h1.run(['nft', COUNT_TESTS]);
    for (const vip of [vips.v4, vips.v6]) assert.equal(await nodesOf(vip), 'h1 h2');
    await sleep(3_000);
    assert.match(await listed(h1, 'table inet tests'), /packets 0 /);
    assert.doesNotMatch(await tablesOn(h1), /lbd-dead-nodes/);
  });

  test('waiting SYNs reach another pod, UDP follows, lbd says so, and open connections survive', async () => {
    const long = await LongConnections.open(cluster.client, vips.routed, 20, 'idle');
    await breakH2();
    assert.equal(await nodesOf(vips.v4), 'h1');
    for (const vip of [vips.v6, vips.spread, vips.routed])
      assert.equal(await nodesOf(vip, cluster.client, 'udp'), 'h1', vip);

    const lbd = cluster.lbd(h1);
    await waitForProblem(lbd, 'pods-avoided', { service: 'default/v4', detail: /avoid v4-2 on h2/ });
    const pods = [{ name: 'v4-2', ip: '10.244.2.2', port: 8080, node: 'h2' }];
    assert.deepEqual((await explanationOf(lbd, 'v4')).services[0]?.silentPods, {
      count: 1,
      pods,
      node: 'h2',
    });
    assert.match((await lbd.lbctl(['explain', 'v4'])).stdout, /port 8080 of v4-2 \(10\.244\.2\.2\) on h2/);
    const metrics = await h1.run(['curl', '-s', '--noproxy', '*', 'http://127.0.0.1:7472/metrics']);
    assert.match(
      metrics.stdout,
      /^lbd_avoided_pod_ports\{name="default\/v4",backend="v4-2",backend_node="h2"\} 1$/m,
    );
    await waitFor(
      async () => (await cluster.lab.api.eventsOf('v4')).some((text) => /PodsAvoided.*v4-2 on h2/.test(text)),
      {
        describe: 'the Event',
      },
    );

    await repairH2();
    assert.equal(await nodesOf(vips.v4), 'h1 h2');
    assert.equal((await long.roundTrip()).alive, 20);
    await long.closeAndAssert();
  });

  test('with session affinity, only the clients of the silent pod are redirected, and they return', async () => {
    await breakH2();
    assert.deepEqual([await nodesOf(vips.sticky), await nodesOf(vips.sticky, neighbour)], ['h1', 'h1']);
    const moved = (await listed(h1, 'table ip lbd-dead-nodes')).match(/\S+(?= expires)/g);
    assert.deepEqual(moved, [cluster.client.ip]);
    await repairH2();
    assert.equal(await nodesOf(vips.sticky), 'h2');
  });

  test("with the policy Local, the node's other pod gets the connections, and still sees the client", async () => {
    const refuse = `table ip broken { chain c { type filter hook input priority 0; ip daddr ${SECOND_POD} tcp dport 8080 reject with tcp reset; }; }`;
    await h1.run([...inPod(h1), 'nft', refuse]);
    await waitFor(async () => (await ask(vips.local)) === `h1:${cluster.client.ip}`, {
      describe: 'no refusal',
    });
    await waitForProblem(cluster.lbd(h1), 'pods-avoided', {
      service: 'default/local',
      detail: /avoid local-3 /,
    });
    const fromPod = await h1.run([...inPod(h1), 'python3', '-c', CLIENT, vips.local]);
    assert.equal(fromPod.stdout, 'h1:10.244.1.1', 'hairpin traffic is masqueraded');
  });

  test('[dead_nodes] enabled = false removes both tables', async () => {
    await cluster.lbd(h1).reload(`${cluster.toml(h1)}\n[dead_nodes]\nenabled = false\n`);
    await waitFor(async () => !/lbd-(observer|dead-nodes)/.test(await tablesOn(h1)), {
      describe: 'no tables',
    });
    assert.equal(await nodesOf(vips.local), 'h1 refused');
  });
});
