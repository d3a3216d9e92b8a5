import { hash } from 'node:crypto';
import { BlockList, isIPv4 } from 'node:net';

/** Decides what each of MetalLB's speakers announces. It knows pools of ranges, one BGP peer, and no selectors. */

export type Peer = { readonly myASN: number; readonly peerAddress: string };

export type Assignment = {
  /** Each layer 2 VIP with the versions of its Services, because MetalLB announces a VIP again when one of them changes. */
  readonly layer2: Readonly<Record<string, string>>;
  readonly routed: readonly string[];
  readonly peer: Peer | undefined;
};

type Item<Fields = unknown> = Fields & {
  readonly metadata: {
    readonly name: string;
    readonly resourceVersion: string;
    readonly labels?: Readonly<Record<string, string>>;
  };
};
type Advertisement = Item<{ spec: { ipAddressPools: string[] } }>;
type Service = Item<{
  spec: { externalTrafficPolicy?: string };
  status: { loadBalancer: { ingress?: { ip: string }[] } };
}>;

export type Objects = {
  readonly nodes: readonly Item[];
  readonly services: readonly Service[];
  readonly endpointslices: readonly Item<{
    endpoints: { nodeName?: string; conditions: { serving?: boolean } }[] | null;
  }>[];
  readonly ipaddresspools: readonly Item<{ spec: { addresses: string[] } }>[];
  readonly l2advertisements: readonly Advertisement[];
  readonly bgpadvertisements: readonly Advertisement[];
  readonly bgppeers: readonly Item<{ spec: Peer }>[];
};

const EXCLUDED = 'node.kubernetes.io/exclude-from-external-load-balancers';

export function assignmentOf(node: string, objects: Objects): Assignment {
  const layer2: Record<string, string> = {};
  const routed: string[] = [];
  for (const service of objects.services) {
    const vips = service.status.loadBalancer.ingress?.map(({ ip }) => ip) ?? [];
    const [first] = vips;
    const candidates = candidatesFor(service, objects);
    if (first === undefined || !candidates.includes(node)) continue;
    const pool = objects.ipaddresspools.find(({ spec }) =>
      spec.addresses.some((range) => contains(range, first)),
    );
    const hasPool = ({ spec }: Advertisement) => spec.ipAddressPools.includes(pool?.metadata.name ?? '');
    if (objects.bgpadvertisements.some(hasPool)) routed.push(...vips.filter(isIPv4));
    // The lowest hash wins, and the first VIP decides for both families.
    const rank = (name: string) => hash('sha256', `${name}#${first}`);
    if (objects.l2advertisements.some(hasPool) && candidates.every((other) => rank(node) <= rank(other)))
      for (const vip of vips) layer2[vip] = `${layer2[vip] ?? ''} ${service.metadata.resourceVersion}`;
  }
  return { layer2, routed, peer: objects.bgppeers[0]?.spec };
}

function candidatesFor(service: Service, { nodes, endpointslices }: Objects): readonly string[] {
  const serving = endpointslices
    .filter(({ metadata }) => metadata.labels?.['kubernetes.io/service-name'] === service.metadata.name)
    .flatMap(({ endpoints }) => endpoints ?? [])
    .filter(({ conditions }) => conditions.serving);
  const isLocal = service.spec.externalTrafficPolicy === 'Local';
  return nodes
    .filter(({ metadata }) => metadata.labels?.[EXCLUDED] === undefined)
    .map(({ metadata }) => metadata.name)
    .filter((name) => serving.some(({ nodeName }) => !isLocal || nodeName === name));
}

function contains(range: string, ip: string): boolean {
  const familyOf = (address: string) => (isIPv4(address) ? 'ipv4' : 'ipv6');
  const [first = '', last = ''] = range.split('-');
  const list = new BlockList();
  list.addRange(first, last, familyOf(first));
  return list.check(ip, familyOf(ip));
}
