import type { LogLevel } from '../../lib/log/log-events.ts';
import { type EventGroup, groupText, newGroup, tryMerge } from '../../lib/log/log-groups.ts';
import { sentenceOf } from '../../lib/log/log-sentence.ts';
import { eventsAbout, type LogSubjects, subjectsOf } from '../../lib/log/log-subjects.ts';
import type { Instant } from '../../lib/time.ts';
import type { EventsDocument } from '../types.ts';

/**
 * A bounded buffer of recent log events, regardless of log level, for `lbctl events` and the status page. The oldest event is dropped
 * first. Debug events have a smaller quota, because any machine can cause them by connecting to a port.
 */
export const MAX_EVENTS = 4_096;
export const MAX_BYTES = 2 << 20;
export const MAX_DEBUG_EVENTS = 512;
const MAX_TEXT_LENGTH = 2_000;
/** How many queued log events are formatted per event loop turn. A failover of a thousand VIPs logs thousands at once. */
export const EVENTS_PER_TURN = 64;
/** The most log events queued for formatting; enough for a failover of 10,000 VIPs. On overflow, the oldest are formatted at once. */
export const MAX_QUEUED_EVENTS = 20_000;

/** Memory overhead of an event, of each of its lists, and of each string. Measured with Node 26. */
const EVENT_OVERHEAD_BYTES = 250;
const LIST_OVERHEAD_BYTES = 32;
const TEXT_OVERHEAD_BYTES = 24;

type Severity = EventsDocument['events'][number]['severity'];
type StoredEvent = EventGroup & {
  readonly id: number;
  readonly severity: Severity;
  /** Later than `atMs` for a summary. The buffer has all lines that were logged since. */
  readonly loggedAtMs: number;
  bytes: number;
};

export type LatestEvent = Pick<EventsDocument['events'][number], 'id' | 'agoMs' | 'severity' | 'text'>;

type Fields = Readonly<Record<string, unknown>>;

type QueuedEvent = {
  readonly severity: Severity;
  readonly event: string;
  readonly fields: Fields;
  readonly subjects: LogSubjects;
  readonly atMs: number;
  readonly loggedAtMs: number;
};

export class EventMemory {
  readonly #now: () => Instant;
  readonly #runId: string;
  readonly #startedAt: Instant;
  #unformatted: QueuedEvent[] = [];
  #batchHandle: NodeJS.Immediate | undefined;
  #events: StoredEvent[] = [];
  /** The newest stored event for each event name. Later events that differ only in their VIP are merged into it. */
  readonly #newestByName = new Map<string, StoredEvent>();
  #lastId = 0;
  #storedBytes = 0;
  #debugCount = 0;

  /** `runId` is unique to this run of lbd. */
  constructor(now: () => Instant, runId: string) {
    this.#now = now;
    this.#startedAt = now();
    this.#runId = runId;
  }

  add(level: LogLevel, event: string, fields: Fields, subjects = subjectsOf(event, fields)): void {
    const { agoMs } = fields;
    const loggedAtMs = this.#now();
    const atMs = loggedAtMs - (typeof agoMs === 'number' ? agoMs : 0);
    const severity = level === 'warn' ? 'warning' : level;
    if (this.#unformatted.length >= MAX_QUEUED_EVENTS) this.#processQueue(EVENTS_PER_TURN);
    this.#unformatted.push({ severity, event, fields, subjects, atMs, loggedAtMs });
    this.#batchHandle ??= setImmediate(() => this.#processBatch());
  }

  #processBatch(): void {
    this.#processQueue(EVENTS_PER_TURN);
    this.#batchHandle = this.#unformatted.length > 0 ? setImmediate(() => this.#processBatch()) : undefined;
  }

  #processQueue(count: number): void {
    for (const queued of this.#unformatted.splice(0, count)) this.#store(queued);
  }

  #store({ severity, event, fields, subjects, atMs, loggedAtMs }: QueuedEvent): void {
    const text = sentenceOf(event, fields).slice(0, MAX_TEXT_LENGTH);
    const group = newGroup(event, severity, atMs, text, subjects);
    const mergeTarget = this.#newestByName.get(event);
    if (mergeTarget !== undefined && tryMerge(mergeTarget, group)) {
      const addedBytes = bytesOf(subjects);
      mergeTarget.bytes += addedBytes;
      this.#storedBytes += addedBytes;
    } else {
      const bytes = EVENT_OVERHEAD_BYTES + text.length + bytesOf(subjects);
      this.#append({ ...group, severity, id: this.#lastId + 1, loggedAtMs, bytes });
    }
    while (this.#events.length > MAX_EVENTS || this.#storedBytes > MAX_BYTES) this.#evict(0);
  }

  #append(event: StoredEvent): void {
    this.#lastId = event.id;
    this.#events.push(event);
    this.#newestByName.set(event.event, event);
    this.#storedBytes += event.bytes;
    if (event.severity === 'debug' && ++this.#debugCount > MAX_DEBUG_EVENTS) {
      this.#evict(this.#events.findIndex((each) => each.severity === 'debug'));
    }
  }

  /** The events after `afterId`, oldest first. A non-empty `searchTerms` selects events by address, Service or host. */
  document(host: string, afterId: number, searchTerms: readonly string[] = []): EventsDocument {
    this.#processQueue(this.#unformatted.length);
    const now = this.#now();
    // Never merge later events into those returned here. Clients poll only for higher IDs, so they would miss the additions.
    this.#newestByName.clear();
    const matching =
      searchTerms.length === 0
        ? this.#events
        : eventsAbout(searchTerms, this.#events, ({ subjects }) => subjects);
    const events = matching
      .filter(({ id }) => id > afterId)
      .map((group) => {
        const { id, atMs, severity, event, subjects } = group;
        const agoMs = Math.round(now - atMs);
        return { id, agoMs, severity, event, text: groupText(group, searchTerms), ...subjects };
      })
      // Sort by time, because VIP moves are logged a moment after they happen.
      .sort((left, right) => right.agoMs - left.agoMs);
    const forgotten = this.#lastId - this.#events.length;
    const reachesMs = Math.round(
      now - (forgotten > 0 ? (this.#events[0]?.loggedAtMs ?? now) : this.#startedAt),
    );
    return { version: 1, host, start: this.#runId, next: this.#lastId, forgotten, reachesMs, events };
  }

  /** The last `maxCount` events whose name is in `names`, newest first. */
  latest(names: ReadonlySet<string>, maxCount: number): readonly LatestEvent[] {
    this.#processQueue(this.#unformatted.length);
    const now = this.#now();
    return this.#events
      .filter(({ event }) => names.has(event))
      .map((group) => {
        const { id, atMs, severity } = group;
        return { id, agoMs: Math.round(now - atMs), severity, text: groupText(group, []) };
      })
      .sort((left, right) => left.agoMs - right.agoMs)
      .slice(0, maxCount);
  }

  #evict(index: number): void {
    const [event] = index === 0 ? [this.#events.shift()] : this.#events.splice(index, 1);
    if (event === undefined) return;
    if (this.#newestByName.get(event.event) === event) this.#newestByName.delete(event.event);
    this.#storedBytes -= event.bytes;
    if (event.severity === 'debug') this.#debugCount -= 1;
  }
}

function bytesOf({ addresses = [], services = [], members = [] }: LogSubjects): number {
  let bytes = 0;
  for (const list of [addresses, services, members]) {
    if (list.length > 0) bytes += LIST_OVERHEAD_BYTES;
    for (const text of list) bytes += TEXT_OVERHEAD_BYTES + text.length;
  }
  return bytes;
}
