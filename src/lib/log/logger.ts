import type { EventName } from './log-events.ts';
import type { LogFields } from './log-fields.ts';
import type { LogSubjects } from './log-subjects.ts';

/** The subset of a pino logger that lbd uses. `about` names related VIPs, Services or hosts, by which `lbctl events` can filter. */
export type Logger = {
  debug<Name extends EventName>(fields: LogFields<Name>, event: Name, about?: LogSubjects): void;
  info<Name extends EventName>(fields: LogFields<Name>, event: Name, about?: LogSubjects): void;
  warn<Name extends EventName>(fields: LogFields<Name>, event: Name, about?: LogSubjects): void;
  error<Name extends EventName>(fields: LogFields<Name>, event: Name, about?: LogSubjects): void;
  /** Call it when a fault that the status lists has begun or ended. The daemon then logs the problem at once, however brief it is. */
  problemsChanged(): void;
};

/** A logger that discards everything, for tests and one-shot commands. */
export const SILENT_LOGGER: Logger = { debug() {}, info() {}, warn() {}, error() {}, problemsChanged() {} };
