import { errorText } from '../../lib/errors.ts';
import { isAbsent, readStateFile } from './state-file.ts';
import { StateFileWriter, type StateFileWriterOptions } from './state-file-writer.ts';

export type PersistedFileOptions<Value> = StateFileWriterOptions & {
  /** The size limit for loading the file. A larger file is ignored. */
  readonly maxBytes: number;
  /** Parses the file's text. Throws if the file is unusable. */
  readonly read: (text: string) => Value;
};

/** A file in the state directory that is read once at startup and rewritten soon after each change. */
export class PersistedFile<Value> extends StateFileWriter {
  readonly #file: PersistedFileOptions<Value>;

  constructor(options: PersistedFileOptions<Value>) {
    super(options);
    this.#file = options;
  }

  /** Returns the value that the last run saved; undefined if the file is absent or unusable. Never throws. */
  load(): Value | undefined {
    const { path, maxBytes, read, logger } = this.#file;
    try {
      return read(readStateFile(path, maxBytes));
    } catch (error) {
      if (!isAbsent(error)) logger.warn({ file: path, error: errorText(error) }, 'state.ignored');
      return undefined;
    }
  }
}
