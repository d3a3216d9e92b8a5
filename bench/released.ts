import { join } from 'node:path';
import { overlapOf } from '../test/support/clients/clients.ts';
import { Prober } from '../test/support/clients/prober.ts';
import { Cluster, macOf } from '../test/support/cluster.ts';
import { createLab } from '../test/support/lab/lab.ts';
import { labTimeMs } from '../test/support/lab/lab-time.ts';
import { DEFAULT_TIMERS } from '../test/support/timers.ts';
import { sleep } from '../test/support/wait.ts';
import { besideReleased, isAsked } from './beside-released.ts';
import { MOST_ROUTES, startSession, timeMs } from './bgp.ts';
import { RoutedCluster } from './bgp-service.ts';
import { createWideLab, startWithServices, timeColdStart } from './first-light.ts';
import { type Figures, sized } from './harness.ts';
import { cutOwnerOff, killOwner } from './ownership.ts';
import { POOL, timeService } from './service-times.ts';

/**
 * Compares the present lbd with the released one in what `first-light`, `ownership` and `bgp` measure. `ROUNDS`: measurements
 * per figure (default 20; a quarter of that for slow ones, three times as many for new Services and drains). `PARTS=services,routes`: only these parts; `takeovers` and `idle` are parts, too.
 */

const ROUNDS = Number(process.env['ROUNDS'] ?? sized(20, 1));
const SLOW_ROUNDS = Math.ceil(ROUNDS / 4);
/** The first measurements do not count, because connections and compiled code of all processes are still cold. */
const QUICK = { skipped: sized(3, 0), rounds: ROUNDS };
/** Times of single new Services and drains spread by a third of their median. With 20 rounds, two equal versions differ by more than a tenth. */
const MANY = { ...QUICK, rounds: sized(3 * ROUNDS, 1) };
const SLOW = { rounds: SLOW_ROUNDS };
/** None in a trial: that of `ownership` lets hosts fail in the same way. */
const FAILURES = { rounds: sized(SLOW_ROUNDS, 0) };
/** Times of a few milliseconds differ most from lab to lab, and these labs start quickly. */
const REPEATS = { services: sized(2, 1), bgp: sized(3, 1) };
/** After lbd was killed, the kernel answers for this long, and no other host takes over before. */
const LIFETIME = '[local]\nlifetime = "4s"';
/** By then the hosts have told each other of the move, and lbd's work does not disturb the other lab. */
const AFTER_DRAIN_MS = 200;
const SERVICES_AT_START = sized(1_000, 2);

/** As `first-light` has it. */
const FIRST_ANSWER = 'creation sent → first ARP answer';

const PARTS: Readonly<Record<string, (figures: Figures) => Promise<void>>> = {
  services,
  routes,
  speaker,
  starts,
};

export async function run(figures: Figures): Promise<void> {
  for (const [name, part] of Object.entries(PARTS)) if (isAsked(name)) await part(figures);
}

async function startCluster(binary: string): Promise<Cluster> {
  const cluster = await Cluster.start({
    timers: DEFAULT_TIMERS,
    hosts: 3,
    pool: [POOL],
    binary,
    toml: LIFETIME,
  });
  // The same host allocates with both versions: the API server notifies hosts in the order in which they connected.
  for (const host of cluster.hosts) {
    const lbd = await cluster.startLbd(host);
    await lbd.waitForStatus(({ kubernetes }) => kubernetes.allocator.holder !== undefined, {
      describe: 'an allocator',
    });
  }
  await cluster.joined();
  return cluster;
}

function services(figures: Figures): Promise<void> {
  return besideReleased(
    figures,
    startCluster,
    [
      {
        ...MANY,
        measure: async ({ lab }, index) => {
          const { toStatus, toAnswer } = await timeService(lab, 'chosen', index);
          return { [FIRST_ANSWER]: toAnswer, 'created → status written': toStatus };
        },
      },
      {
        ...QUICK,
        measure: async ({ lab }, index) => {
          const { toAnswer } = await timeService(lab, 'named', index);
          return { [`${FIRST_ANSWER}, the Service names its address`]: toAnswer };
        },
      },
    ],
    { repeats: REPEATS.services },
  );
}

async function startServing(binary: string) {
  const cluster = await startCluster(binary);
  const { ip } = await cluster.serve({ name: 'web' });
  return { cluster, ip, close: () => cluster.close() };
}

/** Without the HTTP clients of `ownership`: on two processors, the times would mostly tell how long lbd waited for one. */
async function timeDrain(cluster: Cluster, ip: string) {
  const owner = await cluster.ownerOf(ip);
  await using prober = await Prober.start(cluster.lab.host('judge'), { addresses: [ip], intervalMs: 1 });
  await prober.firstAnswer(ip);
  const fromMs = labTimeMs();
  await cluster.drain(owner);
  const taken = await prober.firstAnswer(ip, { notOf: macOf(owner), sinceMs: fromMs });
  await prober.firstAnswer(ip, { sinceMs: labTimeMs() });
  const overlap = overlapOf(prober, ip, macOf(owner), taken);
  await cluster.undrain(owner);
  await sleep(AFTER_DRAIN_MS);
  return {
    'drain → another host answers': taken.atMs - fromMs,
    'drain: both answering': overlap.toMs - overlap.fromMs,
  };
}

export async function runTakeovers(figures: Figures): Promise<void> {
  if (!isAsked('takeovers')) return;
  await besideReleased(figures, startServing, [
    { ...MANY, measure: ({ cluster, ip }) => timeDrain(cluster, ip) },
    {
      ...FAILURES,
      measure: async ({ cluster, ip }) => ({
        'host cut off: gap of ARP answers': (await cutOwnerOff(cluster, ip)).found.gap.ms,
      }),
    },
    {
      ...FAILURES,
      measure: async ({ cluster, ip }) => ({
        'lbd killed: gap of ARP answers': (await killOwner(cluster, ip)).gap.ms,
      }),
    },
  ]);
}

function routes(figures: Figures): Promise<void> {
  return besideReleased(
    figures,
    (binary) => RoutedCluster.start(binary),
    [
      {
        ...MANY,
        measure: async (cluster, index) => {
          const { first, last, unserved, deleted } = await cluster.timeService(index);
          return {
            'Service created, route from the first of three hosts': first,
            'Service created, route from the last of three hosts': last,
            ...(unserved === undefined ? {} : { 'last endpoint gone, route withdrawn': unserved }),
            ...(deleted === undefined ? {} : { 'Service deleted, route withdrawn': deleted }),
          };
        },
      },
      {
        rounds: Math.ceil(ROUNDS / 2),
        measure: async (cluster) => ({
          'host cut off with bfd = "100ms", route gone': await cluster.timeCuts(),
        }),
      },
    ],
    { repeats: REPEATS.bgp },
  );
}

function speaker(figures: Figures): Promise<void> {
  const start = async (binary: string) => {
    const lab = await createLab({ hosts: { router: {}, h1: {} } });
    const program = join(binary, '../../test/support/bgp/bgp-speaker.ts');
    return { ...(await startSession(lab, program)), close: () => lab.close() };
  };
  const count = MOST_ROUTES.toLocaleString('en');
  return besideReleased(
    figures,
    start,
    [
      {
        ...QUICK,
        measure: async ({ receiver, sender }) => ({
          [`${count} routes told`]: await timeMs(receiver, sender, MOST_ROUTES),
          [`${count} routes withdrawn`]: await timeMs(receiver, sender, 0),
        }),
      },
    ],
    { repeats: REPEATS.bgp },
  );
}

function starts(figures: Figures): Promise<void> {
  const start = async (binary: string) => {
    const lab = await createWideLab();
    await lab.startApiServer('api');
    return { binary, lab, close: () => lab.close() };
  };
  const names = Array.from({ length: SERVICES_AT_START }, (_, index) => `web-${index}`);
  return besideReleased(figures, start, [
    {
      ...QUICK,
      measure: async ({ binary, lab }) => ({
        'cold start of the executable to READY': await timeColdStart(lab, binary),
      }),
    },
    {
      ...SLOW,
      measure: async ({ binary }) => {
        await using lab = await createWideLab();
        const { ms } = await startWithServices(lab, names, binary);
        return { [`${names.length} Services at start, all announced`]: ms };
      },
    },
  ]);
}
