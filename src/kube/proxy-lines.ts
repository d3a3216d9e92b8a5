/** Filters the few lines that lbd needs from a stream of kube-proxy metrics, in constant memory. */

const ANY_METRIC_PREFIX = '\nkubeproxy_';
const SYNC_METRIC_PREFIX = '\nkubeproxy_sync_proxy_rules_last_';
const NEWLINE = 0x0a;
/** Metric lines longer than this are skipped. */
export const MAX_LINE_BYTES = 512;
/** The most metric lines that are kept. kube-proxy has four that lbd needs. */
export const MAX_LINES = 64;

export class ProxyLines {
  /** The incomplete last line, with its preceding newline. Empty while an overlong line is being skipped. */
  #partialLine: Buffer = Buffer.of(NEWLINE);
  readonly #lines: string[] = [];

  push(chunk: Buffer): void {
    const first = chunk.indexOf(NEWLINE);
    const head = chunk.subarray(0, first < 0 ? chunk.length : first + 1);
    const joined = isShort(this.#partialLine.length + head.length)
      ? Buffer.concat([this.#partialLine, head])
      : undefined;
    const line = this.#partialLine.length > 0 ? joined : undefined;
    if (first < 0) {
      this.#partialLine = line ?? Buffer.alloc(0);
      return;
    }
    if (line !== undefined) this.#scan(line);
    const last = chunk.lastIndexOf(NEWLINE);
    this.#scan(chunk.subarray(first, last + 1));
    this.#partialLine = isShort(chunk.length - last) ? Buffer.from(chunk.subarray(last)) : Buffer.alloc(0);
  }

  /** Returns the sync timestamp lines, and the first kube-proxy metric, which shows that kube-proxy is running. */
  end(): string {
    this.push(Buffer.of(NEWLINE));
    return this.#lines.join('');
  }

  /** Keeps the needed metrics from `lines`, which starts and ends with a newline. Searches the bytes, as decoding is much slower. */
  #scan(lines: Buffer): void {
    for (let from = 0; this.#lines.length < MAX_LINES;) {
      const start = lines.indexOf(this.#lines.length === 0 ? ANY_METRIC_PREFIX : SYNC_METRIC_PREFIX, from);
      if (start < 0) return;
      from = lines.indexOf(NEWLINE, start + 1);
      if (isShort(from + 1 - start)) this.#lines.push(lines.toString('latin1', start + 1, from + 1));
    }
  }
}

function isShort(bytes: number): boolean {
  return bytes <= MAX_LINE_BYTES;
}
