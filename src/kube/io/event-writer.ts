/** Writes Kubernetes Events (events.k8s.io/v1) in the background. No caller waits for the result. */

import type { Logger } from '../../lib/log/logger.ts';
import { type Instant, NEVER } from '../../lib/time.ts';
import {
  type AnyEventNote,
  type EventQueue,
  type EventWrite,
  emptyEventQueue,
  eventNamespace,
  eventsDeadline,
  eventWritten,
  offerEvent,
  subjectOf,
  takeEvent,
} from '../events.ts';
import { type ApiClient, ApiError, type ApiRequest } from './api-client.ts';
import { microTime } from './lease-driver.ts';

export const REPORTING_CONTROLLER = 'lbd.io/lbd';
const MAX_CONCURRENT_WRITES = 4;
/** The delay before Events are sent. Most Events are about a new VIP, and sending them at once would slow down its setup. */
const SEND_DELAY_MS = 100;
/** events.k8s.io/v1 limits reportingInstance to 128 bytes. */
const MAX_INSTANCE_LENGTH = 128;

export type EventWriterOptions = {
  readonly client: ApiClient;
  readonly hostName: string;
  readonly logger: Logger;
  readonly now: () => Instant;
};

export class EventWriter {
  readonly #options: EventWriterOptions;
  readonly #queue: EventQueue;
  #rateLimitTimer: NodeJS.Timeout | undefined;
  #sendDelayTimer: NodeJS.Timeout | undefined;
  #inFlightCount = 0;
  #nameCounter = 0;
  #error: string | undefined;
  #forbiddenError: string | undefined;
  #isStopped = false;

  constructor(options: EventWriterOptions) {
    this.#options = options;
    this.#queue = emptyEventQueue(options.now());
  }

  /** The last error, if the API server forbids lbd to write Events. Other failures affect a single Event and are not reported here. */
  get problem(): string | undefined {
    return this.#forbiddenError;
  }

  /** How many Events were dropped because the queue was full. */
  get dropped(): number {
    return this.#queue.dropped;
  }

  /** Queues an Event, subject to deduplication and the rate limit (`../events.ts`). Returns at once. */
  offer(note: AnyEventNote): void {
    if (this.#isStopped) return;
    offerEvent(this.#queue, note, this.#options.now());
    this.#sendDelayTimer ??= setTimeout(() => {
      this.#sendDelayTimer = undefined;
      this.#sendQueued();
    }, SEND_DELAY_MS);
  }

  /** Stops, after sending as many queued Events as the rate limit allows. Does not wait for responses. */
  stop(): void {
    this.#sendQueued();
    this.#isStopped = true;
    clearTimeout(this.#sendDelayTimer);
    clearTimeout(this.#rateLimitTimer);
  }

  #sendQueued(): void {
    clearTimeout(this.#rateLimitTimer);
    while (!this.#isStopped && this.#inFlightCount < MAX_CONCURRENT_WRITES) {
      const write = takeEvent(this.#queue, this.#options.now());
      if (write === undefined) break;
      this.#inFlightCount++;
      void this.#send(write).finally(() => {
        this.#inFlightCount--;
        this.#sendQueued();
      });
    }
    if (this.#isStopped || this.#inFlightCount >= MAX_CONCURRENT_WRITES) return;
    const now = this.#options.now();
    const deadline = eventsDeadline(this.#queue, now);
    if (deadline !== NEVER)
      this.#rateLimitTimer = setTimeout(() => this.#sendQueued(), Math.ceil(Math.max(1, deadline - now)));
  }

  /** Sends an Event once, without retrying. A repeated error is logged only once. */
  async #send(write: EventWrite): Promise<void> {
    try {
      if (write.kind === 'create') {
        const name = this.#eventName(subjectOf(write.note).name);
        await this.#options.client.request(createRequest(write.note, name, this.#options.hostName));
        eventWritten(this.#queue, write.digest, name);
      } else await this.#options.client.request(countRequest(write));
      this.#error = undefined;
      this.#forbiddenError = undefined;
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      // A terminating namespace rejects new Events, which is normal.
      if (error.failure.message.includes('because it is being terminated')) return;
      if (error.failure.status === 403) this.#forbiddenError = error.message;
      if (error.message !== this.#error)
        this.#options.logger.warn({ error: error.message }, 'kube.event.lost');
      this.#error = error.message;
    }
  }

  /** Builds a unique Event name as client-go does: the object's name and the time in hex. A counter separates Events within one ms. */
  #eventName(subject: string): string {
    this.#nameCounter = (this.#nameCounter + 1) % 0x1_0000;
    const time = Date.now().toString(16);
    return `${subject.slice(0, 200)}.${time}${this.#nameCounter.toString(16).padStart(4, '0')}`;
  }
}

function createRequest(note: AnyEventNote, name: string, hostName: string): ApiRequest {
  const subject = subjectOf(note);
  const namespace = eventNamespace(subject);
  return {
    verb: 'create',
    resource: 'events',
    method: 'POST',
    path: `/apis/events.k8s.io/v1/namespaces/${namespace}/events`,
    body: {
      apiVersion: 'events.k8s.io/v1',
      kind: 'Event',
      metadata: { name, namespace },
      eventTime: microTime(),
      reportingController: REPORTING_CONTROLLER,
      reportingInstance: hostName.slice(0, MAX_INSTANCE_LENGTH),
      action: note.action,
      reason: note.reason,
      regarding: { apiVersion: 'v1', ...subject },
      note: note.note,
      type: note.type,
    },
  };
}

function countRequest(write: Extract<EventWrite, { kind: 'count' }>): ApiRequest {
  return {
    verb: 'patch',
    resource: 'events',
    method: 'PATCH',
    path: `/apis/events.k8s.io/v1/namespaces/${write.namespace}/events/${write.eventName}`,
    contentType: 'application/merge-patch+json',
    body: { series: { count: write.count, lastObservedTime: microTime() } },
  };
}
