import { Cluster } from '../test/support/cluster.ts';
import { serve, startNodes, untilAnswered } from '../test/support/probe-lab.ts';
import { DEFAULT_TIMERS } from '../test/support/timers.ts';
import { waitFor } from '../test/support/wait.ts';
import { type Figures, median, sized } from './harness.ts';

/**
 * Measures how long clients lose a layer 2 VIP on a live node that cannot forward. The fault begins at rest. Each round has a new lab,
 * because repeats are damped.
 */

const ROUNDS = sized(3, 1);
const POOL = ['10.77.0.200-10.77.0.210', 'fd77::200-fd77::210'];
const table = (hook: string, rule: string) =>
  `nft 'table inet broken { chain c { type filter hook ${hook}; ${rule}; }; }'`;
const FAULTS = {
  'routes to the pods lost': 'ip route flush root 10.244.0.0/16 scope global',
  "kube-proxy's rules lost": 'nft delete table ip kube-proxy',
  'forward chain blocked': table('forward priority 0', 'drop'),
  'IPv4 rules of the Service outdated': table(
    'prerouting priority raw',
    'ip daddr 10.77.0.200/29 tcp dport 80 drop',
  ),
};

export async function run(figures: Figures): Promise<void> {
  for (const [name, command] of Object.entries(FAULTS)) {
    const samples: number[] = [];
    for (let round = 0; round < ROUNDS; round++) samples.push(await secondsToServe(command));
    figures.record({
      bench: 'ownership',
      case: `${name}: time until clients are served again`,
      value: median(samples),
      unit: 's',
      target: { atMost: 15 },
      against: `median of ${ROUNDS}`,
    });
  }
}

async function secondsToServe(command: string): Promise<number> {
  const cluster = await Cluster.start({ timers: DEFAULT_TIMERS, hosts: 3, pool: POOL });
  try {
    const nodes = await startNodes(cluster);
    await cluster.startAll();
    const vips = await serve(cluster, { name: 'web' });
    const [ip = ''] = vips;
    await nodes.serve(Object.fromEntries(vips.map((each) => [each, 'Cluster'])));
    await untilAnswered(cluster, vips);
    for (const each of cluster.hosts)
      await cluster
        .lbd(each)
        .waitForStatus(({ host }) => host.forwarding?.v4 === 'proven', { describe: 'a passed test' });
    const owner = await cluster.ownerOf(ip);
    await owner.run(['sh', '-c', command]);
    const startedMs = performance.now();
    // The owner may still reach its own pod, so one connection proves nothing while the VIP is there.
    await cluster.ownerOf(ip, { but: [owner] });
    await waitFor(() => cluster.client.run(['timeout', '0.2', 'bash', '-c', `</dev/tcp/${ip}/80`]), {
      describe: 'a connection',
    });
    return (performance.now() - startedMs) / 1_000;
  } finally {
    await cluster.close();
  }
}
