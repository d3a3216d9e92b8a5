/** Writes addresses and conditions into the status of Services: a bounded number at a time, one at a time for each Service. */

import { setImmediate as nextTurn } from 'node:timers/promises';
import { FairQueue } from '../../lib/fair-share.ts';
import type { Item } from '../objects.ts';
import { serviceItem } from '../objects.ts';
import { patchVerdict, type StatusChange, statusPatch } from '../status-patch.ts';
import type { Service, ServiceKey } from '../types.ts';
import { type ApiClient, ApiError } from './api-client.ts';

const MOST_AT_ONCE = 32;
/**
 * A write sent in the last moment of holding the Lease (10 s after the last renewal) must end before another host can take
 * the Lease (15 s after it).
 */
const TIMEOUT_MS = 4_000;

/**
 * `stale`: the Service changed meanwhile, or an earlier write for it is under way; decide again from the newer object.
 * `gone`: the Service no longer exists. `error`: its message says what to do; the caller tries again, but not before
 * `error.failure.retryAfterMs` if that is set.
 */
export type StatusOutcome = 'written' | 'stale' | 'gone' | { readonly error: ApiError };

export class StatusWriter {
  readonly #client: ApiClient;
  readonly #written: (item: Item<Service>) => void;
  readonly #mayWrite: () => boolean;
  /** Services whose addresses are being written. */
  readonly #busy = new Set<ServiceKey>();
  /** Writes of conditions alone that are under way. */
  readonly #conditions = new Map<ServiceKey, Promise<StatusOutcome>>();
  /** Writes that wait for a free slot. Namespaces take turns. Each Service has at most one. */
  readonly #waiting = new FairQueue<() => void>();
  /** Writes of conditions alone: they come after all addresses that wait. */
  readonly #behind = new FairQueue<() => void>();
  readonly #idle: (() => void)[] = [];
  #running = 0;
  #withIpMode = true;

  /**
   * `mayWrite` is called right before each write is sent: this host may have lost the Lease while the write waited.
   * `written` gets the Service that the server returned, before `write()` resolves.
   */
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
    // Wait for a write of its conditions. If that fails, no newer object comes that would ask for this write again.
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

  /** Resolves when no write is under way. */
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
          // The next write begins when this one ends. Thousands that are not sent must not end in one turn.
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

  /** Gives the free slot to the next write, addresses first. */
  #leave(): void {
    const next = this.#waiting.shift() ?? this.#behind.shift();
    if (next !== undefined) next();
    else if (--this.#running === 0) for (const resolve of this.#idle.splice(0)) resolve();
  }
}

/** As metav1.Time has it. */
function wholeSeconds(date: Date): string {
  return date.toISOString().replace(/\.\d+Z$/, 'Z');
}
