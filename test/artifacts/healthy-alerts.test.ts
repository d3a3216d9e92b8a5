import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { type RuleTest, SKIP, testRules } from '../unit/monitoring/promtool.ts';
import {
  ALERT_QUERIES,
  DOCUMENTED_QUERIES,
  PANEL_QUERIES,
  QUERIES,
  selectorsOf,
} from '../unit/monitoring/queries.ts';

/** The metrics of three healthy hosts (scripts/record-metrics.ts), as promtool input that stays constant for 25 hours. */
function recorded(): RuleTest['input_series'] {
  const text = readFileSync(new URL('../unit/monitoring/three-hosts.txt', import.meta.url), 'utf8');
  return text.split(/^# /m).flatMap((section) => {
    const [host, ...samples] = section.trim().split('\n');
    if (host === undefined || host === '') return [];
    return ['up 1', ...samples].map((sample) => {
      const [, metric, labels = '', value] = /^(\w+)(?:\{(.*)\})? (\S+)$/.exec(sample) ?? assert.fail(sample);
      return { series: `${metric}{job="lbd",instance="${host}",${labels}}`, values: `${value}x1500` };
    });
  });
}

test('on three healthy hosts no alert finds anything, and every selector and panel does', {
  skip: SKIP,
}, () => {
  // These have series only during an incident or a migration.
  const incidents =
    /^(?:ALERTS|lbd_member_dead|lbd_member_removed|lbd_bgp_session_wait_seconds|lbd_services|lbd_service_probe_failures|lbd_service_unanswered|lbd_problems_by_code)$/;
  const selectors = new Set(
    QUERIES.flatMap(({ text }) => selectorsOf(text))
      .filter(({ metric }) => !incidents.test(metric))
      .map(({ text }) => text),
  );
  const expected = (
    expr: string,
    exp_samples: readonly { readonly labels: string; readonly value: number }[],
  ) => {
    return { expr, eval_time: '25h', exp_samples };
  };
  const found = [...selectors, ...PANEL_QUERIES.map(({ text }) => text)];
  const healthy: RuleTest = {
    name: 'three healthy hosts',
    interval: '1m',
    input_series: recorded(),
    promql_expr_test: [
      ...found.map((expr) => expected(`count(${expr}) > bool 0`, [{ labels: '{}', value: 1 }])),
      ...[...ALERT_QUERIES, ...DOCUMENTED_QUERIES].map(({ text }) => expected(text, [])),
    ],
  };
  assert.equal(testRules([], [healthy]), '');
});

test('the documented alert on renewals finds a host that does not renew, and none without layer 2 VIPs or lifetime', {
  skip: SKIP,
}, () => {
  const { text } =
    DOCUMENTED_QUERIES.find(({ text }) => text.includes('renewal_age')) ??
    assert.fail('it is not documented');
  const host = (instance: string, ageS: number, lifetimeS: number, kind: string) => {
    const of = (metric: string, labels = '') => `${metric}{job="lbd",instance="${instance}"${labels}}`;
    return [
      { series: of('lbd_address_renewal_age_seconds'), values: `${ageS}` },
      { series: of('lbd_address_lifetime_seconds'), values: `${lifetimeS}` },
      { series: of('lbd_address_info', `,ip="192.0.2.1",kind="${kind}"`), values: '1' },
    ];
  };
  const hosts: RuleTest = {
    name: 'renewals',
    interval: '1m',
    input_series: [
      ...host('late', 16, 30, 'local'),
      ...host('renews', 9, 30, 'local'),
      ...host('without', 500, 30, 'virtual'),
      ...host('forever', 500, 0, 'local'),
    ],
    promql_expr_test: [
      {
        expr: text,
        eval_time: '0m',
        exp_samples: [{ labels: 'lbd_address_renewal_age_seconds{job="lbd",instance="late"}', value: 16 }],
      },
    ],
  };
  assert.equal(testRules([], [hosts]), '');
});
