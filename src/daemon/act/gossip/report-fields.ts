import type { Report } from '../../../election/effects.ts';
import type { Election } from '../../../election/election.ts';
import type { MemberName, Refusal } from '../../../election/types.ts';
import type { Instant } from '../../../lib/time.ts';

type ElectionParts = Pick<Election, 'swim' | 'ownership'>;

/**
 * The fields of the log line about a report. It has only the name of a member; `lbctl members` shows the whole record. A host
 * with another gossip key seems dead or without lbd, and is neither.
 */
export function reportFields(
  report: Exclude<Report, { kind: 'moved' }>,
  election: ElectionParts,
  now: Instant,
): Readonly<Record<string, unknown>> {
  const { kind, ...fields } = report;
  if ('member' in report) {
    const { member } = report;
    const cause = kind === 'died' ? election.ownership.inspect().refusal(member) : undefined;
    return { member: member.name, incarnation: member.incarnation, ...(cause && { cause }) };
  }
  if (report.kind !== 'verdict') return fields;
  const { name, silence } = report;
  const why = refusalBy(name, election) ?? silence.why;
  return { name, silence: { why, silentMs: Math.round(now - silence.lastHeardAt) } };
}

/** Why this host and a member do not understand each other; undefined when they do. */
export function refusalBy(name: MemberName, { swim, ownership }: ElectionParts): Refusal | undefined {
  const member = swim.member(name);
  return member && ownership.inspect().refusal(member);
}
