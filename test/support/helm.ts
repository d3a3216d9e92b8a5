/** Runs the real Helm on the chart. `HELM=path` tests another version. */

import { execFile } from 'node:child_process';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { loadAll } from 'js-yaml';
import { CHART_DIRECTORY } from '../../scripts/helm/generated-files.ts';
import { INSTALLED } from './kubernetes-programs.ts';

export const CHART = join(import.meta.dirname, '../..', CHART_DIRECTORY);
export const ONE_POOL = { pool: [{ name: 'default', addresses: ['10.0.0.100-10.0.0.120'] }] };

const HELM = process.env['HELM'] || join(INSTALLED, 'helm');
const MAX_OUTPUT_BYTES = 16 << 20;

export const NO_HELM = existsSync(HELM)
  ? false
  : 'needs helm: make setup-kubernetes installs it with micromamba';

/** Keeps Helm and kubectl away from the user's configuration and clusters. */
export const HOME = mkdtempSync(join(tmpdir(), 'lbd-helm-'));
process.once('exit', () => rmSync(HOME, { recursive: true, force: true }));

export type Outcome = { readonly ok: boolean; readonly stdout: string; readonly stderr: string };

export type Rendered = {
  readonly kind: string;
  readonly metadata: {
    readonly name: string;
    readonly namespace?: string;
    readonly labels: Readonly<Record<string, string>>;
    readonly annotations?: Readonly<Record<string, string>>;
  };
};

export function runIsolated(command: readonly string[], stdin = ''): Promise<Outcome> {
  const [program = '', ...args] = command;
  const options = { env: { HOME, KUBECONFIG: join(HOME, 'kubeconfig') }, maxBuffer: MAX_OUTPUT_BYTES };
  return new Promise((resolve) => {
    const child = execFile(program, args, options, (error, stdout, stderr) =>
      resolve({ ok: error === null, stdout, stderr }),
    );
    // The program may exit without reading.
    child.stdin?.on('error', () => {}).end(stdin);
  });
}

/** `values` is YAML text, or what to write as JSON. */
export function helm(args: readonly string[], values?: unknown): Promise<Outcome> {
  if (values === undefined) return runIsolated([HELM, ...args]);
  return runIsolated(
    [HELM, ...args, '-f', '-'],
    typeof values === 'string' ? values : JSON.stringify(values),
  );
}

/** `helm template` in a network namespace without interfaces, so that a download would fail. */
export function template(values: unknown, args: readonly string[] = [], chart = CHART): Promise<Outcome> {
  const command = [
    '/usr/bin/unshare',
    '--net',
    HELM,
    'template',
    'lbd',
    chart,
    '-n',
    'kube-system',
    '-f',
    '-',
    ...args,
  ];
  return runIsolated(command, typeof values === 'string' ? values : JSON.stringify(values));
}

export function outputOf({ ok, stdout, stderr }: Outcome): string {
  if (!ok) throw new Error(stderr + stdout);
  return stdout;
}

export async function kubectl(args: string, stdin = ''): Promise<string> {
  return outputOf(await runIsolated([join(INSTALLED, 'kubectl'), ...args.split(' ')], stdin));
}

export async function render(
  values: unknown,
  args: readonly string[] = [],
  chart = CHART,
): Promise<readonly Rendered[]> {
  return loadAll(outputOf(await template(values, args, chart))).filter(Boolean) as Rendered[];
}

/** The value at a path with dots, such as `spec.containers.0.name`. */
export function at(value: unknown, path: string): unknown {
  return path.split('.').reduce((inner, key) => (inner as Record<string, unknown> | undefined)?.[key], value);
}

export function find(objects: readonly Rendered[], kind: string, name?: string): Rendered {
  const found = objects.find(
    (object) => object.kind === kind && (name ?? object.metadata.name) === object.metadata.name,
  );
  if (found === undefined) throw new Error(`expected a ${kind} ${name ?? ''}, got none`);
  return found;
}

/** The environment of a DaemonSet's or Job's container. A variable from the downward API has its field's path. */
export function environmentOf(workload: Rendered): Record<string, string> {
  const variables = at(workload, 'spec.template.spec.containers.0.env') as readonly { name: string }[];
  return Object.fromEntries(
    variables.map((one) => [one.name, String(at(one, 'value') ?? at(one, 'valueFrom.fieldRef.fieldPath'))]),
  );
}

export function sharedTextOf(objects: readonly Rendered[]): string {
  return (at(find(objects, 'ConfigMap', 'lbd'), 'data') as Record<string, string>)['lbd.toml'] ?? '';
}
