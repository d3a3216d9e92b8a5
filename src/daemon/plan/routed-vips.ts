/** Decides whether this host serves each routed VIP, and explains the decision. Pure. */

import type { MemberView } from '../../election/explain.ts';
import type { Facts } from '../../election/facts/facts.ts';
import { outageOf } from '../../election/facts/routes.ts';
import {
  failsCheck,
  type HostState,
  holdReasonOf,
  type Ineligibility,
  type VipConstraints,
} from '../../election/ownership/ineligibility.ts';
import {
  ineligibilityText,
  lastResortText,
  noHostText,
  noSelectedHostText,
  OUTAGE_TEXTS,
  preferenceText,
} from '../../election/ownership/ineligibility-messages.ts';
import { MAX_TEST_WAIT_MS, type Objection } from '../../election/ownership/move-gate.ts';
import { hasPreferences } from '../../election/ownership/node-choice.ts';
import type { MemberName, Wanted, WantedVip } from '../../election/types.ts';
import type { DesiredRoutedVip } from '../../iface/routed/routed-types.ts';
import type { DesiredAddress } from '../../iface/types.ts';
import type { Service, ServiceKey } from '../../kube/types.ts';
import { type Family, familyOf, hostPrefixOf, type Ip, type Prefix } from '../../lib/ip.ts';
import { noEligibleHostText, noLocalEndpointText } from '../messages/endpoint-messages.ts';
import type { VipRoute } from '../state/address-classifier.ts';
import type { WithdrawalInputs } from '../state/delayed-withdrawals.ts';
import type { EligibleHosts } from './eligible-hosts.ts';

export type RoutedInputs = {
  readonly hosts: EligibleHosts;
  /** Whether gossip is on. Without it, each Node counts as another host, and this host takes every layer 2 VIP that it can. */
  readonly hasGossip: boolean;
  /** Which nodes may serve each VIP. */
  readonly wanted: ReadonlyMap<Ip, WantedVip>;
  /** VIPs for which this host's kube-proxy is not ready, each with the reason. */
  readonly unready: ReadonlyMap<Ip, string> | undefined;
  readonly services: ReadonlyMap<ServiceKey, Service>;
  /** Whether the EndpointSlices and Nodes are listed. */
  readonly endpointsSynced: boolean;
  /** Whether this host may act on a VIP's saved endpoints until then. */
  readonly hasSavedEndpoints?: ((ip: Ip) => boolean) | undefined;
  /** Per IP family, why lbd does not know yet which VIPs are routed: a VIP may be in another host's subnet. Undefined once it knows. */
  readonly whyModeUnknown: Readonly<Record<Family, string | undefined>>;
  /** Names the machine, such as a router, that uses the IP and that this host depends on. Adding the IP would make it unreachable. */
  readonly protectedPeerAt?: (ip: Ip) => string | undefined;
  /** Whether the VIP is configured on this host. */
  readonly isHeld?: (ip: Ip) => boolean;
  /** Whether to keep serving a VIP for a while after a label change made this host ineligible. Default: withdraw at once. */
  readonly delaysWithdrawal?: (ip: Ip, departure: WithdrawalInputs) => boolean;
  /** Whether this host has just repeated its forwarding test. If not, the call starts one. Default: true. */
  readonly isTested?: (family: Family, maxWaitMs: number) => boolean;
  /** What this host has gossiped about its routed VIPs so far. */
  readonly ownFacts?: Facts;
};

const PREFERRED_HOST_REASON =
  'this host: a preferred host serves it, and the labels of Nodes are not known yet';

/** Flaws that keep a VIP from returning to a host, but are no reason to withdraw one that it serves. */
const MAY_STILL_FORWARD: ReadonlySet<Objection> = new Set(['node-not-ready', 'kube-proxy-down']);

/** Decides whether this host serves a routed VIP. While an input is unknown, it neither adds nor removes the VIP (safety rule 10). */
export function placeRoutedVip(
  address: DesiredAddress,
  routeInfo: VipRoute,
  inputs: RoutedInputs,
): DesiredRoutedVip {
  const { ip, services } = address;
  const needsLocalEndpoint = services.some(
    (key) => inputs.services.get(key as ServiceKey)?.externalTrafficPolicy === 'Local',
  );
  // A VIP that only some hosts serve needs a host route. With an aggregate, the other hosts would attract its traffic, too.
  const target = constraintsOf(ip, inputs.wanted);
  const needsHostRoute =
    needsLocalEndpoint || target.rule !== undefined || target.choice?.isOfService === true;
  const route: Prefix = needsHostRoute ? hostPrefixOf(ip) : routeInfo.route;
  const areEndpointsKnown =
    inputs.endpointsSynced || !needsLocalEndpoint || inputs.hasSavedEndpoints?.(ip) === true;
  const outage = areEndpointsKnown &&
    inputs.hosts.isInOutage(target) && { outage: whyUnreachable(target, inputs.hosts) };
  const common = { ip, services, route, ...outage };
  const isHeld = inputs.isHeld?.(ip) === true;
  const effectiveInputs = isHeld ? { ...inputs, hosts: inputs.hosts.withoutAbsent } : inputs;
  const ineligibility = effectiveInputs.hosts.ineligibilityHere(target);
  if (!areEndpointsKnown)
    return { ...common, placement: 'unknown', reason: 'it is not known yet which hosts have endpoints' };
  if (ineligibility === 'not-selected' && inputs.hosts.snapshot.rules.labels === undefined)
    return { ...common, placement: 'unknown', reason: whyNotHere(ineligibility, target, inputs) };
  const refusal = isHeld ? refusalOf(ineligibility, target, effectiveInputs.hosts) : undefined;
  const untilText = delayTextOf(target, refusal ? undefined : ineligibility, effectiveInputs);
  if (refusal !== undefined) {
    const reason = `it does not move to ${refusal.host.name}: ${inputs.hosts.refusalText(refusal, target)}`;
    return { ...common, placement: 'here', reason, others: otherHostsServe(target, inputs) };
  }
  if (untilText !== undefined && ineligibility !== undefined) {
    const reason = `${whyNotHere(ineligibility, target, inputs)}; it stays ${untilText}`;
    return { ...common, placement: 'here', reason, others: otherHostsServe(target, inputs), isLeaving: true };
  }
  const modeUnknownReason = inputs.whyModeUnknown[familyOf(ip)];
  if (ineligibility !== undefined) {
    const others = otherHostsServe(target, inputs);
    if (others === 'none')
      return { ...common, placement: 'nowhere', reason: whyUnplaced(target, inputs.hosts), others };
    const why = whyNotHere(ineligibility, target, inputs);
    const reason =
      others === 'unknown' && modeUnknownReason !== undefined ? `${why}; ${modeUnknownReason}` : why;
    const isDrained = ineligibility === 'drained' && { isDrained: true as const };
    return { ...common, placement: 'elsewhere', reason, others, ...isDrained };
  }
  const { self, rules } = inputs.hosts.snapshot;
  const priorityNote = lastResortText(self, target, rules);
  const others = otherHostsServe(target, inputs);
  const leaving = inputs.hosts.awaitsBetterHost(target) && { isLeaving: true as const };
  if (target.rule !== undefined) {
    const reason = priorityNote && `this host: ${priorityNote}`;
    // A drained host adds the VIP only as a last resort. Just after its start it may not know the other hosts yet, so it waits.
    if (self.isDrained && !isHeld && modeUnknownReason !== undefined)
      return { ...common, placement: 'unknown', reason: modeUnknownReason };
    // While no host passes the health check, the hosts that hold the VIP keep it.
    return failsCheck(target, self)
      ? { ...common, placement: 'kept', reason }
      : { ...common, placement: 'here', reason, others, ...leaving };
  }
  const protectedPeer = inputs.protectedPeerAt?.(ip);
  const holdInputs = {
    isPooled: routeInfo.isInPool,
    isProtectedHere: protectedPeer !== undefined,
    knowsSubnets: modeUnknownReason === undefined,
  };
  const holdReason = holdReasonOf(holdInputs);
  if (holdReason === 'no-pool')
    return { ...common, placement: 'kept', reason: 'it is not in any pool or host subnet' };
  if (holdReason === 'needed-here')
    return { ...common, placement: 'kept', reason: `this host needs it: ${protectedPeer}`, others };
  const holdBack = hasPreferences(target.choice) && holdBackOf(target, isHeld, inputs);
  if (holdBack) return { ...common, ...holdBack, placement: 'elsewhere', others };
  if (holdReason === 'too-early') return { ...common, placement: 'unknown', reason: modeUnknownReason };
  if (rules.labels === undefined && !isHeld && inputs.hosts.isServedByPreferred(target))
    return { ...common, placement: 'elsewhere', reason: PREFERRED_HOST_REASON, others };
  const remark = needsLocalEndpoint ? undefined : routeInfo.reason;
  const reason = priorityNote === undefined ? remark : `this host: ${priorityNote}`;
  return { ...common, placement: 'here', reason, others, ...leaving };
}

/** Why this host keeps a VIP that works here, although it ranks below other hosts. */
function refusalOf(ineligibility: Ineligibility | undefined, target: VipConstraints, hosts: EligibleHosts) {
  if (ineligibility === 'yields') return hosts.objectionToYielding(target);
  const refusal = ineligibility === 'not-preferred' ? hosts.objectionToFailback(target) : undefined;
  return refusal?.host === hosts.snapshot.self ? undefined : refusal;
}

/**
 * Routers send traffic to a host as soon as it advertises. So a preferred host that returns, or a standby that steps in, passes the
 * gate first, unless no other host would serve the VIP.
 */
function holdBackOf(
  target: VipConstraints,
  isHeld: boolean,
  { hosts, isTested, ownFacts = {}, whyModeUnknown }: RoutedInputs,
) {
  const { self } = hosts.snapshot;
  const holdBack = (heldBack: 'waits' | 'refused', why: string) => ({
    heldBack,
    reason: `it does not move to this host: ${why}`,
  });
  const family = familyOf(target.ip);
  const isFailback = hosts.fallbackHosts(target).length > 0;
  const isServing = hosts.gossipsServing({ ...self, facts: ownFacts }, target);
  // The VIP may still be here from before a failure of the BGP sessions or of lbd.
  if (isFailback) {
    const refusal = hosts.objectionToFailback(target);
    // Standbys confirm node selectors, not VIPs. One that serves only a `Local` Service without a pod here looks like a fallback too.
    const isEstablished = isHeld && isServing && whyModeUnknown[family] === undefined;
    const isTolerated = isEstablished && refusal !== undefined && MAY_STILL_FORWARD.has(refusal.objection);
    if (refusal?.host === self && !isTolerated)
      return holdBack('refused', hosts.refusalText(refusal, target));
    // Through a short failure, a router may retain the route (graceful restart). A new session without the route would withdraw it.
    const isDown = isHeld ? self.facts.outage === 'no-router' : hosts.reachOf(self, target) === 'down';
    if (isDown) return holdBack('waits', 'no router would get its route now');
  }
  // Holding a new VIP back would tell the standbys that this host no longer serves the others with the same selectors.
  if (isServing) return undefined;
  if (isHeld) {
    // The test runs beside the route. If it fails, the gate above removes the VIP.
    if (isFailback) isTested?.(family, Number.POSITIVE_INFINITY);
    return undefined;
  }
  const objection = hosts.objectionToJoining(target);
  if (objection !== undefined)
    return holdBack('refused', hosts.refusalText({ host: self, objection }, target));
  const servers = hosts.confirmedHosts(target);
  const maxWaitMs = servers.every(({ isDrained }) => isDrained) ? MAX_TEST_WAIT_MS : Number.POSITIVE_INFINITY;
  const isTesting = servers.length > 0 && isTested?.(family, maxWaitMs) === false;
  return isTesting ? holdBack('waits', 'it is repeating its forwarding test') : undefined;
}

/** After a label change, this host may keep serving a VIP for a while. Returns a text that says until when, or undefined if not. */
function delayTextOf(
  target: VipConstraints,
  ineligibility: Ineligibility | undefined,
  inputs: RoutedInputs,
): string | undefined {
  if (target.choice === undefined || inputs.delaysWithdrawal === undefined) return undefined;
  const { hosts, hasGossip } = inputs;
  const isDueToLabels = ineligibility === 'not-selected' || ineligibility === 'not-preferred';
  const canServe = ineligibility !== undefined && hosts.couldServeHere(target);
  const awaitsSuccessor = canServe && hasGossip && hosts.awaitsSuccessor(target);
  const isKept = inputs.delaysWithdrawal(target.ip, {
    ineligibility:
      isDueToLabels && !hosts.snapshot.self.isDrained ? ineligibility : ineligibility && 'reluctant',
    isHeld: canServe && inputs.isHeld?.(target.ip) === true,
    awaitsSuccessor,
    hasPreferredHost: hosts.hasPreferredHost(target),
  });
  if (!isKept) return undefined;
  return awaitsSuccessor
    ? 'until an eligible host confirms that it serves it'
    : 'until routers have had time to switch to other hosts';
}

function otherHostsServe(
  target: VipConstraints,
  { hosts, hasGossip, whyModeUnknown }: RoutedInputs,
): NonNullable<DesiredRoutedVip['others']> {
  const isServed = hosts.isServedByOthers(target);
  if (isServed === undefined) return 'unknown';
  if (!isServed) {
    // No known host serves the VIP. Just after startup, an unknown host might, unless the VIP has no endpoints at all.
    const isSure = whyModeUnknown[familyOf(target.ip)] === undefined || target.nodes?.size === 0;
    return isSure ? 'none' : 'unknown';
  }
  // Another host is eligible. Only gossip shows that lbd runs there. While subnets are unknown, that host may be waiting too.
  return hasGossip && whyModeUnknown[familyOf(target.ip)] === undefined ? 'serve' : 'unknown';
}

/** Explains why this host does not serve a VIP, with details such as the endpoints' nodes or kube-proxy's response. */
export function whyNotHere(
  ineligibility: Ineligibility,
  target: VipConstraints,
  { hosts, unready }: Pick<RoutedInputs, 'hosts' | 'unready'>,
): string {
  const { ip, nodes } = target;
  if (ineligibility === 'no-endpoint' && nodes !== undefined) return noLocalEndpointText(nodes);
  const proxyResponse = ineligibility === 'not-ready' ? unready?.get(ip) : undefined;
  return (
    proxyResponse ?? `this host: ${ineligibilityTextOf(ineligibility, hosts.snapshot.self, target, hosts)}`
  );
}

export function constraintsOf(ip: Ip, wanted: ReadonlyMap<Ip, WantedVip>): VipConstraints {
  const { nodes, clusterServices, rule, choice } = wanted.get(ip) ?? {};
  return { ip, nodes, clusterServices, rule, choice };
}

/** The part of a `VipPlan` that explains its routed VIPs. */
type RoutedPlan = {
  readonly hosts: EligibleHosts;
  readonly wanted: Pick<Wanted, 'addresses'>;
  readonly addresses: readonly DesiredRoutedVip[];
};

/**
 * Lists all hosts for `lbctl explain`, and whether each serves a routed VIP. Serving hosts come first. `whyIdle` says why no router
 * gets the route. `failure` says why this host cannot add the VIP.
 */
export function membersOfRoutedVip(
  ip: Ip,
  plan: RoutedPlan | undefined,
  whyIdle?: string,
  { failure, isHeld = false }: { readonly failure?: string | undefined; readonly isHeld?: boolean } = {},
): readonly MemberView[] {
  if (plan === undefined) return [];
  const target = constraintsOf(ip, plan.wanted.addresses);
  const { self, rules } = plan.hosts.snapshot;
  const plannedVip = plan.addresses.find((address) => address.ip === ip);
  // This host keeps the VIP if it has it, but would not add it. Other hosts do not know the reason.
  const isDeclined = plannedVip?.placement === 'unknown' || plannedVip?.placement === 'kept';
  const isKept = isDeclined && isHeld;
  const declineReason = (isDeclined && !isKept) || plannedVip?.heldBack ? plannedVip.reason : failure;
  const views = plan.hosts.ineligibilities(target).map(([host, ineligibility]): MemberView => {
    if (host === self && ineligibility !== undefined && plannedVip?.placement === 'here')
      return {
        name: host.name as MemberName,
        role: 'owner',
        rank: 0,
        reason: `it serves the VIP for now (${plannedVip.reason})`,
      };
    const name = host.name as MemberName;
    const why =
      ineligibility === undefined ? undefined : ineligibilityTextOf(ineligibility, host, target, plan.hosts);
    const reason = why ?? (host === self ? declineReason : undefined);
    if (reason !== undefined) return { name, role: 'ineligible', rank: undefined, reason };
    const failing = failsCheck(target, host) && { isFailing: true as const };
    const idleReason = whyIdle ?? outageText(host, target, plan.hosts);
    if (idleReason !== undefined) return { name, role: 'candidate', rank: 0, reason: idleReason, ...failing };
    const priorityNote =
      isKept && host === self && !failing
        ? `it keeps the VIP, but would not add it now (${plannedVip.reason})`
        : lastResortText(host, target, rules);
    // A host whose health check fails serves the VIP only if it already held it. For another host, lbd does not know whether it did.
    const serves =
      failing && host !== self ? 'it serves the VIP only if it already had it' : 'it serves the VIP';
    const remark = priorityNote ?? preferenceText(host, target, rules);
    return {
      name,
      role: 'owner',
      rank: 0,
      reason: remark === undefined ? serves : `${serves}: ${remark}`,
      ...failing,
    };
  });
  const ineligibleLast = ({ role }: MemberView) => Number(role === 'ineligible');
  return views.sort(
    (left, right) => ineligibleLast(left) - ineligibleLast(right) || (left.name < right.name ? -1 : 1),
  );
}

/** Explains why no host serves a VIP. */
function whyUnplaced(target: VipConstraints, hosts: EligibleHosts): string {
  return cachedText(target, hosts, 'nowhere', () => {
    const { nodes } = target;
    const hostReasons = hosts.ineligibilities(target, true).flatMap(([host, ineligibility]) => {
      return ineligibility === undefined
        ? []
        : [{ ...host, text: ineligibilityTextOf(ineligibility, host, target, hosts) }];
    });
    const why = [
      nodes && noEligibleHostText(nodes),
      noSelectedHostText(hostReasons, target, hosts.snapshot.rules),
    ].filter((text) => text !== undefined);
    return ['no host is eligible now', ...why].join(': ');
  });
}

/** Explains why no traffic reaches the hosts that serve a VIP. */
function whyUnreachable(target: VipConstraints, hosts: EligibleHosts): string {
  return cachedText(target, hosts, `out ${hosts.snapshot.routeClasses?.get(target.ip)?.key}`, () => {
    const hostReasons = hosts.ineligibilities(target, true).flatMap(([host, ineligibility]) => {
      const text = ineligibility === undefined ? outageText(host, target, hosts) : undefined;
      return text === undefined ? [] : [[host.name, text] as const];
    });
    return `no eligible host can serve it: ${noHostText(hostReasons)}`;
  });
}

function outageText(host: HostState, target: VipConstraints, hosts: EligibleHosts): string | undefined {
  const outage = outageOf(host.facts, familyOf(target.ip));
  if (outage !== undefined) return OUTAGE_TEXTS[outage];
  return hosts.advertisesToNoPeer(host, target) ? 'it advertises the route to no BGP peer' : undefined;
}

/** Caches an explanation, because thousands of VIPs may need it. VIPs with the same nodes, selector or `[[address]]` share one. */
function cachedText(
  { nodes, rule, choice }: VipConstraints,
  hosts: EligibleHosts,
  topic: string,
  buildText: () => string,
): string {
  if (nodes !== undefined && choice !== undefined) return buildText();
  const group = rule ?? nodes ?? choice;
  const byGroup = textCache.get(hosts) ?? new Map<typeof group, Record<string, string>>();
  textCache.set(hosts, byGroup);
  const byTopic = byGroup.get(group) ?? {};
  byGroup.set(group, byTopic);
  byTopic[topic] ??= buildText();
  return byTopic[topic];
}

const textCache = new WeakMap<
  EligibleHosts,
  Map<VipConstraints['rule' | 'nodes' | 'choice'], Record<string, string>>
>();

function ineligibilityTextOf(
  ineligibility: Ineligibility,
  host: HostState,
  address: VipConstraints,
  hosts: EligibleHosts,
): string {
  return ineligibilityText(ineligibility, {
    host,
    address,
    rules: hosts.snapshot.rules,
    whyGone: host.whyGone,
    doubt: hosts.doubtOf(host, address),
  });
}
