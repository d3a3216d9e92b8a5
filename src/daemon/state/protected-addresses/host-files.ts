import { ipFromNumber, parseIp } from '../../../lib/ip.ts';
import { hostOfUrl, type ProtectedHost } from './configured-hosts.ts';

/** A system file that names machines which this host depends on. A `*` in the path is a wildcard. */
export type HostFile = {
  readonly path: string;
  readonly read: (text: string, path: string) => readonly ProtectedHost[];
};

/** The files to scan. Those of systemd-resolved and NetworkManager list the DNS servers behind a local stub resolver. */
export const HOST_FILES: readonly HostFile[] = [
  { path: '/etc/resolv.conf', read: parseDnsServers },
  { path: '/run/systemd/resolve/resolv.conf', read: parseDnsServers },
  { path: '/run/NetworkManager/no-stub-resolv.conf', read: parseDnsServers },
  { path: '/etc/systemd/timesyncd.conf', read: parseNtpServers },
  { path: '/etc/systemd/timesyncd.conf.d/*.conf', read: parseNtpServers },
  // NTP servers that systemd-networkd learned by DHCP.
  { path: '/run/systemd/netif/state', read: parseNtpServers },
  { path: '/etc/chrony/chrony.conf', read: parseNtpServers },
  { path: '/etc/chrony/conf.d/*.conf', read: parseNtpServers },
  { path: '/etc/chrony/sources.d/*.sources', read: parseNtpServers },
  { path: '/run/chrony-dhcp/*.sources', read: parseNtpServers },
  { path: '/etc/chrony.conf', read: parseNtpServers },
  { path: '/etc/ntpsec/ntp.conf', read: parseNtpServers },
  { path: '/run/systemd/netif/leases/*', read: parseDhcpServer },
  { path: '/var/lib/NetworkManager/*.lease', read: parseDhcpServer },
  { path: '/var/lib/dhcp/*.leases', read: parseDhcpServer },
  { path: '/etc/environment', read: parseProxies },
  { path: '/etc/containerd/certs.d/*/hosts.toml', read: parseRegistries },
  { path: '/etc/rancher/k3s/registries.yaml', read: parseRegistries },
  { path: '/etc/rancher/rke2/registries.yaml', read: parseRegistries },
  { path: '/etc/rsyslog.conf', read: parseLogServers },
  { path: '/etc/rsyslog.d/*.conf', read: parseLogServers },
  { path: '/proc/net/nfsfs/servers', read: parseNfsServers },
  { path: '/sys/class/iscsi_connection/*/persistent_address', read: parseIscsiTargets },
];

/** Parses resolv.conf(5). */
function parseDnsServers(text: string, path: string): readonly ProtectedHost[] {
  const servers = text.matchAll(/^[ \t]*nameserver[ \t]+([^\s%]+)/gm);
  return [...servers].flatMap(([, host = '']) => hostIfIp(host, `a DNS server in ${path}`));
}

/** Parses timesyncd.conf(5), chrony.conf(5) and ntp.conf(5). Skips DNS names: most are public servers whose addresses keep changing. */
function parseNtpServers(text: string, path: string): readonly ProtectedHost[] {
  const matches = text.matchAll(/^[ \t]*(?:(?:Fallback)?NTP[ \t]*=|(?:server|peer|pool)[ \t])(.*)$/gm);
  const hosts = [...matches].flatMap(([, rest = '']) => rest.split(/\s+/));
  return hosts.flatMap((host) => hostIfIp(host, `a time server in ${path}`));
}

/** Finds the DHCP server in a lease file of systemd-networkd, NetworkManager or dhclient. Uses the last lease in the file. */
function parseDhcpServer(text: string): readonly ProtectedHost[] {
  const matches = [...text.matchAll(/^(?:SERVER_ADDRESS=|[ \t]*option dhcp-server-identifier )([\d.]+)/gm)];
  return hostIfIp(matches.at(-1)?.[1] ?? '', "the DHCP server of this host's address");
}

/** Parses environment(5): `https_proxy=http://proxy.example:3128`. */
function parseProxies(text: string, path: string): readonly ProtectedHost[] {
  const matches = text.matchAll(
    /^[ \t]*(?:export[ \t]+)?(?:https?|all|ftp)_proxy[ \t]*=[ \t]*["']?([^\s"']+)/gim,
  );
  return [...matches].flatMap(([, url = '']) =>
    hostOfUrl(url.includes('://') ? url : `http://${url}`, `a proxy in ${path}`),
  );
}

/** Finds the container runtime's image registries that are given by IP address. Skips DNS names. */
function parseRegistries(text: string, path: string): readonly ProtectedHost[] {
  const urls = text.matchAll(/^[^#\r\n]*?(https?:\/\/(?:\[[^\]\s]*\])?[^\s"'\],]*)/gm);
  const hosts = [...urls].flatMap(([, url]) => hostOfUrl(url, ''));
  return hosts.flatMap(({ host }) => hostIfIp(host, `an image registry in ${path}`));
}

/** Parses rsyslog.conf(5): `*.* @192.0.2.1:514`, `@@` for TCP, and `target="192.0.2.1"`. */
function parseLogServers(text: string, path: string): readonly ProtectedHost[] {
  const matches = text.matchAll(
    /^[^#\r\n]*?(?:\s@@?(?:\([^)]*\))?|\btarget\s*=\s*")(?:\[([^\]]+)\]|([\d.]+|[\da-f:]+(?=")))/gim,
  );
  return [...matches].flatMap(([, v6, other = '']) => hostIfIp(v6 ?? other, `a log server in ${path}`));
}

/** Parses the servers of mounted NFS file systems. The addresses are hexadecimal (nfs_server_list_show in fs/nfs/client.c). */
function parseNfsServers(text: string): readonly ProtectedHost[] {
  const servers = text.matchAll(/^v\d+ ([0-9a-f]{8}|[0-9a-f]{32}) /gm);
  return [...servers].flatMap(([, digits = '']) => {
    const ip = ipFromNumber(digits.length === 8 ? 'v4' : 'v6', BigInt(`0x${digits}`));
    return hostIfIp(ip, 'an NFS server of this host');
  });
}

function parseIscsiTargets(text: string): readonly ProtectedHost[] {
  return hostIfIp(text.trim(), 'an iSCSI target of this host');
}

function hostIfIp(host: string, why: string): readonly ProtectedHost[] {
  return parseIp(host) === undefined ? [] : [{ host, why, mayBeService: true }];
}
