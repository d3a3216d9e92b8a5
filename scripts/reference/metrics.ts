import assert from 'node:assert/strict';
import { metricsByTopic } from '../../src/daemon/status/metrics.ts';
import type { Metric } from '../../src/daemon/status/metrics-text.ts';
import { metricSources } from '../../test/unit/daemon/support/metric-sources.ts';
import { RULES } from '../../test/unit/monitoring/rules.ts';

/** Alerts that not every network needs. Tests run them like those of the package. */
export const OPTIONAL_ALERTS = [
  {
    expr: 'lbd_address_renewal_age_seconds > (lbd_address_lifetime_seconds > 0) / 2 and on (job, instance) lbd_address_info{kind="local"}',
    meaning: 'A host is failing to renew its layer 2 VIPs.',
  },
  {
    expr: 'increase(lbd_wire_frames_unsent_total[10m]) > 0',
    meaning: 'ARP or NDP packets cannot be sent: a NIC is down or its queue is full.',
  },
] as const;

const INTRODUCTION = `# Metrics and alerts

[Monitoring](../monitoring.md) explains how to enable the metrics endpoint and install the alerts and the dashboard.

## Alerts

The package installs these rules in \`/usr/share/lbd/prometheus/lbd.rules.yml\`. One incident fires one alert, however many hosts report it.
The severity is \`critical\` when clients may be affected, so page on those alerts. A \`warning\` that fires at the same time often shows the
cause. The annotations \`hosts\` and \`addresses\` show what is affected, \`command\` what to run, and \`help\` the matching
[problem code](problems.md).

| Alert | Severity | For | Condition | Help |
|---|---|---|---|---|`;

const ALERT_LIMITS = `
Together, \`LbdAddressUnserved\` and \`LbdVipNotAnswering\` cover every VIP that is down, with these limits:

- They do not test the application. A VIP whose Service has no ready endpoints counts only with \`externalTrafficPolicy: Local\`.
- Only another gossip member can detect that an owner does not answer ARP or NDP probes.
- If BIRD or FRR advertises the routes, lbd cannot see the BGP sessions. Monitor them in the routing daemon.
- Without \`[gossip]\`, Prometheus must scrape every host, and the alerts can miss a fault if a host has more than 1,000 VIPs.

Depending on your network, you may want to add these alerts:

| Expression | Meaning |
|---|---|`;

const METRICS = `
## Metrics

Values are read at scrape time, from the same state as \`lbctl status\`. Only the problems can lag: by a second, or by a few seconds with
thousands of VIPs. Counters reset when lbd restarts. The BGP metrics require \`[bgp]\`, and all sections after them require \`[gossip]\`.`;

/** docs/reference/metrics.md */
export function metricsPage(): string {
  const topics = metricsByTopic(metricSources({ allocations: [{ kind: 'release' }] }));
  return [
    INTRODUCTION,
    ...RULES.map(alertRow),
    ALERT_LIMITS,
    ...OPTIONAL_ALERTS.map(({ expr, meaning }) => `| \`${expr}\` | ${meaning} |`),
    METRICS,
    ...Object.entries(topics).flatMap(([topic, all]) => [
      `\n### ${topic}\n\n| Metric | Type | Description |\n|---|---|---|`,
      ...all.map(metricRow),
    ]),
    '',
  ].join('\n');
}

function alertRow({ alert, for: wait = '', labels, annotations }: (typeof RULES)[number]): string {
  const { description, help } = annotations;
  const code = help?.split('#')[1];
  assert.ok(description !== undefined && code !== undefined, `${alert} needs a description and help`);
  const link = code.startsWith('{{') ? '[its code](problems.md)' : `[${code}](problems.md#${code})`;
  return `| \`${alert}\` | ${labels['severity']} | ${wait} | ${description} | ${link} |`;
}

function metricRow({ name, type, help, samples: [sample] }: Metric): string {
  assert.ok(sample, `metricSources() has no value for ${name}, so its labels are unknown`);
  const labels = Object.keys(sample.labels).join(', ');
  return `| \`${name}${labels && `{${labels}}`}\` | ${type} | ${help} |`;
}
