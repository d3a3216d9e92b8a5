import type { ElectionStatus, MemberStatus, Problem } from '../../daemon/types.ts';
import { plural } from '../render/text.ts';
import { type Diagnosis, type Finding, finding, mostUrgentFirst, statusFindings } from './findings.ts';

/** The other hosts: what status says of them, and whether they can be reached in every way that gossip needs. Pure. */

/** What this host found out about a member by asking it. */
export type Reach = {
  readonly name: string;
  /** Why no TCP connection could be made; undefined when one could. */
  readonly tcp: string | undefined;
  /**
   * Whether a packet as large as the largest of gossip arrives in one piece. `local`: this host cannot send it.
   * `unknown`: the member answers no ping, or this user may not send one.
   */
  readonly packets: 'whole' | 'lost' | 'local' | 'unknown';
};

export function diagnoseMembers(
  election: ElectionStatus | undefined,
  problems: readonly Problem[],
  reached: readonly Reach[],
): Diagnosis {
  const title = 'Members';
  if (election === undefined)
    return { title, summary: 'none: this host has no [gossip]', findings: statusFindings(problems, 'Hosts') };
  const { members } = election;
  const others = members.filter(({ isSelf, state }) => !isSelf && state !== 'left');
  const measured = reached.flatMap((reach) => {
    const member = others.find(({ name }) => name === reach.name);
    return member === undefined ? [] : reachFindings(member, reach);
  });
  // Status takes a member with a blocked port for dead.
  const blocked = new Set<string | undefined>(reached.filter(isBlocked).map(({ name }) => name));
  const unrefuted = problems.filter(
    ({ code, subjects }) => code !== 'member-dead' || !blocked.has(subjects?.host),
  );
  const count = plural(others.length, 'other host');
  const which = reached.length < others.length ? `${reached.length} of them probed and` : 'all';
  const summary = others.length === 0 ? 'no other host' : `${count}, ${which} reachable over UDP and TCP`;
  return {
    title,
    summary,
    findings: mostUrgentFirst([
      ...measured,
      ...statusFindings(unrefuted, 'Hosts'),
      ...apart(members, others),
    ]),
  };
}

/** The member answers ping, but not on its port. A host without lbd refuses the connection. */
function isBlocked({ packets, tcp }: Reach): boolean {
  return (packets === 'whole' || packets === 'lost') && tcp !== undefined && !tcp.includes('ECONNREFUSED');
}

function reachFindings({ name, state, endpoint }: MemberStatus, reach: Reach): readonly Finding[] {
  if (state !== 'alive') {
    if (!isBlocked(reach)) return [];
    const text = `port ${endpoint.port} of ${name} is blocked: the host answers ping, but not on that port (${reach.tcp})`;
    return [finding('error', text, 'nft list ruleset')];
  }
  if (reach.tcp !== undefined)
    return [finding('error', `TCP port ${endpoint.port} of ${name} cannot be reached: ${reach.tcp}`)];
  if (reach.packets === 'local')
    return [finding('error', `the MTU towards ${name} is too small for gossip`, 'ip link show')];
  if (reach.packets !== 'lost') return [];
  const text = `large packets are dropped between this host and ${name}: a switch or NIC has a smaller MTU`;
  return [finding('error', text, `tracepath ${endpoint.ip}`)];
}

/** Members without a common subnet cannot take over local addresses from each other. */
function apart(members: readonly MemberStatus[], others: readonly MemberStatus[]): readonly Finding[] {
  const own = members.find(({ isSelf }) => isSelf)?.segments ?? [];
  const alive = others.filter(({ state, segments }) => state === 'alive' && segments.length > 0);
  if (alive.length === 0 || own.length === 0) return [];
  if (alive.some(({ segments }) => segments.some((segment) => own.includes(segment)))) return [];
  const text = `no other host has a NIC in ${own.join(', ')}: VIPs there cannot fail over`;
  return [finding('warning', text)];
}
