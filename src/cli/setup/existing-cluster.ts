/** Stops `lbctl setup` from creating a second gossip cluster that competes for the same VIPs. Detects a running lbd by its Lease. */

import type { Config } from '../../config/types.ts';
import { readRenewedToken } from '../../kube/io/credentials/token-renewal.ts';
import { awaitRenewal, fetchLease } from '../../kube/io/fetch-lease.ts';
import { LEASE_NAME, type LeaseRecord } from '../../kube/lease.ts';
import { LbdError } from '../../lib/errors.ts';
import { ok, type Result } from '../../lib/result.ts';
import { isPlainName } from '../../lib/text/plain-name.ts';
import type { CliIo } from '../cli-io.ts';
import { fetchStatus } from '../control-client.ts';
import { printable } from '../render/text.ts';

/** How long and how often to read the allocator Lease to detect a running lbd, which renews it every 4 s. */
const LEASE_POLLING = { watchMs: 6_000, everyMs: 500 };

export type SetupInputs = {
  readonly config: Config;
  /** The admin kubeconfig with which to read the Lease. Undefined if lbd's own kubeconfig works. */
  readonly adminKubeconfig: string | undefined;
  readonly createsKey: boolean;
};

/**
 * Throws if setup would generate a new gossip key while lbd runs on another host. A host that already has a key gets only a warning,
 * because the key may be the cluster's. So does a host with a working configuration without gossip.
 */
export async function refuseSecondCluster(
  inputs: SetupInputs,
  io: CliIo,
  polling = LEASE_POLLING,
): Promise<void> {
  const { config, adminKubeconfig, createsKey } = inputs;
  if (config.gossip !== undefined && !createsKey) return;
  const allocator = await otherAllocator(inputs, io, polling);
  const warn = (text: string): void => io.err(`warning: ${printable(text)}\n`);
  if (!allocator.ok) return warn(`cannot check whether lbd already runs in this cluster: ${allocator.error}`);
  const holder = allocator.value;
  if (holder === undefined) return;
  // Every node may write the Lease, and the admin pastes the command.
  const name = isPlainName(holder) ? holder : 'HOST';
  const holderText = holder === config.host.name ? `another host named ${name}` : name;
  const situation = `lbd already runs in this cluster: ${holderText} holds the Lease ${config.kubernetes.leaseNamespace}/${LEASE_NAME}`;
  const remedy = `run "lbctl invite" on ${name}, then "lbctl setup --join ${name}" here, or with the address that it prints`;
  const hasPools = config.pools.length > 0 || config.kubernetes.configMap !== undefined;
  const worksWithoutGossip = config.gossip === undefined && hasPools && adminKubeconfig === undefined;
  if (!createsKey || worksWithoutGossip)
    return warn(`${situation}. All hosts need the same gossip key and pools. To copy them, ${remedy}`);
  const message = `${situation}. A new gossip key would create a second cluster that competes for the same VIPs, so nothing was changed. To add this host, ${remedy}`;
  throw new LbdError('setup.cluster-exists', message, { fields: { holder } });
}

/** Returns the live holder of the allocator Lease; undefined if there is none, or if it is this host. */
async function otherAllocator(
  { config, adminKubeconfig }: SetupInputs,
  io: CliIo,
  polling: typeof LEASE_POLLING,
): Promise<Result<string | undefined, string>> {
  const { leaseNamespace } = config.kubernetes;
  const kubeconfigAccess =
    adminKubeconfig === undefined
      ? ownAccess(config)
      : { path: adminKubeconfig, context: undefined, mayBeExposed: true };
  const leaseResult = await fetchLease(kubeconfigAccess, leaseNamespace);
  if (!leaseResult.ok) return leaseResult;
  const lease = leaseResult.value;
  if (lease === undefined || (lease.holder === '' && !isRecent(lease))) return ok(undefined);
  const isOwnName = lease.holder === config.host.name;
  if (isOwnName && (await isRunningLocally(config))) return ok(undefined);
  if (!isOwnName && lease.holder !== '' && isRecent(lease)) return ok(lease.holder);
  // One read cannot show whether lbd runs elsewhere (clock skew, a clone with our name, a new holder), so watch for a Lease renewal.
  io.out('Checking whether lbd still runs on another host ...\n');
  return awaitRenewal(kubeconfigAccess, leaseNamespace, lease, polling);
}

function isRecent({ renewTime = '', durationMs }: LeaseRecord): boolean {
  return Math.abs(Date.now() - Date.parse(renewTime)) <= durationMs;
}

export function ownAccess({ kubernetes: { kubeconfig, context }, state }: Config) {
  return { path: kubeconfig, context, renewedToken: readRenewedToken(state.directory) };
}

export async function isRunningLocally({ control }: Config): Promise<boolean> {
  try {
    await fetchStatus(control.socket);
    return true;
  } catch (thrown) {
    if (thrown instanceof LbdError) return false;
    throw thrown;
  }
}
