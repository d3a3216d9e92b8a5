import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { load } from 'js-yaml';
import type { Lab } from './lab/lab.ts';
import type { LabHost } from './lab/lab-host.ts';
import { manualCommands } from './quick-start.ts';

/** The commands and values of docs/maintenance.md, so that tests use what the manual says. */

const PAGE = readFileSync(new URL('../../docs/maintenance.md', import.meta.url), 'utf8');

/** The shell blocks under a heading, each as its commands. */
export function commandsUnder(heading: string): readonly (readonly string[])[] {
  return manualCommands('maintenance.md', heading);
}

/** The shell blocks with `jq` in the reference of the status ConfigMap. */
export const QUERIES = manualCommands('reference/status-config-map.md', 'Query the status');

/** Runs commands of the page as the cluster's admin, with `node` in place of node1. Resolves with their output. */
export async function typed(lab: Lab, commands: readonly string[], node?: LabHost): Promise<string> {
  const [helper = []] = QUERIES;
  const script = [...helper, ...commands].join('\n').replaceAll('node1', node?.name ?? 'node1');
  const env = { KUBECONFIG: '/run/lab/apiserver/admin.kubeconfig' };
  const { stdout } = await lab.apiServer.host.run(['bash', '-eo', 'pipefail', '-c', script], { env });
  return stdout;
}

/** Patches a Node as kured does with the page's values: `updateNodeLabels()` splits each entry at `=`, and can only set labels. */
export async function labelAsKured(
  lab: Lab,
  node: LabHost,
  key: 'preRebootNodeLabels' | 'postRebootNodeLabels',
): Promise<void> {
  const yaml = /```yaml\n([\s\S]*?)```/.exec(PAGE)?.[1] ?? assert.fail('the page has no values');
  const { configuration } = load(yaml) as { configuration: Record<typeof key, readonly string[]> };
  const labels = Object.fromEntries(configuration[key].map((entry) => entry.split('=')));
  await lab.kubectl(['patch', 'node', node.name, '-p', JSON.stringify({ metadata: { labels } })]);
}
