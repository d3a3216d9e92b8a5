import { after, exponentialBackoffMs, type Instant } from '../../lib/time.ts';

const MAX_RETRY_MS = 30_000;
export const RETRY_FIRST_MS = 1_000;

/** When to retry a request that the kernel has rejected `attempts` times in a row. */
export function retryAtAfterFailure(attempts: number, now: Instant): Instant {
  return after(now, exponentialBackoffMs(attempts, RETRY_FIRST_MS, MAX_RETRY_MS));
}
