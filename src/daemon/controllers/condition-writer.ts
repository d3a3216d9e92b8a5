/**
 * Keeps the conditions of Services up to date. Level-triggered: each pass compares the Services that have changed and those that still
 * differ. Not every change names its Services, so some passes compare all of them. Writes are rate limited by kind:
 *
 *   at once              a condition is removed or becomes True; Allocated is added, or gets another status or reason, or
 *                        its message records other ports, another pool range or another DHCP lease, or gains or loses a warning
 *   one per second       any other change to Announced or Egress, as when it names another host
 *   every 5 minutes      any other change to the message of Allocated (per Service)
 */

import {
  ALLOCATED,
  type Condition,
  type ConditionChanges,
  type ConditionType,
  type Service,
  type ServiceKey,
} from '../../kube/types.ts';
import { hasWarning, sharingRecordIn, sourceIn } from '../../lib/allocated-message.ts';
import { fairOrder } from '../../lib/fair-share.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { after, earliest, exponentialBackoffMs, type Instant, instant, NEVER } from '../../lib/time.ts';
import { runInSlices } from '../../sys/time-slices.ts';
import type { WriteOutcome } from './allocation/status-writes.ts';

/** The most condition writes in flight at once. Low, so that thousands of new Services do not overload the API server. */
const MAX_CONCURRENT_WRITES = 8;
/** The minimum interval between two comparisons of conditions. With thousands of Services, one takes milliseconds. */
const MIN_COMPARE_GAP_MS = 200;
/** How often to compare all Services without a trigger. Writes wait until all VIP owners are known, and no event signals that. */
const RESYNC_MS = 10_000;
/** With thousands of Services, that interval grows: to a minute with 10,000. */
const RESYNC_MS_PER_SERVICE = 6;
/** The minimum interval between two comparisons of all Services, per Service. So they take the same share of CPU time in any cluster. */
const MIN_RESYNC_MS_PER_SERVICE = 2;
const MOVE_WRITE_GAP_MS = 1_000;
const MESSAGE_WRITE_GAP_MS = 300_000;
const MIN_RETRY_MS = 1_000;
const MAX_RETRY_MS = 600_000;
/** Retry delay after a write found the Service changed or deleted. The watch normally delivers that change much sooner. */
const STALE_WRITE_RETRY_MS = 5_000;

export type ConditionSource = {
  readonly services: ReadonlyMap<ServiceKey, Service>;
  /** The Services for which something has changed since the previous source. Default: all. */
  readonly changed?: Iterable<ServiceKey> | undefined;
  /** Returns a Service's desired conditions, or undefined to leave them as they are. An unchanged result is the same object. */
  readonly conditionsOf: (service: Service) => ConditionChanges | undefined;
};

export type ConditionWriterOptions = {
  /** The Services and their desired conditions. Undefined while this host is not the allocator or does not know all VIP owners. */
  readonly source: () => ConditionSource | undefined;
  readonly write: (service: Service, conditions: ConditionChanges) => Promise<WriteOutcome>;
  readonly logger: Pick<Logger, 'warn'>;
  readonly now: () => Instant;
};

type DueWrite = { readonly service: Service; readonly changes: ConditionChanges };
type Backoff = {
  readonly service: Service;
  /** Consecutive failures; 0 if the write only hit an outdated version of the Service. */
  readonly failures: number;
  readonly until: Instant;
  /** This backoff must not end early when the API server recovers. Set by `Retry-After`, and after one early retry. */
  readonly forbidsEarlyRetry: boolean;
};
type WriteUrgency = 'now' | 'move' | 'message';

export class ConditionWriter {
  readonly #options: ConditionWriterOptions;
  /** The condition writes that wait to be sent, in reverse order: the next one is last. */
  #dueWrites: DueWrite[] = [];
  readonly #writesInFlight = new Set<ServiceKey>();
  /** When each Service's Allocated condition was last written. Bounded by the number of Services. */
  readonly #lastWriteAt = new Map<ServiceKey, Instant>();
  readonly #backoffs = new Map<ServiceKey, Backoff>();
  /** When this host became the allocator. Rate limits count from here, because the previous allocator may have just written. */
  #allocatorSince: Instant | undefined;
  #comparedAt = instant(0);
  /** When all Services must be compared again. */
  #resyncAt = instant(0);
  #earliestResyncAt = instant(0);
  /** The Services that the next pass compares in any case, such as those whose conditions differed in the last one. */
  #pending = new Set<ServiceKey>();
  #moveWrittenAt = instant(0);
  #compareTimer: NodeJS.Timeout | undefined;
  #nextCompareAt: Instant = NEVER;
  #isComparing = false;
  /** For each Service object that is up to date, the desired conditions that it matched. Saves comparing them again. */
  readonly #matchedConditions = new WeakMap<Service, ConditionChanges>();
  #isClosed = false;

  constructor(options: ConditionWriterOptions) {
    this.#options = options;
  }

  /** Call this after a change that may affect any Service. In a large cluster, `first` and the changed Services do not wait for the others. */
  schedule(first: Iterable<ServiceKey> = []): void {
    for (const key of first) this.#pending.add(key);
    this.#resyncAt = this.#earliestResyncAt;
    this.scheduleChanged();
  }

  /** Call this after a change that affects only the Services that the source reports as changed. */
  scheduleChanged(): void {
    this.#scheduleAt(after(this.#comparedAt, MIN_COMPARE_GAP_MS));
  }

  /** Retries failed writes at once, because the API server is back. Each Service gets one such retry. `Retry-After` still applies. */
  serverRecovered(): void {
    const until = this.#options.now();
    for (const [key, backoff] of this.#backoffs)
      if (!backoff.forbidsEarlyRetry) this.#backoffs.set(key, { ...backoff, until, forbidsEarlyRetry: true });
    this.schedule();
  }

  close(): void {
    this.#isClosed = true;
    this.#dueWrites = [];
    clearTimeout(this.#compareTimer);
  }

  #scheduleAt(at: Instant): void {
    if (this.#isClosed || at >= this.#nextCompareAt) return;
    clearTimeout(this.#compareTimer);
    this.#nextCompareAt = at;
    this.#compareTimer = setTimeout(
      () => {
        this.#nextCompareAt = NEVER;
        if (this.#isComparing) this.#scheduleAt(after(this.#options.now(), MIN_COMPARE_GAP_MS));
        else void this.#compareNow();
      },
      Math.max(0, at - this.#options.now()),
    );
  }

  async #compareNow(): Promise<void> {
    this.#isComparing = true;
    try {
      await runInSlices(this.#findDueWrites());
    } finally {
      this.#isComparing = false;
    }
  }

  *#findDueWrites(): Generator<void> {
    const now = this.#options.now();
    this.#comparedAt = now;
    this.#dueWrites = [];
    const source = this.#options.source();
    const pending = this.#pending;
    this.#pending = new Set();
    if (source === undefined) {
      this.#resyncAt = this.#earliestResyncAt = instant(0);
      this.#allocatorSince = undefined;
      this.#lastWriteAt.clear();
      this.#backoffs.clear();
      this.#scheduleAt(after(now, RESYNC_MS));
      return;
    }
    this.#allocatorSince ??= now;
    const changed = now < this.#resyncAt ? source.changed : undefined;
    if (changed === undefined) {
      const { size } = source.services;
      this.#earliestResyncAt = after(now, MIN_RESYNC_MS_PER_SERVICE * size);
      this.#resyncAt = after(now, Math.max(RESYNC_MS, RESYNC_MS_PER_SERVICE * size));
      for (const map of [this.#lastWriteAt, this.#backoffs])
        for (const key of map.keys()) if (!source.services.has(key)) map.delete(key);
    }
    let next: Instant = NEVER;
    const due: DueWrite[] = [];
    for (const key of changed === undefined ? source.services.keys() : new Set([...pending, ...changed])) {
      yield;
      const service = source.services.get(key);
      if (service === undefined) {
        for (const map of [this.#lastWriteAt, this.#backoffs]) map.delete(key);
        continue;
      }
      const wanted = this.#writesInFlight.has(key) ? undefined : source.conditionsOf(service);
      if (wanted !== undefined && this.#matchedConditions.get(service) === wanted) continue;
      const limits = wanted && differencesOf(service, wanted);
      if (wanted !== undefined && limits?.length === 0) {
        this.#matchedConditions.set(service, wanted);
        continue;
      }
      this.#pending.add(key);
      if (wanted === undefined || limits === undefined) continue;
      const dueAt = this.#dueAt(service, limits, now);
      next = earliest(next, dueAt > now ? dueAt : NEVER);
      if (dueAt > now) continue;
      if (limits.every(([, limit]) => limit !== 'now') && limits.some(([, limit]) => limit === 'move'))
        this.#moveWrittenAt = now;
      const types = limits.filter(([, limit]) => limit !== 'message' || this.#messageDueAt(service) <= now);
      due.push({ service, changes: Object.fromEntries(types.map(([type]) => [type, wanted[type] ?? null])) });
    }
    if (this.#isClosed) return;
    this.#dueWrites = fairOrder(due, ({ service }) => service.namespace).reverse();
    this.#scheduleAt(earliest(next, this.#resyncAt));
    this.#writeNext();
  }

  /** When the Service's conditions may next be written, given its backoff and the rate limits. */
  #dueAt(
    service: Service,
    limits: readonly (readonly [ConditionType, WriteUrgency])[],
    now: Instant,
  ): Instant {
    const backoff = this.#backoffs.get(service.key);
    if (backoff !== undefined && backoff.until > now && (backoff.failures > 0 || backoff.service === service))
      return backoff.until;
    const times = limits.map(([, limit]) => {
      if (limit === 'now') return now;
      return limit === 'move' ? after(this.#moveWrittenAt, MOVE_WRITE_GAP_MS) : this.#messageDueAt(service);
    });
    return times.reduce((first, time) => earliest(first, time), NEVER);
  }

  #messageDueAt({ key }: Service): Instant {
    return after(
      this.#lastWriteAt.get(key) ?? this.#allocatorSince ?? this.#comparedAt,
      MESSAGE_WRITE_GAP_MS,
    );
  }

  #writeNext(): void {
    while (this.#writesInFlight.size < MAX_CONCURRENT_WRITES) {
      const next = this.#dueWrites.pop();
      if (next === undefined) return;
      void this.#write(next);
    }
  }

  async #write({ service, changes }: DueWrite): Promise<void> {
    const { key } = service;
    this.#writesInFlight.add(key);
    const outcome = await this.#options.write(service, changes);
    this.#writesInFlight.delete(key);
    if (this.#isClosed) return;
    const now = this.#options.now();
    if (outcome.kind === 'written') {
      this.#backoffs.delete(key);
      if (ALLOCATED in changes) this.#lastWriteAt.set(key, now);
    } else if (outcome.kind === 'failed') {
      const before = this.#backoffs.get(key);
      const { retryAfterMs } = outcome;
      const failures = (before?.failures ?? 0) + 1;
      const backoffMs = exponentialBackoffMs(failures, MIN_RETRY_MS, MAX_RETRY_MS);
      const delayMs = Math.max(backoffMs, Math.min(retryAfterMs ?? 0, MAX_RETRY_MS));
      const forbidsEarlyRetry = before?.forbidsEarlyRetry === true || retryAfterMs !== undefined;
      this.#backoffs.set(key, { service, failures, until: after(now, delayMs), forbidsEarlyRetry });
      if (failures === 1)
        this.#options.logger.warn({ service: key, error: outcome.message }, 'conditions.write-failed');
    } else
      this.#backoffs.set(key, {
        service,
        failures: 0,
        until: after(now, STALE_WRITE_RETRY_MS),
        forbidsEarlyRetry: false,
      });
    this.#writeNext();
    if (this.#dueWrites.length === 0) this.scheduleChanged();
  }
}

/** The conditions that differ from the desired ones, each with its rate limit. */
function differencesOf(
  service: Service,
  wanted: ConditionChanges,
): readonly (readonly [ConditionType, WriteUrgency])[] {
  const limits: (readonly [ConditionType, WriteUrgency])[] = [];
  for (const type in wanted) {
    const limit = rateLimitOf(
      type as ConditionType,
      service.conditions?.[type as ConditionType],
      wanted[type as ConditionType],
    );
    if (limit !== undefined) limits.push([type as ConditionType, limit]);
  }
  return limits;
}

function rateLimitOf(
  type: ConditionType,
  current: Condition | undefined,
  wanted: Condition | null | undefined,
): WriteUrgency | undefined {
  if (wanted === undefined || wanted === null) return current === undefined ? undefined : 'now';
  if (current?.status === wanted.status && current.reason === wanted.reason) {
    if (current.message === wanted.message) return undefined;
    if (type !== ALLOCATED) return 'move';
    // A reason such as `TakenOver` stays when a warning appears, so only the message shows the warning.
    const parts = [sharingRecordIn, sourceIn, hasWarning];
    return parts.every((partOf) => partOf(current) === partOf(wanted)) ? 'message' : 'now';
  }
  return type === ALLOCATED || wanted.status === 'True' ? 'now' : 'move';
}
