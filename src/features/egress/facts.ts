/** What hosts gossip about egress. Long lists name whole namespaces, so that one tenant cannot crowd out the others (safety rule 14). */

import type { PlannedVip } from '../../daemon/plan/vip-plan.ts';
import { namespaceOf } from '../../lib/fair-share.ts';
import { type Facts, type OwnFacts, SETS } from '../../placement/facts/facts.ts';

type VipWithServices = Pick<PlannedVip, 'ip' | 'services'>;

export type EgressState = {
  /** The SNAT port range owners and egress IPs for which the host forwards replies (`ackTexts()`). */
  readonly ackedTexts: readonly string[];
  /** The egress IPs that the host owns, while another machine uses them. */
  readonly conflicts?: readonly VipWithServices[];
  /** The Services, as `namespace/name`, whose pods on the host do not use their egress IP. */
  readonly refused: readonly string[];
  /** Whether any pod on the host uses an egress IP. */
  readonly hasEgressPods: boolean;
};

export function egressFacts(egress: EgressState | undefined): OwnFacts {
  if (egress === undefined) return {};
  const { ackedTexts, conflicts = [], refused, hasEgressPods } = egress;
  const refusesAllEgress = !hasEgressPods && refused.length > SETS.egressRefusals.max;
  const namespaces = new Map<string, string>(conflicts.map((vip) => [vip.ip, namespaceOfVip(vip)]));
  return {
    hasEgress: true,
    egressAcks: ackedTexts,
    egressConflicts: collapse(namespaces.keys(), (ip) => namespaces.get(ip) ?? '', SETS.egressConflicts.max),
    egressRefusals: refusesAllEgress ? [] : collapse(refused, namespaceOf, SETS.egressRefusals.max),
    refusesAllEgress,
  };
}

/** Replaces the subjects of the largest namespaces by the namespace's name, until at most `max` entries or only names remain. */
function collapse(subjects: Iterable<string>, groupOf: (subject: string) => string, max: number): string[] {
  const groups = [...Map.groupBy(subjects, groupOf)].sort(
    ([, left], [, right]) => right.length - left.length,
  );
  let count = groups.reduce((sum, [, group]) => sum + group.length, 0);
  return groups.flatMap(([namespace, group]) => {
    if (count <= max) return group;
    count -= group.length - 1;
    return namespace;
  });
}

function namespaceOfVip({ services }: VipWithServices): string {
  return namespaceOf(services[0] ?? '');
}

/** Interprets a member's facts about egress. Undefined if the member has egress disabled. */
export function egressStateOf(facts: Facts) {
  if (!facts.hasEgress) return undefined;
  const {
    egressAcks,
    egressConflicts: conflicts,
    egressRefusals: refusals,
    refusesAllEgress = false,
  } = facts;
  return {
    /** Whether the member forwards replies for the port ranges or egress IPs that `text` lists. */
    hasAcked: (text: string): boolean => egressAcks?.has(text) === true,
    /** Whether another machine may be using this egress IP, which the member owns. */
    hasConflict: (vip: VipWithServices): boolean =>
      conflicts !== undefined &&
      (conflicts.isPartial || conflicts.has(vip.ip) || conflicts.has(namespaceOfVip(vip))),
    /** Whether the Service's pods on the member fail to use the egress IP. Undefined if the member has too many such Services to list. */
    refuses(service: string): boolean | undefined {
      if (refusals?.isPartial || refusals?.has(namespaceOf(service))) return undefined;
      return refusals?.has(service) || refusesAllEgress;
    },
  };
}
