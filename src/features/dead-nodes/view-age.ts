/**
 * Decides whether lbd may still redirect connections away from dead pods while its API watches fail. If the API server is down for
 * all clients, kube-proxy's cache is as old as lbd's. If only lbd has lost the connection, its pods and source ranges may be stale.
 */

/** The longest expected gap between the times at which lbd and kube-proxy receive the same change from the API server. */
const MAX_WATCH_SKEW_MS = 2_000;
/** How long lbd trusts its cached Services and endpoints when kube-proxy's metrics cannot confirm that they are current. */
export const MAX_UNVERIFIED_MS = 300_000;

/** The time that kube-proxy may take to apply a change: its default `syncPeriod`. Its metrics do not say which changes it has applied. */
export const PROXY_SYNC_MS = 30_000;

/** Whether kube-proxy has had time to apply a change made at `changedAtMs`. Allows longer if its watch lags, as after a node failure. */
export function hasProxyApplied(
  changedAtMs: number,
  proxyChangedAtMs: number | undefined,
  nowMs: number,
): boolean {
  const isLagging = proxyChangedAtMs !== undefined && proxyChangedAtMs < changedAtMs - MAX_WATCH_SKEW_MS;
  return nowMs - changedAtMs >= (isLagging ? MAX_UNVERIFIED_MS : PROXY_SYNC_MS);
}

/** Whether kube-proxy has seen a change that lbd's cache lacks. Without kube-proxy's metrics, the cache's age decides. Wall-clock times. */
export function isCacheStale(
  currentAtMs: number,
  proxyChangedAtMs: number | undefined,
  nowMs: number,
): boolean {
  if (proxyChangedAtMs === undefined) return nowMs - currentAtMs > MAX_UNVERIFIED_MS;
  return proxyChangedAtMs > currentAtMs + MAX_WATCH_SKEW_MS;
}
