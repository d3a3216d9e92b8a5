import { existsSync, globSync } from 'node:fs';
import { join } from 'node:path';
import type { LabHost } from './lab/lab-host.ts';
import type { LabProcess } from './lab/lab-process.ts';
import { IS_TEST_ALL } from './level.ts';

/**
 * The DHCP servers of Debian, each on a host of a lab. A server that is started again has forgotten its leases, as home routers
 * have after a reboot.
 */

export type DhcpRange = {
  /** `10.77.0.150-10.77.0.199` */
  readonly range: string;
  /** dnsmasq gives at least 120 s. */
  readonly leaseS: number;
};

type Server = {
  readonly program: string;
  /** The Debian package. `scripts/setup.sh` only unpacks those that bring a service. */
  readonly package: string;
  readonly config: (first: string, last: string, leaseS: number) => string;
  readonly argv: readonly string[];
  /** In its output, once it answers, and for each address that it confirms. */
  readonly started: RegExp;
  readonly confirms: (ip: string) => RegExp;
};

const UNPACKED = join(import.meta.dirname, '../../.cache/dhcp');
const DIRECTORY = '/run/dhcp-server';
const CONFIG = `${DIRECTORY}/conf`;
const LEASES = `${DIRECTORY}/leases`;
/** By default, dnsmasq pings an address for 3 s before it offers it. */
const DNSMASQ_PING = IS_TEST_ALL ? '' : 'no-ping\n';

export const DHCP_SERVERS = {
  dnsmasq: {
    program: '/usr/sbin/dnsmasq',
    package: 'dnsmasq-base',
    config: (first, last, leaseS) =>
      `port=0\ninterface=eth0\ndhcp-authoritative\n${DNSMASQ_PING}dhcp-range=${first},${last},255.255.255.0,${leaseS}\ndhcp-leasefile=${LEASES}\n`,
    argv: ['--keep-in-foreground', '--user=root', `--conf-file=${CONFIG}`, '--pid-file=', '--log-facility=-'],
    started: /DHCP, IP range/,
    confirms: (ip) => new RegExp(`DHCPACK\\(eth0\\) ${ip} `),
  },
  udhcpd: {
    program: '/usr/bin/busybox',
    package: 'busybox-static',
    config: (first, last, leaseS) =>
      `start ${first}\nend ${last}\ninterface eth0\nlease_file ${LEASES}\npidfile ${DIRECTORY}/pid\noption subnet 255.255.255.0\noption lease ${leaseS}\n`,
    argv: ['udhcpd', '-f', CONFIG],
    started: /started/,
    confirms: (ip) => new RegExp(`sending ACK to ${ip}`),
  },
  dhcpd: {
    program: '/usr/sbin/dhcpd',
    package: 'isc-dhcp-server',
    config: (first, last, leaseS) =>
      `authoritative; default-lease-time ${leaseS}; subnet 10.77.0.0 netmask 255.255.255.0 { range ${first} ${last}; }\n`,
    argv: ['-f', '-d', '-4', '-cf', CONFIG, '-lf', LEASES, '-pf', `${DIRECTORY}/pid`, 'eth0'],
    started: /Listening on LPF\/eth0/,
    confirms: (ip) => new RegExp(`DHCPACK on ${ip} `),
  },
  kea: {
    program: '/usr/sbin/kea-dhcp4',
    package: 'kea-dhcp4-server',
    config: (first, last, leaseS) =>
      JSON.stringify({
        Dhcp4: {
          'interfaces-config': { interfaces: ['eth0'] },
          'lease-database': { type: 'memfile', persist: false },
          'valid-lifetime': leaseS,
          authoritative: true,
          subnet4: [
            { id: 1, subnet: '10.77.0.0/24', interface: 'eth0', pools: [{ pool: `${first}-${last}` }] },
          ],
          loggers: [{ name: 'kea-dhcp4', severity: 'INFO', output_options: [{ output: 'stdout' }] }],
        },
      }),
    argv: ['-c', CONFIG],
    started: /DHCP4_STARTED/,
    confirms: (ip) => new RegExp(`lease ${ip} has been allocated`),
  },
} as const satisfies Readonly<Record<string, Server>>;

export type DhcpServerName = keyof typeof DHCP_SERVERS;

/** Why tests with this server cannot run here, or false. */
export function lacksServer(name: DhcpServerName): string | false {
  const server: Server = DHCP_SERVERS[name];
  return programOf(server) !== undefined ? false : `needs ${server.program} of the package ${server.package}`;
}

function programOf({ program }: Server): string | undefined {
  return [program, join(UNPACKED, program)].find((path) => existsSync(path));
}

/** Starts a server that knows no leases; resolves when it answers. */
export async function startDhcpServer(
  host: LabHost,
  name: DhcpServerName,
  { range, leaseS }: DhcpRange,
): Promise<LabProcess> {
  const server: Server = DHCP_SERVERS[name];
  const [first = '', last = ''] = range.split('-');
  await host.writeFile(CONFIG, server.config(first, last, leaseS));
  await host.writeFile(LEASES, '');
  const libraries = globSync(join(UNPACKED, 'usr/lib/*-linux-gnu')).join(':');
  const env = { KEA_PIDFILE_DIR: DIRECTORY, KEA_LOCKFILE_DIR: DIRECTORY, LD_LIBRARY_PATH: libraries };
  const started = await host.spawn([programOf(server) ?? server.program, ...server.argv], { env });
  await started.waitForLine(server.started);
  return started;
}
