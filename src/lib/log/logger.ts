import type { EventName } from './log-events.ts';
import type { LogSubjects } from './log-subjects.ts';

type LogFields = Readonly<Record<string, unknown>>;

/** The subset of a pino logger that lbd uses. `about` lists further VIPs, Services or hosts under which `lbctl events` finds the line. */
export type Logger = {
  debug(fields: LogFields, event: EventName, about?: LogSubjects): void;
  info(fields: LogFields, event: EventName, about?: LogSubjects): void;
  warn(fields: LogFields, event: EventName, about?: LogSubjects): void;
  error(fields: LogFields, event: EventName, about?: LogSubjects): void;
};

/** A logger that discards everything, for tests and one-shot commands. */
export const SILENT_LOGGER: Logger = { debug() {}, info() {}, warn() {}, error() {} };
