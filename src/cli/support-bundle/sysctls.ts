/** Lists the sysctls that affect ARP, NDP and forwarding. Never dump them all: some hold secrets, such as `stable_secret`. */

import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

const SYSCTL_ROOT = '/proc/sys/net';

const GLOBAL_SYSCTLS = [
  'ipv4/ip_forward',
  'ipv4/ip_nonlocal_bind',
  'ipv6/ip_nonlocal_bind',
  ...['ipv4', 'ipv6'].flatMap((family) =>
    [1, 2, 3].map((threshold) => `${family}/neigh/default/gc_thresh${threshold}`),
  ),
  'core/rmem_max',
  'core/wmem_max',
  'core/netdev_max_backlog',
  'bridge/bridge-nf-call-iptables',
];

const INTERFACE_SYSCTLS: Readonly<Record<string, readonly string[]>> = {
  ipv4: [
    'accept_local',
    'arp_accept',
    'arp_announce',
    'arp_filter',
    'arp_ignore',
    'arp_notify',
    'forwarding',
    'promote_secondaries',
    'proxy_arp',
    'route_localnet',
    'rp_filter',
  ],
  ipv6: ['accept_dad', 'accept_ra', 'disable_ipv6', 'forwarding', 'ndisc_notify', 'proxy_ndp'],
};

/** The most interfaces whose sysctls are listed. It is high because a node has one interface per pod. */
const MAX_INTERFACES = 2_000;

/** Formats the sysctls in sysctl(8) syntax, with `/` as the separator because interface names may contain dots. */
export function listSysctls(): string {
  const perInterface = Object.entries(INTERFACE_SYSCTLS).flatMap(([family, keys]) =>
    readdirSync(join(SYSCTL_ROOT, family, 'conf'))
      .slice(0, MAX_INTERFACES)
      .flatMap((name) => keys.map((key) => `${family}/conf/${name}/${key}`)),
  );
  return [...GLOBAL_SYSCTLS, ...perInterface].map(lineOf).join('');
}

function lineOf(name: string): string {
  try {
    return `net/${name} = ${readFileSync(join(SYSCTL_ROOT, name), 'utf8').trim()}\n`;
  } catch {
    // The kernel may lack this sysctl, or the interface may have been removed.
    return '';
  }
}
