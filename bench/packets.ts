import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import type { Cluster } from '../test/support/cluster.ts';
import type { LabHost } from '../test/support/lab/lab-host.ts';
import { listed } from '../test/support/nft-listing.ts';
import { startNodes } from '../test/support/probe-lab.ts';
import { listPods, podOf } from '../test/support/stand-ins/kube-proxy.ts';
import { waitFor } from '../test/support/wait.ts';
import { type Figures, sized } from './harness.ts';
import { startWideCluster } from './wide-cluster.ts';

/**
 * What lbd's default rules add to the CPU time of a TCP round trip and of a new connection, and the observer's share of that. Three nodes
 * take turns: one with the defaults, one without the observer, and one with only kube-proxy's rules. One process is both client and
 * server, and the kernel carries each packet through all hosts on its CPU.
 */

const SERVICES = sized(1_000, 1);
const ROUNDS = sized(3_000, 3);
const WITHOUT_OBSERVER = '[dead_nodes]\nenabled = false\n[kubernetes]\nverify_forwarding = false\n';
/** The most that the observer may add, in percent. */
const GOALS = { 'round trip': 1, connection: 3 };
const SPEC = { ports: [{ port: 443 }] };
const PLAIN_VIP = '10.77.63.1';

/** Prints a line for each path, with the median time of a round trip and of a connection in µs. Short turns even out the machine's noise. */
const MEASURE = `
import ctypes, json, os, socket, statistics, struct, sys, time
os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
client_space, paths, rounds = json.loads(sys.argv[1])
def enter(path):
    if ctypes.CDLL(None).setns(os.open(path, os.O_RDONLY), 0): sys.exit('cannot enter ' + path)
def works_of(server_space, ip, port):
    enter(server_space)
    listener = socket.create_server(('', 8443))
    enter(client_space)
    def connect():
        client = socket.socket()
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack('ii', 1, 0))
        client.connect((ip, int(port)))
        return client, listener.accept()[0]
    client, server = connect()
    def round_trip(): client.send(b'x'); server.send(server.recv(1)); client.recv(1)
    def connection():
        for end in connect(): end.close()
    return [(round_trip, 50, []), (connection, 5, [])]
works = [works_of(*path) for path in paths]
for turn in range(rounds * len(works)):
    for work, count, samples in works[(turn + turn // len(works)) % len(works)]:
        work()
        begun = time.process_time()
        for _ in range(count): work()
        samples.append((time.process_time() - begun) * 1e6 / count)
for path in works: print(*(statistics.median(samples) for _, _, samples in path))
`;

/** The server's network namespace, and the IP and port to which the client connects. */
type Path = readonly [namespace: string, ip: string, port: string];

export async function run(figures: Figures): Promise<void> {
  const cluster = await startWideCluster({ hosts: 3 }, async () => {});
  try {
    const { lab, hosts, client } = cluster;
    const [usual, unobserved, plain] = [lab.host('h1'), lab.host('h2'), lab.host('h3')];
    const nodes = await startNodes(cluster);
    await cluster.startLbd(usual);
    await cluster.startLbd(unobserved, { toml: WITHOUT_OBSERVER + cluster.toml(unobserved) });
    await cluster.joined([usual, unobserved]);
    for (let index = 1; index < SERVICES; index++)
      await lab.api.createService({ name: `web-${index}`, spec: SPEC });
    const [observedVip, unobservedVip] = [await serveOn(cluster, usual), await serveOn(cluster, unobserved)];
    for (const set of ['ports', 'pod-vips'])
      await waitFor(async () => (await listed(usual, `set ip lbd-observer ${set}`)).includes(observedVip), {
        describe: 'the observer',
      });
    await nodes.serve({ [observedVip]: 'Local', [unobservedVip]: 'Local', [PLAIN_VIP]: 'Local' });
    await plain.ipBatch([`addr add ${PLAIN_VIP}/32 dev eth0`]);
    const paths = {
      'a VIP': [
        await toPod(usual, observedVip),
        await toPod(unobserved, unobservedVip),
        await toPod(plain, PLAIN_VIP),
      ],
      "the node's own IP": hosts.map(({ pid, ip }): Path => [`/proc/${pid}/ns/net`, ip, '8443']),
    };
    for (const [to, throughEach] of Object.entries(paths)) {
      const times = await measure(client, throughEach);
      for (const work of ['round trip', 'connection'] as const) {
        const [withAll = Number.NaN, withoutObserver = Number.NaN, withoutLbd = Number.NaN] = times.map(
          (each) => each[work],
        );
        figures.record({
          bench: 'packets',
          case: `what lbd adds to a ${work} to ${to}`,
          value: withAll - withoutLbd,
          unit: 'µs',
          target: undefined,
          against: `${withoutLbd.toFixed(1)} µs without lbd`,
        });
        figures.record({
          bench: 'packets',
          case: `what the observer adds to a ${work} to ${to}`,
          value: 100 * (withAll / withoutObserver - 1),
          unit: '%',
          target: { atMost: GOALS[work] },
          against: `${withoutObserver.toFixed(1)} µs without it`,
        });
      }
    }
  } finally {
    await cluster.close();
  }
}

/** Creates a Service with a pod on each node, and resolves with its VIP once `owner` filters it. */
async function serveOn(cluster: Cluster, owner: LabHost): Promise<string> {
  const { name } = owner;
  await cluster.labelNode(owner, { owner: name });
  const { ip } = await cluster.serve({
    name,
    spec: SPEC,
    annotations: { 'lbd.io/node-selector': `owner=${name}` },
  });
  await listPods(cluster.lab, name, ip, cluster.hosts);
  await waitFor(async () => (await listed(owner, 'table ip lbd-ports')).includes(ip), {
    describe: 'the port filter',
  });
  return ip;
}

/** Sends the VIP's port 443 to the node's own pod, whose usual server has port 80. */
async function toPod(node: LabHost, vip: string): Promise<Path> {
  const dnat = `ip daddr ${vip} tcp dport 443 dnat to ${podOf(vip, Number(node.name.slice(1)))}:8443`;
  await node.run([
    'nft',
    `table ip bench { chain pre { type nat hook prerouting priority -101; ${dnat}; }; }`,
  ]);
  return [node.outside(`/run/netns/pod-${node.name}`), vip, '443'];
}

async function measure(client: LabHost, paths: readonly Path[]) {
  const args = ['-c', MEASURE, JSON.stringify([`/proc/${client.pid}/ns/net`, paths, ROUNDS])];
  const { stdout } = await promisify(execFile)('python3', args);
  return stdout
    .trimEnd()
    .split('\n')
    .map((line) => {
      const [roundTrip = Number.NaN, connection = Number.NaN] = line.split(' ').map(Number);
      return { 'round trip': roundTrip, connection };
    });
}
