import { setTimeout as sleep } from 'node:timers/promises';
import { LongConnections } from '../test/support/clients/long-connections.ts';
import { Cluster } from '../test/support/cluster.ts';
import type { LabHost } from '../test/support/lab/lab-host.ts';
import { Nodes } from '../test/support/stand-ins/kube-proxy.ts';
import { DEFAULT_TIMERS } from '../test/support/timers.ts';
import { type Figures, sized } from './harness.ts';

/**
 * Counts the connections to an address that end when it moves: by a drain, a hand-over back, a stop of lbd and a cut. Three hosts, real
 * binary, with rules like those of kube-proxy and a pod on each.
 */

const CONNECTIONS = sized(150, 5);
/** Long enough for every connection to notice. */
const AFTER_MS = 1_500;

export async function run(figures: Figures): Promise<void> {
  const cluster = await Cluster.start({ timers: DEFAULT_TIMERS, hosts: 3, gossip: 'drain_on_stop = true' });
  try {
    const nodes = await Nodes.start(cluster.hosts);
    await cluster.startAll();
    const { ip, owner: preferred } = await cluster.serve({ name: 'connections' });
    await nodes.serve({ [ip]: 'Local' });
    const moves: readonly Move[] = [
      { name: 'drain', atMost: 0, act: (owner) => cluster.drain(owner) },
      // Run on the undrained host, which repeats its request. The owner may not know of the undrain yet.
      { name: 'hand-over', atMost: 0, act: () => cluster.rebalance(preferred) },
      { name: 'stop of lbd', atMost: 0, act: (owner) => cluster.lbd(owner).stop('SIGTERM') },
      { name: 'host cut off', atMost: undefined, act: (owner) => cluster.lab.segment().disconnect(owner) },
    ];
    for (const { name, atMost, act } of moves) {
      const owner = await cluster.ownerOf(ip);
      const connections = await LongConnections.open(cluster.client, ip, CONNECTIONS);
      await act(owner);
      await cluster.ownerOf(ip, { but: [owner] });
      await sleep(AFTER_MS);
      const { alive } = await connections.closeNow();
      figures.record({
        bench: 'ownership',
        case: `${name}: connections lost`,
        value: CONNECTIONS - alive,
        unit: '',
        target: atMost === undefined ? undefined : { atMost },
        against: `of ${CONNECTIONS}`,
      });
      if (name === 'drain') await cluster.undrain(owner);
    }
  } finally {
    await cluster.close();
  }
}

type Move = {
  readonly name: string;
  readonly atMost: number | undefined;
  readonly act: (owner: LabHost) => Promise<unknown>;
};
