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
export const EVENTS_MAX = 4_096;
export const BYTES_MAX = 2 << 20;
export const DEBUG_MAX = 512;
const TEXT_MAX = 2_000;
/** A failover of a thousand VIPs logs thousands of events at once. They are queued, and this many are formatted per event loop turn. */
export const EVENTS_PER_TURN = 64;
/** If more events are queued, the oldest are formatted synchronously. Enough for a failover of 10,000 VIPs. */
export const WAITING_MAX = 20_000;

/** Memory overhead of an event, of each of its lists, and of each string. Measured with Node 26. */
const EVENT_BYTES = 250;
const LIST_BYTES = 32;
const TEXT_BYTES = 24;

type Severity = EventsDocument['events'][number]['severity'];
type Remembered = EventGroup & { readonly id: number; readonly severity: Severity; bytes: number };

export type LatestEvent = Pick<EventsDocument['events'][number], 'id' | 'agoMs' | 'severity' | 'text'>;

type Fields = Readonly<Record<string, unknown>>;

type Waiting = {
  readonly severity: Severity;
  readonly event: string;
  readonly fields: Fields;
  readonly subjects: LogSubjects;
  readonly atMs: number;
};

export class EventMemory {
  readonly #now: () => Instant;
  readonly #start: string;
  readonly #beganAt: Instant;
  #waiting: Waiting[] = [];
  #turn: NodeJS.Immediate | undefined;
  #events: Remembered[] = [];
  /** The last event of each name. Later events that differ only in their address are merged into it. */
  readonly #open = new Map<string, Remembered>();
  #last = 0;
  #bytes = 0;
  #debug = 0;

  /** `start` is an ID that is unique to this run of lbd. */
  constructor(now: () => Instant, start: string) {
    this.#now = now;
    this.#beganAt = now();
    this.#start = start;
  }

  add(
    level: LogLevel,
    event: string,
    fields: Fields,
    subjects: LogSubjects = subjectsOf(event, fields),
  ): void {
    const { agoMs } = fields;
    const atMs = this.#now() - (typeof agoMs === 'number' ? agoMs : 0);
    const severity = level === 'warn' ? 'warning' : level;
    if (this.#waiting.length >= WAITING_MAX) this.#takeIn(EVENTS_PER_TURN);
    this.#waiting.push({ severity, event, fields, subjects, atMs });
    this.#turn ??= setImmediate(() => this.#takeTurn());
  }

  #takeTurn(): void {
    this.#takeIn(EVENTS_PER_TURN);
    this.#turn = this.#waiting.length > 0 ? setImmediate(() => this.#takeTurn()) : undefined;
  }

  #takeIn(count: number): void {
    for (const waiting of this.#waiting.splice(0, count)) this.#remember(waiting);
  }

  #remember({ severity, event, fields, subjects, atMs }: Waiting): void {
    const text = sentenceOf(event, fields).slice(0, TEXT_MAX);
    const group = newGroup(event, severity, atMs, text, subjects);
    const open = this.#open.get(event);
    if (open !== undefined && tryMerge(open, group)) {
      const more = bytesOf(subjects);
      open.bytes += more;
      this.#bytes += more;
    } else
      this.#keep({
        ...group,
        severity,
        id: this.#last + 1,
        bytes: EVENT_BYTES + text.length + bytesOf(subjects),
      });
    while (this.#events.length > EVENTS_MAX || this.#bytes > BYTES_MAX) this.#forget(0);
  }

  #keep(event: Remembered): void {
    this.#last = event.id;
    this.#events.push(event);
    this.#open.set(event.event, event);
    this.#bytes += event.bytes;
    if (event.severity === 'debug' && ++this.#debug > DEBUG_MAX) {
      this.#forget(this.#events.findIndex((each) => each.severity === 'debug'));
    }
  }

  /** The events after `afterId`, oldest first. A non-empty `about` selects events by address, Service or host. */
  document(host: string, afterId: number, about: readonly string[] = []): EventsDocument {
    this.#takeIn(this.#waiting.length);
    const now = this.#now();
    // Readers poll only for later IDs, so they would miss addresses merged into an event that they have read.
    this.#open.clear();
    const known =
      about.length === 0 ? this.#events : eventsAbout(about, this.#events, ({ subjects }) => subjects);
    const events = known
      .filter(({ id }) => id > afterId)
      .map((group) => {
        const { id, atMs, severity, event, subjects } = group;
        return {
          id,
          agoMs: Math.round(now - atMs),
          severity,
          event,
          text: groupText(group, about),
          ...subjects,
        };
      })
      // Sort by time, because VIP moves are logged a moment after they happen.
      .sort((left, right) => right.agoMs - left.agoMs);
    const forgotten = this.#last - this.#events.length;
    const reachesMs = Math.round(now - (forgotten > 0 ? (this.#events[0]?.atMs ?? now) : this.#beganAt));
    return { version: 1, host, start: this.#start, next: this.#last, forgotten, reachesMs, events };
  }

  /** The last events with these names, the newest first. */
  latest(names: ReadonlySet<string>, most: number): readonly LatestEvent[] {
    this.#takeIn(this.#waiting.length);
    const now = this.#now();
    return this.#events
      .filter(({ event }) => names.has(event))
      .map((group) => {
        const { id, atMs, severity } = group;
        return { id, agoMs: Math.round(now - atMs), severity, text: groupText(group, []) };
      })
      .sort((left, right) => left.agoMs - right.agoMs)
      .slice(0, most);
  }

  #forget(index: number): void {
    const [event] = index === 0 ? [this.#events.shift()] : this.#events.splice(index, 1);
    if (event === undefined) return;
    if (this.#open.get(event.event) === event) this.#open.delete(event.event);
    this.#bytes -= event.bytes;
    if (event.severity === 'debug') this.#debug -= 1;
  }
}

function bytesOf({ addresses = [], services = [], members = [] }: LogSubjects): number {
  let bytes = 0;
  for (const list of [addresses, services, members]) {
    if (list.length > 0) bytes += LIST_BYTES;
    for (const text of list) bytes += TEXT_BYTES + text.length;
  }
  return bytes;
}
