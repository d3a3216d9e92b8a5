/**
 * Summarises warnings and errors that repeat. Two lines count as the same if they differ only in numbers.
 *
 *   (unknown) ──line──► written ──over MAX_BURST lines───► counted: one summary for each window
 *       ▲                  │                                  │
 *       ├─ a quiet window ─┘                                  │
 *       └─ a quiet window, logged as `warning.ended` ─────────┘
 *
 * A summary is the last line plus the fields `repeats`, `repeatsWithinMs` and `agoMs`, so filters for the event still match. An event
 * that `ends` the warning resets it. Otherwise the log could say that a session is up while the next "down" is only counted.
 */

import { after, earliest, type Instant, NEVER } from '../time.ts';
import { type EventName, LOG_EVENTS, type LogEvent, type LogLevel } from './log-events.ts';
import { sentenceOf } from './log-sentence.ts';
import type { LogSubjects } from './log-subjects.ts';

export const MAX_BURST = 5;
export const WINDOW_MS = 60_000;
/** The most distinct warnings whose repeats are counted. Any further warning is logged every time. */
export const MAX_WARNINGS = 1_024;

type Fields = Readonly<Record<string, unknown>>;

export type LogLine = {
  readonly level: LogLevel;
  readonly event: EventName;
  readonly fields: Fields;
  readonly subjects: LogSubjects;
};

type RepeatedWarning = {
  /** The latest occurrence of the warning. Each `…Ms` field holds its maximum since the last summary line. */
  line: LogLine;
  total: number;
  /** How many repeats were not logged since the last summary line. */
  suppressed: number;
  windowStart: Instant;
  lastAt: Instant;
};

export class RepeatSuppressor {
  readonly #warnings = new Map<string, RepeatedWarning>();

  /** Returns the lines to write for one log call. A warning that repeats too often yields none. A recovery may add a summary line. */
  record(line: LogLine, now: Instant): readonly LogLine[] {
    if (line.level === 'debug') return [line];
    if (line.level === 'info') return [...this.#resetWarningsEndedBy(line.event, now), line];
    const key = `${line.event} ${nonNumericText(line.fields, 2)}`;
    const warning = this.#warnings.get(key);
    if (warning === undefined) {
      if (this.#warnings.size < MAX_WARNINGS)
        this.#warnings.set(key, { line, total: 1, suppressed: 0, windowStart: now, lastAt: now });
      return [line];
    }
    warning.total += 1;
    warning.lastAt = now;
    warning.line = warning.suppressed === 0 ? line : withMaxDurations(line, warning.line.fields);
    if (warning.total > MAX_BURST) {
      warning.suppressed += 1;
      return [];
    }
    warning.windowStart = now;
    return [line];
  }

  /** When `advance()` must be called next. A caller with a pending timer need not check again: new warnings never make this earlier. */
  deadline(): Instant {
    return this.#warnings.values().reduce((first, warning) => earliest(first, dueAt(warning)), NEVER);
  }

  /** Returns the summaries that are due, and a `warning.ended` line for each summarised warning that has stopped. */
  advance(now: Instant): readonly LogLine[] {
    const lines: LogLine[] = [];
    for (const [key, warning] of this.#warnings) {
      if (now < dueAt(warning)) continue;
      if (warning.suppressed > 0) {
        lines.push(summarise(warning, now));
        continue;
      }
      this.#warnings.delete(key);
      if (warning.total > MAX_BURST) lines.push(endedLine(warning, now));
    }
    return lines;
  }

  /** Returns summaries of all suppressed lines. Call it before the process exits. */
  flush(now: Instant): readonly LogLine[] {
    return [...this.#warnings.values()]
      .filter(({ suppressed }) => suppressed > 0)
      .map((warning) => summarise(warning, now));
  }

  #resetWarningsEndedBy(event: EventName, now: Instant): readonly LogLine[] {
    const warnings = warningsEndedBy(event);
    if (warnings.length === 0) return [];
    const lines: LogLine[] = [];
    for (const [key, warning] of this.#warnings) {
      if (!warnings.includes(warning.line.event)) continue;
      this.#warnings.delete(key);
      if (warning.suppressed > 0) lines.push(summarise(warning, now));
    }
    return lines;
  }
}

function dueAt({ suppressed, windowStart, lastAt }: RepeatedWarning): Instant {
  return after(suppressed > 0 ? windowStart : (Math.max(windowStart, lastAt) as Instant), WINDOW_MS);
}

export function warningsEndedBy(event: EventName): readonly string[] {
  const definition: LogEvent | undefined = LOG_EVENTS[event];
  return definition?.ends ?? [];
}

/** Returns a log line that says how often the warning repeated, and restarts the count. */
function summarise(warning: RepeatedWarning, now: Instant): LogLine {
  const { line, suppressed, windowStart, lastAt } = warning;
  warning.suppressed = 0;
  warning.windowStart = now;
  return summaryOf({ line, total: suppressed, lastAt }, windowStart, now);
}

/** Lines that were counted instead of written. `line` is the last one, with the longest durations of all. */
export type CountedLines = { readonly line: LogLine; readonly total: number; readonly lastAt: Instant };

/** The line that stands for the counted ones. `agoMs` makes `lbctl events` and the status page list it at the time of the last one. */
export function summaryOf(
  { line, total, lastAt }: CountedLines,
  windowStart: Instant,
  now: Instant,
): LogLine {
  const [repeatsWithinMs, agoMs] = [Math.round(now - windowStart), Math.round(now - lastAt)];
  return { ...line, fields: { ...line.fields, repeats: total, repeatsWithinMs, agoMs } };
}

function endedLine(
  { line: { event, fields, subjects }, total, lastAt }: RepeatedWarning,
  now: Instant,
): LogLine {
  const text = sentenceOf(event, fields);
  const quietMs = Math.round(now - lastAt);
  return {
    level: 'info',
    event: 'warning.ended',
    fields: { warning: event, text, total, quietMs },
    subjects,
  };
}

export function withMaxDurations(line: LogLine, previousFields: Fields): LogLine {
  const fields = { ...line.fields };
  for (const [name, value] of Object.entries(fields)) {
    const previousValue = previousFields[name];
    if (name.endsWith('Ms') && typeof value === 'number' && typeof previousValue === 'number')
      fields[name] = Math.max(value, previousValue);
  }
  return { ...line, fields };
}

/** Concatenates the non-numeric field values, which identify a repeating warning. */
function nonNumericText(value: unknown, depth: number): string {
  if (typeof value === 'number') return '';
  if (typeof value !== 'object' || value === null) return String(value);
  if (depth === 0) return '';
  return Object.values(value).reduce((texts: string, each) => texts + nonNumericText(each, depth - 1), '');
}
