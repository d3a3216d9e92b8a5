/** Renders the entry `status`: a summary for people. Each section is short, and begins with what needs attention. */

import { listNames } from '../../../lib/text/list-names.ts';
import { printable } from '../../../lib/text/printable.ts';
import { plainPaint, renderTable } from '../../../lib/text/table.ts';
import { migrationText } from '../../messages/migration-text.ts';
import { symptomFilter } from '../../messages/problems/root-causes.ts';
import { type ClusterHost, type ClusterProblem, type ClusterStatus, JSON_ENTRY } from './types.ts';

export const MAX_SECTION_ROWS = 20;
const MAX_NAMES = 10;

export function renderClusterStatus(status: ClusterStatus): string {
  const { allocator, updatedAt, staleAt, nodesWithoutLbd } = status;
  const reported = withRootCauses(status.hosts);
  const hosts = reported.toSorted((one, other) => urgencyOf(other) - urgencyOf(one));
  const sections = [
    [printable(`Updated at ${updatedAt} by ${allocator}, the allocator. Stale after ${staleAt}.`)],
    status.migration === undefined ? [] : [printable(`Migration: ${migrationText(status.migration)}`)],
    section(problemsOf(status.problems, reported), (shown) => shown.map(printable)),
    rejectionLines(status),
    table(['HOST', 'STATE', 'HEALTH', 'VERSION', 'SHARED CONFIG', 'CONFIGMAP'], hosts, (host) => [
      host.name,
      [host.state, ...(host.drained ? ['drained'] : []), ...(host.nodeStates ?? [])].join(', '),
      host.health,
      host.version,
      host.configDigest?.slice(0, 8),
      host.configMapRevision,
    ]),
    nodesWithoutLbd.length === 0 ? [] : [printable(`Nodes without lbd: ${namesOf(nodesWithoutLbd)}`)],
    table(
      ['POOL', 'FAMILY', 'USED', 'FREE'],
      status.pools.flatMap(({ name, families }) => families.map((counts) => ({ name, ...counts }))),
      ({ name, family, used, free }) => [name, family, String(used), free],
    ),
    table(['BGP PEER', 'HOST', 'STATE', 'ROUTES', 'REASON'], status.bgpSessions, (session) => [
      session.peer,
      session.host,
      session.heldBy === undefined ? session.state : 'waiting',
      String(session.routes),
      session.reason ?? '',
    ]),
    table(['VIP', 'SERVICE', 'STATE', 'OWNER', 'STANDBY', 'REASON'], status.vips, (vip) => [
      vip.ip,
      `${vip.services[0]}${vip.services.length > 1 ? ` +${vip.services.length - 1 + (vip.moreServices ?? 0)}` : ''}`,
      vip.state,
      vip.mode === 'routed' ? '(routed)' : vip.owner,
      vip.standby,
      vip.reason ?? '',
    ]),
  ];
  return sections.flatMap((lines) => (lines.length === 0 ? [] : `${lines.join('\n')}\n`)).join('\n');
}

/** The line that ends the text if the JSON document is incomplete. */
export function renderOmitted(omitted: NonNullable<ClusterStatus['omitted']>): string {
  const counts = Object.entries(omitted).map(([list, count]) => `${count} ${list}`);
  return `\nTruncated: ${JSON_ENTRY} omits ${counts.join(', ')}. Run lbctl on a host to see them.\n`;
}

/** Omits what the other hosts report about a host that is down. Those hosts are healthy if they report nothing else. */
function withRootCauses(hosts: readonly ClusterHost[]): readonly ClusterHost[] {
  const shownOf = symptomFilter(hosts.flatMap(({ problems }) => problems));
  return hosts.map((host) => {
    const problems = shownOf(host.problems);
    const health = host.health === 'warning' && problems.length === 0 && !host.faults ? 'ok' : host.health;
    return { ...host, problems, health };
  });
}

function urgencyOf({ state, health }: ClusterHost): number {
  if (state === 'dead' || state === 'suspect') return 3;
  return health === 'error' ? 2 : Number(health !== 'ok');
}

function problemsOf(problems: readonly ClusterProblem[], hosts: readonly ClusterHost[]): readonly string[] {
  const all = [
    ...hosts.flatMap((host) => host.problems.map((problem) => ({ problem, prefix: `${host.name}: ` }))),
    ...problems.map((problem) => ({ problem, prefix: '' })),
  ];
  const linesOf = (severity: ClusterProblem['severity']) =>
    all.flatMap(({ problem, prefix }) =>
      problem.severity === severity ? `${severity}: ${prefix}${problem.text}` : [],
    );
  return [...linesOf('error'), ...linesOf('warning')];
}

function rejectionLines({ rejectedConfigs }: ClusterStatus): readonly string[] {
  const lines = rejectedConfigs.flatMap(
    ({ hosts, source, configMapRevision = 'without lbd.toml', errors }) => [
      `Rejected configuration on ${namesOf(hosts)} (${source === 'files' ? 'files' : `ConfigMap revision ${configMapRevision}`}):`,
      ...errors.map((error) => `  ${error}`),
    ],
  );
  return section(lines, (shown) => shown.map(printable));
}

function namesOf(names: readonly string[]): string {
  return listNames(names, MAX_NAMES);
}

function table<Item>(
  header: readonly string[],
  items: readonly Item[],
  cellsOf: (item: Item) => readonly (string | undefined)[],
): readonly string[] {
  const rowOf = (item: Item) => cellsOf(item).map((cell) => cell ?? '-');
  return section(items, (shown) => renderTable(header, shown.map(rowOf), plainPaint));
}

function section<Item>(
  items: readonly Item[],
  render: (shown: readonly Item[]) => readonly string[],
): readonly string[] {
  if (items.length === 0) return [];
  const more = items.length - MAX_SECTION_ROWS;
  return [...render(items.slice(0, MAX_SECTION_ROWS)), ...(more > 0 ? [`… and ${more} more`] : [])];
}
