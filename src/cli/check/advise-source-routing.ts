/** Finds the NICs with layer 2 VIPs or a BGP peer whose replies to remote clients leave through another NIC, because lbd cannot route them. Pure. */

import type { Config } from '../../config/types.ts';
import { automaticSettings } from '../../daemon/controllers/network/source-routing-settings.ts';
import { type Nic, toMatchable } from '../../iface/host/nic.ts';
import { nicMatcher } from '../../iface/host/nic-rules.ts';
import { type HostView, longestMatch } from '../../iface/host/nic-selection.ts';
import { placeRange } from '../../iface/host/range-placement.ts';
import type { PolicyRule } from '../../iface/io/policy-routes.ts';
import { activeDefaultRoutes, defaultGateway, type ReturnPath } from '../../iface/source-routing.ts';
import type { IfIndex, KernelRoute, Link } from '../../iface/types.ts';
import {
  BOTH_FAMILIES,
  type Family,
  familyOf,
  formatPrefix,
  type Ip,
  ipFromNumber,
  ipToNumber,
  type Prefix,
  prefixContains,
  prefixesOverlap,
} from '../../lib/ip.ts';
import { appliesTo } from '../../lib/text/glob.ts';
import { type Remark, warning } from './check-report.ts';

export type HostRouting = {
  readonly host: HostView;
  readonly links?: readonly Link[];
  readonly routes: readonly KernelRoute[];
  readonly policyRules?: readonly PolicyRule[];
};

/** A subnet of a NIC, and the first VIP of a range whose requests arrive there: from the BGP peer `router`, if the range is routed. */
type Placement = { readonly nic: Nic; readonly subnet: Prefix; readonly vip: Ip; readonly router?: Ip };

/** Why the host cannot have the automatic paths of a family, or that of the NIC for clients outside its subnets. */
export type ObstacleLookup = (family: Family, nic?: IfIndex) => string | undefined;

type Automatic = {
  readonly paths: readonly ReturnPath[];
  readonly obstacleIn: ObstacleLookup;
};

/** One warning for each such NIC. It is not an error, because all clients may be in the NIC's subnet. */
export function adviseSourceRouting(
  config: Config,
  routing: HostRouting,
  isStrict: (nic: string) => boolean,
  { paths, obstacleIn }: Automatic,
): readonly Remark[] {
  // Either key shows that the operator has chosen how the NIC's replies leave.
  const isDecided = nicMatcher(
    config.interfaces.flatMap((each) =>
      (each.sourceRouting ?? each.replyViaGateway) === undefined ? [] : each.name,
    ),
  );
  const hasPath = ({ nic, vip }: Placement) =>
    obstacleIn(familyOf(vip), nic.ifIndex) === undefined &&
    paths.some(
      ({ ifIndex, family, hairpin }) => ifIndex === nic.ifIndex && family === familyOf(vip) && !hairpin,
    );
  const stranded = placementsOf(config, routing.host).filter(
    (each) => !isDecided(toMatchable(each.nic)) && !hasPath(each) && leavesElsewhere(each, routing),
  );
  return [...Map.groupBy(stranded, ({ nic }) => nic)].map(([nic, placements]) => {
    const vips = new Set(
      placements.map(({ subnet, router }) =>
        router ? 'routed VIPs' : `the VIPs in ${formatPrefix(subnet)}`,
      ),
    );
    const isDropped = isStrict(nic.name) && placements.some(({ vip }) => familyOf(vip) === 'v4');
    const effect = isDropped
      ? `rp_filter = 1 on ${nic.name} drops their requests`
      : 'a router or firewall may drop them';
    const exception = vips.has('routed VIPs') ? 'that path works' : 'all clients are in that subnet';
    const [obstacle] = placements.flatMap(({ vip }) => obstacleIn(familyOf(vip), nic.ifIndex) ?? []);
    const cause =
      obstacle === undefined
        ? 'lbd knows no gateway there'
        : `lbd does not change that by itself, because ${obstacle}`;
    const text =
      `replies from ${[...vips].join(' and ')} to remote clients follow the default route instead of ` +
      `${nic.name}, so ${effect}. ${cause}. Add these lines, or set source_routing = false there if ${exception}.`;
    return { ...warning(text), lines: linesFor(nic, placements, routing.routes, obstacle !== undefined) };
  });
}

/** Source routing does not apply to the host's own addresses, so a pool of them has no placement. */
function placementsOf(config: Config, host: HostView): readonly Placement[] {
  const { ranges } = automaticSettings(config, true);
  const routers = (config.bgp?.peers ?? []).flatMap(({ address: router, hosts, nodeSelector }) => {
    // The Node's labels are not known here, so a peer with a selector may not be this host's.
    if (router === undefined || nodeSelector !== undefined || !appliesTo(hosts, config.host.name)) return [];
    const match = longestMatch(router, host.nics);
    return match === undefined ? [] : [{ ...match, router }];
  });
  return ranges
    .flatMap((range) => placeRange(range, host))
    .flatMap((part): readonly Placement[] => {
      const vip = part.range.first;
      if (part.kind === 'local') return [{ ...part, vip }];
      if (part.kind !== 'virtual') return [];
      return routers
        .filter(({ router }) => familyOf(router) === familyOf(vip))
        .map((each) => ({ ...each, vip }));
    })
    .filter(({ nic }) => nic.up);
}

/** False without a default route, and if it uses the NIC or another one in the subnet, or if the host's own rules may route the replies. */
function leavesElsewhere({ nic, subnet, vip }: Placement, { host, routes, policyRules = [] }: HostRouting) {
  const onWire = host.nics.filter(({ subnets }) => subnets.some((other) => prefixesOverlap(subnet, other)));
  const isOnWire = (route: KernelRoute) => onWire.some(({ ifIndex }) => ifIndex === route.ifIndex);
  const defaults = activeDefaultRoutes(familyOf(vip), routes);
  const hasOwnRule = policyRules.some(
    ({ rule, routes: ofRule }) =>
      prefixContains(rule.from, vip) &&
      ofRule.some(({ ifIndex, gateway }) => ifIndex === nic.ifIndex && gateway !== undefined),
  );
  return defaults.length > 0 && !defaults.some(isOnWire) && !hasOwnRule;
}

/** `gateways` is needed for each family in which the NIC has a subnet but no default route. The guess is a BGP peer, or the subnet's first address. */
function linesFor(
  nic: Nic,
  placements: readonly Placement[],
  routes: readonly KernelRoute[],
  needsKey: boolean,
): readonly string[] {
  const subnets = placements.map(({ subnet }) => subnet);
  const guesses = BOTH_FAMILIES.flatMap((family) => {
    const subnet = [...subnets, ...nic.subnets].find(({ network }) => familyOf(network) === family);
    if (subnet === undefined || defaultGateway(nic, family, routes) !== undefined) return [];
    const peer = placements.find(({ router }) => router && familyOf(router) === family)?.router;
    return [`"${peer ?? ipFromNumber(family, ipToNumber(subnet.network) + 1n)}"`];
  });
  const gateways = `gateways = [${guesses.join(', ')}]   # a guess: use your router's address on ${nic.name}`;
  return [
    '[[interface]]',
    `name = ${JSON.stringify(nic.name)}`,
    ...(needsKey ? ['source_routing = true'] : []),
    ...(guesses.length === 0 ? [] : [gateways]),
  ];
}
