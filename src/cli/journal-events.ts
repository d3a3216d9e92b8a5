/** Reads lbd's events from the systemd journal, including plain text lines and entries without lbd's journal fields. */

import { readFileSync } from 'node:fs';
import { isIP } from 'node:net';
import { uptime } from 'node:os';
import type { LogLevel } from '../lib/log/log-events.ts';
import { sentenceOf } from '../lib/log/log-sentence.ts';
import { type LogSubjects, subjectsOf } from '../lib/log/log-subjects.ts';
import type { CliIo } from './cli-io.ts';
import type { ShownEvent } from './render/render-events.ts';
import { runBounded, runBoundedSync } from './support-bundle/bounded-program.ts';

const JOURNALCTL_LIMITS = { timeoutMs: 5_000, maxBytes: 64 << 20 };
const JOURNAL_FIELDS = [
  'MESSAGE',
  'PRIORITY',
  'LBD_EVENT',
  'LBD_JSON',
  'LBD_ADDRESS',
  'LBD_SERVICE',
  'LBD_MEMBER',
];

type Severity = ShownEvent['severity'];
type JsonObject = Readonly<Record<string, unknown>>;

/** The event severity for each syslog(3) priority, 0 to 7. */
const SEVERITIES: readonly Severity[] = [
  'error',
  'error',
  'error',
  'error',
  'warning',
  'info',
  'info',
  'debug',
];
const SEVERITY_BY_LEVEL: Readonly<Record<LogLevel, Severity>> = {
  error: 'error',
  warn: 'warning',
  info: 'info',
  debug: 'debug',
};

export type JournalRange = {
  readonly fromMs: number;
  readonly untilMs: number;
  /** The most journal entries to read. If the time range has more, only the newest are read. */
  readonly maxEntries: number;
};

export type JournalResult = {
  /** Oldest first. */
  readonly events: readonly ShownEvent[];
  /** Set if a limit was reached: the time of the oldest event read. Earlier events are missing. */
  readonly completeSinceMs?: number;
  /** The time or size limit that stopped journalctl, if one did, such as "after 5 s". */
  readonly truncation?: string | undefined;
};

/** Reads the events in a time range. Rejects with an `LbdError` if the journal is missing or not readable. */
export async function journalEvents(
  { fromMs, untilMs, maxEntries }: JournalRange,
  { env, isConcurrent = false }: Pick<CliIo, 'env' | 'isConcurrent'>,
): Promise<JournalResult> {
  const args = [
    '--no-pager',
    '--output=json',
    // Without --all, journalctl omits the text of long lines.
    '--all',
    `--output-fields=${JOURNAL_FIELDS.join(',')}`,
    '--identifier=lbd',
    // Without --reverse, journalctl before 254 applies --lines to the oldest entries after --since.
    '--reverse',
    `--lines=${maxEntries}`,
    `--until=@${Math.ceil(untilMs / 1_000)}`,
    `--since=@${Math.floor(fromMs / 1_000)}`,
  ];
  const run = isConcurrent ? runBounded : runBoundedSync;
  const { text, truncation } = await run('journalctl', args, JOURNALCTL_LIMITS, env);
  // No output may mean that there is no journal, an error that --output=json hides (systemd 252). With --header, journalctl reports
  // the error, and `run` throws.
  if (text === '') await run('journalctl', ['--no-pager', '--system', '--header'], JOURNALCTL_LIMITS, env);
  const lines = text.trimEnd().split('\n').reverse();
  const thisBoot = currentBoot();
  const events = lines.flatMap((line) => eventOf(parseJsonObject(line), thisBoot) ?? []);
  const [first] = lines.length >= maxEntries || truncation !== undefined ? events : [];
  return {
    events: events.filter(({ atMs }) => atMs >= fromMs && atMs <= untilMs),
    ...(first && { completeSinceMs: first.atMs }),
    truncation,
  };
}

function eventOf(entry: JsonObject | undefined, thisBoot: BootInfo): ShownEvent | undefined {
  const message = entry?.['MESSAGE'];
  if (entry === undefined || typeof message !== 'string') return undefined;
  const fields = parseJsonObject(String(entry['LBD_JSON'] ?? message));
  const name = fields?.['event'] ?? entry['LBD_EVENT'];
  const event = typeof name === 'string' ? name : '';
  // An entry that reached the journal through stderr, as all do while lbd stops, has only its message.
  const subjects =
    entry['LBD_EVENT'] === undefined
      ? subjectsOf(event, fields ?? { addresses: wordsOf(message).filter((word) => isIP(word) !== 0) })
      : subjectsIn(entry);
  return {
    atMs: timeOf(entry, fields, thisBoot),
    severity:
      SEVERITY_BY_LEVEL[fields?.['level'] as LogLevel] ?? SEVERITIES[Number(entry['PRIORITY'])] ?? 'info',
    event,
    text: fields === undefined ? message : sentenceOf(event, fields),
    ...subjects,
  };
}

/**
 * Returns an event's time. Entries of the current boot use the monotonic clock, because the wall clock may have been set since.
 * Others use the time in the log line, or else the journal's receive time (in microseconds).
 */
function timeOf(entry: JsonObject, fields: JsonObject | undefined, { id, startedAtMs }: BootInfo): number {
  const monotonicUs =
    id !== undefined && entry['_BOOT_ID'] === id ? entry['__MONOTONIC_TIMESTAMP'] : undefined;
  let atMs = startedAtMs + Number(monotonicUs) / 1_000;
  if (Number.isNaN(atMs)) atMs = Date.parse(String(fields?.['time']));
  if (Number.isNaN(atMs)) atMs = Number(entry['__REALTIME_TIMESTAMP']) / 1_000;
  const agoMs = fields?.['agoMs'];
  return typeof agoMs === 'number' ? atMs - agoMs : atMs;
}

function subjectsIn(entry: JsonObject): LogSubjects {
  const [addresses, services, members] = ['LBD_ADDRESS', 'LBD_SERVICE', 'LBD_MEMBER'].map((name) =>
    [entry[name]].flat().filter((value) => typeof value === 'string'),
  );
  return {
    ...(addresses?.length && { addresses }),
    ...(services?.length && { services }),
    ...(members?.length && { members }),
  };
}

/** Splits a sentence into its words and names, without punctuation. An IPv6 address may end with two colons. */
export function wordsOf(sentence: string): readonly string[] {
  return sentence.split(/(?<!:):\s|[\s,;()"]/).filter((word) => word !== '');
}

export function parseJsonObject(text: string): JsonObject | undefined {
  if (!text.startsWith('{')) return undefined;
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === 'object' && value !== null ? (value as JsonObject) : undefined;
  } catch {
    return undefined;
  }
}

/** The current boot: its ID in the journal's format, and its start time according to today's wall clock. */
type BootInfo = { readonly id: string | undefined; readonly startedAtMs: number };

function currentBoot(): BootInfo {
  // The uptime by CLOCK_MONOTONIC, which journal entries use. The clock stops during suspend, so it is not used after one.
  const uptimeMs = Number(process.hrtime.bigint() / 1_000n) / 1_000;
  const wasSuspended = Math.abs(uptime() * 1_000 - uptimeMs) > 1_000;
  const id = readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim().replaceAll('-', '');
  return { id: wasSuspended ? undefined : id, startedAtMs: Date.now() - uptimeMs };
}
