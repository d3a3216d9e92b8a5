import type { Cluster } from '../test/support/cluster.ts';
import { setEndpoints } from '../test/support/endpoints.ts';
import { missingPrograms } from '../test/support/kubernetes-programs.ts';
import { sleep, waitFor } from '../test/support/wait.ts';
import { besideReleased, type Times } from './beside-released.ts';
import { type Figures, sized } from './harness.ts';
import { cpuSeconds, memoryOf } from './process-figures.ts';
import { startWideCluster, WIDE_POOL } from './wide-cluster.ts';

/** What 1,000 new Services cost three hosts with a real API server, beside the released version: at once, just after, and at rest. */

export const LONGEST_MIN = 35;

const SERVICES = sized(1_000, 3);
const MINUTE_MS = sized(60_000, 10);
const LIMIT_MS = 300_000;

const ANNOUNCED = 'until all are announced, s';
const BURST = 'CPU time for that, all hosts, s';
const AFTER = 'CPU time in the minute after, all hosts, s';
const AT_REST = 'CPU time per minute at rest, each host, ms';
const MEMORY = 'resident memory, each host, MB';

export async function run(figures: Figures): Promise<void> {
  const missing = missingPrograms('kube-apiserver', 'etcd');
  if (missing) return void process.stderr.write(`cost: ${missing}\n`);
  const comparisons = [
    { rounds: 1, measure: createServices },
    // The slow round of announcements for 1,000 new VIPs takes more than five minutes.
    { skipped: sized(5, 1), rounds: 1, isAtRest: true, measure: rest },
  ];
  await besideReleased(figures, start, comparisons, { bench: 'cost', repeats: 0.5 });
}

function start(binary: string): Promise<Cluster> {
  const toml = '[metrics]\nlisten = "127.0.0.1:7472"';
  return startWideCluster({ hosts: 3, binary, toml, apiServer: { isReal: true } }, async (cluster) => {
    await cluster.createNodes();
    await cluster.setReady(cluster.hosts, true);
    await cluster.startAll();
    await cluster.serve({ name: 'first' });
  });
}

/** Creates the Services one after the other, as `kubectl create` does, each with an endpoint on every host. */
async function createServices(cluster: Cluster): Promise<Times> {
  const { api } = cluster.lab;
  const names = Array.from({ length: SERVICES }, (_, index) => `web-${index}`);
  const startedMs = performance.now();
  const burst = await cpuSecondsDuring(cluster, async () => {
    for (const name of names) {
      await api.createService({ name });
      await setEndpoints(api, name, cluster.hosts);
    }
    for (const name of names) await api.waitForAddresses(name, { timeoutMs: LIMIT_MS });
    await allHeld(cluster, SERVICES + 1);
  });
  const announcedS = (performance.now() - startedMs) / 1_000;
  const after = await cpuSecondsDuring(cluster, () => sleep(MINUTE_MS));
  return { [ANNOUNCED]: announcedS, [BURST]: sum(burst), [AFTER]: sum(after) };
}

/** Asks the kernels, because a status document would cost lbd CPU time. */
async function allHeld({ hosts }: Cluster, count: number): Promise<void> {
  const held = async () => {
    const lists = await Promise.all(
      hosts.map((host) => host.run(['ip', '-o', 'addr', 'show', 'to', WIDE_POOL])),
    );
    return new Set(lists.flatMap(({ stdout }) => stdout.match(/inet [\d.]+/g) ?? [])).size === count;
  };
  await waitFor(held, { describe: `${count} VIPs on NICs`, timeoutMs: LIMIT_MS, everyMs: 100 });
}

async function rest(cluster: Cluster): Promise<Times> {
  const used = await cpuSecondsDuring(cluster, () => sleep(MINUTE_MS));
  return {
    [AT_REST]: (1_000 * sum(used)) / used.length,
    [MEMORY]: sum(cluster.pids.map((pid) => memoryOf(pid).residentMb)) / used.length,
  };
}

/** The CPU time of each host's lbd. */
async function cpuSecondsDuring({ pids }: Cluster, work: () => Promise<void>): Promise<readonly number[]> {
  const before = pids.map(cpuSeconds);
  await work();
  return pids.map((pid, index) => cpuSeconds(pid) - (before[index] ?? 0));
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}
