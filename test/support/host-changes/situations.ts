/**
 * A situation for each section of docs/reference/host-changes.md beyond a healthy host with the default configuration. Each folder of
 * src/features must be in the name of one.
 */

import { PATIENT_HOLD, Witness } from '../bgp/bgp-witness.ts';
import { startOldSpeaker } from '../bgp/switch-lab.ts';
import { addCiliumLink } from '../cilium-lab.ts';
import { RANGE } from '../dhcp-cluster.ts';
import { startDhcpServer } from '../dhcp-servers.ts';
import { createPod } from '../egress-lab.ts';
import { setEndpoints } from '../endpoints.ts';
import type { LabHost } from '../lab/lab-host.ts';
import { CiliumNode } from '../stand-ins/cilium/cilium-node.ts';
import { startPodServer } from '../stand-ins/kube-proxy.ts';
import { startProxyProcess } from '../stand-ins/kube-proxy-process.ts';
import { dmzPool } from '../vip-network-lab.ts';
import type { Hosts, Situation } from './compare.ts';

const ROUTED_POOL = '[[pool]]\naddresses = ["192.0.2.0/24", "fd55::/64"]';
const SECOND_SUBNET = '[[pool]]\naddresses = ["192.0.2.2-192.0.2.9", "fd55::2-fd55::9"]\nlayer2 = true';
const BGP = `[bgp]\nasn = 64512\n[[bgp.peer]]\nasn = 64513\n${PATIENT_HOLD}`;
const ONLY_IPV4 = { spec: { ipFamilyPolicy: 'SingleStack', ipFamilies: ['IPv4'] } };
const SHARED = { annotations: { 'lbd.io/sharing-key': 'one' } };
const ROUTED = ['Routed VIPs', 'Automatic return paths', 'Return paths'];
const VIP_NETWORK = ['VIP networks', 'Return paths'];
const KUBE_PROXY_TABLES = ['ip', 'ip6']
  .map((family) => `table ${family} kube-proxy { chain nat-prerouting { counter; }; };`)
  .join('');

export const SITUATIONS: Readonly<Record<string, Situation>> = {
  'observer and dead-nodes': {
    shows: ['Observing clients', 'While pods are avoided'],
    act: ({ h2 }) => h2.powerOff(),
  },
  'no Service proxy': {
    shows: ['While this host cannot forward'],
    // Only the other host gets kube-proxy's rules.
    act: ({ h2 }) => h2.run(['nft', 'table ip kube-proxy { chain nat-prerouting { counter; }; }']),
  },
  'source ranges': {
    shows: ['Source ranges'],
    service: { spec: { loadBalancerSourceRanges: ['10.77.0.0/24'] } },
  },
  'kube-proxy in IPVS mode': {
    shows: ['IPVS'],
    prepare: ({ h1 }) => h1.ipBatch(['link add kube-ipvs0 type bridge']),
  },
  "source ranges and the subnet's prefix length": {
    shows: [],
    toml: '[local]\nprefix = "subnet"',
    service: { spec: { loadBalancerSourceRanges: ['10.77.0.0/24'] } },
  },
  'keep-connections, service-ports-only and the ARP sysctls turned off': {
    shows: ['Layer 2 VIPs'],
    lacks: ['Connection forwarding', 'Port filter', 'ARP sysctls'],
    toml: '[local]\nkeep_connections = false\n[arp]\nenforce_sysctls = false\n[firewall]\nservice_ports_only = false',
  },
  metrics: { shows: ['Metrics'], toml: '[metrics]\nlisten = "0.0.0.0:7472"' },
  'routed VIPs, mtu-relay and BFD': {
    shows: ['Routed VIPs', 'Automatic return paths', 'BGP and BFD'],
    allows: ROUTED,
    pool: ROUTED_POOL,
    toml: `${BGP}\nbfd = "3s"\n[[bgp.peer]]\naddress = "198.51.100.1"\nbfd = "3s"`,
    prepare: ({ router }) => Witness.start('bird', router),
  },
  'routed-connections': {
    shows: ['Routed connections'],
    allows: ROUTED,
    pool: ROUTED_POOL,
    toml: '[virtual]\nexternal_routing = true',
    prepare: ({ h1 }) => h1.run(['nft', KUBE_PROXY_TABLES]),
  },
  'a full conntrack table in a ring': {
    shows: ['While the conntrack table is full'],
    allows: [...ROUTED, 'Routed connections', 'While this host cannot forward'],
    pool: ROUTED_POOL,
    toml: '[virtual]\nexternal_routing = true',
    prepare: async ({ h1, h2 }) => {
      for (const host of [h1, h2]) await host.run(['nft', KUBE_PROXY_TABLES]);
      await startProxyProcess(h1);
      await h1.run(['nft', 'table inet full { chain output { type filter hook output priority 0; }; }']);
    },
    act: ({ h1 }) => h1.run(['nft', 'add rule inet full output oif lo ct state new drop']),
  },
  'aggregates beside a return path': {
    shows: ['Aggregates'],
    allows: [...ROUTED, 'Source routing'],
    pool: `${ROUTED_POOL}\naggregate = { v4 = 24, v6 = 64 }`,
    toml: '[virtual]\nexternal_routing = true\n[[interface]]\nname = "eth1"\nsource_routing = true\ngateways = ["203.0.113.1"]',
    prepare: addSecondSubnet,
  },
  'source routing': {
    shows: ['Source routing', 'Return paths'],
    allows: ['Automatic return paths'],
    toml: '[[interface]]\nname = "eth1"\nsource_routing = true\nreply_via_gateway = true\ngateways = ["203.0.113.1"]',
    prepare: addSecondSubnet,
  },
  'a pool on a second NIC': {
    shows: ['Automatic return paths'],
    allows: ['Return paths'],
    pool: '[[pool]]\naddresses = ["203.0.113.2/32"]\ninterfaces = ["eth1"]',
    service: ONLY_IPV4,
    prepare: async (hosts) => {
      await addSecondSubnet(hosts);
      await hosts.h1.ipBatch(['route add default via 203.0.113.1 metric 2000']);
    },
    isStandalone: true,
  },
  'a VIP network': { shows: VIP_NETWORK, pool: dmzPool({ wire: 'separate' }) },
  'a VIP network beside Cilium': {
    shows: ['Return paths beside Cilium'],
    allows: VIP_NETWORK,
    pool: dmzPool({ wire: 'separate' }),
    prepare: ({ h1 }) => addCiliumLink(h1),
  },
  "a second subnet on the hosts' wire": { shows: [], allows: VIP_NETWORK, pool: SECOND_SUBNET },
  'a second subnet beside Cilium': {
    shows: ['A second subnet beside Cilium'],
    allows: VIP_NETWORK,
    pool: SECOND_SUBNET,
    prepare: ({ h1 }) => addCiliumLink(h1),
  },
  ebpf: {
    shows: ['The eBPF program'],
    prepare: ({ cluster }) => Promise.all(cluster.hosts.map((host) => CiliumNode.start(host))),
  },
  'spread, on a host that is not a node': {
    shows: ['Active-active'],
    toml: '[local]\nspread = true\n[[address]]\nname = "api"\nv4 = "10.77.0.100"\ncheck = "tcp://:8080"\nspread = true',
    staticVips: ['10.77.0.100'],
    prepare: ({ cluster, h1, h2 }) =>
      Promise.all([cluster.deleteNodes([h1]), startPodServer(h1), startPodServer(h2)]),
  },
  'spread, with Services that share a VIP': {
    shows: ['Shared active-active VIPs'],
    allows: ['Active-active'],
    toml: '[local]\nspread = true',
    service: { ...ONLY_IPV4, ...SHARED },
    act: async ({ cluster: { lab }, h1 }) => {
      await setEndpoints(lab.api, 'dns', [h1], 'IPv4');
      const spec = { externalTrafficPolicy: 'Local', ports: [{ protocol: 'UDP', port: 53 }] };
      await lab.api.createService({ name: 'dns', ...SHARED, spec });
    },
  },
  egress: {
    shows: ['Egress IPs'],
    toml: '[egress]\nenabled = true\ninside = ["10.244.0.0/16"]',
    service: { annotations: { 'lbd.io/egress': 'true' }, spec: { selector: { app: 'web' } } },
    prepare: addPod,
    // Only a host that is not the owner tests whether it can send from the VIP.
    act: ({ cluster, h1 }) => cluster.drain(h1),
  },
  'bgp-migration, during a migration': {
    shows: ['Migration of BGP sessions'],
    allows: ROUTED,
    pool: ROUTED_POOL,
    toml: `[kubernetes]\ncompat = ["metallb"]\n${BGP}`,
    isStandalone: true,
    prepare: async ({ h1, router }) => {
      await Witness.start('bird', router);
      await (await startOldSpeaker(h1, router)).waitForLine(/session/);
    },
  },
  dhcp: {
    shows: [],
    pool: '[[pool]]\naddresses = ["10.77.0.0/24"]\nipam = "dhcp"',
    service: ONLY_IPV4,
    prepare: ({ router }) => startDhcpServer(router, 'dnsmasq', { range: RANGE, leaseS: 3_600 }),
  },
  "the host's own address, while the API server is unreachable": {
    shows: ['The host pool'],
    lacks: ['Port filter'],
    pool: '[[pool]]\naddresses = ["host"]',
    service: ONLY_IPV4,
    isStandalone: true,
    prepare: ({ cluster, h1, h2 }) => Promise.all([cluster.deleteNodes([h2]), acceptOnApiPort(h1)]),
    act: async ({ cluster }) => {
      await cluster.lab.apiServer.stop();
      await acceptOnApiPort(cluster.lab.host('api'));
    },
  },
};

function addSecondSubnet({ h1 }: Hosts): Promise<void> {
  return h1.ipBatch(['address add 203.0.113.11/27 dev eth1']);
}

async function addPod({ cluster: { lab }, h1 }: Hosts): Promise<void> {
  const ip = '10.244.1.2';
  await h1.ipBatch(['link add pod0 up type veth', `route add ${ip} dev pod0`]);
  await createPod(lab.api, h1, [ip]);
  const slice = {
    metadata: { labels: { 'endpointslice.kubernetes.io/managed-by': 'endpointslice-controller.k8s.io' } },
    endpoints: [{ addresses: [ip], nodeName: h1.name, conditions: { ready: true } }],
  };
  const path = '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/web';
  await lab.api.expect('PATCH', path, slice, 'application/merge-patch+json');
}

/** lbd bypasses conntrack if its own host listens on the API server's port, and the server accepts connections but does not respond. */
async function acceptOnApiPort(host: LabHost): Promise<void> {
  const code = `require('node:net').createServer((socket) => socket.destroy()).listen(6443, () => console.log('listening'))`;
  await (await host.spawn([process.execPath, '-e', code])).waitForLine(/listening/);
}
