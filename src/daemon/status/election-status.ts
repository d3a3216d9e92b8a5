import { macsOf } from '../../election/attachments.ts';
import type { Election } from '../../election/election.ts';
import { type AddressView, explainNoEligibleHost, viewAddress } from '../../election/explain.ts';
import type { PeerView } from '../../election/failure-detector/detector-types.ts';
import { addressesOf } from '../../election/member-addresses.ts';
import { isIsolatedIn } from '../../election/member-segments.ts';
import type { OwnershipState } from '../../election/ownership/ownership-state.ts';
import { countBlocks } from '../../election/ownership/port-blocks.ts';
import type { VipPlacement } from '../../election/ownership/subnet-index.ts';
import type { Peer } from '../../election/peers.ts';
import { segmentKey } from '../../election/segment-key.ts';
import type { KeyMismatch, Member, MemberMeta, MemberName } from '../../election/types.ts';
import type { NetworkReport } from '../../layer2-coordinator/network-check.ts';
import { formatPrefix, type Ip } from '../../lib/ip.ts';
import { listNames } from '../../lib/text/list-names.ts';
import type { Instant } from '../../lib/time.ts';
import { overflowsOf } from '../../placement/facts/facts.ts';
import { failsLastTest, failsProbes } from '../../placement/facts/forwarding.ts';
import { isStopping } from '../../placement/facts/health.ts';
import { noEligibleHostText } from '../messages/endpoint-messages.ts';
import { REFUSED, REFUSES_KEY, REJECTION_TEXTS } from '../messages/gossip-messages.ts';
import { joinReasons } from '../messages/service-reason.ts';
import type { MemberFaults } from '../state/member-faults.ts';
import type {
  AddressExplanation,
  ElectionOverview,
  MemberStatus,
  OwnerStatus,
  RejectedSender,
} from '../types.ts';
import { networkStatuses } from './network-status.ts';
import { awaitsPredecessor, predecessorStatusOf, predecessorText } from './predecessor-status.ts';

export type ElectionInputs = {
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
  readonly keyRejectedBy?: ReadonlySet<Ip>;
  readonly absent?: ElectionOverview['absent'];
  readonly networks?: readonly NetworkReport[];
  /** Describes how a member's configuration differs from this host's, based on the digest that the member gossips. */
  readonly drift: (memberMeta: MemberMeta) => string | undefined;
  readonly faults: Pick<MemberFaults, 'of'>;
  readonly now: Instant;
};

/** Builds the gossip section of the status: the members, and this host's state in each subnet that it shares with them. Pure. */
export function electionOverview(election: Election, inputs: ElectionInputs): ElectionOverview {
  const neighbours = Map.groupBy(election.detector.peers(), ({ name }) => name);
  const refusals = refusalsOf(election, inputs);
  const members = election.peers.all.map((member) => {
    const peers = neighbours.get(member.name) ?? [];
    const silence = downReasonOf(election, member, peers);
    return memberStatus(election, member, peers, { ...inputs, silence });
  });
  members.sort((left, right) => (left.name < right.name ? -1 : 1));
  const { sent, sentBytes, received, receivedBytes, refused } = inputs.counters;
  return {
    name: inputs.name,
    incarnation: election.swim.incarnation,
    drained: inputs.draining,
    drainDone: inputs.draining && election.ownership.isDrainDone(),
    drainProblem: inputs.drainProblem,
    encrypted: inputs.encrypted,
    keyProblem: inputs.keyProblem,
    stateProblem: inputs.stateProblem,
    healthScore: election.swim.healthScore,
    segments: election.segments().map(({ subnet, ip }) => {
      const key = segmentKey(subnet);
      return {
        subnet: key,
        ip,
        isolated: election.detector.isIsolated(key),
        neverHeard: election.detector.isAwaitingFirstPeer(key),
        mayRenew: election.mayRenew(key),
        confirmed: election.detector.isConfirmed(key),
        neighbours: election.detector.neighbours(key),
      };
    }),
    ...(inputs.networks?.length ? { networks: networkStatuses(election, inputs.networks) } : {}),
    absent: inputs.absent?.length === 0 ? undefined : inputs.absent,
    members,
    overflows: overflowsOf(election.swim.self.meta.facts),
    nameConflict: inputs.nameConflict,
    ...(inputs.conflictingName !== undefined && { conflictingName: inputs.conflictingName }),
    ...(inputs.pausedMs !== undefined && { pausedMs: inputs.pausedMs }),
    ...refusals,
    traffic: { sent, sentBytes, received, receivedBytes, refused },
  };
}

/** The subnets in which this host may not own VIPs now, because it is isolated there or its NIC is down. */
export function unusableSubnets(election: Election): readonly string[] {
  const ownSubnets = election.segments().map(({ subnet }) => segmentKey(subnet));
  // The subnets of all members, including dead ones: with its NIC down, this host may consider all others dead.
  const memberSubnets = election.peers.all
    .filter(({ state }) => state !== 'left')
    .flatMap(({ meta }) => meta.segments.map(({ subnet }) => segmentKey(subnet)));
  const lostSubnets = new Set(election.detector.lostSegments()).intersection(new Set(memberSubnets));
  return [...ownSubnets.filter((key) => !election.mayRenew(key)), ...lostSubnets];
}

/** Limits the search for standby hosts in one status, in pairs of VIP and host. Each takes 50 ns; more would delay heartbeats. */
const MAX_STANDBY_EVALUATIONS = 200_000;

/** The owner and standby host of each layer 2 VIP. With thousands of VIPs and hundreds of hosts, later entries omit the standby. */
export function ownerStatuses(
  election: Election,
  now: Instant,
  standbyBudget = MAX_STANDBY_EVALUATIONS,
): readonly OwnerStatus[] {
  const state = election.ownership.inspect();
  const maxWithStandby = Math.floor(standbyBudget / Math.max(1, state.members().size));
  const whyUnplaced = unplacedReasons(state);
  return [...state.vipStates].flatMap(([ip, { vip: placement }], index): readonly OwnerStatus[] => {
    if (placement.groups.length === 0) return [];
    if (index >= maxWithStandby) return [withPredecessor(state, withoutStandby(state, placement, now), now)];
    const view = viewAddress(state, ip);
    return view === undefined ? [] : [toOwnerStatus(state, view, now, whyUnplaced)];
  });
}

/** Returns a lookup of each VIP's owner. It omits the standby host, so that it is fast enough to call for all VIPs. */
export function ownerLookup(election: Election, now: Instant) {
  const state = election.ownership.inspect();
  const get = (ip: Ip): OwnerStatus | undefined => {
    const placement = state.vipStates.get(ip)?.vip;
    return placement && withoutStandby(state, placement, now);
  };
  return { get };
}

const TOO_MANY_VIPS_TEXT = 'too many VIPs to explain each one here: run "lbctl explain" for this one';

function withoutStandby(state: OwnershipState, placement: VipPlacement, now: Instant): OwnerStatus {
  const { ip } = placement;
  const claim = state.ownClaims.claims.get(ip);
  const since = state.ownClaims.claims.since(ip);
  const owner = claim?.owner;
  const common = {
    ip,
    owner,
    epoch: claim?.epoch ?? 0,
    sinceMs: since === undefined ? undefined : Math.round(now - since),
    heir: undefined,
  };
  if (owner === undefined) return { ...common, state: 'free', reason: TOO_MANY_VIPS_TEXT };
  if (owner === state.name) {
    const isHeld = state.ownClaims.stateOnHost(ip) === 'held' && state.outgoing.moveOf(ip) === undefined;
    const reason = isHeld ? undefined : TOO_MANY_VIPS_TEXT;
    return withObservedFaults(state, { ...common, state: 'mine', reason });
  }
  const { member, isGone } = state.ownerHealth.of(owner);
  const serves = member !== undefined && !isGone && state.eligibility.isInSubnet(owner, placement);
  return serves
    ? withObservedFaults(state, { ...common, state: 'theirs', reason: undefined })
    : { ...common, state: 'orphaned', reason: TOO_MANY_VIPS_TEXT };
}

const UNOWNED = { state: 'nobody', owner: undefined, epoch: 0, sinceMs: undefined, heir: undefined } as const;

/** The VIPs that have no eligible host. Only VIPs without a live owner are examined in detail. */
export function unplacedLayer2Vips(election: Election, now: Instant): readonly OwnerStatus[] {
  if (!election.peers.areKnown) return [];
  const state = election.ownership.inspect();
  const unowned = [...state.vipStates.keys()].filter((ip) => {
    const owner = state.ownClaims.claims.get(ip)?.owner;
    return owner === undefined || (owner !== state.name && state.ownerHealth.of(owner).isGone);
  });
  const whyUnplaced = unplacedReasons(state);
  return unowned.flatMap((ip) => {
    if (awaitsPredecessor(predecessorStatusOf(state, ip, now))) return [];
    const view = viewAddress(state, ip);
    if (view === undefined) return [{ ...UNOWNED, ip, reason: noSubnetText(election, ip) }];
    const isUnplaced = view.state === 'nobody' && !isRestarting(state, view.owner);
    return isUnplaced ? [toOwnerStatus(state, view, now, whyUnplaced)] : [];
  });
}

export const NO_SUBNET = 'no host has a NIC that is up in its subnet and selected for VIPs';
const MAX_NAMED_HOSTS = 3;

/** Explains that no host is in the VIP's subnet. Undefined if one is, or the election does not know the VIP or the hosts yet. */
export function whyNoSubnet(election: Election, ip: Ip): string | undefined {
  const groups = election.ownership.inspect().vipStates.get(ip)?.vip.groups;
  return groups?.length === 0 && election.peers.areKnown ? noSubnetText(election, ip) : undefined;
}

function noSubnetText({ peers }: Election, ip: Ip): string {
  const isolated = peers.running.flatMap(({ name, meta }) => (isIsolatedIn(meta, ip) ? name : []));
  if (isolated.length === 0) return NO_SUBNET;
  return `no host in its subnet reaches another one there: ${listNames(isolated, MAX_NAMED_HOSTS)}`;
}

/** The owner of one VIP; undefined if the address is in no host's subnet, or is not a VIP. */
export function ownerStatus(election: Election, ip: Ip, now: Instant): OwnerStatus | undefined {
  const state = election.ownership.inspect();
  const view = viewAddress(state, ip);
  return view && toOwnerStatus(state, view, now, unplacedReasons(state));
}

/** How the VIP last moved: between which hosts, why and when. Empty if this host did not see the move. */
export function lastMoveOf(election: Election, ip: Ip, now: Instant): Pick<AddressExplanation, 'lastMove'> {
  const move = election.ownership.lastMove(ip);
  if (move === undefined || move === 'pending') return {};
  const { from, to, why, nodeFault, forwardingFault, at } = move;
  const fault = { ...(nodeFault && { nodeFault }), ...(forwardingFault && { forwardingFault }) };
  return { lastMove: { from, to, why, ...fault, agoMs: Math.round(now - at) } };
}

/**
 * Returns a function that explains why no host is eligible for a VIP. It caches by subnets and node selectors, which thousands of
 * VIPs may share. VIPs with traffic policy Local depend on their endpoints, so they are not cached.
 */
function unplacedReasons(state: OwnershipState): (ip: Ip) => string | undefined {
  const cache = new Map<string, string | undefined>();
  return (ip) => {
    const placement = state.vipStates.get(ip)?.vip;
    if (placement === undefined) return undefined;
    if (placement.nodes !== undefined) {
      const hosts = explainNoEligibleHost(state, placement);
      return hosts === undefined
        ? noEligibleHostText(placement.nodes)
        : `${noEligibleHostText(placement.nodes)}: ${hosts}`;
    }
    const key = `${state.eligibility.segmentKeysOf(placement)} ${placement.choice?.key}`;
    if (!cache.has(key)) cache.set(key, explainNoEligibleHost(state, placement));
    return cache.get(key);
  };
}

/**
 * The other members that fail probes, or own VIPs although their last forwarding test failed. A failed test does not count if this
 * host's failed too, as the fault is then shared.
 */
export function failingOwners(election: Election): readonly MemberName[] {
  const isShared = failsLastTest(election.swim.self.meta.facts);
  const ownsVips = (name: MemberName) => election.ownership.claims().ownedBy(name).size > 0;
  return election.peers.running.flatMap(({ name, facts, isSelf }) =>
    !isSelf && (failsProbes(facts) || (!isShared && failsLastTest(facts) && ownsVips(name))) ? name : [],
  );
}

function toOwnerStatus(
  ownership: OwnershipState,
  view: AddressView,
  now: Instant,
  whyUnplaced: (ip: Ip) => string | undefined,
): OwnerStatus {
  const { ip, state, owner, epoch, standby } = view;
  const sinceMs = view.since === undefined ? undefined : Math.round(now - view.since);
  if (state === 'nobody' && isRestarting(ownership, owner)) {
    const reason = `lbd on ${owner} shut down and has not rejoined yet, and no other host is eligible`;
    return { ip, state: 'orphaned', owner, epoch, sinceMs, heir: standby, reason };
  }
  const detail = state === 'nobody' ? whyUnplaced(ip) : undefined;
  const reason = detail === undefined ? view.reason : `${view.reason}: ${detail}`;
  const status = withPredecessor(ownership, { ip, state, owner, epoch, sinceMs, heir: standby, reason }, now);
  const rebalanceTo = rebalanceTarget(ownership, view);
  return withObservedFaults(ownership, rebalanceTo === undefined ? status : { ...status, rebalanceTo });
}

/** The standby is the best host but the owner, so one comparison replaces a second search of all hosts. */
function rebalanceTarget(
  { vipStates, eligibility, adoption }: OwnershipState,
  { ip, owner, standby, state }: AddressView,
): MemberName | undefined {
  const vip = vipStates.get(ip)?.vip;
  if (vip === undefined || owner === undefined || standby === undefined || state === 'orphaned')
    return undefined;
  // A host hands over no VIP of a Service while the old load balancer's speaker runs there.
  if (vip.rule === undefined && adoption?.speakerHosts.has(owner)) return undefined;
  if (eligibility.outranks(owner, standby, vip)) return undefined;
  const target = eligibility.objectionTo(owner, standby, vip)
    ? eligibility.gatedStandby(owner, vip)
    : standby;
  return target === owner ? undefined : target;
}

function withPredecessor(state: OwnershipState, status: OwnerStatus, now: Instant): OwnerStatus {
  const predecessor = predecessorStatusOf(state, status.ip, now);
  if (predecessor === undefined) return status;
  const reason = joinReasons([
    predecessorText(predecessor),
    status.state === 'nobody' ? status.reason : undefined,
  ]);
  return { ...status, predecessor, reason };
}

/** Returns a lookup of how the old load balancer serves each layer 2 VIP. It includes the VIPs that are withheld from the election. */
export function predecessorLookup(election: Election | undefined, now: Instant) {
  const state = election?.ownership.inspect();
  return (ip: Ip) => state && predecessorStatusOf(state, ip, now);
}

/** The name of the old load balancer, if it attracts the traffic of a layer 2 VIP to this host. */
export function predecessorOnThisHost({ ownership }: Election): string | undefined {
  const { adoption, vipStates, name } = ownership.inspect();
  if (adoption === undefined) return undefined;
  const { speakerHosts, servingHosts, predecessor } = adoption;
  // Those two lag behind the sightings, which status already shows.
  const sighted = vipStates.keys().map((ip) => adoption.sightingOf(ip)?.host);
  return [...speakerHosts, ...servingHosts.values(), ...sighted].includes(name) ? predecessor : undefined;
}

/** Whether the member's lbd may be restarting. Its kernel keeps the VIPs meanwhile; if lbd does not return, the member is declared dead. */
function isRestarting({ ownerHealth }: OwnershipState, name: MemberName | undefined): boolean {
  const health = name && ownerHealth.of(name);
  return health?.member?.state === 'suspect' && health.failure?.why === 'restarting';
}

/** Adds a VIP's faults to its owner status: it does not answer ARP or NDP probes, or another machine also claims it. */
function withObservedFaults(state: OwnershipState, status: OwnerStatus): OwnerStatus {
  const { ip, owner } = status;
  const silentVip = state.silentVips.get(ip);
  if (silentVip !== undefined) {
    const retryNote = silentVip.moves > 0 ? '; a move did not help, so lbd waits before the next one' : '';
    const reason = `${owner} owns it, but ARP or NDP probes get no answer${retryNote}`;
    return { ...status, reason, isSilent: true };
  }
  const meta = status.state === 'theirs' ? state.members().get(owner as MemberName)?.meta : undefined;
  if (meta === undefined) return status;
  const hint = 'run "lbctl status" there for its MAC address';
  if (meta.facts.conflictVips?.has(ip)) {
    const reason = `another machine answers for it, so ${owner} does not; ${hint}`;
    return { ...status, reason, isInConflict: true };
  }
  if (!meta.facts.defendedVips?.has(ip)) return status;
  const reason = `another machine uses it too; ${owner} keeps it and defends it; ${hint}`;
  return { ...status, reason, isDefended: true };
}

function memberStatus(
  election: Election,
  member: Peer,
  peers: readonly PeerView[],
  inputs: ElectionInputs & Pick<MemberStatus, 'silence'>,
): MemberStatus {
  const { name, state, incarnation, since, meta, isSelf } = member;
  const hasSameConfig = meta.configDigest === election.swim.self.meta.configDigest;
  const agesMs = peers.map((peer) => inputs.now - peer.lastSeenAt);
  const rtts = peers.flatMap(({ rttMs }) => rttMs ?? []);
  const ownedVips = election.ownership.claims().ownedBy(name);
  return {
    name,
    state,
    isSelf,
    incarnation,
    sinceMs: Math.round(inputs.now - since),
    rttMs: rtts.length > 0 ? Math.min(...rtts) : election.swim.rttMs(name),
    heardMsAgo: agesMs.length > 0 ? Math.round(Math.min(...agesMs)) : undefined,
    isNeighbour: peers.length > 0,
    udpLost: peers.some(({ udpLost }) => udpLost),
    silence: inputs.silence,
    ...inputs.faults.of(member, inputs.now),
    version: meta.version,
    capability: meta.capability,
    node: meta.node,
    endpoint: meta.endpoint,
    segments: meta.segments.map(({ subnet }) => formatPrefix(subnet)),
    macs: [...new Set(macsOf(meta))],
    drained: meta.drained,
    ...(isStopping(meta) && { isStopping: true }),
    weight: meta.weight,
    configDigest: meta.configDigest,
    drift: hasSameConfig ? undefined : inputs.drift(meta),
    ...(meta.configMap === undefined ? {} : { configMap: meta.configMap }),
    addresses: ownedVips.size - countBlocks(ownedVips),
  };
}

type Refusals = Pick<ElectionOverview, 'refusedLately' | 'refusedBy'>;

/** The hosts whose gossip this host rejects, and the hosts that reject this host's gossip key, with their names if known. */
function refusalsOf(
  election: Election,
  { refusedLately = [], keyRejectedBy = new Set() }: ElectionInputs,
): Refusals {
  if (refusedLately.length === 0 && keyRejectedBy.size === 0)
    return { refusedLately: undefined, refusedBy: undefined };
  const names = new Map<string, string>();
  const rejectingIps = new Set<string>(keyRejectedBy);
  for (const member of election.peers.all) {
    for (const ip of addressesOf(member)) {
      names.set(ip, member.name);
      // A member that has left does not reject our key. It closes new connections because it exits, which looks the same.
      if (member.state === 'left') rejectingIps.delete(ip);
    }
  }
  const refusedBy = [...rejectingIps].map((from): RejectedSender => ({ why: 'key', from }));
  return { refusedLately: withNames(refusedLately, names), refusedBy: withNames(refusedBy, names) };
}

/** Why a member that seems dead may be alive: it rejects this host's gossip, or this host rejects the member's. */
export function refusalOf(
  member: Pick<Member, 'meta'>,
  keyRejectedBy: ReadonlySet<Ip>,
  refusedLately: readonly RejectedSender[],
): KeyMismatch | undefined {
  const ips: readonly string[] = addressesOf(member);
  if (ips.some((ip) => keyRejectedBy.has(ip as Ip))) return REFUSES_KEY;
  return refusedLately.some(({ why, from }) => why in REJECTION_TEXTS && ips.includes(from))
    ? REFUSED
    : undefined;
}

/** Adds the member name to each rejected gossip sender. Keeps one entry per host and reason, however many IPs the host has. */
function withNames(
  refused: readonly RejectedSender[],
  names: ReadonlyMap<string, string>,
): readonly RejectedSender[] | undefined {
  const unique = new Map<string, RejectedSender>();
  for (const { why, from } of refused) {
    const member = names.get(from);
    const key = `${why} ${member ?? from}`;
    if (!unique.has(key)) unique.set(key, { why, from, ...(member === undefined ? {} : { member }) });
  }
  return unique.size === 0 ? undefined : [...unique.values()];
}

function downReasonOf(
  { peers }: Election,
  { name, state }: Peer,
  neighbours: readonly PeerView[],
): string | undefined {
  const silence = peers.failureOf(name) ?? neighbours.find((each) => each.failure !== undefined)?.failure;
  if (silence === undefined && state !== 'dead' && state !== 'suspect') return undefined;
  return peers.keyMismatchOf(name) ?? silence?.why;
}
