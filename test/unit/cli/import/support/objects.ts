/** Objects of a cluster with another load balancer. A real API server accepts the workloads and Services. */

export type ApiObject = {
  readonly apiVersion: string;
  readonly kind: string;
  readonly metadata: { readonly name: string; readonly namespace?: string };
  readonly [field: string]: unknown;
};

/** `key` is `namespace/name`, or only the name. */
export function object(
  apiVersion: string,
  kind: string,
  key: string,
  fields: object = {},
  metadata: object = {},
): ApiObject {
  const [name = '', namespace] = key.split('/').reverse();
  return { apiVersion, kind, metadata: { name, ...(namespace && { namespace }), ...metadata }, ...fields };
}

export function workload(kind: string, key: string, container: object, pod: object = {}): ApiObject {
  const labels = { app: 'old' };
  const spec = { hostNetwork: true, containers: [{ name: 'main', ...container }], ...pod };
  if (kind === 'Pod')
    return object('v1', kind, key, { spec }, { annotations: { 'kubernetes.io/config.mirror': 'a' } });
  return object('apps/v1', kind, key, {
    spec: { selector: { matchLabels: labels }, template: { metadata: { labels }, spec } },
  });
}

export function env(variables: Readonly<Record<string, string>>): readonly object[] {
  return Object.entries(variables).map(([name, value]) => ({ name, value }));
}

export function service(
  name: string,
  ip: string | undefined,
  spec: object = {},
  status: object = {},
): ApiObject {
  const fields = {
    spec: { type: 'LoadBalancer', ipFamilies: ['IPv4'], ports: [{ port: 80, protocol: 'TCP' }], ...spec },
    status: { loadBalancer: { ingress: ip === undefined ? [] : [{ ip }] }, ...status },
  };
  return object('v1', 'Service', `default/${name}`, fields, { uid: name });
}

export function node(name: string, address: string, spec: object = {}): ApiObject {
  return object('v1', 'Node', name, { spec, status: { addresses: [{ type: 'InternalIP', address }] } });
}

export function metallb(kind: string, name: string, spec: object): ApiObject {
  return object(`metallb.io/${kind === 'BGPPeer' ? 'v1beta2' : 'v1beta1'}`, kind, `edge/${name}`, { spec });
}

export function speaker(container: object = {}, pod: object = {}): ApiObject {
  return workload(
    'DaemonSet',
    'edge/speaker',
    { image: 'mirror.example/metallb/speaker:1', ...container },
    pod,
  );
}

export const PEER = { myASN: 4_200_000_000, peerASN: 64_513, peerAddress: '10.0.0.1' };

export const METALLB_OBJECTS = [
  metallb('IPAddressPool', 'lan', { addresses: ['10.0.0.200-10.0.0.220'] }),
  metallb('IPAddressPool', 'routed', { addresses: ['192.0.2.0/24'] }),
  metallb('L2Advertisement', 'lan', { ipAddressPools: ['lan'] }),
  metallb('BGPAdvertisement', 'routed', { ipAddressPools: ['routed'], communities: ['12:30'] }),
  metallb('BGPPeer', 'tor', { ...PEER, passwordSecret: { name: 'tor', namespace: 'unused' } }),
];

const cilium = (kind: string, spec: object) => object('cilium.io/v2', `Cilium${kind}`, 'lan', { spec });

/** Each has a pool that begins with 10.0.0.200. None is in its default namespace. */
export const INSTALLATIONS = {
  metallb: METALLB_OBJECTS,
  purelb: [
    object('purelb.io/v2', 'ServiceGroup', 'edge/default', {
      spec: { local: { v4pool: { subnet: '10.0.0.0/24', pool: '10.0.0.200/29' } } },
    }),
    object('purelb.io/v2', 'LBNodeAgent', 'edge/default', { spec: { local: { localInterface: '^eth0$' } } }),
    object('bgp.purelb.io/v1', 'BGPConfiguration', 'edge/default', {
      spec: {
        global: { asn: 64_512 },
        neighbors: [
          { config: { neighborAddress: '10.0.0.1', authPasswordSecretRef: { name: 'tor', key: 'md5' } } },
        ],
      },
    }),
  ],
  openelb: [
    object('network.kubesphere.io/v1alpha2', 'Eip', 'lan', {
      spec: { address: '10.0.0.200/29', protocol: 'layer2' },
    }),
    object('network.kubesphere.io/v1alpha2', 'BgpPeer', 'tor', {
      spec: { conf: { localAs: 64_512, neighborAddress: '10.0.0.1', authPassword: 'hunter2' } },
    }),
  ],
  'kube-vip': [
    workload('Deployment', 'edge/allocator', {
      image: 'kube-vip-cloud-provider',
      env: env({ KUBEVIP_NAMESPACE: 'edge', KUBEVIP_CONFIG_MAP: 'ranges' }),
    }),
    object('v1', 'ConfigMap', 'edge/ranges', { data: { 'cidr-global': '10.0.0.200/29' } }),
  ],
  cilium: [
    workload('DaemonSet', 'edge/cilium', {
      image: 'cilium',
      args: ['--config-dir=/c'],
      env: env({ CILIUM_K8S_NAMESPACE: 'edge' }),
    }),
    object('v1', 'ConfigMap', 'edge/cilium-config', {
      data: { 'bgp-secrets-namespace': 'vault', 'l2-announcements-lease-duration': '3s' },
    }),
    cilium('LoadBalancerIPPool', { blocks: [{ cidr: '10.0.0.200/29' }] }),
    object('cilium.io/v2alpha1', 'CiliumL2AnnouncementPolicy', 'lan', { spec: { loadBalancerIPs: true } }),
    cilium('BGPPeerConfig', { authSecretRef: 'tor' }),
    cilium('BGPClusterConfig', {
      bgpInstances: [
        {
          localASN: 64_512,
          peers: [{ name: 'tor', peerAddress: '10.0.0.1', peerConfigRef: { name: 'lan' } }],
        },
      ],
    }),
  ],
} as const;
