import {
  BENCH_TIMEOUT_MS,
  HttpLoad,
  type HttpRequest,
  longestSilence,
} from '../test/support/clients/http-requests.ts';
import { IdleWatch } from '../test/support/clients/idle-watch.ts';
import { Cluster } from '../test/support/cluster.ts';
import type { LabHost } from '../test/support/lab/lab-host.ts';
import { labTimeMs } from '../test/support/lab/lab-time.ts';
import { ApiEndpoint } from '../test/support/stand-ins/api-endpoint.ts';
import { DEFAULT_TIMERS } from '../test/support/timers.ts';
import * as migration from '../test/support/vip-migration.ts';
import { sleep, waitFor } from '../test/support/wait.ts';
import type { Plane } from './contenders.ts';
import { type Figures, IS_TRIAL, median, sized } from './harness.ts';
import { KeepalivedPlane } from './keepalived-plane.ts';
import { cpuShare } from './process-figures.ts';

/**
 * One address for the API servers of three hosts, served by lbd and by keepalived. Measures for how long a client that sends a
 * request every 50 ms gets no answer, and the processor time of a thousand checks. `ROUNDS=5,2`: repetitions with lbd and with
 * keepalived, which takes half a minute to see that an API server has ended.
 */

const BENCH = 'control-plane';
const VIP = '10.77.0.100';
const URL_OF_VIP = `https://${VIP}:6443/`;
const [ROUNDS = 1, KEEPALIVED_ROUNDS = 1] = (process.env['ROUNDS'] ?? `${sized(5, 1)},1`)
  .split(',')
  .map(Number);
const TOML = `
[[address]]
name = "control-plane"
v4 = "${VIP}"
check = "https://:6443/readyz"
`;
const REQUESTS_PER_S = 20;
/** `--shutdown-delay-duration`, as docs/control-plane.md recommends. */
const ENDING_MS = sized(5_000, 500);
/** How long an idle client is watched after the address has moved. */
const IDLE_MS = sized(2_000, 100);
/** Pause after a join. A host that is back takes no address of another at first, and its neighbours do not watch it yet. */
const SETTLED_MS = sized(3_000, 0);
const CHECKS = sized(1_000, 10);
const WARM_UP_MS = sized(20_000, 100);
const CPU_MS = sized(20_000, 500);

type Servers = Map<LabHost, ApiEndpoint>;

type Fault = {
  readonly name: string;
  /** `make test-all` runs only these: together they use all that a `Plane` can do. */
  readonly isInTrial?: true;
  /** After late answers, each further move takes twice as long. */
  readonly isOnce?: true;
  readonly begin: (plane: Plane, owner: LabHost, server: ApiEndpoint, servers: Servers) => Promise<void>;
  /** Without it, the API server is started again. */
  readonly end?: (plane: Plane, owner: LabHost, server: ApiEndpoint, servers: Servers) => Promise<void>;
  /**
   * It lasts so long, and no other host has to take the address. Measured from its `begin`, or from its `end`, if no host can answer
   * before that.
   */
  readonly lasts?: { readonly ms: number; readonly measuredFrom: 'begin' | 'end' };
};

/** Longer than the ten failed checks after which keepalived gives up, and than the `timeout` of lbd. */
const LASTS_MS = sized(40_000, 500);

const FAULTS: readonly Fault[] = [
  {
    name: 'API server killed',
    isInTrial: true,
    begin: async (_plane, _owner, server) => server.process.kill('SIGKILL'),
  },
  {
    name: 'API server ends after a delay',
    begin: async (_plane, _owner, server) => {
      await server.answer('ending');
      await sleep(ENDING_MS);
      server.process.kill('SIGTERM');
    },
  },
  {
    name: 'API server hangs',
    isOnce: true,
    begin: async (_plane, _owner, server) => server.process.kill('SIGSTOP'),
    end: async (_plane, _owner, server) => server.process.kill('SIGCONT'),
  },
  {
    name: 'API server answers 500',
    isOnce: true,
    begin: (_plane, _owner, server) => server.answer('error'),
    end: (_plane, _owner, server) => server.answer('good'),
  },
  {
    name: 'check answered after 3 s',
    isOnce: true,
    begin: (_plane, _owner, server) => server.answer('late 3000'),
    end: (_plane, _owner, server) => server.answer('good'),
    lasts: { ms: LASTS_MS, measuredFrom: 'begin' },
  },
  {
    name: 'etcd has a quorum again',
    isOnce: true,
    begin: (_plane, _owner, _server, servers) => answerAll(servers, 'error'),
    end: (_plane, _owner, _server, servers) => answerAll(servers, 'good'),
    lasts: { ms: LASTS_MS, measuredFrom: 'end' },
  },
  {
    name: 'API servers are back after a power failure',
    isInTrial: true,
    begin: async (plane, _owner, _server, servers) => {
      await Promise.all(plane.hosts.map((host) => plane.powerOff(host)));
      await Promise.all(servers.values().map((each) => each.process.stop('SIGKILL')));
      await Promise.all(plane.hosts.map((host) => plane.powerOn(host)));
    },
    end: async (plane, _owner, _server, servers) => {
      for (const host of plane.hosts) servers.set(host, await ApiEndpoint.start(host));
    },
    lasts: { ms: SETTLED_MS, measuredFrom: 'end' },
  },
  {
    name: 'host cut off',
    isInTrial: true,
    begin: (plane, owner) => plane.setConnected(owner, false),
    end: (plane, owner) => plane.setConnected(owner, true),
  },
  {
    name: 'host drained',
    isInTrial: true,
    begin: (plane, owner) => plane.drain(owner),
    end: (plane, owner) => plane.undrain(owner),
  },
];

async function answerAll(servers: Servers, how: 'good' | 'error'): Promise<void> {
  await Promise.all(servers.values().map((server) => server.answer(how)));
}

export async function run(figures: Figures): Promise<void> {
  const record = (name: string, value: number, unit = 'ms', atMost?: number, against = ''): void => {
    const target = atMost === undefined ? undefined : { atMost };
    figures.record({ bench: BENCH, case: name, value, unit, target, against });
  };
  const known = new Map<string, number>();
  for (const [name, start, rounds] of [
    ['keepalived', () => KeepalivedPlane.start(VIP), KEEPALIVED_ROUNDS],
    ['lbd', startLbd, ROUNDS],
  ] as const)
    await withPlane(await start(), async (plane, servers) => {
      for (const fault of FAULTS.filter(({ isInTrial = false }) => isInTrial || !IS_TRIAL)) {
        const seen: Seen[] = [];
        const times = fault.isOnce === true ? 1 : rounds;
        for (let round = 0; round < times; round++) seen.push(await disturb(plane, servers, fault));
        const silentMs = seen.map((each) => each.silentMs);
        const against = known.get(fault.name);
        known.set(fault.name, Math.round(median(silentMs)));
        const beside = against === undefined ? '' : 'the median of keepalived';
        record(`${name}, ${fault.name}: no answer, median`, median(silentMs), 'ms', against, beside);
        record(
          `${name}, ${fault.name}: no answer, max`,
          Math.max(...silentMs),
          'ms',
          undefined,
          `${times} times`,
        );
        const noticed = seen.filter(({ watchMs }) => watchMs !== undefined).length;
        record(`${name}, ${fault.name}: idle clients that noticed`, noticed, '', undefined, `of ${times}`);
      }
    });
  for (const [name, former] of [
    ['keepalived', migration.keepalived],
    ['kube-vip', migration.kubeVip],
  ] as const)
    for (const isSameHost of IS_TRIAL ? [false] : [true, false]) {
      const where = isSameHost ? 'the same' : 'another';
      const silentMs = await migrationGapMs(former(), isSameHost);
      record(`migration from ${name} to lbd on ${where} host: no answer`, silentMs, 'ms', 1_000);
    }
  for (const isChecked of IS_TRIAL ? [true] : [false, true]) {
    const percent = 100 * (await idleShare(isChecked));
    record(`${CHECKS} addresses ${isChecked ? 'with' : 'without'} a check: processor`, percent, '%');
  }
}

async function migrationGapMs(former: migration.Former, isSameHost: boolean): Promise<number> {
  const cluster = await migration.startHosts(DEFAULT_TIMERS);
  try {
    await former.start(cluster.hosts);
    await cluster.ownerOf(migration.VIP);
    const load = await HttpLoad.start(
      cluster.client,
      `https://${migration.VIP}:6443/`,
      REQUESTS_PER_S,
      BENCH_TIMEOUT_MS,
    );
    const fromMs = labTimeMs();
    await migration.migrate(cluster, former, isSameHost);
    await sleep(500);
    return longestSilence(await load.stop(), fromMs, 1_000 / REQUESTS_PER_S).ms;
  } finally {
    await cluster.close();
  }
}

async function withPlane(
  plane: Plane,
  use: (plane: Plane, servers: Servers) => Promise<void>,
): Promise<void> {
  try {
    const servers: Servers = new Map();
    for (const host of plane.hosts) servers.set(host, await ApiEndpoint.start(host));
    await plane.settled();
    await use(plane, servers);
  } finally {
    await plane.close();
  }
}

async function startLbd(): Promise<Plane> {
  const cluster = await Cluster.start({ timers: DEFAULT_TIMERS, hosts: 3, toml: TOML });
  const { hosts, client } = cluster;
  const segment = cluster.lab.segment();
  await Promise.all(hosts.map((host) => cluster.startLbd(host, { kubeconfig: null })));
  return {
    hosts,
    client,
    setConnected: (host, isConnected) => (isConnected ? segment.connect(host) : segment.disconnect(host)),
    drain: (host) => cluster.drain(host),
    undrain: (host) => cluster.undrain(host),
    powerOff: async (host) => {
      await cluster.lbd(host).stop('SIGKILL');
      await host.resetNic();
    },
    powerOn: async (host) => void (await cluster.startLbd(host, { kubeconfig: null })),
    settled: async () => {
      await cluster.joined();
      await Promise.all(hosts.map((host) => passing(cluster, host)));
      await cluster.ownerOf(VIP);
      await sleep(SETTLED_MS);
    },
    close: () => cluster.close(),
  };
}

async function passing(cluster: Cluster, host: LabHost, everyMs = 100): Promise<void> {
  await cluster
    .lbd(host)
    .waitForStatus(({ services }) => services.every(({ reason }) => reason === undefined), {
      describe: `the checks to pass on ${host.name}`,
      everyMs,
    });
}

type Seen = {
  readonly silentMs: number;
  /** When an idle client noticed that its connection has ended; undefined when it did not. */
  readonly watchMs: number | undefined;
};

async function disturb(plane: Plane, servers: Servers, { begin, end, lasts }: Fault): Promise<Seen> {
  const { client, hosts } = plane;
  const load = await HttpLoad.start(client, URL_OF_VIP, REQUESTS_PER_S, BENCH_TIMEOUT_MS);
  const answer = (isWanted: (request: HttpRequest) => boolean, describe: string) =>
    waitFor(async () => load.requests.find((request) => request.by !== undefined && isWanted(request)), {
      describe,
      timeoutMs: 90_000,
    });
  const { by } = await answer(() => true, 'an answer');
  const owner = hosts.find(({ name }) => name === by);
  const server = owner && servers.get(owner);
  if (owner === undefined || server === undefined) throw new Error(`${by} answers`);
  const watch = await IdleWatch.start(client, `${URL_OF_VIP}watch`);
  // In any phase of the checks.
  await sleep(sized(3_000, 0) * Math.random());
  const begunMs = labTimeMs();
  await begin(plane, owner, server, servers);
  if (lasts !== undefined) await sleep(lasts.ms);
  const fromMs = lasts?.measuredFrom === 'end' ? labTimeMs() : begunMs;
  if (lasts !== undefined) await end?.(plane, owner, server, servers);
  await answer(
    (request) => request.at > fromMs && (lasts !== undefined || request.by !== by),
    `${lasts === undefined ? `another host than ${by}` : 'a host'} to answer`,
  );
  await sleep(IDLE_MS);
  const { ms: silentMs } = longestSilence(await load.stop(), fromMs, 1_000 / REQUESTS_PER_S);
  const watchMs = watch.endedAtMs === undefined ? undefined : watch.endedAtMs - fromMs;
  if (end === undefined) {
    await server.process.exit;
    servers.set(owner, await ApiEndpoint.start(owner));
  } else if (lasts === undefined) await end(plane, owner, server, servers);
  await plane.settled();
  return { silentMs, watchMs };
}

/** The share of a processor that lbd uses on one host with many addresses. */
async function idleShare(isChecked: boolean): Promise<number> {
  const tables = Array.from({ length: CHECKS }, (_, index) => {
    const check = isChecked ? 'check = "https://:6443/readyz"\n' : '';
    return `[[address]]\nname = "a-${index}"\nv4 = "10.99.${index >> 8}.${index & 255}"\n${check}`;
  });
  const cluster = await Cluster.start({ timers: DEFAULT_TIMERS, hosts: 1, toml: tables.join('\n') });
  try {
    const [host] = cluster.hosts;
    if (host === undefined) throw new Error('no host');
    await ApiEndpoint.start(host);
    const { pid } = await cluster.startLbd(host, { kubeconfig: null });
    // The first checks use a whole core, and a status of all addresses competes with them.
    await passing(cluster, host, sized(5_000, 100));
    await sleep(WARM_UP_MS);
    return await cpuShare(pid, CPU_MS);
  } finally {
    await cluster.close();
  }
}
