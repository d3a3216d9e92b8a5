import { ROUTER_SYSCTLS } from './bgp/bgp-witness.ts';
import { Cluster } from './cluster.ts';
import type { LabHost } from './lab/lab-host.ts';
import { Nodes } from './stand-ins/kube-proxy.ts';
import { waitFor } from './wait.ts';

/** Two nodes and a client in one subnet, whose router is a stateful firewall with routes to the VIPs via h1. Only h1 runs lbd. */

/** Routed VIPs that lead to pods, routed VIPs of a web server on h1, and layer 2 VIPs that lead to pods. */
export const POD_VIPS = ['203.0.113.1', '2001:db8:5::1'] as const;
export const HOST_VIPS = ['203.0.113.2', '2001:db8:5::2'] as const;
export const LAYER2_VIPS = ['10.77.0.200', 'fd77::200'] as const;
export const REPLY_VIA_GATEWAY = '[[interface]]\nname = "eth0"\nreply_via_gateway = true\n';
export const REPLY_DIRECTLY = '[[interface]]\nname = "eth0"\nreply_via_gateway = false\n';

export const VIP_TABLES = [POD_VIPS, HOST_VIPS, LAYER2_VIPS]
  .map(([v4, v6], index) => `[[address]]\nname = "vip${index}"\nv4 = "${v4}"\nv6 = "${v6}"\n`)
  .join('');

/** Linux has no sysctl against IPv6 redirects. */
const FIREWALL = `table inet firewall {
  chain forward { type filter hook forward priority 0; ct state invalid drop; }
  chain redirects { type filter hook output priority 0; icmpv6 type nd-redirect drop; }
}`;

/** The `ip` commands that route the routed VIPs via a host. */
export function routesVia({ ip, ip6 }: LabHost): readonly string[] {
  return [`route replace 203.0.113.0/24 via ${ip}`, `route replace 2001:db8:5::/64 via ${ip6}`];
}

/** `eth0` has options for the NIC of the nodes and of the client. */
export async function firewallLab(eth0: { readonly mtu?: number } = {}) {
  const node = { sysctls: { 'net.ipv4.conf.all.rp_filter': '1', 'net.ipv4.conf.all.src_valid_mark': '1' } };
  const router = {
    sysctls: ROUTER_SYSCTLS,
    gateways: null,
    nics: { eth0: { addresses: ['10.77.0.1/24', 'fd77::1/64'] } },
  };
  const hostOptions = { h1: node, h2: node, router };
  const nics = { eth0 };
  const cluster = await Cluster.start({ hosts: 2, gateway: false, others: ['router'], nics, hostOptions });
  try {
    const [h1, h2] = cluster.hosts as [LabHost, LabHost];
    const firewall = cluster.lab.host('router');
    await firewall.run(['nft', '-f', '-'], { stdin: FIREWALL });
    await firewall.ipBatch(routesVia(h1));
    const nodes = await Nodes.start(cluster.hosts);
    await cluster.startWebServers([h1]);
    const serve = (policy: 'Cluster' | 'Local') =>
      nodes.serve(Object.fromEntries([...POD_VIPS, ...LAYER2_VIPS].map((vip) => [vip, policy])));
    await serve('Cluster');
    const close = () => cluster.close();
    return { cluster, h1, h2, firewall, client: cluster.client, serve, [Symbol.asyncDispose]: close };
  } catch (error) {
    await cluster.close();
    throw error;
  }
}

/** The body of the response, or '' if none comes within a second. `prefix` may enter a pod. */
export async function get(from: LabHost, ip: string, prefix: readonly string[] = []): Promise<string> {
  const url = `http://${ip.includes(':') ? `[${ip}]` : ip}/`;
  return (await from.run([...prefix, 'curl', '-gs', '-m', '1', url], { mayFail: true })).stdout.trim();
}

/** Waits until each of the servers has answered at each of the IPs. */
export async function answers(
  from: LabHost,
  ips: readonly string[],
  servers: readonly string[] = ['h1'],
  prefix: readonly string[] = [],
): Promise<void> {
  for (const ip of ips) {
    const missing = new Set(servers);
    const hasAll = async () => missing.delete(await get(from, ip, prefix)) && missing.size === 0;
    await waitFor(hasAll, { describe: `answers of ${servers} at ${ip} to ${from.name}` });
  }
}

/** Waits until the host has this many rules for replies through a router, in both families together. */
export function untilHairpinRules(host: LabHost, count: number): Promise<unknown> {
  const rules = async () =>
    (await host.run(['sh', '-c', 'ip rule; ip -6 rule'])).stdout.match(/^10785:/gm) ?? [];
  return waitFor(async () => (await rules()).length === count, {
    describe: `${count} rules with priority 10785`,
  });
}
