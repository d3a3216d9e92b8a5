import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import type { LabHost } from '../test/support/lab/lab-host.ts';
import { listed } from '../test/support/nft-listing.ts';
import { Nodes, podOf } from '../test/support/stand-ins/kube-proxy.ts';
import { waitFor } from '../test/support/wait.ts';
import { type Figures, median, sized } from './harness.ts';
import { startWideCluster } from './wide-cluster.ts';

/**
 * What lbd's default rules add to the CPU time of a TCP round trip and of a new connection. A node with lbd takes turns with one that has
 * only kube-proxy's rules. One process is both client and server, and the kernel carries each packet through all hosts on its CPU.
 */

const SERVICES = sized(1_000, 1);
const ROUNDS = sized(11, 1);
const SAMPLES = sized(50, 1);
const PLAIN_VIP = '10.77.63.1';

/** Prints the time of a round trip and of a connection in µs, each the best of several samples. */
const MEASURE = `
import ctypes, os, socket, struct, sys, time
os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
client_space, server_space, ip, port, samples = sys.argv[1:]
def enter(path):
    if ctypes.CDLL(None).setns(os.open(path, os.O_RDONLY), 0): sys.exit('cannot enter ' + path)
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
def sample(work):
    begun = time.process_time()
    for _ in range(100): work()
    return (time.process_time() - begun) * 1e4
print(*(min(sample(work) for _ in range(int(samples))) for work in (round_trip, connection)))
`;

/** The server's network namespace, and the IP and port to which the client connects. */
type Path = readonly [namespace: string, ip: string, port: string];

export async function run(figures: Figures): Promise<void> {
  const cluster = await startWideCluster({ hosts: 3 }, async () => {});
  try {
    const { lab, hosts, client } = cluster;
    const plain = lab.host('h3');
    const nodes = await Nodes.start(hosts);
    for (const host of cluster.others(plain)) await cluster.startLbd(host);
    await cluster.joined(cluster.others(plain));
    const spec = { ports: [{ port: 443 }] };
    for (let index = 1; index < SERVICES; index++)
      await lab.api.createService({ name: `web-${index}`, spec });
    const { ip, owner } = await cluster.serve({ name: 'web', spec });
    await waitFor(async () => (await listed(owner, 'table ip lbd-ports')).includes(ip), {
      describe: 'the port filter',
    });
    await nodes.serve({ [ip]: 'Local', [PLAIN_VIP]: 'Local' });
    await plain.ipBatch([`addr add ${PLAIN_VIP}/32 dev eth0`]);
    const toHost = ({ pid, ip }: LabHost): Path => [`/proc/${pid}/ns/net`, ip, '8443'];
    const pairs = {
      'a VIP': [await toPod(owner, ip), await toPod(plain, PLAIN_VIP)],
      "the node's own IP": [toHost(owner), toHost(plain)],
    } as const;
    for (const [to, [withLbd, without]] of Object.entries(pairs)) {
      const rounds = [];
      for (let round = 0; round < ROUNDS; round++)
        rounds.push({ withLbd: await measure(client, withLbd), without: await measure(client, without) });
      for (const work of ['round trip', 'connection'] as const)
        figures.record({
          bench: 'packets',
          case: `what lbd adds to a ${work} to ${to}`,
          value: median(rounds.map(({ withLbd, without }) => withLbd[work] - without[work])),
          unit: 'µs',
          target: undefined,
          against: `${median(rounds.map(({ without }) => without[work])).toFixed(1)} µs without lbd`,
        });
    }
  } finally {
    await cluster.close();
  }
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

async function measure(client: LabHost, path: Path) {
  const args = ['-c', MEASURE, `/proc/${client.pid}/ns/net`, ...path, String(SAMPLES)];
  const { stdout } = await promisify(execFile)('python3', args);
  const [roundTrip = Number.NaN, connection = Number.NaN] = stdout.split(' ').map(Number);
  return { 'round trip': roundTrip, connection };
}
