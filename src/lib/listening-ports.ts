/** Decides which of a host's listening sockets a client reaches at an IP, and names their ports for people. */

import { familyOf, type Ip, ipFromBytes, ipToBytes } from './ip.ts';
import { listNames } from './text/list-names.ts';

export type HostPort = { readonly protocol: 'TCP' | 'UDP'; readonly port: number };

/** A listening TCP socket, or an unconnected UDP socket. `ip` is the address that it is bound to. */
export type ListeningSocket = HostPort & {
  readonly ip: Ip;
  readonly isV6Only: boolean;
  readonly isBoundToLoopback: boolean;
};

/** At most `MAX_PORTS_NAMED` of `count` ports. */
export type PortShortlist = { readonly ports: readonly HostPort[]; readonly count: number };

export const MAX_PORTS_NAMED = 12;
/** The most different lists of ports in a text about several VIPs. */
const MAX_LISTS_NAMED = 3;
/** The start of Linux's default net.ipv4.ip_local_port_range. */
const FIRST_EPHEMERAL_PORT = 32_768;

const KNOWN_PORTS: Readonly<Record<string, string>> = {
  '22/tcp': 'SSH',
  '2379/tcp': 'etcd',
  '4789/udp': 'VXLAN pod network',
  '6443/tcp': 'API server',
  '8472/udp': 'VXLAN pod network',
  '10250/tcp': 'kubelet',
};

/** The distinct ports that accept a client's packets to any of `ips`, unless something filters them. TCP comes first, each in ascending order. */
export function portsReachableAt(
  ips: readonly Ip[],
  sockets: readonly ListeningSocket[],
): readonly HostPort[] {
  const reachable = sockets.filter((socket) => ips.some((ip) => isReachableAt(ip, socket)));
  const distinct = new Map(
    reachable.map(({ protocol, port }) => [`${protocol}/${port}`, { protocol, port }]),
  );
  return [...distinct.values()].sort(
    (left, right) =>
      Number(left.protocol === 'UDP') - Number(right.protocol === 'UDP') || left.port - right.port,
  );
}

function isReachableAt(ip: Ip, socket: ListeningSocket): boolean {
  if (socket.isBoundToLoopback) return false;
  if (socket.ip === '::') return familyOf(ip) === 'v6' || !socket.isV6Only;
  const bound = unmapped(socket.ip);
  return bound === ip || (bound === '0.0.0.0' && familyOf(ip) === 'v4');
}

/** Java binds IPv6 sockets to IPv4-mapped addresses (RFC 4291 2.5.5.2). */
function unmapped(ip: Ip): Ip {
  return /^::ffff:\w+:\w+$/.test(ip) ? (ipFromBytes(ipToBytes(ip).subarray(12)) ?? ip) : ip;
}

/** Puts applications first, so that the limit hides the node's own servers, and the UDP ports that are probably those of clients. */
export function shortlistOf(ports: readonly HostPort[]): PortShortlist {
  const rankOf = (each: HostPort) => {
    if (each.protocol === 'UDP' && each.port >= FIRST_EPHEMERAL_PORT) return 2;
    return Number(numberOf(each) in KNOWN_PORTS);
  };
  const ranked = ports.toSorted((left, right) => rankOf(left) - rankOf(right) || left.port - right.port);
  return { ports: ranked.slice(0, MAX_PORTS_NAMED), count: ports.length };
}

function numberOf({ protocol, port }: HostPort): string {
  return `${port}/${protocol.toLowerCase()}`;
}

/** As in `53/udp` or `22/tcp (SSH)`. */
export function portName(port: HostPort): string {
  const number = numberOf(port);
  return number in KNOWN_PORTS ? `${number} (${KNOWN_PORTS[number]})` : number;
}

export function shortlistText({ ports, count }: PortShortlist): string {
  return listNames(ports.map(portName), ports.length, { count });
}

/** Names each list once, as in `at 192.0.2.1, 192.0.2.2: 22/tcp (SSH); at 2001:db8::1: 53/udp`. Empty if no VIP has a list. */
export function blockedPortsText(
  vips: readonly { readonly ip: Ip; readonly blockedPorts?: PortShortlist | undefined }[],
): string {
  const listed = vips.flatMap(({ ip, blockedPorts }) =>
    blockedPorts ? { ip, text: shortlistText(blockedPorts) } : [],
  );
  const groups = [...Map.groupBy(listed, ({ text }) => text)].map(([text, group]) => ({
    text,
    ips: group.map(({ ip }) => ip),
  }));
  const parts = groups.slice(0, MAX_LISTS_NAMED).map(({ text, ips }) => `at ${listNames(ips)}: ${text}`);
  const rest = groups.slice(MAX_LISTS_NAMED).flatMap(({ ips }) => ips);
  return [...parts, ...(rest.length === 0 ? [] : [`and some at ${listNames(rest)}`])].join('; ');
}
