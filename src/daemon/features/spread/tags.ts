/** Encodes a host's active-active state as tags: hashes of short strings in its gossip metadata. The strings must not change. */

import type { EbpfProxy, MemberMeta, MemberName } from '../../../election/types.ts';
import { hasTag, OWNS_FOR_NODES_TAG } from '../../../election/wire/member-tags.ts';
import { hashText } from '../../../election/wire/rank.ts';
import type { Ip } from '../../../lib/ip.ts';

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
  /** The VIP owners for which this host's connectivity test passed: clients receive its replies from their VIPs. */
  readonly verifiedOwners: readonly MemberName[];
  /** The VIP owners for which this host's connectivity test failed: the network drops its replies from their VIPs. */
  readonly blockedOwners: readonly MemberName[];
  /** Whether the host is not a node but can own active-active VIPs, by forwarding to nodes. False while an older lbd is in its subnets. */
  readonly ownsForNodes: boolean;
  /** The IPs of nodes without lbd that this host cannot reach. */
  readonly silentNodes: readonly Ip[];
};

/** Whether a member can serve connections to another owner's VIPs (`able`), or else why not. */
export type SpreadAbility = 'able' | 'blocked' | 'untried' | 'no-node' | 'other-settings' | EbpfProxy;

/** What a host needs in order to serve an active-active VIP: the same settings as other hosts, and possibly kube-proxy. */
export type SpreadRequirements = {
  /** The active-active settings as one string, which must be the same on all hosts. */
  readonly settings: string;
  /** Whether the VIP belongs to a Service, so that serving it needs kube-proxy. */
  readonly needsNode: boolean;
};

type Meta = Pick<MemberMeta, 'unready'>;

/** Maximum number of owners that a host lists in gossip as having passed its connectivity test. With more, all count as passed. */
const MAX_VERIFIED_OWNERS = 8;
/** Maximum number of owners that a host lists in gossip as having failed its connectivity test. The rest are not reported. */
const MAX_BLOCKED_OWNERS = 8;
/** Maximum number of nodes without lbd that a host gossips as unreachable. Other hosts assume that further ones are up. */
const MAX_UNREACHABLE_NODES = 8;

const NO_NODE = hashText('spread not on a node');
const VERIFIED_WITH_MANY = hashText('spread tried');
const settingsTag = (settings: string): number => hashText(`spread ${settings}`);
const verifiedTag = (owner: MemberName): number => hashText(`spread tried by ${owner}`);
const blockedTag = (owner: MemberName): number => hashText(`spread blocked by ${owner}`);
const searchTag = (role: SearchRole): number => hashText(`spread search ${role}`);
const proxyTag = (proxy: EbpfProxy): number => hashText(`spread not with ${proxy}`);
const silentTag = (node: Ip): number => hashText(`spread without node ${node}`);

const SEARCH_ROLES = (['passes-on', 'leaving', 'ended'] as const).map(
  (role) => [role, searchTag(role)] as const,
);
const PROXIES = (['cilium', 'calico'] as const).map((proxy) => [proxy, proxyTag(proxy)] as const);

/** Encodes the active-active state as gossip hashes, most important first, because the list is truncated if it is too long. */
export function spreadTags(spread: SpreadState | undefined): readonly number[] {
  if (spread === undefined) return [];
  const {
    settings,
    isNode,
    proxy,
    search,
    verifiedOwners,
    blockedOwners,
    ownsForNodes,
    silentNodes: unreachableNodes,
  } = spread;
  return [
    ...settings.map(settingsTag),
    ...(isNode ? [] : [NO_NODE]),
    ...(search === 'never' ? [] : [searchTag(search)]),
    ...(proxy === undefined ? [] : [proxyTag(proxy)]),
    ...(verifiedOwners.length > MAX_VERIFIED_OWNERS ? [VERIFIED_WITH_MANY] : verifiedOwners.map(verifiedTag)),
    ...(ownsForNodes ? [OWNS_FOR_NODES_TAG] : []),
    ...blockedOwners.slice(0, MAX_BLOCKED_OWNERS).map(blockedTag),
    ...unreachableNodes.slice(0, MAX_UNREACHABLE_NODES).map(silentTag),
  ];
}

export function spreadAbilityOf(
  meta: Meta,
  { settings, needsNode }: SpreadRequirements,
  owner: MemberName,
): SpreadAbility {
  const [proxy] = PROXIES.find(([, tag]) => hasTag(meta, tag)) ?? [];
  if (proxy !== undefined) return proxy;
  if (!hasTag(meta, settingsTag(settings))) return 'other-settings';
  if (needsNode && hasTag(meta, NO_NODE)) return 'no-node';
  if (hasTag(meta, blockedTag(owner))) return 'blocked';
  const isVerified = isVerifiedWith(meta, owner) || hasTag(meta, VERIFIED_WITH_MANY);
  return isVerified && hasTag(meta, searchTag('passes-on')) ? 'able' : 'untried';
}

/** Whether the member gossips that its connectivity test passed: clients receive its replies from the VIPs of `owner`. */
export function isVerifiedWith(meta: Meta, owner: MemberName): boolean {
  return hasTag(meta, verifiedTag(owner));
}

/** How the member handles packets without a conntrack entry, according to its gossip. Still known after its lbd has exited. */
export function searchRoleOf(meta: Meta): SearchRole {
  return SEARCH_ROLES.find(([, tag]) => hasTag(meta, tag))?.[0] ?? 'never';
}

/** Whether the member gossips that it cannot reach `node`, a node without lbd, and so forwards no connections to it. */
export function cannotReachNode(meta: Meta, node: Ip): boolean {
  return hasTag(meta, silentTag(node));
}

export function isEbpfProxy(state: string | undefined): state is EbpfProxy {
  return PROXIES.some(([proxy]) => proxy === state);
}
