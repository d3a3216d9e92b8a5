/** Finds the workarounds that this host's Kubernetes distribution needs. Setup and the chart's installer share this. */

import { existsSync } from 'node:fs';
import type { Config } from '../../config/types.ts';
import { readRenewedToken } from '../../kube/io/credentials/token-renewal.ts';
import { getOnce } from '../../kube/io/get-once.ts';
import { fullListOf, recordOf } from '../../kube/raw.ts';
import { LbdError } from '../../lib/errors.ts';
import { observeHost } from '../check/observe-host.ts';
import { k3sWorkaround } from './k3s.ts';
import { microk8sWorkaround } from './microk8s.ts';
import type { Workaround } from './workaround.ts';

const API_TIMEOUT_MS = 10_000;

/** `adminKubeconfig` is for a host on which lbd has no kubeconfig yet. Throws `LbdError` if it cannot tell what k3s needs. */
export async function distributionWorkarounds(
  config: Config,
  adminKubeconfig?: string,
): Promise<readonly Workaround[]> {
  // Every node of k3s has its password in this directory.
  const k3s = existsSync('/etc/rancher') ? await findK3sWorkaround(config, adminKubeconfig) : undefined;
  return [microk8sWorkaround(), k3s].filter((each) => each !== undefined);
}

async function findK3sWorkaround(config: Config, adminKubeconfig: string | undefined) {
  const { kubeconfig: path, context } = config.kubernetes;
  if (adminKubeconfig === undefined && !existsSync(path)) return undefined;
  // lbd may list Nodes, but not get one.
  const query = new URLSearchParams({ fieldSelector: `metadata.name=${config.host.node}` });
  const node = await getOnce(
    adminKubeconfig === undefined
      ? { path, context, renewedToken: readRenewedToken(config.state.directory) }
      : { path: adminKubeconfig, context: undefined, mayBeExposed: true },
    { resource: 'nodes', path: `/api/v1/nodes?${query}`, timeoutMs: API_TIMEOUT_MS },
    (list) => fullListOf(recordOf(list)['items'])[0],
  );
  if (!node.ok) throw unknown(node.error);
  if (node.value === undefined) return undefined;
  const observed = await observeHost(config);
  if (typeof observed === 'string') throw unknown(observed);
  return k3sWorkaround(recordOf(node.value), observed);
}

function unknown(cause: string): LbdError {
  return new LbdError('setup.no-node', `cannot check whether k3s needs node-ip: ${cause}`);
}
