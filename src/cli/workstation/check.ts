/** Implements `lbctl check` on a workstation: validates a configuration, and previews its effect on the cluster's Services. */

import { DEFAULT_CONFIG_FILE } from '../../config/defaults.ts';
import type { Config } from '../../config/types.ts';
import { namesOf } from '../../daemon/status/cluster/tables.ts';
import type { ClusterStatus } from '../../daemon/status/cluster/types.ts';
import { COMPAT_PROJECTS } from '../../lib/compat.ts';
import { LbdError } from '../../lib/errors.ts';
import { colourPaint, plainPaint } from '../../lib/text/table.ts';
import { loadAndReport } from '../check/check-file.ts';
import {
  countRemarks,
  note,
  type Remark,
  renderReport,
  type Section,
  unseen,
} from '../check/check-report.ts';
import { type CliIo, EXIT_FAILURE, EXIT_OK } from '../cli-io.ts';
import { ApiReader } from '../import/api-reader.ts';
import { describeWithoutHost } from './describe-without-host.ts';
import { type ClusterOptions, UserCluster, withGrant } from './user-cluster.ts';

type CheckOptions = ClusterOptions & {
  readonly offline: boolean;
  readonly services: boolean;
  readonly file?: string;
};

const GRANT =
  'grant the ClusterRole lbd-preview: kubectl create clusterrole lbd-preview --verb=list --resource=services,nodes,namespaces; ' +
  'kubectl create clusterrolebinding lbd-preview-USER --clusterrole=lbd-preview --user=USER';

const HOSTS: Section = {
  title: 'Hosts',
  remarks: [
    unseen('their own files, NICs and subnets. "lbctl check --services -f FILE" on a host includes these.'),
  ],
};

/** `hostFile` is a copy of a host's configuration, if the user has one. */
export async function checkInCluster(
  hostFile: string | undefined,
  options: CheckOptions,
  io: CliIo,
): Promise<number> {
  const request = { file: hostFile ?? DEFAULT_CONFIG_FILE, proposed: options.file, command: 'lbctl check' };
  const loaded = await loadAndReport(request, io, async () => undefined);
  if (loaded === undefined) return EXIT_FAILURE;
  const preview =
    options.services && !options.offline
      ? await UserCluster.use(options, io, (cluster) =>
          previewIn(cluster, loaded.config, hostFile !== undefined),
        )
      : [];
  const sections = [...preview, HOSTS];
  io.out(`\n${renderReport(sections, io.colour ? colourPaint : plainPaint)}`);
  return countRemarks(sections, 'error') > 0 ? EXIT_FAILURE : EXIT_OK;
}

async function previewIn(
  cluster: UserCluster,
  proposed: Config,
  hasHostFile: boolean,
): Promise<readonly Section[]> {
  const { client } = cluster;
  const { server, context } = cluster.credentials;
  const { config, remarks } = hasHostFile
    ? { config: proposed, remarks: [] }
    : withHostSettings(proposed, await statusOf(cluster));
  try {
    const reader = new ApiReader(client);
    const resources = (await Promise.all([reader.list('Service'), reader.list('Node')])).flat();
    return [
      { title: 'Cluster', remarks: [note(`${server} (context "${context}")`), ...remarks] },
      await describeWithoutHost(config, resources, { client, server }),
    ];
  } catch (error) {
    throw withGrant(error, GRANT);
  }
}

/** Undefined if lbd has not run in the cluster yet. */
async function statusOf(cluster: UserCluster): Promise<ClusterStatus | undefined> {
  try {
    return (await cluster.published()).status;
  } catch (error) {
    if (error instanceof LbdError && error.code === 'cli.no-status') return undefined;
    throw error;
  }
}

/** A ConfigMap cannot have the settings that select Services, so they come from the allocator. */
function withHostSettings(
  config: Config,
  status: ClusterStatus | undefined,
): { readonly config: Config; readonly remarks: readonly Remark[] } {
  const missing = (status?.pools ?? [])
    .map(({ name }) => name)
    .filter((name) => !config.pools.some((pool) => pool.name === name));
  const remarks =
    missing.length === 0
      ? []
      : [
          unseen(
            `whether the hosts' own files have the pools that this file lacks: ${namesOf(missing)}. The preview takes them as removed.`,
          ),
        ];
  if (status === undefined) {
    const text = `load_balancer_class and compat, which the cluster does not publish. If the hosts set them, name a copy of their lbd.toml, and add --context.`;
    return { config, remarks: [...remarks, unseen(text)] };
  }
  const { loadBalancerClass, compat } = status.kubernetes;
  const known = compat.filter((project) => COMPAT_PROJECTS.includes(project));
  return {
    config: { ...config, kubernetes: { ...config.kubernetes, loadBalancerClass, compat: known } },
    remarks,
  };
}
