/** Writes VIPs and conditions to Service statuses, with bounded concurrency and one write at a time per Service. */

import { setImmediate as nextTurn } from 'node:timers/promises';
import { FairQueue } from '../../lib/fair-share.ts';
import { STATUS_TIMEOUT_MS } from '../lease.ts';
import type { Item } from '../objects.ts';
import { serviceItem } from '../objects.ts';
import { classifyPatchFailure, type StatusChange, statusPatch } from '../status-patch.ts';
import type { Service, ServiceKey } from '../types.ts';
import { type ApiClient, ApiError } from './api-client.ts';

const MAX_CONCURRENT_WRITES = 32;

/** Runs a write with a timeout that ends before another host can acquire the Lease. */
type WithinLease = (write: (timeoutMs: number) => Promise<unknown>) => Promise<unknown>;

/** `stale`: the Service changed or has a write in flight. `gone`: it was deleted. `error`: retry, but not before `retryAfterMs`. */
export type StatusOutcome = 'written' | 'stale' | 'gone' | { readonly error: ApiError };

export class StatusWriter {
  readonly #client: ApiClient;
  readonly #onWritten: (item: Item<Service>) => void;
  readonly #mayWrite: () => boolean;
  readonly #withinLease: WithinLease;
  /** The Services whose VIPs are being written. */
  readonly #vipWriteKeys = new Set<ServiceKey>();
  /** In-flight writes that change only conditions. */
  readonly #conditionWrites = new Map<ServiceKey, Promise<StatusOutcome>>();
  /** VIP writes that wait because MAX_CONCURRENT_WRITES are in flight, at most one per Service. The queue is fair among namespaces. */
  readonly #vipQueue = new FairQueue<() => void>();
  /** Waiting writes that change only conditions. They run after all waiting VIP writes. */
  readonly #conditionQueue = new FairQueue<() => void>();
  readonly #drainWaiters: (() => void)[] = [];
  #inFlightCount = 0;
  #supportsIpMode = true;

  /** `mayWrite` is checked just before each request, because this host may lose the allocator Lease while a write is queued. */
  constructor(
    client: ApiClient,
    mayWrite: () => boolean,
    onWritten: (item: Item<Service>) => void,
    withinLease: WithinLease = (write) => write(STATUS_TIMEOUT_MS),
  ) {
    this.#withinLease = withinLease;
    this.#client = client;
    this.#mayWrite = mayWrite;
    this.#onWritten = onWritten;
  }

  /** Writes VIPs or conditions to the Service's status. Never rejects: failures are in the result. */
  async write(service: Service, change: StatusChange): Promise<StatusOutcome> {
    return change.ips === undefined
      ? this.#writeConditions(service, change)
      : this.#writeVips(service, change);
  }

  async #writeVips(service: Service, change: StatusChange): Promise<StatusOutcome> {
    const { key } = service;
    if (this.#vipWriteKeys.has(key)) return 'stale';
    this.#vipWriteKeys.add(key);
    // Wait for any write of this Service's conditions. Giving up would be unsafe: if that write fails, no watch event triggers a retry.
    const conditionWrite = this.#conditionWrites.get(key);
    if (conditionWrite !== undefined) await conditionWrite;
    await this.#acquireSlot(this.#vipQueue, service);
    try {
      return await this.#patch(service, change);
    } finally {
      this.#vipWriteKeys.delete(key);
      this.#releaseSlot();
    }
  }

  async #writeConditions(service: Service, change: StatusChange): Promise<StatusOutcome> {
    const { key } = service;
    await this.#acquireSlot(this.#conditionQueue, service);
    try {
      if (this.#vipWriteKeys.has(key) || this.#conditionWrites.has(key)) return 'stale';
      const patch = this.#patch(service, change);
      this.#conditionWrites.set(key, patch);
      return await patch.finally(() => this.#conditionWrites.delete(key));
    } finally {
      this.#releaseSlot();
    }
  }

  /** Resolves when no write is in flight. */
  async drained(): Promise<void> {
    while (this.#inFlightCount > 0) await new Promise<void>((resolve) => this.#drainWaiters.push(resolve));
  }

  async #patch(service: Service, change: StatusChange): Promise<StatusOutcome> {
    for (;;) {
      const withIpMode = this.#supportsIpMode;
      try {
        const response = await this.#withinLease((timeoutMs) =>
          this.#client.request({
            verb: 'patch',
            resource: 'services/status',
            method: 'PATCH',
            // The API server gets the timeout too. Otherwise it would store the write of a host that has died meanwhile, however late.
            path: `/api/v1/namespaces/${service.namespace}/services/${service.name}/status?timeout=${timeoutMs}ms`,
            contentType: 'application/strategic-merge-patch+json',
            timeoutMs,
            connectTimeoutMs: STATUS_TIMEOUT_MS,
            maySend: this.#mayWrite,
            body: statusPatch(service, change, withIpMode, wholeSeconds(new Date())),
          }),
        );
        const item = serviceItem(response);
        if (item !== undefined) this.#onWritten(item);
        return 'written';
      } catch (error) {
        if (!(error instanceof ApiError)) throw error;
        if (error.failure.kind === 'withdrawn') {
          // The write was cancelled unsent. Yield, because thousands of queued writes failing in a row would block the event loop.
          await nextTurn();
          return 'stale';
        }
        const outcome = classifyPatchFailure(error.failure);
        if (outcome === 'failed') return { error };
        if (outcome !== 'retry-without-mode') return outcome;
        if (!withIpMode) return { error };
        this.#supportsIpMode = false;
      }
    }
  }

  async #acquireSlot(queue: FairQueue<() => void>, { namespace }: Service): Promise<void> {
    if (this.#inFlightCount < MAX_CONCURRENT_WRITES) this.#inFlightCount++;
    else await new Promise<void>((resolve) => queue.push(namespace, resolve));
  }

  /** Lets the next waiting write start, VIP writes first. */
  #releaseSlot(): void {
    const next = this.#vipQueue.shift() ?? this.#conditionQueue.shift();
    if (next !== undefined) next();
    else if (--this.#inFlightCount === 0) for (const resolve of this.#drainWaiters.splice(0)) resolve();
  }
}

/** Formats a date as a metav1.Time, which has whole seconds. */
function wholeSeconds(date: Date): string {
  return date.toISOString().replace(/\.\d+Z$/, 'Z');
}
