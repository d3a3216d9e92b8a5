/**
 * Decides whether lbd may choose pods while its watches fail. If the API server is unreachable for everybody, kube-proxy has the same
 * Services and endpoints as lbd. If only lbd has lost it, its pods and source ranges may be outdated.
 */

/** lbd and kube-proxy get one change within this time. */
const SAME_CHANGE_MS = 2_000;
/** How long lbd trusts its copy when it cannot ask kube-proxy. */
export const UNVERIFIED_MS = 300_000;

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
