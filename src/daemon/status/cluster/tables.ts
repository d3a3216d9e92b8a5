/** The tables and lists of the cluster's status, for the entry `status` and for lbctl on a workstation. */

import { listNames } from '../../../lib/text/list-names.ts';
import { type Cell, type Column, dispensable, type Style } from '../../../lib/text/table.ts';
import { type Caused, withCauseKey } from '../../messages/problems/cause-counts.ts';
import { remoteRemedy } from '../../messages/problems/remote-remedy.ts';
import { symptomFilter } from '../../messages/problems/root-causes.ts';
import { authorOf } from './host-names.ts';
import type { ClusterHost, ClusterProblem, ClusterState, ClusterVip, OmittedCounts } from './types.ts';

const MAX_NAMES = 10;

export type Table<Item> = {
  readonly header: readonly Column[];
  readonly items: readonly Item[];
  readonly cellsOf: (item: Item) => readonly Cell[];
};

const HEALTH_STYLES = new Map<ClusterHost['health'], Style>([
  ['ok', 'green'],
  ['error', 'red'],
]);

/** Hosts that need attention come first. */
export function hostTable({ hosts }: Pick<ClusterState, 'hosts'>): Table<ClusterHost> {
  return {
    header: ['HOST', 'STATE', 'HEALTH', 'VERSION', dispensable('SHARED CONFIG'), dispensable('CONFIGMAP')],
    items: withRootCauses(hosts).toSorted((one, other) => urgencyOf(other) - urgencyOf(one)),
    cellsOf: (host) => [
      host.name,
      [host.state, ...(host.drained ? ['drained'] : []), ...(host.nodeStates ?? [])].join(', '),
      { text: host.health, style: HEALTH_STYLES.get(host.health) ?? 'yellow' },
      host.version ?? '-',
      host.configDigest?.slice(0, 8) ?? '-',
      host.configMapRevision ?? '-',
    ],
  };
}

type Pool = ClusterState['pools'][number];

export function poolTable({ pools }: Pick<ClusterState, 'pools'>): Table<Pool & Pool['families'][number]> {
  return {
    header: ['POOL', 'FAMILY', 'USED', 'FREE'],
    items: pools.flatMap((pool) =>
      pool.families.map(({ family, size, used, free }) => ({ ...pool, family, size, used, free })),
    ),
    cellsOf: ({ name, family, used, free }) => [
      name,
      family,
      String(used),
      free === '0' ? { text: free, style: 'red' } : free,
    ],
  };
}

export function sessionTable({
  bgpSessions,
}: Pick<ClusterState, 'bgpSessions'>): Table<ClusterState['bgpSessions'][number]> {
  return {
    header: ['BGP PEER', 'HOST', 'STATE', 'ROUTES', 'REASON'],
    items: bgpSessions,
    cellsOf: ({ peer, host, heldBy, state, routes, reason = '' }) => [
      peer,
      host,
      heldBy === undefined ? { text: state, style: state === 'established' ? 'green' : 'red' } : 'waiting',
      String(routes),
      reason,
    ],
  };
}

/** A Service without a VIP has a row too. */
export type VipRow = Pick<ClusterVip, 'services' | 'state'> & Partial<ClusterVip>;

export function vipTable({
  vips,
  pending = [],
}: Pick<ClusterState, 'vips'> & Partial<ClusterState>): Table<VipRow> {
  return {
    header: ['VIP', 'SERVICE', 'STATE', 'OWNER', dispensable('STANDBY'), 'REASON'],
    items: [
      ...pending.map(({ service, state, reason }) => ({
        services: [service],
        state,
        ...(reason && { reason }),
      })),
      ...vips,
    ],
    cellsOf: ({
      ip = '-',
      services,
      moreServices = 0,
      state,
      mode,
      owner = '-',
      standby = '-',
      reason = '',
    }) => [
      ip,
      `${services[0]}${services.length > 1 ? ` +${services.length - 1 + moreServices}` : ''}`,
      { text: state, style: state === 'announced' ? 'green' : 'yellow' },
      mode === 'routed' ? '(routed)' : owner,
      standby,
      reason,
    ],
  };
}

/** Omits what the other hosts report about a host that is down. Those hosts are healthy if they report nothing else. */
function withRootCauses(hosts: readonly ClusterHost[]): readonly ClusterHost[] {
  const shownOf = symptomFilter(hosts.flatMap(({ problems }) => problems));
  return hosts.map((host) => {
    const problems = shownOf(host.problems);
    const hasOnlySymptoms = problems.length === 0 && host.problems.length > 0 && !host.faults;
    return { ...host, problems, health: host.health === 'warning' && hasOnlySymptoms ? 'ok' : host.health };
  });
}

function urgencyOf({ state, health }: ClusterHost): number {
  if (state === 'dead' || state === 'suspect') return 3;
  return health === 'error' ? 2 : Number(health !== 'ok');
}

/** The problems of the hosts and of the cluster, errors first, for a reader who is not on a host. */
export function allProblems({
  allocator,
  hosts,
  problems,
}: Pick<ClusterState, 'allocator' | 'hosts' | 'problems'>): readonly Caused[] {
  const ofHosts = withRootCauses(hosts).flatMap(({ name, problems }) =>
    problems.map((problem) =>
      forRemoteReader(
        { ...problem, text: aboutHost(name, problem.text) },
        authorOf(problem, name, allocator),
        'host',
      ),
    ),
  );
  return errorsFirst([
    ...ofHosts,
    ...problems.map((problem) => forRemoteReader(problem, allocator, 'cluster')),
  ]);
}

/** The allocator writes two lists, and each numbers its own groups. */
function forRemoteReader(problem: ClusterProblem, author: string, list: 'host' | 'cluster'): Caused {
  const { remedy, group, text } = problem;
  return {
    ...withCauseKey(problem, author, `${list} ${group ?? text}`),
    ...(remedy !== undefined && { remedy: remoteRemedy(remedy, author) }),
  };
}

/** Puts the host's name in front of a text, unless the text has it already. */
export function aboutHost(host: string, text: string): string {
  const isNamed = text.split(/[\s,:;()']+/).includes(host);
  return isNamed ? text : `${host}: ${text}`;
}

export function errorsFirst<Item extends Pick<ClusterProblem, 'severity'>>(
  problems: readonly Item[],
): readonly Item[] {
  return problems.toSorted(
    (one, other) => Number(other.severity === 'error') - Number(one.severity === 'error'),
  );
}

export function rejectionLines({
  rejectedConfigs,
}: Pick<ClusterState, 'rejectedConfigs'>): readonly string[] {
  return rejectedConfigs.flatMap(({ hosts, source, configMapRevision = 'without lbd.toml', errors }) => [
    `Rejected configuration on ${namesOf(hosts)} (${source === 'files' ? 'files' : `ConfigMap revision ${configMapRevision}`}):`,
    ...errors.map((error) => `  ${error}`),
  ]);
}

export function nodeLines({ nodesWithoutLbd }: Pick<ClusterState, 'nodesWithoutLbd'>): readonly string[] {
  return nodesWithoutLbd.length === 0 ? [] : [`Nodes without lbd: ${namesOf(nodesWithoutLbd)}`];
}

/** Returns a text such as `2 hosts, 4000 vips`. */
export function omittedList(omitted: OmittedCounts): string {
  return Object.entries(omitted)
    .map(([list, count]) => `${count} ${list}`)
    .join(', ');
}

export function namesOf(names: readonly string[]): string {
  return listNames(names, MAX_NAMES);
}
