/** Builds the cluster's state from the allocator's status document and the hosts' reports. */

import { memoize } from '../../../lib/memoize.ts';
import { eachInSteps, mapInSteps, type Steps } from '../../../lib/steps.ts';
import { faultTexts, REFUSED, REFUSES_KEY } from '../../messages/gossip-messages.ts';
import { nodeStateLabels } from '../../messages/node-states.ts';
import { kindOf } from '../../messages/problems/problem-codes.ts';
import type { MemberStatus, StatusDocument } from '../../types.ts';
import { memberFaultProblems, problemsOfMember } from '../election-problems.ts';
import { knowsAllHosts, otherNodesOf } from '../nodes-without-lbd.ts';
import { PageContent } from '../page-document.ts';
import { withHostNames } from './host-names.ts';
import { downFirst, type HostReport, problemsByScope } from './host-report.ts';
import { publicProblem, publicProblems, publicText, withoutDurations } from './public-text.ts';
import type { ClusterHost, ClusterState, ClusterVip, PendingService, RejectedConfig } from './types.ts';

/** How many characters to redact before yielding to the event loop: about 3 ms. A VIP's other fields cost as much as `ROW_LENGTH`. */
const MAX_STEP_LENGTH = 25_000;
const ROW_LENGTH = 50;

export type ClusterSources = {
  readonly status: StatusDocument;
  /** The digest of this host's shared settings. */
  readonly configDigest: string;
  readonly kubernetes: ClusterState['kubernetes'];
  /** The names of the Nodes; undefined if lbd may not list them. */
  readonly nodes: ReadonlySet<string> | undefined;
  /** The current reports by host name, including this host's. */
  readonly reports: ReadonlyMap<string, HostReport>;
};

type Member = Pick<
  MemberStatus,
  'name' | 'node' | 'version' | 'configDigest' | 'configMap' | 'drained' | 'isStopping'
> &
  Pick<ClusterHost, 'state'>;

export function* clusterStateOf(sources: ClusterSources): Steps<ClusterState> {
  const { status, nodes, kubernetes } = sources;
  const members = membersOf(sources);
  const reports = members.flatMap(({ name, state }) => {
    const report = state === 'alive' ? sources.reports.get(name) : undefined;
    return report === undefined ? [] : { name, ...report };
  });
  const reportOf = new Map(reports.map((report) => [report.name, report]));
  // `status.problems` has only the first few of each kind.
  const statusOf = new Map(status.election?.members.map((member) => [member.name, member]));
  const clusterProblems = problemsByScope(status).cluster;
  const failingProbes = new Set(
    clusterProblems.filter(({ code }) => code === 'probe-failed').map(({ subjects }) => subjects?.host),
  );
  const nodeStatesOf = (node: string): Pick<ClusterHost, 'nodeStates'> => {
    const nodeStates = nodeStateLabels(status.nodes, node);
    return nodeStates.length === 0 ? {} : { nodeStates };
  };
  const hosts = yield* mapInSteps(members, (member): ClusterHost => {
    const { name, node, state, drained, isStopping, version, configDigest, configMap } = member;
    const report = reportOf.get(name);
    const memberStatus = state === 'unknown' ? undefined : statusOf.get(name);
    const seen =
      memberStatus === undefined
        ? []
        : problemsOfMember(memberStatus).filter(({ code }) => kindOf(code)?.scope === 'member');
    // A host's own report has its faults already.
    const own =
      report?.problems ?? memberFaultProblems(memberStatus ? [memberStatus] : []).map(publicProblem);
    const problems = [...own, ...seen.map(publicProblem)];
    const hasError = problems.some(({ severity }) => severity === 'error');
    const gossiped = memberStatus ? faultTexts(memberStatus) : [];
    const faults =
      gossiped.length === 0 && failingProbes.has(name) ? faultTexts({ failsProbes: true }) : gossiped;
    const hasWarning = problems.length + faults.length > 0;
    return {
      name,
      ...(nodes?.has(node) !== false && { node }),
      state,
      ...(drained && isStopping !== true && { drained }),
      ...nodeStatesOf(node),
      version,
      configDigest,
      ...(configMap !== undefined && { configMapRevision: configMap }),
      ...(faults.length > 0 && { faults }),
      health: report === undefined ? 'unknown' : hasError ? 'error' : hasWarning ? 'warning' : 'ok',
      problems,
    };
  });
  const { nodesWithoutLbd, unknownNodes } = otherNodesOf(
    nodes ?? [],
    members,
    knowsAllHosts(status.election, status.host.uptimeMs),
  );
  const sumOf = (list: keyof HostReport['omitted']) =>
    reports.reduce((sum, { omitted }) => sum + omitted[list], 0);
  yield;
  return yield* withHostNames({
    allocator: status.host.name,
    kubernetes,
    ...(status.migration && { migration: status.migration }),
    problems: publicProblems(clusterProblems),
    hosts: [
      ...hosts,
      ...unknownNodes.map(
        (node): ClusterHost => ({
          name: node,
          node,
          state: 'unknown',
          ...nodeStatesOf(node),
          health: 'unknown',
          problems: [],
        }),
      ),
    ],
    nodesWithoutLbd,
    rejectedConfigs: yield* rejectedConfigsOf(reports),
    pools: status.pools.map(({ name, addresses, families = [] }) => ({
      name,
      addresses,
      families: families.map(({ family, size, used, free }) => ({ family, size, used, free })),
    })),
    bgpSessions: downFirst(
      (yield* mapInSteps(reports, ({ name, bgpSessions }) =>
        bgpSessions.map((session) => ({ host: name, ...session })),
      )).flat(),
    ),
    ...(yield* vipsOf(status)),
    omitted: { hostProblems: sumOf('problems'), bgpSessions: sumOf('bgpSessions') },
  });
}

/** Returns a text that is equal for two states unless something happened. */
export function* fingerprintOf(state: ClusterState): Steps<string> {
  const parts: string[] = [];
  for (const value of Object.values(state)) {
    const entries: readonly unknown[] = Array.isArray(value) ? value : [value];
    yield* eachInSteps(entries, (entry) => parts.push(withoutDurations(JSON.stringify(entry))));
    parts.push('\n');
  }
  return parts.join();
}

function membersOf({ status, configDigest }: ClusterSources): readonly Member[] {
  const { election, host, lbd, config, problems } = status;
  if (election === undefined) {
    const drained = problems.some(({ code }) => code === 'drained');
    const revision = config.configMap?.revision;
    const own = { name: host.name, node: host.nodeName, version: lbd.version, configDigest, drained };
    return [{ ...own, state: 'alive', ...(revision !== undefined && { configMap: revision }) }];
  }
  // To an isolated host, all others seem dead. So does a host with another gossip key.
  const isIsolated = election.segments.every(({ isolated }) => isolated) && election.segments.length > 0;
  return election.members.map((member) => {
    const isDown = member.state === 'dead' || member.state === 'suspect';
    const mayBeAlive = isIsolated || member.silence === REFUSED || member.silence === REFUSES_KEY;
    return isDown && mayBeAlive ? { ...member, state: 'unknown' } : member;
  });
}

/** Merges equal rejections, because all hosts usually reject a ConfigMap for the same reasons. */
function* rejectedConfigsOf(
  reports: readonly (HostReport & { readonly name: string })[],
): Steps<readonly RejectedConfig[]> {
  const merged = new Map<string, RejectedConfig & { readonly hosts: string[] }>();
  yield* eachInSteps(reports, ({ name, rejectedConfigs }) => {
    for (const rejected of rejectedConfigs) {
      const key = JSON.stringify(rejected);
      const entry = merged.get(key) ?? { hosts: [], ...rejected };
      entry.hosts.push(name);
      merged.set(key, entry);
    }
  });
  return [...merged.values()];
}

/** The status page's rows, in which the VIPs that need attention come first. */
function* vipsOf(status: StatusDocument): Steps<Pick<ClusterState, 'pending' | 'vips'>> {
  yield;
  const page = new PageContent(withoutOwnAbsence(status), { latest: () => [] });
  yield;
  const layer2Vips = new Set(status.election?.owners.map(({ ip }) => ip));
  for (const { ip, kind } of status.addresses) if (kind === 'local') layer2Vips.add(ip);
  // Thousands of VIPs may have the same reason.
  const publicReason = memoize(1, publicText);
  const vips: ClusterVip[] = [];
  const pending: PendingService[] = [];
  let stepLength = 0;
  for (const { ip, services, moreServices, state, isVirtual, owner, heir, reason } of page.allAddresses()) {
    stepLength += ROW_LENGTH + (reason?.length ?? 0);
    if (stepLength > MAX_STEP_LENGTH) {
      stepLength = 0;
      yield;
    }
    const note = reason !== undefined && { reason: publicReason(reason) };
    if (ip === undefined) {
      pending.push({ service: services[0] ?? '', state: state === 'refused' ? state : 'pending', ...note });
      continue;
    }
    vips.push({
      ip,
      services,
      ...(moreServices !== undefined && { moreServices }),
      mode: isVirtual ? 'routed' : layer2Vips.has(ip) ? 'layer2' : 'unknown',
      state,
      ...(owner !== undefined && { owner }),
      ...(heir !== undefined && { standby: heir }),
      ...note,
    });
  }
  return { pending, vips };
}

/** Why the allocator does not have a routed VIP is not a remark on the VIP. If no other host serves it, its Service has the reason. */
function withoutOwnAbsence(status: StatusDocument): StatusDocument {
  const addresses = status.addresses.map((address) =>
    address.kind === 'virtual' && address.state !== 'held' ? { ...address, reason: undefined } : address,
  );
  return { ...status, addresses };
}
