import type { EbpfProxy, MemberMeta, MemberName } from '../../../election/types.ts';
import { hasTag, OWNS_FOR_NODES } from '../../../election/wire/member-tags.ts';
import { hashText } from '../../../election/wire/rank.ts';
import type { Ip } from '../../../lib/ip.ts';

/** What hosts advertise to each other about spread, as tags in gossip. The texts are released: their hashes are on the wire. */

/**
 * What the kernel of a host does with a packet of a connection that it does not know. `passes-on`: it gives the packet to the next host.
 * `leaving`: it does so only for another moment. `ended`: it does not any more, but may still have connections. `never`: its lbd shares no
 * addresses, or has just started.
 */
export type SearchRole = 'passes-on' | 'leaving' | 'ended' | 'never';

/** What a host says of addresses that several hosts serve together (`spread`). */
export type SpreadState = {
  /** It is a node, so kube-proxy serves Services there. */
  readonly isNode: boolean;
  /** It can neither spread its VIPs nor serve those of others. */
  readonly proxy?: EbpfProxy | undefined;
  /** All hosts have to have the same: for addresses of Services, and for those of [[address]]. Empty: no address is served by several hosts now. */
  readonly settings: readonly string[];
  readonly search: SearchRole;
  /** Owners for whose addresses clients get its answers. */
  readonly triedBy: readonly MemberName[];
  /** Owners for whose addresses clients do not get its answers. */
  readonly blockedBy: readonly MemberName[];
  /** It is not a node, and may own spread VIPs whose endpoints are on other nodes: no older lbd is in its subnets. */
  readonly ownsForNodes: boolean;
  /** Nodes without lbd that do not answer it, by their own addresses. */
  readonly silentNodes: readonly Ip[];
};

/** Whether a member can serve connections to the VIPs of an owner. Each state is worse than the one before. */
export type SpreadTag = 'able' | 'blocked' | 'untried' | 'no-node' | 'other-settings' | EbpfProxy;

/** What a host needs to serve a VIP together with others. */
export type SpreadTerms = {
  /** Must be the same on all hosts. */
  readonly settings: string;
  /** Only kube-proxy serves the VIP. */
  readonly needsNode: boolean;
};

type Meta = Pick<MemberMeta, 'unready'>;

/** A host names at most this many owners whose trial passed. With more, it counts as able for all. */
const MAX_TRIED_BY = 8;
/** Further owners do not learn that the network blocks this host. */
const MAX_BLOCKED_BY = 8;
/** Further silent nodes seem to be up. */
const MAX_SILENT_NODES = 8;

const NO_NODE = hashText('spread not on a node');
const TRIED_BY_MANY = hashText('spread tried');
const settingsTag = (settings: string): number => hashText(`spread ${settings}`);
const triedTag = (owner: MemberName): number => hashText(`spread tried by ${owner}`);
const blockedTag = (owner: MemberName): number => hashText(`spread blocked by ${owner}`);
const searchTag = (role: SearchRole): number => hashText(`spread search ${role}`);
const proxyTag = (proxy: EbpfProxy): number => hashText(`spread not with ${proxy}`);
const silentTag = (node: Ip): number => hashText(`spread without node ${node}`);

const SEARCH_ROLES = (['passes-on', 'leaving', 'ended'] as const).map(
  (role) => [role, searchTag(role)] as const,
);
const PROXIES = (['cilium', 'calico'] as const).map((proxy) => [proxy, proxyTag(proxy)] as const);

/** The most important first: a full list loses the last ones. */
export function spreadTags(spread: SpreadState | undefined): readonly number[] {
  if (spread === undefined) return [];
  const { settings, isNode, proxy, search, triedBy, blockedBy, ownsForNodes, silentNodes } = spread;
  return [
    ...settings.map(settingsTag),
    ...(isNode ? [] : [NO_NODE]),
    ...(search === 'never' ? [] : [searchTag(search)]),
    ...(proxy === undefined ? [] : [proxyTag(proxy)]),
    ...(triedBy.length > MAX_TRIED_BY ? [TRIED_BY_MANY] : triedBy.map(triedTag)),
    ...(ownsForNodes ? [OWNS_FOR_NODES] : []),
    ...blockedBy.slice(0, MAX_BLOCKED_BY).map(blockedTag),
    ...silentNodes.slice(0, MAX_SILENT_NODES).map(silentTag),
  ];
}

export function spreadTag(meta: Meta, { settings, needsNode }: SpreadTerms, owner: MemberName): SpreadTag {
  const [proxy] = PROXIES.find(([, tag]) => hasTag(meta, tag)) ?? [];
  if (proxy !== undefined) return proxy;
  if (!hasTag(meta, settingsTag(settings))) return 'other-settings';
  if (needsNode && hasTag(meta, NO_NODE)) return 'no-node';
  if (hasTag(meta, blockedTag(owner))) return 'blocked';
  const isTried = wasTriedBy(meta, owner) || hasTag(meta, TRIED_BY_MANY);
  return isTried && hasTag(meta, searchTag('passes-on')) ? 'able' : 'untried';
}

/** Whether the member names `owner` as one with which its trial passed. */
export function wasTriedBy(meta: Meta, owner: MemberName): boolean {
  return hasTag(meta, triedTag(owner));
}

/** What the member does with packets of connections that it does not know. Its last tags stay known after lbd exits there. */
export function searchRoleOf(meta: Meta): SearchRole {
  return SEARCH_ROLES.find(([, tag]) => hasTag(meta, tag))?.[0] ?? 'never';
}

/** Whether this node without lbd does not answer the member. Then the member forwards no connections to it. */
export function lacksNode(meta: Meta, node: Ip): boolean {
  return hasTag(meta, silentTag(node));
}

export function isEbpfProxy(state: string | undefined): state is EbpfProxy {
  return PROXIES.some(([proxy]) => proxy === state);
}
