import { after, earliest, type Instant, NEVER } from '../time.ts';
import { type EventName, LOG_EVENTS, type LogEvent, type LogLevel } from './log-events.ts';
import { sentenceOf } from './log-sentence.ts';
import type { LogSubjects } from './log-subjects.ts';

/**
 * Summarises warnings and errors that repeat. Two lines count as the same if they differ only in numbers.
 *
 *   (unknown) ──line──► written ──more than BURST lines──► counted: one summary for each window
 *       ▲                  │                                  │
 *       ├─ a quiet window ─┘                                  │
 *       └─ a quiet window, logged as `warning.ended` ─────────┘
 *
 * A summary is the last line plus the fields `repeats` and `repeatsWithinMs`, so filters for the event still match. An event that
 * `ends` the warning resets it. Otherwise the log could say that a session is up while the next "down" is only counted.
 */
export const BURST = 5;
export const WINDOW_MS = 60_000;
/** The limit on tracked warnings. Further warnings are never summarised. */
export const WARNINGS_MAX = 1_024;

type Fields = Readonly<Record<string, unknown>>;

export type LogLine = {
  readonly level: LogLevel;
  readonly event: EventName;
  readonly fields: Fields;
  readonly subjects: LogSubjects;
};

type Run = {
  /** The latest log line, with each duration field at its maximum since the last summary. */
  line: LogLine;
  total: number;
  /** The number of lines suppressed since the last summary. */
  counted: number;
  windowSince: Instant;
  lastAt: Instant;
};

export class Repeats {
  readonly #runs = new Map<string, Run>();

  /** Records a log line and returns the lines to write now. */
  take(line: LogLine, now: Instant): readonly LogLine[] {
    if (line.level === 'debug') return [line];
    if (line.level === 'info') return [...this.#reset(line.event, now), line];
    const key = `${line.event} ${textsOf(line.fields, 2)}`;
    const run = this.#runs.get(key);
    if (run === undefined) {
      if (this.#runs.size < WARNINGS_MAX)
        this.#runs.set(key, { line, total: 1, counted: 0, windowSince: now, lastAt: now });
      return [line];
    }
    run.total += 1;
    run.lastAt = now;
    run.line = run.counted === 0 ? line : withLongest(line, run.line.fields);
    if (run.total > BURST) {
      run.counted += 1;
      return [];
    }
    run.windowSince = now;
    return [line];
  }

  /** When `advance()` must be called next. `record()` can only move this deadline earlier if it was `NEVER`. */
  deadline(): Instant {
    return this.#runs.values().reduce((first, run) => earliest(first, dueAt(run)), NEVER);
  }

  /** Returns the summaries that are due, and a `warning.ended` line for each summarised warning that has stopped. */
  advance(now: Instant): readonly LogLine[] {
    const lines: LogLine[] = [];
    for (const [key, run] of this.#runs) {
      if (now < dueAt(run)) continue;
      if (run.counted > 0) {
        lines.push(summarise(run, now));
        continue;
      }
      this.#runs.delete(key);
      if (run.total > BURST) lines.push(ended(run, now));
    }
    return lines;
  }

  /** Returns summaries of all suppressed lines. Call it before the process exits. */
  flush(now: Instant): readonly LogLine[] {
    return [...this.#runs.values()].filter(({ counted }) => counted > 0).map((run) => summarise(run, now));
  }

  #reset(event: EventName, now: Instant): readonly LogLine[] {
    const warnings = endedBy(event);
    if (warnings.length === 0) return [];
    const lines: LogLine[] = [];
    for (const [key, run] of this.#runs) {
      if (!warnings.includes(run.line.event)) continue;
      this.#runs.delete(key);
      if (run.counted > 0) lines.push(summarise(run, now));
    }
    return lines;
  }
}

function dueAt({ counted, windowSince, lastAt }: Run): Instant {
  return after(counted > 0 ? windowSince : (Math.max(windowSince, lastAt) as Instant), WINDOW_MS);
}

function endedBy(event: EventName): readonly string[] {
  if (event.endsWith('.recovered')) return [event.replace(/recovered$/, 'failed')];
  const known: LogEvent | undefined = LOG_EVENTS[event];
  return known?.ends ?? [];
}

/** Returns the summary line and starts the next window. */
function summarise(run: Run, now: Instant): LogLine {
  const { line, counted, windowSince } = run;
  run.counted = 0;
  run.windowSince = now;
  return {
    ...line,
    fields: { ...line.fields, repeats: counted, repeatsWithinMs: Math.round(now - windowSince) },
  };
}

function ended({ line: { event, fields, subjects }, total, lastAt }: Run, now: Instant): LogLine {
  const text = sentenceOf(event, fields);
  const quietMs = Math.round(now - lastAt);
  return {
    level: 'info',
    event: 'warning.ended',
    fields: { warning: event, text, total, quietMs },
    subjects,
  };
}

function withLongest(line: LogLine, before: Fields): LogLine {
  const fields = { ...line.fields };
  for (const [name, value] of Object.entries(fields)) {
    const known = before[name];
    if (name.endsWith('Ms') && typeof value === 'number' && typeof known === 'number')
      fields[name] = Math.max(value, known);
  }
  return { ...line, fields };
}

/** Concatenates the non-numeric field values, which identify a repeating warning. */
function textsOf(value: unknown, depth: number): string {
  if (typeof value === 'number') return '';
  if (typeof value !== 'object' || value === null) return String(value);
  if (depth === 0) return '';
  return Object.values(value).reduce((texts: string, each) => texts + textsOf(each, depth - 1), '');
}
