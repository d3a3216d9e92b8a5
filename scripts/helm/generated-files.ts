/** The files of the chart that come from lbd's source. `make docs` writes them, so that the chart works straight from the tree. */

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { dump } from 'js-yaml';
import { configCheckRules, installerRules, uninstallRules } from '../../src/cli/installer/permissions.ts';
import { CONFIG_MAP_TABLES } from '../../src/config/config-map.ts';
import { accessRules, DEFAULT_ACCESS, EGRESS_PERMISSIONS } from '../../src/kube/permissions.ts';
import { splitSchema } from './split-schema.ts';
import { valuesSchema } from './values-schema.ts';

export const CHART_DIRECTORY = 'packaging/helm/lbd';

const ROOT = join(import.meta.dirname, '../..');
const NOTICE = '# Generated from the source by "make docs". Do not edit.\n';

/** The text of each generated file, by its path in the chart. */
export function generatedChartFiles(version = packageVersion()): ReadonlyMap<string, string> {
  const alerts = readFileSync(join(ROOT, 'packaging/prometheus/lbd.rules.yml'), 'utf8');
  const alertNames = alerts.match(/(?<=^ +- alert: )\w+/gm) ?? [];
  const { forHelm, forTemplate } = splitSchema(valuesSchema(alertNames));
  return new Map([
    ['Chart.yaml', NOTICE + dump(metadata(version), { lineWidth: -1 })],
    ['values.schema.json', `${JSON.stringify(forHelm, undefined, 2)}\n`],
    ['generated/checks.json', `${JSON.stringify(forTemplate, undefined, 2)}\n`],
    ['generated/dashboard.json', readFileSync(join(ROOT, 'packaging/grafana/lbd.json'), 'utf8')],
    ['generated/source.yaml', NOTICE + source()],
    ['generated/alerts.yaml', NOTICE + alerts.slice(alerts.search(/^groups:/m))],
  ]);
}

function packageVersion(): string {
  return (JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as { version: string }).version;
}

function metadata(version: string): object {
  return {
    apiVersion: 'v2',
    name: 'lbd',
    description: 'Installs lbd, a load balancer for bare metal, as a systemd service on each node',
    type: 'application',
    version,
    appVersion: version,
    kubeVersion: '>=1.21.0-0',
    annotations: { licenses: 'Apache-2.0' },
  };
}

/** The template `lbd.generated` replaces the placeholders. All strings are quoted, because a namespace may be called `no` or `123`. */
function source(): string {
  const rules = {
    lbd: accessRules(DEFAULT_ACCESS),
    egress: accessRules(DEFAULT_ACCESS, EGRESS_PERMISSIONS),
    installer: installerRules(),
    installerWithSecret: installerRules({ namespace: '$SECRET_NAMESPACE', name: '$SECRET_NAME' }),
    configCheck: configCheckRules('$RELEASE_NAMESPACE'),
    uninstall: uninstallRules('$RELEASE_NAMESPACE'),
  };
  const lines = Object.entries(rules).flatMap(([name, list]) => [
    `  ${name}:`,
    ...list.map((rule) => `    - ${JSON.stringify(rule)}`),
  ]);
  return [`sharedTables: ${JSON.stringify(CONFIG_MAP_TABLES)}`, 'rules:', ...lines, ''].join('\n');
}
