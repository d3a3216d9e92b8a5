/**
 * Decides whether lbd may choose pods while its watches fail. If the API server is unreachable for everybody, kube-proxy has the same
 * Services and endpoints as lbd. If only lbd has lost it, its pods and source ranges may be outdated.
 */

/** lbd and kube-proxy get one change within this time. */
const SAME_CHANGE_MS = 2_000;
/** How long lbd trusts its copy when it cannot ask kube-proxy. */
export const UNVERIFIED_MS = 300_000;

/** kube-proxy's default `syncPeriod`. Its metrics do not show which changes a sync included, so lbd allows it this long. */
export const PROXY_SYNC_MS = 30_000;

/** Whether kube-proxy has applied a change that lbd saw at `changedAtMs`. Its own watch may lag, if it went through the dead node. */
export function isApplied(changedAtMs: number, proxyChangedAtMs: number | undefined, nowMs: number): boolean {
  const isLagging = proxyChangedAtMs !== undefined && proxyChangedAtMs < changedAtMs - SAME_CHANGE_MS;
  return nowMs - changedAtMs >= (isLagging ? UNVERIFIED_MS : PROXY_SYNC_MS);
}

/**
 * All are times of day. `currentAtMs`: when the watches last worked. `proxyChangedAtMs`: when kube-proxy last learned of a change,
 * undefined if it does not say.
 */
export function isOutdated(
  currentAtMs: number,
  proxyChangedAtMs: number | undefined,
  nowMs: number,
): boolean {
  if (proxyChangedAtMs === undefined) return nowMs - currentAtMs > UNVERIFIED_MS;
  return proxyChangedAtMs > currentAtMs + SAME_CHANGE_MS;
}
