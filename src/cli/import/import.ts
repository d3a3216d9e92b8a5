import type { CliIo } from '../cli-io.ts';
import { plural, printable } from '../render/text.ts';
import { validateTables } from './accepted.ts';
import { removePoolOverlaps } from './addresses.ts';
import { importError } from './files.ts';
import { reportHostBits } from './host-bits.ts';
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
  const nodes = resources.filter(({ type }) => type === 'Node');
  reportHostBits(tables, nodes, warnings);
  const pool = removePoolOverlaps(tables.pool, warnings);
  return { ...validateTables({ ...tables, pool }, likelySubnets(nodes), warnings), host, placement };
}

/** Prints the mistakes in the input and throws an LbdError, if there are any. Call it before the converted tables are used. */
export function refuseMistakes(warnings: ImportWarnings, io: Pick<CliIo, 'err'>): void {
  const errors = warnings.errors();
  if (errors.length === 0) return;
  io.err(renderWarnings(errors));
  throw importError(
    `nothing is imported, because the input has ${plural(errors.length, 'error')}. Correct the resources, or a copy of them in a file`,
  );
}

/** The most severe come last. */
export function renderWarnings(warnings: readonly ImportWarning[]): string {
  const {
    note = [],
    warning = [],
    alert = [],
    error = [],
  } = Object.groupBy(warnings, ({ severity }) => severity);
  const lineOf = ({ resource, field, text }: ImportWarning) =>
    printable([resource, ...(field === '' ? [] : [field]), text].join(': '));
  const limited = (all: readonly ImportWarning[]) => [
    ...all.slice(0, MAX_WARNINGS).map(lineOf),
    ...(all.length > MAX_WARNINGS ? [`${all.length - MAX_WARNINGS} more are not shown`] : []),
  ];
  return [
    ...limited(note),
    ...[...limited(warning), ...alert.map(lineOf)].map((line) => `WARNING: ${line}`),
    ...limited(error).map((line) => `ERROR: ${line}`),
  ]
    .map((line) => `${line}\n`)
    .join('');
}
