import { Cluster } from '../test/support/cluster.ts';
import { serve, startNodes } from '../test/support/probe-lab.ts';
import { DEFAULT_TIMERS } from '../test/support/timers.ts';
import { sleep, waitFor } from '../test/support/wait.ts';
import { atRestBesideReleased, isAsked, type Times } from './beside-released.ts';
import { RoutedCluster } from './bgp-service.ts';
import { createWideLab, startWithServices } from './first-light.ts';
import { type Figures, sized } from './harness.ts';
import { startServingCluster } from './ownership.ts';
import { cpuSeconds, memoryOf } from './process-figures.ts';

/** Compares the present lbd with the released one in what `ownership`, `first-light` and `bgp` measure of idle hosts. */

const SERVICES = sized(1_000, 2);
/** The median of such windows leaves out what lbd does once a minute, and the moments in which the machine is busy. */
const WINDOW_MS = sized(10_000, 10);
/** The first six minutes do not count, because the slow round of announcements for 1,000 VIPs takes almost as long. */
const WINDOWS = { skipped: sized(36, 0), rounds: Number(process.env['ROUNDS'] ?? sized(15, 1)) };

export const LONGEST_MIN = 50;

/** A lab, and the processes whose figures are added. */
type Hosts = { readonly pids: readonly number[]; close(): Promise<void> };

/** They are measured one after the other, so that `LABS=1` and a trial run only two labs at a time. */
const SUBJECTS: Readonly<Record<string, (binary: string) => Promise<Hosts>>> = {
  [`three idle hosts, ${SERVICES} Services`]: (binary) => startServingCluster(3, SERVICES, binary),
  [`one idle host, ${SERVICES} Services`]: startSingleHost,
  'three idle nodes with kube-proxy and pods': startNodeCluster,
  'an idle host with BGP and BFD': startRoutedHost,
};

export async function run(figures: Figures): Promise<void> {
  if (isAsked('spread'))
    await atRestBesideReleased(figures, startSpreadCluster, { ...WINDOWS, measure: measureSpread });
  if (!isAsked('idle')) return;
  for (const [name, start] of Object.entries(SUBJECTS))
    await atRestBesideReleased(figures, start, { ...WINDOWS, measure: (hosts) => measure(name, hosts) });
}

async function startSpreadCluster(binary: string): Promise<Cluster> {
  await using starting = new AsyncDisposableStack();
  const cluster = starting.adopt(
    await startServingCluster(3, SERVICES, binary, '[local]\nspread = true\n'),
    (each) => each.close(),
  );
  await waitFor(async () => (await rulesetsOf(cluster)).split(' . tcp . 80 : goto').length > SERVICES, {
    describe: 'active-active rules for all VIPs',
    everyMs: 1_000,
  });
  starting.move();
  return cluster;
}

async function rulesetsOf({ hosts }: Cluster): Promise<string> {
  const listings = await Promise.all(hosts.map((host) => host.run(['nft', '--handle', 'list', 'ruleset'])));
  return listings.map(({ stdout }) => stdout).join('');
}

async function measureSpread(cluster: Cluster, index: number): Promise<Times> {
  const name = `three idle hosts, ${SERVICES} active-active Services`;
  const times = await measure(name, cluster);
  // Listing the rules takes CPU time, so it comes last.
  if (index < WINDOWS.skipped + WINDOWS.rounds - 1) return times;
  const rulesets = await rulesetsOf(cluster);
  const sets = rulesets.match(/elements = \{[^}]*/g) ?? [];
  return {
    ...times,
    [`${name}: number of nftables rules`]: rulesets.match(/[^{] # handle/g)?.length ?? 0,
    [`${name}: number of set elements`]: sets.flatMap((set) => set.split(',')).length,
  };
}

/** The other labs have no kube-proxy, so their hosts observe no clients. */
async function startNodeCluster(binary: string): Promise<Cluster> {
  await using starting = new AsyncDisposableStack();
  const pool = ['10.77.0.200-10.77.0.210', 'fd77::200-fd77::210'];
  const cluster = starting.adopt(
    await Cluster.start({ timers: DEFAULT_TIMERS, hosts: 3, binary, pool }),
    (each) => each.close(),
  );
  const nodes = await startNodes(cluster);
  await cluster.startAll();
  const vips = await Promise.all(['a', 'b', 'c', 'd'].map((name) => serve(cluster, { name })));
  await nodes.serve(Object.fromEntries(vips.flat().map((ip) => [ip, 'Cluster'])));
  starting.move();
  return cluster;
}

async function startSingleHost(binary: string): Promise<Hosts> {
  await using starting = new AsyncDisposableStack();
  const names = Array.from({ length: SERVICES }, (_, index) => `web-${index}`);
  const { lbd } = await startWithServices(starting.use(await createWideLab()), names, binary);
  const started = starting.move();
  return { pids: [lbd.pid], close: () => started.disposeAsync() };
}

async function startRoutedHost(binary: string): Promise<Hosts> {
  const routed = await RoutedCluster.start(binary);
  return { pids: [routed.lbd.pid], close: () => routed.close() };
}

async function measure(name: string, { pids }: Hosts): Promise<Times> {
  const total = (of: (pid: number) => number) => pids.reduce((sum, pid) => sum + of(pid), 0);
  const before = total(cpuSeconds);
  await sleep(WINDOW_MS);
  return {
    [`${name}: processor time in ${WINDOW_MS / 1_000} s`]: 1_000 * (total(cpuSeconds) - before),
    [`${name}: anonymous memory in MB`]: total((pid) => memoryOf(pid).anonymousMb),
  };
}
