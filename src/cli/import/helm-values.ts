/** Renders an import as values for lbd's Helm chart. */

import { toToml } from '../render/render-config.ts';
import { printable } from '../render/text.ts';
import { firstFreePort } from './cluster.ts';
import { ipsAt } from './layer2.ts';
import type { Resource, Tables } from './types.ts';
import { type ImportWarnings, isMapping } from './warnings.ts';

const CHART_METRICS_PORT = 7_472;
/** The sidecars of MetalLB and PureLB use the two ports in between. */
const ALTERNATIVE_METRICS_PORT = 7_475;
/** The lists whose elements have an `origin`. Elsewhere, that word may be the name of a label or a Node. */
const TABLE_LISTS = ['pool', 'peer', 'advertise'];
/** Helm reads YAML 1.1, in which the excluded words are not strings. */
const PLAIN_KEY = /^(?!(?:y|n|yes|no|on|off|true|false|null)$)[a-z]\w*$/i;

export function renderHelmValues(
  title: string,
  { placement, host, local, virtual, pool, bgp }: Tables,
): string {
  const advertise = bgp?.advertise.length ? bgp.advertise : undefined;
  const config = { ...host, local, virtual, pool, bgp: bgp && { ...bgp, advertise } };
  return [
    `# From ${title}. Values for lbd's Helm chart.`,
    ...mappingLines({ config, ...placement }),
    '',
  ].join('\n');
}

/** Names a free port for the metrics if the chart's is in use. Setting it would turn the metrics on. */
export function noteMetricsPort(
  usedPorts: ReadonlySet<number>,
  resources: readonly Resource[],
  warnings: ImportWarnings,
): void {
  if (!usedPorts.has(CHART_METRICS_PORT)) return;
  const port = firstFreePort(ALTERNATIVE_METRICS_PORT, usedPorts);
  // The PodMonitor scrapes a Node's first IP.
  const [ip] = ipsAt(resources.find(({ type }) => type === 'Node')?.body, ['status', 'addresses'], 'address');
  const listen = `${ip?.includes(':') ? '[::]' : '0.0.0.0'}:${port}`;
  const text = `port ${CHART_METRICS_PORT} is taken on the nodes. To enable metrics or the PodMonitor before it is free, set listen: "${listen}"`;
  warnings.note('config.metrics', '', text);
}

/** Every string is quoted. TOML's scalars and arrays of strings are also valid YAML. */
function mappingLines(mapping: object): readonly string[] {
  return Object.entries(mapping).flatMap(([key, value]) => {
    if (value === undefined || value === null) return [];
    const label = `${PLAIN_KEY.test(key) ? key : toToml(key)}:`;
    const nested = (lines: readonly string[]) =>
      lines.length === 0 ? [] : [label, ...lines.map((line) => `  ${line}`)];
    if (isMapping(value)) return nested(mappingLines(value));
    if (!Array.isArray(value) || !value.some(isMapping)) return [`${label} ${toToml(value)}`];
    return nested(value.filter(isMapping).flatMap((item) => itemLines(item, TABLE_LISTS.includes(key))));
  });
}

function itemLines(item: Readonly<Record<string, unknown>>, hasOrigin: boolean): readonly string[] {
  const { origin, ...keys } = item;
  const [first = '{}', ...others] = mappingLines(hasOrigin ? keys : item);
  const comment = hasOrigin && typeof origin === 'string' ? [`# ${printable(origin)}`] : [];
  return [...comment, `- ${first}`, ...others.map((line) => `  ${line}`)];
}
