/** Works out on which NICs replies to an egress IP arrive, and how they reach the pod's host. */

import type { PlannedVip } from '../../daemon/plan/vip-plan.ts';
import { mergePrefixes } from '../../daemon/state/protected-addresses/pod-networks.ts';
import { PORT_BLOCKS } from '../../election/ownership/port-blocks.ts';
import type { Peer } from '../../election/peers.ts';
import type { MemberName } from '../../election/types.ts';
import { type HostView, selectNic } from '../../iface/host/nic-selection.ts';
import type { IfIndex, KernelRoute } from '../../iface/types.ts';
import type { Node, Service, ServiceKey } from '../../kube/types.ts';
import {
  type Family,
  familyOf,
  hostPrefixOf,
  type Ip,
  type Prefix,
  parsePrefix,
  prefixContains,
} from '../../lib/ip.ts';
import { PORTS_PER_BLOCK } from '../../lib/port-ranges.ts';
import type { EgressRules } from './egress-table.ts';
import { egressStateOf } from './facts.ts';
import type { EgressRefusal, EgressRefusalCode } from './messages.ts';

/** Another host that runs or ran lbd. */
export type EgressNeighbour = {
  readonly name: MemberName;
  /** Whether lbd is running on that host, so that it may own VIPs. */
  readonly isRunning: boolean;
  /** The egress state that the host gossips. Undefined if it has egress disabled or its lbd is not running. */
  readonly egressState: ReturnType<typeof egressStateOf>;
  readonly port: number;
  /** The host's IPs in subnets that it shares with this host, each with the local NIC. */
  readonly nextHops: readonly { readonly ifIndex: IfIndex; readonly ip: Ip }[];
};

export type EgressPath = {
  /** The NICs on which replies to the VIP arrive. */
  readonly replyNics: readonly IfIndex[];
  /** The NICs on which pods use the VIP as their source. Machines behind other NICs may have no route back to it. */
  readonly exitNics: readonly IfIndex[];
  /** Why this host's pods cannot use the VIP as egress IP at all. Undefined if they can. */
  readonly refusal: EgressRefusal | undefined;
  /** Why only some of the pods' connections use the VIP: the default route leaves through another NIC. */
  readonly limitation: EgressRefusal | undefined;
};

/** The path of a VIP that this host's pods cannot use at all. */
export function refusedPath(why: EgressRefusal['why']): EgressPath {
  return { replyNics: [], exitNics: [], refusal: { why }, limitation: undefined };
}

export function egressNeighbours(others: readonly Peer[], host: HostView): readonly EgressNeighbour[] {
  return others.map(({ name, addresses, facts, meta, isConfirmedDown }) => {
    const isRunning = !isConfirmedDown;
    const nextHops = host.nics.flatMap(({ ifIndex, subnets }) =>
      subnets.flatMap((subnet) =>
        addresses.flatMap(({ ip }) => (prefixContains(subnet, ip) ? [{ ifIndex, ip }] : [])),
      ),
    );
    const egressState = isRunning ? egressStateOf(facts) : undefined;
    return { name, isRunning, egressState, port: meta.endpoint.port, nextHops };
  });
}

/**
 * Adds the owners of SNAT port ranges that gossip does not list, so that their pods' connections survive. Gossip lacks a stopped host
 * after the only other lbd restarts. `inherited` has their IPs, from the previous process's rules.
 */
export function withInheritedHosts(
  neighbours: readonly EgressNeighbour[],
  owners: ReadonlyMap<number, MemberName>,
  inherited: EgressRules['replyHops'],
): readonly EgressNeighbour[] {
  const knownNames = new Set(neighbours.map(({ name }) => name));
  const others = [...owners].flatMap(([block, name]): readonly EgressNeighbour[] => {
    const nextHops = inherited.flatMap((each) =>
      each.block === block ? [{ ifIndex: each.ifIndex, ip: each.host }] : [],
    );
    return knownNames.has(name) || nextHops.length === 0
      ? []
      : [{ name, isRunning: false, egressState: undefined, port: 0, nextHops }];
  });
  return others.length === 0 ? neighbours : [...neighbours, ...others];
}

/** Finds the NICs on which pods can use a VIP as egress IP and its replies arrive. `routes` are those of the main routing table. */
export function egressPathOf(
  { ip, kind }: Pick<PlannedVip, 'ip' | 'kind'>,
  neighbours: readonly EgressNeighbour[],
  host: HostView,
  routes: readonly KernelRoute[],
): EgressPath {
  const running = neighbours.filter(({ isRunning }) => isRunning);
  if (kind === 'virtual') {
    const isOfFamily = (hop: { readonly ip: Ip }): boolean => familyOf(hop.ip) === familyOf(ip);
    const nics = new Set(
      neighbours.flatMap(({ nextHops }) => nextHops.filter(isOfFamily).map((hop) => hop.ifIndex)),
    );
    const offLink = running.filter(({ nextHops }) => !nextHops.some(isOfFamily));
    // Replies may arrive through any router, so consider the NICs of all default routes, even those with a higher metric.
    const uplinks = defaultRoutes(familyOf(ip), routes).map(({ ifIndex }) => ifIndex);
    const offUplink = running.filter(({ nextHops }) =>
      uplinks.some((uplink) => !nextHops.some((hop) => isOfFamily(hop) && hop.ifIndex === uplink)),
    );
    const refusal = refusalBy('no-common-subnet', offLink) ?? refusalBy('other-uplink', offUplink);
    // Without a default route, pods use the egress IP on every NIC that has a subnet. That leaves out the pods' own links.
    const withSubnet = host.nics.filter(({ subnets }) => subnets.length > 0);
    const exitNics = uplinks.length > 0 ? uplinks : withSubnet.map(({ ifIndex }) => ifIndex);
    return {
      replyNics: [...nics],
      exitNics: [...new Set(exitNics)].filter((nic) => nic !== undefined),
      refusal: refusal ?? refusalIfDisabled(running),
      limitation: undefined,
    };
  }
  const selection = selectNic(ip, host);
  if (selection.kind !== 'nic') return refusedPath('other-subnet');
  const hosts = running.filter(({ nextHops }) =>
    nextHops.some((hop) => prefixContains(selection.subnet, hop.ip)),
  );
  const replyNics = [selection.nic.ifIndex];
  const isOtherNic = defaultRouteNics(familyOf(ip), routes).some((nic) => nic !== selection.nic.ifIndex);
  const limitation = isOtherNic ? ({ why: 'other-nic' } as const) : undefined;
  return { replyNics, exitNics: replyNics, refusal: refusalIfDisabled(hosts), limitation };
}

/** The NICs of the default routes with the lowest metric, which share outbound connections. */
function defaultRouteNics(family: Family, routes: readonly KernelRoute[]): readonly (IfIndex | undefined)[] {
  const defaults = defaultRoutes(family, routes);
  const lowest = Math.min(...defaults.map(({ metric }) => metric));
  return defaults.filter(({ metric }) => metric === lowest).map(({ ifIndex }) => ifIndex);
}

function defaultRoutes(family: Family, routes: readonly KernelRoute[]): readonly KernelRoute[] {
  return routes.filter((route) => route.family === family && route.destination.length === 0);
}

function refusalIfDisabled(hosts: readonly EgressNeighbour[]): EgressRefusal | undefined {
  const disabled = hosts.filter(({ egressState }) => egressState === undefined);
  return refusalBy('not-enabled', disabled);
}

function refusalBy(why: EgressRefusalCode, hosts: readonly EgressNeighbour[]): EgressRefusal | undefined {
  return hosts.length === 0 ? undefined : { why, hosts: hosts.map(({ name }) => name).sort() };
}

/** The hosts to forward egress replies to: for each SNAT port range of another host, that host's IP per NIC and IP family. */
export function hostsOfBlocks(
  owners: ReadonlyMap<number, MemberName>,
  neighbours: readonly EgressNeighbour[],
): EgressRules['replyHops'] {
  const nextHops = new Map(neighbours.map((each) => [each.name, each.nextHops]));
  return [...owners].flatMap(([block, owner]) => {
    const seen = new Set<string>();
    return (nextHops.get(owner) ?? []).flatMap(({ ifIndex, ip }) => {
      const nicAndFamily = `${ifIndex} ${familyOf(ip)}`;
      if (seen.has(nicAndFamily)) return [];
      seen.add(nicAndFamily);
      return [{ block, ifIndex, host: ip }];
    });
  });
}

/** The SNAT port ranges that each VIP cannot use for egress, because they contain a port of its Services. */
export function blocksOfServices(
  addresses: readonly Pick<PlannedVip, 'ip' | 'services'>[],
  services: ReadonlyMap<ServiceKey, Service>,
): EgressRules['excludedBlocks'] {
  return addresses.flatMap(({ ip, services: keys }) => {
    const ports = keys.flatMap((key) => services.get(key as ServiceKey)?.ports ?? []);
    const blocks = new Set(ports.map(({ port }) => port - (port % PORTS_PER_BLOCK)));
    return PORT_BLOCKS.filter((block) => blocks.has(block)).map((block) => ({ ip, block }));
  });
}

/** Destinations for which pods never use the egress IP: multicast, and link-local, which may be a node-local DNS cache. */
const NO_SNAT_NETWORKS: readonly Prefix[] = [
  '169.254.0.0/16',
  '224.0.0.0/4',
  'fe80::/10',
  'ff00::/8',
].flatMap((text) => {
  const prefix = parsePrefix(text);
  return prefix.ok ? [prefix.value] : [];
});

export type ClusterInputs = {
  readonly planned: readonly Pick<PlannedVip, 'ip'>[];
  /** The cluster's Nodes. Undefined until the API server has listed them. */
  readonly nodes: Iterable<Pick<Node, 'internalIps' | 'externalIps' | 'podNetworks'>> | undefined;
  readonly neighbours: readonly Pick<EgressNeighbour, 'nextHops'>[];
  readonly ownIps: Iterable<Ip>;
  /** Further networks to treat as inside the cluster, from `[egress] inside`. */
  readonly inside: readonly Prefix[];
  /** The cluster's networks in the previous lbd process's rules, used until the Nodes have been listed. */
  readonly inherited: readonly Prefix[];
};

/**
 * The networks inside the cluster, sorted and merged: pod networks, and the IPs of nodes, hosts and Services. Services' `externalIPs`
 * are left out, because a tenant could list another tenant's server there. They need no entry, because kube-proxy DNATs them to pods.
 */
export function clusterNetworks(inputs: ClusterInputs): readonly Prefix[] {
  const { planned, neighbours, ownIps, inside, inherited } = inputs;
  const nodes = inputs.nodes && [...inputs.nodes];
  const ips = new Set([
    ...planned.map(({ ip }) => ip),
    ...(nodes ?? []).flatMap(({ internalIps, externalIps }) => [...internalIps, ...externalIps]),
    ...neighbours.flatMap(({ nextHops }) => nextHops.map(({ ip }) => ip)),
    ...ownIps,
  ]);
  const hostRoutes = [...ips].map(hostPrefixOf);
  const podPrefixes = nodes?.flatMap(({ podNetworks = [] }) => podNetworks) ?? inherited;
  return mergePrefixes([...NO_SNAT_NETWORKS, ...podPrefixes, ...inside, ...hostRoutes]);
}
