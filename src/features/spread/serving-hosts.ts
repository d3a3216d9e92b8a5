/**
 * Chooses the hosts that get an active-active VIP's new connections: for the whole VIP, and for each Service that shares it. The
 * election places a shared VIP as it does without active-active. So if no port can be forwarded, the first Service keeps its traffic
 * (safety rule 14). Pure.
 */

import type { ElectionView } from '../../election/election-view.ts';
import type { VipPlacement } from '../../election/ownership/subnet-index.ts';
import type { MemberName } from '../../election/types.ts';
import { summarizeNames } from '../../lib/text/list-names.ts';
import { excludingSelector, preferenceRank } from '../../placement/node-choice.ts';
import { isEbpfProxy, type SpreadRequirements, spreadAbilityOf } from './facts.ts';
import { SPREAD_REFUSALS } from './messages.ts';
import {
  mostPreferred,
  type PlainNode,
  type SpreadAddress,
  spreadHostsOf,
  withPlainNodes,
} from './spread-plan.ts';
import type { SubnetMember } from './subnet-hosts.ts';

export type VipView = Pick<
  SpreadAddress,
  'placement' | 'owner' | 'blockers' | 'unhealthyNodes' | 'lacksEndpoints'
> & {
  readonly election: ElectionView;
  readonly requirements: SpreadRequirements;
  readonly hosts: readonly SubnetMember[];
  /** The subnet's nodes without lbd. Empty if the owner is a node. */
  readonly plainNodes: readonly PlainNode[];
  /** The owner's rank among the preferred node selectors. */
  readonly ownerRank: number;
};

type ServingHosts = Pick<SpreadAddress, 'eligible' | 'spreadHosts' | 'outranked' | 'nodes'> & {
  /** The hosts that have connections, or may get some at any moment. */
  readonly candidates: ReadonlySet<MemberName>;
};

export type ServiceHosts = ServingHosts & {
  /** Why the Service gets no traffic, or may get none. If absent, an empty `spreadHosts` means that the owner serves it. */
  readonly obstacle?: string;
};

export const NO_HOST_TEXT = 'no eligible host has one of its endpoints';

export function servingHostsOf(view: VipView): ServingHosts {
  const { election, placement, owner, blockers, hosts, unhealthyNodes } = view;
  const { ownership } = election;
  const serves = (host: MemberName) => blockers.get(host) !== 'no-node';
  const isUnhealthy = (host: MemberName) =>
    placement.rule === undefined && unhealthyNodes.has(nodeOf(election, host));
  // A host keeps its Service traffic while its lbd restarts. Static VIPs (`[[address]]`) differ: they need lbd's rules, which may be gone.
  const restarting =
    placement.rule === undefined
      ? hosts.flatMap(({ name, restartsUntil }) => (restartsUntil === undefined ? [] : name))
      : [];
  const healthy = ownership.spreadHosts(placement, (host) => serves(host) && !isUnhealthy(host), restarting);
  const eligible = healthy.size > 0 ? healthy : ownership.spreadHosts(placement, serves, restarting);
  const nodes = view.plainNodes.filter(
    ({ name }) =>
      placement.nodes?.has(name) !== false &&
      excludingSelector(placement.choice, labelsOf(election, name)) === undefined,
  );
  const allowed = withPlainNodes(spreadHostsOf(eligible, blockers, owner, !view.lacksEndpoints), nodes);
  const spreadHosts = preferred(view, allowed);
  return {
    eligible,
    spreadHosts,
    nodes,
    candidates: placement.choice ? preferred(view, eligible).union(spreadHosts) : eligible,
    ...(spreadHosts.size < allowed.size && { outranked: allowed.difference(spreadHosts) }),
  };
}

/** Why all Services on the VIP must use the same hosts; undefined if each may have its own. */
export function whyNotByPort({ blockers, owner }: VipView): string | undefined {
  const ownerBlocker = blockers.get(owner);
  return isEbpfProxy(ownerBlocker) ? SPREAD_REFUSALS[ownerBlocker] : undefined;
}

/** The hosts for the ports of one Service, whose endpoints are on `nodes`. Undefined `nodes` means that any node can serve it. */
export function serviceHostsOf(vip: VipView, nodes: VipPlacement['nodes']): ServiceHosts {
  const view = { ...vip, placement: { ...vip.placement, nodes } };
  const regular = servingHostsOf(view);
  const ownerServes =
    vip.blockers.get(vip.owner) !== 'no-node' && nodes?.has(nodeOf(vip.election, vip.owner)) !== false;
  return regular.spreadHosts.size > 0 || ownerServes ? regular : { ...regular, ...lastResortOf(view) };
}

/**
 * The hosts for a Service whose packets the owner would drop. Any host that may work is better: one with other settings, one that is
 * untested, or one whose lbd has stopped while kube-proxy still serves.
 */
function lastResortOf(view: VipView): Pick<ServiceHosts, 'spreadHosts' | 'obstacle'> {
  const { election, placement, hosts, owner, requirements } = view;
  const factsOf = (host: MemberName) => election.peers.get(host)?.facts ?? {};
  const abilities = new Map(
    hosts.map(({ name }) => [name, spreadAbilityOf(factsOf(name), requirements, owner, factsOf(owner))]),
  );
  const stopped = hosts.flatMap(({ name, isRunning }) => (isRunning ? [] : name));
  const best = (serves: (host: MemberName) => boolean) =>
    preferred(view, election.ownership.spreadHosts(placement, serves, stopped));
  const mayWork = (host: MemberName) =>
    ['able', 'untried', 'other-settings'].includes(abilities.get(host) ?? '');
  // The previous owner has had no reason to run a test, but the new owner has tested the same path in the other direction.
  const hasPassed = (host: MemberName) =>
    factsOf(host).spreadVerifiedBy !== undefined || factsOf(owner).spreadVerifiedBy?.has(host) === true;
  const tested = best((host) => mayWork(host) && hasPassed(host));
  if (tested.size > 0) return { spreadHosts: tested };
  const spreadHosts = best(mayWork);
  if (spreadHosts.size > 0)
    return {
      spreadHosts,
      obstacle: `lbd has not verified that replies from ${summarizeNames(spreadHosts)} reach clients`,
    };
  const blocked = best((host) => abilities.get(host) === 'blocked');
  if (blocked.size > 0)
    return {
      spreadHosts,
      obstacle: `the network drops replies from ${summarizeNames(blocked)} (docs/active-active.md)`,
    };
  const rejected = best((host) => abilities.get(host) === 'rejected');
  if (rejected.size > 0)
    return {
      spreadHosts,
      obstacle: `the kernel of ${summarizeNames(rejected)} or of the owner rejects lbd's rules`,
    };
  const proxy = [...best(() => true)].map((host) => abilities.get(host)).find(isEbpfProxy);
  return { spreadHosts, obstacle: proxy ? SPREAD_REFUSALS[proxy] : NO_HOST_TEXT };
}

/** The host's rank among the VIP's preferred node selectors. A lower rank is better. */
export function rankOf(election: ElectionView, { choice }: VipPlacement, host: MemberName): number {
  return preferenceRank(choice, labelsOf(election, host));
}

function preferred({ election, placement, ownerRank }: VipView, hosts: ReadonlySet<MemberName>) {
  return placement.choice
    ? mostPreferred(hosts, (host) => rankOf(election, placement, host), ownerRank)
    : hosts;
}

function labelsOf(election: ElectionView, host: MemberName) {
  return election.ownership.nodeRules.labels?.get(nodeOf(election, host));
}

function nodeOf({ peers }: ElectionView, host: MemberName): string {
  return peers.get(host)?.node ?? host;
}
