import { monitorEventLoopDelay } from 'node:perf_hooks';

export type RuntimeFigures = {
  readonly residentBytes: number;
  readonly cpuSeconds: number;
  /** When the process started, in Unix time. */
  readonly startedAtSeconds: number;
  readonly lagP99Seconds: number;
  readonly lagMaxSeconds: number;
};

/** The length of a window for measuring event loop lag. Metrics cover the last two windows, so that no scrape misses a spike. */
const LAG_WINDOW_MS = 60_000;
const NS_PER_S = 1e9;

type Lag = { readonly p99: number; readonly max: number };

/** Measures event loop lag until `close()`, and reads memory and CPU usage on demand. */
export class RuntimeMonitor {
  /** One sample for each turn of the event loop. A sampling timer would wake an idle lbd more often than all its other work. */
  readonly #histogram = monitorEventLoopDelay({ samplePerIteration: true });
  readonly #startedAtSeconds = (Date.now() - process.uptime() * 1000) / 1000;
  #previousLag: Lag = { p99: 0, max: 0 };
  #windowStartMs = performance.now();

  constructor() {
    this.#histogram.enable();
  }

  figures(): RuntimeFigures {
    const { user, system } = process.cpuUsage();
    const lag = this.#currentLag();
    const figures = {
      residentBytes: process.memoryUsage.rss(),
      cpuSeconds: (user + system) / 1e6,
      startedAtSeconds: this.#startedAtSeconds,
      lagP99Seconds: Math.max(lag.p99, this.#previousLag.p99),
      lagMaxSeconds: Math.max(lag.max, this.#previousLag.max),
    };
    if (performance.now() - this.#windowStartMs > LAG_WINDOW_MS) {
      this.#previousLag = lag;
      this.#windowStartMs = performance.now();
      this.#histogram.reset();
    }
    return figures;
  }

  close(): void {
    this.#histogram.disable();
  }

  /** The lag in this window, in seconds. */
  #currentLag(): Lag {
    return { p99: this.#histogram.percentile(99) / NS_PER_S, max: this.#histogram.max / NS_PER_S };
  }
}
