import type { PublishOutcome } from '../../../kube/io/status-config-map.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { after, exponentialBackoffMs, type Instant, instant } from '../../../lib/time.ts';
import { TokenBucket } from '../../../lib/token-bucket.ts';
import { runInSlices } from '../../../sys/time-slices.ts';
import { entriesOf, MAX_DATA_BYTES } from '../../status/cluster/entries.ts';
import type { ClusterState } from '../../status/cluster/types.ts';

/** An unchanged state is written this often. That also repairs a ConfigMap that was edited or deleted. */
export const HEARTBEAT_MS = 60_000;
export const STALE_AFTER_MS = 3 * HEARTBEAT_MS;
export const MAX_WRITES_PER_SECOND = 0.2;
export const MAX_WRITE_BURST = 10;
/** Limits the load on etcd. The burst lets even the largest document show a host as suspect and then as dead without delay. */
export const MAX_BYTES_PER_SECOND = 20 * 1_024;
export const MAX_BYTE_BURST = 3 * MAX_DATA_BYTES;
const FIRST_RETRY_MS = 1_000;
export const MAX_RETRY_MS = 30_000;
/** Only this many failures in a row are logged. A starting API server briefly denies every request. */
const FAILURES_TO_LOG = 3;

export type PublisherOptions = {
  /** The ConfigMap, as `namespace/name`. */
  readonly name: string;
  /** The command that grants the permission to write it. */
  readonly grantCommand: string;
  readonly write: (entries: Readonly<Record<string, string>>) => Promise<PublishOutcome>;
  /** Whether lbd's other requests succeed. If not, they report the cause. */
  readonly isApiHealthy: () => boolean;
  readonly logger: Pick<Logger, 'info' | 'warn'>;
  readonly now: () => Instant;
  readonly wallNow: () => number;
};

/** Writes the latest state to the status ConfigMap when it changes, and at a heartbeat. A failure is logged once, and retried. */
export class Publisher {
  readonly #options: PublisherOptions;
  readonly #writes = new TokenBucket(MAX_WRITES_PER_SECOND, MAX_WRITE_BURST);
  readonly #bytes = new TokenBucket(MAX_BYTES_PER_SECOND, MAX_BYTE_BURST);
  /** The size of the last write, as an estimate for the next. */
  #lastBytes = 0;
  #latest: { readonly state: ClusterState; readonly fingerprint: string } | undefined;
  #written: { readonly fingerprint: string; readonly at: Instant } | undefined;
  #isWriting = false;
  #failures = 0;
  #retryAt = instant(0);
  #loggedFailure: 'forbidden' | 'failed' | undefined;

  constructor(options: PublisherOptions) {
    this.#options = options;
  }

  /** Sets the state to publish. Returns whether it differs from the previous one. */
  offer(state: ClusterState, fingerprint: string): boolean {
    const hasChanged = fingerprint !== this.#latest?.fingerprint;
    this.#latest = { state, fingerprint };
    return hasChanged;
  }

  /** Forgets the state, because this host is no longer the allocator. */
  clear(): void {
    this.#latest = undefined;
    this.#written = undefined;
  }

  /** Whether the rate limits allow a write now. */
  get hasBudget(): boolean {
    const now = this.#options.now();
    return this.#bytes.available(now) >= this.#lastBytes && this.#writes.available(now) >= 1;
  }

  /** Writes the state if that is due. Call it about every second. */
  async tick(): Promise<void> {
    const [latest, written, now] = [this.#latest, this.#written, this.#options.now()];
    if (latest === undefined || this.#isWriting || now < this.#retryAt) return;
    const isCurrent = written?.fingerprint === latest.fingerprint && now - written.at < HEARTBEAT_MS;
    if (isCurrent || !this.hasBudget) return;
    this.#writes.take(1, now);
    this.#isWriting = true;
    const wallMs = this.#options.wallNow();
    const times = { updatedAt: timeText(wallMs), staleAt: timeText(wallMs + STALE_AFTER_MS) };
    const entries = await runInSlices(entriesOf(latest.state, times));
    this.#lastBytes = Object.values(entries).reduce((sum, text) => sum + Buffer.byteLength(text), 0);
    this.#bytes.take(this.#lastBytes, now);
    const outcome = await this.#options.write(entries);
    this.#isWriting = false;
    // A write that timed out may still have been stored.
    const isKnown = outcome.kind === 'written' && this.#latest !== undefined;
    this.#written = isKnown ? { fingerprint: latest.fingerprint, at: now } : undefined;
    this.#record(outcome);
  }

  #record(outcome: PublishOutcome): void {
    const { name, grantCommand, logger, now, isApiHealthy } = this.#options;
    if (outcome.kind === 'written') {
      if (this.#loggedFailure !== undefined) logger.info({ name }, 'kube.status-map.recovered');
      this.#loggedFailure = undefined;
      this.#failures = 0;
      return;
    }
    this.#failures += 1;
    this.#retryAt = after(now(), exponentialBackoffMs(this.#failures, FIRST_RETRY_MS, MAX_RETRY_MS));
    if (!('error' in outcome) || this.#failures < FAILURES_TO_LOG || !isApiHealthy()) return;
    // Do not repeat the hint after another failure in between.
    if (this.#loggedFailure === outcome.kind || this.#loggedFailure === 'forbidden') return;
    this.#loggedFailure = outcome.kind;
    if (outcome.kind === 'forbidden')
      logger.info({ name, command: grantCommand }, 'kube.status-map.forbidden');
    else logger.warn({ name, error: outcome.error }, 'kube.status-map.failed');
  }
}

/** RFC 3339 in whole seconds, as Kubernetes writes times and as jq's `fromdate` expects. */
function timeText(ms: number): string {
  return new Date(ms).toISOString().replace(/\.\d+Z$/, 'Z');
}
