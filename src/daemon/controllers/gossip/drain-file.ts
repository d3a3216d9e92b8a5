import { statSync } from 'node:fs';
import { open, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { errorText } from '../../../lib/errors.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { makeDirectory } from '../../../sys/files/directory.ts';
import { replaceStateFile } from '../../../sys/files/state-file.ts';

const FILE_NAME = 'drained';
const FILE_CONTENT = 'lbd takes no address on this host until "lbctl undrain".\n';

/** Persists an operator's drain across restarts and reboots: the file `drained` exists while the host is drained. */
export class DrainFile {
  readonly #directory: string;
  readonly #path: string;
  readonly #logger: Logger;
  /** Whether the file exists; undefined after an I/O error. */
  #exists: boolean | undefined;
  #problem: string | undefined;
  /** The last queued change to the drain file. Changes run one at a time, so that the last one wins. */
  #pendingChange: Promise<void> = Promise.resolve();

  constructor(directory: string, logger: Logger) {
    this.#directory = directory;
    this.#path = join(directory, FILE_NAME);
    this.#logger = logger;
    this.#exists = this.#checkExists();
  }

  /** Whether the drain file exists. False if it cannot be read, which is logged. */
  get isSet(): boolean {
    return this.#exists === true;
  }

  /** Why the drain state would not survive a restart; undefined if it would. */
  get problem(): string | undefined {
    return this.#problem;
  }

  /** Creates or removes the drain file. Resolves when that is on disk or has failed, in which case `problem` says why. */
  set(isDrained: boolean): Promise<void> {
    this.#pendingChange = this.#pendingChange.then(() => this.#createOrRemove(isDrained));
    return this.#pendingChange;
  }

  #checkExists(): boolean | undefined {
    try {
      return statSync(this.#path, { throwIfNoEntry: false }) !== undefined;
    } catch (error) {
      this.#reportProblem(`cannot read ${this.#path}: ${errorText(error)}`);
      return undefined;
    }
  }

  async #createOrRemove(isDrained: boolean): Promise<void> {
    if (isDrained === this.#exists) return;
    this.#exists = undefined;
    try {
      await (isDrained ? this.#write() : this.#remove());
      this.#exists = isDrained;
      this.#problem = undefined;
    } catch (error) {
      const consequence = isDrained
        ? 'the drain would not survive a restart'
        : 'a restart would drain this host again';
      this.#reportProblem(
        `${consequence}: cannot ${isDrained ? 'write' : 'remove'} ${this.#path}: ${errorText(error)}`,
      );
    }
  }

  async #write(): Promise<void> {
    makeDirectory(this.#directory, 0o750);
    await replaceStateFile(this.#path, FILE_CONTENT);
  }

  async #remove(): Promise<void> {
    await rm(this.#path, { force: true });
    // Sync the directory. Otherwise a power cut could bring the deleted file back.
    const hasDirectory = statSync(this.#directory, { throwIfNoEntry: false }) !== undefined;
    const directory = hasDirectory ? await open(this.#directory, 'r') : undefined;
    await directory?.sync().finally(() => directory.close());
  }

  #reportProblem(problem: string): void {
    if (this.#problem !== problem) this.#logger.error({ problem }, 'gossip.drain-mark.failed');
    this.#problem = problem;
  }
}
