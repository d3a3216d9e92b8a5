import { setTimeout as sleep } from 'node:timers/promises';
import { errorText, LbdError } from '../../lib/errors.ts';
import { colourPaint, type Paint, plainPaint, wrap } from '../../lib/text/table.ts';
import type { CliIo, TerminalSize } from '../cli-io.ts';
import { asStatusDocument } from '../control-client.ts';
import { type RenderOptions, renderStatus, type ScreenSize } from '../render/render-status.ts';
import { Screen } from '../render/screen.ts';
import { formatAge, formatClock, formatDay, jsonText, printable } from '../render/text.ts';
import { fetchStatusIn, type StatusOptions } from './show.ts';

export type WatchOptions = StatusOptions & { readonly intervalMs: number };

/** A host's or the cluster's status. `render` throws an LbdError for a version that it cannot show. */
export type Snapshot = {
  readonly document: unknown;
  readonly render: (paint: Paint, options: RenderOptions) => string;
};

/** The result of one status request. `atMs` is wall-clock time. */
type Poll =
  | { readonly kind: 'status'; readonly atMs: number; readonly status: Snapshot }
  /** A failed request. `sinceMs` is the time of the last successful response, or else of the first request. */
  | { readonly kind: 'error'; readonly atMs: number; readonly sinceMs: number; readonly error: LbdError };

/** Wait at least this multiple of the last response time between polls: building a large status blocks the daemon. */
const POLL_BACKOFF_FACTOR = 4;

const DENIALS: readonly string[] = ['control.denied', 'cli.cluster-denied'];

/** Implements `lbctl status --watch` on a host. */
export function watchStatus(
  socket: string,
  options: WatchOptions,
  io: CliIo,
  signal?: AbortSignal,
): Promise<void> {
  const fetchSnapshot = async (): Promise<Snapshot> => {
    const document = await fetchStatusIn(socket, options.namespace);
    return { document, render: (paint, size) => renderStatus(asStatusDocument(document), paint, size) };
  };
  return watchSnapshots(fetchSnapshot, options, io, signal);
}

/** Redraws a terminal, or else prints changes. Polls until aborted, even while the source is down. */
export async function watchSnapshots(
  fetchSnapshot: () => Promise<Snapshot>,
  options: WatchOptions,
  io: CliIo,
  signal?: AbortSignal,
): Promise<void> {
  const { json, intervalMs, verbose = false } = options;
  const showPoll = json
    ? jsonView(io)
    : io.terminal?.() === undefined
      ? logView(io, verbose)
      : ttyView(io, options);
  await io.exitWithReader?.();
  let lastResponseMs = Date.now();
  let hasResponded = false;
  while (signal?.aborted !== true) {
    const requestedAt = performance.now();
    const poll = await pollStatus(fetchSnapshot, lastResponseMs);
    const tookMs = poll.kind === 'status' ? performance.now() - requestedAt : 0;
    // Exit if this user may not read the status. After a successful poll, retry instead: a restart may briefly deny access.
    if (poll.kind === 'error' && DENIALS.includes(poll.error.code) && !hasResponded) throw poll.error;
    if (poll.kind === 'status') {
      lastResponseMs = poll.atMs;
      hasResponded = true;
    }
    showPoll(poll);
    await sleep(Math.max(intervalMs, POLL_BACKOFF_FACTOR * tookMs), undefined, signal && { signal }).catch(
      () => {},
    );
  }
}

async function pollStatus(fetchSnapshot: () => Promise<Snapshot>, sinceMs: number): Promise<Poll> {
  try {
    const status = await fetchSnapshot();
    return { kind: 'status', atMs: Date.now(), status };
  } catch (error) {
    if (!(error instanceof LbdError)) throw error;
    return { kind: 'error', atMs: Date.now(), sinceMs, error };
  }
}

function jsonView(io: CliIo): (poll: Poll) => void {
  let lastChangeKey: string | undefined;
  return (poll) => {
    const text = poll.kind === 'error' ? poll.error.code : changeKeyOf(poll.status);
    if (text === lastChangeKey) return;
    lastChangeKey = text;
    if (poll.kind === 'error') io.err(`lbctl: ${noResponseText(poll)}\n`);
    else io.out(jsonText(poll.status.document, 0));
  };
}

/** Returns a string to compare for detecting status changes. It is the status text without durations, or the raw JSON as a fallback. */
function changeKeyOf(status: Snapshot): string {
  try {
    return maskDurations(status.render(plainPaint, { verbose: true }));
  } catch (error) {
    if (!(error instanceof LbdError)) throw error;
    return JSON.stringify(status.document);
  }
}

function logView(io: CliIo, verbose: boolean): (poll: Poll) => void {
  let lastChangeKey: string | undefined;
  return (poll) => {
    const text = poll.kind === 'error' ? poll.error.code : poll.status.render(plainPaint, { verbose });
    const key = maskDurations(text);
    if (key === lastChangeKey) return;
    const separator = lastChangeKey === undefined ? '' : '\n';
    lastChangeKey = key;
    const body = poll.kind === 'error' ? `${noResponseText(poll)}\n` : text;
    io.out(`${separator}${formatDay(poll.atMs)} ${formatClock(poll.atMs)}\n${body}`);
  };
}

type Viewport = ScreenSize & { readonly verbose: boolean };

const CHANGE_MARK = '* ';
const NO_MARK = '  ';

function ttyView(io: CliIo, { all, verbose = false, intervalMs }: WatchOptions): (poll: Poll) => void {
  const screen = new Screen();
  const changes = new LineChanges();
  const paint = io.colour ? colourPaint : plainPaint;
  const legend = `every ${intervalMs / 1000}s; * changed in the last ${formatAge(CHANGE_MARK_MS)}`;
  let lastStatus: Snapshot | undefined;
  return (poll) => {
    const size = io.terminal?.() ?? FALLBACK_SIZE;
    // Reserve two lines for the footer and the cursor.
    const height = size.rows - 2;
    const columns = size.columns - NO_MARK.length;
    const viewport = (usedRows: number): Viewport => ({
      columns,
      verbose,
      ...(!all && { rows: height - usedRows }),
    });
    if (poll.kind === 'status') lastStatus = poll.status;
    const lines =
      poll.kind === 'error'
        ? errorFrame(poll, lastStatus, paint, viewport)
        : liveFrame(poll.status, changes, poll.atMs, paint, viewport(0));
    const footer = paint('dim', `${NO_MARK}${formatClock(poll.atMs)}, ${legend}`);
    (io.drawFrame ?? io.out)(screen.draw([...lines.slice(0, height), footer], size));
  };
}

/** The terminal size to assume if the terminal disappears during `lbctl status --watch`. */
const FALLBACK_SIZE: TerminalSize = { columns: 80, rows: 24 };

function liveFrame(
  status: Snapshot,
  changes: LineChanges,
  nowMs: number,
  paint: Paint,
  viewport: Viewport,
): readonly string[] {
  // Compare the full status, not only the visible rows. Otherwise a row that comes back on screen would be marked as changed.
  const { rows: _, ...fullViewport } = viewport;
  changes.update(linesOf(status.render(plainPaint, fullViewport)), nowMs);
  const plainLines = linesOf(status.render(plainPaint, viewport));
  return linesOf(status.render(paint, viewport)).map((line, index) =>
    changes.isRecentlyChanged(plainLines[index] ?? '', nowMs)
      ? `${paint('yellow', CHANGE_MARK)}${line}`
      : `${NO_MARK}${line}`,
  );
}

/** Renders the frame for an unresponsive daemon. The last known status is dimmed, so that it does not look current. */
function errorFrame(
  poll: Extract<Poll, { kind: 'error' }>,
  lastStatus: Snapshot | undefined,
  paint: Paint,
  viewport: (usedRows: number) => Viewport,
): readonly string[] {
  const errorLines = wrap(noResponseText(poll), viewport(0).columns).map(
    (line) => `${NO_MARK}${paint('red', line)}`,
  );
  if (lastStatus === undefined) return errorLines;
  const header = [...errorLines, '', `${NO_MARK}Last known status, from ${formatClock(poll.sinceMs)}:`, ''];
  const staleLines = linesOf(lastStatus.render(plainPaint, viewport(header.length)));
  return [...header, ...staleLines.map((line) => paint('dim', `${NO_MARK}${line}`))];
}

function noResponseText({ atMs, sinceMs, error }: Extract<Poll, { kind: 'error' }>): string {
  const cause = printable(errorText(error));
  return `no response since ${formatClock(sinceMs)}, for ${formatAge(atMs - sinceMs)}: ${cause}`;
}

function linesOf(text: string): readonly string[] {
  return text.trimEnd().split('\n');
}

/** How long a changed line stays marked, so that an occasional glance catches it. */
export const CHANGE_MARK_MS = 10_000;

/** Matches durations such as `3d4h`, `12.5 s`, `150ms` and `10 min`, but not part of an IP such as `::1d`. */
const DURATION_PATTERN = /(?<![\w:.])(?:\d+(?:\.\d+)? ?(?:ms|min|[dhms]))+(?![\w:])/g;

/** Masks durations and column padding, which change even when the status does not. */
export function maskDurations(text: string): string {
  return text.replaceAll(DURATION_PATTERN, '~').replaceAll(/ {2,}/g, '  ');
}

/** Tracks when each line of the status first appeared, in order to mark recent changes. */
export class LineChanges {
  #firstSeenMsByLine: ReadonlyMap<string, number> | undefined;

  update(lines: readonly string[], nowMs: number): void {
    const keys = lines.map(maskDurations);
    const previous = this.#firstSeenMsByLine;
    // In the first update, no line counts as changed.
    const newSinceMs = previous === undefined ? Number.NEGATIVE_INFINITY : nowMs;
    const firstSeen = new Map(keys.map((key) => [key, previous?.get(key) ?? newSinceMs]));
    this.#firstSeenMsByLine = firstSeen;
  }

  isRecentlyChanged(line: string, nowMs: number): boolean {
    const firstSeen = this.#firstSeenMsByLine?.get(maskDurations(line));
    return line !== '' && firstSeen !== undefined && nowMs - firstSeen < CHANGE_MARK_MS;
  }
}
