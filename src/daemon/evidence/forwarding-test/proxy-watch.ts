import type { ProxyRules } from '../../../kube/io/kube-proxy-metrics.ts';
import { after, type Instant } from '../../../lib/time.ts';

/** After this long without a response, lbd assumes that kube-proxy was uninstalled and is not just restarting. */
export const FORGET_PROXY_MS = 600_000;

export type ProxyWatchOptions = {
  /** The time since boot. */
  readonly now: () => Instant;
  readonly queryRules: (onlyPresence: boolean) => Promise<ProxyRules>;
};

/** Tracks whether the kube-proxy process runs on this host. Its rules can outlive it. */
export class ProxyWatch {
  readonly #options: ProxyWatchOptions;
  /** The last response; undefined until the first query has completed. */
  rules: ProxyRules | undefined;
  /** Whether kube-proxy has responded recently, in this run or an earlier one. */
  hasProxy = false;
  /** When kube-proxy last responded, or when lbd started. */
  #seenAt: Instant;
  #queriedAt: Instant | undefined;

  constructor(options: ProxyWatchOptions) {
    this.#options = options;
    this.#seenAt = options.now();
  }

  get isAbsent(): boolean {
    return this.rules === 'absent';
  }

  /** Whether the last query has read kube-proxy's metrics. */
  get hasMetrics(): boolean {
    return this.rules === 'written' || this.rules === 'unwritten';
  }

  /** Whether the host has no kube-proxy, and perhaps a replacement such as Cilium. False until that is known. */
  get lacksProxy(): boolean {
    return this.isAbsent && !this.hasProxy;
  }

  /** Queries kube-proxy, unless the last response is newer than `maxAgeMs`. */
  async refresh(maxAgeMs: number, onlyPresence = true): Promise<void> {
    const { now, queryRules } = this.#options;
    if (this.#queriedAt !== undefined && now() < after(this.#queriedAt, maxAgeMs)) return;
    this.rules = await queryRules(onlyPresence);
    this.#queriedAt = now();
    if (!this.isAbsent) [this.hasProxy, this.#seenAt] = [true, now()];
    else if (now() >= after(this.#seenAt, FORGET_PROXY_MS)) this.hasProxy = false;
  }
}
