import { monitorEventLoopDelay } from 'node:perf_hooks';

export type RuntimeFigures = {
  readonly residentBytes: number;
  readonly cpuSeconds: number;
  /** When the process started, in Unix time. */
  readonly startedAtSeconds: number;
  readonly lagP99Seconds: number;
  readonly lagMaxSeconds: number;
};

/** The interval at which Node.js samples the event loop. Any time beyond it is lag. */
const SAMPLE_INTERVAL_MS = 20;
/** The length of a window for measuring event loop lag. Metrics cover the last two windows, so that no scrape misses a spike. */
const LAG_WINDOW_MS = 60_000;
const NS_PER_S = 1e9;

type Lag = { readonly p99: number; readonly max: number };

/** Measures event loop lag until `close()`, and reads memory and CPU usage on demand. */
export class RuntimeMonitor {
  readonly #histogram = monitorEventLoopDelay({ resolution: SAMPLE_INTERVAL_MS });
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

  /** The lag in this window, in seconds. The histogram includes the sampling interval, so subtract it. */
  #currentLag(): Lag {
    if (this.#histogram.count === 0) return { p99: 0, max: 0 };
    const intervalSeconds = SAMPLE_INTERVAL_MS / 1000;
    const toLagSeconds = (ns: number): number => Math.max(0, ns / NS_PER_S - intervalSeconds);
    return { p99: toLagSeconds(this.#histogram.percentile(99)), max: toLagSeconds(this.#histogram.max) };
  }
}
