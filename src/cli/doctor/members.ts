/** Doctor's section on the other hosts: what `lbctl status` reports about them, and whether gossip can reach them. Pure. */

import { withoutSymptoms } from '../../daemon/messages/problems/root-causes.ts';
import type { ElectionStatus, MemberStatus, Problem } from '../../daemon/types.ts';
import { plural } from '../render/text.ts';
import { type Diagnosis, type Finding, finding, mostUrgentFirst, statusFindings } from './findings.ts';
import { imbalanceFindings } from './imbalance.ts';

/** The results of a TCP connection and a ping to another host in the gossip cluster. */
export type MemberProbe = {
  readonly name: string;
  readonly tcpError: string | undefined;
  /**
   * The result of a ping as large as the largest gossip packet. `whole`: it arrived. `lost`: only small pings did. `local`: this
   * host's MTU is too small. `unknown`: the member does not reply to ping, or this user may not send one.
   */
  readonly largePing: 'whole' | 'lost' | 'local' | 'unknown';
};

export function diagnoseMembers(
  election: ElectionStatus | undefined,
  problems: readonly Problem[],
  probes: readonly MemberProbe[],
): Diagnosis {
  const title = 'Members';
  if (election === undefined)
    return { title, summary: 'none: this host has no [gossip]', findings: statusFindings(problems, 'Hosts') };
  const { members } = election;
  const others = members.filter(({ isSelf, state }) => !isSelf && state !== 'left');
  const probeFindings = probes.flatMap((probe) => {
    const member = others.find(({ name }) => name === probe.name);
    return member === undefined ? [] : findingsOfProbe(member, probe);
  });
  // Gossip declares a live host dead if a firewall blocks its port. The probe's finding replaces that problem.
  const blockedHosts = new Set(probes.filter(isGossipPortBlocked).map(({ name }) => name));
  const realProblems = problems.filter(
    ({ code, subjects }) => code !== 'member-dead' || !blockedHosts.has(subjects?.host ?? ''),
  );
  const count = plural(others.length, 'other host');
  const scope = probes.length < others.length ? `${probes.length} of them probed and` : 'all';
  const summary = others.length === 0 ? 'no other host' : `${count}, ${scope} reachable over UDP and TCP`;
  return {
    title,
    summary,
    findings: mostUrgentFirst([
      ...probeFindings,
      ...statusFindings(withoutSymptoms(realProblems), 'Hosts'),
      ...subnetFindings(members, others),
      ...imbalanceFindings(election.owners),
    ]),
  };
}

/** True if a host replies to ping but a firewall blocks its gossip port. A refused connection only means that lbd is not running. */
function isGossipPortBlocked({ largePing, tcpError }: MemberProbe): boolean {
  const repliesToPing = largePing === 'whole' || largePing === 'lost';
  return repliesToPing && tcpError !== undefined && !tcpError.includes('ECONNREFUSED');
}

function findingsOfProbe({ name, state, endpoint }: MemberStatus, probe: MemberProbe): readonly Finding[] {
  if (state !== 'alive') {
    if (!isGossipPortBlocked(probe)) return [];
    const text = `port ${endpoint.port} of ${name} is blocked: the host answers ping, but not on that port (${probe.tcpError})`;
    return [finding('error', text, 'nft list ruleset')];
  }
  if (probe.tcpError !== undefined)
    return [finding('error', `TCP port ${endpoint.port} of ${name} cannot be reached: ${probe.tcpError}`)];
  if (probe.largePing === 'local')
    return [finding('error', `the MTU towards ${name} is too small for gossip`, 'ip link show')];
  if (probe.largePing !== 'lost') return [];
  const text = `large packets are dropped between this host and ${name}: a switch or NIC has a smaller MTU`;
  return [finding('error', text, `tracepath ${endpoint.ip}`)];
}

/** Warns if no live member shares a subnet with this host, because its layer 2 VIPs then cannot fail over. */
function subnetFindings(
  members: readonly MemberStatus[],
  others: readonly MemberStatus[],
): readonly Finding[] {
  const ownSubnets = members.find(({ isSelf }) => isSelf)?.segments ?? [];
  const liveMembers = others.filter(({ state, segments }) => state === 'alive' && segments.length > 0);
  if (liveMembers.length === 0 || ownSubnets.length === 0) return [];
  if (liveMembers.some(({ segments }) => segments.some((segment) => ownSubnets.includes(segment)))) return [];
  const text = `no other host has a NIC in ${ownSubnets.join(', ')}: VIPs there cannot fail over`;
  return [finding('warning', text)];
}
