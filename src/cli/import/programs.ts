/**
 * Handles what is set on the old load balancer's own pods: their flags, their environment and their nodes.
 *
 * Pods are recognised by their images and variables. The names of all flags and variables that are not converted are reported, except
 * those for logging, metrics, TLS and the connections between these pods. Helm values get the old DaemonSet's `nodeSelector` and
 * `affinity`, and its `tolerations` if a Node has a taint that it does not tolerate.
 */

import { fullListOf, type RawRecord, recordOf } from '../../kube/raw.ts';
import type { Project } from './project.ts';
import { renderTable } from './toml.ts';
import type { HostTables, Placement, Resource } from './types.ts';
import { type ImportWarnings, labelsOf, titleOf, valueAt } from './warnings.ts';
import { type Container, containersOf } from './workloads.ts';

/** Logging, metrics, TLS, webhooks and the pod's own identity, which end with the old program and have no effect on VIPs. */
const HOUSEKEEPING =
  /^(?:GO[A-Z]+|--v)$|log_?level|(?:^|[-_])(?:log|metrics|prometheus|pprof|tls|cert|webhook|(?:node|pod)[-_]?name)(?:[-_]|$)/i;
/** The old program's own elections, which lbd's replace. */
const ELECTION =
  /election$|lease_?(?:name|duration|renewduration|retry)$|renewdeadline$|retryperiod$|^cp_namespace$/i;
/** Kubernetes sets these taints for a Node's current condition. */
const CONDITION_TAINT = /^node\.(?:cloudprovider\.)?kubernetes\.io\//;
const REQUIRED = 'requiredDuringSchedulingIgnoredDuringExecution';

/** Reports every flag and variable that the project does not handle. It omits their values, which may be secrets. */
export function reportSettings(
  project: Project,
  resources: readonly Resource[],
  warnings: ImportWarnings,
): void {
  for (const container of resources.flatMap(containersOf).filter(project.isOwn)) {
    const { resource, settings, hasEnvFrom } = container;
    warnings.markRead(resource);
    const report = (text: string) => warnings.add(titleOf(resource), '', text);
    const dropped = [...settings]
      .filter(
        ([name, value]) => value !== '' && !HOUSEKEEPING.test(name) && !project.handles?.(name, container),
      )
      .map(([name]) => name);
    const { needless = [], unknown } = Object.groupBy(dropped, (name) =>
      ELECTION.test(name) ? 'needless' : 'unknown',
    );
    for (const name of needless) warnings.addNeedless(titleOf(resource), name);
    if (unknown) report(`these flags and variables are not imported: ${unknown.join(', ')}`);
    if (hasEnvFrom) report('the variables from "envFrom" are not imported');
  }
}

/** Says what to add to the hosts' own files. The TOML output cannot have these tables, because those files already do. */
export function reportHostTables(host: HostTables, warnings: ImportWarnings): void {
  for (const [name, table] of Object.entries(host))
    for (const [header = '', ...lines] of renderTable(`[${name}]`, table))
      warnings.add(
        header,
        '',
        `set ${lines.join(' and ')} in /etc/lbd.toml on every host${name === 'gossip' ? ' that has this table' : ''}`,
      );
}

/** Returns the chart's values that put lbd on the same nodes as these containers, which announce the VIPs. */
export function placementOf(
  speakers: readonly Container[],
  resources: readonly Resource[],
  warnings: ImportWarnings,
): Placement | undefined {
  const taints = resources
    .flatMap(({ type, body }) => (type === 'Node' ? fullListOf(valueAt(body, ['spec', 'taints'])) : []))
    .map(labelsOf)
    .filter(({ key = '', effect }) => effect !== 'PreferNoSchedule' && !CONDITION_TAINT.test(key));
  const placements = speakers
    .filter(({ resource }) => resource.type === 'apps/DaemonSet')
    .map(({ resource, pod }) => ({ resource, placement: restrictionsOf(pod, taints) }));
  const isUniform = new Set(placements.map(({ placement }) => JSON.stringify(placement))).size === 1;
  const advice = !warnings.isForHelm
    ? 'that is not imported, so install lbd only on the same nodes'
    : isUniform
      ? 'the values restrict lbd to the same nodes'
      : 'another DaemonSet differs, so the values put lbd on all nodes: set "affinity" to restrict it';
  for (const { resource, placement } of placements) {
    const keys = Object.keys(placement).join(' and ');
    if (keys === '') continue;
    const text = `its nodes are restricted by ${keys}; ${advice}`;
    if (warnings.isForHelm && isUniform) warnings.note(titleOf(resource), '', text);
    else warnings.add(titleOf(resource), '', text);
  }
  return isUniform ? placements[0]?.placement : undefined;
}

function restrictionsOf(pod: unknown, taints: readonly RawRecord[]): Placement {
  // The chart selects Linux anyway.
  const labels = Object.entries(labelsOf(valueAt(pod, ['nodeSelector']))).filter(
    ([key]) => !/^(?:beta\.)?kubernetes\.io\/os$/.test(key),
  );
  const required = valueAt(pod, ['affinity', 'nodeAffinity', REQUIRED]);
  const tolerations = fullListOf(valueAt(pod, ['tolerations'])).map(recordOf);
  const toleratesAll = taints.every((taint) => tolerations.some((each) => tolerates(each, taint)));
  return {
    ...(labels.length > 0 && { nodeSelector: Object.fromEntries(labels) }),
    ...(Boolean(required) && { affinity: { nodeAffinity: { [REQUIRED]: required } } }),
    ...(!toleratesAll && { tolerations }),
  };
}

function tolerates({ key, effect, operator, value }: RawRecord, taint: RawRecord): boolean {
  return (
    (!key || key === taint['key']) &&
    (!effect || effect === taint['effect']) &&
    (operator === 'Exists' || (value ?? '') === (taint['value'] ?? ''))
  );
}
