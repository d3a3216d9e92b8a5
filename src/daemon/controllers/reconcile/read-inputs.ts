/** Stage 1: takes a snapshot of the Services and pools, and parses what each Service requests. */

import { selectsNamespaces } from '../../../config/pool-rules.ts';
import { prepareAllocation } from '../../../ipam/allocate.ts';
import { valuesOf } from '../../../lib/reuse/listed-map.ts';
import type { ProtectedAddressWatch } from '../../state/protected-addresses/protected-address-watch.ts';
import type { ExternalIpamController } from '../allocation/external-ipam-controller.ts';
import type { HostPool } from '../allocation/host-pool.ts';
import type { PrefixPool } from '../allocation/prefix-pool.ts';
import type { StatusWrites } from '../allocation/status-writes.ts';
import type { Scheduler } from './scheduler.ts';
import { changeDetector, readBudget } from './time-slices.ts';
import type { CommonDeps } from './types.ts';

export type InputDeps = CommonDeps & {
  readonly externalIpam: Pick<ExternalIpamController, 'pools'>;
  readonly prefixPool: Pick<PrefixPool, 'pools' | 'isRewriting' | 'withCurrentPrefix'>;
  readonly hostPool: Pick<HostPool, 'pools'>;
  readonly protectedAddresses: Pick<ProtectedAddressWatch, 'list'>;
  readonly scheduler: Pick<Scheduler, 'wasInterrupted'>;
};

export type Inputs = NonNullable<ReturnType<typeof readInputs>>;

/** Returns the snapshot, or undefined if its time slice ran out. Parsed Services are cached, so the next call continues from there. */
export function readInputs(deps: InputDeps, statusWrites: Pick<StatusWrites, 'withPendingWrites'>) {
  const { cluster, externalIpam, prefixPool, hostPool } = deps;
  const protectedAddresses = deps.protectedAddresses.list();
  const { pools: configuredPools, kubernetes, suspendedPools } = deps.config();
  const stored = cluster.services();
  const mayAllocate = cluster.mayAllocate();
  const poolsWithPrefixes = prefixPool.pools(externalIpam.pools());
  // The allocator counts its pending status writes as done, so that it does not allocate their IPs again.
  const services = mayAllocate ? statusWrites.withPendingWrites(stored) : valuesOf(stored);
  const snapshot = {
    pools: hostPool.pools(poolsWithPrefixes),
    services: prefixPool.isRewriting ? services.map(prefixPool.withCurrentPrefix) : services,
    loadBalancerClass: kubernetes.loadBalancerClass,
    compat: kubernetes.compat,
    namespaces: cluster.namespaceLabels(selectsNamespaces(configuredPools)),
    suspendedPools,
  };
  if (!prepareAllocation(snapshot, readBudget(deps.now))) return undefined;
  return {
    snapshot,
    configuredPools,
    protectedAddresses,
    mayAllocate,
    /** True if the Services come from the API server, false if from the disk cache. */
    isListed: cluster.synced(),
    /** Whether a Service has changed since this snapshot was taken. If so, another reconciliation follows. */
    hasChanged: changeDetector(() => cluster.services(), deps.scheduler),
  };
}
