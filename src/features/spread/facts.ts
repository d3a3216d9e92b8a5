/** What hosts gossip about active-active, and what follows from it. */

import type { Peers } from '../../election/peers.ts';
import type { EbpfProxy, MemberName } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Instant } from '../../lib/time.ts';
import { CHOICES, type Facts, type OwnFacts } from '../../placement/facts/facts.ts';

/**
 * What a host does with a packet that has no conntrack entry. `passes-on`: forwards it to the next host. `leaving`: is about to stop
 * forwarding. `ended`: has stopped, but may still have connections. `never`: has no active-active VIP, or has just started.
 */
export type SearchRole = 'passes-on' | 'leaving' | 'ended' | 'never';

/** What a host gossips about its active-active state. */
export type SpreadState = {
  /** Whether the host is a node, so that kube-proxy serves Services there. */
  readonly isNode: boolean;
  /** The host's eBPF replacement for kube-proxy, if any. With one, it can neither distribute its VIPs' traffic nor serve others'. */
  readonly proxy?: EbpfProxy | undefined;
  /** The settings that must match on all hosts, as one string for Services and one for `[[address]]`. Empty without active-active. */
  readonly settings: readonly string[];
  readonly search: SearchRole;
  /** The formerly active-active VIPs that this host saw in that mode, from `formerVipSubjects()`. */
  readonly formerVips?: readonly string[];
  /** Whether the kernel rejected the last rules. */
  readonly hasFailed?: boolean;
  /** The VIP owners for which this host's connectivity test passed: clients receive its replies from their VIPs. */
  readonly verifiedOwners: readonly MemberName[];
  /** The VIP owners for which this host's connectivity test failed: the network drops its replies from their VIPs. */
  readonly blockedOwners: readonly MemberName[];
  /** Whether the host is not a node but can own active-active VIPs, by forwarding to nodes. */
  readonly ownsForNodes: boolean;
  /** The IPs of nodes without lbd that this host cannot reach. */
  readonly silentNodes: readonly Ip[];
};

/** Whether a member can serve connections to another owner's VIPs (`able`), or else why not. */
export type SpreadAbility =
  'able' | 'blocked' | 'rejected' | 'untried' | 'no-node' | 'other-settings' | EbpfProxy;

/** What a host needs in order to serve an active-active VIP: the same settings as other hosts, and possibly kube-proxy. */
export type SpreadRequirements = {
  /** The active-active settings as one string, which must be the same on all hosts. */
  readonly settings: string;
  /** Whether the VIP belongs to a Service, so that serving it needs kube-proxy. */
  readonly needsNode: boolean;
};

export function spreadFacts(spread: SpreadState | undefined): OwnFacts {
  if (spread === undefined) return {};
  return {
    spreadSettings: spread.settings,
    spreadsWithoutNode: !spread.isNode,
    spreadRole: spread.search === 'never' ? undefined : spread.search,
    formerSpreadVips: spread.formerVips,
    spreadProxy: spread.proxy,
    ...(spread.hasFailed && { hasSpreadFailed: true }),
    spreadVerifiedBy: spread.verifiedOwners,
    spreadBlockedBy: spread.blockedOwners,
    ownsForNodes: spread.ownsForNodes,
    unreachableNodes: spread.silentNodes,
  };
}

export function spreadAbilityOf(
  facts: Facts,
  needs: SpreadRequirements,
  owner: MemberName,
  ownerFacts?: Facts,
): SpreadAbility {
  if (facts.spreadProxy !== undefined) return facts.spreadProxy;
  if (!facts.spreadSettings?.has(needs.settings)) return 'other-settings';
  if (needs.needsNode && facts.spreadsWithoutNode) return 'no-node';
  // The connectivity test needs rules on both hosts. Without them, its failure says nothing about the network.
  if (facts.spreadBlockedBy?.has(owner))
    return facts.hasSpreadFailed || ownerFacts?.hasSpreadFailed ? 'rejected' : 'blocked';
  const isVerified = facts.spreadVerifiedBy?.isPartial || facts.spreadVerifiedBy?.has(owner);
  return isVerified && facts.spreadRole === 'passes-on' ? 'able' : 'untried';
}

/** How long after it has joined a host may not have planned its VIPs yet. Until then, it does not know that an annotation asks for active-active. */
export const FIRST_PLAN_MS = 15_000;

/** Why a host does not gossip this host's settings. `unknown`: its shared configuration is the same, so it may lack the Services. */
export type Mismatch = 'differs' | 'starting' | 'unknown';

export function mismatchOf(peers: Peers, self: string, host: string, now: Instant): Mismatch {
  const peer = peers.get(host);
  if (peer === undefined || peer.meta.configDigest !== peers.get(self)?.meta.configDigest) return 'differs';
  return now - peer.since < FIRST_PLAN_MS ? 'starting' : 'unknown';
}

export function isEbpfProxy(state: string | undefined): state is EbpfProxy {
  return CHOICES.spreadProxy.values.some((proxy) => proxy === state);
}
