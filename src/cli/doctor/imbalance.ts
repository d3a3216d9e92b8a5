/** Finds an uneven distribution of layer 2 VIPs that `lbctl rebalance` would fix. Pure. */

import type { OwnerStatus } from '../../daemon/types.ts';
import { type Finding, finding } from './findings.ts';

/** A rebalance is worth its moves if it lowers the most VIPs on one host by this many, and by this share. */
const MIN_RELIEF_VIPS = 2;
const MIN_RELIEF_SHARE = 0.25;

export function imbalanceFindings(
  owners: readonly Pick<OwnerStatus, 'state' | 'owner' | 'rebalanceTo'>[],
): readonly Finding[] {
  const owned = owners.filter(({ state }) => state === 'mine' || state === 'theirs');
  const now = busiestOf(owned.map(({ owner }) => owner));
  const after = busiestOf(owned.map(({ owner, rebalanceTo }) => rebalanceTo ?? owner));
  if (now.count - after.count < Math.max(MIN_RELIEF_VIPS, now.count * MIN_RELIEF_SHARE)) return [];
  const text = `${now.host} has ${now.count} of ${owned.length} layer 2 VIPs: after a rebalance, none would have more than ${after.count}`;
  return [finding('warning', text, 'lbctl rebalance')];
}

function busiestOf(hosts: readonly (string | undefined)[]) {
  const counts = Array.from(
    Map.groupBy(hosts, (host) => host),
    ([host, { length }]) => ({ host, count: length }),
  );
  return counts.reduce((most, each) => (each.count > most.count ? each : most), {
    host: undefined,
    count: 0,
  });
}
