import { hashText, rendezvousHash } from '../../src/placement/rendezvous.ts';
import type { Target } from '../../test/support/clients/new-connections.ts';
import type { LabApi } from '../../test/support/lab/lab-api.ts';
import type { LabHost } from '../../test/support/lab/lab-host.ts';

/** The Services of `ownership-forwarding`. Each is dual-stack, and has its own namespace and its own pods on every node. */

export type Service = {
  readonly title: string;
  readonly vip: 'layer 2' | 'routed' | 'active-active';
  readonly isLocal?: true;
  readonly hasAffinity?: true;
  /** Each has clients. The figure is that of the first. Default: TCP. */
  readonly protocols?: readonly [Target['protocol'], ...Target['protocol'][]];
};

export const SERVICES: readonly Service[] = [
  { title: 'layer 2', vip: 'layer 2' },
  { title: 'routed', vip: 'routed' },
  { title: 'active-active', vip: 'active-active' },
  { title: 'layer 2, Local', vip: 'layer 2', isLocal: true },
  { title: 'routed, Local', vip: 'routed', isLocal: true },
  { title: 'active-active, Local', vip: 'active-active', isLocal: true },
  { title: 'layer 2, affinity', vip: 'layer 2', hasAffinity: true },
  { title: 'layer 2, UDP beside TCP', vip: 'layer 2', protocols: ['UDP', 'TCP'] },
  { title: 'layer 2, only UDP', vip: 'layer 2', protocols: ['UDP'] },
];

export const FAMILIES = ['IPv4', 'IPv6'] as const;
export type Family = (typeof FAMILIES)[number];

export const POD_PORT = 8080;
/** The host that owns all layer 2 VIPs. */
export const OWNER = 'h1';

export const POOL = ['10.77.0.128-10.77.0.254', 'fd77::1000/116', '203.0.113.0/24', '2001:db8::/112'];

export function protocolsOf({ protocols = ['TCP'] }: Service): NonNullable<Service['protocols']> {
  return protocols;
}

/** An address in the pod subnet of the host. */
export function podNetworkIp({ name }: LabHost, family: Family, last: number): string {
  return family === 'IPv4' ? `10.244.${name.slice(1)}.${last}` : `fd24:${name.slice(1)}::${last}`;
}

/** A `Local` Service has two pods on each node, so that one is left if the other fails. */
export function podsOf(service: Service, host: LabHost, family: Family): readonly string[] {
  const first = 10 + 2 * SERVICES.indexOf(service);
  return (service.isLocal ? [first, first + 1] : [first]).map((last) => podNetworkIp(host, family, last));
}

/** A layer 2 VIP is one for which the election ranks `OWNER` first. */
export function vipOf(service: Service, family: Family, hosts: readonly LabHost[]): string {
  const index = SERVICES.indexOf(service);
  if (service.vip === 'routed') return `${family === 'IPv4' ? '203.0.113.' : '2001:db8::'}${index}`;
  const draw = (ip: string, host: string) => rendezvousHash(hashText(ip), hashText(host));
  const vip = Array.from({ length: 127 }, (_, at) =>
    family === 'IPv4' ? `10.77.0.${128 + at}` : `fd77::${1_000 + at}`,
  ).filter((ip) => hosts.every(({ name }) => draw(ip, name) <= draw(ip, OWNER)))[index];
  if (vip === undefined) throw new Error(`the pool has too few ${family} addresses that prefer ${OWNER}`);
  return vip;
}

export async function createService(api: LabApi, service: Service, hosts: readonly LabHost[]): Promise<void> {
  const name = `s${SERVICES.indexOf(service)}`;
  const ports = protocolsOf(service).map((protocol) => ({ name: protocol.toLowerCase(), protocol }));
  await api.expect('POST', '/api/v1/namespaces', { apiVersion: 'v1', kind: 'Namespace', metadata: { name } });
  const labels = {
    'kubernetes.io/service-name': name,
    'endpointslice.kubernetes.io/managed-by': 'endpointslice-controller.k8s.io',
  };
  for (const family of FAMILIES)
    await api.expect('POST', `/apis/discovery.k8s.io/v1/namespaces/${name}/endpointslices`, {
      apiVersion: 'discovery.k8s.io/v1',
      kind: 'EndpointSlice',
      metadata: { name: `${name}-${family.toLowerCase()}`, labels },
      addressType: family,
      ports: ports.map((port) => ({ ...port, port: POD_PORT })),
      endpoints: hosts.flatMap((host) =>
        podsOf(service, host, family).map((ip) => ({
          addresses: [ip],
          nodeName: host.name,
          conditions: { ready: true },
        })),
      ),
    });
  await api.createService({
    name,
    namespace: name,
    annotations: {
      'lbd.io/addresses': FAMILIES.map((family) => vipOf(service, family, hosts)).join(),
      ...(service.vip === 'active-active' && { 'lbd.io/spread': 'true' }),
    },
    spec: {
      ipFamilyPolicy: 'RequireDualStack',
      ipFamilies: FAMILIES,
      ports: ports.map((port) => ({ ...port, port: 80, targetPort: POD_PORT })),
      externalTrafficPolicy: service.isLocal ? 'Local' : 'Cluster',
      sessionAffinity: service.hasAffinity ? 'ClientIP' : 'None',
    },
  });
}
