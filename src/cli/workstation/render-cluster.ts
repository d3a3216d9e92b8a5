/** Renders the cluster's status on a workstation. Each page begins with whose view it is, and with what limits that view. */

import { migrationText } from '../../daemon/messages/migration-text.ts';
import { brokenHostCause, type Caused, countCauses } from '../../daemon/messages/problems/cause-counts.ts';
import {
  aboutHost,
  allProblems,
  errorsFirst,
  hostTable,
  namesOf,
  nodeLines,
  omittedList,
  poolTable,
  rejectionLines,
  sessionTable,
  type Table,
  type VipRow,
  vipTable,
} from '../../daemon/status/cluster/tables.ts';
import type { ClusterStatus } from '../../daemon/status/cluster/types.ts';
import type { Problem } from '../../daemon/types.ts';
import { STATUS_CONFIG_MAP } from '../../kube/permissions.ts';
import { dispensable, type Paint, plainPaint, renderColumns } from '../../lib/text/table.ts';
import { problemCountText, renderProblems } from '../render/render-problems.ts';
import type { RenderOptions } from '../render/render-status.ts';
import { renderPage, type StatusTable } from '../render/status-table.ts';
import { formatAge, plural, printable } from '../render/text.ts';
import { sshLine } from '../ssh-line.ts';
import type { Published } from './user-cluster.ts';

/** How far the allocator's clock may be ahead before the document's age counts as unknown. */
const MAX_CLOCK_LEAD_MS = 60_000;

export type Content = {
  readonly problems?: readonly (Problem | Caused)[];
  readonly blocks?: readonly (readonly string[])[];
  readonly tables?: readonly StatusTable[];
  readonly notes?: readonly string[];
  /** Begins the page with a count of the problems, or else with "ok" and this text. */
  readonly summary?: string;
};

export function renderView(
  published: Published,
  content: Content,
  paint: Paint,
  options: RenderOptions,
): string {
  const { view } = published;
  const { columns: width, rows, verbose } = options;
  const { blocks = [], tables = [], notes = [], summary } = content;
  const problems = errorsFirst([...viewProblems(published), ...(content.problems ?? [])]);
  const verdict = view.isStale
    ? paint('red', 'stale')
    : (problemCountText(countCauses(problems), paint) ?? `${paint('green', 'ok')}, ${summary}`);
  const age = view.ageMs < -MAX_CLOCK_LEAD_MS ? 'of unknown age' : `written ${formatAge(view.ageMs)} ago`;
  const header = [
    ['  view', `of ${view.allocator}, the allocator, ${age}`],
    ...(view.namespace === undefined ? [] : [['  namespace', `${view.namespace} (-A shows all)`]]),
  ];
  const title = `${paint('bold', `context ${printable(view.context)}`)}${summary === undefined ? '' : `: ${verdict}`}`;
  const top = [
    [title, ...renderColumns(header, paint, width)],
    renderProblems(problems, paint, width),
    view.isStale ? ['Last known state:'] : [],
    ...blocks,
  ];
  // Green would suggest that an old state still holds.
  const tablePaint = view.isStale ? plainPaint : paint;
  return renderPage(
    { top, tables, bottom: notes.map(printable) },
    tablePaint,
    width,
    verbose ? undefined : rows,
  );
}

function viewProblems({ view, status: { omitted } }: Published): readonly Problem[] {
  const problems: Problem[] = [];
  if (view.isStale) {
    const text = `${STATUS_CONFIG_MAP} is stale: no host is the allocator, or its writes fail`;
    problems.push({ severity: 'error', text: `${text}; run: ${sshLine(view.allocator, ['status'])}` });
  }
  if (view.ageMs < -MAX_CLOCK_LEAD_MS) {
    const text = `the clock of ${view.allocator} is ahead of the API server's, so ${STATUS_CONFIG_MAP} may be stale`;
    problems.push({ severity: 'warning', text });
  }
  if (omitted !== undefined) {
    const text = `${STATUS_CONFIG_MAP} is truncated: it omits ${omittedList(omitted)}; lbctl on a host shows them`;
    problems.push({ severity: 'warning', text });
  }
  return problems;
}

export function statusContent(status: ClusterStatus): Content {
  const { migration, pending } = status;
  const vips = vipTable(status);
  const states = [...Map.groupBy(status.vips, ({ state }) => state)].map(
    ([state, { length }]) => `${length} ${state}`,
  );
  const unknown = status.hosts.filter(({ state }) => state === 'unknown').map(({ name }) => name);
  const summary = [
    states.length === 0 ? 'no VIPs' : `${plural(status.vips.length, 'VIP')}: ${states.join(', ')}`,
    ...(pending.length > 0 ? [`${plural(pending.length, 'Service')} without a VIP`] : []),
    ...(unknown.length > 0 ? [`nothing is known of ${namesOf(unknown)}`] : []),
  ];
  return {
    summary: printable(summary.join('; ')),
    problems: [...allProblems(status), ...silentHosts(status)],
    blocks: [
      migration === undefined ? [] : [printable(`Migration: ${migrationText(migration)}`)],
      rejectionLines(status).map(printable),
    ],
    tables: [hostsOf(status), vipsOf(vips), poolsOf(status), sessionsOf(status)],
    notes: nodeLines(status),
  };
}

export function membersContent(status: ClusterStatus): Content {
  return {
    problems: [...allProblems({ ...status, problems: [] }), ...silentHosts(status)],
    tables: [hostsOf(status)],
    notes: nodeLines(status),
  };
}

export function addressesContent({ vips }: Pick<ClusterStatus, 'vips'>): Content {
  return { tables: [vipsOf(vipTable({ vips }))], notes: vips.length === 0 ? ['no VIPs'] : [] };
}

export function poolsContent(status: ClusterStatus): Content {
  const empty = status.pools.filter(({ families }) => families.length === 0).map(({ name }) => name);
  const notes = status.pools.length === 0 ? ['No pool is configured: add a [[pool]] with addresses.'] : [];
  return {
    tables: [poolsOf(status)],
    notes: empty.length === 0 ? notes : [`Pools without addresses: ${namesOf(empty)}`],
  };
}

export function bgpContent(status: ClusterStatus): Content {
  const unknown = status.hosts.filter(({ health, state }) => health === 'unknown' && state !== 'left');
  const text = `the sessions of ${namesOf(unknown.map(({ name }) => name))} are unknown: the allocator has no report`;
  return {
    problems: unknown.length === 0 ? [] : [{ severity: 'warning', text }],
    tables: [sessionsOf(status)],
    notes: status.bgpSessions.length === 0 ? ['No host reports a BGP peer.'] : [],
  };
}

/** Warns of running hosts that may be unhealthy although the document lists no problem of theirs. */
function silentHosts({ hosts }: ClusterStatus): readonly Caused[] {
  return hosts.flatMap(({ name, state, health, faults, problems }) => {
    const unreported =
      health === 'unknown' ? 'its health is unknown: the allocator has no report from it' : undefined;
    const text = faults?.join('; ') ?? unreported;
    return state !== 'alive' || problems.length > 0 || text === undefined
      ? []
      : { severity: 'warning', text: aboutHost(name, text), cause: brokenHostCause(name) };
  });
}

function hostsOf(status: ClusterStatus): StatusTable {
  return grouped(
    hostTable(status),
    'host',
    ({ health, drained, nodeStates }) => health === 'ok' && !drained && !nodeStates,
  );
}

function vipsOf(table: Table<VipRow>): StatusTable {
  return grouped(table, 'VIP', ({ state, reason }) => state === 'announced' && reason === undefined);
}

function poolsOf(status: ClusterStatus): StatusTable {
  const { header, items, cellsOf } = poolTable(status);
  const withRanges = {
    header: [...header, dispensable('ADDRESSES')],
    items,
    cellsOf: (pool: (typeof items)[number]) => [
      ...cellsOf(pool),
      pool.family === pool.families[0]?.family ? pool.addresses.join(', ') : '',
    ],
  };
  return grouped(withRanges, 'pool', ({ free }) => free !== '0');
}

function sessionsOf(status: ClusterStatus): StatusTable {
  return grouped(sessionTable(status), 'BGP session', ({ state }) => state === 'established');
}

function grouped<Item>(
  { header, items, cellsOf }: Table<Item>,
  groupNoun: string,
  isHealthy: (item: Item) => boolean,
): StatusTable {
  return {
    header,
    groupNoun,
    groups: items.map((item) => ({ rows: [cellsOf(item)], isHealthy: isHealthy(item) })),
  };
}
