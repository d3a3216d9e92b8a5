import type { Outage } from '../types.ts';
import {
  type AddressFacts,
  contenderOf,
  type HostFacts,
  type NodeRules,
  type Obstacle,
  reluctanceFor,
  TIER,
} from './ineligibility.ts';
import { allowsSome, excludingSelector, preferenceRank } from './node-choice.ts';

/** The words for each obstacle, for every text of lbd: status, explanations, Events, problems. "It" is the host. */

/** What the words name. */
export type ObstacleContext = {
  readonly host: Pick<HostFacts, 'node' | 'isStopping'>;
  readonly address: Pick<AddressFacts, 'ip' | 'nodes' | 'choice'>;
  readonly rules: Pick<NodeRules, 'yieldingNodes' | 'labels'>;
  /** What became of a host that is gone. */
  readonly whyGone: string | undefined;
};

export function obstacleWords(obstacle: Obstacle, context: ObstacleContext): string {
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

function drainWords({ isStopping }: Pick<HostFacts, 'isStopping'>): string {
  return isStopping === true ? 'its lbd is stopping' : 'it is drained';
}

/** The preference that the host matches, or the first one that it lacks; undefined when the address has none. */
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

/** Why a host serves an address only because no better one may; undefined when it serves it anyway. */
export function reluctanceWords(
  host: Omit<HostFacts, 'isUsable'>,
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

/**
 * `nobodyWords()` for an address that may have selectors. Hosts that these exclude are named only if there are no others, and not at all
 * if no node matches.
 */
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

/** How many hosts `nobodyWords()` names. */
const HOSTS_NAMED = 3;

/** Why no host may serve an address, with the first few hosts by name; undefined when there is no host to name. */
export function nobodyWords(hosts: Iterable<readonly [name: string, words: string]>): string | undefined {
  const found = Array.from(hosts, ([name, words]) => `${name}: ${words}`).sort();
  if (found.length === 0) return undefined;
  const more = found.length - HOSTS_NAMED;
  return `${found.slice(0, HOSTS_NAMED).join('; ')}${more > 0 ? `; and ${more} more` : ''}`;
}
