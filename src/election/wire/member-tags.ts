/**
 * Codec of `MemberMeta.unready`, a list of hashes. It has the VIPs for which the member's kube-proxy is not ready, and gossip tags:
 * hashes of fixed texts, which act as flags. Any lbd version forwards the list unchanged, and ignores an unknown tag as if it were an
 * unused VIP. Only the `*-tags.ts` files and a feature's `tags.ts` search the list.
 */

import type { Family, Ip } from '../../lib/ip.ts';
import type { AddressCheckState, CheckTags, MemberMeta, Outage } from '../types.ts';
import { forgetTag, HAS_FORGET_TAG } from './forget-tags.ts';
import { MAX_UNREADY } from './message.ts';
import { hashText } from './rank.ts';
import { EXTERNAL_ROUTING_TAG, HAS_BGP_PEERS_TAG, NODE_DELETED_TAG, STARTING_TAG } from './route-tags.ts';
import { HAS_SILENCE_REPORTS, VERIFICATION_OFF_TAG } from './silence-tags.ts';

/** The decoded flags of a member's gossip metadata. Flags about one VIP or host stay in `hashes`, for lookup functions. */
export type MemberTags = Readonly<ReturnType<typeof decodeTags>>;

export function decodeTags(list: MemberMeta['unready']) {
  const hashes: ReadonlySet<number> = new Set(list === 'all' ? [] : list);
  return {
    list,
    hashes,
    isUnreadyForAll: list === 'all' || hashes.has(ALL_VIPS_UNREADY_TAG),
    isStopping: hashes.has(STOPPING_TAG),
    hasFailedBootTest: hashes.has(BOOT_TEST_FAILED_TAG),
    hasPassedBootTest: hashes.has(BOOT_TEST_PASSED_TAG),
    isStarting: hashes.has(STARTING_TAG),
    isRetired: hashes.has(NODE_DELETED_TAG),
    hasPeers: hashes.has(HAS_BGP_PEERS_TAG),
    hasExternalRouting: hashes.has(EXTERNAL_ROUTING_TAG),
    hasCiliumProxy: hashes.has(CILIUM_PROXY_TAG),
    hasForgetRequests: hashes.has(HAS_FORGET_TAG),
    hasSilenceReports: hashes.has(HAS_SILENCE_REPORTS),
    isVerificationOff: hashes.has(VERIFICATION_OFF_TAG),
    ownsForNodes: hashes.has(OWNS_FOR_NODES_TAG),
    outage: OUTAGES.find(([, hash]) => hashes.has(hash))?.[0],
  };
}

/** Caches the decoded form of each member's `unready` list. The lists are immutable, so each is decoded once. */
const decodedLists = new WeakMap<readonly number[], MemberTags>();

export function tagsOf({ unready: list }: Pick<MemberMeta, 'unready'>): MemberTags {
  if (list === undefined) return NO_TAGS;
  if (list === 'all') return UNREADY_FOR_ALL;
  let tags = decodedLists.get(list);
  if (tags === undefined) {
    tags = decodeTags(list);
    decodedLists.set(list, tags);
  }
  return tags;
}

/** Combines several members' gossip tags: a tag is set if any of the members has it. */
export function mergeTags(members: readonly MemberTags[]): MemberTags {
  return decodeTags(members.flatMap(({ hashes }) => [...hashes]));
}

/** Whether the member's kube-proxy is not ready for the VIP with this hash. */
export function isUnready({ isUnreadyForAll, hashes }: MemberTags, hash: number): boolean {
  return isUnreadyForAll || hashes.has(hash);
}

/** The member's health check state for one [[address]]. A member that does not have this [[address]] is `unable`. */
export function checkStateOf({ hashes }: MemberTags, { able, unable, late }: CheckTags): AddressCheckState {
  const isAble = hashes.has(able) || (hashes.has(ABLE_BY_DEFAULT_TAG) && !hashes.has(unable));
  if (hashes.has(late)) return isAble ? 'keeps' : 'late';
  return isAble ? 'able' : 'unable';
}

/** Whether the member relays `lbctl forget` for this member name, Node name or IP. */
export function requestsForget({ hashes }: MemberTags, subject: string): boolean {
  return hashes.has(forgetTag(subject));
}

export function sameUnready(one: MemberMeta['unready'], other: MemberMeta['unready']): boolean {
  if (one === other) return true;
  if (one === undefined || other === undefined || one === 'all' || other === 'all') return false;
  return one.length === other.length && one.every((hash, index) => hash === other[index]);
}

/** The hashes (tags) by which a host gossips the health check state of the [[address]] with this name. */
export function checkTagsOf(name: string): CheckTags {
  return {
    able: hashText(`able ${name}`),
    unable: hashText(`unable ${name}`),
    late: hashText(`late ${name}`),
  };
}

/** Gossip tag: kube-proxy is unready for all Service VIPs. Sent when the individual VIPs' hashes do not fit in the metadata. */
const ALL_VIPS_UNREADY_TAG = hashText('all addresses');
/** Gossip tag: the host passes the health check of every [[address]] that it does not list as `unable`. */
const ABLE_BY_DEFAULT_TAG = hashText('all others');
const MAX_STATE_TAGS = MAX_UNREADY / 2;

/** Gossip tag: the member is not a node, but may own active-active VIPs and forward their connections to nodes. */
export const OWNS_FOR_NODES_TAG = hashText('spread owns for nodes');

/** Whether the member's metadata lists this tag. For features, which define their own gossip tags in a `tags.ts`. */
export function hasTag(meta: Pick<MemberMeta, 'unready'>, hash: number): boolean {
  return tagsOf(meta).hashes.has(hash);
}

/** Gossip tag: the member is drained only because its lbd is stopping. */
export const STOPPING_TAG = hashText('stopping');

/** Whether the member hands its VIPs over because its lbd is stopping, and not because an operator drained it. */
export function isStopping(meta: Pick<MemberMeta, 'drained' | 'unready'> | undefined): boolean {
  return meta?.drained === true && tagsOf(meta).isStopping;
}

/** Gossip tag: the member no longer counts as booting only because the time limit of its boot test has passed. */
export const BOOT_TEST_FAILED_TAG = hashText('boot test failed');
/** Gossip tag: the member's boot test has reached a pod on another node. */
export const BOOT_TEST_PASSED_TAG = hashText('boot test passed');

/** Gossip tag: Cilium replaces kube-proxy on the member, so endpoints without a `nodeName` count as local there. */
export const CILIUM_PROXY_TAG = hashText('cilium proxy');

/** The gossip tags that the egress IP feature adds to this host's metadata. */
export type EgressTags = {
  readonly always: readonly number[];
  /** One gossip tag per Service that cannot use its egress IP. These tags fill the remaining room; one entry is reserved for them. */
  readonly refused: readonly number[];
  /** The single tag that is gossiped instead of the `refused` tags if those do not fit in the metadata. */
  readonly overflow: number;
};

/**
 * Builds the gossip tags for [[address]] health checks. Lists the passing checks, or the failing ones if too many pass. A failure
 * that does not fit looks like a pass; the host declines those VIPs. Released versions expect egress and active-active tags first.
 */
export function checkStateTags(
  states: Iterable<readonly [name: string, state: AddressCheckState]>,
  spread: readonly number[] = [],
  egress?: EgressTags,
): readonly number[] {
  const [able, unable, late]: [number[], number[], number[]] = [[], [], []];
  for (const [name, state] of states) {
    const hashes = checkTagsOf(name);
    if (state === 'able' || state === 'keeps') able.push(hashes.able);
    else unable.push(hashes.unable);
    if (state === 'late' || state === 'keeps') late.push(hashes.late);
  }
  const featureTags = [...(egress?.always ?? []), ...spread];
  const room = MAX_STATE_TAGS - featureTags.length - (egress === undefined ? 0 : 1);
  const listedTags = able.length + late.length <= room ? able : [ABLE_BY_DEFAULT_TAG, ...unable];
  const advertised = [...featureTags, ...[...listedTags, ...late].slice(0, Math.max(0, room))];
  const isFull =
    egress !== undefined && egress.refused.length > Math.max(1, MAX_STATE_TAGS - advertised.length);
  const refused = isFull ? [egress.overflow] : (egress?.refused ?? []);
  return [...refused, ...advertised].slice(0, MAX_STATE_TAGS);
}

/** Builds `MemberMeta.unready` from unready VIPs and gossip tags. If they need over `room` entries, all Service VIPs become unready. */
export function advertisedUnready(
  ips: Iterable<Ip>,
  states: readonly number[] = [],
  room: number = MAX_UNREADY,
): MemberMeta['unready'] {
  const hashes = new Set<number>();
  for (const ip of ips) hashes.add(hashText(ip));
  const isFull = hashes.size + states.length > room;
  if (isFull && states.length === 0) return 'all';
  const advertised = new Set([...states, ...(isFull ? [ALL_VIPS_UNREADY_TAG] : hashes)]);
  return advertised.size === 0 ? undefined : [...advertised].sort((left, right) => left - right);
}

const outageTag = (outage: Outage): number => hashText(`outage ${outage}`);
const OUTAGES = (['no-link', 'no-router', 'no-ipv6'] as const).map(
  (outage) => [outage, outageTag(outage)] as const,
);

const NO_TAGS = decodeTags(undefined);
const UNREADY_FOR_ALL = decodeTags('all');
/** The tags assumed for a host that is not a gossip member. With them, it may serve any VIP. */
export const UNKNOWN_HOST_TAGS = decodeTags([ABLE_BY_DEFAULT_TAG]);

export function advertisedOutage(outage: Outage | undefined): readonly number[] {
  return outage === undefined ? [] : [outageTag(outage)];
}

/** Adds the gossip tag that says why no traffic for routed VIPs reaches this host, if the tag fits. */
export function withOutage(
  unready: MemberMeta['unready'],
  outage: Outage | undefined,
): MemberMeta['unready'] {
  return withTags(unready, advertisedOutage(outage));
}

/** Adds all of these gossip tags to a member's `unready` list, or none if they do not fit. */
export function withTags(unready: MemberMeta['unready'], tags: readonly number[]): MemberMeta['unready'] {
  // Keep one entry of the list free, because a booting member sends its weight there.
  if (tags.length === 0 || unready === 'all' || (unready?.length ?? 0) + tags.length >= MAX_UNREADY)
    return unready;
  return [...new Set([...(unready ?? []), ...tags])].sort((left, right) => left - right);
}

/** Why no traffic for routed VIPs of this address family reaches the member; undefined if it does. */
export function outageOf({ outage }: MemberTags, family: Family): Outage | undefined {
  return outage === 'no-ipv6' && family === 'v4' ? undefined : outage;
}

/** Gossip flag: the member has an address conflict on some VIP. Receivers check individual VIPs only in members with this flag. */
const HAS_CONFLICTS_TAG = hashText('conflicts');
const conflictTag = (ip: Ip): number => hashText(`conflict ${ip}`);
const defenceTag = (ip: Ip): number => hashText(`defends ${ip}`);
/** The most VIPs with address conflicts that a host gossips. Other hosts do not learn of further conflicts. */
export const MAX_CONFLICTS = 16;

/** Adds a gossip tag for each VIP with an address conflict, as far as they fit. This host withholds `ips`, and keeps `defended`. */
export function withConflicts(
  unready: MemberMeta['unready'],
  ips: readonly Ip[],
  defended: readonly Ip[],
): MemberMeta['unready'] {
  if (unready === 'all') return unready;
  // Keep two entries of the list free: one for `HAS_CONFLICTS_TAG`, and one in which a booting member sends its weight.
  const room = Math.min(MAX_CONFLICTS, MAX_UNREADY - 2 - (unready?.length ?? 0));
  if (room <= 0 || ips.length + defended.length === 0) return unready;
  const tags = [...ips.map(conflictTag), ...defended.map(defenceTag)];
  const advertised = new Set([...(unready ?? []), HAS_CONFLICTS_TAG, ...tags.slice(0, room)]);
  return [...advertised].sort((left, right) => left - right);
}

/** Whether the member withholds the VIP because a machine outside the cluster answers ARP or NDP for it. */
export function hasConflict(meta: Pick<MemberMeta, 'unready'>, ip: Ip): boolean {
  return hasTag(meta, HAS_CONFLICTS_TAG) && hasTag(meta, conflictTag(ip));
}

/** Whether the member holds the VIP and defends it against a machine outside the cluster. */
export function isDefending(meta: Pick<MemberMeta, 'unready'>, ip: Ip): boolean {
  return hasTag(meta, HAS_CONFLICTS_TAG) && hasTag(meta, defenceTag(ip));
}
