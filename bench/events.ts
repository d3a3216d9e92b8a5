import { ANNOUNCED } from '../src/kube/types.ts';
import type { Cluster } from '../test/support/cluster.ts';
import { setEndpoints } from '../test/support/endpoints.ts';
import type { LabHost } from '../test/support/lab/lab-host.ts';
import { storedService } from '../test/support/stored-service.ts';
import { PATIENT_TIMERS } from '../test/support/timers.ts';
import { sleep, waitFor } from '../test/support/wait.ts';
import { type Figures, sized } from './harness.ts';
import { cpuSeconds } from './process-figures.ts';
import { startWideCluster } from './wide-cluster.ts';

/** The CPU time of one event on a host that is the allocator and holds all VIPs, with 1,000 and with 10,000 Services. */

export const LONGEST_MIN = 15;

const [FEW, MANY] = [sized(1_000, 2), sized(10_000, 4)];
const ROUNDS = sized(8, 1);
/** Long enough for the work that an event defers, such as writing conditions. */
const ROUND_MS = sized(2_000, 100);
/** lbd repeats the announcements of its VIPs for a while after a start. */
const SETTLE_MS_PER_SERVICE = 5;
const LIMIT_MS = 300_000;
/** A cost below this is lost in the noise of the CPU time at rest. */
const NOISE_MS = 10;

type Event = (cluster: Cluster, host: LabHost, round: number) => Promise<unknown>;

const EVENTS: Readonly<Record<string, Event>> = {
  "a pod's start": async (_cluster, host, round) => {
    await host.ipBatch([
      `link add cali${round} type veth peer name pod${round} netns ${podNamespaceOf(host)}`,
      `link set cali${round} up`,
      `route add 10.244.0.${1 + round}/32 dev cali${round} scope link`,
    ]);
    await host.run(['ip', '-n', podNamespaceOf(host), 'link', 'set', `pod${round}`, 'up']);
  },
  'an endpoint change': ({ lab }, host, round) =>
    setEndpoints(lab.api, `web-${round}`, [host, { host, state: 'not-ready' }]),
  'a new Service': ({ lab }, _host, round) => lab.api.createService({ name: `new-${round}` }),
};

export async function run(figures: Figures): Promise<void> {
  const few = await measure(FEW);
  const many = await measure(MANY);
  for (const name of Object.keys(EVENTS)) {
    const [withFew = 0, withMany = 0] = [few.get(name), many.get(name)];
    const record = (services: number, value: number, atMost?: number) =>
      figures.record({
        bench: 'events',
        case: `CPU time of ${name}, ${services} Services`,
        value,
        unit: 'ms',
        target: atMost === undefined ? undefined : { atMost },
        against: '',
      });
    record(FEW, withFew);
    record(MANY, withMany, 2 * Math.ceil(Math.max(withFew, NOISE_MS)));
  }
}

/** The mean CPU time of each kind of event in ms, beyond that at rest. */
async function measure(services: number): Promise<ReadonlyMap<string, number>> {
  const cluster = await startWideCluster({ hosts: 1, timers: PATIENT_TIMERS }, (each) =>
    fill(each, services),
  );
  try {
    const [host] = cluster.hosts as readonly [LabHost];
    const { pid } = cluster.lbd(host);
    const msPerRound = async (event: Event) => {
      const [startedMs, before] = [performance.now(), cpuSeconds(pid)];
      for (let round = 0; round < ROUNDS; round++) {
        await event(cluster, host, round);
        await sleep(Math.max(0, startedMs + (round + 1) * ROUND_MS - performance.now()));
      }
      return (1_000 * (cpuSeconds(pid) - before)) / ROUNDS;
    };
    await host.run(['ip', 'netns', 'add', podNamespaceOf(host)]);
    const rest = () => msPerRound(async () => {});
    const restBefore = await rest();
    const costs: [string, number][] = [];
    for (const [name, event] of Object.entries(EVENTS)) costs.push([name, await msPerRound(event)]);
    // Work that is left from the start, or from the last event, would hide the cost of the events.
    const atRest = Math.min(restBefore, await rest());
    return new Map(costs.map(([name, ms]) => [name, Math.max(0, ms - atRest)]));
  } finally {
    await cluster.close();
  }
}

/** Starts lbd with so many Services, each with a VIP and an endpoint, and waits until it is at rest. */
async function fill(cluster: Cluster, services: number): Promise<void> {
  const [host] = cluster.hosts as readonly [LabHost];
  const { api, apiServer } = cluster.lab;
  await cluster.createNodes();
  await cluster.setReady(cluster.hosts, true);
  for (let index = 0; index < services; index += 1_000) {
    const indexes = Array.from({ length: Math.min(1_000, services - index) }, (_, offset) => index + offset);
    const objects = indexes.flatMap((each) => objectsOf(each, host));
    // A check would give each Service a NodePort, and there are too few.
    await apiServer.load(objects, { checked: false });
  }
  await cluster.startAll();
  const isAnnounced = async () => {
    const { body } = await api.request('GET', `/api/v1/namespaces/default/services/web-${services - 1}`);
    return JSON.stringify(body).includes(ANNOUNCED);
  };
  await waitFor(isAnnounced, { describe: 'the last condition', timeoutMs: LIMIT_MS, everyMs: ROUND_MS });
  const isQuiet = async () => {
    await apiServer.resetStats();
    await sleep(ROUND_MS);
    return Object.keys((await apiServer.stats()).requests).every((request) => !request.includes('services'));
  };
  await waitFor(isQuiet, { describe: 'the end of the status writes', timeoutMs: LIMIT_MS });
  await sleep(SETTLE_MS_PER_SERVICE * services);
}

function objectsOf(index: number, host: LabHost): readonly object[] {
  const name = `web-${index}`;
  const slice = {
    apiVersion: 'discovery.k8s.io/v1',
    kind: 'EndpointSlice',
    metadata: { name, namespace: 'default', labels: { 'kubernetes.io/service-name': name } },
    addressType: 'IPv4',
    endpoints: [{ addresses: [host.ip], nodeName: host.name, conditions: { ready: true } }],
    ports: [{ port: 80 }],
  };
  return [storedService(name, [`10.77.${64 + Math.floor(index / 250)}.${1 + (index % 250)}`]), slice];
}

function podNamespaceOf({ name }: LabHost): string {
  return `pods-${name}`;
}
