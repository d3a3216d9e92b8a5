/** Finds the condition that keeps a VIP on its host, away from another live host. For messages only. Pure. */

import { listNames } from '../lib/text/list-names.ts';
import { type ConditionName, TIER } from './conditions.ts';
import { displaces, mayAcquire, standingOf } from './ineligibility.ts';
import { cordonBarrier } from './layer2/standbys.ts';
import { objectionTo } from './move-gate.ts';
import { doubtOf, exclusionOf, type RankedHost, tierFor, tierReasonOf } from './ranked-host.ts';
import type { VipConstraints } from './types.ts';

/** Why the VIP does not go from `owner` to `host`; undefined if it may. */
export type ObstacleOf = (
  vip: VipConstraints,
  owner: RankedHost,
  host: RankedHost,
) => ConditionName | undefined;

/** Undefined exactly if the host `displaces()` the drained owner. */
export const drainObstacle: ObstacleOf = (vip, owner, host) => {
  const standing = standingOf(vip, owner);
  if (displaces(vip, host, standing)) return undefined;
  return acquiringObstacle(vip, host, standing.tier) ?? doubtOf(vip, host);
};

/** Undefined exactly if `cordonStandby()` may choose the host. */
export const cordonObstacle: ObstacleOf = (vip, owner, host) =>
  acquiringObstacle(vip, host, TIER.checkFailing) ??
  cordonBarrier(vip, owner, host) ??
  objectionTo(vip, owner, host, host.facts.kubeProxy !== undefined);

function acquiringObstacle(vip: VipConstraints, host: RankedHost, tierToBeat: number) {
  if (mayAcquire(vip, host, tierToBeat)) return undefined;
  const tierReason = tierFor(vip, host) >= tierToBeat ? tierReasonOf(vip, host) : undefined;
  return exclusionOf(vip, host) ?? tierReason ?? 'check-fails';
}

/** `text` is a function, because only a few of a thousand hosts are named. */
export type Obstacle = {
  readonly name: string;
  readonly condition: ConditionName | undefined;
  readonly text: () => string;
};

export const MAX_NAMED_OBSTACLES = 3;
/** Most hosts of a large cluster may have these conditions for good, so the other hosts are named first. */
const USUAL: ReadonlySet<ConditionName | undefined> = new Set([
  'no-subnet',
  'not-listed',
  'not-selected',
  'no-endpoint',
] as const);

/** A suffix such as ` (h2: it is drained; h3: it is dead)`. Empty without obstacles. */
export function obstaclesText(obstacles: readonly Obstacle[]): string {
  const lines = obstacles
    .toSorted(
      (left, right) =>
        Number(USUAL.has(left.condition)) - Number(USUAL.has(right.condition)) ||
        (left.name < right.name ? -1 : 1),
    )
    .slice(0, MAX_NAMED_OBSTACLES)
    .map(({ name, text }) => `${name}: ${text()}`);
  const count = obstacles.length;
  return count === 0 ? '' : ` (${listNames(lines, MAX_NAMED_OBSTACLES, { separator: '; ', count })})`;
}
