/** The list of the rules for a cluster at rest. */

import { judgeAllocation, judgeGateway } from './allocation.ts';
import { judgeEgress } from './egress.ts';
import { judgePlacement, judgeRoutes } from './placement.ts';
import { judgeProblems } from './problems.ts';
import { withoutKnownFaults } from './released.ts';
import { judgeAnnounced, judgeElection, judgePublished } from './reports.ts';
import { judgeTraffic } from './traffic.ts';
import type { Complaint, Probes, View } from './types.ts';

const RULES = [
  judgeAllocation,
  judgeGateway,
  judgePlacement,
  judgeRoutes,
  judgeElection,
  judgeAnnounced,
  judgePublished,
  judgeProblems,
];

/** Sends traffic only if nothing else is wrong, because failing connections are slow. */
export async function judge(view: View, probes: Probes): Promise<readonly Complaint[]> {
  const { model } = view;
  const isComplete = model.scope === 'everything';
  const complaints = withoutKnownFaults(model, isComplete ? RULES.flatMap((rule) => [...rule(view)]) : []);
  if (complaints.length > 0) return complaints;
  const probed = await Promise.all([
    ...view.vips.map((vip) => judgeTraffic(model, vip, probes)),
    ...(isComplete ? view.services.map((service) => judgeEgress(view, service, probes)) : []),
  ]);
  return withoutKnownFaults(model, probed.flat());
}
