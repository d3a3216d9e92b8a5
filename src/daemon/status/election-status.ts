import type { Election } from '../../election/election.ts';
import {
  type AddressView,
  explainAddress,
  explainNobody,
  type MemberView,
  viewAddress,
} from '../../election/explain.ts';
import type { PeerView } from '../../election/failure-detector/watch-types.ts';
import { addressesOf } from '../../election/member-addresses.ts';
import { type AddressPlacement, isUsable } from '../../election/ownership/eligibility.ts';
import type { OwnershipState } from '../../election/ownership/ownership-state.ts';
import { countBlocks } from '../../election/ownership/port-blocks.ts';
import { segmentKey } from '../../election/segment-key.ts';
import type { Member, MemberMeta, MemberName, Refusal } from '../../election/types.ts';
import { defends, hasConflict, isStopping } from '../../election/wire/member-tags.ts';
import { formatPrefix, type Ip } from '../../lib/ip.ts';
import type { Instant } from '../../lib/time.ts';
import { withoutHost } from '../messages/endpoint-messages.ts';
import { REFUSAL_WORDS, REFUSED, REFUSES_KEY } from '../messages/silent-vip-messages.ts';
import type {
  AddressExplanation,
  ElectionOverview,
  MemberStatus,
  OwnerStatus,
  RefusedSender,
} from '../types.ts';
import { NO_SUBNET } from './vip-location.ts';

export type ElectionFacts = {
  readonly name: MemberName;
  readonly draining: boolean;
  readonly drainProblem?: string | undefined;
  readonly encrypted: boolean;
  readonly keyProblem?: string | undefined;
  readonly stateProblem: string | undefined;
  readonly nameConflict: readonly string[] | undefined;
  readonly conflictingName?: string | undefined;
  readonly pausedMs?: number | undefined;
  readonly counters: ElectionOverview['traffic'];
  readonly refusedLately?: ElectionOverview['refusedLately'];
  /** The IPs of the hosts that reject this host's gossip key. */
  readonly refusing?: ReadonlySet<Ip>;
  readonly absent?: ElectionOverview['absent'];
  /** Describes how a member's configuration differs from this host's, based on the digest that the member gossips. */
  readonly drift: (theirs: MemberMeta) => string | undefined;
  readonly now: Instant;
};

/** The election's members and segments, for the status document. Pure. */
export function electionOverview(election: Election, facts: ElectionFacts): ElectionOverview {
  const neighbours = Map.groupBy(election.watch.peers(), ({ name }) => name);
  const refusals = refusalsOf(election, facts);
  const members = [...election.swim.members().values()].map((member) => {
    const peers = neighbours.get(member.name) ?? [];
    const silence = silenceOf(election, member, peers);
    return memberStatus(election, member, peers, { ...facts, silence });
  });
  members.sort((left, right) => (left.name < right.name ? -1 : 1));
  const { sent, sentBytes, received, receivedBytes, refused } = facts.counters;
  return {
    name: facts.name,
    incarnation: election.swim.incarnation,
    drained: facts.draining,
    drainDone: facts.draining && election.ownership.drainDone(),
    drainProblem: facts.drainProblem,
    encrypted: facts.encrypted,
    keyProblem: facts.keyProblem,
    stateProblem: facts.stateProblem,
    healthScore: election.swim.healthScore,
    segments: election.segments().map(({ subnet, ip }) => {
      const key = segmentKey(subnet);
      return {
        subnet: key,
        ip,
        isolated: election.watch.isIsolated(key),
        neverHeard: election.watch.isNeverHeard(key),
        mayRenew: election.mayRenew(key),
        confirmed: election.watch.isConfirmed(key),
        neighbours: election.watch.neighbours(key),
      };
    }),
    absent: facts.absent?.length === 0 ? undefined : facts.absent,
    members,
    nameConflict: facts.nameConflict,
    ...(facts.conflictingName !== undefined && { conflictingName: facts.conflictingName }),
    ...(facts.pausedMs !== undefined && { pausedMs: facts.pausedMs }),
    ...refusals,
    traffic: { sent, sentBytes, received, receivedBytes, refused },
  };
}

/** This host, and all members that gossip considers alive. */
export function livingMembers({ swim }: Election): IteratorObject<Member> {
  return swim
    .members()
    .values()
    .filter((member) => isUsable(member, swim.silence(member.name) !== undefined));
}

/** The subnets in which this host may not own VIPs now, because it is isolated there or its NIC is down. */
export function closedSubnets(election: Election): readonly string[] {
  const own = election.segments().map(({ subnet }) => segmentKey(subnet));
  // Include dead members: with its NIC down, this host may consider all others dead.
  const others = election.swim
    .members()
    .values()
    .filter(({ state }) => state !== 'left')
    .flatMap(({ meta }) => meta.segments.map(({ subnet }) => segmentKey(subnet)));
  const lost = new Set(election.watch.lost()).intersection(new Set(others));
  return [...own.filter((key) => !election.mayRenew(key)), ...lost];
}

/** How many candidates one status examines in total to find standbys. Each takes 50 ns, and neighbours would notice a longer pause. */
const HEIR_BUDGET = 200_000;

/** The owner of each layer 2 VIP. With thousands of VIPs and hundreds of hosts, the last entries lack their standby. */
export function ownerStatuses(
  election: Election,
  now: Instant,
  heirBudget: number = HEIR_BUDGET,
): readonly OwnerStatus[] {
  const state = election.ownership.inspect();
  const thorough = Math.floor(heirBudget / Math.max(1, state.members().size));
  const whyNobody = nobodyReasons(state);
  return [...state.items].flatMap(([ip, { place }], index): readonly OwnerStatus[] => {
    if (place.groups.length === 0) return [];
    if (index >= thorough) return [withoutHeir(state, place, now)];
    const view = viewAddress(state, ip);
    return view === undefined ? [] : [toOwnerStatus(state, view, now, whyNobody)];
  });
}

/** Looks up the owner of a VIP without computing its standby, which is fast enough for all VIPs. */
export function answeringHosts(election: Election, now: Instant) {
  const state = election.ownership.inspect();
  const get = (ip: Ip): OwnerStatus | undefined => {
    const place = state.items.get(ip)?.place;
    return place && withoutHeir(state, place, now);
  };
  return { get };
}

const NOT_EXPLAINED = 'too many VIPs to explain each one here: run "lbctl explain" for this one';

function withoutHeir(state: OwnershipState, place: AddressPlacement, now: Instant): OwnerStatus {
  const { ip } = place;
  const claim = state.holdings.claims.get(ip);
  const since = state.holdings.claims.since(ip);
  const owner = claim?.owner;
  const known = {
    ip,
    owner,
    epoch: claim?.epoch ?? 0,
    sinceMs: since === undefined ? undefined : Math.round(now - since),
    heir: undefined,
  };
  if (owner === undefined) return { ...known, state: 'free', reason: NOT_EXPLAINED };
  if (owner === state.name) {
    const isHeld = state.holdings.local(ip) === 'held' && state.outgoing.moveOf(ip) === undefined;
    return withObserved(state, { ...known, state: 'mine', reason: isHeld ? undefined : NOT_EXPLAINED });
  }
  const { member, isGone } = state.standings.of(owner);
  const serves = member !== undefined && !isGone && state.eligibility.reaches(owner, place);
  return serves
    ? withObserved(state, { ...known, state: 'theirs', reason: undefined })
    : { ...known, state: 'orphaned', reason: NOT_EXPLAINED };
}

const UNOWNED = { state: 'nobody', owner: undefined, epoch: 0, sinceMs: undefined, heir: undefined } as const;

/** The VIPs that have no eligible host. Only VIPs without a live owner are examined in detail. */
export function homelessAddresses(election: Election, now: Instant): readonly OwnerStatus[] {
  const state = election.ownership.inspect();
  if (!state.settling.isSettled) return [];
  const unowned = [...state.items.keys()].filter((ip) => {
    const owner = state.holdings.claims.get(ip)?.owner;
    return owner === undefined || (owner !== state.name && state.standings.of(owner).isGone);
  });
  const whyNobody = nobodyReasons(state);
  return unowned.flatMap((ip) => {
    const view = viewAddress(state, ip);
    if (view === undefined) return [{ ...UNOWNED, ip, reason: NO_SUBNET }];
    const isHomeless = view.state === 'nobody' && !isRestarting(state, view.owner);
    return isHomeless ? [toOwnerStatus(state, view, now, whyNobody)] : [];
  });
}

/** The owner of one VIP; undefined if the address is in no host's subnet, or is not a VIP. */
export function ownerStatus(election: Election, ip: Ip, now: Instant): OwnerStatus | undefined {
  const state = election.ownership.inspect();
  const view = viewAddress(state, ip);
  return view && toOwnerStatus(state, view, now, nobodyReasons(state));
}

/** The move by which the current owner acquired the VIP, if this host saw it. */
export function lastMoveOf(election: Election, ip: Ip, now: Instant): Pick<AddressExplanation, 'lastMove'> {
  const move = election.ownership.lastMove(ip);
  if (move === undefined || move === 'pending') return {};
  const { from, to, why, at } = move;
  return { lastMove: { from, to, why, agoMs: Math.round(now - at) } };
}

/** Each member's role for a VIP, the owner first. */
export function membersOf(election: Election, ip: Ip): readonly MemberView[] {
  return explainAddress(election.ownership.inspect(), ip);
}

/**
 * Returns a lookup of why a VIP has no eligible host. Reasons are cached by subnets and selectors, because thousands of VIPs can
 * share one. The reason for a VIP that follows its endpoints is not cached.
 */
function nobodyReasons(state: OwnershipState): (ip: Ip) => string | undefined {
  const known = new Map<string, string | undefined>();
  return (ip) => {
    const place = state.items.get(ip)?.place;
    if (place === undefined) return undefined;
    if (place.nodes !== undefined) {
      const hosts = explainNobody(state, place);
      return hosts === undefined ? withoutHost(place.nodes) : `${withoutHost(place.nodes)}: ${hosts}`;
    }
    const key = `${state.eligibility.keysOf(place)} ${place.choice?.key}`;
    if (!known.has(key)) known.set(key, explainNobody(state, place));
    return known.get(key);
  };
}

function toOwnerStatus(
  ownership: OwnershipState,
  view: AddressView,
  now: Instant,
  whyNobody: (ip: Ip) => string | undefined,
): OwnerStatus {
  const { ip, state, owner, epoch, heir } = view;
  const sinceMs = view.since === undefined ? undefined : Math.round(now - view.since);
  if (state === 'nobody' && isRestarting(ownership, owner)) {
    const reason = `lbd on ${owner} is restarting, and no other host is eligible`;
    return { ip, state: 'orphaned', owner, epoch, sinceMs, heir, reason };
  }
  const detail = state === 'nobody' ? whyNobody(ip) : undefined;
  const reason = detail === undefined ? view.reason : `${view.reason}: ${detail}`;
  return withObserved(ownership, { ip, state, owner, epoch, sinceMs, heir, reason });
}

/** Whether the member's lbd is restarting. Its kernel keeps the VIPs meanwhile; if lbd does not return, the member is declared dead. */
function isRestarting({ standings }: OwnershipState, name: MemberName | undefined): boolean {
  const standing = name && standings.of(name);
  return standing?.member?.state === 'suspect' && standing.silence?.why === 'restarting';
}

/** Adds what probes and gossip show: the VIP does not answer, or its owner reports a conflict with another machine. */
function withObserved(state: OwnershipState, status: OwnerStatus): OwnerStatus {
  const { ip, owner } = status;
  const silent = state.silentVips.get(ip);
  if (silent !== undefined) {
    const next = silent.moves > 0 ? '; a move did not help, so lbd waits before the next one' : '';
    return {
      ...status,
      reason: `${owner} claims it, but ARP or NDP probes get no answer${next}`,
      isSilent: true,
    };
  }
  const meta = status.state === 'theirs' ? state.members().get(owner as MemberName)?.meta : undefined;
  if (meta === undefined) return status;
  const more = 'run "lbctl status" there for its MAC address';
  if (hasConflict(meta, ip))
    return {
      ...status,
      reason: `another machine answers for it, so ${owner} does not; ${more}`,
      isInConflict: true,
    };
  if (!defends(meta, ip)) return status;
  const reason = `another machine claims it too; ${owner} keeps it and defends it; ${more}`;
  return { ...status, reason, isDefended: true };
}

function memberStatus(
  election: Election,
  member: Member,
  peers: readonly PeerView[],
  facts: ElectionFacts & Pick<MemberStatus, 'silence'>,
): MemberStatus {
  const { name, state, incarnation, since, meta } = member;
  const isSelf = name === facts.name;
  const isSame = meta.configDigest === election.swim.member(facts.name)?.meta.configDigest;
  const heard = peers.map((peer) => facts.now - peer.lastHeardAt);
  const rtts = peers.flatMap(({ rttMs }) => rttMs ?? []);
  const claimed = election.ownership.claims().ownedBy(name);
  return {
    name,
    state: isSelf && state !== 'left' ? 'alive' : state,
    isSelf,
    incarnation,
    sinceMs: Math.round(facts.now - since),
    rttMs: rtts.length > 0 ? Math.min(...rtts) : election.swim.rttMs(name),
    heardMsAgo: heard.length > 0 ? Math.round(Math.min(...heard)) : undefined,
    isNeighbour: peers.length > 0,
    udpLost: peers.some(({ udpLost }) => udpLost),
    silence: facts.silence,
    version: meta.version,
    node: meta.node,
    endpoint: meta.endpoint,
    segments: meta.segments.map(({ subnet }) => formatPrefix(subnet)),
    macs: [...new Set(meta.segments.map(({ mac }) => mac))],
    drained: meta.drained,
    ...(isStopping(meta) && { isStopping: true }),
    weight: meta.weight,
    configDigest: meta.configDigest,
    drift: isSame ? undefined : facts.drift(meta),
    ...(meta.configMap === undefined ? {} : { configMap: meta.configMap }),
    addresses: claimed.size - countBlocks(claimed),
  };
}

type Refusals = Pick<ElectionOverview, 'refusedLately' | 'refusedBy'>;

/** The senders that this host rejects, and the hosts that reject its key, with their member names if known. */
function refusalsOf(
  election: Election,
  { refusedLately = [], refusing = new Set() }: ElectionFacts,
): Refusals {
  if (refusedLately.length === 0 && refusing.size === 0)
    return { refusedLately: undefined, refusedBy: undefined };
  const names = new Map<string, string>();
  const refusers = new Set<string>(refusing);
  for (const member of election.swim.members().values()) {
    for (const ip of addressesOf(member)) {
      names.set(ip, member.name);
      // Skip a host that has left: its exit closes a new connection just as a key rejection does, and no later connection corrects that.
      if (member.state === 'left') refusers.delete(ip);
    }
  }
  return {
    refusedLately: withNames(refusedLately, names),
    refusedBy: withNames(
      [...refusers].map((from) => ({ why: 'key', from })),
      names,
    ),
  };
}

/** Why a member that seems dead may be alive: it rejects this host's gossip, or this host rejects the member's. */
export function refusalOf(
  member: Pick<Member, 'meta'>,
  refusing: ReadonlySet<Ip>,
  refusedLately: readonly RefusedSender[],
): Refusal | undefined {
  const ips: readonly string[] = addressesOf(member);
  if (ips.some((ip) => refusing.has(ip as Ip))) return REFUSES_KEY;
  return refusedLately.some(({ why, from }) => why in REFUSAL_WORDS && ips.includes(from))
    ? REFUSED
    : undefined;
}

/** Adds member names, and keeps one entry per host and reason, however many addresses the host has. */
function withNames(
  refused: readonly RefusedSender[],
  names: ReadonlyMap<string, string>,
): readonly RefusedSender[] | undefined {
  const known = new Map<string, RefusedSender>();
  for (const { why, from } of refused) {
    const member = names.get(from);
    const key = `${why} ${member ?? from}`;
    if (!known.has(key)) known.set(key, { why, from, ...(member === undefined ? {} : { member }) });
  }
  return known.size === 0 ? undefined : [...known.values()];
}

/** The code for why a member is considered down. */
function silenceOf(
  { swim, ownership }: Election,
  member: Member,
  peers: readonly PeerView[],
): string | undefined {
  const { name, state } = member;
  const silence = swim.silence(name) ?? peers.find((peer) => peer.silence !== undefined)?.silence;
  if (silence === undefined && state !== 'dead' && state !== 'suspect') return undefined;
  return ownership.inspect().refusal(member) ?? silence?.why;
}
