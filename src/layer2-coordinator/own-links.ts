/** Views of this host's subnets and VIP networks for the parts of `Layer2Coordinator`, which treat both alike. Pure. */

import { attachmentOf, networkKey } from '../election/attachments.ts';
import type { Election } from '../election/election.ts';
import type { SegmentKey } from '../election/types.ts';
import type { RenewalScope } from '../iface/probing/resume-checks.ts';
import type { NetworkCheck } from './network-check.ts';
import type { OwnMeta } from './own-meta.ts';
import type { JoinOptions } from './types.ts';
import type { VerifiedLink } from './vip-verifier.ts';

/** The addresses of each subnet and VIP network, with their NIC. */
export function renewalScopes({
  segments,
  vipNetworks = [],
}: OwnMeta): ReadonlyMap<SegmentKey, RenewalScope> {
  const scopes = new Map<SegmentKey, RenewalScope>();
  for (const [key, { ifIndex, segment }] of segments) scopes.set(key, { ifIndex, subnet: segment.subnet });
  for (const { id, nic, ranges } of vipNetworks)
    if (nic !== undefined) scopes.set(networkKey(id), { ifIndex: nic.ifIndex, ranges });
  return scopes;
}

type Sources = {
  readonly election: Election;
  readonly own: OwnMeta;
  readonly references: JoinOptions['references'];
  readonly networkCheck: NetworkCheck;
};

/** The subnets and VIP networks in which this host can verify its neighbours' VIPs now. */
export function verifiedLinks({ election, own, references, networkCheck }: Sources): readonly VerifiedLink[] {
  const { detector, swim } = election;
  const subnets = [...own.segments].flatMap(([key, { ifIndex, segment }]) =>
    detector.isIsolated(key)
      ? []
      : {
          key,
          ifIndex,
          neighbours: detector.neighbours(key),
          references: references(ifIndex, segment.subnet),
        },
  );
  const networks = (own.vipNetworks ?? []).flatMap(({ id, nic }) => {
    const key = networkKey(id);
    if (nic === undefined || attachmentOf(swim.self.meta, key) === undefined) return [];
    return {
      key,
      ifIndex: nic.ifIndex,
      neighbours: networkCheck.neighboursOn(id),
      references: [],
      isVipNetwork: true,
    };
  });
  return [...subnets, ...networks];
}
