/** The desired state of all VIPs: whether this host serves each one, and why. Every controller applies this plan. Pure. */

import type { Election } from '../../election/election.ts';
import type { Wanted } from '../../election/types.ts';
import type { DesiredRoutedVip } from '../../iface/routed/routed-types.ts';
import type { AddressStatus, DesiredAddress, ProbeCandidate } from '../../iface/types.ts';
import { type Comparison, isSame, isSameList } from '../../lib/comparison.ts';
import { familyOf, hostPrefixOf, type Ip, isSamePrefix } from '../../lib/ip.ts';
import { LastResult } from '../../lib/reuse/last-result.ts';
import { ListCache } from '../../lib/reuse/list-cache.ts';
import { changesBetween } from '../../lib/reuse/list-changes.ts';
import { eachInSteps, mapInSteps, type Steps } from '../../lib/steps.ts';
import { withoutKind } from '../../lib/text/without-kind.ts';
import { factsOf, type OwnFacts } from '../../placement/facts/facts.ts';
import { checkFacts } from '../../placement/facts/health.ts';
import { EligibleHosts, type HostsSnapshot, type RouteClass } from '../../placement/routed/eligible-hosts.ts';
import type { RouteDecision } from '../../placement/routed/route-types.ts';
import type { AddressCheckState, HostState, NodeRules, Outage } from '../../placement/types.ts';
import type { VipRoute } from '../state/address-classifier.ts';
import type { RoutingFault } from '../state/hosts/outage-watch.ts';
import { DELETED } from '../state/unhealthy-nodes.ts';
import { limitLayer2Vips } from './layer2-limit.ts';
import { type OwnRouteFacts, ownRouteFacts } from './own-routes.ts';
import { constraintsOf, type PlacedVip, placeRoutedVip, type RoutedInputs } from './routed-vips.ts';
import { isSameWantedVip, reuseUnchanged } from './unchanged-vips.ts';
import { splitWithoutGossip } from './without-gossip.ts';

export type PlannedVip = PlacedVip & {
  /**
   * `local`: a layer 2 VIP, which one host owns. With gossip, the election picks the owner among the eligible hosts. `virtual`: a
   * routed VIP, which all eligible hosts hold.
   */
  readonly kind: 'local' | 'virtual';
  /** Hosts serve this routed VIP, but as far as lbd knows, no router gets its route. Used only for a warning. */
  readonly isUnadvertised?: true;
  /** Names the routed VIP's hosts on which lbd waits for another program's BGP session. */
  readonly waitingHosts?: string;
  /** All its hosts wait, so nothing shows that a router has its route. */
  readonly areAllWaiting?: boolean;
};

/** How to compare a VIP with the one in the previous plan. An unchanged VIP keeps its object, so that controllers can skip it. */
const PLANNED_COMPARISON: Comparison<PlannedVip> = {
  ip: isSame,
  kind: isSame,
  placement: isSame,
  decision: isSame,
  reason: isSame,
  isDrained: isSame,
  heldBack: isSame,
  isLeaving: isSame,
  others: isSame,
  outage: isSame,
  isUnadvertised: isSame,
  waitingHosts: isSame,
  areAllWaiting: isSame,
  route: isSamePrefix,
  services: isSameList,
};

export type VipPlan = {
  readonly addresses: readonly PlannedVip[];
  /** Which hosts may serve each VIP. */
  readonly wanted: Wanted;
  /** Which hosts may serve each layer 2 VIP. Routed VIPs are left out, because they have no election. */
  readonly electionInput: Wanted;
  /** Whether the API server has listed all Services, so that lbd must remove any VIP that is not in `addresses`. */
  readonly areServicesListed: boolean;
  /** Whether the endpoints are listed. Until they are, `wanted` has the saved ones. */
  readonly endpointsSynced: boolean;
  /** The free IPs that the next Services would get, to probe in advance. Computed lazily, so that BGP updates do not wait for it. */
  readonly ipsToProbe: () => readonly ProbeCandidate[];
  /** This host holds the allocator's Lease. */
  readonly isAllocator: boolean;
  /** An operator has drained this host. */
  readonly isDrained: boolean;
  /** Layer 2 VIPs that no host may announce, for status. */
  readonly unserved: readonly AddressStatus[];
  /** The VIPs of `Local` Services that have no pods. No host serves them, which is no fault. */
  readonly scaledToZero?: ReadonlySet<Ip> | undefined;
  /** The state of all hosts, from which lbd decided which of them serve each routed VIP. */
  readonly hosts: EligibleHosts;
} & OwnRouteFacts;

/** Expands a search term of `lbctl events`: a Service name, with or without namespace, also matches its VIPs. */
export function searchTermsOf(subject: string | undefined, plan: VipPlan | undefined): readonly string[] {
  if (subject === undefined) return [];
  const names = new Set([subject]);
  const suffix = `/${withoutKind(subject)}`;
  for (const { ip, services } of plan?.addresses ?? []) {
    const service = services.find((name) => name === subject || name.endsWith(suffix));
    if (service !== undefined) names.add(service).add(ip);
  }
  return [...names];
}

export function servicesUsing(ips: ReadonlySet<Ip>, plan: VipPlan | undefined): readonly string[] {
  const users = plan?.addresses.filter(({ ip }) => ips.has(ip)).flatMap(({ services }) => services);
  return [...new Set(users)];
}

export type VipPlanInput = Pick<
  RoutedInputs,
  | 'services'
  | 'endpointsSynced'
  | 'hasSavedEndpoints'
  | 'whyModeUnknown'
  | 'protectedPeerAt'
  | 'hasGossip'
  | 'isHeld'
  | 'delaysWithdrawal'
  | 'isTested'
> &
  Pick<
    VipPlan,
    'wanted' | 'areServicesListed' | 'ipsToProbe' | 'isAllocator' | 'isDrained' | 'scaledToZero'
  > & {
    /** Whether the host drains only because lbd is stopping. */
    readonly isStopping?: boolean;
    /** Every VIP, with the Services that use it. */
    readonly desired: readonly DesiredAddress[];
    /** VIPs that lbd does not serve and left out of `desired`, because they are a host's own IP. */
    readonly withheld: readonly AddressStatus[];
    readonly host: string;
    readonly node: string;
    /** This host has just booted and cannot forward traffic yet. */
    readonly isBooting: boolean;
    /** What this host gossips about its ability to forward traffic. */
    readonly forwardingFacts?: OwnFacts;
    /** This host's health check state for each `[[address]]` that it may serve. */
    readonly checkStates?: ReadonlyMap<string, AddressCheckState> | undefined;
    /** Why no traffic to routed VIPs reaches this host; undefined if it does. */
    readonly outage?: Outage | undefined;
    readonly fault?: RoutingFault | undefined;
    /** Whether the load balancer that lbd replaces still has a BGP session of this host, and whether lbd has another one meanwhile. */
    readonly awaitsBgpSession?: boolean;
    readonly hasSecondSession?: boolean;
    /** The rules for routed VIPs. Default: `wanted.nodeRules`. */
    readonly routedNodeRules?: NodeRules | undefined;
    /** The other hosts; undefined until lbd knows them. */
    readonly others: readonly HostState[] | undefined;
    readonly stopped?: HostsSnapshot['stoppedHostFacts'];
    readonly classOf?: ((address: DesiredAddress) => RouteClass) | undefined;
    /** `[virtual] external_routing`: another routing daemon advertises the routed VIPs. */
    readonly hasExternalRouting?: boolean | undefined;
    /** The configuration has BGP peers, although perhaps only for other hosts. */
    readonly hasBgpPeers?: boolean;
    /** Returns the route and pool membership of a routed VIP, or undefined for a layer 2 VIP. A new function when its results change. */
    readonly routeOf: (ip: Ip) => VipRoute | undefined;
    /** The previous plan, whose unchanged objects are reused. */
    readonly previous?: VipPlan | undefined;
  };

type VipsByMode = {
  readonly layer2Vips: readonly DesiredAddress[];
  readonly routed: readonly (readonly [DesiredAddress, VipRoute])[];
};

/** The results that `planVips()` reuses from its last call. */
export class PlanCache {
  readonly byMode = new LastResult<VipsByMode>();
  readonly layer2Vips = new ListCache<DesiredAddress, PlannedVip>();
  readonly wantedVips = new LastResult<WantedVips>();
  readonly electedVips = new LastResult<WantedVips>();
}

export function* planVips(input: VipPlanInput, cache = new PlanCache()): Steps<VipPlan> {
  const { wanted, services, hasGossip, areServicesListed, endpointsSynced, ipsToProbe, isAllocator } = input;
  const { desired, routeOf, classOf } = input;
  const { layer2Vips, routed } = yield* cache.byMode.inSteps([desired, routeOf], () =>
    splitByMode(desired, routeOf),
  );
  const classes = new Map<Ip, RouteClass>();
  // Group the VIPs by which BGP peers get their routes. The groups are used to compare hosts, which needs gossip.
  if (hasGossip && classOf !== undefined)
    yield* eachInSteps(routed, ([address]) => classes.set(address.ip, classOf(address)));
  const isRetired =
    routedRulesOf(input).faults.get(input.node) === DELETED &&
    !routed.some(([{ ip }]) => wanted.addresses.get(ip)?.rule === undefined && input.isHeld?.(ip) !== false);
  const hosts = hostsOf(input, classes, isRetired);
  const { isAnyAwaitingSession } = hosts;
  const history = yield* historyOf(input.previous);
  const inputs = { ...input, ...history, hosts, wanted: wanted.addresses, unready: wanted.unready };
  const routedVips = yield* mapInSteps(routed, ([address, routeInfo]): PlannedVip => {
    const placedVip = placeRoutedVip(address, routeInfo, inputs);
    const constraints = isAnyAwaitingSession && constraintsOf(address.ip, wanted.addresses);
    const waitingHosts = constraints && hosts.waitingHostsText(constraints);
    return {
      ...placedVip,
      kind: 'virtual',
      ...(isUnadvertised(placedVip, hosts, input) && { isUnadvertised: true }),
      ...(waitingHosts && {
        waitingHosts,
        areAllWaiting: !input.hasSecondSession && hosts.areAllWaiting(constraints),
      }),
    };
  });
  const layer2 = hasGossip
    ? limitLayer2Vips(layer2Vips, wanted, services)
    : { ...splitWithoutGossip(layer2Vips, inputs), wanted };
  const wantedVips = yield* cache.wantedVips.inSteps([layer2.wanted.addresses], () =>
    reuseWanted(layer2.wanted.addresses, input.previous?.wanted.addresses),
  );
  const electedVips = yield* cache.electedVips.inSteps([wantedVips, routed], function* () {
    if (routed.length === 0) return wantedVips;
    return yield* reuseWanted(
      yield* withoutRouted(wantedVips, routed),
      input.previous?.electionInput.addresses,
    );
  });
  const addresses = routedVips.concat(
    yield* cache.layer2Vips.map(layer2.local, { inputs: [], compute: toLayer2Vip }),
    layer2.unserved.map((address) => ({
      ...toLayer2Vip(address),
      placement: 'nowhere' as const,
      reason: address.reason,
    })),
  );
  return {
    addresses: yield* reuseUnchanged(addresses, input.previous?.addresses ?? [], PLANNED_COMPARISON),
    wanted: { ...layer2.wanted, addresses: wantedVips },
    electionInput: { ...layer2.wanted, addresses: electedVips },
    areServicesListed,
    endpointsSynced,
    ipsToProbe,
    isAllocator,
    isDrained: input.isDrained,
    unserved: [...input.withheld, ...layer2.unserved],
    scaledToZero: input.scaledToZero,
    hosts,
    ...(yield* ownRouteFacts(routedVips, hosts, input)),
  };
}

/** What the decisions about routed VIPs need from the previous plan. */
function* historyOf(
  previous: VipPlan | undefined,
): Steps<Pick<RoutedInputs, 'ownFacts' | 'previousDecisions' | 'wasDrained'>> {
  const previousDecisions = new Map<Ip, RouteDecision['kind']>();
  yield* eachInSteps(previous ? routedVipsOf(previous) : [], ({ ip, decision }) => {
    if (decision !== undefined) previousDecisions.set(ip, decision);
  });
  return {
    ownFacts: factsOf(previous?.routeFacts ?? {}),
    previousDecisions,
    wasDrained: previous?.isDrained === true,
  };
}

function* splitByMode(
  desired: readonly DesiredAddress[],
  routeOf: VipPlanInput['routeOf'],
): Steps<VipsByMode> {
  const layer2Vips: DesiredAddress[] = [];
  const routed: (readonly [DesiredAddress, VipRoute])[] = [];
  yield* eachInSteps(desired, (address) => {
    const routeInfo = routeOf(address.ip);
    if (routeInfo === undefined) layer2Vips.push(address);
    else routed.push([address, routeInfo]);
  });
  return { layer2Vips, routed };
}

function isUnadvertised(address: DesiredRoutedVip, hosts: EligibleHosts, input: VipPlanInput): boolean {
  const { ip, placement, outage } = address;
  const isServed = (placement === 'here' || placement === 'elsewhere') && outage === undefined;
  if (!isServed || input.hasExternalRouting === true || input.whyModeUnknown[familyOf(ip)] !== undefined)
    return false;
  if (input.hasGossip) return hosts.isUnadvertised(constraintsOf(ip, input.wanted.addresses));
  // Without gossip, do not warn if there are other Nodes. One of them may have a BGP peer and advertise the VIP.
  if (input.hasBgpPeers === true && input.others?.length !== 0) return false;
  const routeClass = input.classOf?.(address);
  return routeClass?.peers === 'none' && routeClass.isBlocked !== true;
}

type WantedVips = Wanted['addresses'];

/** Returns `previous` if it is equal to `current`, so that the election can skip it. */
function* reuseWanted(current: WantedVips, previous: WantedVips | undefined): Steps<WantedVips> {
  if (previous?.size !== current.size) return current;
  let isSame = true;
  yield* eachInSteps(changesBetween([...previous.values()], [...current.values()]).added, (address) => {
    const previousVip = previous.get(address.ip);
    isSame &&= previousVip !== undefined && isSameWantedVip(previousVip, address);
  });
  return isSame ? previous : current;
}

function* withoutRouted(all: WantedVips, routed: VipsByMode['routed']): Steps<WantedVips> {
  const addresses = new Map(all);
  yield* eachInSteps(routed, ([{ ip }]) => addresses.delete(ip));
  return addresses;
}

function routedRulesOf({ routedNodeRules, wanted }: VipPlanInput): NodeRules {
  return routedNodeRules ?? wanted.nodeRules;
}

function hostsOf(
  input: VipPlanInput,
  routeClasses: ReadonlyMap<Ip, RouteClass>,
  isRetired: boolean,
): EligibleHosts {
  // Without gossip, this host may have the last route. So a drain only lowers the preference of its routes, if lbd advertises them.
  const isDrained =
    input.isDrained && (input.hasGossip || !input.hasBgpPeers || input.hasExternalRouting === true);
  const { host, node, isStopping = false, isBooting, others, wanted, checkStates = [] } = input;
  const { outage, hasExternalRouting, awaitsBgpSession } = input;
  const unreadyVips = [...(wanted.unready?.keys() ?? [])];
  const facts = factsOf({
    ...input.forwardingFacts,
    ...checkFacts(checkStates),
    unreadyVips,
    outage,
    isRetired,
    hasExternalRouting,
    awaitsBgpSession,
  });
  const self = { name: host, node, isUsable: true, isDrained, isStopping, isBooting, facts };
  const rules = routedRulesOf(input);
  return new EligibleHosts({ self, others, rules, stoppedHostFacts: input.stopped, routeClasses });
}

function toLayer2Vip({ ip, services }: DesiredAddress): PlannedVip {
  const route = hostPrefixOf(ip);
  return { ip, services, kind: 'local', route, placement: 'here', reason: undefined };
}

/** The layer 2 VIPs for this host. With gossip, that is all of them, and the election then decides which ones it holds. */
export function plannedLayer2Vips({ addresses }: VipPlan): readonly DesiredAddress[] {
  return subsetsOf(addresses).layer2;
}

/**
 * Builds the event that passes the plan's layer 2 VIPs to `Layer2Coordinator`. The event also lists free IPs to probe in advance. The
 * allocator probes all of them; any other host probes only those that it would own.
 */
export function layer2PlanEventOf(plan: VipPlan, election: Election | undefined) {
  const { electionInput, isAllocator } = plan;
  const ipsToProbe = plan.ipsToProbe();
  const wouldOwn = ({ ip }: ProbeCandidate) =>
    election?.ownership.firstOwnerOf(ip) === plan.hosts.snapshot.self.name;
  return {
    kind: 'plan-changed',
    electionInput,
    plannedVips: plannedLayer2Vips(plan),
    ipsToProbe: isAllocator || election === undefined ? ipsToProbe : ipsToProbe.filter(wouldOwn),
  } as const;
}

/** The routed VIPs whose traffic this host has taken over from other hosts since the previous plan. */
export function takenOverSince(previous: VipPlan | undefined, plan: VipPlan): readonly PlannedVip[] {
  if (previous === undefined || previous.addresses === plan.addresses) return [];
  const shared = routedVipsOf(previous).filter(({ others }) => others === 'serve');
  const placements = new Map(shared.map(({ ip, placement }) => [ip, placement]));
  return routedVipsOf(plan).filter(({ ip, placement, others }) => {
    const before = placements.get(ip);
    return placement === 'here' && before !== undefined && (before === 'elsewhere' || others === 'none');
  });
}

export function routedVipsOf({ addresses }: VipPlan): readonly PlannedVip[] {
  return subsetsOf(addresses).routed;
}

type Subsets = Readonly<Record<'layer2' | 'routed', readonly PlannedVip[]>>;

/** Several controllers ask for the same subsets, and skip their work if they get the same array as before. */
const subsets = new WeakMap<readonly PlannedVip[], Subsets>();

function subsetsOf(addresses: readonly PlannedVip[]): Subsets {
  const found = subsets.get(addresses) ?? {
    layer2: addresses.filter(({ kind, placement }) => kind === 'local' && placement === 'here'),
    routed: addresses.filter(({ kind }) => kind === 'virtual'),
  };
  subsets.set(addresses, found);
  return found;
}
