import { setEndpoints } from '../test/support/endpoints.ts';
import type { LabHost } from '../test/support/lab/lab-host.ts';
import type { Lbd } from '../test/support/lab/lab-lbd.ts';
import { labTimeMs } from '../test/support/lab/lab-time.ts';
import { birdc, RoutingDaemon } from '../test/support/routing.ts';
import { BINARY } from '../test/support/scenario.ts';
import { VirtualLab } from '../test/support/virtual-lab.ts';
import { sleep, waitFor } from '../test/support/wait.ts';
import { type Figures, median, percentile, sized } from './harness.ts';
import { cpuShare } from './process-figures.ts';

/**
 * Measures how soon a router learns of changes in the cluster, with three hosts with lbd and BIRD as their gateway.
 * `ROUNDS`: number of Services timed. Also measures the cost of two idle peers with BFD.
 */

const BENCH = 'bgp';
const ROUNDS = Number(process.env['ROUNDS'] ?? sized(30, 2));
const WARM_UP = sized(3, 0);
const GATEWAY = '10.77.0.1';
const POOL = '[[pool]]\nname = "default"\naddresses = ["203.0.113.0/24"]\n';
const BGP = '[bgp]\nasn = 64512\n[[bgp.peer]]\nasn = 64513\nbfd = "100ms"\n';
const IDLE_MS = sized(20_000, 100);
/** By then, the work after a start is done. */
const QUIET_MS = sized(5_000, 0);
const CUTS = sized(5, 1);

export async function timeRouters(figures: Figures): Promise<void> {
  const cluster = await RoutedCluster.start();
  try {
    await timeServices(figures, cluster);
    await timeIdle(figures, cluster);
    await timeCuts(figures, cluster);
  } finally {
    await cluster.close();
  }
}

/** Measures a host with `[bgp]` and one without at the same time. */
async function timeIdle(figures: Figures, { lab, lbd }: RoutedCluster): Promise<void> {
  const plain = await lab.startLbd(lab.host('plain'), POOL);
  await lbd.waitForStatus(({ bgp }) => bgp?.peers[0]?.bfd?.state === 'up', {
    describe: 'BFD to be up',
    timeoutMs: 20_000,
  });
  await sleep(QUIET_MS);
  const [withBgp, without] = await Promise.all([lbd, plain].map(({ pid }) => cpuShare(pid, IDLE_MS)));
  const more = ((withBgp ?? 0) - (without ?? 0)) * 100;
  record(figures, 'an idle router with BFD, beyond lbd without [bgp]', [more], '% of a core', 0.3);
}

async function timeServices(figures: Figures, cluster: RoutedCluster): Promise<void> {
  const times: RouteTimes[] = [];
  for (let round = 0; round < WARM_UP + ROUNDS; round++) {
    const time = await cluster.timeService(round);
    if (round >= WARM_UP) times.push(time);
  }
  const each = (key: keyof RouteTimes) => times.flatMap((time) => time[key] ?? []);
  record(figures, 'Service created, route from the first of three hosts', each('first'), 'ms', 14);
  record(figures, 'Service created, route from the last of three hosts', each('last'), 'ms', 17);
  record(figures, 'last endpoint gone, route withdrawn', each('unserved'), 'ms', 20);
  record(figures, 'Service deleted, route withdrawn', each('deleted'), 'ms', 20);
}

async function timeCuts(figures: Figures, cluster: RoutedCluster): Promise<void> {
  const times: number[] = [];
  for (let round = 0; round < CUTS; round++) times.push(...(await cluster.timeCuts()));
  record(figures, 'host cut off with bfd = "100ms", route gone', times, 'ms', 400);
}

/** Milliseconds until the router has the route of the first and the last host, and until the last route is gone. */
export type RouteTimes = {
  readonly first: number;
  readonly last: number;
  /** After the last endpoint went. */
  readonly unserved?: number;
  /** After the Service was deleted. */
  readonly deleted?: number;
};

/** Three hosts with lbd, and BIRD as their gateway. */
export class RoutedCluster {
  readonly lab: VirtualLab;
  readonly lbd: Lbd;
  readonly #monitor: RouteMonitor;
  /** When the hosts of `timeCuts()` could advertise their routes again; undefined before the first cut. */
  #connectedAtMs: number | undefined;

  private constructor(lab: VirtualLab, lbd: Lbd, monitor: RouteMonitor) {
    this.lab = lab;
    this.lbd = lbd;
    this.#monitor = monitor;
  }

  /** Resolves when BFD is up. `binary`: as in LbdOptions. */
  static async start(binary: string = BINARY): Promise<RoutedCluster> {
    const lab = await VirtualLab.start({
      hosts: { h1: {}, h2: {}, h3: {} },
      others: { router: {}, plain: {} },
    });
    try {
      const router = lab.host('router');
      await router.ipBatch([`addr add ${GATEWAY}/24 dev eth0`]);
      await RoutingDaemon.startBird(router, routerConfig(router));
      const monitor = await RouteMonitor.start(router);
      const daemons: Lbd[] = [];
      // The first host allocates in every lab: the API server notifies hosts in the order in which they connected.
      for (const host of lab.hosts) {
        const started = await lab.startLbd(host, BGP + POOL, { binary });
        await started.waitForStatus(({ kubernetes }) => kubernetes.allocator.holder !== undefined, {
          describe: 'an allocator',
        });
        daemons.push(started);
      }
      const [lbd] = daemons;
      if (lbd === undefined) throw new Error('there is no lbd');
      await Promise.all(daemons.map((each) => each.waitForLog('bfd.session.up', {}, 20_000)));
      return new RoutedCluster(lab, lbd, monitor);
    } catch (error) {
      await lab.close();
      throw error;
    }
  }

  /** Times the Service number `index`. It loses its endpoints if the number is even, otherwise it is deleted. */
  async timeService(index: number): Promise<RouteTimes> {
    const { api } = this.lab.lab;
    const { hosts } = this.lab;
    const name = `web-${index}`;
    const ip = `203.0.113.${index + 1}`;
    await setEndpoints(api, name, hosts);
    const createdAtMs = labTimeMs();
    await this.lab.serve(name, [ip]);
    const learnt = await this.#monitor.hops(ip, hosts.length, createdAtMs);
    const isEven = index % 2 === 0;
    const goneAtMs = labTimeMs();
    await (isEven ? setEndpoints(api, name, []) : api.deleteService(name));
    const gone = (await this.#monitor.gone(ip, goneAtMs)) - goneAtMs;
    return {
      first: (learnt[0] ?? Number.NaN) - createdAtMs,
      last: (learnt.at(-1) ?? Number.NaN) - createdAtMs,
      [isEven ? 'unserved' : 'deleted']: gone,
    };
  }

  /**
   * Disconnects all hosts. Each serves one address alone. Resolves with the milliseconds until the router has
   * no route to each address. They differ by up to an interval of BFD, by when the last packet of the host left.
   */
  async timeCuts(): Promise<readonly number[]> {
    const { hosts, lab } = this.lab;
    const ipOf = (index: number) => `203.0.113.${250 + index}`;
    for (const [index, host] of hosts.entries()) {
      if (this.#connectedAtMs === undefined) {
        await setEndpoints(lab.api, `cut-${index}`, [host]);
        await this.lab.serve(`cut-${index}`, [ipOf(index)], { externalTrafficPolicy: 'Local' });
      }
      await this.#monitor.hops(ipOf(index), 1, this.#connectedAtMs ?? 0);
      await this.#monitor.bfdIsUp(host);
    }
    const cutAtMs: number[] = [];
    for (const host of hosts) {
      cutAtMs.push(labTimeMs());
      await lab.segment().disconnect(host);
    }
    const times = await Promise.all(
      cutAtMs.map(async (fromMs, index) => (await this.#monitor.gone(ipOf(index), fromMs)) - fromMs),
    );
    this.#connectedAtMs = labTimeMs();
    for (const host of hosts) await lab.segment().connect(host);
    return times;
  }

  close(): Promise<void> {
    return this.lab.close();
  }
}

function record(
  figures: Figures,
  what: string,
  times: readonly number[],
  unit: string,
  atMost: number,
): void {
  figures.record({
    bench: BENCH,
    case: what,
    value: median(times),
    unit,
    target: { atMost },
    against: `median of ${times.length}, 95th percentile ${percentile(times, 0.95).toFixed(1)} ${unit}`,
  });
}

/** Accepts a session from every host of the segment, and logs each route added or removed. */
function routerConfig(router: LabHost): string {
  return `router id ${router.ip};
log "${logOf(router)}" all;
protocol device { }
protocol bfd { interface "*" { min rx interval 100 ms; min tx interval 100 ms; multiplier 3; }; }
protocol bgp hosts {
  local ${GATEWAY} as 64513; neighbor range 10.77.0.0/24 as 64512; dynamic name "host"; bfd on;
  error wait time 1, 2;
  ipv4 { import all; export none; debug { routes }; };
}`;
}

function logOf({ name }: LabHost): string {
  return `/run/lab/hosts/${name}/routing/bird.log`;
}

/** The log of BIRD, followed line by line. */
class RouteMonitor {
  readonly #events: { readonly atMs: number; readonly text: string }[] = [];
  readonly #router: LabHost;

  private constructor(router: LabHost) {
    this.#router = router;
  }

  static async start(router: LabHost): Promise<RouteMonitor> {
    const monitor = new RouteMonitor(router);
    const tail = await router.spawn(['tail', '-n', '+1', '-F', logOf(router)]);
    tail.onLine((text) => monitor.#events.push({ atMs: labTimeMs(), text }));
    return monitor;
  }

  /** Resolves with the times at which `count` hosts advertised the route after `sinceMs`. */
  hops(ip: string, count: number, sinceMs: number): Promise<readonly number[]> {
    return waitFor(
      () => {
        const found = this.#matching(new RegExp(`host\\d+\\.ipv4 > added .*${ip}/32`), sinceMs);
        return found.length >= count ? found : undefined;
      },
      { describe: `${count} routes to ${ip}`, timeoutMs: 20_000, everyMs: 2 },
    );
  }

  /** Resolves with the time at which the last route was removed after `sinceMs`. */
  gone(ip: string, sinceMs: number): Promise<number> {
    const isLast = new RegExp(`host\\d+\\.ipv4 > removed \\[sole\\] .*${ip}/32`);
    return waitFor(() => this.#matching(isLast, sinceMs)[0], {
      describe: `no route to ${ip}`,
      timeoutMs: 20_000,
      everyMs: 2,
    });
  }

  async bfdIsUp({ ip }: LabHost): Promise<void> {
    const sessions = () => birdc(this.#router, 'show', 'bfd', 'sessions');
    await waitFor(async () => new RegExp(`${ip} .* Up `).test(await sessions()), {
      describe: `BFD with ${ip}`,
      timeoutMs: 20_000,
    });
  }

  #matching(pattern: RegExp, sinceMs: number): readonly number[] {
    return this.#events
      .filter(({ atMs, text }) => atMs >= sinceMs && pattern.test(text))
      .map(({ atMs }) => atMs);
  }
}
