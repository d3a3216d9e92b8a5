import type { Cluster } from '../test/support/cluster.ts';
import { setEndpoints } from '../test/support/endpoints.ts';
import { storedService } from '../test/support/stored-service.ts';
import { PATIENT_TIMERS } from '../test/support/timers.ts';
import { sleep } from '../test/support/wait.ts';
import { type Figures, median, sized } from './harness.ts';
import { liveHeapMb } from './memory.ts';
import { startWideCluster } from './wide-cluster.ts';

/** Whether the heap stays flat while Services come and go, each with a VIP that no Service has had before. */

export const LONGEST_MIN = 25;

const LASTING_COUNT = sized(1_000, 3);
const SHORT_LIVED_COUNT = sized(50, 2);
const REPLACEMENTS_PER_S = 10;
const PERIOD_MIN = 5;
const PERIOD_COUNT = 4;
const REPLACEMENTS_PER_PERIOD = sized(PERIOD_MIN * 60 * REPLACEMENTS_PER_S, 3);
/** By then every table of deleted VIPs has reached its limit. */
const FLAT_FROM_MIN = 10;
const MAX_GROWTH_MB = 1;
const SLICES = '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices';

export async function run(figures: Figures): Promise<void> {
  // The forced garbage collections must not look like failures.
  const cluster = await startWideCluster({ hosts: 3, timers: PATIENT_TIMERS }, start);
  try {
    const heapByMinute = new Map<number, number>();
    const record = (name: string, value: number, target?: { atMost: number }) =>
      figures.record({ bench: 'churn', case: name, value, unit: 'MB', target, against: '' });
    for (let period = 0; period < PERIOD_COUNT; period++) {
      await replaceServices(cluster, period * REPLACEMENTS_PER_PERIOD);
      const heapMb = median(await Promise.all(cluster.hosts.map((host) => liveHeapMb(cluster.lbd(host)))));
      const minute = (period + 1) * PERIOD_MIN;
      heapByMinute.set(minute, heapMb);
      record(`live heap after ${minute} min, median of the hosts`, heapMb);
    }
    const growthMb =
      (heapByMinute.get(PERIOD_COUNT * PERIOD_MIN) ?? 0) - (heapByMinute.get(FLAT_FROM_MIN) ?? 0);
    record(`growth after the first ${FLAT_FROM_MIN} min`, growthMb, { atMost: MAX_GROWTH_MB });
  } finally {
    await cluster.close();
  }
}

function vipAt(index: number): string {
  return `10.77.${64 + Math.floor(index / 250)}.${1 + (index % 250)}`;
}

async function start(cluster: Cluster): Promise<void> {
  await cluster.createNodes();
  await cluster.setReady(cluster.hosts, true);
  await cluster.lab.apiServer.load(
    Array.from({ length: LASTING_COUNT }, (_, index) => storedService(`lasting-${index}`, [vipAt(index)])),
  );
  await cluster.startAll();
}

async function replaceServices({ lab: { api }, hosts }: Cluster, from: number): Promise<void> {
  const startedMs = performance.now();
  for (let done = 1; done <= REPLACEMENTS_PER_PERIOD; done++) {
    const index = from + done;
    const annotations = { 'lbd.io/addresses': vipAt(LASTING_COUNT + index) };
    await api.createService({ name: `job-${index}`, annotations });
    await setEndpoints(api, `job-${index}`, hosts);
    if (index > SHORT_LIVED_COUNT) {
      await api.deleteService(`job-${index - SHORT_LIVED_COUNT}`);
      await api.expect('DELETE', `${SLICES}/job-${index - SHORT_LIVED_COUNT}`);
    }
    await sleep(Math.max(0, startedMs + (done * 1_000) / REPLACEMENTS_PER_S - performance.now()));
  }
}
