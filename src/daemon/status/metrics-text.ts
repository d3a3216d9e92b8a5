/** Formats metrics in the Prometheus text format 0.0.4. There is no registry: values are read at scrape time, so they match the status. */

import { printableLines } from '../../lib/text/printable.ts';

export type Metric = {
  readonly name: string;
  readonly help: string;
  /**
   * A counter's name ends in `_total`, which OpenMetrics strips from the family name. So a counter that would collide with a gauge is
   * declared `untyped`: strict parsers reject two families with the same name.
   */
  readonly type: 'counter' | 'gauge' | 'untyped';
  readonly samples: readonly Sample[];
};

type Sample = { readonly labels: Readonly<Record<string, string>>; readonly value: number };

export const METRICS_CONTENT_TYPE = 'text/plain; version=0.0.4; charset=utf-8';

/** A metric without labels. It has no sample if `value` is undefined. */
export function metric(
  type: Metric['type'],
  name: string,
  help: string,
  value: number | boolean | undefined,
): Metric {
  const samples = value === undefined ? [] : [{ labels: {}, value: Number(value) }];
  return { name, help, type, samples };
}

/** A metric with one sample for each value of a label. */
export function labelledMetric(
  type: Metric['type'],
  name: string,
  help: string,
  label: string,
  values: Iterable<readonly [string, number | boolean]>,
): Metric {
  const samples = [...values].map(([key, value]) => ({ labels: { [label]: key }, value: Number(value) }));
  return { name, help, type, samples };
}

/** Formats the response to a scrape. Metrics without samples are omitted. */
export function formatMetrics(all: readonly Metric[]): string {
  const lines = all.flatMap(({ name, help, type, samples }) => {
    if (samples.length === 0) return [];
    const head = [`# HELP ${name} ${escapeText(help, /[\\\n]/g)}`, `# TYPE ${name} ${type}`];
    return [...head, ...samples.map(({ labels, value }) => `${name}${labelText(labels)} ${value}`)];
  });
  return `${lines.join('\n')}\n`;
}

function labelText(labels: Sample['labels']): string {
  const pairs = Object.entries(labels).map(([key, value]) => `${key}="${escapeText(value, /[\\\n"]/g)}"`);
  return pairs.length === 0 ? '' : `{${pairs.join(',')}}`;
}

function escapeText(text: string, special: RegExp): string {
  return printableLines(text).replace(special, (character) =>
    character === '\n' ? '\\n' : `\\${character}`,
  );
}
