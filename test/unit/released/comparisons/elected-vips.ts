/** What clients and operators see of the VIPs in an election. */

import type { Ip } from '../../../../src/lib/ip.ts';
import type { Cluster } from '../../election/ownership-cluster.ts';
import type { ObservedVip, Outcome } from './outcome.ts';
import type { Version } from './versions.ts';

type NamedVip = { readonly name: string; readonly ip: Ip; readonly isSpread?: boolean };

/** Observes each change of a VIP's owner. The caller must observe the VIPs itself when their losses change. */
export function electedVips<Vip extends NamedVip>(
  cluster: Cluster,
  outcome: Outcome,
  vips: readonly Vip[],
  lossOn: (vip: Vip, host: number) => number,
): readonly ObservedVip[] {
  const owned = vips.map((vip) => ({
    name: vip.name,
    isShared: false,
    hosts: () => cluster.hosts.flatMap(({ held, index }) => (held.has(vip.ip) ? index : [])),
    lossOn: (host: number) => lossOn(vip, host),
  }));
  cluster.onServingChange = (changed) => {
    const vip = owned[vips.findIndex(({ ip }) => ip === changed)];
    if (vip !== undefined) outcome.observe(vip, cluster.now);
  };
  return owned;
}

/** Notes the moves that each host has logged since the last call, and what `lbctl status` and `lbctl explain` say there. */
export function noteElection(
  cluster: Cluster,
  outcome: Outcome,
  vips: readonly NamedVip[],
  versionOf: (host: number) => Version,
): void {
  for (const { index, lives, ownership, reports } of cluster.hosts) {
    const moves = reports.splice(0).flatMap((report) => (report.kind === 'moved' ? report.moves : []));
    for (const move of moves) outcome.note(cluster.now, `host ${index} has logged`, () => move);
    if (!lives) continue;
    outcome.note(cluster.now, `host ${index} can drain`, () => ownership.canDrain());
    const { viewAddress, explainNoEligibleHost } = versionOf(index);
    for (const { name, ip, isSpread } of vips) {
      const vip = ownership.placementOf(ip);
      if (vip === undefined) continue;
      const note = (subject: string, read: () => unknown) =>
        outcome.note(cluster.now, `${subject} of "${name}" on host ${index}`, read);
      note('status', () => viewAddress(ownership.inspect(), ip));
      note('explanation', () => ownership.rolesOf(ip));
      note('problem', () => ownership.isUnplaced(ip) && explainNoEligibleHost(ownership.inspect(), vip));
      if (!isSpread) continue;
      const { faults } = ownership.nodeRules;
      note('hosts left out', () =>
        cluster.hosts.map((host) => ownership.whyNotSpreadHost(vip, host.name, faults)),
      );
    }
  }
}
