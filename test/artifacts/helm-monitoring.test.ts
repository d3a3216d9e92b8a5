/** The chart's objects for Prometheus and Grafana. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { load } from 'js-yaml';
import { at, environmentOf, find, HOME, NO_HELM, ONE_POOL, type Rendered, render } from '../support/helm.ts';
import { ROOT } from '../unit/docs/pages.ts';
import { SKIP as NO_PROMTOOL } from '../unit/monitoring/promtool.ts';
import { RULES_FILE } from '../unit/monitoring/rules.ts';

type Labels = Record<string, string>;

const ENDPOINT = 'spec.podMetricsEndpoints.0';
const SHIPPED = load(readFileSync(RULES_FILE, 'utf8'));

/** A container without ports, as Prometheus discovers it (buildPod) and the operator labels it (generatePodMonitorConfig). */
function discovered(node: string, ip: string, container = 'installer'): object {
  const labels = {
    namespace: 'kube-system',
    container,
    pod: `lbd-installer-${node}`,
    job: 'kube-system/lbd',
    __meta_kubernetes_pod_container_name: container,
    __meta_kubernetes_pod_host_ip: ip,
    __meta_kubernetes_pod_node_name: node,
  };
  return { targets: [ip], labels };
}

/** The address and the labels of each target that remains after the PodMonitor's relabelings. promtool scrapes nothing. */
function targetsOf(objects: readonly Rendered[], pods: readonly object[]): ReadonlySet<Labels> {
  const relabelings = at(find(objects, 'PodMonitor'), `${ENDPOINT}.relabelings`) as Labels[];
  const job = {
    job_name: 'pods',
    static_configs: pods,
    relabel_configs: relabelings.map(({ sourceLabels, targetLabel, ...rest }) => ({
      ...rest,
      source_labels: sourceLabels,
      target_label: targetLabel,
    })),
  };
  const file = join(HOME, 'prometheus.yml');
  writeFileSync(file, JSON.stringify({ scrape_configs: [job] }));
  const found = execFileSync('promtool', ['check', 'service-discovery', '--timeout=2s', file, 'pods'], {
    encoding: 'utf8',
  });
  return new Set(
    (JSON.parse(found) as { labels: Labels }[])
      .filter(({ labels }) => '__address__' in labels)
      .map(({ labels }) =>
        Object.fromEntries(Object.entries(labels).filter(([name]) => !/^__(?!address)/.test(name))),
      ),
  );
}

describe("the chart's monitoring", { skip: NO_HELM }, () => {
  test('is off by default', async () => {
    const components = (await render({ config: ONE_POOL })).map(
      ({ metadata }) => metadata.labels['app.kubernetes.io/component'],
    );
    assert.ok(!components.includes('monitoring'));
  });

  test('brings the shipped alerts, and enables the metrics port without reserving it', async () => {
    const prometheus = { podMonitor: { enabled: true }, rules: { enabled: true, labels: { release: 'a' } } };
    const objects = await render({ config: ONE_POOL, prometheus });
    const [daemonSet, monitor] = [find(objects, 'DaemonSet'), find(objects, 'PodMonitor')];
    assert.deepEqual(at(find(objects, 'PrometheusRule'), 'spec'), SHIPPED);
    assert.equal(find(objects, 'PrometheusRule').metadata.labels['release'], 'a');
    assert.equal(monitor.metadata.labels['release'], undefined);
    assert.deepEqual(at(monitor, 'spec.selector'), at(daemonSet, 'spec.selector'));
    assert.deepEqual(JSON.parse(environmentOf(daemonSet)['LBD_HOST_CONFIG'] ?? '').metrics, {});
    assert.doesNotMatch(JSON.stringify(daemonSet), /containerPort/);
    // With a port here, the operator would drop the containers that do not declare it.
    assert.deepEqual(Object.keys(at(monitor, ENDPOINT) as object), ['path', 'interval', 'relabelings']);
  });

  test('scrapes each host once, and only "instance" differs between their labels', {
    skip: NO_PROMTOOL,
  }, async () => {
    const pods = [
      discovered('n1', '127.0.0.1'),
      discovered('n2', '::1'),
      discovered('n3', '127.0.0.3', 'sidecar'),
    ];
    const shared = { job: 'lbd', namespace: 'kube-system' };
    for (const [metrics, port] of [
      [undefined, 7_472],
      [{ listen: '[::]:9100' }, 9_100],
    ] as const) {
      const objects = await render({
        config: { ...ONE_POOL, metrics },
        prometheus: { podMonitor: { enabled: true } },
      });
      assert.deepEqual(
        targetsOf(objects, pods),
        new Set([
          { ...shared, instance: 'n1', __address__: `127.0.0.1:${port}` },
          { ...shared, instance: 'n2', __address__: `[::1]:${port}` },
        ]),
      );
    }
  });

  test("has the user's interval, and applies the user's relabelings last", async () => {
    const settings = {
      interval: '15s',
      relabelings: [{ action: 'hashmod', sourceLabels: ['instance'], modulus: 1_000_000, targetLabel: 'no' }],
      metricRelabelings: [{ action: 'drop', sourceLabels: ['__name__'], regex: String.raw`lbd_\w+: #` }],
    };
    const objects = await render({
      config: ONE_POOL,
      prometheus: { podMonitor: { enabled: true, ...settings } },
    });
    const endpoint = at(find(objects, 'PodMonitor'), ENDPOINT) as typeof settings;
    assert.partialDeepStrictEqual({ ...endpoint, relabelings: endpoint.relabelings.slice(-1) }, settings);
  });

  test('leaves out the disabled alerts', async () => {
    const rules = { enabled: true, disabled: { LbdPoolFull: true, LbdHostDead: false } };
    const objects = await render({ config: ONE_POOL, prometheus: { rules } });
    assert.deepEqual(
      at(find(objects, 'PrometheusRule'), 'spec.groups.0.rules'),
      (at(SHIPPED, 'groups.0.rules') as { alert: string }[]).filter(({ alert }) => alert !== 'LbdPoolFull'),
    );
  });

  test('brings the shipped dashboard', async () => {
    const data = { 'lbd.json': readFileSync(join(ROOT, 'packaging/grafana/lbd.json'), 'utf8') };
    const custom = {
      namespace: 'grafana',
      labels: { grafana_dashboard: 'true' },
      annotations: { folder: 'Network' },
    };
    for (const [given, metadata] of [
      [{}, { namespace: 'kube-system', labels: { grafana_dashboard: '1' } }],
      [custom, custom],
    ]) {
      const objects = await render({ config: ONE_POOL, grafana: { dashboard: { enabled: true, ...given } } });
      assert.partialDeepStrictEqual(find(objects, 'ConfigMap', 'lbd-dashboard'), { metadata, data });
    }
  });
});
