/** kube-proxy on one host of a `ForwardingCluster`: how it fails, and which endpoints its rules have then. */

import type { HostModel, Pod } from '../../daemon/state/forwarding-test/forwarding-cluster.ts';

export type ProxyMode =
  | 'healthy'
  | 'exited'
  /** It writes no change, and says at once that it is unhealthy. */
  | 'unhealthy'
  | 'in a crash loop'
  | 'replaced by Cilium'
  | 'uninstalled';

/** The Service's port and ready pods. A new object after each change. */
export type Endpoints = { readonly port: number; readonly pods: readonly Pod[] };

const CRASH_LOOP = { periodMs: 12_000, upMs: 4_000 };

export class KubeProxyModel {
  mode: ProxyMode = 'healthy';
  /** Undefined if the kernel has no rules. */
  written: Endpoints | undefined;
  readonly #host: HostModel;

  constructor(host: HostModel) {
    this.#host = host;
  }

  /** Writes the endpoints if it can, and updates what lbd can find out about it. */
  advance(endpoints: Endpoints, nowMs: number): void {
    const [host, mode] = [this.#host, this.mode];
    const writes = mode === 'healthy' || mode === 'replaced by Cilium';
    if (writes) this.written = endpoints;
    if (mode === 'uninstalled') this.written = undefined;
    const isGone = mode === 'exited' || mode === 'replaced by Cilium' || mode === 'uninstalled';
    host.isKubeProxyNew = mode === 'in a crash loop';
    host.runsKubeProxy = host.isKubeProxyNew ? nowMs % CRASH_LOOP.periodMs < CRASH_LOOP.upMs : !isGone;
    host.isKubeProxyStuck = mode === 'unhealthy';
    host.hasCilium = mode === 'replaced by Cilium';
    host.hasRules = this.written !== undefined;
  }
}
