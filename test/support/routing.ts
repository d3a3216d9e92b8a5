import { existsSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { fileURLToPath } from 'node:url';
import type { LabHost } from './lab/lab-host.ts';
import { favoured, type LabProcess } from './lab/lab-process.ts';
import { IS_TEST_ALL } from './level.ts';
import { waitFor } from './wait.ts';

/** Routing daemons inside a lab: hosts use the shipped examples, and the router runs BIRD with all protocols. */

const EXAMPLES = fileURLToPath(new URL('../../packaging/examples/', import.meta.url));
export const BIRD = '/usr/sbin/bird';
const FRR = '/usr/lib/frr';

/** Why these tests cannot run here, or false. Only `make test-all` uses FRR. */
export const NO_ROUTING: string | false =
  existsSync(BIRD) && (!IS_TEST_ALL || existsSync(`${FRR}/zebra`))
    ? false
    : `needs the Debian ${IS_TEST_ALL ? 'packages bird2 and frr' : 'package bird2'}`;

/** The same for daemons that are used only in tests of the BGP speaker. */
export const NO_OTHER_ROUTING: string | false =
  existsSync('/usr/bin/gobgpd') && existsSync('/usr/sbin/exabgp')
    ? false
    : 'needs the Debian packages gobgpd and exabgp';

/** A shipped example as an operator would fill it in, with timers for a test. */
export async function example(path: string, host: LabHost, router: LabHost): Promise<string> {
  const text = await readFile(`${EXAMPLES}${path}`, 'utf8');
  return (
    text
      .replaceAll('10.0.0.11', host.ip)
      .replaceAll('10.0.0.1', router.ip)
      .replaceAll('2001:db8::1', router.ip6)
      // OSPF and RIP find neighbours by timers: shorten these.
      .replaceAll(/\bhello(-interval)? 10\b/g, 'hello$1 1')
      .replaceAll(/\bdead(-interval)? 40\b/g, 'dead$1 20')
      .replaceAll(/( ip ospf| ipv6 ospf6) hello-interval 1$/gm, '$&\n$1 retransmit-interval 2')
      .replaceAll(/\bhello 1;/g, 'hello 1; retransmit 2;')
      .replaceAll('update time 30', 'update time 1')
      .replaceAll('timers basic 30 180 120', 'timers basic 5 180 120')
  );
}

/** A directory per host, because hosts of a lab share most of /run. */
function directoryOf(host: LabHost): string {
  return `/run/lab/hosts/${host.name}/routing`;
}

/** The control socket of BIRD on the host. */
export function birdSocket(host: LabHost): string {
  return `${directoryOf(host)}/bird.ctl`;
}

/** The answer of BIRD on the host to a command such as `show route`. */
export async function birdc(host: LabHost, ...command: readonly string[]): Promise<string> {
  return (await host.run(['birdc', '-s', birdSocket(host), ...command])).stdout;
}

/** The file on the host with the UPDATEs that exabgp received, one JSON line each. */
export function exabgpUpdates(host: LabHost): string {
  return `${directoryOf(host)}/updates`;
}

/** The answers of FRR on the host to several commands. */
export async function vtysh(host: LabHost, ...commands: readonly string[]): Promise<string> {
  const options = commands.flatMap((command) => ['-c', command]);
  return (await host.run(['vtysh', '--vty_socket', directoryOf(host), ...options])).stdout;
}

export class RoutingDaemon {
  readonly #processes: readonly LabProcess[];

  private constructor(processes: readonly LabProcess[]) {
    this.#processes = processes;
  }

  static async startBird(host: LabHost, config: string): Promise<RoutingDaemon> {
    const directory = directoryOf(host);
    await host.writeFile(`${directory}/bird.conf`, config);
    const socket = birdSocket(host);
    const bird = await host.spawn(favoured(['bird', '-f', '-c', `${directory}/bird.conf`, '-s', socket]));
    try {
      await waitFor(async () => (await host.run(['birdc', '-s', socket, 'show', 'status'])).stdout, {
        describe: `BIRD on ${host.name}`,
      });
    } catch (cause) {
      throw new Error(`${cause}: ${bird.stderr}`, { cause });
    }
    return new RoutingDaemon([bird]);
  }

  /** Starts each daemon of FRR separately with the common configuration, as FRR's own start scripts do. */
  static async startFrr(host: LabHost, config: string, daemons: readonly string[]): Promise<RoutingDaemon> {
    const directory = directoryOf(host);
    await host.run(['install', '-d', '-o', 'frr', '-g', 'frrvty', '-m', '755', directory]);
    await host.writeFile(`${directory}/frr.conf`, config);
    const processes: LabProcess[] = [];
    for (const name of ['zebra', ...daemons]) {
      await host.writeFile(`${directory}/${name}.conf`, '', 0o644);
      // The socket shows that the daemon has started, and a killed daemon leaves its socket behind.
      await host.run(['rm', '-f', `${directory}/${name}.vty`]);
      processes.push(
        await host.spawn(
          favoured([
            `${FRR}/${name}`,
            ...['-A', '127.0.0.1', '-P', '0'],
            ...['-i', `${directory}/${name}.pid`, '-f', `${directory}/${name}.conf`],
            ...['-z', `${directory}/zserv.api`, '--vty_socket', directory],
            // Otherwise FRR 8 changes an IPv6 route by deleting and adding it in one batch, which looks like a withdrawal.
            ...(name === 'zebra' ? ['--v6-rr-semantics'] : []),
          ]),
        ),
      );
      await waitFor(async () => (await host.run(['ls', directory])).stdout.includes(`${name}.vty`), {
        describe: `${name} on ${host.name}`,
      });
    }
    const { stdout, stderr } = await host.run(
      ['vtysh', '--vty_socket', directory, '-f', `${directory}/frr.conf`],
      {
        mayFail: true,
      },
    );
    const complaint = /^.*(?:unknown command|error|invalid|failure).*$/im.exec(stdout + stderr)?.[0];
    if (complaint !== undefined) throw new Error(`FRR refuses the example: ${complaint}\n${stdout}${stderr}`);
    return new RoutingDaemon(processes);
  }

  /** `config` is TOML; run `gobgp` on the host to see its routes. */
  static async startGobgpd(host: LabHost, config: string): Promise<RoutingDaemon> {
    const file = `${directoryOf(host)}/gobgpd.toml`;
    await host.writeFile(file, config);
    const daemon = await host.spawn(['gobgpd', '-t', 'toml', '-f', file, '--api-hosts', '127.0.0.1:50051']);
    await waitFor(async () => (await host.run(['gobgp', 'neighbor'])).stdout, {
      describe: `gobgpd on ${host.name}`,
    });
    return new RoutingDaemon([daemon]);
  }

  /**
   * exabgp stores no routes. To record what it receives from a neighbour, configure `api { processes [ heard ]; receive {
   * parsed; update; } }` for it and read the file `exabgpUpdates()`.
   */
  static async startExabgp(host: LabHost, neighbours: string): Promise<RoutingDaemon> {
    const directory = directoryOf(host);
    // Keep the shell running (no exec): exabgp thinks that a program has ended when its output is closed.
    await host.writeFile(`${directory}/hear`, `#!/bin/sh\ncat >${exabgpUpdates(host)}\n`, 0o755);
    const process = `process heard { run ${directory}/hear; encoder json; }`;
    await host.writeFile(`${directory}/exabgp.conf`, `${process}\n${neighbours}`);
    // Use env(1), because a shell does not pass on variables with dots in their names.
    const settings = ['exabgp.daemon.user=root', 'exabgp.api.cli=false', `exabgp.tcp.bind=${host.ip}`];
    const daemon = await host.spawn(['env', ...settings, 'exabgp', `${directory}/exabgp.conf`]);
    await waitFor(async () => (await host.run(['ss', '-Hltn', 'sport', '=', ':179'])).stdout, {
      describe: `exabgp on ${host.name}: ${daemon.stdout.slice(-500)}`,
    });
    return new RoutingDaemon([daemon]);
  }

  /** Pauses it with SIGSTOP. `stop()` still works. */
  pause(): void {
    for (const process of this.#processes) process.kill('SIGSTOP');
  }

  async stop(): Promise<void> {
    for (const process of this.#processes) await process.stop('SIGKILL');
  }
}

/**
 * The configuration of a router that accepts routes from all three protocols, and balances traffic over all hosts that
 * advertise the same route.
 */
export function routerConfig(
  router: LabHost,
  hosts: readonly Pick<LabHost, 'name' | 'ip' | 'ip6'>[],
): string {
  const sessions = hosts.flatMap(({ ip, ip6, name }) => [
    bgp(`${name}_v4`, ip, 'ipv4'),
    bgp(`${name}_v6`, ip6, 'ipv6'),
  ]);
  const ospf = 'area 0 { interface "eth0" { hello 1; dead 20; wait 2; retransmit 2; priority 10; }; };';
  const rip = (version: string) =>
    `interface "eth0" { ${version} update time 1; timeout time 180; garbage time 5; }; ecmp on;`;
  return `
log stderr all;
router id ${router.ip};
protocol device { }
protocol kernel { merge paths on; ipv4 { import none; export where net !~ [ 10.77.0.0/16+ ]; }; }
protocol kernel { merge paths on; ipv6 { import none; export where net !~ [ fd77::/16+ ]; }; }
${sessions.join('\n')}
protocol ospf v2 { ecmp on; merge external on; ipv4 { import all; export none; }; ${ospf} }
protocol ospf v3 { ecmp on; merge external on; ipv6 { import all; export none; }; ${ospf} }
protocol rip { ipv4 { import all; export none; }; ${rip('version 2;')} }
protocol rip ng { ipv6 { import all; export none; }; ${rip('')} }
`;
}

function bgp(name: string, ip: string, family: 'ipv4' | 'ipv6'): string {
  return `protocol bgp ${name} {
  local as 64513; neighbor ${ip} as 64512; connect delay time 1; connect retry time 1; error wait time 1, 2;
  ${family} { import all; export none; };
}`;
}

/** The protocol of a route in the router's kernel, as `ip route` shows it. */
export type RouteProtocol = 'bird' | 'bgp';

/** The routes that the router has learnt: `203.0.113.0/24 via 10.77.0.12 10.77.0.13`, hosts by name, sorted. */
export async function learnt(
  router: LabHost,
  hosts: readonly LabHost[],
  protocol: RouteProtocol = 'bird',
): Promise<readonly string[]> {
  const found: string[] = [];
  for (const family of ['-4', '-6']) {
    const { stdout } = await router.run(['ip', '-j', family, 'route', 'show', 'proto', protocol]);
    for (const route of (stdout.trim() === '' ? [] : JSON.parse(stdout)) as readonly ShownRoute[]) {
      const hops = [route, ...(route.nexthops ?? [])].flatMap(({ gateway }) => gateway ?? []);
      const names = hops.map((hop) => hosts.find((host) => isOf(hop, host))?.name ?? hop).sort();
      found.push(`${route.dst} via ${[...new Set(names)].join(' ')}`);
    }
  }
  // For v6, `ip` shows a multipath route of BIRD as one route per hop.
  return merged(found).sort();
}

/** Waits until the router has exactly these routes. */
export async function expectLearnt(
  router: LabHost,
  hosts: readonly LabHost[],
  expected: readonly string[],
  protocol?: RouteProtocol,
): Promise<void> {
  let last: readonly string[] = [];
  const wanted = expected.toSorted().join(', ');
  try {
    await waitFor(
      async () => {
        last = await learnt(router, hosts, protocol);
        return last.join(', ') === wanted;
      },
      {
        describe: `the router to have exactly ${wanted || 'nothing'}`,
      },
    );
  } catch (error) {
    throw new Error(`${error}; it has ${last.join(', ') || 'nothing'}`, { cause: error });
  }
}

type ShownRoute = {
  readonly dst: string;
  readonly gateway?: string;
  readonly nexthops?: readonly { readonly gateway?: string }[];
};

function merged(routes: readonly string[]): string[] {
  const hops = new Map<string, string[]>();
  for (const route of routes) {
    const [dst = '', names = ''] = route.split(' via ');
    hops.set(dst, [...(hops.get(dst) ?? []), ...names.split(' ')]);
  }
  return [...hops].map(([dst, names]) => `${dst} via ${[...new Set(names)].sort().join(' ')}`);
}

/** Whether the next hop is this host: its own address, or the link-local one derived from its MAC. */
function isOf(hop: string, host: LabHost): boolean {
  const last = host.nic('eth0').mac.split(':').at(-1) ?? '';
  return (
    hop === host.ip ||
    hop === host.ip6 ||
    (hop.startsWith('fe80:') && hop.endsWith(Number.parseInt(last, 16).toString(16)))
  );
}
