import { grantIn } from '../../ipam/grant.ts';
import { sourceIn } from '../../ipam/source-record.ts';
import {
  ALLOCATED,
  type Condition,
  type ConditionChanges,
  type ConditionType,
  type Service,
  type ServiceKey,
} from '../../kube/types.ts';
import { fairOrder } from '../../lib/fair-share.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { after, earliest, exponentialBackoffMs, type Instant, instant, NEVER } from '../../lib/time.ts';
import { runInSlices } from '../../sys/in-turns.ts';
import type { WriteOutcome } from './allocation/status-writes.ts';

/**
 * Keeps the conditions of Services up to date. Level-triggered: each pass compares all Services, and so retries whatever still
 * differs. Writes are rate limited by kind:
 *
 *   at once              a condition is added or removed, or its reason, grant or source changes; Announced becomes True
 *   one per second       Announced names another host, or none
 *   every 5 minutes      only the message of Allocated changes (per Service)
 */

/** Kept low, so that thousands of new Services put little load on the API server and on hosts with older versions. */
const MOST_AT_ONCE = 8;
/** The minimum interval between passes. Comparing thousands of Services takes milliseconds. */
const COMPARE_PAUSE_MS = 200;
/** Compare at this interval even without a change: no event signals that the election knows all owners. */
const COMPARE_AGAIN_MS = 10_000;
const MOVE_PAUSE_MS = 1_000;
const SENTENCE_PAUSE_MS = 300_000;
const RETRY_FIRST_MS = 1_000;
const RETRY_LAST_MS = 600_000;
/** Retry delay after a write found the Service changed or deleted. The watch normally delivers that much sooner. */
const RECHECK_MS = 5_000;

export type ConditionSource = {
  readonly services: ReadonlyMap<ServiceKey, Service>;
  /** The desired conditions, as the same object while they are unchanged. Undefined leaves them as they are. */
  readonly wanted: (service: Service) => ConditionChanges | undefined;
};

export type ConditionWriterOptions = {
  /** Returns undefined while this host is not the allocator, or does not know all owners. */
  readonly source: () => ConditionSource | undefined;
  readonly write: (service: Service, conditions: ConditionChanges) => Promise<WriteOutcome>;
  readonly logger: Pick<Logger, 'warn'>;
  readonly now: () => Instant;
};

type Due = { readonly service: Service; readonly changes: ConditionChanges };
type Pause = {
  readonly service: Service;
  /** Consecutive failures; 0 if the write only hit an outdated version of the Service. */
  readonly failures: number;
  readonly until: Instant;
  /** The backoff must run in full: the API server sent `Retry-After`, or an earlier backoff was already cut short. */
  readonly isFixed: boolean;
};
type Pace = 'now' | 'move' | 'sentence';

export class ConditionWriter {
  readonly #options: ConditionWriterOptions;
  /** The writes to send, with the next one last. */
  #due: Due[] = [];
  readonly #writing = new Set<ServiceKey>();
  /** When each Service's Allocated condition was last written. Bounded by the number of Services. */
  readonly #written = new Map<ServiceKey, Instant>();
  readonly #pauses = new Map<ServiceKey, Pause>();
  /** When this host became the allocator. The previous allocator may have written a message just before. */
  #since: Instant | undefined;
  #comparedAt = instant(0);
  #movedAt = instant(0);
  #timer: NodeJS.Timeout | undefined;
  #timerAt: Instant = NEVER;
  #isComparing = false;
  /** Services whose conditions were found to match these desired ones, so that they need no comparison. */
  readonly #fitting = new WeakMap<Service, ConditionChanges>();
  #isClosed = false;

  constructor(options: ConditionWriterOptions) {
    this.#options = options;
  }

  /** Call this after any change that may affect conditions. */
  schedule(): void {
    this.#scheduleAt(after(this.#comparedAt, COMPARE_PAUSE_MS));
  }

  /** The API server is reachable again: cuts short the first backoff of each Service, unless the server requested it. */
  serverRecovered(): void {
    const until = this.#options.now();
    for (const [key, pause] of this.#pauses)
      if (!pause.isFixed) this.#pauses.set(key, { ...pause, until, isFixed: true });
    this.schedule();
  }

  close(): void {
    this.#isClosed = true;
    this.#due = [];
    clearTimeout(this.#timer);
  }

  #scheduleAt(at: Instant): void {
    if (this.#isClosed || at >= this.#timerAt) return;
    clearTimeout(this.#timer);
    this.#timerAt = at;
    this.#timer = setTimeout(
      () => {
        this.#timerAt = NEVER;
        if (this.#isComparing) this.#scheduleAt(after(this.#options.now(), COMPARE_PAUSE_MS));
        else void this.#compareNow();
      },
      Math.max(0, at - this.#options.now()),
    );
  }

  async #compareNow(): Promise<void> {
    this.#isComparing = true;
    try {
      await runInSlices(this.#compare());
    } finally {
      this.#isComparing = false;
    }
  }

  *#compare(): Generator<void> {
    const now = this.#options.now();
    this.#comparedAt = now;
    this.#due = [];
    const source = this.#options.source();
    if (source === undefined) {
      this.#since = undefined;
      this.#written.clear();
      this.#pauses.clear();
      this.#scheduleAt(after(now, COMPARE_AGAIN_MS));
      return;
    }
    this.#since ??= now;
    for (const map of [this.#written, this.#pauses])
      for (const key of map.keys()) if (!source.services.has(key)) map.delete(key);
    let next = after(now, COMPARE_AGAIN_MS);
    const due: Due[] = [];
    for (const service of source.services.values()) {
      yield;
      const wanted = this.#writing.has(service.key) ? undefined : source.wanted(service);
      if (wanted === undefined || this.#fitting.get(service) === wanted) continue;
      const paces = pacesOf(service, wanted);
      if (paces.length === 0) {
        this.#fitting.set(service, wanted);
        continue;
      }
      const dueAt = this.#dueAt(service, paces, now);
      next = earliest(next, dueAt > now ? dueAt : NEVER);
      if (dueAt > now) continue;
      if (paces.every(([, pace]) => pace !== 'now') && paces.some(([, pace]) => pace === 'move'))
        this.#movedAt = now;
      const types = paces.filter(([, pace]) => pace !== 'sentence' || this.#sentenceAt(service) <= now);
      due.push({
        service,
        changes: Object.fromEntries(types.map(([type]) => [type, wanted[type] ?? null])),
      });
    }
    if (this.#isClosed) return;
    this.#due = fairOrder(due, ({ service }) => service.namespace).reverse();
    this.#scheduleAt(next);
    this.#writeNext();
  }

  /** The earliest time at which the rate limits allow one of the changes. */
  #dueAt(service: Service, paces: readonly (readonly [ConditionType, Pace])[], now: Instant): Instant {
    const pause = this.#pauses.get(service.key);
    if (pause !== undefined && pause.until > now && (pause.failures > 0 || pause.service === service))
      return pause.until;
    const times = paces.map(([, pace]) => {
      if (pace === 'now') return now;
      return pace === 'move' ? after(this.#movedAt, MOVE_PAUSE_MS) : this.#sentenceAt(service);
    });
    return times.reduce((first, time) => earliest(first, time), NEVER);
  }

  #sentenceAt({ key }: Service): Instant {
    return after(this.#written.get(key) ?? this.#since ?? this.#comparedAt, SENTENCE_PAUSE_MS);
  }

  #writeNext(): void {
    while (this.#writing.size < MOST_AT_ONCE) {
      const next = this.#due.pop();
      if (next === undefined) return;
      void this.#write(next);
    }
  }

  async #write({ service, changes }: Due): Promise<void> {
    const { key } = service;
    this.#writing.add(key);
    const outcome = await this.#options.write(service, changes);
    this.#writing.delete(key);
    if (this.#isClosed) return;
    const now = this.#options.now();
    if (outcome.kind === 'written') {
      this.#pauses.delete(key);
      if (ALLOCATED in changes) this.#written.set(key, now);
    } else if (outcome.kind === 'failed') {
      const before = this.#pauses.get(key);
      const { retryAfterMs } = outcome;
      const failures = (before?.failures ?? 0) + 1;
      const ownPauseMs = exponentialBackoffMs(failures, RETRY_FIRST_MS, RETRY_LAST_MS);
      const pauseMs = Math.max(ownPauseMs, Math.min(retryAfterMs ?? 0, RETRY_LAST_MS));
      const isFixed = before?.isFixed === true || retryAfterMs !== undefined;
      this.#pauses.set(key, { service, failures, until: after(now, pauseMs), isFixed });
      if (failures === 1)
        this.#options.logger.warn({ service: key, error: outcome.message }, 'conditions.write-failed');
    } else this.#pauses.set(key, { service, failures: 0, until: after(now, RECHECK_MS), isFixed: false });
    this.#writeNext();
    if (this.#due.length === 0) this.schedule();
  }
}

/** The conditions that differ from the desired ones, each with its rate limit. */
function pacesOf(service: Service, wanted: ConditionChanges): readonly (readonly [ConditionType, Pace])[] {
  const paces: (readonly [ConditionType, Pace])[] = [];
  for (const type in wanted) {
    const pace = paceOf(
      type as ConditionType,
      service.conditions?.[type as ConditionType],
      wanted[type as ConditionType],
    );
    if (pace !== undefined) paces.push([type as ConditionType, pace]);
  }
  return paces;
}

function paceOf(
  type: ConditionType,
  known: Condition | undefined,
  wanted: Condition | null | undefined,
): Pace | undefined {
  if (wanted === undefined || wanted === null) return known === undefined ? undefined : 'now';
  if (known?.status === wanted.status && known.reason === wanted.reason) {
    if (known.message === wanted.message) return undefined;
    if (type !== ALLOCATED) return 'move';
    return grantIn(known) === grantIn(wanted) && sourceIn(known) === sourceIn(wanted) ? 'sentence' : 'now';
  }
  return type === ALLOCATED || wanted.status === 'True' ? 'now' : 'move';
}
