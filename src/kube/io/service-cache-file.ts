/** Maintains `services.json` in the state directory: read once at startup, and rewritten soon after each change. */

import { join } from 'node:path';
import type { Logger } from '../../lib/log/logger.ts';
import { PersistedFile } from '../../sys/files/persisted-file.ts';
import { ownLoopTurn, runInSlices } from '../../sys/time-slices.ts';
import { type ClusterIdentity, NO_CLUSTER } from '../cluster-identity.ts';
import type { Service } from '../types.ts';
import { type CachedServices, cacheText, MAX_CACHE_BYTES, parseCache } from '../watch/service-cache.ts';

const WRITE_DELAY_MS = 1_000;
/** Used if there is no usable cache file. */
export const NO_CACHE: CachedServices = { services: [], hasSavedNodes: true, cluster: NO_CLUSTER };

export type ServiceCacheFileOptions = {
  readonly directory: string;
  /** Returns the identity of the cluster in the current kubeconfig. */
  readonly cluster: () => ClusterIdentity;
  /** Returns the Services to write. Called right before each write. */
  readonly services: () => Iterable<Service>;
  readonly logger: Logger;
};

export function serviceCacheFile(options: ServiceCacheFileOptions): PersistedFile<CachedServices> {
  const { directory, cluster, services, logger } = options;
  const path = join(directory, 'services.json');
  let lastOmitted = 0;
  return new PersistedFile({
    path,
    maxBytes: MAX_CACHE_BYTES,
    read: (text) => {
      const parsed = parseCache(text, cluster());
      if (!parsed.ok) throw new Error(parsed.error);
      return parsed.value;
    },
    text: async () => {
      const { text, omitted } = await runInSlices(cacheText([...services()], cluster()));
      // Yield to the event loop between formatting the cache and writing it, because both are slow for megabytes.
      await ownLoopTurn();
      if (omitted > lastOmitted) logger.warn({ file: path, omitted }, 'kube.cache.full');
      lastOmitted = omitted;
      return text;
    },
    delayMs: WRITE_DELAY_MS,
    logger,
  });
}
