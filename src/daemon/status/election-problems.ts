/** Finds the problems with gossip and its members that `lbctl status` lists. Pure. */

import { isSupported, MIN_VERSION } from '../../election/wire/capability.ts';
import { isExit } from '../../election/wire/failure.ts';
import { MAX_SEGMENTS } from '../../election/wire/message.ts';
import type { AddressStatus } from '../../iface/types.ts';
import { downReasonText, REFUSED, REFUSES_KEY, REJECTION_TEXTS } from '../messages/gossip-messages.ts';
import { problem, problemIf, problemList, truncateProblems } from '../messages/problems/problem.ts';
import { withoutReplaced } from '../messages/problems/root-causes.ts';
import type {
  ElectionStatus,
  MemberFault,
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
  readonly hasAllAddresses?: boolean;
  readonly reloadCount?: number;
};

/** This host is reported as slow from this gossip health score on (0 to 8). Its failure timeouts are then five times as long. */
const SLOW_HOST_SCORE = 4;

export function electionProblems(sources: ElectionProblemSources): readonly Problem[] {
  const { election } = sources;
  if (election === undefined) return sources.hasAllAddresses === false ? [] : noGossipProblems(sources);
  return withPauseAsCause(gossipProblems(sources, election), election);
}

/** After a recent stall of this process, reports `host-paused` in place of network problems. Real network problems reappear later. */
function withPauseAsCause(
  problems: readonly Problem[],
  { name, pausedMs, segments }: ElectionStatus,
): readonly Problem[] {
  const otherProblems = withoutReplaced('host-paused', problems);
  if (pausedMs === undefined || otherProblems.length === problems.length) return problems;
  const releasedSubnets = segments
    .filter(({ isolated, mayRenew }) => isolated && !mayRenew)
    .map(({ subnet }) => subnet);
  const [time, subnets] = [`${pausedMs} ms`, releasedSubnets.join(', ')];
  return [problem('host-paused', { variant: 'paused', host: name, time, subnets }), ...otherProblems];
}

function gossipProblems(sources: ElectionProblemSources, election: ElectionStatus): readonly Problem[] {
  const { name: host, segments, conflictingName, overflows } = election;
  // Skip a member whose name two hosts use: its gossip record alternates between them and is unreliable.
  const members = election.members.filter(({ name }) => name !== conflictingName);
  const isolated = segments.filter((each) => each.isolated);
  const withoutContact = segments.filter((each) => !each.isolated && each.neverHeard);
  const unconfirmed = segments.filter((each) => !each.isolated && !each.neverHeard && !each.confirmed);
  return [
    ...nameConflict(election),
    // List rejected gossip keys early, because they cause most of the problems below.
    ...problemList(election.refusedBy ?? [], ({ from, member = from }) =>
      problem('key-refused', { host: member }),
    ),
    ...truncateProblems((election.refusedLately ?? []).flatMap(rejectedSenderProblem)),
    ...problemIf('keys-refused', election.keyProblem, { attempt: sources.reloadCount }),
    ...problemList(isolated, isolationProblem),
    ...problemList(withoutContact, ({ subnet }) => problem('subnet-unheard', { host, subnet })),
    ...problemList(unconfirmed, ({ subnet }) =>
      problem('host-paused', { variant: 'unconfirmed', host, subnet }),
    ),
    ...problemList(election.absent ?? [], unservedSubnetProblem),
    ...truncateProblems((election.networks ?? []).flatMap((network) => networkProblems(network, election))),
    ...truncateProblems(members.flatMap(memberProblem)),
    ...memberFaultProblems(members.filter(({ isSelf }) => !isSelf)),
    ...truncateProblems(members.flatMap(mismatchProblem)),
    ...(overflows.length > 0 ? [problem('gossip-overflow', { lists: overflows.join(', ') })] : []),
    ...unknownAllocatorProblems(sources, election),
    ...slowHostProblems(election),
    ...(election.drained ? [problem('drained', {})] : []),
    ...problemIf('state-unwritten', election.drainProblem, { variant: 'drain' }),
    ...problemIf('state-unwritten', election.stateProblem, { variant: 'claims' }),
  ];
}

/** The name of the other member that has this MAC address. */
export function memberOfMac(
  mac: string | undefined,
  election: ElectionStatus | undefined,
): string | undefined {
  if (mac === undefined) return undefined;
  return election?.members.find(({ isSelf, macs }) => !isSelf && macs.includes(mac))?.name;
}

/** Warns if this host has no gossip while another lbd holds the allocator Lease: both would announce every layer 2 VIP. */
function noGossipProblems({ hostName, allocator, addresses }: ElectionProblemSources): readonly Problem[] {
  // No warning if all VIPs are routed: every host may have those, so they need no gossip.
  if (addresses.length > 0 && addresses.every(({ kind }) => kind === 'virtual')) return [];
  const { holder, self } = allocator;
  if (self || holder === undefined || holder === hostName) return [];
  return [problem('gossip-missing', { host: holder })];
}

function unknownAllocatorProblems(
  { hostName, allocator }: ElectionProblemSources,
  { members, removed = [] }: ElectionStatus,
): readonly Problem[] {
  const { holder, self } = allocator;
  if (self || holder === undefined || holder === hostName) return [];
  // Do not warn about a Lease holder that is or was a gossip member. A dead host holds the Lease until it expires.
  if (members.some(({ name }) => name === holder) || removed.includes(holder)) return [];
  return [problem('allocator-unknown', { host: holder })];
}

function nameConflict(election: ElectionStatus): readonly Problem[] {
  const { nameConflict: endpoints, conflictingName: name = election.name } = election;
  if (endpoints === undefined) return [];
  return [problem('name-conflict', { name, addresses: endpoints.join(', ') })];
}

function isolationProblem({ subnet, mayRenew, neverHeard }: SegmentStatus): Problem {
  const variant = neverHeard ? 'since-start' : 'lost';
  return problem('isolated', { variant, subnet, action: mayRenew ? 'keeps' : 'releases' });
}

function unservedSubnetProblem({ subnet, ip, why }: UnusedSubnet): Problem {
  return why === 'bind'
    ? problem('subnet-not-served', { variant: 'bind', subnet, address: ip })
    : problem('subnet-not-served', { variant: 'limit', subnet, limit: MAX_SEGMENTS });
}

/** What this host sees to be wrong with another member. */
export function problemsOfMember(member: MemberStatus): readonly Problem[] {
  return [...memberProblem(member), ...mismatchProblem(member)];
}

/** Repeats what other members know about themselves. These are warnings, because this host works. The probe reports its own. */
export function memberFaultProblems(
  members: readonly (MemberFault & { readonly name: string })[],
): readonly Problem[] {
  const failing = members.filter(({ forwardingFault }) => forwardingFault !== undefined);
  const withoutProxy = members.filter((member) => member.isKubeProxyDown || member.isCiliumAgentDown);
  const withoutPods = members.filter(({ missesPods }) => missesPods);
  return [
    ...problemList(failing, ({ name, forwardingFault = '' }) =>
      problem('member-not-forwarding', { host: name, reason: forwardingFault }),
    ),
    ...problemList(withoutProxy, ({ name, isCiliumAgentDown }) =>
      problem('member-kube-proxy-down', { host: name, variant: isCiliumAgentDown ? 'cilium' : '' }),
    ),
    ...problemList(withoutPods, ({ name }) => problem('member-pods-unreachable', { host: name })),
  ];
}

function mismatchProblem(member: MemberStatus): readonly Problem[] {
  const { name: host, state, drift, version, capability } = member;
  if (state !== 'alive') return [];
  if (!isSupported({ capability }))
    return [problem('member-unsupported', { host, version, minVersion: MIN_VERSION })];
  return drift === undefined ? [] : [problem('config-differs', { host, difference: drift })];
}

function memberProblem(member: MemberStatus): readonly Problem[] {
  const { name, state, isSelf, udpLost, endpoint } = member;
  if (isSelf || state === 'left') return [];
  // The member only seems down because one side rejects the other's gossip. That is reported as a separate problem.
  if (member.silence === REFUSED || member.silence === REFUSES_KEY) return [];
  const reason = downReasonText(member.silence);
  if (state === 'dead') {
    const variant = isExit(member.silence) ? 'exited' : 'dead';
    return [problem('member-dead', { variant, host: name, reason: reason ?? '' })];
  }
  if (state === 'suspect') return [problem('member-suspected', { host: name, reason })];
  if (reason !== undefined) return [problem('member-silent', { host: name, reason })];
  return udpLost ? [problem('udp-blocked', { host: name, port: endpoint.port })] : [];
}

function rejectedSenderProblem({ why, from, member = from }: RejectedSender): readonly Problem[] {
  return problemIf('sender-refused', REJECTION_TEXTS[why], { host: member });
}

function slowHostProblems({
  name,
  healthScore,
  segments,
  refusedBy,
  members,
}: ElectionStatus): readonly Problem[] {
  // A host that is isolated or alone, or whose key is rejected, gets no replies. Its health score then says nothing about its speed.
  const isAlone = !members.some(({ isSelf, state }) => !isSelf && state === 'alive');
  const getsNoReplies = isAlone || refusedBy !== undefined || segments.some(({ isolated }) => isolated);
  return healthScore < SLOW_HOST_SCORE || getsNoReplies ? [] : [problem('host-slow', { host: name })];
}
