import { dirname } from 'node:path';
import { performance } from 'node:perf_hooks';
import { errorText } from '../../lib/errors.ts';
import type { EventName } from '../../lib/log/log-events.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { makeDirectory } from './directory.ts';
import { replaceStateFile } from './state-file.ts';

/** After writing a large file, wait this many times the write's duration before the next write, to spare slow disks. */
const COOLDOWN_FACTOR = 50;
/** Smaller files get no cooldown: if their write is slow, the disk was busy with something else, and waiting only keeps them stale. */
const LARGE_FILE_CHARS = 64 * 1_024;
/** The delay after a failed write, such as on a full disk. */
const RETRY_MS = 30_000;

/** The common prefix `x` of a pair of log events `x.failed` and `x.recovered`. */
export type WriterEvent =
  Extract<EventName, `${string}.recovered`> extends infer Name
    ? Name extends `${infer Prefix}.recovered`
      ? Prefix
      : never
    : never;

export type StateFileWriterOptions = {
  readonly path: string;
  /** Returns the text to write. Called right before each write. */
  readonly text: () => string | Promise<string>;
  /** The delay between a change and the write, which batches changes. 0 also disables the cooldown after large writes. */
  readonly delayMs: number;
  readonly logger: Logger;
  /** The prefix of the log events `….failed` and `….recovered`. */
  readonly event: WriterEvent;
};

/** Rewrites a whole state file soon after each change. */
export class StateFileWriter {
  readonly #options: StateFileWriterOptions;
  #timer: NodeJS.Timeout | undefined;
  #writing: Promise<void> | undefined;
  #isDirty = false;
  #cooldownUntilMs = 0;
  #problem: string | undefined;
  #writtenText = '';

  constructor(options: StateFileWriterOptions) {
    this.#options = options;
  }

  /** Why the last write failed; undefined if it succeeded. */
  get problem(): string | undefined {
    return this.#problem;
  }

  /** Call this when the result of `text()` has changed. */
  changed(): void {
    this.#isDirty = true;
    if (this.#timer !== undefined || this.#writing !== undefined) return;
    const waitMs = Math.max(this.#options.delayMs, this.#cooldownUntilMs - performance.now());
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      void this.#write();
    }, waitMs);
    this.#timer.unref();
  }

  /** Writes any pending changes and stops the timer. Never rejects. */
  async close(): Promise<void> {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    await this.#writing;
    clearTimeout(this.#timer);
    if (this.#isDirty) await this.#write();
    clearTimeout(this.#timer);
  }

  async #write(): Promise<void> {
    this.#isDirty = false;
    this.#writing = this.#tryWrite().finally(() => {
      this.#writing = undefined;
    });
    await this.#writing;
    if (this.#isDirty) this.changed();
  }

  async #tryWrite(): Promise<void> {
    const { path, logger, event, delayMs } = this.#options;
    const startedMs = performance.now();
    try {
      await this.#replace();
      if (this.#problem !== undefined) logger.info({ file: path }, `${event}.recovered`);
      this.#problem = undefined;
      const endedMs = performance.now();
      const needsCooldown = delayMs > 0 && this.#writtenText.length > LARGE_FILE_CHARS;
      this.#cooldownUntilMs = needsCooldown ? endedMs + (endedMs - startedMs) * COOLDOWN_FACTOR : 0;
    } catch (error) {
      this.#fail(`cannot write ${path}: ${errorText(error)}`);
    }
  }

  #fail(problem: string): void {
    const { logger, event } = this.#options;
    if (this.#problem !== problem) logger.error({ problem }, `${event}.failed`);
    this.#problem = problem;
    this.#isDirty = true;
    this.#cooldownUntilMs = performance.now() + RETRY_MS;
  }

  async #replace(): Promise<void> {
    const { path } = this.#options;
    const text = await this.#options.text();
    if (text === this.#writtenText) return;
    makeDirectory(dirname(path), 0o750);
    await replaceStateFile(path, text);
    this.#writtenText = text;
  }
}
