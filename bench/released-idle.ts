import { sleep } from '../test/support/wait.ts';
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
/** As in `ownership`, the first two minutes do not count: V8 still compiles. */
const WINDOWS = { skipped: sized(12, 0), rounds: Number(process.env['ROUNDS'] ?? sized(15, 1)) };

/** The processor time of single hosts varies, so each lab has several. */
const SINGLE_HOSTS = sized(3, 1);

/** `samples`: the processes whose figures are added, for each sample. */
type Hosts = { readonly name: string; readonly samples: readonly (readonly number[])[] };

export async function run(figures: Figures): Promise<void> {
  if (!isAsked('idle')) return;
  await atRestBesideReleased(figures, start, {
    ...WINDOWS,
    measure: async ({ all }) => Object.assign({}, ...(await Promise.all(all.map(measure)))),
  });
}

async function start(binary: string) {
  await using labs = new AsyncDisposableStack();
  const close = (lab: { close(): Promise<void> }) => lab.close();
  const cluster = labs.adopt(await startServingCluster(3, SERVICES, binary), close);
  const names = Array.from({ length: SERVICES }, (_, index) => `web-${index}`);
  const singles: number[][] = [];
  while (singles.length < SINGLE_HOSTS) {
    const { lbd } = await startWithServices(labs.use(await createWideLab()), names, binary);
    singles.push([lbd.pid]);
  }
  const routed = labs.adopt(await RoutedCluster.start(binary), close);
  const all: readonly Hosts[] = [
    { name: `three idle hosts, ${SERVICES} Services`, samples: [cluster.pids] },
    { name: `one idle host, ${SERVICES} Services`, samples: singles },
    { name: 'an idle host with BGP and BFD', samples: [[routed.lbd.pid]] },
  ];
  const started = labs.move();
  return { all, close: () => started.disposeAsync() };
}

async function measure({ name, samples }: Hosts): Promise<Times> {
  const totals = (of: (pid: number) => number) =>
    samples.map((pids) => pids.reduce((sum, pid) => sum + of(pid), 0));
  const before = totals(cpuSeconds);
  await sleep(WINDOW_MS);
  const usedMs = totals(cpuSeconds).map((seconds, index) => 1_000 * (seconds - (before[index] ?? 0)));
  return {
    [`${name}: processor time in ${WINDOW_MS / 1_000} s`]: usedMs,
    [`${name}: anonymous memory in MB`]: totals((pid) => memoryOf(pid).anonymousMb),
  };
}
