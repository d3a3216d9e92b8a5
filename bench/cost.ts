import assert from 'node:assert/strict';
import { fileURLToPath } from 'node:url';
import { compareIps, type Ip, ipFromNumber, ipToNumber } from '../src/lib/ip.ts';
import type { Cluster } from '../test/support/cluster.ts';
import { setEndpoints } from '../test/support/endpoints.ts';
import { missingPrograms } from '../test/support/kubernetes-programs.ts';
import type { LabProcess } from '../test/support/lab/lab-process.ts';
import { sleep, waitFor } from '../test/support/wait.ts';
import { besideReleased, type Comparison, isAsked, type LockStep, type Times } from './beside-released.ts';
import { callsDuring } from './call-counts.ts';
import { countWork } from './counted-work.ts';
import { type Figures, sized } from './harness.ts';
import { cpuSeconds, memoryOf, sleepsOf } from './process-figures.ts';
import type { RouterTask } from './router-agent.ts';
import { timeCreation } from './service-times.ts';
import { startWideCluster, WIDE_POOL } from './wide-cluster.ts';

/**
 * What Services cost three hosts with a real API server, beside the released version. `PARTS` (default all):
 *
 *   wake-ups   wake-ups a second at rest
 *   counts     the work for each of three new Services a second
 *   single     the time from one new Service to its first ARP reply
 *   burst      1,000 new Services while a router asks for their addresses, and the minute after
 *   rest       the same, and then CPU time and memory at rest
 *
 * The first two hardly depend on the machine's load, and run in one lab of each version. `LABS`: the number of labs for the others.
 */

export const LONGEST_MIN = 40;

const LABS = Number(process.env['LABS'] ?? sized(3, 1));
const SERVICES = sized(1_000, 3);
const MINUTE_MS = sized(60_000, 10);
const LIMIT_MS = 300_000;
const ROUTER_AGENT = fileURLToPath(new URL('router-agent.ts', import.meta.url));
const ARP_REQUESTS_PER_S = 1_000;
/** Like Helm or Argo CD. */
const STREAM = { services: sized(45, 2), everyMs: 1_000 / 3 };
/** The work for the last Service of the stream goes on for a moment. */
const STREAM_TAIL_MS = sized(2_000, 10);
/** The first three windows do not count: after a start, the periodic checks take that long to meet gossip's timer. */
const WAKE_UP_WINDOW_MS = sized(30_000, 10);
const HEARTBEATS_PER_S = 20;
/** After this time, the work for one Service no longer disturbs the other lab. */
const AFTER_SINGLE_MS = sized(300, 10);
/** systemd sets this for the `WatchdogSec=` of lbd.service. */
const ENVIRONMENT = { WATCHDOG_USEC: '10000000' };

const ANNOUNCED = 'until all are announced, s';
const BURST = 'CPU time for that, all hosts, s';
const AFTER = 'CPU time in the minute after, all hosts, s';
const AT_REST = 'CPU time per minute at rest, each host, ms';
const MEMORY = 'resident memory, each host, MB';
const WAKE_UPS = 'wake-ups a second at rest besides the heartbeat, each host';

type Subject = { readonly cluster: Cluster; readonly binary: string; close(): Promise<void> };

export async function run(figures: Figures): Promise<void> {
  const missing = missingPrograms('kube-apiserver', 'etcd');
  if (missing) return void process.stderr.write(`cost: ${missing}\n`);
  const compare = async (labs: number, all: readonly (Comparison<Subject> | false)[]) => {
    const asked = all.filter((comparison) => comparison !== false);
    if (asked.length > 0) await besideReleased(figures, start, asked, { bench: 'cost', labs });
  };
  await compare(1, [
    isAsked('wake-ups') && { skipped: sized(3, 0), rounds: 1, isSimultaneous: true, measure: countWakeUps },
    isAsked('counts') && { rounds: 1, measure: countStream },
  ]);
  await compare(LABS, [
    isAsked('single') && { skipped: sized(5, 0), rounds: sized(30 * LABS, 1), measure: createOne },
  ]);
  await compare(LABS, [
    (isAsked('burst') || isAsked('rest')) && { rounds: 1, isSimultaneous: true, measure: createServices },
    // The slow round of announcements for 1,000 new VIPs takes more than five minutes.
    isAsked('rest') && { skipped: sized(5, 1), rounds: 1, isSimultaneous: true, measure: rest },
  ]);
}

async function start(binary: string): Promise<Subject> {
  const toml = '[metrics]\nlisten = "127.0.0.1:7472"';
  const options = { hosts: 3, binary, toml, apiServer: { isReal: true } };
  const cluster = await startWideCluster(options, async (starting) => {
    await starting.createNodes();
    await starting.setReady(starting.hosts, true);
    // The same host allocates with both versions: the API server notifies hosts in the order in which they connected.
    for (const host of starting.hosts) {
      const lbd = await starting.startLbd(host, { env: ENVIRONMENT });
      await lbd.waitForStatus(({ kubernetes }) => kubernetes.allocator.holder !== undefined, {
        describe: 'an allocator',
      });
    }
    await starting.joined();
    await starting.serve({ name: 'first' });
  });
  return { cluster, binary, close: () => cluster.close() };
}

async function countWakeUps({ cluster: { pids } }: Subject): Promise<Times> {
  const [before, startedMs] = [sum(pids.map(sleepsOf)), performance.now()];
  await sleep(WAKE_UP_WINDOW_MS);
  const seconds = (performance.now() - startedMs) / 1_000;
  return { [WAKE_UPS]: (sum(pids.map(sleepsOf)) - before) / pids.length / seconds - HEARTBEATS_PER_S };
}

async function countStream({ cluster, binary }: Subject): Promise<Times> {
  const daemons = cluster.hosts.map((host) => cluster.lbd(host));
  const calls = await callsDuring(daemons, binary, async () => {
    const startedMs = performance.now();
    for (let index = 0; index < STREAM.services; index++) {
      await sleep(Math.max(0, startedMs + index * STREAM.everyMs - performance.now()));
      await createWithEndpoints(cluster, `web-${index}`);
    }
    await allHeld(cluster, STREAM.services + 1);
    await sleep(STREAM_TAIL_MS);
  });
  return Object.fromEntries(
    countWork(calls).map(([work, count]) => [
      `${work} for each of three new Services a second, all hosts`,
      count / STREAM.services,
    ]),
  );
}

async function createOne({ cluster }: Subject, index: number): Promise<Times> {
  const next = await nextVip(cluster);
  const { toStatus, toAnswer } = await timeCreation(cluster.lab, { name: `single-${index}` }, next);
  await sleep(AFTER_SINGLE_MS);
  return {
    'one new Service, until its status is written, ms': toStatus,
    'one new Service, until its first ARP reply, ms': toAnswer,
  };
}

async function nextVip(cluster: Cluster): Promise<Ip> {
  const highest = [...(await heldVips(cluster))].sort(compareIps).at(-1);
  assert(highest !== undefined, 'no host has the VIP of the first Service');
  return ipFromNumber('v4', ipToNumber(highest) + 1n);
}

async function createWithEndpoints({ lab: { api }, hosts }: Cluster, name: string): Promise<void> {
  await api.createService({ name });
  await setEndpoints(api, name, hosts);
}

/**
 * Creates the Services one after the other, as `kubectl create` does, each with an endpoint on every host. lbd batches its work by
 * time, so a slower burst costs more. In lock step, both versions get their Services at the same pace and under the same load.
 */
async function createServices({ cluster }: Subject, _: number, lockStep: LockStep): Promise<Times> {
  const { api } = cluster.lab;
  const names = Array.from({ length: SERVICES }, (_, index) => `web-${index}`);
  const router = await startRouter(cluster);
  await lockStep();
  const startedMs = performance.now();
  const burst = await cpuSecondsDuring(cluster, async () => {
    for (const name of names) {
      await createWithEndpoints(cluster, name);
      await lockStep();
    }
    for (const name of names) await api.waitForAddresses(name, { timeoutMs: LIMIT_MS });
    await allHeld(cluster, SERVICES + 1);
  });
  const announcedS = (performance.now() - startedMs) / 1_000;
  const [after] = await Promise.all([cpuSecondsDuring(cluster, () => sleep(MINUTE_MS)), router.stop()]);
  return { [ANNOUNCED]: announcedS, [BURST]: sum(burst), [AFTER]: sum(after) };
}

/** The router asks for the addresses that the next `SERVICES` Services will get. */
async function startRouter(cluster: Cluster): Promise<LabProcess> {
  const { client } = cluster;
  const first = await nextVip(cluster);
  const task: RouterTask = { source: client.ip, first, count: SERVICES, requestsPerS: ARP_REQUESTS_PER_S };
  const router = await client.spawn([process.execPath, ROUTER_AGENT, JSON.stringify(task)]);
  await router.waitForLine(/^asking$/);
  return router;
}

async function allHeld(cluster: Cluster, count: number): Promise<void> {
  const areHeld = async () => (await heldVips(cluster)).size === count;
  await waitFor(areHeld, { describe: `${count} VIPs on NICs`, timeoutMs: LIMIT_MS, everyMs: 100 });
}

/** Asks the kernels, because a status document would cost lbd CPU time. */
async function heldVips({ hosts }: Cluster): Promise<ReadonlySet<Ip>> {
  const lists = await Promise.all(
    hosts.map((host) => host.run(['ip', '-o', 'addr', 'show', 'to', WIDE_POOL])),
  );
  return new Set(lists.flatMap(({ stdout }) => (stdout.match(/(?<=inet )[\d.]+/g) ?? []) as Ip[]));
}

async function rest({ cluster }: Subject): Promise<Times> {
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
