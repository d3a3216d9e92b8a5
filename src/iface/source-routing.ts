/**
 * Source routing makes replies leave through the NIC on which the request arrived. A return path is a NIC with `source_routing = true`, or
 * a VIP network. Each has a routing table with its gateway, and these rules for each of its subnets:
 *
 *   10785: from SUBNET to SUBNET lookup TABLE                   only for a VIP network, whose subnet is not in main
 *   10800: from SUBNET lookup main suppress_prefixlength 0      every route in main except the default route
 *   10801: from SUBNET lookup TABLE                             the path's gateway
 *
 * Traffic to pods, neighbours and other specific routes is unaffected. Reverse path filtering (rp_filter) follows the same rules, also
 * for ARP. `reply-marks.ts` adds rules by connection, for replies that do not have the VIP as their source yet. The paths of
 * `automatic-paths.ts` have only those. lbd recognises its rules and routes by protocol, priority and table.
 */

import {
  BOTH_FAMILIES,
  type Family,
  familyOf,
  formatPrefix,
  formatRange,
  type Ip,
  type IpRange,
  ipToBytes,
  LINK_LOCAL,
  type Prefix,
  prefixContains,
  prefixesOf,
} from '../lib/ip.ts';
import type { Mac } from '../lib/mac.ts';
import { type Nic, toMatchable } from './host/nic.ts';
import { nicMatcher } from './host/nic-rules.ts';
import type { HostView } from './host/nic-selection.ts';
import type { VipNetwork } from './host/vip-networks.ts';
import { RT_TABLE_MAIN } from './netlink/netlink-constants.ts';
import { type IfIndex, type KernelRoute, type KernelRule, LBD_PROTOCOL } from './types.ts';

/** A NIC's routing table number is this plus its interface index. It is far above the numbers that operators and programs choose. */
export const FIRST_TABLE = 108_000_000;
/** The size of lbd's range of routing tables. */
const TABLE_COUNT = 10_000_000;
/** The tables of VIP networks and automatic paths are at the end of that range. No host has an interface index this high. */
const NETWORK_TABLE_COUNT = 999_983;
const FIRST_NETWORK_TABLE = 117_000_000;
/** The priorities of lbd's rules. They follow other programs' early rules, and precede the kernel's default rules. */
export const ON_LINK_PRIORITY = 10_785;
export const MAIN_FIRST_PRIORITY = 10_800;
export const TABLE_PRIORITY = 10_801;
/** The most prefixes of a pool without `subnets` that get rules, because the kernel checks every packet against every rule. */
export const MAX_POOL_PREFIXES = 32;

/**
 * Global unicast, unique local and NAT64 addresses, which replace `::/0` for a VIP network or an automatic path. kubelet takes every route to `::` in any
 * table for a default route, and might pick a VIP on its NIC as the node IP (getIPv6DefaultRoutes in k8s.io/apimachinery).
 */
const V6_REMOTE_PREFIXES: readonly Prefix[] = [
  { network: '2000::' as Ip, length: 3 },
  { network: 'fc00::' as Ip, length: 7 },
  { network: '64:ff9b::' as Ip, length: 32 },
];

export type SourceRule = Omit<KernelRule, 'protocol'>;

export type SourceRoute = {
  readonly table: number;
  readonly ifIndex: IfIndex;
  readonly gateway: Ip | undefined;
  /** The route's destination. If absent, this is the default route of the gateway's family. */
  readonly destination?: Prefix;
  /** The route's preferred source address (`src`), if any. */
  readonly source?: Ip;
  /** The route's metric. If absent, the kernel's default applies. */
  readonly metric?: number;
};

export type SourceRoutes = { readonly rules: readonly SourceRule[]; readonly routes: readonly SourceRoute[] };

export type SourceRoutingSettings = {
  /** Selects NICs: a name with `*` and `?` wildcards, or a CIDR prefix. */
  readonly name: string;
  /** The NIC's gateways, at most one per family. Defaults to the gateway of the NIC's own default route. */
  readonly gateways: readonly Ip[];
};

/** The return path of one NIC or VIP network, in one address family. */
export type ReturnPath = {
  readonly interface: string;
  readonly ifIndex: IfIndex;
  readonly family: Family;
  /** The addresses whose replies take this path: the NIC's subnets, the VIP network's subnet, or else its pool's ranges. */
  readonly subnets: readonly Prefix[];
  readonly table: number;
  /** Undefined if no gateway is known. Replies to remote clients then follow the host's routes. */
  readonly gateway: Ip | undefined;
  /** Whether the host's default route also uses this NIC, but not only with this gateway. */
  readonly sharesDefaultRoute: boolean;
  /** Only for a VIP network. */
  readonly network?: Pick<VipNetwork, 'name' | 'pools' | 'subnet'>;
  /** Only on a Cilium node, for a VIP network with a subnet or of IPv6: the addresses of its pools (`cilium-rules.ts`). */
  readonly vipRanges?: readonly IpRange[];
  /** Set for the removed ranges of a pool that still contain VIPs, if the pool's `subnets` no longer cover them. */
  readonly formerRanges?: readonly IpRange[];
  /** Absent for a VIP network: the host's own addresses, whose connections get no mark. */
  readonly ownIps?: readonly Ip[];
  /** Only for a path of `hairpin-paths.ts`, whose `subnets` are those of its clients: the routers that forward their requests. */
  readonly hairpin?: { readonly routers: readonly Ip[]; readonly macs: readonly Mac[] };
  /** Only for a path of `automatic-paths.ts`. Its only router is `gateway`. */
  readonly automatic?: {
    /** The destinations of the path's connections, sorted and without overlaps. */
    readonly vips: readonly Prefix[];
    /** If present, only the connections to these of the `vips` may have another protocol than TCP. */
    readonly anyProtocolVips?: readonly Prefix[];
    /** Only on a main NIC: the NICs through which the host's routes would answer the path's clients. */
    readonly otherNics?: readonly OtherNic[];
    /** Subnets of clients on other NICs, whose routes in main must not take the packets with the fallback mark. */
    readonly otherSubnets?: readonly Prefix[];
    /** The gateway's MAC, once it is known. */
    readonly mac?: Mac | undefined;
    /** Whether `rp_filter` drops the IPv4 requests that the host would answer through another NIC. */
    readonly isStrict?: boolean;
    /** Whether the path works only if lbd turns `src_valid_mark` on for its NIC. */
    readonly needsSrcValidMark?: boolean;
    /** Whether the gateway is a BGP peer without a session, and so may be dead. */
    readonly isSuspect?: boolean;
  };
};

export type OtherNic = {
  readonly name: string;
  readonly subnets: readonly Prefix[];
  /** Whether the NIC is a next hop of the default route. The path then has only the clients in its `subnets`. */
  readonly hasDefaultRoute: boolean;
  /** Whether the host knows a router on the NIC, in either family. A storage network usually has none. */
  readonly hasRouter: boolean;
};

export function isOwnTable(table: number): boolean {
  return table >= FIRST_TABLE && table < FIRST_TABLE + TABLE_COUNT;
}

/** The host's return paths. Those of VIP networks come first, because they take precedence over the path of their NIC. */
export function sourceRouting(
  settings: readonly SourceRoutingSettings[],
  host: HostView,
  routes: readonly KernelRoute[],
): readonly ReturnPath[] {
  const matchers = settings.map((each) => ({ each, matches: nicMatcher([each.name]) }));
  const settingsOf = (nic: Nic) => matchers.find(({ matches }) => matches(toMatchable(nic)))?.each;
  const gatewayOf = (nic: Nic, family: Family) =>
    settingsOf(nic)?.gateways.find((ip) => familyOf(ip) === family) ?? defaultGateway(nic, family, routes);
  const pathVia = ({ name, ifIndex }: Nic, family: Family, gateway: Ip | undefined) => {
    const defaults = activeDefaultRoutes(family, routes);
    const sharesDefaultRoute =
      defaults.some((route) => route.ifIndex === ifIndex) &&
      defaults.some((route) => route.gateway !== gateway);
    return { interface: name, ifIndex, family, gateway, sharesDefaultRoute };
  };
  const tables = new Set<number>();
  const poolsWithSubnets = new Set(host.vipNetworks?.flatMap(({ subnet, pools }) => (subnet ? pools : [])));
  const ofNetworks = (host.vipNetworks ?? []).flatMap(({ nic, family, name, pools, subnet, ...network }) => {
    const subnets = subnet === undefined ? network.ranges.flatMap(prefixesOf) : [subnet];
    const table = networkTable(subnets, tables);
    if (nic === undefined || !nic.up) return [];
    const defaults = activeDefaultRoutes(family, routes);
    const hasDefaultRoute = defaults.length > 0 && defaults.every(({ ifIndex }) => ifIndex === nic.ifIndex);
    const followsDefaultRoute = hasDefaultRoute && settingsOf(nic) === undefined;
    if (followsDefaultRoute && subnet === undefined) return [];
    const borrowsGateway = !followsDefaultRoute && subnets.length <= MAX_POOL_PREFIXES;
    const gateway = network.gateway ?? (borrowsGateway ? gatewayOf(nic, family) : undefined);
    const path = { ...pathVia(nic, family, gateway), subnets, table };
    // A pool with subnets has no current range outside them.
    const isFormer = subnet === undefined && pools.some((pool) => poolsWithSubnets.has(pool));
    return [
      {
        ...path,
        network: { name, pools, ...(subnet && { subnet }) },
        ...(host.isCiliumNode &&
          (subnet !== undefined || family === 'v6') && { vipRanges: network.poolRanges ?? network.ranges }),
        ...(isFormer && { formerRanges: network.ranges }),
      },
    ];
  });
  const ofNics = host.nics.flatMap((nic) => {
    if (settingsOf(nic) === undefined || !nic.up) return [];
    return BOTH_FAMILIES.flatMap((family) => {
      const subnets = nic.subnets.filter(({ network }) => familyOf(network) === family);
      if (subnets.length === 0) return [];
      const path = pathVia(nic, family, gatewayOf(nic, family));
      return [{ ...path, subnets, table: FIRST_TABLE + nic.ifIndex, ownIps: ownIpsVia(nic, family, host) }];
    });
  });
  return [...ofNetworks, ...ofNics];
}

/** The host's own addresses that `nic` can receive packets for. Omits other links' link-local addresses, which change with each pod. */
export function ownIpsVia({ name }: Nic, family: Family, { ownAddresses }: HostView): readonly Ip[] {
  return [...ownAddresses]
    .filter(([ip, link]) => familyOf(ip) === family && (link === name || !prefixContains(LINK_LOCAL, ip)))
    .map(([ip]) => ip)
    .sort();
}

/** Derives a VIP network's table from its addresses, so that other networks and a recreated NIC do not change it. Adds it to `taken`. */
function networkTable([first]: readonly Prefix[], taken: Set<number>): number {
  return derivedTable(first === undefined ? [] : [...ipToBytes(first.network), first.length], taken);
}

/** A table that depends only on `identity`, unless that table is `taken`. Adds it to `taken`. */
export function derivedTable(identity: readonly number[], taken: Set<number>): number {
  let offset = identity.reduce((hash, byte) => (hash * 256 + byte) % NETWORK_TABLE_COUNT, 0);
  while (taken.has(FIRST_NETWORK_TABLE + offset)) offset = (offset + 1) % NETWORK_TABLE_COUNT;
  taken.add(FIRST_NETWORK_TABLE + offset);
  return FIRST_NETWORK_TABLE + offset;
}

/** The default routes with the lowest metric. Several of them form a multipath route. */
export function activeDefaultRoutes(family: Family, routes: readonly KernelRoute[]): readonly KernelRoute[] {
  const defaults = routes.filter((route) => route.family === family && route.destination.length === 0);
  const lowest = Math.min(...defaults.map(({ metric }) => metric));
  return defaults.filter(({ metric }) => metric === lowest);
}

/** The gateway of the NIC's lowest-metric default route. Ties are broken by text order, so that the result is stable. */
export function defaultGateway(nic: Nic, family: Family, routes: readonly KernelRoute[]): Ip | undefined {
  const [best] = routes
    .filter((route) => route.family === family && route.ifIndex === nic.ifIndex)
    .filter((route) => route.destination.length === 0 && route.gateway !== undefined)
    .sort((left, right) => left.metric - right.metric || (gatewayText(left) < gatewayText(right) ? -1 : 1));
  return best?.gateway;
}

function gatewayText({ gateway }: KernelRoute): string {
  return gateway ?? '';
}

/** Whether lbd knows any route for this path: a gateway, or a VIP network's subnet. */
export function hasRoutes({ gateway, network }: ReturnPath): boolean {
  return gateway !== undefined || network?.subnet !== undefined;
}

/** The desired routes of the return paths, and their rules by source address. */
export function wantedSourceRoutes(paths: readonly ReturnPath[]): SourceRoutes {
  return { rules: paths.flatMap(rulesOf), routes: paths.flatMap(routesOf) };
}

function rulesOf({
  subnets,
  table,
  gateway,
  network,
  hairpin,
  automatic,
}: ReturnPath): readonly SourceRule[] {
  if (hairpin !== undefined || automatic !== undefined) return [];
  const lookup = { table, suppressPrefixLength: undefined };
  const subnet = network?.subnet;
  return [
    ...(subnet === undefined ? [] : [{ ...lookup, priority: ON_LINK_PRIORITY, from: subnet, to: subnet }]),
    ...(gateway === undefined ? [] : subnets).flatMap((from) => [
      { priority: MAIN_FIRST_PRIORITY, from, table: RT_TABLE_MAIN, suppressPrefixLength: 0 },
      { ...lookup, priority: TABLE_PRIORITY, from },
    ]),
  ];
}

/** The route to a VIP network's subnet comes first, because the kernel needs it to accept the gateway. */
function routesOf({
  table,
  ifIndex,
  family,
  gateway,
  network,
  automatic,
}: ReturnPath): readonly SourceRoute[] {
  const route = { table, ifIndex, gateway };
  const subnet = network?.subnet;
  const onLink = subnet === undefined ? [] : [{ ...route, gateway: undefined, destination: subnet }];
  if (gateway === undefined) return onLink;
  if ((network ?? automatic) === undefined || family === 'v4') return [...onLink, route];
  return [...onLink, ...V6_REMOTE_PREFIXES.map((destination) => ({ ...route, destination }))];
}

export type SourceRequest =
  | { readonly kind: 'add-rule' | 'delete-rule'; readonly rule: SourceRule }
  | { readonly kind: 'replace-source-route' | 'delete-source-route'; readonly route: SourceRoute };

/** The requests that turn `present` into `wanted`. Routes are added before the rules that use them, and removed after those rules. */
export function sourceRequests(wanted: SourceRoutes, present: SourceRoutes): readonly SourceRequest[] {
  const keyMatcher = <Value>(list: readonly Value[], key: (value: Value) => string) => {
    const keys = new Set(list.map(key));
    return (value: Value) => keys.has(key(value));
  };
  const hasRule = keyMatcher(present.rules, ruleKey);
  const wantsRule = keyMatcher(wanted.rules, ruleKey);
  const hasRoute = keyMatcher(present.routes, routeKey);
  const wantsDestination = keyMatcher(wanted.routes, destinationKey);
  return [
    ...wanted.routes
      .filter((route) => !hasRoute(route))
      .map((route) => ({ kind: 'replace-source-route', route }) as const),
    ...wanted.rules.filter((rule) => !hasRule(rule)).map((rule) => ({ kind: 'add-rule', rule }) as const),
    ...present.rules
      .filter((rule) => !wantsRule(rule))
      .map((rule) => ({ kind: 'delete-rule', rule }) as const),
    ...present.routes
      .filter((route) => !wantsDestination(route))
      .map((route) => ({ kind: 'delete-source-route', route }) as const),
  ];
}

function ruleKey({ priority, from, to, incoming, mark, table, suppressPrefixLength }: SourceRule): string {
  const target = to === undefined ? 'all' : formatPrefix(to);
  return `${priority} ${formatPrefix(from)} ${target} ${incoming} ${mark?.value}/${mark?.mask} ${table} ${suppressPrefixLength}`;
}

function routeKey(route: SourceRoute): string {
  return `${destinationKey(route)} ${route.ifIndex} ${route.gateway} ${route.source}`;
}

/** Identifies a route as the kernel does: by table, destination and metric. */
function destinationKey(route: SourceRoute): string {
  const { table, destination, metric } = route;
  return `${table} ${destination === undefined ? routeFamily(route) : formatPrefix(destination)} ${metric}`;
}

export function routeFamily({ destination, gateway }: Pick<SourceRoute, 'destination' | 'gateway'>): Family {
  return familyOf(destination?.network ?? gateway ?? V4_ANY);
}

const V4_ANY = '0.0.0.0' as Ip;

/** Whether this is one of lbd's routes for a return path. */
export function isOwnSourceRoute({ table, protocol, destination }: KernelRoute): boolean {
  const isOfNetwork = table >= FIRST_NETWORK_TABLE;
  return isOwnTable(table) && protocol === LBD_PROTOCOL && (isOfNetwork || destination.length === 0);
}

export function isOwnRule(rule: KernelRule): boolean {
  const { priority, protocol, to, table, suppressPrefixLength } = rule;
  if (protocol !== LBD_PROTOCOL) return false;
  if (to !== undefined) return priority === ON_LINK_PRIORITY && isOwnTable(table);
  if (priority === TABLE_PRIORITY) return isOwnTable(table);
  return priority === MAIN_FIRST_PRIORITY && table === RT_TABLE_MAIN && suppressPrefixLength === 0;
}

/** The warning for a NIC that has `source_routing` or `reply_via_gateway`, but no known gateway. */
export function unknownGatewayText({ interface: name, subnets, hairpin }: ReturnPath): string {
  const effect = hairpin === undefined ? "use the host's default route" : 'go directly to clients there';
  return (
    `source routing: no gateway is known on ${name} for ${subnets.map(formatPrefix).join(' and ')}, so replies ` +
    `${effect}: set the gateway in [[interface]] gateways`
  );
}

/**
 * The warning for a VIP network whose replies would leave through another NIC, if its pool has lost their subnet, or if strict reverse
 * path filtering drops the requests. Undefined if neither applies. `isStrict` reports whether a NIC has `rp_filter` = 1.
 */
export function missingGatewayText(path: ReturnPath, isStrict: (nic: string) => boolean): string | undefined {
  const { network, formerRanges, family, gateway, sharesDefaultRoute, interface: name } = path;
  if (network === undefined || gateway !== undefined) return undefined;
  const intro = (sources: string) =>
    `source routing: no gateway is known on ${name} for ${sources}, so replies use the host's default route`;
  if (formerRanges !== undefined)
    return `${intro(formerRanges.map(formatRange).join(' and '))}: a Service still has a VIP there; ${keepSubnetAdvice(network.pools[0] ?? '')}`;
  if (family === 'v6' || sharesDefaultRoute || !isStrict(name)) return undefined;
  const [clients, keys] =
    network.subnet === undefined ? ['clients', 'subnets and gateways'] : ['remote clients', 'gateways'];
  return `${intro(network.name)}: rp_filter = 1 on ${name} drops the requests of ${clients}; set ${keys} in the pool "${network.pools[0]}"`;
}

/** The remedy for a VIP whose subnet is removed from its pool. */
export function keepSubnetAdvice(pool: string): string {
  return `keep the old subnet and gateway in the subnets and gateways of pool "${pool}" until "lbctl reassign" has renumbered its Services`;
}
