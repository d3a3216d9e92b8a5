/** Decides from which addresses of layer 2 pools lbd must not allocate for now. Services keep the VIPs that they have. Pure. */

import type { PoolConfig } from '../../config/types.ts';
import { isLive } from '../../election/membership/member-table.ts';
import type { Member } from '../../election/types.ts';
import { isSupported } from '../../election/wire/capability.ts';
import type { VipNetwork } from '../../iface/host/vip-networks.ts';
import type { SuspendedRange } from '../../ipam/types.ts';
import type { Prefix } from '../../lib/ip.ts';
import { rangesOutside } from '../../lib/ranges-outside.ts';
import { summarizeNames } from '../messages/endpoint-messages.ts';
import { problem, truncateProblems } from '../messages/problems/problem.ts';
import type { Problem } from '../types.ts';
import type { SubnetConflict } from './subnet-conflicts.ts';

export type Suspensions = {
  readonly ranges: readonly SuspendedRange[];
  readonly problems: readonly Problem[];
};

export const NO_SUSPENSIONS: Suspensions = { ranges: [], problems: [] };

export type SuspensionSources = {
  readonly pools: readonly PoolConfig[];
  readonly networks: readonly VipNetwork[];
  readonly conflicts: readonly SubnetConflict[];
  /** All gossip members. A stopped one counts until it is forgotten, because it may start again with the same version. */
  readonly members: readonly Pick<Member, 'name' | 'state' | 'meta'>[];
  /** The subnets of all hosts. Every version treats VIPs in them as layer 2. */
  readonly hostSubnets: readonly Prefix[];
};

export function suspensionsOf(sources: SuspensionSources): Suspensions {
  const ofConflicts = sources.conflicts.map(({ network, text }) => {
    const reason = `its subnet ${text}`;
    return {
      ranges: network.ranges.map((range) => ({ range, reason })),
      problems: [problem('subnet-overlaps', { network: network.name, reason: text })],
    };
  });
  const all = [...ofConflicts, ...ofOlderMembers(sources)];
  return {
    ranges: all.flatMap(({ ranges }) => ranges),
    problems: truncateProblems(all.flatMap(({ problems }) => problems)),
  };
}

/** Before 0.3.0, lbd takes a VIP outside the hosts' subnets for a routed one, and adds it on every host. */
function ofOlderMembers({
  pools,
  networks,
  members,
  hostSubnets,
}: SuspensionSources): readonly Suspensions[] {
  const older = members
    .filter(({ meta }) => !isSupported(meta))
    .sort((left, right) => (left.name < right.name ? -1 : 1));
  const [first] = older;
  if (first === undefined) return [];
  const hosts = summarizeNames(new Set(older.map(({ name }) => name)));
  const [runs, them] =
    older.length === 1
      ? [`runs lbd ${first.meta.version}`, 'it']
      : ['run versions of lbd before 0.3.0', 'them'];
  const stopped = older.find(({ state }) => !isLive(state));
  const forgetHint =
    stopped === undefined ? '' : `, or run "lbctl forget ${stopped.name}" if that host is gone`;
  const reason = `${hosts} ${runs}, which would take its VIPs for routed ones; upgrade ${them}${forgetHint}`;
  const onNetworks = new Set(networks.flatMap((network) => network.pools));
  return pools.flatMap(({ name, ranges: poolRanges }) => {
    const ranges = onNetworks.has(name) ? rangesOutside(poolRanges, hostSubnets) : [];
    if (ranges.length === 0) return [];
    return {
      ranges: ranges.map((range) => ({ range, reason })),
      problems: [problem('pool-suspended', { host: first.name, pool: name, reason })],
    };
  });
}
