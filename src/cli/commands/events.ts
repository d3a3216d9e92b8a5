import { setTimeout as sleep } from 'node:timers/promises';
import { parseDuration } from '../../config/duration.ts';
import type { EventsDocument } from '../../daemon/types.ts';
import { LbdError } from '../../lib/errors.ts';
import { type EventGroup, joins, newGroup, textOf } from '../../lib/log/log-groups.ts';
import { eventsAbout } from '../../lib/log/log-subjects.ts';
import { withoutKind } from '../../lib/text/without-kind.ts';
import type { CliIo } from '../cli-io.ts';
import { asStatusDocument, fetchEvents, fetchStatus } from '../control-client.ts';
import { journalEvents } from '../journal-events.ts';
import { EventLines, type ShownEvent } from '../render/render-events.ts';
import { colourPaint, plainPaint } from '../render/table.ts';
import { formatClock, formatDay, jsonText, printable } from '../render/text.ts';
import { eventsIn, serviceIn } from './namespace.ts';

export type EventsOptions = {
  readonly json: boolean;
  /** A duration such as `10m`. */
  readonly since?: string;
  readonly follow?: boolean;
  readonly namespace?: string;
};

/** Selects the events of one subject, of one namespace, or all of them. At most one field is set. */
type Scope = { readonly subject?: string; readonly namespace?: string | undefined };

/** The polling interval of `--follow`: responsive enough for a user, and cheap for the daemon. */
const FOLLOW_MS = 500;
/** Reading the journal is slow, so a plain `lbctl events` skips it if the daemon has this many events in memory. */
const ENOUGH_EVENTS = 200;
const JOURNAL_MS = 86_400_000;
/** The number of journal lines to read without `--since`. */
const JOURNAL_LINES = 1_000;
const JOURNAL_LINES_MAX = 50_000;
/** An event's timestamps in the daemon's memory and in the journal differ by less than this. */
const SAME_EVENT_MS = 1_000;

/** Implements `lbctl events`. With `--follow`, it runs until `signal` aborts or the process exits. */
export async function showEvents(
  socket: string,
  given: string | undefined,
  { json, since, follow = false, namespace }: EventsOptions,
  io: CliIo,
  signal?: AbortSignal,
): Promise<void> {
  const scope: Scope = given === undefined ? { namespace } : { subject: serviceIn(namespace, given) };
  const sinceMs = since === undefined ? undefined : Date.now() - durationMs(since);
  const {
    events: all,
    coversMs,
    source,
    document,
    problem,
    older,
  } = await history(socket, scope, sinceMs, io);
  const events = await inNamespace(socket, scope, all);
  const lines = new EventLines(io.colour ? colourPaint : plainPaint, Date.now());
  const print = (news: readonly ShownEvent[]): void =>
    io.out(json ? news.map((event) => jsonText(toJson(event), 0)).join('') : lines.render(news));
  if (json && !follow) {
    const { host, start } = document ?? {};
    io.out(jsonText({ version: 1, host, start, older, events: events.map(toJson) }));
  } else print(events);
  if (events.length === 0 && !json && !follow) {
    io.out(`no events${scopeText(scope)} since ${timeText(coversMs)} (searched ${source})\n`);
  }
  if (problem !== undefined) io.err(`lbctl: ${problem}\n`);
  // Print the hint about older events last, where it is noticed. With `--follow`, use stderr to keep the JSON lines parseable.
  if (older !== undefined && !json && !follow) io.out(`${older}\n`);
  else if (older !== undefined && follow) io.err(`lbctl: ${older}\n`);
  if (follow) await followEvents(socket, scope, document, print, io, signal);
}

function scopeText({ subject, namespace }: Scope): string {
  if (subject !== undefined) return ` about ${printable(subject)}`;
  return namespace === undefined ? '' : ` in namespace ${namespace}`;
}

/** Filters events by namespace on the client, because the daemon filters only by subject. */
async function inNamespace(
  socket: string,
  { namespace }: Scope,
  events: readonly ShownEvent[],
): Promise<readonly ShownEvent[]> {
  if (namespace === undefined || events.length === 0) return events;
  const { services } = await fetchStatus(socket)
    .then(asStatusDocument)
    .catch((error: unknown) => {
      // Continue without the Service list: the journal has events even when lbd is not running.
      if (error instanceof LbdError) return { services: [] };
      throw error;
    });
  return eventsIn(namespace, services, events);
}

type History = {
  readonly events: readonly ShownEvent[];
  /** The time from which the event list is complete. */
  readonly coversMs: number;
  /** The sources that were searched, for the "no events" message. The journal may be empty because it is not persistent. */
  readonly source: "lbd's memory" | 'the journal' | "lbd's memory and the journal";
  /** Undefined if the daemon did not respond; `problem` says why. */
  readonly document: EventsDocument | undefined;
  readonly problem: string | undefined;
  /** A hint on how to see older events, if there may be any. */
  readonly older: string | undefined;
};

/** Reads recent events from the daemon's memory and older ones from the journal. Rejects if neither is readable. */
async function history(
  socket: string,
  { subject, namespace }: Scope,
  sinceMs: number | undefined,
  io: CliIo,
): Promise<History> {
  const asked = await fetchEvents(socket, 0, subject).catch((error: unknown) => {
    if (error instanceof LbdError) return error;
    throw error;
  });
  const document = asked instanceof LbdError ? undefined : asked;
  const problem = asked instanceof LbdError ? asked.message : undefined;
  const nowMs = Date.now();
  const remembered = (document === undefined ? [] : shown(document)).filter(
    ({ atMs }) => atMs >= (sinceMs ?? 0),
  );
  const beganMs = nowMs - (document?.reachesMs ?? 0);
  const fromMs = sinceMs ?? nowMs - JOURNAL_MS;
  const isEnough = (sinceMs ?? subject ?? namespace) === undefined && remembered.length >= ENOUGH_EVENTS;
  if (isEnough || fromMs >= beganMs) {
    return {
      events: remembered,
      coversMs: Math.max(beganMs, sinceMs ?? 0),
      source: "lbd's memory",
      document,
      problem,
      older: fromMs < beganMs ? olderText(beganMs, sinceMs) : undefined,
    };
  }
  try {
    const maxEntries = sinceMs === undefined ? JOURNAL_LINES : JOURNAL_LINES_MAX;
    const range = { fromMs, untilMs: beganMs, maxEntries };
    const { events: journal, completeSinceMs, cut } = await journalEvents(range, io);
    const found =
      subject === undefined
        ? journal
        : eventsAbout(await namesIn(journal, subject), journal, (event) => event);
    const events = [...joined(withoutSame(found, remembered, beganMs)), ...remembered];
    const more = completeSinceMs === undefined ? undefined : olderText(completeSinceMs, sinceMs);
    const older =
      cut === undefined
        ? more
        : `events are missing before ${timeText(beganMs)}: reading the journal was stopped ${cut}; try a shorter --since`;
    const source = document === undefined ? 'the journal' : "lbd's memory and the journal";
    return { events, coversMs: completeSinceMs ?? fromMs, source, document, problem, older };
  } catch (error) {
    if (!(error instanceof LbdError)) throw error;
    if (asked instanceof LbdError) throw asked;
    const older = `for events before ${timeText(beganMs)}, run as root: journalctl -u lbd`;
    return { events: remembered, coversMs: beganMs, source: "lbd's memory", document, problem, older };
  }
}

/** Returns a hint on how to see the events before `firstMs`. */
function olderText(firstMs: number, sinceMs: number | undefined): string {
  const how = sinceMs === undefined ? 'add --since 24h' : 'run journalctl -u lbd';
  return `to see what happened before ${timeText(firstMs)}, ${how}`;
}

function timeText(ms: number): string {
  return `${formatDay(ms)} ${formatClock(ms)}`;
}

/** Expands a subject to its aliases: for a Service, its full name and the VIPs that the events associate with it. */
async function namesIn(events: readonly ShownEvent[], subject: string): Promise<readonly string[]> {
  const { parseIp } = await import('../../lib/ip.ts');
  const names = new Set([parseIp(subject) ?? subject]);
  const end = `/${withoutKind(subject)}`;
  for (const { services = [], addresses = [] } of events) {
    const [service, another] = services;
    const isNamed = service === subject || service?.endsWith(end) === true;
    if (service !== undefined && isNamed && another === undefined && addresses.length === 1)
      for (const name of [service, ...addresses]) names.add(name);
  }
  return [...names];
}

/** Drops journal events that duplicate ones in the daemon's memory, which starts at `memoryStartMs`. */
function withoutSame(
  older: readonly ShownEvent[],
  remembered: readonly ShownEvent[],
  beganMs: number,
): readonly ShownEvent[] {
  const keysOf = ({ event, text, addresses }: ShownEvent): readonly string[] =>
    addresses?.map((ip) => `${event} ${ip}`) ?? [text];
  const first = new Set(remembered.filter(({ atMs }) => atMs < beganMs + SAME_EVENT_MS).flatMap(keysOf));
  return older.filter(
    (event) => event.atMs < beganMs - SAME_EVENT_MS || !keysOf(event).every((key) => first.has(key)),
  );
}

/** Merges journal lines that differ only in their VIP into one event, as the daemon does in memory. */
function joined(events: readonly ShownEvent[]): readonly ShownEvent[] {
  const last = new Map<string, EventGroup>();
  const groups: EventGroup<ShownEvent['severity']>[] = [];
  for (const each of events) {
    const group = newGroup(each.event, each.severity, each.atMs, each.text, each);
    const open = last.get(each.event);
    if (open !== undefined && joins(open, group)) continue;
    last.set(each.event, group);
    groups.push(group);
  }
  const shownEvents = groups.map((group) => {
    const { event, severity, atMs, subjects } = group;
    return { event, severity, atMs, text: textOf(group), ...subjects };
  });
  // Sort again, because a VIP move is logged slightly after it happens.
  return shownEvents.sort((left, right) => left.atMs - right.atMs);
}

/** Polls the daemon and prints new events, continuing across its restarts. */
async function followEvents(
  socket: string,
  scope: Scope,
  first: EventsDocument | undefined,
  print: (events: readonly ShownEvent[]) => void,
  io: CliIo,
  signal: AbortSignal | undefined,
): Promise<void> {
  const { subject } = scope;
  let { next, start } = first ?? { next: 0, start: '' };
  let isAway = first === undefined;
  while (signal?.aborted !== true) {
    await sleep(FOLLOW_MS, undefined, signal && { signal }).catch(() => {});
    try {
      let document = await fetchEvents(socket, next, subject);
      if (document.start !== start) document = await fetchEvents(socket, 0, subject);
      ({ next, start } = document);
      isAway = false;
      print(await inNamespace(socket, scope, shown(document)));
    } catch (error) {
      if (!(error instanceof LbdError)) throw error;
      if (!isAway) io.err(`lbctl: ${error.message}; waiting for lbd\n`);
      isAway = true;
    }
  }
}

function shown({ events }: EventsDocument): readonly ShownEvent[] {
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
