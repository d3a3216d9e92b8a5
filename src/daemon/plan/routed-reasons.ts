/** Words the decisions about routed VIPs for people. Pure. */

import type { DesiredRoutedVip } from '../../iface/routed/routed-types.ts';
import { familyOf, type Ip } from '../../lib/ip.ts';
import type { ConditionName } from '../../placement/conditions.ts';
import { outageOf } from '../../placement/facts/routes.ts';
import {
  ineligibilityText,
  lastResortText,
  noHostText,
  noSelectedHostText,
  OUTAGE_TEXTS,
  objectionText,
} from '../../placement/ineligibility-messages.ts';
import type { EligibleHosts } from '../../placement/routed/eligible-hosts.ts';
import type { Refusal } from '../../placement/routed/route-gate.ts';
import type { RouteDecision } from '../../placement/routed/route-types.ts';
import type { HostState, VipConstraints } from '../../placement/types.ts';
import { noEligibleHostText, noLocalEndpointText } from '../messages/endpoint-messages.ts';

type TextInputs = {
  readonly hosts: EligibleHosts;
  /** VIPs for which this host's kube-proxy is not ready, each with the reason. */
  readonly unready: ReadonlyMap<Ip, string> | undefined;
  readonly others: DesiredRoutedVip['others'];
  readonly whyModeUnknown: string | undefined;
  /** The machine at the VIP that this host depends on. */
  readonly protectedPeer: string | undefined;
  /** Why the VIP does not use its pool's aggregate. */
  readonly routeRemark: string | undefined;
};

const HELD_BACK = 'it does not move to this host';

/** Explains what this host does with a routed VIP. Undefined if it serves the VIP, and there is nothing to add. */
export function decisionText(
  decision: RouteDecision,
  vip: VipConstraints,
  inputs: TextInputs,
): string | undefined {
  const { hosts, others, whyModeUnknown } = inputs;
  switch (decision.kind) {
    case 'eligible':
    case 'on-trial':
    case 'returned':
    case 'check-fails': {
      const note = lastResortText(hosts.snapshot.self, vip, hosts.snapshot.rules);
      return note === undefined ? inputs.routeRemark : `this host: ${note}`;
    }
    case 'endpoints-unknown':
      return 'it is not known yet which hosts have endpoints';
    case 'labels-unknown':
      return whyNotHere('not-selected', vip, inputs);
    case 'mode-unknown':
      return whyModeUnknown;
    case 'no-pool':
      return 'it is not in any pool or host subnet';
    case 'needed-here':
      return `this host needs it: ${inputs.protectedPeer}`;
    case 'target-refused':
      return `it does not move to ${decision.refusal.host.name}: ${refusalText(decision.refusal, vip, hosts)}`;
    case 'awaits-successor':
      return `${whyNotHere(decision.ineligibility, vip, inputs)}; it stays until an eligible host confirms that it serves it`;
    case 'delayed':
      return `${whyNotHere(decision.ineligibility, vip, inputs)}; it stays until routers have had time to switch to other hosts`;
    case 'ineligible': {
      if (others === 'none') return whyUnplaced(vip, hosts);
      const why = whyNotHere(decision.ineligibility, vip, inputs);
      return others === 'unknown' && whyModeUnknown !== undefined ? `${why}; ${whyModeUnknown}` : why;
    }
    case 'refused':
      return `${HELD_BACK}: ${refusalText(decision.refusal, vip, hosts)}`;
    case 'no-router':
      return `${HELD_BACK}: no router would get its route now`;
    case 'testing':
      return `${HELD_BACK}: it is repeating its forwarding test`;
    case 'preferred-serves':
      return 'this host: a preferred host serves it, and the labels of Nodes are not known yet';
  }
}

export function refusalText({ host, objection }: Refusal, vip: VipConstraints, hosts: EligibleHosts): string {
  return objectionText(objection, vip, hosts.snapshot.rules.faults.get(host.node));
}

/** Explains why this host does not serve a VIP, with details such as the endpoints' nodes or kube-proxy's response. */
export function whyNotHere(
  ineligibility: ConditionName,
  target: VipConstraints,
  { hosts, unready }: Pick<TextInputs, 'hosts' | 'unready'>,
): string {
  const { ip, nodes } = target;
  if (ineligibility === 'no-endpoint' && nodes !== undefined) return noLocalEndpointText(nodes);
  const proxyResponse = ineligibility === 'proxy-unready' ? unready?.get(ip) : undefined;
  return (
    proxyResponse ??
    `this host: ${ineligibilityText(ineligibility, hosts.snapshot.self, target, hosts.snapshot.rules)}`
  );
}

/** Explains why no host serves a VIP. */
function whyUnplaced(target: VipConstraints, hosts: EligibleHosts): string {
  return cachedText(target, hosts, 'nowhere', () => {
    const { nodes } = target;
    const hostReasons = hosts.ineligibilities(target, true).flatMap(([host, ineligibility]) => {
      return ineligibility === undefined
        ? []
        : [{ ...host, text: ineligibilityText(ineligibility, host, target, hosts.snapshot.rules) }];
    });
    const why = [
      nodes && noEligibleHostText(nodes),
      noSelectedHostText(hostReasons, target, hosts.snapshot.rules),
    ].filter((text) => text !== undefined);
    return ['no host is eligible now', ...why].join(': ');
  });
}

/** Explains why no traffic reaches the hosts that serve a VIP. */
export function whyUnreachable(target: VipConstraints, hosts: EligibleHosts): string {
  return cachedText(target, hosts, `out ${hosts.snapshot.routeClasses?.get(target.ip)?.key}`, () => {
    const hostReasons = hosts.ineligibilities(target, true).flatMap(([host, ineligibility]) => {
      const text = ineligibility === undefined ? outageText(host, target, hosts) : undefined;
      return text === undefined ? [] : [[host.name, text] as const];
    });
    return `no eligible host can serve it: ${noHostText(hostReasons)}`;
  });
}

export function outageText(
  host: HostState,
  target: VipConstraints,
  hosts: EligibleHosts,
): string | undefined {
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
