/** The texts that say why a host may not serve a VIP, for status, `explain`, Events and problems. In them, "it" is the host. */

import { FAMILY_NAMES, familyOf } from '../lib/ip.ts';
import { selectorMistake } from '../lib/selector-mistakes.ts';
import { listNames } from '../lib/text/list-names.ts';
import { type Doubt, doubtOf, hasOnlyRulesFor } from './doubts.ts';
import { faultText } from './facts/forwarding.ts';
import { type Ineligibility, rankedHostOf, TIER, tierFor } from './ineligibility.ts';
import type { Objection } from './move-gate.ts';
import { allowsAnyNode, excludingSelector, preferenceRank } from './node-choice.ts';
import type { HostState, NodeRules, Outage, VipConstraints } from './types.ts';

const OLD_RULES_TEXT = 'but the Service has no ready endpoint, so only its old rules may still reach a pod';

/** The host, VIP and Node data from which `ineligibilityText()` builds its message. */
export type IneligibilityContext = {
  readonly host: Pick<HostState, 'node' | 'isStopping'>;
  readonly address: Pick<VipConstraints, 'ip' | 'nodes' | 'choice'>;
  readonly rules: Pick<NodeRules, 'unhealthyNodes' | 'labels'>;
  /** What happened to a host that is `gone`, such as "its lbd was stopped". */
  readonly whyGone: string | undefined;
  readonly doubt?: Doubt | undefined;
};

export function ineligibilityText(ineligibility: Ineligibility, context: IneligibilityContext): string {
  const { host, address, rules, whyGone = 'it is dead' } = context;
  const node = `its node ${host.node}`;
  switch (ineligibility) {
    case 'gone':
      return whyGone;
    case 'no-subnet':
      return `it has no NIC that is up in the subnet of ${address.ip}`;
    case 'not-listed':
      return 'it is not in the "hosts" list of this [[address]]';
    case 'excluded':
      return `${node} is excluded from load balancing`;
    case 'not-selected': {
      const labels = rules.labels?.get(host.node);
      const selector = excludingSelector(address.choice, labels)?.name;
      if (rules.labels === undefined)
        return `the labels of Nodes are not known yet, so it does not match ${selector}`;
      return `${labels === undefined ? 'it is not a node, so it' : node} does not match ${selector}`;
    }
    case 'not-preferred':
      return `a preferred host serves it; ${preferenceText(host, address, rules)}`;
    case 'no-endpoint':
      return `${node} has no ready endpoint (externalTrafficPolicy: Local)`;
    case 'not-ready':
      return `kube-proxy of ${node} is not ready for the Service (healthCheckNodePort)`;
    case 'drained':
      return drainText(host);
    case 'booting':
      return 'it has booted and cannot forward traffic yet, and another host is eligible';
    case 'not-forwarding':
      return `${doubtText(context.doubt ?? 'no-pods', address)}, and another host is eligible`;
    case 'yields':
      return `${node} ${rules.unhealthyNodes.get(host.node)}, and another host is eligible`;
    case 'check-fails':
      return 'its health check fails, or its lbd does not have this [[address]]';
    default:
      return ineligibility satisfies never;
  }
}

export function doubtText(doubt: Doubt, { ip }: Pick<VipConstraints, 'ip'>): string {
  switch (doubt) {
    case 'non-node':
      return 'it is not a Kubernetes node and has no kube-proxy';
    case 'no-network':
      return 'its Node is NetworkUnavailable, and no test connection has reached a pod';
    case 'had-no-pods':
    case 'had-no-proxy':
      return 'it has failed the forwarding test repeatedly, and must keep passing for a while';
    default:
      return faultText(doubt, familyOf(ip));
  }
}

/** Why a VIP that works does not move to a host. `nodeFault` is the entry of that host's Node in `unhealthyNodes`. */
export function objectionText(
  objection: Objection,
  { ip }: Pick<VipConstraints, 'ip'>,
  nodeFault = 'is unhealthy',
): string {
  const family = FAMILY_NAMES[familyOf(ip)];
  const texts: Record<Objection, string> = {
    'in-doubt': 'it may be unable to forward traffic',
    unable: 'its health check or its link for this VIP fails',
    booting: 'it has booted and cannot forward traffic yet',
    drained: 'it is drained',
    'was-silent': WAS_SILENT_TEXT,
    'node-not-ready': 'its Node is not ready',
    'kube-proxy-down': 'its kube-proxy has exited or is unhealthy',
    'proxy-test-failed': `its last forwarding test found no working ${family} Service proxy`,
    'pod-test-failed': `its last forwarding test reached no ${family} pod on another node`,
    'test-blocked': `its own firewall drops its ${family} forwarding test, which passes on another host`,
    'boot-test-failed': 'its forwarding test failed after its boot',
    damped: doubtText('had-no-pods', { ip }),
    'unhealthy-node': `its Node ${nodeFault}`,
    'pods-are-isolated': "it may not reach the VIP's pods, because their node fails the forwarding test",
  };
  return texts[objection];
}

export const WAS_SILENT_TEXT = 'VIPs did not answer there recently';

function drainText({ isStopping }: Pick<HostState, 'isStopping'>): string {
  return isStopping === true ? 'its lbd is stopping' : 'it is drained';
}

/** Says which preferred node selector of the VIP the host matches, or that it matches none. Undefined if the VIP prefers no nodes. */
export function preferenceText(
  { node }: IneligibilityContext['host'],
  { choice }: Pick<VipConstraints, 'choice'>,
  { labels }: Pick<NodeRules, 'labels'>,
): string | undefined {
  const [first] = choice?.preferred ?? [];
  if (first === undefined) return undefined;
  const matched = choice?.preferred[preferenceRank(choice, labels?.get(node))];
  return matched === undefined ? `it does not match ${first.name}` : `it is preferred by ${matched.name}`;
}

/** Why a host serves a VIP only as a last resort; undefined if it is in the normal priority tier. */
export function lastResortText(
  host: Omit<HostState, 'isUsable'>,
  address: VipConstraints,
  rules: NodeRules,
): string | undefined {
  const suffix = 'but no better host is available';
  const rankedHost = rankedHostOf(host, rules);
  const [doubt, tier] = [doubtOf(address, rankedHost), tierFor(address, rankedHost)];
  if (doubt !== undefined && tier === TIER.normal) {
    const whyKept = hasOnlyRulesFor(address, host) ? OLD_RULES_TEXT : suffix;
    return `${doubtText(doubt, address)}, ${whyKept}`;
  }
  switch (tier) {
    case TIER.normal:
      return undefined;
    case TIER.unhealthyNode:
      return `its node ${host.node} ${rules.unhealthyNodes.get(host.node)}, ${suffix}`;
    case TIER.unproven:
      return `${host.isBooting ? 'it has booted and cannot forward traffic yet' : WAS_SILENT_TEXT}, ${suffix}`;
    case TIER.proxyUnready:
      return `kube-proxy of its node ${host.node} is not ready for the Service (healthCheckNodePort), ${suffix}`;
    case TIER.unreachable:
      return `it cannot reach the network of ${address.network?.name ?? 'the VIP'}, ${suffix}`;
    case TIER.drained:
    case TIER.proxyUnreadyAndDrained:
    case TIER.unprovenAndDrained:
      return `${drainText(host)}, ${suffix}`;
    case TIER.checkFailing:
      return `its health check fails, ${suffix}`;
  }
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
