/** `lbctl import`: prints a configuration to standard output, and its notes and the preview to standard error. */

import { DEFAULT_GOSSIP_PORT } from '../../config/schema/gossip-schema.ts';
import { ApiClient, ApiError } from '../../kube/io/api-client.ts';
import { now } from '../../kube/io/get-once.ts';
import { serviceItem } from '../../kube/objects.ts';
import { ALLOCATED } from '../../kube/types.ts';
import { DIALECTS } from '../../lib/compat.ts';
import { renderReport } from '../check/check-report.ts';
import { type CliIo, UsageError } from '../cli-io.ts';
import { printable } from '../render/text.ts';
import { MAX_CONFIG_BYTES } from './accepted.ts';
import { type ClusterResources, freeGossipPort, readCluster, usedPortsOf } from './cluster.ts';
import { importError, readFiles } from './files.ts';
import { noteMetricsPort, renderHelmValues } from './helm-values.ts';
import { convert, refuseMistakes, renderWarnings } from './import.ts';
import { previewOf } from './preview.ts';
import { reportHostTables } from './programs.ts';
import type { Project } from './project.ts';
import { PROJECTS, type ProjectName } from './projects.ts';
import { renderConfigMap, renderTables } from './toml.ts';
import type { Resource, Tables } from './types.ts';
import { type KubeconfigOptions, openUserCredentials } from './user-kubeconfig.ts';
import { ImportWarnings } from './warnings.ts';

export type ImportOptions = KubeconfigOptions & { readonly configMap: boolean; readonly helmValues: boolean };

type ImportRun = {
  readonly name: ProjectName;
  readonly project: Project;
  readonly options: ImportOptions;
  readonly warnings: ImportWarnings;
  readonly io: CliIo;
};

export async function runImport(
  name: ProjectName,
  files: readonly string[],
  options: ImportOptions,
  io: CliIo,
): Promise<void> {
  const run = {
    name,
    project: PROJECTS[name],
    options,
    warnings: new ImportWarnings(options.helmValues),
    io,
  };
  if (files.length === 0) return importCluster(run);
  if (options.kubeconfig !== undefined || options.context !== undefined)
    throw new UsageError('--kubeconfig and --context select a cluster, and cannot be used with files');
  const resources = await readFiles(files, run.warnings);
  print(run, tablesOf(run, { resources, usedPorts: usedPortsOf(run.project, resources) }), '');
}

async function importCluster(run: ImportRun): Promise<void> {
  const { name, project, options, warnings, io } = run;
  const credentials = openUserCredentials(options, io);
  const { server, context } = credentials;
  io.err(`${printable(`Reading ${project.title} from ${server} (context "${context}").`)}\n\n`);
  try {
    const client = new ApiClient(credentials, now);
    const cluster = await readCluster(client, project, warnings);
    const tables = tablesOf(run, cluster);
    checkNotSwitched(run, cluster.resources);
    const port = tables.host?.gossip?.port;
    if (!options.helmValues)
      reportHostTables(
        { kubernetes: { compat: [name] }, gossip: port === DEFAULT_GOSSIP_PORT ? {} : { port } },
        warnings,
      );
    print(run, tables, renderReport(await previewOf(tables, cluster.resources, { client, server })));
  } catch (error) {
    if (!(error instanceof ApiError) || error.failure.status !== 403) throw error;
    throw importError(
      `${error.message}. Nothing is imported: use another --context, or name files with the resources`,
    );
  } finally {
    credentials.close();
  }
}

/** Converts the resources, and adds what lbd needs to run beside the old load balancer. Throws if they have mistakes or nothing to import. */
function tablesOf(
  { name, project, warnings, io }: ImportRun,
  { resources, usedPorts }: ClusterResources,
): Tables {
  const tables = convert(project, resources, warnings);
  refuseMistakes(warnings, io);
  if (tables.pool.length === 0 && tables.bgp === undefined) {
    io.err(renderWarnings(warnings.all()));
    throw importError(
      `expected a pool or a BGP peer in resources of ${project.title} (${kindsOf(project.types)}), got none`,
    );
  }
  if (DIALECTS[name].addsVipsToNics) {
    const text = `with ${project.title}, the hosts' own ports and hostPorts also answer on VIPs. lbd closes them there, unless you set service_ports_only = false`;
    warnings.add(warnings.isForHelm ? 'config.firewall' : '[firewall]', '', text);
  }
  if (warnings.isForHelm) noteMetricsPort(usedPorts, resources, warnings);
  const host = {
    kubernetes: { compat: [name], ...tables.host?.kubernetes },
    gossip: { port: freeGossipPort(usedPorts), ...tables.host?.gossip },
  };
  return { ...tables, host };
}

/** The switch deletes the old peers and advertisements. Applying a later import would take the VIPs down. */
function checkNotSwitched({ project, warnings }: ImportRun, resources: readonly Resource[]): void {
  if (project.announces?.(resources) === false)
    throw importError(
      `${project.title} has pools but announces none, so neither would lbd. If you deleted its peers and advertisements for the switch, keep lbd's configuration, which "helm get values" or "lbctl config show" prints. To import anyway, name files with the resources`,
    );
  const hasLbd = resources.some(
    ({ type, body }) => type === 'Service' && serviceItem(body)?.value?.conditions?.[ALLOCATED] !== undefined,
  );
  if (!hasLbd) return;
  const text = `lbd has already run in this cluster. Peers and advertisements that you deleted for the switch are missing here, so compare this with lbd's configuration before you apply it`;
  warnings.alert(project.title, '', text);
}

/** Warnings come last on the terminal, and are repeated in the output for those who only review the file. */
function print({ project, options, warnings, io }: ImportRun, tables: Tables, preview: string): void {
  const all = warnings.all();
  const notes = renderWarnings(all.filter(({ severity }) => severity === 'note'));
  const alerts = renderWarnings(all.filter(({ severity }) => severity !== 'note'));
  const render = options.helmValues ? renderHelmValues : options.configMap ? renderConfigMap : renderTables;
  const output = render(project.title, tables);
  const commented = alerts.replaceAll(/^(?=.)/gm, '# ') + output;
  io.out(Buffer.byteLength(commented) <= MAX_CONFIG_BYTES ? commented : output);
  io.err([notes, preview, alerts].filter(Boolean).join('\n'));
}

function kindsOf(types: readonly string[]): string {
  return types.map((type) => type.replace(/^.*\//, '')).join(', ');
}
