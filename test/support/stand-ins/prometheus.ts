import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import type { LabHost } from '../lab/lab-host.ts';
import { waitFor } from '../wait.ts';

/** A Prometheus server on a host of a lab, with the alerts of the package. They fire at once instead of after minutes. */

const RULES_FILE = fileURLToPath(new URL('../../../packaging/prometheus/lbd.rules.yml', import.meta.url));
const DIRECTORY = '/run/lab/tmp/prometheus';
const LISTEN = '127.0.0.1:9090';

/** Why tests with a Prometheus server cannot run here, or false. */
export const NO_PROMETHEUS: string | false =
  spawnSync('prometheus', ['--version']).error === undefined
    ? false
    : 'prometheus is not installed (Debian package prometheus)';

type Texts = Readonly<Record<string, string>>;
type Alert = { readonly state: string; readonly labels: Texts; readonly annotations: Texts };

/** `targets`: `10.77.0.11:7472`. */
export async function startPrometheus(host: LabHost, targets: readonly string[]): Promise<void> {
  const rules = readFileSync(RULES_FILE, 'utf8').replaceAll(/^( +for:) .+$/gm, '$1 0s');
  await host.writeFile(`${DIRECTORY}/lbd.rules.yml`, rules);
  const config = {
    global: { scrape_interval: '2s', scrape_timeout: '2s', evaluation_interval: '1s' },
    rule_files: ['lbd.rules.yml'],
    scrape_configs: [{ job_name: 'lbd', static_configs: [{ targets, labels: { cluster: 'lab' } }] }],
  };
  // YAML is a superset of JSON.
  await host.writeFile(`${DIRECTORY}/prometheus.yml`, JSON.stringify(config));
  await host.spawn([
    'prometheus',
    `--config.file=${DIRECTORY}/prometheus.yml`,
    `--storage.tsdb.path=${DIRECTORY}/data`,
    `--web.listen-address=${LISTEN}`,
  ]);
}

/** Waits until exactly one alert with this name fires, and names these hosts. */
export async function alertFires(host: LabHost, name: string, hosts: string): Promise<void> {
  const fires = async () => {
    const { stdout } = await host.run(['curl', '-sf', `http://${LISTEN}/api/v1/alerts`]);
    const alerts: readonly Alert[] = JSON.parse(stdout).data.alerts;
    const [alert, ...others] = alerts.filter(({ labels }) => labels['alertname'] === name);
    if (alert?.state === 'firing' && alert.annotations['hosts'] === hosts && others.length === 0) return true;
    throw new Error(`alerts: ${stdout}`);
  };
  await waitFor(fires, { describe: `${name} for ${hosts}`, everyMs: 200 });
}
