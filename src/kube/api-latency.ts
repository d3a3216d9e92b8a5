/**
 * How much extra time the allocator's requests get while the API server is slow. Their timeouts are normally short, because they
 * determine the duration of the Lease, and so how soon another host replaces a dead allocator. Pure.
 */

import { after, type Instant } from '../lib/time.ts';

/**
 * A request that takes `fromMs` or longer, or times out by then, gives later ones `extraMs`. The first step covers the default timeout
 * of an admission webhook, 10 s. The second covers the 34 s after which kube-apiserver abandons any write.
 */
const STEPS = [
  { fromMs: 2_000, extraMs: 12_000 },
  { fromMs: 14_000, extraMs: 32_000 },
] as const;

/** How long one slow request counts. It outlasts the next request, and the longest backoff of a VIP's status write. */
const SLOW_FOR_MS = 40_000;

/** Maps the extra time of each step that was reached to when it ends. */
export type ApiLatency = ReadonlyMap<number, Instant>;

export const NORMAL_LATENCY: ApiLatency = new Map();

export function withRequestTime(latency: ApiLatency, tookMs: number, now: Instant): ApiLatency {
  const step = STEPS.findLast(({ fromMs }) => tookMs >= fromMs);
  return step === undefined ? latency : new Map(latency).set(step.extraMs, after(now, SLOW_FOR_MS));
}

/** The extra time for a request that starts now. */
export function extraTimeMs(latency: ApiLatency, now: Instant): number {
  return Math.max(0, ...Array.from(latency, ([extraMs, until]) => (now < until ? extraMs : 0)));
}

/** The most extra time of any request that may still be in flight. */
export function extraTimeInFlightMs(latency: ApiLatency, now: Instant): number {
  return Math.max(0, ...Array.from(latency, ([extraMs, until]) => (now < until + extraMs ? extraMs : 0)));
}
