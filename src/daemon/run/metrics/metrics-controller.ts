import type { MetricsConfig } from '../../../config/types.ts';
import type { AddressStatus } from '../../../iface/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { ownLoopTurn } from '../../../sys/time-slices.ts';
import { problemIf } from '../../messages/problems/problem.ts';
import { RuntimeMonitor } from '../../state/runtime-monitor.ts';
import { collectMetrics, type MetricSources } from '../../status/metrics.ts';
import { formatMetrics, METRICS_CONTENT_TYPE } from '../../status/metrics-text.ts';
import type { Problem } from '../../types.ts';
import { type Handler, type HttpResponse, MetricsServer, PLAIN_TEXT } from './metrics-server.ts';
import { type ReadinessSources, unreadyReasons } from './readiness.ts';

/** How long the responses of `/metrics` and `/readyz` are cached. */
const CACHE_MS = 200;

type OwnMetricSources = 'runtime' | 'addressEvents' | 'announcements' | 'problems';

export type MetricsControllerOptions = {
  readonly listen: NonNullable<MetricsConfig['listen']>;
  readonly logger: Logger;
  /** Returns the current state of the daemon for a scrape. */
  readonly sources: () => Promise<Omit<MetricSources, OwnMetricSources>>;
  /** Resolves with the problems in the status, which may be a few seconds old. */
  readonly problems: () => Promise<readonly Problem[]>;
  readonly readiness: () => ReadinessSources;
  /** Additional routes to serve on the metrics port. */
  readonly paths?: Readonly<Record<string, Handler>> | undefined;
};

/** Serves `/metrics`, `/healthz` and `/readyz`. Also owns the event loop monitor and the counters that only metrics use. */
export class MetricsController {
  readonly #runtimeMonitor = new RuntimeMonitor();
  readonly #server: MetricsServer;
  readonly #vipEventCounts = new Map<string, number>();
  readonly #announcements = new AnnouncementCounter();

  constructor(options: MetricsControllerOptions) {
    const { listen, logger, sources, problems, readiness, paths } = options;
    const metrics = async (): Promise<HttpResponse> => {
      const currentProblems = await problems();
      const snapshot = await sources();
      await ownLoopTurn();
      const all = collectMetrics({
        ...snapshot,
        problems: currentProblems,
        runtime: this.#runtimeMonitor.figures(),
        addressEvents: this.#vipEventCounts,
        announcements: this.#announcements.total(snapshot.addresses),
      });
      return { status: 200, type: METRICS_CONTENT_TYPE, body: formatMetrics(all) };
    };
    this.#server = new MetricsServer({
      ...listen,
      logger,
      paths: {
        '/metrics': cacheFor(CACHE_MS, metrics),
        '/healthz': () => OK_RESPONSE,
        '/readyz': cacheFor(CACHE_MS, () => readyzResponse(readiness())),
        ...paths,
      },
    });
  }

  start(): void {
    this.#server.start();
  }

  problems(): readonly Problem[] {
    return problemIf('metrics-port', this.#server.problem, {});
  }

  /** Counts a VIP event. `event` becomes a label, so it must come from a small fixed set. */
  count(event: string): void {
    this.#vipEventCounts.set(event, (this.#vipEventCounts.get(event) ?? 0) + 1);
  }

  async close(): Promise<void> {
    this.#runtimeMonitor.close();
    await this.#server.close();
  }
}

const OK_RESPONSE: HttpResponse = { status: 200, type: PLAIN_TEXT, body: 'ok\n' };

/** The response to `GET /readyz`: 200, or 503 with one line per reason why this host is not ready. */
export function readyzResponse(sources: ReadinessSources): HttpResponse {
  const reasons = unreadyReasons(sources);
  return reasons.length === 0
    ? OK_RESPONSE
    : { ...OK_RESPONSE, status: 503, body: `${reasons.join('\n')}\n` };
}

/** Sums the gratuitous ARP and NDP announcements of all VIPs into a counter that does not drop when a VIP is removed. */
export class AnnouncementCounter {
  #total = 0;
  /** The announcement count of each VIP at the last call of `total()`. Bounded by this host's VIPs. */
  #lastCountByVip: ReadonlyMap<Ip, number> = new Map();

  /** The number of announcements sent since startup. Misses the last ones of a VIP that was removed since the previous call. */
  total(addresses: readonly AddressStatus[]): number {
    for (const { ip, announcements } of addresses) {
      const before = this.#lastCountByVip.get(ip) ?? 0;
      this.#total += announcements >= before ? announcements - before : announcements;
    }
    this.#lastCountByVip = new Map(addresses.map(({ ip, announcements }) => [ip, announcements]));
    return this.#total;
  }
}

/** Caches the result of an expensive `compute` for `intervalMs`, however many callers there are. */
export function cacheFor<T>(
  intervalMs: number,
  compute: () => T,
  now: () => number = () => performance.now(),
): () => T {
  let last: { readonly value: T; readonly atMs: number } | undefined;
  return () => {
    const nowMs = now();
    if (last === undefined || nowMs - last.atMs >= intervalMs) last = { value: compute(), atMs: nowMs };
    return last.value;
  };
}
