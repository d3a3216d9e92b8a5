import type { Section } from '../check/check-report.ts';
import { plural } from '../render/text.ts';
import { type Diagnosis, type Finding, findingsOf, mostUrgentFirst } from './findings.ts';

/** Builds doctor's section on BGP and external IPAM; undefined if neither is configured. `sessionCount` is the number of BGP peers. Pure. */
export function diagnoseRouters(
  sessionCount: number | undefined,
  bgpFindings: readonly Finding[],
  ipamSection: Section,
): Diagnosis | undefined {
  if (sessionCount === undefined && bgpFindings.length === 0 && ipamSection.remarks.length === 0)
    return undefined;
  const summary = [
    ...(sessionCount === undefined ? [] : [sessionsText(sessionCount)]),
    ...(ipamSection.remarks.length === 0 ? [] : ['external IPAM is reachable']),
  ];
  return {
    title: 'Routers and registers',
    summary: summary.join('; '),
    findings: mostUrgentFirst([...bgpFindings, ...findingsOf([ipamSection])]),
  };
}

function sessionsText(sessionCount: number): string {
  if (sessionCount === 0) return 'no [[bgp.peer]] applies to this host';
  return `${plural(sessionCount, 'BGP session')}; lbd cannot see whether a router's import policy accepts its routes`;
}
