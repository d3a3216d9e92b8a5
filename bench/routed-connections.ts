import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import { reloaded } from '../test/support/cluster-waits.ts';
import type { LabHost } from '../test/support/lab/lab-host.ts';
import { listed } from '../test/support/nft-listing.ts';
import { RING_VIPS, type RingLab, startRingLab, untilRing } from '../test/support/ring-lab.ts';
import { podOf } from '../test/support/stand-ins/kube-proxy.ts';
import { waitFor } from '../test/support/wait.ts';
import { type Figures, median, sized } from './harness.ts';

/**
 * The throughput of an upload to a routed VIP, without `[virtual] keep_connections`, with it, and on a detour. One process is both client and
 * pod, and the kernel carries each packet through all hosts on its CPU. A round takes the best of 100 samples, in bits per CPU time.
 */

const ROUNDS = sized(11, 1);
const BLOCKS = 10;

/** Arguments: the VIP, the client's and the pod's network namespace, and a number of blocks. For each line of input, prints Gbit/s. */
const UPLOAD = `
import ctypes, os, socket, sys, time
os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
def enter(path):
    if ctypes.CDLL(None).setns(os.open(path, os.O_RDONLY), 0): sys.exit('cannot enter ' + path)
enter(sys.argv[2])
client = socket.socket()
client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
enter(sys.argv[3])
listener = socket.create_server(('', 8443))
client.connect((sys.argv[1], 443))
pod, block, count = listener.accept()[0], bytes(32768), int(sys.argv[4])
def sample():
    begun = time.process_time()
    for _ in range(count): client.sendall(block); pod.recv(len(block), socket.MSG_WAITALL)
    return count * len(block) * 8e-9 / (time.process_time() - begun)
for line in sys.stdin: print(max(sample() for _ in range(100)), flush=True)
`;

export async function run(figures: Figures): Promise<void> {
  const lab = await startRingLab();
  const { cluster } = lab;
  const [h1, h2, h3] = [cluster.lab.host('h1'), cluster.lab.host('h2'), cluster.lab.host('h3')];
  const enterAt = (host: LabHost) => lab.setPods([host]).then(() => lab.routedTo([host]));
  const record = (name: string, values: readonly number[], unit: string, target?: { atMost: number }) =>
    figures.record({
      bench: 'routed-connections',
      case: name,
      value: median(values),
      unit,
      target,
      against: '',
    });
  let upload: Awaited<ReturnType<typeof connect>> | undefined;
  try {
    await cluster.startAll();
    await enterAt(h1);
    upload = await connect(lab, h1);
    const rounds = [];
    for (let round = 0; round < ROUNDS; round++) {
      await reloaded(cluster.lbd(h1), `${cluster.toml(h1)}[virtual]\nkeep_connections = false\n`);
      await waitFor(async () => (await listed(h1, 'table ip lbd-ring')) === '', {
        describe: 'no ring',
        everyMs: 200,
      });
      const off = await upload.measure();
      await reloaded(cluster.lbd(h1), cluster.toml(h1));
      await untilRing(cluster.hosts);
      rounds.push({ off, on: await upload.measure() });
    }
    record(
      'without the key',
      rounds.map(({ off }) => off),
      'Gbit/s',
    );
    record(
      'without a detour',
      rounds.map(({ on }) => on),
      'Gbit/s',
    );
    record(
      'cost without a detour',
      rounds.map(({ off, on }) => 100 * (off / on - 1)),
      '%',
      { atMost: 5 },
    );
    for (const [name, entry] of [
      ['one hop', h3],
      ['two hops', h2],
    ] as const) {
      await enterAt(entry);
      record(`a detour of ${name}`, await Array.fromAsync({ length: ROUNDS }, upload.measure), 'Gbit/s');
    }
  } finally {
    upload?.close();
    await cluster.close();
  }
}

/** Connects to the first node's pod. */
async function connect({ cluster: { client } }: RingLab, node: LabHost) {
  const [vip] = RING_VIPS;
  const toPod = `ip daddr ${vip} tcp dport 443 dnat to ${podOf(vip, 1)}:8443`;
  await node.run([
    'nft',
    `table ip bench { chain pre { type nat hook prerouting priority -110; ${toPod}; }; }`,
  ]);
  // Without segmentation offload, each packet of 1,500 bytes passes the rules, which is the worst case.
  await client.ipBatch(['link set eth0 gso_max_segs 1']);
  const namespaces = [`/proc/${client.pid}/ns/net`, node.outside(`/run/netns/pod-${node.name}`)];
  const program = spawn('python3', ['-c', UPLOAD, vip, ...namespaces, String(BLOCKS)], {
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  const lines = createInterface(program.stdout)[Symbol.asyncIterator]();
  return {
    close: () => program.kill(),
    async measure(): Promise<number> {
      program.stdin.write('\n');
      return Number((await lines.next()).value ?? assert.fail('the upload failed'));
    },
  };
}
