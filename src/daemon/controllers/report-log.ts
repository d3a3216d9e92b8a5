/**
 * Logs one line each time a layer 2 VIP is added, removed, repaired or in conflict. A flapping NIC with thousands of VIPs would fill
 * the journal, so lines beyond a rate limit are counted by kind and summarized.
 */

import type { Acquisition } from '../../election/types.ts';
import type { NamedReport } from '../../iface/io/layer2-driver.ts';
import type { EventName } from '../../lib/log/log-events.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { TokenBucket } from '../../lib/token-bucket.ts';
import { bootTimeMs } from '../../sys/clock.ts';

const LINES_BURST = 10_000;
const LINES_PER_S = 1_000;
const SUMMARY_DELAY_MS = 1_000;
/** The kinds of VIP reports that are normal operation and logged as `info`: a VIP was added or removed. */
const INFO_REPORTS: ReadonlySet<string> = new Set(['held', 'dropped']);

export class ReportLog {
  readonly #logger: Logger;
  readonly #lineBudget = new TokenBucket(LINES_PER_S, LINES_BURST);
  #suppressedCounts = new Map<EventName, number>();
  #summaryTimer: NodeJS.Timeout | undefined;

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  /** Logs what happened to a VIP. For an address conflict, `member` names the other machine if it is an lbd host. */
  write({ report, entry, ...details }: NamedReport, member: string | undefined): void {
    const { kind, ...fields } = report;
    if (kind === 'add-failed') return this.#logger.problemsChanged();
    const level = INFO_REPORTS.has(kind) || member !== undefined ? 'info' : 'warn';
    const line = {
      ...fields,
      ...(member === undefined ? {} : { member }),
      ...details,
      ...(entry && { entry: loggedAcquisition(entry) }),
    };
    this.#logLine(level, line, `address.${kind}`);
  }

  /** Logs how many lines the rate limit has suppressed since the last summary, if any. */
  close(): void {
    clearTimeout(this.#summaryTimer);
    if (this.#suppressedCounts.size > 0) this.#summarise();
  }

  #logLine(level: 'info' | 'warn', fields: Readonly<Record<string, unknown>>, event: EventName): void {
    if (this.#lineBudget.take(1, bootTimeMs()) === 1) return this.#logger[level](fields, event);
    this.#suppressedCounts.set(event, (this.#suppressedCounts.get(event) ?? 0) + 1);
    this.#summaryTimer ??= setTimeout(() => this.#summarise(), SUMMARY_DELAY_MS).unref();
  }

  #summarise(): void {
    this.#summaryTimer = undefined;
    this.#logger.warn({ counts: Object.fromEntries(this.#suppressedCounts) }, 'address.more');
    this.#suppressedCounts = new Map();
  }
}

/** Formats how this host acquired a VIP for the log, whose field names are released and differ from the internal ones. */
function loggedAcquisition(acquisition: Acquisition): object {
  if (acquisition.kind !== 'take-over') return acquisition;
  return { kind: acquisition.kind, predecessor: acquisition.previousOwner };
}
