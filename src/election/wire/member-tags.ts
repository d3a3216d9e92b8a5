import type { Family, Ip } from '../../lib/ip.ts';
import type { AddressHashes, AddressState, MemberMeta, Outage } from '../types.ts';
import { MAX_UNREADY } from './message.ts';
import { hashText } from './rank.ts';

/**
 * The list `unready` of a member. It has the addresses with `externalTrafficPolicy: Local` for which its kube-proxy is not ready, and what it
 * can take of [[address]]. Outages, conflicts and features (their `tags.ts`) add tags: hashes of fixed texts. A version of lbd that does not
 * know a tag takes it for an address that no Service has.
 */

/** The list, and the same as a set for fast look-ups. */
export type Unready = {
  readonly list: MemberMeta['unready'];
  readonly hashes: ReadonlySet<number> | undefined;
};

export function unreadyOf({ unready: list }: MemberMeta): Unready {
  if (list === undefined) return READY;
  return { list, hashes: list === 'all' ? undefined : new Set(list) };
}

/** Ready for every address. */
export const READY: Unready = { list: undefined, hashes: undefined };

/** Whether the member is not ready for the address with this hash. */
export function isUnready({ list, hashes }: Unready, hash: number): boolean {
  if (list === 'all') return true;
  return hashes !== undefined && (hashes.has(hash) || hashes.has(ALL_ADDRESSES));
}

/** What the member says of an [[address]]. One that does not know the table is unable. */
export function stateOf({ hashes }: Unready, { able, unable, late }: AddressHashes): AddressState {
  if (hashes === undefined) return 'unable';
  const isAble = hashes.has(able) || (hashes.has(ALL_OTHERS) && !hashes.has(unable));
  if (hashes.has(late)) return isAble ? 'keeps' : 'late';
  return isAble ? 'able' : 'unable';
}

export function sameUnready(one: MemberMeta['unready'], other: MemberMeta['unready']): boolean {
  if (one === other) return true;
  if (one === undefined || other === undefined || one === 'all' || other === 'all') return false;
  return one.length === other.length && one.every((hash, index) => hash === other[index]);
}

/** How hosts tell each other about the [[address]] with this name. */
export function addressHashes(name: string): AddressHashes {
  return {
    able: hashText(`able ${name}`),
    unable: hashText(`unable ${name}`),
    late: hashText(`late ${name}`),
  };
}

/** Stands for all addresses of Services when they do not fit. */
const ALL_ADDRESSES = hashText('all addresses');
/** The host is able to take each [[address]] that it does not list. */
const ALL_OTHERS = hashText('all others');
const MAX_STATES = MAX_UNREADY / 2;
/** A host that lbd does not know by gossip: it may be able to serve any address. */
export const UNHEARD: Unready = { list: undefined, hashes: new Set([ALL_OTHERS]) };

/** A tag of spread that the election reads as well. */
export const OWNS_FOR_NODES = hashText('spread owns for nodes');

/** Whether the member is not a node, and may own spread VIPs although it has no endpoint. */
export function ownsForNodes({ hashes }: Unready): boolean {
  return hashes?.has(OWNS_FOR_NODES) === true;
}

/** Whether a member's list has the tag with this hash. */
export function hasTag({ unready }: Pick<MemberMeta, 'unready'>, hash: number): boolean {
  return unready !== undefined && unready !== 'all' && unready.includes(hash);
}

/** The member is drained only because its lbd is stopping. Only texts depend on it. */
export const STOPPING = hashText('stopping');

/** Whether the member hands its VIPs over because its lbd is stopping, and not because an operator drained it. */
export function isStopping(meta: Pick<MemberMeta, 'drained' | 'unready'> | undefined): boolean {
  return meta?.drained === true && hasTag(meta, STOPPING);
}

/** Cilium replaces kube-proxy on the member, so endpoints without a `nodeName` count as local there. */
export const CILIUM_PROXY = hashText('cilium proxy');

/** The hashes that egress adds to the list. */
export type EgressTags = {
  readonly always: readonly number[];
  /** They get the room that all other tags leave, and at least one place. */
  readonly refused: readonly number[];
  /** Replaces `refused` when these do not fit. */
  readonly overflow: number;
};

/**
 * The states of these addresses as hashes: the able ones, or if these are many, the others. If both are many, some that fail count as able,
 * and their host declines them. The tags of egress and spread come first: released versions expect this order in a full list.
 */
export function advertisedStates(
  states: Iterable<readonly [name: string, state: AddressState]>,
  spread: readonly number[] = [],
  egress?: EgressTags,
): readonly number[] {
  const [able, unable, late]: [number[], number[], number[]] = [[], [], []];
  for (const [name, state] of states) {
    const hashes = addressHashes(name);
    if (state === 'able' || state === 'keeps') able.push(hashes.able);
    else unable.push(hashes.unable);
    if (state === 'late' || state === 'keeps') late.push(hashes.late);
  }
  const others = [...(egress?.always ?? []), ...spread];
  const room = MAX_STATES - others.length - (egress === undefined ? 0 : 1);
  const listed = able.length + late.length <= room ? able : [ALL_OTHERS, ...unable];
  const advertised = [...others, ...[...listed, ...late].slice(0, Math.max(0, room))];
  const isFull = egress !== undefined && egress.refused.length > Math.max(1, MAX_STATES - advertised.length);
  const refused = isFull ? [egress.overflow] : (egress?.refused ?? []);
  return [...refused, ...advertised].slice(0, MAX_STATES);
}

/**
 * What a host's metadata says of the addresses that it is not ready for, and of those in [[address]]. With more than `room`, the host is
 * unready for all addresses of Services.
 */
export function advertisedUnready(
  ips: Iterable<Ip>,
  states: readonly number[] = [],
  room: number = MAX_UNREADY,
): MemberMeta['unready'] {
  const hashes = new Set<number>();
  for (const ip of ips) hashes.add(hashText(ip));
  const isFull = hashes.size + states.length > room;
  if (isFull && states.length === 0) return 'all';
  const advertised = new Set([...states, ...(isFull ? [ALL_ADDRESSES] : hashes)]);
  return advertised.size === 0 ? undefined : [...advertised].sort((left, right) => left - right);
}

const outageHash = (outage: Outage): number => hashText(`outage ${outage}`);
const OUTAGES = (['no-link', 'no-router', 'no-ipv6'] as const).map(
  (outage) => [outage, outageHash(outage)] as const,
);

export function advertisedOutage(outage: Outage | undefined): readonly number[] {
  return outage === undefined ? [] : [outageHash(outage)];
}

/** Adds the member's outage to the list. It displaces nothing. */
export function withOutage(
  unready: MemberMeta['unready'],
  outage: Outage | undefined,
): MemberMeta['unready'] {
  return withTags(unready, advertisedOutage(outage));
}

/** Adds all of these tags to the list, or none if they do not fit. */
export function withTags(unready: MemberMeta['unready'], tags: readonly number[]): MemberMeta['unready'] {
  // One place is for the weight of a member that is booting.
  if (tags.length === 0 || unready === 'all' || (unready?.length ?? 0) + tags.length >= MAX_UNREADY)
    return unready;
  return [...new Set([...(unready ?? []), ...tags])].sort((left, right) => left - right);
}

/** The member's outage, if it affects routed VIPs of that family. */
export function outageOf({ hashes }: Unready, family: Family): Outage | undefined {
  const outage = hashes && OUTAGES.find(([, hash]) => hashes.has(hash))?.[0];
  return outage === 'no-ipv6' && family === 'v4' ? undefined : outage;
}

/** Marks a member with conflicts, so that readers need not hash each address of other members. */
const HAS_CONFLICTS = hashText('conflicts');
const conflictHash = (ip: Ip): number => hashText(`conflict ${ip}`);
const defenceHash = (ip: Ip): number => hashText(`defends ${ip}`);
/** Overflow: other hosts show the remaining addresses as announced. */
export const MAX_CONFLICTS = 16;

/**
 * Adds to the list that the member does not hold `ips`, because other machines answer for them, and that it holds `defended` although
 * other machines claim them. They displace nothing.
 */
export function withConflicts(
  unready: MemberMeta['unready'],
  ips: readonly Ip[],
  defended: readonly Ip[],
): MemberMeta['unready'] {
  if (unready === 'all') return unready;
  // One place is for HAS_CONFLICTS, and one for the weight of a member that is booting.
  const room = Math.min(MAX_CONFLICTS, MAX_UNREADY - 2 - (unready?.length ?? 0));
  if (room <= 0 || ips.length + defended.length === 0) return unready;
  const tags = [...ips.map(conflictHash), ...defended.map(defenceHash)];
  const advertised = new Set([...(unready ?? []), HAS_CONFLICTS, ...tags.slice(0, room)]);
  return [...advertised].sort((left, right) => left - right);
}

/** Whether the member says that it does not hold the address, because a machine outside the cluster answers for it. */
export function hasConflict(meta: Pick<MemberMeta, 'unready'>, ip: Ip): boolean {
  return hasTag(meta, HAS_CONFLICTS) && hasTag(meta, conflictHash(ip));
}

/** Whether the member says that it holds the address, and defends it against a machine outside the cluster. */
export function defends(meta: Pick<MemberMeta, 'unready'>, ip: Ip): boolean {
  return hasTag(meta, HAS_CONFLICTS) && hasTag(meta, defenceHash(ip));
}
