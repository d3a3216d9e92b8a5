import { plural, printable } from '../render/text.ts';
import { validateTables } from './accepted.ts';
import { removePoolOverlaps } from './addresses.ts';
import { reportK3sNodes } from './k3s.ts';
import { likelySubnets } from './layer2.ts';
import { placementOf, reportHostTables, reportSettings } from './programs.ts';
import type { Project } from './project.ts';
import { HELM_ADVICE } from './read.ts';
import type { Resource, Tables } from './types.ts';
import type { ImportWarning, ImportWarnings } from './warnings.ts';
import { containersOf } from './workloads.ts';

const MAX_WARNINGS = 1_000;
/** The objects with which Flux, k3s and Argo CD install a chart. */
const CHART_INSTALLER = /\/Helm(?:Release|Chart|ChartConfig)$|^argoproj\.io\/Application$/;
/** What `helm template` and `kubectl get` print besides a load balancer's settings. */
const UNRELATED_TYPE =
  /^(?:Namespace|Pod|Secret|Service|ServiceAccount)$|^(?:apps|batch|policy|[\w.]+\.k8s\.io|monitoring\.coreos\.com)\//;

/** Converts another load balancer's Kubernetes resources to the TOML tables of an lbd configuration. Pure. */
export function convert(project: Project, resources: readonly Resource[], warnings: ImportWarnings): Tables {
  const tables = project.convert(resources, warnings);
  reportSettings(project, resources, warnings);
  reportK3sNodes(tables, resources, warnings);
  const { host } = tables;
  if (host !== undefined && !warnings.isForHelm) reportHostTables(host, warnings);
  const speakers = resources.flatMap(containersOf).filter(project.isSpeaker ?? project.isOwn);
  const placement = placementOf(speakers, resources, warnings);
  const unreadByType = Map.groupBy(
    resources.filter((resource) => resource.type !== 'Node' && !warnings.wasRead(resource)),
    ({ type }) => type,
  );
  for (const [type, { length }] of unreadByType) {
    const text = `${plural(length, 'object')} of this kind ${length === 1 ? 'is' : 'are'} not imported`;
    if (UNRELATED_TYPE.test(type)) warnings.note(type, '', text);
    else warnings.add(type, '', CHART_INSTALLER.test(type) ? `${text}; ${HELM_ADVICE}` : text);
  }
  const nodeSubnets = likelySubnets(resources.filter(({ type }) => type === 'Node'));
  const pool = removePoolOverlaps(tables.pool, warnings);
  return { ...validateTables({ ...tables, pool }, nodeSubnets, warnings), host, placement };
}

/** The most severe come last. */
export function renderWarnings(warnings: readonly ImportWarning[]): string {
  const { note = [], warning = [], alert = [] } = Object.groupBy(warnings, ({ severity }) => severity);
  const lineOf = ({ resource, field, text }: ImportWarning) =>
    printable([resource, ...(field === '' ? [] : [field]), text].join(': '));
  const limited = (all: readonly ImportWarning[]) => [
    ...all.slice(0, MAX_WARNINGS).map(lineOf),
    ...(all.length > MAX_WARNINGS ? [`${all.length - MAX_WARNINGS} more are not shown`] : []),
  ];
  return [...limited(note), ...[...limited(warning), ...alert.map(lineOf)].map((line) => `WARNING: ${line}`)]
    .map((line) => `${line}\n`)
    .join('');
}
