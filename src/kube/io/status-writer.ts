/** Writes VIPs and conditions to Service statuses, with bounded concurrency and one write at a time per Service. */

import { setImmediate as nextTurn } from 'node:timers/promises';
import { FairQueue } from '../../lib/fair-share.ts';
import type { Item } from '../objects.ts';
import { serviceItem } from '../objects.ts';
import { patchVerdict, type StatusChange, statusPatch } from '../status-patch.ts';
import type { Service, ServiceKey } from '../types.ts';
import { type ApiClient, ApiError } from './api-client.ts';

const MOST_AT_ONCE = 32;
/** A write sent just before the renew deadline (10 s) must finish before another host can acquire the Lease (15 s). */
const TIMEOUT_MS = 4_000;

/**
 * `stale`: the Service changed or has a write in flight, so decide again. `gone`: the Service was deleted. `error`: the caller
 * retries, but not before `error.failure.retryAfterMs`.
 */
export type StatusOutcome = 'written' | 'stale' | 'gone' | { readonly error: ApiError };

export class StatusWriter {
  readonly #client: ApiClient;
  readonly #written: (item: Item<Service>) => void;
  readonly #mayWrite: () => boolean;
  /** The Services whose VIPs are being written. */
  readonly #busy = new Set<ServiceKey>();
  /** In-flight writes that change only conditions. */
  readonly #conditions = new Map<ServiceKey, Promise<StatusOutcome>>();
  /** VIP writes that wait for a free slot, at most one per Service. The queue is fair among namespaces. */
  readonly #waiting = new FairQueue<() => void>();
  /** Waiting writes that change only conditions. They run after all waiting VIP writes. */
  readonly #behind = new FairQueue<() => void>();
  readonly #idle: (() => void)[] = [];
  #running = 0;
  #withIpMode = true;

  /** `mayWrite` is checked just before sending, as the Lease may be lost meanwhile. `onWritten` gets the server's response. */
  constructor(client: ApiClient, mayWrite: () => boolean, written: (item: Item<Service>) => void) {
    this.#client = client;
    this.#mayWrite = mayWrite;
    this.#written = written;
  }

  /** Never rejects. */
  async write(service: Service, change: StatusChange): Promise<StatusOutcome> {
    return change.ips === undefined
      ? this.#writeConditions(service, change)
      : this.#writeAddresses(service, change);
  }

  async #writeAddresses(service: Service, change: StatusChange): Promise<StatusOutcome> {
    const { key } = service;
    if (this.#busy.has(key)) return 'stale';
    this.#busy.add(key);
    // Wait for a pending condition write instead of returning `stale`: if it failed, no newer object would trigger a retry.
    const earlier = this.#conditions.get(key);
    if (earlier !== undefined) await earlier;
    await this.#enter(this.#waiting, service);
    try {
      return await this.#patch(service, change);
    } finally {
      this.#busy.delete(key);
      this.#leave();
    }
  }

  async #writeConditions(service: Service, change: StatusChange): Promise<StatusOutcome> {
    const { key } = service;
    await this.#enter(this.#behind, service);
    try {
      if (this.#busy.has(key) || this.#conditions.has(key)) return 'stale';
      const patch = this.#patch(service, change);
      this.#conditions.set(key, patch);
      return await patch.finally(() => this.#conditions.delete(key));
    } finally {
      this.#leave();
    }
  }

  /** Resolves when no write is in flight. */
  async drained(): Promise<void> {
    while (this.#running > 0) await new Promise<void>((resolve) => this.#idle.push(resolve));
  }

  async #patch(service: Service, change: StatusChange): Promise<StatusOutcome> {
    for (;;) {
      const withIpMode = this.#withIpMode;
      try {
        const answer = await this.#client.request({
          verb: 'patch',
          resource: 'services/status',
          method: 'PATCH',
          path: `/api/v1/namespaces/${service.namespace}/services/${service.name}/status`,
          contentType: 'application/strategic-merge-patch+json',
          timeoutMs: TIMEOUT_MS,
          maySend: this.#mayWrite,
          body: statusPatch(service, change, withIpMode, wholeSeconds(new Date())),
        });
        const item = serviceItem(answer);
        if (item !== undefined) this.#written(item);
        return 'written';
      } catch (error) {
        if (!(error instanceof ApiError)) throw error;
        if (error.failure.kind === 'withdrawn') {
          // Yield, because the next write starts when this one ends, and thousands of withdrawn writes would block the event loop.
          await nextTurn();
          return 'stale';
        }
        const verdict = patchVerdict(error.failure);
        if (verdict === 'failed') return { error };
        if (verdict !== 'retry-without-mode') return verdict;
        if (!withIpMode) return { error };
        this.#withIpMode = false;
      }
    }
  }

  async #enter(queue: FairQueue<() => void>, { namespace }: Service): Promise<void> {
    if (this.#running < MOST_AT_ONCE) this.#running++;
    else await new Promise<void>((resolve) => queue.push(namespace, resolve));
  }

  /** Passes the free slot to the next write, VIP writes first. */
  #leave(): void {
    const next = this.#waiting.shift() ?? this.#behind.shift();
    if (next !== undefined) next();
    else if (--this.#running === 0) for (const resolve of this.#idle.splice(0)) resolve();
  }
}

/** Formats a date as a metav1.Time, which has whole seconds. */
function wholeSeconds(date: Date): string {
  return date.toISOString().replace(/\.\d+Z$/, 'Z');
}
