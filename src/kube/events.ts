/**
 * Deduplicates and rate-limits Kubernetes Events, so that flapping Services do not overload the API server. Events may be lost.
 *
 * - The queue is fair among namespaces. When it is full, the namespace with the most Events loses its oldest.
 * - A repeat within DEDUPLICATE_MS only increments the Event's `series` count, which is written at most every SERIES_UPDATE_MS.
 * - A Service's newest Event must show its state. So a repeat that follows a different Event is written anew, at most every REWRITE_AFTER_MS.
 */

import { FairQueue } from '../lib/fair-share.ts';
import { printable } from '../lib/text/printable.ts';
import type { Instant } from '../lib/time.ts';
import { after, earliest, NEVER } from '../lib/time.ts';
import type { ConfigMapEventNote, EventNote, NodeEventNote } from './types.ts';

export const MAX_QUEUED_EVENTS = 256;
export const MAX_RECENT_EVENTS = 1_024;
const DEDUPLICATE_MS = 5 * 60_000;
const SERIES_UPDATE_MS = 60_000;
const REWRITE_AFTER_MS = 10_000;
const MAX_BURST = 25;
const EVENTS_PER_S = 5;
/** Rate-limited Events are written in batches of this size. The rate stays the same, but the process wakes less often. */
const BATCH_SIZE = 20;
/** The longest message of an Event. events.k8s.io/v1 allows 1,024 bytes. */
export const MAX_NOTE_LENGTH = 1_000;

export type AnyEventNote = EventNote | NodeEventNote | ConfigMapEventNote;

/** The object that an Event is about: its `regarding` field. */
export type Subject = {
  readonly kind: 'Service' | 'Node' | 'ConfigMap';
  readonly namespace?: string;
  readonly name: string;
  readonly uid: string;
};

export function subjectOf(note: AnyEventNote): Subject {
  if ('service' in note) return { kind: 'Service', ...note.service };
  if ('configMap' in note) return { kind: 'ConfigMap', ...note.configMap };
  // Use the Node's name as its UID, as kubelet does, because "kubectl describe node" finds Events by that.
  return { kind: 'Node', name: note.node, uid: note.node };
}

/** Returns the Event's namespace: `default` for cluster-scoped objects (k8s.io/kubernetes/pkg/apis/core/validation/events.go). */
export function eventNamespace({ namespace = 'default' }: Subject): string {
  return namespace;
}

/** One API write: a new Event, or a new count for an existing one. */
export type EventWrite =
  | { readonly kind: 'create'; readonly digest: string; readonly note: AnyEventNote }
  | {
      readonly kind: 'count';
      readonly digest: string;
      readonly eventName: string;
      readonly namespace: string;
      readonly count: number;
    };

type RecentEvent = {
  readonly firstAt: Instant;
  readonly namespace: string;
  /** The name of the Event object. Undefined until the API server has created it. */
  eventName: string | undefined;
  count: number;
  countedAt: Instant;
};

type LatestEvent = { readonly digest: string; readonly note: AnyEventNote; readonly dueAt: Instant };

/** The Events that wait to be written, with the state for deduplication and rate limiting. Only this file's functions modify it. */
export type EventQueue = {
  readonly waiting: FairQueue<EventWrite>;
  /** Recent Events, oldest first, keyed by their object, reason and message, to detect repeats. */
  readonly recent: Map<string, RecentEvent>;
  /** The last Event of each Kubernetes object, by UID. If it was suppressed as a repeat, it is written later. Bounded in size. */
  readonly latest: Map<string, LatestEvent>;
  /** The earliest time at which a suppressed Event must be written. */
  dueAt: Instant;
  tokens: number;
  refilledAt: Instant;
  dropped: number;
};

export function emptyEventQueue(now: Instant): EventQueue {
  return {
    waiting: new FairQueue(),
    recent: new Map(),
    latest: new Map(),
    dueAt: NEVER,
    tokens: MAX_BURST,
    refilledAt: now,
    dropped: 0,
  };
}

/** Queues an Event, or only counts it if an identical one was offered within DEDUPLICATE_MS. */
export function offerEvent(queue: EventQueue, offered: AnyEventNote, now: Instant): void {
  const note = { ...offered, note: truncateNote(printable(offered.note)) };
  const subject = subjectOf(note);
  const { uid, name } = subject;
  const digest = JSON.stringify([uid, eventNamespace(subject), name, note.reason, note.note]);
  pruneRecent(queue, now);
  const recent = queue.recent.get(digest);
  const previous = queue.latest.get(uid);
  const isFlapping = recent !== undefined && previous !== undefined && previous.digest !== digest;
  const dueAt = isFlapping ? after(recent.firstAt, REWRITE_AFTER_MS) : NEVER;
  const isRepeated = previous?.digest === digest;
  if (!isRepeated) rememberLatest(queue, uid, { digest, note, dueAt: now < dueAt ? dueAt : NEVER });
  if (recent === undefined || now >= dueAt) return queueNewEvent(queue, digest, note, now);
  recent.count++;
  if (recent.eventName === undefined || now < after(recent.countedAt, SERIES_UPDATE_MS)) return;
  recent.countedAt = now;
  enqueue(queue, {
    kind: 'count',
    digest,
    eventName: recent.eventName,
    namespace: recent.namespace,
    count: recent.count,
  });
}

function queueNewEvent(queue: EventQueue, digest: string, note: AnyEventNote, now: Instant): void {
  const namespace = eventNamespace(subjectOf(note));
  // Delete the entry before setting it, so that it moves to the end of the map, which is ordered by age.
  queue.recent.delete(digest);
  queue.recent.set(digest, { firstAt: now, namespace, eventName: undefined, count: 1, countedAt: now });
  enqueue(queue, { kind: 'create', digest, note });
}

function rememberLatest(queue: EventQueue, uid: string, latest: LatestEvent): void {
  queue.latest.delete(uid);
  queue.latest.set(uid, latest);
  queue.dueAt = earliest(queue.dueAt, latest.dueAt);
  const [oldest] = queue.latest.keys();
  if (queue.latest.size > MAX_RECENT_EVENTS && oldest !== undefined) queue.latest.delete(oldest);
}

/** Queues the suppressed Events that are now due. Otherwise an object's newest Event would show an outdated state. */
function requeueSuppressed(queue: EventQueue, now: Instant): void {
  if (now < queue.dueAt) return;
  queue.dueAt = NEVER;
  for (const [uid, { digest, note, dueAt }] of queue.latest) {
    if (now < dueAt) {
      queue.dueAt = earliest(queue.dueAt, dueAt);
      continue;
    }
    queue.latest.set(uid, { digest, note, dueAt: NEVER });
    queueNewEvent(queue, digest, note, now);
  }
}

/** Returns the next write, or undefined if the queue is empty or the rate limit is reached. */
export function takeEvent(queue: EventQueue, now: Instant): EventWrite | undefined {
  refillTokens(queue, now);
  requeueSuppressed(queue, now);
  if (queue.waiting.length === 0 || queue.tokens < 1) return undefined;
  queue.tokens -= 1;
  return queue.waiting.shift();
}

/** Returns when to call `takeEvent()` next, or NEVER. */
export function eventsDeadline(queue: EventQueue, now: Instant): Instant {
  refillTokens(queue, now);
  if (queue.waiting.length === 0) return queue.dueAt;
  if (queue.tokens >= 1) return now;
  const missingTokens = Math.min(BATCH_SIZE, queue.waiting.length) - queue.tokens;
  return after(now, (missingTokens * 1_000) / EVENTS_PER_S);
}

/** Records the name of a written Event, so that repeats can update its count. */
export function eventWritten(queue: EventQueue, digest: string, eventName: string): void {
  const recent = queue.recent.get(digest);
  if (recent !== undefined) recent.eventName = eventName;
}

function enqueue(queue: EventQueue, write: EventWrite): void {
  queue.waiting.push(
    write.kind === 'create' ? eventNamespace(subjectOf(write.note)) : write.namespace,
    write,
  );
  if (queue.waiting.length <= MAX_QUEUED_EVENTS) return;
  const evicted = queue.waiting.evict();
  queue.dropped++;
  if (evicted?.kind === 'create') queue.recent.delete(evicted.digest);
}

function pruneRecent(queue: EventQueue, now: Instant): void {
  for (const [digest, recent] of queue.recent) {
    if (now < after(recent.firstAt, DEDUPLICATE_MS) && queue.recent.size < MAX_RECENT_EVENTS) return;
    queue.recent.delete(digest);
  }
}

function refillTokens(queue: EventQueue, now: Instant): void {
  const newTokens = ((now - queue.refilledAt) * EVENTS_PER_S) / 1_000;
  queue.tokens = Math.min(MAX_BURST, queue.tokens + Math.max(0, newTokens));
  queue.refilledAt = now;
}

/** Truncates a note to the API's 1,024 bytes of UTF-8. A UTF-16 unit takes at most 3 bytes. */
function truncateNote(note: string): string {
  if (note.length <= MAX_NOTE_LENGTH / 3) return note;
  const isAscii = /^[\x20-\x7e]*$/.test(note);
  const limit = isAscii ? MAX_NOTE_LENGTH : Math.floor(MAX_NOTE_LENGTH / 3);
  return note.length <= limit ? note : `${note.slice(0, limit)}…`;
}
