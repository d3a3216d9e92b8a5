import { hash } from 'node:crypto';
import { dirname } from 'node:path';
import { performance } from 'node:perf_hooks';
import { errorText } from '../../lib/errors.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { makeDirectory } from './directory.ts';
import { replaceStateFile } from './state-file.ts';

/** After writing a large file, wait this many times the write's duration before the next write, to spare slow disks. */
const COOLDOWN_FACTOR = 50;
/** Writes of files above this size are followed by a cooldown. Small files need none: a slow write only means that the disk is busy. */
const LARGE_FILE_CHARS = 64 * 1_024;
/** The delay before retrying a failed write, as on a full disk. */
const RETRY_MS = 30_000;

export type StateFileWriterOptions = {
  readonly path: string;
  /** Returns the text to write. Called right before each write. */
  readonly text: () => string | Promise<string>;
  /** How long to collect changes before writing. With 0, each change is written at once, without any cooldown. */
  readonly delayMs: number;
  readonly logger: Logger;
};

/** Rewrites a whole state file soon after each change. */
export class StateFileWriter {
  readonly #options: StateFileWriterOptions;
  #writeTimer: NodeJS.Timeout | undefined;
  #writeInProgress: Promise<void> | undefined;
  #isDirty = false;
  #cooldownUntilMs = 0;
  #writeError: string | undefined;
  /** What the file has. A hash stands for the text, which can have megabytes. */
  #written = fingerprintOf('');

  constructor(options: StateFileWriterOptions) {
    this.#options = options;
  }

  /** Why the last write failed; undefined if it succeeded. */
  get problem(): string | undefined {
    return this.#writeError;
  }

  /** Schedules a write. Call it whenever the text that the file should contain has changed. */
  changed(): void {
    this.#isDirty = true;
    if (this.#writeTimer !== undefined || this.#writeInProgress !== undefined) return;
    const waitMs = Math.max(this.#options.delayMs, this.#cooldownUntilMs - performance.now());
    this.#writeTimer = setTimeout(() => {
      this.#writeTimer = undefined;
      void this.#write();
    }, waitMs);
    this.#writeTimer.unref();
  }

  /** Writes any pending changes and stops the timer. Never rejects. */
  async close(): Promise<void> {
    clearTimeout(this.#writeTimer);
    this.#writeTimer = undefined;
    await this.#writeInProgress;
    clearTimeout(this.#writeTimer);
    if (this.#isDirty) await this.#write();
    clearTimeout(this.#writeTimer);
  }

  async #write(): Promise<void> {
    this.#isDirty = false;
    this.#writeInProgress = this.#tryWrite().finally(() => {
      this.#writeInProgress = undefined;
    });
    await this.#writeInProgress;
    if (this.#isDirty) this.changed();
  }

  async #tryWrite(): Promise<void> {
    const { path, logger, delayMs } = this.#options;
    const startedMs = performance.now();
    try {
      await this.#writeIfChanged();
      if (this.#writeError !== undefined) logger.info({ file: path }, 'state.recovered');
      this.#writeError = undefined;
      const endedMs = performance.now();
      const needsCooldown = delayMs > 0 && this.#written.length > LARGE_FILE_CHARS;
      this.#cooldownUntilMs = needsCooldown ? endedMs + (endedMs - startedMs) * COOLDOWN_FACTOR : 0;
    } catch (error) {
      this.#recordFailure(errorText(error));
    }
  }

  #recordFailure(error: string): void {
    const { logger, path: file } = this.#options;
    const problem = `cannot write ${file}: ${error}`;
    if (this.#writeError !== problem) logger.error({ file, error }, 'state.write-failed');
    this.#writeError = problem;
    this.#isDirty = true;
    this.#cooldownUntilMs = performance.now() + RETRY_MS;
  }

  async #writeIfChanged(): Promise<void> {
    const { path } = this.#options;
    const text = await this.#options.text();
    const fingerprint = fingerprintOf(text);
    if (fingerprint.hash === this.#written.hash) return;
    makeDirectory(dirname(path), 0o750);
    await replaceStateFile(path, text);
    this.#written = fingerprint;
  }
}

function fingerprintOf(text: string): { readonly hash: string; readonly length: number } {
  return { hash: hash('sha256', text), length: text.length };
}
