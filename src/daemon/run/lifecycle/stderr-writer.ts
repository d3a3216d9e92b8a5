import { write, writeSync } from 'node:fs';

const STDERR = 2;
const RETRY_MS = 10;
/** How many times lbd retries writing buffered log lines at exit, if the reader of stderr is slow. */
const FLUSH_RETRIES = 20;

/** Writes lines to stderr without blocking. Buffers up to a limit for a slow reader, and drops lines beyond it. Write errors are ignored. */
export class StderrWriter {
  readonly #maxBufferBytes: number;
  #bufferedLines: string[] = [];
  #bufferedBytes = 0;
  #isWriting = false;

  constructor(limitBytes: number) {
    this.#maxBufferBytes = limitBytes;
  }

  write(line: string): void {
    if (this.#bufferedBytes + line.length > this.#maxBufferBytes) return;
    this.#bufferedLines.push(line);
    this.#bufferedBytes += line.length;
    if (this.#isWriting) return;
    this.#isWriting = true;
    // A thread of libuv writes the chunk. If it started now, a `flush()` that follows at once could overtake it.
    queueMicrotask(() => this.#writeNext());
  }

  /** Writes the buffered lines synchronously, with a short timeout. Call it last, before the process exits. */
  flush(): void {
    let rest = this.#drainBuffer();
    for (let tries = 0; rest.length > 0 && tries < FLUSH_RETRIES;) {
      try {
        rest = rest.subarray(writeSync(STDERR, rest));
      } catch (error) {
        if (!isBusy(error)) return;
        tries += 1;
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, RETRY_MS);
      }
    }
  }

  #writeNext(): void {
    const chunk = this.#drainBuffer();
    this.#isWriting = chunk.length > 0;
    if (this.#isWriting) this.#writeOut(chunk);
  }

  #writeOut(chunk: Buffer): void {
    write(STDERR, chunk, 0, chunk.length, null, (error, written) => {
      if (error !== null && isBusy(error)) {
        setTimeout(() => this.#writeOut(chunk), RETRY_MS).unref();
        return;
      }
      const rest = error === null ? chunk.subarray(written) : chunk.subarray(chunk.length);
      if (rest.length > 0) this.#writeOut(rest);
      else this.#writeNext();
    });
  }

  #drainBuffer(): Buffer {
    const chunk = Buffer.from(this.#bufferedLines.join(''));
    this.#bufferedLines = [];
    this.#bufferedBytes = 0;
    return chunk;
  }
}

function isBusy(error: unknown): boolean {
  return error instanceof Error && 'code' in error && error.code === 'EAGAIN';
}
