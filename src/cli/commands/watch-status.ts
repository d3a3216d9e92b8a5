import { setTimeout as sleep } from 'node:timers/promises';
import type { StatusDocument } from '../../daemon/types.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import type { CliIo, TerminalSize } from '../cli-io.ts';
import { type AnyVersionStatus, asStatusDocument } from '../control-client.ts';
import { type Room, renderStatus } from '../render/render-status.ts';
import { Screen } from '../render/screen.ts';
import { colourPaint, type Paint, plainPaint, wrap } from '../render/table.ts';
import { formatAge, formatClock, formatDay, jsonText, printable } from '../render/text.ts';
import { fetchStatusIn, type StatusOptions } from './show.ts';

export type WatchOptions = StatusOptions & { readonly everyMs: number };

/** The result of one status request. `atMs` is wall-clock time. */
type Poll =
  | { readonly kind: 'answer'; readonly atMs: number; readonly answer: AnyVersionStatus }
  /** `sinceMs` is the time of the last response, or of the first request. */
  | { readonly kind: 'silence'; readonly atMs: number; readonly sinceMs: number; readonly error: LbdError };

/** Wait at least this multiple of the last response time between polls: building a large status blocks the daemon. */
const PAUSE_SHARE = 4;

/**
 * Implements `lbctl status --watch`: redraws in place on a terminal, and otherwise prints only on changes. It keeps polling while the
 * daemon is down, until `signal` aborts or the process exits.
 */
export async function watchStatus(
  socket: string,
  options: WatchOptions,
  io: CliIo,
  signal?: AbortSignal,
): Promise<void> {
  const { json, everyMs, namespace, verbose = false } = options;
  const show = json ? jsonLines(io) : io.terminal?.() === undefined ? log(io, verbose) : frames(io, options);
  let heardMs = Date.now();
  let wasHeard = false;
  while (signal?.aborted !== true) {
    const askedAt = performance.now();
    const poll = await pollStatus(socket, namespace, heardMs);
    const tookMs = poll.kind === 'answer' ? performance.now() - askedAt : 0;
    // Exit on a permission error, unless an earlier poll succeeded: a restarting daemon's socket may briefly deny all users.
    if (poll.kind === 'silence' && poll.error.code === 'control.denied' && !wasHeard) throw poll.error;
    if (poll.kind === 'answer') {
      heardMs = poll.atMs;
      wasHeard = true;
    }
    show(poll);
    await sleep(Math.max(everyMs, PAUSE_SHARE * tookMs), undefined, signal && { signal }).catch(() => {});
  }
}

async function pollStatus(socket: string, namespace: string | undefined, sinceMs: number): Promise<Poll> {
  try {
    const answer = await fetchStatusIn(socket, namespace);
    return { kind: 'answer', atMs: Date.now(), answer };
  } catch (error) {
    if (!(error instanceof LbdError)) throw error;
    return { kind: 'silence', atMs: Date.now(), sinceMs, error };
  }
}

function jsonLines(io: CliIo): (poll: Poll) => void {
  let last: string | undefined;
  return (poll) => {
    const text = poll.kind === 'silence' ? poll.error.code : keyOf(poll.answer);
    if (text === last) return;
    last = text;
    if (poll.kind === 'silence') io.err(`lbctl: ${silenceText(poll)}\n`);
    else io.out(jsonText(poll.answer, 0));
  };
}

/** Returns a key for change detection: the status text without durations. An unknown version always counts as changed. */
function keyOf(answer: AnyVersionStatus): string {
  try {
    return withoutTimes(renderStatus(asStatusDocument(answer), plainPaint, { verbose: true }));
  } catch (error) {
    if (!(error instanceof LbdError)) throw error;
    return JSON.stringify(answer);
  }
}

function log(io: CliIo, verbose: boolean): (poll: Poll) => void {
  let last: string | undefined;
  return (poll) => {
    const text =
      poll.kind === 'silence'
        ? poll.error.code
        : renderStatus(asStatusDocument(poll.answer), plainPaint, { verbose });
    const key = withoutTimes(text);
    if (key === last) return;
    const gap = last === undefined ? '' : '\n';
    last = key;
    const shown = poll.kind === 'silence' ? `${silenceText(poll)}\n` : text;
    io.out(`${gap}${formatDay(poll.atMs)} ${formatClock(poll.atMs)}\n${shown}`);
  };
}

type View = Room & { readonly verbose: boolean };

/** The left margin, which marks changed lines. */
const MARK = '* ';
const NO_MARK = '  ';

function frames(io: CliIo, { all, verbose = false, everyMs }: WatchOptions): (poll: Poll) => void {
  const screen = new Screen();
  const changes = new LineChanges();
  const paint = io.colour ? colourPaint : plainPaint;
  const end = `every ${everyMs / 1000}s; * changed in the last ${formatAge(MARKED_MS)}`;
  let last: StatusDocument | undefined;
  return (poll) => {
    const size = io.terminal?.() ?? FALLBACK_SIZE;
    // Reserve two lines for the footer and the cursor.
    const height = size.rows - 2;
    const columns = size.columns - NO_MARK.length;
    const room = (used: number): View => ({ columns, verbose, ...(!all && { rows: height - used }) });
    if (poll.kind === 'answer') last = asStatusDocument(poll.answer);
    const lines =
      poll.kind === 'silence'
        ? silentFrame(poll, last, paint, room)
        : liveFrame(asStatusDocument(poll.answer), changes, poll.atMs, paint, room(0));
    const foot = paint('dim', `${NO_MARK}${formatClock(poll.atMs)}, ${end}`);
    io.out(screen.draw([...lines.slice(0, height), foot], size));
  };
}

/** Used if the terminal disappears while the command is running. */
const FALLBACK_SIZE: TerminalSize = { columns: 80, rows: 24 };

function liveFrame(
  document: StatusDocument,
  changes: LineChanges,
  nowMs: number,
  paint: Paint,
  room: View,
): readonly string[] {
  // Compare the full status, so that a row that was merely off screen does not count as changed.
  const { rows: _, ...unlimited } = room;
  changes.update(linesOf(renderStatus(document, plainPaint, unlimited)), nowMs);
  const plain = linesOf(renderStatus(document, plainPaint, room));
  return linesOf(renderStatus(document, paint, room)).map((line, index) =>
    changes.isMarked(plain[index] ?? '', nowMs) ? `${paint('yellow', MARK)}${line}` : `${NO_MARK}${line}`,
  );
}

/** Renders the frame for an unresponsive daemon. The last known status is dimmed, so that it does not look current. */
function silentFrame(
  poll: Extract<Poll, { kind: 'silence' }>,
  last: StatusDocument | undefined,
  paint: Paint,
  room: (used: number) => View,
): readonly string[] {
  const said = wrap(silenceText(poll), room(0).columns).map((line) => `${NO_MARK}${paint('red', line)}`);
  if (last === undefined) return said;
  const head = [...said, '', `${NO_MARK}Last known status, from ${formatClock(poll.sinceMs)}:`, ''];
  const old = linesOf(renderStatus(last, plainPaint, room(head.length)));
  return [...head, ...old.map((line) => paint('dim', `${NO_MARK}${line}`))];
}

function silenceText({ atMs, sinceMs, error }: Extract<Poll, { kind: 'silence' }>): string {
  const why = printable(errorText(error));
  return `no response since ${formatClock(sinceMs)}, for ${formatAge(atMs - sinceMs)}: ${why}`;
}

function linesOf(text: string): readonly string[] {
  return text.trimEnd().split('\n');
}

/** How long a changed line stays marked, so that an occasional glance catches it. */
export const MARKED_MS = 10_000;

/** Matches durations such as `3d4h`, `12.5 s`, `150ms` and `10 min`, but not part of an IP such as `::1d`. */
const TIMES = /(?<![\w:.])(?:\d+(?:\.\d+)? ?(?:ms|min|[dhms]))+(?![\w:])/g;

/** Masks durations and column padding, which change even when the status does not. */
export function withoutTimes(text: string): string {
  return text.replaceAll(TIMES, '~').replaceAll(/ {2,}/g, '  ');
}

/** Tracks when each line of the status first appeared, in order to mark recent changes. */
export class LineChanges {
  #since: ReadonlyMap<string, number> | undefined;

  /** Records the lines of the current status. */
  update(lines: readonly string[], nowMs: number): void {
    const keys = lines.map(withoutTimes);
    const before = this.#since;
    // In the first update, no line counts as changed.
    const newSinceMs = before === undefined ? Number.NEGATIVE_INFINITY : nowMs;
    const since = new Map(keys.map((key) => [key, before?.get(key) ?? newSinceMs]));
    this.#since = since;
  }

  /** True if the line appeared or changed recently. */
  isMarked(line: string, nowMs: number): boolean {
    const since = this.#since?.get(withoutTimes(line));
    return line !== '' && since !== undefined && nowMs - since < MARKED_MS;
  }
}
