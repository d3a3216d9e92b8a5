/** Keeps lbd from starting while the load balancer that it replaces still allocates VIPs, because two allocators can race. */

import { DEFAULT_CONFIG_FILE } from '../../config/defaults.ts';
import { dropInDirectory } from '../../config/io/load.ts';
import type { Config } from '../../config/types.ts';
import { fetchLease } from '../../kube/io/fetch-lease.ts';
import { type Compat, predecessorOf } from '../../lib/compat.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import type { CliIo } from '../cli-io.ts';
import { ApiReader, type Client } from '../import/api-reader.ts';
import type { Resource } from '../import/types.ts';
import { valueAt } from '../import/warnings.ts';
import { type Container, containersOf } from '../import/workloads.ts';
import { printable } from '../render/text.ts';
import { withAdminApi } from './access.ts';
import { RETRY_HINT } from './configuration.ts';
import { isRunningLocally, ownAccess } from './existing-cluster.ts';
import { type Step, shellQuote } from './steps.ts';

export const IMPORT_FILE = `${dropInDirectory(DEFAULT_CONFIG_FILE)}/setup-import.toml`;

/** Recognises the container that allocates VIPs, among those of Deployments. */
const IS_ALLOCATOR: Readonly<Record<Compat[number], (container: Container) => boolean>> = {
  metallb: ({ image, settings }) =>
    (settings.has('METALLB_DEPLOYMENT') || /metallb[-/]controller/.test(image)) &&
    settings.get('--webhook-mode') !== 'onlywebhook',
  purelb: ({ image }) => /purelb.*allocator/.test(image),
  openelb: ({ image }) => /(?:openelb(?:-controller)?|kubesphere\/porter)(?:[:@]|$)/.test(image),
  'kube-vip': ({ image }) => image.includes('kube-vip-cloud-provider'),
  cilium: ({ image }) => /cilium[-/]operator/.test(image),
};

/** Whether setup has imported a load balancer, and lbd has not run in the cluster yet. */
export async function isImportPending(config: Config, files: readonly string[]): Promise<boolean> {
  if (!files.includes(IMPORT_FILE) || (await isRunningLocally(config))) return false;
  const lease = await fetchLease(ownAccess(config), config.kubernetes.leaseNamespace);
  return !lease.ok || lease.value === undefined;
}

/** Plans the step that fails while an old allocator runs. Unless `isRequired`, a cluster that cannot be read is only a warning. */
export async function planAllocatorCheck(
  adminKubeconfig: string,
  compat: Compat,
  isRequired: boolean,
  io: CliIo,
): Promise<readonly Step[]> {
  const title = predecessorOf(compat);
  const findRemedies = () =>
    withAdminApi(adminKubeconfig, ({ client }) => allocatorRemedies(client, compat)).catch(
      (thrown: unknown) => {
        if (!(thrown instanceof LbdError)) throw thrown;
        const message = `cannot check whether ${title} still allocates VIPs: ${errorText(thrown)}`;
        if (isRequired) throw new LbdError('setup.old-allocator', message);
        io.err(`warning: ${printable(message)}\n`);
        return [];
      },
    );
  const planned = await findRemedies();
  if (planned.length === 0) return [];
  const run = async () => {
    // The user may have stopped it during the last prompt.
    const lines = (await findRemedies()).map((remedy) => `  ${remedy}\n`);
    if (lines.length === 0) return '';
    io.err(
      `\nlbd was not started, because ${title} still allocates VIPs. Stop that, then ${RETRY_HINT}:\n\n${lines.join('')}`,
    );
    return undefined;
  };
  return [
    {
      command: planned.map((remedy) => `# setup stops here until you have done this: ${remedy}`).join('\n'),
      run,
    },
  ];
}

/** Returns one printable line for each running allocator, which says how to stop it. */
export async function allocatorRemedies(client: Client, compat: Compat): Promise<readonly string[]> {
  const reader = new ApiReader(client);
  const running = await reader.list(
    'apps/Deployment',
    ({ body }) => valueAt(body, ['spec', 'replicas']) !== 0,
  );
  const remedies: string[] = [];
  for (const project of compat)
    for (const deployment of running.filter((each) => containersOf(each).some(IS_ALLOCATOR[project]))) {
      const kubectl = (verb: string) =>
        `kubectl -n ${shellQuote(deployment.namespace)} ${verb} deployment ${shellQuote(deployment.name)}`;
      if (project !== 'cilium') remedies.push(`${kubectl('scale')} --replicas=0`);
      else if (await isCiliumAllocating(reader, deployment))
        remedies.push(
          `set Cilium's Helm value defaultLBServiceIPAM to none, and run: ${kubectl('rollout restart')}`,
        );
    }
  return remedies.map((remedy) => printable(remedy));
}

/** Cilium's operator also serves the CNI, so it keeps running. Versions that lack the setting cannot be told to stop allocating. */
async function isCiliumAllocating(reader: ApiReader, { namespace }: Resource): Promise<boolean> {
  const [settings] = await reader.configMap({ namespace, name: 'cilium-config' });
  const setting = (key: string) => valueAt(settings?.body, ['data', key]);
  if (setting('default-lb-service-ipam') !== 'lbipam' || setting('enable-lb-ipam') === 'false') return false;
  return (await reader.list('cilium.io/CiliumLoadBalancerIPPool')).length > 0;
}
