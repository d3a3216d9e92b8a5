/**
 * Decides whether lbd may choose pods while its watches fail. If the API server is down for all clients, kube-proxy's cache is as old
 * as lbd's. If only lbd has lost the connection, its pods and source ranges may be stale.
 */

/** lbd and kube-proxy receive the same change within this time of each other. */
const MAX_WATCH_SKEW_MS = 2_000;
/** How long lbd trusts its cache when it cannot compare it with kube-proxy's metrics. */
export const MAX_UNVERIFIED_MS = 300_000;

/** kube-proxy's default `syncPeriod`. Its metrics do not show which changes a sync included, so lbd waits this long. */
export const PROXY_SYNC_MS = 30_000;

/** Whether kube-proxy has applied a change that lbd saw at `changedAtMs`. Its watch may lag if it went through the dead node. */
export function isApplied(changedAtMs: number, proxyChangedAtMs: number | undefined, nowMs: number): boolean {
  const isLagging = proxyChangedAtMs !== undefined && proxyChangedAtMs < changedAtMs - MAX_WATCH_SKEW_MS;
  return nowMs - changedAtMs >= (isLagging ? MAX_UNVERIFIED_MS : PROXY_SYNC_MS);
}

/** Whether lbd's cache, last current at `currentAtMs`, is older than kube-proxy's last change, if known. Wall-clock times. */
export function isStale(currentAtMs: number, proxyChangedAtMs: number | undefined, nowMs: number): boolean {
  if (proxyChangedAtMs === undefined) return nowMs - currentAtMs > MAX_UNVERIFIED_MS;
  return proxyChangedAtMs > currentAtMs + MAX_WATCH_SKEW_MS;
}
