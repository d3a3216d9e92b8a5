import type { EventName } from './log-events.ts';
import type { LogSubjects } from './log-subjects.ts';

type LogFields = Readonly<Record<string, unknown>>;

/** The subset of a pino logger that lbd uses. The message is an event name. `about` adds subjects that the fields do not name. */
export type Logger = {
  debug(fields: LogFields, event: EventName, about?: LogSubjects): void;
  info(fields: LogFields, event: EventName, about?: LogSubjects): void;
  warn(fields: LogFields, event: EventName, about?: LogSubjects): void;
  error(fields: LogFields, event: EventName, about?: LogSubjects): void;
};

/** For tests and one-shot commands, which have no log. */
export const SILENT_LOGGER: Logger = { debug() {}, info() {}, warn() {}, error() {} };
