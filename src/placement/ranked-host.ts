/** Applies the table of conditions to one host: which rows can concern it, and which of them hold for a VIP. Pure. */

import { CONDITIONS, type Condition, type ConditionName, type ConditionWith, TIER } from './conditions.ts';
import { isSameTraits, traitsOf } from './node-rules.ts';
import type { HostState, HostTraits, NodeRules, VipConstraints } from './types.ts';

const KINDS = { all: 1, address: 2, service: 4, cluster: 8, local: 16, selected: 32 } as const;

/** `kind` is the bit for the row's `vips`. */
export type Row<Name extends ConditionName = ConditionName> = Condition & {
  readonly name: Name;
  readonly kind: number;
};
export type Doubt = ConditionWith<'doubt'>;

/** Rows, and the kinds of VIP that any of them concerns. */
type RowList<Name extends ConditionName = ConditionName> = {
  readonly rows: readonly Row<Name>[];
  readonly kinds: number;
};

/** The rows of each effect whose test of the host holds. For a healthy host and most VIPs none is left, which keeps ranking fast. */
type HostRows = {
  readonly exclusions: RowList;
  readonly doubts: RowList<Doubt>;
  /** The worst tier first. */
  readonly tiers: RowList;
  readonly tieBreakers: RowList;
  readonly flaws: RowList;
  /** The kinds of VIP that any of these rows concerns. */
  readonly kinds: number;
};

export type RankedHost = HostTraits & { readonly conditions: HostRows };

export const ROWS = Object.entries(CONDITIONS).map(([name, row]) => ({
  name,
  kind: KINDS[row.vips],
  ...row,
})) as readonly Row[];

const HOST_TESTS = ROWS.flatMap(({ host }) => host ?? []);
const HEALTHY = hostRowsOf(() => false);

export function rankedHostOf(host: Omit<HostState, 'isUsable'>, rules: NodeRules): RankedHost {
  const { name, node, isDrained, isBooting, facts, unreachableOn } = host;
  const ranked = {
    name,
    node,
    isDrained,
    isBooting,
    facts,
    unreachableOn,
    nodeTraits: traitsOf(rules, node),
    labels: rules.labels?.get(node),
    conditions: HEALTHY,
  };
  if (HOST_TESTS.some((test) => test(ranked))) ranked.conditions = hostRowsOf((test) => test(ranked));
  return ranked;
}

/** Whether `rankedHostOf()` would read the same about the host's Node from these rules. */
export function isRankedBy({ node, nodeTraits, labels }: RankedHost, rules: NodeRules): boolean {
  return labels === rules.labels?.get(node) && isSameTraits(nodeTraits, traitsOf(rules, node));
}

function hostRowsOf(passes: (test: NonNullable<Condition['host']>) => boolean): HostRows {
  const possible = ROWS.filter(
    ({ host, isFoundByCaller }) => !isFoundByCaller && (host === undefined || passes(host)),
  );
  const listOf = <Field extends keyof Condition>(field: Field, from = possible) => {
    const rows = from.filter((row) => field in row) as Row<ConditionWith<Field>>[];
    return { rows, kinds: rows.reduce((kinds, { kind }) => kinds | kind, 0) };
  };
  return {
    exclusions: listOf('excludes'),
    doubts: listOf('doubt'),
    tiers: listOf(
      'tier',
      possible.toSorted((left, right) => (right.tier ?? 0) - (left.tier ?? 0)),
    ),
    tieBreakers: listOf('breaksTies'),
    flaws: listOf('flaw'),
    kinds: listOf('vips').kinds,
  };
}

/** Whether the condition holds for the host and the VIP. */
export function has(name: ConditionName, vip: VipConstraints, host: HostTraits): boolean {
  const row: Condition = CONDITIONS[name];
  return (
    row.host?.(host) !== false && (KINDS[row.vips] & kindsOf(vip)) !== 0 && row.vip?.(host, vip) !== false
  );
}

/** Whether no row can hold for either host. This is the usual case. */
export function areUnaffected(vip: VipConstraints, left: RankedHost, right: RankedHost): boolean {
  return ((left.conditions.kinds | right.conditions.kinds) & kindsOf(vip)) === 0;
}

/** Why a live host may not serve the VIP, whatever the state of the other hosts. */
export function exclusionOf(vip: VipConstraints, host: RankedHost): ConditionName | undefined {
  return firstRow(host.conditions.exclusions, vip, host)?.name;
}

/** Why the host may be unable to forward the VIP's traffic. */
export function doubtOf(vip: VipConstraints, host: RankedHost, needsPodNetwork?: boolean): Doubt | undefined {
  return firstRow(host.conditions.doubts, vip, host, needsPodNetwork)?.name;
}

export function tierFor(vip: VipConstraints, host: RankedHost): number {
  return tierOf(firstRow(host.conditions.tiers, vip, host), host);
}

/** The condition that explains the host's tier; undefined in the normal tier. */
export function tierReasonOf(vip: VipConstraints, host: RankedHost): ConditionName | undefined {
  const row = firstRow(host.conditions.tiers, vip, host);
  return host.isDrained && row?.tierIfDrained !== undefined ? 'drained' : row?.name;
}

/** The host's tier for all VIPs of Services. It can be worse for some of them. */
export function hostTierOf(host: RankedHost): number {
  return tierOf(
    host.conditions.tiers.rows.find((row) => row.vip === undefined),
    host,
  );
}

export function losesTies(vip: VipConstraints, host: RankedHost): boolean {
  return firstRow(host.conditions.tieBreakers, vip, host) !== undefined;
}

export function flawsOf(vip: VipConstraints, host: RankedHost): readonly Row[] {
  const { rows, kinds } = host.conditions.flaws;
  const ofVip = kindsOf(vip);
  return (kinds & ofVip) === 0 ? [] : rows.filter((row) => holds(row, ofVip, vip, host));
}

/** Whether the host has no flaw of its own, whatever the VIP. */
export function isFlawless({ conditions }: RankedHost): boolean {
  return conditions.flaws.rows.every((row) => row.host === undefined);
}

function tierOf(row: Row | undefined, { isDrained }: HostTraits): number {
  return (isDrained ? row?.tierIfDrained : undefined) ?? row?.tier ?? TIER.normal;
}

function firstRow<Name extends ConditionName>(
  { rows, kinds }: RowList<Name>,
  vip: VipConstraints,
  host: HostTraits,
  needsPodNetwork?: boolean,
): Row<Name> | undefined {
  if (kinds === 0) return undefined;
  const ofVip = kindsOf(vip, needsPodNetwork);
  return (kinds & ofVip) === 0 ? undefined : findRow(rows, ofVip, vip, host);
}

/** Apart from `firstRow()`, so that V8 inlines that. */
function findRow<Name extends ConditionName>(
  rows: readonly Row<Name>[],
  kinds: number,
  vip: VipConstraints,
  host: HostTraits,
): Row<Name> | undefined {
  for (const row of rows) if (holds(row, kinds, vip, host)) return row;
  return undefined;
}

function holds(row: Row, kinds: number, vip: VipConstraints, host: HostTraits): boolean {
  return (row.kind & kinds) !== 0 && row.vip?.(host, vip) !== false;
}

function kindsOf(
  { rule, nodes, clusterServices, choice }: VipConstraints,
  needsPodNetwork = nodes === undefined || clusterServices !== undefined,
): number {
  if (rule !== undefined) return KINDS.all | KINDS.address;
  return (
    KINDS.all |
    KINDS.service |
    (needsPodNetwork ? KINDS.cluster : 0) |
    (nodes === undefined ? 0 : KINDS.local) |
    (choice === undefined ? 0 : KINDS.selected)
  );
}
