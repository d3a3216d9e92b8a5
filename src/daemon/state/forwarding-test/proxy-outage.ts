import type { OwnFacts } from '../../../election/facts/facts.ts';
import type { ProxyHealth } from '../../../kube/io/kube-proxy-metrics.ts';
import type { Ip } from '../../../lib/ip.ts';
import { LastResult } from '../../../lib/reuse/last-result.ts';
import { after, type Instant, instant } from '../../../lib/time.ts';
import type { ProxiedEndpoints } from './proxied-endpoints.ts';
import type { ProxyWatch } from './proxy-watch.ts';
import type { SavedForwarding } from './saved-forwarding.ts';

/** How often lbd asks a healthy kube-proxy while no endpoint changes. */
const CHECK_EVERY_MS = 10_000;
/** A restart of kube-proxy or k3s takes less. Together with the time to notice it, an outage counts after about 30 s. */
export const OUTAGE_AFTER_MS = 25_000;
/** How often lbd reads the metrics of a kube-proxy that runs during an outage. */
const SCRAPE_EVERY_MS = 1_000;

export type ProxyOutageOptions = {
  readonly now: () => Instant;
  readonly queryHealth: () => Promise<ProxyHealth>;
  /** The time of kube-proxy's last successful sync, as of the last scrape. Only its changes matter. */
  readonly lastProxySync: () => number;
  /** Whether the host has the links of a proxy that can replace kube-proxy. */
  readonly hasOtherProxy: () => boolean;
};

type Situation = {
  /** A new object after each change in the cluster; undefined until the API server has listed the endpoints. */
  readonly endpoints: ProxiedEndpoints | undefined;
  /** Whether kube-proxy's rules are still in the kernel, or it runs on another host. Otherwise it may have been uninstalled. */
  readonly isStillUsed: boolean;
  readonly isUrgent: boolean;
};

/** Notices a kube-proxy that has exited or no longer writes its rules. The rules keep working until endpoints change. */
export class ProxyOutage {
  readonly #options: ProxyOutageOptions;
  readonly #kubeProxy: ProxyWatch;
  /** Set while kube-proxy is down. */
  #since: Instant | undefined;
  #isStale = false;
  /** The endpoints that kube-proxy has seen. After a restart of lbd, only their digest is known, and after a crash not even that. */
  #syncedEndpoints: ProxiedEndpoints | number | undefined;
  #lastSync: number | undefined;
  #isHealthy = false;
  #checkAt = instant(0);
  readonly #vipsWithoutEndpoints = new LastResult<readonly Ip[]>();

  constructor(options: ProxyOutageOptions, kubeProxy: ProxyWatch, saved: SavedForwarding['proxyOutage']) {
    this.#options = options;
    this.#kubeProxy = kubeProxy;
    this.#since = saved?.sinceMs === undefined ? undefined : instant(saved.sinceMs);
    this.#isStale = saved?.isStale === true;
    this.#syncedEndpoints = saved?.endpoints;
  }

  /** Endpoints change too often to save each time. So without an outage, they are saved only when lbd exits. */
  saved(isExiting: boolean): SavedForwarding['proxyOutage'] {
    if (this.#since === undefined && !(isExiting && this.#kubeProxy.hasProxy)) return undefined;
    const synced = this.#syncedEndpoints;
    const endpoints = typeof synced === 'object' ? synced.digest : synced;
    return { sinceMs: this.#since && Math.round(this.#since), endpoints, isStale: this.#isStale };
  }

  get fact(): OwnFacts['kubeProxy'] {
    if (this.#since !== undefined) return 'down';
    return this.#isHealthy ? 'healthy' : undefined;
  }

  /** Whether kube-proxy has been down for longer than a restart takes. */
  get isLasting(): boolean {
    return this.#since !== undefined && this.#options.now() >= after(this.#since, OUTAGE_AFTER_MS);
  }

  /** Whether the outage lasts, and endpoints have changed during it. */
  get hasStaleRules(): boolean {
    return this.#isStale && this.isLasting;
  }

  /** The VIPs that only the old rules can still serve. Undefined if that depends on endpoints that are not listed yet. */
  vipsWithoutEndpoints(endpoints: ProxiedEndpoints | undefined): readonly Ip[] | undefined {
    if (!this.isLasting) return [];
    if (endpoints === undefined) return undefined;
    const synced = typeof this.#syncedEndpoints === 'object' ? this.#syncedEndpoints : undefined;
    return this.#vipsWithoutEndpoints.of([endpoints, synced], () => endpoints.vipsWithoutEndpoints(synced));
  }

  async check({ endpoints, isStillUsed, isUrgent }: Situation): Promise<void> {
    const { now, queryHealth, hasOtherProxy } = this.#options;
    const wasDown = this.#since !== undefined;
    const { hasProxy } = this.#kubeProxy;
    this.#isHealthy &&= hasProxy;
    // A check right after a change shows whether kube-proxy was still there to see it.
    const hasChanged = endpoints !== undefined && endpoints !== this.#syncedEndpoints;
    const isDue = isUrgent || hasChanged || now() >= this.#checkAt;
    if (!wasDown && !(hasProxy && isDue)) return;
    this.#checkAt = after(now(), CHECK_EVERY_MS);
    const health = await queryHealth();
    const hasSynced = wasDown && health !== 'absent' && (await this.#hasSyncedAgain());
    // A kube-proxy that crashes again and again answers for a moment, but never writes its rules.
    this.#isHealthy = health === 'healthy' && !(wasDown && this.#kubeProxy.rules === 'unwritten');
    const isReplaced = health === 'absent' && (hasOtherProxy() || !(hasProxy || isStillUsed));
    this.#since = this.#isHealthy || isReplaced ? undefined : (this.#since ?? now());
    if (this.#since === undefined) [this.#isStale, this.#lastSync] = [false, undefined];
    if (endpoints === undefined) return;
    const isAsSaved = typeof this.#syncedEndpoints === 'number' && this.#syncedEndpoints === endpoints.digest;
    if (this.#since === undefined || hasSynced || isAsSaved) this.#syncedEndpoints = endpoints;
    const synced = this.#syncedEndpoints;
    this.#isStale = typeof synced !== 'object' || (synced !== endpoints && endpoints.breaksRulesFor(synced));
  }

  /** kube-proxy also calls itself unhealthy if only one IP family fails, and goes on writing the rules of the other. */
  async #hasSyncedAgain(): Promise<boolean> {
    await this.#kubeProxy.refresh(SCRAPE_EVERY_MS, false);
    const before = this.#lastSync;
    this.#lastSync = this.#options.lastProxySync();
    return this.#lastSync > (before ?? this.#lastSync);
  }
}
