import type { NamedReport } from '../../iface/io/layer2-driver.ts';
import type { EventName } from '../../lib/log/log-events.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { TokenBucket } from '../../lib/token-bucket.ts';
import { bootTimeMs } from '../../sys/clock.ts';

/**
 * Logs what happens to addresses, one line each. A NIC that flaps with thousands of addresses would fill the journal: beyond
 * a burst and a rate, lbd counts lines by their kind and writes one summary.
 */
const LINES_BURST = 10_000;
const LINES_PER_S = 1_000;
const SUMMARY_MS = 1_000;
/** Reports that are normal operation, logged as `info`. */
const QUIET: ReadonlySet<string> = new Set(['held', 'dropped']);

export class ReportLog {
  readonly #logger: Logger;
  readonly #budget = new TokenBucket(LINES_PER_S, LINES_BURST);
  #left = new Map<EventName, number>();
  #timer: NodeJS.Timeout | undefined;

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  /** `member` is the name of the other host in the report, if that host is a member of the gossip. */
  write({ report, ...named }: NamedReport, member: string | undefined): void {
    const { kind, ...about } = report;
    const level = QUIET.has(kind) || member !== undefined ? 'info' : 'warn';
    this.#line(level, { ...about, ...(member === undefined ? {} : { member }), ...named }, `address.${kind}`);
  }

  /** Writes the last summary. */
  close(): void {
    clearTimeout(this.#timer);
    if (this.#left.size > 0) this.#summarise();
  }

  #line(level: 'info' | 'warn', fields: Readonly<Record<string, unknown>>, event: EventName): void {
    if (this.#budget.take(1, bootTimeMs()) === 1) return this.#logger[level](fields, event);
    this.#left.set(event, (this.#left.get(event) ?? 0) + 1);
    this.#timer ??= setTimeout(() => this.#summarise(), SUMMARY_MS).unref();
  }

  #summarise(): void {
    this.#timer = undefined;
    this.#logger.warn({ counts: Object.fromEntries(this.#left) }, 'address.more');
    this.#left = new Map();
  }
}
