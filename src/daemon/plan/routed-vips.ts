/** Decides whether this host serves each routed VIP, and explains the decision. Pure. */

import type { MemberView } from '../../election/explain.ts';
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
import type { MemberName, Wanted, WantedVip } from '../../election/types.ts';
import { outageOf } from '../../election/wire/member-tags.ts';
import { hashText } from '../../election/wire/rank.ts';
import type { DesiredRoutedVip } from '../../iface/routed/routed-types.ts';
import type { DesiredAddress } from '../../iface/types.ts';
import type { Service, ServiceKey } from '../../kube/types.ts';
import { FAMILY_BITS, type Family, familyOf, type Ip, type Prefix } from '../../lib/ip.ts';
import { noEligibleHostText, noLocalEndpointText } from '../messages/endpoint-messages.ts';
import type { VipRoute } from '../state/address-classifier.ts';
import type { WithdrawalInputs } from '../state/delayed-withdrawals.ts';
import type { EligibleHosts } from '../state/eligible-hosts.ts';

export type VirtualFacts = {
  readonly hosts: EligibleHosts;
  /** Whether gossip is on. Without it, the Nodes stand in for the other hosts, and this host takes every layer 2 VIP it can. */
  readonly gossips: boolean;
  /** Which nodes may serve each VIP. */
  readonly wanted: ReadonlyMap<Ip, WantedVip>;
  /** VIPs for which this host's kube-proxy is not ready, each with the reason. */
  readonly unready: ReadonlyMap<Ip, string> | undefined;
  readonly services: ReadonlyMap<ServiceKey, Service>;
  /** Whether the EndpointSlices and Nodes are listed. */
  readonly endpointsSynced: boolean;
  /** Per family, why lbd cannot yet tell a routed VIP from a layer 2 VIP in another host's subnet. Undefined once it can. */
  readonly whyNotReady: Readonly<Record<Family, string | undefined>>;
  /** Names the machine, such as a router, that this host would lose contact with by adding the IP. Undefined if there is none. */
  readonly needHere?: (ip: Ip) => string | undefined;
  /** Whether the VIP is configured on this host. */
  readonly isHeld?: (ip: Ip) => boolean;
  /** Whether to delay the VIP's withdrawal (`DelayedWithdrawals.keeps()`). Default: label changes take effect at once. */
  readonly keeps?: (ip: Ip, departure: WithdrawalInputs) => boolean;
};

const PREFERRED_SERVES = 'this host: a preferred host serves it, and the labels of Nodes are not known yet';

/** Decides whether this host serves a routed VIP. While an input is unknown, the host stays as it is (safety rule 10). */
export function decideVirtual(
  address: DesiredAddress,
  place: VipRoute,
  facts: VirtualFacts,
): DesiredRoutedVip {
  const { ip, services } = address;
  const isBound = services.some(
    (key) => facts.services.get(key as ServiceKey)?.externalTrafficPolicy === 'Local',
  );
  // A VIP that only some hosts serve needs a host route. With an aggregate, the other hosts would attract its traffic, too.
  const target = targetOf(ip, facts.wanted);
  const isAlone = isBound || target.rule !== undefined || target.choice?.isOfService === true;
  const route: Prefix = isAlone ? { network: ip, length: FAMILY_BITS[familyOf(ip)] } : place.route;
  const isKnown = facts.endpointsSynced || !isBound;
  const outage = isKnown && facts.hosts.isInOutage(target) && { outage: whyOut(target, facts.hosts) };
  const common = { ip, services, route, ...outage };
  const isHeld = facts.isHeld?.(ip) === true;
  const deciding = isHeld ? { ...facts, hosts: facts.hosts.withoutAbsent } : facts;
  const obstacle = deciding.hosts.ineligibilityHere(target);
  if (!isKnown)
    return { ...common, placement: 'unknown', reason: 'it is not known yet which hosts have endpoints' };
  if (obstacle === 'not-selected' && facts.hosts.snapshot.rules.labels === undefined)
    return { ...common, placement: 'unknown', reason: whyNotHere(obstacle, target, facts) };
  const until = keptUntil(target, obstacle, deciding);
  if (until !== undefined && obstacle !== undefined) {
    const reason = `${whyNotHere(obstacle, target, facts)}; it stays ${until}`;
    return { ...common, placement: 'here', reason, others: othersOf(target, facts), isLeaving: true };
  }
  const unsure = facts.whyNotReady[familyOf(ip)];
  if (obstacle !== undefined) {
    const others = othersOf(target, facts);
    if (others === 'none')
      return { ...common, placement: 'nowhere', reason: whyNowhere(target, facts.hosts), others };
    const why = whyNotHere(obstacle, target, facts);
    const reason = others === 'unknown' && unsure !== undefined ? `${why}; ${unsure}` : why;
    const isDrained = obstacle === 'drained' && { isDrained: true as const };
    return { ...common, placement: 'elsewhere', reason, others, ...isDrained };
  }
  const { self, rules } = facts.hosts.snapshot;
  const reluctance = lastResortText(self, target, rules);
  const others = othersOf(target, facts);
  const leaving = facts.hosts.awaitsRoute(target) && { isLeaving: true as const };
  if (target.rule !== undefined) {
    const reason = reluctance && `this host: ${reluctance}`;
    // A drained host that has just started may not have discovered the other hosts yet.
    if (self.isDrained && !isHeld && unsure !== undefined)
      return { ...common, placement: 'unknown', reason: unsure };
    // While no host passes the health check, the hosts that hold the VIP keep it.
    return failsCheck(target, self)
      ? { ...common, placement: 'kept', reason }
      : { ...common, placement: 'here', reason, others, ...leaving };
  }
  const need = facts.needHere?.(ip);
  const known = {
    isPooled: place.isInPool,
    isProtectedHere: need !== undefined,
    knowsSubnets: unsure === undefined,
  };
  const hesitation = holdReasonOf(known);
  if (hesitation === 'no-pool')
    return { ...common, placement: 'kept', reason: 'it is not in any pool or host subnet' };
  if (hesitation === 'needed-here')
    return { ...common, placement: 'kept', reason: `this host needs it: ${need}`, others };
  if (hesitation === 'too-early') return { ...common, placement: 'unknown', reason: unsure };
  if (rules.labels === undefined && !isHeld && facts.hosts.isServedByPreferred(target))
    return { ...common, placement: 'elsewhere', reason: PREFERRED_SERVES, others };
  const remark = isBound ? undefined : place.reason;
  const reason = reluctance === undefined ? remark : `this host: ${reluctance}`;
  return { ...common, placement: 'here', reason, others, ...leaving };
}

/** Describes how long this ineligible host keeps serving a VIP with node selectors. Undefined if it withdraws now. */
function keptUntil(
  target: VipConstraints,
  obstacle: Ineligibility | undefined,
  facts: VirtualFacts,
): string | undefined {
  if (target.choice === undefined || facts.keeps === undefined) return undefined;
  const { hosts, gossips } = facts;
  const isOfLabels = obstacle === 'not-selected' || obstacle === 'not-preferred';
  const isAble = obstacle !== undefined && hosts.couldServeHere(target);
  const awaitsSuccessor = isAble && gossips && hosts.awaitsOthers(target);
  const isKept = facts.keeps(target.ip, {
    ineligibility: isOfLabels && !hosts.snapshot.self.isDrained ? obstacle : obstacle && 'reluctant',
    isHeld: isAble && facts.isHeld?.(target.ip) === true,
    awaitsSuccessor,
    hasPreferredHost: hosts.hasPreferredHost(target),
  });
  if (!isKept) return undefined;
  return awaitsSuccessor
    ? 'until an eligible host confirms that it serves it'
    : 'until routers have had time to switch to other hosts';
}

/** Whether other hosts serve the routed VIP. */
function othersOf(
  target: VipConstraints,
  { hosts, gossips, whyNotReady }: VirtualFacts,
): NonNullable<DesiredRoutedVip['others']> {
  const isServed = hosts.isServedByOthers(target);
  if (isServed === undefined) return 'unknown';
  if (!isServed) {
    // A host that has just started may not know all members. But if there is no endpoint, none of them serves the VIP.
    const isSure = whyNotReady[familyOf(target.ip)] === undefined || target.nodes?.size === 0;
    return isSure ? 'none' : 'unknown';
  }
  // A Node does not show whether lbd runs there or is drained. And while the subnets are unknown here, they may be elsewhere.
  return gossips && whyNotReady[familyOf(target.ip)] === undefined ? 'serve' : 'unknown';
}

/** Explains why this host does not serve a VIP, with details such as the endpoints' nodes or kube-proxy's response. */
export function whyNotHere(
  obstacle: Ineligibility,
  target: VipConstraints,
  { hosts, unready }: Pick<VirtualFacts, 'hosts' | 'unready'>,
): string {
  const { ip, nodes } = target;
  if (obstacle === 'no-endpoint' && nodes !== undefined) return noLocalEndpointText(nodes);
  const answer = obstacle === 'not-ready' ? unready?.get(ip) : undefined;
  return answer ?? `this host: ${wordsOf(obstacle, hosts.snapshot.self, target, hosts)}`;
}

export function targetOf(ip: Ip, wanted: ReadonlyMap<Ip, WantedVip>): VipConstraints {
  const { nodes, rule, choice } = wanted.get(ip) ?? {};
  return { ip, nodes, rule, choice, hash: nodes === undefined ? 0 : hashText(ip) };
}

/** The part of a `VipPlan` that explains its routed VIPs. */
type Decided = {
  readonly hosts: EligibleHosts;
  readonly wanted: Pick<Wanted, 'addresses'>;
  readonly addresses: readonly DesiredRoutedVip[];
};

/**
 * Lists each host and whether it serves a routed VIP, for `lbctl explain`; serving hosts first. `whyIdle`: why no router gets the
 * route. `failure`: why this host cannot add the VIP. `isHeld`: this host has the VIP.
 */
export function membersOfVirtual(
  ip: Ip,
  plan: Decided | undefined,
  whyIdle?: string,
  { failure, isHeld = false }: { readonly failure?: string | undefined; readonly isHeld?: boolean } = {},
): readonly MemberView[] {
  if (plan === undefined) return [];
  const target = targetOf(ip, plan.wanted.addresses);
  const { self, rules } = plan.hosts.snapshot;
  const here = plan.addresses.find((address) => address.ip === ip);
  // For `unknown` and `kept`, this host does not add the VIP but keeps serving it if present. Other hosts cannot see why.
  const hesitates = here?.placement === 'unknown' || here?.placement === 'kept';
  const keeps = hesitates && isHeld;
  const waits = hesitates && !keeps ? here.reason : failure;
  const views = plan.hosts.ineligibilities(target).map(([host, obstacle]): MemberView => {
    if (host === self && obstacle !== undefined && here?.placement === 'here')
      return {
        name: host.name as MemberName,
        role: 'owner',
        rank: 0,
        reason: `it serves the VIP for now (${here.reason})`,
      };
    const name = host.name as MemberName;
    const why = obstacle === undefined ? undefined : wordsOf(obstacle, host, target, plan.hosts);
    const reason = why ?? (host === self ? waits : undefined);
    if (reason !== undefined) return { name, role: 'ineligible', rank: undefined, reason };
    const failing = failsCheck(target, host) && { isFailing: true as const };
    const inVain = whyIdle ?? outageWords(host, target, plan.hosts);
    if (inVain !== undefined) return { name, role: 'candidate', rank: 0, reason: inVain, ...failing };
    const reluctance =
      keeps && host === self && !failing
        ? `it keeps the VIP, but would not add it now (${here.reason})`
        : lastResortText(host, target, rules);
    // Only the host itself knows whether it held the VIP when its health check began to fail.
    const serves =
      failing && host !== self ? 'it serves the VIP only if it already had it' : 'it serves the VIP';
    const remark = reluctance ?? preferenceText(host, target, rules);
    return {
      name,
      role: 'owner',
      rank: 0,
      reason: remark === undefined ? serves : `${serves}: ${remark}`,
      ...failing,
    };
  });
  const isOut = ({ role }: MemberView) => Number(role === 'ineligible');
  return views.sort((left, right) => isOut(left) - isOut(right) || (left.name < right.name ? -1 : 1));
}

/** Explains why no host serves a VIP. */
function whyNowhere(target: VipConstraints, hosts: EligibleHosts): string {
  return sharedText(target, hosts, 'nowhere', () => {
    const { nodes } = target;
    const named = hosts.ineligibilities(target, true).flatMap(([host, obstacle]) => {
      return obstacle === undefined ? [] : [{ ...host, text: wordsOf(obstacle, host, target, hosts) }];
    });
    const why = [
      nodes && noEligibleHostText(nodes),
      noSelectedHostText(named, target, hosts.snapshot.rules),
    ].filter((text) => text !== undefined);
    return ['no host is eligible now', ...why].join(': ');
  });
}

/** Explains why no traffic reaches the hosts that serve a VIP. */
function whyOut(target: VipConstraints, hosts: EligibleHosts): string {
  return sharedText(target, hosts, `out ${hosts.snapshot.classes?.get(target.ip)?.key}`, () => {
    const named = hosts.ineligibilities(target, true).flatMap(([host, obstacle]) => {
      const words = obstacle === undefined ? outageWords(host, target, hosts) : undefined;
      return words === undefined ? [] : [[host.name, words] as const];
    });
    return `no eligible host can serve it: ${noHostText(named)}`;
  });
}

function outageWords(host: HostState, target: VipConstraints, hosts: EligibleHosts): string | undefined {
  const outage = outageOf(host.tags, familyOf(target.ip));
  if (outage !== undefined) return OUTAGE_TEXTS[outage];
  return hosts.advertisesToNoPeer(host, target) ? 'it advertises the route to no BGP peer' : undefined;
}

/** Caches a message per node set, selector or `[[address]]`, because thousands of VIPs can share it. */
function sharedText(
  { nodes, rule, choice }: VipConstraints,
  hosts: EligibleHosts,
  topic: string,
  make: () => string,
): string {
  if (nodes !== undefined && choice !== undefined) return make();
  const group = rule ?? nodes ?? choice;
  const known = texts.get(hosts) ?? new Map<typeof group, Record<string, string>>();
  texts.set(hosts, known);
  const byTopic = known.get(group) ?? {};
  known.set(group, byTopic);
  byTopic[topic] ??= make();
  return byTopic[topic];
}

const texts = new WeakMap<
  EligibleHosts,
  Map<VipConstraints['rule' | 'nodes' | 'choice'], Record<string, string>>
>();

function wordsOf(
  obstacle: Ineligibility,
  host: HostState,
  address: VipConstraints,
  hosts: EligibleHosts,
): string {
  return ineligibilityText(obstacle, { host, address, rules: hosts.snapshot.rules, whyGone: host.whyGone });
}
