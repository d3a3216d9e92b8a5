import type { Section } from '../check/check-report.ts';
import { plural } from '../render/text.ts';
import { type Diagnosis, type Finding, findingsOf, mostUrgentFirst } from './findings.ts';

/** Builds doctor's section on BGP and external IPAM; undefined if neither is configured. `sessions` is the number of BGP peers. Pure. */
export function diagnoseRouters(
  sessions: number | undefined,
  reported: readonly Finding[],
  ipamSection: Section,
): Diagnosis | undefined {
  if (sessions === undefined && reported.length === 0 && ipamSection.remarks.length === 0) return undefined;
  const summary = [
    ...(sessions === undefined ? [] : [sessionsText(sessions)]),
    ...(ipamSection.remarks.length === 0 ? [] : ['external IPAM is reachable']),
  ];
  return {
    title: 'Routers and registers',
    summary: summary.join('; '),
    findings: mostUrgentFirst([...reported, ...findingsOf([ipamSection])]),
  };
}

function sessionsText(sessions: number): string {
  return sessions === 0 ? 'no [[bgp.peer]] applies to this host' : plural(sessions, 'BGP session');
}
