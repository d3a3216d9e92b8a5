import { PORT_BLOCKS } from '../../../election/ownership/port-blocks.ts';
import type { Member, MemberName, Segment } from '../../../election/types.ts';
import { type HostView, selectNic } from '../../../iface/host/nic-selection.ts';
import type { IfIndex, KernelRoute } from '../../../iface/types.ts';
import type { Node, Service, ServiceKey } from '../../../kube/types.ts';
import {
  FAMILY_BITS,
  type Family,
  familyOf,
  type Ip,
  type Prefix,
  parsePrefix,
  prefixContains,
} from '../../../lib/ip.ts';
import { BLOCK_PORTS } from '../../../lib/port-ranges.ts';
import type { PlannedAddress } from '../../plan/vip-plan.ts';
import { joined } from '../../state/protected-addresses/pod-networks.ts';
import type { EgressRules } from './egress-table.ts';
import type { EgressRefusal, EgressWhy } from './messages.ts';
import { egressTag } from './tags.ts';

/** Where answers to pods arrive, and by which way they reach this host. Pure. */

/** Another host with lbd. */
export type EgressNeighbour = {
  readonly name: MemberName;
  /** Its lbd runs, so it may have addresses. */
  readonly runs: boolean;
  /** What it says of egress; undefined: it takes no part. */
  readonly tag: ReturnType<typeof egressTag>;
  /** Where it takes connections of gossip. */
  readonly port: number;
  /** Its addresses in the subnets of this host. */
  readonly ways: readonly { readonly ifIndex: IfIndex; readonly ip: Ip }[];
};

export type EgressPlace = {
  /** Where answers to the address arrive. */
  readonly nics: readonly IfIndex[];
  /** By which pods here leave with the address: machines behind other NICs may have no way back to it. */
  readonly exits: readonly IfIndex[];
  /** Why pods here cannot leave with the address. */
  readonly refusal: EgressRefusal | undefined;
  /** Why only some connections have the address. */
  readonly limit: EgressRefusal | undefined;
};

export function egressNeighbours(
  members: Iterable<Member>,
  self: MemberName,
  host: HostView,
  segmentsOf: (member: Member) => readonly Segment[],
): readonly EgressNeighbour[] {
  return Iterator.from(members)
    .filter(({ name }) => name !== self)
    .map((member) => {
      const segments = segmentsOf(member);
      const runs = member.state === 'alive' || member.state === 'suspect';
      const ways = host.nics.flatMap(({ ifIndex, subnets }) =>
        subnets.flatMap((subnet) =>
          segments.flatMap(({ ip }) => (prefixContains(subnet, ip) ? [{ ifIndex, ip }] : [])),
        ),
      );
      const tag = runs ? egressTag(member.meta) : undefined;
      return { name: member.name, runs, tag, port: member.meta.endpoint.port, ways };
    })
    .toArray();
}

/**
 * Adds the hosts of blocks that gossip does not know, as when the only other lbd has restarted: connections of their pods go on. `earlier`: to
 * which hosts an earlier lbd had the kernel pass answers on.
 */
export function withEarlierHosts(
  neighbours: readonly EgressNeighbour[],
  owners: ReadonlyMap<number, MemberName>,
  earlier: EgressRules['hosts'],
): readonly EgressNeighbour[] {
  const known = new Set(neighbours.map(({ name }) => name));
  const others = [...owners].flatMap(([block, name]): readonly EgressNeighbour[] => {
    const ways = earlier.flatMap((each) =>
      each.block === block ? [{ ifIndex: each.ifIndex, ip: each.host }] : [],
    );
    return known.has(name) || ways.length === 0 ? [] : [{ name, runs: false, tag: undefined, port: 0, ways }];
  });
  return others.length === 0 ? neighbours : [...neighbours, ...others];
}

/** `routes`: those of the main table. */
export function egressPlace(
  { ip, kind }: Pick<PlannedAddress, 'ip' | 'kind'>,
  neighbours: readonly EgressNeighbour[],
  host: HostView,
  routes: readonly KernelRoute[],
): EgressPlace {
  const running = neighbours.filter(({ runs }) => runs);
  if (kind === 'virtual') {
    const isOfFamily = (way: { readonly ip: Ip }): boolean => familyOf(way.ip) === familyOf(ip);
    const nics = new Set(neighbours.flatMap(({ ways }) => ways.filter(isOfFamily).map((way) => way.ifIndex)));
    const far = running.filter(({ ways }) => !ways.some(isOfFamily));
    // Answers arrive by any router, also by that of a default route with a higher metric.
    const uplinks = defaultRoutes(familyOf(ip), routes).map(({ ifIndex }) => ifIndex);
    const apart = running.filter(({ ways }) =>
      uplinks.some((uplink) => !ways.some((way) => isOfFamily(way) && way.ifIndex === uplink)),
    );
    const refusal = refusalBy('no-common-subnet', far) ?? refusalBy('other-uplink', apart);
    // Without a default route, each network may have its own. The links of pods have none.
    const withSubnet = host.nics.filter(({ subnets }) => subnets.length > 0);
    const exits = uplinks.length > 0 ? uplinks : withSubnet.map(({ ifIndex }) => ifIndex);
    return {
      nics: [...nics],
      exits: [...new Set(exits)].filter((nic) => nic !== undefined),
      refusal: refusal ?? notEnabled(running),
      limit: undefined,
    };
  }
  const selection = selectNic(ip, host);
  if (selection.kind !== 'nic')
    return { nics: [], exits: [], refusal: { why: 'other-subnet' }, limit: undefined };
  const hosts = running.filter(({ ways }) => ways.some((way) => prefixContains(selection.subnet, way.ip)));
  const nics = [selection.nic.ifIndex];
  const isOtherNic = leavingNics(familyOf(ip), routes).some((nic) => nic !== selection.nic.ifIndex);
  const limit = isOtherNic ? ({ why: 'other-nic' } as const) : undefined;
  return { nics, exits: nics, refusal: notEnabled(hosts), limit };
}

/** The links of the default route. Several with the lowest metric share the connections. */
function leavingNics(family: Family, routes: readonly KernelRoute[]): readonly (IfIndex | undefined)[] {
  const defaults = defaultRoutes(family, routes);
  const lowest = Math.min(...defaults.map(({ metric }) => metric));
  return defaults.filter(({ metric }) => metric === lowest).map(({ ifIndex }) => ifIndex);
}

function defaultRoutes(family: Family, routes: readonly KernelRoute[]): readonly KernelRoute[] {
  return routes.filter((route) => route.family === family && route.destination.length === 0);
}

function notEnabled(hosts: readonly EgressNeighbour[]): EgressRefusal | undefined {
  return refusalBy(
    'not-enabled',
    hosts.filter(({ tag }) => tag === undefined),
  );
}

/** Undefined without such hosts. */
function refusalBy(why: EgressWhy, hosts: readonly EgressNeighbour[]): EgressRefusal | undefined {
  return hosts.length === 0 ? undefined : { why, hosts: hosts.map(({ name }) => name).sort() };
}

/** The host of each block of another one, for each NIC. */
export function hostsOfBlocks(
  owners: ReadonlyMap<number, MemberName>,
  neighbours: readonly EgressNeighbour[],
): EgressRules['hosts'] {
  const ways = new Map(neighbours.map((each) => [each.name, each.ways]));
  return [...owners].flatMap(([block, owner]) => {
    const seen = new Set<string>();
    return (ways.get(owner) ?? []).flatMap(({ ifIndex, ip }) => {
      const place = `${ifIndex} ${familyOf(ip)}`;
      if (seen.has(place)) return [];
      seen.add(place);
      return [{ block, ifIndex, host: ip }];
    });
  });
}

/** The blocks that contain a port of a Service, for each of these addresses. */
export function blocksOfServices(
  addresses: readonly Pick<PlannedAddress, 'ip' | 'services'>[],
  services: ReadonlyMap<ServiceKey, Service>,
): EgressRules['leftOut'] {
  return addresses.flatMap(({ ip, services: keys }) => {
    const ports = keys.flatMap((key) => services.get(key as ServiceKey)?.ports ?? []);
    const blocks = new Set(ports.map(({ port }) => port - (port % BLOCK_PORTS)));
    return PORT_BLOCKS.filter((block) => blocks.has(block)).map((block) => ({ ip, block }));
  });
}

/** Link-local and multicast addresses. A link-local one is that of a machine on the link, such as a DNS cache on the node. */
const NEVER_OUTSIDE: readonly Prefix[] = ['169.254.0.0/16', '224.0.0.0/4', 'fe80::/10', 'ff00::/8'].flatMap(
  (text) => {
    const prefix = parsePrefix(text);
    return prefix.ok ? [prefix.value] : [];
  },
);

export type ClusterFacts = {
  /** All addresses of Services. */
  readonly planned: readonly Pick<PlannedAddress, 'ip'>[];
  /** Undefined until lbd knows them. */
  readonly nodes: Iterable<Pick<Node, 'internalIps' | 'externalIps' | 'podNetworks'>> | undefined;
  readonly neighbours: readonly Pick<EgressNeighbour, 'ways'>[];
  readonly ownIps: Iterable<Ip>;
  /** `[egress] inside`. */
  readonly inside: readonly Prefix[];
  /** The networks as an earlier lbd knew them. They count until this one knows the Nodes. */
  readonly earlier: readonly Prefix[];
};

/**
 * The networks of the cluster, ascending, without overlaps: those of pods, and the addresses of nodes, hosts and Services. Not `externalIPs`,
 * by which any tenant could name the server of another one. What kube-proxy serves there has a pod as its destination by then.
 */
export function clusterNetworks(facts: ClusterFacts): readonly Prefix[] {
  const { planned, neighbours, ownIps, inside, earlier } = facts;
  const nodes = facts.nodes && [...facts.nodes];
  const ips = new Set([
    ...planned.map(({ ip }) => ip),
    ...(nodes ?? []).flatMap(({ internalIps, externalIps }) => [...internalIps, ...externalIps]),
    ...neighbours.flatMap(({ ways }) => ways.map(({ ip }) => ip)),
    ...ownIps,
  ]);
  const single = [...ips].map((ip) => ({ network: ip, length: FAMILY_BITS[familyOf(ip)] }));
  const ofPods = nodes?.flatMap(({ podNetworks = [] }) => podNetworks) ?? earlier;
  return joined([...NEVER_OUTSIDE, ...ofPods, ...inside, ...single]);
}
