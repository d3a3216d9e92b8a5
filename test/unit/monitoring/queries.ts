import { readFileSync } from 'node:fs';
import { OPTIONAL_ALERTS } from '../../../scripts/reference/metrics.ts';
import { RULES } from './rules.ts';

/** The queries of the alerts and of the dashboard, and what each of them names. */

type Query = { readonly where: string; readonly text: string };

type Dashboard = {
  readonly templating: { readonly list: readonly { readonly definition?: string }[] };
  readonly panels: readonly {
    readonly type: string;
    readonly title: string;
    readonly targets?: readonly { readonly expr: string }[];
    readonly fieldConfig?: {
      readonly overrides: readonly {
        readonly matcher: { readonly options: string };
        readonly properties: readonly { readonly value: string }[];
      }[];
    };
  }[];
};

export const DASHBOARD = JSON.parse(
  readFileSync(new URL('../../../packaging/grafana/lbd.json', import.meta.url), 'utf8'),
) as Dashboard;

export const ALERT_QUERIES: readonly Query[] = RULES.map(({ alert, expr }) => ({ where: alert, text: expr }));

/** The alerts that docs/reference/metrics.md leaves to the reader. */
export const DOCUMENTED_QUERIES: readonly Query[] = OPTIONAL_ALERTS.map(({ expr, meaning }) => ({
  where: meaning,
  text: expr,
}));

/** Those by which an alert names hosts and addresses. */
const ANNOTATION_QUERIES: readonly Query[] = RULES.flatMap(({ alert, annotations }) =>
  Object.entries(annotations).flatMap(([name, template]) =>
    [...template.matchAll(/query \(printf "((?:[^"\\]|\\.)*)"/g)].map(([, text = '']) => ({
      where: `${alert}: ${name}`,
      text: text.replaceAll('\\"', '"').replaceAll(/%(\[1\])?s/g, ''),
    })),
  ),
);

export const PANEL_QUERIES: readonly Query[] = DASHBOARD.panels.flatMap(({ title, targets = [] }) =>
  targets.map(({ expr }) => ({ where: title, text: filledIn(expr) })),
);

/** Those that list the values of a variable: `label_values(SELECTOR, LABEL)`. */
const VARIABLE_QUERIES: readonly Query[] = DASHBOARD.templating.list.flatMap(({ definition }) => {
  const [, text] = /^label_values\((.*), \w+\)$/.exec(definition ?? '') ?? [];
  return text === undefined ? [] : [{ where: 'variable', text }];
});

export const QUERIES = [
  ...ALERT_QUERIES,
  ...DOCUMENTED_QUERIES,
  ...ANNOTATION_QUERIES,
  ...PANEL_QUERIES,
  ...VARIABLE_QUERIES,
];

/** A query as Grafana sends it, with values for its variables. */
function filledIn(expr: string): string {
  return expr.replaceAll('$__rate_interval', '5m').replaceAll('$__range', '1h').replaceAll('$address', '.*');
}

export type Selector = {
  readonly text: string;
  readonly metric: string;
  readonly labels: readonly string[];
};

const KEYWORDS = new Set([
  'and',
  'or',
  'unless',
  'offset',
  'bool',
  'by',
  'without',
  'on',
  'ignoring',
  'group_left',
]);

/** Each metric that a query names, with its matchers. */
export function selectorsOf(query: string): readonly Selector[] {
  const rest = query
    .replaceAll(/\b(?:by|without|on|ignoring) \([^)]*\)/g, ' ')
    .replaceAll(/,\s*"[^"]*"/g, ' ')
    .replaceAll(/\[\w+\]|\boffset \w+/g, ' ');
  // Identifiers, but not functions, and not what is in braces or quotes.
  return [...rest.matchAll(/\b([A-Za-z_]\w*)\b(?!\s*\()(\{(?:[^"}]|"[^"]*")*\})?/g)].flatMap(
    ([text, metric = '', matchers = '']) => {
      if (KEYWORDS.has(metric)) return [];
      const labels = [...matchers.matchAll(/(\w+)\s*[=!]~?"/g)].map(([, label = '']) => label);
      return [{ text, metric, labels }];
    },
  );
}

/** The labels by which a query groups or matches. */
export function groupingOf(query: string): readonly string[] {
  return [...query.matchAll(/\b(?:by|without|on|ignoring) \(([^)]*)\)/g)].flatMap(([, labels = '']) =>
    labels.split(/,\s*/),
  );
}
