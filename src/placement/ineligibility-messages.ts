/** The texts that say why a host may not serve a VIP, for status, `explain`, Events and problems. In them, "it" is the host. */

import { selectorMistake } from '../lib/selector-mistakes.ts';
import { listNames } from '../lib/text/list-names.ts';
import { CONDITIONS, type Condition, type ConditionName } from './conditions.ts';
import { hasOnlyRulesFor } from './facts/forwarding.ts';
import { leavingOf } from './move-gate.ts';
import { allowsAnyNode, excludingSelector } from './node-choice.ts';
import { doubtOf, rankedHostOf, tierReasonOf } from './ranked-host.ts';
import type { HostState, NodeRules, Outage, TextContext, VipConstraints } from './types.ts';

const OLD_RULES_TEXT = 'the Service has no ready endpoint, so only its old rules may still reach a pod';

/** The sentence of a condition, without the names of the host and its Node. */
export function conditionText(name: ConditionName, vip: TextContext['vip'], nodeFault?: string): string {
  return CONDITIONS[name].text({ host: {}, vip, rules: {}, nodeFault });
}

/** The sentence of a condition that holds for this host. */
export function hostConditionText(
  name: ConditionName,
  host: TextContext['host'] & Pick<HostState, 'node'>,
  vip: TextContext['vip'],
  rules: Pick<NodeRules, 'faults' | 'labels'>,
): string {
  return CONDITIONS[name].text({ host, vip, rules, nodeFault: rules.faults.get(host.node) });
}

export function ineligibilityText(...[name, ...context]: Parameters<typeof hostConditionText>): string {
  const text = hostConditionText(name, ...context);
  return leavingOf(name) === undefined ? text : `${text}, and another host is eligible`;
}

/** Why a VIP that works does not move to a host. `nodeFault` is the entry of that host's Node in `NodeRules.faults`. */
export function objectionText(name: ConditionName, vip: TextContext['vip'], nodeFault?: string): string {
  return (CONDITIONS[name] as Condition).flawGroup?.text ?? conditionText(name, vip, nodeFault);
}

/** Why a host serves a VIP only as a last resort; undefined if nothing lowers its rank. */
export function lastResortText(
  host: Omit<HostState, 'isUsable'>,
  vip: VipConstraints,
  rules: NodeRules,
): string | undefined {
  const rankedHost = rankedHostOf(host, rules);
  const tierReason = tierReasonOf(vip, rankedHost);
  const name = tierReason ?? doubtOf(vip, rankedHost);
  if (name === undefined) return undefined;
  const nodeFault = rules.faults.get(host.node);
  const whyKept =
    tierReason === undefined && hasOnlyRulesFor(vip, host) ? OLD_RULES_TEXT : 'no better host is available';
  return `${CONDITIONS[name].text({ host, vip, rules, nodeFault, isServing: true })}, but ${whyKept}`;
}

export const OUTAGE_TEXTS: Readonly<Record<Outage, string>> = {
  'no-ipv6': 'IPv6 is disabled there',
  'no-link': 'it cannot create its interface for routed VIPs',
  'no-router': 'none of its BGP sessions is up',
};

/** Why no host may serve a VIP with node selectors. Lists the matching hosts, or all hosts if none matches. */
export function noSelectedHostText(
  hosts: readonly { readonly name: string; readonly node: string; readonly text: string }[],
  { choice }: Pick<VipConstraints, 'choice'>,
  { labels }: Pick<NodeRules, 'labels'>,
): string | undefined {
  if (choice !== undefined && labels !== undefined && !allowsAnyNode(choice, labels)) {
    const text = `no node matches ${choice.required.map(({ name }) => name).join(' and ')}`;
    const mistake = selectorMistake(
      choice.required.flatMap(({ anyOf }) => anyOf),
      labels,
    );
    return mistake === undefined ? text : `${text}; ${mistake}`;
  }
  const selected = hosts.filter(({ node }) => excludingSelector(choice, labels?.get(node)) === undefined);
  return noHostText((selected.length > 0 ? selected : hosts).map(({ name, text }) => [name, text]));
}

const MAX_NAMED_HOSTS = 3;

/** Why no host may serve a VIP, naming the first few hosts; undefined if `hosts` is empty. */
export function noHostText(hosts: Iterable<readonly [name: string, text: string]>): string | undefined {
  const lines = Array.from(hosts, ([name, text]) => `${name}: ${text}`).sort();
  return lines.length === 0 ? undefined : listNames(lines, MAX_NAMED_HOSTS, { separator: '; ' });
}
