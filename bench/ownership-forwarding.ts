import { Cluster } from '../test/support/cluster.ts';
import { listPods, Nodes } from '../test/support/stand-ins/kube-proxy.ts';
import { DEFAULT_TIMERS } from '../test/support/timers.ts';
import { type Figures, median, sized } from './harness.ts';

/** Measures how long a layer 2 VIP stays on a live node that cannot forward. Each round has a new lab, because repeats are damped. */

const ROUNDS = sized(3, 1);
const FAULTS = {
  'routes to the pods lost': 'ip route flush root 10.244.0.0/16 scope global',
  "kube-proxy's rules lost": 'nft delete table ip kube-proxy',
};

export async function run(figures: Figures): Promise<void> {
  for (const [name, command] of Object.entries(FAULTS)) {
    const samples: number[] = [];
    for (let round = 0; round < ROUNDS; round++) samples.push(await secondsToMove(command));
    figures.record({
      bench: 'ownership',
      case: `${name}: time until the VIP has moved`,
      value: median(samples),
      unit: 's',
      target: { atMost: 15 },
      against: `median of ${ROUNDS}`,
    });
  }
}

async function secondsToMove(command: string): Promise<number> {
  const cluster = await Cluster.start({ timers: DEFAULT_TIMERS, hosts: 3 });
  try {
    const nodes = await Nodes.start(cluster.hosts);
    await cluster.createNodes();
    await cluster.startAll();
    const { ip } = await cluster.serve({ name: 'web' });
    await nodes.serve({ [ip]: 'Cluster' });
    await listPods(cluster.lab, 'web', ip, cluster.hosts);
    for (const each of cluster.hosts)
      await cluster
        .lbd(each)
        .waitForStatus(({ host }) => host.forwarding?.v4 === 'proven', { describe: 'a passed test' });
    const owner = await cluster.ownerOf(ip);
    await owner.run(['sh', '-c', command]);
    const startedMs = performance.now();
    await cluster.ownerOf(ip, { but: [owner] });
    return (performance.now() - startedMs) / 1_000;
  } finally {
    await cluster.close();
  }
}
