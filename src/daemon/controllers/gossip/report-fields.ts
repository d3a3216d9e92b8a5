import type { Report } from '../../../election/effects.ts';
import type { Election } from '../../../election/election.ts';
import { isExit } from '../../../election/wire/failure.ts';
import type { Instant } from '../../../lib/time.ts';

type ElectionParts = Pick<Election, 'peers' | 'detector'>;

/** The log fields for an election event. If a member seems dead because its lbd has exited or its key differs, they name that cause. */
export function reportFields(
  report: Exclude<Report, { kind: 'moved' }>,
  election: ElectionParts,
  now: Instant,
): Readonly<Record<string, unknown>> {
  const { kind, ...fields } = report;
  if ('member' in report) {
    const { member } = report;
    const deathCause = kind === 'died' ? deathCauseOf(member.name, election) : undefined;
    const cause = isDueToRestart(report, election) ? 'restarting' : deathCause;
    return { member: member.name, incarnation: member.incarnation, ...(cause && { cause }) };
  }
  if (report.kind !== 'verdict') return fields;
  const { name, silence } = report;
  const why = election.peers.keyMismatchOf(name) ?? silence.why;
  return { name, silence: { why, silentMs: Math.round(now - silence.lastSeenAt) } };
}

function deathCauseOf(name: string, { peers }: ElectionParts): string | undefined {
  const why = peers.failureOf(name)?.why;
  return peers.keyMismatchOf(name) ?? (isExit(why) ? why : undefined);
}

const WARNING_KINDS: ReadonlySet<Report['kind']> = new Set([
  'suspected',
  'died',
  'verdict',
  'no-answer',
  'isolated',
  'paused',
  'superseded',
]);

/** The log level of an election event. Missing heartbeats from a member that announced a restart are only `info`. */
export function reportLevel(report: Report, election: ElectionParts): 'warn' | 'info' {
  return WARNING_KINDS.has(report.kind) && !isDueToRestart(report, election) ? 'warn' : 'info';
}

function isDueToRestart(report: Report, { peers, detector }: ElectionParts): boolean {
  if (report.kind === 'verdict') return report.silence.why === 'restarting';
  if (report.kind !== 'suspected') return false;
  const { name } = report.member;
  // Also ask the heartbeat monitor whether the member announced a restart. SWIM may suspect the member before it knows that.
  return (
    peers.failureOf(name)?.why === 'restarting' ||
    detector.peers().some((peer) => peer.name === name && peer.isExcused)
  );
}
