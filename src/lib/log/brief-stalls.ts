/**
 * Summarises the log lines about stalls that change nothing: short pauses of this host, and suspicions of others that end at once.
 *
 * The first line of each kind about a host is written at once, so the failure of a healthy host is logged without delay. Further lines
 * are counted, with one summary per window in the format of `repeats.ts`. Only a later event shows that a stall mattered, so the last
 * counted line of each kind is kept. A failover writes those lines in front of its own, and starts the count of suspicions anew.
 */

import { after, type Instant, NEVER } from '../time.ts';
import type { EventName } from './log-events.ts';
import { type CountedLines, type LogLine, summaryOf, warningsEndedBy, withMaxDurations } from './repeats.ts';

export const STALL_WINDOW_MS = 300_000;
/** A pause of this length, or a suspicion that is refuted only after this time, is not brief. */
export const MAX_BRIEF_MS = 2_000;
/** A line can explain a failover that follows within this time. An older one is only counted. */
export const CAUSE_MS = 10_000;
/** A line that is written this late is marked as past. */
export const DELAYED_MS = 1_000;
/** The most pairs of an event and a host that are counted. Lines about further hosts are logged every time. */
export const MAX_COUNTS = 1_024;

const PAUSED = 'gossip.paused' satisfies EventName;
/** The events that any stall may have caused. */
const FAILURE_EVENTS: ReadonlySet<EventName> = new Set([
  'gossip.died',
  'gossip.isolated',
  'gossip.superseded',
  'address.lost',
]);
/** New Services and planned hand-overs cause these too. They are a failover only after a suspicion, and no pause of this host explains them. */
const OWNERSHIP_EVENTS: ReadonlySet<EventName> = new Set(['gossip.claimed', 'gossip.moved']);

/** The lines of one event about one host that were not written. */
type Count = {
  readonly last: LogLine;
  readonly lastAt: Instant;
  /** The lines before `last`. */
  readonly earlier: CountedLines | undefined;
};

export class BriefStalls {
  /** Has a key for each kind of line that has occurred lately. The value is undefined while none is counted. */
  readonly #counts = new Map<string, Count | undefined>();
  #windowStart = NEVER;
  #suspicionCountedAt: Instant | undefined;

  /** Returns true if the line was counted. Otherwise the caller writes it, after the lines from `linesBefore()`. */
  tryCount(line: LogLine, now: Instant): boolean {
    const isStall = reportsStall(line);
    if (!isStall && !this.#endsCountedSuspicion(line, now)) return false;
    const key = keyOf(line.event, line.fields);
    if (!this.#counts.has(key)) {
      if (this.#counts.size >= MAX_COUNTS) return false;
      if (this.#counts.size === 0) this.#windowStart = now;
      this.#counts.set(key, undefined);
      if (isStall) return false;
    }
    const count = this.#counts.get(key);
    this.#counts.set(key, { last: line, lastAt: now, earlier: count && merged(count) });
    if (line.event === 'gossip.suspected') this.#suspicionCountedAt = now;
    return true;
  }

  /** If the line shows that a stall mattered, returns the counted lines that may explain it: the summaries, then the recent lines in full. */
  linesBefore(line: LogLine, now: Instant): readonly LogLine[] {
    const isFailure = FAILURE_EVENTS.has(line.event);
    if (!isFailure && !this.#followsSuspicion(line, now)) return [];
    const summaries: LogLine[] = [];
    const causes: LogLine[] = [];
    for (const count of this.#oldestFirst().filter(({ last }) => isFailure || last.event !== PAUSED)) {
      const { last, lastAt, earlier } = count;
      if (now - lastAt > CAUSE_MS) {
        summaries.push(summaryOf(merged(count), this.#windowStart, now));
        continue;
      }
      if (earlier !== undefined) summaries.push(summaryOf(earlier, this.#windowStart, now));
      const agoMs = Math.round(now - lastAt);
      causes.push({
        ...last,
        fields: { ...last.fields, agoMs, ...(agoMs >= DELAYED_MS && { isDelayed: true }) },
      });
    }
    for (const key of this.#counts.keys()) {
      // The next pause is still only counted, because it says nothing new.
      if (!key.startsWith(PAUSED)) this.#counts.delete(key);
      else if (isFailure) this.#counts.set(key, undefined);
    }
    this.#suspicionCountedAt = undefined;
    return [...summaries, ...causes];
  }

  /** Whether the line shows that a counted suspicion has lasted, has ended, or has moved a VIP. */
  #followsSuspicion({ event, fields }: LogLine, now: Instant): boolean {
    // A summary of the warnings that this line ends would otherwise follow it, as if they still applied.
    if (warningsEndedBy(event).some((warning) => this.#counts.get(keyOf(warning, fields)) !== undefined))
      return true;
    const suspectedAt = this.#suspicionCountedAt;
    return OWNERSHIP_EVENTS.has(event) && suspectedAt !== undefined && now - suspectedAt <= CAUSE_MS;
  }

  /** When `advance()` must be called next. */
  deadline(): Instant {
    return this.#counts.size === 0 ? NEVER : after(this.#windowStart, STALL_WINDOW_MS);
  }

  advance(now: Instant): readonly LogLine[] {
    return now < this.deadline() ? [] : this.flush(now);
  }

  /** Ends the window and returns its summaries. Call it also before the process exits. */
  flush(now: Instant): readonly LogLine[] {
    const summaries = this.#oldestFirst().map((count) => summaryOf(merged(count), this.#windowStart, now));
    for (const [key, count] of this.#counts) {
      if (count === undefined) this.#counts.delete(key);
      else this.#counts.set(key, undefined);
    }
    this.#windowStart = now;
    return summaries;
  }

  /** A suspicion can end with a refutation, and with one line for each VIP that this host was about to take over. */
  #endsCountedSuspicion({ event, fields }: LogLine, now: Instant): boolean {
    const isRecent = (at: Instant | undefined) => at !== undefined && now - at < MAX_BRIEF_MS;
    if (event === 'gossip.refuted')
      return isRecent(this.#counts.get(keyOf('gossip.suspected', fields))?.lastAt);
    return event === 'address.dropped' && fields['wasHeld'] === false && isRecent(this.#suspicionCountedAt);
  }

  #oldestFirst(): readonly Count[] {
    return [...this.#counts.values()]
      .filter((count) => count !== undefined)
      .sort((left, right) => left.lastAt - right.lastAt);
  }
}

function reportsStall({ level, event, fields }: LogLine): boolean {
  // An announced restart is logged as `info`.
  if (level !== 'warn') return false;
  if (event === PAUSED) return Number(fields['forMs']) < MAX_BRIEF_MS;
  // The other reasons, such as a crash or a wrong key, do not pass by themselves.
  if (event === 'gossip.verdict')
    return (fields['silence'] as { why?: string } | undefined)?.why === 'silent';
  return event === 'gossip.suspected' || event === 'address.still-served';
}

function keyOf(event: string, { member, name, by }: LogLine['fields']): string {
  return `${event} ${member ?? name ?? by ?? ''}`;
}

function merged({ last, lastAt, earlier }: Count): CountedLines {
  if (earlier === undefined) return { line: last, total: 1, lastAt };
  return { line: withMaxDurations(last, earlier.line.fields), total: earlier.total + 1, lastAt };
}
