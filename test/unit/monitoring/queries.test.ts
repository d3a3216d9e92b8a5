import assert from 'node:assert/strict';
import { test } from 'node:test';
import { collectMetrics } from '../../../src/daemon/status/metrics.ts';
import { FAILURE_TEXTS } from '../../../src/election/wire/failure.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { metricSources } from '../daemon/support/metric-sources.ts';
import { checkQueries, SKIP } from './promtool.ts';
import { DASHBOARD, groupingOf, QUERIES, selectorsOf } from './queries.ts';

/** Labels that targets have, whatever lbd says. */
const TARGET_LABELS = ['job', 'instance', 'host', 'hostname', 'node'];

/** The labels of each metric of lbd, and of those that Prometheus adds. */
const LABELS = new Map<string, ReadonlySet<string>>([
  ['up', new Set()],
  ['ALERTS', new Set(['alertname', 'alertstate', 'severity'])],
  ...collectMetrics(metricSources({ allocations: [{ kind: 'refused' }] })).map(({ name, samples }) => {
    return [name, new Set(samples.flatMap(({ labels }) => Object.keys(labels)))] as const;
  }),
]);

test('selectorsOf() and groupingOf() find what a query names', () => {
  const query =
    'max without (a, b) (increase(lbd_x{c="}",d!~"e"}[5m])) > 2 and on (f) up offset 1d or lbd_y == 1e3';
  assert.deepEqual(selectorsOf(query), [
    { text: 'lbd_x{c="}",d!~"e"}', metric: 'lbd_x', labels: ['c', 'd'] },
    { text: 'up', metric: 'up', labels: [] },
    { text: 'lbd_y', metric: 'lbd_y', labels: [] },
  ]);
  assert.deepEqual(groupingOf(query), ['a', 'b', 'f']);
});

test('alerts and dashboard name only metrics and labels that lbd has', () => {
  for (const { where, text } of QUERIES) {
    const selectors = selectorsOf(text);
    assert.ok(selectors.length > 0, `${where}: ${text}`);
    for (const { metric, labels } of selectors) {
      const known = LABELS.get(metric);
      assert.ok(known, `${where}: there is no metric ${metric}`);
      for (const label of labels) assert.ok(known.has(label), `${where}: ${metric} has no label ${label}`);
    }
    const known = [...TARGET_LABELS, ...selectors.flatMap(({ metric }) => [...(LABELS.get(metric) ?? [])])];
    for (const label of groupingOf(text))
      assert.ok(known.includes(label), `${where}: nothing here has the label ${label}`);
  }
});

test('the dashboard shows words where a label has a code', () => {
  const namesIn = (title: string) => {
    const panel = DASHBOARD.panels.find((each) => each.title === title);
    const overrides = panel?.fieldConfig?.overrides ?? [];
    return Object.fromEntries(
      overrides.map(({ matcher, properties }) => [matcher.options, properties[0]?.value]),
    );
  };
  assert.deepEqual(Object.keys(namesIn('Failover causes')), Object.keys(FAILURE_TEXTS));
  assert.deepEqual(Object.keys(namesIn('Failovers and hand-overs')), [
    'first',
    'return',
    'take-over',
    'hand-over',
  ]);
});

test('the dashboard has every BGP session metric', () => {
  const shown = new Set(QUERIES.flatMap(({ text }) => selectorsOf(text)).map(({ metric }) => metric));
  for (const metric of ['lbd_bgp_session_up', 'lbd_bfd_session_up', 'lbd_bgp_told_routes'])
    assert.ok(shown.has(metric), metric);
});

test('the dashboard needs no plugin', () => {
  const types = new Set(DASHBOARD.panels.map(({ type }) => type));
  assert.deepEqual(
    [...types].filter((type) => !['row', 'stat', 'timeseries', 'state-timeline'].includes(type)),
    [],
  );
});

if (IS_TEST_ALL)
  test('Prometheus can read every query of the alerts and the dashboard', { skip: SKIP }, () => {
    assert.equal(checkQueries(QUERIES.map(({ text }) => text)), '');
  });
