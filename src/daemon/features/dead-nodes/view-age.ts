/**
 * Decides whether lbd may still redirect connections away from dead pods while its API watches fail. If the API server is down for
 * all clients, kube-proxy's cache is as old as lbd's. If only lbd has lost the connection, its pods and source ranges may be stale.
 */

/** The longest expected gap between the times at which lbd and kube-proxy receive the same change from the API server. */
const MAX_WATCH_SKEW_MS = 2_000;
/** How long lbd trusts its cached Services and endpoints when kube-proxy's metrics cannot confirm that they are current. */
export const MAX_UNVERIFIED_MS = 300_000;

/** How long lbd allows kube-proxy to apply a change: its default `syncPeriod`. Its metrics do not show what a sync included. */
export const PROXY_SYNC_MS = 30_000;

/** Whether kube-proxy must have applied a change that lbd saw at `changedAtMs`. Its watch may lag if it ran through the dead node. */
export function hasProxyApplied(
  changedAtMs: number,
  proxyChangedAtMs: number | undefined,
  nowMs: number,
): boolean {
  const isLagging = proxyChangedAtMs !== undefined && proxyChangedAtMs < changedAtMs - MAX_WATCH_SKEW_MS;
  return nowMs - changedAtMs >= (isLagging ? MAX_UNVERIFIED_MS : PROXY_SYNC_MS);
}

/** Whether kube-proxy has seen a change since lbd's cache was last current, or may have if its metrics are missing. Wall-clock times. */
export function isCacheStale(
  currentAtMs: number,
  proxyChangedAtMs: number | undefined,
  nowMs: number,
): boolean {
  if (proxyChangedAtMs === undefined) return nowMs - currentAtMs > MAX_UNVERIFIED_MS;
  return proxyChangedAtMs > currentAtMs + MAX_WATCH_SKEW_MS;
}
