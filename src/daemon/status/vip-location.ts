import type { UnsentReason } from '../../bgp/types.ts';
import type { AddressStatus } from '../../iface/types.ts';
import type { ServiceKey } from '../../kube/types.ts';
import { FAMILY_NAMES, type Family, familyOf, type Ip } from '../../lib/ip.ts';
import type { UnservedService } from '../plan/eligible-nodes.ts';
import { type PlannedVip, routedVipsOf, type VipPlan } from '../plan/vip-plan.ts';
import { type EndpointState, type EndpointsOf, hasEndpoints } from '../state/endpoint-counts.ts';
import type { OwnerStatus, PredecessorStatus } from '../types.ts';
import type { FailingHostsOf } from './failing-hosts.ts';
import { awaitsPredecessor, predecessorPlace, predecessorText } from './predecessor-status.ts';

/**
 * Where a Service's VIP is served (`on edge-1`, `by routing`), or why no host serves it. The status, conditions, `explain` and
 * `doctor` all use this. Kubernetes Events and metrics must agree with it on which VIPs are unserved (`unplacedVips()`). Metrics omit
 * those of Services that are scaled to zero, which must not fire an alert.
 */
export type VipLocation = HostLocation & {
  /** Whatever the hosts do with this routed VIP, nothing brings its traffic to them. */
  readonly isUnadvertised?: true;
};

type HostLocation =
  /** `note` says that the load balancer which lbd replaces serves the VIP. */
  | { readonly kind: 'served'; readonly location: string; readonly note?: string }
  | {
      readonly kind: UnservedKind | UncertainKind;
      readonly reason: string;
      /** The problem code for `lbctl status`; undefined if the state is normal or is already reported as another problem. */
      readonly problem?: UnservedCode | undefined;
    };

type UnservedKind =
  /** No host announces or advertises the VIP. */
  | 'no-host'
  /** Hosts have the VIP, but do not advertise it because no endpoint is ready. This is normal for a Service scaled to zero. */
  | 'idle'
  /** The VIP is announced, but by a host that fails the forwarding test. */
  | 'failing-host'
  /** The VIP is announced, but fails probes through a host that gets its traffic. */
  | 'failing-probe'
  /** The VIP is announced, but the Service answers neither clients nor probes through any host. */
  | 'unanswered'
  /** The VIP is served, but only for other Services that share it, not for this Service. */
  | 'for-others'
  /** Like `for-others`, and lasting: the Service has no node in common with the earlier ones, and the owner will not forward its ports. */
  | 'apart'
  /** The Service is `Local`, and its ready endpoints have no nodeName. */
  | 'no-node-name';

type UncertainKind =
  /** This host does not know yet whether another host serves the VIP. */
  | 'unknown'
  /** This host should advertise the VIP's route, but no BGP peer gets it. Other hosts may still advertise it. */
  | 'unsent'
  /** This host leaves the VIP to other hosts and cannot see whether they serve it. Without gossip, this is normal and permanent. */
  | 'left-to-others';

/** A Service gets no answer at a VIP through its `owner`, although it does through another host, or it gets none through any. */
export type ProbeFault = 'owner' | 'everywhere';

export const BY_ROUTING = 'by routing';
const UNVERIFIED_TEXT = 'other Nodes should serve it, but lbd cannot verify that without [gossip]';
const OWNER_UNKNOWN_TEXT = 'this host does not know its owner yet';
const NO_SLICE_TEXT = 'it has no EndpointSlice';
/** A VIP that has no host only because its pods are not ready is logged after this time, like its alert. */
const POD_START_S = 60;
const NO_OTHER_TEXT = 'no other host is known to serve it yet';

/** The problem codes for VIPs that no host answers for. */
export const UNSERVED_CODES = [
  'address-unowned',
  'address-moving',
  'address-silent',
  'address-not-forwarded',
  'address-without-subnet',
  'address-conflict',
  'address-not-here',
  'address-without-pods',
] as const;
type UnservedCode = (typeof UNSERVED_CODES)[number];

type IpLookup<T> = { readonly get: (ip: Ip) => T | undefined };
type PredecessorLookup = (ip: Ip) => PredecessorStatus | undefined;

export type LocationSources = {
  readonly host: string;
  /** The desired state of each VIP from the last reconciliation; undefined until the first one. */
  readonly planned: IpLookup<PlannedVip> | undefined;
  /** The state of each VIP on this host. */
  readonly addresses: IpLookup<
    Pick<AddressStatus, 'state' | 'reason'> & Partial<Pick<AddressStatus, 'heldSinceMs'>>
  >;
  /** The owner of each layer 2 VIP; undefined on a host without gossip. */
  readonly owners:
    | IpLookup<Pick<OwnerStatus, 'state' | 'owner' | 'reason' | 'isInConflict' | 'isSilent'>>
    | undefined;
  readonly unserved: readonly UnservedService[];
  readonly scaledToZero?: VipPlan['scaledToZero'];
  /** Looks up how many endpoints of a Service get traffic; undefined until the endpoints are known. */
  readonly endpoints?: EndpointsOf | undefined;
  /** Returns which host serves a VIP from a pool with `addresses = ["host"]`, where the VIP is a host's own address. */
  readonly locateHostVip?: ((ip: Ip, service: ServiceKey) => VipLocation | undefined) | undefined;
  /** The Services' endpoints, which decide whether lbd advertises a VIP. Undefined without `[bgp]`: other daemons ignore endpoints. */
  readonly bgp?: EndpointState | undefined;
  /** Returns why no BGP peer gets the VIP's route from this host. Not set if another routing daemon may advertise the route. */
  readonly whyUnsent?: ((ip: Ip) => UnsentReason | undefined) | undefined;
  /** Explains that no host is in the VIP's subnet; undefined unless the election has found that. */
  readonly whyNoSubnet?: (ip: Ip) => string | undefined;
  readonly failingHostsOf?: FailingHostsOf | undefined;
  /** Whether the VIP is on a host whose kube-proxy is down, and whose rules still have the endpoints that the Service has lost. */
  readonly hasOldRules?: ((ip: Ip) => boolean) | undefined;
  readonly failsProbe?: ((ip: Ip, service: ServiceKey) => ProbeFault | undefined) | undefined;
  readonly predecessorAt?: PredecessorLookup | undefined;
  /** Whether a host that gossip considers down may still answer for the VIP. */
  readonly mayHaveHiddenOwner?: ((ip: Ip) => boolean) | undefined;
};

/** Returns a message if the routed VIP is not advertised because it has no endpoints. Always undefined without `[bgp]`. */
export function whyIdle(
  address: Pick<PlannedVip, 'ip' | 'services'>,
  { bgp }: Pick<LocationSources, 'bgp'>,
): string | undefined {
  if (bgp === undefined || hasEndpoints(address, bgp) !== false) return undefined;
  const services = address.services as readonly ServiceKey[];
  const hasSlice = services.some((key) => bgp.endpointsOf?.(key, familyOf(address.ip)) !== undefined);
  return `${hasSlice ? 'no endpoint is ready' : NO_SLICE_TEXT}, so its route is not advertised`;
}

export function whereIs(ip: Ip, service: ServiceKey, sources: LocationSources): VipLocation {
  const unservedService = sources.unserved.find((one) => one.ip === ip && one.key === service);
  if (unservedService !== undefined) {
    const { reason, lacksNodeName, isApart, isStarting } = unservedService;
    if (lacksNodeName) return { kind: 'no-node-name', reason };
    return { kind: isApart && !isStarting ? 'apart' : 'for-others', reason };
  }
  const hostLocation = sources.locateHostVip?.(ip, service);
  if (hostLocation !== undefined) return hostLocation;
  const result = whereIsAddress(ip, sources, service);
  const isUnowned =
    result.kind !== 'served' && (result.problem === 'address-unowned' || result.problem === 'address-moving');
  return isUnowned && sources.mayHaveHiddenOwner?.(ip) === true ? { ...result, kind: 'unknown' } : result;
}

export type UnservedVip = {
  readonly ip: Ip;
  readonly reason: string;
  readonly problem: UnservedCode;
  readonly logsAfterS?: number;
};

/** The VIPs among `ips` that no host serves, each with its problem code. Omits normal cases, such as a route that waits for endpoints. */
export function unservedVips(ips: readonly Ip[], sources: LocationSources): readonly UnservedVip[] {
  return ips.flatMap((ip) => {
    const result = whereIsAddress(ip, sources);
    if (result.kind === 'served' || result.problem === undefined) return [];
    const cause = sources.unserved.find((one) => one.ip === ip && one.lacksNodeName);
    const reason = (result.problem === 'address-unowned' && cause?.reason) || result.reason;
    const lacksHost = result.problem === 'address-unowned' || result.problem === 'address-not-here';
    const problem = lacksHost && sources.scaledToZero?.has(ip) ? 'address-without-pods' : result.problem;
    return [
      { ip, reason, problem, ...(lacksHost && awaitsPods(ip, sources) && { logsAfterS: POD_START_S }) },
    ];
  });
}

/** Whether none of the VIP's Services has a ready pod. */
function awaitsPods(ip: Ip, { planned, endpoints }: LocationSources): boolean {
  const counts = planned?.get(ip)?.services.map((key) => endpoints?.(key as ServiceKey, familyOf(ip)));
  return counts?.every((count) => count?.anywhere === 0) === true;
}

function whereIsAddress(ip: Ip, sources: LocationSources, service?: ServiceKey): VipLocation {
  const planned = sources.planned?.get(ip);
  const localStatus = sources.addresses.get(ip);
  const owner = sources.owners?.get(ip);
  const problem = problemOf(planned, localStatus, owner);
  if (planned?.kind === 'virtual') {
    const location = whereIsRouted(planned, problem, sources, service);
    return planned.isUnadvertised ? { ...location, isUnadvertised: true } : location;
  }
  const predecessor = sources.predecessorAt?.(ip);
  if (predecessor !== undefined && awaitsPredecessor(predecessor)) {
    const note = predecessorText(predecessor);
    if (predecessor.host === undefined) return { kind: 'unknown', reason: note };
    const by = predecessor.state === 'on-interface' ? '' : `by ${predecessor.name} `;
    return servedAt(`${by}${predecessorPlace(predecessor)}`, note);
  }
  const on = (host: string | undefined): VipLocation =>
    onFailingHost(ip, host, sources, service) ??
    servedAt(`on ${host}`, predecessor && predecessorText(predecessor));
  if (owner?.isInConflict)
    return { kind: 'no-host', reason: owner.reason ?? '', problem: 'address-conflict' };
  if (owner?.isSilent) return { kind: 'no-host', reason: owner.reason ?? '', problem: 'address-silent' };
  if (owner?.state === 'theirs') return on(owner.owner);
  // The VIP is on this host. That includes a VIP that another machine also claims, because this host keeps answering for it.
  if (localStatus?.state === 'held' || localStatus?.heldSinceMs !== undefined) return on(sources.host);
  if (localStatus !== undefined)
    return {
      kind: 'no-host',
      reason: localStatus.reason ?? owner?.reason ?? `${ip} is ${localStatus.state}`,
      problem,
    };
  if (sources.planned === undefined)
    return { kind: 'no-host', reason: 'waiting for the API server to list the Services and Nodes' };
  if (sources.owners === undefined) return { kind: 'no-host', reason: planned?.reason ?? '' };
  if (owner !== undefined) return { kind: 'no-host', reason: owner.reason ?? owner.state, problem };
  const reason = planned?.reason ?? sources.whyNoSubnet?.(ip);
  // The election gets a VIP last, after the allocation and the plan. On a busy host, that can take seconds.
  if (reason === undefined) return { kind: 'unknown', reason: OWNER_UNKNOWN_TEXT };
  return { kind: 'no-host', reason, problem: 'address-without-subnet' };
}

function servedAt(location: string, note: string | undefined): VipLocation {
  return { kind: 'served', location, ...(note && { note }) };
}

function onFailingHost(
  ip: Ip,
  owner: string | undefined,
  sources: LocationSources,
  service: ServiceKey | undefined,
): VipLocation | undefined {
  const hosts = sources.failingHostsOf?.(ip, owner, service);
  if (hosts !== undefined) {
    const kind = hosts.isByProbe ? 'failing-probe' : 'failing-host';
    return { kind, reason: `on a failing host: ${hosts.text}`, problem: 'address-not-forwarded' };
  }
  const fault = service && sources.failsProbe?.(ip, service);
  if (fault === 'everywhere')
    return {
      kind: 'unanswered',
      reason: 'announced, but gets no answer from the ready pods through any host',
    };
  if (owner === undefined || fault === undefined) return undefined;
  return { kind: 'failing-probe', reason: `on ${owner}, but does not answer probes through that host` };
}

function whereIsRouted(
  planned: PlannedVip,
  problem: UnservedCode | undefined,
  sources: LocationSources,
  service: ServiceKey | undefined,
): VipLocation {
  const { ip, placement, others, outage } = planned;
  const localStatus = sources.addresses.get(ip);
  const isHere = localStatus?.state === 'held';
  const reason = localStatus?.reason ?? planned.reason ?? `${ip} is ${localStatus?.state ?? 'adding'}`;
  if (!isHere) {
    if (others === 'none') return { kind: 'no-host', reason, problem };
    // This host lacks the VIP. If it should have it, the same fault may affect the other hosts, so do not assume that they serve it.
    const isUnknown = others === undefined || placement === 'here';
    if (isUnknown && outage === undefined) return { kind: 'unknown', reason, problem };
  }
  const idleReason = whyIdle(planned, sources);
  if (idleReason !== undefined) return { kind: 'idle', reason: idleReason };
  if (outage !== undefined) return { kind: 'no-host', reason: outage, problem };
  const unsent = isHere ? sources.whyUnsent?.(ip) : undefined;
  // No BGP peer gets the route from this host. With gossip, `outage` has already covered every cause but a prefix limit.
  if (unsent !== undefined && (unsent.isOverLimit || sources.owners === undefined))
    return { kind: others === 'none' ? 'no-host' : 'unsent', reason: unsent.reason };
  const note =
    planned.waitingHosts &&
    `another program has the BGP session on ${planned.waitingHosts}, and lbd cannot see its routes`;
  if (note && planned.areAllWaiting) return { kind: 'unsent', reason: note };
  if (isHere || others === 'serve')
    return onFailingHost(ip, undefined, sources, service) ?? servedAt(BY_ROUTING, note);
  // With gossip, no other host is known to serve the VIP yet. That is temporary, until this host has seen the other members.
  if (sources.owners !== undefined) return { kind: 'unknown', reason: `${reason}; ${NO_OTHER_TEXT}` };
  return { kind: 'left-to-others', reason: `${reason}; ${UNVERIFIED_TEXT}` };
}

/** Whether some of the VIPs are not known to be served, and all of those are of this kind. */
export function areUnservedOnlyAs(
  kind: 'idle' | 'left-to-others',
  locations: readonly VipLocation[],
): boolean {
  const unserved = locations.filter((each) => each.kind !== 'served');
  return unserved.length > 0 && unserved.every((each) => each.kind === kind);
}

/** Why the VIP is not known to be served; undefined if it is. */
export function whyUnserved(location: VipLocation): string | undefined {
  return location.kind === 'served' ? undefined : location.reason;
}

/** The problem code for a VIP that no host serves. Undefined for conflicts and kernel errors, which `addressProblems()` reports. */
function problemOf(
  planned: PlannedVip | undefined,
  localStatus: Pick<AddressStatus, 'state'> | undefined,
  owner: Pick<OwnerStatus, 'state'> | undefined,
): UnservedCode | undefined {
  const isUnowned = planned !== undefined && (isUnplaced(planned) || planned.outage !== undefined);
  if (isUnowned || owner?.state === 'nobody') return 'address-unowned';
  if (owner?.state === 'orphaned' || owner?.state === 'free') return 'address-moving';
  const isNotHere =
    localStatus?.state === 'no-interface' ||
    localStatus?.state === 'foreign' ||
    localStatus?.state === 'unserved';
  return isNotHere ? 'address-not-here' : undefined;
}

/** Whether a routed VIP has no eligible host. */
function isUnplaced({ placement, others }: PlannedVip): boolean {
  return others === 'none' && placement !== 'here';
}

/** The VIPs that no host can serve now, for Events and metrics. Layer 2 VIPs with gossip come from `unplacedLayer2Vips()`. */
export function unplacedVips(
  plan: VipPlan | undefined,
  virtual: { readonly presentVips: () => ReadonlySet<Ip> },
  bgp: LocationSources['bgp'],
  predecessorAt?: PredecessorLookup,
): readonly Pick<AddressStatus, 'ip' | 'reason'>[] {
  if (plan === undefined) return [];
  // No host may newly add a `kept` VIP, but this host still serves it if it already has it.
  const isServed = ({ ip, placement }: PlannedVip) => placement === 'kept' && virtual.presentVips().has(ip);
  const isInOutage = (address: PlannedVip) =>
    address.outage !== undefined && whyIdle(address, { bgp }) === undefined;
  const unplaced = routedVipsOf(plan)
    .filter((address) => (isUnplaced(address) && !isServed(address)) || isInOutage(address))
    .map(({ ip, reason, outage }) => ({ ip, reason: outage ?? reason }));
  return [...plan.unserved.filter(({ ip }) => !awaitsPredecessor(predecessorAt?.(ip))), ...unplaced];
}

const HAS_ENDPOINTS = { families: new Set<Family>(), text: undefined };

/** The IP families in which an announced Service has no endpoints, with a note for the status. */
export function withoutEndpoints(
  service: ServiceKey,
  addresses: readonly Ip[],
  endpoints: EndpointsOf | undefined,
  hasOldRules?: LocationSources['hasOldRules'],
): { readonly families: ReadonlySet<Family>; readonly text: string | undefined } {
  if (endpoints === undefined) return HAS_ENDPOINTS;
  // Fast path: every VIP has endpoints. This runs for thousands of Services.
  if (addresses.every((ip) => (endpoints(service, familyOf(ip))?.anywhere ?? 0) > 0)) return HAS_ENDPOINTS;
  const families = [...new Set(addresses.map(familyOf))];
  // The Service has no EndpointSlice. Do not say that connections fail, because a program on the hosts may serve it.
  if (families.every((family) => endpoints(service, family) === undefined))
    return { families: new Set(families), text: NO_SLICE_TEXT };
  const unserved = families.filter((family) => endpoints(service, family)?.anywhere === 0);
  const familyPrefix =
    unserved.length === families.length ? '' : `${unserved.map((each) => FAMILY_NAMES[each]).join()} `;
  const mayWork = addresses.some((ip) => hasOldRules?.(ip));
  const effect = mayWork ? "only kube-proxy's old rules may still reach a pod" : 'connections fail';
  const text = unserved.length === 0 ? undefined : `no ${familyPrefix}endpoint is ready, so ${effect}`;
  return { families: new Set(unserved), text };
}
