import { dirname } from 'node:path';
import { performance } from 'node:perf_hooks';
import { errorText } from '../../lib/errors.ts';
import type { EventName } from '../../lib/log/log-events.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { makeDirectory } from './directory.ts';
import { replaceStateFile } from './state-file.ts';

/** After writing a large file, pause this many times as long as the write took, to spare slow disks. */
const REST_FACTOR = 50;
/** In characters. When a smaller file takes long, the disk was busy with something else, and a pause only keeps the file stale. */
const LARGE_FILE = 64 * 1_024;
/** Pause after a failed write, such as on a full disk. */
const RETRY_MS = 30_000;

/** `x` for the events `x.failed` and `x.recovered`. */
export type WriterEvent =
  Extract<EventName, `${string}.recovered`> extends infer Name
    ? Name extends `${infer Begin}.recovered`
      ? Begin
      : never
    : never;

export type StateFileWriterOptions = {
  readonly path: string;
  /** Returns the text to write. Called right before each write. */
  readonly text: () => string | Promise<string>;
  /** The file is written this long after a change, together with later changes. With 0, the writer never pauses. */
  readonly delayMs: number;
  readonly logger: Logger;
  /** The log events are this name with `.failed` and `.recovered` behind it. */
  readonly event: WriterEvent;
};

/** Writes a state file soon after changes, always as a whole. */
export class StateFileWriter {
  readonly #options: StateFileWriterOptions;
  #timer: NodeJS.Timeout | undefined;
  #writing: Promise<void> | undefined;
  #isDirty = false;
  #restUntilMs = 0;
  #problem: string | undefined;
  #written = '';

  constructor(options: StateFileWriterOptions) {
    this.#options = options;
  }

  /** Why the file is not up to date; undefined when it is. */
  get problem(): string | undefined {
    return this.#problem;
  }

  /** Call this when the result of `text()` has changed. */
  changed(): void {
    this.#isDirty = true;
    if (this.#timer !== undefined || this.#writing !== undefined) return;
    const waitMs = Math.max(this.#options.delayMs, this.#restUntilMs - performance.now());
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      void this.#write();
    }, waitMs);
    this.#timer.unref();
  }

  /** Writes pending changes and ends. Never rejects. */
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
    this.#writing = this.#attempt().finally(() => {
      this.#writing = undefined;
    });
    await this.#writing;
    if (this.#isDirty) this.changed();
  }

  async #attempt(): Promise<void> {
    const { path, logger, event, delayMs } = this.#options;
    const startedMs = performance.now();
    try {
      await this.#replace();
      if (this.#problem !== undefined) logger.info({ file: path }, `${event}.recovered`);
      this.#problem = undefined;
      const endedMs = performance.now();
      const rests = delayMs > 0 && this.#written.length > LARGE_FILE;
      this.#restUntilMs = rests ? endedMs + (endedMs - startedMs) * REST_FACTOR : 0;
    } catch (error) {
      this.#fail(`cannot write ${path}: ${errorText(error)}`);
    }
  }

  #fail(problem: string): void {
    const { logger, event } = this.#options;
    if (this.#problem !== problem) logger.error({ problem }, `${event}.failed`);
    this.#problem = problem;
    this.#isDirty = true;
    this.#restUntilMs = performance.now() + RETRY_MS;
  }

  async #replace(): Promise<void> {
    const { path } = this.#options;
    const text = await this.#options.text();
    if (text === this.#written) return;
    makeDirectory(dirname(path), 0o750);
    await replaceStateFile(path, text);
    this.#written = text;
  }
}
