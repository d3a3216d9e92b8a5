import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { overlapOf, type SeenByClients } from '../test/support/clients/clients.ts';
import {
  BENCH_TIMEOUT_MS,
  failuresOf,
  followedAfterMs,
  HttpLoad,
} from '../test/support/clients/http-requests.ts';
import { Cluster, macOf } from '../test/support/cluster.ts';
import { setEndpoints } from '../test/support/endpoints.ts';
import { labTimeMs } from '../test/support/lab/lab-time.ts';
import { BINARY, onNic } from '../test/support/scenario.ts';
import { storedService } from '../test/support/stored-service.ts';
import { DEFAULT_TIMERS } from '../test/support/timers.ts';
import { type Figures, IS_TRIAL, median, sized } from './harness.ts';
import { type VrrpFault, VrrpHosts } from './keepalived.ts';
import { carriedBy, cpuShare, memoryOf, sleepsOf } from './process-figures.ts';
import { startWideCluster } from './wide-cluster.ts';

/**
 * Measures how long an address does not answer when its owner dies, is disconnected, hangs or is drained: for an ARP
 * prober, and for a client with a warm neighbour entry (ping through the kernel). Three hosts, real binary, keepalived for
 * comparison in the same lab. Then what three hosts need at rest, without Services and with 1,000. `seven-hosts` measures the same
 * with seven hosts, and keepalived with advertisements every second, its default. `ROUNDS`: repetitions.
 */

const BENCH = 'ownership';
export const ROUNDS = Number(process.env['ROUNDS'] ?? sized(6, 1));
export const PROBE = { probeMs: 2, pingMs: sized(5, 10) };
const LIFETIME_MS = 4_000;
const LOSSY_MS = sized(60_000, 1_000);
const BLOCKED_MS = sized(10_000, 1_000);
const IDLE_MS = sized(30_000, 100);
/** In the first minutes, V8 still compiles the code that an idle lbd runs. */
const WARM_UP_MS = sized(120_000, 0);
/** Wake-ups of an empty Node process, about as many as those of an idle lbd. */
const EMPTY_WAKES_PER_S = 30;
const GOSSIP = 'udp dport 7946';

export async function run(figures: Figures): Promise<void> {
  const record = recorderOf(figures, '');
  const vrrpMs = await vrrp(0.1, record);
  await withCluster(3, async (cluster) => {
    const ratio = (await cut(cluster, record)) / vrrpMs;
    record('host cut off: median gap beside keepalived at 0.1 s', ratio, '', 1, 'median / median');
    await faults(cluster, record);
  });
  await withCluster(3, (cluster) => follow(cluster, record));
  // 0.4 s in a minute. A trial measures that with `seven-hosts`.
  if (!IS_TRIAL)
    await Promise.all([0, 1_000].map((services) => idle(record, { hosts: 3, services, mostPercent: 0.67 })));
}

export async function runSeven(figures: Figures): Promise<void> {
  const hosts = sized(7, 3);
  const record = recorderOf(figures, `${hosts} hosts, `);
  // A trial measures the rest with `ownership`.
  if (!IS_TRIAL) {
    await withCluster(hosts, async (cluster) => {
      await cut(cluster, record);
      await faults(cluster, record);
    });
    await vrrp(1, recorderOf(figures, ''));
  }
  await idle(recorderOf(figures, ''), { hosts, services: hosts, mostPercent: 1 });
}

/** One VIP only: with more of them, a second silence counts for longer as a move that did not help. */
export async function runSilent(figures: Figures): Promise<void> {
  await withCluster(3, (cluster) => silence(cluster, recorderOf(figures, '')));
}

export function recorderOf(figures: Figures, before: string): Record {
  return (name, value, unit, atMost, against = '') =>
    figures.record({
      bench: BENCH,
      case: `${before}${name}`,
      value,
      unit,
      target: atMost === undefined ? undefined : { atMost },
      against,
    });
}

async function faults(cluster: Cluster, record: Record): Promise<void> {
  await kill(cluster, record);
  await restart(cluster, record);
  await freeze(cluster, record);
  await drain(cluster, record);
  await lossy(cluster, record);
  await blocked(cluster, record);
}

type Record = (
  name: string,
  value: number,
  unit: string,
  atMost: number | undefined,
  against?: string,
) => void;

async function withCluster(hosts: number, use: (cluster: Cluster) => Promise<void>): Promise<void> {
  const cluster = await Cluster.start({
    timers: DEFAULT_TIMERS,
    hosts,
    toml: `[local]\nlifetime = "${LIFETIME_MS / 1_000}s"`,
  });
  try {
    await cluster.startAll();
    await use(cluster);
  } finally {
    await cluster.close();
  }
}

async function rounds<Result>(once: () => Promise<Result>): Promise<readonly Result[]> {
  const results: Result[] = [];
  for (let round = 0; round < ROUNDS; round++) results.push(await once());
  return results;
}

/** Bounds in ms; undefined for a figure that is only printed. */
type Bounds = { readonly median?: number; readonly max?: number; readonly double?: number };

export function recordSeen(
  record: Record,
  name: string,
  seen: readonly SeenByClients[],
  bounds: Bounds = {},
): void {
  const gaps = seen.map(({ gap }) => gap.ms);
  record(`${name}: gap of ARP answers, median`, median(gaps), 'ms', bounds.median, `${seen.length} times`);
  record(`${name}: gap of ARP answers, max`, Math.max(...gaps), 'ms', bounds.max);
  const warm = seen.map(({ warmMs }) => warmMs);
  record(`${name}: gap of a warm client, median`, median(warm), 'ms', bounds.median);
  record(`${name}: gap of a warm client, max`, Math.max(...warm), 'ms', bounds.max);
  const doubles = seen.map(({ doubleMs }) => doubleMs);
  record(`${name}: two answering, max`, Math.max(...doubles), 'ms', bounds.double);
}

// --- keepalived ------------------------------------------------------------------------------------------------------

/** Resolves with the median gap after an owner was disconnected. */
async function vrrp(advertS: number, record: Record): Promise<number> {
  const hosts = await VrrpHosts.start(advertS);
  const medians = new Map<VrrpFault, number>();
  try {
    for (const fault of ['host cut off', 'SIGTERM', 'SIGKILL'] as const) {
      const seen = await rounds(() => hosts.round(fault, PROBE));
      recordSeen(record, `keepalived, adverts every ${advertS} s, ${fault}`, seen);
      medians.set(fault, median(seen.map(({ gap }) => gap.ms)));
    }
  } finally {
    await hosts.close();
  }
  return medians.get('host cut off') ?? Number.NaN;
}

// --- lbd -------------------------------------------------------------------------------------------------------------

/** Resolves with the median gap. */
async function cut(cluster: Cluster, record: Record): Promise<number> {
  const { ip } = await cluster.serve({ name: 'cut' });
  let lostAtReturn = 0;
  const seen = await rounds(async () => {
    const { found, returnMs } = await cutOwnerOff(cluster, ip);
    for (const loss of found.losses) if (loss.toMs > returnMs) lostAtReturn += loss.pings;
    return found;
  });
  recordSeen(record, 'host cut off', seen, { median: 250, max: 400, double: 50 });
  record('host cut off: pings lost when it returns', lostAtReturn, '', 0);
  return median(seen.map(({ gap }) => gap.ms));
}

/** Disconnects the owner of `ip` until another host answers for it, and a little longer. */
export async function cutOwnerOff(
  cluster: Cluster,
  ip: string,
): Promise<{ readonly found: SeenByClients; readonly returnMs: number }> {
  const owner = await cluster.ownerOf(ip);
  const clients = await cluster.watch(ip, PROBE);
  const fromMs = labTimeMs();
  await cluster.lab.segment().disconnect(owner);
  await clients.firstOther(macOf(owner), fromMs);
  await onNic(owner, ip, false, 2_000);
  await sleep(500 + 1_000 * Math.random());
  const returnMs = labTimeMs();
  await cluster.lab.segment().connect(owner);
  await cluster.joined();
  await sleep(500);
  const found = await clients.stop(fromMs);
  // For a while after its return, a host takes over no addresses. The next round may need it to.
  await sleep(3_500);
  return { found, returnMs };
}

/** The owner stays alive, but its kernel drops all ARP requests. */
async function silence(cluster: Cluster, record: Record): Promise<void> {
  const { ip } = await cluster.serve({ name: 'silence' });
  const seen = await rounds(async () => {
    // Until then, a new report would mean that the last move did not help.
    await sleep(sized(15_000, 0) + 1_500 * Math.random());
    const owner = await cluster.ownerOf(ip);
    const clients = await cluster.watch(ip, PROBE);
    const fromMs = labTimeMs();
    const stdin =
      'table arp silence { chain input { type filter hook input priority 0; arp operation request drop; }; }';
    await owner.run(['nft', '-f', '-'], { stdin });
    await clients.firstOther(macOf(owner), fromMs);
    await onNic(owner, ip, false);
    await owner.run(['nft', 'delete table arp silence']);
    return clients.stop(fromMs);
  });
  recordSeen(record, 'live owner stops answering', seen, { median: 5_000, max: 5_000, double: 50 });
}

async function kill(cluster: Cluster, record: Record): Promise<void> {
  const { ip } = await cluster.serve({ name: 'kill' });
  const seen = await rounds(() => killOwner(cluster, ip));
  recordSeen(record, 'lbd killed, not started again', seen, { median: 50, max: 50, double: 0 });
}

/** Kills lbd on the owner of `ip`, and starts it again when another host has taken over. */
export async function killOwner(cluster: Cluster, ip: string): Promise<SeenByClients> {
  const owner = await cluster.ownerOf(ip);
  const clients = await cluster.watch(ip, PROBE);
  await sleep(1_500 * Math.random());
  const fromMs = labTimeMs();
  await cluster.lbd(owner).stop('SIGKILL');
  await clients.firstOther(macOf(owner), fromMs);
  await sleep(500);
  const found = await clients.stop(fromMs);
  await cluster.startLbd(owner);
  await cluster.joined();
  await sleep(500);
  return found;
}

async function restart(cluster: Cluster, record: Record): Promise<void> {
  const { ip, owner } = await cluster.serve({ name: 'restart' });
  let signal: NodeJS.Signals = 'SIGTERM';
  let moves = 0;
  const seen = await rounds(async () => {
    signal = signal === 'SIGTERM' ? 'SIGKILL' : 'SIGTERM';
    const before = await cluster.ownerOf(ip);
    const clients = await cluster.watch(ip, PROBE);
    const fromMs = labTimeMs();
    await cluster.lbd(before).stop(signal);
    await cluster.startLbd(before);
    await cluster.joined();
    // Wait until the address would have expired in the kernel of the killed lbd.
    await sleep(Math.max(0, fromMs + LIFETIME_MS + 1_200 - labTimeMs()));
    const found = await clients.stop(fromMs);
    if ((await cluster.ownerOf(ip)) !== before) moves += 1;
    return found;
  });
  recordSeen(record, 'lbd killed or stopped, started again', seen, { median: 50, max: 50, double: 0 });
  record('lbd started again: addresses moved', moves, '', 0, `of ${owner.name}`);
}

async function freeze(cluster: Cluster, record: Record): Promise<void> {
  const { ip } = await cluster.serve({ name: 'freeze' });
  const removed: number[] = [];
  const released: number[] = [];
  const seen = await rounds(async () => {
    const owner = await cluster.ownerOf(ip);
    const lbd = cluster.lbd(owner);
    const clients = await cluster.watch(ip, PROBE);
    const fromMs = labTimeMs();
    lbd.kill('SIGSTOP');
    await clients.firstOther(macOf(owner), fromMs);
    removed.push((clients.lastOf(macOf(owner)) ?? Number.NaN) - fromMs);
    await sleep(200);
    const wokenMs = labTimeMs();
    lbd.kill('SIGCONT');
    await lbd.waitForStatus(
      ({ election }) => election?.owners.find((one) => one.ip === ip)?.state === 'theirs',
      { describe: 'the new owner known to the old one' },
    );
    await sleep(300);
    const again = clients.lastOf(macOf(owner)) ?? 0;
    released.push(Math.max(0, again - wokenMs));
    const found = await clients.stop(fromMs);
    await cluster.joined();
    return found;
  });
  const lifetime = LIFETIME_MS + 1_000;
  record('lbd stopped (SIGSTOP): its kernel answered on for, max', Math.max(...removed), 'ms', lifetime);
  recordSeen(record, 'lbd stopped (SIGSTOP)', seen, { median: 50, max: 50, double: 0 });
  record('lbd continued (SIGCONT): answered on for, max', Math.max(...released), 'ms', 200);
}

async function drain(cluster: Cluster, record: Record): Promise<void> {
  await cluster.startWebServers();
  const { ip } = await cluster.serve({ name: 'drain' });
  const handOvers = await rounds(() => drainOwner(cluster, ip));
  const seen = handOvers.map(({ found }) => found);
  const overlaps = handOvers.map(({ overlapMs }) => overlapMs);
  const total = (key: 'answered' | 'atSwitch' | 'others') =>
    handOvers.reduce((sum, { requests }) => sum + requests[key], 0);
  const gaps = seen.map(({ gap }) => gap.ms);
  const probes = `${ROUNDS} times; asked every ${PROBE.probeMs} ms`;
  record('drain: gap of ARP answers, median', median(gaps), 'ms', 0, probes);
  record('drain: gap of ARP answers, max', Math.max(...gaps), 'ms', 0);
  const pings = seen.flatMap(({ losses }) => losses).reduce((sum, loss) => sum + loss.pings, 0);
  record('drain: pings lost', pings, '', 0, `one every ${PROBE.pingMs} ms`);
  record('drain: both answering, median', median(overlaps), 'ms', 50);
  record('drain: both answering, max', Math.max(...overlaps), 'ms', 50);
  record(
    'drain: requests failed, begun outside the overlap',
    total('others'),
    '',
    0,
    `of ${total('answered')}`,
  );
  record('drain: requests failed, under way at the switch', total('atSwitch'), '', undefined);
}

/** From the change of the EndpointSlice until the new host answers all requests. */
async function follow(cluster: Cluster, record: Record): Promise<void> {
  await cluster.startWebServers();
  await cluster.setEndpoints('follow', cluster.hosts);
  const { ip } = await cluster.serve({ name: 'follow', spec: { externalTrafficPolicy: 'Local' } });
  const times = await rounds(async () => {
    const to = cluster.others(await cluster.ownerOf(ip)).slice(0, 1);
    const load = await HttpLoad.start(cluster.client, ip, 200, BENCH_TIMEOUT_MS);
    await sleep(300);
    const { answeredAtMs } = await setEndpoints(cluster.lab.api, 'follow', to);
    const { name } = await cluster.ownerOf(ip, { but: cluster.hosts.filter((host) => !to.includes(host)) });
    await sleep(500);
    return followedAfterMs(await load.stop(), name, answeredAtMs) ?? Number.POSITIVE_INFINITY;
  });
  record('endpoint moved: requests follow, median', median(times), 'ms', 100, `${ROUNDS} times`);
}

type HandOver = {
  readonly found: SeenByClients;
  /** From the request to drain until another host answered. */
  readonly tookMs: number;
  /** How long both answered. */
  readonly overlapMs: number;
  /** Numbers of HTTP requests: answered, failed under way at the switch, failed otherwise. */
  readonly requests: { readonly answered: number; readonly atSwitch: number; readonly others: number };
};

/** Drains the owner of `ip` until another host answers for it, and a little longer. */
async function drainOwner(cluster: Cluster, ip: string): Promise<HandOver> {
  const owner = await cluster.ownerOf(ip);
  const clients = await cluster.watch(ip, PROBE);
  const load = await HttpLoad.start(cluster.client, ip, 200, BENCH_TIMEOUT_MS);
  await sleep(500);
  const fromMs = labTimeMs();
  // The same as `lbctl drain --wait`, but without starting a process, which would disturb the measurement.
  await cluster.drain(owner);
  const taken = await clients.firstOther(macOf(owner), fromMs);
  await sleep(700);
  const requests = await load.stop();
  const found = await clients.stop(fromMs);
  const overlap = overlapOf(clients.prober, ip, macOf(owner), taken);
  const { atSwitch, others } = failuresOf(requests, overlap);
  await cluster.undrain(owner);
  await sleep(300);
  return {
    found,
    tookMs: taken.atMs - fromMs,
    overlapMs: overlap.toMs - overlap.fromMs,
    requests: {
      answered: requests.length - atSwitch.length - others.length,
      atSwitch: atSwitch.length,
      others: others.length,
    },
  };
}

/** Epochs of all addresses on each host. They change when an address moves or is claimed again. */
async function epochs(cluster: Cluster): Promise<ReadonlyMap<string, string>> {
  const known = new Map<string, string>();
  for (const host of cluster.hosts) {
    const { election } = await cluster.lbd(host).status();
    for (const { ip, owner, epoch } of election?.owners ?? [])
      known.set(`${host.name} ${ip}`, `${owner} ${epoch}`);
  }
  return known;
}

async function lossy(cluster: Cluster, record: Record): Promise<void> {
  const { ip } = await cluster.serve({ name: 'lossy' });
  await cluster.settled();
  const name = `30 % of gossip lost for ${LOSSY_MS / 1_000} s`;
  await undisturbed(cluster, ip, name, record, async () => {
    const fault = await cluster.lab.segment().drop({ match: GOSSIP, percent: 30 });
    await sleep(LOSSY_MS);
    await fault.remove();
  });
}

async function blocked(cluster: Cluster, record: Record): Promise<void> {
  const { ip, owner } = await cluster.serve({ name: 'blocked' });
  await cluster.settled();
  await undisturbed(cluster, ip, `UDP of the owner blocked for ${BLOCKED_MS / 1_000} s`, record, async () => {
    const segment = cluster.lab.segment();
    const faults = [
      await segment.drop({ from: owner, match: GOSSIP }),
      await segment.drop({ to: owner, match: GOSSIP }),
    ];
    await sleep(BLOCKED_MS);
    for (const fault of faults) await fault.remove();
  });
}

async function undisturbed(
  cluster: Cluster,
  ip: string,
  name: string,
  record: Record,
  act: () => Promise<void>,
): Promise<void> {
  const before = await epochs(cluster);
  const clients = await cluster.watch(ip, PROBE);
  const fromMs = labTimeMs();
  await act();
  const { gap, doubleMs } = await clients.stop(fromMs);
  const after = await epochs(cluster);
  const moved = [...before].filter(([key, owner]) => after.get(key) !== owner).length;
  record(`${name}: addresses moved`, moved, '', 0, `of ${before.size / cluster.hosts.length}`);
  record(`${name}: gap of ARP answers`, gap.ms, 'ms', 50);
  record(`${name}: two answering`, doubleMs, 'ms', 0);
}

type Idle = { readonly hosts: number; readonly services: number; readonly mostPercent: number };

/** Measures idle hosts with an operator's usual settings: encrypted gossip and the default lifetime. */
async function idle(record: Record, { hosts, services, mostPercent }: Idle): Promise<void> {
  const cluster = await startServingCluster(hosts, services, BINARY);
  try {
    await sleep(WARM_UP_MS);
    const name = `${hosts} hosts idle, ${services} Services`;
    await measureIdle(cluster, mostPercent, (figure, ...rest) => record(`${name}: ${figure}`, ...rest));
  } finally {
    await cluster.close();
  }
}

/** Starts hosts with encrypted gossip. Resolves when the address of each Service has an owner. */
export function startServingCluster(
  hosts: number,
  services: number,
  binary: string,
  toml = '',
): Promise<Cluster> {
  return startWideCluster({ hosts, binary, toml }, async (cluster) => {
    await cluster.lab.apiServer.load(
      Array.from({ length: services }, (_, at) => storedService(`idle-${at}`)),
    );
    await cluster.startAll();
    await cluster
      .lbd(cluster.lab.host('h1'))
      .waitForStatus(
        ({ election }) => election?.owners.filter(({ owner }) => owner !== undefined).length === services,
        { describe: `an owner for ${services} addresses`, timeoutMs: 180_000 },
      );
  });
}

async function measureIdle(cluster: Cluster, mostPercent: number, record: Record): Promise<void> {
  const { pids } = cluster;
  const [pid] = pids;
  if (pid === undefined) throw new Error('no hosts');
  const startedMs = labTimeMs();
  const carriedBefore = pids.map(carriedBy);
  const sleepsBefore = sleepsOf(pid);
  const [empty = 0, ...shares] = await Promise.all([
    emptyRuntime(),
    ...pids.map((each) => cpuShare(each, IDLE_MS)),
  ]);
  const seconds = (labTimeMs() - startedMs) / 1_000;
  const sleeps = sleepsOf(pid) - sleepsBefore;
  const carried = pids.map(carriedBy);
  for (const way of ['sent', 'received'] as const) {
    const rates = carried.map(
      (after, index) => (after[way] - (carriedBefore[index]?.[way] ?? 0)) / seconds / 1_000,
    );
    record(`${way}, max`, Math.max(...rates), 'kB/s', 15, 'all that the NIC carries');
  }
  record('woken', sleeps / seconds, 'times/s', undefined, '20 of them by its own pulse');
  const cpu = `over ${IDLE_MS / 1_000} s, gossip and all else`;
  record('CPU, median', 100 * median(shares), '% of a core', mostPercent, cpu);
  record('CPU, max', 100 * Math.max(...shares), '% of a core', undefined, cpu);
  const reference = `a runtime that wakes ${EMPTY_WAKES_PER_S} times/s and does nothing`;
  record('CPU beside them', 100 * empty, '% of a core', undefined, reference);
  record('VmRSS', memoryOf(pid).residentMb, 'MB', undefined);
}

/** Share of a core that an empty Node process uses for its wake-ups, measured at the same time as the idle hosts. */
async function emptyRuntime(): Promise<number> {
  const script = `setInterval(() => {}, ${1_000 / EMPTY_WAKES_PER_S})`;
  const empty = spawn(process.execPath, ['--eval', script], { stdio: 'ignore' });
  try {
    await once(empty, 'spawn');
    return await cpuShare(empty.pid ?? Number.NaN, IDLE_MS);
  } finally {
    empty.kill();
  }
}
