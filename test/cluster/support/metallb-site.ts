import { deployment, rolledOut } from './app.ts';
import type { RealCluster } from './real-cluster.ts';

/** What a site has before it migrates: MetalLB's resources, and Services with 13 layer 2 VIPs and 3 routed ones. */

export type SiteService = {
  readonly name: string;
  /** What MetalLB allocates when the Services are created in this order. */
  readonly vips: readonly string[];
  readonly spec?: object;
  readonly annotations?: Readonly<Record<string, string>>;
};

const LOCAL = { externalTrafficPolicy: 'Local' };
const ON_NODE3 = { ...LOCAL, selector: { app: 'single' } };
const DUAL_STACK = { ipFamilyPolicy: 'RequireDualStack' };
const SHARED = { 'metallb.io/allow-shared-ip': 'key', 'metallb.io/loadBalancerIPs': '10.0.0.210' };
const ROUTED = { 'metallb.io/address-pool': 'routed' };

export const SERVICES: readonly SiteService[] = [
  { name: 'cluster-a', vips: ['10.0.0.200'] },
  { name: 'cluster-b', vips: ['10.0.0.201'] },
  { name: 'cluster-c', vips: ['10.0.0.202'] },
  { name: 'local-a', vips: ['10.0.0.203'], spec: LOCAL },
  { name: 'local-b', vips: ['10.0.0.204'], spec: LOCAL },
  { name: 'local-single', vips: ['10.0.0.205'], spec: ON_NODE3 },
  { name: 'dual-cluster', vips: ['10.0.0.206', 'fd00:10::200'], spec: DUAL_STACK },
  { name: 'dual-local', vips: ['10.0.0.207', 'fd00:10::201'], spec: { ...DUAL_STACK, ...LOCAL } },
  { name: 'ipv6', vips: ['fd00:10::202'], spec: { ipFamilies: ['IPv6'] } },
  { name: 'requested', vips: ['10.0.0.215'], spec: { loadBalancerIP: '10.0.0.215' } },
  {
    name: 'shared-a',
    vips: ['10.0.0.210'],
    annotations: SHARED,
    spec: { ports: [{ port: 81, targetPort: 80 }] },
  },
  { name: 'shared-b', vips: ['10.0.0.210'], annotations: SHARED },
  { name: 'routed-cluster', vips: ['203.0.113.10'], annotations: ROUTED },
  { name: 'routed-local', vips: ['203.0.113.11'], annotations: ROUTED, spec: LOCAL },
  { name: 'routed-single', vips: ['203.0.113.12'], annotations: ROUTED, spec: ON_NODE3 },
];

export const RESOURCES = [
  resource('IPAddressPool', 'lan', { addresses: ['10.0.0.200-10.0.0.220', 'fd00:10::200-fd00:10::220'] }),
  resource('IPAddressPool', 'routed', { addresses: ['203.0.113.10-203.0.113.30'], autoAssign: false }),
  resource('L2Advertisement', 'lan', { ipAddressPools: ['lan'] }),
  resource('BGPAdvertisement', 'routed', { ipAddressPools: ['routed'] }),
  resource('BGPPeer', 'router', { myASN: 64512, peerASN: 64513, peerAddress: '10.0.0.1' }, 'v1beta2'),
];

export function isRouted(vip: string): boolean {
  return vip.startsWith('203.0.113.');
}

/** BIRD's configuration: one session with each node, and ECMP. */
export function birdConfig({ nodes }: RealCluster): string {
  const sessions = nodes.map(
    ({ name, ip }) =>
      `protocol bgp ${name} { local as 64513; neighbor ${ip} as 64512; ipv4 { import all; export none; }; }`,
  );
  const kernel = 'protocol kernel { merge paths on; ipv4 { export all; }; }';
  return ['router id 10.0.0.1;', 'protocol device { }', kernel, ...sessions].join('\n');
}

/** Starts the pods, and then creates the Services. */
export async function createServices(cluster: RealCluster): Promise<void> {
  const apps = [
    { name: 'web', nodes: cluster.nodes },
    { name: 'single', nodes: [cluster.node('node3')] },
  ];
  await cluster.apply(...apps.map(deployment));
  for (const { name } of apps) await rolledOut(cluster, name);
  await cluster.apply(
    ...SERVICES.map(({ name, annotations, spec }) => ({
      apiVersion: 'v1',
      kind: 'Service',
      metadata: { name, annotations },
      spec: { type: 'LoadBalancer', selector: { app: 'web' }, ports: [{ port: 80 }], ...spec },
    })),
  );
}

function resource(kind: string, name: string, spec: object, version = 'v1beta1'): object {
  return { apiVersion: `metallb.io/${version}`, kind, metadata: { name, namespace: 'metallb-system' }, spec };
}
