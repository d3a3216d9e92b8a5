/** kube-proxy on one host of a `ForwardingCluster`: how it fails, and which endpoints its rules have then. */

import type { HostModel, Pod } from '../../daemon/evidence/forwarding-test/forwarding-cluster.ts';

export type ProxyMode =
  | 'healthy'
  | 'exited'
  /** It writes no change, and says at once that it is unhealthy. */
  | 'unhealthy'
  /** It writes no change, and calls itself healthy until one has waited for a minute. */
  | 'stuck'
  | 'unhealthy in IPv6 only'
  | 'in a crash loop'
  | 'replaced by Cilium'
  | 'uninstalled';

/** The Service's port and ready pods. A new object after each change. */
export type Endpoints = { readonly port: number; readonly pods: readonly Pod[] };

const STUCK_AFTER_MS = 60_000;
const CRASH_LOOP = { periodMs: 12_000, upMs: 4_000 };

export class KubeProxyModel {
  mode: ProxyMode = 'healthy';
  /** Undefined if the kernel has no rules. */
  written: Endpoints | undefined;
  readonly #host: HostModel;
  #behindSinceMs: number | undefined;

  constructor(host: HostModel) {
    this.#host = host;
  }

  /** Writes the endpoints if it can, and updates what lbd can find out about it. */
  advance(endpoints: Endpoints, nowMs: number): void {
    const [host, mode] = [this.#host, this.mode];
    const writes = mode === 'healthy' || mode === 'unhealthy in IPv6 only' || mode === 'replaced by Cilium';
    if (writes && this.written !== endpoints) [this.written, host.lastProxySyncMs] = [endpoints, nowMs];
    if (mode === 'uninstalled') this.written = undefined;
    this.#behindSinceMs = this.written === endpoints ? undefined : (this.#behindSinceMs ?? nowMs);
    const isLate = nowMs >= (this.#behindSinceMs ?? nowMs) + STUCK_AFTER_MS;
    const isGone = mode === 'exited' || mode === 'replaced by Cilium' || mode === 'uninstalled';
    host.isKubeProxyNew = mode === 'in a crash loop';
    host.runsKubeProxy = host.isKubeProxyNew ? nowMs % CRASH_LOOP.periodMs < CRASH_LOOP.upMs : !isGone;
    host.isKubeProxyStuck =
      mode === 'unhealthy' || mode === 'unhealthy in IPv6 only' || (mode === 'stuck' && isLate);
    host.isKubeProxyBehind = this.#behindSinceMs !== undefined || host.isKubeProxyNew;
    host.hasCilium = mode === 'replaced by Cilium';
    host.hasRules = this.written !== undefined;
  }
}
