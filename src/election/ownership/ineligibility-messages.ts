import type { Outage } from '../types.ts';
import {
  type AddressFacts,
  contenderOf,
  type HostState,
  type Ineligibility,
  type NodeRules,
  reluctanceFor,
  TIER,
} from './ineligibility.ts';
import { allowsSome, excludingSelector, preferenceRank } from './node-choice.ts';

/** The text for each ineligibility, used in status, `explain`, Events and problems. In these texts, "it" is the host. */

/** The host and VIP that a text is about. */
export type ObstacleContext = {
  readonly host: Pick<HostState, 'node' | 'isStopping'>;
  readonly address: Pick<AddressFacts, 'ip' | 'nodes' | 'choice'>;
  readonly rules: Pick<NodeRules, 'yieldingNodes' | 'labels'>;
  /** For the reason `gone`: what happened to the host. */
  readonly whyGone: string | undefined;
};

export function obstacleWords(obstacle: Ineligibility, context: ObstacleContext): string {
  const { host, address, rules, whyGone = 'it is dead' } = context;
  const node = `its node ${host.node}`;
  switch (obstacle) {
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
      return `a preferred host serves it; ${preferenceWords(host, address, rules)}`;
    case 'no-endpoint':
      return `${node} has no ready endpoint (externalTrafficPolicy: Local)`;
    case 'not-ready':
      return `kube-proxy of ${node} is not ready for the Service (healthCheckNodePort)`;
    case 'drained':
      return drainWords(host);
    case 'booting':
      return 'it has booted and cannot forward traffic yet, and another host is eligible';
    case 'yields':
      return `${node} ${rules.yieldingNodes.get(host.node)}, and another host is eligible`;
    case 'check-fails':
      return 'its health check fails, or its lbd does not have this [[address]]';
    default:
      return obstacle satisfies never;
  }
}

export const WAS_SILENT_WORDS = 'VIPs did not answer there recently';

function drainWords({ isStopping }: Pick<HostState, 'isStopping'>): string {
  return isStopping === true ? 'its lbd is stopping' : 'it is drained';
}

/** Names the preferred selector that the host matches, or else the first one; undefined if the VIP has none. */
export function preferenceWords(
  { node }: ObstacleContext['host'],
  { choice }: Pick<AddressFacts, 'choice'>,
  { labels }: Pick<NodeRules, 'labels'>,
): string | undefined {
  const [first] = choice?.preferred ?? [];
  if (first === undefined) return undefined;
  const matched = choice?.preferred[preferenceRank(choice, labels?.get(node))];
  return matched === undefined ? `it does not match ${first.name}` : `it is preferred by ${matched.name}`;
}

/** Why a host serves a VIP only as a last resort; undefined if it is in the normal priority tier. */
export function reluctanceWords(
  host: Omit<HostState, 'isUsable'>,
  address: Pick<AddressFacts, 'rule'>,
  rules: NodeRules,
): string | undefined {
  const alone = 'but no better host is available';
  switch (reluctanceFor(address, contenderOf(host, rules))) {
    case TIER.normal:
      return undefined;
    case TIER.unhealthyNode:
      return `its node ${host.node} ${rules.yieldingNodes.get(host.node)}, ${alone}`;
    case TIER.unproven:
      return `${host.isBooting ? 'it has booted and cannot forward traffic yet' : WAS_SILENT_WORDS}, ${alone}`;
    case TIER.drained:
    case TIER.unprovenAndDrained:
      return `${drainWords(host)}, ${alone}`;
    case TIER.checkFailing:
      return `its health check fails, ${alone}`;
  }
}

export const OUTAGE_WORDS: Readonly<Record<Outage, string>> = {
  'no-ipv6': 'IPv6 is disabled there',
  'no-link': 'it cannot create its interface for routed VIPs',
  'no-router': 'none of its BGP sessions is up',
};

/** `noHostText()` for a VIP that may have selectors. Unselected hosts are named only if there are no others and some node matches. */
export function nobodySelectedWords(
  hosts: readonly { readonly name: string; readonly node: string; readonly words: string }[],
  { choice }: Pick<AddressFacts, 'choice'>,
  { labels }: Pick<NodeRules, 'labels'>,
): string | undefined {
  if (labels !== undefined && !allowsSome(choice, labels))
    return `no node matches ${choice?.required.map(({ name }) => name).join(' and ')}`;
  const selected = hosts.filter(({ node }) => excludingSelector(choice, labels?.get(node)) === undefined);
  return nobodyWords((selected.length > 0 ? selected : hosts).map(({ name, words }) => [name, words]));
}

const HOSTS_NAMED = 3;

/** Why no host may serve a VIP, naming the first few hosts; undefined if `hosts` is empty. */
export function nobodyWords(hosts: Iterable<readonly [name: string, words: string]>): string | undefined {
  const found = Array.from(hosts, ([name, words]) => `${name}: ${words}`).sort();
  if (found.length === 0) return undefined;
  const more = found.length - HOSTS_NAMED;
  return `${found.slice(0, HOSTS_NAMED).join('; ')}${more > 0 ? `; and ${more} more` : ''}`;
}
