import assert from 'node:assert/strict';
import { ROUTER_SYSCTLS, Witness } from './bgp/bgp-witness.ts';
import { Cluster, type ClusterOptions } from './cluster.ts';
import { eventually } from './cluster-waits.ts';
import { setEndpoints } from './endpoints.ts';
import type { LabHost } from './lab/lab-host.ts';
import { listed } from './nft-listing.ts';
import { Nodes } from './stand-ins/kube-proxy.ts';

export const RING_VIPS = ['203.0.113.1', '2001:db8::1'] as const;
export type RingLab = Awaited<ReturnType<typeof startRingLab>>;

const HASH_BY_PORTS = ['ipv4', 'ipv6'].flatMap((version) => [
  [`net.${version}.fib_multipath_hash_policy`, '3'],
  [`net.${version}.fib_multipath_hash_fields`, '0x37'],
]);

/** Three hosts with `[bgp]`, and a client behind the ECMP router `router`. */
export const BEHIND_ROUTER: ClusterOptions = {
  hosts: 3,
  gateway: false,
  others: ['router'],
  segments: { lan: {}, office: {} },
  toml: '[metrics]\nlisten = "127.0.0.1:7472"\n[bgp]\nasn = 64512\n[[bgp.peer]]\nasn = 64513\nhold_time = "90s"\n',
  hostOptions: {
    client: { nics: { eth0: { segment: 'office' } } },
    router: {
      sysctls: { ...ROUTER_SYSCTLS, ...Object.fromEntries(HASH_BY_PORTS) },
      gateways: null,
      nics: {
        eth0: { addresses: ['10.77.0.1/24', 'fd77::1/64'] },
        eth1: { segment: 'office', addresses: ['10.77.1.1/24', 'fd77:1::1/64'] },
      },
    },
  },
};

/** Three nodes, a dual-stack `Local` Service `web`, and a client behind an ECMP router. Starts no lbd. */
export async function startRingLab() {
  const pool = [`${RING_VIPS[0]}/32`, `${RING_VIPS[1]}/128`];
  const cluster = await Cluster.start({ ...BEHIND_ROUTER, pool });
  const { lab, hosts } = cluster;
  const router = await Witness.start('bird', lab.host('router'));
  await cluster.createNodes();
  const nodes = await Nodes.start(hosts);
  await nodes.serve(Object.fromEntries(RING_VIPS.map((ip) => [ip, 'Local'])));
  const ipFamilies = ['IPv4', 'IPv6'] as const;
  const ports = [80, 443].map((port) => ({ name: `tcp-${port}`, protocol: 'TCP', port }));
  const spec = { externalTrafficPolicy: 'Local', ipFamilyPolicy: 'RequireDualStack', ipFamilies, ports };
  await lab.api.createService({ name: 'web', spec });
  const setPods = (on: readonly LabHost[]) =>
    Promise.all(ipFamilies.map((family) => setEndpoints(lab.api, 'web', on, family)));
  await setPods(hosts);
  return {
    cluster,
    nodes,
    setPods,
    routedTo: (nextHops: readonly LabHost[]) =>
      Promise.all(RING_VIPS.map((ip) => router.routes.until(ip, nextHops))),
  };
}

/** Waits until the kernels of `hosts` have a ring of that size in both families. */
export async function untilRing(hosts: readonly LabHost[]): Promise<void> {
  for (const host of hosts)
    for (const family of ['ip', 'ip6'])
      await eventually(`the ring on ${host.name}`, async () => {
        const rules = await listed(host, `chain ${family} lbd-ring stray`);
        assert.notEqual(rules, '');
        assert.equal(rules.match(/goto forwarded/g)?.length ?? 0, hosts.length - 1);
      });
}
