/** Writes the status ConfigMap. */

import { isMissingRbacRule } from '../api-failure.ts';
import { STATUS_CONFIG_MAP } from '../permissions.ts';
import { recordOf, shortTextOf } from '../raw.ts';
import { resourcePath } from '../resource-paths.ts';
import { ABSENT_VERSION, type ApiClient, ApiError } from './api-client.ts';

/** Asks the server to leave the ConfigMap's entries out of its response. They can have almost 1 MiB. */
const METADATA_ONLY = 'application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json';
const MAX_VERSION_LENGTH = 64;

/** `stale`: this host is no longer the allocator, or another writer came between. `forbidden`: RBAC lacks the rule. */
export type PublishOutcome =
  { readonly kind: 'written' | 'stale' } | { readonly kind: 'forbidden' | 'failed'; readonly error: string };

/**
 * Replaces the entries, and creates the ConfigMap if needed. The write carries a resourceVersion that was read while this host was the
 * allocator. So however long the write is delayed, it cannot overwrite what a later allocator has published.
 */
export async function writeStatusConfigMap(
  client: Pick<ApiClient, 'request'>,
  namespace: string,
  data: Readonly<Record<string, string>>,
  isAllocator: () => boolean,
): Promise<PublishOutcome> {
  const name = STATUS_CONFIG_MAP;
  const { resource, path } = resourcePath('ConfigMap', { namespace, name });
  const common = { resource, accept: METADATA_ONLY, maySend: isAllocator };
  try {
    const resourceVersion = await client.request({ ...common, verb: 'get', method: 'GET', path }).then(
      (raw) => shortTextOf(recordOf(recordOf(raw)['metadata'])['resourceVersion'], MAX_VERSION_LENGTH),
      (error: unknown) => {
        if (error instanceof ApiError && error.failure.status === 404) return undefined;
        throw error;
      },
    );
    const metadata = { name, namespace, resourceVersion: resourceVersion ?? ABSENT_VERSION };
    await client.request({
      ...common,
      verb: 'patch',
      method: 'PATCH',
      path: `${path}?fieldManager=lbd&force=true`,
      contentType: 'application/apply-patch+yaml',
      body: { apiVersion: 'v1', kind: 'ConfigMap', metadata, data },
    });
    return { kind: 'written' };
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    const { failure } = error;
    if (failure.kind === 'withdrawn' || failure.status === 409) return { kind: 'stale' };
    const isForbidden = failure.status === 403 && isMissingRbacRule(failure);
    return { kind: isForbidden ? 'forbidden' : 'failed', error: error.message };
  }
}
