import type { LabHost } from '../lab/lab-host.ts';
import type { LabProcess } from '../lab/lab-process.ts';
import { labTimeMs } from '../lab/lab-time.ts';
import { IS_TEST_ALL } from '../level.ts';
import { birdc, RoutingDaemon, vtysh } from '../routing.ts';
import { TIMEOUT_MS, waitFor, within } from '../wait.ts';

/**
 * A router in the lab for sessions with hosts that run lbd. It runs BIRD or FRR with the configuration from docs/routers.md,
 * and reports what it receives from each host: routes in its kernel, sessions and UPDATEs.
 */

export type RouterKind = 'bird' | 'frr';

/** The daemon of the second router, in tests that have two. */
export const SECOND_KIND: RouterKind = IS_TEST_ALL ? 'frr' : 'bird';

/** A line of `[[bgp.peer]]`: neither a busy machine nor a slow restart of lbd ends such a session. */
export const PATIENT_HOLD = 'hold_time = "120s"';

export type WitnessOptions = {
  /** The router asks for a BFD packet only every 3 s, so it waits 9 s for a host, whatever interval lbd offers. */
  readonly hasPatientBfd?: boolean;
  /** Hosts in the AS of the router. */
  readonly internal?: readonly LabHost[];
  /** BIRD only: a session for each family, both with this password (TCP MD5). */
  readonly splitWithPassword?: string;
};

/** What a router has received from one host since it started. */
export type Heard = {
  readonly sessions: number;
  /** UPDATEs with routes. With BIRD: one per route, and only of the present session. */
  readonly updates: number;
  /** End-of-RIB markers of the newest session. Each ends the initial routes of a family. */
  readonly endsOfRib: number;
};

/** Forwards packets, and sends no ICMP redirects. */
export const ROUTER_SYSCTLS = {
  'net.ipv4.ip_forward': '1',
  'net.ipv6.conf.all.forwarding': '1',
  'net.ipv4.fib_multipath_hash_policy': '1',
  'net.ipv4.conf.all.send_redirects': '0',
  'net.ipv4.conf.eth0.send_redirects': '0',
};

/** All hosts. */
const RANGE = '10.77.0.0/24';
const RANGE6 = 'fd77::/64';

export class Witness {
  readonly kind: RouterKind;
  readonly host: LabHost;
  readonly routes: KernelRoutes;
  readonly #options: WitnessOptions;
  #daemon: RoutingDaemon | undefined;

  private constructor(kind: RouterKind, host: LabHost, routes: KernelRoutes, options: WitnessOptions) {
    this.kind = kind;
    this.host = host;
    this.routes = routes;
    this.#options = options;
  }

  static async start(kind: RouterKind, host: LabHost, options: WitnessOptions = {}): Promise<Witness> {
    const witness = new Witness(kind, host, await KernelRoutes.watch(host), options);
    await witness.startDaemon();
    return witness;
  }

  /** Starts the daemon again after a `stop()`, without its former routes. */
  async startDaemon(): Promise<void> {
    this.#daemon = await (this.kind === 'bird'
      ? RoutingDaemon.startBird(this.host, birdConfig(this.host, this.#options))
      : RoutingDaemon.startFrr(this.host, frrConfig(this.host, this.#options), ['bfdd', 'bgpd']));
  }

  async heard(host: LabHost): Promise<Heard> {
    const log = await this.log();
    if (this.kind === 'frr') return heardByFrr(log, host);
    return heardByBird(log, await birdc(this.host, 'show', 'protocols', 'all'), host);
  }

  /** Resolves when the host has had at least so many sessions, and the newest has sent its initial routes of both families. */
  heardAll(host: LabHost, sessions = 1): Promise<Heard> {
    return waitFor(
      async () => {
        const heard = await this.heard(host);
        if (heard.sessions >= sessions && heard.endsOfRib === 2) return heard;
        throw new Error(JSON.stringify(heard));
      },
      { describe: `all routes of session ${sessions} of ${host.name} at ${this.host.name}` },
    );
  }

  /** Resolves with the first line of the daemon's log, past or future, that matches. */
  logged(match: RegExp): Promise<string> {
    return waitFor(async () => (await this.log()).split('\n').find((line) => match.test(line)), {
      describe: `${match} in the log of ${this.host.name}`,
    });
  }

  /** The daemon's log, with every message of every session. */
  log(): Promise<string> {
    return this.host.readFile(logOf(this.host));
  }

  /** All information that the daemon has about a route. */
  route(prefix: string): Promise<string> {
    if (this.kind === 'bird') return birdc(this.host, 'show', 'route', 'for', prefix, 'all');
    return vtysh(this.host, `show bgp ${prefix.includes(':') ? 'ipv6' : 'ipv4'} unicast ${prefix}`);
  }

  /** Resolves when BFD with the host is up. */
  async untilBfdIsUp(host: LabHost): Promise<void> {
    const isUp = async () => {
      if (this.kind === 'frr') {
        const text = await vtysh(this.host, `show bfd peer ${host.ip} json`);
        return text.includes('"status":"up"');
      }
      const sessions = await birdc(this.host, 'show', 'bfd', 'sessions');
      return new RegExp(`^${host.ip}\\s+\\S+\\s+Up`, 'm').test(sessions);
    };
    await waitFor(isUp, {
      describe: `BFD of ${this.kind} with ${host.name}`,
    });
  }

  /** From now on it neither reads nor sends. */
  pause(): void {
    this.#daemon?.pause();
  }

  /** Like a power failure, except that the kernel keeps the routes until the next daemon has started. */
  async stop(): Promise<void> {
    await this.#daemon?.stop();
  }
}

function logOf(router: LabHost): string {
  return `/run/lab/hosts/${router.name}/routing/messages.log`;
}

function birdConfig(
  router: LabHost,
  { splitWithPassword: password, internal = [], hasPatientBfd = false }: WitnessOptions,
): string {
  const [v4, v6] = ['ipv4', 'ipv6'].map((family) => `  ${family} { import filter from_lbd; export none; };`);
  const secret = password === undefined ? '' : `  password "${password}";\n`;
  const session = (name: string, neighbour: string, families: string) => `protocol bgp ${name} {
  debug { states, events, packets };
  local as 64513;
  ${neighbour}
  bfd on;
  error wait time 1, 10;
${secret}${families}
}`;
  const dynamic = (name: string, range: string, families = '') =>
    session(name, `neighbor range ${range} as 64512; dynamic name "${name}";`, families);
  const sessions = [
    ...internal.map(({ ip }, index) =>
      session(`inside${index}`, `neighbor ${ip} as 64513; direct; passive on;`, `${v4}\n${v6}`),
    ),
    ...(password === undefined
      ? [dynamic('lbd', RANGE, `${v4}\n${v6}`)]
      : [dynamic('lbd', RANGE, v4), dynamic('six', RANGE6, v6)]),
  ];
  const bfd = hasPatientBfd
    ? 'min rx interval 3 s; multiplier 200;'
    : 'min rx interval 100 ms; multiplier 3;';
  return `router id ${router.ip};
log "${logOf(router)}" all;
filter from_lbd {
  if (65535, 0) ~ bgp_community then {
    print from, " localpref ", bgp_local_pref, ", community graceful-shutdown";
    bgp_local_pref = 0;
  }
  accept;
}
protocol device { }
protocol kernel { merge paths on; ipv4 { import none; export all; }; }
protocol kernel { merge paths on; ipv6 { import none; export all; }; }
protocol bfd { interface "*" { min tx interval 100 ms; ${bfd} }; }
${sessions.join('\n')}
`;
}

function frrConfig(router: LabHost, { internal = [], hasPatientBfd = false }: WitnessOptions): string {
  const neighbours = internal.map(
    ({ ip }) => ` neighbor ${ip} remote-as 64513\n neighbor ${ip} passive\n neighbor ${ip} bfd profile lab\n`,
  );
  return `log file ${logOf(router)}
log timestamp precision 3
debug bgp neighbor-events
debug bgp updates in
bfd
 profile lab
${hasPatientBfd ? '  receive-interval 3000\n  detect-multiplier 200\n' : ''} exit
exit
router bgp 64513
 bgp router-id ${router.ip}
 no bgp ebgp-requires-policy
 neighbor lbd peer-group
 neighbor lbd remote-as 64512
 neighbor lbd bfd profile lab
 bgp listen range ${RANGE} peer-group lbd
${neighbours.join('')} address-family ipv6 unicast
  neighbor lbd activate
${internal.map(({ ip }) => `  neighbor ${ip} activate\n`).join('')} exit-address-family
`;
}

/**
 * In BIRD's log, sessions have their own names, which BIRD gives to another host once a session is over. So a line belongs to
 * the host of the last OPEN message before it. BIRD does not log every UPDATE, but counts routes received and withdrawn.
 */
function heardByBird(log: string, protocols: string, host: LabHost): Heard {
  const hosts = new Map<string, string>();
  let [sessions, endsOfRib] = [0, 0];
  const messages = log.matchAll(
    / (\S+): (Got OPEN\(.*\bid=([\d.]+)|BGP session established|Got END-OF-RIB)/g,
  );
  for (const [, name = '', message, id] of messages) {
    if (id !== undefined) hosts.set(name, id);
    else if (hosts.get(name) !== host.ip) continue;
    else if (message === 'Got END-OF-RIB') endsOfRib++;
    else [sessions, endsOfRib] = [sessions + 1, 0];
  }
  // The log may not have the OPEN of the newest session yet.
  const own = protocols.split('\n\n').filter((text) => /Neighbor ID: +(\S+)/.exec(text)?.[1] === host.ip);
  const changes = own.join('\n').matchAll(/Import (?:updates|withdraws): +(\d+)/g);
  const updates = [...changes].reduce((sum, [, received]) => sum + Number(received), 0);
  return { sessions, updates, endsOfRib };
}

function isOf(line: string, { ip }: LabHost): boolean {
  return new RegExp(` ${ip}\\b`).test(line);
}

function heardByFrr(log: string, host: LabHost): Heard {
  const lines = log.split('\n').filter((line) => isOf(line, host));
  const count = (text: string, from = 0) => lines.slice(from).filter((line) => line.includes(text)).length;
  const [established, endOfRib] = ['went from OpenConfirm to Established', 'rcvd End-of-RIB'];
  return {
    sessions: count(established),
    updates: count('rcvd UPDATE wlen') - count(endOfRib),
    endsOfRib: count(endOfRib, lines.findLastIndex((line) => line.includes(established)) + 1),
  };
}

/** Follows the routes in a router's kernel with `ip monitor`. */
export class KernelRoutes {
  readonly #monitor: LabProcess;
  readonly #hops = new Map<string, readonly string[]>();
  readonly #changes: {
    readonly prefix: string;
    readonly atMs: number;
    readonly isLoss: boolean;
    readonly via: string;
  }[] = [];
  readonly #waiting = new Set<() => void>();

  private constructor(monitor: LabProcess) {
    this.#monitor = monitor;
    monitor.onLine((line) => this.#take(line));
  }

  /** Call this while the router has no routes yet. */
  static async watch(router: LabHost): Promise<KernelRoutes> {
    return new KernelRoutes(await router.monitor(['ip', '-o', 'monitor', 'route']));
  }

  /** Next hops of a route, sorted; empty when there is no such route. */
  hops(prefix: string): readonly string[] {
    return this.#hops.get(prefix) ?? [];
  }

  /** The next hops after each change of the route, as text. */
  history(prefix: string): readonly string[] {
    return this.#changes.flatMap((change) => (change.prefix === prefix ? change.via : []));
  }

  /** The times since `atMs` at which the route disappeared. */
  lossesSince(prefix: string, atMs: number): readonly number[] {
    return this.#changes.flatMap((change) =>
      change.isLoss && change.prefix === prefix && change.atMs >= atMs ? [change.atMs] : [],
    );
  }

  /** For how long the route has lacked this next hop, counted from its first change after `fromMs`. */
  absenceMs(prefix: string, hop: string, fromMs: number): number {
    const changes = this.#changes.filter((change) => change.prefix === prefix && change.atMs >= fromMs);
    return changes
      .map(({ via, atMs }, index) =>
        via.split(' ').includes(hop) ? 0 : (changes[index + 1]?.atMs ?? labTimeMs()) - atMs,
      )
      .reduce((sum, ms) => sum + ms, 0);
  }

  /** Resolves when the route goes over exactly these hosts, or is gone if `hosts` is empty. */
  async until(prefix: string, hosts: readonly LabHost[]): Promise<void> {
    const wanted = hosts
      .map(({ ip, ip6 }) => (prefix.includes(':') ? ip6 : ip))
      .sort()
      .join(' ');
    const { promise, resolve } = Promise.withResolvers<void>();
    const look = () => {
      if (this.hops(prefix).join(' ') === wanted) resolve();
    };
    this.#waiting.add(look);
    look();
    await within(
      promise,
      TIMEOUT_MS,
      () => `${prefix} via ${wanted || 'nobody'}; it is via ${this.hops(prefix)}: ${this.#monitor.stdout}`,
    ).finally(() => this.#waiting.delete(look));
  }

  #take(line: string): void {
    const match = /^(Deleted )?(?:unicast )?([\da-f.:]+(?:\/\d+)?) /.exec(line);
    if (match === null) return;
    const [, deleted, prefix = ''] = match;
    const hops = [...line.matchAll(/\bvia (?:inet6 )?(\S+)/g)].flatMap(([, hop]) => hop ?? []).sort();
    this.#hops.set(prefix, deleted === undefined ? hops : []);
    this.#changes.push({
      prefix,
      atMs: labTimeMs(),
      isLoss: deleted !== undefined,
      via: this.hops(prefix).join(' '),
    });
    for (const look of this.#waiting) look();
  }
}
