import { Cluster, type ClusterOptions } from '../test/support/cluster.ts';
import { DEFAULT_TIMERS } from '../test/support/timers.ts';

export const WIDE_POOL = '10.77.64.0/18';
const KEYS = '/etc/lbd/gossip.keys';

/** Hosts as users run them, with a gossip key and the default timers, in a subnet for thousands of VIPs. `prepare` starts lbd. */
export async function startWideCluster(
  options: ClusterOptions,
  prepare: (cluster: Cluster) => Promise<void>,
): Promise<Cluster> {
  const cluster = await Cluster.start({
    timers: DEFAULT_TIMERS,
    pool: [WIDE_POOL],
    segments: { lan: { v4: '10.77.0.0/16' } },
    gossip: (host) => `${cluster.seeds(host)}\nkey_file = "${KEYS}"`,
    ...options,
  });
  try {
    const keys = await cluster.writeKeys(cluster.client, KEYS);
    for (const host of cluster.hosts) await host.writeFile(KEYS, keys);
    await prepare(cluster);
    return cluster;
  } catch (error) {
    await cluster.close();
    throw error;
  }
}
