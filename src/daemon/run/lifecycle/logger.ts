import { pino } from 'pino';
import type { LogConfig } from '../../../config/types.ts';
import { BriefStalls } from '../../../lib/log/brief-stalls.ts';
import { LOG_EVENTS, type LogEvent, type LogLevel } from '../../../lib/log/log-events.ts';
import { sentenceOf } from '../../../lib/log/log-sentence.ts';
import { subjectsOf } from '../../../lib/log/log-subjects.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { type LogLine, RepeatSuppressor, WINDOW_MS } from '../../../lib/log/repeats.ts';
import { RecentPauses } from '../../../lib/recent-pauses.ts';
import { printableJson } from '../../../lib/text/printable.ts';
import { earliest, NEVER } from '../../../lib/time.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import { EventMemory } from '../../state/event-memory.ts';
import { isJournal, JournalWriter } from './journal-writer.ts';
import { StderrWriter } from './stderr-writer.ts';

/** Buffer size for a slow reader of stderr. When it is full, lbd drops lines instead of using more memory. */
const BUFFER_BYTES = 1 << 20;

type ProblemListener = { checkNow(): void; noteChange(): void };

export type DaemonLogger = Logger & {
  /** The recent events of this process, including those below the log level. */
  readonly memory: EventMemory;
  configure(config: LogConfig): void;
  /** Sets who learns of `problemsChanged()`, and of each event above debug level. */
  setProblemWatch(watch: ProblemListener): void;
  /** How long this host was paused lately, if it was. */
  pausedMs(): number | undefined;
  /** How many events above debug level have occurred, whatever the log level is. Includes suppressed repeats. */
  lineCount(): number;
  /** Switches to stderr. Call it before exiting, because journald cannot find the unit of a process that has exited. */
  prepareForExit(): void;
  /** Writes all buffered lines and the counts of suppressed repeats. Call it last, before the process exits. */
  flush(): void;
};

/** Logs each event to journald or stderr without blocking, and summarises repeats and brief stalls. Tests set `journalSocket`. */
export function createLogger(config: LogConfig, journalSocket?: string): DaemonLogger {
  const stderr = new StderrWriter(BUFFER_BYTES);
  const journal = isJournal(process.env['JOURNAL_STREAM'])
    ? new JournalWriter(stderr, journalSocket)
    : undefined;
  const memory = new EventMemory(bootTimeMs, new Date().toISOString());
  let { format } = config;
  // pino writes the line here synchronously, or not at all if it is below the log level.
  let json = '';
  const log = pino(
    {
      level: config.level,
      base: null,
      timestamp: pino.stdTimeFunctions.isoTime,
      messageKey: 'event',
      formatters: { level: (label) => ({ level: label }) },
    },
    {
      write: (line) => {
        json = printableJson(line);
      },
    },
  );
  let problemWatch: ProblemListener | undefined;
  const write = ({ level, event, fields, subjects }: LogLine): void => {
    memory.add(level, event, fields, subjects);
    json = '';
    log[level](fields, event);
    if (json === '') return;
    const line = format === 'text' ? `${sentenceOf(event, fields)}\n` : json;
    if (journal === undefined) stderr.write(line);
    else journal.write({ level, event, line, subjects, ...(format === 'text' && { json }) });
  };
  let lineCount = 0;
  const repeats = new RepeatSuppressor();
  const stalls = new BriefStalls();
  const pauses = new RecentPauses();
  let summaryTimer: NodeJS.Timeout | undefined;
  const scheduleSummary = (): void => {
    const at = earliest(repeats.deadline(), stalls.deadline());
    // Wait at most `WINDOW_MS`, so that no later line needs an earlier timer.
    const delayMs = Math.min(Math.max(0, at - bootTimeMs()), WINDOW_MS);
    summaryTimer = at === NEVER ? undefined : setTimeout(summarise, delayMs).unref();
  };
  const summarise = (): void => {
    repeats.advance(bootTimeMs()).forEach(write);
    stalls.advance(bootTimeMs()).forEach(write);
    scheduleSummary();
  };
  const at =
    (level: LogLevel): Logger[LogLevel] =>
    (fields, event, subjects = subjectsOf(event, fields)) => {
      const now = bootTimeMs();
      if (level !== 'debug') {
        lineCount += 1;
        problemWatch?.noteChange();
      }
      if (event === 'gossip.paused' && !('by' in fields)) pauses.add(Number(fields['forMs']), now);
      const definition: LogEvent | undefined = LOG_EVENTS[event];
      const pausedMs = level === 'warn' && definition?.mayFollowPause ? pauses.totalMs(now) : undefined;
      const allFields = pausedMs === undefined ? fields : { ...fields, pausedMs };
      const line = { level, event, subjects, fields: allFields };
      if (!stalls.tryCount(line, now)) {
        stalls.linesBefore(line, now).forEach(write);
        repeats.record(line, now).forEach(write);
      }
      if (summaryTimer === undefined) scheduleSummary();
    };
  return {
    debug: at('debug'),
    info: at('info'),
    warn: at('warn'),
    error: at('error'),
    memory,
    configure: (next) => {
      log.level = next.level;
      format = next.format;
    },
    problemsChanged: () => problemWatch?.checkNow(),
    setProblemWatch: (watch) => {
      problemWatch = watch;
    },
    pausedMs: () => pauses.totalMs(bootTimeMs()),
    lineCount: () => lineCount,
    prepareForExit: () => journal?.prepareForExit(),
    flush: () => {
      repeats.flush(bootTimeMs()).forEach(write);
      stalls.flush(bootTimeMs()).forEach(write);
      journal?.flush();
      stderr.flush();
    },
  };
}
