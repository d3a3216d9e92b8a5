import type { Explanation } from '../src/daemon/types.ts';
import { Cluster } from '../test/support/cluster.ts';
import type { LabHost } from '../test/support/lab/lab-host.ts';
import { Nodes } from '../test/support/stand-ins/kube-proxy.ts';
import { DEFAULT_TIMERS } from '../test/support/timers.ts';
import { waitFor } from '../test/support/wait.ts';
import { type Figures, median, sized } from './harness.ts';

/**
 * The processor time of a packet that the owner of a shared address passes on, and of one that it serves. One processor sends datagrams as fast
 * as it can, and the kernel carries each to its end before the next one: so the time per packet is processor time. The time that a packet takes
 * to another host without lbd's rules is subtracted.
 */

const PACKETS = sized(300_000, 1_000);
const ROUNDS = sized(9, 1);
const SERVICES = sized(1_000, 3);
const CLIENTS = 12;

/** Sends datagrams of 64 bytes from an own address to another one, and prints the time that each took in µs. */
const SEND = `
import os, socket, sys, time
os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
own, to, count = sys.argv[1], sys.argv[2], int(sys.argv[3])
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.bind((own, 0)); s.connect((to, 80))
data = b'x' * 64
begun = time.perf_counter()
for _ in range(count): s.send(data)
print((time.perf_counter() - begun) / count * 1e6)
`;

/** Drops datagrams when they arrive. */
function dropAt(device: string, port: number): string {
  return `table netdev bench {
    chain in { type filter hook ingress device ${device} priority -10; udp dport ${port} drop; }
  }`;
}

export async function run(figures: Figures): Promise<void> {
  const cluster = await Cluster.start({ timers: DEFAULT_TIMERS, hosts: 2, toml: '[local]\nspread = true\n' });
  try {
    const nodes = await Nodes.start(cluster.hosts);
    await cluster.startAll();
    const ports = ['TCP', 'UDP'].map((protocol) => ({ name: protocol.toLowerCase(), protocol, port: 80 }));
    const { ip, owner } = await cluster.serve({ name: 'packets', spec: { ports } });
    const others = Array.from({ length: SERVICES }, (_, at) => `10.99.${at >> 8}.${at & 255}`);
    await nodes.serve(Object.fromEntries([ip, ...others].map((each) => [each, 'Local'])));
    const [other] = cluster.others(owner);
    if (other === undefined) throw new Error('expected two hosts');
    const { served, passed } = await clientsOf(cluster, owner, ip);
    // What follows is no part of the cost: the other host's own work, and that of the pod.
    await other.run(['nft', '-f', '-'], { stdin: dropAt('eth0', 80) });
    const pod = ['ip', 'netns', 'exec', `pod-${owner.name}`];
    await owner.run([...pod, 'nft', '-f', '-'], { stdin: dropAt('eth0', 8080) });
    const times = { base: [] as number[], passed: [] as number[], served: [] as number[] };
    const send = async (from: string, to: string) =>
      Number((await cluster.client.run(['python3', '-c', SEND, from, to, String(PACKETS)])).stdout);
    for (let round = 0; round < ROUNDS; round++) {
      times.base.push(await send(passed, other.ip));
      times.passed.push(await send(passed, ip));
      times.served.push(await send(served, ip));
    }
    for (const way of ['passed', 'served'] as const)
      figures.record({
        bench: 'spread-packets',
        case: way === 'passed' ? 'a packet passed on' : 'a packet served: to the pod',
        value: median(times[way]) - median(times.base),
        unit: 'µs',
        target: undefined,
        against: `${median(times.base).toFixed(2)} µs to send one to another host`,
      });
  } finally {
    await cluster.close();
  }
}

/** An address of the client whose datagrams the owner serves, and one whose datagrams it passes on. */
async function clientsOf(cluster: Cluster, owner: LabHost, ip: string) {
  const own = Array.from({ length: CLIENTS }, (_, index) => `10.77.0.${101 + index}`);
  await cluster.client.ipBatch(own.map((address) => `addr add ${address}/24 dev eth0`));
  const hostOf = async (client: string) => {
    const { stdout } = await cluster.lbd(owner).lbctl(['explain', ip, '--from', `${client}:40000`, '--json']);
    const [address] = (JSON.parse(stdout) as Explanation).addresses;
    if (address?.sharing?.hosts.some(({ share }) => share === 0)) return undefined;
    return address?.client?.find(({ ports }) => ports.includes('UDP 80'))?.host;
  };
  return waitFor(
    async () => {
      const hosts = await Promise.all(own.map(hostOf));
      const served = own[hosts.indexOf(owner.name)];
      const passed = own[hosts.findIndex((host) => host !== undefined && host !== owner.name)];
      return served === undefined || passed === undefined ? undefined : { served, passed };
    },
    { describe: 'a share for each host' },
  );
}
