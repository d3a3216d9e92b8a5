import type { Explanation } from '../src/daemon/types.ts';
import { Cluster } from '../test/support/cluster.ts';
import type { LabHost } from '../test/support/lab/lab-host.ts';
import { Nodes } from '../test/support/stand-ins/kube-proxy.ts';
import { DEFAULT_TIMERS } from '../test/support/timers.ts';
import { waitFor } from '../test/support/wait.ts';
import { type Figures, median, sized } from './harness.ts';
import { type RequestTimes, requestTimes } from './request-times.ts';

/**
 * An address that three hosts serve together: how much longer a connection takes that the owner passes on than one that it serves itself. Real
 * binary, with rules like those of kube-proxy and a pod on each host.
 */

const REQUESTS = sized(2_000, 20);
const ROUNDS = sized(7, 1);
const PORTS = sized(24, 12);
const FIRST_PORT = 20_000;

export async function run(figures: Figures): Promise<void> {
  const cluster = await Cluster.start({ timers: DEFAULT_TIMERS, hosts: 3, toml: '[local]\nspread = true\n' });
  try {
    const nodes = await Nodes.start(cluster.hosts);
    await cluster.startAll();
    const { ip, owner } = await cluster.serve({ name: 'spread' });
    await nodes.serve({ [ip]: 'Local' });
    await shared(cluster, owner, ip);
    await measureTimes(figures, cluster, owner, ip);
  } finally {
    await cluster.close();
  }
}

async function explain(cluster: Cluster, owner: LabHost, ...args: readonly string[]) {
  const { stdout } = await cluster.lbd(owner).lbctl(['explain', ...args, '--json']);
  return (JSON.parse(stdout) as Explanation).addresses[0];
}

/** Waits until each host has its share. */
async function shared(cluster: Cluster, owner: LabHost, ip: string): Promise<void> {
  const hosts = async () => (await explain(cluster, owner, ip))?.sharing?.hosts ?? [];
  await waitFor(async () => (await hosts()).filter(({ share }) => share > 0).length === 3, {
    describe: 'a share for each host',
  });
}

async function measureTimes(figures: Figures, cluster: Cluster, owner: LabHost, ip: string): Promise<void> {
  const ports: Record<'served' | 'passed', number[]> = { served: [], passed: [] };
  for (let port = FIRST_PORT; port < FIRST_PORT + PORTS; port++) {
    const from = await explain(cluster, owner, ip, '--from', `${cluster.client.ip}:${port}`);
    ports[from?.client?.[0]?.host === owner.name ? 'served' : 'passed'].push(port);
  }
  const times = { served: [] as RequestTimes[], passed: [] as RequestTimes[] };
  for (let round = 0; round < ROUNDS; round++)
    for (const way of ['served', 'passed'] as const) {
      const requests = REQUESTS / ports[way].length;
      times[way].push(await requestTimes((argv) => cluster.client.run(argv), ip, requests, ports[way]));
    }
  for (const [what, name, atMost] of [
    ['asked', 'request that the owner passes on', 1.15],
    ['opened', 'new connection that the owner passes on', 1.3],
  ] as const) {
    const [served, passed] = [times.served, times.passed].map((each) =>
      median(each.map((one) => median(one[what]))),
    ) as [number, number];
    figures.record({
      bench: 'spread',
      case: name,
      value: passed / served,
      unit: '×',
      target: { atMost },
      against: `${Math.round(passed)} of ${Math.round(served)} µs when the owner serves it`,
    });
  }
}
