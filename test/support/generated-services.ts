import { type Random, seededRandom } from '../../src/lib/prng.ts';
import type { LabHost } from './lab/lab-host.ts';

/** Services and EndpointSlices with the edge cases of kube-proxy's rules, for the pods of `Nodes` on h1, h2 and h3. */

export type Family = 'IPv4' | 'IPv6';
export type Port = { readonly name?: string; readonly protocol: string; readonly port: number };

/** `other-proxy` has the label `service-proxy-name`, and `proxy-mode` gets `ipMode: Proxy`. */
export type Kind = 'Cluster' | 'Local' | 'sticky' | 'other-proxy' | 'proxy-mode';

export type GeneratedService = {
  readonly name: string;
  readonly kind: Kind;
  readonly isSpread: boolean;
  /** Whether it asks for the pool `routed`. */
  readonly isRouted: boolean;
  readonly families: readonly Family[];
  readonly ports: readonly Port[];
  readonly manifest: { readonly spec: { readonly loadBalancerSourceRanges: readonly string[] | undefined } };
  readonly slices: readonly object[];
};

/** The ports at which the pods must listen. */
export const TARGET_PORTS = [9000, 9001, 9002, 9003];

type Clients = { readonly client: LabHost; readonly node: LabHost };
type Shape = { readonly ranges: readonly string[] | undefined; readonly isPlain: boolean };

const READY = { ready: true, serving: true, terminating: false };
const DRAINING = { ready: false, serving: true, terminating: true };
const CONDITIONS = [
  READY,
  DRAINING,
  {},
  { ready: false },
  { ready: false, terminating: true },
  { ready: false, serving: false, terminating: true },
  // As with publishNotReadyAddresses.
  { ready: true, serving: false, terminating: true },
];
const KINDS: readonly Kind[] = [
  'Local',
  'Cluster',
  'Local',
  'Cluster',
  'sticky',
  'Local',
  'other-proxy',
  'proxy-mode',
];

function sourceRanges({ client, node }: Clients): readonly Shape['ranges'][] {
  const [v4, v6] = [`${client.ip}/32`, `${client.ip6}/128`];
  return [
    undefined,
    [v4, v6],
    [v4],
    [v6],
    ['0.0.0.0/0'],
    ['0.0.0.0/0', '::/0'],
    ['0.0.0.0/0', v6],
    ['192.0.2.0/24', '2001:db8::/32'],
    [` ${v4} `, `\t${v6}\n`],
    [`${client.ip}/30`, `${client.ip6}/126`, v4],
    [`0${v4}`, v6.toUpperCase()],
    [`::ffff:${client.ip}/128`],
    [`${node.ip}/32`, `${node.ip6}/128`],
    ['10.77.0.0/26', 'fd77::/122'],
    ['10.244.0.0/16', 'fd24::/16'],
  ];
}

/** Each list of source ranges occurs in a plain Service, which has both families and ready pods on all nodes, and in two random ones. */
export function generateServices(seed: number, clients: Clients): readonly GeneratedService[] {
  const random = seededRandom(seed);
  const shapes = sourceRanges(clients).flatMap((ranges) =>
    [true, false, false].map((isPlain) => ({ ranges, isPlain })),
  );
  let varied = 0;
  return shapes.map((shape, index) =>
    serviceOf(
      random,
      index,
      shape.isPlain ? 'Cluster' : (KINDS[varied++ % KINDS.length] ?? 'Cluster'),
      shape,
    ),
  );
}

function serviceOf(random: Random, index: number, kind: Kind, { ranges, isPlain }: Shape): GeneratedService {
  const name = `s${index}`;
  const dual: readonly Family[] = ['IPv4', 'IPv6'];
  const families = isPlain ? dual : pick(random, [dual, dual.toReversed(), dual.slice(0, 1), dual.slice(1)]);
  const protocols = isPlain
    ? ['TCP', 'UDP', ...(ranges === undefined ? ['SCTP'] : [])]
    : pick(random, [['TCP'], ['UDP'], ['TCP', 'UDP'], ['TCP', 'TCP'], ['UDP', 'SCTP']]);
  const ports = protocols.map((protocol, at) => ({
    ...(protocols.length > 1 && { name: `p${at}` }),
    protocol,
    // Services that share a VIP need different ports.
    port: 100 + 2 * index + (protocol === protocols[0] ? at : 0),
  }));
  const isShared = kind === 'Cluster' && families === dual && index % 4 !== 0 && random() < 0.3;
  const isRouted = kind === 'Cluster' && !isShared && (isPlain ? index % 4 === 0 : random() < 0.3);
  const labels = kind === 'other-proxy' ? { 'service.kubernetes.io/service-proxy-name': 'other' } : {};
  const annotations = {
    'lbd.io/pool': isRouted ? 'routed' : 'default',
    ...(isShared && { 'lbd.io/sharing-key': 'shared' }),
    // Cloud providers read this annotation, and kube-proxy does not.
    ...(random() < 0.3 && { 'service.beta.kubernetes.io/load-balancer-source-ranges': '198.51.100.0/24' }),
  };
  const spec = {
    type: 'LoadBalancer',
    ipFamilyPolicy: families.length > 1 ? 'RequireDualStack' : 'SingleStack',
    ipFamilies: families,
    ports: ports.map((port) => ({ ...port, targetPort: port.name ?? 'only' })),
    loadBalancerSourceRanges: ranges,
    externalTrafficPolicy: kind === 'Local' ? 'Local' : 'Cluster',
    internalTrafficPolicy: pick(random, ['Cluster', 'Local']),
    sessionAffinity: kind === 'sticky' ? 'ClientIP' : 'None',
  };
  const slices = families.flatMap((family) =>
    sliceContents(random, kind, ports, isPlain).map(({ pods, ports: targets, isHeadless }, at) => ({
      apiVersion: 'discovery.k8s.io/v1',
      kind: 'EndpointSlice',
      metadata: {
        name: `${name}-${family.toLowerCase()}-${at}`,
        labels: {
          ...labels,
          'kubernetes.io/service-name': name,
          ...(isHeadless && { 'service.kubernetes.io/headless': '' }),
        },
      },
      addressType: family,
      ports: targets,
      endpoints: pods.map(({ node, conditions }) => ({
        addresses: [family === 'IPv4' ? `10.244.${node}.2` : `fd24:${node}::2`],
        nodeName: `h${node}`,
        conditions,
      })),
    })),
  );
  const manifest = { apiVersion: 'v1', kind: 'Service', metadata: { name, labels, annotations }, spec };
  return {
    name,
    kind,
    isRouted,
    isSpread: !isShared && !isRouted && random() < 0.4,
    families,
    ports,
    manifest,
    slices,
  };
}

/** A port has at most four backends, and a pod has the same conditions in each slice: kube-proxy would use either. */
function sliceContents(random: Random, kind: Kind, ports: readonly Port[], isPlain: boolean) {
  const pods = [1, 2, 3].map((node) => ({
    node,
    // Only a ready pod on h3 makes lbd write rules when h3 dies.
    conditions: isPlain || (node === 3 && kind !== 'Local') ? READY : pick(random, CONDITIONS),
  }));
  const at = (first: number) =>
    ports.map((port, offset) => ({ ...port, port: (TARGET_PORTS[first] ?? 0) + offset }));
  const slice = (chosen: typeof pods, targets = at(0), isHeadless = false) => ({
    pods: chosen,
    ports: targets,
    isHeadless,
  });
  if (isPlain) return [slice(pods)];
  const [first, others] = [pods.slice(0, 1), pods.slice(1)];
  return pick(random, [
    [slice(pods)],
    [slice(pods), slice(first)],
    // A named target port has another number in newer pods.
    [slice(pods), slice(first, at(2))],
    // Or they lack it. With the policy Local, no node might then serve all ports.
    [slice(others), slice(first, at(2).slice(kind === 'Local' ? 0 : 1))],
    [slice(others), slice(first, at(2), true)],
  ]);
}

function pick<Item>(random: Random, items: readonly [Item, ...Item[]] | readonly Item[]): Item {
  return items[Math.floor(random() * items.length)] as Item;
}
