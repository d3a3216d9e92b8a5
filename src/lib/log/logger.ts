import type { EventName } from './log-events.ts';
import type { LogSubjects } from './log-subjects.ts';

type LogFields = Readonly<Record<string, unknown>>;

/** The subset of a pino logger that lbd uses. `about` names related VIPs, Services or hosts, by which `lbctl events` can filter. */
export type Logger = {
  debug(fields: LogFields, event: EventName, about?: LogSubjects): void;
  info(fields: LogFields, event: EventName, about?: LogSubjects): void;
  warn(fields: LogFields, event: EventName, about?: LogSubjects): void;
  error(fields: LogFields, event: EventName, about?: LogSubjects): void;
};

/** A logger that discards everything, for tests and one-shot commands. */
export const SILENT_LOGGER: Logger = { debug() {}, info() {}, warn() {}, error() {} };
