import type { ProxyHealth, ProxySync } from '../../../kube/io/kube-proxy-metrics.ts';
import { fairOrder } from '../../../lib/fair-share.ts';
import { BOTH_FAMILIES, type Family, familyOf, type Ip } from '../../../lib/ip.ts';
import { after, type Instant, instant } from '../../../lib/time.ts';
import type { OwnFacts } from '../../../placement/facts/facts.ts';
import { type EndpointsByFamily, podsDigestOf } from './proxied-endpoints.ts';
import type { ProxyWatch } from './proxy-watch.ts';
import type { SavedForwarding } from './saved-forwarding.ts';
import { WrittenRules } from './written-rules.ts';

/** How often lbd asks a healthy kube-proxy while no endpoint changes. */
const CHECK_EVERY_MS = 10_000;
/** A restart of kube-proxy or k3s takes less. Together with the time to notice it, an outage counts after about 30 s. */
export const OUTAGE_AFTER_MS = 25_000;
/** How often lbd reads the metrics of a kube-proxy that runs during an outage. */
const SCRAPE_EVERY_MS = 1_000;

export type ProxyOutageOptions = {
  readonly now: () => Instant;
  readonly queryHealth: () => Promise<ProxyHealth>;
  /** kube-proxy's last successful sync, as of the last scrape. */
  readonly lastProxySync: (family: Family) => ProxySync;
  /** Whether the host has the links of a proxy that can replace kube-proxy. */
  readonly hasOtherProxy: () => boolean;
};

type Situation = {
  /** A new object after each change in the cluster; undefined until the API server has listed the endpoints. */
  readonly endpoints: EndpointsByFamily | undefined;
  /** Whether kube-proxy's rules are still in the kernel, or it runs on another host. Otherwise it may have been uninstalled. */
  readonly isStillUsed: boolean;
  readonly isUrgent: boolean;
};

/** Notices a kube-proxy that has exited or no longer writes its rules. The rules keep working until Services or endpoints change. */
export class ProxyOutage {
  readonly #options: ProxyOutageOptions;
  readonly #kubeProxy: ProxyWatch;
  readonly #rules: Readonly<Record<Family, WrittenRules>>;
  readonly #saved: SavedForwarding['proxyOutage'];
  /** Set while kube-proxy is down. */
  #since: Instant | undefined;
  #isHealthy = false;
  #checkAt = instant(0);
  #checkedEndpoints: EndpointsByFamily | undefined;

  constructor(options: ProxyOutageOptions, kubeProxy: ProxyWatch, saved: SavedForwarding['proxyOutage']) {
    this.#options = options;
    this.#kubeProxy = kubeProxy;
    this.#saved = saved;
    this.#since = saved?.sinceMs === undefined ? undefined : instant(saved.sinceMs);
    const rulesOf = (family: Family) =>
      new WrittenRules(saved && (saved[family] ?? { isStale: saved.isStale }));
    this.#rules = { v4: rulesOf('v4'), v6: rulesOf('v6') };
  }

  /** Endpoints change too often to save each time. So without an outage, they are saved only when lbd exits. */
  saved(isExiting: boolean): SavedForwarding['proxyOutage'] {
    if (this.#since === undefined && !(isExiting && this.#kubeProxy.hasProxy)) return undefined;
    const { v4, v6 } = this.#rules;
    const written = v4.endpoints && v6.endpoints && { v4: v4.endpoints, v6: v6.endpoints };
    return {
      sinceMs: this.#since && Math.round(this.#since),
      endpoints: written === undefined ? this.#saved?.endpoints : podsDigestOf(written),
      isStale: v4.isStale || v6.isStale,
      v4: v4.saved,
      v6: v6.saved,
    };
  }

  get fact(): OwnFacts['kubeProxy'] {
    if (this.#since !== undefined) return 'down';
    return this.#isHealthy ? 'healthy' : undefined;
  }

  /** Whether kube-proxy has been down for longer than a restart takes. */
  get isLasting(): boolean {
    return this.#since !== undefined && this.#options.now() >= after(this.#since, OUTAGE_AFTER_MS);
  }

  /** Whether the outage lasts, and the family's rules lose traffic because of a change that kube-proxy has not written. */
  hasStaleRules(family: Family): boolean {
    return this.#rules[family].isStale && this.isLasting;
  }

  /** The VIPs that only the old rules can still serve. Undefined if that depends on endpoints that are not listed yet. */
  vipsWithoutEndpoints(endpoints: EndpointsByFamily | undefined): readonly Ip[] | undefined {
    if (!this.isLasting) return [];
    if (endpoints === undefined) return undefined;
    const vips = BOTH_FAMILIES.flatMap((family) =>
      this.#rules[family].vipsWithoutEndpoints(endpoints[family]),
    );
    return fairOrder(vips, familyOf);
  }

  async check({ endpoints, isStillUsed, isUrgent }: Situation): Promise<void> {
    const { now, queryHealth, hasOtherProxy } = this.#options;
    const wasDown = this.#since !== undefined;
    const { hasProxy } = this.#kubeProxy;
    this.#isHealthy &&= hasProxy;
    if (this.#isHealthy && endpoints !== undefined)
      for (const family of BOTH_FAMILIES) this.#rules[family].remember(endpoints[family], now());
    // A check right after a change shows whether kube-proxy was still there to see it.
    const hasChanged = endpoints !== undefined && endpoints !== this.#checkedEndpoints;
    const isDue = isUrgent || hasChanged || now() >= this.#checkAt;
    if (!wasDown && !(hasProxy && isDue)) return;
    [this.#checkAt, this.#checkedEndpoints] = [after(now(), CHECK_EVERY_MS), endpoints];
    const health = await queryHealth();
    if (health === 'unhealthy' || (wasDown && health === 'healthy')) await this.#readSyncs(health, endpoints);
    // A kube-proxy that crashes again and again answers for a moment, but never writes its rules.
    this.#isHealthy = health === 'healthy' && !(wasDown && this.#kubeProxy.rules === 'unwritten');
    const isReplaced = health === 'absent' && (hasOtherProxy() || !(hasProxy || isStillUsed));
    this.#since = this.#isHealthy || isReplaced ? undefined : (this.#since ?? now());
    if (this.#since === undefined)
      for (const family of BOTH_FAMILIES) this.#rules[family].assumeCurrent(endpoints?.[family]);
    else if (endpoints !== undefined) this.#compareWith(endpoints);
  }

  async #readSyncs(health: ProxyHealth, endpoints: EndpointsByFamily | undefined): Promise<void> {
    const { now, lastProxySync } = this.#options;
    await this.#kubeProxy.refresh(SCRAPE_EVERY_MS, false);
    if (endpoints === undefined || !this.#kubeProxy.hasMetrics) return;
    for (const family of BOTH_FAMILIES)
      this.#rules[family].recordSync(lastProxySync(family), health === 'unhealthy', endpoints[family], now());
  }

  #compareWith(endpoints: EndpointsByFamily): void {
    for (const family of BOTH_FAMILIES) {
      const rules = this.#rules[family];
      // lbd 0.6 saved one digest for both families, without ports and VIPs.
      const hasOnlyPodsDigest = rules.endpoints === undefined && rules.saved.digest === undefined;
      if (hasOnlyPodsDigest && this.#saved?.endpoints === podsDigestOf(endpoints))
        rules.endpoints = endpoints[family];
      rules.compareWith(endpoints[family]);
    }
  }
}
