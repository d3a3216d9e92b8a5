/** Returned when a line exceeds the limit. The rest of the stream is lost, so close it. */
export const LINE_TOO_LONG = Symbol('line too long');

/** Splits a byte stream into lines of bounded length. Decodes only complete lines, because a chunk may end inside a UTF-8 sequence. */
export class LineSplitter {
  readonly #maxLineBytes: number;
  readonly #decoder = new TextDecoder();
  #pendingChunks: Uint8Array[] = [];
  #pendingBytes = 0;

  constructor(maxLineBytes: number) {
    this.#maxLineBytes = maxLineBytes;
  }

  /** Returns the non-empty lines that `chunk` completes, without their LF. */
  push(chunk: Uint8Array): readonly string[] | typeof LINE_TOO_LONG {
    const lines: string[] = [];
    let start = 0;
    for (let end = chunk.indexOf(10); end >= 0; end = chunk.indexOf(10, start)) {
      const line = this.#completeLine(chunk.subarray(start, end));
      if (line === LINE_TOO_LONG) return LINE_TOO_LONG;
      if (line !== '') lines.push(line);
      start = end + 1;
    }
    if (start < chunk.length) {
      this.#pendingBytes += chunk.length - start;
      if (this.#pendingBytes > this.#maxLineBytes) return LINE_TOO_LONG;
      this.#pendingChunks.push(chunk.subarray(start));
    }
    return lines;
  }

  #completeLine(last: Uint8Array): string | typeof LINE_TOO_LONG {
    if (this.#pendingChunks.length === 0) {
      return last.length > this.#maxLineBytes ? LINE_TOO_LONG : this.#decoder.decode(last);
    }
    const whole = new Uint8Array(this.#pendingBytes + last.length);
    if (whole.length > this.#maxLineBytes) return LINE_TOO_LONG;
    let at = 0;
    for (const piece of this.#pendingChunks) {
      whole.set(piece, at);
      at += piece.length;
    }
    whole.set(last, at);
    this.#pendingChunks = [];
    this.#pendingBytes = 0;
    return this.#decoder.decode(whole);
  }
}
