import { setTimeout as sleep } from 'node:timers/promises';
import { ok, type Result } from '../../lib/result.ts';
import { LEASE_NAME, type LeaseRecord, leaseRecord } from '../lease.ts';
import { resourcePath } from '../resource-paths.ts';
import { getOnce, type KubeconfigAccess } from './get-once.ts';

const TIMEOUT_MS = 5_000;

/** Reads the allocator's Lease once. The value is undefined if it does not exist. Never rejects. */
export function fetchLease(
  reader: KubeconfigAccess,
  namespace: string,
): Promise<Result<LeaseRecord | undefined, string>> {
  const target = { ...resourcePath('Lease', { namespace, name: LEASE_NAME }), timeoutMs: TIMEOUT_MS };
  return getOnce(reader, target, leaseRecord);
}

/** Waits until a host renews or acquires the allocator Lease, which shows that lbd is running. Returns that host, or undefined on timeout. */
export async function awaitRenewal(
  reader: KubeconfigAccess,
  namespace: string,
  { renewTime }: LeaseRecord,
  { watchMs, everyMs }: { readonly watchMs: number; readonly everyMs: number },
): Promise<Result<string | undefined, string>> {
  for (const deadline = performance.now() + watchMs; performance.now() < deadline;) {
    await sleep(everyMs);
    const next = await fetchLease(reader, namespace);
    if (!next.ok) return next;
    if (next.value?.holder && next.value.renewTime !== renewTime) return ok(next.value.holder);
  }
  return ok(undefined);
}
