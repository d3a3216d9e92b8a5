import { after, before, describe, test } from 'node:test';
import { errorText } from '../../../src/lib/errors.ts';
import { seededRandom } from '../../../src/lib/prng.ts';
import { Cluster } from '../../support/cluster.ts';
import { NO_FAULTS } from '../../support/lab/lab-api-server.ts';
import { SKIP } from '../../support/scenario.ts';
import { sleep, waitFor } from '../../support/wait.ts';

const COUNT = 150;
/** Services that are created, and those that replace them. `test/sim/replaced-services.test.ts` does this with many seeds. */
const ROUNDS = 2;
const SEED = Number(process.env['LBD_TEST_SEED'] ?? Date.now() % 1_000_000);
/** How long the faults last while addresses are allocated and announced. */
const DISTURBED_MS = 5_000;
/** When most Services are missing from a list, lbd keeps their addresses for 30 s, and a failed request waits up to 30 s. */
const LIMIT_MS = 180_000;

/** Addresses pass from one Service to the next while watches break and lists arrive at random moments. */
describe('many Services replaced at once', { skip: SKIP || NO_FAULTS }, () => {
  let cluster: Cluster;
  before(async () => {
    // The pool is too small for two generations: the second gets the addresses of the first.
    cluster = await Cluster.start({ hosts: 3, pool: ['10.77.0.100-10.77.0.249'] });
    await cluster.startAll();
  });
  after(() => cluster?.close());

  /** Pauses a host so that it reads nothing for a moment, as on a busy CPU. */
  async function pauseReader(random: () => number): Promise<void> {
    const host = cluster.hosts[Math.floor(random() * cluster.hosts.length)];
    if (host === undefined) return;
    const lbd = cluster.lbd(host);
    lbd.kill('SIGSTOP');
    await sleep(100 + 400 * random());
    lbd.kill('SIGCONT');
  }

  async function disturb(until: Promise<unknown>, random: () => number): Promise<void> {
    let isOver = false;
    const end = () => {
      isOver = true;
    };
    until.then(end, end);
    const { apiServer } = cluster.lab;
    const lists = { users: ['lbd'], verbs: ['list'] };
    const faults: readonly (() => Promise<void>)[] = [
      () => apiServer.fault('closeWatches'),
      () => apiServer.fault('failWatches'),
      // This also hits a list in progress, because its pages arrive slowly.
      () => apiServer.fault('expireHistory'),
      () => apiServer.fault('delay', 200, { users: ['lbd'], times: 20 }),
      () => apiServer.fault('delay', 50 + Math.round(500 * random()), { ...lists, times: 10 }),
      () => apiServer.fault('drop', { users: ['lbd'], times: 3 }),
      () => apiServer.fault('fail', 500, { ...lists, times: 2 }),
      () => apiServer.fault('watchTooOld', random() < 0.5 ? 'http' : 'event'),
      () => apiServer.fault('replayWatchEvents', 50),
      () => apiServer.fault('sendBookmarks'),
      () => pauseReader(random),
    ];
    await apiServer.fault('limitPages', 40);
    while (!isOver) {
      await sleep(20 + 150 * random());
      await faults[Math.floor(random() * faults.length)]?.();
    }
    await apiServer.fault('clear');
  }

  async function inStatus(): Promise<readonly string[]> {
    const { body } = await cluster.lab.api.expect('GET', '/api/v1/services');
    const { items } = body as { items: { status?: { loadBalancer?: { ingress?: { ip: string }[] } } }[] };
    return items.flatMap((item) => item.status?.loadBalancer?.ingress?.map(({ ip }) => ip) ?? []);
  }

  /** `waitFor()` whose error says what each host knows. */
  async function awaited(probe: () => Promise<boolean>, describe: string): Promise<void> {
    try {
      await waitFor(probe, { describe, timeoutMs: LIMIT_MS, everyMs: 200 });
    } catch (error) {
      const views = cluster.hosts.map(async (host) => {
        const { kubernetes, services } = await cluster.lbd(host).status();
        const waiting = services.filter(({ state }) => state !== 'announced').map(({ reason }) => reason);
        return { host: host.name, waiting: waiting.length, reasons: waiting.slice(0, 3), ...kubernetes };
      });
      throw new Error(`${errorText(error)}; ${JSON.stringify(await Promise.all(views))}`, { cause: error });
    }
  }

  /** Addresses in a status that no host has, or that two hosts have. */
  async function unserved(): Promise<readonly string[]> {
    const held = await Promise.all(
      cluster.hosts.map(async (host) => (await host.run(['ip', '-j', 'addr', 'show', 'dev', 'eth0'])).stdout),
    );
    return (await inStatus()).filter((ip) => held.filter((text) => text.includes(`"${ip}"`)).length !== 1);
  }

  test('are all announced after the faults end', async (context) => {
    context.diagnostic(`LBD_TEST_SEED=${SEED}`);
    const random = seededRandom(SEED);
    const { api } = cluster.lab;
    for (let round = 0; round < ROUNDS; round++) {
      const names = (generation: number) =>
        Array.from({ length: COUNT }, (_, index) => `s${generation}-${index}`);
      const replaced = Promise.all([
        ...(round === 0 ? [] : names(round - 1).map((name) => api.deleteService(name))),
        ...names(round).map((name) => api.createService({ name })),
      ]);
      await disturb(
        replaced.then(() => sleep(DISTURBED_MS)),
        random,
      );
      await replaced;
      await awaited(
        async () => (await inStatus()).length === COUNT,
        `an address for each Service of round ${round}`,
      );
      await awaited(
        async () => (await unserved()).length === 0,
        `one host for each address of round ${round}`,
      );
    }
  });
});
