import type { MetricsConfig } from '../../../config/types.ts';
import type { AddressStatus } from '../../../iface/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { ownTurn } from '../../../sys/in-turns.ts';
import { RuntimeMonitor } from '../../state/runtime-monitor.ts';
import { collectMetrics, type MetricSources } from '../../status/metrics.ts';
import { formatMetrics, METRICS_CONTENT_TYPE } from '../../status/metrics-text.ts';
import type { Problem } from '../../types.ts';
import { type Answer, type Handler, MetricsServer, PLAIN_TEXT } from './metrics-server.ts';
import { type ReadinessSources, unreadyReasons } from './readiness.ts';

/** Requests this soon after the last one get the same answer. */
const FRESH_MS = 200;

type Counted = 'runtime' | 'addressEvents' | 'announcements' | 'problems';

export type MetricsServiceOptions = {
  readonly listen: NonNullable<MetricsConfig['listen']>;
  readonly logger: Logger;
  /** The snapshots, at the time of a scrape. */
  readonly sources: () => Promise<Omit<MetricSources, Counted>>;
  /** Resolves with what status lists, maybe some seconds ago. */
  readonly problems: () => Promise<readonly Problem[]>;
  readonly readiness: () => ReadinessSources;
  /** What else the port answers. */
  readonly paths?: Readonly<Record<string, Handler>> | undefined;
};

/** The parts that only metrics need: the server, the measurement of the event loop, and totals that nothing else keeps. */
export class MetricsService {
  readonly problemCode = 'metrics-port';
  readonly #runtime = new RuntimeMonitor();
  readonly #server: MetricsServer;
  readonly #addressEvents = new Map<string, number>();
  readonly #announcements = new Announcements();

  constructor(options: MetricsServiceOptions) {
    const { listen, logger, sources, problems, readiness, paths } = options;
    const metrics = async (): Promise<Answer> => {
      const listed = await problems();
      const known = await sources();
      await ownTurn();
      const all = collectMetrics({
        ...known,
        problems: listed,
        runtime: this.#runtime.figures(),
        addressEvents: this.#addressEvents,
        announcements: this.#announcements.total(known.addresses),
      });
      return { status: 200, type: METRICS_CONTENT_TYPE, body: formatMetrics(all) };
    };
    this.#server = new MetricsServer({
      ...listen,
      logger,
      paths: {
        '/metrics': atMostEvery(FRESH_MS, metrics),
        '/healthz': () => OK,
        '/readyz': atMostEvery(FRESH_MS, () => readyAnswer(readiness())),
        ...paths,
      },
    });
  }

  start(): void {
    this.#server.start();
  }

  /** Why lbd cannot listen for Prometheus now. */
  problems(): readonly string[] {
    return this.#server.problem === undefined ? [] : [this.#server.problem];
  }

  /** Counts an event of an address. `event` must be one of a few fixed words, because it becomes a label. */
  count(event: string): void {
    this.#addressEvents.set(event, (this.#addressEvents.get(event) ?? 0) + 1);
  }

  async close(): Promise<void> {
    this.#runtime.close();
    await this.#server.close();
  }
}

const OK: Answer = { status: 200, type: PLAIN_TEXT, body: 'ok\n' };

/** `GET /readyz`: one line for each reason why this host does not serve what it should. */
export function readyAnswer(sources: ReadinessSources): Answer {
  const reasons = unreadyReasons(sources);
  return reasons.length === 0 ? OK : { ...OK, status: 503, body: `${reasons.join('\n')}\n` };
}

/** A total that never falls, although the counter of an address disappears with the address. */
export class Announcements {
  #total = 0;
  /** Bounded by the addresses of this host. */
  #last: ReadonlyMap<Ip, number> = new Map();

  /** Misses announcements since the last call for an address that is gone by now. */
  total(addresses: readonly AddressStatus[]): number {
    for (const { ip, announcements } of addresses) {
      const before = this.#last.get(ip) ?? 0;
      this.#total += announcements >= before ? announcements - before : announcements;
    }
    this.#last = new Map(addresses.map(({ ip, announcements }) => [ip, announcements]));
    return this.#total;
  }
}

/**
 * Calls `make` at most once in `intervalMs`, however many ask. Until then everybody gets the last result: it takes long to make
 * and has hardly changed.
 */
export function atMostEvery<T>(
  intervalMs: number,
  make: () => T,
  now: () => number = () => performance.now(),
): () => T {
  let last: { readonly value: T; readonly atMs: number } | undefined;
  return () => {
    const nowMs = now();
    if (last === undefined || nowMs - last.atMs >= intervalMs) last = { value: make(), atMs: nowMs };
    return last.value;
  };
}
