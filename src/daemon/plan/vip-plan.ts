import type { Election } from '../../election/election.ts';
import type { HostState } from '../../election/ownership/ineligibility.ts';
import type { AddressCheckState, Outage, Wanted, WantedVip } from '../../election/types.ts';
import { advertisedOutage, advertisedStates, decodeTags } from '../../election/wire/member-tags.ts';
import { hashText } from '../../election/wire/rank.ts';
import { EXTERNAL_ROUTING, RETIRED } from '../../election/wire/route-tags.ts';
import type { DesiredRoutedVip } from '../../iface/routed/routed-types.ts';
import type { AddressStatus, Candidate, DesiredAddress } from '../../iface/types.ts';
import { type Comparison, isEqual, isSame, isSameList } from '../../lib/comparison.ts';
import { FAMILY_BITS, familyOf, type Ip, isSamePrefix } from '../../lib/ip.ts';
import { eachInSteps, mapInSteps, type Steps } from '../../lib/steps.ts';
import { withoutKind } from '../../lib/text/without-kind.ts';
import type { VipRoute } from '../state/address-classifier.ts';
import { EligibleHosts, type HostsSnapshot, type RouteClass } from '../state/eligible-hosts.ts';
import type { RoutingFault } from '../state/hosts/outage-watch.ts';
import { DELETED } from '../state/unhealthy-nodes.ts';
import { limitShared } from './layer2-limit.ts';
import { type OwnRoutes, ownRoutes } from './own-routes.ts';
import { decideVirtual, targetOf, type VirtualFacts } from './routed-vips.ts';
import { splitLone } from './without-gossip.ts';

/** The desired state of all VIPs: whether this host serves each one, and why. Every controller applies this plan. Pure. */

export type PlannedAddress = DesiredRoutedVip & {
  /**
   * `local`: a layer 2 VIP, which one host owns. With gossip, the election picks one of the hosts where it is `here`. `virtual`: a
   * routed VIP, which all eligible hosts hold.
   */
  readonly kind: 'local' | 'virtual';
  /** Hosts serve this routed VIP, but as far as lbd knows, no router gets its route. Used only for a warning. */
  readonly isUnadvertised?: true;
};

/** An unchanged VIP keeps its object from the previous plan, so that controllers can skip it by identity. There are thousands. */
const PLANNED: Comparison<PlannedAddress> = {
  ip: isSame,
  kind: isSame,
  placement: isSame,
  reason: isSame,
  isDrained: isSame,
  isLeaving: isSame,
  others: isSame,
  outage: isSame,
  isUnadvertised: isSame,
  route: isSamePrefix,
  services: isSameList,
};

const WANTED: Comparison<WantedVip> = {
  ip: isSame,
  isLastResort: isSame,
  isSpread: isSame,
  rule: isSame,
  choice: (left, right) => left?.key === right?.key,
  nodes: (left, right) =>
    left === right || (left?.size === right?.size && right?.isSubsetOf(left ?? new Set()) === true),
};

export type VipPlan = {
  readonly addresses: readonly PlannedAddress[];
  /** Which hosts may serve each VIP. */
  readonly wanted: Wanted;
  /** `wanted` without the routed VIPs, because the election covers only layer 2 VIPs. */
  readonly elected: Wanted;
  /** Whether the list is authoritative, so that lbd must remove the VIPs that are not in it. */
  readonly isComplete: boolean;
  /** Whether the endpoints are listed. Until they are, any host may serve any VIP. */
  readonly endpointsSynced: boolean;
  /** The free IPs that the next Services would get. Computed lazily, so that BGP updates go out before the search. */
  readonly candidates: () => readonly Candidate[];
  /** This host holds the allocator's Lease. */
  readonly isAllocator: boolean;
  /** An operator has drained this host. */
  readonly isDrained: boolean;
  /** Layer 2 VIPs that no host may announce, for status. */
  readonly unserved: readonly AddressStatus[];
  /** The state of all hosts, from which the routed VIPs were placed. */
  readonly hosts: EligibleHosts;
} & OwnRoutes;

/** Expands a search term of `lbctl events`: a Service name, with or without namespace, also matches its VIPs. */
export function namesOf(subject: string | undefined, plan: VipPlan | undefined): readonly string[] {
  if (subject === undefined) return [];
  const names = new Set([subject]);
  const end = `/${withoutKind(subject)}`;
  for (const { ip, services } of plan?.addresses ?? []) {
    const service = services.find((name) => name === subject || name.endsWith(end));
    if (service !== undefined) names.add(service).add(ip);
  }
  return [...names];
}

/** The Services that use any of these VIPs. */
export function usersOf(ips: ReadonlySet<Ip>, plan: VipPlan | undefined): readonly string[] {
  const users = plan?.addresses.filter(({ ip }) => ips.has(ip)).flatMap(({ services }) => services);
  return [...new Set(users)];
}

export type VipPlanInput = Pick<
  VirtualFacts,
  'services' | 'endpointsSynced' | 'whyNotReady' | 'needHere' | 'gossips' | 'isHeld' | 'keeps'
> &
  Pick<VipPlan, 'wanted' | 'isComplete' | 'candidates' | 'isAllocator' | 'isDrained'> & {
    /** Whether the host drains only because lbd is stopping. */
    readonly isStopping?: boolean;
    /** Every VIP, with the Services that use it. */
    readonly desired: readonly DesiredAddress[];
    /** VIPs that were left out of `desired`, because they are a host's own IP. */
    readonly withheld: readonly AddressStatus[];
    /** The names of this host and of its Node. */
    readonly host: string;
    readonly node: string;
    /** This host has just booted and cannot forward traffic yet. */
    readonly isBooting: boolean;
    /** This host's health check state for each `[[address]]` that it may serve. */
    readonly states?: ReadonlyMap<string, AddressCheckState> | undefined;
    /** Why no traffic to routed VIPs reaches this host. */
    readonly outage?: Outage | undefined;
    readonly fault?: RoutingFault | undefined;
    /** Unhealthy Nodes with reasons. Default: those of `wanted`. */
    readonly unhealthyNodes?: ReadonlyMap<string, string> | undefined;
    /** The other hosts; undefined until lbd knows them. */
    readonly others: readonly HostState[] | undefined;
    readonly stopped?: HostsSnapshot['stopped'];
    readonly classOf?: ((address: DesiredAddress) => RouteClass) | undefined;
    /** `[virtual] external_routing`: another routing daemon advertises the routed VIPs. */
    readonly hasExternalRouting?: boolean | undefined;
    /** The configuration has BGP peers, although perhaps only for other hosts. */
    readonly hasBgpPeers?: boolean;
    /** Returns the route and pool membership of a routed VIP, or undefined for a layer 2 VIP. */
    readonly routeOf: (ip: Ip) => VipRoute | undefined;
    /** The previous plan, whose unchanged objects are reused. */
    readonly before?: VipPlan | undefined;
  };

export function* planVips(input: VipPlanInput): Steps<VipPlan> {
  const { wanted, services, gossips, isComplete, endpointsSynced, candidates, isAllocator } = input;
  const local: DesiredAddress[] = [];
  const routed: (readonly [DesiredAddress, VipRoute])[] = [];
  const classes = new Map<Ip, RouteClass>();
  yield* eachInSteps(input.desired, (address) => {
    const place = input.routeOf(address.ip);
    if (place === undefined) return void local.push(address);
    routed.push([address, place]);
    // Route classes are compared between hosts, which needs gossip.
    if (gossips && input.classOf !== undefined) classes.set(address.ip, input.classOf(address));
  });
  const isRetired =
    yieldingOf(input).get(input.node) === DELETED &&
    !routed.some(([{ ip }]) => wanted.addresses.get(ip)?.rule === undefined && input.isHeld?.(ip) !== false);
  const hosts = hostsOf(input, classes, isRetired);
  const facts = { ...input, hosts, wanted: wanted.addresses, unready: wanted.unready };
  const virtual = yield* mapInSteps(routed, ([address, place]): PlannedAddress => {
    const decided = decideVirtual(address, place, facts);
    return {
      ...decided,
      kind: 'virtual',
      ...(isUnadvertised(decided, hosts, input) && { isUnadvertised: true }),
    };
  });
  const shared = gossips ? limitShared(local, wanted, services) : { ...splitLone(local, facts), wanted };
  const elected = yield* withoutVirtual(shared.wanted, virtual);
  const addresses = [
    ...virtual,
    ...shared.local.map(toLocal),
    ...shared.unserved.map((address) => ({
      ...toLocal(address),
      placement: 'nowhere' as const,
      reason: address.reason,
    })),
  ];
  return {
    addresses: yield* unchanged(addresses, input.before?.addresses ?? [], PLANNED),
    wanted: yield* unchangedWanted(shared.wanted, input.before?.wanted),
    elected: yield* unchangedWanted(elected, input.before?.elected),
    isComplete,
    endpointsSynced,
    candidates,
    isAllocator,
    isDrained: input.isDrained,
    unserved: [...input.withheld, ...shared.unserved],
    hosts,
    ...(yield* ownRoutes(virtual, hosts, input)),
  };
}

function isUnadvertised(address: DesiredRoutedVip, hosts: EligibleHosts, input: VipPlanInput): boolean {
  const { ip, placement, outage } = address;
  const isServed = (placement === 'here' || placement === 'elsewhere') && outage === undefined;
  if (!isServed || input.hasExternalRouting === true || input.whyNotReady[familyOf(ip)] !== undefined)
    return false;
  if (input.gossips) return hosts.isUnadvertised(targetOf(ip, input.wanted.addresses));
  // Without gossip, assume that the other Nodes have the same configuration, whose peers and rules may apply to them.
  if (input.hasBgpPeers === true && input.others?.length !== 0) return false;
  const own = input.classOf?.(address);
  return own?.peers === 'none' && own.isBlocked !== true;
}

/** Returns `current`, with each unchanged VIP replaced by its object in `previous`; `previous` itself if nothing changed. */
function* unchanged<Address extends { readonly ip: Ip }>(
  now: readonly Address[],
  before: readonly Address[],
  comparison: Comparison<Address>,
): Steps<readonly Address[]> {
  let byIp: ReadonlyMap<Ip, Address> | undefined;
  const kept = yield* mapInSteps(now, (address, index) => {
    let known = before[index];
    if (known?.ip !== address.ip) {
      byIp ??= new Map(before.map((each) => [each.ip, each]));
      known = byIp.get(address.ip);
    }
    return known !== undefined && isEqual(known, address, comparison) ? known : address;
  });
  return isSameList(kept, before) ? before : kept;
}

/** Returns `current`, reusing the VIP map of `previous` if the two are equal. */
function* unchangedWanted(now: Wanted, before: Wanted | undefined): Steps<Wanted> {
  if (before === undefined || now.addresses.size !== before.addresses.size) return now;
  let isSame = true;
  yield* eachInSteps(now.addresses.values(), (address) => {
    const known = before.addresses.get(address.ip);
    isSame &&= known !== undefined && isEqual(known, address, WANTED);
  });
  return isSame ? { ...now, addresses: before.addresses } : now;
}

function* withoutVirtual(wanted: Wanted, virtual: readonly PlannedAddress[]): Steps<Wanted> {
  if (virtual.length === 0) return wanted;
  const addresses = new Map(wanted.addresses);
  yield* eachInSteps(virtual, ({ ip }) => addresses.delete(ip));
  return { ...wanted, addresses };
}

function yieldingOf({ unhealthyNodes, wanted }: VipPlanInput): ReadonlyMap<string, string> {
  return unhealthyNodes ?? wanted.unhealthyNodes ?? new Map();
}

function hostsOf(
  input: VipPlanInput,
  classes: ReadonlyMap<Ip, RouteClass>,
  isRetired: boolean,
): EligibleHosts {
  const { host, node, isDrained, isStopping = false, isBooting, others, wanted, states = [] } = input;
  const { excludedNodes, labels, unready = new Map<Ip, string>() } = wanted;
  const tags = decodeTags([
    ...unready.keys().map(hashText),
    ...advertisedStates(states),
    ...advertisedOutage(input.outage),
    ...(isRetired ? [RETIRED] : []),
    ...(input.hasExternalRouting === true ? [EXTERNAL_ROUTING] : []),
  ]);
  const self = {
    name: host,
    node,
    isUsable: true,
    isDrained,
    isStopping,
    isBooting,
    tags,
  };
  const rules = { excludedNodes, unhealthyNodes: yieldingOf(input), labels };
  return new EligibleHosts({ self, others, rules, stopped: input.stopped, classes });
}

function toLocal({ ip, services }: DesiredAddress): PlannedAddress {
  const route = { network: ip, length: FAMILY_BITS[familyOf(ip)] };
  return { ip, services, kind: 'local', route, placement: 'here', reason: undefined };
}

/** The layer 2 VIPs that this host may serve. */
export function localHere({ addresses }: VipPlan): readonly DesiredAddress[] {
  return addresses.filter(({ kind, placement }) => kind === 'local' && placement === 'here');
}

/** Converts the plan to the input of `Failover`. The allocator probes all free candidates, another host those it would own. */
export function plannedEvent(plan: VipPlan, election: Election | undefined) {
  const { elected, isAllocator } = plan;
  const candidates = plan.candidates();
  const ownership = election?.ownership.inspect();
  const isOwn = ({ ip }: Candidate) => election?.ownership.firstOwnerOf(ip) === ownership?.name;
  return {
    kind: 'planned',
    wanted: elected,
    desired: localHere(plan),
    candidates: isAllocator || ownership === undefined ? candidates : candidates.filter(isOwn),
  } as const;
}

export function virtualOf({ addresses }: VipPlan): readonly PlannedAddress[] {
  return addresses.filter(({ kind }) => kind === 'virtual');
}
