/** Runs the leader election state machine (`../lease.ts`) against the API server. */

import type { Logger } from '../../lib/log/logger.ts';
import type { Random } from '../../lib/prng.ts';
import { type Instant, NEVER } from '../../lib/time.ts';
import { otherFailure } from '../api-failure.ts';
import {
  holdsLease,
  initialLease,
  LEASE_NAME,
  type LeaseEffect,
  type LeaseEvent,
  type LeaseState,
  leaseDeadline,
  leaseRecord,
  leaseStatus,
  type OtherHolder,
  otherHolder,
  REQUEST_TIMEOUT_MS,
  requestTimeoutMs,
  statusTimeoutMs,
  stepLease,
} from '../lease.ts';
import { recordOf, shortTextOf } from '../raw.ts';
import { resourcePath } from '../resource-paths.ts';
import { ABSENT_VERSION, type ApiClient, ApiError, type ApiRequest } from './api-client.ts';

/** The timeout of a read after a failure. It finds out whether the API server is only slow. */
const RETRY_READ_TIMEOUT_MS = 10_000;
const MAX_TIMER_MS = 60_000;

export type LeaseDriverOptions = {
  readonly client: ApiClient;
  readonly namespace: string;
  readonly identity: string;
  readonly logger: Logger;
  readonly random: Random;
  readonly now: () => Instant;
  /** Whether to let other hosts acquire a free Lease first, because this host may not know the Services' former VIPs. */
  readonly shouldDefer: () => boolean;
  /** Whether this host's configuration is in the minority. A host with the majority's configuration should then hold the Lease. */
  readonly isOutvoted: () => boolean;
  /** Resolves when this host has no status write in flight. No write may follow the release of the Lease. */
  readonly drained: () => Promise<void>;
  readonly notify: () => void;
};

export class LeaseDriver {
  readonly #options: LeaseDriverOptions;
  #state: LeaseState;
  #uid: string | undefined;
  #timer: NodeJS.Timeout | undefined;
  /** The Lease request in progress. The promise rejects only on a bug. */
  #pendingRequest: Promise<void> = Promise.resolve();

  constructor(options: LeaseDriverOptions) {
    this.#options = options;
    this.#state = initialLease(options.identity);
  }

  /** Returns since when this host has held the Lease, or undefined if it does not. */
  heldSince(): Instant | undefined {
    return holdsLease(this.#state, this.#options.now()) ? this.#state.heldSince : undefined;
  }

  /** The UID of the Lease object, which is unique to this cluster. */
  get uid(): string | undefined {
    return this.#uid;
  }

  status(): ReturnType<typeof leaseStatus> {
    return leaseStatus(this.#state, this.#options.now());
  }

  otherHolder(): OtherHolder | undefined {
    return otherHolder(this.#state);
  }

  /** Runs a status write with the timeout that the Lease has room for, and learns from its duration. */
  withinLease<Result>(write: (timeoutMs: number) => Promise<Result>): Promise<Result> {
    const startedAt = this.#options.now();
    return write(statusTimeoutMs(this.#state, startedAt)).finally(() => this.#noteDuration(startedAt));
  }

  #noteDuration(startedAt: Instant): void {
    this.#dispatch({ kind: 'timed', tookMs: this.#options.now() - startedAt });
  }

  start(): void {
    this.#dispatch({ kind: 'started' });
  }

  /** Reports that gossip lost host `name`, so that lbd checks soon whether the Lease is free. Undefined: it lost a whole subnet. */
  hostLost(name: string | undefined): void {
    this.#dispatch({ kind: 'missed', name });
  }

  /** Ends any backoff, because the API server responds again. */
  serverRecovered(): void {
    this.#dispatch({ kind: 'server-recovered' });
  }

  /** Releases the Lease if this host holds it. Waits for a pending write first, to get the Lease's new resourceVersion. */
  async stop(): Promise<void> {
    clearTimeout(this.#timer);
    if (this.#state.phase.kind !== 'reading' || this.heldSince() !== undefined) await this.#pendingRequest;
    const isHolder = this.heldSince() !== undefined;
    this.#dispatch({ kind: 'stopped' });
    clearTimeout(this.#timer);
    if (isHolder) await this.#pendingRequest;
  }

  #dispatch(event: LeaseEvent): void {
    const { state, effects } = stepLease(this.#state, event, this.#options.now(), this.#options.random);
    this.#state = state;
    for (const effect of effects) this.#runEffect(effect);
    this.#setTimer();
  }

  #runEffect(effect: LeaseEffect): void {
    switch (effect.kind) {
      case 'read':
        this.#pendingRequest = this.#handleResponse(effect.attempt, 'get', this.#getLease());
        return;
      case 'write': {
        const verb = effect.resourceVersion === undefined ? 'create' : 'patch';
        const isRelease = effect.lease.holder === '' && this.#state.phase.kind !== 'stopped';
        const request = isRelease
          ? this.#options.drained().then(() => this.#writeLease(effect))
          : this.#writeLease(effect);
        this.#pendingRequest = this.#handleResponse(effect.attempt, verb, request);
        return;
      }
      case 'notify':
        this.#options.notify();
        return;
      case 'status-changed':
        this.#options.logger.problemsChanged();
        return;
      case 'log':
        this.#options.logger[effect.level](effect.fields, effect.event);
        return;
      default:
        effect satisfies never;
    }
  }

  async #handleResponse(
    attempt: number,
    verb: 'get' | 'create' | 'patch',
    request: Promise<unknown>,
  ): Promise<void> {
    try {
      const lease = await request;
      const record = leaseRecord(lease);
      if (record !== undefined) this.#uid = shortTextOf(recordOf(recordOf(lease)['metadata'])['uid'], 128);
      if (record === undefined) {
        const failure = otherFailure('protocol', 'the response is not a Lease');
        this.#dispatch({ kind: 'failed', attempt, verb, failure });
      } else if (verb === 'get') {
        const { shouldDefer, isOutvoted } = this.#options;
        this.#dispatch({ kind: 'read', attempt, record, shouldDefer, isOutvoted });
      } else this.#dispatch({ kind: 'written', attempt, record });
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      const absent = verb === 'get' && error.failure.status === 404;
      if (absent) this.#dispatch({ kind: 'read', attempt, record: undefined });
      else this.#dispatch({ kind: 'failed', attempt, verb, failure: error.failure });
    }
  }

  async #request(request: ApiRequest): Promise<unknown> {
    const startedAt = this.#options.now();
    const isRead = request.verb === 'get';
    const minTimeoutMs = isRead && this.#state.error !== undefined ? RETRY_READ_TIMEOUT_MS : 0;
    const timeoutMs = Math.max(minTimeoutMs, requestTimeoutMs(this.#state, startedAt));
    try {
      const lease = await this.#options.client.request({
        ...request,
        timeoutMs,
        connectTimeoutMs: REQUEST_TIMEOUT_MS,
      });
      this.#noteDuration(startedAt);
      return lease;
    } catch (error) {
      // A failed read suggests an outage, which is no reason for a longer Lease.
      if (!isRead) this.#noteDuration(startedAt);
      throw error;
    }
  }

  #getLease(): Promise<unknown> {
    return this.#request({
      verb: 'get',
      resource: 'leases',
      method: 'GET',
      path: this.#path(),
    });
  }

  #writeLease(effect: Extract<LeaseEffect, { kind: 'write' }>): Promise<unknown> {
    const renewTime = microTime();
    const spec = {
      holderIdentity: effect.lease.holder,
      leaseDurationSeconds: effect.lease.durationSeconds,
      acquireTime: effect.lease.acquireTime ?? renewTime,
      renewTime,
      leaseTransitions: effect.lease.transitions,
    };
    const { namespace } = this.#options;
    if (effect.resourceVersion === undefined) {
      // Server-side apply, because RBAC cannot limit a POST to one name.
      const metadata = { name: LEASE_NAME, namespace, resourceVersion: ABSENT_VERSION };
      const body = { apiVersion: 'coordination.k8s.io/v1', kind: 'Lease', metadata, spec };
      return this.#request({
        verb: 'create',
        resource: 'leases',
        method: 'PATCH',
        path: `${this.#path()}?fieldManager=lbd`,
        contentType: 'application/apply-patch+yaml',
        body,
      });
    }
    return this.#request({
      verb: 'patch',
      resource: 'leases',
      method: 'PATCH',
      path: this.#path(),
      contentType: 'application/merge-patch+json',
      body: { metadata: { resourceVersion: effect.resourceVersion }, spec },
    });
  }

  #path(): string {
    return resourcePath('Lease', { namespace: this.#options.namespace, name: LEASE_NAME }).path;
  }

  #setTimer(): void {
    clearTimeout(this.#timer);
    const deadline = leaseDeadline(this.#state);
    if (deadline === NEVER) return;
    const waitMs = Math.min(MAX_TIMER_MS, Math.max(0, deadline - this.#options.now()));
    const { isOutvoted } = this.#options;
    this.#timer = setTimeout(
      () => this.#dispatch({ kind: 'deadline-passed', isOutvoted }),
      Math.ceil(waitMs),
    );
  }
}

/** Returns the current time as a metav1.MicroTime. lbd never compares these values with a clock. */
export function microTime(): string {
  return new Date().toISOString().replace('Z', '000Z');
}
