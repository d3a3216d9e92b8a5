import { setTimeout as sleep } from 'node:timers/promises';
import { parseDuration } from '../../config/duration.ts';
import type { EventsDocument } from '../../daemon/types.ts';
import { LbdError } from '../../lib/errors.ts';
import { type EventGroup, groupText, newGroup, tryMerge } from '../../lib/log/log-groups.ts';
import { eventsAbout, type LogSubjects } from '../../lib/log/log-subjects.ts';
import { colourPaint, plainPaint } from '../../lib/text/table.ts';
import { withoutKind } from '../../lib/text/without-kind.ts';
import type { CliIo } from '../cli-io.ts';
import { asStatusDocument, fetchEvents, fetchStatus } from '../control-client.ts';
import { journalEvents, wordsOf } from '../journal-events.ts';
import { EventLines, type ShownEvent } from '../render/render-events.ts';
import { formatClock, formatDay, jsonText, printable } from '../render/text.ts';
import { filterEvents } from './namespace.ts';
import { parseSubject } from './subject.ts';

export type EventsOptions = {
  readonly json: boolean;
  readonly since?: string;
  readonly follow?: boolean;
  readonly namespace?: string;
};

/** Selects the events about one `subject` (a VIP, Service or host), those of one namespace, or all. At most one field is set. */
type EventFilter = { readonly subject?: string; readonly namespace?: string | undefined };

/** The polling interval of `--follow`: responsive enough for a user, and cheap for the daemon. */
const FOLLOW_POLL_MS = 500;
/** Reading the journal is slow, so a plain `lbctl events` skips it if the daemon has this many events in memory. */
const MIN_EVENTS_TO_SKIP_JOURNAL = 200;
const DEFAULT_JOURNAL_SPAN_MS = 86_400_000;
const DEFAULT_JOURNAL_LINES = 1_000;
const MAX_JOURNAL_LINES = 50_000;
/** The largest difference between the timestamps of the same event in the daemon's memory and in the journal. */
const DUPLICATE_WINDOW_MS = 1_000;

/** Implements `lbctl events`. With `--follow`, it runs until `signal` aborts or the process exits. */
export async function showEvents(
  socket: string,
  input: string | undefined,
  { json, since, follow = false, namespace }: EventsOptions,
  io: CliIo,
  signal?: AbortSignal,
): Promise<void> {
  const scope: EventFilter =
    input === undefined ? { namespace } : { subject: parseSubject(namespace, input) };
  const sinceMs = since === undefined ? undefined : Date.now() - durationMs(since);
  const {
    events: allEvents,
    completeSinceMs,
    source,
    document,
    problem,
    older,
  } = await readHistory(socket, scope, sinceMs, io);
  const events = await filterByNamespace(socket, scope, allEvents);
  const lines = new EventLines(io.colour ? colourPaint : plainPaint, Date.now());
  const print = (newEvents: readonly ShownEvent[]): void =>
    io.out(json ? newEvents.map((event) => jsonText(toJson(event), 0)).join('') : lines.render(newEvents));
  if (json && !follow) {
    const { host, start } = document ?? {};
    io.out(jsonText({ version: 1, host, start, older, events: events.map(toJson) }));
  } else print(events);
  if (events.length === 0 && !json && !follow)
    io.out(`no events${scopeText(scope)} since ${timeText(completeSinceMs)} (searched ${source})\n`);
  if (problem !== undefined) io.err(`lbctl: ${problem}\n`);
  // Print the hint about older events last, so that the user sees it. With `--follow`, use stderr, because stdout may be JSON lines.
  if (older !== undefined && !json && !follow) io.out(`${older}\n`);
  else if (older !== undefined && follow) io.err(`lbctl: ${older}\n`);
  if (follow) await followEvents(socket, scope, document, print, io, signal);
}

function scopeText({ subject, namespace }: EventFilter): string {
  if (subject !== undefined) return ` about ${printable(subject)}`;
  return namespace === undefined ? '' : ` in namespace ${namespace}`;
}

/** Filters events by namespace in lbctl, because the daemon can filter only by a single VIP, Service or host. */
async function filterByNamespace(
  socket: string,
  { namespace }: EventFilter,
  events: readonly ShownEvent[],
): Promise<readonly ShownEvent[]> {
  if (namespace === undefined || events.length === 0) return events;
  const { services } = await fetchStatus(socket)
    .then(asStatusDocument)
    .catch((error: unknown) => {
      // If lbd does not respond, filter without its list of Services: the events from the journal are still worth showing.
      if (error instanceof LbdError) return { services: [] };
      throw error;
    });
  return filterEvents(namespace, services, events);
}

type History = {
  readonly events: readonly ShownEvent[];
  /** The time from which the list of events is complete. Earlier events may be missing. */
  readonly completeSinceMs: number;
  /** The sources that were searched, for the "no events" message. The journal may be empty because it is not persistent. */
  readonly source: "lbd's memory" | 'the journal' | "lbd's memory and the journal";
  /** The daemon's response with its recent events. Undefined if it did not respond; `problem` then says why. */
  readonly document: EventsDocument | undefined;
  readonly problem: string | undefined;
  readonly older: string | undefined;
};

/** Reads recent events from the daemon's memory and older ones from the journal. Rejects if neither is readable. */
async function readHistory(
  socket: string,
  { subject, namespace }: EventFilter,
  sinceMs: number | undefined,
  io: CliIo,
): Promise<History> {
  const response = await fetchEvents(socket, 0, subject).catch((error: unknown) => {
    if (error instanceof LbdError) return error;
    throw error;
  });
  const document = response instanceof LbdError ? undefined : response;
  const problem = response instanceof LbdError ? response.message : undefined;
  const nowMs = Date.now();
  const inMemory = (document === undefined ? [] : toShownEvents(document)).filter(
    ({ atMs }) => atMs >= (sinceMs ?? 0),
  );
  const startMs = nowMs - (document?.reachesMs ?? 0);
  const fromMs = sinceMs ?? nowMs - DEFAULT_JOURNAL_SPAN_MS;
  const hasEnoughEvents =
    (sinceMs ?? subject ?? namespace) === undefined && inMemory.length >= MIN_EVENTS_TO_SKIP_JOURNAL;
  if (hasEnoughEvents || fromMs >= startMs) {
    return {
      events: inMemory,
      completeSinceMs: Math.max(startMs, sinceMs ?? 0),
      source: "lbd's memory",
      document,
      problem,
      older: fromMs < startMs ? olderText(startMs, sinceMs) : undefined,
    };
  }
  try {
    const maxEntries = sinceMs === undefined ? DEFAULT_JOURNAL_LINES : MAX_JOURNAL_LINES;
    const range = { fromMs, untilMs: startMs, maxEntries };
    const { events: journal, completeSinceMs, truncation } = await journalEvents(range, io);
    const matchingEvents =
      subject === undefined
        ? journal
        : eventsAbout(await aliasesOf(journal, subject), journal, searchableNames);
    const events = [...mergeSimilar(withoutDuplicates(matchingEvents, inMemory, startMs)), ...inMemory];
    const olderHint = completeSinceMs === undefined ? undefined : olderText(completeSinceMs, sinceMs);
    const older =
      truncation === undefined
        ? olderHint
        : `events are missing before ${timeText(completeSinceMs ?? startMs)}: reading the journal was stopped ${truncation}; run journalctl -u lbd`;
    const source = document === undefined ? 'the journal' : "lbd's memory and the journal";
    return { events, completeSinceMs: completeSinceMs ?? fromMs, source, document, problem, older };
  } catch (error) {
    if (!(error instanceof LbdError)) throw error;
    if (response instanceof LbdError) throw response;
    const older = `for events before ${timeText(startMs)}, run as root: journalctl -u lbd`;
    return { events: inMemory, completeSinceMs: startMs, source: "lbd's memory", document, problem, older };
  }
}

function olderText(firstMs: number, sinceMs: number | undefined): string {
  const advice = sinceMs === undefined ? 'add --since 24h' : 'run journalctl -u lbd';
  return `to see what happened before ${timeText(firstMs)}, ${advice}`;
}

function timeText(ms: number): string {
  return `${formatDay(ms)} ${formatClock(ms)}`;
}

/** Returns the names under which events may mention `subject`. For a Service, they include `namespace/name` and its VIPs. */
async function aliasesOf(events: readonly ShownEvent[], subject: string): Promise<readonly string[]> {
  const { parseIp } = await import('../../lib/ip.ts');
  const names = new Set([parseIp(subject) ?? subject]);
  const nameSuffix = `/${withoutKind(subject)}`;
  for (const { services = [], addresses = [] } of events) {
    const [service, secondService] = services;
    const isMatch = service === subject || service?.endsWith(nameSuffix) === true;
    if (service !== undefined && isMatch && secondService === undefined && addresses.length === 1)
      for (const name of [service, ...addresses]) names.add(name);
  }
  return [...names];
}

/** A sentence without journal fields does not say which of its words are hosts or Services, so any word can match. */
function searchableNames(event: ShownEvent): LogSubjects {
  return event.event === '' ? { members: wordsOf(event.text) } : event;
}

/** Drops the journal events that are also among the daemon's in-memory events, which reach back to `startMs`. */
function withoutDuplicates(
  older: readonly ShownEvent[],
  inMemory: readonly ShownEvent[],
  startMs: number,
): readonly ShownEvent[] {
  const keysOf = ({ event, text, addresses }: ShownEvent): readonly string[] =>
    addresses?.map((ip) => `${event} ${ip}`) ?? [text];
  const inMemoryKeys = new Set(
    inMemory.filter(({ atMs }) => atMs < startMs + DUPLICATE_WINDOW_MS).flatMap(keysOf),
  );
  return older.filter(
    (event) =>
      event.atMs < startMs - DUPLICATE_WINDOW_MS || !keysOf(event).every((key) => inMemoryKeys.has(key)),
  );
}

/** Merges journal lines that differ only in their VIP into one event, as the daemon does in memory. */
function mergeSimilar(events: readonly ShownEvent[]): readonly ShownEvent[] {
  const lastGroupByEvent = new Map<string, EventGroup>();
  const groups: EventGroup<ShownEvent['severity']>[] = [];
  for (const each of events) {
    const group = newGroup(each.event, each.severity, each.atMs, each.text, each);
    const openGroup = lastGroupByEvent.get(each.event);
    if (openGroup !== undefined && tryMerge(openGroup, group)) continue;
    lastGroupByEvent.set(each.event, group);
    groups.push(group);
  }
  const shownEvents = groups.map((group) => {
    const { event, severity, atMs, subjects } = group;
    return { event, severity, atMs, text: groupText(group), ...subjects };
  });
  // Sort by when events happened. The journal's order may differ, because a VIP move is logged slightly later.
  return shownEvents.sort((left, right) => left.atMs - right.atMs);
}

/** Polls the daemon and prints new events, continuing across its restarts. */
async function followEvents(
  socket: string,
  scope: EventFilter,
  firstResponse: EventsDocument | undefined,
  print: (events: readonly ShownEvent[]) => void,
  io: CliIo,
  signal: AbortSignal | undefined,
): Promise<void> {
  const { subject } = scope;
  let { next, start } = firstResponse ?? { next: 0, start: '' };
  let isUnreachable = firstResponse === undefined;
  await io.exitWithReader?.();
  while (signal?.aborted !== true) {
    await sleep(FOLLOW_POLL_MS, undefined, signal && { signal }).catch(() => {});
    try {
      let document = await fetchEvents(socket, next, subject);
      if (document.start !== start) document = await fetchEvents(socket, 0, subject);
      ({ next, start } = document);
      isUnreachable = false;
      print(await filterByNamespace(socket, scope, toShownEvents(document)));
    } catch (error) {
      if (!(error instanceof LbdError)) throw error;
      if (!isUnreachable) io.err(`lbctl: ${error.message}; waiting for lbd\n`);
      isUnreachable = true;
    }
  }
}

function toShownEvents({ events }: EventsDocument): readonly ShownEvent[] {
  const nowMs = Date.now();
  return events.map(({ id: _, agoMs, ...event }) => ({ atMs: nowMs - agoMs, ...event }));
}

function toJson({ atMs, ...event }: ShownEvent): object {
  return { time: new Date(atMs).toISOString(), ...event };
}

function durationMs(text: string): number {
  const duration = parseDuration(text);
  if (duration.ok) return duration.value;
  throw new LbdError('events.since', `--since ${text}: ${duration.error}`, { fields: { since: text } });
}
