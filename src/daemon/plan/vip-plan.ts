import type { Election } from '../../election/election.ts';
import type { HostFacts } from '../../election/ownership/ineligibility.ts';
import type { AddressState, Outage, Wanted, WantedAddress } from '../../election/types.ts';
import { advertisedOutage, advertisedStates, decodeTags } from '../../election/wire/member-tags.ts';
import { hashText } from '../../election/wire/rank.ts';
import { EXTERNAL_ROUTING, RETIRED } from '../../election/wire/route-tags.ts';
import type { DesiredVirtual } from '../../iface/routed/routed-types.ts';
import type { AddressStatus, Candidate, DesiredAddress } from '../../iface/types.ts';
import { type Comparison, isEqual, isSame, isSameList } from '../../lib/comparison.ts';
import { FAMILY_BITS, familyOf, type Ip, isSamePrefix } from '../../lib/ip.ts';
import { eachInSteps, mapInSteps, type Steps } from '../../lib/steps.ts';
import { withoutKind } from '../../lib/text/without-kind.ts';
import type { VirtualPlace } from '../state/address-classifier.ts';
import { EligibleHosts, type HostsFacts, type RouteClass } from '../state/eligible-hosts.ts';
import type { RoutingFault } from '../state/hosts/outage-watch.ts';
import { DELETED } from '../state/unhealthy-nodes.ts';
import { limitShared } from './layer2-limit.ts';
import { type OwnRoutes, ownRoutes } from './own-routes.ts';
import { decideVirtual, targetOf, type VirtualFacts } from './routed-vips.ts';
import { splitLone } from './without-gossip.ts';

/**
 * The plan for all addresses that Services have: where each one belongs, and why. Every part of the daemon takes from it what
 * it needs. Pure.
 */

export type PlannedAddress = DesiredVirtual & {
  /**
   * `local`: in a subnet of a host, and one host answers for it. With gossip, the election chooses one of the hosts where it
   * is `here`. `virtual`: on every host that serves it.
   */
  readonly kind: 'local' | 'virtual';
  /** Hosts serve the routed VIP, but as far as lbd knows, nothing tells routers of it. Only a warning depends on this. */
  readonly isUnadvertised?: true;
};

/**
 * What a plan has in common with the one before stays the same object. There are thousands of addresses and few changes, and
 * comparing objects takes the parts of the daemon almost no time.
 */
const PLANNED: Comparison<PlannedAddress> = {
  ip: isSame,
  kind: isSame,
  standing: isSame,
  reason: isSame,
  isDrained: isSame,
  isLeaving: isSame,
  others: isSame,
  outage: isSame,
  isUnadvertised: isSame,
  route: isSamePrefix,
  services: isSameList,
};

const WANTED: Comparison<WantedAddress> = {
  ip: isSame,
  isLastResort: isSame,
  isSpread: isSame,
  rule: isSame,
  choice: (left, right) => left?.key === right?.key,
  nodes: (left, right) =>
    left === right || (left?.size === right?.size && right?.isSubsetOf(left ?? new Set()) === true),
};

export type AddressPlan = {
  readonly addresses: readonly PlannedAddress[];
  /** Which hosts may have each address. */
  readonly wanted: Wanted;
  /** The same without virtual addresses: the election shares out local ones only. */
  readonly elected: Wanted;
  /** Whether lbd must remove addresses that are not listed. */
  readonly isComplete: boolean;
  /** Whether `wanted` goes by the endpoints that the API server has listed. Before, any host may have any address. */
  readonly endpointsSynced: boolean;
  /** Free addresses that the next Services would get. A function, so that lbd tells routers before it searches. */
  readonly candidates: () => readonly Candidate[];
  /** This host is the allocator. */
  readonly isAllocator: boolean;
  /** An operator asked this host to serve nothing. */
  readonly isDrained: boolean;
  /** Local addresses that no host may announce, for status. */
  readonly unserved: readonly AddressStatus[];
  /** The hosts by which virtual addresses were decided. */
  readonly hosts: EligibleHosts;
} & OwnRoutes;

/** A subject with what else it is found by: for a Service, with or without its namespace, its addresses. */
export function namesOf(subject: string | undefined, plan: AddressPlan | undefined): readonly string[] {
  if (subject === undefined) return [];
  const names = new Set([subject]);
  const end = `/${withoutKind(subject)}`;
  for (const { ip, services } of plan?.addresses ?? []) {
    const service = services.find((name) => name === subject || name.endsWith(end));
    if (service !== undefined) names.add(service).add(ip);
  }
  return [...names];
}

/** The Services that use any of these addresses. */
export function usersOf(ips: ReadonlySet<Ip>, plan: AddressPlan | undefined): readonly string[] {
  const users = plan?.addresses.filter(({ ip }) => ips.has(ip)).flatMap(({ services }) => services);
  return [...new Set(users)];
}

export type AddressPlanInput = Pick<
  VirtualFacts,
  'services' | 'endpointsSynced' | 'unsure' | 'needHere' | 'gossips' | 'isHeld' | 'keeps'
> &
  Pick<AddressPlan, 'wanted' | 'isComplete' | 'candidates' | 'isAllocator' | 'isDrained'> & {
    /** Whether the host drains only because lbd is stopping. */
    readonly isStopping?: boolean;
    /** Every address that some Service has. */
    readonly desired: readonly DesiredAddress[];
    /** Addresses that are not in `desired`, because a host has them as its own. */
    readonly withheld: readonly AddressStatus[];
    /** The names of this host and of its Node. */
    readonly host: string;
    readonly node: string;
    /** This host has booted and cannot forward traffic yet. */
    readonly isBooting: boolean;
    /** What this host says of each [[address]] that it may have. */
    readonly states?: ReadonlyMap<string, AddressState> | undefined;
    /** Why no traffic to virtual addresses reaches this host. */
    readonly outage?: Outage | undefined;
    readonly fault?: RoutingFault | undefined;
    /** Default: those of `wanted`. */
    readonly yieldingNodes?: ReadonlyMap<string, string> | undefined;
    /** Undefined while lbd cannot know them. */
    readonly others: readonly HostFacts[] | undefined;
    readonly stopped?: HostsFacts['stopped'];
    readonly classOf?: ((address: DesiredAddress) => RouteClass) | undefined;
    /** `[virtual] external_routing`. */
    readonly hasExternalRouting?: boolean | undefined;
    /** The configuration has BGP peers, although perhaps only for other hosts. */
    readonly hasBgpPeers?: boolean;
    /** Undefined for a local address. */
    readonly placeOf: (ip: Ip) => VirtualPlace | undefined;
    /** The previous plan. What has not changed since stays the same object, so that each part soon finds what has. */
    readonly before?: AddressPlan | undefined;
  };

export function* planAddresses(input: AddressPlanInput): Steps<AddressPlan> {
  const { wanted, services, gossips, isComplete, endpointsSynced, candidates, isAllocator } = input;
  const local: DesiredAddress[] = [];
  const routed: (readonly [DesiredAddress, VirtualPlace])[] = [];
  const classes = new Map<Ip, RouteClass>();
  yield* eachInSteps(input.desired, (address) => {
    const place = input.placeOf(address.ip);
    if (place === undefined) return void local.push(address);
    routed.push([address, place]);
    // Without gossip, no other host says what it advertises.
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
      standing: 'nowhere' as const,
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

function isUnadvertised(address: DesiredVirtual, hosts: EligibleHosts, input: AddressPlanInput): boolean {
  const { ip, standing, outage } = address;
  const isServed = (standing === 'here' || standing === 'elsewhere') && outage === undefined;
  if (!isServed || input.hasExternalRouting === true || input.unsure[familyOf(ip)] !== undefined)
    return false;
  if (input.gossips) return hosts.isUnadvertised(targetOf(ip, input.wanted.addresses));
  // Without gossip, assume that other Nodes have the same configuration. Its peers and rules may select them.
  if (input.hasBgpPeers === true && input.others?.length !== 0) return false;
  const own = input.classOf?.(address);
  return own?.peers === 'none' && own.isBlocked !== true;
}

/** `now`, with the addresses of `before` that are equal; all of `before` if nothing changed. */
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

/** `now`, with the addresses of `before` if they are equal. */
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

function yieldingOf({ yieldingNodes, wanted }: AddressPlanInput): ReadonlyMap<string, string> {
  return yieldingNodes ?? wanted.yieldingNodes ?? new Map();
}

function hostsOf(
  input: AddressPlanInput,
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
    unready: tags,
  };
  const rules = { excludedNodes, yieldingNodes: yieldingOf(input), labels };
  return new EligibleHosts({ self, others, rules, stopped: input.stopped, classes });
}

function toLocal({ ip, services }: DesiredAddress): PlannedAddress {
  const route = { network: ip, length: FAMILY_BITS[familyOf(ip)] };
  return { ip, services, kind: 'local', route, standing: 'here', reason: undefined };
}

/** The local addresses that this host may have. */
export function localHere({ addresses }: AddressPlan): readonly DesiredAddress[] {
  return addresses.filter(({ kind, standing }) => kind === 'local' && standing === 'here');
}

/** What the failover learns of the plan. The allocator probes all candidates, another host those that it would own. */
export function plannedEvent(plan: AddressPlan, election: Election | undefined) {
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

export function virtualOf({ addresses }: AddressPlan): readonly PlannedAddress[] {
  return addresses.filter(({ kind }) => kind === 'virtual');
}
