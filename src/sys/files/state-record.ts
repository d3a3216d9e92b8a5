import { join } from 'node:path';
import type { Logger } from '../../lib/log/logger.ts';
import { PersistedFile } from './persisted-file.ts';

/** The value of the `format` field in each JSON state file. A file with another value is ignored. */
const FORMAT_VERSION = 1;
const WRITE_DELAY_MS = 1_000;

/** The top-level JSON object of a state file. */
export type StateDocument = Readonly<Record<string, unknown>>;

export type StateRecordOptions<Value> = {
  readonly directory: string;
  /** Names the file: `nodes` gives `nodes.json`. */
  readonly name: string;
  /** The size limit for loading the file. A larger file is ignored. */
  readonly maxBytes: number;
  /** Converts the parsed JSON into the value. Throws if it is unusable. */
  readonly read: (document: StateDocument) => Value;
  /** Returns the text to write, in the format of `recordText()`. Called right before each write. */
  readonly text: () => string;
  /** Write each change immediately, for small files that rarely change. By default, changes are batched for a second. */
  readonly isWrittenAtOnce?: boolean;
  readonly logger: Logger;
};

/** Persists one component's state across restarts, as a JSON object in a file of the state directory. */
export class StateRecord<Value> extends PersistedFile<Value> {
  constructor({ directory, name, maxBytes, read, text, isWrittenAtOnce, logger }: StateRecordOptions<Value>) {
    super({
      path: join(directory, `${name}.json`),
      maxBytes,
      read: (file) => read(readRecord(file)),
      text,
      delayMs: isWrittenAtOnce === true ? 0 : WRITE_DELAY_MS,
      logger,
    });
  }
}

export function recordText(document: StateDocument): string {
  return `${JSON.stringify({ format: FORMAT_VERSION, ...document })}\n`;
}

/** Parses the output of `recordText()`. Throws if the text is not a JSON object with the current format version. */
export function readRecord(text: string): StateDocument {
  const document: unknown = JSON.parse(text);
  if (typeof document !== 'object' || document === null) throw new Error('expected a JSON object');
  const { format, ...fields } = document as StateDocument;
  if (format !== FORMAT_VERSION) throw new Error(`expected format ${FORMAT_VERSION}, got ${String(format)}`);
  return fields;
}
