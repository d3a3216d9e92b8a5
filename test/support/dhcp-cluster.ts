import { Cluster } from './cluster.ts';
import { DHCP_SERVERS, type DhcpServerName } from './dhcp-servers.ts';
import type { LabHost } from './lab/lab-host.ts';
import type { Lbd } from './lab/lab-lbd.ts';
import type { LabProcess } from './lab/lab-process.ts';
import { waitFor } from './wait.ts';

/** Hosts whose pool gets its addresses by DHCP. The lab's host `router` is for the server. */

export const RANGE = '10.77.0.150-10.77.0.169';

/** Boots the hosts, without lbd. */
export function dhcpCluster(hosts: number): Promise<Cluster> {
  return Cluster.start({ hosts, pool: ['10.77.0.0/24'], others: ['router', 'rival'] });
}

/** `more`: further lines of the pool. */
export function startWithDhcp(cluster: Cluster, host: LabHost, more = ''): Promise<Lbd> {
  return cluster.startLbd(host, { toml: `${cluster.toml(host)}ipam = "dhcp"\n${more}` });
}

/** How often the server has confirmed the address. */
export function confirmations(server: LabProcess, name: DhcpServerName, ip: string): number {
  return server.lines.filter(({ text }) => DHCP_SERVERS[name].confirms(ip).test(text)).length;
}

/** Waits until `lbctl explain` says this about a Service or an address. */
export async function explains(lbd: Lbd, subject: string, expected: RegExp): Promise<void> {
  await waitFor(async () => expected.test((await lbd.lbctl(['explain', subject])).stdout), {
    describe: `"lbctl explain ${subject}" to say ${expected}`,
    everyMs: 500,
  });
}
