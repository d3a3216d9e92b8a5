/** Applies the table of conditions to one host: which rows can concern it, and which of them hold for a VIP. Pure. */

import { CONDITIONS, type Condition, type ConditionName, type ConditionWith, TIER } from './conditions.ts';
import type { HostState, HostTraits, NodeRules, VipConstraints } from './types.ts';

export type Row<Name extends ConditionName = ConditionName> = Condition & { readonly name: Name };
export type Doubt = ConditionWith<'doubt'>;

/** A live host, with the rows of each effect whose test of the host holds. A healthy host has few, which keeps ranking fast. */
export type RankedHost = HostTraits & {
  readonly exclusions: readonly Row[];
  readonly doubts: readonly Row<Doubt>[];
  /** The worst tier first. */
  readonly tiers: readonly Row[];
  readonly tieBreakers: readonly Row[];
  readonly flaws: readonly Row[];
};

export const ROWS = Object.entries(CONDITIONS).map(([name, row]) => ({ name, ...row })) as readonly Row[];

function rowsWith<Field extends keyof Condition>(field: Field) {
  return ROWS.filter((row) => field in row && !row.isFoundByCaller) as Row<ConditionWith<Field>>[];
}

const EXCLUSIONS = rowsWith('excludes');
const DOUBTS = rowsWith('doubt');
const TIERS = rowsWith('tier').sort((left, right) => (right.tier ?? 0) - (left.tier ?? 0));
const TIE_BREAKERS = rowsWith('breaksTies');
const FLAWS = rowsWith('flaw');

export function rankedHostOf(host: Omit<HostState, 'isUsable'>, rules: NodeRules): RankedHost {
  const { name, node, isDrained, isBooting, facts, unreachableOn } = host;
  const traits: HostTraits = {
    name,
    node,
    isDrained,
    isBooting,
    facts,
    unreachableOn,
    isExcluded: rules.excludedNodes.has(node),
    hasUnhealthyNode: rules.unhealthyNodes.has(node),
    isNotReady: rules.notReadyNodes?.has(node) === true,
    lacksNetwork: rules.nodesWithoutNetwork?.has(node) === true,
    labels: rules.labels?.get(node),
  };
  const mayHold = (row: Row) => row.host?.(traits) !== false;
  return Object.assign(traits, {
    exclusions: EXCLUSIONS.filter(mayHold),
    doubts: DOUBTS.filter(mayHold),
    tiers: TIERS.filter(mayHold),
    tieBreakers: TIE_BREAKERS.filter(mayHold),
    flaws: FLAWS.filter(mayHold),
  });
}

/** Whether the condition holds for the host and the VIP. */
export function has(name: ConditionName, vip: VipConstraints, host: HostTraits): boolean {
  const row: Condition = CONDITIONS[name];
  return row.host?.(host) !== false && holds(row, vip, host, usesPodNetwork(vip));
}

/** Why a live host may not serve the VIP, whatever the state of the other hosts. */
export function exclusionOf(vip: VipConstraints, host: RankedHost): ConditionName | undefined {
  return firstRow(host.exclusions, vip, host)?.name;
}

/** Why the host may be unable to forward the VIP's traffic. */
export function doubtOf(vip: VipConstraints, host: RankedHost, needsPodNetwork?: boolean): Doubt | undefined {
  return firstRow(host.doubts, vip, host, needsPodNetwork)?.name;
}

export function tierFor(vip: VipConstraints, host: RankedHost): number {
  return tierOf(firstRow(host.tiers, vip, host), host);
}

/** The condition that explains the host's tier; undefined in the normal tier. */
export function tierReasonOf(vip: VipConstraints, host: RankedHost): ConditionName | undefined {
  const row = firstRow(host.tiers, vip, host);
  return host.isDrained && row?.tierIfDrained !== undefined ? 'drained' : row?.name;
}

/** The host's tier for all VIPs of Services. It can be worse for some of them. */
export function hostTierOf(host: RankedHost): number {
  return tierOf(
    host.tiers.find((row) => row.vip === undefined),
    host,
  );
}

export function losesTies(vip: VipConstraints, host: RankedHost): boolean {
  return firstRow(host.tieBreakers, vip, host) !== undefined;
}

export function flawsOf(vip: VipConstraints, host: RankedHost): readonly Row[] {
  return host.flaws.filter((row) => holds(row, vip, host, usesPodNetwork(vip)));
}

function tierOf(row: Row | undefined, { isDrained }: HostTraits): number {
  return (isDrained ? row?.tierIfDrained : undefined) ?? row?.tier ?? TIER.normal;
}

function firstRow<Name extends ConditionName>(
  rows: readonly Row<Name>[],
  vip: VipConstraints,
  host: HostTraits,
  needsPodNetwork = usesPodNetwork(vip),
): Row<Name> | undefined {
  for (const row of rows) if (holds(row, vip, host, needsPodNetwork)) return row;
  return undefined;
}

function holds(row: Condition, vip: VipConstraints, host: HostTraits, needsPodNetwork: boolean): boolean {
  return concerns(row, vip, needsPodNetwork) && row.vip?.(host, vip) !== false;
}

function concerns({ vips }: Condition, { rule, nodes }: VipConstraints, needsPodNetwork: boolean): boolean {
  if (vips === 'all') return true;
  if (rule !== undefined) return vips === 'address';
  return (
    vips === 'service' || (vips === 'cluster' ? needsPodNetwork : vips === 'local' && nodes !== undefined)
  );
}

/** Whether a host may have to send some of a Service's traffic to pods on other nodes. */
function usesPodNetwork({ nodes, clusterServices }: VipConstraints): boolean {
  return nodes === undefined || clusterServices !== undefined;
}
