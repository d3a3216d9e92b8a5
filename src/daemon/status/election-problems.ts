/** Finds the problems with gossip and its members that `lbctl status` lists. Pure. */

import { MAX_SEGMENTS } from '../../election/wire/message.ts';
import type { AddressStatus } from '../../iface/types.ts';
import {
  COMPARE_KEYS,
  downReasonText,
  REFUSED,
  REFUSES_KEY,
  REJECTION_TEXTS,
} from '../messages/gossip-messages.ts';
import { problem, problemList, truncateProblems } from '../messages/problem.ts';
import type {
  ElectionStatus,
  MemberStatus,
  Problem,
  RejectedSender,
  SegmentStatus,
  UnusedSubnet,
} from '../types.ts';
import { networkProblems } from './network-status.ts';

export type ElectionProblemSources = {
  /** The state of gossip and of the VIP election; undefined on a host without gossip. */
  readonly election: ElectionStatus | undefined;
  readonly hostName: string;
  readonly allocator: { readonly holder: string | undefined; readonly self: boolean };
  readonly addresses: readonly AddressStatus[];
};

/** This host is reported as slow from this gossip health score on (0 to 8). Its failure timeouts are then five times as long. */
const SLOW_HOST_SCORE = 4;

export function electionProblems(sources: ElectionProblemSources): readonly Problem[] {
  const { election } = sources;
  if (election === undefined) return noGossipProblems(sources);
  return withPauseAsCause(gossipProblems(sources, election), election);
}

/** The problems that are detected by missing replies. A stall of this process can cause them falsely. */
const MISSING_REPLY_CODES: ReadonlySet<Problem['code']> = new Set([
  'isolated',
  'subnet-unheard',
  'udp-blocked',
  'key-refused',
  'allocator-unknown',
]);

/** After a recent stall of this process, reports `host-paused` in place of network problems. Real network problems reappear later. */
function withPauseAsCause(
  problems: readonly Problem[],
  { name, pausedMs, segments }: ElectionStatus,
): readonly Problem[] {
  const otherProblems = problems.filter(({ code }) => !MISSING_REPLY_CODES.has(code));
  if (pausedMs === undefined || otherProblems.length === problems.length) return problems;
  const releasedSubnets = segments
    .filter(({ isolated, mayRenew }) => isolated && !mayRenew)
    .map(({ subnet }) => subnet);
  const consequence =
    releasedSubnets.length === 0 ? '' : `; it releases its VIPs on ${releasedSubnets.join(', ')}`;
  const text = `this host was paused for ${pausedMs} ms recently, and is missing replies from other hosts${consequence}`;
  return [problem('host-paused', text, { host: name }), ...otherProblems];
}

function gossipProblems(sources: ElectionProblemSources, election: ElectionStatus): readonly Problem[] {
  const { segments, conflictingName } = election;
  // Skip a member whose name two hosts use: its gossip record alternates between them and is unreliable.
  const members = election.members.filter(({ name }) => name !== conflictingName);
  const isolated = segments.filter((each) => each.isolated);
  const withoutContact = segments.filter((each) => !each.isolated && each.neverHeard);
  const unconfirmed = segments.filter((each) => !each.isolated && !each.neverHeard && !each.confirmed);
  return [
    ...nameConflict(election),
    // List rejected gossip keys early, because they cause most of the problems below.
    ...problemList(election.refusedBy ?? [], keyRejectedProblem),
    ...truncateProblems((election.refusedLately ?? []).flatMap(rejectedSenderProblem)),
    ...problemIfAny(election.keyProblem, (text) =>
      problem('keys-refused', `the last reload kept the old gossip keys: ${text}`),
    ),
    ...problemList(isolated, isolationProblem),
    ...problemList(withoutContact, (segment) => noContactProblem(segment, election.name)),
    ...problemList(unconfirmed, (segment) => unconfirmedProblem(segment, election.name)),
    ...problemList(election.absent ?? [], unservedSubnetProblem),
    ...truncateProblems((election.networks ?? []).flatMap((network) => networkProblems(network, election))),
    ...truncateProblems(members.flatMap(memberProblem)),
    ...truncateProblems(members.flatMap(driftProblem)),
    ...unknownAllocatorProblems(sources, election),
    ...slowHostProblems(election),
    ...(election.drained ? [DRAINED] : []),
    ...problemIfAny(election.drainProblem, (text) => problem('state-unwritten', text)),
    ...problemIfAny(election.stateProblem, (text) =>
      problem('state-unwritten', `claims and epochs would not survive a restart: ${text}`),
    ),
  ];
}

export const DRAINED = problem(
  'drained',
  'this host is drained: until "lbctl undrain" it serves only VIPs that no other host can take',
);

function problemIfAny(text: string | undefined, problemOf: (text: string) => Problem): readonly Problem[] {
  return text === undefined ? [] : [problemOf(text)];
}

/** The name of the other member whose MAC address occurs in `text`. */
export function memberOfMac(text: string, election: ElectionStatus | undefined): string | undefined {
  const mac = /\b(?:[0-9a-f]{2}:){5}[0-9a-f]{2}\b/.exec(text)?.[0];
  if (mac === undefined) return undefined;
  return election?.members.find(({ isSelf, macs }) => !isSelf && macs.includes(mac))?.name;
}

/** Warns if this host has no gossip while another lbd holds the allocator Lease: both would announce every layer 2 VIP. */
function noGossipProblems({ hostName, allocator, addresses }: ElectionProblemSources): readonly Problem[] {
  // No warning if all VIPs are routed: every host may have those, so they need no gossip.
  if (addresses.length > 0 && addresses.every(({ kind }) => kind === 'virtual')) return [];
  const { holder, self } = allocator;
  if (self || holder === undefined || holder === hostName) return [];
  const text = `${holder} also runs lbd for this cluster, and this host has no [gossip]: both announce the same VIPs; configure [gossip] on every host`;
  return [problem('gossip-missing', text, { host: holder })];
}

function unknownAllocatorProblems(
  { hostName, allocator }: ElectionProblemSources,
  { members, removed = [] }: ElectionStatus,
): readonly Problem[] {
  const { holder, self } = allocator;
  if (self || holder === undefined || holder === hostName) return [];
  // Do not warn about a Lease holder that is or was a gossip member. A dead host holds the Lease until it expires.
  if (members.some(({ name }) => name === holder) || removed.includes(holder)) return [];
  const text = `the allocator ${holder} is not a gossip member: until it joins, it announces the same VIPs as these hosts; compare its [gossip] table with this host's`;
  return [problem('allocator-unknown', text, { host: holder })];
}

function nameConflict(election: ElectionStatus): readonly Problem[] {
  const { nameConflict: endpoints, conflictingName: name = election.name } = election;
  if (endpoints === undefined) return [];
  const text = `several hosts have the name ${name}: ${endpoints.join(', ')}; give each its own host.name`;
  return [problem('name-conflict', text, { name })];
}

function isolationProblem(segment: SegmentStatus): Problem {
  return problem('isolated', isolationText(segment), { subnet: segment.subnet });
}

function isolationText({ subnet, mayRenew, neverHeard }: SegmentStatus): string {
  const consequence = mayRenew ? 'it keeps its VIPs there' : 'it releases its VIPs there';
  if (!neverHeard)
    return `isolated on ${subnet}: this host cannot reach another host or a reference address there; ${consequence}`;
  return `isolated on ${subnet}: this host has not reached another host or a reference address there since lbd started; ${consequence}; check that the [gossip] port is open there for UDP and TCP, and that every host has the same VLAN`;
}

function noContactProblem({ subnet }: SegmentStatus, host: string): Problem {
  const text = `this host has not reached another host on ${subnet} yet: it announces no VIP there until another host or a reference address responds`;
  return problem('subnet-unheard', text, { host, subnet });
}

function unconfirmedProblem({ subnet }: SegmentStatus, host: string): Problem {
  const text = `this host just started, or was paused or isolated: waiting until a neighbour on ${subnet} confirms which VIPs it owns`;
  return problem('host-paused', text, { host, subnet });
}

function unservedSubnetProblem({ subnet, ip, why }: UnusedSubnet): Problem {
  const reason =
    why === 'bind'
      ? `[gossip] bind does not include ${ip}, the address of this host there, so other hosts cannot monitor it`
      : `a host can announce VIPs in at most ${MAX_SEGMENTS} subnets, and this one exceeds the limit: list fewer NICs in [local] interfaces`;
  return problem('subnet-not-served', `this host announces no VIPs in ${subnet}: ${reason}`, { subnet });
}

/** What this host sees to be wrong with another member. */
export function problemsOfMember(member: MemberStatus): readonly Problem[] {
  return [...memberProblem(member), ...driftProblem(member)];
}

function driftProblem({ name, state, drift }: MemberStatus): readonly Problem[] {
  if (drift === undefined || state !== 'alive') return [];
  return [problem('config-differs', `${name} has a different configuration: ${drift}`, { host: name })];
}

function memberProblem(member: MemberStatus): readonly Problem[] {
  const { name, state, isSelf, udpLost, endpoint } = member;
  if (isSelf || state === 'left') return [];
  // The member only seems down because one side rejects the other's gossip. That is reported as a separate problem.
  if (member.silence === REFUSED || member.silence === REFUSES_KEY) return [];
  const downReason = downReasonText(member.silence);
  const reason = downReason === undefined ? '' : `: ${downReason}`;
  if (state === 'dead') return [problem('member-dead', `${name} is dead${reason}`, { host: name })];
  if (state === 'suspect')
    return [problem('member-suspected', `${name} is suspected${reason}`, { host: name })];
  if (downReason !== undefined)
    return [problem('member-silent', `${name} is not serving its VIPs${reason}`, { host: name })];
  if (!udpLost) return [];
  const text = `${name} is reachable over TCP only: UDP port ${endpoint.port} is blocked between it and this host`;
  return [problem('udp-blocked', text, { host: name })];
}

function rejectedSenderProblem({ why: reason, from, member = from }: RejectedSender): readonly Problem[] {
  const explanation = REJECTION_TEXTS[reason];
  return explanation === undefined
    ? []
    : [problem('sender-refused', `lbd ignores ${member}: it ${explanation}`, { host: member })];
}

function keyRejectedProblem({ from, member = from }: RejectedSender): Problem {
  return problem('key-refused', `${member} refuses this host's key: ${COMPARE_KEYS}`, { host: member });
}

function slowHostProblems({ name, healthScore, segments, refusedBy }: ElectionStatus): readonly Problem[] {
  // A host that is isolated, or whose key is rejected, gets no replies. Its health score then says nothing about its speed.
  const getsNoReplies = refusedBy !== undefined || segments.some(({ isolated }) => isolated);
  if (healthScore < SLOW_HOST_SCORE || getsNoReplies) return [];
  const text = 'this host responds too slowly: it waits longer before it declares another host dead';
  return [problem('host-slow', text, { host: name })];
}
