import { setTimeout as sleep } from 'node:timers/promises';
import type { Explanation } from '../src/daemon/types.ts';
import { BENCH_TIMEOUT_MS, HttpLoad, type HttpRequest } from '../test/support/clients/http-requests.ts';
import { LongConnections } from '../test/support/clients/long-connections.ts';
import { Cluster } from '../test/support/cluster.ts';
import type { LabHost } from '../test/support/lab/lab-host.ts';
import { labTimeMs } from '../test/support/lab/lab-time.ts';
import { NO_RELEASED, releasedBinary } from '../test/support/released.ts';
import { sharesOn } from '../test/support/spread-lab.ts';
import { Nodes } from '../test/support/stand-ins/kube-proxy.ts';
import { ServiceManager } from '../test/support/stand-ins/service-manager.ts';
import { storedService } from '../test/support/stored-service.ts';
import { DEFAULT_TIMERS } from '../test/support/timers.ts';
import { unixRequest } from '../test/support/unix-http.ts';
import { waitFor } from '../test/support/wait.ts';
import { RESTARTS, type SharingHosts } from './contenders.ts';
import { HaproxyHosts, NO_HAPROXY } from './haproxy.ts';
import { type Figures, IS_TRIAL, sized } from './harness.ts';

/**
 * What clients of one address lose when a host is drained, dies or comes back: connections, and the time in which some new ones wait. With
 * `[local] spread`, without it, and with keepalived and HAProxy. Real binary, with rules like those of kube-proxy and a pod on each host.
 * The only host has nobody to whom it could give its connections, so there these programs are upgraded, restarted and killed.
 * `HOSTS=10`: only with so many hosts.
 */

/** Hosts, and their Services. */
const SIZES = (
  IS_TRIAL
    ? [
        [1, 3],
        [2, 3],
      ]
    : [
        [1, 1_000],
        [3, 1_000],
        [10, 1_000],
      ]
) as readonly (readonly [number, number])[];
const POOL = '10.77.64.0/18';
const HOSTS = process.env['HOSTS'];
const CONNECTIONS = sized(150, 6);
const REQUESTS_PER_S = sized(200, 20);
/** Long enough for every connection to notice: clients send again after 0.2, 0.4, 0.8, 1.6 and 3.2 s. */
const AFTER_MS = sized(8_000, 1_000);
/** Ten hosts share two processors while they take 1,000 addresses. */
const BEGIN_MS = 300_000;
/** Each look has all hosts write down all addresses. */
const LOOK_EVERY_MS = sized(3_000, 100);
/** Within a network, an answer takes a few ms. */
const LATE_MS = 200;

type Fault = {
  readonly name: string;
  /** `make test-all` runs only these: together they use all that `SharingHosts` and a `Fault` can do. */
  readonly isInTrial?: true;
  /** For hosts that share the connections. */
  readonly atMost?: number;
  /** `host`: the owner, or with `isOther` another host. */
  readonly isOther?: true;
  /** Comes before the connections begin. */
  readonly prepare?: (all: SharingHosts, host: LabHost) => Promise<void>;
  readonly begin: (all: SharingHosts, host: LabHost) => Promise<void>;
  readonly end?: (all: SharingHosts, host: LabHost) => Promise<void>;
};

const drained = {
  atMost: 0,
  begin: (all: SharingHosts, host: LabHost) => all.drain(host),
  end: (all: SharingHosts, host: LabHost) => all.undrain(host),
};
const dead = {
  begin: (all: SharingHosts, host: LabHost) => all.setConnected(host, false),
  end: (all: SharingHosts, host: LabHost) => all.setConnected(host, true),
};

const FAULTS: readonly Fault[] = [
  { name: 'the owner is drained', ...drained },
  { name: 'another host is drained', isOther: true, ...drained },
  { name: 'the owner dies', isInTrial: true, ...dead },
  { name: 'another host dies', isOther: true, ...dead },
  {
    name: 'a drained host comes back',
    isInTrial: true,
    isOther: true,
    atMost: 0,
    prepare: (all, host) => all.drain(host),
    begin: (all, host) => all.undrain(host),
  },
];

const FAULTS_ALONE: readonly Fault[] = RESTARTS.map((how) => ({
  name: how,
  isInTrial: true,
  atMost: 0,
  begin: (all, host) => all.restart(host, how),
}));

export async function run(figures: Figures): Promise<void> {
  for (const [size, services] of SIZES) {
    if (HOSTS !== undefined && size !== Number(HOSTS)) continue;
    await measure(figures, `${size} hosts, spread`, () => startLbd(size, services, true), true);
    // A trial leaves this out: only a key of the configuration differs.
    if (!IS_TRIAL)
      await measure(figures, `${size} hosts, one serves`, () => startLbd(size, services, false), false);
    if (NO_HAPROXY) process.stderr.write(`left out: ${NO_HAPROXY}\n`);
    else
      await measure(figures, `${size} hosts, keepalived and HAProxy`, () => HaproxyHosts.start(size), false);
  }
  if (HOSTS === undefined) await measureDeadNode(figures);
}

/** One host with lbd in front of three nodes without it: how long a dead node keeps its share. */
async function measureDeadNode(figures: Figures): Promise<void> {
  const names = ['n1', 'n2', 'n3'];
  const toml = '[local]\nspread = true\n';
  const cluster = await Cluster.start({ timers: DEFAULT_TIMERS, hosts: 1, toml, others: names });
  try {
    const nodes = names.map((name) => cluster.lab.host(name));
    await cluster.createNodes(nodes);
    await cluster.setReady(nodes, true);
    await cluster.startAll();
    const { ip, owner } = await cluster.serve({ name: 'measured' });
    const untilSharedBy = (count: number) =>
      waitFor(async () => (await sharesOn(owner, ip)).size === count, {
        describe: `shares for ${count} nodes`,
        everyMs: 10,
      });
    await untilSharedBy(nodes.length);
    await cluster.lab.segment().disconnect(cluster.lab.host('n2'));
    const fromMs = labTimeMs();
    await untilSharedBy(nodes.length - 1);
    figures.record({
      bench: 'spread-faults',
      case: 'a node without lbd dies: it loses its share',
      value: labTimeMs() - fromMs,
      unit: 'ms',
      target: { atMost: 1_000 },
      against: '',
    });
  } finally {
    await cluster.close();
  }
}

async function measure(
  figures: Figures,
  name: string,
  start: () => Promise<SharingHosts>,
  isShared: boolean,
): Promise<void> {
  const all = await start();
  try {
    const faults = all.hosts.length === 1 ? FAULTS_ALONE : FAULTS;
    for (const fault of faults.filter(({ isInTrial = false }) => isInTrial || !IS_TRIAL)) {
      await all.settled();
      const owner = await all.owner();
      const faulty = fault.isOther === true ? all.hosts.find((host) => host !== owner) : owner;
      if (faulty === undefined) throw new Error('expected two hosts or more');
      await fault.prepare?.(all, faulty);
      const connections = await LongConnections.open(all.client, all.ip, CONNECTIONS);
      const load = await HttpLoad.start(all.client, `http://${all.ip}/`, REQUESTS_PER_S, BENCH_TIMEOUT_MS);
      await sleep(LATE_MS);
      const sinceMs = labTimeMs();
      await fault.begin(all, faulty);
      await sleep(AFTER_MS);
      const requests = await load.stop();
      const { alive } = await connections.closeNow();
      await fault.end?.(all, faulty);
      const record = (what: string, value: number, unit: string, atMost?: number) =>
        figures.record({
          bench: 'spread-faults',
          case: `${name}: ${fault.name}: ${what}`,
          value,
          unit,
          target: atMost === undefined ? undefined : { atMost },
          against: what === 'connections lost' ? `of ${CONNECTIONS}` : '',
        });
      record('connections lost', CONNECTIONS - alive, '', isShared ? fault.atMost : undefined);
      record('some clients wait', waitMs(requests, sinceMs), 'ms');
    }
  } finally {
    await all.close();
  }
}

/** From the first request that had no answer in time to the last one. */
function waitMs(requests: readonly HttpRequest[], sinceMs: number): number {
  const late = requests
    .filter(({ at, ms, error }) => at + ms >= sinceMs && (error !== undefined || ms >= LATE_MS))
    .map(({ at }) => at);
  return late.length === 0 ? 0 : Math.max(...late) - Math.min(...late) + 1_000 / REQUESTS_PER_S;
}

/**
 * Hosts with lbd and many Services, one of which has pods. The only host begins with the released version of lbd, so that its first restart is
 * an upgrade.
 */
async function startLbd(size: number, services: number, isShared: boolean): Promise<SharingHosts> {
  const cluster = await Cluster.start({
    timers: DEFAULT_TIMERS,
    hosts: size,
    toml: `[local]\nspread = ${isShared}\n`,
    pool: [POOL],
    segments: { lan: { v4: '10.77.0.0/16' } },
  });
  const nodes = await Nodes.start(cluster.hosts);
  const others = Array.from({ length: services }, (_, at) =>
    storedService(`more-${at}`, [`10.77.${64 + (at >> 8)}.${at & 255}`]),
  );
  await cluster.lab.apiServer.load(others, { checked: false });
  const only = size === 1 ? cluster.hosts[0] : undefined;
  const manager = only && (await startReleased(cluster, only));
  if (only === undefined) {
    await cluster.startAll();
    await cluster.settled(BEGIN_MS, LOOK_EVERY_MS);
  } else await untilHeld(only, services);
  const { ip } = await cluster.serve({ name: 'measured' });
  await nodes.serve({ [ip]: 'Local' });
  const isSettled = async (host: LabHost) => {
    const { text } = await unixRequest(host.outside('/run/lbd/lbd.sock'), 'GET', `/v1/explain?subject=${ip}`);
    const [address] = (JSON.parse(text) as Explanation).addresses;
    const sharers = address?.sharing?.hosts.filter(({ share }) => share > 0).length ?? 0;
    return address?.owner !== undefined && sharers === (isShared ? size : 0);
  };
  return {
    ip,
    hosts: cluster.hosts,
    client: cluster.client,
    owner: () => cluster.ownerOf(ip),
    drain: (host) => cluster.drain(host),
    undrain: (host) => cluster.undrain(host),
    setConnected: (host, isConnected) => {
      const segment = cluster.lab.segment();
      return isConnected ? segment.connect(host) : segment.disconnect(host);
    },
    restart: async (host, how) => {
      if (how === 'upgrade') await manager?.upgrade(cluster.toml(host));
      else await manager?.restart(how);
    },
    settled: async () => {
      if (only !== undefined) return untilHeld(only, services + 1);
      await cluster.joined(cluster.hosts, 60_000);
      await waitFor(async () => (await Promise.all(cluster.hosts.map(isSettled))).every(Boolean), {
        describe: 'a share for each host',
        timeoutMs: 60_000,
      });
    },
    close: () => cluster.close(),
  };
}

async function startReleased(cluster: Cluster, host: LabHost): Promise<ServiceManager> {
  ServiceManager.build();
  if (NO_RELEASED) return ServiceManager.start(cluster.lab, host, cluster.toml(host));
  const toml = cluster.toml(host).replace(/^spread = .*\n/m, '');
  return ServiceManager.start(cluster.lab, host, toml, releasedBinary());
}

/** Waits until the host has so many addresses of Services. */
async function untilHeld(host: LabHost, count: number): Promise<void> {
  const held = async () => {
    const { stdout } = await host.run(['ip', '-o', 'address', 'show', 'to', POOL]);
    return stdout.trim().split('\n').length;
  };
  await waitFor(async () => (await held()) === count, {
    describe: `${count} addresses`,
    timeoutMs: BEGIN_MS,
    everyMs: LOOK_EVERY_MS,
  });
}
