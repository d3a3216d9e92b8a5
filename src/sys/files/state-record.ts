import { join } from 'node:path';
import type { EventName } from '../../lib/log/log-events.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { RememberedFile } from './remembered-file.ts';

/** Format number of every record. A file with another one is ignored. */
const FORMAT = 1;
const DELAY_MS = 1_000;

/** The members of the JSON object in the file. */
export type StateDocument = Readonly<Record<string, unknown>>;

/** `nodes` for the event `state.nodes-ignored`. */
type RecordName = EventName extends infer Name
  ? Name extends `state.${infer Record}-ignored`
    ? Record
    : never
  : never;

export type StateRecordOptions<Value> = {
  readonly directory: string;
  /** `nodes` is the file `nodes.json`, and the log events are `state.nodes-ignored`, `state.nodes.failed` and `state.nodes.recovered`. */
  readonly name: RecordName;
  /** A larger file is ignored. */
  readonly bytesMax: number;
  /** Converts a document into the value; may throw. */
  readonly read: (document: StateDocument) => Value;
  /**
   * Returns the text to write: from `recordText()`, or any text that `readRecord()` can read. Called right before each
   * write.
   */
  readonly text: () => string;
  /**
   * Write each change at once; for small files that rarely change. Default: write after a second, together with later
   * changes.
   */
  readonly isWrittenAtOnce?: boolean;
  readonly logger: Logger;
};

/** Keeps data of one part of lbd across restarts: one JSON object in a file of the state directory. */
export class StateRecord<Value> extends RememberedFile<Value> {
  constructor({ directory, name, bytesMax, read, text, isWrittenAtOnce, logger }: StateRecordOptions<Value>) {
    super({
      path: join(directory, `${name}.json`),
      bytesMax,
      read: (file) => read(readRecord(file)),
      text,
      delayMs: isWrittenAtOnce === true ? 0 : DELAY_MS,
      logger,
      event: `state.${name}`,
      onIgnored: (file, error) => logger.warn({ file, error }, `state.${name}-ignored`),
    });
  }
}

export function recordText(document: StateDocument): string {
  return `${JSON.stringify({ format: FORMAT, ...document })}\n`;
}

/** Throws when the text is not a record of this format. */
export function readRecord(text: string): StateDocument {
  const document: unknown = JSON.parse(text);
  if (typeof document !== 'object' || document === null) throw new Error('expected a JSON object');
  const { format, ...members } = document as StateDocument;
  if (format !== FORMAT) throw new Error(`expected format ${FORMAT}, got ${String(format)}`);
  return members;
}
