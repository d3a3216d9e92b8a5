import { ipFromNumber, parseIp } from '../../../lib/ip.ts';
import { hostOfUrl, type NeededHost } from './configured-hosts.ts';

/** A system file that names machines which this host depends on. A `*` in the path is a wildcard. */
export type HostFile = {
  readonly path: string;
  readonly read: (text: string, path: string) => readonly NeededHost[];
};

/** The files to scan. Those of systemd-resolved and NetworkManager list the DNS servers behind a local stub resolver. */
export const HOST_FILES: readonly HostFile[] = [
  { path: '/etc/resolv.conf', read: nameServers },
  { path: '/run/systemd/resolve/resolv.conf', read: nameServers },
  { path: '/run/NetworkManager/no-stub-resolv.conf', read: nameServers },
  { path: '/etc/systemd/timesyncd.conf', read: timeServers },
  { path: '/etc/systemd/timesyncd.conf.d/*.conf', read: timeServers },
  // NTP servers that systemd-networkd learned by DHCP.
  { path: '/run/systemd/netif/state', read: timeServers },
  { path: '/etc/chrony/chrony.conf', read: timeServers },
  { path: '/etc/chrony/conf.d/*.conf', read: timeServers },
  { path: '/etc/chrony/sources.d/*.sources', read: timeServers },
  { path: '/run/chrony-dhcp/*.sources', read: timeServers },
  { path: '/etc/chrony.conf', read: timeServers },
  { path: '/etc/ntpsec/ntp.conf', read: timeServers },
  { path: '/run/systemd/netif/leases/*', read: dhcpServer },
  { path: '/var/lib/NetworkManager/*.lease', read: dhcpServer },
  { path: '/var/lib/dhcp/*.leases', read: dhcpServer },
  { path: '/etc/environment', read: proxies },
  { path: '/etc/containerd/certs.d/*/hosts.toml', read: mirrors },
  { path: '/etc/rancher/k3s/registries.yaml', read: mirrors },
  { path: '/etc/rancher/rke2/registries.yaml', read: mirrors },
  { path: '/etc/rsyslog.conf', read: logServers },
  { path: '/etc/rsyslog.d/*.conf', read: logServers },
  { path: '/proc/net/nfsfs/servers', read: nfsServers },
  { path: '/sys/class/iscsi_connection/*/persistent_address', read: iscsiTargets },
];

/** Parses resolv.conf(5). */
function nameServers(text: string, path: string): readonly NeededHost[] {
  const servers = text.matchAll(/^\s*nameserver\s+([^\s%]+)/gm);
  return [...servers].flatMap(([, host = '']) => addressed(host, `a DNS server in ${path}`));
}

/** Parses timesyncd.conf(5), chrony.conf(5) and ntp.conf(5). Skips DNS names: most are public servers whose addresses keep changing. */
function timeServers(text: string, path: string): readonly NeededHost[] {
  const found = text.matchAll(/^\s*(?:(?:Fallback)?NTP\s*=|(?:server|peer|pool)\s)\s*(.*)$/gm);
  const hosts = [...found].flatMap(([, rest = '']) => rest.split(/\s+/));
  return hosts.flatMap((host) => addressed(host, `a time server in ${path}`));
}

/** Parses a lease file of systemd-networkd, NetworkManager or dhclient. If it has several leases, the last one counts. */
function dhcpServer(text: string): readonly NeededHost[] {
  const found = [...text.matchAll(/^(?:SERVER_ADDRESS=|\s*option dhcp-server-identifier )([\d.]+)/gm)];
  return addressed(found.at(-1)?.[1] ?? '', "the DHCP server of this host's address");
}

/** Parses environment(5): `https_proxy=http://proxy.example:3128`. */
function proxies(text: string, path: string): readonly NeededHost[] {
  const found = text.matchAll(/^\s*(?:export\s+)?(?:https?|all|ftp)_proxy\s*=\s*["']?([^\s"']+)/gim);
  return [...found].flatMap(([, url = '']) =>
    hostOfUrl(url.includes('://') ? url : `http://${url}`, `a proxy in ${path}`),
  );
}

/** Finds the container runtime's image registries. Only IP addresses count, not DNS names. */
function mirrors(text: string, path: string): readonly NeededHost[] {
  const urls = text.matchAll(/^[^#\n]*?(https?:\/\/(?:\[[^\]\s]*\])?[^\s"'\],]*)/gm);
  const hosts = [...urls].flatMap(([, url]) => hostOfUrl(url, ''));
  return hosts.flatMap(({ host }) => addressed(host, `an image registry in ${path}`));
}

/** Parses rsyslog.conf(5): `*.* @192.0.2.1:514`, `@@` for TCP, and `target="192.0.2.1"`. */
function logServers(text: string, path: string): readonly NeededHost[] {
  const found = text.matchAll(
    /^[^#\n]*?(?:\s@@?(?:\([^)]*\))?|\btarget\s*=\s*")(?:\[([^\]]+)\]|([\d.]+|[\da-f:]+(?=")))/gim,
  );
  return [...found].flatMap(([, v6, other = '']) => addressed(v6 ?? other, `a log server in ${path}`));
}

/** Parses the servers of mounted NFS file systems. The addresses are hexadecimal (nfs_server_list_show in fs/nfs/client.c). */
function nfsServers(text: string): readonly NeededHost[] {
  const servers = text.matchAll(/^v\d+ ([0-9a-f]{8}|[0-9a-f]{32}) /gm);
  return [...servers].flatMap(([, digits = '']) => {
    const ip = ipFromNumber(digits.length === 8 ? 'v4' : 'v6', BigInt(`0x${digits}`));
    return addressed(ip, 'an NFS server of this host');
  });
}

function iscsiTargets(text: string): readonly NeededHost[] {
  return addressed(text.trim(), 'an iSCSI target of this host');
}

function addressed(host: string, why: string): readonly NeededHost[] {
  return parseIp(host) === undefined ? [] : [{ host, why, mayBeService: true }];
}
